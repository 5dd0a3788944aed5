//! Detects data that was writable outside its epoch, for example after `pg_promote()` on a standby.
//!
//! Each promotion starts a timeline. Two servers can choose the same number, so a comparison with the primary is not enough: a
//! standby can get a new timeline only while the agent passes on the stream of the primary.

use super::Agent;
use crate::decide::database::report::Server;

/// What the agent has observed, but not saved yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Evidence {
    /// A new timeline that comes from the primary.
    pub(super) accepted: Option<u32>,
    /// Whether the server could receive the stream since the agent last knew its timeline.
    pub(super) was_attached: bool,
    is_foreign: bool,
}

impl Agent {
    /// Notes the newest timeline in the files of Postgres, after [`Self::observe`]. Returns true when it finds that the data is foreign.
    pub fn observe_timeline(&mut self, timeline: u32) -> bool {
        let Some((stored, data)) = self.saved.supervised().zip(self.saved.data) else {
            self.timeline = Evidence::default();
            return false;
        };
        let is_new = Some(timeline) > self.saved.timeline;
        let is_writable = matches!(self.server, Server::Primary { .. });
        // No promotion removes anything from the data of the primary, and no other node might have all of it.
        if stored.primary == self.node {
            let accepted = (is_new && is_writable && self.lease.is_some()).then_some(timeline);
            self.timeline = Evidence { accepted, ..Evidence::default() };
            return false;
        }
        // A server that does not respond counts, too: the agent attaches it before it starts.
        if self.timeline.is_foreign || self.server == Server::Foreign {
            return false;
        }
        let of_primary = self.replication.as_ref().filter(|it| it.epoch == data).and_then(|it| it.timeline);
        let was_attached = self.attached.is_some() || self.timeline.was_attached;
        let is_foreign = is_writable
            || of_primary.is_some_and(|of_primary| timeline > of_primary)
            || (is_new && !was_attached && self.saved.timeline.is_some());
        let accepted = (is_new && was_attached && !is_foreign).then_some(timeline);
        self.timeline = Evidence { accepted, was_attached: accepted.is_some(), is_foreign };
        is_foreign
    }

    /// Returns the epoch of the data, unless it is foreign.
    pub(super) fn data(&self) -> Option<u64> {
        self.saved.data.filter(|_| !self.timeline.is_foreign)
    }
}
