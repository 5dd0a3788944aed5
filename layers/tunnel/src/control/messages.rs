//! Messages of the control channel: Newt's protocol and an extension for `pangolin-connector`.
//!
//! Every message is a JSON object `{"type", "data", "configVersion"}` in a WebSocket text frame, or the same with gzip
//! in a binary frame. Both sides ignore unknown types. Newt defines the names and formats, so they can't be changed
//! here. Exceptions are the types that start with `pangolin/`, `multiHomed`, `ofCluster`, `allowedNetworks` and `withoutTunnels`
//! of a registration, `fault` and `responseStatus` of a target's health, and `nodes`, `nodeId` and `control` of a `connect`. A
//! stock Newt neither sends nor reads those.

use std::{collections::BTreeMap, io::Read};

use flate2::read::GzDecoder;
use ipnet::Ipv4Net;
use pangolin_core::{
    edit::blueprint::Container,
    model::{
        check_failure::{CheckFailure, CheckFault},
        cluster::inquiry::{Inquiry, InquiryResult},
        legacy::check_texts::check_failure,
        record::TunnelKey,
    },
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

/// Maximum length of a message from a connector, in bytes after decompression. A connector reports the health of all
/// its targets in one message with about 600 bytes each, so there is room for 1700 targets.
pub const CONNECTOR_MESSAGE_MAX: usize = 1 << 20;

/// Maximum length of a frame from a connector, in bytes. Longer than a message, because a Newt with `--docker-socket`
/// sends a list of all containers with all their labels.
pub const CONNECTOR_FRAME_MAX: usize = 8 << 20;

/// Start of that list.
const CONTAINER_LIST_PREFIX: &[u8] = br#"{"type":"newt/socket/containers""#;

/// Maximum length of a message from a node, in bytes after decompression. A `connect` with the maximum number of
/// targets and health checks is shorter.
pub const NODE_MESSAGE_MAX: usize = 16 << 20;

/// Maximum length of a chain ID, in bytes. Those of Newt have 16 hexadecimal digits.
pub const CHAIN_MAX: usize = 128;

/// An invalid message.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// The message exceeds [`ProtocolMessage::MAX_LEN`].
    #[error("the message is longer than {0} bytes")]
    TooLong(usize),
    /// A binary frame that can't be decompressed.
    #[error("the binary message is not gzip: {0}")]
    Gzip(#[source] std::io::Error),
    /// The message does not have the common format.
    #[error("invalid message, expected {{\"type\", \"data\", \"configVersion\"}}: {0}")]
    Envelope(#[source] serde_json::Error),
    /// The data does not match the message type.
    #[error("invalid data in a {kind} message: {source}")]
    Data {
        /// The type of the message.
        kind: String,
        /// The decoding error.
        source: serde_json::Error,
    },
}

/// Empty data, `{}`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nothing {}

/// A message from a connector.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "data")]
pub enum FromConnector {
    /// Keepalive. The `configVersion` of the message is the last one that the connector received.
    #[serde(rename = "newt/ping")]
    Ping(Nothing),
    /// Requests the list of nodes. Sent by a Newt without a tunnel.
    #[serde(rename = "newt/ping/request")]
    NodesRequest(NodesRequest),
    /// Requests a tunnel, or reports the key after a reconnect.
    #[serde(rename = "newt/wg/register")]
    Register(Register),
    /// Reports the health of the targets.
    #[serde(rename = "newt/healthcheck/status")]
    HealthStatus(HealthStatus),
    /// A blueprint: resources that the connector wants to publish.
    #[serde(rename = "newt/blueprint/apply")]
    Blueprint(BlueprintText),
    /// All containers of the connector's host. Their labels can also declare resources.
    #[serde(rename = "newt/socket/containers")]
    Containers(ContainerList),
    /// The connector can't read its blueprint or the containers, until it sends them.
    #[serde(rename = "pangolin/unreadable")]
    Unreadable(UnreadableSource),
    /// The connector is shutting down.
    #[serde(rename = "newt/disconnecting")]
    Disconnecting(Nothing),
    /// Reports changed latencies to the nodes.
    #[serde(rename = "pangolin/distances")]
    Distances(Distances),
    /// The result of the inquiry with this number.
    #[serde(rename = "pangolin/inquiry/result")]
    InquiryResult(u64, InquiryResult),
    /// The connector has applied all messages before the last [`FromNode::Confirm`].
    #[serde(rename = "pangolin/confirmed")]
    Confirmed(Nothing),
    /// The connector is about to shut down, and waits for [`FromNode::StopPermitted`].
    #[serde(rename = "pangolin/stop")]
    Stopping(Nothing),
}

/// A message from a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "data")]
pub enum FromNode {
    /// Response to a ping.
    #[serde(rename = "pong")]
    Pong(Pong),
    /// The nodes that the connector can choose from.
    #[serde(rename = "newt/ping/exitNodes")]
    ExitNodes(ExitNodes),
    /// Creates or replaces the tunnel, and contains the whole configuration.
    #[serde(rename = "newt/wg/connect")]
    Connect(Connect),
    /// Closes the tunnel, because the site was deleted or disabled, or has other credentials, or because another connector
    /// uses the same key.
    #[serde(rename = "newt/wg/terminate")]
    Terminate(Nothing),
    /// Adds TCP targets.
    #[serde(rename = "newt/tcp/add")]
    TcpAdd(TargetList),
    /// Removes TCP targets.
    #[serde(rename = "newt/tcp/remove")]
    TcpRemove(TargetList),
    /// Adds UDP targets.
    #[serde(rename = "newt/udp/add")]
    UdpAdd(TargetList),
    /// Removes UDP targets.
    #[serde(rename = "newt/udp/remove")]
    UdpRemove(TargetList),
    /// Adds health checks. A check with a known ID is replaced.
    #[serde(rename = "newt/healthcheck/add")]
    HealthAdd(CheckList),
    /// Removes health checks.
    #[serde(rename = "newt/healthcheck/remove")]
    HealthRemove(CheckIds),
    /// Requests the health of the targets.
    #[serde(rename = "newt/healthcheck/status/request")]
    HealthRequest(Nothing),
    /// Replaces all targets and health checks, after the connector missed a configuration version.
    #[serde(rename = "newt/sync")]
    Sync(Sync),
    /// Response to a blueprint.
    #[serde(rename = "newt/blueprint/results")]
    BlueprintResult(BlueprintResult),
    /// Requests the containers. A connector without Docker does not respond.
    #[serde(rename = "newt/socket/fetch")]
    FetchContainers(Nothing),
    /// Replaces the list of nodes. Only for multi-homed connectors.
    #[serde(rename = "pangolin/nodes")]
    Nodes(NodeList),
    /// The registration failed; the connector can try again. Only for `pangolin-connector`.
    #[serde(rename = "pangolin/refused")]
    Refused(Refused),
    /// The connectors that use the site's credentials. Only for `pangolin-connector`.
    #[serde(rename = "pangolin/connectors")]
    Connectors(ConnectorList),
    /// The name and all addresses of the cluster. Only for `pangolin-connector`.
    #[serde(rename = "pangolin/addresses")]
    Addresses(super::ClusterAddresses),
    /// An inquiry and its number. Only for `pangolin-connector`.
    #[serde(rename = "pangolin/inquiry")]
    Inquiry(u64, Inquiry),
    /// Requests [`FromConnector::Confirmed`]. Only for connectors that have registered with `confirms`.
    #[serde(rename = "pangolin/confirm")]
    Confirm(Nothing),
    /// Replaces the networks of the site. Only for connectors that have registered with `allowedNetworks`.
    #[serde(rename = "pangolin/networks")]
    Networks(super::SiteNetworks),
    /// The site's setting for streams. For the same connectors.
    #[serde(rename = "pangolin/streams")]
    Streams(StreamSetting),
    /// This node responds to [`FromConnector::Stopping`]. Only for connectors that have registered with `announcesStop`.
    #[serde(rename = "pangolin/stop/supported")]
    StopSupported(Nothing),
    /// The nodes have no open requests at the connector, and send it no new ones.
    #[serde(rename = "pangolin/stop/permitted")]
    StopPermitted(Nothing),
}

/// `newt/ping/request`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodesRequest {
    /// The response contains the same ID.
    pub chain_id: String,
}

/// `newt/wg/register`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Register {
    /// The connector's public WireGuard key, in base64.
    pub public_key: String,
    /// Version of the program. Empty if a Newt has lost its tunnel, and always for the oldest Newts.
    pub newt_version: String,
    /// The message only reports the key. Newt sends it every time the control socket opens, with or without a tunnel.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backwards_compatible: bool,
    /// The connector can have tunnels to several nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub multi_homed: bool,
    /// The connector is `pangolin-connector`. It applies every `sync` and supports TCP health checks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub of_cluster: bool,
    /// The connector responds to inquiries.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inquiries: bool,
    /// The connector responds to [`Inquiry::Attempts`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub attempts: bool,
    /// The connector responds to [`FromNode::Confirm`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub confirms: bool,
    /// The connector can send [`FromConnector::Stopping`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub announces_stop: bool,
    /// The networks that the connector's settings allow. None if it can't carry networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_networks: Option<Vec<Ipv4Net>>,
    /// The connector has no tunnels. If the site has live ones, they belong to another connector.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_tunnels: bool,
    /// The name of the connector's host. Newt sends none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_name: String,
    /// The response contains the same ID.
    pub chain_id: String,
    /// Latency to the offered nodes; none or empty if there was only one. A multi-homed connector reports the nodes to
    /// which it has tunnels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ping_results: Option<Vec<PingResult>>,
}

impl Register {
    /// Whether the message contains only the key, as from the oldest Newts.
    pub(super) fn is_bare(&self) -> bool {
        *self == Self { public_key: self.public_key.clone(), ..Self::default() }
    }
}

/// Latency between a connector and a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PingResult {
    /// ID of the node.
    pub exit_node_id: u64,
    /// Mean round-trip time of several attempts, in milliseconds.
    pub latency_ms: f64,
    /// Why the node was not reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// `pangolin/distances`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Distances {
    /// As in a registration.
    pub ping_results: Vec<PingResult>,
}

/// `newt/blueprint/apply`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlueprintText {
    /// The blueprint as JSON.
    pub blueprint: String,
}

/// `pangolin/unreadable`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UnreadableSource {
    /// The path or address.
    pub name: String,
    /// Otherwise, it is the blueprint file.
    pub is_docker: bool,
}

/// `newt/socket/containers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerList {
    /// The containers. Newt sends null if there are none.
    pub containers: Option<Vec<Container>>,
}

/// `newt/blueprint/results`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BlueprintResult {
    /// Whether the blueprint was accepted.
    pub success: bool,
    /// Why it was rejected.
    pub message: String,
}

/// `newt/healthcheck/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthStatus {
    /// By ID of the health check, which is the target's ID.
    pub targets: BTreeMap<String, TargetStatus>,
}

/// Health of one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TargetStatus {
    /// `healthy`, `unhealthy` or `unknown`.
    pub status: String,
    /// Time of the last check (RFC 3339).
    pub last_check: String,
    /// Number of checks so far.
    pub check_count: u64,
    /// Error of the last check; empty if it succeeded.
    pub last_error: String,
    /// The kind of this error. Newt and connectors up to version 0.5 send none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<CheckFault>,
    /// The [`CheckFailure::status`] of this error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_status: Option<u16>,
}

impl TargetStatus {
    /// Returns why `check` has failed, if the connector has sent a reason.
    pub(crate) fn failure(&self, check: &Check) -> Option<CheckFailure> {
        (!self.last_error.is_empty()).then(|| match self.fault {
            Some(fault) => CheckFailure::new(fault, &self.last_error).with_status(self.response_status),
            None => check_failure(&self.last_error, &check.hc_hostname, check.hc_port),
        })
    }
}

/// `pong`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Pong {
    /// Current time of the node (RFC 3339).
    pub timestamp: String,
}

/// `newt/ping/exitNodes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExitNodes {
    /// The nodes.
    pub exit_nodes: Vec<ExitNode>,
    /// ID from the request.
    pub chain_id: String,
}

/// A node that the connector can choose.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExitNode {
    /// ID of the node.
    pub exit_node_id: u64,
    /// Name of the node.
    pub exit_node_name: String,
    /// Host to which Newt measures the latency if there are several nodes.
    pub endpoint: String,
    /// Free capacity of the node, from 0 to 1.
    pub weight: f64,
    /// Whether the connector's last tunnel ended at this node.
    pub was_previously_connected: bool,
}

/// Targets by protocol, each as `TUNNEL_PORT:HOST:PORT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TargetStrings {
    /// TCP targets.
    pub tcp: Vec<String>,
    /// UDP targets.
    pub udp: Vec<String>,
}

/// `newt/wg/connect`. Newt decodes it into the previous message, so every field must be present.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Connect {
    /// Address of the node's WireGuard: `HOST:PORT`.
    pub endpoint: String,
    /// Port for hole punching. Not used here, but required by Newt.
    pub relay_port: u16,
    /// The node's public WireGuard key, in base64.
    pub public_key: String,
    /// The node's tunnel address, without a mask.
    #[serde(rename = "serverIP")]
    pub server_ip: String,
    /// The site's tunnel address, without a mask.
    #[serde(rename = "tunnelIP")]
    pub tunnel_ip: String,
    /// The targets.
    pub targets: TargetStrings,
    /// The health checks.
    pub health_check_targets: Vec<Check>,
    /// Not used here, but required by Newt.
    pub browser_gateway_targets: Vec<Nothing>,
    /// Other networks that can use the tunnel; always empty.
    pub remote_exit_node_subnets: Vec<String>,
    /// ID from the request; empty if there was none.
    pub chain_id: String,
    /// ID of the node. Used by `pangolin-connector` if it has only one tunnel.
    pub node_id: u64,
    /// Address of the node's control channel, which also accepts tunnels over TLS: `HOST:PORT`. Used by
    /// `pangolin-connector` if it has only one tunnel.
    pub control: String,
    /// All nodes, best first. Only for multi-homed connectors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<OfferedNode>>,
}

/// A node in the list for multi-homed connectors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OfferedNode {
    /// ID of the node.
    pub node_id: u64,
    /// Name of the node.
    pub name: String,
    /// Address of its WireGuard: `HOST:PORT`.
    pub endpoint: String,
    /// Its public WireGuard key, in base64.
    pub public_key: String,
    /// Its tunnel address.
    #[serde(rename = "serverIP")]
    pub server_ip: String,
    /// Address of its control channel: `HOST:PORT`.
    pub control: String,
}

/// `pangolin/nodes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeList {
    /// All nodes, best first.
    pub nodes: Vec<OfferedNode>,
}

/// `pangolin/streams`. Connectors after 0.7 follow the responses to their probes instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StreamSetting {
    /// Whether the connector opens stream connections although UDP works.
    pub enabled: bool,
    /// The same, but only for HTTP requests.
    pub for_requests: bool,
}

/// `pangolin/refused`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Refused {
    /// The reason.
    pub reason: String,
    /// A running connector has the same key, so this one needs another.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub key_in_use: bool,
    /// ID from the request.
    pub chain_id: String,
}

/// `pangolin/connectors`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectorList {
    /// All connectors with an open control socket. The one with the site's tunnels is first.
    pub connectors: Vec<ConnectorAddress>,
    /// Whether each has its own secret, so that those that wait are invited spares.
    pub have_own_secrets: bool,
}

/// A connector of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectorAddress {
    /// Address from which its control socket was opened.
    pub address: String,
    /// Whether it has the site's tunnels.
    pub active: bool,
}

/// `newt/{tcp,udp}/{add,remove}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TargetList {
    /// Each as `TUNNEL_PORT:HOST:PORT`. To remove a target, only the tunnel port matters.
    pub targets: Vec<String>,
}

/// `newt/healthcheck/add`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckList {
    /// The health checks.
    pub targets: Vec<Check>,
}

/// `newt/healthcheck/remove`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckIds {
    /// IDs of the health checks.
    pub ids: Vec<u64>,
}

/// A health check, with Newt's field names. Times are in seconds. If a value is 0 or empty, Newt uses its own default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Check {
    /// ID of the target.
    pub id: u64,
    /// Whether the check is enabled.
    pub hc_enabled: bool,
    /// `tcp` for a TCP connection, which many Newts don't support. Everything else means HTTP.
    pub hc_mode: String,
    /// `http` or `https`.
    pub hc_scheme: String,
    /// Host, as seen from the site.
    pub hc_hostname: String,
    /// Port on the host.
    pub hc_port: u16,
    /// Path of the request.
    pub hc_path: String,
    /// Method of the request.
    pub hc_method: String,
    /// Interval while the target is healthy.
    pub hc_interval: u32,
    /// Interval while the target is unhealthy.
    pub hc_unhealthy_interval: u32,
    /// Timeout of a check.
    pub hc_timeout: u32,
    /// Headers of the request.
    pub hc_headers: BTreeMap<String, String>,
    /// Whether to follow redirects.
    pub hc_follow_redirects: bool,
    /// Expected status code; 0 for any 2xx.
    pub hc_status: u16,
    /// TLS server name; empty to use the host.
    pub hc_tls_server_name: String,
    /// Number of consecutive successes until the target is healthy.
    pub hc_healthy_threshold: u32,
    /// Number of consecutive failures until the target is unhealthy.
    pub hc_unhealthy_threshold: u32,
}

/// `newt/sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Sync {
    /// The targets.
    pub proxy_targets: TargetStrings,
    /// The health checks.
    pub health_check_targets: Vec<Check>,
    /// Other networks that can use the tunnel; always empty.
    pub remote_exit_node_subnets: Vec<String>,
    /// Not used here, but required by Newt.
    pub peers: Vec<Nothing>,
    /// Not used here, but required by Newt.
    pub client_targets: Vec<Nothing>,
    /// Not used here, but required by Newt.
    pub browser_gateway_targets: Vec<Nothing>,
}

/// The messages of one side of the channel.
pub trait ProtocolMessage: Serialize + DeserializeOwned {
    /// The `type` of each message.
    const TYPES: &'static [&'static str];
    /// Maximum length of a message, in bytes.
    const MAX_LEN: usize;
}

impl ProtocolMessage for FromConnector {
    const MAX_LEN: usize = CONNECTOR_MESSAGE_MAX;
    const TYPES: &'static [&'static str] = &[
        "newt/ping",
        "newt/ping/request",
        "newt/wg/register",
        "newt/healthcheck/status",
        "newt/blueprint/apply",
        "newt/socket/containers",
        "pangolin/unreadable",
        "newt/disconnecting",
        "pangolin/distances",
        "pangolin/inquiry/result",
        "pangolin/confirmed",
        "pangolin/stop",
    ];
}

impl ProtocolMessage for FromNode {
    const MAX_LEN: usize = NODE_MESSAGE_MAX;
    const TYPES: &'static [&'static str] = &[
        "pong",
        "newt/ping/exitNodes",
        "newt/wg/connect",
        "newt/wg/terminate",
        "newt/tcp/add",
        "newt/tcp/remove",
        "newt/udp/add",
        "newt/udp/remove",
        "newt/healthcheck/add",
        "newt/healthcheck/remove",
        "newt/healthcheck/status/request",
        "newt/sync",
        "newt/blueprint/results",
        "newt/socket/fetch",
        "pangolin/nodes",
        "pangolin/refused",
        "pangolin/connectors",
        "pangolin/addresses",
        "pangolin/inquiry",
        "pangolin/confirm",
        "pangolin/networks",
        "pangolin/streams",
        "pangolin/stop/supported",
        "pangolin/stop/permitted",
    ];
}

/// A decoded message.
#[derive(Clone, Debug, PartialEq)]
pub enum Received<M> {
    /// A known message and its `configVersion`, or 0 if it has none. A connector that lost a change sends -1.
    Known(M, i64),
    /// A message of this unknown type, which must be ignored.
    Unknown(String),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Outgoing<'a, M> {
    #[serde(flatten)]
    message: &'a M,
    #[serde(skip_serializing_if = "is_zero")]
    config_version: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
fn is_zero(version: &u64) -> bool {
    *version == 0
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Incoming {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    data: Value,
    #[serde(default)]
    config_version: Value,
}

/// Encodes a message as JSON. A `config_version` of 0 is omitted.
#[must_use]
pub fn encode<M: ProtocolMessage>(message: &M, config_version: u64) -> String {
    // This never fails: the messages contain only strings, numbers and lists.
    serde_json::to_string(&Outgoing { message, config_version }).unwrap_or_default()
}

/// Decodes a text frame.
///
/// # Errors
/// [`MessageError`] if the message is too long, or has an invalid format or data.
pub fn decode<M: ProtocolMessage>(text: &[u8]) -> Result<Received<M>, MessageError> {
    if text.len() > M::MAX_LEN {
        if text.starts_with(CONTAINER_LIST_PREFIX) {
            // Without a tree of all values, the unused fields need no memory.
            let invalid = |source| MessageError::Data { kind: "newt/socket/containers".to_owned(), source };
            return serde_json::from_slice(text).map(|list| Received::Known(list, 0)).map_err(invalid);
        }
        return Err(MessageError::TooLong(M::MAX_LEN));
    }
    let incoming: Incoming = serde_json::from_slice(text).map_err(MessageError::Envelope)?;
    if !M::TYPES.contains(&incoming.kind.as_str()) {
        return Ok(Received::Unknown(incoming.kind));
    }
    let data = match incoming.data {
        Value::Null => Value::Object(serde_json::Map::new()),
        data => data,
    };
    let tagged = serde_json::json!({ "type": incoming.kind, "data": data });
    let message = serde_json::from_value(tagged)
        .map_err(|source| MessageError::Data { kind: incoming.kind, source })?;
    Ok(Received::Known(message, incoming.config_version.as_i64().unwrap_or(0)))
}

/// Decodes a binary frame.
///
/// # Errors
/// [`MessageError`] if the frame can't be decompressed to at most [`ProtocolMessage::MAX_LEN`] bytes, and as [`decode`].
pub fn decode_gzip<M: ProtocolMessage>(bytes: &[u8]) -> Result<Received<M>, MessageError> {
    let mut text = Vec::new();
    GzDecoder::new(bytes).take(M::MAX_LEN as u64 + 1).read_to_end(&mut text).map_err(MessageError::Gzip)?;
    decode(&text)
}

/// Encodes a WireGuard key in base64.
#[must_use]
pub fn key_text(key: TunnelKey) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(key.0)
}

/// Decodes a WireGuard key: 32 bytes in base64.
#[must_use]
pub fn parse_key(text: &str) -> Option<TunnelKey> {
    use base64::Engine as _;
    let bytes = base64::engine::general_purpose::STANDARD.decode(text).ok()?;
    bytes.try_into().ok().map(TunnelKey)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::prelude::*;

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn known(text: &str) -> (FromConnector, i64) {
        match decode(text.as_bytes()).unwrap() {
            Received::Known(message, version) => (message, version),
            Received::Unknown(kind) => panic!("{kind} is not known"),
        }
    }

    #[test]
    fn newt_messages_are_decoded() {
        let ping = "{\"type\":\"newt/ping\",\"data\":{},\"configVersion\":8}\n";
        assert_eq!(known(ping), (FromConnector::Ping(Nothing {}), 8));
        assert_eq!(known(r#"{"type":"newt/ping"}"#).1, 0);
        assert_eq!(known(r#"{"type":"newt/ping","data":{},"configVersion":-1}"#).1, -1);
        assert_eq!(
            known(r#"{"type":"newt/ping/request","data":{"noCloud":false,"chainId":"825f955e1b986e56"}}"#).0,
            FromConnector::NodesRequest(NodesRequest { chain_id: "825f955e1b986e56".into() })
        );
        let register = r#"{"type":"newt/wg/register","data":{"publicKey":"a2V5","pingResults":[{"exitNodeId":2,
            "latencyMs":11,"weight":0.8,"exitNodeName":"fra1","endpoint":"n2.example.net",
            "wasPreviouslyConnected":false}],"newtVersion":"1.13.0","chainId":"624b"}}"#;
        let expected = Register {
            public_key: "a2V5".into(),
            newt_version: "1.13.0".into(),
            chain_id: "624b".into(),
            ping_results: Some(vec![PingResult { exit_node_id: 2, latency_ms: 11.0, error: None }]),
            ..Register::default()
        };
        assert_eq!(known(register).0, FromConnector::Register(expected));
        let health = r#"{"type":"newt/healthcheck/status","data":{"targets":{"7":{"status":"healthy",
            "lastCheck":"2026-11-21T01:43:45Z","checkCount":1,"lastError":"","config":{"id":7}}}}}"#;
        let FromConnector::HealthStatus(status) = known(health).0 else { panic!("not a status") };
        assert_eq!(status.targets["7"].status, "healthy");
    }

    #[test]
    fn connect_has_the_field_names_of_newt() {
        let text = encode(&FromNode::Connect(Connect::default()), 5);
        for name in [
            "endpoint",
            "relayPort",
            "publicKey",
            "serverIP",
            "tunnelIP",
            "targets",
            "healthCheckTargets",
            "browserGatewayTargets",
            "remoteExitNodeSubnets",
            "chainId",
            "configVersion",
        ] {
            assert!(text.contains(&format!("\"{name}\":")), "{name} is missing in {text}");
        }
        assert!(!text.contains("nodes"), "a stock Newt must not get other nodes");
        let check = encode(&FromNode::HealthAdd(CheckList { targets: vec![Check::default()] }), 5);
        assert!(check.contains("\"hcTlsServerName\":\"\"") && check.contains("\"hcFollowRedirects\":false"));
    }

    #[test]
    fn every_message_type_is_encoded_decoded_and_listed() {
        let all = [
            FromNode::Pong(Pong { timestamp: "2026-11-21T01:00:00Z".into() }),
            FromNode::ExitNodes(ExitNodes::default()),
            FromNode::Connect(Connect { nodes: Some(vec![OfferedNode::default()]), ..Connect::default() }),
            FromNode::Terminate(Nothing {}),
            FromNode::TcpAdd(TargetList { targets: vec!["40001:10.0.0.5:80".into()] }),
            FromNode::TcpRemove(TargetList::default()),
            FromNode::UdpAdd(TargetList::default()),
            FromNode::UdpRemove(TargetList::default()),
            FromNode::HealthAdd(CheckList::default()),
            FromNode::HealthRemove(CheckIds { ids: vec![7] }),
            FromNode::HealthRequest(Nothing {}),
            FromNode::Sync(Sync::default()),
            FromNode::BlueprintResult(BlueprintResult::default()),
            FromNode::FetchContainers(Nothing {}),
            FromNode::Nodes(NodeList::default()),
            FromNode::Refused(Refused::default()),
            FromNode::Connectors(ConnectorList {
                connectors: vec![ConnectorAddress::default()],
                have_own_secrets: true,
            }),
            FromNode::Addresses(crate::control::ClusterAddresses::default()),
            FromNode::Inquiry(1, Inquiry::Connect("wiki".to_owned(), 80)),
            FromNode::Confirm(Nothing {}),
            FromNode::StopSupported(Nothing {}),
            FromNode::StopPermitted(Nothing {}),
            FromNode::Streams(StreamSetting { enabled: true, for_requests: true }),
            FromNode::Networks(crate::control::SiteNetworks {
                networks: vec![crate::control::PublishedNetwork::default()],
                published: vec![("nas".to_owned(), 80)],
                tunnels: "100.89.0.0/16".parse().ok(),
            }),
        ];
        assert_eq!(all.len(), FromNode::TYPES.len());
        for message in all {
            let text = encode(&message, 9);
            assert_eq!(decode(text.as_bytes()).unwrap(), Received::Known(message.clone(), 9), "{text}");
            assert_eq!(decode_gzip(&gzip(text.as_bytes())).unwrap(), Received::Known(message, 9));
        }
    }

    #[test]
    fn unknown_types_are_ignored_and_malformed_messages_rejected() {
        let unknown = decode::<FromConnector>(br#"{"type":"newt/receive-bandwidth","data":[1]}"#);
        assert_eq!(unknown.unwrap(), Received::Unknown("newt/receive-bandwidth".into()));
        assert!(matches!(decode::<FromConnector>(b"hello"), Err(MessageError::Envelope(_))));
        assert!(matches!(decode::<FromConnector>(b"{}"), Err(MessageError::Envelope(_))));
        let wrong = decode::<FromConnector>(br#"{"type":"newt/wg/register","data":{"publicKey":4}}"#);
        assert!(matches!(wrong, Err(MessageError::Data { .. })));
    }

    #[test]
    fn a_long_list_of_containers_is_read_without_the_labels_of_others() {
        let list = |kind: &str| {
            let labels = serde_json::json!({ "other": "x".repeat(CONNECTOR_MESSAGE_MAX), "pangolin.a": "b" });
            let container =
                serde_json::json!({ "name": "web", "state": "running", "ports": null, "labels": labels });
            format!(r#"{{"type":"{kind}","data":{{"containers":[{container}]}}}}"#)
        };
        let FromConnector::Containers(read) = known(&list("newt/socket/containers")).0 else {
            panic!("no list")
        };
        assert_eq!(Vec::from_iter(read.containers.unwrap()[0].labels.keys()), ["pangolin.a"]);
        let other = decode::<FromConnector>(list("newt/healthcheck/status").as_bytes());
        assert!(matches!(other, Err(MessageError::TooLong(_))));
    }

    #[test]
    fn decompression_bombs_are_rejected() {
        let bomb = gzip(&vec![b' '; 64 * CONNECTOR_MESSAGE_MAX]);
        assert!(bomb.len() < CONNECTOR_MESSAGE_MAX);
        assert!(matches!(decode_gzip::<FromConnector>(&bomb), Err(MessageError::TooLong(_))));
        assert!(matches!(decode_gzip::<FromConnector>(b"plain"), Err(MessageError::Gzip(_))));
    }

    #[test]
    fn keys_are_encoded_and_decoded() {
        let key = TunnelKey([7; 32]);
        assert_eq!(parse_key(&key_text(key)), Some(key));
        assert_eq!(parse_key("AAAA"), None);
        assert_eq!(parse_key("no base64"), None);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = decode::<FromConnector>(&bytes);
            let _ = decode_gzip::<FromConnector>(&bytes);
            let _ = decode_gzip::<FromNode>(&gzip(&bytes));
        }

        #[test]
        fn random_data_never_panics(
            kind in proptest::sample::select(FromConnector::TYPES.to_vec()),
            data in r#"(\{("(publicKey|chainId|targets|status)":("[a-z]*"|[0-9]{1,30}|null|\{"7":\{\}\}))?\}|\[\]|null|"x")"#,
            version in r"(-?[0-9]{1,25}|null|[0-9]e[0-9]{1,3})",
        ) {
            let text = format!(r#"{{"type":"{kind}","data":{data},"configVersion":{version}}}"#);
            let _ = decode::<FromConnector>(text.as_bytes());
            let _ = decode::<FromNode>(text.as_bytes());
        }
    }
}
