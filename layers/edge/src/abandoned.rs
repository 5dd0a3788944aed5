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
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
    time::timeout,
};

use crate::{
    dial::BoxedIo, outgoing::OutgoingRequest, upstream::Protocol, upstream_connection::UpstreamConnection,
};
use pangolin_host::stream::ByteStream;

/// An outage that has already begun is detected within this time.
const DETECTION_TIME: Duration = Duration::from_secs(2);

/// A request without a response. Dropping it discards the bytes that have not reached the site.
pub(crate) struct Unanswered {
    upstream: Option<Arc<UpstreamConnection>>,
    /// Whether it is worth the other requests of an HTTP/2 connection.
    resets_shared: bool,
}

impl Unanswered {
    pub(crate) fn begin(
        upstream: &Arc<UpstreamConnection>,
        protocol: Protocol,
        request: &OutgoingRequest<'_>,
    ) -> Self {
        // Clients of gRPC cancel calls at each deadline, and their servers expect that.
        let resets_shared = protocol == Protocol::Http2 && !request.is_safe() && !request.grpc;
        Self { upstream: Some(Arc::clone(upstream)), resets_shared }
    }

    /// Ends the attempt. Call it while the connection is still open.
    pub(crate) fn end(mut self, has_response: bool) {
        if has_response {
            self.upstream = None;
        }
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        let Some(upstream) = self.upstream.take() else { return };
        upstream.reset();
        // In HTTP/2, the cancellation only follows the request. That is soon enough while the path works.
        if self.resets_shared
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                if timeout(DETECTION_TIME, upstream.lost.wait()).await.is_ok() {
                    upstream.shared_reset.request();
                }
            });
        }
    }
}

/// Asks the task of an HTTP/2 connection to reset it.
#[derive(Default)]
pub(crate) struct ResetRequest {
    is_requested: AtomicBool,
    task: AtomicWaker,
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
        this.open()?.poll_read(cx, buffer)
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
