//! `init --restore`: creates the first node of a cluster from a backup, when all hosts are lost.
//!
//! The cluster keeps its ID, authority, keys and catalog. It gets a new lineage, so that a node of the previous one
//! can't connect, and this host as its only node, with a new ID.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::Context as _;
use nix::unistd::{Uid, User, geteuid, seteuid};
use pangolin_core::{
    Actor, Body, Cause, ClusterId, Command, Fence, NodeId, Outcome, Revision, Timestamp,
    model::{self, LineageBegun, PostgresSpec},
    plan::peers_of,
    state::{PausedConnection, begin_index},
};
use pangolin_peer::keys::{AuthorityKey, NodeIdentity, RecoveryKey};
use pangolin_raft::offline::{self, Founding};
use pangolin_storage::{
    backup::{BackupFolder, BucketPlace, Header, Key, Point},
    postgres::{Postgres, PostgresConfig},
};
use tokio::runtime::Handle;

use super::{MembershipError, join_refusal::explain_name, spec_of};
use crate::{
    data::{
        backup::{Past, files_in, point_of, read_bucket, state_at},
        durable::read_past,
    },
    node::{clock, config::Config, seal, state_dir::StateDir},
};

/// Directory in which the Raft store is created. It exists until the host is a node.
const MAKING: &str = "restoring";

/// The place from which a cluster is restored.
#[derive(Debug)]
pub enum RestoreSource {
    /// A backup file, or a directory with backup files.
    Files(PathBuf),
    /// The database with the durable data.
    Postgres(Box<PostgresConfig>),
    /// A folder of a bucket, with the copies of one or more nodes.
    Bucket(Box<BucketPlace>),
}

/// Options of `init --restore`.
#[derive(Debug)]
pub struct RestoreOptions {
    /// The backups.
    pub from: RestoreSource,
    /// The recovery key.
    pub key: RecoveryKey,
    /// A log index, `LINEAGE.INDEX` or a time. None = the newest point, or the revision of a single file.
    pub at: Option<String>,
    /// Whether to create a practice copy.
    pub is_practice: bool,
}

/// The result.
#[derive(Debug)]
pub struct Restoration {
    /// Name of the cluster.
    pub cluster: String,
    /// Node ID of this host.
    pub node: NodeId,
    /// The restored revision.
    pub from: Revision,
    /// Log time of this revision.
    pub time: Timestamp,
    /// Number of resources.
    pub resources: usize,
    /// The files that were used.
    pub files: Vec<String>,
    /// Whether it is the newest state in a database for which changes have waited.
    pub is_synchronous: bool,
    /// Whether a practice copy has written the backup.
    pub is_from_practice: bool,
    /// The connections that the cluster does not use yet.
    pub paused: Vec<PausedConnection>,
}

/// Creates the first node of a restored cluster.
///
/// # Errors
/// The state directory contains a node, or the backup can't be used. In this case, no files remain.
pub async fn restore(config: &Config, options: &RestoreOptions) -> Result<Restoration, MembershipError> {
    let state_dir = StateDir::new(&config.state_dir);
    let making = config.state_dir.join(MAKING);
    state_dir.create()?;
    state_dir.clear_making(&making)?;
    state_dir.need_empty()?;
    let (past, newest) = match &options.from {
        RestoreSource::Files(path) => read_files(path, options)?,
        RestoreSource::Bucket(bucket) => {
            // After an interruption, the next attempt deletes this directory.
            let read = read_bucket(bucket, &making, &options.key, options.at.as_deref());
            remove(&making)?;
            read.map_err(|error| refused(&error.to_string()))?
        }
        RestoreSource::Postgres(config) => {
            read_database(config, options).await.map_err(|error| refused(&format!("{error:#}")))?
        }
    };
    let keyring = past.keyring.ok_or_else(|| refused("the backup holds no keyring"))?;
    let mut state = past.state;
    let from = state.revision();
    let time = state.time();
    let is_from_practice = state.is_practice_copy();
    let is_synchronous = matches!(options.from, RestoreSource::Postgres(_))
        && from == newest
        && state.get::<PostgresSpec>(&model::Key::Postgres).is_some_and(|postgres| postgres.synchronous);
    let cluster = state.cluster().cloned().ok_or_else(|| refused("there is no cluster in the backup"))?;

    let key = state_dir.node_key()?;
    let spec = spec_of(config, key.spki_digest(), state_dir.tunnel_key()?.public());
    // Also skips later lineages, which only other files contain.
    let index = begin_index(newest.index);
    let node = NodeId(index);
    let begun = LineageBegun { lineage: newest.lineage + 1, node, spec: Some(spec), from };
    let term = state.leadership().map_or(0, |leadership| leadership.term) + 1;
    begin(&mut state, index, begun, "init --restore")?;
    // No other node can prevent the raise, so the restored cluster accepts changes from its start.
    if let Some(raise) = pangolin_core::decide::floor::raise(&state) {
        apply_next(&mut state, raise, "init --restore")?;
    }
    if options.is_practice {
        apply_next(&mut state, Body::PracticeBegun, "init --restore --practice")?;
    }

    let authority = keyring.open(&cluster.authority.key, seal::AUTHORITY)?;
    let authority = AuthorityKey::from_parts(cluster.authority.certificate.clone(), &authority)?;
    let certificate = authority.sign_node(&key.csr_der()?, cluster.id, node, SystemTime::now())?;
    let identity = NodeIdentity {
        cluster: cluster.id,
        lineage: state.revision().lineage,
        node,
        authority: cluster.authority.certificate.clone(),
        other_authorities: vec![],
        certificate,
        key,
    };
    let peers = peers_of(&state);
    let resources = state.resources().len();
    let paused = state.paused_connections();
    if state.recovery_key().is_none() {
        // The state of this backup does not contain the recovery key yet, so this node records it, as after `init`.
        state_dir.store_recovery(&options.key)?;
    }
    offline::found(&making, Founding { node, term, state }).await?;
    state_dir.adopt_raft(&making)?;
    // Without an identity, the directory does not contain a node. A repeated command deletes these files.
    state_dir.store(&identity, &peers, Some(&keyring), None)?;
    state_dir.clear_making(&making)?;
    state_dir.give_to_owner()?;
    Ok(Restoration {
        cluster: cluster.name.to_string(),
        node,
        from,
        time,
        resources,
        files: past.files,
        is_synchronous,
        is_from_practice,
        paused,
    })
}

/// Applies the first entries of a new lineage to a state.
pub(super) fn begin(
    state: &mut pangolin_core::ClusterState,
    index: u64,
    begun: LineageBegun,
    verb: &str,
) -> Result<(), MembershipError> {
    let cause = Cause::new(Actor::Operator("root".into()), verb);
    let at = clock::now();
    let new_name = begun.spec.as_ref().map(|spec| spec.name.clone());
    let body = Body::LineageBegun(Box::new(begun));
    match state.apply(index, &Command { request: None, at, cause, fence: Fence::None, body }) {
        Outcome::Done(_) => Ok(()),
        Outcome::Refused(refusal) => {
            Err(refused(&new_name.map_or_else(|| refusal.to_string(), |name| explain_name(&refusal, &name))))
        }
    }
}

/// Applies one more entry to a restored state.
fn apply_next(
    state: &mut pangolin_core::ClusterState,
    body: Body,
    verb: &str,
) -> Result<(), MembershipError> {
    let cause = Cause::new(Actor::Operator("root".into()), verb);
    let command = Command { request: None, at: clock::now(), cause, fence: Fence::None, body };
    let outcome = state.apply(state.revision().index + 1, &command);
    outcome.into_result().map(drop).map_err(|refusal| refused(&refusal.to_string()))
}

pub(super) fn refused(reason: &str) -> MembershipError {
    MembershipError::Recovery(format!("the cluster cannot be recovered: {reason}; nothing was changed"))
}

/// The files of an interrupted attempt, which were never used.
pub(super) fn remove(dir: &Path) -> Result<(), MembershipError> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(refused(&format!("{} cannot be removed: {error}", dir.display())))
        }
        _ => Ok(()),
    }
}

/// Reads the wanted state from Postgres. Also returns the newest revision in it.
///
/// Nobody knows the password that `adopt` creates, and a standby can't get another one. But on the socket, Postgres accepts the
/// user of the host that has the name of the role.
async fn read_database(
    config: &PostgresConfig,
    options: &RestoreOptions,
) -> anyhow::Result<(Past, Revision)> {
    let postgres = Postgres::new(config.clone().for_reading(), Handle::current());
    let read = || Box::pin(read_past(&postgres, &options.key, options.at.as_deref()));
    let Some(name) = config.socket_user().filter(|_| geteuid().is_root()) else { return read().await };
    let Err(refusal) = postgres.ping().await else { return read().await };
    let user = User::from_name(name)?.with_context(|| {
        format!("{refusal}. For peer authentication, create a user of this host: useradd --system {name}")
    })?;
    seteuid(user.uid)?;
    let past = read().await;
    seteuid(Uid::from_raw(0))?;
    past
}

/// Reads the wanted state from files. Also returns the highest lineage and index in them.
fn read_files(path: &Path, options: &RestoreOptions) -> Result<(Past, Revision), MembershipError> {
    let (place, files, own) = find(path)?;
    let revisions = || files.iter().map(|(_, header)| header.revision);
    let lineage = revisions().map(|revision| revision.lineage).max().unwrap_or(1);
    let index = revisions().map(|revision| revision.index).max().unwrap_or(0);
    let point = match (&options.at, own) {
        (Some(text), _) => point_of(text, lineage)?,
        (None, Some(revision)) => Point::Revision(revision),
        (None, None) => Point::Latest,
    };
    Ok((state_at(&place, &files, Key::Recovery(&options.key), point)?, Revision { lineage, index }))
}

/// The files to read, and the revision of a single one.
fn find(path: &Path) -> Result<(BackupFolder, Vec<(String, Header)>, Option<Revision>), MembershipError> {
    let place = match path.is_dir() {
        true => BackupFolder::new(path),
        false => match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => BackupFolder::new(parent),
            _ => BackupFolder::new("."),
        },
    };
    let mut files = files_in(&place, None)?;
    let mut own = None;
    if !path.is_dir() {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let Some((_, header)) = files.iter().find(|(file, _)| *file == name) else {
            return Err(refused(&format!("{} is not a backup, or cannot be read", path.display())));
        };
        own = Some(header.revision);
        let named = header.clone();
        // Another copy of the same backup, such as an interrupted download, must not replace the named one.
        let is_copy = |header: &Header| header.kind == named.kind && header.revision == named.revision;
        files.retain(|(file, header)| *file == name || (header.cluster == named.cluster && !is_copy(header)));
    }
    let clusters: std::collections::BTreeSet<ClusterId> =
        files.iter().map(|(_, header)| header.cluster).collect();
    match clusters.len() {
        0 => Err(refused(&format!("there are no backups in {}", place.path().display()))),
        1 => Ok((place, files, own)),
        _ => Err(refused(&format!(
            "{} contains backups of several clusters: use a file instead of the folder",
            place.path().display()
        ))),
    }
}
