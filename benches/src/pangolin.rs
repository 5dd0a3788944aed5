//! A cluster of three nodes of this product, and clients of its REST API with persistent connections.

use std::{
    fs,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use pangolin_chaos::{
    cluster::{Backend, Cluster, Node, Options, START_TIMEOUT, Timing},
    https::Https,
    ports::{self, Ports},
};
use pangolin_core::{TargetId, model::record::KeyScope};
use pangolin_wire::{
    BASE_PATH, CreateApiKey, CreateDomain, CreateOrg, CreateResource, CreateSite, CreateTarget,
    CreatedApiKey, CreatedSite, Domain, LATEST, MIN_REVISION_HEADER, Org, Resource, Target,
};
use tokio::net::UnixStream;

use crate::load;

/// Time limit for a request that prepares the cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Organisation of the targets.
const ORG: &str = "bench";
/// Number of targets per resource.
const TARGETS_PER_RESOURCE: usize = 100;

/// Three nodes, and the targets that clients write and read.
pub(crate) struct Pangolin {
    pub(crate) cluster: Cluster,
    targets: Vec<TargetId>,
    api_key: String,
    authority: String,
}

/// How clients connect to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ClientTransport {
    /// Local socket of the leader: HTTP/1.1 without TLS
    Socket,
    /// Edge of the leader: HTTP/1.1 over TLS, with an API key
    Edge,
}

/// Returns the options of a cluster for a measurement.
///
/// # Errors
/// No ports are free.
pub(crate) fn options(nodes: u8) -> Result<Options> {
    let addresses = ports::own_addresses(nodes);
    let ports = Ports::free(&addresses)?;
    let zone = "bench.test".to_owned();
    let log = Some("warn".to_owned());
    Ok(Options {
        addresses,
        ports,
        zone,
        backend: Backend::InProcess,
        log,
        timing: Timing::default(),
        until_served: false,
    })
}

/// Writes the configuration of the nodes. Unlike in tests, leader leases have their default, which depends on the host.
///
/// # Errors
/// The programs are not built, or the files can't be written.
pub(crate) fn prepare(options: Options) -> Result<Cluster> {
    let cluster = Cluster::prepare(options)?;
    for config in cluster.nodes.iter().map(Node::config) {
        fs::write(&config, fs::read_to_string(&config)?.replace("lease_reads = true\n", ""))?;
    }
    Ok(cluster)
}

/// Starts prepared nodes, and waits until all are up and vote.
///
/// # Errors
/// A step fails.
pub(crate) async fn start(mut cluster: Cluster) -> Result<Cluster> {
    cluster.init().await?;
    for position in 1..cluster.nodes.len() {
        cluster.join(position).await?;
    }
    cluster.wait_until_healthy(START_TIMEOUT).await?;
    Ok(cluster)
}

impl Pangolin {
    /// Starts three nodes and creates `keys` targets. With `leases`, the leader uses a lease on any host.
    pub(crate) async fn start(keys: usize, leases: bool) -> Result<Self> {
        let cluster = if leases { Cluster::prepare(options(3)?)? } else { prepare(options(3)?)? };
        let cluster = start(cluster).await?;
        let client = cluster.any_node()?.client().with_deadline(REQUEST_TIMEOUT);
        let _: Org = client.put("/org", &CreateOrg { org_id: ORG.parse()?, name: None }).await?;
        let domain = CreateDomain { base_domain: cluster.options.zone.parse()? };
        let _: Domain = client.put(&format!("/org/{ORG}/domain"), &domain).await?;
        let site = CreateSite { name: ORG.to_owned(), ..CreateSite::default() };
        let site: CreatedSite = client.put(&format!("/org/{ORG}/site"), &site).await?;
        let mut targets = Vec::new();
        while targets.len() < keys {
            let host = format!("r{}.{}", targets.len(), cluster.options.zone);
            let resource = CreateResource {
                access: Some(pangolin_wire::AccessMode::Public),
                name: None,
                nice_id: None,
                full_domain: Some(host.parse()?),
                ..CreateResource::default()
            };
            let resource: Resource = client.put(&format!("/org/{ORG}/resource"), &resource).await?;
            for _ in 0..TARGETS_PER_RESOURCE.min(keys - targets.len()) {
                let target = CreateTarget {
                    site_id: site.site.site_id,
                    ip: "127.0.0.1".to_owned(),
                    port: 1,
                    ..CreateTarget::default()
                };
                let path = format!("/resource/{}/target", resource.resource_id);
                let created: Target = client.put(&path, &target).await?;
                targets.push(created.target_id);
            }
        }
        let key = CreateApiKey {
            name: ORG.to_owned(),
            scope: KeyScope::Cluster,
            read_only: false,
            user_id: None,
            lifetime_seconds: None,
            api_key_id: None,
            secret: None,
        };
        let key: CreatedApiKey = client.put("/api-key", &key).await?;
        let api_key = key.key.context("the response contains no API key")?;
        let authority = cluster.authority().await?;
        Ok(Self { cluster, targets, api_key, authority })
    }

    fn leader<'a>(&'a self, status: &pangolin_wire::ClusterStatus) -> Result<&'a Node> {
        let leader = status.leader.as_ref().context("there is no leader")?;
        Ok(&self.cluster.nodes[self.cluster.position(status, leader.node_id)?])
    }

    /// Returns clients of the leader, each with its own connection.
    pub(crate) async fn clients(
        &self,
        transport: ClientTransport,
        count: usize,
        value: usize,
    ) -> Result<Vec<Client>> {
        let status = self.cluster.status().await?;
        let leader = self.leader(&status)?;
        let host = status.control_host.to_string();
        let authorization = match transport {
            ClientTransport::Socket => None,
            ClientTransport::Edge => Some(HeaderValue::from_str(&format!("Bearer {}", self.api_key))?),
        };
        let mut clients = Vec::new();
        for number in 0..count {
            let sender = match transport {
                ClientTransport::Socket => {
                    let socket: PathBuf = leader.socket();
                    let stream = UnixStream::connect(&socket).await;
                    let stream = stream.with_context(|| format!("connecting to {}", socket.display()))?;
                    http_handshake(TokioIo::new(stream)).await?
                }
                ClientTransport::Edge => {
                    let stream = Https::trusting(&self.authority)?.connect(leader.https(), &host).await?;
                    http_handshake(TokioIo::new(stream)).await?
                }
            };
            clients.push(Client {
                sender,
                host: HeaderValue::from_str(&host)?,
                authorization: authorization.clone(),
                // Each client starts at another target.
                targets: (0..self.targets.len())
                    .map(|step| self.targets[(number + step * 7) % self.targets.len()])
                    .collect(),
                value,
            });
        }
        Ok(clients)
    }

    /// Returns the process ids.
    pub(crate) fn pids(&mut self) -> Vec<u32> {
        self.cluster.nodes.iter_mut().filter_map(|node| Some(node.process()?.pid())).collect()
    }
}

/// The body of a write: its value is the path of a target's health check. Each value is new, because a write that
/// changes nothing is cheaper.
fn body(value: usize) -> Result<Bytes> {
    static WRITES: AtomicU64 = AtomicU64::new(0);
    let path = format!("/{:v>1$}", WRITES.fetch_add(1, Ordering::Relaxed), value.saturating_sub(1));
    let update = serde_json::json!({ "healthCheck": { "path": path } });
    Ok(serde_json::to_vec(&update)?.into())
}

async fn http_handshake<S>(stream: TokioIo<S>) -> Result<http1::SendRequest<Full<Bytes>>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) = http1::handshake(stream).await?;
    // The task ends when the client is dropped.
    tokio::spawn(connection);
    Ok(sender)
}

/// One client of the REST API.
pub(crate) struct Client {
    sender: http1::SendRequest<Full<Bytes>>,
    host: HeaderValue,
    authorization: Option<HeaderValue>,
    targets: Vec<TargetId>,
    /// Length of a value, in bytes.
    value: usize,
}

impl Client {
    async fn send(&mut self, method: Method, number: u64, body: Bytes, linearizable: bool) -> Result<()> {
        let number = usize::try_from(number)? % self.targets.len();
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{BASE_PATH}/target/{}", self.targets[number]))
            .header(header::HOST, &self.host);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if linearizable {
            request = request.header(MIN_REVISION_HEADER, LATEST);
        }
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request.body(Full::new(body))?).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        ensure!(head.status == StatusCode::OK, "status {}: {}", head.status, String::from_utf8_lossy(&body));
        Ok(())
    }
}

impl load::Client for Client {
    async fn write(&mut self, number: u64) -> Result<()> {
        self.send(Method::POST, number, body(self.value)?, false).await
    }

    async fn read(&mut self, number: u64) -> Result<()> {
        self.send(Method::GET, number, Bytes::new(), true).await
    }
}
