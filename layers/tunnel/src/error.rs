//! Errors of the tunnel layer.

use std::{io, net::SocketAddr};

use pangolin_core::{Revision, SiteId};

/// The tunnel layer could not start, apply a plan, or continue.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TunnelError {
    /// The UDP socket could not be bound.
    #[error("cannot listen for WireGuard on udp {address}: {source}; {}", listen_advice(.source))]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The network interface could not be created.
    #[error("cannot create the network interface {name:?}: {source}; {}", interface_advice(.source))]
    Interface {
        /// Name of the interface.
        name: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The kernel does not support WireGuard or denies access to it, or packets from sites can't be filtered.
    #[error(
        "cannot use the kernel's WireGuard for the interface {name:?}: {reason}; use the backend tun or auto"
    )]
    Kernel {
        /// Name of the interface.
        name: String,
        /// The reason.
        reason: String,
    },
    /// Another program deleted the interface.
    #[error("the network interface {name:?} was deleted; restart the node to create it again")]
    InterfaceGone {
        /// Name of the interface.
        name: String,
    },
    /// The firewall rules of the kernel's WireGuard were deleted, and could not be installed again.
    #[error(
        "cannot restore the filter for packets from sites: {source}; the interface {name:?} was removed; repair nftables, \
         or use the backend tun"
    )]
    FilterGone {
        /// Name of the interface.
        name: String,
        /// The reason.
        source: io::Error,
    },
    /// The network namespace could not be created.
    #[error(
        "cannot create a network namespace for the tunnels: {0}; use the backend in-process, which needs none, or auto"
    )]
    Namespace(io::Error),
    /// Another program stopped the process that owns the namespace.
    #[error("the process with the tunnels' network namespace has ended; restart the connector")]
    NamespaceGone,
    /// The WireGuard device rejected a change.
    #[error("the WireGuard device rejected a change: {0}")]
    Device(String),
    /// The layer has been shut down.
    #[error("the tunnel layer has been shut down")]
    Closed,
    /// The plan is older than the active one.
    #[error("the plan of revision {given} is older than the active plan {applied}")]
    OldRevision {
        /// Revision of the rejected plan.
        given: Revision,
        /// Revision of the active plan.
        applied: Revision,
    },
    /// The plan has another tunnel address than the layer. The address of a node never changes after it has joined.
    #[error("the tunnel address of this node changed from {opened} to {planned}; restart the node")]
    OtherAddress {
        /// Address in the plan.
        planned: std::net::Ipv4Addr,
        /// Address of the layer.
        opened: std::net::Ipv4Addr,
    },
    /// The MTU is out of range.
    #[error("a tunnel MTU of {0} is out of range; use 576 to 1420 (1280 fits everywhere)")]
    Mtu(u16),
}

fn listen_advice(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::AddrInUse => "another program uses this port; choose another one",
        io::ErrorKind::AddrNotAvailable => "this host does not have that address",
        io::ErrorKind::PermissionDenied => "ports below 1024 need privileges",
        _ => "check the address",
    }
}

fn interface_advice(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::PermissionDenied => "this needs CAP_NET_ADMIN; without it, use the backend in-process",
        io::ErrorKind::ResourceBusy => "another program uses this name; choose another interface name",
        io::ErrorKind::NotFound => {
            "/dev/net/tun is missing; load the module tun or use the backend in-process"
        }
        _ => "to work without an interface, use the backend in-process",
    }
}

/// A connection to a site could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The active plan does not contain the site.
    #[error("site {0} is unknown or disabled")]
    UnknownSite(SiteId),
    /// The site has no live tunnel to this node.
    #[error("the site's connector is not connected to this node")]
    NotConnected(SiteId),
    /// The connector does not listen on this port, or has reset the connection immediately.
    #[error("the target refuses connections, or its connector does not know it yet")]
    Refused {
        /// ID of the site.
        site: SiteId,
        /// Port on its tunnel address.
        port: u16,
    },
    /// The connection timed out.
    #[error("the connector or the target did not answer in time")]
    TimedOut {
        /// ID of the site.
        site: SiteId,
        /// Port on its tunnel address.
        port: u16,
    },
    /// The node has reached its limit of connections to sites.
    #[error("this node has reached its limit of connections to sites")]
    Exhausted,
    /// The layer has been shut down.
    #[error("the tunnel layer has been shut down")]
    Closed,
    /// Any other error of the operating system.
    #[error("cannot connect through the tunnel: {source}")]
    Io {
        /// ID of the site.
        site: SiteId,
        /// Port on its tunnel address.
        port: u16,
        /// The error of the operating system.
        source: io::Error,
    },
}
