//! Evidence about the public ports of a node: who has arrived there from outside, and whose attempts have failed.
//!
//! Evidence is an observation, so it is only in reports. The decision that follows from it is a [`Withdrawal`].

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::values::{NodeId, SiteId, Timestamp};

/// How long an arrival or a failure counts.
pub const EVIDENCE_LIFETIME: Duration = Duration::from_secs(3600);
/// How long a visitor counts that was served on an open connection.
pub const SERVED_LIFETIME: Duration = Duration::from_secs(60);
/// Number of failed attempts in a row that count as a failure. One can be a short outage of the site's line.
pub const FAILED_ATTEMPTS_MIN: u32 = 2;

/// An address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// Returns the family of an address.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        if address.to_canonical().is_ipv4() { Self::V4 } else { Self::V6 }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        })
    }
}

/// What a public port is for. Reports contain it, so nodes of this version can't read further variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PortUse {
    /// HTTPS, which also carries TLS that is passed through.
    Https,
    /// Plain HTTP.
    Http,
    /// DNS over UDP.
    DnsOverUdp,
    /// DNS over TCP.
    DnsOverTcp,
    /// The TCP port of a resource.
    Published(u16),
}

impl PortUse {
    /// Returns the use of a port in [`Report::public_ports`](super::observation::Report::public_ports).
    #[must_use]
    pub fn of_purpose(purpose: &str) -> Option<Self> {
        match purpose {
            "https" => Some(Self::Https),
            "http" => Some(Self::Http),
            "dns" => Some(Self::DnsOverTcp),
            _ => None,
        }
    }

    /// Returns whether it is one of the two ports for DNS.
    #[must_use]
    pub fn is_dns(self) -> bool {
        matches!(self, Self::DnsOverUdp | Self::DnsOverTcp)
    }
}

/// An address and port at which visitors reach a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicPort {
    /// What it is for.
    pub usage: PortUse,
    /// An address of the node, or a floating address that it holds.
    pub address: SocketAddr,
}

impl PublicPort {
    /// Returns the family of its address.
    #[must_use]
    pub fn family(&self) -> Family {
        Family::of(self.address.ip())
    }

    /// Returns whether another port has the same use and family.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        self.usage == other.usage && self.family() == other.family()
    }
}

/// What a data node knows about its own ports. Times are those of its steady clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachReport {
    /// The ports that it checks.
    pub ports: BTreeMap<PublicPort, PortEvidence>,
    /// Whether a site outside its network has a live tunnel to it.
    pub has_tunnel: bool,
}

/// What a node knows about one port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortEvidence {
    /// When the node has seen a connector or a visitor from outside arrive. Unless there is a doubt about a node, it is
    /// updated only rarely.
    pub arrival: Option<Timestamp>,
    /// Whether an attempt was due after that, but no connector has responded.
    pub is_overdue: bool,
    /// When the last attempt of each site began that has arrived.
    pub arrived_sites: BTreeMap<SiteId, Timestamp>,
    /// The sites whose last attempts have failed.
    pub failures: BTreeMap<SiteId, SiteFailure>,
    /// Since when all other nodes fail to connect to it.
    pub blocked_since: Option<Timestamp>,
    /// When the last failure has ended, of the other nodes or of a site.
    pub recovered_at: Option<Timestamp>,
    /// Whether another node has ever connected to it.
    pub was_reached_by_nodes: bool,
}

impl PortEvidence {
    /// Returns the start of the latest failure, of a site or of the other nodes, also if an arrival has outweighed it.
    #[must_use]
    pub fn failing_since(&self) -> Option<Timestamp> {
        self.failures.values().map(|failure| failure.since).chain(self.blocked_since).max()
    }
}

/// The failed attempts of one site since its last arrival.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteFailure {
    /// When the first one began.
    pub since: Timestamp,
    /// Their number, at most [`FAILED_ATTEMPTS_MIN`].
    pub count: u32,
    /// How the last one has failed.
    pub cause: FailureCause,
}

/// How a site fails to reach a port. It has no text, because a connector must not write into the alerts of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCause {
    /// The attempt got no response.
    Timeout,
    /// The connection was refused.
    Refused,
    /// A router has reported that it can't reach the address.
    Unreachable,
    /// The node has no route to the site, so it can't respond.
    NoRoute,
    /// The site has lost its tunnel to this node, and still has others. This counts if its connector makes no attempts.
    TunnelLost,
    /// The site has a live tunnel, but has lost its control socket, which uses the port for HTTPS.
    NoControlSocket,
}

impl FailureCause {
    /// Returns whether an attempt has found it. The others follow from a change that the node has seen itself.
    #[must_use]
    pub fn is_of_attempt(self) -> bool {
        matches!(self, Self::Timeout | Self::Refused | Self::Unreachable)
    }
}

/// A time in which the Traefik on the host of a node refuses connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraefikOutage {
    /// Its start, on the steady clock of the node.
    pub since: Timestamp,
    /// Whether all visitors connect to Traefik. Otherwise, only resources with middlewares need it.
    pub has_public_port: bool,
}

/// See [`Body::Withdrawal`](crate::Body::Withdrawal).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithdrawalChange {
    /// The node.
    pub node: NodeId,
    /// The family of its addresses.
    pub family: Family,
    /// Whether they are withdrawn, or return.
    pub is_withdrawn: bool,
    /// See [`Withdrawal::needs_arrival`].
    pub needs_arrival: bool,
}

/// The last time that visitors could not reach the addresses of one family at a node. While they are withdrawn, DNS answers
/// leave them out, and floating addresses of that family avoid the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    /// Its start.
    pub since: Timestamp,
    /// Its end. `None`: the addresses are withdrawn now.
    pub returned: Option<Timestamp>,
    /// The number of withdrawals before it that have followed each other closely.
    pub repeats: u32,
    /// Whether only sites could see the fault, so that the tests of the nodes can't show its end.
    pub needs_arrival: bool,
}
