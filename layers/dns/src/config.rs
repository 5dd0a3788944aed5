//! Settings of the DNS server, validated by [`DnsServer::bind`](crate::DnsServer::bind).

use std::{fmt, net::SocketAddr, num::NonZeroUsize, sync::Arc, thread, time::Duration};

use crate::{DnsError, GeoDatabase};

/// Maximum length of the NSID in bytes. It must fit into the smallest reply, with a question and a negative answer.
pub(crate) const NSID_MAX: usize = 64;
/// Maximum number of UDP threads per address.
pub(crate) const UDP_THREADS_MAX: usize = 256;
/// Highest rate limit in answers per second: the limiter's clock counts microseconds.
pub(crate) const RATE_MAX: u32 = 1_000_000;

/// Settings of the DNS server.
#[derive(Clone, Debug)]
pub struct DnsConfig {
    /// Addresses to listen on, with UDP and TCP. List each public address: replies are sent from the queried address,
    /// and a local resolver might use 127.0.0.53. With port 0, the system chooses one port for both protocols. Default:
    /// none.
    pub listen: Vec<SocketAddr>,
    /// Number of UDP threads per address. Default: one per core.
    pub udp_threads: usize,
    /// Name server identifier (RFC 5001), at most 64 bytes. Empty: no NSID.
    pub nsid: String,
    /// Maximum number of TCP connections. Each needs a file descriptor. Default: 1000, which need a few megabytes of
    /// memory.
    pub max_tcp_connections: usize,
    /// Maximum number of TCP connections from one network (IPv4 /24, IPv6 /56), so that one client can't use all.
    /// Default: 100.
    pub max_tcp_connections_per_network: usize,
    /// Number of queries after which a TCP connection is closed. The client can open another (RFC 7766 §6.2.1).
    /// Default: 1000.
    pub max_tcp_queries: usize,
    /// Idle timeout of TCP connections (RFC 7766 §6.2.3). Default: 10 s. A fifth of it applies while more than half of
    /// the connections are in use.
    pub tcp_idle: Duration,
    /// Secrets for DNS cookies (RFC 9018), the same on every node. The first one creates cookies, all of them are
    /// accepted. Default: none, no cookies.
    pub cookie_secrets: Vec<CookieSecret>,
    /// Limit of UDP answers per network. `None`: no limit, for benchmarks. Default: [`RateLimit::default`].
    pub rate_limit: Option<RateLimit>,
    /// Databases that map clients to regions if no rule of the operator matches. Default: none.
    pub regions: Vec<Arc<GeoDatabase>>,
}

impl Default for DnsConfig {
    fn default() -> Self {
        Self {
            listen: Vec::new(),
            udp_threads: thread::available_parallelism().map_or(1, NonZeroUsize::get),
            nsid: String::new(),
            max_tcp_connections: 1000,
            max_tcp_connections_per_network: 100,
            max_tcp_queries: 1000,
            tcp_idle: Duration::from_secs(10),
            cookie_secrets: Vec::new(),
            rate_limit: Some(RateLimit::default()),
            regions: Vec::new(),
        }
    }
}

impl DnsConfig {
    /// Returns an error if a setting is invalid.
    pub(crate) fn check(&self) -> Result<(), DnsError> {
        let bad = |what: &str| Err(DnsError::Config { what: what.to_owned() });
        if self.listen.is_empty() {
            return bad("no address to listen on; set at least one");
        }
        if self.udp_threads == 0 || self.udp_threads > UDP_THREADS_MAX {
            return bad("the number of UDP threads per address must be 1 to 256");
        }
        if self.nsid.len() > NSID_MAX {
            return bad("the NSID has more than 64 bytes; use the node's short name");
        }
        if self.max_tcp_connections == 0
            || self.max_tcp_connections_per_network == 0
            || self.max_tcp_queries == 0
            || self.tcp_idle.is_zero()
        {
            return bad("limits on TCP must be above 0: resolvers need TCP for truncated answers");
        }
        if let Some(limit) = self.rate_limit
            && !(1..=RATE_MAX).contains(&limit.per_second)
        {
            return bad("the rate limit must be 1 to 1000000 answers per second; leave it out for no limit");
        }
        Ok(())
    }
}

/// Limit of UDP answers to one network (IPv4 /24, IPv6 /56). Above it, every second answer is sent empty and truncated,
/// so that real clients retry over TCP. The others are dropped. Clients with a valid cookie have no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// Answers per second on average.
    pub per_second: u32,
    /// Additional answers in a burst.
    pub burst: u32,
}

impl Default for RateLimit {
    /// More than a large public resolver sends for names with a TTL of 30 s, but harmless to a victim of spoofed
    /// queries.
    fn default() -> Self {
        Self { per_second: 1000, burst: 2000 }
    }
}

/// A secret for DNS cookies (RFC 9018 §4.4). `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct CookieSecret(pub [u8; 16]);

impl fmt::Debug for CookieSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CookieSecret(…)")
    }
}
