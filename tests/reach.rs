//! Evidence from outside, with real nodes and connectors behind a router. The profile `outside` of `pangolin-chaos` has all
//! combinations of faults, and measures their times.

#![expect(clippy::print_stdout, reason = "the output of a failed test shows which problems were listed")]

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use pangolin_chaos::{
    connector::Connector,
    testbed::routed::{
        Blocked, Family, GREETER_PORT, LastingVisitor, Layout, NetworkFault, Port, Receiver, RoutedBed,
        RoutedOptions, edit_config, read_greeting,
    },
};
use pangolin_wire::{Explanation, ProblemList};

use crate::{
    cases::networks::ip,
    hosts::{isolation::enter_isolation, wait_for},
    vpn::lab::until,
};

async fn start(options: RoutedOptions) -> Option<RoutedBed> {
    if !enter_isolation() {
        return None;
    }
    Some(RoutedBed::start(&options, |_, _| Ok(())).await.expect("a cluster"))
}

fn problems(bed: &RoutedBed) -> Option<ProblemList> {
    serde_json::from_str(&bed.try_pangolinctl(0, "-o json problems", "").ok()?.stdout).ok()
}

/// Waits until exactly these problems are listed.
#[track_caller]
fn expect_problems(bed: &RoutedBed, expected: &[&str]) -> ProblemList {
    let mut last = Vec::new();
    until(&format!("the problems {expected:?}"), || {
        let list = problems(bed)?;
        let found: Vec<String> = list.problems.iter().map(|problem| problem.summary.clone()).collect();
        if found != last {
            println!("problems: {found:?}");
        }
        last = found;
        (last == expected).then_some(list)
    })
}

#[track_caller]
fn wait_until_reached(bed: &RoutedBed) {
    let is_reached =
        |list: &ProblemList| list.applications.iter().all(|one| one.reach.as_deref() == Some("outside"));
    until("all applications are reached from outside", || problems(bed).filter(is_reached));
}

fn why(bed: &RoutedBed, name: &str) -> String {
    let explanation: Explanation =
        serde_json::from_str(&bed.pangolinctl(&format!("-o json why {name}")).expect("why")).expect("JSON");
    explanation.verdict.expect("a verdict")
}

fn holder(bed: &RoutedBed, family: Family) -> usize {
    until("one holder", || match bed.network.holders(family.floating_address()).expect("addresses")[..] {
        [only] => Some(only),
        _ => None,
    })
}

#[tokio::test]
async fn a_single_node_names_each_closed_port_and_its_service_sees_no_attempt() {
    let Some(bed) = start(RoutedOptions::new(Layout::Single)).await else { return };
    let receiver = bed.add_receiver().expect("a receiver");
    let published = NetworkFault::HostFirewall(0, Port::Tcp(GREETER_PORT));
    bed.network.inject(published).expect("a firewall");
    let greeter = bed.publish_greeter().expect("a service");
    expect_problems(&bed, &["port 2222/tcp (ssh.demo.test) of n1 seems to be blocked"]);
    assert!(why(&bed, "ssh").contains("might be unreachable"));

    // Only `why` probes the service itself.
    let known = greeter.connections();
    bed.network.repair(published).expect("no firewall");
    expect_problems(&bed, &[]);
    wait_until_reached(&bed);
    assert_eq!(greeter.connections(), known, "an attempt has reached the service");
    read_greeting(bed.network.site(0), Family::V4.node_address(0), Duration::from_secs(10))
        .expect("a visitor in the site");

    let dns = [Port::Udp(53), Port::Tcp(53)].map(|port| NetworkFault::HostFirewall(0, port));
    dns.iter().for_each(|fault| bed.network.inject(*fault).expect("a firewall"));
    until("a person's question finds port 53", || {
        why(&bed, "web");
        problems(&bed)?
            .problems
            .iter()
            .any(|problem| problem.summary == "port 53 (dns) of n1 is blocked")
            .then_some(())
    });
    dns.iter().for_each(|fault| bed.network.repair(*fault).expect("no firewall"));
    expect_problems(&bed, &[]);

    bed.network.inject(NetworkFault::HostFirewall(0, Port::Tcp(443))).expect("a firewall");
    let list = expect_problems(&bed, &["port 443/tcp (https) of n1 is blocked"]);
    assert!(list.summary.contains("1 of 2 applications fails"), "{}", list.summary);
    let alert =
        || receiver.alerts().expect("alerts").into_iter().find(|alert| alert.title.contains("port 443/tcp"));
    until("an alert", alert);
}

#[tokio::test]
async fn without_checks_nothing_is_said_to_work_and_no_exit_code_changes() {
    if !enter_isolation() {
        return;
    }
    let options = RoutedOptions::new(Layout::Single);
    let bed = RoutedBed::start(&options, |cluster, _| {
        edit_config(&cluster.nodes[0], "[node]\n", "[node]\ncheck_ports = false\n")
    });
    let bed = bed.await.expect("a cluster");
    until("a page", || bed.visit(Family::V4.node_address(0)).ok());
    assert!(why(&bed, "web").contains("is not checked from outside"), "{}", why(&bed, "web"));
    let status = bed.pangolinctl("status").expect("exit code 0");
    assert!(
        status.starts_with("All is well, as far as checked: 1 application not checked from outside"),
        "{status}"
    );
}

#[tokio::test]
async fn a_floating_address_leaves_a_holder_without_routes_and_a_foreign_claim_is_reported() {
    let Some(bed) = start(RoutedOptions { floating: true, ..RoutedOptions::new(Layout::Witness) }).await
    else {
        return;
    };
    wait_until_reached(&bed);
    let address = Family::V4.floating_address();
    let first = holder(&bed, Family::V4);
    let other = 1 - first;
    bed.pangolinctl(&format!("node drain n{}", other + 1)).expect("drained");

    bed.network.inject(NetworkFault::DefaultRoutesLost(first)).expect("no routes");
    until("the drained node serves", || {
        (holder(&bed, Family::V4) == other && bed.visit(address).is_ok()).then_some(())
    });
    expect_problems(&bed, &[&format!("n{} can't be reached from the internet", first + 1)]);
    bed.pangolinctl(&format!("node undrain n{}", other + 1)).expect("in service");
    bed.network.repair(NetworkFault::DefaultRoutesLost(first)).expect("routes");
    expect_problems(&bed, &[]);

    let stranger = bed.network.add_neighbour(50).expect("a host");
    ip(&stranger, &format!("link set eth0 address 02:00:00:00:00:50\naddr add {address}/32 dev eth0\n"));
    let list = expect_problems(&bed, &[&format!("another host claims the floating address {address}")]);
    assert!(list.problems[0].cause.contains("02:00:00:00:00:50"), "{}", list.problems[0].cause);
    assert_eq!(holder(&bed, Family::V4), other, "the address does not return");
}

#[tokio::test]
async fn a_newt_counts_through_its_tunnel() {
    let Some(newt) = crate::newt::program() else { return };
    let options = RoutedOptions { sites: vec![Connector::Newt(newt)], ..RoutedOptions::new(Layout::Witness) };
    let Some(bed) = start(options).await else { return };
    wait_until_reached(&bed);
    // The leader first moves the tunnel away from the control socket.
    let home = wait_for("a tunnel and a control socket on different nodes", || async {
        let status = bed.cluster.status().await.ok()?;
        let site = status.sites.first()?;
        let home = site.home.filter(|home| site.tunnels == [*home] && site.socket != Some(*home))?;
        Some(bed.cluster.position(&status, home).expect("a node"))
    })
    .await;
    let other = 1 - home;
    let address = Family::V4.node_address(other);
    bed.network.inject(NetworkFault::PublicLinkCut(home)).expect("no link");
    let answers = || bed.resolve(other, "web.demo.test", Family::V4).ok();
    until("DNS drops the node", || (answers()? == [address]).then_some(()));
    expect_problems(&bed, &[&format!("n{} can't be reached from the internet", home + 1)]);
    until("a page", || bed.visit(address).ok());
}

/// A cluster whose visitors keep their connections while only checks fail.
struct Visited {
    visitors: Vec<LastingVisitor>,
    receiver: Receiver,
    bed: RoutedBed,
}

impl Visited {
    fn new(bed: RoutedBed, addresses: &[IpAddr]) -> Self {
        let receiver = bed.add_receiver().expect("a receiver");
        let visit = |address: &IpAddr| {
            until("a page", || bed.visit(*address).ok());
            bed.keep_visiting(*address).expect("a visitor")
        };
        let visited = Self { visitors: addresses.iter().map(visit).collect(), receiver, bed };
        visited.expect_responses();
        wait_until_reached(&visited.bed);
        visited
    }

    /// Waits for another response on each connection.
    #[track_caller]
    fn expect_responses(&self) {
        for visitor in &self.visitors {
            let responses = || visitor.responses().expect("an open connection");
            let before = responses();
            until("another response", || (responses() > before).then_some(()));
        }
    }

    /// Waits until the only problem about ports and addresses has a summary with this start and end. `why` starts the attempts.
    #[track_caller]
    fn expect_warning(&self, application: &str, start: &str, end: &str) {
        let mut last = Vec::new();
        let mut next_question = Instant::now();
        let list = until(&format!("the warning `{start} … {end}`"), || {
            if last.is_empty() && Instant::now() >= next_question {
                // It fails while the leadership moves.
                let _ = self.bed.try_pangolinctl(0, &format!("why {application}"), "");
                next_question = Instant::now() + QUESTION_INTERVAL;
            }
            let list = problems(&self.bed)?;
            let found = port_problems(&list);
            if found != last {
                println!("problems: {found:?}");
            }
            last = found;
            matches!(&last[..], [only] if only.starts_with(start) && only.ends_with(end)).then_some(list)
        });
        assert!(list.applications.iter().all(|one| one.state != "fails"), "{}", list.summary);
    }

    /// Checks that the heartbeat continues, no connection was cut, and no critical alert was sent.
    #[track_caller]
    fn expect_no_outage(&self) {
        let before = self.receiver.heartbeats().len();
        until("another heartbeat", || (self.receiver.heartbeats().len() > before).then_some(()));
        self.expect_responses();
        let alerts = self.receiver.alerts().expect("alerts");
        let mut alerted = alerts.iter().flat_map(|alert| &alert.problems);
        assert!(alerted.all(|problem| problem.severity != "critical"), "{alerts:#?}");
    }

    #[track_caller]
    fn repair(&self, fault: NetworkFault) {
        self.bed.network.repair(fault).expect("no firewall");
        until("the end of the warning", || port_problems(&problems(&self.bed)?).is_empty().then_some(()));
    }

    /// On a busy host, a node can be down for a moment. But none must have been withdrawn.
    #[track_caller]
    fn expect_all_in_dns(&self) {
        let answers = || self.bed.resolve(0, "web.demo.test", Family::V4).ok();
        until("all nodes in DNS", || (answers()? == node_addresses()).then_some(()));
        let events = until("the events", || self.bed.pangolinctl("events --limit 500").ok());
        assert!(!events.contains("IPv4 address withdrawn"), "{events}");
    }
}

fn port_problems(list: &ProblemList) -> Vec<String> {
    let about_ports =
        list.problems.iter().filter(|one| ["blocked_port", "floating"].contains(&one.kind.as_str()));
    about_ports.map(|problem| problem.summary.clone()).collect()
}

fn node_addresses() -> [IpAddr; 3] {
    [0, 1, 2].map(|node| Family::V4.node_address(node))
}

/// More frequent questions would use up the budget for attempts.
const QUESTION_INTERVAL: Duration = Duration::from_secs(10);
const SITE_FAILS: &str = "site demo/home can't connect to";

#[tokio::test]
async fn a_holder_that_bans_a_site_keeps_its_floating_address_and_its_visitors() {
    let Some(bed) = start(RoutedOptions { floating: true, ..RoutedOptions::new(Layout::Three) }).await else {
        return;
    };
    let visited = Visited::new(bed, &[Family::V4.floating_address()]);
    let node = holder(&visited.bed, Family::V4);
    visited.bed.network.inject(NetworkFault::SiteBanned { node, site: 0 }).expect("a firewall");
    visited.expect_warning("web", SITE_FAILS, &format!("of n{} over IPv4", node + 1));
    until("the withdrawal", || {
        let list = problems(&visited.bed)?;
        list.problems.iter().any(|problem| problem.remedy.contains("DNS answers leave out")).then_some(())
    });
    visited.expect_no_outage();

    // A new visitor ends the failure, while the withdrawal continues.
    until("a page", || visited.bed.visit(Family::V4.node_address(node)).ok());
    visited.expect_no_outage();
    assert_eq!(holder(&visited.bed, Family::V4), node);
}

#[tokio::test]
async fn a_site_that_blocks_a_port_or_ipv6_is_one_warning() {
    let Some(bed) = start(RoutedOptions::new(Layout::Three)).await else { return };
    let _greeter = bed.publish_greeter().expect("a service");
    let visited = Visited::new(bed, &node_addresses());

    let port = NetworkFault::SiteFirewall(0, Blocked::TcpPort(GREETER_PORT));
    visited.bed.network.inject(port).expect("a firewall");
    visited.expect_warning("ssh", &format!("{SITE_FAILS} port 2222 of n1, n2 and n3 over IPv4"), "");
    visited.expect_no_outage();
    visited.repair(port);

    visited.bed.network.inject(NetworkFault::SiteFirewall(0, Blocked::Ipv6)).expect("a firewall");
    visited.expect_warning("web", SITE_FAILS, "of n1, n2 and n3 over IPv6");
    visited.expect_no_outage();
    visited.expect_all_in_dns();
}

#[tokio::test]
async fn a_site_that_drops_tcp_causes_no_outage() {
    let Some(bed) = start(RoutedOptions::new(Layout::Three)).await else { return };
    let visited = Visited::new(bed, &node_addresses());
    visited.bed.network.inject(NetworkFault::SiteFirewall(0, Blocked::Tcp)).expect("a firewall");
    visited.expect_warning("web", &format!("{SITE_FAILS} port 443 of n1, n2 and n3 over IPv"), "");
    visited.expect_no_outage();
    visited.expect_all_in_dns();
}

#[tokio::test]
async fn nodes_that_admit_only_a_cdn_stay_in_dns() {
    let Some(bed) = start(RoutedOptions::new(Layout::Three)).await else { return };
    let addresses = node_addresses();
    let visited = Visited::new(bed, &addresses);
    // A check between two firewalls would rightly find one node blocked while another is reached.
    let network = &visited.bed.network;
    std::thread::scope(|scope| {
        for node in 0..addresses.len() {
            scope.spawn(move || network.inject(NetworkFault::OnlyVisitorAdmitted(node)).expect("a firewall"));
        }
    });
    let warning = "the nodes seem to admit only some clients at port 443";
    visited.expect_warning("web", warning, "such as a CDN");
    until("a new connection of the CDN", || visited.bed.visit(addresses[0]).ok());
    visited.expect_no_outage();
    visited.expect_all_in_dns();
    visited.expect_warning("web", warning, "such as a CDN");
}
