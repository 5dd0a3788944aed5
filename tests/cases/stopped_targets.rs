//! A resource has two targets behind a connector, and one of them has just stopped.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use pangolin_chaos::{
    cluster::{Cluster, Node},
    https::Https,
    site::{Owner, Site},
};
use pangolin_core::SiteId;
use pangolin_http::BoxConnection;
use pangolin_wire::Resource;
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use crate::hosts::{TIMEOUT, free_port, pangolinctl, publish_site_for, shared, test_options};

/// The edge can't keep a body of this length for a second attempt.
const LARGE: usize = 300_000;
/// The backends read a request for this path, and close the connection without a response.
const FATAL_PATH: &str = "/fatal";

/// The path and the length of the body of each write that has arrived.
type Arrivals = Arc<Mutex<Vec<(String, usize)>>>;

/// A server of HTTP/1.1 and HTTP/2.
struct Backend {
    at: SocketAddr,
    task: JoinHandle<()>,
}

impl Backend {
    async fn start(tls: Option<TlsAcceptor>, arrivals: Arrivals) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = listener.local_addr().expect("an address");
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, tls.clone(), Arc::clone(&arrivals)));
            }
        });
        Self { at, task }
    }

    async fn stop(self) {
        self.task.abort();
        self.task.await.expect_err("it was cancelled");
    }
}

async fn serve(stream: TcpStream, tls: Option<TlsAcceptor>, arrivals: Arrivals) -> Option<()> {
    let stream: BoxConnection = match tls {
        Some(tls) => Box::new(tls.accept(stream).await.ok()?),
        None => Box::new(stream),
    };
    let service = service_fn(move |request| respond(request, Arc::clone(&arrivals)));
    auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await.ok()
}

async fn respond(request: Request<Incoming>, arrivals: Arrivals) -> io::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let length = body.collect().await.map_err(io::Error::other)?.to_bytes().len();
    if !head.method.is_safe() {
        arrivals.lock().expect("no panic").push((head.uri.path().to_owned(), length));
    }
    if head.uri.path() == FATAL_PATH {
        return Err(io::Error::other("the application has crashed"));
    }
    Ok(Response::default())
}

fn tls_acceptor() -> TlsAcceptor {
    let identity = rcgen::generate_simple_self_signed(["backend.test".to_owned()]).expect("a certificate");
    let key = identity.signing_key.serialize_der().try_into().expect("a key");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.der().clone()], key)
        .expect("a certificate");
    Arc::new(config).into()
}

/// A resource with two backends.
struct Application {
    host: String,
    /// The port of the nodes, if the targets use TCP.
    port: Option<u16>,
    https: Https,
    arrivals: Arrivals,
    backends: Vec<Backend>,
}

impl Application {
    async fn publish(cluster: &Cluster, owner: &Owner, site: SiteId, label: &str, scheme: &str) -> Self {
        let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
        let host = owner.host(label);
        let request = json!({ "access": "public", "fullDomain": host });
        let resource: Resource =
            client.put(&format!("/org/{}/resource", owner.org), &request).await.expect("a resource");
        let path = format!("/resource/{}", resource.resource_id);
        let arrivals = Arrivals::default();
        let mut backends = Vec::new();
        for _ in 0..2 {
            let backend = Backend::start((scheme == "https").then(tls_acceptor), Arc::clone(&arrivals)).await;
            let target = json!({
                "siteId": site,
                "ip": "127.0.0.1",
                "port": backend.at.port(),
                "method": scheme,
                "settings": { "tlsVerify": false },
            });
            let _: Value = client.put(&format!("{path}/target"), &target).await.expect("a target");
            backends.push(backend);
        }
        let port = (scheme == "tcp").then(|| free_port(cluster));
        if let Some(port) = port {
            let request = json!({ "port": format!("{port}/tcp"), "public": true });
            let _: Value = client.put(&format!("{path}/port"), &request).await.expect("a port");
        }
        Self { host, port, https: cluster.https_client().await.expect("the authority"), arrivals, backends }
    }

    /// Sends a request on a new connection. Returns its status, or none if the connection breaks.
    async fn send(&self, node: &Node, method: &str, path: &str, length: usize) -> Option<u16> {
        let stream: BoxConnection = match self.port {
            Some(port) => Box::new(TcpStream::connect((node.address, port)).await.expect("a connection")),
            None => Box::new(self.https.connect(node.https(), &self.host).await.expect("a connection")),
        };
        let request = Request::builder().method(method).uri(path).header("host", &self.host);
        let request = request.body(Bytes::from(vec![b'x'; length])).expect("a request");
        let response = timeout(TIMEOUT, pangolin_http::send(stream, request, 1 << 20)).await.expect("an end");
        response.ok().map(|response| response.status().as_u16())
    }

    fn take_arrivals(&self) -> Vec<(String, usize)> {
        std::mem::take(&mut *self.arrivals.lock().expect("no panic"))
    }
}

/// The site has one tunnel, so the other nodes relay. Each case has its own targets, because nodes soon avoid one that fails.
async fn check_writes(cluster: &Cluster, owner: &Owner) {
    let site = publish_site_for(cluster, owner, &format!("{}-site", owner.org), Some(1)).await;
    let cases = [
        ("post", "http", "POST", 10),
        ("put", "http", "PUT", 10),
        ("delete", "http", "DELETE", 0),
        ("upload", "http", "POST", LARGE),
        ("secure", "https", "POST", LARGE),
        ("cleartext", "h2c", "POST", LARGE),
        ("port", "tcp", "POST", 10),
    ];
    let mut failures = Vec::new();
    for (label, scheme, method, length) in cases {
        let mut application = Application::publish(cluster, owner, site.id, label, scheme).await;
        // In turn, each target gets one of two requests.
        let turns = || cluster.nodes.iter().flat_map(|node| [node, node]);
        if application.port.is_some() {
            // Without a recent response, a port waits for a refusal anyway.
            for node in turns() {
                assert_eq!(application.send(node, "GET", "/", 0).await, Some(200));
            }
        }
        application.backends.remove(0).stop().await;
        for node in turns() {
            let status = application.send(node, method, "/", length).await;
            let arrivals = application.take_arrivals();
            if status != Some(200) || arrivals != [("/".to_owned(), length)] {
                failures.push(format!("{label} at {}: status {status:?}, arrivals {arrivals:?}", node.name));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");

    let application = Application::publish(cluster, owner, site.id, "crashing", "http").await;
    for node in &cluster.nodes {
        assert_eq!(application.send(node, "POST", FATAL_PATH, 10).await, Some(502));
        assert_eq!(application.take_arrivals(), [(FATAL_PATH.to_owned(), 10)], "at {}", node.name);
    }
}

#[tokio::test]
async fn each_write_arrives_once_in_streams() {
    let cluster = shared("stopped-targets").await;
    check_writes(&cluster, &cluster.owner).await;
}

#[tokio::test]
async fn each_write_arrives_once_in_wireguard() {
    let cluster = Cluster::start(test_options(3)).await.expect("three nodes");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let output = pangolinctl(&cluster, 0, &["settings", "cluster", "--http-streams", "false"]);
    assert!(output.success, "{output:?}");
    check_writes(&cluster, &Owner::of_zone(&cluster)).await;
}
