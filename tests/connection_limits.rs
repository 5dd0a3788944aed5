//! WebSockets and idle visitors beyond the limits of a real node, through a real connector. At night, the numbers are those of a host
//! with 1 GB of memory.
#![allow(clippy::print_stdout, reason = "the tests print their figures")]

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use futures_util::{StreamExt as _, stream};
use pangolin_chaos::{
    cluster::{Cluster, Options},
    https::Https,
    ports,
    site::{ORG, Site},
};
use pangolin_test_support::TestSet;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use crate::{
    hosts::{TIMEOUT, pangolinctl, wait_for},
    limits::peak_memory,
    metrics::{self, TOKEN},
};

const WEBSOCKET: &str = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
/// Visitors that connect at the same time.
const AT_ONCE: usize = 8;

type Connection = TlsStream<TcpStream>;

struct Size {
    /// Lines for `[edge]`.
    settings: &'static str,
    connections: usize,
    websockets: usize,
    idle_visitors: usize,
}

impl Size {
    fn current() -> Self {
        if TestSet::current() == TestSet::Night {
            Self { settings: "", connections: 8192, websockets: 5000, idle_visitors: 8400 }
        } else {
            Self {
                settings: "requests_per_target = 16\n",
                connections: 80,
                websockets: 40,
                idle_visitors: 100,
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    Streams,
    WireGuard,
    /// The node of the visitors has no tunnel to the site.
    Relay,
}

struct Visitors {
    https: Https,
    at: SocketAddr,
    count: AtomicU32,
}

impl Visitors {
    /// Sends a request from a new address. Returns the connection and the status, or none if the connection is refused.
    async fn request(&self, host: &str, fields: &str) -> Option<(Connection, u16)> {
        let address = u32::from(Ipv4Addr::new(127, 200, 0, 1)) + self.count.fetch_add(1, Relaxed);
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((Ipv4Addr::from(address), 0).into()).expect("an address on loopback");
        let exchange = async {
            let mut stream = self.https.secure(socket.connect(self.at).await.ok()?, host).await.ok()?;
            stream
                .write_all(format!("GET / HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n").as_bytes())
                .await
                .ok()?;
            stream.flush().await.ok()?;
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.ok()?);
            }
            Some((stream, String::from_utf8_lossy(&head[9..12]).parse().ok()?))
        };
        timeout(TIMEOUT, exchange).await.expect("a response or a refusal")
    }

    /// Returns the connections of so many visitors, who must all get the status.
    async fn open(&self, count: usize, host: &str, fields: &str, status: u16) -> Vec<Connection> {
        let visits = stream::iter(0..count).map(async |number| {
            let (stream, got) =
                self.request(host, fields).await.unwrap_or_else(|| panic!("{number} is refused"));
            assert_eq!(got, status, "visitor {number}");
            stream
        });
        visits.buffer_unordered(AT_ONCE).collect().await
    }
}

async fn assert_all_echo(websockets: &mut [Connection]) {
    for websocket in &mut *websockets {
        // A text frame whose mask is zero (RFC 6455 §5.2).
        websocket.write_all(b"\x81\x81\0\0\0\0x").await.expect("the WebSocket is open");
        // TLS keeps the bytes if the task has used up its turn.
        websocket.flush().await.expect("the WebSocket is open");
    }
    for websocket in websockets {
        let mut echo = [0; 3];
        timeout(TIMEOUT, websocket.read_exact(&mut echo)).await.expect("in time").expect("an echo");
        assert_eq!(&echo, b"\x81\x01x");
    }
}

/// Starts a cluster with the limits of `size`. Also returns the addresses of the metrics of its nodes.
async fn start(nodes: u8, size: &Size) -> (Cluster, Vec<SocketAddr>) {
    let mut cluster = Cluster::prepare(Options::with_nodes(nodes).expect("ports")).expect("files");
    let token = cluster.dir().join("metrics.token");
    std::fs::write(&token, TOKEN).expect("written");
    let mut all_metrics = Vec::new();
    for node in &cluster.nodes {
        let at = ports::free_address(node.address).expect("a free port");
        let edge = format!("[edge]\nconnections = {}\n{}", size.connections, size.settings);
        let text = std::fs::read_to_string(node.config()).expect("read").replace("[edge]\n", &edge);
        let more = format!("\n[metrics]\nlisten = [\"{at}\"]\ntoken_file = \"{}\"\n", token.display());
        std::fs::write(node.config(), text + &more).expect("written");
        all_metrics.push(at);
    }
    cluster.init().await.expect("a node");
    for node in 1..cluster.nodes.len() {
        cluster.join(node).await.expect("joined");
    }
    Site::create_org(&cluster).await.expect("an organisation");
    (cluster, all_metrics)
}

/// Returns the position of the node that relays to a site. The leader first moves the tunnel away from its control socket.
async fn node_without_tunnel(cluster: &Cluster, site: &Site) -> usize {
    wait_for("the tunnel has moved", async || {
        let status = cluster.status().await.ok()?;
        let site = status.sites.iter().find(|known| known.site_id == site.id)?;
        let socket = site.socket.filter(|socket| site.tunnels.len() == 1 && site.tunnels != [*socket])?;
        cluster.position(&status, socket).ok()
    })
    .await
}

async fn fill_a_node(path: Path) {
    // The backends inherit this limit.
    pangolin_host::descriptors::raise_limit();
    let size = Size::current();
    let (mut cluster, all_metrics) = start(if path == Path::Relay { 2 } else { 1 }, &size).await;
    let ctl = |cluster: &Cluster, line: &str| {
        let words: Vec<&str> = ["--timeout", "60s"].into_iter().chain(line.split(' ')).collect();
        pangolinctl(cluster, 0, &words).ok(line).expect("it succeeds").stdout
    };
    ctl(&cluster, "settings cluster --http-streams false");
    let https = cluster.https_client().await.expect("a client");
    let tunnels = (path == Path::Relay).then_some(1);
    let mut chat = Site::publish(&cluster, "home", "chat", tunnels).await.expect("a site");
    let other = Site::publish(&cluster, "office", "other", None).await.expect("a site");
    for node in 0..cluster.nodes.len() {
        chat.wait_until_served_by(&cluster, &https, node).await.expect("served");
        other.wait_until_served_by(&cluster, &https, node).await.expect("served");
    }
    let metric_at = |node: usize, name: &str| {
        metrics::value(&metrics::get(all_metrics[node], "/metrics", Some(TOKEN)).1, name).unwrap_or_default()
    };
    let site_label = format!("site=\"{ORG}/home\"}}");
    let node = if path == Path::Relay { node_without_tunnel(&cluster, &chat).await } else { 0 };
    let metric = |name: &str| metric_at(node, name);
    if path == Path::Streams {
        ctl(&cluster, "site update home --streams true");
        let name = format!("pangolin_tunnel_stream_connections{{encrypted=\"once\",{site_label}");
        wait_for("the streams", async || (metric(&name) >= 1.0).then_some(())).await;
    }
    assert_eq!(metric("pangolin_edge_connection_limit "), size.connections as f64, "too few open files");
    let visitors =
        Visitors { https: https.clone(), at: cluster.nodes[node].https(), count: AtomicU32::new(0) };

    let mut websockets = visitors.open(size.websockets, &chat.host, WEBSOCKET, 101).await;
    let idle = visitors.open(size.idle_visitors, &chat.host, "", 200).await;
    visitors.open(1, &chat.host, "", 200).await;
    assert_all_echo(&mut websockets).await;
    let streams = metric(&format!("pangolin_tunnel_streams_total{{{site_label}"));
    assert_eq!(streams > 0.0, path == Path::Streams);
    let replaced = metric("pangolin_edge_replaced_connections_total ");
    assert!(replaced > 0.0);
    assert_eq!(metric("pangolin_edge_refused_connections_total "), 0.0);
    assert!(!ctl(&cluster, "problems").contains("refuses"));

    // Now sessions replace all idle connections. Checks of the port can hold the last places for a moment.
    let more = size.connections - size.websockets - 2 * AT_ONCE;
    websockets.extend(visitors.open(more, &other.host, WEBSOCKET, 101).await);
    while websockets.len() < size.connections {
        let (websocket, status) = wait_for("a place", || visitors.request(&other.host, WEBSOCKET)).await;
        assert_eq!(status, 101);
        websockets.push(websocket);
    }
    drop(idle);
    for _ in 0..20 {
        assert!(visitors.request(&chat.host, "").await.is_none());
    }
    assert!(metric("pangolin_refusals_total{limit=\"connections\"}") >= 20.0);
    let problem = format!("its limit of {} connections in use", size.connections);
    let problems = || ctl(&cluster, "problems").split_whitespace().collect::<Vec<_>>().join(" ");
    let listed =
        wait_for("the problem", async || Some(problems()).filter(|text| text.contains(&problem))).await;
    assert!(listed.contains("raise `edge.connections`"), "{listed}");
    let log = std::fs::read_to_string(cluster.nodes[node].log()).expect("the log");
    assert!((1..20).contains(&log.matches("refusing connections").count()), "{log}");

    assert_eq!(visitors.request("control.demo.test", "").await.map(|(_, status)| status < 400), Some(true));
    let mut late = Site::publish(&cluster, "late", "late", None).await.expect("a site");
    late.wait_for_tunnels(&cluster, TIMEOUT).await.expect("a connector gets in");
    assert_all_echo(&mut websockets).await;

    drop(websockets);
    wait_for("a visitor is served", async || visitors.request(&chat.host, "").await).await;
    if TestSet::current() == TestSet::Night {
        wait_for("the end of the problem", async || (!problems().contains(&problem)).then_some(())).await;
    }
    let node_kib = peak_memory(cluster.nodes[node].process().expect("it runs").pid());
    let connector_kib = peak_memory(chat.connector().expect("it runs").pid());
    println!(
        "{path:?}: {streams} streams, {replaced} idle connections replaced; peaks: node {} MiB, connector {} MiB",
        node_kib >> 10,
        connector_kib >> 10
    );
    assert!(node_kib * 1024 < 1_000_000_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_serves_new_visitors_and_keeps_websockets_in_streams() {
    Box::pin(fill_a_node(Path::Streams)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_serves_new_visitors_and_keeps_websockets_in_wireguard() {
    Box::pin(fill_a_node(Path::WireGuard)).await;
}

/// This runs only at night, and alone: relayed connections end if a node gets no CPU time for a moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_serves_new_visitors_and_keeps_relayed_websockets() {
    Box::pin(fill_a_node(Path::Relay)).await;
}
