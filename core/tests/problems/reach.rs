//! Evidence from outside: which verdicts, problems and moves follow from it.

mod served;
mod traefik;

use std::net::{IpAddr, SocketAddr};

use pangolin_core::{
    decide::{
        decide, leader_priority,
        reach::{Reach, WITHDRAWAL_MAX, WITHDRAWAL_MIN},
    },
    explain::alerts::heartbeat::is_alive,
    model::{
        cluster::tunnels::UNCROWDED_MAX,
        floating::{FloatingChange, FloatingDriver, FloatingReport, FloatingStep},
        reach::{
            FailureCause, Family, PortEvidence, PortUse, PublicPort, SiteFailure, TraefikOutage,
            WithdrawalChange,
        },
        record::{AdminState, NodeHealth, RecordData, RecordKind},
    },
    plan::dns_of,
};

use super::*;

const FLOATING: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 100));

fn ago(seconds: u64) -> Timestamp {
    NOW - Duration::from_secs(seconds)
}

fn port_of(n: usize, usage: PortUse) -> PublicPort {
    let number = if usage == PortUse::Https { 443 } else { 80 };
    PublicPort { usage, address: SocketAddr::from(([192, 0, 2, n as u8], number)) }
}

impl Lab {
    /// The site has reached HTTPS and HTTP of all nodes a minute ago, and they reach each other. `n1` leads.
    fn reached() -> Self {
        let mut lab = Self::new();
        facts::upgrade(&mut lab.state, feature::NEWEST);
        lab.apply(Body::LeaderStarted { term: 9, node: lab.nodes[0] });
        for n in 1..=3 {
            lab.apply(Body::NodeVerdict { node: lab.nodes[n - 1], verdict: NodeHealth::Up });
            lab.report(n).reach.has_tunnel = true;
            for (usage, purpose) in [(PortUse::Https, "https"), (PortUse::Http, "http")] {
                lab.report(n).public_ports.insert(port_of(n, usage).address, purpose.to_owned());
                *lab.evidence(n, usage) = PortEvidence {
                    arrival: Some(ago(60)),
                    arrived_sites: [(SITE, ago(60))].into(),
                    was_reached_by_nodes: true,
                    ..PortEvidence::default()
                };
            }
            (1..=3).filter(|tester| *tester != n).for_each(|tester| lab.test(tester, n, None));
        }
        lab
    }

    fn evidence(&mut self, n: usize, usage: PortUse) -> &mut PortEvidence {
        self.report(n).reach.ports.entry(port_of(n, usage)).or_default()
    }

    /// Sets the result of one node for both ports of another one.
    fn test(&mut self, tester: usize, n: usize, error: Option<&str>) {
        let results = [PortUse::Https, PortUse::Http]
            .map(|usage| (port_of(n, usage).address, error.map(str::to_owned)));
        let node = self.nodes[n - 1];
        self.report(tester).port_checks.insert(node, results.into());
    }

    /// The attempts of the site have failed for ten seconds.
    fn fail(&mut self, n: usize, usage: PortUse, count: u32) {
        let failure = SiteFailure { since: ago(10), count, cause: FailureCause::Timeout };
        self.evidence(n, usage).failures.insert(SITE, failure);
    }

    fn visit(&mut self, n: usize) {
        self.evidence(n, PortUse::Https).arrival = Some(ago(2));
    }

    /// An attempt of the site arrives.
    fn arrive(&mut self, n: usize, usage: PortUse) {
        self.evidence(n, usage).arrival = Some(ago(2));
        self.evidence(n, usage).arrived_sites.insert(SITE, ago(2));
    }

    /// Only the site fails at `n3`, and it has reached the others since.
    fn lose_route(&mut self) {
        self.fail(3, PortUse::Https, 2);
        self.fail(3, PortUse::Http, 2);
        self.arrive(1, PortUse::Https);
        self.arrive(2, PortUse::Https);
    }

    fn add_second_org(&mut self, trusts_first: bool) {
        let first = Key::Org(self.state.sites()[&SITE].org.clone());
        let spec = self.state.spec(&first).expect("an organisation").clone();
        let mut batch = Batch::default();
        batch.put(&self.state, first, &spec.merged(&json!({ "trustChecks": trusts_first })).expect("valid"));
        batch.put(&self.state, Key::Org(facts::slug("second")), &spec);
        self.apply(Body::Batch(Box::new(batch)));
    }

    fn add_floating(&mut self, holder: usize) {
        let node = self.nodes[holder - 1];
        for step in [
            FloatingStep::Added(FloatingDriver::Link),
            FloatingStep::Assigned { node, from_epoch: None },
            FloatingStep::Published,
        ] {
            self.apply(Body::Floating(Box::new(FloatingChange { address: FLOATING, step })));
        }
        let epoch = self.state.topology().floating_address(FLOATING).expect("an address").epoch;
        for n in 1..=3 {
            let report = FloatingReport { held: (n == holder).then_some(epoch), ..FloatingReport::default() };
            self.report(n).floating.insert(FLOATING, report);
        }
    }

    /// Applies the decisions about addresses until there is none, at this time of the state.
    fn settle(&mut self, time: Timestamp) {
        for _ in 0..10 {
            let commands = decide(&self.state, &self.situation().seen, self.nodes[0], NOW);
            let is_move = |body: &Body| matches!(body, Body::Withdrawal(_) | Body::Floating(_));
            let Some(body) = commands.into_iter().map(|command| command.body).find(is_move) else { return };
            self.state = self.state.at(time);
            self.apply(body);
        }
        panic!("the decisions do not end");
    }

    /// Returns the last bytes of the addresses of the application in DNS.
    fn answered(&self) -> Vec<u8> {
        let plan = dns_of(&self.state);
        let sets = plan.zones[0].sets.get(&facts::host("hello.demo.test")).expect("the name");
        let last =
            |data: &RecordData| if let RecordData::A(address) = data { address.octets()[3] } else { 0 };
        let mut found: Vec<u8> = sets[&RecordKind::A].data.iter().map(last).collect();
        found.sort_unstable();
        found
    }

    fn holder(&self) -> usize {
        let holder = self.state.topology().floating_address(FLOATING).and_then(|known| known.holder);
        1 + self.nodes.iter().position(|id| Some(*id) == holder).expect("a holder")
    }

    fn port_problems(&self) -> Vec<String> {
        let about_ports = self
            .problems()
            .into_iter()
            .filter(|one| matches!(one.kind, ProblemKind::BlockedPort | ProblemKind::Floating));
        about_ports.map(|problem| format!("{}: {}", problem.severity, problem.summary)).collect()
    }

    fn drain(&mut self, n: usize) {
        self.apply(Body::NodeAdmin { node: self.nodes[n - 1], admin: AdminState::Drained });
    }

    /// `n3` is no data node with a report, so only `n1` and `n2` test each other.
    fn without_third_node(&mut self) {
        self.apply(Body::NodeVerdict { node: self.nodes[2], verdict: NodeHealth::Down });
        self.reports.remove(&self.nodes[2]);
    }
}

/// Name, fault, the addresses in DNS, and the problems after the decisions.
type MoveCase = (&'static str, fn(&mut Lab), &'static [u8], &'static [&'static str]);

#[test]
fn addresses_move_only_towards_evidence() {
    let cases: [MoveCase; 14] = [
        ("no fault", |_| {}, &[1, 2, 3], &[]),
        ("a lost route", Lab::lose_route, &[1, 2], &["warning: n3 can't be reached from the internet"]),
        (
            "a firewall on one port",
            |lab| {
                lab.lose_route();
                lab.evidence(3, PortUse::Http).failures.clear();
            },
            &[1, 2],
            &["warning: port 443/tcp (https) of n3 is blocked"],
        ),
        ("one failed attempt", |lab| lab.fail(3, PortUse::Https, 1), &[1, 2, 3], &[]),
        (
            "the site has reached nothing since, although visitors arrive at another node",
            |lab| {
                lab.fail(3, PortUse::Https, 2);
                lab.visit(1);
            },
            &[1, 2, 3],
            &["warning: port 443/tcp (https) of n3 seems to be blocked"],
        ),
        (
            "the site has reached only another port since",
            |lab| {
                lab.fail(3, PortUse::Https, 2);
                lab.arrive(3, PortUse::Http);
                lab.visit(1);
            },
            &[1, 2, 3],
            &["critical: port 443/tcp (https) of n3 is blocked"],
        ),
        (
            "the only tester has just got its link back",
            |lab| {
                lab.without_third_node();
                lab.test(2, 1, Some("timeout"));
                lab.evidence(1, PortUse::Https).blocked_since = Some(ago(50));
                lab.evidence(2, PortUse::Https).recovered_at = Some(ago(1));
            },
            &[1, 2],
            &[],
        ),
        (
            "a visitor has arrived since",
            |lab| {
                lab.fail(3, PortUse::Https, 2);
                (1..=3).for_each(|n| lab.visit(n));
            },
            &[1, 2, 3],
            &[],
        ),
        (
            "the site has never reached this port anywhere",
            |lab| {
                lab.fail(3, PortUse::Https, 2);
                lab.arrive(1, PortUse::Http);
                (1..=3).for_each(|n| lab.evidence(n, PortUse::Https).arrived_sites.clear());
            },
            &[1, 2, 3],
            &["warning: port 443/tcp (https) of n3 seems to be blocked"],
        ),
        (
            "an organisation that nobody has trusted",
            |lab| {
                lab.add_second_org(false);
                lab.fail(3, PortUse::Https, 2);
                lab.arrive(1, PortUse::Https);
            },
            &[1, 2, 3],
            &["warning: port 443/tcp (https) of n3 seems to be blocked"],
        ),
        (
            "a trusted organisation",
            |lab| {
                lab.add_second_org(true);
                lab.lose_route();
            },
            &[1, 2],
            &["warning: n3 can't be reached from the internet"],
        ),
        (
            "only a drained node is reached",
            |lab| {
                lab.drain(1);
                lab.lose_route();
                lab.fail(2, PortUse::Https, 2);
                lab.evidence(2, PortUse::Https).arrival = None;
                lab.evidence(2, PortUse::Https).arrived_sites.clear();
            },
            &[1],
            &[
                "warning: port 443/tcp (https) of n2 is blocked",
                "warning: n3 can't be reached from the internet",
            ],
        ),
        (
            "a cut link, and nobody outside",
            |lab| {
                for n in 1..=3 {
                    lab.report(n).reach = Default::default();
                }
                [1, 2].into_iter().for_each(|tester| lab.test(tester, 3, Some("timeout")));
                [1, 2].into_iter().for_each(|n| lab.test(3, n, Some("timeout")));
            },
            &[1, 2, 3],
            &["critical: n3 can't be reached from the internet"],
        ),
        (
            "two data nodes accuse each other, and only one has a tunnel",
            |lab| {
                lab.without_third_node();
                for (n, other) in [(1, 2), (2, 1)] {
                    lab.test(other, n, Some("timeout"));
                    lab.evidence(n, PortUse::Https).blocked_since = Some(ago(10));
                }
                lab.report(2).reach.has_tunnel = false;
            },
            &[1],
            &["warning: n2 can't be reached from the internet"],
        ),
    ];
    check_moves(&cases);
}

fn check_moves(cases: &[MoveCase]) {
    for &(name, fault, answered, problems) in cases {
        let mut lab = Lab::reached();
        fault(&mut lab);
        lab.settle(NOW);
        assert_eq!(lab.answered(), answered, "{name}");
        assert_eq!(lab.port_problems(), problems, "{name}");
        assert!(is_alive(&lab.situation()), "{name}");
    }
}

#[test]
fn if_no_node_is_reached_the_name_stays_and_the_heartbeat_stops() {
    let mut lab = Lab::reached();
    lab.lose_route();
    lab.settle(NOW);
    for n in [1, 2] {
        lab.evidence(n, PortUse::Https).arrival = Some(ago(20));
        lab.evidence(n, PortUse::Https).arrived_sites.insert(SITE, ago(20));
        lab.fail(n, PortUse::Https, 2);
    }
    assert!(is_alive(&lab.situation()), "the site's own line can have failed");
    lab.arrive(1, PortUse::Http);
    lab.lose_steady_visitors(1, 20);
    lab.settle(NOW);
    assert_eq!(lab.answered(), [1, 2]);
    assert!(!is_alive(&lab.situation()));
    let problems = lab.problems();
    assert_eq!(Effects::of(&problems).on(&lab.state.resources()[&RESOURCE]).0, ApplicationState::Fails);

    for n in [0, 1] {
        lab.apply(Body::Withdrawal(WithdrawalChange {
            node: lab.nodes[n],
            family: Family::V4,
            is_withdrawn: true,
            needs_arrival: false,
        }));
    }
    assert_eq!(lab.answered(), [1, 2, 3], "even if all are withdrawn");
}

#[test]
fn a_floating_address_leaves_an_unreached_holder_also_for_a_drained_node() {
    for drained in [&[][..], &[1, 2]] {
        let mut lab = Lab::reached();
        lab.add_floating(3);
        drained.iter().for_each(|n| lab.drain(*n));
        lab.lose_route();
        lab.settle(NOW);
        assert_eq!(lab.holder(), 1, "drained: {drained:?}");
        assert_eq!(lab.port_problems(), ["warning: n3 can't be reached from the internet"]);
        assert!(leader_priority(&lab.state, lab.nodes[2]) < leader_priority(&lab.state, lab.nodes[0]));
    }
}

#[test]
fn the_first_accusation_of_a_cut_node_does_not_move_a_floating_address() {
    for (seconds, accuses_back, holder) in [(1, false, 1), (7, true, 1), (7, false, 2)] {
        let mut lab = Lab::reached();
        lab.add_floating(1);
        lab.without_third_node();
        [1, 2].into_iter().for_each(|n| lab.report(n).reach = Default::default());
        lab.test(2, 1, Some("timeout"));
        lab.evidence(1, PortUse::Https).blocked_since = Some(ago(seconds));
        lab.test(1, 2, accuses_back.then_some("timeout"));
        lab.settle(NOW);
        assert_eq!(lab.holder(), holder, "after {seconds} s");
    }
}

#[test]
fn an_accusation_that_the_holder_has_not_noted_yet_moves_nothing() {
    let mut lab = Lab::reached();
    lab.add_floating(1);
    lab.without_third_node();
    lab.test(2, 1, Some("timeout"));
    lab.settle(NOW);
    assert_eq!(lab.holder(), 1);
}

#[test]
fn each_repeated_withdrawal_lasts_twice_as_long() {
    let mut lab = Lab::reached();
    let node = lab.nodes[2];
    let change = |is_withdrawn| {
        Body::Withdrawal(WithdrawalChange { node, family: Family::V4, is_withdrawn, needs_arrival: false })
    };
    for repeats in 0..8 {
        let least = (WITHDRAWAL_MIN * (1 << repeats)).min(WITHDRAWAL_MAX);
        lab.apply(change(true));
        let returns_after = |time: Duration| {
            let now = lab.state.time() + time;
            let mut seen = Observations::default();
            lab.reports.iter().for_each(|(id, report)| seen.insert(*id, now, report.clone()));
            decide(&lab.state, &seen, lab.nodes[0], now).iter().any(|command| command.body == change(false))
        };
        assert_eq!(
            [least - Duration::from_secs(1), least].map(returns_after),
            [false, true],
            "{repeats} repeats"
        );
        lab.apply(change(false));
    }
}

impl Lab {
    fn withdraw(&mut self, n: usize, is_withdrawn: bool) {
        let node = self.nodes[n - 1];
        self.apply(Body::Withdrawal(WithdrawalChange {
            node,
            family: Family::V4,
            is_withdrawn,
            needs_arrival: false,
        }));
    }

    /// A firewall in front of all nodes blocks HTTPS for the site and for visitors, while the site still reaches HTTP.
    fn block_all(&mut self) {
        self.fail_everywhere(PortUse::Https);
        self.arrive(1, PortUse::Http);
        self.lose_steady_visitors(1, 12);
    }

    fn fail_everywhere(&mut self, usage: PortUse) {
        (1..=3).for_each(|n| self.fail(n, usage, 2));
    }

    fn lose_steady_visitors(&mut self, n: usize, seconds: u64) {
        self.report(n).steady_visitors.insert(port_of(n, PortUse::Https), ago(seconds));
    }

    /// A visitor has acknowledged data on an open connection, this many seconds ago.
    fn serve(&mut self, n: usize, seconds: u64) {
        self.report(n).served_visitors.insert(port_of(n, PortUse::Https), ago(seconds));
    }

    /// Changes the failure of the site at HTTPS.
    fn claim(&mut self, n: usize) -> &mut SiteFailure {
        self.evidence(n, PortUse::Https).failures.get_mut(&SITE).expect("a failure")
    }

    /// The other nodes have failed at HTTPS for ten seconds.
    fn fail_tests(&mut self, n: usize) {
        let node = self.nodes[n - 1];
        for results in self.reports.values_mut().filter_map(|report| report.port_checks.get_mut(&node)) {
            results.insert(port_of(n, PortUse::Https).address, Some("timeout".to_owned()));
        }
        self.evidence(n, PortUse::Https).blocked_since = Some(ago(10));
    }

    /// All nodes admit only a CDN, which uses its connections to each of them.
    fn admit_only_cdn(&mut self) {
        for n in 1..=3 {
            self.fail_tests(n);
            self.serve(n, 1);
        }
    }
}

#[test]
fn a_withdrawn_node_is_shown_while_it_waits_and_returns_early_in_an_outage() {
    let mut lab = Lab::reached();
    lab.state = lab.state.at(ago(300));
    for _ in 0..6 {
        lab.withdraw(3, true);
        lab.withdraw(3, false);
    }
    lab.withdraw(3, true);
    lab.arrive(3, PortUse::Https);
    lab.settle(NOW);
    assert_eq!(lab.answered(), [1, 2]);
    assert_eq!(lab.port_problems(), ["warning: n3 is still withdrawn, and waits for its return"]);

    [1, 2].into_iter().for_each(|n| lab.fail(n, PortUse::Https, 2));
    lab.settle(NOW);
    assert_eq!(lab.answered(), [3]);
}

#[test]
fn the_only_tunnel_of_a_site_does_not_move_to_a_withdrawn_node() {
    let mut lab = Lab::reached();
    lab.state = lab.state.at(ago(30));
    let tunnel_key = TunnelKey([8; 32]);
    lab.apply(Body::ConnectorRegistered {
        site: SITE,
        tunnel_key,
        version: "1".to_owned(),
        multi_homed: false,
    });
    lab.apply(Body::SitePlaced { site: SITE, home: lab.nodes[0], standbys: lab.nodes[1..].to_vec() });
    lab.report(1).sockets.insert(SITE);
    [2, 3].into_iter().for_each(|n| lab.report(n).tunnels.clear());
    let next_home = |lab: &Lab| {
        let commands = decide(&lab.state, &lab.situation().seen, lab.nodes[0], NOW);
        commands.into_iter().find_map(|command| match command.body {
            Body::SitePlaced { home, .. } => Some(home),
            _ => None,
        })
    };
    assert_eq!(next_home(&lab), Some(lab.nodes[1]));
    lab.withdraw(2, true);
    assert_eq!(next_home(&lab), Some(lab.nodes[2]));
    lab.withdraw(1, true);
    assert!(next_home(&lab).is_none_or(|home| home == lab.nodes[0]), "a withdrawn home keeps it");
    lab.withdraw(1, false);
    assert_eq!(next_home(&lab), Some(lab.nodes[2]));
    lab.lose_route();
    assert!(next_home(&lab).is_none_or(|home| home == lab.nodes[0]), "n3 is about to be withdrawn");
}

#[test]
fn a_tunnel_of_a_crowded_node_is_evidence_only_after_it_could_have_expired() {
    for (more_sites, seconds, answered) in
        [(0, 6, &[1, 2][..]), (UNCROWDED_MAX, 6, &[1, 2, 3]), (UNCROWDED_MAX, 10, &[1, 2])]
    {
        let mut lab = Lab::reached();
        let org = lab.state.sites()[&SITE].org.clone();
        let mut batch = Batch::default();
        for id in (1000..).take(more_sites) {
            let site =
                json!({ "orgId": org, "name": format!("Site {id}"), "connectorId": format!("{id:015}") });
            facts::full::put(&mut batch, &lab.state, &Key::Site(SiteId(id)), &site);
        }
        if more_sites > 0 {
            lab.apply(Body::Batch(Box::new(batch)));
        }
        lab.fail(3, PortUse::Https, 2);
        *lab.claim(3) = SiteFailure { since: ago(seconds), count: 2, cause: FailureCause::NoRoute };
        lab.settle(NOW);
        assert_eq!(lab.answered(), answered, "{more_sites} more sites, {seconds} s");
    }
}

#[test]
fn a_new_address_is_not_withdrawn() {
    let mut lab = Lab::reached();
    lab.withdraw(3, true);
    let node = lab.nodes[2];
    let mut spec = lab.state.nodes()[&node].spec.clone();
    lab.apply(Body::NodeChanged { node, spec: Box::new(spec.clone()) });
    assert_eq!(lab.answered(), [1, 2]);
    spec.public_addresses = vec![[192, 0, 2, 33].into()];
    lab.apply(Body::NodeChanged { node, spec: Box::new(spec) });
    assert_eq!(lab.answered(), [1, 2, 33]);
}

#[test]
fn a_firewall_in_front_of_all_nodes_is_one_problem_and_its_repair_withdraws_nothing() {
    let mut lab = Lab::reached();
    lab.block_all();
    lab.settle(NOW);
    assert_eq!(lab.port_problems(), ["critical: port 443/tcp (https) of n1, n2 and n3 is blocked"]);
    let problem = lab.problems().into_iter().find(|one| one.kind == ProblemKind::BlockedPort).expect("found");
    assert_eq!(problem.fails, [RESOURCE]);
    assert!(!problem.remedy.contains("drain"), "{}", problem.remedy);

    lab.arrive(1, PortUse::Https);
    lab.evidence(1, PortUse::Https).recovered_at = Some(ago(2));
    lab.settle(NOW);
    assert_eq!(lab.answered(), [1, 2, 3], "the others have not tried again yet");
    lab.evidence(1, PortUse::Https).recovered_at = Some(ago(7));
    lab.settle(NOW);
    assert_eq!(lab.answered(), [1]);
}

#[test]
fn only_an_arrival_over_ipv6_after_the_failure_of_ipv4_counts() {
    for (seconds, expected) in [(60, Reach::NotReached), (2, Reach::Outside)] {
        let mut lab = Lab::reached();
        lab.block_all();
        let port =
            PublicPort { usage: PortUse::Https, address: "[2001:db8::1]:443".parse().expect("an address") };
        let evidence = PortEvidence { arrival: Some(ago(seconds)), ..PortEvidence::default() };
        lab.report(1).reach.ports.insert(port, evidence);
        assert_eq!(lab.situation().reach().reach(PortUse::Https), expected, "{seconds} s ago");
    }
}

#[test]
fn an_old_arrival_is_shown_with_its_age() {
    let lab = Lab::reached();
    let situation = lab.situation();
    let texts = [60, 420].map(|seconds| situation.reach().describe_arrival(Some(ago(seconds))));
    assert_eq!(texts, ["reached from outside", "reached from outside 7 min ago"]);
}

#[test]
fn a_restart_does_not_end_a_withdrawal_that_only_a_site_could_cause() {
    let mut lab = Lab::reached();
    lab.lose_route();
    lab.settle(ago(300));
    lab.report(3).reach.has_tunnel = false;
    for usage in [PortUse::Https, PortUse::Http] {
        *lab.evidence(3, usage) = PortEvidence::default();
    }
    lab.settle(NOW);
    assert_eq!(lab.answered(), [1, 2]);
    lab.visit(3);
    lab.settle(NOW);
    assert_eq!(lab.answered(), [1, 2, 3]);
}

#[test]
fn an_application_is_reached_as_far_as_someone_else_has_connected() {
    type Case = (&'static str, fn(&mut Lab), Reach);
    fn forget_arrivals(lab: &mut Lab) {
        (1..=3).for_each(|n| lab.report(n).reach = Default::default());
    }
    let cases: [Case; 6] = [
        ("from outside", |_| {}, Reach::Outside),
        ("only by nodes", forget_arrivals, Reach::ByNodes),
        (
            "by nobody",
            |lab| {
                forget_arrivals(lab);
                (1..=3).for_each(|n| lab.report(n).port_checks.clear());
            },
            Reach::NotChecked,
        ),
        ("at no node", Lab::block_all, Reach::NotReached),
        ("not by the only site", |lab| lab.fail_everywhere(PortUse::Https), Reach::ByNodes),
        ("by a CDN", Lab::admit_only_cdn, Reach::Outside),
    ];
    for (name, change, expected) in cases {
        let mut lab = Lab::reached();
        change(&mut lab);
        assert_eq!(
            lab.situation().reach().of_resources().of(&lab.state.resources()[&RESOURCE]),
            Some(expected),
            "{name}"
        );
    }
}

#[test]
fn a_provider_that_fails_is_no_outage_while_visitors_arrive() {
    let mut lab = Lab::reached();
    lab.add_floating(3);
    let failure = FloatingReport { failure: Some("status 503".to_owned()), ..FloatingReport::default() };
    lab.report(3).floating.insert(FLOATING, failure);
    assert_eq!(lab.port_problems(), ["critical: the floating address 192.0.2.100 does not work"]);
    assert_eq!(
        lab.problems().iter().find(|one| one.kind == ProblemKind::Floating).expect("found").fails,
        [RESOURCE]
    );
    let port = PublicPort { usage: PortUse::Https, address: SocketAddr::new(FLOATING, 443) };
    lab.report(3).reach.ports.insert(port, PortEvidence { arrival: Some(ago(1)), ..PortEvidence::default() });
    assert_eq!(lab.port_problems(), ["warning: n3 can't check the floating address 192.0.2.100"]);
}
