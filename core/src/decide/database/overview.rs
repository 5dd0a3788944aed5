//! The state of a database for operators, by node, as the API returns it.

mod build;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::report::Finding;
use crate::{
    model::database::{Durability, Kind},
    values::{Moment, NodeId, bytes_text},
};

/// The state of a primary that works.
const ACCEPTS_WRITES: &str = "accepts writes";
/// The state of a primary whose commits require a standby, while none follows.
const BLOCKED: &str = "commits are blocked";

/// The state of a database whose primary the cluster can choose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseStatus {
    /// The database.
    pub kind: Kind,
    /// Whether the cluster has adopted it.
    pub supervised: bool,
    /// The state in one sentence.
    pub summary: String,
    /// Grows with each choice of a primary. 0 if it is not supervised.
    pub epoch: u64,
    /// Name of the primary of this epoch.
    pub primary: Option<String>,
    /// Progress of this epoch.
    pub phase: Option<DatabasePhase>,
    /// Whether failovers are paused.
    pub paused: bool,
    /// Whether the agent of the primary has stored the latest decision.
    pub primary_is_current: bool,
    /// What commits do without a standby. None for Valkey.
    pub durability: Option<Durability>,
    /// Commits wait for one of these standbys. Empty for Valkey.
    pub commits_wait_for: Vec<String>,
    /// Why no node can be promoted without an operator, while there is no primary.
    pub obstacle: Option<String>,
    /// Why nobody can write, although the database has a primary.
    pub write_obstacle: Option<String>,
    /// Whether the role and the database for the cluster's own data exist.
    pub has_account: bool,
    /// The nodes with an agent.
    pub members: Vec<DatabaseMember>,
    /// The latest epochs, oldest first.
    pub history: Vec<DatabaseEpoch>,
    /// Why the reports of the agents are missing; none = they are included.
    pub partial: Option<String>,
}

/// Progress of an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DatabasePhase {
    /// The primary is chosen, but accepts no writes yet.
    Promoting,
    /// The primary accepts writes.
    Serving,
    /// The primary stops for a switchover.
    Switching,
    /// There is no primary. The standbys report their positions.
    Detaching,
}

/// The task of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DatabaseRole {
    /// It is the primary of this epoch.
    Primary,
    /// It has a copy.
    Standby,
    /// It only opens the local ports.
    Ports,
}

/// A node with an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseMember {
    /// ID of the node.
    pub node_id: NodeId,
    /// Its name.
    pub node: String,
    /// Its task.
    pub role: DatabaseRole,
    /// What it does, in a few words.
    pub state: String,
    /// Whether its agent has reported recently.
    pub reports: bool,
    /// Whether it receives data from the primary.
    pub streaming: bool,
    /// How far it is behind the primary; none = it is not streaming.
    pub lag_bytes: Option<u64>,
    /// How much of the received data it has not replayed yet; none = this is unknown.
    pub replay_lag_bytes: Option<u64>,
    /// The WAL that the primary keeps for its slot; none = it has no working slot.
    pub slot_bytes: Option<u64>,
    /// Whether its slot no longer keeps the WAL.
    pub slot_is_lost: bool,
    /// Whether an automatic failover can choose it.
    pub can_be_promoted: bool,
    /// Why this standby could not serve as the primary now.
    pub unfit: Option<String>,
    /// Whether a switchover to it can start now.
    pub can_take_over: bool,
    /// Whether it still needs a copy of the primary's data.
    pub needs_copy: bool,
    /// Progress of a running copy.
    pub copied_bytes: Option<u64>,
    /// Data of its own that prevents a standby until `rebuild`.
    pub own_data: Option<String>,
    /// Its local port to the primary.
    pub client_port: Option<u16>,
    /// Why the last step of its agent has failed.
    pub fault: Option<String>,
    /// What is wrong with the host.
    pub findings: Vec<DatabaseFinding>,
    /// Data that was moved aside. Only an operator deletes it.
    pub moved_aside: Vec<String>,
}

/// Something that is wrong on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseFinding {
    /// Whether it prevents `adopt` and promotions. Otherwise, it is a warning.
    pub blocking: bool,
    /// What is wrong.
    pub text: String,
    /// What to do.
    pub remedy: String,
}

impl From<&Finding> for DatabaseFinding {
    fn from(finding: &Finding) -> Self {
        Self { blocking: finding.is_blocking, text: finding.text.clone(), remedy: finding.remedy.clone() }
    }
}

/// The time in which one node was the primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseEpoch {
    /// Its number.
    pub epoch: u64,
    /// Name of its primary.
    pub primary: String,
    /// Time of the choice.
    pub at: Moment,
    /// The primary's position at that time: an LSN, or a replication offset.
    pub position: String,
    /// Why this node was chosen.
    pub cause: String,
    /// Whether an operator has accepted a loss of data.
    pub forced: bool,
    /// Why it has ended.
    pub end: Option<String>,
}

impl Kind {
    /// Returns the kind with this name in commands and paths.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.command() == name)
    }
}

impl DatabaseStatus {
    /// Returns the state of a database that the cluster has not adopted.
    #[must_use]
    pub fn unsupervised(kind: Kind) -> Self {
        Self {
            kind,
            supervised: false,
            summary: format!("The cluster does not supervise {kind}."),
            epoch: 0,
            primary: None,
            phase: None,
            paused: false,
            primary_is_current: false,
            durability: None,
            commits_wait_for: Vec::new(),
            obstacle: None,
            write_obstacle: None,
            has_account: false,
            members: Vec::new(),
            history: Vec::new(),
            partial: None,
        }
    }

    /// Returns the member that is the primary, if clients connect to it.
    fn serving(&self) -> Option<&DatabaseMember> {
        let serves = matches!(self.phase, Some(DatabasePhase::Serving | DatabasePhase::Switching));
        self.members.iter().find(|member| serves && member.role == DatabaseRole::Primary)
    }

    /// Returns whether a primary runs from which a standby can get a new copy.
    #[must_use]
    pub fn can_rebuild(&self) -> bool {
        self.serving().is_some_and(|primary| matches!(primary.state.as_str(), ACCEPTS_WRITES | BLOCKED))
    }

    /// Returns whether commits wait for a standby, while none follows.
    #[must_use]
    pub fn commits_are_blocked(&self) -> bool {
        self.serving().is_some_and(|primary| primary.state == BLOCKED)
    }

    /// Returns whether the setup of the primary has an error, which can close the ports for clients.
    #[must_use]
    pub fn primary_is_misconfigured(&self) -> bool {
        self.serving().is_some_and(|primary| primary.findings.iter().any(|finding| finding.blocking))
    }

    /// Returns what an operator can do about the obstacle.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        let start = match crate::model::legacy::texts::is_about_removed_node(self.obstacle.as_ref()?) {
            true => "Run",
            false => "Start the missing hosts. If their data is lost, run",
        };
        let command = self.kind.command();
        Some(format!("{start} `pangolinctl {command} failover --to NODE`: it shows what you might lose."))
    }
}

impl DatabaseMember {
    /// Describes how far it is behind. `None` if it is not streaming.
    #[must_use]
    pub fn lag_text(&self) -> Option<String> {
        let replay = self.replay_lag_bytes.filter(|bytes| *bytes > 0);
        let replay = replay.map(|bytes| format!(", {} to replay", bytes_text(bytes))).unwrap_or_default();
        Some(bytes_text(self.lag_bytes?) + &replay)
    }

    /// Describes its replication slot. `None` if it has none.
    #[must_use]
    pub fn slot_text(&self) -> Option<String> {
        match self.slot_is_lost {
            true => Some("lost".to_owned()),
            false => self.slot_bytes.map(|bytes| format!("keeps {}", bytes_text(bytes))),
        }
    }

    /// Returns whether it does its task without a fault.
    #[must_use]
    pub fn works(&self) -> bool {
        self.reports
            && self.fault.is_none()
            && self.state != BLOCKED
            && (self.streaming || self.role != DatabaseRole::Standby)
    }
}
