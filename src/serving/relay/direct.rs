//! Connects to targets that this node reaches without another one: through its own tunnels, or directly in its network.

use std::time::Duration;

use pangolin_core::{NodeId, SiteId};
use pangolin_edge::{BoxedIo, DialError, Via};
use pangolin_tunnel::{DialError as TunnelDialError, TunnelLayer, streams::FlowClass};

use super::{local_sites::LocalSites, protocol::RelayHeader, session::Path};

/// How long a connection through a tunnel can take. A working one needs a round trip.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to the site of a target.
pub(super) struct Flow {
    pub(super) io: BoxedIo,
    /// Whether it begins with a [report](pangolin_tunnel::reached).
    pub(super) has_report: bool,
}

/// Connects without another node.
#[derive(Clone)]
pub struct DirectDialer {
    /// Tunnels of this node.
    pub tunnel: TunnelLayer,
    /// Sites without a tunnel.
    pub local_sites: LocalSites,
}

impl DirectDialer {
    /// Whether this node (`me`) reaches a site directly, and all nodes that do. `tunnels` are the nodes with a live tunnel.
    pub(crate) fn nodes(&self, me: NodeId, site: SiteId, tunnels: Vec<NodeId>) -> (bool, Vec<NodeId>) {
        match self.local_sites.nodes(site) {
            Some(nodes) => (nodes.contains(&me), nodes),
            None => (self.tunnel.seen().borrow().get(&site).is_some_and(|seen| seen.alive), tunnels),
        }
    }

    /// Connects to a port of the site's tunnel address.
    ///
    /// # Errors
    /// This node can't reach the site, or the target refuses.
    pub(crate) async fn connect(
        &self,
        site: SiteId,
        port: u16,
        class: FlowClass,
    ) -> Result<BoxedIo, DialError> {
        if self.local_sites.is_here(site) {
            return Ok(Box::new(self.local_sites.connect(site, port).await?));
        }
        let dialed = self.tunnel.dial_flow(site, port, class, DIAL_TIMEOUT).await;
        Ok(Box::new(dialed.map_err(|error| dial_error(&error))?))
    }

    /// Connects as [`Self::connect`] does, and asks for a [report](pangolin_tunnel::reached) if the header says so.
    ///
    /// # Errors
    /// This node can't reach the site, or the target refuses.
    pub(super) async fn open(&self, header: &RelayHeader, class: FlowClass) -> Result<Flow, DialError> {
        let RelayHeader { site, port, needs_report, .. } = *header;
        if needs_report && !self.local_sites.is_here(site) {
            let dialed = Box::pin(self.tunnel.dial_with_report(site, port, class, DIAL_TIMEOUT)).await;
            if let Some(io) = dialed.map_err(|error| dial_error(&error))? {
                return Ok(Flow { io: Box::new(io), has_report: true });
            }
        }
        Ok(Flow { io: self.connect(site, port, class).await?, has_report: false })
    }

    /// Connects as [`Self::connect`] does, to check a target.
    ///
    /// # Errors
    /// This node can't reach the site, or the target refuses.
    pub(crate) async fn connect_to_check(&self, site: SiteId, port: u16) -> Result<BoxedIo, DialError> {
        if self.local_sites.is_here(site) {
            return Ok(Box::new(self.local_sites.connect_to_check(site, port).await?));
        }
        self.connect(site, port, FlowClass::Requests).await
    }

    /// Opens a session of datagrams with a port of the site's tunnel address.
    ///
    /// # Errors
    /// This node can't reach the site.
    pub(super) async fn datagrams(&self, site: SiteId, port: u16) -> Result<Path, DialError> {
        if self.local_sites.is_here(site) {
            return self.local_sites.connect_udp(site, port).await.map(Path::Local);
        }
        let datagrams = self.tunnel.dial_udp(site, port).await;
        datagrams.map(Path::Tunnel).map_err(|error| DialError::at(Via::Local, error.to_string()))
    }
}

fn dial_error(error: &TunnelDialError) -> DialError {
    match error {
        TunnelDialError::Refused { .. } => DialError::refused(Via::Local, error.to_string()),
        _ => DialError::at(Via::Local, error.to_string()),
    }
}
