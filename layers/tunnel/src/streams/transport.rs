//! Starts a transport in a WebSocket, and removes the layers that it does not need.
//!
//! If the handshake shows that the outer TLS reaches from the connector to the node, the frames travel directly in it. The WebSocket
//! and the inner TLS are only for proxies. No byte is lost at the change: each side sends nothing after its proofs until it has those of
//! the other side, and the node then waits for the greeting.

use std::net::Ipv4Addr;

use pangolin_core::model::record::TunnelKey;
use pangolin_http::{BufferedConnection, ChannelBinding};
use tokio_rustls::TlsStream;
use tokio_tungstenite::WebSocketStream;

use super::{
    StreamError,
    handshake::{self, Secured},
    websocket::WebSocketBytes,
};
use crate::key::SecretKey;

/// The WebSocket of a stream connection.
pub struct StreamSocket {
    /// The WebSocket, in which nothing was sent yet.
    pub socket: WebSocketStream<Box<dyn BufferedConnection>>,
    /// The binding of the TLS session around it.
    pub binding: Option<ChannelBinding>,
}

/// The inner or the outer TLS.
pub(crate) type TransportIo = Box<dyn BufferedConnection>;

/// An encrypted connection in which both sides have proved their keys.
pub(crate) struct Transport {
    pub(crate) io: TransportIo,
    /// Whether it has no inner TLS.
    pub(crate) is_direct: bool,
    /// Whether the connector can compress static text.
    pub(crate) has_compression: bool,
}

impl Transport {
    /// Starts it at the connector. `site` is its tunnel address.
    pub(crate) async fn connect(
        StreamSocket { socket, binding }: StreamSocket,
        own: &SecretKey,
        node: TunnelKey,
        site: Ipv4Addr,
    ) -> Result<Self, StreamError> {
        handshake::connect(WebSocketBytes::new(socket), binding, own, node, site).await.map(Self::new)
    }

    /// Starts it at the node. `site` is the tunnel address of the connector.
    pub(crate) async fn accept(
        StreamSocket { socket, binding }: StreamSocket,
        own: &SecretKey,
        connector: TunnelKey,
        site: Ipv4Addr,
    ) -> Result<Self, StreamError> {
        handshake::accept(WebSocketBytes::new(socket), binding, own, connector, site).await.map(Self::new)
    }

    fn new(secured: Secured<WebSocketBytes>) -> Self {
        let has_compression = secured.has_compression();
        let Secured { tls, is_direct } = secured;
        let io = match (tls, is_direct) {
            (TlsStream::Client(tls), true) => tls.into_inner().0.into_connection(),
            (TlsStream::Server(tls), true) => tls.into_inner().0.into_connection(),
            (tls, false) => Box::new(tls),
        };
        Self { io, is_direct, has_compression }
    }
}
