//! Answers by region of the client, from rules, a database and the client subnet option.

use std::{collections::BTreeMap, sync::Arc};

use domain::base::{
    Message, MessageBuilder, Name, Rtype,
    iana::{Class, OptRcode, OptionCode},
    opt::UnknownOptData,
};
use pangolin_core::{
    model::record::RecordData,
    plan::{DnsPlan, PlannedSet},
};
use pangolin_dns::{Context, GeoDatabase, Outcome, Policy, Signers, Store, Transport, answer};
use serde_json::{Value, json};

use crate::{
    mmdb::database,
    zone::{self, a, at, host},
};

/// `app.z.test` has different addresses in `eu`, `de` and `us`. `control.z.test` has the same one everywhere.
fn plan(rules: &[(&str, &str)]) -> DnsPlan {
    let set = |address: &str| PlannedSet { ttl: 30, data: vec![a(address)] };
    let sets = [
        ("app.z.test", 30, vec![a("192.0.2.1"), a("192.0.2.2"), a("192.0.2.3")]),
        ("app.z.test", 30, vec![RecordData::Other(65, vec![0, 1, 0])]),
        ("to-app.z.test", 30, vec![RecordData::Other(65, b"\0\x01\x03app\x01z\x04test\0".to_vec())]),
        ("control.z.test", 30, vec![a("192.0.2.9")]),
    ];
    let mut zone = zone::zone("z.test", 7, &sets);
    let near = [("eu", "192.0.2.1"), ("de", "192.0.2.2"), ("us", "192.0.2.3")].map(|(region, address)| {
        let set = set(address);
        (region.parse().expect("a region"), BTreeMap::from([(set.data[0].kind(), set)]))
    });
    zone.regional = [(host("app.z.test"), BTreeMap::from(near))].into();
    let read = |(network, region): &(&str, &str)| {
        (network.parse().expect("a network"), region.parse().expect("a region"))
    };
    DnsPlan { zones: vec![zone], regions: rules.iter().map(read).collect(), ..DnsPlan::default() }
}

fn store(rules: &[(&str, &str)]) -> Store {
    Store::build(at(1), &plan(rules), &Signers::new()).expect("a store")
}

/// Creates a query, with client subnet data if there is any.
fn query(name: &str, subnet: Option<&[u8]>) -> Vec<u8> {
    let mut question = MessageBuilder::new_vec().question();
    let name: Name<Vec<u8>> = name.parse().expect("a name");
    question.push((name, Rtype::A, Class::IN)).expect("room");
    let mut additional = question.additional();
    let opt = additional.opt(|opt| {
        opt.set_udp_payload_size(1232);
        if let Some(subnet) = subnet {
            opt.push(&UnknownOptData::new(OptionCode::CLIENT_SUBNET, subnet).expect("short"))?;
        }
        Ok(())
    });
    opt.expect("room");
    additional.finish()
}

/// Returns the code, the last octets of the addresses, and the client subnet data of the reply.
fn ask(store: &Store, policy: &Policy, client: &str, query: &[u8]) -> (OptRcode, Vec<u8>, Option<Vec<u8>>) {
    let client = client.parse().expect("an address");
    let context = Context { policy, client, transport: Transport::Udp, now: zone::NOW, leader_contact: true };
    let mut reply = Vec::new();
    let Outcome::Answered(answered) = answer(store, &context, query, &mut reply) else { panic!("no reply") };
    let message = Message::from_octets(reply).expect("a reply");
    let addresses = message.answer().expect("a section").limit_to::<domain::rdata::A>();
    let last = addresses.map(|record| record.expect("a record").data().addr().octets()[3]);
    let option = message.opt().and_then(|opt| {
        let mut options = opt.opt().iter::<UnknownOptData<_>>().map(|option| option.expect("an option"));
        options.find(|o| o.code() == OptionCode::CLIENT_SUBNET).map(|o| o.as_slice().to_vec())
    });
    (answered.rcode, last.collect(), option)
}

#[test]
fn addresses_of_service_bindings_match_the_region() {
    let store = store(&[("10.0.0.0/8", "eu"), ("10.9.0.0/16", "us")]);
    let policy = Policy::default();
    for (client, expected) in
        [("10.1.1.1", "ar app.z.test. 30 A 192.0.2.1"), ("10.9.1.1", "ar app.z.test. 30 A 192.0.2.3")]
    {
        for name in ["app.z.test", "to-app.z.test"] {
            let query = zone::query(name, Rtype::HTTPS, Some(1232));
            let client = client.parse().expect("an address");
            let context = Context {
                policy: &policy,
                client,
                transport: Transport::Udp,
                now: zone::NOW,
                leader_contact: true,
            };
            let mut reply = Vec::new();
            let Outcome::Answered(_) = answer(&store, &context, &query, &mut reply) else {
                panic!("no reply")
            };
            let shown = zone::show(&reply);
            let added: Vec<&str> = shown.lines().filter(|line| line.starts_with("ar ")).collect();
            assert_eq!(added, [expected], "{name} from {client}");
        }
    }
}

#[test]
fn clients_in_a_region_without_nodes_can_get_the_nearest_one() {
    let rules = [("10.0.0.0/8", "ca"), ("10.8.0.0/16", "moon"), ("10.9.0.0/16", "eu")];
    for (uses_next_region, client, expected) in [
        (true, "10.1.1.1", &[3][..]),
        (true, "10.9.1.1", &[1]),
        (true, "10.8.1.1", &[1, 2, 3]),
        (false, "10.1.1.1", &[1, 2, 3]),
    ] {
        let plan = DnsPlan { uses_next_region, ..plan(&rules) };
        let store = Store::build(at(1), &plan, &Signers::new()).expect("a store");
        assert_eq!(
            ask(&store, &Policy::default(), client, &query("app.z.test", None)).1,
            expected,
            "{client}"
        );
    }
}

#[test]
fn rules_determine_the_region() {
    let store = store(&[("10.0.0.0/8", "eu"), ("10.9.0.0/16", "us"), ("10.8.0.0/16", "moon")]);
    let policy = Policy::default();
    let answered = |client: &str| ask(&store, &policy, client, &query("app.z.test", None)).1;
    assert_eq!(answered("10.1.1.1"), [1]);
    assert_eq!(answered("10.9.1.1"), [3]);
    assert_eq!(answered("10.8.1.1"), [1, 2, 3], "a region without nodes");
    assert_eq!(answered("192.0.2.77"), [1, 2, 3], "unknown region");
}

#[test]
fn the_client_subnet_determines_region_and_scope() {
    let store = store(&[("10.0.0.0/8", "eu"), ("10.9.0.0/16", "us")]);
    let policy = Policy::default();
    let us = [0, 1, 24, 0, 10, 9, 1];
    let (_, last, option) = ask(&store, &policy, "192.0.2.77", &query("app.z.test", Some(&us)));
    assert_eq!((last, option), (vec![3], Some(vec![0, 1, 24, 16, 10, 9, 1])));
    let (_, last, option) = ask(&store, &policy, "192.0.2.77", &query("control.z.test", Some(&us)));
    assert_eq!((last, option), (vec![9], Some(vec![0, 1, 24, 0, 10, 9, 1])), "the same in all regions");
    let nothing = [0, 1, 0, 0];
    let (_, last, option) = ask(&store, &policy, "10.9.0.1", &query("app.z.test", Some(&nothing)));
    assert_eq!((last, option), (vec![3], Some(vec![0, 1, 0, 16])), "then the resolver's own address");
    let (rcode, last, _) = ask(&store, &policy, "10.9.0.1", &query("app.z.test", Some(&[0, 1, 24, 0, 10])));
    assert_eq!((rcode, last), (OptRcode::FORMERR, vec![]), "malformed");
}

fn policy(databases: &[&[(&str, Value)]]) -> Policy {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("test.mmdb");
    let open = |networks: &&[(&str, Value)]| {
        std::fs::write(&path, database(networks)).expect("a file");
        Arc::new(GeoDatabase::open(&path).expect("a database"))
    };
    Policy { regions: databases.iter().map(open).collect(), ..Policy::default() }
}

#[test]
fn a_database_of_any_layout_applies_after_the_rules_and_prefers_countries() {
    let layouts: [fn(&str) -> Value; 3] = [
        |code| json!({"continent": {"code": "EU"}, "country": {"iso_code": code}}),
        |code| json!({"continent": "Europe", "continent_code": "EU", "country": "Name", "country_code": code}),
        |code| json!({"continent": "EU", "continent_name": "Europe", "country": code, "country_name": "Name"}),
    ];
    for record in layouts {
        let policy = policy(&[&[("172.16.0.0/12", record("FR")), ("172.32.0.0/12", record("DE"))]]);
        let store = store(&[("172.16.1.0/24", "us")]);
        let answered = |client: &str| ask(&store, &policy, client, &query("app.z.test", None)).1;
        assert_eq!(answered("172.17.0.1"), [1], "the continent");
        assert_eq!(answered("172.33.0.1"), [2], "the country before the continent");
        assert_eq!(answered("172.16.1.1"), [3], "a rule before the database");
        assert_eq!(answered("192.0.2.1"), [1, 2, 3]);
    }
}

#[test]
fn the_first_database_with_a_region_applies_and_earlier_ones_limit_the_scope() {
    let policy = policy(&[
        &[("10.0.0.0/24", json!({"autonomous_system_number": 64496}))],
        &[("10.1.0.0/16", json!({"region": "US"}))],
        &[("10.0.0.0/8", json!({"country_code": "DE"}))],
    ]);
    for (second, address, scope) in [(1, 3, 16), (0, 2, 16), (200, 2, 9)] {
        let query = query("app.z.test", Some(&[0, 1, 24, 0, 10, second, 0]));
        let (_, last, option) = ask(&store(&[]), &policy, "192.0.2.77", &query);
        assert_eq!((last, option), (vec![address], Some(vec![0, 1, 24, scope, 10, second, 0])));
    }
}
