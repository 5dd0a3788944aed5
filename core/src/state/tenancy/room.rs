//! How large the state of the whole cluster can become. Nodes check this before they propose a command.

use super::is_first_sign_in;
use crate::{
    model::{
        self, BATCH_MAX, Body,
        access::{DeviceChange, MembershipChange, PeopleChange, VpnChange},
        certificates::CertificatesChange,
        cluster::tunnels::TunnelsChange,
        deadline::{DeadlineChange, Payload},
    },
    state::ClusterState,
    values::codec,
};

/// Length of the encoded state above which no object is created.
pub const STATE_MAX: usize = 96 << 20;
/// The same for small additions to existing objects, such as a PIN or a rule. With the default limits, one organisation
/// can't use up the difference.
const STATE_MAX_FOR_ADDITIONS: usize = 112 << 20;
/// The same for switches, for example to disable an object. Snapshots can have 256 MiB, and a restore needs space for two
/// catalogs.
const STATE_MAX_FOR_SWITCHES: usize = 120 << 20;

/// Most bytes that a small addition adds to all objects together.
pub(super) const ADDITION_MAX: usize = 16 << 10;
/// Most bytes that a switch adds to one object.
const SWITCH_MAX: usize = 32;

/// Returns the limit for the change that these commands store in parts, and its length. The parts themselves have no limit,
/// because they are temporary. `None`: there are no parts, or the change adds nothing.
#[must_use]
pub fn staged_limit(state: &ClusterState, bodies: &[Body]) -> Option<(usize, usize)> {
    let mut bytes = Vec::new();
    for body in bodies {
        let limit = match body {
            Body::CatalogStaged { bytes: part, .. } => {
                bytes.extend_from_slice(part);
                continue;
            }
            _ if matches!(body, Body::StagedBatch { .. }) || restricted(body).is_some() => {
                state_limit(state, &Body::Batch(codec::decode(&bytes, BATCH_MAX).ok()?))?
            }
            Body::Deadline(_) => state_limit(state, body)?,
            _ => continue,
        };
        return Some((limit, bytes.len()));
    }
    None
}

/// Returns the length that the encoded state must not exceed with a command. `None`: the command adds nothing permanently.
#[must_use]
pub fn state_limit(state: &ClusterState, body: &Body) -> Option<usize> {
    if let Some(Payload::Batch(batch)) = restricted(body) {
        return state_limit(state, &Body::Batch(batch.clone()));
    }
    if adds(body) || is_first_sign_in(state, body) {
        return Some(STATE_MAX);
    }
    let Body::Batch(batch) = body else { return None };
    let growth =
        batch.main_changes().map(|operation| match (&operation.action, state.spec(&operation.key)) {
            (model::Action::Put { settings, .. }, Some(known)) => settings.len().saturating_sub(known.size()),
            _ => 0,
        });
    match growth.fold((0, 0), |(most, sum), one| (one.max(most), sum + one)) {
        (0, _) => None,
        (..=SWITCH_MAX, _) => Some(STATE_MAX_FOR_SWITCHES),
        (_, ..=ADDITION_MAX) => Some(STATE_MAX_FOR_ADDITIONS),
        _ => Some(STATE_MAX),
    }
}

/// Returns the permanent change in a command that also corrects deadlines.
fn restricted(body: &Body) -> Option<&Payload> {
    let Body::Deadline(change) = body else { return None };
    if matches!(**change, DeadlineChange::Restricted { .. }) { change.payload() } else { None }
}

/// Returns whether a command can add an object to the state.
fn adds(body: &Body) -> bool {
    match body {
        Body::Certificates(change) => matches!(**change, CertificatesChange::Imported(_)),
        Body::Tunnels(change) => {
            matches!(
                **change,
                TunnelsChange::ProvisioningKeyCreated { .. } | TunnelsChange::SiteProvisioned { .. }
            )
        }
        Body::Batch(batch) => batch.main_changes().any(|operation| operation.expected.is_none()),
        Body::Deadline(change) => matches!(**change, DeadlineChange::Set { .. }),
        Body::Access(change) => change.adds(),
        Body::Devices(change) => matches!(**change, DeviceChange::Added { .. }),
        Body::Vpn(change) => matches!(
            **change,
            VpnChange::ProfileAdded(_)
                | VpnChange::ProfileAddedWithRoutes(..)
                | VpnChange::ProfileAddedForNames(_)
                | VpnChange::ProfileCompleted(..)
                | VpnChange::Admitted(..)
        ),
        Body::People(change) => matches!(
            **change,
            PeopleChange::TokenCreated { .. } | PeopleChange::Membership(_, _, MembershipChange::Invited(_))
        ),
        _ => false,
    }
}
