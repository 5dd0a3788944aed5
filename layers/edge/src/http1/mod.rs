//! HTTP/1.1 to targets (RFC 9112).
//!
//! The task of a request writes to the target and reads from it itself. Only an upload that has to wait gets another task.
//! docs/development/decisions/0036-http-1-to-targets.md explains why this is not hyper's client.

mod request;
mod response;
mod stream;

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Instant,
};

use bytes::{Bytes, BytesMut};
use http::{Method, Response};
use http_body::{Frame, SizeHint};
use pangolin_host::stream::{BufferBudget, Portion};
use tokio::task::JoinHandle;

#[cfg(any(test, fuzzing))]
pub(crate) use self::response::fuzz;
use self::response::{BodyDecoder, HeadDecoder};
pub(crate) use self::{response::InvalidResponse, stream::SharedStream};
use crate::{
    dial::BoxedIo, outgoing::RequestHead, ports::PrefixedStream, request_body::UpstreamBody,
    upstream_connection::UpstreamConnection,
};

/// Sizes of one read, in bytes. Between them, the size follows that of the previous read, and the speed of the visitor.
const READ_MIN: usize = 8 * 1024;
const READ_MAX: usize = 256 * 1024;
/// The buffer is replaced if it is more than this many times as large as the speed needs.
const SHRINK_FACTOR: usize = 2;

/// Why an exchange with a target has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    #[error("the target closed the connection")]
    Closed,
    #[error("the edge closed the connection because it was stalled")]
    Revoked,
    #[error("the client did not send the whole request")]
    RequestBody,
    #[error(transparent)]
    Invalid(#[from] InvalidResponse),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A connection to a target. Dropping it during a response closes it.
pub(crate) struct Connection {
    stream: Arc<SharedStream>,
    /// What was received but not decoded.
    input: BytesMut,
    read_size: usize,
    portion: Portion,
    /// The size of the allocation of `input`.
    capacity: usize,
    /// None while a request waits for its response.
    body: Option<BodyDecoder>,
    /// Whether another request can follow the current one.
    is_persistent: bool,
    /// Sends the rest of the request, and returns whether it has succeeded.
    upload: Option<JoinHandle<bool>>,
}

impl Connection {
    pub(crate) fn new(io: BoxedIo) -> Self {
        Self {
            stream: Arc::new(SharedStream::new(io)),
            input: BytesMut::new(),
            read_size: READ_MIN,
            portion: Portion::new(READ_MAX, BufferBudget::of_process(), Instant::now()),
            capacity: 0,
            body: Some(BodyDecoder::Length(0)),
            is_persistent: true,
            upload: None,
        }
    }

    pub(crate) fn stream(&self) -> &Arc<SharedStream> {
        &self.stream
    }

    /// Starts to send a request. The connection must be ready. It counts as open while `upstream` has references.
    pub(crate) fn begin(
        &mut self,
        head: &RequestHead<'_>,
        body: UpstreamBody,
        upstream: &Arc<UpstreamConnection>,
    ) {
        self.body = None;
        let mut upload = Box::pin(request::send(Arc::clone(&self.stream), head, body));
        match upload.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(is_sent) => self.is_persistent &= is_sent,
            Poll::Pending => {
                let upstream = Arc::clone(upstream);
                self.upload = Some(tokio::spawn(async move {
                    let _open = upstream;
                    upload.await
                }));
            }
        }
    }

    /// Waits for the beginning of the response. A target can send it before it has read the request, and close the connection.
    pub(crate) async fn response(&mut self, method: &Method) -> Result<Response<()>, ExchangeError> {
        let mut decoder = HeadDecoder::default();
        loop {
            if let Some(head) = decoder.decode(&mut self.input, method)? {
                self.is_persistent &= head.is_persistent;
                self.body = Some(head.body);
                return Ok(head.response);
            }
            if poll_fn(|cx| self.poll_read(cx)).await? == 0 {
                return Err(ExchangeError::Closed);
            }
        }
    }

    /// Returns the next frame of the response's body.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        while let Some(body) = self.body.as_mut().filter(|body| !body.is_complete()) {
            if let Some(frame) = body.decode(&mut self.input, &mut self.is_persistent)? {
                return Poll::Ready(Some(Ok(frame)));
            }
            if body.is_complete() {
                break;
            }
            if ready!(self.poll_read(cx))? == 0 {
                let Some(BodyDecoder::UntilClose) = self.body else {
                    return Poll::Ready(Some(Err(ExchangeError::Closed)));
                };
                self.body = Some(BodyDecoder::Length(0));
            }
        }
        Poll::Ready(None)
    }

    /// Returns whether the whole response was read.
    pub(crate) fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_some_and(BodyDecoder::is_complete)
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        match self.body {
            Some(BodyDecoder::Length(rest)) => SizeHint::with_exact(rest),
            _ => SizeHint::default(),
        }
    }

    fn poll_read(&mut self, cx: &Context<'_>) -> Poll<Result<usize, ExchangeError>> {
        let previous = self.read_size;
        if previous > READ_MIN {
            self.read_size = previous.min(self.portion.size(Instant::now()));
        }
        let is_large = self.read_size > READ_MIN && self.input.is_empty();
        let read = if is_large && let Some(chunk) = self.stream.take_chunk(self.read_size) {
            self.input = chunk;
            // The chunk can be a part of a larger allocation.
            self.capacity = READ_MAX;
            self.input.len()
        } else {
            self.prepare_input(previous);
            match ready!(self.stream.poll_read(cx, &mut self.input)) {
                // Many servers end TLS without `close_notify`. Lengths and chunks still show that a body is incomplete.
                Err(ExchangeError::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
                read => read?,
            }
        };
        self.portion.record(read);
        self.read_size = read.saturating_mul(4).clamp(READ_MIN, READ_MAX);
        Poll::Ready(Ok(read))
    }

    /// Makes room for a read. `previous` is the size that it would have for a fast visitor.
    fn prepare_input(&mut self, previous: usize) {
        // Reads would continue to fill the large buffer of a visitor who has become slow.
        if self.input.is_empty()
            && self.capacity > self.read_size * SHRINK_FACTOR
            && self.read_size < previous
        {
            self.input = BytesMut::new();
            self.capacity = 0;
        }
        // The same memory for each response is more likely to be in the processor's cache.
        let is_reclaimed = self.input.is_empty() && self.input.try_reclaim(self.read_size);
        if !is_reclaimed && self.input.capacity() - self.input.len() < READ_MIN / 2 {
            self.input.reserve(self.read_size);
            self.capacity = self.capacity.max(self.input.capacity());
        }
    }

    /// Ends an exchange, and returns whether the connection can have another one.
    pub(crate) fn finish(&mut self) -> bool {
        // Bytes after a response would become the response to the next visitor.
        self.is_persistent &= self.is_end_stream() && self.input.is_empty();
        self.read_size = READ_MIN;
        self.portion.release();
        if self.capacity > READ_MIN {
            self.input = BytesMut::new();
            self.capacity = 0;
        }
        self.is_persistent
    }

    /// Returns whether an idle connection is unusable: the target has closed it, or has sent something.
    pub(crate) fn is_closed(&self) -> bool {
        !self.is_persistent || !self.stream.is_silent()
    }

    /// Returns whether the previous request was sent, as far as it is known without waiting.
    pub(crate) fn is_ready(&self) -> bool {
        self.upload.is_none()
    }

    /// Waits until the previous request has ended, and returns whether another one can follow.
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if let Some(upload) = &mut self.upload {
            self.is_persistent &= ready!(Pin::new(upload).poll(cx)).unwrap_or(false);
            self.upload = None;
        }
        Poll::Ready(!self.is_closed())
    }

    /// Returns the stream after a response with status 101.
    pub(crate) async fn into_upgraded(mut self) -> Option<PrefixedStream<BoxedIo>> {
        if let Some(upload) = self.upload.take() {
            upload.await.ok()?;
        }
        let io = self.stream.close(ExchangeError::Closed)?;
        // A copy, so that the buffer is freed.
        Some(PrefixedStream::new(Bytes::copy_from_slice(&self.input), io))
    }
}

/// Returns the error that a visitor would get for a response that begins with these bytes, if its length is invalid.
pub(crate) fn length_error(start: &[u8]) -> Option<InvalidResponse> {
    let decoded = HeadDecoder::default().decode(&mut BytesMut::from(start), &Method::GET);
    decoded.err().filter(|error| *error == InvalidResponse::Length)
}

impl Drop for Connection {
    fn drop(&mut self) {
        // An upload can last longer than its response.
        if self.is_end_stream() {
            self.stream.set_complete();
        } else if let Some(upload) = &self.upload {
            upload.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    /// Returns a connection after a complete response, and the end of the target.
    async fn after_response(bytes: &[u8]) -> (Connection, DuplexStream) {
        let (near, mut far) = duplex(1024);
        let mut connection = Connection::new(Box::new(near));
        far.write_all(bytes).await.expect("written");
        connection.response(&Method::HEAD).await.expect("a response");
        (connection, far)
    }

    #[tokio::test]
    async fn bytes_after_a_response_never_reach_the_next_request() {
        let response = "HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n";
        assert!(!after_response(format!("{response}a").as_bytes()).await.0.finish());

        let (mut connection, mut far) = after_response(response.as_bytes()).await;
        assert!(connection.finish() && !connection.is_closed());
        far.write_all(b"a").await.expect("written");
        while tokio::task::coop::has_budget_remaining() {
            tokio::task::coop::consume_budget().await;
        }
        assert!(connection.is_closed());
    }
}
