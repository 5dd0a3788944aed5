//! What people read about networks: openings, summaries, problems, warnings, `what-if` and `why`.

use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    UserId,
    access::summary::{AccessSummary, Work},
    edit::openings::{OpeningKind, judge},
    explain::{
        networks::warnings,
        problems::what_if::Effect,
        why::{About, why},
    },
    model::{
        access::{NewProfile, ProfileRoute, VpnChange},
        observation::{ConnectorSeen, SpareNetworks},
    },
};
use serde_json::Value;

use super::*;
use crate::facts::full::{commit, put};

const LAN: ResourceId = ResourceId(300);
const NETWORK: &str = "10.0.0.0/24";

/// Creates, changes or, with `null`, deletes an object. Returns what this opens in networks.
fn set(lab: &mut Lab, key: &Key, change: &Value) -> Vec<String> {
    let before = lab.state.clone();
    let mut batch = Batch::default();
    match before.spec(key) {
        _ if change.is_null() => batch.delete(&before, key.clone()),
        Some(spec) => put(&mut batch, &before, key, &spec.merged(change).expect("valid").to_json()),
        None => put(&mut batch, &before, key, change),
    }
    commit(&mut lab.state, batch).expect("accepted");
    let openings = judge(&before, &lab.state).openings.into_iter();
    let of_networks = openings.filter(|opening| matches!(opening.kind, OpeningKind::Network(_)));
    of_networks.map(|opening| opening.to_string()).collect()
}

fn set_network(lab: &mut Lab, network: &Value) -> Vec<String> {
    set(lab, &Key::Resource(LAN), &json!({ "network": network }))
}

fn publish(lab: &mut Lab, id: ResourceId, label: &str, site: SiteId) -> Vec<String> {
    let resource = json!({
        "orgId": "acme", "name": label, "domainId": 3, "fullDomain": format!("{label}.demo.test"),
        "access": { "public": false, "signIn": { "members": true } },
        "network": { "siteId": site, "addresses": NETWORK },
    });
    set(lab, &Key::Resource(id), &resource)
}

fn allow(lab: &mut Lab, networks: &[&str]) {
    let networks = networks.iter().map(|network| network.parse().expect("a network")).collect();
    lab.report(1).allowed_networks.insert(SITE, networks);
}

/// The connector carries `lan.demo.test`, and the target of `hello.demo.test` is at 10.0.0.7:8080.
fn with_network() -> Lab {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::SIXTH);
    lab.apply(Body::Vpn(VpnChange::Enabled(crate::people::vpn::setup().into()).into()));
    set(&mut lab, &Key::Target(TARGET), &json!({ "ip": "10.0.0.7" }));
    assert_eq!(
        publish(&mut lab, LAN, "lan", SITE),
        ["the people of lan.demo.test now reach the network 10.0.0.0/24 in site acme/home"]
    );
    lab.report(1).sockets.insert(SITE);
    allow(&mut lab, &[NETWORK]);
    lab
}

fn summary(lab: &Lab, id: ResourceId) -> String {
    AccessSummary::of(&lab.state, &lab.state.resources()[&id], &mut Work::for_resource()).to_string()
}

#[track_caller]
fn assert_each_contains(found: &[String], expected: &[&str]) {
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    assert!(found.iter().zip(expected).all(|(text, part)| text.contains(part)), "{found:#?}");
}

#[test]
fn more_addresses_and_ports_of_a_network_are_openings() {
    let mut lab = with_network();
    assert_eq!(summary(&lab, LAN), "Members; all ports of 10.0.0.0/24 are only in the VPN");
    let steps: [(Value, &[&str]); 7] = [
        (json!({ "addresses": "10.0.0.0/25" }), &[]),
        (json!({ "addresses": NETWORK }), &["now reach the network 10.0.0.0/24"]),
        (json!({ "ports": ["20-22", "23-30"] }), &[]),
        (json!({ "ports": ["21-25"] }), &[]),
        (json!({ "ports": ["22", "22/udp"] }), &["now has the open ports 22/udp"]),
        (
            json!({ "includedTargets": ["10.0.0.7:8080"] }),
            &["also if you publish an application there later"],
        ),
        (json!({ "ports": [] }), &["all ports", "without the access settings of hello.demo.test"]),
    ];
    for (change, expected) in steps {
        assert_each_contains(&set_network(&mut lab, &change), expected);
    }
}

#[test]
fn a_target_that_a_network_reaches_is_an_opening_and_is_in_the_summary() {
    let mut lab = with_network();
    let target = Key::Target(TARGET);
    assert_eq!(summary(&lab, RESOURCE), "Anyone");
    assert_each_contains(&set(&mut lab, &target, &json!({ "enabled": false })), &[]);
    set_network(&mut lab, &json!({ "includedTargets": ["10.0.0.8:8080"] }));
    assert_each_contains(
        &set(&mut lab, &target, &json!({ "ip": "10.0.0.8" })),
        &[
            "now reach http://10.0.0.8:8080 directly",
            "now reach http://10.0.0.7:8080: a network excludes only",
        ],
    );
    assert_eq!(
        summary(&lab, RESOURCE),
        "Anyone; the people of the network lan.demo.test (Members) reach its target http://10.0.0.8:8080 directly"
    );
    assert_each_contains(
        &set(&mut lab, &target, &json!({ "ip": "nas" })),
        &["might now reach http://nas:8080 directly"],
    );
    assert_each_contains(
        &set(&mut lab, &target, &Value::Null),
        &["might now reach http://nas:8080: a network"],
    );
}

#[test]
fn a_network_that_is_not_carried_has_one_problem() {
    let of_network = |lab: &Lab| -> Vec<String> {
        lab.problems()
            .iter()
            .filter(|problem| problem.fails.contains(&LAN))
            .map(ToString::to_string)
            .collect()
    };
    let mut lab = with_network();
    allow(&mut lab, &["10.0.0.0/25", "10.0.0.128/25"]);
    assert_each_contains(&of_network(&lab), &[]);
    allow(&mut lab, &["10.0.0.0/25"]);
    assert_each_contains(&of_network(&lab), &["--allow-network 10.0.0.0/24"]);
    lab.report(1).allowed_networks.clear();
    assert_each_contains(&of_network(&lab), &["has a Newt or an older connector"]);
    lab.close_tunnels();
    assert_each_contains(&of_network(&lab), &["site acme/home is offline"]);
}

#[test]
fn a_spare_that_does_not_allow_a_network_is_a_warning_and_a_risk() {
    let cause = "the spare connector at 203.0.113.20:2 does not allow 10.0.0.0/24";
    let cases: [(&[&str], &[&str]); 4] = [
        (&[], &[cause]),
        (&["10.0.0.0/25"], &[cause]),
        (&["10.0.0.0/25", "10.0.0.128/25"], &[]),
        (&["10.0.0.0/8"], &[]),
    ];
    let active = ConnectorSeen { address: "203.0.113.20:1".parse().expect("an address"), active: true };
    let spare = ConnectorSeen { address: "203.0.113.20:2".parse().expect("an address"), active: false };
    for (allowed, expected) in cases {
        let mut lab = with_network();
        let allowed = allowed.iter().map(|network| network.parse().expect("a network")).collect();
        lab.report(1).connectors.insert(SITE, vec![active]);
        lab.report(2).connectors.insert(SITE, vec![spare]);
        lab.report(2).spare_networks.insert(SITE, vec![SpareNetworks { address: spare.address, allowed }]);

        let problems = lab.problems();
        assert!(problems.iter().all(|problem| !problem.fails.contains(&LAN)), "{problems:#?}");
        let of_spares = problems.into_iter().filter(|problem| problem.kind == ProblemKind::Spare);
        let causes: Vec<String> = of_spares.map(|problem| problem.cause).collect();
        assert_each_contains(&causes, expected);

        let situation = lab.situation();
        let outages = Dependencies::of(&situation).forecast(&Loss::Connector(SITE)).outages;
        let down = outages.into_iter().filter(|outage| outage.effect == Effect::Down);
        let reasons: Vec<String> = down.map(|outage| outage.risk.reason).collect();
        assert_each_contains(&reasons, expected);
    }
}

#[test]
fn warnings_name_addresses_that_do_not_work_as_expected() {
    let mut lab = with_network();
    assert_each_contains(&warnings(&lab.state, LAN), &[]);
    lab.apply(Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::SiteCreated {
        id: None,
        org: facts::slug("acme"),
        nice_id: None,
        name: "Office".to_owned(),
        connector_id: "onmlkjihgfedcba".to_owned(),
        connector_secret: pangolin_core::model::record::Digest([2; 32]),
    }))));
    let office = *lab.state.sites().keys().next_back().expect("a site");
    let other = ResourceId(400);
    publish(&mut lab, other, "office", office);
    assert_each_contains(
        &warnings(&lab.state, other),
        &["overlaps lan.demo.test", "contains targets of hello.demo.test"],
    );
    for (addresses, expected) in [("100.88.1.0/24", "addresses of the VPN"), ("8.8.8.0/24", "is public")] {
        set_network(&mut lab, &json!({ "addresses": addresses }));
        assert_each_contains(&warnings(&lab.state, LAN), &[expected]);
    }
}

#[test]
fn literal_addresses_need_a_complete_profile_and_its_gateway() {
    let mut lab = with_network();
    let mut setup = crate::people::vpn::setup();
    setup.gateways[1].node = Some((lab.nodes[1], "n2.test".to_owned()));
    lab.apply(Body::Vpn(VpnChange::Enabled(setup.clone().into()).into()));
    let user = UserId(500);
    set(
        &mut lab,
        &Key::User(user),
        &json!({ "email": "ada@corp.test", "name": "Ada", "memberships": { "acme": [] } }),
    );
    let profile = |key: u8| NewProfile {
        user,
        name: format!("device {key}"),
        public_key: TunnelKey([key; 32]),
        until: NOW + Duration::from_secs(86_400),
        session: None,
    };
    let routes = vec![ProfileRoute { addresses: NETWORK.parse().expect("a network"), resource: LAN }];
    lab.apply(Body::Vpn(VpnChange::ProfileAddedWithRoutes(profile(1), routes).into()));
    lab.apply(Body::Vpn(VpnChange::ProfileAdded(profile(2)).into()));
    let outdated =
        lab.problems().into_iter().find(|problem| problem.id == "vpn:outdated").expect("a problem");
    assert_eq!(outdated.cause, "these lack the literal addresses of a network: device 2 of ada@corp.test");

    let situation = lab.situation();
    let dependencies = Dependencies::of(&situation);
    let reasons = |loss: Loss, effect: Effect| -> Vec<String> {
        let outages =
            dependencies.forecast(&loss).outages.into_iter().filter(|outage| outage.effect == effect);
        let outages =
            outages.filter(|outage| outage.names.iter().any(|one| one.name.as_str() == "lan.demo.test"));
        outages.map(|outage| outage.risk.reason).collect()
    };
    let (_, complete) =
        lab.state.publishing().profiles_of(user).find(|(_, one)| one.name == "device 1").expect("a profile");
    let literal = setup.literal_gateway(complete).expect("a gateway");
    assert_each_contains(
        &reasons(Loss::Node(lab.nodes[literal]), Effect::Degraded),
        &["fail over, but literal addresses stop for 1 profile"],
    );
    assert_each_contains(&reasons(Loss::Node(lab.nodes[1 - literal]), Effect::Degraded), &[]);
    assert_each_contains(&reasons(Loss::Site(SITE), Effect::Down), &["these networks are in site acme/home"]);
}

#[test]
fn why_explains_a_network_and_the_names_of_its_addresses() {
    let lab = with_network();
    let text = |name: &str| {
        let facts = why(&lab.state, &About::Host(facts::host(name))).expect("an explanation").facts;
        facts.into_iter().map(|fact| fact.text).collect::<Vec<_>>().join("\n")
    };
    let network = text("lan.demo.test");
    for part in ["all ports of the network 10.0.0.0/24", "10-0-0-1.lan.demo.test", "http://10.0.0.7:8080"] {
        assert!(network.contains(part), "{network}");
    }
    assert!(!network.contains("no target"), "{network}");
    assert!(text("10-0-0-7.lan.demo.test").contains("the name of 10.0.0.7"));
    assert!(text("10-0-1-7.lan.demo.test").contains("NXDOMAIN"));
}
