//! Initial objects of a run: nodes, sites and keys.

use std::net::Ipv4Addr;

use pangolin_core::{
    Actor, Body, Cause, Fence, HostName, Slug, Timestamp, TokenId,
    model::{
        NodeAdmitted,
        legacy::CatalogChange,
        record::{Digest, JoinToken, NodeRole},
    },
    samples,
};
use pangolin_raft::Proposal;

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

fn slug(text: &str) -> Slug {
    text.parse().expect("a short name")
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
    let org = slug("org");
    let sites = (1..=SITES).map(|n| CatalogChange::SiteCreated {
        id: None,
        org: slug("org"),
        nice_id: None,
        name: format!("site {n}"),
        connector_id: format!("connector{n:06}"),
        connector_secret: Digest([0; 32]),
    });
    std::iter::once(CatalogChange::OrgCreated { id: org, name: "org".into() })
        .chain(sites)
        .map(|change| Body::Catalog(Box::new(change)))
        .collect()
}
