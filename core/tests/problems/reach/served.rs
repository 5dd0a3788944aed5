//! Served visitors and filters: failed checks that are no outage.

use super::*;

#[test]
fn a_served_visitor_outweighs_only_the_claim_of_a_single_site() {
    const BANNED: &str = "warning: site acme/home can't connect to the ports 80 and 443 of n3 over IPv4";
    const LOST: &str = "warning: n3 can't be reached from the internet";
    /// Name, further evidence, the holder of the floating address, and the problem.
    type Case = (&'static str, fn(&mut Lab), usize, &'static str);
    let cases: [Case; 10] = [
        ("a visitor is served", |lab| lab.serve(3, 1), 3, BANNED),
        (
            "at the floating address",
            |lab| {
                let port = PublicPort { usage: PortUse::Https, address: SocketAddr::new(FLOATING, 443) };
                lab.report(3).reach.ports.insert(port, PortEvidence::default());
                lab.report(3).served_visitors.insert(port, ago(1));
            },
            3,
            BANNED,
        ),
        ("a quiet connection was served before the failure", |lab| lab.serve(3, 30), 3, BANNED),
        (
            "it has not been served for 35 seconds of the failure",
            |lab| {
                lab.claim(3).since = ago(35);
                lab.serve(3, 40);
            },
            1,
            LOST,
        ),
        (
            "new visitors have stopped too",
            |lab| {
                lab.serve(3, 11);
                lab.lose_steady_visitors(3, 11);
            },
            1,
            LOST,
        ),
        ("at another node", |lab| lab.serve(1, 1), 1, LOST),
        (
            "more than a minute ago",
            |lab| {
                lab.claim(3).since = ago(100);
                lab.evidence(3, PortUse::Https).arrival = Some(ago(200));
                lab.evidence(3, PortUse::Http).arrival = Some(ago(200));
                lab.evidence(3, PortUse::Https).arrived_sites.clear();
                lab.serve(3, 61);
            },
            1,
            LOST,
        ),
        (
            "the node has no route",
            |lab| {
                lab.claim(3).cause = FailureCause::NoRoute;
                lab.serve(3, 1);
            },
            1,
            LOST,
        ),
        (
            "the other nodes fail too",
            |lab| {
                lab.evidence(3, PortUse::Http).failures.clear();
                lab.fail_tests(3);
                lab.serve(3, 1);
            },
            1,
            "warning: port 443/tcp (https) of n3 is blocked",
        ),
        (
            "the node could not yet report its visitors",
            |lab| lab.claim(3).since = ago(4),
            3,
            "critical: n3 can't be reached from the internet",
        ),
    ];
    for (name, change, holder, problem) in cases {
        let mut lab = Lab::reached();
        lab.add_floating(3);
        lab.lose_route();
        change(&mut lab);
        lab.settle(NOW);
        assert!(lab.state.topology().is_withdrawn(lab.nodes[2], Family::V4), "{name}");
        assert_eq!(lab.holder(), holder, "{name}");
        assert_eq!(lab.port_problems(), [problem], "{name}");
    }
}

#[test]
fn an_old_visit_during_the_ban_of_a_site_keeps_no_floating_address() {
    for (seconds, holder) in [(100, 3), (130, 1)] {
        let mut lab = Lab::reached();
        lab.add_floating(3);
        lab.lose_route();
        lab.claim(3).since = ago(3000);
        let old = PortEvidence {
            arrival: Some(ago(3100)),
            failures: lab.evidence(3, PortUse::Https).failures.clone(),
            ..PortEvidence::default()
        };
        *lab.evidence(3, PortUse::Https) = old;
        let port = PublicPort { usage: PortUse::Https, address: SocketAddr::new(FLOATING, 443) };
        let visited = PortEvidence { arrival: Some(ago(seconds)), ..PortEvidence::default() };
        lab.report(3).reach.ports.insert(port, visited);
        lab.settle(NOW);
        assert_eq!(lab.holder(), holder, "the last visitor has arrived {seconds} s ago");
    }
}

#[test]
fn a_new_visitor_at_a_withdrawn_holder_moves_nothing() {
    let mut lab = Lab::reached();
    lab.add_floating(3);
    lab.lose_route();
    lab.evidence(3, PortUse::Http).failures.clear();
    lab.serve(3, 1);
    lab.settle(NOW);
    lab.report(3).served_visitors.clear();
    lab.visit(3);
    lab.settle(NOW);
    assert_eq!(lab.holder(), 3);
    assert_eq!(lab.port_problems(), ["warning: n3 is still withdrawn, and waits for its return"]);
    assert!(lab.problems().iter().all(|problem| !problem.cause.contains("no check fails")));
}

#[test]
fn a_filter_is_one_warning_and_no_outage() {
    const AT_ALL_NODES: &[&str] =
        &["warning: site acme/home can't connect to port 443 of n1, n2 and n3 over IPv4"];
    const CDN: &[&str] = &["warning: the nodes seem to admit only some clients at port 443, such as a CDN"];
    check_moves(&[
        (
            "a banned site, and open connections",
            |lab| {
                lab.lose_route();
                lab.serve(3, 1);
            },
            &[1, 2],
            &["warning: site acme/home can't connect to the ports 80 and 443 of n3 over IPv4"],
        ),
        (
            "a banned site, and a new visitor",
            |lab| {
                lab.lose_route();
                lab.visit(3);
            },
            &[1, 2, 3],
            &["warning: site acme/home can't connect to port 80 of n3 over IPv4"],
        ),
        (
            "the site fails at all nodes",
            |lab| {
                lab.fail_everywhere(PortUse::Https);
                lab.arrive(1, PortUse::Http);
            },
            &[1, 2, 3],
            AT_ALL_NODES,
        ),
        (
            "steady visitors have ended long before",
            |lab| {
                lab.block_all();
                lab.lose_steady_visitors(1, 200);
            },
            &[1, 2, 3],
            AT_ALL_NODES,
        ),
        (
            "steady visitors have ended, but another one is served",
            |lab| {
                lab.block_all();
                lab.serve(2, 1);
            },
            &[1, 2, 3],
            AT_ALL_NODES,
        ),
        (
            "new visitors arrive at all nodes",
            |lab| {
                lab.block_all();
                (1..=3).for_each(|n| lab.visit(n));
            },
            &[1, 2, 3],
            AT_ALL_NODES,
        ),
        (
            "the site has lost its control socket",
            |lab| {
                for n in [1, 2] {
                    lab.fail(n, PortUse::Https, 2);
                    lab.claim(n).cause = FailureCause::NoControlSocket;
                }
            },
            &[1, 2, 3],
            &["warning: site acme/home can't connect to port 443 of n1 and n2 over IPv4"],
        ),
        (
            "the site blocks a port that it has reached before",
            |lab| lab.fail_everywhere(PortUse::Http),
            &[1, 2, 3],
            &["warning: site acme/home can't connect to port 80 of n1, n2 and n3 over IPv4"],
        ),
        (
            "the site has never reached that port",
            |lab| {
                lab.fail_everywhere(PortUse::Http);
                (1..=3).for_each(|n| lab.evidence(n, PortUse::Http).arrived_sites.clear());
            },
            &[1, 2, 3],
            &[
                "warning: port 80/tcp (http) of n1 seems to be blocked",
                "warning: port 80/tcp (http) of n2 seems to be blocked",
                "warning: port 80/tcp (http) of n3 seems to be blocked",
            ],
        ),
        (
            "IPv6 has never worked at the site",
            |lab| {
                for n in 1..=3 {
                    for (usage, number, purpose) in
                        [(PortUse::Https, 443, "https"), (PortUse::Http, 80, "http")]
                    {
                        let address = SocketAddr::from(([0x2001, 0xdb8, 0, 0, 0, 0, 0, n as u16], number));
                        let failure = SiteFailure { since: ago(10), count: 2, cause: FailureCause::Timeout };
                        let evidence =
                            PortEvidence { failures: [(SITE, failure)].into(), ..PortEvidence::default() };
                        lab.report(n).public_ports.insert(address, purpose.to_owned());
                        lab.report(n).reach.ports.insert(PublicPort { usage, address }, evidence);
                    }
                }
            },
            &[1, 2, 3],
            &["warning: site acme/home can't connect to the ports 80 and 443 of n1, n2 and n3 over IPv6"],
        ),
        ("a CDN", Lab::admit_only_cdn, &[1, 2, 3], CDN),
        (
            "the site fails too",
            |lab| {
                lab.admit_only_cdn();
                lab.block_all();
            },
            &[1, 2, 3],
            CDN,
        ),
        (
            "the CDN opens a new connection to one node, and does not use the others",
            |lab| {
                (1..=3).for_each(|n| lab.fail_tests(n));
                lab.visit(1);
            },
            &[1, 2, 3],
            CDN,
        ),
        (
            "one of two data nodes has neither a tunnel nor visitors",
            |lab| {
                lab.without_third_node();
                [1, 2].into_iter().for_each(|n| lab.fail_tests(n));
                lab.report(2).reach.has_tunnel = false;
                lab.serve(1, 1);
                lab.visit(1);
            },
            &[1],
            &["warning: port 443/tcp (https) of n2 is blocked"],
        ),
    ]);
}

#[test]
fn the_failure_of_the_only_site_at_all_nodes_is_an_outage_after_ten_minutes_without_visitors() {
    for (failed, served, is_outage) in [(590, 900, false), (600, 900, true), (700, 300, false)] {
        let mut lab = Lab::reached();
        lab.fail_everywhere(PortUse::Https);
        lab.arrive(1, PortUse::Http);
        for n in 1..=3 {
            lab.claim(n).since = ago(failed);
            lab.evidence(n, PortUse::Https).arrival = Some(ago(900));
            lab.evidence(n, PortUse::Https).arrived_sites.insert(SITE, ago(900));
        }
        lab.serve(2, served);
        assert_eq!(is_alive(&lab.situation()), !is_outage, "failed {failed} s, served {served} s ago");
    }
}

#[test]
fn a_single_node_fails_unless_it_serves_a_visitor() {
    for (served, is_outage) in [(80, true), (1, false)] {
        let mut lab = Lab::reached();
        let first = lab.nodes[0];
        lab.reports.retain(|id, _| *id == first);
        lab.fail(1, PortUse::Https, 2);
        lab.arrive(1, PortUse::Http);
        lab.serve(1, served);
        assert_eq!(is_alive(&lab.situation()), !is_outage, "served {served} s ago");
    }
}

#[test]
fn a_new_connection_does_not_make_a_node_better_whose_tests_fail_too() {
    let mut lab = Lab::reached();
    (1..=3).for_each(|n| lab.fail_tests(n));
    lab.visit(1);
    lab.report(3).reach.has_tunnel = false;
    lab.settle(NOW);
    assert_eq!(lab.answered(), [1, 2, 3]);
}
