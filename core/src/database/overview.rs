//! The state of a database for operators: its record and the reports of its agents, by node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Database, Durability, Hosts, Kind, Pause, Phase, Reports, choice,
    operation::ready_standbys,
    position_text,
    report::{Activity, Finding, Server},
    size_text,
};
use crate::{NodeId, moment::Moment};

/// The state of a primary that works.
const ACCEPTS_WRITES: &str = "accepts writes";
/// The state of a primary whose commits require a standby, while none follows.
const BLOCKED: &str = "commits are blocked";
/// A part of the obstacle if no host can return with newer data.
const REMOVED: &str = "was removed from the cluster";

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
    /// The WAL that the primary keeps for its slot; none = it has no working slot.
    pub slot_bytes: Option<u64>,
    /// Whether its slot no longer keeps the WAL.
    pub slot_is_lost: bool,
    /// Whether an automatic failover can choose it.
    pub can_be_promoted: bool,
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
            has_account: false,
            members: Vec::new(),
            history: Vec::new(),
            partial: None,
        }
    }

    /// Returns the state of a supervised database. Without `reports`, it contains the reason, and what the record shows.
    #[must_use]
    pub fn new(kind: Kind, record: &Database, hosts: &Hosts, reports: Result<&Reports, &str>) -> Self {
        let obstacle = reports.ok().and_then(|reports| choice::obstacle(kind, record, reports));
        let is_removed = !hosts.contains_key(&record.primary)
            && reports.is_ok_and(|all| record.standbys().all(|node| all.contains_key(&node)));
        let obstacle = obstacle.map(|text| match is_removed {
            true => format!("{} {REMOVED}, and might have had the newest data", record.name(record.primary)),
            false => text,
        });
        let primary = reports.ok().and_then(|reports| reports.get(&record.primary));
        let is_current = primary.is_some_and(|report| report.claims.stored >= record.version);
        let ready = reports.ok().filter(|_| record.phase == Phase::Serving && record.pause == Pause::No);
        let ready = ready.and_then(|reports| ready_standbys(record, reports).ok()).unwrap_or_default();
        let member = |node: &NodeId| DatabaseMember {
            can_take_over: ready.contains(node)
                && hosts.get(node).is_some_and(|host| host.admin == crate::record::AdminState::Active),
            ..member(kind, record, reports.ok(), *node)
        };
        let history = record.history.iter().map(|start| DatabaseEpoch {
            epoch: start.epoch,
            primary: start.primary.to_string(),
            at: Moment(start.at),
            position: position_text(kind, start.position),
            cause: start.cause.clone(),
            forced: start.is_forced,
            end: start.end.clone(),
        });
        let awaited = record.synchronous.iter().filter(|_| kind == Kind::Postgres);
        Self {
            kind,
            supervised: true,
            summary: summary(kind, record, obstacle.as_deref(), reports.is_ok()),
            epoch: record.epoch,
            primary: Some(record.name(record.primary)),
            phase: Some(match record.phase {
                Phase::Promoting => DatabasePhase::Promoting,
                Phase::Serving => DatabasePhase::Serving,
                Phase::Switching { .. } => DatabasePhase::Switching,
                Phase::Detaching { .. } => DatabasePhase::Detaching,
            }),
            paused: record.pause != Pause::No,
            primary_is_current: is_current,
            durability: (kind == Kind::Postgres).then_some(record.durability),
            commits_wait_for: awaited.map(|node| record.name(*node)).collect(),
            obstacle,
            has_account: is_current
                && primary.and_then(|report| report.replication.as_ref()).is_some_and(|it| it.has_account),
            members: record.members.keys().map(member).collect(),
            history: history.collect(),
            partial: reports.err().map(str::to_owned),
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
        let start = match self.obstacle.as_ref()?.contains(REMOVED) {
            true => "Run",
            false => "Start the missing hosts. If their data is lost, run",
        };
        let command = self.kind.command();
        Some(format!("{start} `pangolinctl {command} failover --to NODE`: it shows what you might lose."))
    }
}

impl DatabaseMember {
    /// Describes its replication slot. `None` if it has none.
    #[must_use]
    pub fn slot_text(&self) -> Option<String> {
        match self.slot_is_lost {
            true => Some("lost".to_owned()),
            false => self.slot_bytes.map(|bytes| format!("keeps {}", size_text(bytes))),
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

fn summary(kind: Kind, record: &Database, obstacle: Option<&str>, has_reports: bool) -> String {
    let (primary, epoch) = (record.name(record.primary), record.epoch);
    let mut text = match (record.phase, obstacle) {
        (Phase::Serving, _) if !has_reports => {
            format!("The last known primary of {kind} is {primary} (epoch {epoch}).")
        }
        (Phase::Serving, _) => format!("The primary of {kind} is {primary} (epoch {epoch})."),
        (Phase::Promoting, _) => format!("{primary} is becoming the primary of {kind} (epoch {epoch})."),
        (Phase::Switching { to }, _) => format!("{kind} is switching from {primary} to {}.", record.name(to)),
        (Phase::Detaching { .. }, Some(obstacle)) => format!("{kind} has no primary: {obstacle}."),
        (Phase::Detaching { .. }, None) => format!("{kind} has no primary: a failover is in progress."),
    };
    if record.phase == Phase::Serving {
        text += &match (kind, record.synchronous.is_empty(), record.durability) {
            (Kind::Valkey, ..) => {
                " Replication is asynchronous, so a failover can lose the last writes.".to_owned()
            }
            (_, true, Durability::Prefer) => " Commits wait for no standby.".to_owned(),
            (_, true, Durability::Require) => " Commits wait until a standby follows.".to_owned(),
            (_, false, _) => {
                let names: Vec<String> = record.synchronous.iter().map(|node| record.name(*node)).collect();
                format!(" Commits wait for {}.", names.join(" or "))
            }
        };
    }
    if kind == Kind::Postgres && record.durability == Durability::Require {
        text += " The durability is `require`.";
    }
    if record.pause != Pause::No {
        text += " Failovers are paused.";
    }
    text
}

fn member(kind: Kind, record: &Database, reports: Option<&Reports>, node: NodeId) -> DatabaseMember {
    let role = match record.has_server(node) {
        _ if node == record.primary => DatabaseRole::Primary,
        true => DatabaseRole::Standby,
        false => DatabaseRole::Ports,
    };
    let (report, is_standby) = (reports.and_then(|all| all.get(&node)), role == DatabaseRole::Standby);
    let replication = reports.and_then(|all| all.get(&record.primary)?.replication.as_ref());
    let is_blocked = kind == Kind::Postgres
        && record.durability == Durability::Require
        && replication.is_some_and(|it| !record.synchronous.iter().any(|node| it.streams.contains_key(node)));
    let replication = replication.filter(|it| is_standby && it.epoch == record.epoch);
    let lag_bytes = replication.and_then(|it| Some(it.position.saturating_sub(*it.streams.get(&node)?)));
    let slots = replication.filter(|_| kind == Kind::Postgres);
    let slot_is_lost = slots.is_some_and(|it| it.lost_slots.contains(&node));
    let copies = record.members.get(&node).map(|member| member.copies);
    let needs_copy =
        is_standby && report.is_some_and(|it| it.claims.data.is_none() || Some(it.claims.copies) != copies);
    let activity = report.and_then(|it| it.activity);
    let state = match (report.map(|it| it.server), activity) {
        (None, _) if reports.is_none() => "unknown".to_owned(),
        (None, _) => "agent not responding".to_owned(),
        (_, Some(Activity::Copying { done, total: 0 })) => format!("copying, {}", size_text(done)),
        (_, Some(Activity::Copying { done, total })) => {
            format!("copying, {} of {}", size_text(done), size_text(total.max(done)))
        }
        (_, Some(Activity::Rewinding)) => "rewinding".to_owned(),
        (Some(server), None) => match server {
            _ if role == DatabaseRole::Ports => "no standby",
            _ if needs_copy => "waiting for a copy",
            None | Some(Server::Stopped) => "stopped",
            Some(Server::Silent) => "not responding",
            Some(Server::Foreign) => "has other data",
            Some(Server::Primary { .. }) if is_blocked => BLOCKED,
            Some(Server::Primary { can_commit: true }) => ACCEPTS_WRITES,
            Some(Server::Primary { can_commit: false }) => "can't commit",
            Some(Server::Standby { .. }) if lag_bytes.is_some() => "streaming",
            Some(Server::Standby { .. }) if is_standby => "not streaming",
            Some(Server::Standby { .. }) => "read-only",
        }
        .to_owned(),
    };
    let runs = report.is_some_and(|it| matches!(it.server, Some(Server::Standby { .. })));
    let own = report.filter(|it| role == DatabaseRole::Ports && it.server.is_some());
    DatabaseMember {
        node_id: node,
        node: record.name(node),
        role,
        state,
        reports: report.is_some(),
        streaming: lag_bytes.is_some(),
        lag_bytes,
        slot_bytes: slots
            .filter(|_| !slot_is_lost)
            .and_then(|it| Some(it.position.saturating_sub(*it.slots.get(&node)?))),
        slot_is_lost,
        can_be_promoted: record.candidates.contains(&node) && (reports.is_none() || runs),
        can_take_over: false,
        needs_copy,
        copied_bytes: match activity {
            Some(Activity::Copying { done, .. }) => Some(done),
            _ => None,
        },
        own_data: own.and_then(|it| it.facts.as_ref()?.contents.clone()),
        client_port: report.map(|it| it.client_ports.0).filter(|port| *port != 0),
        fault: report.and_then(|it| it.fault.clone()),
        findings: report.iter().flat_map(|it| it.all_findings()).map(DatabaseFinding::from).collect(),
        moved_aside: report.map(|it| it.kept.clone()).unwrap_or_default(),
    }
}
