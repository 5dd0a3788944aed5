//! Opens the state directories that a release has left with a snapshot, and after a kill.
//!
//! Each test first proves that the directory is in this condition. The last change in it is a role of the organisation `third`.

use std::path::{Path, PathBuf};

use pangolin_chaos::cluster::Cluster;
use pangolin_core::ClusterState;
use pangolin_raft::offline;
use pangolin_storage::RaftStore;
use serde_json::Value;

use super::{check_objects, credentials, finish_upgrade, hosts, release, releases, unpack};
use crate::hosts::{TIMEOUT, create_org, wait_for_leader};

/// Returns the releases for which these directories were recorded.
fn recorded() -> Vec<PathBuf> {
    let found: Vec<PathBuf> = releases().into_iter().filter(|of| *of >= release("0.7.0")).collect();
    assert!(!found.is_empty());
    found
}

/// Applies the log from its first entry up to this one, without the snapshot.
async fn replay_until(store: &RaftStore, last: u64) -> ClusterState {
    let mut state = ClusterState::default();
    let mut next = 0;
    while next <= last {
        let entries = store.log.read(next, last + 1, usize::MAX).await.expect("entries");
        assert_eq!(entries.first().map(|entry| entry.id.index), Some(next));
        for entry in &entries {
            offline::replay(&mut state, entry).expect("applied");
            next += 1;
        }
    }
    state
}

fn has_role(state: &ClusterState, name: &str) -> bool {
    state.roles().values().any(|role| role.name.as_str() == name)
}

/// Starts the node, and checks that it has all objects and these roles, and accepts changes.
async fn start_and_check(cluster: &mut Cluster, release: &Path, roles: &[&str]) {
    cluster.nodes[0].start_ready().await.expect("it starts");
    wait_for_leader(cluster, 0).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let list: Value = client.get("/org/third/roles").await.expect("the roles");
    for name in roles {
        assert!(list["roles"].as_array().expect("a list").iter().any(|role| role["name"] == *name), "{list}");
    }
    check_objects(&client, release).await;
    credentials::check(&cluster.nodes[0], release).await;
    finish_upgrade(cluster).await;
    create_org(&client, "after").await;
}

#[tokio::test]
async fn a_killed_node_keeps_the_entries_after_its_commit_mark() {
    for release in recorded() {
        let mut cluster = hosts();
        // A copy, so that the node itself opens the files as the kill has left them.
        let copy = cluster.dir().join("copy");
        unpack(&release.join("killed.tar.xz"), &copy);
        let store = RaftStore::open(copy).expect("the store");
        let log = store.log.state();
        let mark = log.committed.expect("a commit mark").index;
        let last = log.last.expect("entries").index;
        assert!(mark < last, "the mark {mark} is at the end of the log");
        let committed = replay_until(&store, mark).await;
        assert!(has_role(&committed, "before-the-kill") && !has_role(&committed, "after-the-mark"));
        store.log.close().await;

        unpack(&release.join("killed.tar.xz"), &cluster.nodes[0].state_dir());
        start_and_check(&mut cluster, &release, &["before-the-kill", "after-the-mark"]).await;
    }
}

#[tokio::test]
async fn a_node_starts_from_its_snapshot_and_the_later_entries() {
    for release in recorded() {
        let mut cluster = hosts();
        unpack(&release.join("snapshot.tar.xz"), &cluster.nodes[0].state_dir());
        let store = RaftStore::open(cluster.nodes[0].state_dir()).expect("the store");
        let snapshot = store.snapshot.as_ref().expect("a snapshot");
        let stored = ClusterState::decode(&snapshot.data).expect("a state");
        assert!(has_role(&stored, "after-the-mark") && !has_role(&stored, "after-the-snapshot"));
        // Nodes of both versions compare the hashes of these bytes.
        let replayed = replay_until(&store, snapshot.last.index).await;
        for state in [stored, replayed] {
            assert!(state.encode().expect("encoded") == snapshot.data, "{}", release.display());
        }
        store.log.close().await;
        drop(store);

        start_and_check(&mut cluster, &release, &["after-the-mark", "after-the-snapshot"]).await;
    }
}
