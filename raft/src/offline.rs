//! Reads or creates the store of a node that is not running.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use openraft::{EmptyNode, EntryPayload, Membership};
use pangolin_core::{ClusterState, Command, NodeId, Timestamp};
use pangolin_host::task;
use pangolin_storage::{Entry, LogId, RaftStore, Snapshot, StateDir, StorageError, Vote};

use crate::{
    error::RaftError,
    log::READ_BYTES,
    types::{SnapshotMeta, StoredMembership, decode_entry, decode_meta, encode_meta, load_log_id},
};

/// The content of a node's store. It stays locked until this value is dropped.
#[derive(Debug)]
pub struct Survey {
    /// The state after all entries of the log, also uncommitted ones, because each of them might have been
    /// acknowledged.
    pub state: ClusterState,
    /// The last entry.
    pub last: u64,
    /// The last entry that is known to be committed.
    pub committed: u64,
    /// The highest term that this node has seen.
    pub term: u64,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    _lock: Option<StateDir>,
}

/// The beginning of a new lineage.
#[derive(Debug)]
pub struct Founding {
    /// Its only node.
    pub node: NodeId,
    /// Higher than every earlier term.
    pub term: u64,
    /// The first state. Its revision is the beginning of the log.
    pub state: ClusterState,
}

fn unusable(dir: &Path, found: String) -> StorageError {
    StorageError::Rejoin { place: dir.join("raft"), found, state_dir: dir.to_owned() }
}

/// Reads the store of a node that is not running.
///
/// # Errors
/// The node is running, or the store is damaged or missing.
pub async fn survey(dir: &Path) -> Result<Survey, RaftError> {
    let raft = dir.join("raft");
    // Opening a missing store would create it. With an empty store, a node could vote twice.
    if !std::fs::read_dir(&raft).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(RaftError::NoStore(raft));
    }
    let at = dir.to_owned();
    let opened = task::spawn_blocking(move || RaftStore::open(at)).await;
    let RaftStore { log, snapshot, lock, .. } =
        opened.map_err(|error| RaftError::Ended(error.to_string()))??;
    let mut state = ClusterState::default();
    let mut voters = BTreeSet::new();
    let mut last = 0;
    let mut term = log.state().vote.map_or(0, |vote| vote.term);
    if let Some(snapshot) = &snapshot {
        let bad = |error: String| unusable(dir, format!("can't read the snapshot: {error}"));
        let meta = decode_meta(&snapshot.meta).map_err(|error| bad(error.to_string()))?;
        state = ClusterState::decode(&snapshot.data).map_err(|error| bad(error.to_string()))?;
        voters = meta.last_membership.membership().voter_ids().map(NodeId).collect();
        (last, term) = (snapshot.last.index, term.max(snapshot.last.term));
    }
    let log_state = log.state();
    while last < log_state.last.map_or(0, |id| id.index) {
        // The log of a new cluster starts with entry 0.
        let from = if last == 0 && snapshot.is_none() { 0 } else { last + 1 };
        let entries = log.read(from, log_state.next_index(), READ_BYTES).await?;
        if entries.first().is_none_or(|first| first.id.index != from) {
            return Err(unusable(dir, format!("the log has no entry {from}")).into());
        }
        for entry in &entries {
            if let Some(now) = replay(&mut state, entry)? {
                voters = now;
            }
            (last, term) = (entry.id.index, term.max(entry.id.term));
        }
    }
    let committed = log_state.committed.map_or(0, |id| id.index);
    log.close().await;
    let committed = committed.max(snapshot.map_or(0, |snapshot| snapshot.last.index)).min(last);
    Ok(Survey { state, last, committed, term, voters, _lock: lock })
}

/// Applies a stored entry of the log. Returns the voters if the entry changes them.
///
/// # Errors
/// The entry can't be read.
pub fn replay(state: &mut ClusterState, entry: &Entry) -> Result<Option<BTreeSet<NodeId>>, RaftError> {
    let index = entry.id.index;
    match read(entry)? {
        EntryPayload::Normal(request) => {
            state.apply(index, &request.0);
            Ok(None)
        }
        EntryPayload::Blank => {
            state.advance(index);
            Ok(None)
        }
        EntryPayload::Membership(membership) => {
            state.advance(index);
            Ok(Some(membership.voter_ids().map(NodeId).collect()))
        }
    }
}

/// The time in an entry, if it contains one.
///
/// # Errors
/// The entry can't be read.
pub fn time_of(entry: &Entry) -> Result<Option<Timestamp>, RaftError> {
    Ok(command_of(entry)?.map(|command| command.at))
}

/// The command in an entry, if it contains one.
///
/// # Errors
/// The entry can't be read.
pub fn command_of(entry: &Entry) -> Result<Option<Arc<Command>>, RaftError> {
    Ok(match read(entry)? {
        EntryPayload::Normal(request) => Some(request.0),
        _ => None,
    })
}

fn read(entry: &Entry) -> Result<EntryPayload<crate::types::Request, Membership<u64, EmptyNode>>, RaftError> {
    let decoded = decode_entry(entry);
    decoded
        .map(|entry| entry.payload)
        .map_err(|error| RaftError::Entry { index: entry.id.index, reason: error.to_string() })
}

/// Creates the store of a group with a single node, with `founding.state` as its snapshot, in an empty directory.
///
/// # Errors
/// The files can't be written.
pub async fn found(dir: &Path, founding: Founding) -> Result<(), RaftError> {
    let at = dir.to_owned();
    let store = task::spawn_blocking(move || RaftStore::open(at)).await;
    let RaftStore { log, snapshots, lock, .. } =
        store.map_err(|error| RaftError::Ended(error.to_string()))??;
    let Founding { node, term, state } = founding;
    if log.state().last.is_some() || log.state().vote.is_some() {
        return Err(RaftError::Bootstrapped);
    }
    let last = LogId { term, index: state.revision().index };
    let alone = BTreeSet::from([node.0]);
    let members = Membership::<u64, EmptyNode>::new(vec![alone.clone()], alone);
    let members = members.map_err(|error| RaftError::Ended(error.to_string()))?;
    let at = Some(load_log_id(last));
    let meta = SnapshotMeta { last_log_id: at, last_membership: StoredMembership::new(at, members) };
    let meta = encode_meta(&meta).map_err(|error| RaftError::Ended(error.to_string()))?;
    let data = state.encode().map_err(|error| RaftError::Ended(error.to_string()))?;
    log.save_vote(Vote { term, node: node.0, elected: false }).await?;
    log.close().await;
    task::spawn_blocking(move || snapshots.save(&Snapshot { last, meta, data }))
        .await
        .map_err(|error| RaftError::Ended(error.to_string()))??;
    drop(lock);
    Ok(())
}
