//! Discards the requests that the edge gives up, so that none is executed after a later write of its visitor.
//!
//! A request is given up if its visitor leaves, its access is withdrawn, or it gets no response. During an outage, it then still waits
//! somewhere, and an orderly close would deliver it afterwards. So the edge resets its connection, and each part of the path discards
//! what it has: the kernel, a relaying node, and the connector (docs/development/decisions/0069-late-writes.md).

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use pangolin_host::stream::ByteStream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
    time::{sleep, timeout},
};

use crate::{
    access::open::OpenRequest, dial::BoxedIo, outgoing::OutgoingRequest, upstream::Protocol,
    upstream_connection::UpstreamConnection,
};

/// How long a write whose visitor has left can still be delivered on a working path. A client can send and close at once.
const DELIVERY_TIME: Duration = Duration::from_millis(250);
/// Bytes that arrive this long after a request was given up show that its path has still worked.
const IN_TRANSIT_MAX: Duration = Duration::from_secs(2);

/// A request without a response. Dropping it discards the bytes that have not reached the site.
pub(crate) struct Unanswered<'a> {
    upstream: Option<Arc<UpstreamConnection>>,
    open: &'a OpenRequest,
    protocol: Protocol,
    is_write: bool,
}

impl<'a> Unanswered<'a> {
    pub(crate) fn begin(
        upstream: &Arc<UpstreamConnection>,
        protocol: Protocol,
        request: &OutgoingRequest<'_>,
        open: &'a OpenRequest,
    ) -> Self {
        // Clients of gRPC cancel calls at each deadline, and their servers expect that.
        let is_write = !request.is_safe() && !request.grpc;
        Self { upstream: Some(Arc::clone(upstream)), open, protocol, is_write }
    }

    /// Ends the attempt. Call it while the connection is still open.
    pub(crate) fn end(mut self, has_arrived: bool) {
        if has_arrived {
            self.upstream = None;
        }
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let Some(upstream) = self.upstream.take() else { return };
        let io = upstream.revoke().map(ResetOnDrop);
        let Ok(runtime) = Handle::try_current() else { return };
        if !self.is_write {
            return;
        }
        if self.protocol == Protocol::Http2 {
            runtime.spawn(reset_at_outage(upstream));
        } else if !upstream.lost.is_set() && !self.open.is_withdrawn() {
            runtime.spawn(async move {
                let _ = timeout(DELIVERY_TIME, upstream.lost.wait()).await;
                drop(io);
            });
        }
    }
}

struct ResetOnDrop(BoxedIo);

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        self.0.reset();
    }
}

/// Resets an HTTP/2 connection if its path is lost before a cancellation has arrived. That only follows its request, which is soon
/// enough while the path works.
async fn reset_at_outage(upstream: Arc<UpstreamConnection>) {
    let reset = &upstream.shared_reset;
    let works = async {
        sleep(IN_TRANSIT_MAX).await;
        // The connection asks the target for a response at an interval, and ends without one.
        let reads = reset.reads.load(Relaxed);
        while reset.reads.load(Relaxed) == reads && !reset.is_requested.load(SeqCst) {
            sleep(IN_TRANSIT_MAX).await;
        }
    };
    tokio::select! {
        () = upstream.lost.wait() => reset.request(),
        () = works => {}
    }
}

/// Asks the task of an HTTP/2 connection to reset it.
#[derive(Default)]
pub(crate) struct ResetRequest {
    /// Also set when the connection has ended.
    is_requested: AtomicBool,
    task: AtomicWaker,
    /// The number of reads that have returned.
    reads: AtomicU64,
}

impl ResetRequest {
    fn request(&self) {
        self.is_requested.store(true, SeqCst);
        self.task.wake();
    }
}

/// The stream of an HTTP/2 connection, which follows its [`ResetRequest`].
pub(crate) struct ResettableStream {
    io: BoxedIo,
    upstream: Arc<UpstreamConnection>,
}

impl ResettableStream {
    pub(crate) fn new(io: BoxedIo, upstream: Arc<UpstreamConnection>) -> Self {
        io.reset_at_crash();
        Self { io, upstream }
    }

    fn open(&mut self) -> io::Result<Pin<&mut BoxedIo>> {
        if self.upstream.shared_reset.is_requested.load(SeqCst) {
            self.io.reset();
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "a write was given up during an outage",
            ));
        }
        Ok(Pin::new(&mut self.io))
    }
}

impl Drop for ResettableStream {
    /// The requests of a connection that has timed out have already failed.
    fn drop(&mut self) {
        self.upstream.shared_reset.request();
        if self.upstream.lost.is_set() {
            self.io.reset();
        }
    }
}

impl ByteStream for ResettableStream {
    fn reset(&self) {
        self.io.reset();
    }

    fn reset_at_crash(&self) {
        self.io.reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        self.io.undelivered()
    }
}

impl AsyncRead for ResettableStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.upstream.shared_reset.task.register(cx.waker());
        let read = ready!(this.open()?.poll_read(cx, buffer));
        this.upstream.shared_reset.reads.fetch_add(1, Relaxed);
        Poll::Ready(read)
    }
}

impl AsyncWrite for ResettableStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().open()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().open()?.poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().open()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().open()?.poll_shutdown(cx)
    }
}
