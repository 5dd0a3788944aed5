//! What an agent knows and reports, and its lease. `pangolin-agent` and the simulator run the same code.
//!
//! Times are those of a clock of the host that also runs while it is suspended.

mod step;
mod timeline;

use serde::{Deserialize, Serialize};

pub use self::step::{Step, last_common_position};
use super::{
    Reply,
    report::{Claims, Replication, Resignation, Server},
};
use crate::{
    model::database::{Database, Pause, Phase},
    values::{NodeId, Timestamp},
};

/// Share of the lease in percent after which the agent stops the server.
pub const STOP_PERCENT: u32 = 80;
/// Share of the lease in percent after which the guard kills the server.
pub const KILL_PERCENT: u32 = 90;

/// What an agent keeps on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Saved {
    /// Its node.
    pub node: NodeId,
    /// The record. To store one with [`Phase::Detaching`] is the promise to receive nothing more of that epoch.
    pub record: Option<Database>,
    /// See [`Claims::data`]. `None`: the server needs a copy.
    pub data: Option<u64>,
    /// See [`Claims::copies`].
    pub copies: u32,
    /// The data was rewound in this epoch, and the server has not received anything since then.
    pub rewound_in: Option<u64>,
    /// The newest timeline that the data has from a primary of the cluster.
    pub timeline: Option<u32>,
}

impl Saved {
    /// Returns the record if the server of this host is the primary or a standby.
    #[must_use]
    pub fn supervised(&self) -> Option<&Database> {
        self.record.as_ref().filter(|record| record.has_server(self.node))
    }

    /// Returns whether the server starts as a standby. Only a primary whose failovers are paused does not.
    #[must_use]
    pub fn starts_as_standby(&self) -> bool {
        self.supervised().is_some_and(|record| !has_endless_lease(record, self.node))
    }
}

fn has_endless_lease(record: &Database, node: NodeId) -> bool {
    record.primary == node && record.phase == Phase::Serving && record.pause == Pause::Yes
}

/// The permission to be writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The epoch.
    pub epoch: u64,
    /// When the agent stops the server. `None` while failovers are paused.
    pub stop_at: Option<Timestamp>,
    /// When the guard kills it.
    pub kill_at: Option<Timestamp>,
}

/// Whether the server accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writable {
    Unknown,
    /// It was writable or is being promoted, and was not stopped since then.
    Possibly,
    No,
}

/// The state of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agent {
    /// What is on its disk.
    pub saved: Saved,
    /// Its node.
    pub node: NodeId,
    /// The newest record that it knows.
    pub record: Option<Database>,
    /// The lease, also after its end, until the server is stopped.
    pub lease: Option<Lease>,
    /// The epoch whose replication stream the server can receive.
    pub attached: Option<u64>,
    /// The last observation of the server.
    pub server: Server,
    /// The last report of the primary.
    pub replication: Option<Replication>,
    writable: Writable,
    timeline: timeline::Evidence,
    resigned: Option<(u64, Resignation)>,
    /// When the server was last able to commit, or became the primary.
    committed_at: Timestamp,
}

impl Agent {
    /// Starts an agent. `lease` is that of its previous process, if the host has not restarted since then.
    #[must_use]
    pub fn new(saved: Saved, lease: Option<Lease>, now: Timestamp) -> Self {
        Self {
            node: saved.node,
            record: saved.record.clone(),
            saved,
            lease,
            attached: None,
            server: Server::Silent,
            replication: None,
            writable: if lease.is_some() { Writable::Possibly } else { Writable::Unknown },
            timeline: timeline::Evidence::default(),
            resigned: None,
            committed_at: now,
        }
    }

    /// Uses the reply to a request that was sent at `sent`.
    pub fn receive(&mut self, reply: &Reply, sent: Timestamp) {
        let adopted = |record: &Option<Database>| record.as_ref().map(|record| record.adopted);
        if adopted(&self.record) != adopted(&reply.record) {
            (self.resigned, self.committed_at) = (None, sent);
        }
        (self.node, self.record) = (reply.node, reply.record.clone());
        self.replication = reply.replication.clone();
        let Some(record) = &self.record else { return };
        if reply.has_lease && self.resigned.is_none_or(|(epoch, _)| epoch != record.epoch) {
            let is_endless = has_endless_lease(record, self.node);
            let end = |percent| (!is_endless).then(|| sent + record.lease_share(percent));
            self.lease =
                Some(Lease { epoch: record.epoch, stop_at: end(STOP_PERCENT), kill_at: end(KILL_PERCENT) });
            if is_endless {
                // The operator can restart it at any time.
                self.writable = Writable::Possibly;
            }
        }
    }

    /// Notes that a version of the record does not list this agent. If that is newer than its own, its lease and its
    /// supervision end, and this returns true.
    pub fn note_absence(&mut self, adopted: Timestamp, version: u64) -> bool {
        let Some(record) = self.record.take_if(|it| it.adopted == adopted && it.version < version) else {
            return false;
        };
        self.resigned = Some((record.epoch, Resignation::LeaseEnded));
        self.lease.iter_mut().for_each(|lease| lease.stop_at = Some(Timestamp::default()));
        true
    }

    /// Notes an observation of the server.
    pub fn observe(&mut self, server: Server, now: Timestamp) {
        self.server = server;
        match server {
            Server::Primary { .. } => self.writable = Writable::Possibly,
            // It can start as a primary at any time, so only an observation after the next save counts.
            _ if self.writable != Writable::Possibly && !self.saved.starts_as_standby() => {
                self.writable = Writable::Unknown;
            }
            Server::Stopped | Server::Standby { .. } if self.writable == Writable::Unknown => {
                self.writable = Writable::No;
            }
            _ => {}
        }
        let is_expected = self.record.as_ref().is_some_and(|it| it.is_serving() && it.pause == Pause::No);
        if server == (Server::Primary { can_commit: true }) || !is_expected {
            self.committed_at = now;
        }
    }

    /// Notes that the agent takes no further lease of this epoch. During a promotion, it can try again.
    pub fn resign(&mut self, reason: Resignation) {
        if let Some(record) = self.record.as_ref().filter(|it| it.primary == self.node && it.is_serving()) {
            self.resigned = Some((record.epoch, reason));
        }
    }

    /// Notes that the server is not writable, and starts as a standby.
    pub fn stopped(&mut self) {
        (self.lease, self.writable, self.server) = (None, Writable::No, Server::Silent);
        self.timeline.accepted = None;
    }

    /// Notes that the replication stream is closed. Earlier observations don't show the final position.
    pub fn detached(&mut self) {
        self.timeline.was_attached |= self.attached.is_some();
        (self.attached, self.server) = (None, Server::Silent);
    }

    /// Notes that the server can become writable from now on.
    pub fn promoting(&mut self) {
        self.writable = Writable::Possibly;
    }

    /// Notes that the server is no longer supervised.
    pub fn released(&mut self) {
        (self.lease, self.writable) = (None, Writable::Unknown);
    }

    /// Returns whether the server can be writable now.
    #[must_use]
    pub fn has_lease(&self, now: Timestamp) -> bool {
        // After `release`, the lease of the last record decides whether the server stays writable.
        let Some(record) = self.record.as_ref().or(self.saved.record.as_ref()) else { return false };
        match self.lease {
            _ if !record.is_primary(self.node) => false,
            Some(lease) => lease.epoch == record.epoch && lease.stop_at.is_none_or(|end| now < end),
            // After a restart of the host.
            None => self.resigned.is_none() && has_endless_lease(record, self.node),
        }
    }

    /// Returns the epoch in which this host accepts clients and standbys.
    #[must_use]
    pub fn serves(&self, now: Timestamp) -> Option<u64> {
        let record = self.record.as_ref().filter(|record| record.is_serving())?;
        let has_resigned = self.resigned.is_some_and(|(epoch, _)| epoch == record.epoch);
        (self.has_lease(now) && !has_resigned && matches!(self.server, Server::Primary { .. }))
            .then_some(record.epoch)
    }

    /// Returns what the agent reports.
    #[must_use]
    pub fn claims(&self, now: Timestamp) -> Claims {
        let Some(record) = &self.record else { return Claims::default() };
        let epoch = record.epoch;
        let adopted = record.adopted;
        let Some(stored) = self.saved.supervised().filter(|stored| stored.adopted == adopted) else {
            return Claims { adopted, ..Claims::default() };
        };
        let is_detaching = matches!(record.phase, Phase::Detaching { .. });
        let is_fenced = is_detaching
            && self.lease.is_none()
            && self.writable == Writable::No
            && self.saved.starts_as_standby();
        let has_promised = stored.epoch == epoch && matches!(stored.phase, Phase::Detaching { .. });
        let detached = match self.server {
            Server::Standby { position: Some(position), is_streaming: false }
                if is_fenced && has_promised && self.attached.is_none() =>
            {
                Some((epoch, position))
            }
            _ => None,
        };
        let is_writable = self.has_lease(now) && matches!(self.server, Server::Primary { .. });
        // If the steps hang, this still ends the renewals.
        let hangs = self.is_stuck(record, now, 300).then_some((epoch, Resignation::Stuck));
        Claims {
            adopted,
            stored: stored.version,
            data: self.data(),
            copies: self.saved.copies,
            writable: (is_writable && self.saved.data == Some(epoch)).then_some(epoch),
            resigned: self.resigned.filter(|(resigned, _)| *resigned == epoch).or(hangs),
            fenced: is_fenced.then_some(epoch),
            detached,
        }
    }

    /// Returns whether the primary has not committed for a share of the lease, while a standby could replace it.
    fn is_stuck(&self, record: &Database, now: Timestamp, percent: u32) -> bool {
        record.primary == self.node
            && record.is_serving()
            && record.pause == Pause::No
            && !record.candidates.is_empty()
            && now.since(self.committed_at) >= record.lease_share(percent)
    }

    /// Returns why all writes must end now.
    #[must_use]
    pub fn reason_to_fence(&self, now: Timestamp) -> Option<Resignation> {
        let stored = self.saved.supervised()?;
        if !self.has_lease(now) {
            // Before its first copy, the server has its own data, and no client of the cluster.
            let is_writable = self.writable == Writable::Possibly && self.saved.data.is_some();
            return (self.lease.is_some() || is_writable).then_some(Resignation::LeaseEnded);
        }
        // While failovers are paused, the stored record would start the server as a primary again.
        let record = self.record.as_ref().filter(|it| it.is_serving() && it.pause == Pause::No)?;
        match self.server {
            _ if stored.pause == Pause::Yes => None,
            Server::Stopped | Server::Foreign | Server::Standby { .. } => Some(Resignation::Stopped),
            // The agent has lost its files.
            _ if self.saved.data != Some(record.epoch) => Some(Resignation::Stopped),
            _ => self.is_stuck(record, now, STOP_PERCENT).then_some(Resignation::Stuck),
        }
    }
}
