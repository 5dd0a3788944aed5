//! Hosts, the leader and the network between them, and the invariants that hold after each tick.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::{
    NodeId, Timestamp,
    decide::database::{Agent, Reply, Report, operation::Operation},
    model::database::{Database, Kind, Pause, Phase},
};

use super::{
    host::Host,
    leader::Leader,
    random::Random,
    server::{Entry, Process, bytes},
};

/// Length of a tick in milliseconds.
pub(crate) const TICK: u64 = 100;
const REPORT_INTERVAL: u64 = 500;
const REQUEST_TIMEOUT: u64 = 2000;

/// A fault that the simulator adds to the real functions, to show that it finds such faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    PromoteEarly,
    DetachWithoutStoring,
    CandidatesFirst,
    /// The agent trusts its own record, as those before version 0.5 do.
    IgnoresTimeline,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Violation {
    LostCommit,
    TwoWritableServers,
    WritableAlthoughFenced,
    DivergedStandby,
    PromotedWithoutData,
    NoProgress,
}

enum Payload {
    Request(Box<Report>),
    Reply(Box<Reply>),
}

struct Message {
    arrives: u64,
    host: usize,
    /// The host's clock when it sent the request.
    sent: u64,
    payload: Payload,
}

pub(crate) struct World {
    pub(crate) kind: Kind,
    pub(crate) time: u64,
    pub(crate) random: Random,
    pub(crate) hosts: Vec<Host>,
    pub(crate) leader: Leader,
    /// Until this time, messages are lost and delayed.
    pub(crate) lossy_until: u64,
    /// The epoch and time of the last acknowledged commit.
    pub(crate) last_commit: (u64, u64),
    /// Faults and decisions, for the message of a failed test.
    pub(crate) trace: Vec<String>,
    bug: Bug,
    messages: Vec<Message>,
    /// The last acknowledged commit of each epoch, with its index.
    acknowledged: BTreeMap<u64, (usize, Entry)>,
    /// An operator has accepted the loss of commits before this epoch.
    forced_epoch: u64,
    /// The last record in the trace.
    seen: Option<Database>,
}

impl World {
    pub(crate) fn new(kind: Kind, seed: u64, bug: Bug) -> Self {
        let mut random = Random(seed);
        let count = if seed.is_multiple_of(3) { 2 } else { 3 };
        let leader = Leader::new(kind, count, bug);
        Self {
            kind,
            time: 0,
            hosts: leader.hosts.keys().map(|node| Host::new(*node, kind, &mut random)).collect(),
            random,
            leader,
            lossy_until: 0,
            last_commit: (0, 0),
            trace: Vec::new(),
            bug,
            messages: Vec::new(),
            acknowledged: BTreeMap::new(),
            forced_epoch: 0,
            seen: None,
        }
    }

    pub(crate) fn record(&self) -> &Database {
        self.leader.record.as_ref().expect("the database is adopted")
    }

    pub(crate) fn primary(&self) -> usize {
        self.record().primary.0 as usize - 1
    }

    pub(crate) fn note(&mut self, text: &str) {
        self.trace.push(format!("{:>7} {text}", self.time));
    }

    pub(crate) fn operate(&mut self, operation: &Operation) {
        self.leader.operate(operation, self.time, &mut self.random);
    }

    /// Runs until the database is adopted, all standbys are candidates, and commits are acknowledged. An operator undoes
    /// pauses and releases.
    pub(crate) fn settle(&mut self, within: u64) -> Result<(), Violation> {
        let start = self.time;
        let nodes = self.leader.hosts.keys().copied().collect::<BTreeSet<NodeId>>();
        while self.time < start + within {
            self.tick()?;
            let operation = match &self.leader.record {
                _ if self.time < start + 3000 || !self.time.is_multiple_of(1000) => continue,
                None => Operation::Adopt { primary: Some(NodeId(1)), replace: nodes.clone(), account: None },
                Some(record) if record.pause == Pause::Yes => Operation::Resume,
                Some(record) => match nodes.iter().find(|node| !record.has_server(**node)) {
                    Some(node) => Operation::Rebuild(*node),
                    None if record.phase == Phase::Serving
                        && record.pause == Pause::No
                        && record.candidates == record.standbys().collect()
                        && self.hosts[self.primary()].server.streams.len() == nodes.len() - 1
                        && self.last_commit == (record.epoch, self.time) =>
                    {
                        return Ok(());
                    }
                    None => continue,
                },
            };
            self.operate(&operation);
        }
        Err(Violation::NoProgress)
    }

    pub(crate) fn tick(&mut self) -> Result<(), Violation> {
        self.time += TICK;
        self.leader.run(self.time, &mut self.random);
        self.note_record();
        for index in 0..self.hosts.len() {
            if self.hosts[index].runs(self.time) {
                self.run_host(index);
            }
            self.replicate(index)?;
        }
        self.deliver();
        self.check()
    }

    fn note_record(&mut self) {
        let version = |record: &Option<Database>| record.as_ref().map(|record| record.version);
        if version(&self.seen) == version(&self.leader.record) {
            return;
        }
        let record = self.record().clone();
        let Database { epoch, primary, phase, pause, synchronous, candidates, .. } = &record;
        self.note(&format!(
            "epoch {epoch}: n{primary} {phase:?}, {pause:?}, {synchronous:?}, {candidates:?}"
        ));
        let Some(before) = self.seen.replace(record.clone()) else { return };
        if record.start().is_some_and(|start| start.is_forced) {
            self.forced_epoch = record.epoch;
        }
        if matches!(phase, Phase::Detaching { is_forced: true, .. }) && before.pause != Pause::No {
            self.hosts[primary.0 as usize - 1].excuse();
        }
    }

    /// Returns the host from which this one can get the log of an epoch.
    fn source(&self, index: usize, epoch: u64) -> Option<usize> {
        let host = &self.hosts[index];
        let is_connected = host.runs(self.time) && self.time >= host.outages.replication;
        (0..self.hosts.len())
            .find(|it| is_connected && *it != index && self.hosts[*it].sends(self.time) == Some(epoch))
    }

    fn run_host(&mut self, index: usize) {
        let time = self.time;
        let host = &mut self.hosts[index];
        if let Some(commit) = host.run_server(time, &mut self.random) {
            let epoch = host.disk.data.unwrap_or(1);
            self.acknowledged.insert(epoch, (commit, host.server.log[commit]));
            self.last_commit = (epoch, time);
        }
        let epoch = host.agent.as_ref().and_then(|agent| agent.record.as_ref()).map(|record| record.epoch);
        match epoch.and_then(|epoch| self.source(index, epoch)) {
            Some(source) => {
                let [host, source] = self.hosts.get_disjoint_mut([index, source]).expect("two hosts");
                host.run_agent(
                    time,
                    Some(&source.server.log[..source.server.flushed]),
                    self.bug,
                    &mut self.random,
                );
            }
            None => self.hosts[index].run_agent(time, None, self.bug, &mut self.random),
        }
        let host = &mut self.hosts[index];
        host.awaited.take_if(|sent| host.clock >= *sent + REQUEST_TIMEOUT);
        if let Some(agent) =
            host.agent.as_ref().filter(|_| host.awaited.is_none() && host.clock >= host.next_request)
        {
            let sent = host.clock;
            let payload = Payload::Request(Box::new(host.report(agent)));
            (host.awaited, host.next_request) = (Some(sent), sent + REPORT_INTERVAL);
            self.send(index, sent, payload);
        }
    }

    fn send(&mut self, host: usize, sent: u64, payload: Payload) {
        let is_lossy = self.time < self.lossy_until;
        if self.time >= self.hosts[host].outages.leader && !(is_lossy && self.random.chance(20)) {
            let arrives = self.time + if is_lossy { self.random.delay(6000) } else { 0 };
            self.messages.push(Message { arrives, host, sent, payload });
        }
    }

    fn deliver(&mut self) {
        for message in std::mem::take(&mut self.messages) {
            let host = &mut self.hosts[message.host];
            match message.payload {
                Payload::Request(report) if message.arrives <= self.time => {
                    if let Some(reply) = self.leader.exchange(host.node, *report, self.time) {
                        self.send(message.host, message.sent, Payload::Reply(Box::new(reply)));
                    }
                }
                Payload::Reply(reply) if message.arrives <= self.time && host.runs(self.time) => {
                    if let Some(agent) = host.agent.as_mut().filter(|_| host.awaited == Some(message.sent)) {
                        agent.receive(&reply, Timestamp(message.sent));
                        (host.awaited, host.lease) = (None, agent.lease);
                        host.excused.take_if(|since| reply.has_lease && message.sent > *since);
                    }
                }
                _ => self.messages.push(message),
            }
        }
    }

    /// Moves the log through the agents to one standby, and its flush position back.
    fn replicate(&mut self, index: usize) -> Result<(), Violation> {
        let host = &self.hosts[index];
        let can_receive =
            matches!(host.server.process, Process::Standby { replayed_at } if host.clock >= replayed_at);
        let attached = host.agent.as_ref().and_then(|agent| agent.attached).filter(|_| can_receive);
        let node = host.node;
        let source = attached.and_then(|epoch| self.source(index, epoch));
        let source = source.filter(|source| {
            let primary = &self.hosts[*source].server;
            primary.oldest <= host.server.log.len()
                && primary.known_timeline() >= host.server.known_timeline()
        });
        self.hosts[index].server.is_streaming = source.is_some();
        for (_, other) in self.hosts.iter_mut().enumerate().filter(|(other, _)| Some(*other) != source) {
            other.server.streams.remove(&node);
        }
        let Some(source) = source else { return Ok(()) };
        let [standby, primary] = self.hosts.get_disjoint_mut([index, source]).expect("two hosts");
        let standby = &mut standby.server;
        let primary = &mut primary.server;
        if !standby.is_prefix_of(primary) {
            match self.kind {
                Kind::Postgres => return Err(Violation::DivergedStandby),
                // Valkey detects this, and starts a full synchronisation.
                Kind::Valkey => standby.replace_log(Vec::new()),
            }
        }
        standby.timeline_number = primary.timeline_number;
        primary.streams.insert(node, standby.flushed);
        if self.random.chance(60) {
            standby.log.extend(primary.log.get(standby.log.len()..primary.flushed).unwrap_or_default());
            standby.needs_stream = false;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), Violation> {
        for host in &mut self.hosts {
            let has_lease = host.lease.is_some() || !host.disk.starts_as_standby();
            let is_promoting = matches!(host.server.process, Process::Promoting { .. });
            host.excused.take_if(|since| {
                host.awaited.is_none_or(|sent| sent > *since)
                    && !has_lease
                    && !is_promoting
                    && !host.server.is_writable()
            });
            let is_fenced = |agent: &Agent| agent.claims(Timestamp(host.clock)).fenced.is_some();
            if (is_promoting || host.server.is_writable()) && host.agent.as_ref().is_some_and(is_fenced) {
                return Err(Violation::WritableAlthoughFenced);
            }
            let start = host.disk.record.as_ref().and_then(Database::start);
            if is_promoting && start.is_some_and(|start| bytes(host.server.log.len()) < start.position) {
                return Err(Violation::PromotedWithoutData);
            }
        }
        if self.hosts.iter().filter(|host| host.server.is_writable() && host.excused.is_none()).count() > 1 {
            return Err(Violation::TwoWritableServers);
        }
        let Some(record) = self.leader.record.as_ref().filter(|it| it.is_serving()) else { return Ok(()) };
        let primary = &self.hosts[self.primary()].server;
        let mut commits = self.acknowledged.range(self.forced_epoch..=record.epoch);
        if self.kind == Kind::Postgres
            && commits.any(|(_, (index, entry))| primary.log.get(*index) != Some(entry))
        {
            return Err(Violation::LostCommit);
        }
        Ok(())
    }

    /// Returns the trace and the state of each host.
    pub(crate) fn describe(&self) -> String {
        let mut lines = self.trace.clone();
        for host in &self.hosts {
            let node = host.node;
            let process = host.server.process;
            let length = host.server.log.len();
            let now = Timestamp(host.clock);
            let agent = host.agent.as_ref().map(|agent| (agent.lease, agent.claims(now), agent.step(now)));
            lines.push(format!(
                "{:>7} n{node} at {}: {process:?}, {length} entries, {agent:?}",
                self.time, now.0
            ));
        }
        lines.join("\n")
    }
}
