//! A stream to a target that one task reads, another one writes, and anyone can close.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use bytes::{Buf, BytesMut};
use futures_util::{FutureExt as _, task::AtomicWaker};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead as _, AsyncWrite as _, ReadBuf},
    task::coop::unconstrained,
};
use tokio_util::io::{poll_read_buf, poll_write_buf};

use super::ExchangeError;
use crate::dial::BoxedIo;

pub(crate) struct SharedStream {
    /// After it was closed: the reason, until the reader has got it.
    io: Mutex<Result<BoxedIo, ExchangeError>>,
    tasks: Arc<Tasks>,
    /// Wakes both tasks, because some streams keep only one waker for both directions.
    waker: Waker,
    is_complete: AtomicBool,
}

#[derive(Default)]
struct Tasks {
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl Wake for Tasks {
    fn wake(self: Arc<Self>) {
        self.reader.wake();
        self.writer.wake();
    }
}

impl SharedStream {
    pub(super) fn new(io: BoxedIo) -> Self {
        let tasks = Arc::<Tasks>::default();
        Self {
            io: Mutex::new(Ok(io)),
            waker: Arc::clone(&tasks).into(),
            tasks,
            is_complete: AtomicBool::new(false),
        }
    }

    /// Closes the stream, unless the caller keeps the result. The reader gets `reason`.
    pub(crate) fn close(&self, reason: ExchangeError) -> Option<BoxedIo> {
        let io = std::mem::replace(&mut *self.io.lock(), Err(reason));
        self.waker.wake_by_ref();
        io.ok()
    }

    /// Makes the stream end gracefully when it is dropped.
    pub(super) fn set_complete(&self) {
        self.is_complete.store(true, Relaxed);
    }

    /// Returns whether the other end has stopped acknowledging bytes.
    pub(crate) fn has_timed_out(&self) -> bool {
        let io = self.io.lock();
        io.as_ref()
            .is_ok_and(|io| io.undelivered().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut))
    }

    /// Returns whether the stream is open and has nothing to read.
    pub(crate) fn is_silent(&self) -> bool {
        let read = poll_fn(|_| self.poll_open(|io, cx| io.poll_read(cx, &mut ReadBuf::new(&mut [0]))));
        // Tokio would otherwise hide the data from a task that has been busy for long.
        unconstrained(read).now_or_never().is_none()
    }

    pub(super) fn poll_read(
        &self,
        cx: &Context<'_>,
        input: &mut BytesMut,
    ) -> Poll<Result<usize, ExchangeError>> {
        self.tasks.reader.register(cx.waker());
        match &mut *self.io.lock() {
            Ok(io) => {
                poll_read_buf(Pin::new(io), &mut Context::from_waker(&self.waker), input).map_err(Into::into)
            }
            Err(reason) => Poll::Ready(Err(std::mem::replace(reason, ExchangeError::Closed))),
        }
    }

    /// See [`pangolin_host::stream::ByteStream::take_chunk`].
    pub(super) fn take_chunk(&self, limit: usize) -> Option<BytesMut> {
        self.io.lock().as_mut().ok()?.take_chunk(limit)
    }

    /// Writes and flushes all bytes.
    pub(super) fn poll_send(&self, cx: &Context<'_>, bytes: &mut impl Buf) -> Poll<io::Result<()>> {
        let mut send = || {
            self.poll_open(|mut io, cx| {
                while bytes.has_remaining() {
                    if std::task::ready!(poll_write_buf(io.as_mut(), cx, bytes))? == 0 {
                        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                    }
                }
                io.poll_flush(cx)
            })
        };
        // Most writes need no waker.
        if let Poll::Ready(sent) = send() {
            return Poll::Ready(sent);
        }
        self.tasks.writer.register(cx.waker());
        send()
    }

    fn poll_open<T>(
        &self,
        poll: impl FnOnce(Pin<&mut BoxedIo>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match &mut *self.io.lock() {
            Ok(io) => poll(Pin::new(io), &mut Context::from_waker(&self.waker)),
            Err(_) => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl Drop for SharedStream {
    /// Tells the target that nothing follows, if that is possible without waiting. TLS servers log its absence as an error.
    fn drop(&mut self) {
        if *self.is_complete.get_mut() {
            let _ = self.poll_open(|io, cx| io.poll_shutdown(cx));
        }
    }
}
