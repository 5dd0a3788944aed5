//! Messages between agents and the leader. They are JSON, and readers ignore unknown fields, so that versions can differ.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    model::{
        database::{Contact, Database, Kind},
        record::Digest,
    },
    values::{NodeId, Timestamp},
};

/// Maximum length of a message in bytes.
pub const MESSAGE_MAX: usize = 128 * 1024;
/// The socket in the node's runtime directory on which agents send one [`Request`] per line, and get an [`Answer`].
pub const SOCKET: &str = "agent.sock";
/// The position of a Valkey that has no keys and no replication offset, for example after a restart.
pub const VALKEY_EMPTY: u64 = 0;
/// The position of a Valkey that has loaded keys after a restart, but does not know their offset. Real offsets are higher.
pub const VALKEY_UNKNOWN: u64 = 1;

/// The recent reports of agents. Agents that do not respond are missing.
pub type Reports = BTreeMap<NodeId, Report>;

/// What an agent sends to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The database.
    pub kind: Kind,
    /// SHA-256 of the public key of the agent that reports.
    pub key: Digest,
    /// Its port for other agents.
    pub port: u16,
    /// Whether another agent forwards the request, because the node of the reporting one does not respond.
    pub is_forwarded: bool,
    /// The report.
    pub report: Report,
}

/// What a node returns to an agent: the leader's reply, or why there is none.
pub type Answer = Result<Reply, String>;

/// The reply of the leader, after a majority has confirmed its term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The node of the agent.
    pub node: NodeId,
    /// The current record. `None`: the cluster does not supervise this database.
    pub record: Option<Database>,
    /// Whether the agent has the lease of the record's epoch, from the moment before it sent the request.
    pub has_lease: bool,
    /// The last report of the primary.
    pub replication: Option<Replication>,
    /// The agents that have reported recently, also before `adopt`.
    pub agents: BTreeMap<NodeId, Contact>,
}

/// The state of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// What failovers depend on.
    pub claims: Claims,
    /// The server. `None`: the agent only opens the local ports.
    pub server: Option<Server>,
    /// Properties of the server, when it last responded.
    pub facts: Option<Facts>,
    /// The standbys, as a primary that responds sees them.
    pub replication: Option<Replication>,
    /// A long step that the agent is doing.
    pub activity: Option<Activity>,
    /// Why its last step has failed, or why the server does not respond.
    pub fault: Option<String>,
    /// Findings about the agent itself, such as a missing guard.
    pub findings: Vec<Finding>,
    /// Whether it has reached each of the other agents.
    pub reached: BTreeMap<NodeId, bool>,
    /// Its local ports for clients: to the primary, and to a standby.
    pub client_ports: (u16, u16),
    /// Data that was moved aside, which only an operator deletes.
    pub kept: Vec<String>,
    /// Time of the last commit that a standby has replayed, as Postgres shows it.
    pub last_commit: Option<String>,
    /// The newest timeline that Postgres knows. Agents before version 0.5 report neither this nor the next two fields.
    pub timeline: Option<u32>,
    /// The position up to which a standby has replayed its data.
    pub replayed: Option<u64>,
    /// The databases that refuse connections, with the reasons. `None`: the agent has not tried them.
    pub closed: Option<BTreeMap<String, String>>,
}

/// The statements of an agent on which failovers depend. Each epoch in them is one of the record `adopted`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claims {
    /// See [`Database::adopted`].
    pub adopted: Timestamp,
    /// The version of the record on its disk.
    pub stored: u64,
    /// Its data is a part of this epoch's data, from the start.
    pub data: Option<u64>,
    /// Number of requested copies that it has made.
    pub copies: u32,
    /// It is the primary of this epoch, and its server is writable.
    pub writable: Option<u64>,
    /// It no longer asks for the lease of this epoch.
    pub resigned: Option<(u64, Resignation)>,
    /// Its server is not writable, and will never be in this epoch.
    pub fenced: Option<u64>,
    /// It will never receive data of this epoch again, and its data ends at this position.
    pub detached: Option<(u64, u64)>,
}

/// Why a primary no longer asks for the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resignation {
    /// The server has stopped.
    Stopped,
    /// The server runs, but can't commit.
    Stuck,
    /// The lease was not renewed in time.
    LeaseEnded,
}

/// What an agent has observed of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Server {
    /// It has no process.
    Stopped,
    /// It has a process, but does not respond.
    Silent,
    /// Its data is missing, or belongs to another database.
    Foreign,
    /// It is read-only.
    Standby {
        /// The end of its data. `None` until it has read all of its own log.
        position: Option<u64>,
        /// Whether it receives data.
        is_streaming: bool,
    },
    /// It is writable.
    Primary {
        /// Whether the last test commit has succeeded.
        can_commit: bool,
    },
}

/// Properties of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The version, such as `15.18`.
    pub version: String,
    /// The system identifier of Postgres.
    pub identity: String,
    /// A checksum of the password of Valkey. It is too short to confirm a guess.
    pub password_check: u16,
    /// What it contains, such as `the databases app and shop`. `None` for a new installation.
    pub contents: Option<String>,
    /// Size of its data in bytes.
    pub size: u64,
    /// Free bytes on the file system of its data.
    pub free: u64,
    /// The locales and extensions that its databases use, such as `the extension postgis`.
    pub needs: BTreeSet<String>,
    /// Those that the host has. `None`: they are unknown.
    pub offers: Option<BTreeSet<String>>,
    /// The replication slots of other programs.
    pub other_slots: Vec<String>,
    /// What is wrong with its configuration.
    pub findings: Vec<Finding>,
}

/// Something that is wrong on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Whether it prevents `adopt`, and that commits wait for this host. Otherwise, it is a warning.
    pub is_blocking: bool,
    /// What is wrong.
    pub text: String,
    /// What the operator can do.
    pub remedy: String,
}

/// The standbys, as the primary sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Replication {
    /// The epoch.
    pub epoch: u64,
    /// The end of the primary's data.
    pub position: u64,
    /// Its [`Report::timeline`].
    pub timeline: Option<u32>,
    /// The oldest position that it can still send.
    pub oldest: u64,
    /// The position on the disk of each standby that is streaming.
    pub streams: BTreeMap<NodeId, u64>,
    /// The position from which each member needs the log. For the primary itself: its last checkpoint.
    pub slots: BTreeMap<NodeId, u64>,
    /// Members whose slot no longer keeps the log.
    pub lost_slots: BTreeSet<NodeId>,
    /// Commits wait for the standbys of this [`Database::synchronous_since`], and one of them has all earlier commits.
    pub confirmed: Option<u64>,
    /// The [`Database::account`] exists.
    pub has_account: bool,
}

/// A long step of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// It copies the primary's data.
    Copying {
        /// Bytes so far.
        done: u64,
        /// Estimated total, or zero.
        total: u64,
    },
    /// It removes changes that the primary does not have.
    Rewinding,
}

impl Report {
    /// Returns all findings about the agent and its server.
    pub fn all_findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().chain(self.facts.iter().flat_map(|facts| &facts.findings))
    }

    /// Returns how many bytes a standby has received, but not replayed.
    #[must_use]
    pub fn replay_lag(&self) -> Option<u64> {
        Some(self.position()?.saturating_sub(self.replayed?))
    }

    /// Returns the end of the data of a standby.
    #[must_use]
    pub fn position(&self) -> Option<u64> {
        match self.server? {
            Server::Standby { position, .. } => position,
            _ => None,
        }
    }
}
