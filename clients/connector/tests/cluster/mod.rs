//! Connectors and a cluster with real control channels, tunnels and targets on loopback.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod addresses;
mod networks;
mod node;

use std::{
    net::SocketAddr,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use clap::Parser as _;
use pangolin_connector::{
    ConnectorError,
    dial::Tls,
    endpoint::ControlServer,
    key::Secret,
    options::{Arguments, Options},
};
use pangolin_core::{
    NodeId, SiteId, TargetId,
    model::{
        cluster::tunnels::UNCROWDED_MAX,
        observation::{Attachment, TargetHealth},
        record::Method,
    },
    plan::SiteTunnel,
};
use pangolin_test_support::{HANG_LIMIT, limit_at_night};
use pangolin_tunnel::{
    Backend, DEFAULT_MTU, DialError, SecretKey, TunnelStream,
    site::{SiteBackend, SiteTunnels},
    streams::FlowClass,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, UdpSocket},
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use self::node::{ID, Node, PROVISIONING_KEY, SECRET, SITE, SharedState, cluster, target, write_certificate};

/// A connector in this process.
struct Connector {
    shutdown: CancellationToken,
    task: JoinHandle<Result<(), ConnectorError>>,
    health_file: PathBuf,
    _folder: tempfile::TempDir,
}

fn server(node: &Node) -> ControlServer {
    ControlServer::configured(format!("https://{}", node.address).parse().unwrap(), Some("localhost"))
}

fn connect(shared: &SharedState, at: &[&Node]) -> Connector {
    connect_with(shared, at, |_| ())
}

fn connect_with(shared: &SharedState, at: &[&Node], change: impl FnOnce(&mut Options)) -> Connector {
    let folder = tempfile::tempdir().unwrap();
    let ca_file = folder.path().join("ca.pem");
    write_certificate(shared, &ca_file);
    let health_file = folder.path().join("healthy");
    let mut options = Options {
        id: ID.into(),
        secret: Secret::from(SECRET.to_owned()),
        servers: at.iter().map(|node| server(node)).collect(),
        tls: Tls::new(Some(&ca_file)).unwrap(),
        tunnels: 3,
        plain: false,
        key: SecretKey::generate(),
        key_file: None,
        network: pangolin_connector::options::NetworkOptions::default(),
        mtu: DEFAULT_MTU,
        backend: SiteBackend::InProcess,
        health_file: Some(health_file.clone()),
        status_file: None,
        blueprints: pangolin_connector::blueprints::Sources::default(),
        allowed_networks: Vec::new(),
    };
    change(&mut options);
    let shutdown = pangolin_connector::Shutdown::default();
    let task = tokio::spawn(pangolin_connector::run(options, shutdown.clone()));
    Connector { shutdown: shutdown.graceful, task, health_file, _folder: folder }
}

impl Connector {
    async fn stop(self) {
        self.shutdown.cancel();
        timeout(HANG_LIMIT, self.task).await.expect("it ends").unwrap().unwrap();
        assert!(!self.health_file.exists());
    }
}

/// A TCP target that sends everything back twice.
async fn tcp_target(tasks: &mut JoinSet<()>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            connections.spawn(async move {
                let mut buffer = vec![0; 4096];
                while let Ok(length @ 1..) = stream.read(&mut buffer).await {
                    let twice = [&buffer[..length], &buffer[..length]].concat();
                    if stream.write_all(&twice).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

/// The same with UDP.
async fn udp_target(tasks: &mut JoinSet<()>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tasks.spawn(async move {
        let mut buffer = vec![0; 65_535];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let twice = [&buffer[..length], &buffer[..length]].concat();
            let _ = socket.send_to(&twice, from).await;
        }
    });
    address
}

/// Opens a flow to the first target. On a busy host, the tunnel can count as dead for a moment.
async fn open_flow(node: &Node, class: FlowClass) -> TunnelStream {
    let start = Instant::now();
    loop {
        match node.layer.dial_flow(SITE, 40_001, class, HANG_LIMIT).await {
            Err(DialError::NotConnected(_)) if start.elapsed() < HANG_LIMIT => {}
            result => return result.unwrap(),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Opens flows until one uses a stream. WireGuard replaces a stream connection that is late.
async fn open_stream(node: &Node, class: FlowClass) -> TunnelStream {
    let streams = async || node.layer.stats().await.unwrap()[&SITE].streams;
    let start = Instant::now();
    loop {
        let before = streams().await;
        let flow = open_flow(node, class).await;
        if streams().await > before {
            return flow;
        }
        assert!(start.elapsed() < HANG_LIMIT, "no flow uses a stream");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Sends a text through a node's tunnel and returns the response.
async fn ask_tcp(node: &Node, port: u16) -> Result<String, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let mut stream = node.layer.dial_tcp(SITE, port, HANG_LIMIT).await.map_err(|error| text(&error))?;
    stream.write_all(b"hallo").await.map_err(|error| text(&error))?;
    stream.shutdown().await.map_err(|error| text(&error))?;
    let mut answer = String::new();
    timeout(HANG_LIMIT, stream.read_to_string(&mut answer))
        .await
        .expect("an end")
        .map_err(|error| text(&error))?;
    Ok(answer)
}

async fn ask_udp(node: &Node, port: u16, text: &str) -> String {
    let flow = node.layer.dial_udp(SITE, port).await.unwrap();
    let start = Instant::now();
    loop {
        flow.send(text.as_bytes()).await.unwrap();
        if let Ok(answer) = timeout(Duration::from_millis(500), flow.next()).await {
            return String::from_utf8(answer.unwrap().to_vec()).unwrap();
        }
        assert!(start.elapsed() < HANG_LIMIT, "no response to {} bytes", text.len());
    }
}

async fn until<T>(mut watched: watch::Receiver<T>, expected: impl FnMut(&T) -> bool) {
    timeout(HANG_LIMIT, watched.wait_for(expected)).await.expect("timeout").unwrap();
}

/// Waits until a port of the site responds through a node, or stops responding. Ports open shortly after the tunnel.
async fn wait_for_response(node: &Node, port: u16, expected: bool) {
    let start = Instant::now();
    loop {
        let answer = ask_tcp(node, port).await;
        if answer.is_ok_and(|answer| answer == "hallohallo") == expected {
            return;
        }
        assert!(start.elapsed() < HANG_LIMIT, "port {port} at node {}", node.id);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the node with the site's control socket.
async fn attached_node<'a>(nodes: impl Iterator<Item = &'a Node> + Clone) -> NodeId {
    let start = Instant::now();
    loop {
        if let Some(node) = nodes.clone().find(|node| node.control.attached().borrow().contains(&SITE)) {
            return node.id;
        }
        assert!(start.elapsed() < HANG_LIMIT, "no control socket");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The backend with a network namespace; none if it can't be created here.
#[expect(clippy::print_stdout, reason = "says why tests are skipped")]
fn namespace() -> Option<SiteBackend> {
    let possible = std::process::Command::new("unshare").args(["--user", "--net", "true"]).output();
    if !possible.is_ok_and(|output| output.status.success()) || !Path::new("/dev/net/tun").exists() {
        println!("skipped: can't create a user namespace, or unshare or /dev/net/tun is missing");
        return None;
    }
    Some(SiteBackend::Tun(env!("CARGO_BIN_EXE_pangolin-connector").into()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_and_udp_targets_are_reachable_through_every_node() {
    check_forwarding(SiteBackend::InProcess).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_and_udp_targets_are_reachable_with_a_namespace() {
    if let Some(backend) = namespace() {
        check_forwarding(backend).await;
    }
}

async fn check_forwarding(backend: SiteBackend) {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(3).await;
    let tcp = tcp_target(&mut tasks).await;
    let udp = udp_target(&mut tasks).await;
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp), target(2, Method::Udp, udp)]);
    let connector = connect_with(&shared, &[&nodes[0]], |options| options.backend = backend);
    for node in &nodes {
        node.wait_until_connected().await;
        wait_for_response(node, 40_001, true).await;
        for count in [1, 200, 280, 6550] {
            let text = "hallo".repeat(count);
            assert!(ask_udp(node, 40_002, &text).await == text.repeat(2), "{} bytes", text.len());
        }
    }
    assert!(connector.health_file.exists());

    // Without a reset, the node would treat this as an orderly end, or wait for the rest of the response.
    let mut open = open_flow(&nodes[0], FlowClass::Requests).await;
    open.write_all(b"hallo").await.unwrap();
    let mut answer = [0; 10];
    open.read_exact(&mut answer).await.unwrap();
    connector.stop().await;
    let ended = timeout(limit_at_night(Duration::from_secs(5)), open.read(&mut answer))
        .await
        .expect("an immediate end");
    assert_eq!(ended.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    until(nodes[0].control.attached(), |sites| sites.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_targets_are_applied_and_their_health_is_reported() {
    check_target_changes(SiteBackend::InProcess).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ports_are_opened_and_closed_in_a_namespace() {
    if let Some(backend) = namespace() {
        check_target_changes(backend).await;
    }
}

async fn check_target_changes(backend: SiteBackend) {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(1).await;
    let connector = connect_with(&shared, &[&nodes[0]], |options| options.backend = backend);
    nodes[0].wait_until_connected().await;
    let first = tcp_target(&mut tasks).await;
    let closed_port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    shared.change_site(|site| {
        site.targets = vec![target(1, Method::Tcp, first), target(2, Method::Tcp, closed_port)]
    });
    wait_for_response(&nodes[0], 40_001, true).await;
    let health = nodes[0].control.target_health();
    until(health.clone(), |health| health.get(&TargetId(1)) == Some(&TargetHealth::Healthy)).await;
    until(health.clone(), |health| health.get(&TargetId(2)) == Some(&TargetHealth::Unhealthy)).await;

    assert!(ask_tcp(&nodes[0], 40_002).await.is_err(), "connections to a missing target must be reset");

    let second = tcp_target(&mut tasks).await;
    shared.change_site(|site| {
        site.targets.remove(0);
        site.targets[0].port = second.port();
    });
    wait_for_response(&nodes[0], 40_002, true).await;
    wait_for_response(&nodes[0], 40_001, false).await;
    until(health, |health| *health == [(TargetId(2), TargetHealth::Healthy)].into()).await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_transfers_through_a_namespace_are_intact() {
    let Some(backend) = namespace() else { return };
    let (shared, nodes) = cluster(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let pattern: Arc<Vec<u8>> =
        Arc::new((0..8_u32 << 20).map(|at| (at ^ (at >> 9)).to_le_bytes()[0]).collect());
    let expected = Arc::clone(&pattern);
    // The first connections come from the health check and send nothing.
    let target_task = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            if stream.read_to_end(&mut received).await.is_ok() && !received.is_empty() {
                assert!(received == *expected, "received {} bytes, or wrong ones", received.len());
                stream.write_all(&received).await.unwrap();
                return;
            }
        }
    });
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, at)]);
    let connector = connect_with(&shared, &[&nodes[0]], |options| options.backend = backend);
    nodes[0].wait_until_connected().await;
    let stream = loop {
        // The port opens shortly after the tunnel.
        match nodes[0].layer.dial_tcp(SITE, 40_001, HANG_LIMIT).await {
            Ok(stream) => break stream,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    let (mut reader, mut writer) = tokio::io::split(stream);
    let sent = Arc::clone(&pattern);
    let writing = tokio::spawn(async move {
        writer.write_all(&sent).await.unwrap();
        writer.shutdown().await.unwrap();
    });
    let mut back = Vec::new();
    timeout(HANG_LIMIT, reader.read_to_end(&mut back)).await.expect("an end").unwrap();
    assert!(back == *pattern, "received {} bytes, or wrong ones", back.len());
    writing.await.unwrap();
    target_task.await.unwrap();
    connector.stop().await;
}

#[tokio::test]
async fn a_missing_namespace_is_reported_or_replaced() {
    let open = async |backend| {
        let address = "100.89.1.9".parse().unwrap();
        SiteTunnels::open(SecretKey::generate(), address, DEFAULT_MTU, &backend).await
    };
    // This program exits immediately and creates no namespace.
    let program = PathBuf::from("/bin/false");
    let refused = open(SiteBackend::Tun(program.clone())).await.err().expect("no namespace").to_string();
    assert!(refused.contains("use the backend in-process"), "{refused}");
    let (tunnels, _task) = open(SiteBackend::Auto(program)).await.unwrap();
    assert_eq!(tunnels.backend(), Backend::InProcess);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_tunnels_and_control_survive_a_node_failure() {
    let mut tasks = JoinSet::new();
    let (shared, mut nodes) = cluster(3).await;
    let tcp = tcp_target(&mut tasks).await;
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp)]);
    // Only the first node is configured. The connector gets the control channels of the others from the cluster.
    let connector = connect(&shared, &[&nodes[0]]);
    for node in &nodes {
        node.wait_until_connected().await;
        wait_for_response(node, 40_001, true).await;
    }
    assert_eq!(attached_node(nodes.iter()).await, NodeId(1));
    let mut open = open_flow(&nodes[1], FlowClass::Requests).await;

    let dead = nodes.remove(0).kill().await;
    open.write_all(b"still").await.unwrap();
    let mut answer = [0; 10];
    timeout(HANG_LIMIT, open.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"stillstill", "connections through other nodes must continue");
    assert_eq!(ask_tcp(&nodes[0], 40_001).await.unwrap(), "hallohallo");
    let taken_over = attached_node(nodes.iter()).await;
    let control = &nodes.iter().find(|node| node.id == taken_over).unwrap().control;
    until(control.target_health(), |health| health.get(&TargetId(1)) == Some(&TargetHealth::Healthy)).await;

    let back = dead.start().await;
    back.wait_until_connected().await;
    wait_for_response(&back, 40_001, true).await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_tunnel_is_replaced_if_its_node_fails_before_it_works() {
    let (shared, mut nodes) = cluster(2).await;
    shared.change_site(|site| site.offers = vec![NodeId(2), NodeId(1)]);
    nodes.remove(1).kill().await;
    let connector = connect_with(&shared, &[&nodes[0]], |options| options.tunnels = 1);
    let end = |seen: &Attachment| seen.end == Some(NodeId(2));
    until(nodes[0].control.attachments(), |seen| seen.get(&SITE).is_some_and(end)).await;
    shared.second_is_suspect.store(true, Ordering::Relaxed);
    nodes[0].wait_until_connected().await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tunnels_work_without_a_control_channel() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(2).await;
    let tcp = tcp_target(&mut tasks).await;
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp)]);
    let connector = connect(&shared, &[&nodes[0], &nodes[1]]);
    for node in &nodes {
        node.wait_until_connected().await;
        wait_for_response(node, 40_001, true).await;
    }
    // Draining nodes reject sockets, so the connector can't open one anywhere.
    tokio::join!(nodes[0].control.close(), nodes[1].control.close());
    for node in &nodes {
        until(node.control.attached(), |sites| sites.is_empty()).await;
        assert_eq!(ask_tcp(node, 40_001).await.unwrap(), "hallohallo");
    }
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tunnels_follow_the_offered_nodes() {
    let (shared, nodes) = cluster(3).await;
    shared.change_site(|site| site.offers = vec![NodeId(1), NodeId(2)]);
    let connector = connect(&shared, &[&nodes[0]]);
    nodes[1].wait_until_connected().await;
    assert!(!nodes[2].layer.seen().borrow().get(&SITE).is_some_and(|seen| seen.alive));
    shared.change_site(|site| site.offers = vec![NodeId(3), NodeId(1)]);
    nodes[2].wait_until_connected().await;
    until(nodes[1].layer.seen(), |seen| !seen[&SITE].alive).await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tunnels_of_a_deleted_site_are_closed() {
    let (shared, nodes) = cluster(1).await;
    let connector = connect(&shared, &[&nodes[0]]);
    nodes[0].wait_until_connected().await;
    shared.change(|plan| drop(plan.sites.remove(&SITE)));
    let start = Instant::now();
    while connector.health_file.exists() {
        assert!(start.elapsed() < HANG_LIMIT);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn latencies_are_reported_to_the_nodes() {
    let (shared, nodes) = cluster(3).await;
    shared.change_site(|site| site.offers = vec![NodeId(3), NodeId(1)]);
    let connector = connect(&shared, &[&nodes[1]]);
    let wait_for_latencies = |node: &Node, expected: &[u64]| {
        let attachments = node.control.attachments();
        let expected: Vec<NodeId> = expected.iter().copied().map(NodeId).collect();
        until(attachments, move |known| {
            known
                .get(&SITE)
                .is_some_and(|known| known.distances.keys().copied().collect::<Vec<_>>() == expected)
        })
    };
    wait_for_latencies(&nodes[1], &[1, 3]).await;
    nodes[1].control.close().await;
    assert!(nodes[1].control.attachments().borrow().is_empty());
    let other = attached_node(nodes.iter()).await;
    let other = nodes.iter().find(|node| node.id == other).unwrap();
    // The registration at this node contained the latencies, and they have not changed since.
    wait_for_latencies(other, &[1, 3]).await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tunnels_use_tls_if_udp_is_blocked() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(2).await;
    let tcp = tcp_target(&mut tasks).await;
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp)]);
    // Accepts datagrams and never responds, like a firewall.
    let blocked = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let endpoint = blocked.local_addr().unwrap().to_string();
    shared.change(|plan| plan.nodes.get_mut(&NodeId(1)).unwrap().endpoint.clone_from(&endpoint));
    let folder = tempfile::tempdir().unwrap();
    let status_file = folder.path().join("status.json");
    let connector = connect_with(&shared, &[&nodes[1]], |options| {
        options.status_file = Some(status_file.clone());
    });
    nodes[1].wait_until_connected().await;
    nodes[0].wait_until_connected().await;
    wait_for_response(&nodes[0], 40_001, true).await;
    let start = Instant::now();
    let current_status = loop {
        let current_status = pangolin_connector::status::read(&status_file).unwrap();
        if current_status.tunnels.iter().all(|tunnel| tunnel.alive) {
            break current_status;
        }
        assert!(start.elapsed() < HANG_LIMIT, "{current_status:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let over_tls: Vec<(&str, bool)> =
        current_status.tunnels.iter().map(|tunnel| (tunnel.node.as_str(), tunnel.over_tls)).collect();
    assert_eq!(over_tls, [("n1", true), ("n2", false)]);
    assert!(current_status.control.server.is_some(), "{current_status:?}");

    nodes[0].wait_for_stream_connections(1).await;
    for node in &nodes {
        wait_for_response(node, 40_001, true).await;
        let streams = node.layer.stats().await.unwrap()[&SITE].streams;
        assert_eq!(streams > 0, node.id == NodeId(1), "only the tunnel over TLS uses streams");
    }
    let closed_port = nodes[0].layer.dial_tcp(SITE, 40_002, HANG_LIMIT).await;
    assert!(matches!(closed_port, Err(DialError::Refused { .. })));
    let mut open = open_flow(&nodes[0], FlowClass::Requests).await;
    shared.change_site(|site| site.key = Some(pangolin_tunnel::SecretKey::generate().public()));
    let ended = timeout(limit_at_night(Duration::from_secs(5)), open.read(&mut [0]))
        .await
        .expect("it ends with the key");
    assert_eq!(ended.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_of_the_site_switches_streams_without_ending_flows() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(1).await;
    let node = &nodes[0];
    let tcp = tcp_target(&mut tasks).await;
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp)]);
    let connector = connect_with(&shared, &[node], |options| options.tunnels = 1);
    node.wait_until_connected().await;
    wait_for_response(node, 40_001, true).await;
    shared.change_site(|site| site.uses_streams = true);
    node.wait_for_stream_connections(1).await;
    let mut open = open_stream(node, FlowClass::Requests).await;
    until(node.layer.stream_use(), |sites| sites.used.contains_key(&SITE)).await;

    shared.change_site(|site| site.uses_streams = false);
    node.wait_for_stream_connections(1).await;
    until(node.layer.stream_use(), |sites| !sites.used.contains_key(&SITE)).await;
    open.write_all(b"hallo").await.unwrap();
    open.shutdown().await.unwrap();
    let mut answer = String::new();
    timeout(HANG_LIMIT, open.read_to_string(&mut answer)).await.expect("an end").unwrap();
    assert_eq!(answer, "hallohallo");
    drop(open);
    node.wait_for_stream_connections(0).await;
    wait_for_response(node, 40_001, true).await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_and_requests_use_streams_beside_each_other() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(1).await;
    let node = &nodes[0];
    let tcp = tcp_target(&mut tasks).await;
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp)]);
    let connector = connect_with(&shared, &[node], |options| options.tunnels = 1);
    node.wait_until_connected().await;
    wait_for_response(node, 40_001, true).await;
    shared.change_site(|site| site.uses_http_streams = true);
    let mut session = open_stream(node, FlowClass::Session).await;
    // The session has the only connection of the idle site, so this needs another one.
    open_stream(node, FlowClass::Requests).await;
    let mut early = open_stream(node, FlowClass::EarlyRequests).await;
    early.write_all(b"hallo").await.unwrap();
    timeout(HANG_LIMIT, early.read_exact(&mut [0; 10])).await.expect("a response").unwrap();
    drop(early);
    connector.stop().await;
    let read = timeout(limit_at_night(Duration::from_secs(2)), session.read(&mut [0])).await;
    read.expect("the stop resets the session, without a wait for another transport").unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_gets_more_stream_connections_under_load() {
    use pangolin_tunnel::streams::CONNECTIONS;

    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(1).await;
    let node = &nodes[0];
    let tcp = tcp_target(&mut tasks).await;
    shared.change_site(|site| {
        site.targets = vec![target(1, Method::Tcp, tcp)];
        site.uses_http_streams = true;
    });
    let connector = connect(&shared, &[node]);
    node.wait_until_connected().await;
    wait_for_response(node, 40_001, true).await;
    until(node.layer.stream_use(), |sites| sites.used.get(&SITE) == Some(&1)).await;

    let _flows = [open_flow(node, FlowClass::Requests).await, open_flow(node, FlowClass::Requests).await];
    until(node.layer.stream_use(), |sites| sites.used.get(&SITE) == Some(&CONNECTIONS)).await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowded_node_serves_a_paused_site_and_detects_its_stop_early() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(1).await;
    let node = &nodes[0];
    let tcp = tcp_target(&mut tasks).await;
    shared.change(|plan| {
        for number in 0..u8::try_from(UNCROWDED_MAX).unwrap() {
            let offline = SiteTunnel {
                site: SiteId(100 + u64::from(number)),
                address: [100, 89, 5, number].into(),
                key: Some(SecretKey::generate().public()),
                ..plan.sites[&SITE].clone()
            };
            plan.sites.insert(offline.site, offline);
        }
    });
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp)]);
    let connector = connect(&shared, &[node]);
    node.wait_until_connected().await;
    for _ in 0..2 {
        wait_for_response(node, 40_001, true).await;
        // The next probe begins a pause.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    connector.stop().await;
    let is_dead = until(node.layer.seen(), |seen| !seen[&SITE].alive);
    timeout(limit_at_night(Duration::from_secs(2)), is_dead).await.expect("the last probe begins no pause");
}

/// Forwards the datagrams between one client and `server` until it is cancelled. Then it drops them, like a firewall.
async fn udp_relay(tasks: &mut JoinSet<()>, server: SocketAddr, block: CancellationToken) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tasks.spawn(async move {
        let mut buffer = vec![0; 65_535];
        let mut client = None;
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let to = if from == server { client } else { Some(server) };
            client = if from == server { client } else { Some(from) };
            if let Some(to) = to.filter(|_| !block.is_cancelled()) {
                let _ = socket.send_to(&buffer[..length], to).await;
            }
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_gets_a_stream_beside_a_transfer_if_udp_has_just_become_blocked() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(1).await;
    let node = &nodes[0];
    let tcp = tcp_target(&mut tasks).await;
    let block = CancellationToken::new();
    let relay = udp_relay(&mut tasks, node.layer.listen_address(), block.clone()).await;
    shared.change(|plan| plan.nodes.get_mut(&node.id).unwrap().endpoint = relay.to_string());
    shared.change_site(|site| {
        site.targets = vec![target(1, Method::Tcp, tcp)];
        site.uses_http_streams = true;
    });
    let connector = connect(&shared, &[node]);
    node.wait_until_connected().await;
    node.wait_for_stream_connections(1).await;
    wait_for_response(node, 40_001, true).await;
    // Its traffic keeps the tunnel alive, so the connector does not change to TLS yet.
    let mut busy = open_stream(node, FlowClass::Requests).await;
    tasks.spawn(async move {
        while busy.write_all(&[0; 4096]).await.is_ok() && busy.read_exact(&mut [0; 8192]).await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    });

    block.cancel();
    let dial = async || loop {
        // On a busy host, the tunnel can count as dead for a moment.
        match node.layer.dial_flow(SITE, 40_001, FlowClass::Session, HANG_LIMIT).await {
            Ok(session) => break session,
            Err(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
        }
    };
    let before = node.layer.stats().await.unwrap()[&SITE].streams;
    let _session = timeout(HANG_LIMIT, dial()).await.expect("a session");
    let is_stream = node.layer.stats().await.unwrap()[&SITE].streams > before;
    assert!(is_stream || node.control.is_over_tls(SITE));
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_stays_open_when_udp_becomes_blocked() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(1).await;
    let node = &nodes[0];
    let tcp = tcp_target(&mut tasks).await;
    let block = CancellationToken::new();
    let relay = udp_relay(&mut tasks, node.layer.listen_address(), block.clone()).await;
    shared.change(|plan| plan.nodes.get_mut(&node.id).unwrap().endpoint = relay.to_string());
    shared.change_site(|site| {
        site.targets = vec![target(1, Method::Tcp, tcp)];
        site.uses_streams = true;
    });
    let connector = connect(&shared, &[node]);
    node.wait_until_connected().await;
    node.wait_for_stream_connections(1).await;
    wait_for_response(node, 40_001, true).await;
    let mut open = open_stream(node, FlowClass::Requests).await;
    assert!(!node.control.is_over_tls(SITE));

    block.cancel();
    until(node.layer.seen(), |seen| !seen[&SITE].alive).await;
    until(node.layer.seen(), |seen| seen[&SITE].alive).await;
    assert!(node.control.is_over_tls(SITE));
    assert_eq!(node.layer.stats().await.unwrap()[&SITE].stream_connections, 1, "it is not replaced");
    open.write_all(b"hallo").await.unwrap();
    let mut answer = [0; 10];
    timeout(HANG_LIMIT, open.read_exact(&mut answer)).await.expect("a response").unwrap();
    assert_eq!(&answer, b"hallohallo");
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_tunnel_uses_tls_at_every_node() {
    let mut tasks = JoinSet::new();
    let (shared, nodes) = cluster(2).await;
    let tcp = tcp_target(&mut tasks).await;
    shared.change_site(|site| site.targets = vec![target(1, Method::Tcp, tcp)]);
    let blocked = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let endpoint = blocked.local_addr().unwrap().to_string();
    shared.change(|plan| {
        plan.nodes.values_mut().for_each(|node| node.endpoint.clone_from(&endpoint));
    });
    let connector = connect_with(&shared, &[&nodes[1]], |options| options.tunnels = 1);
    nodes[0].wait_until_connected().await;
    wait_for_response(&nodes[0], 40_001, true).await;
    assert!(
        !nodes[1].layer.seen().borrow().get(&SITE).is_some_and(|seen| seen.alive),
        "it has only one tunnel"
    );
    assert!(nodes[1].control.move_to(SITE, NodeId(2)));
    nodes[1].wait_until_connected().await;
    wait_for_response(&nodes[1], 40_001, true).await;
    connector.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_runs_without_privileges_and_stops_cleanly() {
    let (shared, nodes) = cluster(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    write_certificate(&shared, &path("ca.pem"));
    std::fs::write(path("secret"), SECRET).unwrap();
    std::fs::set_permissions(path("secret"), std::fs::Permissions::from_mode(0o600)).unwrap();
    let mut program = tokio::process::Command::new(env!("CARGO_BIN_EXE_pangolin-connector"))
        .args(["--id", ID, "--endpoint", &format!("https://localhost:{}", nodes[0].address.port())])
        .arg("--secret-file")
        .arg(path("secret"))
        .arg("--ca-file")
        .arg(path("ca.pem"))
        .arg("--key-file")
        .arg(path("key"))
        .arg("--status-file")
        .arg(path("status.json"))
        .env_remove("PANGOLIN_ENDPOINT")
        .stderr(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    nodes[0].wait_until_connected().await;
    let run_command = |subcommand: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pangolin-connector"));
        command.args(["--id", ID, "--endpoint", &format!("https://localhost:{}", nodes[0].address.port())]);
        command.arg("--secret-file").arg(path("secret")).arg("--ca-file").arg(path("ca.pem"));
        command.arg("--status-file").arg(path("status.json")).arg(subcommand).env_remove("PANGOLIN_ENDPOINT");
        tokio::task::spawn_blocking(move || command.output().unwrap())
    };
    let start = Instant::now();
    loop {
        let doctor = run_command("doctor").await.unwrap();
        let printed = String::from_utf8_lossy(&doctor.stdout).into_owned();
        if doctor.status.success() {
            assert!(printed.contains("sign-in works") && printed.contains("is alive"), "{printed}");
            break;
        }
        assert!(start.elapsed() < HANG_LIMIT, "{printed}");
    }
    let status = String::from_utf8_lossy(&run_command("status").await.unwrap().stdout).into_owned();
    assert!(status.contains("tunnel: n1 at ") && status.contains(" over UDP: alive for "), "{status}");
    assert_eq!(std::fs::metadata(path("key")).unwrap().permissions().mode() & 0o777, 0o600);
    let pid = program.id().unwrap().to_string();
    tokio::process::Command::new("kill").args(["-TERM", &pid]).status().await.unwrap();
    let status = timeout(HANG_LIMIT, program.wait()).await.expect("it ends").unwrap();
    assert!(status.success(), "{status}");
    assert!(nodes[0].control.attached().borrow().is_empty(), "the shutdown must be reported");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_for_other_names_are_rejected() {
    let (shared, nodes) = cluster(1).await;
    let folder = tempfile::tempdir().unwrap();
    write_certificate(&shared, &folder.path().join("ca.pem"));
    let tls = Tls::new(Some(&folder.path().join("ca.pem"))).unwrap();
    let stream = || tokio::net::TcpStream::connect(nodes[0].address);
    assert!(tls.verified(stream().await.unwrap(), "localhost").await.is_ok());
    assert!(
        tls.verified(stream().await.unwrap(), "127.0.0.1").await.is_err(),
        "learned addresses keep the name"
    );
    assert!(tls.unverified(stream().await.unwrap(), "127.0.0.1").await.is_ok());
}

#[tokio::test]
async fn credentials_from_a_provisioning_key_are_stored() {
    let (shared, nodes) = cluster(1).await;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    write_certificate(&shared, &folder.path().join("ca.pem"));
    let arguments = |key: &str| {
        Arguments::try_parse_from([
            "pangolin-connector",
            "--provisioning-key",
            key,
            "--credentials-file",
            &path("credentials"),
            "--endpoint",
            &format!("https://{}", nodes[0].address),
            "--server-name",
            "localhost",
            "--ca-file",
            &path("ca.pem"),
        ])
        .unwrap()
    };
    let wrong = arguments("spk000000000000.guessed").provisioning().unwrap().unwrap();
    let error = timeout(HANG_LIMIT, wrong.run()).await.expect("an answer").unwrap_err().to_string();
    assert!(error.contains("not valid"), "{error}");
    let right = arguments(PROVISIONING_KEY).provisioning().unwrap().unwrap();
    timeout(HANG_LIMIT, right.run()).await.expect("an answer").unwrap();
    assert_eq!(std::fs::metadata(path("credentials")).unwrap().permissions().mode() & 0o777, 0o600);
    let options = arguments(PROVISIONING_KEY).resolve().unwrap();
    assert_eq!((options.id.as_str(), options.secret.expose()), (ID, SECRET));
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2, "no other files are left");
}
