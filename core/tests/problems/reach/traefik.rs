//! A node whose Traefik is down.

use pangolin_core::explain::why::{About, why};

use super::*;

impl Lab {
    /// All nodes use Traefik, and that of one has been down for this time.
    fn stop_traefik(&mut self, n: usize, seconds: u64, has_public_port: bool) {
        self.reports.values_mut().for_each(|report| report.traefik = Some(Ok(())));
        self.report(n).traefik_outage = Some(TraefikOutage { since: ago(seconds), has_public_port });
    }

    fn add_middleware(&mut self) {
        let key = Key::Resource(RESOURCE);
        let spec =
            self.state.spec(&key).expect("a resource").merged(&json!({ "middlewares": ["crowdsec@file"] }));
        let mut batch = Batch::default();
        batch.put(&self.state, key, &spec.expect("valid"));
        self.apply(Body::Batch(Box::new(batch)));
    }

    fn traefik_and_port_problems(&self) -> Vec<String> {
        let of_traefik = self.problems().into_iter().filter(|one| one.kind == ProblemKind::Traefik);
        let texts = of_traefik.map(|problem| format!("{}: {}", problem.severity, problem.summary));
        texts.chain(self.port_problems()).collect()
    }
}

#[test]
fn a_node_whose_traefik_is_down_leaves_dns() {
    const DOWN: &[&str] = &["warning: the Traefik of n3 is down"];
    let cases: [MoveCase; 8] = [
        (
            "behind the node",
            |lab| {
                lab.add_middleware();
                lab.stop_traefik(3, 5, false);
            },
            &[1, 2],
            DOWN,
        ),
        ("no resource needs it", |lab| lab.stop_traefik(3, 5, false), &[1, 2, 3], &[]),
        (
            "it restarts",
            |lab| {
                lab.add_middleware();
                lab.stop_traefik(3, 4, false);
            },
            &[1, 2, 3],
            &[],
        ),
        (
            "in front of the node, without evidence from outside",
            |lab| {
                lab.stop_traefik(3, 10, true);
                lab.fail_tests(3);
                (1..=3).for_each(|n| lab.report(n).reach = Default::default());
            },
            &[1, 2],
            DOWN,
        ),
        (
            "a site fails too",
            |lab| {
                lab.stop_traefik(3, 10, true);
                lab.fail_tests(3);
                lab.lose_route();
            },
            &[1, 2],
            DOWN,
        ),
        ("other nodes reach the port through a router", |lab| lab.stop_traefik(3, 10, true), &[1, 2, 3], &[]),
        (
            "a site reaches it through a router",
            |lab| {
                lab.stop_traefik(3, 10, true);
                (1..=3).for_each(|n| lab.report(n).port_checks.clear());
                lab.arrive(3, PortUse::Https);
            },
            &[1, 2, 3],
            &[],
        ),
        (
            "no other node is better",
            |lab| {
                lab.add_middleware();
                lab.without_third_node();
                [1, 2].into_iter().for_each(|n| lab.stop_traefik(n, 10, false));
            },
            &[1, 2],
            &["critical: the Traefik of n1 is down", "critical: the Traefik of n2 is down"],
        ),
    ];
    for (name, fault, answered, problems) in cases {
        let mut lab = Lab::reached();
        fault(&mut lab);
        lab.settle(NOW);
        assert_eq!(lab.answered(), answered, "{name}");
        assert_eq!(lab.traefik_and_port_problems(), problems, "{name}");
    }
}

#[test]
fn a_node_loses_its_floating_address_with_its_traefik_and_returns_to_dns_with_it() {
    let mut lab = Lab::reached();
    lab.add_floating(3);
    lab.add_middleware();
    lab.stop_traefik(3, 10, false);
    lab.settle(ago(300));
    assert_eq!(lab.holder(), 1);
    assert_eq!(lab.traefik_and_port_problems(), ["warning: the Traefik of n3 is down"]);
    assert!(lab.state.topology().is_withdrawn(lab.nodes[2], Family::V4));
    lab.report(3).traefik_outage = None;
    lab.settle(NOW);
    assert!(!lab.state.topology().is_withdrawn(lab.nodes[2], Family::V4));
}

#[test]
fn why_shows_the_decision_that_has_withdrawn_a_node() {
    let mut lab = Lab::reached();
    lab.add_middleware();
    lab.stop_traefik(3, 10, false);
    lab.settle(NOW);
    let withdrawn_at = Some(lab.state.revision());
    for about in [About::Node(lab.nodes[2]), About::Host(facts::host("hello.demo.test"))] {
        let explanation = why(&lab.state, &about).expect("an explanation");
        let fact = explanation.facts.iter().find(|fact| fact.text.contains("withdrawn")).expect("a fact");
        assert!(fact.steps.iter().any(|step| step.revision == withdrawn_at), "{fact:#?}");
    }
}
