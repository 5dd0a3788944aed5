//! What happens to a database if nodes are lost.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Reports,
    fitness::{Unfit, unfit},
};
use crate::{
    model::database::{Database, Durability, Kind, Pause},
    values::NodeId,
};

/// The effect of a loss on a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DatabaseEffect {
    /// The primary continues.
    Stays,
    /// A standby becomes the primary automatically.
    FailsOver,
    /// Writes stop until a node returns, or an operator acts.
    ReadOnly,
}

/// What happens to a supervised database after a loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseForecast {
    /// The database.
    pub kind: Kind,
    /// The effect.
    pub effect: DatabaseEffect,
    /// The effect and its reason, without a full stop.
    pub summary: String,
}

/// Returns what happens if only the nodes for which `runs` is true are left. Without `reports`, all candidates count as fit.
#[must_use]
pub fn forecast(
    kind: Kind,
    record: &Database,
    reports: Option<&Reports>,
    runs: impl Fn(NodeId) -> bool,
    has_quorum: bool,
) -> DatabaseForecast {
    let primary = record.name(record.primary);
    let is_paused = record.pause != Pause::No;
    // A replay only delays the failover.
    let is_fit =
        |node| matches!(reports.and_then(|all| unfit(record, all, node)), None | Some(Unfit::Replaying(_)));
    let (left, lost): (Vec<NodeId>, Vec<NodeId>) =
        record.candidates.iter().partition(|node| runs(**node) && is_fit(**node));
    let read_only = |reason: &str| (DatabaseEffect::ReadOnly, format!("{kind} becomes read-only: {reason}"));
    let (effect, summary) = if !has_quorum && !is_paused {
        read_only("no majority of the voters can renew the lease of a primary")
    } else if record.is_primary(record.primary) && runs(record.primary) {
        match record.durability == Durability::Require && !record.standbys().any(&runs) {
            true => read_only("commits require a standby, and none is left"),
            false => (DatabaseEffect::Stays, format!("{kind} stays on {primary}")),
        }
    } else if is_paused {
        read_only("failovers are paused")
    } else if left.is_empty() {
        read_only("no standby can be promoted")
    } else if kind == Kind::Postgres && !lost.is_empty() {
        read_only(&format!("the last commits might be only on {primary} and {}", record.names(&lost)))
    } else {
        let names: Vec<String> = left.iter().map(|node| record.name(*node)).collect();
        let loss = if kind == Kind::Valkey { ", and can lose the last writes" } else { "" };
        (DatabaseEffect::FailsOver, format!("{kind} fails over to {}{loss}", names.join(" or ")))
    };
    DatabaseForecast { kind, effect, summary }
}
