//! The API of a node on real sockets, for tests.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use pangolin_api::{Api, Caller, Credentials};
use pangolin_core::{
    Actor, Body, Cause, FeatureLevel, Fence,
    edit::harms::HarmCode,
    model::{ClusterCreated, record::NodeSpec},
    samples,
    values::feature,
};
use pangolin_raft::{Cluster, Proposal};
use pangolin_test_support::HANG_LIMIT;
use pangolin_wire::{ApiWrite, CONFIRM_HEADER, Client, Code, REQUEST_ID_HEADER};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, UnixListener},
    task::JoinSet,
};

use crate::{automatic_bans::AutomaticBans, backups::RecordedStates, one_node::OneNode};

/// Pause before a request is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(50);

/// A running API. It stops when this is dropped.
pub struct Server {
    pub api: Api,
    pub cluster: Cluster,
    pub backups: RecordedStates,
    /// What an edge would know about scanners and CrowdSec.
    pub automatic_bans: AutomaticBans,
    /// The write requests that were recorded.
    pub writes: Writes,
    /// The local socket: anyone who can open it is an operator. It is in the directory of the server.
    pub socket: PathBuf,
    /// Address for TLS connections, which need an API key. The certificate is valid for `localhost`.
    pub tls: SocketAddr,
    /// Certificate authority of this certificate, PEM.
    pub ca: String,
    bearer: PathBuf,
    _tasks: JoinSet<()>,
    _dir: tempfile::TempDir,
}

/// Write requests that the API has reported to its node.
pub type Writes = Arc<Mutex<Vec<ApiWrite>>>;

/// Returns the value of the header that confirms all harms.
pub fn all_harms() -> String {
    Vec::from_iter(HarmCode::ALL.iter().map(|code| code.as_str())).join(",")
}

/// A response.
pub struct TestResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Value,
}

impl TestResponse {
    /// The data of a successful response.
    pub fn data(self) -> Value {
        assert!(self.status.is_success(), "{}: {}", self.status, self.body);
        assert_eq!((&self.body["success"], &self.body["error"]), (&json!(true), &json!(false)));
        assert_eq!(self.body["status"], self.status.as_u16());
        self.body["data"].clone()
    }

    /// Checks that the response is an error with this code, and that its message contains this text.
    #[track_caller]
    pub fn assert_error(&self, code: Code, text: &str) {
        let message = self.body["message"].as_str().unwrap_or_default();
        assert_eq!(self.body["code"], json!(code), "{}: {message}", self.status);
        assert_eq!((&self.body["success"], &self.body["error"]), (&json!(false), &json!(true)));
        assert_eq!(self.body["data"], Value::Null);
        assert_eq!(self.status.as_u16(), code.status());
        assert!(message.contains(text), "{message:?} does not contain {text:?}");
        assert_eq!(self.body["requestId"], self.headers[REQUEST_ID_HEADER].to_str().expect("a UUID"));
    }

    /// Returns the reason of a failure, and the codes of the harms.
    pub fn harms(&self) -> (&str, Vec<&str>) {
        let harms = self.body["harms"].as_array().into_iter().flatten();
        let reason = self.body["reason"].as_str().unwrap_or_default();
        (reason, harms.filter_map(|harm| harm["code"].as_str()).collect())
    }
}

impl Server {
    /// Starts a one-node cluster with its API on loopback.
    pub async fn start() -> Self {
        Self::at_level(feature::NEWEST).await
    }

    /// Like [`Self::start`], for a cluster that an earlier version has created.
    pub async fn at_level(level: FeatureLevel) -> Self {
        Self::with_cluster(Some(level)).await
    }

    /// Without a level, the node has not created its cluster yet.
    pub async fn with_cluster(level: Option<FeatureLevel>) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut tasks = JoinSet::new();
        let cluster = crate::one_node::cluster(&dir.path().join("node"), level, &mut tasks).await;
        let writes = Writes::default();
        let backups = RecordedStates::new(cluster.clone());
        let automatic_bans = AutomaticBans::default();
        let node = OneNode {
            cluster: cluster.clone(),
            backups: backups.clone(),
            automatic_bans: automatic_bans.clone(),
            writes: writes.clone(),
        };
        let api = Api::new(cluster.clone(), Arc::new(node));
        let socket = dir.path().join("operator.sock");
        let bearer = dir.path().join("bearer.sock");
        for (path, credentials) in
            [(&socket, Credentials::LocalOperator("tester".into())), (&bearer, Credentials::Bearer)]
        {
            let listener = UnixListener::bind(path).expect("a socket");
            let api = api.clone();
            let caller = Caller { credentials, remote: None };
            tasks.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    connections.spawn(serve(api.clone(), caller.clone(), stream));
                }
            });
        }
        let (acceptor, ca) = acceptor();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let tls = listener.local_addr().expect("an address");
        let tls_api = api.clone();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, remote)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let api = tls_api.clone();
                connections.spawn(async move {
                    if let Ok(stream) = acceptor.accept(stream).await {
                        let caller = Caller { credentials: Credentials::Bearer, remote: Some(remote) };
                        serve(api, caller, stream).await;
                    }
                });
            }
        });
        Self {
            api,
            cluster,
            backups,
            automatic_bans,
            writes,
            socket,
            tls,
            ca,
            bearer,
            _tasks: tasks,
            _dir: dir,
        }
    }

    /// A client with the rights of an operator.
    pub fn operator(&self) -> Client {
        with_patience(Client::unix(&self.socket))
    }

    /// A client with an API key, over TLS.
    pub fn client_with_key(&self, key: &str) -> Client {
        let endpoint = format!("https://localhost:{}", self.tls.port());
        let client = Client::https(&endpoint, key, Some(self.ca.as_bytes())).expect("a client");
        with_patience(client.at(self.tls))
    }

    /// Sends a request as an operator, and returns any response except 503 and 504.
    pub async fn send(&self, method: Method, path: &str, body: impl Into<Vec<u8>>) -> TestResponse {
        send_request(&self.socket, method, path, &[], body.into()).await
    }

    /// Like [`Self::send`], but accepts every harm that can be accepted.
    pub async fn send_confirmed(&self, method: Method, path: &str, body: impl Into<Vec<u8>>) -> TestResponse {
        self.send_with(&[(CONFIRM_HEADER, &all_harms())], method, path, body).await
    }

    /// Like [`Self::send_with`], but also returns the responses 503 and 504.
    pub async fn send_without_repeats(
        &self,
        headers: &[(&str, &str)],
        method: Method,
        path: &str,
        body: impl Into<Vec<u8>>,
    ) -> TestResponse {
        send_once(&self.socket, method, path, headers, body.into()).await
    }

    /// Sends a request with these headers, and no other credentials.
    pub async fn send_as_client(
        &self,
        headers: &[(&str, &str)],
        method: Method,
        path: &str,
        body: impl Into<Vec<u8>>,
    ) -> TestResponse {
        send_request(&self.bearer, method, path, headers, body.into()).await
    }

    /// Sends a request as an operator, with these headers.
    pub async fn send_with(
        &self,
        headers: &[(&str, &str)],
        method: Method,
        path: &str,
        body: impl Into<Vec<u8>>,
    ) -> TestResponse {
        send_request(&self.socket, method, path, headers, body.into()).await
    }
}

/// All tests share one thread for the hashes of passwords, whose low priority makes it very slow on a busy host.
fn with_patience(client: Client) -> Client {
    client.with_attempt_timeout(HANG_LIMIT).retrying_while_unavailable(HANG_LIMIT)
}

/// Repeats a request after the responses 503 and 504, which a busy host can cause at any time. For a repetition, `send` gets the
/// ID of the first request.
pub async fn repeat_while_unavailable<F: Future<Output = TestResponse>>(
    send: impl Fn(Option<String>) -> F,
) -> TestResponse {
    let end = Instant::now() + HANG_LIMIT;
    let mut response = send(None).await;
    while matches!(response.status.as_u16(), 503 | 504) {
        assert!(Instant::now() < end, "the API stays unavailable: {}", response.body);
        tokio::time::sleep(REPEAT_PAUSE).await;
        let id = response.headers[REQUEST_ID_HEADER].to_str().expect("a UUID").to_owned();
        response = send(Some(id)).await;
    }
    response
}

async fn send_request(
    socket: &PathBuf,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> TestResponse {
    repeat_while_unavailable(|id| {
        let method = method.clone();
        let body = body.clone();
        async move {
            let mut headers = headers.to_vec();
            if let Some(id) = &id {
                headers.retain(|(name, _)| !name.eq_ignore_ascii_case(REQUEST_ID_HEADER));
                headers.push((REQUEST_ID_HEADER, id));
            }
            send_once(socket, method, path, &headers, body).await
        }
    })
    .await
}

async fn send_once(
    socket: &PathBuf,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> TestResponse {
    let stream = tokio::net::UnixStream::connect(socket).await.expect("a connection");
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.expect("HTTP");
    let mut request =
        Request::builder().method(method).uri(format!("/api/v1{path}")).header("host", "localhost");
    for (name, value) in headers {
        request = request.header(*name, value.as_bytes());
    }
    let request = request.body(Full::new(bytes::Bytes::from(body))).expect("a request");
    let exchange = async {
        let (head, body) = sender.send_request(request).await.expect("an answer").into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        let body = serde_json::from_slice(&body).expect("every answer is JSON");
        TestResponse { status: head.status, headers: head.headers, body }
    };
    let drive = async {
        let _ = connection.await;
        std::future::pending::<TestResponse>().await
    };
    tokio::select! { response = exchange => response, never = drive => never }
}

async fn serve<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(api: Api, caller: Caller, stream: S) {
    let service = service_fn(move |request: Request<Incoming>| {
        let api = api.clone();
        let caller = caller.clone();
        async move { Ok::<_, std::convert::Infallible>(api.call(request, caller).await) }
    });
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

fn acceptor() -> (tokio_rustls::TlsAcceptor, String) {
    let signed = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let key = rustls::pki_types::PrivateKeyDer::try_from(signed.signing_key.serialize_der()).expect("a key");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![signed.cert.der().clone()], key)
        .expect("a configuration");
    (Arc::new(config).into(), signed.cert.pem())
}

/// The command that `init` commits.
pub fn cluster_created(feature_level: FeatureLevel) -> Body {
    let sample = samples::cluster_created("lab.example.com");
    let spec = NodeSpec { https_port: 8443, feature_level, ..sample.spec };
    Body::ClusterCreated(Box::new(ClusterCreated { spec, ..sample }))
}

/// A proposal of an operator.
pub fn proposal(body: Body) -> Proposal {
    let cause = Cause::new(Actor::Operator("tester".into()), "test");
    Proposal { request: None, cause, fence: Fence::None, body }
}
