//! Plans of nodes in a small cluster: DNS, edge and tunnels.

mod updates;

use std::{collections::BTreeMap, net::Ipv4Addr};

use pangolin_core::{
    Body, ClusterState, DomainId, NodeId, Object, Outcome, Plan, ResourceId, SiteId, Slug, TargetId,
    Timestamp,
    model::{
        Batch, Key, Secret, SiteSpec,
        cluster::tunnels::TunnelsChange,
        dns::{AnswerPolicy, DnsChange},
        legacy::{
            Action, CatalogChange as C, ObjectChange, Patch, RetiredBody, RetiredDns, RoutingChange,
            TargetPatch, TargetRouting, TrafficChange,
        },
        record::{
            AdminState, Digest, Method, NodeHealth, NodeRole, NodeSpec, RecordData, RecordKind, RecordSet,
            TunnelKey,
        },
        routing::{PathMatch, PathRule},
        traffic::{Balancing, PortKind, PortRules, Share},
    },
    plan,
    plan::{PlannedSet, ZonePlan},
    values::feature,
};

use crate::facts::{self, admitted, beginning, certificate, command, host, slug, spec, token};

const SITE: SiteId = SiteId(2);

struct Cluster {
    state: ClusterState,
    index: u64,
    nodes: [NodeId; 3],
}

impl Cluster {
    /// Creates a cluster with three nodes. `hello.demo.test` has a target in a site whose home is the second node.
    fn new() -> Self {
        let mut cluster = Self { state: ClusterState::default(), index: 0, nodes: [NodeId(0); 3] };
        for command in beginning() {
            cluster.index += 1;
            cluster.state.apply(cluster.index, &command);
        }
        cluster.apply(Body::TokenCreated(Box::new(token(3, Timestamp(u64::MAX)))));
        cluster.apply(admitted(3, spec("n3", 3)));
        let ids: Vec<NodeId> = cluster.state.nodes().keys().copied().collect();
        cluster.nodes.copy_from_slice(&ids);
        // New nodes are down at first.
        cluster.set_verdict(1, NodeHealth::Up);
        cluster.set_verdict(2, NodeHealth::Up);
        cluster.apply(Body::SitePlaced {
            site: SITE,
            home: cluster.nodes[1],
            standbys: vec![cluster.nodes[2], cluster.nodes[0]],
        });
        cluster
    }

    fn apply(&mut self, body: Body) {
        self.index += 1;
        let outcome = self.state.apply(self.index, &command(self.index, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    fn catalog(&mut self, change: C) {
        self.apply(Body::Retired(RetiredBody::Catalog(Box::new(change))));
    }

    fn traffic(&mut self, change: TrafficChange) {
        self.apply(Body::Retired(RetiredBody::Traffic(Box::new(change))));
    }

    fn dns(&mut self, change: DnsChange) {
        self.apply(Body::Dns(Box::new(change)));
    }

    /// Adds another node.
    fn join(&mut self, n: u8) -> NodeId {
        self.apply(Body::TokenCreated(Box::new(token(n, Timestamp(u64::MAX)))));
        self.apply(admitted(n, spec(&format!("n{n}"), n)));
        *self.state.nodes().keys().next_back().expect("a node")
    }

    fn set_verdict(&mut self, n: usize, verdict: NodeHealth) {
        self.apply(Body::NodeVerdict { node: self.nodes[n], verdict });
    }

    fn plan(&self) -> Plan {
        plan(&self.state, self.nodes[0])
    }

    fn zone(&self) -> ZonePlan {
        let plan = self.plan();
        assert_eq!(plan.dns.zones.len(), 1);
        plan.dns.zones[0].clone()
    }

    /// Returns the last octets of the IPv4 addresses of a name.
    fn address_octets(&self, name: &str) -> Vec<u8> {
        let zone = self.zone();
        let set = zone.sets.get(&host(name)).and_then(|sets| sets.get(&RecordKind::A));
        let data = set.into_iter().flat_map(|set| &set.data);
        data.map(|d| if let RecordData::A(a) = d { a.octets()[3] } else { 0 }).collect()
    }
}

#[test]
fn dns_answers_start_with_the_home_and_the_standbys() {
    assert_eq!(Cluster::new().address_octets("hello.demo.test"), [2, 3, 1]);
}

#[test]
fn dns_answers_do_not_contain_nodes_that_are_down() {
    let mut cluster = Cluster::new();
    cluster.set_verdict(1, NodeHealth::Down);
    assert_eq!(cluster.address_octets("hello.demo.test"), [3, 1]);
    assert_eq!(cluster.address_octets("control.demo.test"), [1, 3]);
    cluster.set_verdict(1, NodeHealth::Up);
    assert_eq!(cluster.address_octets("hello.demo.test"), [2, 3, 1]);
}

#[test]
fn if_all_nodes_are_down_dns_answers_contain_all_of_them() {
    let mut cluster = Cluster::new();
    for n in 0..3 {
        cluster.set_verdict(n, NodeHealth::Down);
    }
    assert_eq!(cluster.address_octets("hello.demo.test"), [2, 3, 1]);
}

#[test]
fn if_too_few_nodes_are_up_dns_answers_contain_all_of_them() {
    let mut cluster = Cluster::new();
    for n in 4..=6 {
        let joined = cluster.join(n);
        cluster.apply(Body::NodeVerdict { node: joined, verdict: NodeHealth::Up });
    }
    for n in 0..3 {
        cluster.set_verdict(n, NodeHealth::Down);
    }
    assert_eq!(cluster.address_octets("hello.demo.test"), [4, 5, 6], "half of the nodes");
    let nodes: Vec<NodeId> = cluster.state.nodes().keys().copied().collect();
    cluster.apply(Body::NodeVerdict { node: nodes[4], verdict: NodeHealth::Down });
    assert_eq!(cluster.address_octets("hello.demo.test"), [4, 6], "a third of the nodes");
    cluster.apply(Body::NodeVerdict { node: nodes[5], verdict: NodeHealth::Down });
    assert_eq!(cluster.address_octets("hello.demo.test"), [4, 2, 3, 1, 5, 6], "one of six nodes is too few");
}

#[test]
fn while_a_node_is_down_the_ttl_is_halved() {
    let mut cluster = Cluster::new();
    let ttl = |cluster: &Cluster, name: &str| cluster.zone().sets[&host(name)][&RecordKind::A].ttl;
    assert_eq!(ttl(&cluster, "hello.demo.test"), 30);
    cluster.set_verdict(2, NodeHealth::Down);
    assert_eq!((ttl(&cluster, "hello.demo.test"), ttl(&cluster, "control.demo.test")), (15, 15));
    assert_eq!(ttl(&cluster, "n1.demo.test"), 3600);
    cluster.set_verdict(2, NodeHealth::Up);
    cluster.apply(Body::NodeAdmin { node: cluster.nodes[2], admin: AdminState::Drained });
    assert_eq!(ttl(&cluster, "hello.demo.test"), 30, "a drained node is not a failure");
}

#[test]
fn each_policy_selects_its_nodes() {
    let mut cluster = Cluster::new();
    let with = |cluster: &mut Cluster, policy| {
        cluster.dns(DnsChange::Retired(RetiredDns::PolicySet { resource: ResourceId(4), policy }));
        cluster.address_octets("hello.demo.test")
    };
    assert_eq!(with(&mut cluster, AnswerPolicy::Home), [2]);
    assert_eq!(with(&mut cluster, AnswerPolicy::All), [2, 3, 1], "the order depends on the resource");
    assert_eq!(with(&mut cluster, AnswerPolicy::Nearest), [2, 3, 1], "clients without a known region");
    assert_eq!(with(&mut cluster, AnswerPolicy::HomeFirst), [2, 3, 1]);
    cluster.set_verdict(1, NodeHealth::Down);
    assert_eq!(with(&mut cluster, AnswerPolicy::Home), [3, 1], "the home is down");
    assert_eq!(with(&mut cluster, AnswerPolicy::All), [1, 3]);
}

#[test]
fn clients_get_the_nodes_of_their_region() {
    let mut cluster = Cluster::new();
    for (n, region) in [(1, "eu"), (2, "eu"), (3, "us")] {
        let spec = NodeSpec { region: Some(slug(region)), ..spec(&format!("n{n}"), n) };
        let node = cluster.nodes[usize::from(n) - 1];
        cluster.apply(Body::NodeChanged { node, spec: Box::new(spec) });
    }
    cluster.dns(DnsChange::Retired(RetiredDns::PolicySet {
        resource: ResourceId(4),
        policy: AnswerPolicy::Nearest,
    }));
    let near = |cluster: &Cluster, region: &str| {
        let zone = cluster.zone();
        let sets = zone.regional.get(&host("hello.demo.test")).and_then(|regions| regions.get(&slug(region)));
        let data = sets.into_iter().flat_map(|sets| sets[&RecordKind::A].data.clone());
        data.map(|d| d.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(near(&cluster, "eu"), ["192.0.2.2", "192.0.2.1"], "home first");
    assert_eq!(near(&cluster, "us"), ["192.0.2.3"]);
    // Without a leader, a node still returns regional answers. Its own address comes last.
    let own = ["192.0.2.2".parse().expect("an address")];
    let isolated = cluster.plan().dns.alone(&own, &[host("hello.demo.test")].into());
    let zone = isolated.zones.iter().find(|zone| zone.apex == host("demo.test")).expect("a zone");
    let sets = &zone.regional[&host("hello.demo.test")][&slug("eu")];
    let eu: Vec<String> = sets[&RecordKind::A].data.iter().map(ToString::to_string).collect();
    assert_eq!(eu, ["192.0.2.1", "192.0.2.2"]);
    cluster.set_verdict(2, NodeHealth::Down);
    assert_eq!(near(&cluster, "us"), Vec::<String>::new(), "clients of this region get the general answer");
    assert_eq!(cluster.address_octets("hello.demo.test"), [2, 1]);
}

#[test]
fn one_setting_selects_the_nearest_nodes_for_the_default_policy() {
    // The setting, the regions of the nodes and the policy; the regions with their own answers, and the use of the next one.
    type Case = (bool, [&'static str; 3], AnswerPolicy, &'static [&'static str], bool);
    let cases: [Case; 6] = [
        (true, ["de", "de", "us"], AnswerPolicy::HomeFirst, &["de", "us"], true),
        (true, ["de", "", "us"], AnswerPolicy::HomeFirst, &["de", "us"], false),
        (true, ["de", "de", ""], AnswerPolicy::HomeFirst, &[], false),
        (true, ["de", "de", "us"], AnswerPolicy::All, &[], true),
        (false, ["de", "de", "us"], AnswerPolicy::HomeFirst, &[], false),
        (false, ["de", "de", "us"], AnswerPolicy::Nearest, &["de", "us"], false),
    ];
    for (nearest_node, regions, policy, expected, uses_next_region) in cases {
        let mut cluster = Cluster::new();
        for ((n, region), node) in (1..).zip(regions).zip(cluster.nodes) {
            let spec = NodeSpec { region: region.parse().ok(), ..spec(&format!("n{n}"), n) };
            cluster.apply(Body::NodeChanged { node, spec: Box::new(spec) });
        }
        cluster.dns(DnsChange::Retired(RetiredDns::PolicySet { resource: ResourceId(4), policy }));
        facts::upgrade(&mut cluster.state, feature::NEWEST);
        let mut batch = Batch::default();
        facts::full::put(
            &mut batch,
            &cluster.state,
            &Key::Cluster,
            &serde_json::json!({ "nearestNode": nearest_node }),
        );
        facts::full::commit(&mut cluster.state, batch).expect("set");
        let zone = cluster.zone();
        let found: Vec<_> = zone.regional.values().flat_map(BTreeMap::keys).map(Slug::as_str).collect();
        assert_eq!(found, expected, "{nearest_node} {regions:?} {policy}");
        assert_eq!(cluster.plan().dns.uses_next_region, uses_next_region, "{nearest_node} {regions:?}");
    }
}

#[test]
fn records_of_operators_replace_generated_ones_in_every_region() {
    let mut cluster = Cluster::new();
    for n in 0..3 {
        let mut spec = spec(&format!("n{}", n + 1), n as u8 + 1);
        spec.region = Some(slug(if n == 2 { "us" } else { "eu" }));
        spec.public_addresses.push(format!("2001:db8::{}", n + 1).parse().expect("an address"));
        cluster.apply(Body::NodeChanged { node: cluster.nodes[n], spec: Box::new(spec) });
    }
    cluster.dns(DnsChange::Retired(RetiredDns::PolicySet {
        resource: ResourceId(4),
        policy: AnswerPolicy::Nearest,
    }));
    let kinds = |cluster: &Cluster| -> Vec<Vec<RecordKind>> {
        let zone = cluster.zone();
        let regions = zone.regional.get(&host("hello.demo.test")).into_iter().flat_map(BTreeMap::values);
        regions.map(|sets| sets.keys().copied().collect()).collect()
    };
    let v4 = RecordKind::A;
    let v6 = RecordKind::Aaaa;
    let https = RecordKind::HTTPS;
    assert_eq!(kinds(&cluster), [[v4, v6, https], [v4, v6, https]]);
    for (data, expected) in [
        (RecordData::Txt(b"v=spf1 -all".to_vec()), vec![vec![v4, v6, https]; 2]),
        (RecordData::A(Ipv4Addr::new(203, 0, 113, 9)), vec![vec![v6]; 2]),
        (RecordData::Aaaa("2001:db8::99".parse().expect("an address")), vec![]),
    ] {
        cluster.dns(DnsChange::Retired(RetiredDns::RecordAdded {
            name: host("hello.demo.test").into(),
            ttl: None,
            data: data.clone(),
        }));
        assert_eq!(kinds(&cluster), expected, "{data:?}");
    }
}

#[test]
fn https_records_of_resources_contain_their_addresses() {
    let mut cluster = Cluster::new();
    let binding = |cluster: &Cluster| {
        let sets = cluster.zone().sets[&host("hello.demo.test")].clone();
        sets.get(&RecordKind::HTTPS).map(|set| set.data[0].clone())
    };
    let expected = |last: &[u8]| {
        let mut data = vec![0, 1, 0, 0, 1, 0, 12];
        data.extend(b"\x02h2\x08http/1.1");
        data.extend([0, 4, 0, last.len() as u8 * 4]);
        last.iter().for_each(|last| data.extend([192, 0, 2, *last]));
        RecordData::Other(65, data)
    };
    assert_eq!(binding(&cluster), Some(expected(&[2, 3, 1])));
    cluster.set_verdict(1, NodeHealth::Down);
    assert_eq!(binding(&cluster), Some(expected(&[3, 1])));
    let data = RecordData::A(Ipv4Addr::new(203, 0, 113, 9));
    cluster.dns(DnsChange::Retired(RetiredDns::RecordAdded {
        name: host("hello.demo.test").into(),
        ttl: None,
        data,
    }));
    assert_eq!(binding(&cluster), None, "the protocols of the operator's addresses are unknown");
}

/// An HTTPS record (RFC 9460 §2.2): priority, target, and parameters by key.
type Binding = (u16, Vec<u8>, Vec<(u16, Vec<u8>)>);

fn read_binding(data: &RecordData) -> Binding {
    let RecordData::Other(65, bytes) = data else { panic!("{data:?}") };
    let number = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
    let mut at = 2;
    while bytes[at] > 0 {
        at += 1 + usize::from(bytes[at]);
    }
    let target = bytes[2..=at].to_vec();
    at += 1;
    let mut parameters = Vec::new();
    while at < bytes.len() {
        let key = number(at);
        let length = usize::from(number(at + 2));
        parameters.push((key, bytes[at + 4..at + 4 + length].to_vec()));
        at += 4 + length;
    }
    (number(0), target, parameters)
}

/// Checks that the hints of a name's HTTPS record match its address records. Returns the parameters of the HTTPS record.
fn check_https_record(sets: &BTreeMap<RecordKind, PlannedSet>) -> Vec<(u16, Vec<u8>)> {
    let set = &sets[&RecordKind::HTTPS];
    assert_eq!(set.data.len(), 1);
    let (priority, target, parameters) = read_binding(&set.data[0]);
    assert_eq!((priority, target), (1, vec![0]), "the target is the owner name");
    assert!(parameters.is_sorted_by(|a, b| a.0 < b.0), "in the order of their keys: {parameters:?}");
    let value = |key: u16| parameters.iter().find(|(other, _)| *other == key).map(|(_, value)| value.clone());
    assert_eq!(value(1).as_deref(), Some(&b"\x02h2\x08http/1.1"[..]), "the protocols of the edge");
    for (key, kind) in [(4, RecordKind::A), (6, RecordKind::Aaaa)] {
        let address_set = sets.get(&kind);
        let addresses = address_set.map(|set| {
            let bytes = set.data.iter().flat_map(|data| match data {
                RecordData::A(address) => address.octets().to_vec(),
                RecordData::Aaaa(address) => address.octets().to_vec(),
                other => panic!("{other:?}"),
            });
            bytes.collect::<Vec<u8>>()
        });
        assert_eq!(value(key), addresses, "the hints are the addresses");
        assert!(address_set.is_none_or(|address_set| address_set.ttl == set.ttl), "the TTLs are equal");
    }
    parameters
}

#[test]
fn https_records_match_the_address_records_of_all_published_names() {
    let mut cluster = Cluster::new();
    for n in 0..3 {
        let mut spec = spec(&format!("n{}", n + 1), n as u8 + 1);
        spec.region = Some(slug(if n == 2 { "us" } else { "eu" }));
        spec.public_addresses.push(format!("2001:db8::{}", n + 1).parse().expect("an address"));
        cluster.apply(Body::NodeChanged { node: cluster.nodes[n], spec: Box::new(spec) });
    }
    // The control host, a resource, a resource at the apex of a zone, and a wildcard.
    cluster.catalog(C::DomainCreated { id: None, org: slug("acme"), name: host("apex.test") });
    for (name, domain) in [("apex.test", "apex.test"), ("*.apps.demo.test", "demo.test")] {
        let mut domains = cluster.state.domains().values();
        let domain = domains.find(|known| known.name == host(domain)).expect("a domain").id;
        cluster.catalog(C::ResourceCreated {
            id: None,
            org: slug("acme"),
            nice_id: None,
            name: name.to_owned(),
            domain,
            host: host(name),
        });
    }
    cluster.dns(DnsChange::Retired(RetiredDns::PolicySet {
        resource: ResourceId(4),
        policy: AnswerPolicy::Nearest,
    }));
    let check_all = |cluster: &Cluster, ttl: u32, count: usize| {
        let dns = cluster.plan().dns;
        for name in ["hello.demo.test", "control.demo.test", "apex.test", "*.apps.demo.test"] {
            let zone = dns.zones.iter().find(|zone| host(name).is_within(&zone.apex)).expect("a zone");
            let sets = &zone.sets[&host(name)];
            let parameters = check_https_record(sets);
            let keys: Vec<u16> = parameters.iter().map(|(key, _)| *key).collect();
            assert_eq!(keys, [1, 4, 6], "{name}: there is no port parameter for the default port");
            assert_eq!(
                (sets[&RecordKind::HTTPS].ttl, sets[&RecordKind::A].data.len()),
                (ttl, count),
                "{name}"
            );
        }
        for near in dns.zones.iter().flat_map(|zone| zone.regional.values()).flat_map(BTreeMap::values) {
            check_https_record(near);
        }
        // Names without a published service have no HTTPS record.
        for name in ["n1.demo.test", "n2.demo.test", "demo.test"] {
            let zone = dns.zones.iter().find(|zone| zone.apex == host("demo.test")).expect("a zone");
            assert!(!zone.sets[&host(name)].contains_key(&RecordKind::HTTPS), "{name}");
        }
    };
    check_all(&cluster, 30, 3);
    cluster.set_verdict(1, NodeHealth::Down);
    check_all(&cluster, 15, 2);
    // With too few nodes in service, answers contain all of them.
    cluster.set_verdict(0, NodeHealth::Down);
    cluster.set_verdict(2, NodeHealth::Down);
    check_all(&cluster, 15, 3);
    for n in 0..3 {
        cluster.set_verdict(n, NodeHealth::Up);
    }
    // Without a leader, the addresses of the node itself come last, also in the hints.
    let own = ["192.0.2.2".parse().expect("an address"), "2001:db8::2".parse().expect("an address")];
    let isolated = cluster.plan().dns.alone(&own, &[host("hello.demo.test")].into());
    let zone = isolated.zones.iter().find(|zone| zone.apex == host("demo.test")).expect("a zone");
    let parameters = check_https_record(&zone.sets[&host("hello.demo.test")]);
    assert!(parameters[1].1.ends_with(&[192, 0, 2, 2]), "{parameters:?}");
    // All nodes use another port, and then two different ones.
    let set_port = |cluster: &mut Cluster, n: usize, port: u16| {
        let spec = cluster.state.nodes()[&cluster.nodes[n]].spec.clone();
        let spec = Box::new(NodeSpec { https_port: port, ..spec });
        cluster.apply(Body::NodeChanged { node: cluster.nodes[n], spec });
    };
    (0..3).for_each(|n| set_port(&mut cluster, n, 8443));
    let dns = cluster.plan().dns;
    let zone = dns.zones.iter().find(|zone| zone.apex == host("demo.test")).expect("a zone");
    let parameters = check_https_record(&zone.sets[&host("hello.demo.test")]);
    assert_eq!(parameters[1], (3, 8443_u16.to_be_bytes().to_vec()));
    set_port(&mut cluster, 0, 443);
    let dns = cluster.plan().dns;
    let zone = dns.zones.iter().find(|zone| zone.apex == host("demo.test")).expect("a zone");
    let sets = &zone.sets[&host("hello.demo.test")];
    assert!(
        sets.contains_key(&RecordKind::A) && !sets.contains_key(&RecordKind::HTTPS),
        "the nodes use different ports"
    );
}

#[test]
fn zones_for_secondaries_do_not_depend_on_health() {
    let mut cluster = Cluster::new();
    cluster.set_verdict(1, NodeHealth::Down);
    assert!(cluster.zone().fail_open.is_empty(), "there is no secondary");
    let key = host("transfer.key");
    cluster.dns(DnsChange::TransferKeySet { name: key.clone(), secret: Some(facts::sealed()) });
    let address = "192.0.2.53:53".parse().expect("an address");
    cluster.dns(DnsChange::Retired(RetiredDns::SecondarySet {
        zone: host("demo.test"),
        address,
        key: Some(key),
    }));
    cluster.dns(DnsChange::Retired(RetiredDns::RecordAdded {
        name: host("demo.test").into(),
        ttl: None,
        data: RecordData::Ns(host("ns.else.test")),
    }));
    let zone = cluster.zone();
    assert_eq!(zone.secondaries.len(), 1);
    assert_eq!(zone.fail_open[&host("hello.demo.test")][&RecordKind::A].data.len(), 3);
    assert_eq!(zone.fail_open[&host("hello.demo.test")][&RecordKind::A].ttl, 30);
    assert_eq!(cluster.address_octets("hello.demo.test"), [3, 1]);
    assert_eq!(zone.sets[&host("demo.test")][&RecordKind::Ns].data.len(), 4);
}

#[test]
fn without_a_leader_a_node_comes_last_for_sites_without_a_tunnel_to_it() {
    let cluster = Cluster::new();
    let own = ["192.0.2.2".parse().expect("an address")];
    let isolated = cluster.plan().dns.alone(&own, &[host("hello.demo.test")].into());
    let addresses = |name: &str| {
        let data = &isolated.zones[0].sets[&host(name)][&RecordKind::A].data;
        data.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(addresses("hello.demo.test"), ["192.0.2.3", "192.0.2.1", "192.0.2.2"]);
    assert_eq!(addresses("control.demo.test").len(), 3, "the answer contains all nodes");
}

#[test]
fn dns_settings_are_removed_with_their_zone_or_resource() {
    let mut cluster = Cluster::new();
    cluster.catalog(C::DomainCreated {
        id: Some(DomainId(30)),
        org: slug("acme"),
        name: host("example.org"),
    });
    let zone = host("example.org");
    cluster.dns(DnsChange::SigningStarted { zone, public: vec![1; 64], private: facts::sealed() });
    cluster.dns(DnsChange::Retired(RetiredDns::PolicySet {
        resource: ResourceId(4),
        policy: AnswerPolicy::All,
    }));
    assert!(cluster.plan().dns.zones[1].key.is_some());
    cluster.catalog(C::DomainRemoved(DomainId(30)));
    cluster.catalog(C::ResourceRemoved(ResourceId(4)));
    assert_eq!(*cluster.state.dns(), pangolin_core::model::dns::Dns::default());
}

#[test]
fn dns_answers_do_not_contain_drained_nodes_and_witnesses() {
    let mut cluster = Cluster::new();
    cluster.apply(Body::NodeAdmin { node: cluster.nodes[1], admin: AdminState::Drained });
    let witness =
        pangolin_core::model::record::JoinToken { role: NodeRole::Witness, ..token(4, Timestamp(u64::MAX)) };
    cluster.apply(Body::TokenCreated(Box::new(witness)));
    cluster.apply(admitted(4, spec("w", 4)));
    assert_eq!(cluster.address_octets("hello.demo.test"), [3, 1]);
    for n in 0..3 {
        cluster.set_verdict(n, NodeHealth::Down);
    }
    assert!(!cluster.address_octets("hello.demo.test").contains(&4), "not even when all others are down");
}

#[test]
fn name_server_records_do_not_depend_on_health() {
    let mut cluster = Cluster::new();
    let before = cluster.zone();
    cluster.set_verdict(1, NodeHealth::Down);
    let after = cluster.zone();
    for name in ["n1.demo.test", "n2.demo.test", "n3.demo.test"] {
        assert_eq!(before.sets.get(&host(name)), after.sets.get(&host(name)));
    }
    let servers = |zone: &ZonePlan| zone.sets[&host("demo.test")][&RecordKind::Ns].clone();
    assert_eq!(servers(&before).data.len(), 3);
    assert_eq!(servers(&before), servers(&after));
    assert!(after.serial > before.serial, "a change has a later serial");
}

#[test]
fn a_disabled_resource_is_neither_in_dns_nor_routed() {
    let mut cluster = Cluster::new();
    assert!(cluster.plan().edge.routes.contains_key(&host("hello.demo.test")));
    cluster.catalog(C::ResourceChanged { id: ResourceId(4), name: "Hello".to_owned(), enabled: false });
    assert!(cluster.address_octets("hello.demo.test").is_empty());
    assert!(!cluster.plan().edge.routes.contains_key(&host("hello.demo.test")));
}

#[test]
fn records_of_operators_replace_generated_ones() {
    let mut cluster = Cluster::new();
    let set = RecordSet { ttl: 77, data: vec![RecordData::A(Ipv4Addr::new(203, 0, 113, 9))] };
    let name = host("hello.demo.test");
    cluster.catalog(C::RecordSetSet { name: name.clone(), kind: RecordKind::A, set: Some(set) });
    assert_eq!(cluster.address_octets("hello.demo.test"), [9]);
    cluster.catalog(C::RecordSetSet { name, kind: RecordKind::A, set: None });
    assert_eq!(cluster.address_octets("hello.demo.test"), [2, 3, 1]);
}

#[test]
fn a_domain_within_another_one_has_no_own_zone() {
    let mut cluster = Cluster::new();
    cluster.catalog(C::DomainCreated { id: None, org: slug("acme"), name: host("lab.demo.test") });
    assert_eq!(cluster.plan().dns.zones.len(), 1);
    cluster.catalog(C::DomainCreated { id: None, org: slug("acme"), name: host("example.org") });
    let apexes: Vec<String> = cluster.plan().dns.zones.iter().map(|z| z.apex.to_string()).collect();
    assert_eq!(apexes, ["demo.test", "example.org"]);
}

#[test]
fn routes_contain_the_site_address_and_the_nodes_for_relays() {
    let plan = Cluster::new().plan();
    let route = &plan.edge.routes[&host("hello.demo.test")];
    assert_eq!(route.targets.len(), 1);
    let target = &route.targets[0];
    assert_eq!((target.id, target.site, target.method), (TargetId(5), SITE, Method::Http));
    assert_eq!(target.address, plan.tunnel.sites[&SITE].address);
    assert_eq!(target.port, plan.tunnel.sites[&SITE].targets[0].tunnel_port);
    assert_eq!(plan.edge.control_host, Some(host("control.demo.test")));
    assert_eq!(plan.edge.placements[&SITE].len(), 3);
}

#[test]
fn routes_contain_only_enabled_http_targets_of_enabled_sites() {
    let mut cluster = Cluster::new();
    cluster.catalog(C::TargetCreated {
        id: None,
        resource: ResourceId(4),
        site: SITE,
        method: Method::Tcp,
        host: "127.0.0.1".to_owned(),
        port: 22,
        health_check: None,
    });
    let targets = |cluster: &Cluster| cluster.plan().edge.routes[&host("hello.demo.test")].targets.len();
    assert_eq!(targets(&cluster), 1);
    assert_eq!(cluster.plan().tunnel.sites[&SITE].targets.len(), 2, "the connector gets both targets");
    cluster.catalog(C::SiteChanged { id: SITE, name: "Home".to_owned(), enabled: false });
    assert_eq!(targets(&cluster), 0);
    assert!(cluster.plan().tunnel.sites.is_empty(), "a disabled site has no tunnel");
}

#[test]
fn routes_depend_on_the_paths_of_targets() {
    let mut cluster = Cluster::new();
    let first = *cluster.state.targets().keys().next().expect("a target");
    let resource = cluster.state.targets()[&first].resource;
    let rule = |path| PathRule::new(PathMatch::Prefix, path).expect("a path");
    for path in ["/api", "/api/v2", "/api"] {
        cluster.catalog(C::TargetCreated {
            id: None,
            resource,
            site: SITE,
            method: Method::Https,
            host: "10.0.0.7".to_owned(),
            port: 443,
            health_check: None,
        });
        let target = *cluster.state.targets().keys().next_back().expect("a target");
        let routing = TargetRouting {
            path: Some(rule(path)),
            server_name: Some(host("backend.example.org")),
            ..TargetRouting::default()
        };
        cluster.apply(Body::Retired(RetiredBody::Routing(Box::new(RoutingChange::TargetSet {
            target,
            routing,
        }))));
    }
    let name = host("hello.demo.test");
    let route = cluster.plan().edge.routes[&name].clone();
    assert_eq!(route.targets.iter().map(|target| target.id).collect::<Vec<_>>(), [first]);
    let paths: Vec<_> = route.paths.iter().map(|(rule, route)| (rule.clone(), route.targets.len())).collect();
    assert_eq!(paths, [(rule("/api/v2"), 1), (rule("/api"), 2)]);
    assert_eq!(route.paths[0].1.targets[0].host, "backend.example.org");

    // Only a removed target leaves its path to others, not a disabled one.
    let target = route.paths[0].1.targets[0].id;
    let disabled = TargetPatch { enabled: Some(false), ..TargetPatch::default() };
    let action = Action::Update(Object::Target(target), Patch::Target(disabled));
    cluster.apply(Body::Retired(RetiredBody::Object(Box::new(ObjectChange { condition: None, action }))));
    assert!(cluster.plan().edge.routes[&name].paths[0].1.targets.is_empty());
    cluster.catalog(C::TargetRemoved(target));
    assert_eq!(cluster.plan().edge.routes[&name].paths.len(), 1);
    assert!(!cluster.state.legacy_tables().routing.targets.contains_key(&target));
}

#[test]
fn a_renewed_certificate_has_a_higher_generation_in_the_edge_plan() {
    let mut cluster = Cluster::new();
    let names = vec![host("*.demo.test"), host("demo.test")];
    cluster.apply(certificate(names.clone()));
    let first = cluster.plan().edge.certificates;
    cluster.apply(certificate(names));
    let second = cluster.plan().edge.certificates;
    assert_eq!((first.len(), second.len()), (1, 1));
    assert_eq!(first[0].id, second[0].id);
    assert_eq!((first[0].generation, second[0].generation), (1, 2));
}

#[test]
fn connectors_get_the_home_first_then_standbys_then_others() {
    let mut cluster = Cluster::new();
    let offers = |cluster: &Cluster| cluster.plan().tunnel.sites[&SITE].offers.clone();
    let [a, b, c] = cluster.nodes;
    assert_eq!(offers(&cluster), [b, c, a]);
    cluster.set_verdict(1, NodeHealth::Down);
    assert_eq!(offers(&cluster), [c, a, b], "a node that is down comes last");
    cluster.set_verdict(1, NodeHealth::Up);
    cluster.apply(Body::SitePlaced { site: SITE, home: c, standbys: vec![] });
    assert_eq!(offers(&cluster), [c, a, b]);
    cluster.set_verdict(0, NodeHealth::Down);
    cluster.apply(Body::NodeAdmin { node: c, admin: AdminState::Drained });
    assert_eq!(
        offers(&cluster),
        [b, a, c],
        "a drained node comes last, because its tunnel is closed only after another one is open"
    );
    cluster.apply(Body::NodeAdmin { node: c, admin: AdminState::Leaving });
    assert_eq!(offers(&cluster), [b, a]);
}

#[test]
fn the_home_of_a_single_homed_site_comes_first_even_if_it_is_down() {
    let mut cluster = Cluster::new();
    let offers = |cluster: &Cluster| cluster.plan().tunnel.sites[&SITE].offers.clone();
    let [a, b, c] = cluster.nodes;
    cluster.apply(Body::ConnectorRegistered {
        site: SITE,
        tunnel_key: TunnelKey([9; 32]),
        version: "1.13.0".to_owned(),
        multi_homed: false,
    });
    cluster.set_verdict(1, NodeHealth::Down);
    assert_eq!(offers(&cluster), [b, c, a], "its only tunnel might still work");
    cluster.apply(Body::NodeAdmin { node: b, admin: AdminState::Drained });
    assert_eq!(offers(&cluster), [c, a, b]);
}

#[test]
fn every_node_has_the_wireguard_peers_of_all_sites() {
    let mut cluster = Cluster::new();
    cluster.apply(Body::ConnectorRegistered {
        site: SITE,
        tunnel_key: TunnelKey([9; 32]),
        version: "1.0.0".to_owned(),
        multi_homed: true,
    });
    let tunnels: Vec<_> =
        cluster.nodes.iter().map(|n| plan(&cluster.state, *n).tunnel.sites[&SITE].clone()).collect();
    assert!(tunnels.iter().all(|t| t.key == Some(TunnelKey([9; 32])) && t.multi_homed));
    assert_eq!(tunnels[0], tunnels[1]);
    assert_eq!(tunnels[1], tunnels[2]);
    let addresses: Vec<_> = cluster.nodes.iter().map(|n| plan(&cluster.state, *n).tunnel.address).collect();
    assert!(addresses.iter().all(Option::is_some));
    assert!(addresses[0] != addresses[1] && addresses[1] != addresses[2]);
}

#[test]
fn a_new_secret_removes_the_wireguard_peer_of_a_site() {
    let mut cluster = Cluster::new();
    let tunnel_key = TunnelKey([9; 32]);
    cluster.apply(Body::ConnectorRegistered {
        site: SITE,
        tunnel_key,
        version: "1.0.0".to_owned(),
        multi_homed: true,
    });
    facts::upgrade(&mut cluster.state, feature::NEWEST);
    let site = cluster.state.site_spec(SITE).expect("the site").clone();
    let renamed = SiteSpec { name: "Renamed".to_owned(), ..site.clone() };
    let replaced = SiteSpec { connector_secret: Some(Secret(Digest([77; 32]))), ..site };
    for (site, expected) in [(renamed, Some(tunnel_key)), (replaced, None)] {
        let mut batch = Batch::default();
        batch.put(&cluster.state, Key::Site(SITE), &site.into());
        facts::full::commit(&mut cluster.state, batch).expect("changed");
        assert_eq!(cluster.plan().tunnel.sites[&SITE].key, expected);
    }
}

#[test]
fn a_used_provisioning_key_gets_no_secret_after_the_operator_has_replaced_it() {
    let mut cluster = Cluster::new();
    let id = "a".repeat(15);
    cluster.apply(Body::Tunnels(Box::new(TunnelsChange::ProvisioningKeyCreated {
        id: id.clone(),
        org: cluster.state.sites()[&SITE].org.clone(),
        name: "branch".to_owned(),
        secret: Digest([7; 32]),
        uses: Some(1),
        lifetime_s: None,
    })));
    let provision = |secret| {
        let key = id.clone();
        let connector_id = "b".repeat(15);
        let connector_secret = Digest([secret; 32]);
        Body::Tunnels(Box::new(TunnelsChange::SiteProvisioned {
            key,
            name: None,
            connector_id,
            connector_secret,
        }))
    };
    // The second request repeats the first one after a lost response.
    cluster.apply(provision(1));
    cluster.apply(provision(2));
    facts::upgrade(&mut cluster.state, feature::NEWEST);
    let site = cluster.state.tunnels().provisioning_keys[&id].last.expect("a site");
    let spec = cluster.state.site_spec(site).expect("the site").clone();
    let replaced = SiteSpec { connector_secret: Some(Secret(Digest([77; 32]))), ..spec };
    let mut batch = Batch::default();
    batch.put(&cluster.state, Key::Site(site), &replaced.into());
    facts::full::commit(&mut cluster.state, batch).expect("changed");
    let index = cluster.state.revision().index + 1;
    let at = cluster.state.time().0 + 1;
    let refusal = cluster.state.apply(index, &command(at, provision(3))).into_result().expect_err("refused");
    assert!(refusal.to_string().contains("has been used up"), "{refusal}");
}

#[test]
fn a_changed_target_increases_the_config_version_of_its_site_only() {
    let mut cluster = Cluster::new();
    let version = |cluster: &Cluster| cluster.plan().tunnel.sites[&SITE].config_version;
    let before = version(&cluster);
    cluster.catalog(C::DomainCreated { id: None, org: slug("acme"), name: host("example.org") });
    assert_eq!(version(&cluster), before);
    cluster.catalog(C::TargetChanged {
        id: TargetId(5),
        method: Method::Http,
        host: "127.0.0.1".to_owned(),
        port: 8081,
        enabled: true,
        health_check: None,
    });
    assert!(version(&cluster) > before);
}

#[test]
fn a_removed_node_is_no_longer_a_peer_and_has_an_empty_plan() {
    let mut cluster = Cluster::new();
    let removed = cluster.nodes[2];
    assert!(cluster.plan().peers.nodes.contains_key(&removed));
    cluster.apply(Body::NodeRemoved(removed));
    assert!(!cluster.plan().peers.nodes.contains_key(&removed));
    assert_eq!(plan(&cluster.state, removed).tunnel.address, None);
    assert!(!cluster.address_octets("hello.demo.test").contains(&3));
}

/// Adds a target for each protocol, and a TCP and a UDP port to the first resource.
fn with_ports() -> Cluster {
    let mut cluster = Cluster::new();
    for (method, port) in [(Method::Tcp, 22), (Method::Udp, 53)] {
        let resource = ResourceId(4);
        let host = "10.0.0.9".to_owned();
        let id = None;
        let health_check = None;
        cluster.catalog(C::TargetCreated { id, resource, site: SITE, method, host, port, health_check });
    }
    for kind in [PortKind::Tcp(2222), PortKind::Udp(2222)] {
        let rules = PortRules::usual(kind);
        cluster.traffic(TrafficChange::PortOpened { resource: ResourceId(4), kind, rules });
    }
    cluster
}

#[test]
fn ports_forward_to_targets_with_their_protocol() {
    let mut cluster = with_ports();
    cluster.traffic(TrafficChange::BalancingSet { resource: ResourceId(4), balancing: Balancing::Address });
    let plan = cluster.plan().edge;
    let methods = |targets: &[pangolin_core::plan::RouteTarget]| -> Vec<Method> {
        targets.iter().map(|target| target.method).collect()
    };
    assert_eq!(methods(&plan.routes[&host("hello.demo.test")].targets), [Method::Http]);
    let ports: Vec<_> = plan.ports.iter().map(|port| (port.kind, methods(&port.route.targets))).collect();
    let expected = [(PortKind::Tcp(2222), vec![Method::Tcp]), (PortKind::Udp(2222), vec![Method::Udp])];
    assert_eq!(ports, expected);
    assert!(plan.ports.iter().all(|port| port.route.balancing == Balancing::Address));

    let tcp = plan.ports[0].route.targets[0].id;
    let share = Share { weight: 2, priority: 1 };
    cluster.traffic(TrafficChange::ShareSet { target: tcp, share });
    let plan = cluster.plan().edge;
    assert_eq!(plan.ports[0].route.shares.get(&tcp), Some(&share));
    assert!(plan.ports[1].route.shares.is_empty());

    let name = "Hello".to_owned();
    cluster.catalog(C::ResourceChanged { id: ResourceId(4), name, enabled: false });
    assert!(cluster.plan().edge.ports.is_empty());
}

/// Returns the ports to which another node can relay: connections, and datagrams.
fn relayed_ports(cluster: &Cluster) -> (Vec<u16>, Vec<u16>) {
    let ports = |datagrams| {
        (0..=u16::MAX).filter(|port| plan::is_routed(&cluster.state, SITE, *port, datagrams)).collect()
    };
    (ports(false), ports(true))
}

#[test]
fn only_ports_with_a_route_can_be_relayed() {
    let mut cluster = with_ports();
    let ports = |wanted: &[Method]| -> Vec<u16> {
        let targets = cluster.state.targets_at(SITE).filter(|target| wanted.contains(&target.method));
        targets.map(|target| target.tunnel_port).collect()
    };
    let http = ports(&[Method::Http]);
    let udp = ports(&[Method::Udp]);
    assert_eq!(relayed_ports(&cluster), (ports(&[Method::Http, Method::Tcp]), udp));
    assert!(!plan::is_routed(&cluster.state, SiteId(99), http[0], false));

    for kind in [PortKind::Tcp(2222), PortKind::Udp(2222)] {
        cluster.traffic(TrafficChange::PortClosed { resource: ResourceId(4), kind });
    }
    assert_eq!(relayed_ports(&cluster), (http.clone(), vec![]));
    let change = |enabled| C::ResourceChanged { id: ResourceId(4), name: "Hello".to_owned(), enabled };
    cluster.catalog(change(false));
    assert_eq!(relayed_ports(&cluster), (vec![], vec![]));
    cluster.catalog(change(true));
    assert_eq!(relayed_ports(&cluster), (http, vec![]));
    cluster.catalog(C::SiteChanged { id: SITE, name: "Home".to_owned(), enabled: false });
    assert_eq!(relayed_ports(&cluster), (vec![], vec![]));
}

#[test]
fn local_sites_have_no_tunnel() {
    let mut cluster = with_ports();
    assert!(cluster.plan().edge.local_sites.is_empty());
    cluster.traffic(TrafficChange::LocalSiteSet { site: SITE, nodes: Some(vec![]) });
    let plan = cluster.plan();
    assert!(!plan.tunnel.sites.contains_key(&SITE));
    let local = &plan.edge.local_sites[&SITE];
    assert_eq!(local.nodes, cluster.nodes);
    let addresses: Vec<(&str, u16)> =
        local.targets.values().map(|target| (target.host.as_str(), target.port)).collect();
    assert_eq!(addresses, [("127.0.0.1", 8080), ("10.0.0.9", 22), ("10.0.0.9", 53)]);
    assert!(local.targets.iter().all(|(port, target)| target.tunnel_port == *port));

    let second = cluster.nodes[1];
    cluster.traffic(TrafficChange::LocalSiteSet { site: SITE, nodes: Some(vec![second]) });
    assert_eq!(cluster.plan().edge.local_sites[&SITE].nodes, [second]);
    cluster.traffic(TrafficChange::LocalSiteSet { site: SITE, nodes: None });
    assert!(cluster.plan().tunnel.sites.contains_key(&SITE));
}
