//! The streams of a QUIC connection, as h3 uses them.
//!
//! Those of `h3-quinn` can't filter frames, don't report that a client has cancelled a response, and end a broken response as
//! if it were complete. So it only opens the edge's own streams.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use futures_util::{
    StreamExt as _,
    stream::{BoxStream, unfold},
};
use h3::{
    error::Code,
    quic::{self, ConnectionErrorIncoming, StreamErrorIncoming, StreamId, WriteBuf},
};
use parking_lot::Mutex;
use quinn::{ConnectionError, ReadError, VarInt};

use super::frames::FrameFilter;

// Error codes of RFC 9114 §8.1.
pub(super) const NO_ERROR: VarInt = VarInt::from_u32(0x100);
pub(super) const INTERNAL_ERROR: VarInt = VarInt::from_u32(0x102);
pub(super) const EXCESSIVE_LOAD: VarInt = VarInt::from_u32(0x107);
pub(super) const REQUEST_REJECTED: VarInt = VarInt::from_u32(0x10b);
const REQUEST_CANCELLED: VarInt = VarInt::from_u32(0x10c);
pub(super) const REQUEST_INCOMPLETE: VarInt = VarInt::from_u32(0x10d);
pub(super) const MESSAGE_ERROR: VarInt = VarInt::from_u32(0x10e);
pub(super) const VERSION_FALLBACK: VarInt = VarInt::from_u32(0x110);

/// Maximum number of bytes in one read. They are copied, because a single byte could keep a whole datagram in memory.
const READ_MAX: usize = 16 * 1024;
/// Maximum number of reads before other tasks can run. A client can send any number of frames that the filter removes.
const READS_PER_TURN: usize = 4;

type Accepted<T> = BoxStream<'static, Result<T, ConnectionError>>;

/// A connection that accepts and opens streams.
pub(super) struct Streams {
    /// The stream of the request that h3 has accepted last.
    pub(super) accepted: Option<ResponseStream>,
    quic: quinn::Connection,
    own: h3_quinn::Connection,
    requests: Accepted<(quinn::SendStream, quinn::RecvStream)>,
    unidirectional: Accepted<quinn::RecvStream>,
    /// Maximum number of bytes in the frames of one stream, except DATA.
    budget: u64,
}

impl Streams {
    pub(super) fn new(quic: &quinn::Connection, budget: u64) -> Self {
        Self {
            accepted: None,
            quic: quic.clone(),
            own: h3_quinn::Connection::new(quic.clone()),
            requests: unfold(quic.clone(), |quic| async { Some((quic.accept_bi().await, quic)) }).boxed(),
            unidirectional: unfold(quic.clone(), |quic| async { Some((quic.accept_uni().await, quic)) })
                .boxed(),
            budget,
        }
    }
}

fn poll_accepted<T>(
    streams: &mut Accepted<T>,
    cx: &mut Context<'_>,
) -> Poll<Result<T, ConnectionErrorIncoming>> {
    let next = ready!(streams.poll_next_unpin(cx)).unwrap_or(Err(ConnectionError::LocallyClosed));
    Poll::Ready(next.map_err(|error| ConnectionErrorIncoming::Undefined(Arc::new(error))))
}

fn stream_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> StreamErrorIncoming {
    StreamErrorIncoming::Unknown(error.into())
}

impl quic::Connection<Bytes> for Streams {
    type RecvStream = Reader;
    type OpenStreams = Self;

    fn poll_accept_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Reader, ConnectionErrorIncoming>> {
        let stream = ready!(poll_accepted(&mut self.unidirectional, cx))?;
        Poll::Ready(Reader::new(stream, FrameFilter::new(false, self.budget)))
    }

    fn poll_accept_bidi(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<BothHalves, ConnectionErrorIncoming>> {
        let (send, receive) = ready!(poll_accepted(&mut self.requests, cx))?;
        let reader = Reader::new(receive, FrameFilter::new(true, self.budget))?;
        let stream = Arc::new(Mutex::new(send));
        self.accepted = Some(ResponseStream { stream: Arc::clone(&stream), is_finished: false });
        Poll::Ready(Ok(BothHalves(Writer { id: reader.id, stream, writing: None }, reader)))
    }

    fn opener(&self) -> Self {
        Self::new(&self.quic, self.budget)
    }
}

impl quic::OpenStreams<Bytes> for Streams {
    type BidiStream = BothHalves;
    type SendStream = h3_quinn::SendStream<Bytes>;

    fn poll_open_bidi(&mut self, _: &mut Context<'_>) -> Poll<Result<BothHalves, StreamErrorIncoming>> {
        Poll::Ready(Err(stream_error("only clients open bidirectional streams")))
    }

    fn poll_open_send(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::SendStream, StreamErrorIncoming>> {
        quic::OpenStreams::<Bytes>::poll_open_send(&mut self.own, cx)
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        quic::OpenStreams::<Bytes>::close(&mut self.own, code, reason);
    }
}

/// Ends the stream of a response. Unless it was finished, dropping this resets the stream.
pub(super) struct ResponseStream {
    stream: Arc<Mutex<quinn::SendStream>>,
    is_finished: bool,
}

impl ResponseStream {
    /// Marks the response as complete.
    pub(super) fn finish(&mut self) {
        self.is_finished = self.stream.lock().finish().is_ok();
    }

    pub(super) fn reset(self, code: VarInt) {
        let _ = self.stream.lock().reset(code);
    }

    /// Waits until the client has cancelled the response or received all of it, or until the connection ends.
    pub(super) async fn ended(&self) {
        let stopped = self.stream.lock().stopped();
        if stopped.await.is_ok_and(|code| code.is_some()) {
            let _ = self.stream.lock().reset(REQUEST_CANCELLED);
        }
    }
}

impl Drop for ResponseStream {
    fn drop(&mut self) {
        if !self.is_finished {
            // This has no effect after another reset.
            let _ = self.stream.lock().reset(INTERNAL_ERROR);
        }
    }
}

/// The half of a request stream that sends.
pub(super) struct Writer {
    id: StreamId,
    stream: Arc<Mutex<quinn::SendStream>>,
    writing: Option<WriteBuf<Bytes>>,
}

impl quic::SendStream<Bytes> for Writer {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        while let Some(data) = self.writing.as_mut().filter(|data| data.has_remaining()) {
            let written = ready!(Pin::new(&mut *self.stream.lock()).poll_write(cx, data.chunk()));
            data.advance(written.map_err(stream_error)?);
        }
        self.writing = None;
        Poll::Ready(Ok(()))
    }

    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, data: T) -> Result<(), StreamErrorIncoming> {
        match self.writing.replace(data.into()) {
            Some(_) => Err(stream_error("the previous frame is incomplete")),
            None => Ok(()),
        }
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        Poll::Ready(self.stream.lock().finish().map_err(stream_error))
    }

    fn reset(&mut self, code: u64) {
        let _ = self.stream.lock().reset(VarInt::from_u64(code).unwrap_or(INTERNAL_ERROR));
    }

    fn send_id(&self) -> StreamId {
        self.id
    }
}

/// A stream that the client sends.
pub(super) struct Reader {
    id: StreamId,
    stream: quinn::RecvStream,
    filter: FrameFilter,
    /// Bytes that the filter has not read yet.
    input: Bytes,
}

impl Reader {
    fn new(stream: quinn::RecvStream, filter: FrameFilter) -> Result<Self, ConnectionErrorIncoming> {
        let id = StreamId::try_from(u64::from(stream.id()));
        let id = id.map_err(|error| ConnectionErrorIncoming::InternalError(error.to_string()))?;
        Ok(Self { id, stream, filter, input: Bytes::new() })
    }
}

impl quic::RecvStream for Reader {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamErrorIncoming>> {
        for _ in 0..READS_PER_TURN {
            if let Some(piece) = self.filter.next_piece(&mut self.input).map_err(stream_error)? {
                return Poll::Ready(Ok(Some(piece)));
            }
            let mut buffer = [0; READ_MAX];
            let length = ready!(self.stream.poll_read(cx, &mut buffer)).map_err(|error| match error {
                ReadError::Reset(code) => StreamErrorIncoming::StreamTerminated { error_code: code.into() },
                error => stream_error(error),
            })?;
            if length == 0 {
                self.filter.end().map_err(stream_error)?;
                return Poll::Ready(Ok(None));
            }
            self.input = Bytes::copy_from_slice(&buffer[..length]);
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn stop_sending(&mut self, code: u64) {
        let _ = self.stream.stop(VarInt::from_u64(code).unwrap_or(INTERNAL_ERROR));
    }

    fn recv_id(&self) -> StreamId {
        self.id
    }
}

impl Drop for Reader {
    /// With this code, clients stop an upload and still read the response (RFC 9114 §4.1).
    fn drop(&mut self) {
        let _ = self.stream.stop(NO_ERROR);
    }
}

/// A request stream.
pub(super) struct BothHalves(Writer, Reader);

impl quic::BidiStream<Bytes> for BothHalves {
    type SendStream = Writer;
    type RecvStream = Reader;

    fn split(self) -> (Writer, Reader) {
        (self.0, self.1)
    }
}

impl quic::SendStream<Bytes> for BothHalves {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        self.0.poll_ready(cx)
    }

    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, data: T) -> Result<(), StreamErrorIncoming> {
        self.0.send_data(data)
    }

    fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        self.0.poll_finish(cx)
    }

    fn reset(&mut self, code: u64) {
        self.0.reset(code);
    }

    fn send_id(&self) -> StreamId {
        self.0.id
    }
}

impl quic::RecvStream for BothHalves {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamErrorIncoming>> {
        self.1.poll_data(cx)
    }

    fn stop_sending(&mut self, code: u64) {
        self.1.stop_sending(code);
    }

    fn recv_id(&self) -> StreamId {
        self.1.id
    }
}
