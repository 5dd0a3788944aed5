//! Errors of the DNS server.

use std::{fmt, io, net::SocketAddr};

use pangolin_core::HostName;

/// Transport protocol of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Datagrams.
    Udp,
    /// Streams (RFC 7766).
    Tcp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Udp => "UDP",
            Self::Tcp => "TCP",
        })
    }
}

/// Error of the DNS server.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    /// A setting is invalid.
    #[error("DNS settings: {what}")]
    Config {
        /// The problem and the fix.
        what: String,
    },
    /// An address can't be bound.
    #[error("DNS can't listen on {address} ({protocol}): {source}{hint}")]
    Bind {
        /// Address.
        address: SocketAddr,
        /// Protocol.
        protocol: Protocol,
        /// The fix, starting with `"; "`, or empty.
        hint: String,
        /// Error of the system.
        source: io::Error,
    },
    /// A zone of the plan is within another zone.
    #[error(
        "the DNS plan contains the zone {inner} within the zone {outer}; only the outer one can be served"
    )]
    Overlap {
        /// Inner zone.
        inner: HostName,
        /// Outer zone. The same name if the zone occurs twice.
        outer: HostName,
    },
    /// A zone's SOA record can't be encoded.
    #[error("can't serve the zone {apex}: its SOA record {why}")]
    Zone {
        /// Apex of the zone.
        apex: HostName,
        /// The problem.
        why: String,
    },
    /// A zone file, value or name is invalid.
    #[error("{what}")]
    ZoneFile {
        /// The problem.
        what: String,
    },
    /// A key can't be created or used.
    #[error("{what}")]
    Key {
        /// The problem.
        what: String,
    },
    /// A UDP thread can't be started.
    #[error(
        "can't start the DNS thread {name}: {source}; check the limit on processes (TasksMax, ulimit -u)"
    )]
    Thread {
        /// Name of the thread.
        name: String,
        /// Error of the system.
        source: io::Error,
    },
    /// A UDP thread or TCP listener stopped unexpectedly.
    #[error("DNS on {address} ({protocol}) stopped: {reason}")]
    Ended {
        /// Address.
        address: SocketAddr,
        /// Protocol.
        protocol: Protocol,
        /// Last error or panic message.
        reason: String,
    },
}
