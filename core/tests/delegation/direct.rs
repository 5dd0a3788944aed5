//! Certificates and problems of a zone that has only address records.

use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    decide::certificates::{
        ProofMethod, certificates_due, certificates_unneeded, certificates_wanted, direct_names_change,
        proof_methods, served_certificate,
    },
    model::certificates::{Phase, Rate},
};

use super::*;

const CONTROL: &str = "control.demo.test";

fn addresses(all: &[u8]) -> ParentAnswer {
    ParentAnswer::Addresses(all.iter().map(|n| [192, 0, 2, *n].into()).collect())
}

impl Lab {
    /// A cluster whose zone has only a wildcard record.
    fn with_wildcard() -> Self {
        let mut lab = Self::new();
        facts::upgrade(&mut lab.state, feature::THIRD);
        lab.answer("demo.test", ParentAnswer::Missing);
        lab.answer_all(&addresses(&[1, 2]));
        lab
    }

    /// Gives this answer for all names below the zone that the leader watches.
    fn answer_all(&mut self, found: &ParentAnswer) {
        let mut watched = Delegations::new(&self.state, &self.answers).watched_names();
        for name in watched.remove(&host("demo.test")).expect("the zone") {
            self.answer(name.as_str(), found.clone());
        }
    }

    /// Applies the proposals of the leader, except orders. Returns the direct names.
    fn settle(&mut self) -> Vec<String> {
        if let Some(change) = direct_names_change(&Delegations::new(&self.state, &self.answers), self.now) {
            self.change(change);
        }
        assert_eq!(direct_names_change(&Delegations::new(&self.state, &self.answers), self.now), None);
        for names in certificates_due(&self.state, self.now) {
            self.apply(Body::CertificateIssued(Box::new(certificate(names))));
        }
        for id in certificates_unneeded(&self.state, self.state.time()) {
            self.apply(Body::CertificateRemoved(id));
        }
        self.state.direct_names().iter().map(ToString::to_string).collect()
    }

    fn due(&self) -> Vec<String> {
        let tasks = tasks(&self.state, Some(&self.answers), self.now);
        tasks.iter().map(|task| task.names[0].to_string()).collect()
    }

    /// Completes all orders that are due.
    fn issue_all(&mut self) {
        while self.task().is_some() {
            let steps = order_steps().into_iter().map(|step| match step {
                OrderStep::TxtPublished(_) => OrderStep::TxtPublished(Vec::new()),
                step => step,
            });
            self.order(steps.collect());
        }
    }

    fn application(&self) -> String {
        self.state.resources()[&ResourceId(4)].host.to_string()
    }
}

#[test]
fn each_name_gets_a_certificate_until_the_wildcard_replaces_it() {
    let mut lab = Lab::with_wildcard();
    let application = lab.application();
    let mut expected = ["*.demo.test", CONTROL, &application];
    expected.sort_unstable();
    assert_eq!(lab.settle(), expected);
    assert_eq!(lab.due(), [CONTROL, &application], "the control host first, and not the wildcard");
    assert_eq!(lab.problems(), []);
    lab.issue_all();
    lab.now = START + HOUR * 2;
    assert_eq!((lab.due(), lab.problems()), (Vec::new(), Vec::new()), "no trial of the wildcard");
    assert!(certificate_status(&lab.state, &names(), lab.now).reason.contains("only a fallback"));

    lab.answer("demo.test", both_nodes());
    assert_eq!(lab.settle().len(), 2, "the names keep their certificates");
    assert_eq!(lab.due(), ["*.demo.test"]);
    lab.issue_all();
    assert_eq!(lab.settle(), [""; 0]);
    assert_eq!(certificates_wanted(&lab.state), [names()]);
    assert_eq!(lab.state.certificates().len(), 1);

    // Back to address records: no internal certificate hides the public wildcard.
    lab.answer("demo.test", ParentAnswer::Missing);
    lab.answer_all(&addresses(&[1, 2]));
    assert_eq!(lab.settle(), expected);
    assert_eq!((lab.state.certificates().len(), lab.due().len()), (1, 2));
}

#[test]
fn names_stay_with_dns_validation_where_it_might_work() {
    let preparations: [fn(&mut Lab); 5] = [
        |lab| lab.answer("demo.test", both_nodes()),
        |lab| lab.answer("demo.test", ParentAnswer::Unknown("no answer".to_owned())),
        |lab| lab.answer("_acme-challenge.demo.test", both_nodes()),
        |lab| lab.answer_all(&addresses(&[9])),
        |lab| lab.change(C::Imported(certificate(names()))),
    ];
    for (case, prepare) in preparations.into_iter().enumerate() {
        let mut lab = Lab::with_wildcard();
        prepare(&mut lab);
        assert_eq!(lab.settle(), [""; 0], "case {case}");
    }
}

#[test]
fn the_port_changes_after_each_failure() {
    let mut lab = Lab::with_wildcard();
    lab.settle();
    let name = [host(&lab.application())];
    let mut methods = Vec::new();
    for _ in 0..3 {
        lab.fail(Duration::ZERO);
        let renewal = lab.state.issuance().renewal_of(&name).expect("a renewal state");
        methods.push(proof_methods(&Delegations::new(&lab.state, &lab.answers), renewal)[0]);
    }
    assert_eq!(methods, [ProofMethod::Http, ProofMethod::TlsAlpn, ProofMethod::Http]);
    let problem = lab.only_problem();
    assert!(problem.remedy.contains("port 443 or 80") && problem.fails == [ResourceId(4)], "{problem}");
    lab.answer("demo.test", both_nodes());
    let renewal = lab.state.issuance().renewal_of(&name).expect("a renewal state");
    assert_eq!(proof_methods(&Delegations::new(&lab.state, &lab.answers), renewal), [ProofMethod::Dns]);
}

#[test]
fn problems_name_the_address_records_to_change() {
    let mut lab = Lab::with_wildcard();
    let application = lab.application();
    lab.answer(&application, addresses(&[9]));
    assert_eq!(lab.settle(), ["*.demo.test", CONTROL]);
    let problem = lab.only_problem();
    assert_eq!((problem.severity, &problem.fails[..]), (Severity::Critical, &[ResourceId(4)][..]));
    assert!(problem.remedy.contains(&format!("`{application}. 300 IN A 192.0.2.2`")), "{problem}");

    lab.answer_all(&addresses(&[1, 9]));
    lab.settle();
    lab.issue_all();
    let problem = lab.only_problem();
    let expected = "add `*.demo.test. 300 IN A 192.0.2.2`, and remove `*.demo.test. 300 IN A 192.0.2.9`";
    assert!(problem.remedy.contains(expected), "{problem}");

    lab.answer_all(&ParentAnswer::Missing);
    let problem = lab.only_problem();
    assert_eq!(problem.severity, Severity::Critical);
    assert!(problem.remedy.contains("`*.demo.test. 300 IN A 192.0.2.1`"), "{problem}");
}

#[test]
fn a_wildcard_can_be_an_alias_in_a_domain_with_other_name_servers() {
    let mut lab = Lab::with_wildcard();
    lab.answer("demo.test", servers(&[("ns.provider.test", 99)]));
    lab.answer_all(&ParentAnswer::Alias(host("home.dynamic.test")));
    assert_eq!(lab.settle(), [""; 0]);
    for seen in lab.answers.values_mut().filter(|seen| matches!(seen.found, ParentAnswer::Alias(_))) {
        seen.resolved.insert([192, 0, 2, 1].into());
    }
    assert_eq!(lab.settle().len(), 3);
    let found = Delegations::new(&lab.state, &lab.answers).compare(&host("demo.test"));
    assert_eq!(found.add, ["home.dynamic.test. 300 IN A 192.0.2.2"]);
}

#[test]
fn failed_orders_leave_the_limit_of_the_domain_to_other_names() {
    let mut lab = Lab::with_wildcard();
    let rates = Rates { zone: Some(Rate { burst: 1, every_ms: 3_600_000 }), ..Rates::default() };
    lab.change(C::Retired(pangolin_core::model::legacy::RetiredCertificates::IssuersSet(vec![Issuer {
        rates,
        ..issuer()
    }])));
    lab.settle();
    lab.fail(DAY);
    assert_eq!(lab.due(), [CONTROL]);
    lab.issue_all();
    lab.change(C::RenewalWanted(
        lab.state.issuance().renewal_of(&[host(&lab.application())]).expect("known").id,
    ));
    assert_eq!(lab.due(), [""; 0], "an issued certificate counts");
}

#[test]
fn the_certificate_of_a_deleted_resource_stays_for_a_week() {
    let mut lab = Lab::with_wildcard();
    let all = lab.settle();
    lab.issue_all();
    lab.apply(Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::ResourceRemoved(ResourceId(4))))));
    assert_eq!(lab.settle(), all);
    lab.now = START + DAY * 8;
    assert_eq!(lab.settle(), ["*.demo.test", CONTROL]);
}

#[test]
fn a_closed_firewall_delays_the_first_certificate_only_by_minutes() {
    let mut lab = Lab::with_wildcard();
    lab.settle();
    lab.order(Vec::new());
    let name = [host(&lab.application())];
    let mut renewal = lab.state.issuance().renewal_of(&name).expect("a renewal state").clone();
    renewal.order.as_mut().expect("an order").phase = Phase::Triggered;
    for (failures, seconds) in [(0, 10), (1, 60), (2, 180), (6, 720)] {
        renewal.failures = failures;
        assert_eq!(again_at(&lab.state, &renewal, lab.now).since(lab.now).as_secs(), seconds);
        renewal.problem =
            Some(OrderProblem { kind: ProblemKind::Unproved, detail: String::new(), at: lab.now });
    }
}

#[test]
fn a_name_behind_a_proxy_uses_http_after_the_test_token_has_arrived() {
    let mut lab = Lab::with_wildcard();
    let name = host(&lab.application());
    let set = |lab: &mut Lab, name, result| lab.answers.get_mut(&name).expect("watched").token = Some(result);
    lab.answer_all(&addresses(&[9]));
    set(&mut lab, host(CONTROL), Ok(()));
    set(&mut lab, name.clone(), Err("status 403".to_owned()));
    assert_eq!(lab.settle(), ["*.demo.test", CONTROL]);
    assert!(lab.only_problem().cause.ends_with("status 403"));
    set(&mut lab, name.clone(), Ok(()));
    lab.settle();
    lab.issue_all();
    assert_eq!(lab.problems(), []);
    // Most names are not watched while they have a certificate.
    lab.answers.remove(&name);
    for renewal in lab.state.issuance().renewals.values() {
        assert_eq!(proof_methods(&Delegations::new(&lab.state, &lab.answers), renewal)[0], ProofMethod::Http);
    }
}

#[test]
fn a_name_that_always_fails_stays_far_from_the_pause_of_the_authority() {
    // Whether it had a certificate, the address to which it leads; the orders in 200 days.
    for (was_issued, address, expected) in
        [(false, 9, 150..=200), (true, 9, 150..=200), (false, 1, 150..=220), (true, 1, 150..=270)]
    {
        let mut lab = Lab::with_wildcard();
        lab.apply(Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::ResourceRemoved(ResourceId(
            4,
        ))))));
        lab.change(C::Retired(pangolin_core::model::legacy::RetiredCertificates::IssuersSet(vec![Issuer {
            rates: Rates::default(),
            ..issuer()
        }])));
        lab.settle();
        if was_issued {
            lab.issue_all();
        }
        lab.answer(CONTROL, addresses(&[address]));
        lab.now = START + DAY * 70;
        let mut orders = 0;
        while lab.now < START + DAY * 270 {
            if lab.task().is_some() {
                let renewal = lab.state.issuance().renewal_of(&[host(CONTROL)]);
                lab.fail(renewal.map_or(HOUR, |it| again_at(&lab.state, it, lab.now).since(lab.now)));
                orders += 1;
            }
            lab.now = lab.wake().expect("another attempt");
        }
        assert!(expected.contains(&orders), "{was_issued} {address}: {orders}");
    }
}

#[test]
fn a_failed_query_explains_a_failed_validation() {
    let mut lab = Lab::new();
    lab.answer("demo.test", ParentAnswer::Unknown("192.0.2.53 did not answer".to_owned()));
    lab.fail(HOUR);
    assert!(lab.only_problem().cause.contains("192.0.2.53 did not answer"));
}

#[test]
fn the_long_message_of_a_limit_is_kept_only_from_level_5_on() {
    for (level, is_kept) in [(feature::FOURTH, false), (feature::FIFTH, true)] {
        let mut lab = Lab::new();
        facts::upgrade(&mut lab.state, level);
        lab.answer("demo.test", both_nodes());
        let problem = OrderProblem { kind: ProblemKind::RateLimited, detail: "x".repeat(700), at: START };
        lab.order(vec![OrderStep::Failed {
            problem,
            again_at: START + HOUR,
            hold_until: None,
            give_up: false,
            park: false,
        }]);
        assert_eq!(lab.only_problem().cause.contains(&"x".repeat(700)), is_kept);
    }
}

#[test]
fn single_certificates_replace_an_imported_wildcard_before_it_expires() {
    for names in [names(), vec![host("*.demo.test")]] {
        let mut lab = Lab::with_wildcard();
        let end = START + HOUR * 24 * 20;
        let mut own = certificate(names);
        (own.not_before, own.not_after) = (end - HOUR * 24 * 90, end);
        lab.change(C::Imported(own));
        assert_eq!(lab.settle(), [""; 0]);
        lab.now = end - HOUR * 24 * 6;
        lab.answer_all(&addresses(&[1, 2]));
        lab.settle();
        let served =
            |lab: &Lab| served_certificate(&lab.state, &host(CONTROL)).expect("a certificate").not_after;
        assert_eq!(served(&lab), end, "no internal certificate hides it");
        assert_eq!(lab.due(), [CONTROL, &lab.application()]);
        lab.issue_all();
        assert!(served(&lab) > end);
        let ends = [certificates_unneeded(&lab.state, end).len(), certificates_due(&lab.state, end).len()];
        assert!(ends.iter().sum::<usize>() > 0, "the expired one is deleted, or replaced with a fallback");
    }
}
