//! What follows from the answers of parent zones: problems, records to change, and the times of certificate orders.

mod direct;
mod hidden;

use std::time::Duration;

use pangolin_core::{
    Body, ClusterState, HostName, NodeId, Observations, Outcome, Report, ResourceId, SiteId, Timestamp,
    decide::{
        certificates::{Step, Task, again_at, certificate_status, next_wake, order_planned, tasks},
        delegation::{DelegationState, Delegations, Validation, address_records, node_records},
    },
    explain::problems::{self, Situation},
    model::{
        CertificateIssued,
        certificates::{CertificatesChange as C, Issuer, OrderProblem, OrderStep, ProblemKind, Rates},
        delegation::{DelegationSeen, ParentAnswer, ParentAnswers},
        legacy::{CatalogChange, RetiredBody, RetiredCertificates, RoutingChange},
        problems::{ClusterProblem, ProblemsChange, Severity},
        record::{Method, NodeHealth},
        routing::ClientSource,
    },
    values::feature,
};

use crate::facts::{self, DIRECTORY, applied, beginning, command, host, issuer, order_steps, sealed, slug};

const START: Timestamp = Timestamp(1_800_000_100_000);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

/// The nodes `n1` and `n2` with the zone `demo.test`, an internal certificate, and an account at one issuer.
struct Lab {
    state: ClusterState,
    answers: ParentAnswers,
    now: Timestamp,
}

impl Lab {
    fn new() -> Self {
        let mut lab = Self { state: applied(&beginning()), answers: ParentAnswers::new(), now: START };
        facts::upgrade(&mut lab.state, feature::SECOND);
        for node in lab.state.nodes().keys().copied().collect::<Vec<_>>() {
            lab.apply(Body::NodeVerdict { node, verdict: NodeHealth::Up });
        }
        lab.change(C::Retired(RetiredCertificates::IssuersSet(vec![Issuer {
            rates: Rates::LETS_ENCRYPT,
            ..issuer()
        }])));
        let directory = DIRECTORY.to_owned();
        let url = format!("{DIRECTORY}/account");
        lab.change(C::AccountKeyMade { directory: directory.clone(), key: sealed() });
        lab.change(C::AccountRegistered { directory, url, caa: Vec::new() });
        lab.apply(Body::CertificateIssued(Box::new(certificate(names()))));
        lab
    }

    fn apply(&mut self, body: Body) {
        let outcome = self.state.apply(self.state.revision().index + 1, &command(self.now.0, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    fn change(&mut self, change: C) {
        self.apply(Body::Certificates(Box::new(change)));
    }

    /// Creates a domain, and publishes its name with one target.
    fn publish(&mut self, name: &str, method: Method) -> ResourceId {
        let org = slug("acme");
        let site = SiteId(2);
        let catalog = |change| Body::Retired(RetiredBody::Catalog(Box::new(change)));
        self.apply(catalog(CatalogChange::DomainCreated { id: None, org: org.clone(), name: host(name) }));
        let domain = *self.state.domains().keys().max().expect("a domain");
        let host = host(name);
        let name = name.to_owned();
        self.apply(catalog(CatalogChange::ResourceCreated {
            id: None,
            org,
            nice_id: None,
            name,
            domain,
            host,
        }));
        let resource = *self.state.resources().keys().max().expect("a resource");
        let host = "10.0.0.5".to_owned();
        let port = 80;
        self.apply(catalog(CatalogChange::TargetCreated {
            id: None,
            resource,
            site,
            method,
            host,
            port,
            health_check: None,
        }));
        resource
    }

    fn answer(&mut self, name: &str, found: ParentAnswer) {
        self.answers.insert(host(name), DelegationSeen::new(self.now, found));
    }

    fn task(&self) -> Option<Task> {
        tasks(&self.state, Some(&self.answers), self.now).pop()
    }

    fn wake(&self) -> Option<Timestamp> {
        next_wake(&self.state, Some(&self.answers), self.now)
    }

    /// Plans the order that is due, and applies these steps.
    fn order(&mut self, steps: Vec<OrderStep>) {
        let task = self.task().expect("an order is due");
        let Step::Plan { directory, replaces } = &task.step else { panic!("{task:?}") };
        self.change(order_planned(&self.state, &task, directory, *replaces));
        let renewal = self.state.issuance().renewal_of(&task.names).expect("a renewal state");
        let id = renewal.id;
        let generation = renewal.generation;
        let attempt = renewal.order.as_ref().expect("an order").attempt;
        for step in steps {
            self.change(C::OrderMoved { id, generation, attempt, step });
        }
    }

    /// Plans the order that is due, and lets its validation fail.
    fn fail(&mut self, delay: Duration) {
        let problem =
            OrderProblem { kind: ProblemKind::Unproved, detail: "no TXT record".to_owned(), at: self.now };
        let again_at = self.now + delay;
        self.order(vec![OrderStep::Failed {
            problem,
            again_at,
            hold_until: None,
            give_up: true,
            park: false,
        }]);
    }

    fn renew(&mut self) {
        let id = *self.state.certificates().keys().next().expect("a certificate");
        self.change(C::RenewalWanted(id));
    }

    /// Returns the problems of delegations and certificates. The leader's report is a minute old.
    fn problems(&self) -> Vec<ClusterProblem> {
        let mut seen = Observations::default();
        let report = Report { delegations: self.answers.clone(), ..Report::default() };
        seen.insert(NodeId(1), self.now - Duration::from_secs(60), report);
        seen.insert(*self.state.nodes().keys().max().expect("n2"), self.now, Report::default());
        let all = problems::problems(&Situation {
            state_size: 0,
            agents: Default::default(),
            state: self.state.clone(),
            seen,
            now: self.now,
            clock: self.now,
            node: NodeId(1),
            voters: [NodeId(1)].into(),
            has_leader: true,
            clocks: Default::default(),
        });
        crate::problems::readers::assert_no_nodes(&self.state, &all);
        let kinds = [
            pangolin_core::model::problems::ProblemKind::Delegation,
            pangolin_core::model::problems::ProblemKind::Certificate,
        ];
        all.into_iter().filter(|problem| kinds.contains(&problem.kind)).collect()
    }

    fn only_problem(&self) -> ClusterProblem {
        let [problem] = &self.problems()[..] else { panic!("{:#?}", self.problems()) };
        problem.clone()
    }
}

fn names() -> Vec<HostName> {
    vec![host("*.demo.test"), host("demo.test")]
}

fn certificate(names: Vec<HostName>) -> CertificateIssued {
    CertificateIssued {
        names,
        chain: vec![vec![1]],
        key: sealed(),
        not_before: START,
        not_after: START + DAY * 90,
    }
}

/// Returns name servers, each with the last number of its address.
fn servers(list: &[(&str, u8)]) -> ParentAnswer {
    ParentAnswer::Servers(
        list.iter().map(|(name, n)| (host(name), [[192, 0, 2, *n].into()].into())).collect(),
    )
}

fn both_nodes() -> ParentAnswer {
    servers(&[("n1.demo.test", 1), ("n2.demo.test", 2)])
}

#[test]
fn the_parent_is_compared_with_the_nodes() {
    use DelegationState::{Correct, Differs, Direct, Missing, Unknown};
    const NS1: &str = "demo.test. 3600 IN NS n1.demo.test.";
    const A1: &str = "n1.demo.test. 3600 IN A 192.0.2.1";
    const NS2: &str = "demo.test. 3600 IN NS n2.demo.test.";
    const A2: &str = "n2.demo.test. 3600 IN A 192.0.2.2";
    let addresses =
        |all: &[u8]| ParentAnswer::Addresses(all.iter().map(|n| [192, 0, 2, *n].into()).collect());
    // The answer; the state, the records to add, and those to remove.
    let cases: [(ParentAnswer, DelegationState, &[&str], &[&str]); 11] = [
        (both_nodes(), Correct, &[], &[]),
        (servers(&[("a.else.test", 1), ("ns2.demo.test", 2)]), Correct, &[], &[]),
        (ParentAnswer::Unknown("no answer".to_owned()), Unknown, &[], &[]),
        (ParentAnswer::Missing, Missing, &[NS1, A1, NS2, A2], &[]),
        (servers(&[("n1.demo.test", 1)]), Differs, &[NS2, A2], &[]),
        (
            servers(&[("n1.demo.test", 1), ("n2.demo.test", 9)]),
            Differs,
            &[A2],
            &["n2.demo.test. 3600 IN A 192.0.2.9"],
        ),
        (
            servers(&[("n1.demo.test", 1), ("n2.demo.test", 2), ("n3.demo.test", 3)]),
            Differs,
            &[],
            &["demo.test. 3600 IN NS n3.demo.test.", "n3.demo.test. 3600 IN A 192.0.2.3"],
        ),
        (
            servers(&[("ns.else.test", 9)]),
            Missing,
            &[NS1, A1, NS2, A2],
            &["demo.test. 3600 IN NS ns.else.test."],
        ),
        (ParentAnswer::Alias(host("parked.else.test")), Missing, &[NS1, A1, NS2, A2], &[]),
        (addresses(&[1, 2]), Direct, &[], &[]),
        (addresses(&[1]), Differs, &["demo.test. 300 IN A 192.0.2.2"], &[]),
    ];
    let mut lab = Lab::new();
    for (answer, state, add, remove) in cases {
        lab.answer("demo.test", answer.clone());
        let found = Delegations::new(&lab.state, &lab.answers).compare(&host("demo.test"));
        assert_eq!(found.state, state, "{answer:?}: {found:?}");
        assert_eq!(found.add, add, "{answer:?}");
        assert_eq!(found.remove, remove, "{answer:?}");
    }
}

#[test]
fn commands_print_the_addresses_of_a_node_only_for_the_zone_that_contains_its_name() {
    let addresses = ["192.0.2.2".parse().expect("an address"), "2001:db8::2".parse().expect("an address")];
    let records =
        node_records(&host("demo.test"), &[host("a.test"), host("demo.test")], &slug("n2"), &addresses);
    let expected = [
        "demo.test. 3600 IN NS n2.demo.test.",
        "n2.demo.test. 3600 IN A 192.0.2.2",
        "n2.demo.test. 3600 IN AAAA 2001:db8::2",
        "a.test. 3600 IN NS n2.demo.test.",
    ];
    assert_eq!(records.lines().map(str::trim).collect::<Vec<_>>(), expected);
    let records = address_records(&[host("a.test")], &addresses);
    let expected = ["a.test. 300 IN A 192.0.2.2", "a.test. 300 IN AAAA 2001:db8::2"];
    assert_eq!(records.lines().map(str::trim).take(2).collect::<Vec<_>>(), expected);
    assert!(records.contains("*.a.test. 300 IN A 192.0.2.2"), "{records}");
}

#[test]
fn the_first_order_waits_for_the_delegation() {
    let mut lab = Lab::new();
    assert_eq!(lab.task(), None, "the parent has not answered yet");
    assert_eq!(tasks(&lab.state, None, START).len(), 1, "without the watch, it is ordered");
    lab.answer("demo.test", ParentAnswer::Unknown("no answer".to_owned()));
    assert!(lab.task().is_some(), "the parent can't be queried");
    lab.answer("demo.test", ParentAnswer::Missing);
    assert_eq!((lab.task(), lab.wake()), (None, Some(START + HOUR)));
    lab.renew();
    lab.fail(Duration::from_secs(60));
    assert_eq!(lab.wake(), Some(START + Duration::from_secs(60)));
    lab.now = START + Duration::from_secs(60);
    assert_eq!((lab.task(), lab.wake()), (None, Some(START + DAY)), "`cert renew` causes one order");
    lab.now = START + DAY;
    lab.fail(DAY);

    lab.now = lab.now + Duration::from_secs(300);
    lab.answer("demo.test", servers(&[("n1.demo.test", 1)]));
    assert_eq!(lab.task().map(|task| task.step), Some(Step::StartAfterDelegation));
    lab.renew();
    lab.fail(Duration::from_secs(60));
    assert_eq!(lab.task(), None, "a failure after the delegation has the usual delay");
}

#[test]
fn orders_before_the_delegation_leave_room_in_the_rate_limits() {
    let mut lab = Lab::new();
    lab.answer("demo.test", ParentAnswer::Missing);
    let mut hours = Vec::new();
    for hour in 0..106 {
        lab.now = START + HOUR * hour;
        if lab.task().is_some() {
            lab.fail(DAY);
            hours.push(hour);
        }
    }
    assert_eq!(hours, [1, 25, 49, 73, 103]);
    lab.answer("demo.test", both_nodes());
    lab.renew();
    lab.order(order_steps());
}

#[test]
fn a_renewal_does_not_wait_for_the_delegation_and_is_repeated_before_the_expiry() {
    let mut lab = Lab::new();
    lab.answer("demo.test", both_nodes());
    lab.order(order_steps());
    let end = lab.state.certificates().values().next().expect("a certificate").not_after;
    lab.answer("demo.test", ParentAnswer::Missing);
    lab.now = end - HOUR * 12;
    lab.fail(Duration::ZERO);
    let mut attempts = 0;
    while end.since(lab.now) > Duration::from_secs(10) {
        let renewal = lab.state.issuance().renewals.values().next().expect("a renewal state");
        let next = again_at(&lab.state, renewal, lab.now);
        assert!(next < end, "attempt {attempts} is {:?} too late", next.since(end));
        lab.fail(next.since(lab.now));
        (lab.now, attempts) = (next, attempts + 1);
    }
    assert!((10..40).contains(&attempts), "{attempts}");
    for day in 1..48 {
        lab.now = end + DAY * day - HOUR;
        assert_eq!(lab.task(), None, "after the expiry, one order a day");
        lab.now = end + DAY * day;
        lab.fail(HOUR);
    }
    lab.now = lab.now + Duration::from_secs(60);
    lab.answer("demo.test", both_nodes());
    assert_eq!(lab.task().map(|task| task.step), Some(Step::StartAfterDelegation));
    lab.renew();
    lab.order(Vec::new());
}

#[test]
fn a_missing_delegation_is_one_problem_that_explains_the_certificate() {
    let mut lab = Lab::new();
    assert_eq!(lab.problems(), [], "an order that is about to start is no problem");
    lab.answer("demo.test", ParentAnswer::Missing);
    lab.renew();
    lab.fail(HOUR);
    let problem = lab.only_problem();
    assert_eq!(
        (&*problem.summary, problem.severity),
        ("demo.test has no DNS records for the nodes", Severity::Critical)
    );
    assert_eq!((&problem.fails[..], &problem.subject.org), (&[ResourceId(4)][..], &Some(slug("acme"))));
    assert!(problem.remedy.contains("add `demo.test. 3600 IN NS n1.demo.test.`, `n1.demo"), "{problem}");
    facts::upgrade(&mut lab.state, feature::NEWEST);
    lab.apply(Body::Retired(RetiredBody::Problems(
        ProblemsChange { started: vec![problem], ended: Vec::new() }.into(),
    )));
    let reason = certificate_status(&lab.state, &names(), lab.now).reason;
    assert!(reason.contains("demo.test has no DNS records for the nodes"), "{reason}");
}

#[test]
fn certificates_are_problems_from_the_first_failure() {
    let mut lab = Lab::new();
    lab.answer("demo.test", both_nodes());
    lab.fail(Duration::ZERO);
    let missing = lab.only_problem();
    assert_eq!(missing.summary, "demo.test has no public certificate yet");
    assert_eq!((missing.severity, &missing.fails[..]), (Severity::Critical, &[ResourceId(4)][..]));
    assert!(missing.cause.contains("no TXT record") && missing.subject.org.is_some(), "{missing}");
    lab.order(order_steps());
    lab.now = START + DAY * 70;
    assert_eq!(lab.problems(), [], "a renewal that is due is no problem");
    lab.fail(DAY);
    let late = lab.only_problem();
    assert_eq!((late.severity, &late.degrades[..]), (Severity::Warning, &[ResourceId(4)][..]));
    lab.now = START + DAY * 91;
    assert_eq!(lab.only_problem().summary, "the certificate of demo.test has expired");

    let mut lab = Lab::new();
    lab.answer("demo.test", both_nodes());
    lab.order(Vec::new());
    assert_eq!(lab.problems(), [], "an order in progress is no problem");
    lab.now = START + Duration::from_secs(121);
    assert_eq!(lab.only_problem().summary, "demo.test has no public certificate yet");
    lab.change(C::Imported(certificate(names())));
    assert_eq!(lab.problems(), []);
    lab.now = START + DAY * 70;
    assert_eq!(lab.only_problem().summary, "the imported certificate of demo.test expires soon");
}

#[test]
fn a_name_with_an_alias_needs_one_for_its_challenge() {
    let mut lab = Lab::new();
    let name = host("app.shop.test");
    let challenge = "_acme-challenge.app.shop.test";
    let domain = CatalogChange::DomainCreated { id: None, org: slug("acme"), name: name.clone() };
    lab.apply(Body::Retired(RetiredBody::Catalog(Box::new(domain))));
    let names = vec![host("*.app.shop.test"), name.clone()];
    lab.apply(Body::CertificateIssued(Box::new(certificate(names.clone()))));
    lab.answer("demo.test", both_nodes());
    lab.answer("app.shop.test", ParentAnswer::Alias(host("control.demo.test")));
    assert_eq!(
        Delegations::new(&lab.state, &lab.answers).watched_names()[&name],
        [host(challenge), host("*.app.shop.test")]
    );
    let problem = lab.only_problem();
    let record = format!("`{challenge}. 3600 IN CNAME {challenge}.demo.test.`");
    assert!(problem.remedy.contains(&record), "{problem}");
    assert!(tasks(&lab.state, Some(&lab.answers), START).iter().all(|task| task.names != names));

    lab.answer(challenge, ParentAnswer::Alias(host(&format!("{challenge}.demo.test"))));
    assert_eq!(lab.problems(), []);
    assert_eq!(Delegations::new(&lab.state, &lab.answers).validation(&names), Validation::Possible(START));
    lab.answer("demo.test", ParentAnswer::Missing);
    assert_eq!(
        lab.only_problem().summary,
        "demo.test has no DNS records for the nodes",
        "the alias points into this zone"
    );
}

#[test]
fn other_addresses_are_no_problem_if_they_might_be_a_proxy() {
    let preparations: [fn(&mut Lab); 3] = [
        |lab| {
            let target = host("_acme-challenge.shop.test.demo.test");
            lab.answer("_acme-challenge.shop.test", ParentAnswer::Alias(target));
        },
        |lab| {
            let network = "203.0.113.0/24".parse().expect("a network");
            let source = Some(ClientSource::XForwardedFor);
            lab.apply(Body::Retired(RetiredBody::Routing(Box::new(RoutingChange::ProxySet {
                network,
                source,
            }))));
        },
        |lab| lab.change(C::Imported(certificate(vec![host("shop.test")]))),
    ];
    for prepare in preparations {
        let mut lab = Lab::new();
        lab.publish("shop.test", Method::Http);
        lab.answer("demo.test", both_nodes());
        lab.answer("shop.test", ParentAnswer::Addresses([[203, 0, 113, 1].into()].into()));
        assert_eq!(lab.only_problem().summary, "shop.test points to other hosts");
        prepare(&mut lab);
        assert_eq!(lab.problems(), []);
        lab.answer("shop.test", ParentAnswer::Alias(host("cdn.else.test")));
        assert_eq!(lab.problems(), []);
        lab.answer("shop.test", ParentAnswer::Missing);
        assert_eq!(lab.only_problem().summary, "shop.test has no DNS records for the nodes");
    }
}

#[test]
fn a_name_fails_only_with_the_zones_that_resolvers_need_for_it() {
    let mut lab = Lab::new();
    let [nested, outer, alias] =
        ["a.shop.test", "shop.test", "alias.test"].map(|name| lab.publish(name, Method::Http));
    let is_watched = |lab: &Lab| {
        Delegations::new(&lab.state, &lab.answers).watched_names().contains_key(&host("a.shop.test"))
    };
    lab.answer("demo.test", both_nodes());
    lab.answer("shop.test", ParentAnswer::Missing);
    assert!(is_watched(&lab));
    assert_eq!(lab.only_problem().fails, [nested, outer]);
    lab.answer("a.shop.test", both_nodes());
    assert!(is_watched(&lab));
    assert_eq!(lab.only_problem().fails, [outer]);
    lab.answer("alias.test", ParentAnswer::Alias(host("shop.test")));
    assert_eq!(lab.only_problem().fails, [outer, alias]);
    lab.answer("shop.test", servers(&[("n1.demo.test", 1)]));
    assert!(!is_watched(&lab));
    assert_eq!(lab.only_problem().degrades, [nested, outer, alias]);
}

#[test]
fn only_web_resources_fail_without_a_certificate() {
    for (method, fails) in [(Method::Http, true), (Method::Tcp, false), (Method::Udp, false)] {
        let mut lab = Lab::new();
        let resource = lab.publish("shop.test", method);
        lab.apply(Body::CertificateIssued(Box::new(certificate(vec![
            host("*.shop.test"),
            host("shop.test"),
        ]))));
        lab.answer("shop.test", both_nodes());
        lab.fail(HOUR);
        assert_eq!(lab.only_problem().fails.contains(&resource), fails, "{method:?}");
    }
}
