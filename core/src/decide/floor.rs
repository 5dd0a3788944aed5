//! Rules for a cluster whose stored data is below the [floor](FLOOR), until the leader has raised its feature level.
//!
//! The code that prepares changes assumes the floor. In an older state, it would overlook what is still stored in an earlier form,
//! such as the restrictions of a site's resource. So settings can't change. The cluster keeps serving, and all of its running nodes
//! support the floor. So it continues with its own decisions, such as failovers, renewals and the end of temporary changes.

use crate::{
    model::{
        Actor, Body,
        access::{AccessChange, AccountChange, DeviceChange, OidcChange, PeopleChange, VpnChange},
        cluster::tunnels::TunnelsChange,
    },
    state::ClusterState,
    values::{
        feature::{FLOOR, FeatureLevel},
        listed,
    },
};

/// The feature level of the cluster is below the floor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster is at feature level {committed}, but changes need level {FLOOR}: {}", self.remedy())]
pub struct BelowFloor {
    /// The feature level of the cluster.
    pub committed: FeatureLevel,
    /// The names of the nodes that prevent the raise, because they last ran a version that does not support the floor.
    pub old_nodes: Vec<String>,
}

impl BelowFloor {
    fn remedy(&self) -> String {
        match &self.old_nodes[..] {
            [] => "run `pangolinctl upgrade finish`".to_owned(),
            [node] => format!(
                "start node {node} with this version, or remove it with `pangolinctl leave --node {node}`"
            ),
            nodes => format!(
                "start the nodes {} with this version, or remove them with `pangolinctl leave --node NAME`",
                listed(nodes).unwrap_or_default()
            ),
        }
    }
}

/// Checks that a state has reached the floor. So has one without a cluster.
///
/// # Errors
/// An earlier version has written the state, and its feature level was not raised yet.
pub fn check(state: &ClusterState) -> Result<(), BelowFloor> {
    let committed = state.feature_level();
    if committed >= FLOOR || state.cluster().is_none() {
        return Ok(());
    }
    let old_nodes = state.nodes().values().filter(|node| node.spec.feature_level < FLOOR);
    Err(BelowFloor { committed, old_nodes: old_nodes.map(|node| node.spec.name.to_string()).collect() })
}

/// Returns the command that raises a state to the floor. `None` if it has reached it, or if a node prevents it.
#[must_use]
pub fn raise(state: &ClusterState) -> Option<Body> {
    check(state).is_err_and(|below| below.old_nodes.is_empty()).then_some(Body::FeatureLevelRaised(FLOOR))
}

/// Returns whether a command can be proposed below the floor.
#[must_use]
pub fn is_allowed_below(actor: &Actor, body: &Body) -> bool {
    match body {
        // A new node might have an earlier version, and prevent the raise.
        Body::Batch(_) | Body::StagedBatch { .. } | Body::NodeAdmitted(_) => false,
        // Operators must be able to remove a node that prevents the raise, and to replace the keys that it had.
        Body::NodeAdmin { .. }
        | Body::NodeRemoved(_)
        | Body::NodePromoted(_)
        | Body::Disbanded { .. }
        | Body::LeadershipHanded { .. }
        | Body::Keyring(_)
        | Body::NodeAuthority(_)
        | Body::Upgrade(_)
        | Body::FeatureLevelRaised(_) => true,
        // The lost node can also be the primary of a database.
        Body::Database(_) => true,
        _ => !actor.is_operator() || uses_or_withdraws_access(body),
    }
}

/// Returns whether a command only uses access that a person has, or withdraws access.
fn uses_or_withdraws_access(body: &Body) -> bool {
    match body {
        Body::Account(change) => !matches!(**change, AccountChange::LinkCreated { .. }),
        Body::People(change) => {
            matches!(**change, PeopleChange::FactorUsed(..) | PeopleChange::CredentialRemoved { .. })
        }
        Body::Access(change) => matches!(**change, AccessChange::KeyRevoked(_)),
        Body::Devices(change) => !matches!(**change, DeviceChange::Added { .. }),
        Body::Oidc(change) => !matches!(**change, OidcChange::KeyAdded { .. }),
        Body::Vpn(change) => matches!(
            **change,
            VpnChange::ProfileUnlocked(..) | VpnChange::Admitted(..) | VpnChange::AdmissionEnded(..)
        ),
        Body::Tunnels(change) => matches!(
            **change,
            TunnelsChange::ProvisioningKeyRemoved(_)
                | TunnelsChange::ConnectorRevoked { .. }
                | TunnelsChange::InvitationRevoked { .. }
        ),
        _ => false,
    }
}
