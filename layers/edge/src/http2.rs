//! HTTP/2 to targets (RFC 9113). docs/development/decisions/0042-http-2-to-targets.md explains why this is not hyper's client.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, client};
use http::{Method, Request, Response, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::time::timeout;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::{
    dial::BoxedIo, early_response::ReadToEnd, pool::SendError, request_body::UpstreamBody,
    upstream_connection::UpstreamConnection,
};

/// Interval at which the target must acknowledge a SETTINGS frame. gRPC servers close a connection that sends pings this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After this number of intervals without the acknowledgement, the connection ends. On a slow one, it waits behind an upload.
const CHECKS_MISSED_MAX: u32 = 6;
/// How long requests wait for the limits of a new connection before they share it.
const SETTINGS_WAIT: Duration = Duration::from_secs(1);
/// Most requests on one connection, even if the target allows more. They share its window.
const STREAMS_MAX: usize = 100;
/// Most cancelled requests whose late frames are ignored instead of counted as errors.
const CANCELLED_MAX: usize = 1024;
/// Maximum size of a response's header section, in bytes.
const HEAD_MAX: u32 = 256 * 1024;
/// Flow control window of each stream, in bytes: enough for 100 Mbit/s over 80 ms.
const STREAM_WINDOW: u32 = 1 << 20;
/// The same for each connection. Data that stalled clients do not read counts here, and must leave enough for others.
const CONNECTION_WINDOW: u32 = 64 << 20;

/// A connection to a target. It ends after all its clones and requests.
#[derive(Clone)]
pub(crate) struct Connection(client::SendRequest<Bytes>);

impl Connection {
    /// Starts HTTP/2 with prior knowledge. If the target does not respond to that, the first request fails.
    pub(crate) async fn start(
        io: BoxedIo,
        upstream: Arc<UpstreamConnection>,
        tasks: &TaskTracker,
    ) -> Result<Self, h2::Error> {
        let (sender, mut connection) = client::Builder::new()
            .enable_push(false)
            .initial_max_send_streams(0)
            .max_concurrent_reset_streams(CANCELLED_MAX)
            .max_header_list_size(HEAD_MAX)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(ReadToEnd::new(io))
            .await?;
        let has_ended = poll_fn(|cx| match Pin::new(&mut connection).poll(cx) {
            Poll::Pending if connection.max_concurrent_send_streams() == 0 => Poll::Pending,
            polled => Poll::Ready(polled.is_ready()),
        });
        if timeout(SETTINGS_WAIT, has_ended).await != Ok(true) {
            tasks.spawn(async move {
                let _open = upstream;
                let mut missed = 0;
                while missed < CHECKS_MISSED_MAX && timeout(CHECK_INTERVAL, &mut connection).await.is_err() {
                    // This changes nothing, and fails while the previous settings are not acknowledged.
                    missed = connection.set_initial_window_size(STREAM_WINDOW).map_or(missed + 1, |()| 0);
                }
            });
        }
        Ok(Self(sender))
    }

    /// Returns whether it has ended, or the target has sent GOAWAY.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.0.clone().poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
    }

    /// Returns how many requests can be open without waiting for each other.
    pub(crate) fn streams_max(&self) -> usize {
        Some(self.0.current_max_send_streams())
            .filter(|limit| (1..STREAMS_MAX).contains(limit))
            .unwrap_or(STREAMS_MAX)
    }

    /// Sends a request, and waits for the beginning of its response.
    pub(crate) async fn send(
        &self,
        mut request: Request<()>,
        body: UpstreamBody,
    ) -> Result<Response<ResponseBody>, SendError> {
        let needs_length = matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH);
        if let Some(length) = body.size_hint().exact().filter(|length| needs_length || *length > 0) {
            request.headers_mut().entry(header::CONTENT_LENGTH).or_insert(length.into());
        }
        let sent = self.0.clone().send_request(request, body.is_end_stream());
        let (response, stream) = match sent {
            Ok(sent) => sent,
            Err(error) => return Err(send_error(&error, Some(body))),
        };
        let upload =
            (!body.is_end_stream()).then(|| AbortOnDropHandle::new(tokio::spawn(upload(body, stream))));
        let (mut head, stream) = response.await.map_err(|error| send_error(&error, None))?.into_parts();
        // The server sets the version that the client uses.
        head.version = http::Version::default();
        let length =
            head.headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let rest = if stream.is_end_stream() { Some(0) } else { length };
        Ok(Response::from_parts(head, ResponseBody { stream, rest, upload }))
    }
}

fn send_error(error: &h2::Error, unsent: Option<UpstreamBody>) -> SendError {
    let reason = format!("HTTP/2: {error}");
    match (error.is_remote(), error.is_reset(), error.reason()) {
        // Only the streams after the last one that GOAWAY names get it as their error (RFC 9113 §8.7).
        (true, false, Some(Reason::NO_ERROR)) | (true, true, Some(Reason::REFUSED_STREAM)) => {
            SendError::NotProcessed(reason)
        }
        (true, true, _) => SendError::Reset(reason),
        (false, true, Some(Reason::CANCEL)) => SendError::RequestBody,
        _ => SendError::Broken { reason, unsent },
    }
}

/// Sends the body of a request, until the target resets the stream. Resets it if the client fails.
async fn upload(mut body: UpstreamBody, mut stream: SendStream<Bytes>) -> Option<()> {
    while !body.is_end_stream() {
        let frame = tokio::select! {
            biased;
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return None,
            frame = body.frame() => frame,
        };
        let data = match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) if data.is_empty() => continue,
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(frame))) => return stream.send_trailers(frame.into_trailers().ok()?).ok(),
            Some(Err(_)) => {
                stream.send_reset(Reason::CANCEL);
                return None;
            }
            None => break,
        };
        // h2 buffers any amount, so each piece waits until the previous one is on its way.
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            poll_fn(|cx| stream.poll_capacity(cx)).await?.ok()?;
        }
        // Tomcat takes small frames that are not the last one for an attack.
        if body.is_end_stream() {
            return stream.send_data(data, true).ok();
        }
        stream.send_data(data, false).ok()?;
    }
    stream.send_data(Bytes::new(), true).ok()
}

/// The body of a response. Dropping it before its end cancels the request.
pub(crate) struct ResponseBody {
    stream: RecvStream,
    /// Number of bytes that are still missing.
    rest: Option<u64>,
    upload: Option<AbortOnDropHandle<Option<()>>>,
}

impl ResponseBody {
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let frame = match ready!(self.stream.poll_data(cx)) {
            Some(Ok(data)) => {
                // This fails only after the end of the stream.
                let _ = self.stream.flow_control().release_capacity(data.len());
                self.rest = self.rest.map(|rest| rest.saturating_sub(data.len() as u64));
                Ok(Some(Frame::data(data)))
            }
            Some(Err(error)) => Err(error),
            None => ready!(self.stream.poll_trailers(cx)).map(|trailers| trailers.map(Frame::trailers)),
        };
        Poll::Ready(frame.transpose())
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.rest.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for ResponseBody {
    /// An upload can last longer than its response.
    fn drop(&mut self) {
        if let Some(upload) = self.upload.take().filter(|_| self.is_end_stream()) {
            drop(upload.detach());
        }
    }
}
