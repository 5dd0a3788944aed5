//! Name servers of a zone outside of the cluster.
#![allow(clippy::print_stdout, reason = "reports skipped tests")]

use std::net::IpAddr;

use pangolin_core::plan::DnsPlan;
use pangolin_dns::{ask_external_txt, external_servers};
use tokio::runtime::Runtime;

use crate::{
    engine::OurServer,
    zone::{self, a, host, ns, txt},
};

#[test]
fn external_servers_are_secondaries_and_servers_in_ns_records() {
    let servers = vec![ns("n1.z.test"), ns("ns.z.test"), ns("lost.z.test")];
    let mut zone = zone::zone(
        "z.test",
        1,
        &[
            ("z.test", 60, servers),
            ("n1.z.test", 60, vec![a("192.0.2.1")]),
            ("ns.z.test", 60, vec![a("198.51.100.53")]),
        ],
    );
    zone.secondaries = vec![("203.0.113.5:5353".parse().expect("an address"), host("transfer.key"))];
    let nodes = [IpAddr::from([192, 0, 2, 1])].into();
    let finding = external_servers(&zone, std::slice::from_ref(&zone), &nodes);
    let (servers, unknown) = Runtime::new().expect("a runtime").block_on(finding);
    let servers: Vec<&str> = servers.values().map(String::as_str).collect();
    assert_eq!(servers, ["ns.z.test (198.51.100.53:53)", "203.0.113.5:5353"]);
    assert_eq!(unknown, ["the server lost.z.test has no address"]);
}

#[test]
fn only_answers_for_own_zones_count() {
    let records = [("z.test", 60, vec![ns("n1.z.test")]), ("a.z.test", 0, vec![txt(b"one"), txt(b"two")])];
    let ours =
        OurServer::start(&DnsPlan { zones: vec![zone::zone("z.test", 1, &records)], ..DnsPlan::default() });
    let runtime = Runtime::new().expect("a runtime");
    let ask = |name: &str| {
        runtime.block_on(ask_external_txt(ours.address(), &host(name))).map_err(|error| error.to_string())
    };
    assert_eq!(ask("a.z.test"), Ok(vec![b"one".to_vec(), b"two".to_vec()]));
    assert_eq!(ask("b.z.test"), Ok(vec![]));
    let refused = ask("a.other.test").expect_err("not in its zones");
    assert!(refused.starts_with("it does not serve the zone"), "{refused}");
}
