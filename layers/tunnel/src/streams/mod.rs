//! TCP flows as streams in a few TLS connections, instead of packets in WireGuard (decision 0057).
//!
//! The connector opens each *transport* as a WebSocket to the edge of a node. `websocket` turns it into bytes, and `handshake`
//! starts TLS inside it, in which both sides prove their WireGuard keys. Without a proxy between them, `transport` then removes both
//! layers. `driver` exchanges the frames (`frame`) of all streams of a *stream connection*.
//! It shares a `table` of streams with their handles (`handle`). Each stream has its own
//! `window`, so a slow reader stops only its own sender, and `senders` lets small streams overtake large ones.
//! On a slow line, static text travels with `compression`.
//!
//! A connection outlives its transport. Each side keeps the bytes that the other one has not confirmed (`replay`). If a transport
//! breaks or stops responding, the connector opens another one, and both continue there (`resume`).
//!
//! Only the node opens streams, and its responses to probes say how many connections the site can have. WireGuard's probes still decide
//! whether a tunnel is alive, and WireGuard carries a flow if no connection is ready.

mod compression;
mod driver;
mod frame;
mod handle;
mod handshake;
mod queue;
mod replay;
mod resume;
mod senders;
mod table;
#[cfg(test)]
mod tests;
mod transport;
mod websocket;
mod window;

use std::{
    io,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use pangolin_host::stream::KernelStream;
use parking_lot::Mutex;
use tokio::time::Instant;

#[cfg(any(test, fuzzing))]
pub(crate) use self::driver::fuzz;
pub use self::{handle::FlowClass, transport::StreamSocket, websocket::websocket_limits};
pub(crate) use self::{
    handle::{Connection, LATE_AFTER, Load, Stream},
    resume::{ConnectionId, Greeting, drive, refuse},
    table::Role,
    transport::{Transport, TransportIo},
};
use crate::stream::prefer_bbr;

/// Number of stream connections of a tunnel with load. A lost packet delays only the streams of its own connection.
pub const CONNECTIONS: usize = 4;
/// The value of `clientType` with which a WebSocket for datagrams carries streams instead.
pub const CLIENT_TYPE: &str = "streams";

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
    /// The node no longer has the connection that was to be resumed.
    #[error("the node has ended the connection")]
    Forgotten,
    /// The node accepts no further connection.
    #[error("the node has reached its limit of stream connections")]
    TooMany,
    /// The tunnel was removed.
    #[error("the tunnel has ended")]
    TunnelEnded,
}

/// The traffic of all stream connections of a tunnel, and what they know about its line.
#[derive(Debug, Default)]
pub(crate) struct StreamCounters {
    received: AtomicU64,
    sent: AtomicU64,
    accepted: AtomicU64,
    working: AtomicUsize,
    /// The round trip of a slow line, in milliseconds.
    round_trip: AtomicU64,
    /// When the other side has last closed a transport in order.
    closed_at: Mutex<Option<Instant>>,
}

impl StreamCounters {
    /// Returns the round trip of the tunnel if its line is slow, otherwise zero.
    pub(crate) fn round_trip(&self) -> Duration {
        Duration::from_millis(self.round_trip.load(Relaxed))
    }

    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.round_trip.store(round_trip.as_millis().try_into().unwrap_or(u64::MAX), Relaxed);
    }

    /// Returns the bytes of all received frames.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Returns the bytes of all sent frames.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }

    /// Returns the number of connections whose transport responds.
    pub(crate) fn working(&self) -> usize {
        self.working.load(Relaxed)
    }

    /// Returns the number of streams that the connector has accepted, or that have not waited for this.
    pub(crate) fn accepted(&self) -> u64 {
        self.accepted.load(Relaxed)
    }
}

/// Sets the options of the socket of a stream connection. A failure costs only speed.
pub fn prepare_socket(stream: &mut KernelStream) {
    let _ = stream.socket().set_nodelay(true);
    prefer_bbr(stream.socket());
    stream.keep_queue_short();
}
