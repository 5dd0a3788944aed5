//! What an agent does next. `pangolin-agent` and the simulator run the same steps.
//!
//! Times are those of a clock of the host that also runs while it is suspended.

use serde::{Deserialize, Serialize};

use super::{
    Database, Pause, Phase, Reply,
    choice::has_lost_data,
    report::{Claims, Replication, Resignation, Server},
};
use crate::{NodeId, Timestamp};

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

/// The next step of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Wait,
    /// Call [`Agent::resign`], end all writes immediately if `must_stop`, and call [`Agent::stopped`].
    Fence {
        /// The reason.
        reason: Resignation,
        /// Whether the server might be writable.
        must_stop: bool,
    },
    /// Close the replication stream, and call [`Agent::detached`].
    Detach,
    /// Write this to the disk, and set [`Agent::saved`].
    Save(Box<Saved>),
    /// Remove the agent's settings from the server, save a record without a server, and call [`Agent::released`].
    Release,
    /// Call [`Agent::promoting`], and make the server writable. Its commits wait for a standby that does not exist.
    Promote,
    /// Set the synchronous standbys and the slots.
    Serve,
    /// Send all data to the standbys, and stop the server.
    HandOver,
    /// Set [`Agent::attached`] to the epoch, and maintain the slots.
    Follow,
    /// Keep the changes that the primary does not have in a file, and remove them from the data. [`Saved::data`] is `None`
    /// meanwhile. Then it is the current epoch, or the earlier one if there were no such changes.
    Rewind,
    /// Copy the data of the primary, and move the old data aside. [`Saved::data`] is `None` during the exchange.
    Copy,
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
    }

    /// Notes that the replication stream is closed. Earlier observations don't show the final position.
    pub fn detached(&mut self) {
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
        let (epoch, adopted) = (record.epoch, record.adopted);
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
            data: self.saved.data,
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

    /// Returns the next step.
    #[must_use]
    pub fn step(&self, now: Timestamp) -> Step {
        let current = self.record.as_ref().filter(|record| record.has_server(self.node));
        let saved = Saved { node: self.node, record: self.record.clone(), ..self.saved.clone() };
        let save = |saved| Step::Save(Box::new(saved));
        let is_new =
            |record: &Database| self.saved.supervised().is_none_or(|it| it.adopted != record.adopted);
        let can_follow = |epoch| {
            current.is_some_and(|it| it.epoch == epoch && it.is_serving() && !is_new(it))
                && self.saved.data == Some(epoch)
        };
        if self.attached.is_some_and(|epoch| !can_follow(epoch)) {
            return Step::Detach;
        }
        if let Some(record) = current.filter(|record| is_new(record)) {
            let is_first = record.epoch == 1 && record.primary == self.node;
            let copies = record.members.get(&self.node).map_or(0, |member| member.copies);
            return save(Saved { data: is_first.then_some(1), copies, rewound_in: None, ..saved });
        }
        if let Some(reason) = self.reason_to_fence(now) {
            return Step::Fence { reason, must_stop: self.writable != Writable::No };
        }
        match current {
            None if self.saved.supervised().is_some() => Step::Release,
            _ if saved != self.saved => save(saved),
            None => Step::Wait,
            Some(record) if record.is_primary(self.node) => self.step_of_primary(record, now),
            Some(record) if record.is_serving() => self.step_of_standby(record),
            Some(_) => Step::Wait,
        }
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

    fn step_of_primary(&self, record: &Database, now: Timestamp) -> Step {
        let is_chosen = self.saved.data.is_some() && self.saved.data == record.start().map(|it| it.parent);
        match (record.phase, self.server) {
            _ if !self.has_lease(now) => Step::Wait,
            (_, Server::Standby { position, .. }) if has_lost_data(record, position) => Step::Wait,
            (Phase::Promoting, _) if is_chosen => Step::Save(Box::new(Saved {
                data: Some(record.epoch),
                rewound_in: None,
                ..self.saved.clone()
            })),
            (Phase::Promoting, Server::Standby { position: Some(_), .. })
                if self.saved.data == Some(record.epoch) =>
            {
                Step::Promote
            }
            (Phase::Serving, Server::Primary { .. }) => Step::Serve,
            (Phase::Switching { .. }, Server::Primary { .. }) => Step::HandOver,
            _ => Step::Wait,
        }
    }

    fn step_of_standby(&self, record: &Database) -> Step {
        let replication = self.replication.as_ref().filter(|it| it.epoch == record.epoch);
        let oldest = replication.map_or(0, |it| it.oldest);
        let is_cut_off = replication.is_some_and(|it| !it.streams.contains_key(&self.node))
            && record.start().is_some_and(|start| start.position < oldest);
        let is_requested = record.members.get(&self.node).is_some_and(|it| it.copies != self.saved.copies);
        let save = |data| Step::Save(Box::new(Saved { data, rewound_in: None, ..self.saved.clone() }));
        let step = match (self.saved.data, self.server) {
            _ if is_requested => Step::Copy,
            (None, _) | (_, Server::Foreign) => Step::Copy,
            (_, Server::Standby { position: Some(position), is_streaming: false }) if position < oldest => {
                Step::Copy
            }
            (data, server) if data == Some(record.epoch) => match server {
                Server::Standby { is_streaming: true, .. } if self.saved.rewound_in.is_some() => save(data),
                // After a rewind, it needs the log before it can respond, and the primary no longer keeps that for it.
                Server::Silent if self.saved.rewound_in == data && is_cut_off => Step::Copy,
                _ => Step::Follow,
            },
            (Some(data), Server::Standby { position: Some(position), is_streaming: false }) => {
                match last_common_position(record, data) {
                    // A restarted Valkey with data does not know its position.
                    Some(common) if position <= common && position != 1 => save(Some(record.epoch)),
                    Some(_) if self.saved.rewound_in.is_none() => Step::Rewind,
                    _ => Step::Copy,
                }
            }
            // It needs the stream of an epoch that has ended before it can respond.
            (data, _) if data == self.saved.rewound_in => Step::Copy,
            _ => Step::Wait,
        };
        if step == Step::Copy && self.attached.is_some() { Step::Detach } else { step }
    }
}

/// Returns the position up to which the data of an earlier epoch is also that of the current one. `None` if this is
/// unknown: the epoch is no ancestor, or a forced failover might have used the number of a timeline again.
#[must_use]
pub fn last_common_position(record: &Database, data: u64) -> Option<u64> {
    let (mut epoch, mut common) = (record.epoch, u64::MAX);
    while epoch > data {
        let start = record.history.iter().find(|start| start.epoch == epoch).filter(|it| !it.is_forced)?;
        (epoch, common) = (start.parent.min(epoch - 1), common.min(start.position));
    }
    (epoch == data).then_some(common)
}
