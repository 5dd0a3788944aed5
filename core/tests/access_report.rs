//! After random commands, the periods of a report agree with the access check of each moment, and name the right giver.
//!
//! The settings and their edits are those of the tests of deadlines.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
    time::Duration,
};

use pangolin_core::{
    Actor, Body, Cause, ClusterState, Command, NodeId, Timestamp,
    access::{
        Access, AccessPolicy, Pass, RequestFacts, Session, check_access,
        device::ClientDevice,
        ports::{PortEntry, PortGuard},
        sign_in::roles_in,
    },
    edit::revert::{
        Reversal,
        deadline::{closed_at, revert, with_deadline},
        restore, undo,
    },
    explain::access_report::{
        AccessGrant, AccessRecorder, ApplicationIdentity, FactReader, GrantKind, GrantPeriod,
    },
    model::{
        Batch, Key, Kind,
        access::{AccessChange, AccessKey, AccessKeyKind, Device, DeviceChange},
        record::{Digest, Resource},
    },
    samples,
    values::codec,
};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    test_runner::{RngSeed, TestRunner},
};
use serde_json::json;

use crate::{
    deadlines::{
        edits::{Edit, Grant},
        lab::{Lab, email, full_name},
    },
    facts::{
        command,
        full::{add_key, find},
        host,
    },
};

const MINUTE: u64 = 60_000;
const STEPS: usize = 40;
const PEOPLE: [&str; 3] = ["alice", "bob", "carol"];
/// An administrator of the cluster, whom no step changes.
const ADMINISTRATOR: &str = "dora";
const API_KEY: &str = "PIPELINEKEY0001";
const GUEST: &str = "guest@example.org";
/// The networks that a port can allow, each with one of its addresses.
const NETWORKS: [(&str, [u8; 4]); 2] =
    [("192.0.2.0/24", [192, 0, 2, 1]), ("198.51.100.0/24", [198, 51, 100, 1])];
/// A rule can allow `/a`. Others can deny `/b` and `/c`.
const PATHS: [&str; 4] = ["/", "/a", "/b", "/c"];
const GRANTS: [Grant; 21] = [
    Grant::Enabled("wiki"),
    Grant::Target,
    Grant::Public("wiki"),
    Grant::NoDevice("wiki"),
    Grant::Exception,
    Grant::NoRule,
    Grant::NoOrgRule,
    Grant::Membership("alice"),
    Grant::Membership("carol"),
    Grant::Role("alice"),
    Grant::Role("bob"),
    Grant::User("wiki", "alice"),
    Grant::User("wiki", "carol"),
    Grant::Staff,
    Grant::Members,
    Grant::Guest,
    Grant::Pin("1"),
    Grant::Pin("2"),
    Grant::Network(NETWORKS[1].0),
    Grant::AnyNetwork,
    Grant::Demo,
];

/// A change of settings, which can have a deadline.
#[derive(Clone, Copy, Debug)]
enum Change {
    Toggle(Grant),
    /// Toggles a switch of a person.
    Switch(&'static str, &'static str),
    /// The person becomes an administrator of the organisation.
    Promote(&'static str),
    /// Deletes a person, or creates a deleted one.
    Person(&'static str),
    /// The same for the role `staff`.
    Role,
}

impl Change {
    /// Returns `None` if an object is missing.
    fn batch(self, lab: &Lab) -> Option<Batch> {
        let user = |person: &str| lab.state.user_with_email(&email(person)).map(|user| Key::User(user.id));
        let has_role = lab.state.roles().values().any(|role| role.name == "staff");
        match self {
            Self::Toggle(Grant::Role(_) | Grant::Staff) if !has_role => None,
            Self::Toggle(Grant::Membership(person) | Grant::Role(person) | Grant::User(_, person))
                if user(person).is_none() =>
            {
                None
            }
            Self::Toggle(grant) => grant.toggle(lab).batch(lab),
            Self::Switch(person, field) => {
                let key = user(person)?;
                Some(lab.update(&key, &json!({ field: lab.settings(&key)[field] != true })))
            }
            Self::Promote(person) => {
                let role = lab.state.roles().values().find(|role| role.administrators)?;
                Some(lab.update(&user(person)?, &json!({ "memberships": { "acme": [role.id] } })))
            }
            Self::Person(person) => Some(match user(person) {
                Some(key) => lab.deletion(key),
                None => lab.creation(Kind::User, &json!({ "email": email(person), "name": person })),
            }),
            Self::Role if has_role => Some(lab.deletion(find(&lab.state, Kind::Role, "staff"))),
            Self::Role => Some(lab.creation(Kind::Role, &json!({ "orgId": "acme", "name": "staff" }))),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Toggle(_) => "grant",
            Self::Switch(_, field) => field,
            Self::Promote(_) => "promotion",
            Self::Person(_) => "person",
            Self::Role => "role",
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Permanent(Change),
    /// With the minutes until its deadline. Each command takes a minute.
    Temporary(Change, u64),
    /// The leader reverts the change with the first deadline: on time, or late if that has passed.
    Revert,
    /// With the minutes until it expires.
    CreateKey(AccessKeyKind, Option<u64>),
    RevokeKey(Index),
    /// Deletes the application, and publishes its name again.
    Republish,
    Undo(Index),
    Restore(Index),
}

/// Each step has an index that selects its author.
fn steps() -> impl Strategy<Value = Vec<(Step, Index)>> {
    let person = || select(PEOPLE.to_vec());
    let change = move || {
        prop_oneof![
            20 => select(GRANTS.to_vec()).prop_map(Change::Toggle),
            4 => (person(), select(vec!["suspended", "administrator"]))
                .prop_map(|(person, field)| Change::Switch(person, field)),
            1 => person().prop_map(Change::Promote),
            1 => person().prop_map(Change::Person),
            1 => Just(Change::Role),
        ]
    };
    let kind = select(vec![AccessKeyKind::Token, AccessKeyKind::Link]);
    let step = prop_oneof![
        40 => change().prop_map(Step::Permanent),
        10 => (change(), 1..8_u64).prop_map(|(change, minutes)| Step::Temporary(change, minutes)),
        2 => (1..8_u64).prop_map(|minutes| Step::Temporary(Change::Toggle(Grant::Public("wiki")), minutes)),
        10 => Just(Step::Revert),
        8 => (kind, proptest::option::of(1..15_u64)).prop_map(|(kind, minutes)| Step::CreateKey(kind, minutes)),
        3 => any::<Index>().prop_map(Step::RevokeKey),
        1 => Just(Step::Republish),
        6 => any::<Index>().prop_map(Step::Undo),
        3 => any::<Index>().prop_map(Step::Restore),
    ];
    vec((step, any::<Index>()), STEPS)
}

/// The credential of a visitor.
#[derive(Clone, Debug)]
enum Visitor {
    Stranger,
    Person(String),
    Guest,
    Pin,
    Key(String),
}

#[derive(Clone, Debug)]
enum Question {
    Web { visitor: Visitor, path: &'static str, has_device: bool },
    Port { network: &'static str, address: IpAddr },
}

impl Question {
    /// Asks the checks of the edge, with the facts of `access explain`.
    fn is_admitted(
        &self,
        state: &ClusterState,
        wiki: &Resource,
        policy: &AccessPolicy,
        now: Timestamp,
    ) -> bool {
        let (visitor, path, has_device) = match self {
            Self::Web { visitor, path, has_device } => (visitor, *path, *has_device),
            Self::Port { address, .. } => {
                return state.resource_spec(wiki.id).expect("its settings").ports.iter().any(
                    |(name, port)| {
                        let guard = PortGuard {
                            rules: &port.rules(name.0),
                            is_private: false,
                            admits_networks: false,
                        };
                        guard.entry(*address, false) == PortEntry::Open
                    },
                );
            }
        };
        let until = Timestamp(u64::MAX);
        let device = ClientDevice::Known { person: None, until };
        let roles;
        let mut request =
            RequestFacts { device: has_device.then_some(&device), ..samples::request(&wiki.host, path, now) };
        match visitor {
            Visitor::Stranger => {}
            Visitor::Person(address) => {
                if let Some(user) = state.user_with_email(address).filter(|user| !state.is_suspended(user.id))
                {
                    roles = roles_in(state, user, &wiki.org);
                    let idle = Duration::ZERO;
                    request.session =
                        Some(Session::Open { user: address, roles: &roles, factors: 2, until, idle });
                }
            }
            Visitor::Guest => request.mail = Some(GUEST),
            Visitor::Pin => request.pin = policy.pin,
            Visitor::Key(id) => {
                if let Some(key) = state.accesses().keys.get(id).filter(|key| key.resource == wiki.id) {
                    let field = if key.kind.is_token() { &mut request.token } else { &mut request.link };
                    *field = Some(Pass::Known { until: key.until, has_uses: true });
                }
            }
        }
        !state.has_only_ports(wiki) && matches!(check_access(policy, &request).access, Access::Allow(_))
    }

    /// Answers as a reader of the report does, from the grants and limits of one moment.
    fn is_reported(&self, grants: &[&AccessGrant]) -> bool {
        let (visitor, path, has_device) = match self {
            Self::Web { visitor, path, has_device } => (visitor, *path, *has_device),
            Self::Port { network, .. } => {
                let mut ports = grants.iter().filter(|grant| grant.kind == GrantKind::Port);
                return ports.any(|grant| grant.who.as_ref().is_none_or(|who| who.contains(*network)));
            }
        };
        let has = |kind: GrantKind, text: &str| {
            let of_kind = grants.iter().filter(|grant| grant.kind == kind);
            of_kind.filter_map(|grant| grant.name.as_ref()).any(|name| name.ends_with(text))
        };
        let holds_grant = grants.iter().any(|grant| match visitor {
            _ if matches!(grant.kind, GrantKind::Public | GrantKind::Device) => true,
            Visitor::Stranger => false,
            Visitor::Person(address) => grant.who.as_ref() == Some(address),
            Visitor::Guest => grant.who.as_deref() == Some(GUEST),
            Visitor::Pin => grant.kind == GrantKind::Pin,
            Visitor::Key(id) => grant.id.as_ref() == Some(id),
        });
        let lacks_device = !has_device && has(GrantKind::Limit, "device is required");
        !has(GrantKind::Limit, path) && (has(GrantKind::Rule, path) || (holds_grant && !lacks_device))
    }
}

/// What the access check has answered at a time.
#[derive(Debug)]
struct Answer {
    at: Timestamp,
    question: Question,
    is_admitted: bool,
}

/// An actor, and its name in a report.
#[derive(Clone)]
struct Author {
    actor: Actor,
    name: String,
}

/// A command with the state after it.
struct LogEntry {
    command: Command,
    author: String,
    state: ClusterState,
}

/// A cluster with the application `wiki`, its log, and the answers of its access check.
struct Trial {
    lab: Lab,
    first: ClusterState,
    authors: Vec<Author>,
    log: Vec<LogEntry>,
    /// All links and tokens that were created.
    keys: Vec<String>,
    answers: Vec<Answer>,
    /// The times of the deadlines that have passed.
    deadlines: BTreeSet<Timestamp>,
    /// The kinds of the steps that had an effect.
    done: BTreeSet<&'static str>,
}

fn wiki(state: &ClusterState) -> Option<&Resource> {
    state.resource_at(&host(&full_name("wiki")))
}

impl Trial {
    fn new() -> Self {
        let mut lab = Lab::new();
        lab.commit(Edit::On(Grant::Target).batch(&lab).expect("a target"));
        let settings = json!({ "email": email(ADMINISTRATOR), "name": ADMINISTRATOR, "administrator": true });
        lab.commit(lab.creation(Kind::User, &settings));
        let user = lab.state.user_with_email(&email(ADMINISTRATOR)).expect("created").id;
        let authors = vec![
            Author { actor: Actor::Operator("ann".to_owned()), name: "operator ann".to_owned() },
            Author { actor: Actor::User(user), name: email(ADMINISTRATOR) },
            Author {
                actor: add_key(&mut lab.state, API_KEY, &json!({})),
                name: format!("API key {API_KEY:?}"),
            },
        ];
        let mut trial = Self {
            first: lab.state.clone(),
            lab,
            authors,
            log: Vec::new(),
            keys: Vec::new(),
            answers: Vec::new(),
            deadlines: BTreeSet::new(),
            done: BTreeSet::new(),
        };
        trial.ask(trial.first.time());
        trial
    }

    fn questions(&self) -> Vec<Question> {
        let mut visitors = vec![Visitor::Stranger, Visitor::Guest, Visitor::Pin];
        visitors
            .extend(PEOPLE.into_iter().chain([ADMINISTRATOR]).map(|person| Visitor::Person(email(person))));
        visitors.extend(self.keys.iter().cloned().map(Visitor::Key));
        let mut questions =
            Vec::from(NETWORKS.map(|(network, address)| Question::Port { network, address: address.into() }));
        for visitor in &visitors {
            for path in PATHS {
                questions.extend([false, true].map(|has_device| Question::Web {
                    visitor: visitor.clone(),
                    path,
                    has_device,
                }));
            }
        }
        questions
    }

    /// Records the answers of a node that has applied no later command by this time.
    fn ask(&mut self, at: Timestamp) {
        let state = closed_at(&self.lab.state, at);
        let served = wiki(&state).filter(|wiki| wiki.enabled).map(|wiki| (wiki, state.access_policy(wiki)));
        for question in self.questions() {
            let is_admitted =
                served.as_ref().is_some_and(|(wiki, policy)| question.is_admitted(&state, wiki, policy, at));
            self.answers.push(Answer { at, question, is_admitted });
        }
    }

    /// Records the answers just before and at each deadline and expiry, until the time of the next command.
    fn wait_until(&mut self, next: Timestamp) {
        let state = self.lab.state.clone();
        let deadlines = state.deadlines().pending.values().map(|deadline| (deadline.until, true));
        let expiries = state.accesses().keys.values().filter_map(|key| Some((key.until?, false)));
        for (end, is_deadline) in deadlines.chain(expiries) {
            if end <= state.time() || end > next {
                continue;
            }
            self.ask(Timestamp(end.0 - 1));
            if is_deadline {
                self.deadlines.insert(end);
            }
            if end < next {
                self.ask(end);
                self.done.insert(if is_deadline { "deadline without its revert" } else { "expiry" });
            }
        }
    }

    /// Returns the time of the next command.
    fn next_time(&self) -> Timestamp {
        Timestamp(self.lab.state.time().0 + MINUTE)
    }

    /// Returns a time this many minutes after the next command. Odd numbers get a time between two commands.
    fn in_minutes(&self, minutes: u64) -> Timestamp {
        Timestamp(self.next_time().0 + minutes * MINUTE + minutes % 2)
    }

    /// A refused command stays in the log, as on a node.
    fn apply_at(&mut self, at: Timestamp, kind: &'static str, author: &Author, body: Body) {
        self.wait_until(at);
        let command = Command { cause: Cause::new(author.actor.clone(), kind), ..command(at.0, body) };
        let state = &mut self.lab.state;
        if state.apply(state.revision().index + 1, &command).into_result().is_ok() {
            self.done.insert(kind);
        }
        self.log.push(LogEntry { command, author: author.name.clone(), state: state.clone() });
        self.ask(at);
    }

    fn apply(&mut self, kind: &'static str, author: &Author, bodies: Vec<Body>) {
        for body in bodies {
            self.apply_at(self.next_time(), kind, author, body);
        }
    }

    fn commit(&mut self, kind: &'static str, author: &Author, batch: Batch) {
        self.apply(kind, author, batch.into_bodies().expect("encoded"));
    }

    fn reverse(&mut self, kind: &'static str, author: &Author, reversal: Reversal) {
        if !reversal.changes.is_empty() {
            self.apply(kind, author, reversal.bodies);
        }
    }

    fn run(&mut self, step: &Step, author: &Author) {
        let now = self.lab.state.clone();
        match *step {
            Step::Permanent(change) => {
                let Some(batch) = change.batch(&self.lab) else { return };
                self.commit(change.name(), author, batch);
            }
            Step::Temporary(change, minutes) => {
                let Some(batch) = change.batch(&self.lab) else { return };
                // Deletions can't have a deadline.
                let Ok(change) = with_deadline(&now, batch, &author.actor, self.in_minutes(minutes)) else {
                    return;
                };
                self.apply("temporary change", author, change.bodies);
            }
            Step::Revert => {
                let pending = now.deadlines().pending.values();
                let Some(deadline) = pending.min_by_key(|deadline| deadline.until) else { return };
                let is_late = deadline.until <= now.time();
                let at = if is_late { self.next_time() } else { deadline.until };
                let leader = Author {
                    actor: Actor::Leader(NodeId(1)),
                    name: "the end of a temporary change".to_owned(),
                };
                let body = revert(&now, deadline).into_bodies().expect("encoded").pop().expect("one command");
                self.apply_at(at, if is_late { "late revert" } else { "revert" }, &leader, body);
            }
            Step::CreateKey(kind, minutes) => {
                let Some(wiki) = wiki(&now) else { return };
                let id = format!("{:k<15}", self.keys.len());
                let key = Box::new(AccessKey {
                    resource: wiki.id,
                    kind,
                    name: "backup".to_owned(),
                    secret: Digest([7; 32]),
                    created: now.time(),
                    until: minutes.map(|minutes| self.in_minutes(minutes)),
                    uses_left: None,
                });
                self.keys.push(id.clone());
                self.apply("key", author, vec![Body::Access(Box::new(AccessChange::KeyCreated { id, key }))]);
            }
            Step::RevokeKey(index) if !self.keys.is_empty() => {
                let change = AccessChange::KeyRevoked(index.get(&self.keys).clone());
                self.apply("revocation", author, vec![Body::Access(Box::new(change))]);
            }
            Step::Republish => {
                if let Some(key) = self.lab.resource("wiki") {
                    self.commit("deletion", author, self.lab.deletion(key));
                }
                let batch = self.lab.creation(Kind::Resource, &self.lab.public_resource("wiki"));
                self.commit("publication", author, batch);
            }
            Step::Undo(index) if self.log.len() > 1 => {
                let at = index.index(self.log.len() - 1);
                // A later change of the same field prevents it.
                if let Ok(reversal) = undo(&now, &self.log[at].state, &self.log[at + 1].state, &|_| None) {
                    self.reverse("undo", author, reversal);
                }
            }
            Step::Restore(index) if !self.log.is_empty() => {
                if let Ok(reversal) = restore(&now, &index.get(&self.log).state, None, &|_| None) {
                    self.reverse("restore", author, reversal);
                }
            }
            Step::RevokeKey(_) | Step::Undo(_) | Step::Restore(_) => {}
        }
    }

    fn report(&self, period: &RangeInclusive<Timestamp>) -> Vec<GrantPeriod> {
        let application = ApplicationIdentity::of(&self.first, wiki(&self.first).expect("the application"));
        let mut recorder = AccessRecorder::new(application, Some(*period.start()), *period.end(), true);
        recorder.add(&self.first, None).expect("a short report");
        // A node has stored facts for the older part of its log, and replays the rest.
        let (older, newer) = self.log.split_at(self.log.len() / 2);
        let mut reader = FactReader::after(&self.first);
        for entry in older {
            reader.add(&entry.state, Some(&entry.command));
        }
        let stored = codec::encode(&reader.take()).expect("encoded");
        recorder.add_facts(codec::decode(&stored, stored.len()).expect("decoded")).expect("a short report");
        recorder.resume(older.last().map_or(&self.first, |entry| &entry.state));
        for entry in newer {
            recorder.add(&entry.state, Some(&entry.command)).expect("a short report");
        }
        recorder.finish()
    }

    fn check_answers(
        &self,
        period: &RangeInclusive<Timestamp>,
        report: &[GrantPeriod],
    ) -> Result<(), TestCaseError> {
        for answers in self.answers.chunk_by(|one, other| one.at == other.at) {
            let at = answers[0].at;
            let current =
                report.iter().filter(|row| row.from <= at && row.until.is_none_or(|until| at < until));
            let grants: Vec<&AccessGrant> = current.map(|row| &row.grant).collect();
            for answer in answers.iter().filter(|_| period.contains(&at)) {
                let is_reported = answer.question.is_reported(&grants);
                prop_assert_eq!(is_reported, answer.is_admitted, "{:?}, with {:#?}", answer, grants);
            }
        }
        Ok(())
    }

    fn check_givers(&self, report: &[GrantPeriod]) -> Result<(), TestCaseError> {
        let by_time: BTreeMap<Timestamp, &LogEntry> =
            self.log.iter().map(|entry| (entry.command.at, entry)).collect();
        for row in report {
            let revision = row.given.as_ref().and_then(|given| given.revision);
            prop_assert_eq!(revision.is_none(), row.from == self.first.time(), "{:?}", row);
            if row.from == self.first.time() || self.deadlines.contains(&row.from) {
                continue;
            }
            let entry = by_time.get(&row.from);
            let author = row.given.as_ref().map(|given| &given.author);
            prop_assert_eq!(revision, entry.map(|entry| entry.state.revision()), "{:?}", row);
            prop_assert_eq!(author, entry.map(|entry| &entry.author), "{:?}", row);
            // Otherwise, the author of an unrelated command would become the giver. Only a new PIN looks the same.
            let is_split =
                report.iter().any(|other| other.grant == row.grant && other.until == Some(row.from));
            prop_assert!(!is_split || row.grant.kind == GrantKind::Pin, "{:?} continues a period", row);
        }
        Ok(())
    }
}

/// What all cases together have contained.
#[derive(Default)]
struct Coverage {
    steps: BTreeSet<&'static str>,
    grants: BTreeSet<GrantKind>,
    admitted: usize,
    refused: usize,
}

fn check(steps: &[(Step, Index)], coverage: &mut Coverage) -> Result<(), TestCaseError> {
    let mut trial = Trial::new();
    for (step, author) in steps {
        let author = author.get(&trial.authors).clone();
        trial.run(step, &author);
    }
    let start = trial.first.time();
    let end = trial.in_minutes(60);
    trial.wait_until(end);
    trial.ask(end);

    let report = trial.report(&(start..=end));
    trial.check_answers(&(start..=end), &report)?;
    trial.check_givers(&report)?;
    let part = Timestamp(start.0 + 10 * MINUTE)..=Timestamp(start.0 + 25 * MINUTE);
    trial.check_answers(&part, &trial.report(&part))?;

    let admitted = trial.answers.iter().filter(|answer| answer.is_admitted).count();
    coverage.admitted += admitted;
    coverage.refused += trial.answers.len() - admitted;
    coverage.steps.extend(trial.done);
    coverage.grants.extend(report.iter().map(|row| row.grant.kind));
    Ok(())
}

#[test]
fn a_report_agrees_with_the_access_check_at_every_moment() {
    let config = ProptestConfig {
        cases: pangolin_test_support::usually_a_quarter(96),
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let coverage = RefCell::new(Coverage::default());
    if let Err(error) =
        TestRunner::new(config).run(&steps(), |steps| check(&steps, &mut coverage.borrow_mut()))
    {
        panic!("{error}");
    }

    let Coverage { steps, grants, admitted, refused } = coverage.into_inner();
    assert!(admitted * 20 > refused && refused * 20 > admitted, "{admitted} admitted, {refused} refused");
    for step in [
        "grant",
        "suspended",
        "administrator",
        "promotion",
        "person",
        "role",
        "temporary change",
        "revert",
        "late revert",
        "deadline without its revert",
        "key",
        "revocation",
        "expiry",
        "deletion",
        "publication",
        "undo",
        "restore",
    ] {
        assert!(steps.contains(step), "no case has the step {step:?}");
    }
    for kind in [
        GrantKind::Public,
        GrantKind::Rule,
        GrantKind::Port,
        GrantKind::Administrator,
        GrantKind::Role,
        GrantKind::Member,
        GrantKind::Person,
        GrantKind::Guest,
        GrantKind::Pin,
        GrantKind::Link,
        GrantKind::Token,
        GrantKind::Limit,
    ] {
        assert!(grants.contains(&kind), "no report has the grant {kind:?}");
    }
}

impl Trial {
    fn update(&mut self, key: &Key, changes: &serde_json::Value) -> Timestamp {
        self.commit("edit", &self.authors[0].clone(), self.lab.update(key, changes));
        assert!(self.done.remove("edit"), "{changes} was refused");
        self.lab.state.time()
    }

    /// Returns the periods of one kind, for the application that has the name `wiki` now.
    fn periods(&self, kind: GrantKind) -> Vec<GrantPeriod> {
        let now = &self.lab.state;
        let application = ApplicationIdentity::of(now, wiki(now).expect("the application"));
        let mut recorder = AccessRecorder::new(application, None, now.time(), true);
        recorder.add(&self.first, None).expect("a short report");
        for entry in &self.log {
            recorder.add(&entry.state, Some(&entry.command)).expect("a short report");
        }
        recorder.finish().into_iter().filter(|period| period.grant.kind == kind).collect()
    }
}

#[test]
fn a_new_address_continues_the_period_of_its_person() {
    let mut trial = Trial::new();
    let alice = trial.lab.user("alice");
    trial.update(&alice, &json!({ "email": email("alicia") }));
    let periods = trial.periods(GrantKind::Person);
    let found: Vec<_> = periods.iter().map(|it| (it.grant.who.clone(), it.from, it.until)).collect();
    assert_eq!(found, [(Some(email("alicia")), trial.first.time(), None)]);
    assert_eq!(periods[0].former_addresses, [email("alice")]);

    trial.update(&alice, &json!({ "suspended": true }));
    trial.update(&alice, &json!({ "email": email("ali") }));
    assert_eq!(trial.periods(GrantKind::Person)[0].grant.who, Some(email("ali")));
}

#[test]
fn a_device_that_is_enough_names_its_person_until_a_suspension() {
    let mut trial = Trial::new();
    let access = json!({ "public": true, "device": true, "pin": null, "signIn": null });
    trial.update(&trial.lab.resource("wiki").expect("wiki"), &json!({ "access": access }));
    let user = trial.lab.state.user_with_email(&email("bob")).expect("bob").id;
    let device =
        Device { user, name: "phone".to_owned(), created: trial.next_time(), until: trial.in_minutes(60) };
    let added = DeviceChange::Added { key: Digest([1; 32]), device };
    trial.apply("device", &trial.authors[1].clone(), vec![Body::Devices(Box::new(added))]);
    let issued = trial.lab.state.time();
    let suspended = trial.update(&trial.lab.user("bob"), &json!({ "suspended": true }));

    let periods = trial.periods(GrantKind::Device);
    let own = periods.iter().find(|it| it.grant.who == Some(email("bob"))).expect("the device");
    assert_eq!((own.from, own.until), (issued, Some(suspended)));
    assert_eq!(own.given.as_ref().map(|given| given.author.clone()), Some(email(ADMINISTRATOR)));
}

#[test]
fn a_report_follows_a_name_that_has_moved_to_another_application() {
    let mut trial = Trial::new();
    let author = trial.authors[0].clone();
    trial.commit(
        "publication",
        &author,
        trial.lab.creation(Kind::Resource, &trial.lab.public_resource("next")),
    );
    trial.commit("deletion", &author, trial.lab.deletion(trial.lab.resource("wiki").expect("wiki")));
    let deleted = trial.lab.state.time();
    trial.update(&trial.lab.resource("next").expect("next"), &json!({ "fullDomain": full_name("wiki") }));

    let ends: Vec<_> = trial.periods(GrantKind::Pin).iter().map(|it| (it.from, it.until)).collect();
    assert_eq!(ends, [(trial.first.time(), Some(deleted))]);
    assert_eq!(trial.periods(GrantKind::Public).first().map(|it| it.from), Some(deleted));
}
