//! Tables of events on one socket and the resulting actions.

mod copies;
mod newts;

use std::{net::Ipv4Addr, time::Duration};

use pangolin_core::{
    SiteId,
    model::{
        check_failure::CheckFault,
        record::{HealthCheck, Method},
    },
    plan::TunnelTarget,
};

use super::*;
use crate::control::messages::{
    Distances, HealthStatus, PingResult, Register, TargetStatus, encode, key_text,
};

const KEY: TunnelKey = TunnelKey([1; 32]);
const NEW_KEY: TunnelKey = TunnelKey([2; 32]);

/// The state of a site and the nodes.
struct World {
    site: Option<SiteTunnel>,
    nodes: BTreeMap<NodeId, TunnelNode>,
    has_tunnel: bool,
    /// Where the tunnel should end if not at the home.
    tunnel_node: Option<NodeId>,
    /// Key of the connector with the site's tunnels.
    active_key: Option<TunnelKey>,
    is_reserved: bool,
    connectors: Vec<ConnectorSeen>,
    earlier: Vec<Earlier>,
    now: Timestamp,
}

fn node(number: u8) -> TunnelNode {
    TunnelNode {
        name: format!("n{number}"),
        endpoint: format!("192.0.2.{number}:51820"),
        key: TunnelKey([100 + number; 32]),
        address: Ipv4Addr::new(100, 89, 0, number),
        control: format!("192.0.2.{number}:443"),
        region: None,
    }
}

fn target(id: u64, port: u16, host: &str) -> TunnelTarget {
    let health_check =
        HealthCheck { path: Some("/health".into()), interval: 10, timeout: 3, unhealthy_threshold: 2 };
    TunnelTarget {
        id: TargetId(id),
        method: Method::Http,
        tunnel_port: port,
        host: host.into(),
        port: 8080,
        health_check: Some(health_check),
        verification: None,
        server_name: None,
        host_header: None,
        health_request: None,
    }
}

/// Nodes 1 to 3, with node 1 as home. One target, configuration version 5. A Newt with [`KEY`] is registered.
fn world() -> World {
    let site = SiteTunnel {
        site: SiteId(4),
        address: Ipv4Addr::new(100, 89, 4, 17),
        key: Some(KEY),
        multi_homed: false,
        offers: vec![NodeId(1), NodeId(2), NodeId(3)],
        epoch: Epoch(1),
        config_version: 5,
        targets: vec![target(7, 40_001, "10.0.0.5")],
        networks: Vec::new(),
        published: Vec::new(),
        uses_streams: false,
        uses_http_streams: false,
    };
    let nodes = (1..=3).map(|number| (NodeId(u64::from(number)), node(number))).collect();
    World {
        site: Some(site),
        nodes,
        has_tunnel: true,
        tunnel_node: None,
        active_key: None,
        is_reserved: false,
        connectors: Vec::new(),
        earlier: Vec::new(),
        now: Timestamp(1_795_222_800_000),
    }
}

impl World {
    fn site(&mut self) -> &mut SiteTunnel {
        self.site.as_mut().unwrap()
    }

    /// Changes the targets and stores the earlier ones.
    fn change(&mut self, change: impl FnOnce(&mut Vec<TunnelTarget>)) {
        let now = self.now;
        let site = self.site();
        let earlier = Earlier { version: site.config_version, targets: site.targets.clone(), until: now };
        change(&mut site.targets);
        site.config_version += 1;
        self.earlier.push(earlier);
    }

    fn on(&self, session: &mut Session, event: Event) -> Vec<Action> {
        let view = View {
            site: self.site.as_ref(),
            nodes: &self.nodes,
            home: self.site.as_ref().and_then(|site| site.offers.first().copied()),
            tunnel_node: self
                .tunnel_node
                .or(self.site.as_ref().and_then(|site| site.offers.first().copied())),
            reachable: self.site.as_ref().map_or(&[][..], |site| &site.offers),
            has_tunnel: self.has_tunnel,
            active_key: self.active_key,
            is_reserved: self.is_reserved,
            connectors: &self.connectors,
            have_own_secrets: false,
            earlier: &self.earlier,
            now: self.now,
        };
        session.on(&view, event)
    }

    /// The resulting actions as short texts, such as message types with versions.
    fn short(&self, session: &mut Session, event: Event) -> Vec<String> {
        // Other tests check what is published about the tunnel.
        let sent = self.on(session, event);
        let is_published = |action: &&Action| matches!(action, Action::Attachment(_) | Action::Active(_));
        sent.iter().filter(|action| !is_published(action)).map(brief).collect()
    }
}

fn brief(action: &Action) -> String {
    match action {
        Action::Send(FromNode::Connect(connect), version) => {
            format!("connect {} chain={:?} v{version}", connect.endpoint, connect.chain_id)
        }
        Action::Send(FromNode::TcpAdd(list), version) => format!("tcp/add {:?} v{version}", list.targets),
        Action::Send(FromNode::TcpRemove(list), version) => {
            format!("tcp/remove {:?} v{version}", list.targets)
        }
        Action::Send(FromNode::UdpAdd(list), version) => format!("udp/add {:?} v{version}", list.targets),
        Action::Send(FromNode::HealthAdd(list), version) => {
            let ids: Vec<u64> = list.targets.iter().map(|check| check.id).collect();
            format!("healthcheck/add {ids:?} v{version}")
        }
        Action::Send(FromNode::HealthRemove(list), version) => {
            format!("healthcheck/remove {:?} v{version}", list.ids)
        }
        Action::Send(FromNode::Nodes(list), version) => {
            let ids: Vec<u64> = list.nodes.iter().map(|node| node.node_id).collect();
            format!("nodes {ids:?} v{version}")
        }
        Action::Send(message, version) => {
            let text = encode(message, 0);
            let kind = text.split('"').nth(3).unwrap().rsplit('/').next().unwrap();
            format!("{kind} v{version}")
        }
        Action::Commit { key, version, multi_homed } => {
            format!("commit {} {version:?} multi={multi_homed}", key.0[0])
        }
        Action::CheckFailures(failures) => {
            let kinds: Vec<_> = failures.values().map(|failure| (failure.fault, failure.status)).collect();
            format!("failures {kinds:?}")
        }
        Action::Health(health) => format!("health {health:?}"),
        Action::Attachment(Attachment { end, distances }) => format!("attached {end:?} {distances:?}"),
        Action::Active(active) => format!("active {active}"),
        Action::Leave => "leave".into(),
        Action::Close(reason) => format!("close: {reason}"),
    }
}

fn received(message: FromConnector) -> Event {
    Event::Received(message, 0)
}

fn ping(version: i64) -> Event {
    Event::Received(FromConnector::Ping(Nothing {}), version)
}

fn request_nodes() -> Event {
    received(FromConnector::NodesRequest(NodesRequest { chain_id: "c0".into() }))
}

fn registration(key: TunnelKey, chain: &str) -> Register {
    Register {
        public_key: key_text(key),
        newt_version: "1.13.0".into(),
        chain_id: chain.into(),
        ..Register::default()
    }
}

fn full(key: TunnelKey, chain: &str) -> Event {
    received(FromConnector::Register(registration(key, chain)))
}

fn reconnect(key: TunnelKey, chain: &str) -> Event {
    received(FromConnector::Register(Register { backwards_compatible: true, ..registration(key, chain) }))
}

/// Registration of a Newt that has lost its tunnel.
fn lost_tunnel(key: TunnelKey, chain: &str) -> Event {
    let newt_version = String::new();
    received(FromConnector::Register(Register {
        backwards_compatible: true,
        newt_version,
        ..registration(key, chain)
    }))
}

/// Registration of the oldest Newts.
fn bare(key: TunnelKey) -> Event {
    received(FromConnector::Register(Register { public_key: key_text(key), ..Register::default() }))
}

/// Registration of `pangolin-connector` with one tunnel.
fn cluster_connector(key: TunnelKey, chain: &str) -> Event {
    received(FromConnector::Register(Register { of_cluster: true, ..registration(key, chain) }))
}

fn multi_homed_connector(key: TunnelKey, chain: &str) -> Event {
    received(FromConnector::Register(Register { multi_homed: true, ..registration(key, chain) }))
}

#[test]
fn several_nodes_are_offered_only_in_different_regions() {
    let mut world = world();
    let region = |world: &mut World, id, region: &str| {
        world.nodes.get_mut(&NodeId(id)).unwrap().region = Some(region.parse().unwrap());
    };
    region(&mut world, 1, "eu");
    region(&mut world, 2, "eu");
    region(&mut world, 3, "us");
    world.tunnel_node = Some(NodeId(2));
    let actions = world.on(&mut Session::default(), request_nodes());
    let [Action::Send(FromNode::ExitNodes(nodes), 5)] = actions.as_slice() else { panic!("{actions:?}") };
    let ids: Vec<u64> = nodes.exit_nodes.iter().map(|node| node.exit_node_id).collect();
    assert_eq!(ids, [2, 1, 3], "the preferred node comes first");
    for id in 1..=3 {
        region(&mut world, id, "eu");
    }
    let actions = world.on(&mut Session::default(), request_nodes());
    let [Action::Send(FromNode::ExitNodes(nodes), 5)] = actions.as_slice() else { panic!("{actions:?}") };
    assert_eq!(nodes.exit_nodes.len(), 1);
}

#[test]
fn measured_latencies_and_the_tunnel_node_are_published() {
    type Results = &'static [(u64, f64, Option<&'static str>)];
    type Case = (&'static str, Results, &'static [(u64, u32)]);
    let cases: [Case; 6] = [
        ("nothing measured", &[], &[]),
        ("only one node, so no measurement", &[(1, 0.0, None)], &[]),
        ("two nodes", &[(1, 11.0, None), (2, 80.4, None)], &[(1, 11), (2, 80)]),
        ("one node can't be reached", &[(1, 11.0, None), (2, 0.0, Some("timeout"))], &[(1, 11)]),
        ("unknown node, invalid latencies", &[(9, 1.0, None), (2, -5.0, None), (3, f64::NAN, None)], &[]),
        ("an empty error is none", &[(1, 3.0, Some("")), (2, 4.0, None)], &[(1, 3), (2, 4)]),
    ];
    for (what, results, expected) in cases {
        let world = world();
        let result = |(id, latency_ms, error): &(u64, f64, Option<&str>)| PingResult {
            exit_node_id: *id,
            latency_ms: *latency_ms,
            error: error.map(str::to_owned),
        };
        let ping_results = Some(results.iter().map(result).collect());
        let register = Register { ping_results, ..registration(KEY, "c1") };
        let actions = world.on(&mut Session::default(), received(FromConnector::Register(register)));
        let distances = expected.iter().map(|(id, ms)| (NodeId(*id), *ms)).collect();
        let attachment = Attachment { end: Some(NodeId(1)), distances };
        assert!(actions.contains(&Action::Attachment(attachment)), "{what}: {actions:?}");
    }
}

#[test]
fn changed_latencies_of_a_multi_homed_connector_are_published() {
    let mut world = world();
    let mut session = Session::default();
    world.site().multi_homed = true;
    let results = |pairs: &[(u64, f64)]| -> Vec<PingResult> {
        let result = |(id, ms): &(u64, f64)| PingResult { exit_node_id: *id, latency_ms: *ms, error: None };
        pairs.iter().map(result).collect()
    };
    let report = |ping_results| received(FromConnector::Distances(Distances { ping_results }));
    let register = |ping_results| {
        let ping_results = Some(ping_results);
        received(FromConnector::Register(Register {
            multi_homed: true,
            ping_results,
            ..registration(KEY, "c1")
        }))
    };
    let cases = [
        ("with its registration", register(results(&[(1, 11.0)])), Some(vec![(1, 11)])),
        ("the same again", report(results(&[(1, 11.2)])), None),
        ("one more", report(results(&[(1, 11.0), (2, 79.6)])), Some(vec![(1, 11), (2, 80)])),
        ("invalid values", report(results(&[(9, 1.0), (1, f64::INFINITY)])), None),
        ("nothing", report(Vec::new()), None),
        ("after a reconnect, without any", register(Vec::new()), None),
    ];
    for (what, event, expected) in cases {
        let actions = world.on(&mut session, event);
        let sent = actions.iter().find_map(|action| match action {
            Action::Attachment(Attachment { end: None, distances }) => Some(distances.clone()),
            _ => None,
        });
        let expected = expected.map(|pairs| pairs.into_iter().map(|(id, ms)| (NodeId(id), ms)).collect());
        assert_eq!(sent, expected, "{what}");
    }
}

#[test]
fn the_tunnel_node_is_published_only_for_single_homed_connectors() {
    let world = world();
    let mut session = Session::default();
    world.on(&mut session, full(KEY, "c1"));
    let actions = world.on(&mut session, Event::MoveTo(NodeId(2)));
    let attachment = Attachment { end: Some(NodeId(2)), ..Attachment::default() };
    assert_eq!(actions.last(), Some(&Action::Attachment(attachment)));
    let actions = world.on(&mut Session::default(), multi_homed_connector(KEY, "c1"));
    assert!(!actions.iter().any(|action| matches!(action, Action::Attachment(_))), "{actions:?}");
}

const COMMIT: &str = r#"commit 1 "1.13.0" multi=false"#;
const CONNECT_1: &str = r#"connect 192.0.2.1:51820 chain="" v6"#;

#[test]
fn a_new_newt_gets_its_home_and_a_tunnel() {
    let mut world = world();
    let mut session = Session::default();
    world.site().key = None;
    assert_eq!(world.short(&mut session, ping(0)), ["pong v5"]);
    assert_eq!(world.short(&mut session, request_nodes()), ["exitNodes v5"]);
    assert_eq!(
        world.short(&mut session, reconnect(NEW_KEY, "c1")),
        [r#"commit 2 "1.13.0" multi=false"#],
        "the key is committed before Newt requests the tunnel"
    );
    assert!(world.short(&mut session, full(NEW_KEY, "c2")).is_empty(), "one commit is enough for both");
    world.site().key = Some(NEW_KEY);
    assert!(world.short(&mut session, Event::PlanChanged).is_empty());
    assert_eq!(
        world.short(&mut session, Event::Committed(Ok(()))),
        [r#"connect 192.0.2.1:51820 chain="c2" v5"#],
        "Newt waits for the last chain ID"
    );
}

#[test]
fn a_new_key_gets_one_connect_after_its_commit() {
    let mut world = world();
    let mut session = Session::default();
    world.site().key = None;
    world.on(&mut session, request_nodes());
    assert_eq!(world.short(&mut session, reconnect(NEW_KEY, "c1")), [r#"commit 2 "1.13.0" multi=false"#]);
    // This node has applied the commit, but others might not have.
    world.site().key = Some(NEW_KEY);
    assert!(world.short(&mut session, full(NEW_KEY, "c2")).is_empty());
    assert_eq!(
        world.short(&mut session, Event::Committed(Ok(()))),
        [r#"connect 192.0.2.1:51820 chain="c2" v5"#]
    );
}

#[test]
fn only_one_node_is_offered_without_regions() {
    let world = world();
    let mut session = Session::default();
    let actions = world.on(&mut session, request_nodes());
    let [Action::Send(FromNode::ExitNodes(nodes), 5)] = actions.as_slice() else { panic!("{actions:?}") };
    assert_eq!(nodes.chain_id, "c0");
    assert_eq!(nodes.exit_nodes.len(), 1);
    assert_eq!((nodes.exit_nodes[0].exit_node_id, nodes.exit_nodes[0].endpoint.as_str()), (1, "192.0.2.1"));
}

#[test]
fn connect_contains_the_whole_configuration() {
    let world = world();
    let mut session = Session::default();
    let actions = world.on(&mut session, full(KEY, "c1"));
    let Some(Action::Send(FromNode::Connect(connect), 5)) = actions.first() else { panic!("{actions:?}") };
    assert_eq!(connect.public_key, key_text(node(1).key));
    assert_eq!((connect.server_ip.as_str(), connect.tunnel_ip.as_str()), ("100.89.0.1", "100.89.4.17"));
    assert_eq!(connect.targets.tcp, ["40001:10.0.0.5:8080"]);
    assert_eq!(connect.health_check_targets[0].id, 7);
    assert_eq!(connect.health_check_targets[0].hc_path, "/health");
    assert_eq!((connect.node_id, connect.control.as_str()), (1, "192.0.2.1:443"));
    assert_eq!(connect.nodes, None);
}

#[test]
fn an_unchanged_registration_gets_a_connect_before_the_commit() {
    let world = world();
    let mut session = Session::default();
    let connect = r#"connect 192.0.2.1:51820 chain="c1" v5"#;
    let commit = r#"commit 1 "1.13.0" multi=false"#;
    assert_eq!(world.short(&mut session, full(KEY, "c1")), [connect, commit]);
    let again = r#"connect 192.0.2.1:51820 chain="c2" v5"#;
    assert_eq!(
        world.short(&mut session, full(KEY, "c2")),
        [again],
        "a repeated request gets a response, but no commit"
    );
    assert!(world.short(&mut session, Event::Committed(Err("no quorum".into()))).is_empty());
}

#[test]
fn a_reconnecting_newt_keeps_its_live_tunnel() {
    struct Case {
        what: &'static str,
        has_tunnel: bool,
        asked: bool,
        expected: &'static [&'static str],
    }
    const CONNECT: &str = r#"connect 192.0.2.1:51820 chain="c1" v5"#;
    let cases = [
        Case { what: "its tunnel is alive", has_tunnel: true, asked: false, expected: &[COMMIT] },
        Case { what: "its tunnel is dead", has_tunnel: false, asked: false, expected: &[CONNECT, COMMIT] },
        Case { what: "it has requested the nodes", has_tunnel: false, asked: true, expected: &[COMMIT] },
    ];
    for case in cases {
        let mut world = world();
        let mut session = Session::default();
        world.has_tunnel = case.has_tunnel;
        if case.asked {
            world.on(&mut session, request_nodes());
        }
        assert_eq!(world.short(&mut session, reconnect(KEY, "c1")), case.expected, "{}", case.what);
        assert!(world.short(&mut session, Event::Committed(Ok(()))).is_empty(), "{}", case.what);
    }
}

#[test]
fn a_new_key_is_committed_before_the_tunnel_is_rebuilt() {
    let world = world();
    let mut session = Session::default();
    assert_eq!(world.short(&mut session, reconnect(NEW_KEY, "c1")), [r#"commit 2 "1.13.0" multi=false"#]);
    assert_eq!(
        world.short(&mut session, Event::Committed(Ok(()))),
        [r#"connect 192.0.2.1:51820 chain="c1" v5"#]
    );
}

#[test]
fn only_pangolin_connector_gets_a_refusal() {
    let world = world();
    let mut session = Session::default();
    world.on(&mut session, full(NEW_KEY, "c1"));
    assert!(world.short(&mut session, Event::Committed(Err("no quorum".into()))).is_empty());
    let mut session = Session::default();
    world.on(&mut session, multi_homed_connector(NEW_KEY, "c1"));
    assert_eq!(world.short(&mut session, Event::Committed(Err("no quorum".into()))), ["refused v5"]);
}

#[test]
fn a_newt_gets_a_tunnel_later_without_repeating_its_request() {
    const COMMIT: &str = r#"commit 2 "1.13.0" multi=false"#;
    const CONNECT: &str = r#"connect 192.0.2.1:51820 chain="" v5"#;
    struct Case {
        what: &'static str,
        begin: fn(&mut World, &mut Session),
        /// Events and the expected actions.
        steps: Vec<(Event, &'static [&'static str])>,
    }
    let refused = || Event::Committed(Err("no quorum".into()));
    let fails = |world: &mut World, session: &mut Session| {
        world.on(session, full(NEW_KEY, "c1"));
        world.on(session, Event::Committed(Err("no quorum".into())));
    };
    let cases = [
        Case {
            what: "no commit succeeds for a long time",
            begin: fails,
            steps: vec![
                (Event::Tick, &[]),
                (Event::Tick, &[COMMIT]),
                (Event::Tick, &[]),
                (refused(), &[]),
                (Event::Tick, &[]),
                (Event::Tick, &[]),
                (Event::Tick, &[COMMIT]),
                (Event::Committed(Ok(())), &[CONNECT]),
                (Event::Tick, &[]),
                (Event::Tick, &[]),
                (Event::Tick, &[]),
                (Event::Tick, &[]),
            ],
        },
        Case {
            what: "it repeats its request",
            begin: fails,
            steps: vec![
                (Event::Tick, &[]),
                (full(NEW_KEY, "c2"), &[COMMIT]),
                (refused(), &[]),
                (Event::Tick, &[]),
                (full(NEW_KEY, "c3"), &[COMMIT]),
                (Event::Committed(Ok(())), &[r#"connect 192.0.2.1:51820 chain="c3" v5"#]),
                (Event::Tick, &[]),
                (Event::Tick, &[]),
            ],
        },
        Case {
            what: "it repeats its request during the second commit",
            begin: fails,
            steps: vec![
                (Event::Tick, &[]),
                (Event::Tick, &[COMMIT]),
                (full(NEW_KEY, "c2"), &[]),
                (Event::Committed(Ok(())), &[r#"connect 192.0.2.1:51820 chain="c2" v5"#]),
            ],
        },
        Case {
            what: "the commit succeeded after an unknown result",
            begin: |world, session| {
                world.on(session, full(NEW_KEY, "c1"));
                world.on(session, Event::Committed(Err("unknown result".into())));
                world.site().key = Some(NEW_KEY);
            },
            steps: vec![(Event::Tick, &[]), (Event::Tick, &[CONNECT]), (Event::Tick, &[])],
        },
        Case {
            what: "there was no node when it requested them",
            begin: |world, session| {
                let nodes = std::mem::take(&mut world.nodes);
                world.on(session, request_nodes());
                world.has_tunnel = false;
                world.on(session, reconnect(KEY, "c1"));
                world.on(session, Event::Committed(Ok(())));
                world.on(session, Event::Tick);
                world.on(session, Event::Tick);
                world.nodes = nodes;
            },
            steps: vec![(Event::Tick, &[]), (Event::Tick, &[]), (Event::Tick, &[CONNECT])],
        },
        Case {
            what: "it has not registered",
            begin: |world, session| drop(world.on(session, request_nodes())),
            steps: vec![(Event::Tick, &[]), (Event::Tick, &[]), (Event::Tick, &[])],
        },
        Case {
            what: "its tunnel is alive",
            begin: |world, session| {
                world.on(session, reconnect(KEY, "c1"));
                world.on(session, Event::Committed(Ok(())));
            },
            steps: vec![(Event::Tick, &[]), (Event::Tick, &[]), (Event::Tick, &[])],
        },
        Case {
            what: "a multi-homed connector repeats its request",
            begin: |world, session| {
                world.on(session, multi_homed_connector(NEW_KEY, "c1"));
                world.on(session, Event::Committed(Err("no quorum".into())));
            },
            steps: vec![(Event::Tick, &[]), (Event::Tick, &[]), (Event::Tick, &[])],
        },
    ];
    for Case { what, begin, steps } in cases {
        let mut world = world();
        let mut session = Session::default();
        begin(&mut world, &mut session);
        for (number, (event, expected)) in steps.into_iter().enumerate() {
            assert_eq!(world.short(&mut session, event), expected, "{what}, step {number}");
        }
    }
}

#[test]
fn without_nodes_a_connector_gets_no_response() {
    let mut world = world();
    let mut session = Session::default();
    world.nodes.clear();
    assert!(world.on(&mut session, request_nodes()).is_empty());
    assert_eq!(world.short(&mut session, full(KEY, "c1")), [r#"commit 1 "1.13.0" multi=false"#]);
}

#[test]
fn a_newt_that_lost_its_tunnel_rebuilds_it_once_in_any_message_order() {
    for asks_first in [true, false] {
        let mut world = world();
        let mut session = Session::default();
        world.has_tunnel = false;
        world.on(&mut session, full(KEY, "c1"));
        world.on(&mut session, Event::Committed(Ok(())));
        let events = if asks_first {
            [(request_nodes(), "exitNodes v5"), (lost_tunnel(KEY, "c2"), COMMIT)]
        } else {
            [(lost_tunnel(KEY, "c2"), COMMIT), (request_nodes(), "exitNodes v5")]
        };
        for (event, expected) in events {
            assert_eq!(world.short(&mut session, event), [expected], "asks first: {asks_first}");
        }
        let connect = r#"connect 192.0.2.1:51820 chain="c3" v5"#;
        assert_eq!(world.short(&mut session, full(KEY, "c3")), [connect], "asks first: {asks_first}");
    }
}

#[test]
fn a_newt_that_lost_its_tunnel_gets_one_without_a_request() {
    let mut world = world();
    let mut session = Session::default();
    world.has_tunnel = false;
    assert_eq!(world.short(&mut session, lost_tunnel(KEY, "c1")), [r#"commit 1 "" multi=false"#]);
    world.on(&mut session, Event::Committed(Ok(())));
    assert!(world.short(&mut session, Event::Tick).is_empty());
    assert_eq!(world.short(&mut session, Event::Tick), [r#"connect 192.0.2.1:51820 chain="" v5"#]);
}

#[test]
fn a_second_connector_waits_until_the_first_one_stops() {
    let mut world = world();
    let mut second = Session::default();
    world.site().multi_homed = true;
    world.active_key = Some(KEY);
    let seen = |port, active| ConnectorSeen { address: ([192, 0, 2, 7], port).into(), active };
    world.connectors = vec![seen(5000, true)];
    let actions = world.on(&mut second, multi_homed_connector(NEW_KEY, "c1"));
    let Some(Action::Send(FromNode::Refused(refused), _)) = actions.first() else { panic!("{actions:?}") };
    assert!(refused.reason.contains("192.0.2.7:5000"), "{refused:?}");
    assert!(actions.contains(&Action::Active(false)) && second.is_waiting());

    world.connectors.push(seen(5001, false));
    let mut first = Session::default();
    world.on(&mut first, multi_homed_connector(KEY, "c1"));
    assert_eq!(world.short(&mut first, Event::Tick), ["connectors v5"], "the second connector is reported");
    assert!(world.short(&mut first, Event::Tick).is_empty(), "once");

    assert!(world.short(&mut second, Event::RetryRegistration).is_empty());
    world.active_key = None;
    assert_eq!(world.short(&mut second, Event::RetryRegistration), [r#"commit 2 "1.13.0" multi=true"#]);
    assert!(world.short(&mut second, Event::RetryRegistration).is_empty(), "the commit has not finished");
    world.site().key = Some(NEW_KEY);
    let actions = world.on(&mut second, Event::Committed(Ok(())));
    assert!(
        matches!(&actions[0], Action::Send(FromNode::Connect(connect), _) if connect.chain_id.is_empty())
    );
    assert!(actions.contains(&Action::Active(true)) && !second.is_waiting());
}

#[test]
fn a_replaced_connector_takes_over_when_the_other_one_stops() {
    for registration in [multi_homed_connector(KEY, "c1"), full(KEY, "c1")] {
        let mut world = world();
        let mut session = Session::default();
        world.site().multi_homed = matches!(&registration, Event::Received(FromConnector::Register(register), _) if register.multi_homed);
        world.on(&mut session, registration);
        world.on(&mut session, Event::Committed(Ok(())));
        world.on(&mut session, Event::PlanChanged);
        (world.site().key, world.active_key) = (Some(NEW_KEY), Some(NEW_KEY));
        world.on(&mut session, Event::PlanChanged);
        assert!(session.is_waiting());
        assert!(world.short(&mut session, Event::RetryRegistration).is_empty());
        world.active_key = None;
        assert_eq!(
            world.short(&mut session, Event::RetryRegistration).len(),
            1,
            "its key is committed again"
        );
        world.site().key = Some(KEY);
        let sent = world.short(&mut session, Event::Committed(Ok(())));
        assert!(sent[0].starts_with("connect 192.0.2.1:51820 chain=\"\""), "{sent:?}");
    }
}

#[test]
fn a_reconnecting_connector_does_not_wait_for_itself() {
    let mut world = world();
    world.active_key = Some(KEY);
    let mut session = Session::default();
    assert_eq!(world.short(&mut session, full(KEY, "c1")).len(), 2, "connect and commit");
    assert!(!session.is_waiting());
}

const SYNC: &str = "sync v5";
const TUNNEL: &str = r#"connect 192.0.2.1:51820 chain="" v5"#;

/// Registration after a reconnect, with this program version.
fn reconnect_with_version(version: &str) -> Event {
    let newt_version = version.to_owned();
    received(FromConnector::Register(Register {
        backwards_compatible: true,
        newt_version,
        ..registration(KEY, "c1")
    }))
}

#[test]
fn a_reconnecting_newt_gets_missed_changes() {
    struct Case {
        what: &'static str,
        newt: &'static str,
        version: i64,
        expected: &'static [&'static str],
    }
    const NEW: &str = r#"tcp/add ["40002:10.0.0.6:8080"] v5"#;
    let cases = [
        Case { what: "up to date", newt: "1.17.0", version: 5, expected: &[] },
        Case { what: "a version known to this node", newt: "1.17.0", version: 4, expected: &[NEW] },
        Case { what: "the same for an earlier Newt", newt: "1.11.0", version: 4, expected: &[NEW] },
        Case { what: "the same without a version", newt: "version_replaceme", version: 4, expected: &[NEW] },
        Case { what: "an unknown version", newt: "1.17.0", version: 2, expected: &[TUNNEL] },
        Case { what: "it lost a change", newt: "1.14.0", version: -1, expected: &[TUNNEL] },
        Case { what: "this node is behind", newt: "1.17.0", version: 9, expected: &[] },
    ];
    for Case { what, newt, version, expected } in cases {
        for ping_first in [true, false] {
            let mut world = world();
            let mut session = Session::default();
            world.site().config_version = 4;
            world.change(|targets| {
                let health_check = None;
                targets.push(TunnelTarget { health_check, ..target(8, 40_002, "10.0.0.6") });
            });
            let mut events = [ping(version), reconnect_with_version(newt)];
            if !ping_first {
                events.reverse();
            }
            let sent = events.into_iter().flat_map(|event| world.short(&mut session, event));
            let sent: Vec<String> =
                sent.filter(|text| !text.starts_with("pong") && !text.starts_with("commit")).collect();
            assert_eq!(sent, expected, "{what}, ping first: {ping_first}");
            assert!(world.short(&mut session, Event::PlanChanged).is_empty(), "{what}: sent only once");
        }
    }
}

#[test]
fn a_newer_configuration_is_kept_until_the_node_has_it() {
    let mut world = world();
    let mut session = Session::default();
    world.on(&mut session, ping(6));
    world.on(&mut session, reconnect(KEY, "c1"));
    world.change(|targets| targets.push(target(8, 40_002, "10.0.0.6")));
    assert!(world.short(&mut session, Event::PlanChanged).is_empty(), "it has that target");
    world.change(|targets| targets.push(target(9, 40_003, "10.0.0.7")));
    let expected = [r#"tcp/add ["40003:10.0.0.7:8080"] v7"#, "healthcheck/add [9] v7"];
    assert_eq!(world.short(&mut session, Event::PlanChanged), expected);
}

#[test]
fn a_newt_without_version_reports_gets_a_new_tunnel_only_after_a_change() {
    for (changed, later, expected) in [(false, 0, None), (true, 0, Some(1)), (true, 100, None)] {
        let mut world = world();
        let mut session = Session::default();
        if changed {
            world.site().config_version = 4;
            world.change(|targets| targets.push(target(8, 40_002, "10.0.0.6")));
        }
        world.now = world.now + Duration::from_secs(later);
        world.on(&mut session, reconnect(KEY, "c1"));
        world.on(&mut session, Event::Committed(Ok(())));
        let updates: Vec<Vec<String>> = (0..4).map(|_| world.short(&mut session, Event::Tick)).collect();
        let at = updates.iter().position(|sent| !sent.is_empty());
        assert_eq!(at, expected, "changed: {changed}, {later} s ago");
        assert!(at.is_none_or(|at| updates[at] == [TUNNEL]), "{updates:?}");
    }
}

#[test]
fn the_oldest_newts_get_changes_in_addition_to_a_connect() {
    let mut world = world();
    let mut session = Session::default();
    world.site().config_version = 4;
    world.change(|targets| targets.push(target(8, 40_002, "10.0.0.6")));
    let sent = world.short(&mut session, bare(KEY));
    assert_eq!(sent[..2], [TUNNEL, r#"tcp/add ["40002:10.0.0.6:8080"] v5"#]);
    let sent = world.short(&mut Session::default(), full(KEY, ""));
    assert_eq!(sent, [TUNNEL, COMMIT], "other Newts apply the connect");
}

#[test]
fn a_missing_program_version_keeps_the_previous_one() {
    let mut world = world();
    let mut session = Session::default();
    world.on(&mut session, reconnect(KEY, "c1"));
    world.on(&mut session, Event::Committed(Ok(())));
    world.has_tunnel = false;
    assert_eq!(world.short(&mut session, lost_tunnel(KEY, "c2")), [COMMIT]);
}

#[test]
fn a_ping_sent_before_an_update_arrived_needs_no_sync() {
    let mut world = world();
    let mut session = Session::default();
    world.on(&mut session, full(KEY, "c1"));
    world.site().config_version = 6;
    world.site().targets.push(target(8, 40_002, "10.0.0.6"));
    world.on(&mut session, Event::PlanChanged);
    assert_eq!(world.short(&mut session, ping(5)), ["pong v6"]);
}

#[test]
fn only_pangolin_connector_gets_a_sync_instead_of_a_new_tunnel() {
    for (registration, expected) in
        [(reconnect_with_version("1.17.0"), TUNNEL), (cluster_connector(KEY, "c1"), SYNC)]
    {
        let world = world();
        let mut session = Session::default();
        world.on(&mut session, registration);
        assert_eq!(world.short(&mut session, ping(-1)), ["pong v5", expected]);
    }
}

#[test]
fn only_pangolin_connector_runs_tcp_checks() {
    let mut world = world();
    let status = |id: &str| {
        let unhealthy = TargetStatus { status: "unhealthy".to_owned(), ..TargetStatus::default() };
        received(FromConnector::HealthStatus(HealthStatus { targets: [(id.to_owned(), unhealthy)].into() }))
    };
    let by_connection = HealthCheck { path: None, interval: 10, timeout: 3, unhealthy_threshold: 2 };
    world.site().targets = vec![
        TunnelTarget { health_check: Some(by_connection), ..target(7, 40_001, "10.0.0.5") },
        TunnelTarget { method: Method::H2c, ..target(8, 40_002, "10.0.0.5") },
        target(9, 40_003, "10.0.0.5"),
    ];
    for (what, registration, expected) in [
        ("a stock Newt", full(KEY, "c1"), vec![9]),
        ("pangolin-connector with one tunnel", cluster_connector(KEY, "c1"), vec![7, 8, 9]),
        ("pangolin-connector with several tunnels", multi_homed_connector(KEY, "c1"), vec![7, 8, 9]),
    ] {
        let mut session = Session::default();
        world.site().multi_homed = what == "pangolin-connector with several tunnels";
        let actions = world.on(&mut session, registration);
        let Some(Action::Send(FromNode::Connect(connect), _)) = actions.first() else {
            panic!("{actions:?}")
        };
        let checks: Vec<u64> = connect.health_check_targets.iter().map(|check| check.id).collect();
        assert_eq!(checks, expected, "{what}");
        // Earlier versions of the node sent such a check to Newt, which still reports the target as unhealthy.
        let sent = world.short(&mut session, status("7"));
        assert_eq!(sent.is_empty(), !expected.contains(&7), "{what}: {sent:?}");
    }
}

#[test]
fn only_changed_targets_and_checks_are_sent() {
    struct Case {
        what: &'static str,
        change: fn(&mut Vec<TunnelTarget>),
        expected: &'static [&'static str],
    }
    let cases = [
        Case { what: "nothing", change: |_| (), expected: &[] },
        Case {
            what: "one more",
            change: |targets| targets.push(target(8, 40_002, "db.local")),
            expected: &[r#"tcp/add ["40002:db.local:8080"] v6"#, "healthcheck/add [8] v6"],
        },
        Case {
            what: "one less",
            change: Vec::clear,
            expected: &[r#"tcp/remove ["40001:10.0.0.5:8080"] v6"#, "healthcheck/remove [7] v6"],
        },
        Case {
            what: "another target port: Newt can't reopen a port with a connection",
            change: |targets| targets[0].port = 9090,
            expected: &[r#"connect 192.0.2.1:51820 chain="" v6"#],
        },
        Case {
            what: "UDP instead of TCP",
            change: |targets| targets[0].method = Method::Udp,
            expected: &[
                r#"tcp/remove ["40001:10.0.0.5:8080"] v6"#,
                r#"udp/add ["40001:10.0.0.5:8080"] v6"#,
                "healthcheck/remove [7] v6",
            ],
        },
        Case {
            what: "another check interval",
            change: |targets| targets[0].health_check.as_mut().unwrap().interval = 60,
            expected: &["healthcheck/add [7] v6"],
        },
    ];
    for case in cases {
        let mut world = world();
        let mut session = Session::default();
        world.on(&mut session, full(KEY, "c1"));
        (case.change)(&mut world.site().targets);
        world.site().config_version = 6;
        assert_eq!(world.short(&mut session, Event::PlanChanged), case.expected, "{}", case.what);
        assert!(world.short(&mut session, Event::PlanChanged).is_empty(), "{}: sent only once", case.what);
    }
}

#[test]
fn a_newt_moves_to_its_new_home() {
    struct Case {
        what: &'static str,
        change: fn(&mut World),
        expected: &'static [&'static str],
    }
    let cases = [
        Case {
            what: "another home",
            change: |world| {
                world.site().offers = vec![NodeId(2), NodeId(1), NodeId(3)];
                world.site().epoch = Epoch(2);
            },
            expected: &[r#"connect 192.0.2.2:51820 chain="" v5"#],
        },
        Case {
            what: "other standbys",
            change: |world| {
                world.site().offers = vec![NodeId(1), NodeId(3), NodeId(2)];
                world.site().epoch = Epoch(2);
            },
            expected: &[],
        },
        Case {
            what: "the home is down, and there is no new one yet",
            change: |world| {
                world.nodes.remove(&NodeId(1));
                world.site().offers = vec![NodeId(2), NodeId(3)];
            },
            expected: &[],
        },
        Case {
            what: "the home has another address",
            change: |world| world.nodes.get_mut(&NodeId(1)).unwrap().endpoint = "192.0.2.9:51820".into(),
            expected: &[r#"connect 192.0.2.9:51820 chain="" v5"#],
        },
        Case {
            what: "another connector has registered since",
            change: |world| {
                world.site().key = Some(NEW_KEY);
                world.site().offers = vec![NodeId(2), NodeId(1)];
                world.site().epoch = Epoch(2);
            },
            expected: &[],
        },
    ];
    for case in cases {
        for reconnected in [false, true] {
            let mut world = world();
            let mut session = Session::default();
            world.on(&mut session, if reconnected { reconnect(KEY, "c1") } else { full(KEY, "c1") });
            (case.change)(&mut world);
            assert_eq!(world.short(&mut session, Event::PlanChanged), case.expected, "{}", case.what);
            assert!(
                world.short(&mut session, Event::PlanChanged).is_empty(),
                "{}: sent only once",
                case.what
            );
        }
    }
}

#[test]
fn an_early_move_is_not_undone_by_the_plan() {
    let mut world = world();
    let mut session = Session::default();
    world.on(&mut session, full(KEY, "c1"));
    let moved = [r#"connect 192.0.2.2:51820 chain="" v5"#];
    assert_eq!(world.short(&mut session, Event::MoveTo(NodeId(2))), moved);
    assert!(world.short(&mut session, Event::MoveTo(NodeId(2))).is_empty());
    world.site().config_version = 6;
    assert!(world.short(&mut session, Event::PlanChanged).is_empty(), "the plan still has the old home");
    world.site().offers = vec![NodeId(2), NodeId(3)];
    world.site().epoch = Epoch(2);
    assert!(world.short(&mut session, Event::PlanChanged).is_empty(), "the tunnel is already there");
    world.site().offers = vec![NodeId(1), NodeId(2)];
    world.site().epoch = Epoch(3);
    assert_eq!(world.short(&mut session, Event::PlanChanged), [CONNECT_1]);
}

#[test]
fn a_multi_homed_connector_gets_the_node_list_and_its_changes() {
    let mut world = world();
    let mut session = Session::default();
    world.site().multi_homed = true;
    let actions = world.on(&mut session, multi_homed_connector(KEY, "c1"));
    let Some(Action::Send(FromNode::Connect(connect), 5)) = actions.first() else { panic!("{actions:?}") };
    let nodes = connect.nodes.as_ref().unwrap();
    assert_eq!(nodes.iter().map(|node| node.node_id).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!((nodes[1].endpoint.as_str(), nodes[1].control.as_str()), ("192.0.2.2:51820", "192.0.2.2:443"));

    world.site().offers = vec![NodeId(2), NodeId(1), NodeId(3)];
    world.site().epoch = Epoch(2);
    assert_eq!(
        world.short(&mut session, Event::PlanChanged),
        ["nodes [2, 1, 3] v5"],
        "the tunnels stay open"
    );
    world.nodes.remove(&NodeId(1));
    assert_eq!(world.short(&mut session, Event::PlanChanged), ["nodes [2, 3] v5"]);
    assert!(world.short(&mut session, Event::MoveTo(NodeId(3))).is_empty());
}

#[test]
fn only_health_of_the_sites_own_checked_targets_is_accepted() {
    let mut world = world();
    let mut session = Session::default();
    world.site().targets.push(TunnelTarget { health_check: None, ..target(8, 40_002, "a") });
    let status = |pairs: &[(&str, &str)]| {
        let targets = pairs
            .iter()
            .map(|(id, status)| {
                ((*id).to_owned(), TargetStatus { status: (*status).to_owned(), ..TargetStatus::default() })
            })
            .collect();
        received(FromConnector::HealthStatus(HealthStatus { targets }))
    };
    let all = status(&[("7", "healthy"), ("8", "healthy"), ("99", "unhealthy"), ("x", "healthy")]);
    assert_eq!(world.short(&mut session, all), ["health {TargetId(7): Healthy}"]);
    assert!(world.short(&mut session, status(&[("7", "unknown")])).is_empty(), "a restarted check");
    assert_eq!(world.short(&mut session, status(&[("7", "unhealthy")])), ["health {TargetId(7): Unhealthy}"]);
    world.site().targets.clear();
    assert_eq!(world.short(&mut session, Event::PlanChanged), ["health {}"]);
}

#[test]
fn the_reason_of_an_unhealthy_target_is_published_until_it_is_healthy() {
    let mut world = world();
    let mut session = Session::default();
    let reported = |status: TargetStatus| {
        received(FromConnector::HealthStatus(HealthStatus { targets: [("7".to_owned(), status)].into() }))
    };
    let text = |status: &str, error: &str| TargetStatus {
        status: status.to_owned(),
        last_error: error.to_owned(),
        ..TargetStatus::default()
    };
    let redirected = TargetStatus {
        fault: Some(CheckFault::Redirect),
        response_status: Some(307),
        ..text("unhealthy", "returned status 403")
    };
    let unhealthy = "health {TargetId(7): Unhealthy}";
    for (status, expected) in [
        (text("unknown", "unhealthy status code: 401"), vec![]),
        (text("unhealthy", "unhealthy status code: 401"), vec!["failures [(Status, Some(401))]", unhealthy]),
        (text("unhealthy", "returned status 401 Unauthorized"), vec![]),
        (redirected, vec!["failures [(Redirect, Some(307))]"]),
        (text("unknown", ""), vec![]),
        (text("unknown", "no answer within 3s"), vec!["failures [(Timeout, None)]"]),
        (text("healthy", "an earlier error"), vec!["failures []", "health {TargetId(7): Healthy}"]),
        (text("unhealthy", "anything"), vec!["failures [(Other, None)]", unhealthy]),
    ] {
        assert_eq!(world.short(&mut session, reported(status)), expected);
    }
    world.site().targets.clear();
    assert_eq!(world.short(&mut session, Event::PlanChanged), ["failures []", "health {}"]);
}

#[test]
fn connectors_of_a_deleted_site_are_terminated() {
    let mut world = world();
    let mut session = Session::default();
    world.on(&mut session, full(KEY, "c1"));
    world.site = None;
    let expected = ["terminate v1", "close: the site was deleted or disabled"];
    assert_eq!(world.short(&mut session, Event::PlanChanged), expected);
    assert!(world.short(&mut session, full(KEY, "c1")).is_empty());
}

#[test]
fn the_socket_closes_after_a_shutdown_or_an_invalid_registration() {
    let world = world();
    let mut session = Session::default();
    let leaving = world.short(&mut session, received(FromConnector::Disconnecting(Nothing {})));
    assert_eq!(leaving, ["leave", "close: the connector is shutting down"]);
    let bad_key = Register { public_key: "AAAA".into(), ..Register::default() };
    let long_chain = registration(KEY, &"c".repeat(CHAIN_MAX + 1));
    for (register, reason) in [(bad_key, "publicKey"), (long_chain, "chainId")] {
        let actions = world.short(&mut session, received(FromConnector::Register(register)));
        assert!(actions[0].starts_with("close: ") && actions[0].contains(reason), "{actions:?}");
    }
}

#[test]
fn a_long_version_is_truncated_between_characters() {
    assert_eq!(truncate("1.13.0", 64), "1.13.0");
    assert_eq!(truncate("ääää", 5), "ää");
    let world = world();
    let mut session = Session::default();
    let register = Register { newt_version: "v".repeat(1000), ..registration(NEW_KEY, "c1") };
    let actions = world.on(&mut session, received(FromConnector::Register(register)));
    let [Action::Commit { version, .. }] = actions.as_slice() else { panic!("{actions:?}") };
    assert_eq!(version.len(), VERSION_MAX);
}
