//! What goes down after a loss, and the failure tolerance, in small clusters.

use std::net::{IpAddr, SocketAddr};

use pangolin_core::{
    Body, ClusterState, DomainId, NodeId, Object, Observations, Outcome, Report, ResourceId, SiteId,
    TargetId, Timestamp,
    explain::problems::{
        Situation,
        what_if::{Affected, Dependencies, Effect, Loss},
    },
    model::{
        access::{AccessChange, AccessSettings},
        delegation::{DelegationSeen, ParentAnswer},
        dns::{AnswerPolicy, DnsChange},
        legacy::{
            CatalogChange as C, RetiredAccess, RetiredBody, RetiredDns, RoutingChange, TargetRouting,
            TrafficChange,
        },
        observation::{ConnectorSeen, Reachability, TargetFailure, TargetHealth},
        record::{AdminState, Digest, Method, NodeHealth, NodeRole, NodeSpec, RecordData, TunnelKey},
        routing::{PathMatch, PathRule},
        traffic::{PortKind, PortRules},
    },
};

use crate::facts::{self, admitted, beginning, command, host, sealed, slug, spec, token};

const NOW: Timestamp = Timestamp(100_000);
const ALIVE: Reachability = Reachability { alive: true, since: Timestamp(0) };
/// The site and the resource `hello.demo.test`.
const HOME: SiteId = SiteId(2);
const HELLO: ResourceId = ResourceId(4);

/// A cluster whose nodes are numbered from 1. Node N has the address 192.0.2.N.
struct Lab {
    state: ClusterState,
    ids: Vec<NodeId>,
    /// Reports of the nodes; `None` if one does not respond.
    reports: Vec<Option<Report>>,
    voters: usize,
}

fn address(n: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, n])
}

impl Lab {
    /// Creates nodes that are up, are in the delegation, and have a tunnel to the site. Its home is node 2.
    fn new(nodes: u8) -> Self {
        let state = facts::applied(&beginning());
        let mut lab =
            Self { ids: state.nodes().keys().copied().collect(), state, reports: Vec::new(), voters: 0 };
        for n in 3..=nodes {
            lab.join(spec(&format!("n{n}"), n));
        }
        for node in lab.ids.clone() {
            lab.apply(Body::NodeVerdict { node, verdict: NodeHealth::Up });
        }
        lab.reports = vec![Some(Report::default()); lab.ids.len()];
        lab.voters = usize::from(nodes - 1 + nodes % 2).min(5);
        lab.apply(Body::SitePlaced { site: HOME, home: lab.id(2), standbys: vec![lab.id(1)] });
        let all: Vec<u8> = (1..=nodes).collect();
        lab.connect(HOME, true, &all);
        lab.delegate("demo.test", &all);
        lab
    }

    fn join(&mut self, spec: NodeSpec) {
        let n = spec.spki.0[0];
        let mut token = token(n, Timestamp(u64::MAX));
        token.role = spec.role;
        self.apply(Body::TokenCreated(Box::new(token)));
        self.apply(admitted(n, spec));
        self.ids = self.state.nodes().keys().copied().collect();
    }

    fn id(&self, n: u8) -> NodeId {
        self.ids[usize::from(n) - 1]
    }

    fn report(&mut self, n: u8) -> &mut Report {
        self.reports[usize::from(n) - 1].as_mut().expect("a node that responds")
    }

    fn apply(&mut self, body: Body) -> Option<Object> {
        let index = self.state.revision().index + 1;
        match self.state.apply(index, &command(index, body)) {
            Outcome::Done(object) => object,
            refused => panic!("{refused:?}"),
        }
    }

    fn catalog(&mut self, change: C) -> Option<Object> {
        self.apply(Body::Retired(RetiredBody::Catalog(Box::new(change))))
    }

    fn dns(&mut self, change: DnsChange) {
        self.apply(Body::Dns(Box::new(change)));
    }

    fn record(&mut self, name: &str, data: RecordData) {
        self.dns(DnsChange::Retired(RetiredDns::RecordAdded { name: host(name).into(), ttl: None, data }));
    }

    fn change_node(&mut self, n: u8, change: impl FnOnce(&mut NodeSpec)) {
        let mut spec = self.state.nodes()[&self.id(n)].spec.clone();
        change(&mut spec);
        self.apply(Body::NodeChanged { node: self.id(n), spec: Box::new(spec) });
    }

    fn region(&mut self, nodes: &[u8]) {
        for n in nodes {
            self.change_node(*n, |spec| spec.region = Some(slug("eu")));
        }
    }

    fn stop(&mut self, n: u8) {
        self.reports[usize::from(n) - 1] = None;
        self.apply(Body::NodeVerdict { node: self.id(n), verdict: NodeHealth::Down });
    }

    fn drain(&mut self, n: u8) {
        self.apply(Body::NodeAdmin { node: self.id(n), admin: AdminState::Drained });
    }

    fn connect(&mut self, site: SiteId, multi_homed: bool, nodes: &[u8]) {
        let mut key = [200; 32];
        key[..8].copy_from_slice(&site.0.to_be_bytes());
        self.apply(Body::ConnectorRegistered {
            site,
            tunnel_key: TunnelKey(key),
            version: "1".to_owned(),
            multi_homed,
        });
        for report in self.reports.iter_mut().flatten() {
            report.tunnels.remove(&site);
        }
        for n in nodes {
            self.report(*n).tunnels.insert(site, ALIVE);
        }
    }

    fn parent(&mut self, zone: &str, found: ParentAnswer) {
        for report in self.reports.iter_mut().flatten() {
            report.delegations.insert(host(zone), DelegationSeen::new(NOW, found.clone()));
        }
    }

    fn delegate(&mut self, zone: &str, nodes: &[u8]) {
        let servers = nodes.iter().map(|n| (host(&format!("n{n}.demo.test")), [address(*n)].into()));
        self.parent(zone, ParentAnswer::Servers(servers.collect()));
    }

    fn site(&mut self) -> SiteId {
        let number = self.state.sites().len();
        let name = format!("s{number}");
        let connector_id = format!("{number:015}");
        let created = C::SiteCreated {
            id: None,
            org: slug("acme"),
            nice_id: None,
            name,
            connector_id,
            connector_secret: Digest([1; 32]),
        };
        let Some(Object::Site(id)) = self.catalog(created) else { panic!("no site") };
        id
    }

    fn make_local(&mut self, site: SiteId, nodes: &[u8]) {
        let nodes = Some(nodes.iter().map(|n| self.id(*n)).collect());
        self.apply(Body::Retired(RetiredBody::Traffic(Box::new(TrafficChange::LocalSiteSet {
            site,
            nodes,
        }))));
    }

    fn local_site(&mut self, nodes: &[u8]) -> SiteId {
        let site = self.site();
        self.make_local(site, nodes);
        site
    }

    fn target(&mut self, resource: ResourceId, site: SiteId, method: Method) -> TargetId {
        let host = "10.0.0.5".to_owned();
        let port = 80;
        let created = C::TargetCreated { id: None, resource, site, method, host, port, health_check: None };
        let Some(Object::Target(id)) = self.catalog(created) else { panic!("no target") };
        id
    }

    fn resource(&mut self, domain: DomainId, name: &str, site: SiteId) {
        let created = C::ResourceCreated {
            id: None,
            org: slug("acme"),
            nice_id: None,
            name: name.to_owned(),
            domain,
            host: host(name),
        };
        let Some(Object::Resource(id)) = self.catalog(created) else { panic!("no resource") };
        self.target(id, site, Method::Http);
    }

    /// Publishes `shop.example` in a zone of its own.
    fn shop(&mut self) {
        let created = C::DomainCreated { id: None, org: slug("acme"), name: host("shop.example") };
        let Some(Object::Domain(id)) = self.catalog(created) else { panic!("no domain") };
        self.resource(id, "shop.example", HOME);
    }

    fn open_ssh(&mut self, site: SiteId) {
        self.target(HELLO, site, Method::Tcp);
        let opened = TrafficChange::PortOpened {
            resource: HELLO,
            kind: PortKind::Tcp(2222),
            rules: PortRules::usual(PortKind::Tcp(2222)),
        };
        self.apply(Body::Retired(RetiredBody::Traffic(Box::new(opened))));
    }

    fn policy(&mut self, policy: AnswerPolicy) {
        self.dns(DnsChange::Retired(RetiredDns::PolicySet { resource: HELLO, policy }));
    }

    fn fail(&mut self, n: u8, target: TargetId) {
        self.report(n)
            .failing_targets
            .insert(target, TargetFailure { since: NOW, reason: "refused".to_owned(), fault: None });
    }

    fn pass_checks(&mut self, nodes: &[u8]) {
        let target = self.first_target();
        for n in nodes {
            self.report(*n).targets.insert(target, TargetHealth::Healthy);
        }
    }

    fn first_target(&self) -> TargetId {
        self.state.targets_of(HELLO).next().expect("a target").id
    }

    fn second_connector(&mut self) {
        let seen = |active| ConnectorSeen { address: SocketAddr::from(([198, 51, 100, 1], 1)), active };
        self.report(1).connectors.insert(HOME, vec![seen(true), seen(false)]);
    }

    fn situation(&self) -> Situation {
        let mut seen = Observations::default();
        let mut node = self.ids[0];
        for (id, report) in self.ids.iter().zip(&self.reports) {
            if let Some(report) = report {
                seen.insert(*id, NOW, report.clone());
                node = *id;
            }
        }
        let voters = self.ids.iter().copied().take(self.voters).collect();
        let has_leader = self.reports.iter().take(self.voters).flatten().count() > self.voters / 2;
        Situation {
            state_size: 0,
            agents: Default::default(),
            state: self.state.clone(),
            seen,
            now: NOW,
            clock: NOW,
            node,
            voters,
            has_leader,
            clocks: [].into(),
        }
    }

    fn loss(&self, text: &str) -> Loss {
        let node = |n: &str| self.id(n.parse().expect("a number"));
        match text {
            "site" => Loss::Site(HOME),
            "connector" => Loss::Connector(HOME),
            "eu" => Loss::Region(slug("eu")),
            _ => text
                .strip_prefix("remove n")
                .map_or_else(|| Loss::Node(node(&text[1..])), |n| Loss::Removal(node(n))),
        }
    }
}

/// Returns the first label of a name, and its part.
fn short(Affected { name, part }: &Affected) -> String {
    let label = name.as_str().split('.').next().unwrap_or_default();
    part.as_ref().map_or_else(|| label.to_owned(), |part| format!("{label}:{part}"))
}

/// Returns the sorted consequences: names that go down, `~` before degraded ones, `!` before those that fail already, `?` if
/// something is not checked, and `changes` if they stop.
fn consequences(dependencies: &Dependencies<'_>, loss: &Loss) -> String {
    let forecast = dependencies.forecast(loss);
    let mut words = std::collections::BTreeSet::new();
    for outage in &forecast.outages {
        assert!(!outage.risk.reason.is_empty() && outage.risk.remedy.ends_with('.'), "{outage:?}");
        let mark = if outage.effect == Effect::Down { "" } else { "~" };
        words.extend(outage.names.iter().map(|name| format!("{mark}{}", short(name))));
    }
    words.extend(dependencies.failing.iter().map(|name| format!("!{}", short(name))));
    words.extend((!dependencies.unchecked.is_empty()).then(|| "?".to_owned()));
    words.extend(forecast.changes_stop.map(|_| "changes".to_owned()));
    Vec::from_iter(words).join(" ")
}

/// Description, number of nodes, preparation, failure tolerance, and the consequences of some losses.
type Case = (&'static str, u8, fn(&mut Lab), usize, &'static [(&'static str, &'static str)]);

fn check(cases: &[Case]) {
    for (what, nodes, prepare, tolerance, losses) in cases {
        let mut lab = Lab::new(*nodes);
        prepare(&mut lab);
        let situation = lab.situation();
        let dependencies = Dependencies::of(&situation);
        for (loss, expected) in *losses {
            assert_eq!(consequences(&dependencies, &lab.loss(loss)), *expected, "{what}: without {loss}");
        }
        assert_eq!(dependencies.tolerance().nodes, *tolerance, "{what}: {}", dependencies.tolerance());
        let is_harmless = |id: &NodeId| {
            let forecast = dependencies.forecast(&Loss::Node(*id));
            forecast.changes_stop.is_none() && forecast.names_down().is_empty()
        };
        assert_eq!(
            lab.ids.iter().all(is_harmless),
            *tolerance > 0,
            "{what}: the tolerance contradicts the forecasts"
        );
    }
}

#[rustfmt::skip]
#[test]
fn changes_need_a_majority_and_traffic_needs_a_data_node() {
    check(&[
        ("three nodes", 3, |_| {}, 1, &[("n1", ""), ("n2", ""), ("site", "hello"), ("connector", "hello")]),
        ("five nodes", 5, |_| {}, 2, &[("n5", "")]),
        ("a voter and a learner", 2, |_| {}, 0, &[("n1", "changes"), ("n2", ""), ("remove n1", "")]),
        ("a node is down", 3, |lab| lab.stop(3), 0, &[("n1", "changes"), ("n3", ""), ("remove n3", "")]),
        ("two nodes are down", 3, |lab| { lab.stop(2); lab.stop(3) }, 0, &[("n1", "changes control hello")]),
        ("a region with a majority", 3, |lab| lab.region(&[1, 2]), 1, &[("eu", "changes")]),
        ("a drained node votes and answers DNS queries", 3, |lab| { lab.drain(1); lab.delegate("demo.test", &[1]) }, 0,
            &[("n1", "control hello"), ("n2", "")]),
        ("drained nodes serve if no other one does", 3, |lab| { lab.drain(1); lab.drain(3) }, 1, &[("n2", "~control ~hello")]),
        ("a witness", 2, |lab| {
            lab.join(NodeSpec { role: NodeRole::Witness, ..spec("n3", 3) });
            lab.reports.push(Some(Report::default()));
            lab.voters = 3;
            lab.region(&[1, 2]);
        }, 1, &[("n1", ""), ("n3", ""), ("eu", "changes control hello")]),
        ("credentials expire without a majority", 3, |lab| {
            let settings = AccessSettings { public: false, ..AccessSettings::public() };
            lab.apply(Body::Access(Box::new(AccessChange::Retired(RetiredAccess::Set { resource: HELLO, settings: Some(Box::new(settings)) }))));
            lab.region(&[1, 2]);
        }, 1, &[("n1", ""), ("eu", "changes hello:protected access")]),
    ]);
}

#[rustfmt::skip]
#[test]
fn names_need_the_hosts_that_their_parent_names() {
    fn secondary(lab: &mut Lab, zone: &str) {
        lab.dns(DnsChange::TransferKeySet { name: host("key"), secret: Some(sealed()) });
        lab.dns(DnsChange::Retired(RetiredDns::SecondarySet { zone: host(zone), address: (address(53), 53).into(), key: Some(host("key")) }));
    }
    check(&[
        ("only the first node", 3, |lab| lab.delegate("demo.test", &[1]), 0,
            &[("n1", "control hello"), ("remove n1", "control hello"), ("n2", "")]),
        ("two of five nodes", 5, |lab| lab.delegate("demo.test", &[1, 2]), 1, &[("n1", "")]),
        ("a removed node does not count", 3, |lab| lab.delegate("demo.test", &[1, 9]), 0, &[("n1", "control hello")]),
        ("nor does one that is down", 5, |lab| { lab.delegate("demo.test", &[1, 5]); lab.stop(5) }, 0, &[("n1", "control hello")]),
        ("all of them are down", 5, |lab| { lab.delegate("demo.test", &[5]); lab.stop(5) }, 1, &[("n1", "!control !hello")]),
        ("a secondary", 3, |lab| { secondary(lab, "demo.test"); lab.delegate("demo.test", &[1, 53]) }, 1, &[("n1", "")]),
        ("a secondary that the parent lacks", 3, |lab| { secondary(lab, "demo.test"); lab.delegate("demo.test", &[1]) }, 0,
            &[("n1", "control hello")]),
        ("name servers in the zone of the cluster", 3, |lab| {
            lab.shop();
            lab.delegate("shop.example", &[1, 2, 3]);
            lab.delegate("demo.test", &[1]);
        }, 0, &[("n1", "control hello shop"), ("n2", "")]),
        ("one name server has glue", 3, |lab| {
            lab.shop();
            let servers = [(host("ns.shop.example"), [address(2)].into()), (host("n3.demo.test"), [address(3)].into())];
            lab.parent("shop.example", ParentAnswer::Servers(servers.into()));
            lab.delegate("demo.test", &[1]);
            lab.region(&[1, 2]);
        }, 0, &[("n1", "control hello"), ("n2", ""), ("eu", "changes control hello shop")]),
        ("an alias of the control host", 3, |lab| {
            lab.shop();
            lab.parent("shop.example", ParentAnswer::Alias(host("control.demo.test")));
            lab.delegate("demo.test", &[1]);
        }, 0, &[("n1", "control hello shop"), ("n2", "")]),
        ("an alias of a node", 3, |lab| { lab.shop(); lab.parent("shop.example", ParentAnswer::Alias(host("n2.demo.test"))) }, 0,
            &[("n1", ""), ("n2", "shop")]),
        ("addresses in the parent", 3, |lab| { lab.shop(); lab.parent("shop.example", ParentAnswer::Addresses([address(3)].into())) }, 0,
            &[("n1", ""), ("n3", "shop")]),
        ("addresses only for the name of the zone", 3,
            |lab| lab.parent("demo.test", ParentAnswer::Addresses([1, 2, 3].map(address).into())), 1, &[("n1", "?")]),
        ("a delegated domain in a zone that is not", 3, |lab| {
            lab.catalog(C::DomainCreated { id: None, org: slug("acme"), name: host("apps.shop.example") });
            lab.shop();
            lab.parent("shop.example", ParentAnswer::Missing);
            lab.delegate("apps.shop.example", &[2]);
        }, 0, &[("n2", "? apps")]),
        ("a zone without names", 3, |lab| {
            lab.catalog(C::DomainCreated { id: None, org: slug("acme"), name: host("mail.example") });
            lab.delegate("mail.example", &[2]);
        }, 0, &[("n2", "mail")]),
        ("no result yet", 3, Lab::shop, 1, &[("n1", "?")]),
        ("an unknown parent", 3, |lab| lab.parent("demo.test", ParentAnswer::Unknown("timeout".to_owned())), 1, &[("n1", "?")]),
        ("no delegation", 3, |lab| lab.parent("demo.test", ParentAnswer::Missing), 1, &[("n1", "?")]),
        ("other servers", 3, |lab| lab.delegate("demo.test", &[9]), 1, &[("n1", "?")]),
        ("an alias of itself", 3, |lab| lab.parent("demo.test", ParentAnswer::Alias(host("demo.test"))), 1, &[("n1", "?")]),
    ]);
}

#[rustfmt::skip]
#[test]
fn names_need_a_node_in_their_answers_that_accepts_visitors() {
    fn block(lab: &mut Lab, n: u8) {
        let id = lab.id(n);
        let at = SocketAddr::from((address(n), 443));
        lab.report(n).serving = Some(true);
        lab.report(n).public_ports.insert(at, "https".to_owned());
        lab.report(1).port_checks.insert(id, [(at, Some("timeout".to_owned()))].into());
    }
    check(&[
        ("a fixed address", 3, |lab| lab.record("hello.demo.test", RecordData::A([192, 0, 2, 3].into())), 0,
            &[("n3", "hello"), ("n2", "")]),
        ("the address of a proxy", 3, |lab| lab.record("hello.demo.test", RecordData::A([203, 0, 113, 1].into())), 1, &[("n3", "?")]),
        ("only the home", 3, |lab| { lab.policy(AnswerPolicy::Home); lab.region(&[1, 2]) }, 1,
            &[("n1", ""), ("n2", "~hello"), ("eu", "changes hello")]),
        ("the nearest nodes", 3, |lab| { lab.policy(AnswerPolicy::Nearest); lab.region(&[1, 2]) }, 1,
            &[("n1", ""), ("eu", "changes hello")]),
        ("the nearest node", 3, |lab| { lab.policy(AnswerPolicy::Nearest); lab.region(&[1]) }, 1, &[("n1", "~hello")]),
        ("one node has IPv6", 3, |lab| lab.change_node(3, |spec| spec.public_addresses.push("2001:db8::3".parse().expect("IPv6"))), 1,
            &[("n3", "~control ~hello"), ("n1", "")]),
        ("one node has IPv4", 3, |lab| {
            lab.change_node(2, |spec| spec.public_addresses = vec!["2001:db8::2".parse().expect("IPv6")]);
            lab.change_node(3, |spec| spec.public_addresses = vec!["2001:db8::3".parse().expect("IPv6")]);
        }, 0, &[("n1", "control hello")]),
        ("blocked ports", 3, |lab| { block(lab, 2); block(lab, 3) }, 0, &[("n1", "control hello"), ("n2", "")]),
        ("a blocked node stays in the answers", 3, |lab| { block(lab, 2); lab.drain(3) }, 0, &[("n1", "control hello")]),
        ("only one node opens a port", 3, |lab| {
            lab.open_ssh(HOME);
            for n in [1, 2] {
                lab.report(n).closed_ports.insert(PortKind::Tcp(2222), "in use".to_owned());
            }
        }, 0, &[("n3", "hello:2222/tcp"), ("n1", "")]),
    ]);
}

#[rustfmt::skip]
#[test]
fn names_need_a_path_to_a_working_target() {
    check(&[
        ("a local site on one node", 3, |lab| lab.make_local(HOME, &[2]), 0, &[("n2", "hello"), ("n1", ""), ("connector", "")]),
        ("a local site on all nodes", 3, |lab| { lab.make_local(HOME, &[]); lab.pass_checks(&[1, 2, 3]) }, 1,
            &[("n2", ""), ("site", "hello")]),
        ("its target has no health check", 3, |lab| lab.make_local(HOME, &[]), 1, &[("n2", "?")]),
        ("its check passes on one node", 3, |lab| { lab.make_local(HOME, &[]); lab.pass_checks(&[2]) }, 0, &[("n2", "hello"), ("n1", "")]),
        ("its target works from one of them", 3, |lab| { lab.make_local(HOME, &[1, 2]); lab.fail(2, lab.first_target()) }, 0,
            &[("n1", "hello"), ("n2", "")]),
        ("a second site", 3, |lab| { let site = lab.local_site(&[1]); lab.target(HELLO, site, Method::Http); }, 1,
            &[("n1", ""), ("site", ""), ("connector", "")]),
        ("its target fails", 3, |lab| { let site = lab.local_site(&[1]); let id = lab.target(HELLO, site, Method::Http); lab.fail(1, id) },
            1, &[("site", "hello")]),
        ("the only target fails", 3, |lab| lab.fail(1, lab.first_target()), 1, &[("site", "!hello")]),
        ("an offline site", 3, |lab| lab.connect(HOME, true, &[]), 1, &[("n1", "!hello")]),
        ("a port in another site", 3, |lab| { let site = lab.local_site(&[1]); lab.open_ssh(site) }, 0,
            &[("n1", "hello:2222/tcp"), ("site", "hello:web requests without a path rule")]),
        ("a path in another site", 3, |lab| {
            let site = lab.local_site(&[1]);
            let target = lab.target(HELLO, site, Method::Http);
            let rule = PathRule::new(PathMatch::Prefix, "/api").expect("a path");
            let routing = TargetRouting { path: Some(rule), ..TargetRouting::default() };
            lab.apply(Body::Retired(RetiredBody::Routing(Box::new(RoutingChange::TargetSet { target, routing }))));
        }, 0, &[("n1", "hello:/api/*")]),
        ("a connector reaches one node", 3, |lab| lab.connect(HOME, true, &[3]), 0, &[("n3", "hello"), ("n2", "")]),
        ("it has three tunnels to one region", 7, |lab| { lab.connect(HOME, true, &[5, 6, 7]); lab.region(&[5, 6, 7]) }, 2,
            &[("eu", "~hello")]),
        ("a single tunnel moves", 3, |lab| { lab.connect(HOME, false, &[2]); lab.region(&[1, 2]) }, 1,
            &[("n1", ""), ("n2", "~hello"), ("eu", "changes hello")]),
        ("half of the nodes move it without a majority", 2, |lab| lab.connect(HOME, false, &[1]), 0, &[("n1", "changes ~hello")]),
        ("its connector needs the control host", 3, |lab| {
            lab.connect(HOME, false, &[2]);
            lab.report(2).sockets.insert(HOME);
            lab.shop();
            lab.parent("shop.example", ParentAnswer::Addresses([address(1), address(3)].into()));
            lab.delegate("demo.test", &[2]);
        }, 0, &[("n2", "control hello shop")]),
        ("a second connector", 3, Lab::second_connector, 1, &[("connector", "~hello"), ("site", "hello")]),
        ("it needs a majority", 3, |lab| { lab.second_connector(); lab.stop(2); lab.stop(3) }, 0, &[("connector", "changes hello")]),
    ]);
}

#[test]
fn the_tolerance_names_its_limit() {
    let mut lab = Lab::new(3);
    let text = |lab: &Lab| Dependencies::of(&lab.situation()).tolerance().to_string();
    assert_eq!(text(&lab), "tolerates 1 node failure (changes need 2 of 3 voting nodes)");
    lab.delegate("demo.test", &[1]);
    assert_eq!(text(&lab), "tolerates no node failure (the delegation of demo.test leads only to n1)");
    lab.parent("demo.test", ParentAnswer::Missing);
    assert_eq!(
        text(&lab),
        "tolerates 1 node failure (changes need 2 of 3 voting nodes; not checked for every name)"
    );
}
