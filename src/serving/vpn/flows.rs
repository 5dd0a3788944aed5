//! Passes the flows of devices to the DNS server or to the edge.

use std::{net::SocketAddr, sync::Arc};

use pangolin_core::{
    access::sign_in::has_access,
    model::{
        access::{DNS_OFFSET, VpnSetup, profile_id},
        traffic::PortKind,
    },
};
use pangolin_edge::{
    Edge,
    vpn::{VpnClient, VpnFlow},
};
use pangolin_tunnel::gateway::{DeviceDatagrams, FlowKind, Gateway, NewFlow};
use tokio::sync::mpsc;

use super::dns::DeviceDns;
use crate::node::NodeContext;

pub(super) struct Flows {
    pub(super) ctx: NodeContext,
    pub(super) edge: Edge,
    pub(super) gateway: Arc<Gateway>,
    pub(super) dns: DeviceDns,
}

impl Flows {
    /// Starts a task for each flow. These end when the gateway is closed.
    pub(super) async fn accept(self: Arc<Self>, mut flows: mpsc::UnboundedReceiver<NewFlow>) {
        while let Some(flow) = flows.recv().await {
            tokio::spawn(Arc::clone(&self).serve(flow));
        }
    }

    async fn serve(self: Arc<Self>, flow: NewFlow) {
        if (VpnSetup::offset_of(*flow.to.ip()), flow.to.port()) == (DNS_OFFSET, 53) {
            return self.dns.serve(flow).await;
        }
        let peer = self.gateway.endpoint(flow.device.key).await;
        match (peer.and_then(|peer| self.admit(&flow, peer)), flow.kind) {
            (None, kind) => kind.refuse(),
            (Some(admitted), FlowKind::Udp(datagrams)) => serve_datagrams(admitted, &datagrams).await,
            (Some(admitted), FlowKind::Tcp(connection)) => {
                if let Some((stream, permit)) = connection.accept() {
                    admitted.serve_connection(Box::new(stream), permit);
                }
            }
        }
    }

    fn admit(&self, flow: &NewFlow, peer: SocketAddr) -> Option<VpnFlow> {
        let state = self.ctx.cluster.state();
        let resource =
            state.resources().get(state.vpn().resources.get(&VpnSetup::offset_of(*flow.to.ip()))?)?;
        let kind =
            if matches!(flow.kind, FlowKind::Tcp(_)) { PortKind::Tcp } else { PortKind::Udp }(flow.to.port());
        let profile = profile_id(flow.device.key);
        let user = state.users().get(&state.vpn().profiles.get(&profile)?.user)?;
        // The request log of another organisation must not identify the person.
        if !user.memberships.contains_key(&resource.org) && !has_access(&state, user, resource) {
            return None;
        }
        let client = VpnClient {
            profile: profile.into(),
            resource: resource.id,
            address: flow.from,
            peer,
            server: flow.to,
        };
        self.edge.admit_vpn(client, resource, kind, state.nodes().get(&self.ctx.node)?.spec.https_port)
    }
}

async fn serve_datagrams(admitted: VpnFlow, datagrams: &DeviceDatagrams) {
    // The flow has its own queue.
    let (sender, received) = mpsc::channel(1);
    let send = |datagram: &[u8]| datagrams.send(datagram);
    let receiving = async {
        while let Ok(datagram) = datagrams.next().await
            && sender.send(datagram).await.is_ok()
        {}
    };
    tokio::select! {
        () = admitted.serve_datagrams(received, &send) => {}
        () = receiving => {}
    }
}
