//! Floating addresses: addresses for visitors, each of which one node holds at a time.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    model::record::Sealed,
    values::{NodeId, Timestamp},
};

/// Most floating addresses of a cluster. DNS answers contain at most 8 of each family.
pub const FLOATING_MAX: usize = 8;

/// A removed address keeps working for this time and the TTL, so that a DNS provider can change its records.
pub const WITHDRAWAL_TIME: Duration = Duration::from_secs(90);

/// How the traffic of an address follows its holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FloatingDriver {
    /// The nodes share a network, and the holder announces the address there.
    Link,
    /// The holder assigns a Floating IP through the Cloud API of Hetzner.
    Hetzner {
        /// Replaces the usual address of the API.
        url: Option<String>,
        /// The API token.
        token: Sealed,
    },
    /// The holder runs the program that its configuration file names.
    Command,
}

impl FloatingDriver {
    /// Returns its name in the API.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Link => "link",
            Self::Hetzner { .. } => "hetzner",
            Self::Command => "command",
        }
    }
}

/// A floating address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingAddress {
    /// How it moves.
    pub driver: FloatingDriver,
    /// The node to which it is assigned.
    pub holder: Option<NodeId>,
    /// Grows with each assignment, also beyond a removal of the address.
    pub epoch: u64,
    /// The time of the last assignment.
    pub since: Timestamp,
    /// While it is tested: the nodes that have held it. `None`: it has passed the test, and DNS uses it.
    pub tested: Option<BTreeSet<NodeId>>,
    /// After an operator has removed it: the time until which it still serves visitors with old DNS answers.
    pub ends_at: Option<Timestamp>,
    /// The lineage in which an operator has added or resumed it. In another one, no node claims it.
    pub(crate) lineage: u64,
}

/// All floating addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floating {
    /// The addresses.
    pub addresses: OrdMap<IpAddr, FloatingAddress>,
    pub(crate) last_epoch: u64,
}

/// See [`Body::Floating`](crate::Body::Floating).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingChange {
    /// The address.
    pub address: IpAddr,
    /// What happens to it.
    pub step: FloatingStep,
}

/// A change of one floating address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FloatingStep {
    /// An operator has added it, or replaced its token. Until it is published, it can also get another driver.
    Added(FloatingDriver),
    /// It gets a holder and a new epoch.
    Assigned {
        /// The new holder.
        node: NodeId,
        /// The epoch that it must still have. `None`: an operator moves it.
        from_epoch: Option<u64>,
    },
    /// The holder of this epoch has passed the test.
    Tested(u64),
    /// All nodes in service have passed the test.
    Published,
    /// An operator lets the nodes claim it again after a restore.
    Resumed,
    /// An operator has removed it, with immediate effect.
    Removed,
    /// An operator has removed it. It leaves DNS, and ends when resolvers have forgotten it.
    Withdrawn,
    /// That time has come.
    Ended,
}

/// What a data node reports about a floating address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingReport {
    /// Why this node can't hold it.
    pub obstacle: Option<String>,
    /// The epoch for which this node has directed the traffic to itself.
    pub held: Option<u64>,
    /// Why that has failed. During a test, also why this node can't connect to the holder.
    pub failure: Option<String>,
    /// During a test: the epoch in which this node has connected to the address at another node.
    pub reached: Option<u64>,
}

/// Returns the addresses for visitors: the floating ones, and those of nodes for a family that has none.
#[must_use]
pub fn visitor_addresses(floating: &[IpAddr], of_nodes: impl IntoIterator<Item = IpAddr>) -> Vec<IpAddr> {
    let is_needed = |own: &IpAddr| floating.iter().all(|other| other.is_ipv4() != own.is_ipv4());
    floating.iter().copied().chain(of_nodes.into_iter().filter(is_needed)).collect()
}

/// What the address records of a name need.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RecordChanges {
    /// The addresses to add.
    pub lacking: Vec<IpAddr>,
    /// The addresses of nodes that floating ones replace.
    pub replaced: Vec<IpAddr>,
}

/// Compares the addresses of a name with the floating ones, and with those of each node. One address of a node is enough.
#[must_use]
pub fn record_changes(
    found: &BTreeSet<IpAddr>,
    floating: &[IpAddr],
    nodes: impl IntoIterator<Item = impl IntoIterator<Item = IpAddr>>,
) -> RecordChanges {
    let is_floating = |own: &IpAddr| floating.iter().any(|other| other.is_ipv4() == own.is_ipv4());
    // Beside floating addresses, the other family is optional.
    let is_needed =
        |own: &IpAddr| floating.is_empty() || found.iter().any(|other| other.is_ipv4() == own.is_ipv4());
    let lacking = floating.iter().copied().filter(|address| !found.contains(address)).collect();
    let mut changes = RecordChanges { lacking, replaced: Vec::new() };
    for node in nodes {
        let (replaced, own): (Vec<IpAddr>, Vec<IpAddr>) = node.into_iter().partition(is_floating);
        changes.replaced.extend(replaced.into_iter().filter(|address| found.contains(address)));
        if !own.iter().any(|address| found.contains(address)) {
            changes.lacking.extend(own.into_iter().filter(is_needed));
        }
    }
    changes
}

#[test]
fn floating_addresses_replace_those_of_the_nodes_in_their_family() {
    let list = |text: &str| {
        text.split_whitespace().map(|word| word.parse().expect("an address")).collect::<Vec<IpAddr>>()
    };
    let nodes = [list("192.0.2.1 2001:db8::1"), list("192.0.2.2 2001:db8::2")];
    for (found, floating, lacking, replaced) in [
        ("192.0.2.1 192.0.2.2", "", "", ""),
        ("192.0.2.1", "", "192.0.2.2 2001:db8::2", ""),
        ("192.0.2.1 192.0.2.2", "192.0.2.9", "192.0.2.9", "192.0.2.1 192.0.2.2"),
        ("192.0.2.9", "192.0.2.9", "", ""),
        ("192.0.2.9 2001:db8::1", "192.0.2.9", "2001:db8::2", ""),
        ("192.0.2.9 2001:db8::1", "192.0.2.9 2001:db8::9", "2001:db8::9", "2001:db8::1"),
    ] {
        let changes = record_changes(&list(found).into_iter().collect(), &list(floating), nodes.clone());
        assert_eq!(changes, RecordChanges { lacking: list(lacking), replaced: list(replaced) }, "{found}");
    }
}
