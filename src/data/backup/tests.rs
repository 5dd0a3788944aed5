//! Tests backups on the only node of a cluster, without the parts that serve clients.

use std::time::Duration;

use pangolin_api::BackupPort;
use pangolin_core::{Actor, Body, Cause, Fence, RequestId, Revision, values::ClientId};
use pangolin_peer::{
    BoundPeers,
    keys::{RecoveryKey, fingerprint},
};
use pangolin_raft::{Cluster, Proposal, RaftConfig};
use pangolin_storage::backup::{Key, Point};
use pangolin_test_support::HANG_LIMIT;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use super::{Backups, Inner, files_in, state_at, verify::verify};
use crate::{
    cluster::membership::a_host,
    node::{keys::Keys, state_dir::StateDir},
};

struct Host {
    dir: tempfile::TempDir,
    cluster: Cluster,
    keys: Keys,
    backups: Backups,
}

async fn host() -> Host {
    let (dir, config) = a_host();
    let state_dir = StateDir::new(&config.state_dir);
    let member = state_dir.load().expect("a member");
    let node = member.identity.node;
    let created = member.bootstrap.expect("the first node");
    let keys = Keys::new(member.keyring.expect("a keyring"), state_dir.keyring_file());
    let bound = BoundPeers::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
    let (peers, _task) = bound.start(member.identity, &Handle::current());
    let cluster = Cluster::start(RaftConfig::new(node, &config.state_dir), peers).await.expect("started");
    cluster.bootstrap().await.expect("a group of one");
    let backups = Backups::new(
        config.backup,
        &config.state_dir,
        node,
        cluster.clone(),
        Some(keys.clone()),
        false,
        None,
    );
    let host = Host { dir, cluster, keys, backups };
    host.change(Body::ClusterCreated(created)).await;
    host
}

fn cause() -> Cause {
    Cause::new(Actor::Operator("root".into()), "test")
}

fn request(serial: u64) -> RequestId {
    RequestId { client: ClientId([1; 16]), serial }
}

impl Host {
    async fn change(&self, body: Body) -> Revision {
        let proposal = Proposal { request: None, cause: cause(), fence: Fence::None, body };
        let changed = async {
            loop {
                match self.cluster.propose(proposal.clone()).await {
                    Ok(committed) => break committed,
                    Err(_) => sleep(Duration::from_millis(20)).await,
                }
            }
        };
        let committed = timeout(HANG_LIMIT, changed).await.expect("a leader");
        committed.outcome.into_result().expect("done");
        self.cluster.wait_applied(committed.revision, HANG_LIMIT).await.expect("applied");
        committed.revision
    }

    async fn org(&self, id: &str) -> Revision {
        self.change(pangolin_core::samples::create_org(id)).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnected_client_leaves_no_incomplete_archive() {
    let host = host().await;
    host.backups.create().await.expect("made");
    for round in 0..40 {
        host.org(&format!("org-{round}")).await;
        // The client disconnects at any step of the backup.
        let _ = timeout(Duration::from_micros(150 * round), BackupPort::create(&host.backups)).await;
    }
    host.backups.create().await.expect("made");
    // The last backup of a disconnected client might still be running.
    let end = Instant::now() + HANG_LIMIT;
    loop {
        let report = verify(host.backups.place(), &host.keys.now());
        if report.as_ref().is_ok_and(|found| found.problems.is_empty() && found.joined + 1 == found.states) {
            break;
        }
        assert!(Instant::now() < end, "the archive does not connect all backups: {report:?}");
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_restore_without_a_point_uses_the_newest_backup() {
    let host = host().await;
    host.backups.create().await.expect("made");
    host.org("kept").await;
    let newest = host.backups.create().await.expect("made").revision;
    host.org("undone").await;
    let prepared = Box::pin(host.backups.preview_restore(None)).await.expect("prepared");
    assert_eq!(prepared.revision, newest);
    host.backups.propose_reversal(prepared.reversal.bodies, cause(), request(1)).await.expect("restored");
    let state = host.cluster.state();
    let orgs: Vec<String> = state.orgs().keys().map(ToString::to_string).collect();
    assert_eq!(orgs, ["kept"]);
}

#[tokio::test]
async fn a_new_recovery_key_is_returned_also_if_the_backup_fails() {
    let host = host().await;
    let place = host.backups.place().path();
    std::fs::write(place, "no directory").expect("written");
    let result = host.backups.new_recovery_key(cause(), request(1)).await.expect("the key");
    assert!(result.warning.is_some_and(|warning| warning.contains("no backup yet")));
    let current = host.cluster.state().recovery_key().as_ref().map(fingerprint);
    assert_eq!(current, Some(result.fingerprint));
    std::fs::remove_file(place).expect("removed");
    let result = host.backups.new_recovery_key(cause(), request(2)).await.expect("the key");
    assert_eq!(result.warning, None);
}

#[tokio::test]
async fn a_recovery_key_that_was_not_delivered_is_not_used() {
    let host = host().await;
    let previous = host.backups.new_recovery_key(cause(), request(1)).await.expect("the key").fingerprint;
    let current = || host.cluster.state().recovery_key().as_ref().map(fingerprint);
    assert_eq!(current().as_ref(), Some(&previous));
    let mut states = host.cluster.watch();
    drop(host.backups.new_recovery_key(cause(), request(2)));
    for same in [false, true] {
        let key = states.wait_for(|state| {
            (state.recovery_key().as_ref().map(fingerprint).as_ref() == Some(&previous)) == same
        });
        timeout(HANG_LIMIT, key).await.expect("in time").expect("the node runs");
    }
}

#[tokio::test]
async fn a_recovery_key_of_another_cluster_is_not_activated() {
    let own = host().await;
    let other = host().await;
    let key =
        other.backups.inactive_recovery_key(cause()).await.expect("a key").public_key.expect("inactive");
    own.backups.activate_recovery_key(key.clone(), cause(), request(1)).await.expect_err("refused");
    other.backups.activate_recovery_key(key, cause(), request(1)).await.expect("activated");
}

#[tokio::test]
async fn a_restarted_node_creates_a_backup_for_a_new_recovery_key() {
    let host = host().await;
    host.change(Body::RecoveryKeyChanged(RecoveryKey::generate().expect("a key").public())).await;
    host.backups.create().await.expect("made");
    let Inner { config, node, .. } = &*host.backups.inner;
    let restarted = Backups::new(
        config.clone(),
        host.dir.path(),
        *node,
        host.cluster.clone(),
        Some(host.keys.clone()),
        false,
        None,
    );
    // Another node has replaced the key.
    let key = RecoveryKey::generate().expect("a key");
    host.change(Body::RecoveryKeyChanged(key.public())).await;
    restarted.keep_up().await.expect("done");
    let files = files_in(restarted.place(), None).expect("listed");
    state_at(restarted.place(), &files, Key::Recovery(&key), Point::Latest).expect("the key restores it");
}
