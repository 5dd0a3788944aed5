//! TCP and UDP ports, targets and their health checks, with three node processes, connectors and test backends.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::{Duration, Instant},
};

use pangolin_chaos::{cluster::Node, site::Site};
use pangolin_core::{
    SiteId,
    model::{record::Method, traffic::ProxyProtocol},
};
use pangolin_wire::{
    self as wire, Client, ClientError, CreateTarget, CreatedProvisioningKey, CreatedSite, HealthCheck,
    OpenPort, Port, PortList, Resource, SiteList, Target, TargetCondition, TargetList, TargetState,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::watch,
    time::{sleep, timeout},
};

use crate::hosts::{SharedCluster, TIMEOUT, free_port, shared, wait_for, wait_until_served};

/// Starts a backend that returns all data that it receives.
async fn tcp_echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let at = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = stream.split();
                let _ = tokio::io::copy(&mut reader, &mut writer).await;
            });
        }
    });
    at
}

async fn udp_echo() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let at = socket.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut buffer = [0; 2000];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let _ = socket.send_to(&buffer[..length], from).await;
        }
    });
    at
}

/// Starts a backend with its own TLS certificate, which it also returns. It closes each connection after one response.
pub(crate) async fn tls_backend(host: &str) -> (SocketAddr, Vec<u8>) {
    let identity = rcgen::generate_simple_self_signed([host.to_owned()]).expect("a certificate");
    let certificate = identity.cert.der().clone();
    let key =
        rustls::pki_types::PrivateKeyDer::try_from(identity.signing_key.serialize_der()).expect("a key");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key)
        .expect("a certificate");
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let at = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                let mut request = [0; 5];
                if stream.read_exact(&mut request).await.is_ok() {
                    let _ = stream.write_all(b"from the backend").await;
                    let _ = stream.shutdown().await;
                }
            });
        }
    });
    (at, certificate.to_vec())
}

async fn create_resource(cluster: &SharedCluster, label: &str) -> Resource {
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let request = json!({ "access": "public", "fullDomain": cluster.host(label) });
    client.put(&cluster.org_path("resource"), &request).await.expect("a resource")
}

async fn create_target(
    client: &Client,
    resource: &Resource,
    site_id: SiteId,
    at: SocketAddr,
    method: Method,
) -> Target {
    let request = CreateTarget {
        site_id,
        ip: at.ip().to_string(),
        port: at.port(),
        method: Some(method),
        ..CreateTarget::default()
    };
    client.put(&format!("/resource/{}/target", resource.resource_id), &request).await.expect("a target")
}

async fn open_port(
    client: &Client,
    resource: &Resource,
    port: &str,
    more: Value,
) -> Result<Port, ClientError> {
    let mut request = json!({ "port": port, "public": more.get("allow").is_none() });
    request.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    let request: OpenPort = serde_json::from_value(request).expect("a request");
    client.put(&format!("/resource/{}/port", resource.resource_id), &request).await
}

/// Sends a line and reads until it comes back. Returns `None` if this fails.
async fn request_echo(at: SocketAddr) -> Option<String> {
    let exchange = async {
        let mut stream = TcpStream::connect(at).await.ok()?;
        stream.write_all(b"hello\n").await.ok()?;
        let mut read = Vec::new();
        while !read.ends_with(b"hello\n") {
            if stream.read_buf(&mut read).await.ok()? == 0 {
                return None;
            }
        }
        Some(String::from_utf8_lossy(&read).into_owned())
    };
    timeout(TIMEOUT, exchange).await.ok().flatten()
}

/// Returns the first response to a datagram. Like any client, this repeats a datagram that was lost.
async fn request_udp(at: SocketAddr) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    wait_for("a datagram comes back", || async {
        socket.send_to(b"hello", at).await.expect("sent");
        let mut buffer = [0; 100];
        let (length, from) =
            timeout(Duration::from_secs(2), socket.recv_from(&mut buffer)).await.ok()?.ok()?;
        assert_eq!(from, at);
        Some(buffer[..length].to_vec())
    })
    .await
}

/// Returns the shared cluster, a client of its first node, and a site with tunnels to `tunnels` nodes; `None` means all.
async fn with_site(name: &str, tunnels: Option<usize>) -> (SharedCluster, Client, Site) {
    let cluster = shared(name).await;
    let site = cluster.publish_site(name, tunnels).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    (cluster, client, site)
}

/// Creates a local site, which the second node reaches without a tunnel.
async fn local_site(cluster: &SharedCluster, client: &Client, name: &str) -> SiteId {
    let site: CreatedSite =
        client.put(&cluster.org_path("site"), &json!({ "name": name })).await.expect("a site");
    let site = site.site.site_id;
    let status = cluster.status().await.expect("a status");
    let second = status.nodes.iter().find(|node| node.name.as_str() == cluster.nodes[1].name).expect("known");
    let local = json!({ "nodes": [second.id] });
    let changed: wire::Site = client.post(&format!("/site/{site}/local"), &local).await.expect("local");
    assert_eq!(changed.local, Some(vec![second.id]));
    site
}

#[tokio::test]
async fn every_node_forwards_ports_to_backends_and_reports_conflicts() {
    let (cluster, client, site) = with_site("ports", Some(1)).await;
    let number = free_port(&cluster);
    let second = free_port(&cluster);
    let game = create_resource(&cluster, "game").await;

    // TCP, from every node, with the client's address.
    create_target(&client, &game, site.id, tcp_echo().await, Method::Tcp).await;
    let options = json!({ "proxyProtocol": "v1" });
    open_port(&client, &game, &format!("{number}/tcp"), options).await.expect("opened");
    for node in &cluster.nodes {
        let at = SocketAddr::new(node.address, number);
        let text = request_echo(at).await.expect("the port leads to the backend");
        let has_header = text.starts_with("PROXY TCP4 127.") && text.contains(&format!(" {} ", node.address));
        assert!(has_header && text.ends_with(&format!(" {number}\r\nhello\n")), "{text:?}");
    }

    // UDP, from every node: one has the tunnel, the others relay.
    create_target(&client, &game, site.id, udp_echo().await, Method::Udp).await;
    open_port(&client, &game, &format!("{number}/udp"), json!({})).await.expect("opened");
    for node in &cluster.nodes {
        let at = SocketAddr::new(node.address, number);
        assert_eq!(request_udp(at).await, b"hello");
    }
    // With the client's address in a PROXY header, which the backend returns, too.
    let options = json!({ "proxyProtocol": "v2" });
    let shown = open_port(&client, &game, &format!("{number}/udp"), options).await.expect("changed");
    assert_eq!(shown.proxy_protocol, Some(ProxyProtocol::V2));
    for node in &cluster.nodes {
        let at = SocketAddr::new(node.address, number);
        let header = request_udp(at).await;
        assert_eq!(header.get(28..), Some(&b"hello"[..]), "{header:?}");
        assert_eq!(header[12..16], [0x21, 0x12, 0, 12], "version 2, of a datagram over IPv4");
        let IpAddr::V4(address) = node.address else { panic!("{} is not IPv4", node.address) };
        assert_eq!(header[20..24], address.octets());
        assert_eq!(header[26..28], number.to_be_bytes());
    }

    // Invalid ports are rejected with the reason.
    let other = create_resource(&cluster, "other").await;
    let ports = cluster.options.ports;
    for (port, reason) in [
        (format!("{number}/tcp"), format!("taken by resource {}", game.full_domain)),
        (format!("{}/tcp", ports.https), "use it for HTTPS".to_owned()),
        (format!("{}/tcp", ports.peers), "connections between nodes".to_owned()),
        (format!("{}/udp", ports.tunnel), "tunnels".to_owned()),
        ("53/udp".to_owned(), "for DNS".to_owned()),
        ("0/tcp".to_owned(), "use 1 to 65535".to_owned()),
        ("ssh".to_owned(), "is no port".to_owned()),
    ] {
        match open_port(&client, &other, &port, json!({})).await {
            Err(ClientError::Refused(failure)) => {
                assert!(failure.message.contains(&reason), "{port}: {:?} is not {reason:?}", failure.message);
            }
            other => panic!("{port}: {other:?}"),
        }
    }

    // Closing a port does not affect the other one.
    open_port(&client, &game, &format!("{second}/tcp"), json!({})).await.expect("opened");
    let list: PortList = client.get(&cluster.org_path("ports")).await.expect("listed");
    assert_eq!(list.ports.iter().filter(|port| port.resource_id == game.resource_id).count(), 3);
    let close = json!({ "port": format!("{number}/tcp") });
    let _: Value =
        client.post(&format!("/resource/{}/port/close", game.resource_id), &close).await.expect("closed");
    let at = SocketAddr::new(cluster.nodes[2].address, number);
    assert!(TcpStream::connect(at).await.is_err(), "the port is open");
    request_echo(SocketAddr::new(cluster.nodes[2].address, second)).await.expect("the other port stays open");
}

/// A web server that returns its name. Tests can set its status for health checks.
struct Web {
    at: SocketAddr,
    /// The status of its answer to `/health`.
    health: Arc<AtomicU16>,
    /// Health checks of connectors get no response until this is true, and then 200.
    connectors: watch::Sender<bool>,
}

impl Web {
    async fn start(name: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = listener.local_addr().expect("an address");
        let web = Self { at, health: Arc::new(AtomicU16::new(200)), connectors: watch::Sender::new(false) };
        let health = Arc::clone(&web.health);
        let connectors = web.connectors.clone();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let health = Arc::clone(&health);
                let mut answered = connectors.subscribe();
                tokio::spawn(async move {
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") {
                        if !matches!(stream.read_buf(&mut head).await, Ok(1..)) {
                            return;
                        }
                    }
                    let head = String::from_utf8_lossy(&head).to_ascii_lowercase();
                    let mut status = 200;
                    if head.starts_with("get /health ") {
                        if head.contains("user-agent: pangolin-connector/") {
                            let _ = answered.wait_for(|answered| *answered).await;
                        } else {
                            status = health.load(Ordering::Relaxed);
                        }
                    }
                    let answer = format!(
                        "HTTP/1.1 {status} X\r\nX-Backend: {name}\r\nConnection: close\r\n\
                         Content-Length: 0\r\n\r\n"
                    );
                    let _ = stream.write_all(answer.as_bytes()).await;
                });
            }
        });
        web
    }

    fn set_health(&self, status: u16) {
        self.health.store(status, Ordering::Relaxed);
    }
}

/// Enables health checks of a target, every second at `/health`.
async fn enable_checks(client: &Client, target: &Target, timeout: u32) {
    let path = Some("/health".to_owned());
    let check = HealthCheck { path, interval: 1, timeout, unhealthy_threshold: 2 };
    let change = json!({ "healthCheck": check });
    let _: Target = client.post(&format!("/target/{}", target.target_id), &change).await.expect("changed");
}

/// Returns the state of a target according to a node.
async fn state(node: &Node, target: &Target) -> Option<TargetState> {
    let path = format!("/resource/{}/targets", target.resource_id);
    let list: TargetList = node.client().with_deadline(TIMEOUT).get(&path).await.ok()?;
    list.targets.into_iter().find(|other| other.target_id == target.target_id)?.state
}

/// Waits until a node reports this condition of a target, and returns the reason.
async fn wait_for_state(what: &str, node: &Node, target: &Target, condition: TargetCondition) -> String {
    let reported = || async { state(node, target).await.filter(|state| state.standing == condition) };
    wait_for(what, reported).await.reason
}

#[tokio::test]
async fn a_node_checks_a_target_until_the_connector_reports_its_state() {
    let (cluster, client, site) = with_site("quiet", Some(1)).await;
    let web = Web::start("quiet").await;
    let quiet = create_resource(&cluster, "unchecked").await;
    let target = create_target(&client, &quiet, site.id, web.at, Method::Http).await;
    // The connector waits up to an hour for a response.
    enable_checks(&client, &target, 3600).await;
    // A node waits for a report of the connector before it checks the target itself.
    wait_for_state("a node checks the target", &cluster.nodes[0], &target, TargetCondition::Healthy).await;
    web.set_health(503);
    let mut checking = 0;
    for node in &cluster.nodes {
        let reason =
            wait_for_state("every node reports the failure", node, &target, TargetCondition::Unhealthy).await;
        checking += usize::from(reason.contains("this node's health checks fail: returned status 503"));
    }
    assert_eq!(checking, 1, "exactly one node checks the target");
    web.connectors.send_replace(true);
    for node in &cluster.nodes {
        let reason =
            wait_for_state("the connector reports success", node, &target, TargetCondition::Healthy).await;
        assert_eq!(reason, "its health checks pass");
    }
}

#[tokio::test]
async fn targets_of_a_local_site_are_checked_by_the_node_that_reaches_them() {
    let cluster = &shared("checked").await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let site = local_site(cluster, &client, "Checked rack").await;
    let shop = create_resource(cluster, "shop").await;
    let servers = [Web::start("one").await, Web::start("two").await];
    let mut targets = Vec::new();
    for web in &servers {
        let target = create_target(&client, &shop, site, web.at, Method::Http).await;
        enable_checks(&client, &target, 5).await;
        targets.push(target);
    }

    let https = cluster.https_client().await.expect("the authority");
    let host = shop.full_domain.as_str();
    // Returns the servers that respond to visitors of a node, or `None` if a request fails.
    let servers_behind = async |node: usize| {
        let mut names = Vec::new();
        for _ in 0..6 {
            let page =
                https.get(cluster.nodes[node].https(), host, "/", Duration::from_secs(5)).await.ok()?;
            names.push(page.header("x-backend")?.to_owned());
        }
        names.sort();
        names.dedup();
        Some(names)
    };
    let wait_for_servers = async |what: &str, expected: &[&str]| {
        for node in 0..cluster.nodes.len() {
            wait_for(what, || async { servers_behind(node).await.filter(|names| names == expected) }).await;
        }
    };
    let [first, second] = [&targets[0], &targets[1]];
    let nodes = &cluster.nodes;

    wait_for_state("the first target is healthy", &nodes[2], first, TargetCondition::Healthy).await;
    wait_for_state("the second target is healthy", &nodes[2], second, TargetCondition::Healthy).await;
    wait_for_servers("both serve", &["one", "two"]).await;

    servers[0].set_health(500);
    let reason =
        wait_for_state("the checking node reports it", &nodes[1], first, TargetCondition::Unhealthy).await;
    assert!(reason.contains("this node's health checks fail: returned status 500"), "{reason}");
    let reason = wait_for_state("the others report it", &nodes[0], first, TargetCondition::Unhealthy).await;
    assert!(reason.contains("its health checks fail: returned status 500"), "{reason}");
    wait_for_servers("the unhealthy target gets no requests", &["two"]).await;

    servers[1].set_health(500);
    for node in nodes {
        wait_for_state("both targets are unhealthy", node, second, TargetCondition::Unhealthy).await;
    }
    wait_for_servers("both targets get requests if none is healthy", &["one", "two"]).await;

    servers[0].set_health(200);
    wait_for_servers("only the healthy target gets requests", &["one"]).await;
    servers[1].set_health(204);
    wait_for_servers("both targets get requests again", &["one", "two"]).await;
}

#[tokio::test]
async fn every_node_serves_a_local_site() {
    let cluster = &shared("rack").await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let site = local_site(cluster, &client, "Rack").await;
    let number = free_port(cluster);
    let rack = create_resource(cluster, "rack").await;
    create_target(&client, &rack, site, tcp_echo().await, Method::Tcp).await;
    create_target(&client, &rack, site, udp_echo().await, Method::Udp).await;
    open_port(&client, &rack, &format!("{number}/tcp"), json!({})).await.expect("opened");
    open_port(&client, &rack, &format!("{number}/udp"), json!({})).await.expect("opened");
    for node in &cluster.nodes {
        let at = SocketAddr::new(node.address, number);
        request_echo(at).await.expect("the node reaches the backend, directly or through a relay");
        assert_eq!(request_udp(at).await, b"hello");
    }
}

#[tokio::test]
async fn a_repeated_registration_with_a_provisioning_key_creates_only_one_site() {
    let cluster = &shared("branches").await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let path = cluster.org_path("provisioning-key");
    let created: CreatedProvisioningKey =
        client.put(&path, &json!({ "name": "Branch" })).await.expect("a key");
    let key = created.key.expect("shown once");
    let site: CreatedSite =
        client.put("/org/branches/site", &json!({ "name": "Asks where" })).await.expect("a site");
    let host = site.endpoint.trim_start_matches("https://").split(':').next().expect("a host").to_owned();
    let https = cluster.https_client().await.expect("the authority");
    let ask_once = async |node: usize, path: &str, body: &Value| {
        let body = body.to_string();
        let request = format!(
            "POST /api/v1/auth/newt/{path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = https.connect(cluster.nodes[node].https(), &host).await.expect("a connection");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = Vec::new();
        // The response is complete, even if the node closes the connection without a TLS alert.
        let _ = timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("an answer");
        let answer = String::from_utf8_lossy(&answer).into_owned();
        let (head, body) = answer.split_once("\r\n\r\n").expect("an answer");
        let status: u16 = head.split(' ').nth(1).expect("a status").parse().expect("a status");
        (status, serde_json::from_str::<Value>(body).expect("JSON"))
    };
    // Like a connector, this repeats a request that the node could not handle.
    let ask = async |node: usize, path: &str, body: Value| {
        let end = Instant::now() + TIMEOUT;
        loop {
            let answer = ask_once(node, path, &body).await;
            if answer.0 != 503 || Instant::now() >= end {
                return answer;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    let wrong = format!("{}{}", &key[..key.len() - 1], if key.ends_with('x') { 'y' } else { 'x' });
    assert_eq!(ask(0, "register", json!({ "provisioningKey": wrong })).await.0, 401);
    let (status, first) = ask(1, "register", json!({ "provisioningKey": key, "name": "Branch 1" })).await;
    assert_eq!((status, &first["success"]), (201, &json!(true)), "{first}");
    let credentials =
        |answer: &Value| json!({ "newtId": answer["data"]["newtId"], "secret": answer["data"]["secret"] });
    wait_until_served(&client).await;
    for node in 0..3 {
        assert_eq!(ask(node, "get-token", credentials(&first)).await.0, 200, "at node {node}");
    }
    let (status, again) = ask(2, "register", json!({ "provisioningKey": key })).await;
    assert_eq!(
        (status, &again["data"]["newtId"]),
        (201, &first["data"]["newtId"]),
        "no connector has registered for the site yet"
    );
    wait_until_served(&client).await;
    assert_eq!(ask(0, "get-token", credentials(&first)).await.0, 400, "the first secret is invalid");
    let sites: SiteList = client.get("/org/branches/sites").await.expect("the sites");
    assert_eq!(sites.sites.iter().filter(|site| site.name == "Branch 1").count(), 1);
}

#[tokio::test]
async fn tls_passthrough_for_one_name_does_not_affect_other_names() {
    let (cluster, client, site) = with_site("tls", Some(1)).await;
    let host = cluster.host("vault");
    let (at, certificate) = tls_backend(&host).await;
    let vault = create_resource(&cluster, "vault").await;
    create_target(&client, &vault, site.id, at, Method::Tcp).await;
    open_port(&client, &vault, "tls", json!({})).await.expect("opened");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone().into()).expect("a root");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    for node in &cluster.nodes {
        let name = rustls::pki_types::ServerName::try_from(host.clone()).expect("a name");
        let stream = TcpStream::connect(node.https()).await.expect("a connection");
        let mut stream = connector.connect(name, stream).await.expect("the backend's own certificate");
        stream.write_all(b"hello").await.expect("sent");
        let mut answer = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut answer)).await.expect("the end").expect("a text");
        assert_eq!(answer, "from the backend");
    }
    let https = cluster.https_client().await.expect("the authority");
    for node in &cluster.nodes {
        let page = https.get(node.https(), &site.host, "/", TIMEOUT).await.expect("a response");
        assert_eq!(page.status, 200, "other names are still served");
    }
}

#[tokio::test]
async fn a_resource_with_two_sites_stays_available_when_one_fails() {
    let (cluster, client, mut one) = with_site("one", None).await;
    let two = cluster.publish_site("two", None).await;
    let both = create_resource(&cluster, "both").await;
    let first = create_target(&client, &both, one.id, one.backend_at, Method::Http).await;
    let second = create_target(&client, &both, two.id, two.backend_at, Method::Http).await;

    let https = cluster.https_client().await.expect("the authority");
    let at = cluster.nodes[0].https();
    let host = both.full_domain.as_str();
    let answers = |count: usize| {
        let https = &https;
        async move {
            let mut names = Vec::new();
            for _ in 0..count {
                let page = https.get(at, host, "/", TIMEOUT).await.ok()?;
                names.push(page.header("x-backend")?.to_owned());
            }
            names.sort();
            names.dedup();
            Some(names)
        }
    };
    assert_eq!(answers(8).await.expect("responses"), ["one", "two"]);

    // The second target becomes the backup. It gets no requests while the first one works, although only the second one is
    // checked and known to be healthy.
    let checked =
        json!({ "healthCheck": HealthCheck { interval: 1, ..HealthCheck::of(Some("/".to_owned())) } });
    let _: Target = client.post(&format!("/target/{}", second.target_id), &checked).await.expect("checked");
    let share = serde_json::json!({ "priority": 1 });
    let _: Target = client.post(&format!("/target/{}/share", second.target_id), &share).await.expect("set");
    assert_eq!(answers(8).await.expect("responses"), ["one"]);
    let state = |id| {
        let client = &client;
        let path = format!("/resource/{}/targets", both.resource_id);
        async move {
            let list: TargetList = client.get(&path).await.ok()?;
            list.targets.into_iter().find(|target| target.target_id == id)?.state
        }
    };
    wait_for("the checked one is healthy", || async {
        state(second.target_id).await.filter(|state| state.standing == TargetCondition::Healthy)
    })
    .await;
    assert_eq!(state(first.target_id).await.expect("a state").standing, TargetCondition::Unknown);

    // Without the connector of the first site, the backup serves, and the list of targets shows the reason.
    one.kill_connector();
    wait_for("the backup serves", || async { answers(4).await.filter(|names| names == &["two"]) }).await;
    let lost = wait_for("the first target is unreachable", || async {
        state(first.target_id).await.filter(|state| state.standing == TargetCondition::Unreachable)
    })
    .await;
    assert!(lost.reason.contains("no node has a live tunnel to site one"), "{}", lost.reason);
    one.start_connector().expect("started");
    wait_for("the first one serves again", || async { answers(4).await.filter(|names| names == &["one"]) })
        .await;
}
