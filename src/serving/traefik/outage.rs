//! Detects that the Traefik on this host accepts no connections. The leader then sends visitors to other nodes.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use pangolin_core::model::reach::TraefikOutage;
use pangolin_edge::traefik::TraefikLink;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{node::clock, serving::floating::host_networks, watching::reports::findings::Findings};

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(2);
/// A host refuses a connection to itself immediately, so a slower result says nothing.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Most addresses of interfaces that are tried. Hosts with containers can have hundreds.
const HOST_ADDRESSES_MAX: usize = 16;

/// Checks the port of Traefik, and reports since when it is closed.
pub struct TraefikWatch {
    /// How the edge and Traefik reach each other.
    pub link: TraefikLink,
    /// The public addresses of this node.
    pub public_addresses: Vec<IpAddr>,
    /// Receives the result.
    pub findings: Findings,
}

/// The result of connections to all addresses at which Traefik can listen.
enum PortState {
    Open(SocketAddr),
    Refused,
    Unknown,
}

impl TraefikWatch {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. An outage is the result.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let watching = async {
            let mut open_at = None;
            loop {
                let mut state = try_addresses(open_at.take()).await;
                if !matches!(state, PortState::Open(_)) {
                    state = try_addresses(self.addresses()).await;
                }
                if let PortState::Open(address) = state {
                    open_at = Some(address);
                }
                self.report(matches!(state, PortState::Refused));
                sleep(INTERVAL).await;
            }
        };
        shutdown.run_until_cancelled(watching).await;
        Ok(())
    }

    /// Returns where Traefik can listen. If it has the public port, the node does not know the address.
    fn addresses(&self) -> BTreeSet<SocketAddr> {
        if let Some(address) = self.link.address {
            return [address].into();
        }
        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
        let interfaces = host_networks().unwrap_or_default().into_iter().map(|network| network.addr());
        let all =
            interfaces.take(HOST_ADDRESSES_MAX).chain(loopback).chain(self.public_addresses.iter().copied());
        all.map(|address| SocketAddr::new(address, self.link.public_port)).collect()
    }

    fn report(&self, is_down: bool) {
        if self.findings.traefik_outage.borrow().is_some() == is_down {
            return;
        }
        if is_down {
            warn!("Traefik refuses connections; if that lasts, visitors are sent to other nodes");
        } else {
            info!("Traefik no longer refuses connections");
        }
        let outage = TraefikOutage { since: clock::steady(), has_public_port: self.link.address.is_none() };
        self.findings.traefik_outage.send_replace(is_down.then_some(outage));
    }
}

async fn try_addresses(addresses: impl IntoIterator<Item = SocketAddr>) -> PortState {
    let connect =
        |address| async move { (address, timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await) };
    let mut results: FuturesUnordered<_> = addresses.into_iter().map(connect).collect();
    let mut state = PortState::Unknown;
    while let Some((address, result)) = results.next().await {
        match result {
            Ok(Ok(_)) => return PortState::Open(address),
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => state = PortState::Refused,
            _ => {}
        }
    }
    state
}
