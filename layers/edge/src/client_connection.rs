//! A client connection that uses HTTP, whatever its transport and version. Its requests pass the [`stages`](crate::stages).

use std::{net::SocketAddr, sync::Arc};

use pangolin_core::ResourceId;
use rustls::pki_types::CertificateDer;

use crate::{
    access::device::ClientChain, admission::ClientPermit, connection::Activity, context::EdgeContext,
    headers::ClientFields, pool::Owner, traefik::Origin,
};

/// Most addresses in [`EdgeContext::recent_peers`]: more than a node has itself.
const RECENT_PEERS_MAX: usize = 16;

/// What all requests of a connection share.
pub(crate) struct ClientConnection {
    pub(crate) context: Arc<EdgeContext>,
    pub(crate) peer: SocketAddr,
    pub(crate) origin: Origin,
    /// Whether responses can announce HTTP/3.
    pub(crate) can_use_http3: bool,
    /// The VPN profile through whose tunnel it comes, and the only resource that it can use.
    pub(crate) profile: Option<(Arc<str>, ResourceId)>,
    /// The header fields that tell targets about the client.
    pub(crate) fields: ClientFields,
    /// Server name of the TLS handshake, or empty.
    pub(crate) name: Box<str>,
    /// Whether the handshake has asked for the certificate of a device.
    pub(crate) was_asked: bool,
    /// The certificates that the client has sent.
    pub(crate) chain: Option<Arc<ClientChain>>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) permit: Arc<ClientPermit>,
    pub(crate) owner: Arc<Owner>,
}

/// Where a connection comes from.
pub(crate) struct Accepted {
    pub(crate) peer: SocketAddr,
    /// The address that targets receive. For a VPN device, this is the one inside the tunnel, because it can forge `peer`.
    pub(crate) proven: SocketAddr,
    pub(crate) permit: ClientPermit,
    pub(crate) origin: Origin,
    /// Whether responses can announce HTTP/3.
    pub(crate) can_use_http3: bool,
    /// The VPN profile through whose tunnel it comes, and the only resource that it can use.
    pub(crate) profile: Option<(Arc<str>, ResourceId)>,
}

/// Result of the TLS handshake of a client.
#[derive(Clone, Copy)]
pub(crate) struct TlsSession<'a> {
    /// The server name, or empty.
    pub(crate) name: &'a str,
    /// Whether the edge has asked for the certificate of a device.
    pub(crate) was_asked: bool,
    pub(crate) chain: Option<&'a [CertificateDer<'static>]>,
}

impl ClientConnection {
    pub(crate) fn new(
        context: &Arc<EdgeContext>,
        Accepted { peer, proven, permit, origin, can_use_http3, profile }: Accepted,
        tls: TlsSession<'_>,
        activity: &Arc<Activity>,
    ) -> Self {
        if profile.is_none()
            && let Some(mut peers) = context.recent_peers.try_lock()
            && peers.len() < RECENT_PEERS_MAX
        {
            peers.insert(peer.ip().to_canonical());
        }
        Self {
            context: Arc::clone(context),
            peer,
            origin,
            can_use_http3,
            profile,
            fields: ClientFields::new(proven),
            name: tls.name.into(),
            was_asked: tls.was_asked,
            chain: tls.chain.and_then(ClientChain::read).map(Arc::new),
            activity: Arc::clone(activity),
            permit: Arc::new(permit),
            owner: Arc::default(),
        }
    }

    /// Returns whether it comes through the tunnel of a VPN profile.
    pub(crate) fn uses_vpn(&self) -> bool {
        self.profile.is_some()
    }
}
