//! Errors of the DNS server.

use std::{fmt, io, net::SocketAddr, time::Duration};

use domain::base::iana::Rcode;
use pangolin_core::HostName;

use crate::resolvers::RESOLV_CONF;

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

/// Why a query to other name servers has no usable answer. In the texts, "it" is the server.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The name is invalid.
    #[error("{0} is not a domain name")]
    InvalidName(String),
    /// The query for this name can't be built.
    #[error("{0} is not a valid query name")]
    InvalidQuery(String),
    /// The socket has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// There was no answer within this time.
    #[error("it did not answer within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The server answers with an error.
    #[error("it answers {0}")]
    Refused(Rcode),
    /// The server does not serve the zone of the name.
    #[error("it does not serve the zone: it answers {0}")]
    NotAuthoritative(Rcode),
    /// The server has neither an answer nor a referral.
    #[error("it does not serve the zone above this one")]
    NoReferral,
    /// The server's answer for the parent zone is an error, or is not authoritative.
    #[error("it is not a name server of the zone above {apex}: it answers {code}")]
    NotParent {
        /// The zone below.
        apex: HostName,
        /// The response code.
        code: Rcode,
    },
    /// The server's answer does not come from the parent of this zone.
    #[error("it is not a name server of the zone above {0}")]
    OtherZone(HostName),
    /// The name of this zone does not exist in its parent.
    #[error("{0} does not exist there: the zone is not delegated")]
    MissingName(HostName),
    /// The parent has no NS records for this zone.
    #[error("it has no NS records for {0}: the zone is not delegated")]
    NotDelegated(HostName),
    /// No zone above the name has NS records.
    #[error("no zone above this one has name servers")]
    NoParent,
    /// Neither this name nor a zone above it has NS records.
    #[error("no zone above {0} has name servers")]
    NoZone(HostName),
    /// This host can't reach the servers.
    #[error("this host has no route to any of their addresses")]
    NoRoute,
    /// This host has no resolver.
    #[error("{RESOLV_CONF} contains no resolver")]
    NoResolver,
    /// The last resolver that was tried has failed.
    #[error("the resolver {resolver}, for {name}: {source}")]
    Resolver {
        /// Its address.
        resolver: SocketAddr,
        /// The name in the query.
        name: HostName,
        /// The reason.
        source: Box<Self>,
    },
    /// A name server of the parent zone has failed.
    #[error("the DNS provider's server {server}: {source}")]
    ParentServer {
        /// Its address.
        server: SocketAddr,
        /// The reason.
        source: Box<Self>,
    },
    /// The operator has named no server of the parent zone, and none was found.
    #[error("can't find the DNS provider's servers: {0}; set one of them with --server ADDRESS:53")]
    UnknownParents(#[source] Box<Self>),
}
