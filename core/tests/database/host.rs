//! A host: its server, its guard, and the real [`Agent`], whose steps it carries out.

use pangolin_core::{
    NodeId, Timestamp,
    decide::database::{
        Agent, Report,
        agent::{Lease, Saved, Step},
        report::Facts,
    },
    model::database::{Durability, Kind, Phase},
};

use super::{
    random::Random,
    server::{Entry, Model, Process, Setting},
    world::{Bug, TICK},
};

/// A step that needs time.
pub(crate) enum Work {
    /// The server has received the signal to stop.
    Stop { until: u64 },
    /// A save, which only takes effect at its end.
    Save { saved: Box<Saved>, until: u64 },
    /// A copy or a rewind. `log` is the primary's at the start.
    Fetch { epoch: u64, is_rewind: bool, log: Vec<Entry>, until: u64 },
}

/// Until when each fault of a host lasts, in simulated time.
#[derive(Default)]
pub(crate) struct Outages {
    pub(crate) power: u64,
    pub(crate) paused: u64,
    pub(crate) agent: u64,
    pub(crate) guard: u64,
    pub(crate) disk: u64,
    pub(crate) leader: u64,
    pub(crate) replication: u64,
}

pub(crate) struct Host {
    pub(crate) node: NodeId,
    pub(crate) server: Model,
    pub(crate) agent: Option<Agent>,
    pub(crate) disk: Saved,
    pub(crate) outages: Outages,
    /// Its clock, in milliseconds.
    pub(crate) clock: u64,
    /// When it sent the request whose reply it awaits.
    pub(crate) awaited: Option<u64>,
    pub(crate) next_request: u64,
    /// Since this time of its clock, its lease does not protect others: its clock has stopped or an operator has overridden a pause.
    pub(crate) excused: Option<u64>,
    /// The lease in the runtime directory.
    pub(crate) lease: Option<Lease>,
    tick: u64,
    work: Option<Work>,
}

impl Host {
    pub(crate) fn new(node: NodeId, kind: Kind, random: &mut Random) -> Self {
        Self {
            node,
            server: Model::new(kind, node != NodeId(1)),
            agent: None,
            disk: Saved::default(),
            outages: Outages::default(),
            clock: random.between(0, 1_000_000),
            awaited: None,
            next_request: 0,
            excused: None,
            lease: None,
            tick: random.between(TICK - 2, TICK + 2),
            work: None,
        }
    }

    pub(crate) fn runs(&self, time: u64) -> bool {
        time >= self.outages.power.max(self.outages.paused)
    }

    /// Returns the epoch in which other hosts can get its log.
    pub(crate) fn sends(&self, time: u64) -> Option<u64> {
        let has_process = matches!(self.server.process, Process::Primary | Process::Draining { .. });
        let can_send = has_process && self.runs(time) && time >= self.outages.replication;
        self.agent.as_ref().filter(|_| can_send)?.serves(Timestamp(self.clock))
    }

    pub(crate) fn excuse(&mut self) {
        self.excused = Some(self.clock);
    }

    pub(crate) fn kill_agent(&mut self, until: u64) {
        (self.agent, self.work, self.awaited, self.outages.agent) = (None, None, None, until);
    }

    pub(crate) fn lose_power(&mut self, until: u64) {
        self.kill_agent(until);
        self.server.log.truncate(self.server.flushed);
        self.server.kill(0);
        (self.lease, self.outages.power, self.outages.paused) = (None, until, 0);
    }

    pub(crate) fn report(&self, agent: &Agent) -> Report {
        let now = Timestamp(self.clock);
        Report {
            claims: agent.claims(now),
            server: Some(agent.server),
            facts: Some(Facts { contents: Some("data".to_owned()), ..Facts::default() }),
            replication: agent.serves(now).map(|epoch| self.server.replication(epoch)),
            ..Report::default()
        }
    }

    /// Runs the clock, the guard and the server for one tick. Returns the index of an acknowledged commit.
    pub(crate) fn run_server(&mut self, time: u64, random: &mut Random) -> Option<usize> {
        self.clock += self.tick;
        let has_ended = self.lease.and_then(|lease| lease.kill_at).is_some_and(|end| self.clock >= end.0);
        if has_ended && time >= self.outages.guard {
            self.server.kill(self.clock + TICK * 2);
        }
        // A released standby keeps its `standby.signal`.
        let is_released = self.disk.record.is_some() && self.disk.supervised().is_none();
        let starts_as_standby = !self.server.is_foreign && (self.disk.starts_as_standby() || is_released);
        self.server.run((self.clock, time + self.node.0), starts_as_standby, random)
    }

    /// Runs the agent for one tick. `source` is the log of the primary of its epoch, if it can reach that.
    pub(crate) fn run_agent(&mut self, time: u64, source: Option<&[Entry]>, bug: Bug, random: &mut Random) {
        if time < self.outages.agent {
            return;
        }
        let now = Timestamp(self.clock);
        let mut agent = self.agent.take().unwrap_or_else(|| Agent::new(self.disk.clone(), self.lease, now));
        let can_save = time >= self.outages.disk;
        match self.work.take() {
            Some(Work::Stop { until }) if now.0 >= until => {
                self.server.fence(now.0 + random.delay(2000));
                agent.stopped();
            }
            Some(Work::Fetch { epoch, .. })
                if source.is_none()
                    || !can_save
                    || agent.record.as_ref().is_none_or(|it| it.epoch != epoch) => {}
            Some(Work::Fetch { epoch, is_rewind, log, until }) if now.0 >= until => {
                self.exchange_data(&mut agent, (epoch, is_rewind), log);
            }
            Some(Work::Save { saved, until }) if now.0 >= until => {
                let is_promise =
                    saved.supervised().is_some_and(|it| matches!(it.phase, Phase::Detaching { .. }));
                if !(is_promise && bug == Bug::DetachWithoutStoring) {
                    self.disk = (*saved).clone();
                }
                agent.saved = *saved;
            }
            Some(work) => self.work = Some(work),
            // Reports continue while the steps are slow.
            None if random.chance(20) => {}
            None => {
                agent.observe(self.server.observe(agent.saved.supervised().is_some(), now.0), now);
                if let Some(timeline) = self.server.known_timeline().filter(|_| bug != Bug::IgnoresTimeline) {
                    agent.observe_timeline(timeline);
                }
                self.start_step(&mut agent, (can_save, source), random);
            }
        }
        (self.lease, self.agent) = (agent.lease, Some(agent));
    }

    fn start_step(
        &mut self,
        agent: &mut Agent,
        (can_save, source): (bool, Option<&[Entry]>),
        random: &mut Random,
    ) {
        let now = self.clock;
        let step = agent.step(Timestamp(self.clock));
        let epoch = agent.record.as_ref().map_or(0, |record| record.epoch);
        match step {
            Step::Fence { reason, must_stop } => {
                agent.resign(reason);
                match must_stop {
                    true => self.work = Some(Work::Stop { until: now + random.delay(1000) }),
                    false => agent.stopped(),
                }
            }
            Step::Detach => {
                (self.server.is_streaming, self.server.flushed) = (false, self.server.log.len());
                agent.detached();
            }
            Step::Follow => agent.attached = Some(epoch),
            Step::HandOver if self.server.process == Process::Primary => {
                self.server.process = Process::Draining { until: now + 5000 };
            }
            _ if !can_save => {}
            Step::Save(saved) => self.work = Some(Work::Save { saved, until: now + random.delay(1000) / 2 }),
            Step::Release => {
                self.server.kill(now);
                self.save(agent, Saved { node: self.node, record: agent.record.clone(), ..Saved::default() });
                agent.released();
            }
            Step::Promote => {
                agent.promoting();
                if matches!(self.server.process, Process::Standby { .. }) {
                    self.server.configure(Setting { standbys: Some([].into()), since: 0 }, now);
                    self.server.process = Process::Promoting { until: now + random.delay(4000) };
                }
            }
            Step::Serve => {
                self.server.is_promoted_by_hand = false;
                let record = agent.record.as_ref().expect("a primary has a record");
                let waits = !record.synchronous.is_empty() || record.durability == Durability::Require;
                let standbys = waits.then(|| record.synchronous.clone());
                let setting = Setting { standbys, since: record.synchronous_since };
                self.server.configure(setting, now + random.delay(3000));
            }
            Step::Rewind | Step::Copy => {
                let Some(log) = source.map(<[Entry]>::to_vec) else { return };
                let is_rewind = step == Step::Rewind;
                if is_rewind {
                    self.save(agent, Saved { data: None, ..agent.saved.clone() });
                }
                self.work =
                    Some(Work::Fetch { epoch, is_rewind, log, until: now + random.between(300, 3000) });
            }
            Step::Wait | Step::HandOver => {}
        }
    }

    fn exchange_data(&mut self, agent: &mut Agent, (epoch, is_rewind): (u64, bool), log: Vec<Entry>) {
        self.server.fence(self.clock + TICK);
        self.server.replace_log(log);
        self.server.is_foreign = false;
        self.server.needs_stream = is_rewind && self.server.kind == Kind::Postgres;
        agent.stopped();
        let requested =
            agent.record.as_ref().and_then(|it| it.members.get(&self.node)).filter(|_| !is_rewind);
        let copies = requested.map_or(agent.saved.copies, |member| member.copies);
        let rewound_in = is_rewind.then_some(epoch);
        let timeline = self.server.known_timeline();
        self.save(agent, Saved { data: Some(epoch), copies, rewound_in, timeline, ..agent.saved.clone() });
    }

    fn save(&mut self, agent: &mut Agent, saved: Saved) {
        (self.disk, agent.saved) = (saved.clone(), saved);
    }
}
