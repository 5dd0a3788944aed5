//! Feature levels and rolling upgrades.

use pangolin_core::{
    Body, ClusterState, CodecError, FeatureLevel, NodeId, Outcome, Timestamp,
    model::{
        UpgradeChange,
        record::{AdminState, NodeSpec, UpgradeStep},
    },
    values::feature,
};

use crate::facts::{admitted, beginning, command, spec, token};

/// A cluster with the nodes 1 and 4.
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    fn new() -> Self {
        let mut cluster = Self { state: ClusterState::default(), index: 0 };
        for command in beginning() {
            cluster.index += 1;
            cluster.state.apply(cluster.index, &command);
        }
        cluster
    }

    fn apply(&mut self, body: Body) -> Result<(), String> {
        self.index += 1;
        match self.state.apply(self.index, &command(self.index, body)) {
            Outcome::Done(_) => Ok(()),
            Outcome::Refused(refusal) => Err(refusal.to_string()),
        }
    }

    fn upgrade(&mut self, change: UpgradeChange) -> Result<(), String> {
        self.apply(Body::Upgrade(change))
    }

    fn set_supported_level(&mut self, node: u64, level: u32) -> Result<(), String> {
        let known = self.state.nodes()[&NodeId(node)].spec.clone();
        let spec = Box::new(NodeSpec { feature_level: FeatureLevel(level), ..known });
        self.apply(Body::NodeChanged { node: NodeId(node), spec })
    }

    fn steps(&self) -> Vec<(u64, UpgradeStep)> {
        let nodes = self.state.upgrade().expect("an upgrade").nodes.iter();
        nodes.map(|(id, node)| (id.0, node.step)).collect()
    }
}

#[test]
fn the_feature_level_needs_all_nodes_and_excludes_older_versions() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.state.feature_level(), FeatureLevel(1));
    cluster.set_supported_level(1, 2).expect("node 1 runs a newer version");
    let refused = cluster.apply(Body::FeatureLevelRaised(FeatureLevel(2))).expect_err("node 4 does not");
    assert!(refused.contains("node n2 (4)"), "{refused}");
    cluster.set_supported_level(4, 3).expect("node 4 runs an even newer version");
    cluster.apply(Body::FeatureLevelRaised(FeatureLevel(2))).expect("raised");
    assert_eq!(cluster.state.feature_level(), FeatureLevel(2));
    assert!(cluster.apply(Body::FeatureLevelRaised(FeatureLevel(2))).expect_err("again").contains("already"));
    assert!(cluster.set_supported_level(4, 1).expect_err("an older program").contains("understands up to 1"));

    cluster.apply(Body::TokenCreated(Box::new(token(2, Timestamp(1_000_000))))).expect("a token");
    let old = cluster.apply(admitted(2, spec("n3", 3))).expect_err("an old program joins");
    assert!(old.contains("install the version"), "{old}");
    let new = NodeSpec { feature_level: FeatureLevel(2), ..spec("n3", 3) };
    cluster.apply(admitted(2, new)).expect("the token is still valid");
}

#[test]
fn a_state_with_a_higher_level_is_refused_with_advice() {
    let mut cluster = TestCluster::new();
    assert_eq!(
        ClusterState::decode(&cluster.state.encode().expect("encoded")).expect("decoded"),
        cluster.state
    );
    let higher = feature::NEWEST.0 + 1;
    cluster.set_supported_level(1, higher).expect("a newer version");
    cluster.set_supported_level(4, higher).expect("a newer version");
    cluster.apply(Body::FeatureLevelRaised(FeatureLevel(higher))).expect("raised");
    let error = ClusterState::decode(&cluster.state.encode().expect("encoded")).expect_err("too new");
    assert!(matches!(error, CodecError::Level(_)), "{error}");
    assert!(error.to_string().contains("install the version"), "{error}");
}

#[test]
fn an_upgrade_ends_when_all_nodes_are_done() {
    use UpgradeStep::{Done, UnderWay, Waiting};
    let mut cluster = TestCluster::new();
    assert!(
        cluster
            .upgrade(UpgradeChange::NodeBegun(NodeId(1)))
            .expect_err("there is no upgrade")
            .contains("no upgrade")
    );
    cluster.apply(Body::NodeAdmin { node: NodeId(4), admin: AdminState::Drained }).expect("drained");
    cluster.upgrade(UpgradeChange::Started { rollback: false }).expect("started");
    assert!(
        cluster.upgrade(UpgradeChange::Started { rollback: false }).is_err(),
        "only one upgrade at a time"
    );
    assert_eq!(cluster.steps(), [(1, Waiting), (4, Waiting)]);
    cluster.upgrade(UpgradeChange::NodeBegun(NodeId(4))).expect("begun");
    let kept = cluster.state.upgrade().expect("an upgrade").nodes[&NodeId(4)].clone();
    assert_eq!((kept.admin, kept.from_version.as_str()), (AdminState::Drained, "0.1.0"));
    cluster.upgrade(UpgradeChange::NodeDone(NodeId(4))).expect("done");
    assert_eq!(cluster.steps(), [(1, Waiting), (4, Done)]);
    assert!(
        cluster.upgrade(UpgradeChange::Finished).expect_err("node 1 is not upgraded yet").contains("node 1")
    );
    cluster.upgrade(UpgradeChange::NodeBegun(NodeId(1))).expect("begun");
    assert_eq!(cluster.steps(), [(1, UnderWay), (4, Done)]);
    cluster.upgrade(UpgradeChange::NodeDone(NodeId(1))).expect("done");
    cluster.upgrade(UpgradeChange::Finished).expect("finished");
    assert_eq!(cluster.state.upgrade(), None);
}

#[test]
fn a_rollback_is_possible_until_the_feature_level_is_raised() {
    use UpgradeStep::{Done, UnderWay, Waiting};
    let mut cluster = TestCluster::new();
    let rollback = UpgradeChange::Started { rollback: true };
    assert!(cluster.upgrade(rollback.clone()).expect_err("there is no upgrade").contains("no upgrade"));
    cluster.upgrade(UpgradeChange::Started { rollback: false }).expect("started");
    cluster.upgrade(UpgradeChange::NodeDone(NodeId(4))).expect("done");
    cluster.upgrade(rollback.clone()).expect("the rollback has started");
    assert_eq!(cluster.steps(), [(1, Done), (4, Waiting)], "node 1 was not upgraded");
    assert!(cluster.upgrade(rollback.clone()).is_err(), "only one rollback at a time");
    cluster.upgrade(UpgradeChange::NodeBegun(NodeId(4))).expect("begun");
    assert_eq!(cluster.steps(), [(1, Done), (4, UnderWay)]);
    cluster.upgrade(UpgradeChange::NodeDone(NodeId(4))).expect("done");
    cluster.upgrade(UpgradeChange::Finished).expect("finished");

    cluster.upgrade(UpgradeChange::Started { rollback: false }).expect("another upgrade");
    cluster.set_supported_level(1, 2).expect("a newer version");
    cluster.set_supported_level(4, 2).expect("a newer version");
    cluster.apply(Body::FeatureLevelRaised(FeatureLevel(2))).expect("raised");
    assert!(cluster.upgrade(rollback).expect_err("too late").contains("no way back"));
}
