//! Initial objects of a run: nodes, sites and keys.

use std::net::Ipv4Addr;

use pangolin_core::{
    Actor, Body, Cause, ClusterState, Fence, HostName, Timestamp, TokenId,
    model::{
        Key, Kind, NodeAdmitted,
        record::{Digest, JoinToken, NodeRole, RecordKind},
    },
    samples,
};
use pangolin_raft::Proposal;
use serde_json::json;

/// The zone of the simulated cluster.
pub(crate) const ZONE: &str = "sim.example";
/// Number of sites.
pub(crate) const SITES: u64 = 3;

/// Returns the name of the record set of a key.
///
/// # Panics
/// Never: keys are labels.
#[must_use]
pub(crate) fn key_name(key: &str) -> HostName {
    format!("{key}.{ZONE}").parse().expect("a key is a label")
}

/// Returns the host name of the API.
///
/// # Panics
/// Never.
#[must_use]
pub(crate) fn control_host() -> HostName {
    format!("control.{ZONE}").parse().expect("a host name")
}

/// Returns the public address of node number `n`.
#[must_use]
pub(crate) fn address(n: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, n)
}

/// Returns a proposal of the operator.
#[must_use]
pub(crate) fn proposal(body: Body) -> Proposal {
    let cause = Cause::new(Actor::Operator("simulator".into()), "the scene");
    Proposal { request: None, cause, fence: Fence::None, body }
}

/// Returns the command that creates the cluster with its first node.
#[must_use]
pub(crate) fn cluster_command() -> Body {
    Body::ClusterCreated(Box::new(samples::cluster_created(ZONE)))
}

/// Returns the commands that add node number `n`: the join token, and the admission that uses it.
#[must_use]
pub(crate) fn node_commands(n: u8) -> [Body; 2] {
    let id = TokenId([n; 8]);
    let token = JoinToken {
        id,
        secret: samples::sealed(),
        role: NodeRole::Data,
        replaces: None,
        expires_at: Timestamp(u64::MAX),
        created_at: Timestamp(1),
        used: None,
    };
    let admission = NodeAdmitted { token: id, csr: Digest([n; 32]), spec: samples::node_spec(n) };
    [Body::TokenCreated(Box::new(token)), Body::NodeAdmitted(Box::new(admission))]
}

/// Returns the commands that create the organisation and its sites.
#[must_use]
pub(crate) fn catalog_commands() -> Vec<Body> {
    let site = |n| {
        let settings = json!({
            "orgId": "org", "niceId": format!("site-{n}"), "name": format!("site {n}"),
            "connectorId": format!("connector{n:06}"), "connectorSecret": Digest([0; 32]),
        });
        samples::create(Kind::Site, &settings)
    };
    std::iter::once(samples::create_org("org")).chain((1..=SITES).map(site)).collect()
}

/// Returns the command that writes a value. It is refused if the key has changed since `state`.
#[must_use]
pub(crate) fn write_command(state: &ClusterState, key: &str, value: &str) -> Body {
    let key = Key::RecordSet(key_name(key).into(), RecordKind::Txt);
    samples::put(state, key, &json!({ "ttl": 30, "values": [format!("\"{value}\"")] }))
}
