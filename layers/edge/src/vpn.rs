//! Serves the flows that devices open through the VPN: private ports, and the web application and public ports of the same name.

use std::{
    net::{SocketAddr, SocketAddrV4},
    sync::Arc,
};

use bytes::Bytes;
use pangolin_core::{
    ResourceId,
    model::{record::Resource, traffic::PortKind},
};
use pangolin_host::{connections::Permit, stream::ByteStream};
use tokio::sync::mpsc;

use crate::{
    Edge,
    access::port::PortClient,
    admission::{ClientPermit, Peer},
    context::EdgeContext,
    counters::bump,
    ports::{IncomingConnection, ReturnPath, proxy_connection, proxy_datagrams},
    request_log::Trace,
    service,
    transport::Transport,
};

/// The device that opens a flow.
pub struct VpnClient {
    /// The ID of its profile.
    pub profile: Arc<str>,
    /// The resource to which it connects. The flow serves no other, because a device can forge `peer`.
    pub resource: ResourceId,
    /// Its address inside the tunnel, for limits and targets.
    pub address: SocketAddrV4,
    /// Its address outside the tunnel, for rules and logs.
    pub peer: SocketAddr,
    /// The address to which it connects.
    pub server: SocketAddrV4,
}

pub(crate) struct VpnStream {
    pub(crate) client: VpnClient,
    pub(crate) io: Box<dyn ByteStream + Sync>,
    _permit: Permit,
}

enum Destination {
    Port(PortClient),
    /// Each request is checked.
    Https(ClientPermit),
    /// Redirects to this HTTPS port.
    Http(ClientPermit, u16),
}

/// A flow that the edge has admitted.
pub struct VpnFlow {
    context: Arc<EdgeContext>,
    client: VpnClient,
    destination: Destination,
}

impl Edge {
    /// Decides about a flow to the address of a resource, and logs a refusal. `https_port` is the public one of this node.
    #[must_use]
    pub fn admit_vpn(
        &self,
        client: VpnClient,
        resource: &Resource,
        kind: PortKind,
        https_port: u16,
    ) -> Option<VpnFlow> {
        let context = Arc::clone(self.context());
        let port = context.snapshot.load().port_of(resource.id, kind).cloned();
        let is_https = |number| [443, https_port].contains(&number);
        let permit = || context.admission.admit(Peer::Client((*client.address.ip()).into()));
        let destination = match (port, kind) {
            _ if context.stop.is_cancelled() => None,
            (Some(port), _) => {
                PortClient::admit(&context, port, client.peer, Some(&client)).map(Destination::Port)
            }
            (None, PortKind::Tcp(number)) if is_https(number) => permit().map(Destination::Https),
            (None, PortKind::Tcp(80)) => permit().map(|permit| Destination::Http(permit, https_port)),
            // Browsers remember HTTP/3 from outside the tunnel, and continue with TCP.
            (None, PortKind::Udp(number)) if is_https(number) => return None,
            (None, _) => {
                let trace =
                    Trace::of_port(&context, resource.id, resource.host.as_str(), kind, client.peer.ip());
                trace.set_profile(&client.profile, &context.gate.profile(resource.id, &client.profile));
                trace.refused("the port is not published", None);
                None
            }
        };
        if destination.is_none() {
            bump(&context.counters.refused_connections);
        }
        Some(VpnFlow { context, client, destination: destination? })
    }
}

impl VpnFlow {
    /// Starts a task for a TCP connection. `permit` counts it for the limits of the gateway.
    pub fn serve_connection(self, io: Box<dyn ByteStream + Sync>, permit: Permit) {
        let Self { context, client, destination } = self;
        let peer = client.peer;
        let connections = context.connections.clone();
        let stream = Transport::Vpn(Box::new(VpnStream { client, io, _permit: permit }));
        match destination {
            Destination::Port(client) => {
                context.background.clone().spawn(async move {
                    proxy_connection(&context, client, IncomingConnection::new(stream)).await
                });
            }
            Destination::Https(permit) => {
                drop(connections.spawn(service::serve_transport(context, stream, peer, permit)))
            }
            Destination::Http(permit, port) => {
                drop(connections.spawn(service::serve_plain(context, stream, port, permit)))
            }
        }
    }

    /// Serves a UDP flow: forwards the datagrams in `received`, and calls `send` with the responses.
    pub async fn serve_datagrams(self, received: mpsc::Receiver<Bytes>, send: &(dyn Fn(&[u8]) + Sync)) {
        if let Destination::Port(client) = &self.destination {
            proxy_datagrams(
                &self.context,
                client,
                self.client.server.into(),
                received,
                ReturnPath::Vpn(send),
            )
            .await;
        }
    }
}
