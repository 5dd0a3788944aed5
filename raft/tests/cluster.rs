//! Tests several Raft nodes with real connections. Acknowledged changes must survive every change of the leader.

mod support;

use std::time::{Duration, Instant};

use pangolin_core::{
    Body, FeatureLevel, Fence, NodeId, Outcome, Refusal, Revision, Slug, Timestamp,
    model::{cluster::agreement::HASHES_KEPT, record::NodeSpec},
    values::{codec::COMMAND_MAX, feature},
};
use pangolin_raft::{
    Clock, Cluster, MembershipError, NotYet, ProposeError, RaftConfig, RaftError, ServerState, Timing,
};
use pangolin_storage::simulated::{Disk, Fault};
use pangolin_test_support::HANG_LIMIT;
use support::{Group, IsolatedTransport, TIMING, commit, create_org, proposal, wait_for, with_request_id};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_accept_writes_on_any_node_and_survive_a_restart_of_all() {
    let mut group = Group::with_nodes(3).await;
    for id in 1..=3 {
        let name = format!("org{id}");
        let committed = commit(group.node(id), with_request_id(create_org(&name))).await;
        assert!(matches!(committed.outcome, Outcome::Done(_)), "{committed:?}");
        for reader in 1..=3 {
            group.node(reader).catch_up(Revision::default()).await;
            assert!(group.node(reader).state().revision() >= committed.revision, "{reader} caught up");
            assert!(group.node(reader).state().orgs().contains_key(&name.parse::<Slug>().expect("slug")));
        }
    }
    let revision = group.node(2).read_barrier(HANG_LIMIT).await.expect("confirmed");
    assert_eq!(group.node(2).state().orgs().len(), 3);
    assert!(revision.index >= 4);
    group.wait_for_state_of(1).await;
    let digests: Vec<_> = (1..=3).map(|id| group.node(id).state().digest().expect("digest")).collect();
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]));

    let before = group.node(1).state();
    let mut stopped = Vec::new();
    for id in 1..=3 {
        stopped.push(group.stop(id).await);
    }
    for node in stopped {
        group.restart(node).await;
    }
    // Committed changes are available before an election.
    assert_eq!(group.node(1).state().orgs().len(), 3);
    assert!(group.node(1).is_bootstrapped());
    let refused = group.node(1).bootstrap().await.expect_err("bootstrapped before");
    assert!(matches!(refused, RaftError::Bootstrapped));
    group.leader().await;
    commit(group.node(3), with_request_id(create_org("after"))).await;
    assert!(group.node(3).state().revision() > before.revision());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_changes_survive_a_failed_leader() {
    let mut group = Group::with_nodes(3).await;
    let old = group.leader().await;
    let request = with_request_id(create_org("once"));
    let first = commit(group.node(old), request.clone()).await;
    let killed = group.kill(old);
    let survivor = *group.nodes.keys().next().expect("two nodes");
    // A write during the election waits until there is a leader.
    let second = commit(group.node(survivor), with_request_id(create_org("second"))).await;
    assert!(second.revision > first.revision);
    let new = group.leader().await;
    assert_ne!(new, old);
    let repeated = commit(group.node(survivor), request.clone()).await;
    assert_eq!(repeated, first);
    assert_eq!(group.node(new).state().orgs().len(), 2);

    group.restart(killed).await;
    group.wait_for_state_of(new).await;
    assert_eq!(commit(group.node(old), request).await, first);
    assert_eq!(group.node(old).state().orgs().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_changes_fail_or_are_unknown() {
    let mut group = Group::with_nodes(3).await;
    let leader = group.leader().await;
    let others: Vec<u64> = group.nodes.keys().copied().filter(|id| *id != leader).collect();
    let mut leadership = group.node(leader).leadership();
    let _first = group.kill(others[0]);
    let _second = group.kill(others[1]);
    let alone = group.node(leader);
    // The leader appends this write before it detects that it has no majority.
    let error = alone.propose(proposal(create_org("lost"))).await.expect_err("no majority");
    assert!(
        matches!(error, ProposeError::OutcomeUnknown { .. } | ProposeError::NotAppended { .. }),
        "{error}"
    );
    tokio::time::timeout(HANG_LIMIT, leadership.wait_for(Option::is_none))
        .await
        .expect("stepped down")
        .expect("open");
    let error = alone.propose(proposal(create_org("refused"))).await.expect_err("no majority");
    assert!(matches!(error, ProposeError::NotAppended { .. }), "{error}");
    let error = alone.read_barrier(Duration::from_millis(300)).await.expect_err("no majority");
    assert!(matches!(error, NotYet::Unconfirmed(_)), "{error}");
    assert!(alone.state().orgs().is_empty(), "the state can still be read");
    let caught_up = tokio::time::timeout(HANG_LIMIT, alone.catch_up(alone.state().revision())).await;
    assert!(!caught_up.expect("it does not wait for a leader"), "there is no newer state");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_waits_before_an_election() {
    let mut group = Group::with_nodes(3).await;
    let leader = group.leader().await;
    group.wait_for_state_of(leader).await;
    let follower = group.nodes.keys().copied().find(|id| *id != leader).expect("two followers");
    let (_, dir, _) = group.kill(follower);
    // The node might have confirmed the lease of the leader until now.
    let killed = Instant::now();
    let (transport, mut requests) = IsolatedTransport::new();
    let config = RaftConfig { timing: TIMING, ..RaftConfig::new(NodeId(follower), dir.path()) };
    let _node = Cluster::start(config, transport).await.expect("started");
    tokio::time::timeout(HANG_LIMIT, requests.recv())
        .await
        .expect("a request in time")
        .expect("a running node");
    assert!(killed.elapsed() >= TIMING.election_min, "{:?}", killed.elapsed());
}

/// Transfers the leadership to node `to`. Repeats the request until it succeeds.
async fn transfer_to(group: &Group, to: u64) {
    loop {
        let leader = group.leader().await;
        if leader == to || group.node(leader).transfer_leadership(Some(NodeId(to))).await.is_ok() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_is_transferred_on_request_and_on_shutdown() {
    let mut group = Group::with_nodes(3).await;
    let (old, old_leadership, successor) = loop {
        let old = group.leader().await;
        let Some(old_leadership) = group.node(old).lead() else { continue };
        if let Ok(successor) = group.node(old).transfer_leadership(None).await {
            break (old, old_leadership, successor);
        }
    };
    assert_ne!(successor.0, old);
    let term = old_leadership.term();
    wait_for("the end of the old leadership", || {
        group.node(old).lead().is_none_or(|leader| leader.term() > term).then_some(())
    })
    .await;
    let error =
        old_leadership.propose(proposal(create_org("too-late"))).await.expect_err("the leadership has ended");
    assert!(matches!(error, ProposeError::NotAppended { .. }), "{error}");
    assert!(matches!(old_leadership.remove(successor).await, Err(MembershipError::Conflict(_))));
    let new = group.leader().await;
    let follower = group.nodes.keys().copied().find(|id| *id != new).expect("three nodes");
    let refused = group.node(follower).transfer_leadership(None).await.expect_err("not the leader");
    assert!(matches!(refused, RaftError::Transfer(_)));

    let started = Body::LeaderStarted { term: term + 1, node: NodeId(new) };
    commit(group.node(new), with_request_id(started)).await;
    let stale = pangolin_raft::Proposal { fence: Fence::Term(term), ..with_request_id(create_org("stale")) };
    let outcome = commit(group.node(new), stale).await;
    assert!(matches!(outcome.outcome, Outcome::Refused(Refusal::StaleTerm { .. })), "{outcome:?}");

    let last = group.leader().await;
    let failed = {
        let cluster = group.node(last).clone();
        tokio::spawn(async move { cluster.failed().await })
    };
    group.stop(last).await;
    assert_ne!(group.leader().await, last);
    assert!(matches!(failed.await.expect("no panic"), RaftError::Ended(_)));
    let last = group.leader().await;
    commit(group.node(last), with_request_id(create_org("after"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_nodes_keep_their_leader_and_confirm_reads() {
    let group = Group::with_delay(Duration::from_millis(150)).await;
    let leader = group.node(group.leader().await);
    let term = leader.lead().expect("the leader").term();
    // A leader without responses steps down within this time. There are only heartbeats.
    tokio::time::sleep(Timing::wan().election_max * 3).await;
    assert_eq!(leader.lead().expect("the leader").term(), term);
    for id in 1..=3 {
        group.node(id).read_barrier(HANG_LIMIT).await.expect("confirmed");
    }
    assert_eq!(leader.lead().expect("the leader").term(), term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_promoted_and_removed() {
    let mut group = Group::with_one_node().await;
    group.add(2).await;
    group.join(2).await;
    let status = group.node(1).status();
    assert_eq!(status.voters, [NodeId(1)].into());
    assert_eq!(status.learners, [NodeId(2)].into());
    group.wait_for_state_of(1).await;
    wait_for("a learner", || (group.node(2).status().state == ServerState::Learner).then_some(())).await;
    // A learner also accepts writes.
    commit(group.node(2), with_request_id(create_org("from-a-learner"))).await;
    {
        let leader = group.node(1).lead().expect("the leader");
        assert_eq!(leader.promote(NodeId(9)).await, Err(MembershipError::NoLearner(NodeId(9))));
        assert_eq!(leader.remove(NodeId(1)).await, Err(MembershipError::LastVoter(NodeId(1))));
        leader.add_learner(NodeId(2)).await.expect("already a member");
        leader.promote(NodeId(2)).await.expect("promoted");
        leader.promote(NodeId(2)).await.expect("already a voter");
        assert_eq!(leader.voters(), [NodeId(1), NodeId(2)].into());
        assert_eq!(leader.remove(NodeId(1)).await, Err(MembershipError::IsLeader(NodeId(1))));
        wait_for("progress", || {
            group.node(1).status().progress.get(&NodeId(2)).filter(|at| **at > 0).copied()
        })
        .await;
        assert!(group.node(2).status().leader_contact.is_some_and(|since| since < HANG_LIMIT));
        leader.remove(NodeId(2)).await.expect("removed");
        assert_eq!((leader.voters(), leader.learners()), ([NodeId(1)].into(), [].into()));
        leader.remove(NodeId(2)).await.expect("already removed");
    }
    // The remaining node has a majority alone, and the removed node can't start an election.
    commit(group.node(1), with_request_id(create_org("alone"))).await;
    tokio::time::sleep(support::TIMING.election_max * 2).await;
    commit(group.node(1), with_request_id(create_org("still-alone"))).await;
    assert_eq!(group.node(1).leader(), Some(NodeId(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_far_behind_gets_a_snapshot() {
    let mut group = Group::with_config(|config| {
        config.snapshot_every = 50;
        config.keep_in_log = 5;
    })
    .await;
    for number in 0..120 {
        commit(group.node(1), with_request_id(create_org(&format!("org{number}")))).await;
    }
    wait_for("a snapshot", || group.node(1).status().snapshot.filter(|at| *at > 60)).await;
    group.add(2).await;
    group.join(2).await;
    group.wait_for_state_of(1).await;
    assert_eq!(group.node(2).state().orgs().len(), 120);
    assert!(group.node(2).status().snapshot.is_some(), "it did not replay the log from the first entry");
    assert_eq!(
        group.node(1).state().digest().expect("digest"),
        group.node(2).state().digest().expect("digest")
    );
    group.promote(2).await;
    commit(group.node(2), with_request_id(create_org("more"))).await;
    // Both nodes read their snapshot and log again.
    let stopped = [group.stop(2).await, group.stop(1).await];
    for node in stopped {
        group.restart(node).await;
    }
    group.leader().await;
    commit(group.node(1), with_request_id(create_org("again"))).await;
    group.wait_for_state_of(1).await;
    assert_eq!(group.node(2).state().orgs().len(), 122);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_large_commands_cause_a_snapshot() {
    let group = Group::with_one_node().await;
    let catalog = pangolin_core::model::record::Digest([1; 32]);
    for count in 1..=14 {
        assert!(count > 13 || group.node(1).status().snapshot.is_none(), "a snapshot before 2 MiB");
        commit(group.node(1), proposal(Body::CatalogStaged { catalog, part: 0, bytes: vec![7; 160 << 10] }))
            .await;
    }
    wait_for("a snapshot", || group.node(1).status().snapshot).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_creates_a_snapshot_on_request() {
    let group = Group::with_one_node().await;
    commit(group.node(1), with_request_id(create_org("one"))).await;
    group.node(1).snapshot().await.expect("requested");
    wait_for("a snapshot", || group.node(1).status().snapshot).await;
    let status = group.node(1).status();
    assert_eq!((status.state, status.leader), (ServerState::Leader, Some(NodeId(1))));
    assert!(status.committed >= status.applied && status.applied >= status.snapshot, "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_large_and_too_many_changes_are_not_proposed() {
    let group = Group::with_one_node().await;
    let catalog = pangolin_core::model::record::Digest([1; 32]);
    let huge = proposal(Body::CatalogStaged { catalog, part: 0, bytes: vec![7; COMMAND_MAX] });
    let error = group.node(1).propose(huge).await.expect_err("too large");
    assert!(matches!(error, ProposeError::TooLarge { .. }), "{error}");
    let behind =
        group.node(1).wait_applied(Revision { lineage: 1, index: 999 }, Duration::from_millis(5)).await;
    assert!(matches!(behind, Err(NotYet::Behind { .. })));
    // Of 1100 simultaneous requests, some are rejected, and all others are committed.
    let requests = (0..1100).map(|number| {
        let cluster = group.node(1).clone();
        tokio::spawn(async move { cluster.propose(with_request_id(create_org(&format!("o{number}")))).await })
    });
    let mut committed = 0;
    let mut unknown = 0;
    for request in requests.collect::<Vec<_>>() {
        match request.await.expect("no panic") {
            Ok(_) => committed += 1,
            Err(ProposeError::NotAppended { .. }) => {}
            // On a busy host, a commit can take longer than the timeout of a request.
            Err(ProposeError::OutcomeUnknown { .. }) => unknown += 1,
            Err(error) => panic!("{error}"),
        }
    }
    let found = group.node(1).state().orgs().len();
    assert!((committed..=committed + unknown).contains(&found), "{found}, {committed} and {unknown}");
    assert!(committed + unknown >= 1000, "{committed} and {unknown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_disk_stops_the_node_without_data_loss() {
    for fault in [Fault::Write, Fault::Sync] {
        let disk = Disk::default();
        let mut group = Group::on_disk(disk.clone()).await;
        let kept = commit(group.node(1), with_request_id(create_org("kept"))).await;
        disk.fail_next(fault);
        let error = group.node(1).propose(proposal(create_org("lost"))).await.expect_err("the disk fails");
        assert!(matches!(error, ProposeError::OutcomeUnknown { .. }), "{error}");
        let failed = tokio::time::timeout(HANG_LIMIT, group.node(1).failed()).await.expect("ended");
        assert!(failed.to_string().contains("simulated"), "{failed}");
        wait_for("the end of the leadership", || group.node(1).leadership().borrow().is_none().then_some(()))
            .await;
        let node = group.stop(1).await;
        disk.crash(0);
        group.restart(node).await;
        // The commit index was not on disk. The node knows it again only after an election.
        group.node(1).wait_applied(kept.revision, HANG_LIMIT).await.expect("applied");
        let state = group.node(1).state();
        assert!(state.orgs().contains_key(&"kept".parse::<Slug>().expect("slug")), "{state:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_wrong_clock_transfers_its_role() {
    let mut group = Group::with_config(|config| {
        if config.node == NodeId(2) {
            config.clock = Clock::from_fn(|| pangolin_host::clock::now() + Duration::from_secs(3600));
        }
    })
    .await;
    for id in [2, 3] {
        group.add(id).await;
        group.join(id).await;
        group.promote(id).await;
    }
    transfer_to(&group, 2).await;
    commit(group.node(2), with_request_id(create_org("stamped"))).await;
    let latest = pangolin_host::clock::now() + Duration::from_secs(2);
    let stamped = group.node(2).state().time();
    assert!(stamped <= latest, "the time in the log is {stamped}, later than {latest}");
    let deadline = tokio::time::Instant::now() + HANG_LIMIT;
    while group.node(1).leader().is_none_or(|leader| leader == NodeId(2)) {
        assert!(tokio::time::Instant::now() < deadline, "node 2 still leads");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_is_hashed_at_checkpoints() {
    // The clock is 1000 times as fast, so that every entry is a checkpoint.
    let group = Group::with_config(|config| {
        config.clock = Clock::from_fn(|| Timestamp(pangolin_host::clock::now().0 * 1000))
    })
    .await;
    let cluster = group.node(1);
    let deadline = tokio::time::Instant::now() + HANG_LIMIT;
    for number in 0.. {
        let committed = commit(cluster, with_request_id(create_org(&format!("o{number}")))).await;
        // On a busy host, the hash of this entry can still be missing after the pause.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let hashes = cluster.hashes();
        if hashes.len() == HASHES_KEPT
            && hashes.last().is_some_and(|last| last.revision >= committed.revision)
        {
            let last = hashes.last().expect("a hash");
            assert_eq!(last.revision, committed.revision);
            assert_eq!(last.digest, cluster.state().digest().expect("a digest"));
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{hashes:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_with_a_lower_feature_level_stops_without_data_loss() {
    let mut group = Group::with_one_node().await;
    let cluster = group.node(1).clone();
    let higher = FeatureLevel(feature::NEWEST.0 + 1);
    let known = cluster.state().nodes()[&NodeId(1)].spec.clone();
    let spec = Box::new(NodeSpec { feature_level: higher, ..known });
    commit(&cluster, with_request_id(Body::NodeChanged { node: NodeId(1), spec })).await;
    // Only a newer version can apply this command.
    let _ = cluster.propose(proposal(Body::FeatureLevelRaised(higher))).await;
    let reason =
        tokio::time::timeout(HANG_LIMIT, cluster.failed()).await.expect("the node stops").to_string();
    assert!(reason.contains("feature level") && reason.contains("nothing is lost"), "{reason}");
    drop(cluster);
    let stopped = group.stop(1).await;
    let reason = group.try_restart(stopped).await.expect_err("this version is too old").to_string();
    assert!(reason.contains("feature level") && reason.contains("install"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_change_in_parts_leaves_room_for_its_repetition() {
    let group = Group::with_one_node().await;
    let node = group.node(1);
    // The state has room for 96 MiB, so for only one such change.
    let Body::Batch(mut batch) = create_org("large") else { panic!("no batch") };
    batch.operations[0].action =
        pangolin_core::model::Action::Put { settings: "x".repeat(60 << 20), created: None };
    let bodies = batch.into_bodies().expect("parts");
    let first = node.reserve_parts(None, &bodies).await.expect("room");
    let second = node.reserve_parts(None, &bodies).await;
    assert!(matches!(second, Err(ProposeError::StateFull { .. })), "{second:?}");

    let executed = with_request_id(create_org("made"));
    commit(node, executed.clone()).await;
    let room = node.reserve_parts(executed.request, &bodies).await;
    assert!(matches!(room, Ok(None)), "a repetition needs no room: {room:?}");

    commit(node, proposal(bodies[0].clone())).await;
    drop(first);
    let repeated = node.reserve_parts(None, &bodies).await.expect("room");
    drop(repeated);
    assert!(node.state_size() < 64 << 10, "the stored part counts: {} bytes", node.state_size());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_directory_follows_the_log_but_decides_nothing() {
    let mut group = Group::with_nodes(3).await;
    let lost = group.leader().await;
    group.move_log(lost);
    for number in 0..5 {
        let committed = commit(group.node(lost), with_request_id(create_org(&format!("org{number}")))).await;
        group.node(lost).wait_applied(committed.revision, HANG_LIMIT).await.expect("it follows the log");
    }
    let leader = group.leader().await;
    assert_ne!(leader, lost);

    let third = (1..=3).find(|id| ![lost, leader].contains(id)).expect("three nodes");
    group.kill(third);
    group.node(leader).propose(with_request_id(create_org("undecided"))).await.expect_err("no majority");
    wait_for("the loss of the majority", || {
        (!group.node(leader).status().has_leader_contact()).then_some(())
    })
    .await;
    assert_eq!(group.node(leader).state().orgs().len(), 5);

    group.move_log(lost);
    commit(group.node(leader), with_request_id(create_org("afterwards"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_without_its_directory_commits_only_automatic_decisions() {
    let group = Group::with_one_node().await;
    let node = group.node(1);
    group.move_log(1);
    let refused = node.propose(with_request_id(create_org("refused"))).await;
    assert!(matches!(refused, Err(ProposeError::NotAppended { .. })), "{refused:?}");
    let mut automatic = proposal(Body::LeaderStarted { term: node.status().term, node: NodeId(1) });
    automatic.cause.actor = pangolin_core::Actor::Leader(NodeId(1));
    commit(node, automatic).await;
    node.snapshot().await.expect("started");
    tokio::time::timeout(Duration::from_millis(300), node.failed()).await.expect_err("the node continues");

    group.move_log(1);
    commit(node, with_request_id(create_org("accepted"))).await;
    wait_for("the snapshot", || node.status().snapshot).await;
    assert_eq!(node.state().orgs().len(), 1);
}
