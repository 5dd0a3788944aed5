//! The Raft group: the committed record, proposals, and the real [`Tracker`] of the current leader.

use pangolin_core::{
    NodeId, Timestamp,
    decide::database::{
        Host, Hosts, Reply, Report, Tracker,
        operation::{Context, Operation, operate},
        report::Request,
    },
    model::{
        database::{Database, Kind},
        record::{AdminState, Digest},
    },
};

use super::{
    random::Random,
    world::{Bug, TICK},
};

/// Returns the nodes 1 to `count`, named `n1` and so on.
pub(crate) fn hosts(count: u8) -> Hosts {
    let host = |number: u8| Host {
        name: format!("n{number}").parse().expect("a name"),
        address: [192, 0, 2, number].into(),
        admin: AdminState::Active,
    };
    (1..=count).map(|number| (NodeId(number.into()), host(number))).collect()
}

struct Proposal {
    commits_at: u64,
    before: Option<u64>,
    after: Option<Database>,
}

pub(crate) struct Leader {
    pub(crate) record: Option<Database>,
    pub(crate) hosts: Hosts,
    /// Until this time, nothing is confirmed or committed.
    pub(crate) no_quorum_until: u64,
    pub(crate) tracker: Tracker,
    pub(crate) clock: Timestamp,
    kind: Kind,
    bug: Bug,
    tick: u64,
    /// After an election, the term begins when there is a quorum.
    is_elected: bool,
    proposals: Vec<Proposal>,
}

impl Leader {
    pub(crate) fn new(kind: Kind, count: u8, bug: Bug) -> Self {
        Self {
            record: None,
            hosts: hosts(count),
            no_quorum_until: 0,
            tracker: Tracker::new(kind, Timestamp(0)),
            clock: Timestamp(0),
            kind,
            bug,
            tick: TICK,
            is_elected: false,
            proposals: Vec::new(),
        }
    }

    /// Ends the term. The next one begins at `until`.
    pub(crate) fn depose(&mut self, until: u64) {
        (self.is_elected, self.no_quorum_until) = (false, until.max(self.no_quorum_until));
    }

    /// Commits and decides for one tick.
    pub(crate) fn run(&mut self, time: u64, random: &mut Random) {
        // With this bug, the leader waits for a quarter of the lease.
        self.clock.0 += if self.bug == Bug::PromoteEarly { self.tick * 4 } else { self.tick };
        if time >= self.no_quorum_until {
            if !self.is_elected {
                // The proposals of the previous leader commit before the new one answers, or never.
                self.proposals.truncate(random.between(0, 2) as usize);
                self.commit(u64::MAX);
                (self.clock, self.tick) =
                    (Timestamp(random.between(0, 1_000_000)), random.between(TICK - 2, TICK + 2));
                (self.tracker, self.is_elected) = (Tracker::new(self.kind, self.clock), true);
            }
            self.commit(time);
        }
        let Some(record) = self.record.as_ref().filter(|_| self.is_elected && self.proposals.is_empty())
        else {
            return;
        };
        if let Some((mut after, _)) = self.tracker.decide(record, &self.hosts, self.clock, Timestamp(time)) {
            if self.bug == Bug::CandidatesFirst {
                after.candidates.clone_from(&after.synchronous);
            }
            self.propose(Some(after), time + random.delay(1500));
        }
    }

    fn propose(&mut self, after: Option<Database>, commits_at: u64) {
        self.proposals.push(Proposal {
            commits_at,
            before: self.record.as_ref().map(|it| it.version),
            after,
        });
    }

    fn commit(&mut self, time: u64) {
        let due = self.proposals.iter().take_while(|it| it.commits_at <= time).count();
        for proposal in self.proposals.drain(..due) {
            if proposal.before == self.record.as_ref().map(|record| record.version) {
                self.record = proposal.after;
            }
        }
    }

    fn answers(&self, time: u64) -> bool {
        self.is_elected && time >= self.no_quorum_until
    }

    pub(crate) fn exchange(&mut self, node: NodeId, report: Report, time: u64) -> Option<Reply> {
        let key = Digest([node.0 as u8; 32]);
        let request = Request { kind: self.kind, key, port: 7421, is_forwarded: false, report };
        self.answers(time).then(|| {
            self.tracker
                .exchange(self.record.as_ref(), &self.hosts, node, request, self.clock)
                .expect("a member")
        })
    }

    /// Proposes the result of an operation, unless it is refused.
    pub(crate) fn operate(&mut self, operation: &Operation, time: u64, random: &mut Random) {
        let reports = &self.tracker.reports(self.clock);
        let contacts = &self.tracker.contacts(self.clock);
        let kind = self.kind;
        let hosts = &self.hosts;
        let clock = Timestamp(time);
        let context = Context { kind, hosts, reports, contacts, lease_s: 10, clock };
        match operate(self.record.as_ref(), operation, &context) {
            Ok(after) if after != self.record && self.answers(time) => {
                self.propose(after, time + random.delay(1500))
            }
            _ => {}
        }
    }
}
