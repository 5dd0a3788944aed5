//! What an agent does next.

use super::{Agent, Saved, Writable};
use crate::{
    decide::database::{
        choice::has_lost_data,
        report::{Resignation, Server, VALKEY_UNKNOWN},
    },
    model::database::{Database, Phase},
    values::Timestamp,
};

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
    /// Copy the data of the primary, and move the old data aside. [`Saved::data`] is `None` during the exchange. After
    /// this step and the previous one, [`Saved::timeline`] is that of the new data.
    Copy,
}

impl Agent {
    /// Returns the next step.
    #[must_use]
    pub fn step(&self, now: Timestamp) -> Step {
        let current = self.record.as_ref().filter(|record| record.has_server(self.node));
        let data = self.data();
        let timeline = self.timeline.accepted.or(self.saved.timeline);
        let saved =
            Saved { node: self.node, record: self.record.clone(), data, timeline, ..self.saved.clone() };
        let save = |saved| Step::Save(Box::new(saved));
        let is_new =
            |record: &Database| self.saved.supervised().is_none_or(|it| it.adopted != record.adopted);
        let can_follow = |epoch| {
            current.is_some_and(|it| it.epoch == epoch && it.is_serving() && !is_new(it))
                && data == Some(epoch)
        };
        if self.attached.is_some_and(|epoch| !can_follow(epoch)) {
            return Step::Detach;
        }
        if let Some(record) = current.filter(|record| is_new(record)) {
            let is_first = record.epoch == 1 && record.primary == self.node;
            let copies = record.members.get(&self.node).map_or(0, |member| member.copies);
            return save(Saved {
                data: is_first.then_some(1),
                copies,
                rewound_in: None,
                timeline: None,
                ..saved
            });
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
                    Some(common) if position <= common && position != VALKEY_UNKNOWN => {
                        save(Some(record.epoch))
                    }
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
    let mut epoch = record.epoch;
    let mut common = u64::MAX;
    while epoch > data {
        let start = record.history.iter().find(|start| start.epoch == epoch).filter(|it| !it.is_forced)?;
        (epoch, common) = (start.parent.min(epoch - 1), common.min(start.position));
    }
    (epoch == data).then_some(common)
}
