//! The record of a supervised Postgres or Valkey, and the commands that change it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    time::Duration,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    model::record::Digest,
    values::{NodeId, Slug, Timestamp, list_in_words},
};

/// Number of epochs that the record keeps. A host that has missed more gets a new copy.
pub const HISTORY_MAX: usize = 20;
/// A recovery skips this many epochs, because agents know later ones than the backup.
const RECOVERY_GAP: u64 = 1_000_000;

/// The program that the cluster supervises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "DatabaseKind")]
pub enum Kind {
    /// Postgres, with synchronous replication.
    Postgres,
    /// Valkey or Redis, with asynchronous replication.
    Valkey,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Postgres, Self::Valkey];

    /// Returns the name in commands and paths.
    #[must_use]
    pub fn command(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Valkey => "valkey",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Postgres => "Postgres",
            Self::Valkey => "Valkey",
        })
    }
}

/// A supervised database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    /// Time of `adopt`. It distinguishes this record from an earlier one that was released.
    pub adopted: Timestamp,
    /// Grows with each change.
    pub version: u64,
    /// The system identifier of Postgres. Empty for Valkey.
    pub identity: String,
    /// Grows with each choice of a primary.
    pub epoch: u64,
    /// The primary of this epoch.
    pub primary: NodeId,
    /// Progress of this epoch.
    pub phase: Phase,
    /// Length of the lease in seconds.
    pub lease_s: u32,
    /// Whether failovers are paused.
    pub pause: Pause,
    /// What commits do without a standby.
    pub durability: Durability,
    /// The hosts with an agent.
    pub members: BTreeMap<NodeId, Member>,
    /// Commits wait for one of these standbys.
    pub synchronous: BTreeSet<NodeId>,
    /// The version at which `synchronous` was set.
    pub synchronous_since: u64,
    /// Each acknowledged commit is on one of these standbys. Empty: only the primary is certain to have all.
    pub candidates: BTreeSet<NodeId>,
    /// The latest epochs, oldest first.
    pub history: Vec<EpochStart>,
    /// SCRAM verifier of the random password of `ACCOUNT`.
    pub account: Option<String>,
}

/// Progress of an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The primary is chosen, but acknowledges no commit yet.
    Promoting,
    /// The primary accepts writes.
    Serving,
    /// The primary sends all its data to the standbys, and stops.
    Switching {
        /// The next primary.
        to: NodeId,
    },
    /// The lease is not renewed. Standbys close their streams, and report their positions.
    Detaching {
        /// The preferred next primary.
        to: Option<NodeId>,
        /// An operator has accepted that `to` might lack commits.
        is_forced: bool,
    },
}

/// Whether failovers are paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pause {
    /// They are not.
    No,
    /// They are, and the lease has no end.
    Yes,
    /// They are, until the primary has stored this version of the record.
    Ending(u64),
}

/// What commits do while no standby follows the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// They continue on the primary alone. No other node is promoted automatically.
    #[default]
    Prefer,
    /// They wait for a standby.
    Require,
}

/// A host with an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// How other agents reach it.
    pub contact: Contact,
    /// Whether its server is the primary or a standby. Otherwise, the agent only opens the local ports.
    pub has_server: bool,
    /// Number of new copies that operators have requested.
    pub copies: u32,
}

/// How to reach an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// Name of its node.
    pub name: Slug,
    /// Its listener for other agents.
    pub address: SocketAddr,
    /// SHA-256 of its public key.
    pub key: Digest,
}

/// The start of an epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    /// Its number.
    pub epoch: u64,
    /// Name of its primary.
    pub primary: Slug,
    /// The epoch whose data the primary had.
    pub parent: u64,
    /// The primary's position in that data: an LSN, or a replication offset.
    pub position: u64,
    /// Time of the choice.
    pub at: Timestamp,
    /// Why it has ended.
    pub end: Option<String>,
    /// Why this node was chosen.
    pub cause: String,
    /// An operator has accepted a loss of commits.
    pub is_forced: bool,
    /// Whether the primary was allowed to acknowledge commits.
    pub has_served: bool,
}

/// See [`Body::Database`](crate::Body::Database).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseChange {
    /// The database.
    pub kind: Kind,
    /// The version that is replaced. `None`: there is no record.
    pub before: Option<u64>,
    /// The new record. `None`: the database is released.
    pub after: Option<Database>,
}

impl Database {
    /// Returns a share of the lease, in percent.
    #[must_use]
    pub fn lease_share(&self, percent: u32) -> Duration {
        Duration::from_millis(u64::from(self.lease_s) * 10 * u64::from(percent))
    }

    /// Returns whether the server of this node is the primary or a standby.
    #[must_use]
    pub fn has_server(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.has_server)
    }

    /// Returns the members with a server, except the primary.
    pub fn standbys(&self) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied().filter(|node| *node != self.primary && self.has_server(*node))
    }

    /// Returns whether this node can have the lease.
    #[must_use]
    pub fn is_primary(&self, node: NodeId) -> bool {
        self.primary == node && !matches!(self.phase, Phase::Detaching { .. })
    }

    /// Returns whether clients and standbys connect to the primary.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        matches!(self.phase, Phase::Serving | Phase::Switching { .. })
    }

    /// Returns the start of the current epoch. There is none after a recovery of the cluster.
    #[must_use]
    pub fn start(&self) -> Option<&EpochStart> {
        self.history.last().filter(|start| start.epoch == self.epoch)
    }

    /// Returns the name of a member.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        self.members.get(&node).map_or_else(|| format!("node {node}"), |it| it.contact.name.to_string())
    }

    /// Returns the names of members, as in `n2 and n3`.
    #[must_use]
    pub fn names<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
        list_in_words(&nodes.into_iter().map(|node| self.name(*node)).collect::<Vec<_>>())
    }

    /// Returns a copy with the next version.
    pub(crate) fn next(&self) -> Self {
        Self { version: self.version + 1, ..self.clone() }
    }

    /// Returns the next version, in which the epoch is ending.
    pub(crate) fn ending(&self, phase: Phase, reason: &str) -> Self {
        let mut next = Self { phase, ..self.next() };
        if let Some(start) = next.history.last_mut() {
            start.end.get_or_insert_with(|| reason.to_owned());
        }
        next
    }

    /// Returns the record after a recovery of the cluster. It might be outdated, so only an operator can choose a primary.
    #[must_use]
    pub fn after_recovery(&self) -> Self {
        let next = self.ending(Phase::Detaching { to: None, is_forced: false }, "the cluster was recovered");
        Self { epoch: self.epoch + RECOVERY_GAP, candidates: BTreeSet::new(), pause: Pause::No, ..next }
    }
}

/// Returns a position as the database shows it.
#[must_use]
pub fn position_text(kind: Kind, position: u64) -> String {
    match kind {
        Kind::Postgres => format!("{:X}/{:X}", position >> 32, position & 0xffff_ffff),
        Kind::Valkey => position.to_string(),
    }
}

/// Returns what a change of the record does, for the history. It is stored, so these texts must not change.
#[must_use]
pub fn describe(kind: Kind, before: Option<&Database>, after: Option<&Database>) -> Vec<String> {
    let (before, after) = match (before, after) {
        (Some(before), Some(after)) => (before, after),
        (None, Some(new)) => {
            return vec![format!("{kind} is adopted, with the primary {}", new.name(new.primary))];
        }
        (Some(_), None) => return vec![format!("{kind} is released")],
        (None, None) => return Vec::new(),
    };
    let primary = after.name(after.primary);
    let epoch = after.epoch;
    let mut texts = Vec::new();
    if (before.epoch, before.phase) != (epoch, after.phase) {
        texts.push(match after.phase {
            Phase::Promoting => format!("{primary} is chosen as the primary (epoch {epoch})"),
            Phase::Serving => format!("{primary} accepts writes (epoch {epoch})"),
            Phase::Switching { to } => format!("a switchover from {primary} to {} starts", after.name(to)),
            Phase::Detaching { .. } => format!("{primary} is no longer the primary"),
        });
    } else if before.candidates != after.candidates {
        texts.push(match after.candidates.is_empty() {
            true => "no standby can be promoted".to_owned(),
            false => format!("{} can be promoted", after.names(&after.candidates)),
        });
    }
    for (node, member) in &after.members {
        let name = &member.contact.name;
        match before.members.get(node) {
            _ if member.has_server && !before.has_server(*node) => {
                texts.push(format!("{name} gets a standby"))
            }
            Some(old) if old.copies != member.copies => texts.push(format!("{name} gets a new copy")),
            _ => {}
        }
    }
    let gone = before.standbys().filter(|node| !after.has_server(*node));
    texts.extend(gone.map(|node| format!("{} is no longer a standby", before.name(node))));
    match (before.pause, after.pause) {
        (Pause::No, Pause::Yes) => texts.push("failovers are paused".to_owned()),
        (Pause::Yes | Pause::Ending(_), Pause::No) => texts.push("failovers are resumed".to_owned()),
        _ => {}
    }
    match (before.durability, after.durability) {
        (Durability::Prefer, Durability::Require) => texts.push("commits require a standby".to_owned()),
        (Durability::Require, Durability::Prefer) => texts.push("commits can continue alone".to_owned()),
        _ => {}
    }
    texts.into_iter().map(|text| format!("{kind}: {text}")).collect()
}
