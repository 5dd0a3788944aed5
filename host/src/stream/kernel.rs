//! A TCP connection of the kernel.

use std::{
    io,
    os::fd::AsRawFd as _,
    pin::Pin,
    sync::atomic::{AtomicBool, AtomicI32, Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use super::{
    ByteStream,
    short_queue::{QueueGoal, ShortQueue},
};

/// Number of probes of a closed window that can be lost in a row. The kernel sends one every two minutes at least.
const LOST_PROBES_MAX: u8 = 2;

/// The state `TCP_CLOSE` in `tcp_info`.
const CLOSED: u8 = 7;

/// A TCP connection of the kernel that remembers its error.
///
/// The kernel reports a reset only to the first call. If that is a write, a later read would return an orderly end.
#[derive(Debug)]
pub struct KernelStream {
    socket: TcpStream,
    /// The number of the first error, or 0.
    error: AtomicI32,
    /// Whether closing the socket resets it only because its direction has not ended yet.
    resets_at_crash: AtomicBool,
    response_timeout: Option<Duration>,
    short_queue: Option<Box<ShortQueue>>,
}

impl KernelStream {
    /// Wraps a connected socket.
    #[must_use]
    pub fn new(socket: TcpStream) -> Self {
        Self {
            socket,
            error: AtomicI32::new(0),
            resets_at_crash: AtomicBool::new(false),
            response_timeout: None,
            short_queue: None,
        }
    }

    /// Lets [`ByteStream::undelivered`] fail if the peer has not responded for this time. `TCP_USER_TIMEOUT` can't be used for
    /// this, because it also ends a connection whose peer responds, but does not read.
    #[must_use]
    pub fn with_response_timeout(self, timeout: Duration) -> Self {
        Self { response_timeout: Some(timeout), ..self }
    }

    /// Lets only a few milliseconds of data wait in the kernel. This is for a connection that carries many flows, so that a
    /// small one does not wait behind large ones.
    pub fn keep_queue_short(&mut self) {
        self.short_queue = Some(Box::new(ShortQueue::new(QueueGoal::Delay)));
    }

    /// Lets few bytes wait in the kernel while the receiver is slow.
    #[must_use]
    pub fn with_paced_queue(self) -> Self {
        Self { short_queue: Some(Box::new(ShortQueue::new(QueueGoal::Memory))), ..self }
    }

    /// Returns the socket, for its addresses and options.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Returns whether the kernel repeats segments, and has received no acknowledgement for this time.
    #[must_use]
    pub fn is_unresponsive(&self, timeout: Duration) -> bool {
        tcp_info(&self.socket).is_ok_and(|info| {
            let repeats_data =
                info.tcpi_retransmits > 0 && info.tcpi_last_data_sent < info.tcpi_last_ack_recv;
            (repeats_data || info.tcpi_probes > LOST_PROBES_MAX)
                && Duration::from_millis(info.tcpi_last_ack_recv.into()) >= timeout
        })
    }

    fn remember<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if let Some(number) = result.as_ref().err().and_then(io::Error::raw_os_error) {
            // Later errors are only consequences.
            let _ = self.error.compare_exchange(0, number, Relaxed, Relaxed);
        }
        result
    }

    fn check_error(&self) -> io::Result<()> {
        match self.error.load(Relaxed) {
            0 => Ok(()),
            number => Err(io::Error::from_raw_os_error(number)),
        }
    }
}

impl ByteStream for KernelStream {
    fn reset(&self) {
        // This fails only for a socket that is not open.
        let _ = self.socket.set_zero_linger();
        self.resets_at_crash.store(false, Relaxed);
    }

    fn reset_at_crash(&self) {
        if !self.resets_at_crash.swap(true, Relaxed) {
            let _ = self.socket.set_zero_linger();
        }
    }

    fn undelivered(&self) -> io::Result<usize> {
        self.check_error()?;
        // An open connection has only soft errors, such as an unreachable host, from which it can recover (RFC 9293 §3.9.2.2).
        if tcp_info(&self.socket)?.tcpi_state == CLOSED {
            self.remember(self.socket.take_error()?.map_or(Ok(()), Err))?;
        }
        let bytes = unacknowledged(&self.socket)?;
        if bytes > 0 && self.response_timeout.is_some_and(|timeout| self.is_unresponsive(timeout)) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(bytes)
    }
}

impl AsyncRead for KernelStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let room = buffer.remaining();
        let read = ready!(Pin::new(&mut this.socket).poll_read(cx, buffer));
        this.remember(read)?;
        let is_end = room > 0 && buffer.remaining() == room;
        Poll::Ready(match this.check_error() {
            // Linux reports `EPIPE` for a reset that has followed the end of the stream.
            Err(error) if is_end && error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => Ok(()),
        })
    }
}

impl AsyncWrite for KernelStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.short_queue.is_some() {
            return self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)]);
        }
        let this = self.get_mut();
        let written = ready!(Pin::new(&mut this.socket).poll_write(cx, bytes));
        Poll::Ready(this.remember(written))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(match &mut this.short_queue {
            Some(queue) => queue.poll_write(&this.socket, cx, pieces),
            None => Pin::new(&mut this.socket).poll_write_vectored(cx, pieces),
        });
        Poll::Ready(this.remember(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(Pin::new(&mut this.socket).poll_shutdown(cx))?;
        if this.resets_at_crash.swap(false, Relaxed) {
            socket2::SockRef::from(&this.socket).set_linger(None)?;
        }
        Poll::Ready(Ok(()))
    }
}

/// Returns the number of bytes in the send queue (`SIOCOUTQ`, tcp(7)).
#[expect(unsafe_code, reason = "the used crates have no safe interface for this request")]
fn unacknowledged(socket: &TcpStream) -> io::Result<usize> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and the request writes one integer.
    if unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) } < 0 {
        return Err(io::Error::last_os_error());
    }
    usize::try_from(bytes).map_err(io::Error::other)
}

#[expect(unsafe_code, reason = "the used crates have no safe interface for this option")]
fn tcp_info(socket: &TcpStream) -> io::Result<libc::tcp_info> {
    // SAFETY: the structure contains only numbers, which can be zero.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(info) }
}
