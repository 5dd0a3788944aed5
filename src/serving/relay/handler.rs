//! Relays connections and datagrams of other nodes to targets that this node reaches itself.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pangolin_core::{NodeId, SiteId, TargetId, model::record::Method, plan::is_routed};
use pangolin_edge::{DialError, Via};
use pangolin_host::stream::{CarryLimits, End, carry, carry_requests};
use pangolin_peer::{Handler, PeerStream, Refusal};
use pangolin_raft::EffectiveCluster;
use pangolin_tunnel::{network::NETWORK_PORT, reached, reason::REASON_PORT, streams::FlowClass};
use tracing::debug;

use super::{
    datagrams,
    direct::{DirectDialer, Flow},
    protocol::{RelayHeader, accept, read_header, refuse},
    session::Session,
};
use crate::{node::VisitorContext, serving::connectors::stops::ConnectorStops};

/// Relays connections.
#[derive(Clone)]
pub struct RelayHandler {
    /// Connects to the targets.
    pub direct: DirectDialer,
    /// Contains the published targets.
    pub cluster: EffectiveCluster,
    /// Handles the requests of this service, with which other nodes announce that a connector stops.
    pub stops: ConnectorStops,
}

impl Handler for RelayHandler {
    fn request(&self, _from: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move { self.stops.respond(&body) })
    }

    fn stream(&self, from: NodeId, stream: PeerStream) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(reason) = self.carry(stream).await {
                debug!(%from, reason = reason.to_string(), "a relay ended");
            }
        })
    }
}

impl RelayHandler {
    async fn carry(&self, mut stream: PeerStream) -> anyhow::Result<()> {
        let header = read_header(&mut stream).await?;
        let connect = async {
            match header.port {
                // The connector itself responds there, with the reason for a failed connection.
                REASON_PORT => {}
                NETWORK_PORT => check_networks(&self.cluster, header.site).await?,
                _ => {
                    check_target(&self.cluster, &header, false).await?;
                }
            }
            let class = self.class_of(&header);
            Ok((self.direct.open(&header, class).await?, class))
        };
        let (Flow { io: mut target, has_report }, class) = match connect.await {
            Ok(connected) => connected,
            Err(error) => return refuse(&mut stream, &error).await,
        };
        accept(&mut stream).await?;
        // Either the target is reached already, or its connector can't report that.
        if header.needs_report && !has_report {
            reached::report(&mut stream).await?;
        }
        let carried = match class {
            FlowClass::Requests | FlowClass::EarlyRequests => carry_requests(&mut stream, &mut target).await,
            FlowClass::Session => carry(&mut stream, &mut target, CarryLimits::default()).await,
        };
        match carried.end {
            End::Complete => Ok(()),
            end => Err(end.into()),
        }
    }

    /// Below feature level 8, the header has no class, so a relayed WebSocket counts as requests.
    fn class_of(&self, header: &RelayHeader) -> FlowClass {
        let state = self.cluster.effective_state();
        let is_tcp =
            state.target_at(header.site, header.port).is_some_and(|target| target.method == Method::Tcp);
        if header.is_session || is_tcp || header.port == NETWORK_PORT {
            FlowClass::Session
        } else {
            FlowClass::Requests
        }
    }
}

/// Relays datagrams.
#[derive(Clone)]
pub struct DatagramRelayHandler {
    /// Connects to the targets.
    pub direct: DirectDialer,
    /// This node and its connections to the cluster.
    pub ctx: VisitorContext,
}

impl Handler for DatagramRelayHandler {
    fn request(&self, _from: NodeId, _body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async { Err("datagrams come on a stream, not as a request".into()) })
    }

    fn stream(&self, from: NodeId, stream: PeerStream) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(reason) = self.carry(stream).await {
                debug!(%from, reason = reason.to_string(), "a relay of datagrams ended");
            }
        })
    }
}

impl DatagramRelayHandler {
    async fn carry(&self, mut stream: PeerStream) -> anyhow::Result<()> {
        let header = read_header(&mut stream).await?;
        let connect = async {
            let id = check_target(&self.ctx.cluster, &header, true).await?;
            let path = self.direct.datagrams(header.site, header.port).await?;
            Ok(Session::new(&self.ctx, path, id))
        };
        let target = match connect.await {
            Ok(target) => target,
            Err(error) => return refuse(&mut stream, &error).await,
        };
        accept(&mut stream).await?;
        Ok(datagrams::carry(stream, &target).await?)
    }
}

/// Checks that a site has an enabled network. Its connector checks the destination.
async fn check_networks(cluster: &EffectiveCluster, site: SiteId) -> Result<(), DialError> {
    let found = cluster.find(|state| {
        let has_network = state
            .networks_at(site)
            .any(|(id, _)| state.resources().get(&id).is_some_and(|resource| resource.enabled));
        (has_network && state.sites().get(&site)?.enabled).then_some(())
    });
    found.await.ok_or_else(|| DialError::at(Via::Local, format!("site {site} has no enabled network")))
}

/// Returns the target if nodes send visitors to it. Without this check, another node could reach everything inside the tunnel.
async fn check_target(
    cluster: &EffectiveCluster,
    header: &RelayHeader,
    datagrams: bool,
) -> Result<TargetId, DialError> {
    let RelayHeader { site, port, .. } = *header;
    let found = cluster.find(|state| {
        let target = state.target_at(site, port)?;
        is_routed(state, site, port, datagrams).then_some(target.id)
    });
    found.await.ok_or_else(|| {
        DialError::at(Via::Local, format!("port {port} of site {site} does not lead to a published target"))
    })
}
