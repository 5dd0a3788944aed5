//! What a connector can find out in its network for a person who publishes an application.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Most ports in a list of containers.
pub const LISTED_PORTS_MAX: usize = 200;

/// A request to a connector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Inquiry {
    /// List the ports of the containers.
    Containers,
    /// Open a TCP connection to this host and port.
    Connect(String, u16),
}

/// The result of an [`Inquiry`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum InquiryResult {
    /// The ports of the containers.
    Containers(Vec<ListedPort>),
    /// The connection was accepted.
    Connected,
    /// Why the connection has failed.
    Failed(String),
    /// Why nothing was tried.
    Unavailable(String),
}

/// A TCP port of a running container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedPort {
    /// Name of the container.
    pub container: String,
    /// The port inside the container.
    pub port: u16,
    /// `HOST:PORT` for a target. None: the port is not published, and the container shares no network with the connector.
    pub address: Option<String>,
}
