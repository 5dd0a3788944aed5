//! Failover of the operator's Postgres and Valkey: which node is the primary, and which standbys can replace it.
//!
//! The replicated state has one `Database` for each `Kind`. On each host, `pangolin-agent` sends a [`Report`] to the
//! leader and gets the record back, on the primary with a lease. The leader's [`Tracker`] decides the next record, and
//! [`Agent::step`] returns what a host does next. docs/development/decisions/0033-database-failover.md has the proof.

pub mod agent;
pub mod check;
pub mod choice;
pub mod error;
pub mod fitness;
pub mod forecast;
pub mod operation;
pub mod overview;
pub mod report;
mod standbys;
pub mod tracker;

use std::{collections::BTreeMap, net::IpAddr};

pub use self::{
    agent::Agent,
    report::{Reply, Report, Reports},
    tracker::Tracker,
};
use crate::{
    model::record::{AdminState, NodeRole, UpgradeStep},
    state::ClusterState,
    values::{NodeId, Slug},
};

/// The role and the database that `adopt` creates for the cluster's own data.
pub const ACCOUNT: &str = "pangolin_cluster";

/// A node that can have an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Its name.
    pub name: Slug,
    /// The address at which other nodes reach it.
    pub address: IpAddr,
    /// Its state. An upgrade of the node does not count as drained, because it does not affect the database.
    pub admin: AdminState,
}

/// The nodes that can have an agent.
pub type Hosts = BTreeMap<NodeId, Host>;

/// Returns the nodes that can have an agent: all except witnesses.
#[must_use]
pub fn hosts(state: &ClusterState) -> Hosts {
    let data_nodes = state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
    let host = |node: &crate::model::record::Node| {
        let upgraded = state.upgrade().and_then(|upgrade| upgrade.nodes.get(&node.id));
        let admin = upgraded.filter(|it| it.step == UpgradeStep::UnderWay).map_or(node.admin, |it| it.admin);
        (node.id, Host { name: node.spec.name.clone(), address: node.spec.peer_address.ip(), admin })
    };
    data_nodes.map(host).collect()
}
