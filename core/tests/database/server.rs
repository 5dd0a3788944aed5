//! A model of Postgres and Valkey. Times are milliseconds of the host's clock.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::{
    NodeId,
    decide::database::report::{Replication, Server},
    model::database::Kind,
};

use super::random::Random;

/// Length of each entry in bytes.
const ENTRY_LENGTH: u64 = 100;
/// The data that exists before `adopt`.
const FIRST: Entry = Entry { timeline: 0, timeline_number: 1, written: 0 };
/// After a promotion by hand, a server has more entries than the primary writes in a run.
const WRITTEN_BY_HAND: usize = 2000;

/// An entry of the log. Logs with the same entry at the same index are equal up to there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    timeline: u64,
    timeline_number: u32,
    written: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Process {
    Stopped {
        until: u64,
    },
    Standby {
        replayed_at: u64,
    },
    Promoting {
        until: u64,
    },
    Primary,
    /// It refuses writes, and sends the rest of its log.
    Draining {
        until: u64,
    },
}

/// The setting for synchronous commits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Setting {
    /// Commits wait for any one of these. `None`: they don't wait.
    pub(crate) standbys: Option<BTreeSet<NodeId>>,
    pub(crate) since: u64,
}

pub(crate) struct Model {
    pub(crate) kind: Kind,
    pub(crate) process: Process,
    pub(crate) log: Vec<Entry>,
    pub(crate) flushed: usize,
    /// It still has the data of its own installation.
    pub(crate) is_foreign: bool,
    /// After a rewind, it only responds when it has received some of the primary's log.
    pub(crate) needs_stream: bool,
    pub(crate) is_streaming: bool,
    pub(crate) stuck_until: u64,
    /// The index of the oldest entry that it can send.
    pub(crate) oldest: usize,
    /// The flush positions of the standbys that are streaming.
    pub(crate) streams: BTreeMap<NodeId, usize>,
    /// The number of its newest timeline. Unlike `timeline`, two servers can choose the same one.
    pub(crate) timeline_number: u32,
    /// It is writable because an operator has promoted it.
    pub(crate) is_promoted_by_hand: bool,
    timeline: u64,
    setting: Setting,
    /// The length of the log when `setting` took effect.
    set_at: usize,
    reload: Option<(Setting, u64)>,
    /// The indexes of the commits whose clients wait.
    waiting: Vec<usize>,
}

impl Model {
    pub(crate) fn new(kind: Kind, is_foreign: bool) -> Self {
        Self {
            kind,
            process: Process::Primary,
            log: if is_foreign { Vec::new() } else { vec![FIRST] },
            flushed: usize::from(!is_foreign),
            is_foreign,
            needs_stream: false,
            is_streaming: false,
            stuck_until: 0,
            oldest: 0,
            streams: BTreeMap::new(),
            timeline_number: 1,
            is_promoted_by_hand: false,
            timeline: 0,
            setting: Setting::default(),
            set_at: 0,
            reload: None,
            waiting: Vec::new(),
        }
    }

    pub(crate) fn is_writable(&self) -> bool {
        self.process == Process::Primary && !self.is_foreign && !self.is_promoted_by_hand
    }

    /// Returns the timeline that an agent can read.
    pub(crate) fn known_timeline(&self) -> Option<u32> {
        (self.kind == Kind::Postgres).then_some(self.timeline_number)
    }

    /// Makes it writable on a new timeline. `unique` is different in each call.
    fn promote(&mut self, unique: u64, entries: usize) {
        (self.process, self.timeline, self.is_streaming) = (Process::Primary, unique, false);
        self.timeline_number += 1;
        let entry = Entry { timeline: unique, timeline_number: self.timeline_number, written: unique };
        self.log.extend(std::iter::repeat_n(entry, entries));
        self.flushed = self.log.len();
    }

    pub(crate) fn promote_by_hand(&mut self, unique: u64) {
        self.promote(unique, WRITTEN_BY_HAND);
        self.is_promoted_by_hand = true;
    }

    pub(crate) fn is_prefix_of(&self, other: &Self) -> bool {
        self.log.last().is_none_or(|last| other.log.get(self.log.len() - 1) == Some(last))
    }

    pub(crate) fn observe(&self, is_supervised: bool, now: u64) -> Server {
        match self.process {
            Process::Stopped { .. } => Server::Stopped,
            _ if self.is_foreign && is_supervised => Server::Foreign,
            _ if self.needs_stream => Server::Silent,
            Process::Standby { replayed_at } => Server::Standby {
                position: (now >= replayed_at).then(|| bytes(self.log.len())),
                is_streaming: self.is_streaming,
            },
            Process::Promoting { .. } => Server::Standby { position: None, is_streaming: false },
            Process::Primary => Server::Primary { can_commit: now >= self.stuck_until },
            Process::Draining { .. } => Server::Primary { can_commit: false },
        }
    }

    pub(crate) fn replication(&self, epoch: u64) -> Replication {
        Replication {
            epoch,
            position: bytes(self.flushed),
            timeline: self.known_timeline(),
            oldest: bytes(self.oldest),
            streams: self.streams.iter().map(|(node, flushed)| (*node, bytes(*flushed))).collect(),
            confirmed: (self.on_standbys() >= self.set_at).then_some(self.setting.since),
            ..Replication::default()
        }
    }

    /// Returns how many entries one of the synchronous standbys has.
    fn on_standbys(&self) -> usize {
        let Some(standbys) = &self.setting.standbys else { return usize::MAX };
        standbys.iter().filter_map(|node| self.streams.get(node).copied()).max().unwrap_or(0)
    }

    /// Changes the setting, with effect at the time `at` or at the next start.
    pub(crate) fn configure(&mut self, setting: Setting, at: u64) {
        if setting != *self.reload.as_ref().map_or(&self.setting, |(next, _)| next) {
            self.reload = Some((setting, at));
        }
    }

    /// Ends the process. Valkey has no persistence here.
    pub(crate) fn kill(&mut self, until: u64) {
        self.end_writes(Process::Stopped { until });
        if self.kind == Kind::Valkey {
            self.replace_log(Vec::new());
        }
    }

    /// Stops Postgres, or changes Valkey to a replica.
    pub(crate) fn fence(&mut self, until: u64) {
        match (self.kind, self.process) {
            (_, Process::Stopped { .. }) => {}
            (Kind::Postgres, _) => self.kill(until),
            (Kind::Valkey, _) => self.end_writes(Process::Standby { replayed_at: 0 }),
        }
    }

    fn end_writes(&mut self, process: Process) {
        (self.process, self.is_streaming, self.stuck_until) = (process, false, 0);
        self.is_promoted_by_hand = false;
        self.streams.clear();
        self.waiting.clear();
        if let Some((_, at)) = &mut self.reload {
            *at = 0;
        }
    }

    pub(crate) fn replace_log(&mut self, log: Vec<Entry>) {
        self.timeline_number = log.last().map_or(1, |last| last.timeline_number);
        (self.oldest, self.flushed, self.log) = (0, log.len(), log);
    }

    /// Runs for one tick. `unique` is different in each call. Returns the index of the last commit that it acknowledges.
    pub(crate) fn run(
        &mut self,
        (now, unique): (u64, u64),
        starts_as_standby: bool,
        random: &mut Random,
    ) -> Option<usize> {
        if let Some((setting, _)) = self.reload.take_if(|(_, at)| now >= *at) {
            (self.setting, self.set_at) = (setting, self.log.len());
        }
        if random.chance(70) {
            self.flushed = self.log.len();
        }
        let is_sent = self.streams.values().all(|flushed| *flushed == self.log.len());
        match self.process {
            Process::Stopped { until } if now >= until => {
                self.flushed = self.log.len();
                self.process = match starts_as_standby {
                    true => Process::Standby { replayed_at: now + random.delay(2000) },
                    false => Process::Primary,
                };
            }
            Process::Promoting { until } if now >= until => self.promote(unique, 1),
            Process::Draining { until } if now >= until || is_sent => self.fence(now + random.delay(1000)),
            Process::Primary if self.is_writable() && now >= self.stuck_until && random.chance(60) => {
                self.waiting.push(self.log.len());
                self.log.push(Entry {
                    timeline: self.timeline,
                    timeline_number: self.timeline_number,
                    written: unique,
                });
            }
            _ => {}
        }
        let safe = match self.kind {
            Kind::Postgres => self.flushed.min(self.on_standbys()),
            Kind::Valkey => self.log.len(),
        };
        let count = self.waiting.partition_point(|index| *index < safe);
        self.waiting.drain(..count).next_back()
    }
}

pub(crate) fn bytes(entries: usize) -> u64 {
    entries as u64 * ENTRY_LENGTH
}
