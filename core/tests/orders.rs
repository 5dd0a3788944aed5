//! Certificate orders at public issuers: next steps of the leader, delayed commands, and DNS records.

use std::time::Duration;

use pangolin_core::{
    Body, CertificateId, ClusterState, Fence, HostName, NodeId, Outcome, Refusal, Revision, Timestamp,
    decide::certificates::{
        CertificateStatus, Step, Task, again_at, certificate_status, certificates_due, may_give_up,
        next_wake, order_cause, order_planned, tasks, untrusted,
    },
    explain::why::{About, why},
    model::{
        CertificateIssued,
        certificates::{
            CertificatesChange as C, Issuer, OrderProblem, OrderStep, ProblemKind, Rate, Rates, RenewalState,
            Window,
        },
        legacy::{CatalogChange, RetiredBody, RetiredCertificates},
        record::{RecordData, RecordKind, RecordSet},
    },
    plan,
    values::feature,
};

use crate::facts::{
    self, DIRECTORY, beginning, certificate, command, failed_step, host, issuer, order_steps, sealed, slug,
};

/// Time of the sample orders.
const NOW: Timestamp = Timestamp(1_800_000_100_000);
const DAY: Duration = Duration::from_secs(86_400);
const OTHER: &str = "https://other.test/directory";

struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    /// Creates a cluster with the zone `demo.test`, these issuers, and an account at the first one.
    fn new(issuers: Vec<Issuer>) -> Self {
        let mut cluster = Self { state: ClusterState::default(), index: 0 };
        for command in beginning() {
            cluster.index += 1;
            cluster.state.apply(cluster.index, &command);
        }
        cluster.change(C::Retired(RetiredCertificates::IssuersSet(issuers)));
        cluster.register_account(DIRECTORY);
        cluster
    }

    fn register_account(&mut self, directory: &str) {
        self.change(C::AccountKeyMade { directory: directory.to_owned(), key: sealed() });
        let url = format!("{directory}/account");
        let directory = directory.to_owned();
        self.change(C::AccountRegistered { directory, url, caa: vec!["ca.test".to_owned()] });
    }

    fn apply(&mut self, body: Body) -> Outcome {
        self.apply_at(NOW, body)
    }

    fn apply_at(&mut self, at: Timestamp, body: Body) -> Outcome {
        self.index += 1;
        self.state.apply(self.index, &command(at.0, body))
    }

    fn change(&mut self, change: C) -> Outcome {
        self.change_at(NOW, change)
    }

    fn change_at(&mut self, at: Timestamp, change: C) -> Outcome {
        self.apply_at(at, Body::Certificates(Box::new(change)))
    }

    fn renewal(&self) -> &RenewalState {
        self.state.issuance().renewals.values().next().expect("a renewal state")
    }

    /// Starts an order that is being issued, and that expires at the given time.
    fn start_finalizing(&mut self, expires: Timestamp) -> (CertificateId, u64, Revision) {
        let order = self.plan();
        for step in order_steps().into_iter().take(5) {
            let step = match step {
                OrderStep::Ordered { url, replaces, .. } => {
                    OrderStep::Ordered { url, expires: Some(expires), replaces }
                }
                step => step,
            };
            self.advance(order, step);
        }
        order
    }

    fn step(&self) -> Option<Step> {
        self.step_at(NOW)
    }

    fn step_at(&self, now: Timestamp) -> Option<Step> {
        let mut all = tasks(&self.state, None, now);
        assert!(all.len() <= 1, "{all:?}");
        all.pop().map(|task| task.step)
    }

    /// Plans the next order. Returns the certificate, its generation and the attempt.
    fn plan(&mut self) -> (CertificateId, u64, Revision) {
        let task = tasks(&self.state, None, NOW).pop().expect("something to do");
        self.plan_task(&task);
        let renewal = self.state.issuance().renewals.values().next().expect("a renewal state");
        (renewal.id, renewal.generation, renewal.order.as_ref().expect("an order").attempt)
    }

    fn plan_task(&mut self, task: &Task) -> Outcome {
        let Step::Plan { directory, replaces } = &task.step else { panic!("{task:?}") };
        self.change(order_planned(&self.state, task, directory, *replaces))
    }

    fn advance(&mut self, order: (CertificateId, u64, Revision), step: OrderStep) -> Outcome {
        let (id, generation, attempt) = order;
        self.change(C::OrderMoved { id, generation, attempt, step })
    }

    /// Runs all steps of an order.
    fn issue(&mut self) -> CertificateId {
        let order = self.plan();
        for step in order_steps() {
            let done = self.advance(order, step);
            assert!(matches!(done, Outcome::Done(_)), "{done:?}");
        }
        order.0
    }

    fn status(&self) -> (CertificateStatus, String) {
        let status = certificate_status(&self.state, &names(), NOW);
        (status.kind, status.reason)
    }

    /// Returns the TTL and values of a DNS record set.
    fn dns_records(&self, name: &str, kind: RecordKind) -> Option<(u32, Vec<RecordData>)> {
        let plan = plan(&self.state, NodeId(1));
        let sets = plan.dns.zones.iter().find_map(|zone| zone.sets.get(&host(name)))?;
        sets.get(&kind).map(|set| (set.ttl, set.data.clone()))
    }
}

fn names() -> Vec<HostName> {
    vec![host("*.demo.test"), host("demo.test")]
}

fn failure(kind: ProblemKind, again: Duration, park: bool) -> OrderStep {
    let problem = OrderProblem { kind, detail: "test error".to_owned(), at: NOW };
    OrderStep::Failed { problem, again_at: NOW + again, hold_until: None, give_up: true, park }
}

#[test]
fn an_order_has_no_further_step_after_it_is_issued() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let order = cluster.plan();
    let expected = [Step::MakeKey, Step::Place, Step::Publish, Step::Trigger, Step::Validate, Step::Finalize];
    for (expected, step) in expected.into_iter().zip(order_steps()) {
        assert_eq!(cluster.step(), Some(expected));
        assert_eq!(cluster.status().0, CertificateStatus::Pending);
        cluster.advance(order, step);
    }
    assert_eq!(cluster.step(), None);
    let issued = &cluster.state.certificates()[&order.0];
    assert_eq!((issued.generation, issued.names.clone()), (1, names()));
    assert_eq!(cluster.status().0, CertificateStatus::Valid);
    // The certificate is valid for 90 days. The renewal is due when a third of this time is left, or up to 3 days earlier.
    let wake = next_wake(&cluster.state, None, NOW).expect("a renewal");
    let days = wake.since(issued.not_before).as_secs_f64() / 86_400.0;
    assert!((56.9..=60.1).contains(&days), "after {days} days");
    assert!(matches!(cluster.step_at(wake), Some(Step::Plan { .. })));
}

#[test]
fn orders_need_an_issuer_and_an_account() {
    let mut cluster = TestCluster::new(vec![]);
    assert_eq!(cluster.step(), None);
    cluster.change(C::Retired(RetiredCertificates::IssuersSet(vec![Issuer {
        directory: OTHER.to_owned(),
        ..issuer()
    }])));
    cluster.plan();
    assert_eq!(cluster.step(), Some(Step::Register { directory: OTHER.to_owned() }));
    cluster.register_account(OTHER);
    assert_eq!(cluster.step(), Some(Step::MakeKey));
}

#[test]
fn visitors_get_an_internal_certificate_until_a_public_one_is_issued() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    facts::upgrade(&mut cluster.state, feature::SECOND);
    cluster.index = cluster.state.revision().index;
    assert_eq!(certificates_due(&cluster.state, NOW), [names()]);
    let Body::CertificateIssued(internal) = certificate(names()) else { panic!("a certificate") };
    let internal = CertificateIssued { not_before: NOW, not_after: NOW + DAY * 90, ..*internal };
    let internal = Body::CertificateIssued(Box::new(internal));

    let planned = cluster.plan();
    assert!(matches!(cluster.apply(internal.clone()), Outcome::Done(_)));
    assert!(certificates_due(&cluster.state, NOW).is_empty());
    let [warning] = &untrusted(&cluster.state, NOW)[..] else { panic!("one certificate is missing") };
    assert!(
        warning.starts_with("demo.test has no public certificate yet: visitors get an internal"),
        "{warning}"
    );

    let order = (planned.0, cluster.renewal().generation, planned.2);
    for step in order_steps() {
        assert!(matches!(cluster.advance(order, step), Outcome::Done(_)));
    }
    assert!(untrusted(&cluster.state, NOW).is_empty() && certificates_due(&cluster.state, NOW).is_empty());
    assert!(
        matches!(cluster.apply(internal), Outcome::Refused(Refusal::Exists(_))),
        "there is a public certificate already"
    );
}

#[test]
fn late_and_unexpected_steps_change_nothing() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let (id, generation, attempt) = cluster.plan();
    let [key, placed, ..] = &order_steps()[..] else { panic!("steps") };
    let refused = |done: Outcome| match done {
        Outcome::Refused(refusal) => refusal,
        Outcome::Done(_) => panic!("done"),
    };
    let other = Revision { index: attempt.index - 1, ..attempt };
    let late = refused(cluster.advance((id, generation, other), key.clone()));
    assert!(matches!(late, Refusal::StaleRevision { current, .. } if current == attempt), "{late:?}");
    refused(cluster.advance((id, generation + 1, attempt), key.clone()));
    let early = refused(cluster.advance((id, generation, attempt), placed.clone()));
    assert!(early.to_string().contains("planned"), "{early}");
    cluster.advance((id, generation, attempt), key.clone());
    refused(cluster.advance((id, generation, attempt), key.clone()));
    // Two leaders can plan the same order.
    let again = C::Retired(RetiredCertificates::OrderPlanned {
        names: names(),
        generation,
        directory: DIRECTORY.to_owned(),
        replaces: false,
    });
    refused(cluster.change(again));
    // A command of a previous leader.
    let step = C::OrderMoved { id, generation, attempt, step: placed.clone() };
    let mut command = command(NOW.0, Body::Certificates(Box::new(step)));
    command.fence = Fence::Term(0);
    let stale = refused(cluster.state.apply(cluster.index + 1, &command));
    assert!(matches!(stale, Refusal::StaleTerm { .. }), "{stale:?}");
}

#[test]
fn a_failed_order_skips_its_generation_only_if_it_was_finalised() {
    // (successful steps before the failure, next generation, dropped orders)
    for (done, generation, surplus) in [(1, 1, 0), (2, 1, 1), (4, 1, 1), (5, 2, 1)] {
        let mut cluster = TestCluster::new(vec![issuer()]);
        let order = cluster.plan();
        for step in order_steps().into_iter().take(done) {
            cluster.advance(order, step);
        }
        cluster.advance(order, failure(ProblemKind::Unproved, Duration::from_secs(60), false));
        let renewal = &cluster.state.issuance().renewals[&order.0];
        assert_eq!((renewal.generation, renewal.surplus), (generation, surplus), "after {done} steps");
        assert_eq!(cluster.step(), None, "the next attempt is later");
        assert_eq!(next_wake(&cluster.state, None, NOW), Some(NOW + Duration::from_secs(60)));
        let (kind, reason) = cluster.status();
        assert!(kind == CertificateStatus::Waiting && reason.contains("test error"), "{reason}");
        assert!(matches!(cluster.step_at(NOW + Duration::from_secs(60)), Some(Step::Plan { .. })));
    }
}

#[test]
fn parked_certificates_wait_for_an_operator() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let order = cluster.plan();
    cluster.advance(order, failure(ProblemKind::Refused, DAY, true));
    assert_eq!((cluster.step_at(NOW + 30 * DAY), cluster.status().0), (None, CertificateStatus::Parked));
    let mut renewed = TestCluster { state: cluster.state.clone(), index: cluster.index };
    renewed.change(C::RenewalWanted(order.0));
    assert!(matches!(renewed.step(), Some(Step::Plan { .. })));
    cluster.change(C::Retired(RetiredCertificates::IssuersSet(vec![issuer()])));
    assert!(matches!(cluster.step(), Some(Step::Plan { .. })));
}

#[test]
fn another_issuer_is_used_during_a_pause_or_after_failures() {
    let other = Issuer { name: slug("other"), directory: OTHER.to_owned(), ..issuer() };
    let chosen = |cluster: &TestCluster, now| match cluster.step_at(now) {
        Some(Step::Plan { directory, .. }) => Some(directory),
        _ => None,
    };
    // After failures, the same issuer is used again, and then the other one.
    let mut cluster = TestCluster::new(vec![issuer(), other.clone()]);
    for directory in [DIRECTORY, DIRECTORY, OTHER, OTHER, DIRECTORY] {
        assert_eq!(chosen(&cluster, NOW).as_deref(), Some(directory));
        let order = cluster.plan();
        cluster.advance(order, failure(ProblemKind::Unproved, Duration::ZERO, false));
    }
    // The issuer requests a pause.
    let mut cluster = TestCluster::new(vec![issuer(), other]);
    let order = cluster.plan();
    cluster.advance(order, failed_step());
    assert_eq!(chosen(&cluster, NOW).as_deref(), Some(OTHER));
    let mut cluster = TestCluster::new(vec![issuer()]);
    let order = cluster.plan();
    cluster.advance(order, failed_step());
    assert_eq!(chosen(&cluster, NOW), None);
    assert!(cluster.status().1.contains("used until"), "{}", cluster.status().1);
    assert_eq!(chosen(&cluster, Timestamp(1_900_000_000_001)).as_deref(), Some(DIRECTORY));
}

#[test]
fn an_order_moves_to_another_issuer_unless_it_might_be_issued() {
    let other = Issuer { name: slug("other"), directory: OTHER.to_owned(), ..issuer() };
    let at_other = Step::Plan { directory: OTHER.to_owned(), replaces: false };
    // A failure after which the order continues: the issuer does not respond, or requests a pause.
    let unavailable = |again: Duration, hold_until: Option<Timestamp>| {
        let problem =
            OrderProblem { kind: ProblemKind::Unreachable, detail: "no response".to_owned(), at: NOW };
        OrderStep::Failed { problem, again_at: NOW + again, hold_until, give_up: false, park: false }
    };
    // (successful steps, failures, whether the order moves to another issuer, dropped orders)
    let cases = [
        (0, 1, false, 0),
        (0, 2, true, 0),
        (1, 2, true, 0),
        (2, 2, true, 1),
        (4, 2, true, 1),
        (5, 2, false, 0),
    ];
    for (steps, failures, moves, surplus) in cases {
        let mut cluster = TestCluster::new(vec![issuer(), other.clone()]);
        let order = cluster.plan();
        for step in order_steps().into_iter().take(steps) {
            cluster.advance(order, step);
        }
        for _ in 0..failures {
            cluster.advance(order, unavailable(DAY, None));
        }
        let at = (steps, failures);
        assert_eq!(cluster.step(), moves.then(|| at_other.clone()), "{at:?}");
        if !moves {
            assert_eq!(
                next_wake(&cluster.state, None, NOW),
                Some(NOW + DAY),
                "{at:?}: the next attempt is later"
            );
            continue;
        }
        let (_, generation, attempt) = cluster.plan();
        assert_eq!((generation, attempt > order.2), (1, true), "{at:?}: the same generation");
        assert_eq!(cluster.state.issuance().renewals[&order.0].surplus, surplus, "{at:?}");
        let late = cluster.advance(order, unavailable(DAY, None));
        assert!(matches!(late, Outcome::Refused(Refusal::StaleRevision { .. })), "{late:?}");
        assert_eq!(
            cluster.step(),
            Some(Step::Register { directory: OTHER.to_owned() }),
            "{at:?}: the new order starts immediately"
        );
    }
    // An issuer that requests a pause is skipped after its first refusal.
    let mut cluster = TestCluster::new(vec![issuer(), other.clone()]);
    let order = cluster.plan();
    cluster.advance(order, unavailable(DAY, Some(NOW + DAY)));
    assert_eq!(cluster.step(), Some(at_other));
    let cause = order_cause(&cluster.state, &names(), OTHER, NodeId(1));
    assert!(cause.reason.ends_with("; other is used instead of ca: no response"), "{}", cause.reason);
    let first = order_cause(&cluster.state, &names(), DIRECTORY, NodeId(1));
    assert!(!first.reason.contains("stands in"), "{}", first.reason);
    // If the certificate is valid for a long time, the order waits for its issuer.
    let mut cluster = TestCluster::new(vec![issuer()]);
    let id = cluster.issue();
    cluster.change(C::RenewalWanted(id));
    let order = cluster.plan();
    cluster.change(C::Retired(RetiredCertificates::IssuersSet(vec![issuer(), other])));
    cluster.advance(order, unavailable(DAY, Some(NOW + DAY)));
    assert_eq!(cluster.step(), None);
}

/// Returns the failure of an issuer that does not respond.
fn no_response(again: Timestamp, give_up: bool) -> OrderStep {
    let problem = OrderProblem { kind: ProblemKind::Unreachable, detail: "no response".to_owned(), at: NOW };
    OrderStep::Failed { problem, again_at: again, hold_until: None, give_up, park: false }
}

#[test]
fn an_order_that_is_being_issued_is_dropped_only_if_it_cannot_succeed() {
    let other = || Issuer { name: slug("other"), directory: OTHER.to_owned(), ..issuer() };
    let later = NOW + DAY;
    let before = Timestamp(NOW.0 - 1);
    // (issuers, expiry of the order, previous failures, new issuers, whether the order is dropped after another
    // failure)
    let cases = [
        (vec![issuer()], later, 40, vec![issuer()], false),
        (vec![issuer()], before, 0, vec![issuer()], true),
        (vec![issuer(), other()], later, 0, vec![issuer(), other()], false),
        (vec![issuer(), other()], later, 1, vec![issuer(), other()], true),
        (vec![issuer(), other()], later, 4, vec![issuer(), other()], false),
        (vec![issuer(), other()], later, 0, vec![other()], true),
    ];
    for (number, (issuers, expires, failures, then, ends)) in cases.into_iter().enumerate() {
        let mut cluster = TestCluster::new(issuers);
        let order = cluster.start_finalizing(expires);
        for _ in 0..failures {
            cluster.advance(order, no_response(NOW, false));
        }
        cluster.change(C::Retired(RetiredCertificates::IssuersSet(then)));
        let renewal = cluster.renewal().clone();
        assert_eq!(may_give_up(&cluster.state, &renewal, NOW), ends, "case {number}");
        let again = again_at(&cluster.state, &renewal, NOW);
        assert!(again <= NOW + Duration::from_secs(3600), "case {number}: at {again}");
        cluster.advance(order, no_response(NOW, ends));
        // This generation is never finalised twice.
        let renewal = cluster.renewal();
        assert_eq!(
            (renewal.generation, renewal.order.is_none()),
            (1 + u64::from(ends), ends),
            "case {number}"
        );
        assert_eq!(matches!(cluster.step(), Some(Step::Plan { .. })), ends, "case {number}");
    }
    // If the certificate is valid for a long time, the order waits for its issuer. An order that is not being issued is
    // never dropped this way.
    let mut cluster = TestCluster::new(vec![issuer(), other()]);
    let id = cluster.issue();
    cluster.change(C::RenewalWanted(id));
    let order = cluster.start_finalizing(later);
    for _ in 0..5 {
        cluster.advance(order, no_response(NOW, false));
        assert!(!may_give_up(&cluster.state, cluster.renewal(), NOW));
    }
    let mut cluster = TestCluster::new(vec![issuer()]);
    cluster.plan();
    assert!(!may_give_up(&cluster.state, cluster.renewal(), NOW));
}

#[test]
fn each_issuer_has_its_own_retry_delays() {
    let other = Issuer { name: slug("other"), directory: OTHER.to_owned(), ..issuer() };
    let minutes = |cluster: &TestCluster, failures| {
        let renewal = RenewalState { failures, ..cluster.renewal().clone() };
        again_at(&cluster.state, &renewal, NOW).since(NOW).as_secs_f64() / 60.0
    };
    // (previous failures, minutes until the next attempt, ± 20 %)
    let alone = [(0, 1.0), (1, 10.0), (2, 100.0), (3, 1440.0), (40, 1440.0)];
    let alternating =
        [(0, 1.0), (1, 0.0), (2, 1.0), (3, 10.0), (4, 100.0), (5, 0.0), (6, 100.0), (7, 1440.0)];
    for (issuers, cases) in [(vec![issuer()], &alone[..]), (vec![issuer(), other], &alternating[..])] {
        let mut cluster = TestCluster::new(issuers);
        cluster.plan();
        for (failures, expected) in cases {
            let delay = minutes(&cluster, *failures);
            assert!((expected * 0.79..=expected * 1.21).contains(&delay), "after {failures}: {delay}");
        }
    }
}

#[test]
fn changed_issuers_are_used_immediately() {
    let other = Issuer { name: slug("other"), directory: OTHER.to_owned(), ..issuer() };
    // Number of successful steps. The order moves to the new issuer unless it might be issued, and the next attempt is
    // immediate in both cases.
    for steps in [0, 2, 5] {
        let mut cluster = TestCluster::new(vec![issuer()]);
        let order = cluster.plan();
        for step in order_steps().into_iter().take(steps) {
            cluster.advance(order, step);
        }
        for _ in 0..4 {
            cluster.advance(order, no_response(NOW + DAY, false));
        }
        assert_eq!(cluster.step(), None, "{steps}: the next attempt is later");
        let later = NOW + Duration::from_secs(1);
        cluster.change_at(later, C::Retired(RetiredCertificates::IssuersSet(vec![other.clone()])));
        assert_eq!(cluster.step_at(later), Some(Step::StartAfresh), "{steps}");
        cluster.change_at(later, C::RenewalWanted(order.0));
        assert_eq!(cluster.renewal().failures, 0);
        let next = match steps {
            5 => Step::Finalize,
            _ => Step::Plan { directory: OTHER.to_owned(), replaces: false },
        };
        assert_eq!(cluster.step_at(later), Some(next), "{steps}");
        assert_eq!(may_give_up(&cluster.state, cluster.renewal(), later), steps == 5);
        // Failures after the change cause a delay again.
        cluster.change_at(
            later + DAY,
            C::OrderMoved {
                id: order.0,
                generation: order.1,
                attempt: order.2,
                step: no_response(NOW + 2 * DAY, false),
            },
        );
        assert_ne!(cluster.step_at(later + DAY), Some(Step::StartAfresh), "{steps}");
    }
    // Certificates without a pending task do not change.
    let mut cluster = TestCluster::new(vec![issuer()]);
    cluster.issue();
    cluster.change_at(NOW + DAY, C::Retired(RetiredCertificates::IssuersSet(vec![other])));
    assert_eq!(cluster.step_at(NOW + DAY), None);
}

#[test]
fn orders_stay_within_the_rate_limits_of_an_issuer() {
    let rates = Rates { orders: Some(Rate { burst: 2, every_ms: 60_000 }), ..Rates::default() };
    let mut cluster = TestCluster::new(vec![Issuer { rates, ..issuer() }]);
    for _ in 0..2 {
        let order = cluster.plan();
        cluster.advance(order, failure(ProblemKind::Unproved, Duration::ZERO, false));
    }
    assert_eq!(cluster.step(), None);
    assert!(cluster.status().1.contains("because of its rate limits"), "{}", cluster.status().1);
    assert_eq!(next_wake(&cluster.state, None, NOW), Some(NOW + Duration::from_secs(60)));
}

#[test]
fn new_certificates_count_for_their_registered_domain_and_renewals_do_not() {
    let once = Some(Rate { burst: 1, every_ms: 60_000 });
    let rates = Rates { orders: Some(Rate { burst: 3, every_ms: 60_000 }), zone: once, ..Rates::default() };
    let mut cluster = TestCluster::new(vec![Issuer { rates, ..issuer() }]);
    facts::upgrade(&mut cluster.state, feature::SECOND);
    cluster.index = cluster.state.revision().index;
    for name in ["a.example.co.uk", "b.example.co.uk", "c.other.co.uk"] {
        let change = CatalogChange::DomainCreated { id: None, org: slug("acme"), name: host(name) };
        cluster.apply(Body::Retired(RetiredBody::Catalog(Box::new(change))));
    }
    let planned = |cluster: &TestCluster| -> Vec<Task> {
        let tasks = tasks(&cluster.state, None, NOW).into_iter();
        tasks.filter(|task| matches!(task.step, Step::Plan { .. })).collect()
    };
    let names = |tasks: &[Task]| -> Vec<String> {
        tasks.iter().filter_map(|task| task.names.last()).map(ToString::to_string).collect()
    };
    let first = planned(&cluster);
    assert_eq!(names(&first), ["a.example.co.uk", "b.example.co.uk", "c.other.co.uk", "demo.test"]);
    cluster.plan_task(&first[0]);
    assert_eq!(names(&planned(&cluster)), ["c.other.co.uk", "demo.test"], "b is in the domain of a");
    assert_eq!(next_wake(&cluster.state, None, NOW), Some(NOW + Duration::from_secs(60)));

    let renewal = cluster.renewal();
    let order = (renewal.id, 1, renewal.order.as_ref().expect("an order").attempt);
    for step in order_steps() {
        let step = match step {
            OrderStep::TxtPublished(_) => OrderStep::TxtPublished(Vec::new()),
            step => step,
        };
        assert!(matches!(cluster.advance(order, step), Outcome::Done(_)));
    }
    cluster.plan_task(&first[2]);
    cluster.plan_task(&first[3]);
    cluster.change(C::RenewalWanted(order.0));
    let renewal = planned(&cluster);
    assert_eq!(names(&renewal), ["a.example.co.uk"], "the limits for new certificates are used up");
    let before = cluster.state.issuance().spent.clone();
    cluster.plan_task(&renewal[0]);
    assert_eq!(cluster.state.issuance().spent, before);
}

#[test]
fn the_registered_domain_follows_the_public_suffix_list() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    facts::upgrade(&mut cluster.state, feature::SECOND);
    let cases = [
        ("*.shop.example.com", "example.com"),
        ("example.com", "example.com"),
        ("a.b.example.co.uk", "example.co.uk"),
        // A public suffix: its subdomains belong to different customers.
        ("www.acme.github.io", "acme.github.io"),
        ("github.io", "github.io"),
        // Not in the list.
        ("control.demo.test", "demo.test"),
        ("www.xn--85x722f.xn--55qx5d.cn", "xn--85x722f.xn--55qx5d.cn"),
    ];
    for (name, domain) in cases {
        let task = Task { names: vec![host(name)], id: None, generation: 1, step: Step::MakeKey };
        let C::OrderPlannedIn { domains, .. } = order_planned(&cluster.state, &task, DIRECTORY, false) else {
            panic!("not counted by domain")
        };
        assert_eq!(domains, [host(domain)], "{name}");
    }
}

#[test]
fn renewals_follow_the_issuers_window_and_requests_of_operators() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let id = cluster.issue();
    let window = |from: Timestamp| Window { start: from, end: from + DAY, selected: from, explanation: None };
    cluster.change(C::WindowLearned { id, generation: 1, window: Some(window(NOW + 5 * DAY)) });
    assert_eq!(next_wake(&cluster.state, None, NOW), Some(NOW + 5 * DAY));
    cluster.change(C::WindowLearned { id, generation: 1, window: Some(window(Timestamp(0))) });
    assert!(matches!(cluster.step(), Some(Step::Plan { replaces: true, .. })), "a window in the past: now");
    // The window of Let's Encrypt is around the time when a third of the lifetime is left.
    for day in [58, 59, 60, 61] {
        cluster.change(C::WindowLearned { id, generation: 1, window: Some(window(NOW + day * DAY)) });
        assert_eq!(next_wake(&cluster.state, None, NOW), Some(NOW + day * DAY));
    }
    cluster.change(C::WindowLearned { id, generation: 1, window: Some(window(NOW + 80 * DAY)) });
    assert!(
        next_wake(&cluster.state, None, NOW).is_some_and(|at| at < NOW + 68 * DAY),
        "the renewal is due when a quarter of the lifetime is left"
    );
    cluster.change(C::WindowLearned { id, generation: 1, window: None });
    cluster.change(C::RenewalWanted(id));
    assert!(matches!(cluster.step(), Some(Step::Plan { replaces: false, .. })));
    cluster.issue();
    assert_eq!((cluster.step(), cluster.state.certificates()[&id].generation), (None, 2));
    let stale = cluster.change(C::WindowLearned { id, generation: 1, window: None });
    assert!(matches!(stale, Outcome::Refused(Refusal::NotFound(_))));
}

#[test]
fn a_renewal_time_changes_only_if_it_no_longer_fits_the_window() {
    let window = |start, end, selected, explanation: Option<&str>| Window {
        start: Timestamp(start),
        end: Timestamp(end),
        selected: Timestamp(selected),
        explanation: explanation.map(str::to_owned),
    };
    let known = window(1000, 2000, 1500, None);
    // (now, new window, whether the known time stays)
    let cases = [
        (500, window(1000, 2000, 1500, None), true),
        (500, window(1010, 2010, 1800, None), true),
        (500, window(1600, 2600, 1800, None), false),
        (500, window(100, 200, 150, None), false),
        (500, window(1000, 2000, 1500, Some("https://why.test/")), false),
        // A window in the past: the renewal is due in any case.
        (5000, window(3000, 4000, 3500, None), true),
        (5000, window(6000, 7000, 6500, None), false),
    ];
    for (now, new, stays) in cases {
        assert_eq!(known.fits(&new, Timestamp(now)), stays, "{now} {new:?}");
    }
}

#[test]
fn an_internal_certificate_that_was_on_its_way_does_not_replace_an_imported_one() {
    let mut cluster = TestCluster::new(Vec::new());
    if cluster.state.feature_level() < feature::NEWEST {
        facts::upgrade(&mut cluster.state, feature::NEWEST);
    }
    let Body::CertificateIssued(own) = certificate(names()) else { panic!("a certificate") };
    let own = pangolin_core::model::CertificateIssued { not_after: NOW + 90 * DAY, not_before: NOW, ..*own };
    assert!(matches!(cluster.change(C::Imported(own)), Outcome::Done(_)));
    assert!(matches!(cluster.apply(certificate(names())), Outcome::Refused(Refusal::Exists(_))));
    assert!(matches!(cluster.apply_at(NOW + 91 * DAY, certificate(names())), Outcome::Done(_)));
}

#[test]
fn revoked_certificates_are_replaced_but_imported_ones_are_not_renewed() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let id = cluster.issue();
    cluster.change(C::RevocationWanted { id, reason: 1 });
    assert_eq!(cluster.state.issuance().revocations.len(), 1);
    assert!(matches!(cluster.step(), Some(Step::Plan { .. })));
    cluster.change(C::Revoked { id, generation: 1 });
    assert!(cluster.state.issuance().revocations.is_empty());

    let Body::CertificateIssued(own) = certificate(names()) else { panic!("a certificate") };
    let own = pangolin_core::model::CertificateIssued { not_after: NOW + 90 * DAY, not_before: NOW, ..*own };
    let foreign = pangolin_core::model::CertificateIssued { names: vec![host("x.org")], ..own.clone() };
    assert!(matches!(cluster.change(C::Imported(foreign)), Outcome::Refused(Refusal::Invalid(_))));
    cluster.change(C::Imported(own));
    assert_eq!((cluster.step(), cluster.status().0), (None, CertificateStatus::Valid));
    assert!(matches!(cluster.change(C::RenewalWanted(id)), Outcome::Refused(Refusal::Invalid(_))));
    assert!(
        matches!(cluster.step_at(NOW + 84 * DAY), Some(Step::Plan { .. }))
            && cluster.step_at(NOW + 82 * DAY).is_none(),
        "the cluster replaces it in its last week"
    );
}

#[test]
fn a_public_wildcard_replaces_an_imported_certificate_before_it_expires() {
    use pangolin_core::decide::certificates::certificates_unneeded;

    let mut cluster = TestCluster::new(vec![issuer()]);
    let Body::CertificateIssued(own) = certificate(vec![host("*.unused.demo.test"), host("own.demo.test")])
    else {
        panic!("a certificate")
    };
    let end = NOW + DAY;
    cluster.change(C::Imported(CertificateIssued { not_before: NOW, not_after: end, ..*own }));
    let id = cluster.state.certificates().values().find(|c| c.not_after == end).expect("imported").id;
    let is_deleted = |cluster: &TestCluster, now| certificates_unneeded(&cluster.state, now).contains(&id);
    assert!(!is_deleted(&cluster, end), "there is no other certificate");
    cluster.issue();
    assert!(!is_deleted(&cluster, NOW));
    assert!(is_deleted(&cluster, NOW + DAY * 47 / 48));
}

#[test]
fn dns_has_records_for_challenges_and_caa() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let caa = cluster.dns_records("demo.test", RecordKind::Caa).expect("CAA");
    let text = format!("ca.test; accounturi={DIRECTORY}/account; validationmethods=dns-01");
    assert_eq!(caa.1, [RecordData::Caa(0, "issue".to_owned(), text.into_bytes())]);
    let order = cluster.plan();
    let proofs = |cluster: &TestCluster| cluster.dns_records("_acme-challenge.demo.test", RecordKind::Txt);
    for (step, shown) in order_steps().into_iter().zip([false, false, true, true, true, false]) {
        cluster.advance(order, step);
        assert_eq!(proofs(&cluster).is_some(), shown);
        if let Some((ttl, data)) = proofs(&cluster) {
            assert_eq!((ttl, data.len()), (0, 2));
        }
    }
    // CAA records of operators replace the generated ones.
    let own = vec![RecordData::Caa(0, "issue".to_owned(), b"own.test".to_vec())];
    let set = Some(RecordSet { ttl: 60, data: own.clone() });
    let change = CatalogChange::RecordSetSet { name: host("demo.test"), kind: RecordKind::Caa, set };
    cluster.apply(Body::Retired(RetiredBody::Catalog(Box::new(change))));
    assert_eq!(cluster.dns_records("demo.test", RecordKind::Caa), Some((60, own)));
}

#[test]
fn records_that_prevent_validation_are_reported_immediately() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let name = host("_acme-challenge.demo.test");
    for (kind, data) in [
        (RecordKind::Cname, RecordData::Cname(host("id.auth.else.test"))),
        (RecordKind::Ns, RecordData::Ns(host("ns.else.test"))),
    ] {
        let set = Some(RecordSet { ttl: 60, data: vec![data] });
        let change = |set| {
            Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::RecordSetSet {
                name: name.clone(),
                kind,
                set,
            })))
        };
        cluster.apply(change(set));
        let (status, reason) = cluster.status();
        assert_eq!(status, CertificateStatus::Waiting);
        let remedy = format!("`pangolinctl dns record remove _acme-challenge.demo.test {kind}`");
        assert!(reason.contains(&remedy), "{reason}");
        assert_eq!(cluster.step(), None, "no order starts");
        cluster.apply(change(None));
        assert!(matches!(cluster.step(), Some(Step::Plan { .. })));
    }
}

#[test]
fn names_outside_of_the_zone_have_a_second_challenge_name_in_it() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    cluster.issue();
    let change = CatalogChange::DomainCreated { id: None, org: slug("acme"), name: host("example.org") };
    cluster.apply(Body::Retired(RetiredBody::Catalog(Box::new(change))));
    let task = tasks(&cluster.state, None, NOW).pop().expect("a new certificate");
    assert_eq!(task.names, [host("*.example.org"), host("example.org")]);
    let Step::Plan { directory, replaces } = task.step else { panic!("a plan") };
    cluster.change(C::Retired(RetiredCertificates::OrderPlanned {
        names: task.names,
        generation: 1,
        directory,
        replaces,
    }));
    let renewal =
        cluster.state.issuance().renewals.values().find(|renewal| renewal.order.is_some()).expect("an order");
    let order = (renewal.id, 1, renewal.order.as_ref().expect("an order").attempt);
    for step in order_steps().into_iter().take(3) {
        let step = match step {
            OrderStep::TxtPublished(mut challenges) => {
                challenges.iter_mut().for_each(|challenge| challenge.name = host("example.org"));
                OrderStep::TxtPublished(challenges)
            }
            other => other,
        };
        cluster.advance(order, step);
    }
    for name in ["_acme-challenge.example.org", "_acme-challenge.example.org.demo.test"] {
        assert!(cluster.dns_records(name, RecordKind::Txt).is_some(), "{name}");
    }
}

#[test]
fn explanations_contain_the_progress_and_problems_of_orders() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let order = cluster.plan();
    let explanation = |cluster: &TestCluster| {
        why(&cluster.state, &About::Certificate(host("demo.test"))).expect("known").to_string()
    };
    let text = explanation(&cluster);
    assert!(text.contains("an order at ca is planned since"), "{text}");
    cluster.advance(order, failure(ProblemKind::Unproved, DAY, false));
    let text = explanation(&cluster);
    assert!(text.contains("the last attempt failed: test error; the next one is at"), "{text}");
    cluster.apply(Body::LeaderStarted { term: 2, node: NodeId(1) });
    cluster.change(C::RenewalWanted(order.0));
    cluster.issue();
    let text = explanation(&cluster);
    assert!(
        text.contains("of the issuer ca, generation 1") && text.contains("is issued, generation 1"),
        "{text}"
    );
}

#[test]
fn every_phase_of_an_order_is_an_event() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let before = cluster.state.revision();
    cluster.issue();
    let events: Vec<String> =
        cluster.state.decisions().since(before).iter().map(|decision| decision.text()).collect();
    let phases = [
        "-> planned",
        "-> ready to be placed",
        "-> placed",
        "-> waiting for every name server",
        "-> being validated",
        "-> being issued",
        "is issued, generation 1",
    ];
    assert_eq!(events.len(), phases.len(), "{events:?}");
    for (event, phase) in events.iter().zip(phases) {
        assert!(event.contains(phase) && event.contains("demo.test"), "{phase}: {events:?}");
    }
}

#[test]
fn an_expired_certificate_is_ordered_again_soon_and_its_status_names_the_issuer() {
    let mut cluster = TestCluster::new(vec![issuer()]);
    let id = cluster.issue();
    let end = cluster.state.certificates()[&id].not_after;
    cluster.change(C::RenewalWanted(id));
    let order = cluster.plan();
    // The last problem, minutes since the expiry, minutes until the next attempt.
    for (kind, expired_for, expected) in [
        (ProblemKind::Unreachable, 0, 1),
        (ProblemKind::Unreachable, 20, 5),
        (ProblemKind::Unreachable, 10_000, 15),
        (ProblemKind::Unproved, 0, 15),
        (ProblemKind::Unproved, 400, 100),
    ] {
        let now = end + Duration::from_secs(60 * expired_for);
        let problem = Some(OrderProblem { kind, detail: String::new(), at: now });
        let renewal = RenewalState { failures: 30, problem, ..cluster.renewal().clone() };
        let delay = again_at(&cluster.state, &renewal, now).since(now);
        assert_eq!(delay.as_secs(), 60 * expected, "{kind:?} after {expired_for} min");
    }

    let reason = |cluster: &TestCluster| {
        let status = certificate_status(&cluster.state, &names(), end);
        assert_eq!(status.kind, CertificateStatus::Expired);
        status.reason
    };
    let mut parked = TestCluster { state: cluster.state.clone(), index: cluster.index };
    cluster.advance(order, no_response(end + DAY, true));
    assert!(reason(&cluster).ends_with("with the issuer ca"), "{}", reason(&cluster));
    parked.advance(order, failure(ProblemKind::Refused, DAY, true));
    assert!(reason(&parked).contains("test error; nothing is tried at ca until"), "{}", reason(&parked));
}
