//! Configuration of the edge.

use std::{net::SocketAddr, time::Duration};

use pangolin_host::{descriptors, memory};

use crate::{copies, page::RenderPage};

/// Bytes of the host's memory for each connection of a client. One needs about 50 KiB with TLS, so more than half is left for the
/// buffers of transfers and for the rest of the node.
const MEMORY_PER_CONNECTION: u64 = 120 * 1024;
/// Open files for each 100 connections: two for each, and one for each in the reserve and for each that is being closed.
const FILES_PER_100_CONNECTIONS: u64 = 225;
/// One address, and the requests that wait for one target, can have one of this many parts of the connections.
const SHARE_PARTS: usize = 8;
/// But at least this many, which is enough for an office behind one address.
const SHARE_MIN: usize = 1024;
/// The sessions with one target leave one of this many parts of the connections for other visitors.
const SESSION_FREE_PARTS: usize = 4;

/// Interval between pings to HTTP/2 and HTTP/3 clients.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long the host of a client can acknowledge nothing, such as a ping. The client itself can answer a ping much later,
/// because it waits behind a paused download.
pub(crate) const RESPONSE_WAIT: Duration = Duration::from_secs(120);

/// Addresses, limits and name of an edge.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    /// Addresses for HTTPS.
    pub https: Vec<SocketAddr>,
    /// Addresses for plain HTTP. The edge redirects to HTTPS and responds to `GET /ping`.
    pub http: Vec<SocketAddr>,
    /// Limits for clients and targets.
    pub limits: Limits,
    /// Name of the node, sent in the header field `X-Pangolin-Node`.
    pub node_name: String,
    /// Renders error pages.
    pub render_page: RenderPage,
}

/// Limits of an edge. Bodies are streamed and have no size limit.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of client connections on all listeners. The default follows from the memory and the open files.
    pub connections: usize,
    /// Maximum number of client connections from one IPv4 address or one IPv6 /64, so that one client can't use all.
    pub connections_per_address: usize,
    /// Maximum number of requests that wait for one target, so that a target that does not respond can't use up the memory.
    pub requests_per_target: usize,
    /// Maximum number of WebSockets, running responses and slow uploads of one target that don't count for that limit.
    pub sessions_per_target: usize,
    /// Maximum size of a request's header section, in bytes. Default 96 KiB: browsers send up to 64 KiB, mostly
    /// cookies.
    pub header_bytes: usize,
    /// Maximum number of header fields. Over HTTP/2, browsers send each cookie in its own field, so all cookies count
    /// as one. Default 256.
    pub header_count: usize,
    /// Time from accepting a connection to the end of the TLS handshake. Default 10 s.
    pub handshake_timeout: Duration,
    /// Time from the first to the last byte of an HTTP/1 or HTTP/3 header section. Default 15 s.
    pub header_timeout: Duration,
    /// How long a connection can be without requests. Default 75 s: longer than browsers keep connections for reuse.
    pub idle_timeout: Duration,
    /// How long a client can pause while it sends a request. Default 60 s. For HTTP/2 requests of unknown length,
    /// such as those of gRPC, `stream_timeout` applies instead.
    pub request_timeout: Duration,
    /// Maximum number of concurrent HTTP/2 or HTTP/3 requests on one connection. Default 128.
    pub streams_per_connection: u32,
    /// How long a target can take to read more of a request, or to begin its response. Default 600 s: some reports
    /// take minutes, and broken connections are detected immediately.
    pub response_timeout: Duration,
    /// How long both sides can be silent after a response has begun. Default 3600 s: some event streams are silent
    /// for long.
    pub stream_timeout: Duration,
    /// How many requests to one target an IPv4 address or IPv6 /64 can stall, by neither sending the rest of the
    /// request nor reading the response. More are closed, but only while others wait for the same target. Default 8.
    pub stalled_per_address: usize,
    /// Maximum number of responses and connections whose receiver has read nothing for `stalled_after`. Each has full buffers
    /// of about half a megabyte. One resource can have half of them, and one address an eighth. Default 1024.
    pub stalled_connections: usize,
    /// Default 10 s.
    pub stalled_after: Duration,
    /// Most bytes by which the windows for uploads over HTTP/2 and HTTP/3 grow, for all connections together. Default 256 MiB: a
    /// quarter of the memory of the smallest node.
    pub window_budget: usize,
    /// Most bytes for copies of static files. With 0, the edge keeps none. The default follows from the memory.
    pub copy_budget: usize,
    /// How long requests can continue when the edge shuts down. Default 10 s.
    pub shutdown_grace: Duration,
}

/// Returns the most connections of clients for which the process has open files.
pub(crate) fn connections_for_open_files() -> usize {
    usize::try_from(descriptors::usable() * 100 / FILES_PER_100_CONNECTIONS).unwrap_or(usize::MAX)
}

impl Limits {
    /// Sets the limit of connections, as far as the open files allow, and the limits that follow from it.
    #[must_use]
    pub fn with_connections(self, wanted: usize) -> Self {
        let connections = wanted.min(connections_for_open_files());
        let share = (connections / SHARE_PARTS).max(SHARE_MIN);
        Self {
            connections,
            connections_per_address: share,
            requests_per_target: share,
            sessions_per_target: connections - connections / SESSION_FREE_PARTS,
            ..self
        }
    }

    /// Returns the size limit of a header section for HTTP/2 and HTTP/3, which add 32 bytes for each field
    /// (RFC 9113 §6.5.2, RFC 9114 §4.2.2). Each cookie can be a field.
    pub(crate) fn header_list_size(&self) -> u32 {
        const FIELDS: usize = 1024;
        u32::try_from(self.header_bytes + FIELDS * 32).unwrap_or(u32::MAX)
    }
}

impl Default for Limits {
    fn default() -> Self {
        let connections = usize::try_from(memory::total() / MEMORY_PER_CONNECTION).unwrap_or(usize::MAX);
        let limits = Self {
            connections: 0,
            connections_per_address: 0,
            requests_per_target: 0,
            sessions_per_target: 0,
            header_bytes: 96 * 1024,
            header_count: 256,
            handshake_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(15),
            idle_timeout: Duration::from_secs(75),
            request_timeout: Duration::from_secs(60),
            streams_per_connection: 128,
            response_timeout: Duration::from_secs(600),
            stream_timeout: Duration::from_secs(3600),
            stalled_per_address: 8,
            stalled_connections: 1024,
            stalled_after: Duration::from_secs(10),
            window_budget: 256 * 1024 * 1024,
            copy_budget: copies::default_budget(),
            shutdown_grace: Duration::from_secs(10),
        };
        limits.with_connections(connections)
    }
}
