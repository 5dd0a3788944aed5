//! Which records the leader wants at a DNS provider, and when it sends requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pangolin_core::model::legacy::RetiredCertificates;
use pangolin_core::{
    Body, ClusterState, HostName, NodeId, Outcome, Timestamp,
    decide::{
        delegation::{Delegations, Validation},
        dns_provider::{ProviderError, ProviderRecords, ProviderSet, Schedule},
    },
    model::{
        Batch, Key,
        certificates::{CertificatesChange as C, OrderProblem, OrderStep, ProblemKind},
        delegation::ParentAnswers,
        dns_provider::{FailureKind, ProviderChange, ProviderFailure, ProviderProgress},
        record::{
            NodeHealth::{self, Down, Up},
            NodeSpec,
            RecordKind::{self, A, Cname, Txt},
        },
    },
    state::Connection,
    values::feature,
};
use serde_json::json;

use crate::facts::{self, DIRECTORY, command, full, host};

const ZONE: &str = "demo.test";
const PROOF: &str = "_acme-challenge.apps.demo.test";
const BOTH: [&str; 2] = ["192.0.2.1", "192.0.2.2"];
const ALL: [&str; 3] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];

fn at(seconds: u64) -> Timestamp {
    Timestamp(1_800_000_000_000) + Duration::from_secs(seconds)
}

fn names(domain: &str) -> Vec<HostName> {
    vec![host(&format!("*.{domain}")), host(domain)]
}

/// Two nodes, and the records at their provider.
struct Lab {
    state: ClusterState,
    records: ProviderRecords,
    second: u64,
    writes: usize,
}

impl Lab {
    fn new() -> Self {
        let mut lab =
            Self { state: full::small_cluster(), records: ProviderRecords::new(), second: 0, writes: 0 };
        lab.add_connection(ZONE);
        (0..2).for_each(|node| lab.mark(node, Up));
        lab.change(C::Retired(RetiredCertificates::IssuersSet(vec![facts::issuer()])));
        lab
    }

    fn add_connection(&mut self, zone: &str) {
        let mut batch = Batch::default();
        full::put(
            &mut batch,
            &self.state,
            &Key::DnsProvider(host(zone)),
            &json!({ "provider": "webhook", "ttl": 60 }),
        );
        self.apply(Body::Batch(Box::new(batch)));
    }

    fn change(&mut self, change: C) {
        self.apply(Body::Certificates(Box::new(change)));
    }

    /// Starts the order of a wildcard certificate, with one proof.
    fn order(&mut self, domain: &str) {
        let generation =
            self.state.issuance().renewal_of(&names(domain)).map_or(1, |renewal| renewal.generation);
        self.change(C::Retired(RetiredCertificates::OrderPlanned {
            names: names(domain),
            generation,
            directory: DIRECTORY.to_owned(),
            replaces: false,
        }));
        for mut step in facts::order_steps().into_iter().take(3) {
            if let OrderStep::TxtPublished(challenges) = &mut step {
                challenges.truncate(1);
                challenges[0].name = host(domain);
            }
            self.step(domain, step);
        }
    }

    fn fail(&mut self, domain: &str) {
        let problem = OrderProblem {
            kind: ProblemKind::Unproved,
            detail: "no TXT record".to_owned(),
            at: at(self.second),
        };
        self.step(
            domain,
            OrderStep::Failed { again_at: problem.at, problem, hold_until: None, give_up: true, park: false },
        );
    }

    fn step(&mut self, domain: &str, step: OrderStep) {
        let renewal = self.state.issuance().renewal_of(&names(domain)).expect("a renewal");
        let attempt = renewal.order.as_ref().expect("an order").attempt;
        self.change(C::OrderMoved { id: renewal.id, generation: renewal.generation, attempt, step });
        self.pass(1);
    }

    fn uses_dns(&self, domain: &str) -> bool {
        matches!(
            Delegations::new(&self.state, &ParentAnswers::new()).dns_validation(&names(domain)),
            Validation::Possible(_)
        )
    }

    fn connected() -> Self {
        let mut lab = Self::new();
        lab.start(&[]).expect("no other records");
        lab
    }

    fn with_three_nodes() -> Self {
        let mut lab = Self::connected();
        lab.apply(Body::TokenCreated(Box::new(facts::token(3, at(600)))));
        let spec = NodeSpec { feature_level: feature::NEWEST, ..facts::spec("n3", 3) };
        lab.apply(facts::admitted(3, spec));
        lab.mark(2, Up);
        assert_eq!(lab.pass(0), ALL);
        lab
    }

    fn apply(&mut self, body: Body) {
        let outcome = self.state.apply(self.state.revision().index + 1, &command(at(self.second).0, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    fn mark(&mut self, position: usize, verdict: NodeHealth) {
        let node: NodeId = *self.state.nodes().keys().nth(position).expect("a node");
        self.apply(Body::NodeVerdict { node, verdict });
    }

    fn connection(&self) -> Connection<'_> {
        self.state.dns_provider(&host(ZONE)).expect("a connection")
    }

    fn commit(&mut self, is_start: bool, progress: ProviderProgress) {
        if progress != *self.connection().progress {
            self.apply(Body::DnsProvider(Box::new(ProviderChange { zone: host(ZONE), is_start, progress })));
        }
    }

    fn start(&mut self, replace: &[&str]) -> Result<(), String> {
        let replace = replace.iter().map(|name| host(name)).collect();
        let started =
            self.connection().start(&self.records, &replace, format!("own{}", self.writes), at(self.second));
        self.commit(true, started.map_err(|foreign| foreign[0].to_string())?);
        self.pass(0);
        Ok(())
    }

    /// Does the leader's work after this time. Returns the addresses of the zone.
    fn pass(&mut self, seconds: u64) -> Vec<String> {
        self.second += seconds;
        self.commit(false, self.connection().intend(&BTreeSet::new(), at(self.second)));
        let changes = self.connection().compare(&self.records).changes;
        if let Some((update, next)) = self.connection().update(&self.records, changes, at(self.second)) {
            self.commit(false, next);
            self.records.extend(
                update
                    .changes
                    .into_iter()
                    .chain([update.marker])
                    .map(|one| ((one.name, one.kind), one.after)),
            );
            self.writes += 1;
        }
        self.commit(
            false,
            self.connection().confirm(&self.records, &BTreeMap::new()).expect("the wanted records"),
        );
        self.set(ZONE, A).values.iter().cloned().collect()
    }

    fn set(&mut self, name: &str, kind: RecordKind) -> &mut ProviderSet {
        self.records.entry((host(name), kind)).or_default()
    }
}

#[test]
fn records_of_others_prevent_the_start_unless_they_are_replaced() {
    for (name, kind, value, is_indirect) in [
        (ZONE, A, "198.51.100.7", false),
        (ZONE, A, BOTH[0], true),
        ("*.demo.test", Cname, "cdn.test", false),
        ("_pangolin.demo.test", Txt, "other:1:1", false),
    ] {
        let mut lab = Lab::new();
        let set = ProviderSet { ttl: 300, values: [value.to_owned()].into(), is_indirect };
        *lab.set(name, kind) = set.clone();
        assert!(lab.start(&[]).expect_err(value).starts_with(&format!("{name} {kind} {value}")));
        assert!(lab.connection().is_paused());
        lab.start(&[name]).expect("replaced");
        assert_eq!(lab.pass(1), BOTH);
        assert!(
            lab.set(name, kind).values != set.values && !lab.set(name, kind).is_indirect && lab.writes == 1
        );
    }
}

#[test]
fn a_node_leaves_after_ten_seconds_and_returns_after_a_minute_or_when_it_is_needed() {
    let mut lab = Lab::with_three_nodes();
    let [first, second, third] = ALL;
    for (mark, seconds, expected) in [
        (Some((2, Down)), 9, &ALL[..]),
        (None, 1, &BOTH),
        (Some((2, Up)), 59, &BOTH),
        (None, 1, &ALL),
        (Some((2, Down)), 10, &BOTH),
        (Some((2, Up)), 100, &BOTH),
        (Some((0, Down)), 0, &ALL),
        (None, 10, &[second, third]),
        (Some((1, Down)), 10, &[third]),
        (Some((0, Up)), 0, &[first, third]),
        (Some((0, Down)), 10, &[third]),
        (Some((2, Down)), 600, &ALL),
    ] {
        mark.into_iter().for_each(|(node, verdict)| lab.mark(node, verdict));
        assert_eq!(lab.pass(seconds), expected, "at second {}", lab.second);
    }
}

#[test]
fn restarts_of_three_hosts_in_turn_never_leave_only_the_next_one() {
    let mut lab = Lab::with_three_nodes();
    for position in [0, 1, 2, 0, 1, 2] {
        assert!(lab.pass(0).len() >= 2, "before the stop of {position}");
        lab.mark(position, Down);
        for _ in 0..22 {
            let listed = lab.pass(1);
            assert_eq!(listed.iter().filter(|address| *address != ALL[position]).count(), 2, "{listed:?}");
        }
        lab.mark(position, Up);
    }
}

#[test]
fn a_node_that_fails_every_ninety_seconds_causes_few_writes_in_a_day() {
    let mut lab = Lab::connected();
    while lab.second < 86_400 {
        for (verdict, steps) in [(Down, 1), (Up, 5)] {
            lab.mark(1, verdict);
            (0..steps).for_each(|_| assert_eq!(lab.pass(15)[0], BOTH[0]));
        }
    }
    assert_eq!(lab.writes, 8);
}

#[test]
fn own_values_are_repaired_and_others_stay() {
    let mut lab = Lab::connected();
    lab.mark(1, Down);
    lab.pass(10);
    lab.set(ZONE, A).values = [BOTH[1], "198.51.100.7"].map(str::to_owned).into();
    assert_eq!(lab.pass(30), [BOTH[0], "198.51.100.7"]);
    assert_eq!(lab.connection().progress.foreign, ["demo.test A 198.51.100.7"]);
    lab.set("_pangolin.demo.test", Txt).values = ["other:1:1".to_owned()].into();
    assert!(lab.connection().compare(&lab.records).is_claimed);
}

#[test]
fn a_proxy_ends_the_failover_and_a_late_write_with_the_earlier_claim_does_not() {
    let mut lab = Lab::connected();
    let marker = lab.set("_pangolin.demo.test", Txt).clone();
    lab.start(&[]).expect("connected again");
    *lab.set("_pangolin.demo.test", Txt) = marker;
    assert!(!lab.connection().compare(&lab.records).is_claimed);
    lab.set(ZONE, A).is_indirect = true;
    lab.mark(1, Down);
    assert_eq!(lab.pass(10), BOTH);
    assert!(!lab.connection().has_failover() && lab.connection().progress.confirmed_nodes.len() == 2);
}

#[test]
fn the_addresses_for_a_proof_end_after_it_unless_they_existed_before() {
    let mut lab = Lab::connected();
    lab.set("apps.demo.test", A).values = [BOTH[0].to_owned()].into();
    let counts = |lab: &mut Lab| {
        [(PROOF, Txt), ("*.apps.demo.test", A), ("apps.demo.test", A)]
            .map(|(name, kind)| lab.set(name, kind).values.len())
    };
    lab.order("apps.demo.test");
    assert_eq!(counts(&mut lab), [1, 2, 1]);
    lab.fail("apps.demo.test");
    assert_eq!(counts(&mut lab), [0, 2, 1]);
    lab.pass(150);
    assert_eq!(counts(&mut lab), [0, 0, 1]);
    lab.pass(150);
    assert_eq!(lab.connection().names().len(), 3);
}

#[test]
fn a_connection_below_the_zone_takes_its_names() {
    let mut lab = Lab::connected();
    lab.order("apps.demo.test");
    lab.add_connection("apps.demo.test");
    (0..3).for_each(|_| drop(lab.pass(150)));
    assert_eq!((lab.set("*.apps.demo.test", A).values.len(), lab.connection().names().len()), (2, 3));
}

#[test]
fn a_proof_replaces_no_alias_and_hides_no_wildcard_and_pauses_after_three_failures() {
    for (other, domain) in [(PROOF, "apps.demo.test"), ("*.apps.demo.test", "x.apps.demo.test")] {
        let mut lab = Lab::connected();
        let proof = format!("_acme-challenge.{domain}");
        lab.set(other, Cname).values = ["cdn.test".to_owned()].into();
        for _ in 0..3 {
            assert!(lab.uses_dns(domain));
            lab.order(domain);
            assert!(lab.connection().proof_error(&host(&proof)).expect(other).contains(other));
            assert!(
                lab.set(&proof, Txt).values.is_empty() && lab.set("x.apps.demo.test", A).values.is_empty()
            );
            lab.fail(domain);
        }
        assert!(!lab.uses_dns(domain) && lab.uses_dns(ZONE) && lab.connection().has_failover());
        lab.pass(86_400);
        assert!(lab.uses_dns(domain));
    }
}

#[test]
fn many_orders_use_a_limited_number_of_names_and_leave_room_for_the_zone() {
    let mut lab = Lab::connected();
    (0..20).for_each(|n| lab.order(&format!("d{n}.demo.test")));
    lab.order(ZONE);
    assert_eq!(
        (lab.connection().names().len(), lab.set("_acme-challenge.demo.test", Txt).values.len()),
        (40, 1)
    );
}

/// Returns the seconds of all reads within some time, while the wanted values don't change.
fn reads(end: u64, mut result: impl FnMut(&mut Schedule, Timestamp)) -> Vec<u64> {
    let mut schedule = Schedule::new(at(0), Duration::ZERO);
    (0..end)
        .filter(|second| {
            schedule.is_due(at(*second), true).then(|| result(&mut schedule, at(*second))).is_some()
        })
        .collect()
}

#[test]
fn reads_follow_a_new_term_failures_and_requested_pauses() {
    assert_eq!(reads(800, |schedule, now| schedule.succeed(now, false)), [0, 5, 35, 120, 420, 720]);
    assert_eq!(
        reads(1200, |schedule, now| schedule.fail(now, Duration::ZERO)),
        [0, 2, 6, 14, 30, 62, 126, 254, 510, 810, 1110]
    );
    assert_eq!(reads(1200, |schedule, now| schedule.fail(now, Duration::from_secs(500))), [0, 500, 1000]);
    let with_second_writer = reads(1100, |schedule, now| {
        schedule.succeed(now, true);
        schedule.notice_change(now);
    });
    assert_eq!(with_second_writer, [0, 1, 2, 5, 35, 120, 420, 720, 1020]);
}

#[test]
fn a_failover_ends_the_pause_after_failures_but_not_a_requested_one() {
    let mut schedule = Schedule::new(at(0), Duration::ZERO);
    (0..10).for_each(|_| schedule.fail(at(0), Duration::from_secs(20)));
    assert!(!schedule.is_due(at(299), false));
    schedule.hurry();
    assert_eq!([19, 20].map(|second| schedule.is_due(at(second), false)), [false, true]);
}

#[test]
fn a_failure_needs_an_operator_after_five_minutes() {
    let error = ProviderError::Failed("no response".to_owned());
    let first = ProviderFailure::of(&error, None, at(0));
    let kinds = [299, 300].map(|second| ProviderFailure::of(&error, Some(&first), at(second)).kind);
    assert_eq!(kinds, [FailureKind::Short, FailureKind::Lasting]);
}
