//! Starts a transport in a WebSocket, and removes the layers that it does not need.
//!
//! If the handshake shows that the outer TLS reaches from the connector to the node, the frames travel directly in it. The WebSocket
//! and the inner TLS are only for proxies. No byte is lost at the change: each side sends nothing after its proofs until it has those of
//! the other side, and the node then waits for the greeting.

use std::net::Ipv4Addr;

use pangolin_core::model::record::TunnelKey;
use pangolin_http::{BoxConnection, ChannelBinding};
use tokio::io::{AsyncBufRead, AsyncWrite, BufReader};
use tokio_rustls::TlsStream;
use tokio_tungstenite::WebSocketStream;

use super::{
    StreamError,
    handshake::{self, Secured},
    websocket::WebSocketBytes,
};
use crate::key::SecretKey;

/// Most bytes of one read: one TLS record.
const READ_MAX: usize = 16 << 10;

/// The WebSocket of a stream connection.
pub struct StreamSocket {
    /// The WebSocket, in which nothing was sent yet.
    pub socket: WebSocketStream<BoxConnection>,
    /// The binding of the TLS session around it.
    pub binding: Option<ChannelBinding>,
}

/// The inner or the outer TLS.
pub(crate) trait TransportIo: AsyncBufRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncBufRead + AsyncWrite + Send + Unpin> TransportIo for T {}

/// An encrypted connection in which both sides have proved their keys.
pub(crate) struct Transport {
    pub(crate) io: Box<dyn TransportIo>,
    /// Whether it has no inner TLS.
    pub(crate) is_direct: bool,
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

    fn new(Secured { tls, is_direct }: Secured<WebSocketBytes>) -> Self {
        let io: Box<dyn TransportIo> = match (tls, is_direct) {
            (TlsStream::Client(tls), true) => without_inner_layers(tls.into_inner().0),
            (TlsStream::Server(tls), true) => without_inner_layers(tls.into_inner().0),
            (tls, false) => Box::new(tls),
        };
        Self { io, is_direct }
    }
}

fn without_inner_layers(bytes: WebSocketBytes) -> Box<dyn TransportIo> {
    Box::new(BufReader::with_capacity(READ_MAX, bytes.into_connection()))
}
