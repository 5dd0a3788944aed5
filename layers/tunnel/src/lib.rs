//! WireGuard tunnels between nodes and sites, the control channel of connectors, and connections through the tunnels.
//!
//! [`TunnelLayer`] is the node's side. It keeps the WireGuard peers as the plan says, opens connections to sites and
//! reports which tunnels are alive. [`site::SiteTunnels`] is the site's side, used by the connector, with one tunnel to
//! each node. Neither side needs privileges. A node with privileges uses a network interface and the kernel's TCP
//! instead of the in-process stack. If the connector opens connections for [`streams`], TCP flows need no packets.
//!
//! Probes inside the tunnel ([`PROBE_INTERVAL`], [`PROBE_LIFETIME`]) show whether it is alive. WireGuard's own timers
//! need at least 90 seconds to detect that the other side has restarted, and sometimes never do.

pub mod checks;
pub mod connect;
pub mod control;
mod counters;
pub mod datagram;
mod error;
mod fragments;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod gateway;
mod key;
mod lag;
mod liveness;
pub mod netlink;
pub mod network;
mod node;
mod packet;
mod probe;
pub mod reached;
pub mod reason;
pub mod site;
mod site_udp_limit;
pub mod slow_line;
mod stack;
mod stream;
pub mod streams;
mod tcp;
mod wireguard;

pub use counters::StackCounters;
pub use datagram::DATAGRAM_MAX;
pub use error::{DialError, TunnelError};
pub use key::SecretKey;
pub use node::{
    Backend, BackendChoice, NetworkDropped, SiteEndpoints, SiteStats, StreamUse, TunnelConfig, TunnelLayer,
    TunnelTask,
};
pub use probe::{PROBE_INTERVAL, PROBE_LIFETIME, PROBE_PORT, probe_rule};
pub use stream::{TunnelDatagrams, TunnelStream};

/// MTU inside the tunnels. It leaves room for IPv6 and PPPoE, and is Newt's default.
pub const DEFAULT_MTU: u16 = 1280;
