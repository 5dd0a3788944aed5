//! Limits the unsent bytes of a TCP connection in the kernel by its [`Pace`].

use std::{
    io,
    task::{Context, Poll, ready},
    time::Instant,
};

use socket2::SockRef;
use tokio::{io::Interest, net::TcpStream};

use super::Pace;

/// Most unsent bytes for a slow and for a fast receiver with [`QueueGoal::Memory`]. By default, they are megabytes, and the socket
/// of a slow reader would accept nothing for so long that it counted as stalled.
const UNSENT_MIN: usize = 16 << 10;
const UNSENT_MAX: usize = 256 << 10;
/// Between them, they are one of this many parts of [`Pace::recent`].
const UNSENT_PARTS: usize = 8;

/// Why a queue is short.
#[derive(Clone, Copy, Debug)]
pub(super) enum QueueGoal {
    /// A small flow must not wait behind large ones. The queue has about two portions.
    Delay,
    /// A slow receiver must not occupy much memory.
    Memory,
}

/// Writes to one socket.
#[derive(Debug)]
pub(super) struct ShortQueue {
    goal: QueueGoal,
    pace: Pace,
    /// The current `TCP_NOTSENT_LOWAT`.
    limit: usize,
}

impl ShortQueue {
    pub(super) fn new(goal: QueueGoal) -> Self {
        Self { goal, pace: Pace::new(Instant::now()), limit: 0 }
    }

    pub(super) fn poll_write(
        &mut self,
        socket: &TcpStream,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let now = Instant::now();
        let (limit, flags) = match self.goal {
            // Without `MSG_EOR`, the kernel appends up to 64 KiB to its last buffer before it looks at the limit.
            QueueGoal::Delay => (self.pace.portion(now) * 3 / 2, libc::MSG_EOR),
            QueueGoal::Memory => ((self.pace.recent(now) / UNSENT_PARTS).clamp(UNSENT_MIN, UNSENT_MAX), 0),
        };
        let limit = limit.next_power_of_two();
        if std::mem::replace(&mut self.limit, limit) != limit {
            // A failure only means more delay on a full line.
            let _ = SockRef::from(socket).set_tcp_notsent_lowat(limit as u32);
        }
        let send = || SockRef::from(socket).send_vectored_with_flags(pieces, flags | libc::MSG_NOSIGNAL);
        loop {
            ready!(socket.poll_write_ready(cx))?;
            match socket.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written.inspect(|bytes| self.pace.record(*bytes))),
            }
        }
    }
}
