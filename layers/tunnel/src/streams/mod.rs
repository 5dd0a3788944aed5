//! TCP flows as streams in a few TLS connections, instead of packets in WireGuard (decision 0057).
//!
//! The connector opens each *stream connection* as a WebSocket to the edge of a node. `websocket` turns it into bytes, and
//! `handshake` starts TLS inside it, in which both sides prove their WireGuard keys. Then `driver` exchanges the frames
//! (`frame`) of all streams. It shares a `table` of streams with their handles (`handle`), and each stream has its own
//! `window`, so a slow reader stops only its own sender.
//!
//! Only the node opens streams. WireGuard's probes still decide whether a tunnel is alive, and WireGuard carries a flow if no
//! connection is ready.

mod driver;
mod frame;
mod handle;
mod handshake;
mod queue;
mod table;
#[cfg(test)]
mod tests;
mod websocket;
mod window;

use std::{
    io,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use socket2::SockRef;
use tokio::net::TcpStream;

#[cfg(any(test, fuzzing))]
pub(crate) use self::driver::fuzz;
pub use self::websocket::websocket_limits;
pub(crate) use self::{
    driver::drive,
    handle::{Connection, LATE_AFTER, Stream},
    handshake::{accept, connect},
    table::Role,
    websocket::WebSocketBytes,
};
use crate::stream::prefer_bbr;

/// Number of stream connections of a tunnel. A lost packet delays only the streams of its own connection.
pub const CONNECTIONS: usize = 4;
/// The value of `clientType` with which a WebSocket for datagrams carries streams instead. Nodes before 0.6 refuse it.
pub const CLIENT_TYPE: &str = "streams";
/// The streams of a tunnel are reset when it has been dead for this time. If only UDP is blocked, they still work, and the connector
/// needs about ten seconds to detect that and to open a TLS link.
pub(crate) const DEAD_TUNNEL_GRACE: Duration = Duration::from_secs(15);
/// Most bytes that wait in the kernel. A small response can't overtake them.
const UNSENT_MAX: u32 = 128 << 10;

/// Why a stream connection has ended.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The WebSocket or the TLS in it has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// TLS could not be initialized.
    #[error("cannot start TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// The other side does not have the expected WireGuard key, or another program is between both.
    #[error("the other side has not proved its WireGuard key")]
    WrongKey,
    /// The other side has sent an invalid frame.
    #[error("the other side has violated the protocol: {0}")]
    Protocol(&'static str),
    /// The other side does not respond.
    #[error("the other side does not respond")]
    TimedOut,
    /// The other side has closed the connection.
    #[error("the other side has closed the connection")]
    Closed,
    /// The tunnel is dead, or was removed.
    #[error("the tunnel has ended")]
    TunnelEnded,
}

/// The traffic of all stream connections of a tunnel.
#[derive(Debug, Default)]
pub(crate) struct StreamCounters {
    received: AtomicU64,
    sent: AtomicU64,
    accepted: AtomicU64,
}

impl StreamCounters {
    /// Returns the bytes of all received frames.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Returns the bytes of all sent frames.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }

    /// Returns the number of streams that the connector has accepted.
    pub(crate) fn accepted(&self) -> u64 {
        self.accepted.load(Relaxed)
    }
}

/// Sets the options of the socket of a stream connection. A failure costs only speed.
pub fn prepare_socket(socket: &TcpStream) {
    let _ = socket.set_nodelay(true);
    let _ = SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_MAX);
    prefer_bbr(socket);
}
