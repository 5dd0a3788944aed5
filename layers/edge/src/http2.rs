//! HTTP/2 to targets (RFC 9113). docs/development/decisions/0042-http-2-to-targets.md explains why this is not hyper's client.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use bytes::Bytes;
use h2::{Reason, SendStream, client};
use http::{Method, Request, Response, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use pangolin_host::stream::BufferBudget;
use tokio::time::timeout;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::{
    backlog::Backlog,
    dial::BoxedIo,
    early_response::ReadToEnd,
    http2_input::{Gate, Inbox, Input, UNLIMITED},
    http2_window::{ResponseWindow, StreamWindow, WINDOW_MAX},
    pool::SendError,
    request_body::UpstreamBody,
    upstream_connection::UpstreamConnection,
};

/// Interval at which the target must acknowledge a SETTINGS frame. gRPC servers close a connection that sends pings this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After this number of intervals without the acknowledgement, the connection ends. On a slow one, it waits behind an upload.
const CHECKS_MISSED_MAX: u32 = 6;
/// How long requests wait for the limits of a new connection before they share it.
const SETTINGS_WAIT: Duration = Duration::from_secs(1);
/// Most requests on one connection, even if the target allows more.
const STREAMS_MAX: usize = 100;
/// Most cancelled requests whose late frames are ignored. Later ones only get another reset.
const CANCELLED_MAX: usize = 1024;
/// Maximum size of a response's header section, in bytes.
const HEAD_MAX: u32 = 256 * 1024;
/// Flow control window of the connection, in bytes. Only the windows of the streams limit the target, so that paused visitors can't
/// stop the others.
const CONNECTION_WINDOW: u32 = (2 * STREAMS_MAX * WINDOW_MAX) as u32;
/// After this number of cancelled requests, a connection gets no new ones. Many servers take some hundreds for an attack, and end
/// the connection with the requests of all visitors.
const RETIRE_AFTER_CANCELLED: usize = 100;

/// A connection to a target. It ends after all its clones and requests.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: client::SendRequest<Bytes>,
    input: Arc<Input>,
    window: Arc<ResponseWindow>,
    cancelled: Arc<AtomicUsize>,
}

/// Exchanges the frames of a connection.
struct Driver {
    connection: client::Connection<Gate<ReadToEnd<BoxedIo>>, Bytes>,
    input: Arc<Input>,
    window: Arc<ResponseWindow>,
    /// The window of each stream in the last SETTINGS frame.
    announced: u32,
}

impl Driver {
    /// Is ready when the connection has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if Pin::new(&mut self.connection).poll(cx).is_ready() {
                return Poll::Ready(());
            }
            self.input.end_turn();
            if self.window.size() == self.announced || !self.send_settings() {
                return Poll::Pending;
            }
        }
    }

    /// Announces the window. Returns false while the previous settings are not acknowledged.
    fn send_settings(&mut self) -> bool {
        let size = self.window.size();
        let is_sent = self.connection.set_initial_window_size(size).is_ok();
        if is_sent {
            self.announced = size;
        }
        is_sent
    }

    /// Runs until the connection ends, or the target stops responding.
    async fn run(mut self) {
        let mut missed = 0;
        while missed < CHECKS_MISSED_MAX
            && timeout(CHECK_INTERVAL, poll_fn(|cx| self.poll(cx))).await.is_err()
        {
            missed = if self.send_settings() { 0 } else { missed + 1 };
        }
    }
}

impl Connection {
    /// Starts HTTP/2 with prior knowledge. If the target does not respond to that, the first request fails.
    pub(crate) async fn start(
        io: BoxedIo,
        upstream: Arc<UpstreamConnection>,
        tasks: &TaskTracker,
    ) -> Result<Self, h2::Error> {
        let input = Arc::<Input>::default();
        let window = ResponseWindow::new(BufferBudget::of_process());
        let announced = window.size();
        let (sender, connection) = client::Builder::new()
            .enable_push(false)
            .initial_max_send_streams(0)
            .max_concurrent_reset_streams(CANCELLED_MAX)
            .max_local_error_reset_streams(None)
            .data_frame_budget(UNLIMITED)
            .max_header_list_size(HEAD_MAX)
            .initial_window_size(announced)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(Gate::of_target(ReadToEnd::new(io), &input))
            .await?;
        let mut driver =
            Driver { connection, input: Arc::clone(&input), window: Arc::clone(&window), announced };
        let has_ended = poll_fn(|cx| match driver.poll(cx) {
            Poll::Pending if driver.connection.max_concurrent_send_streams() == 0 => Poll::Pending,
            polled => Poll::Ready(polled.is_ready()),
        });
        if timeout(SETTINGS_WAIT, has_ended).await != Ok(true) {
            tasks.spawn(async move {
                let _open = upstream;
                driver.run().await;
            });
        }
        Ok(Self { sender, input, window, cancelled: Arc::default() })
    }

    /// Returns whether it accepts no more requests: it has ended, the target has sent GOAWAY, or too many were cancelled.
    pub(crate) fn is_closed(&self) -> bool {
        let polled = self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(polled, Poll::Ready(Err(_))) || self.cancelled.load(Relaxed) >= RETIRE_AFTER_CANCELLED
    }

    /// Returns whether the target has sent settings that allow requests. Before that, the site might still be connecting to it.
    pub(crate) fn has_settings(&self) -> bool {
        self.sender.current_max_send_streams() > 0
    }

    /// Returns how many requests can be open without waiting for each other, or exceeding the budget of their windows.
    pub(crate) fn streams_max(&self) -> usize {
        let of_target = Some(self.sender.current_max_send_streams()).filter(|limit| *limit > 0);
        of_target.unwrap_or(STREAMS_MAX).min(STREAMS_MAX).min(self.window.streams_max().max(1))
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
        let sent = self.sender.clone().send_request(request, body.is_end_stream());
        let (response, stream) = match sent {
            Ok(sent) => sent,
            Err(error) => return Err(send_error(&error, Some(body))),
        };
        let upload = begin_upload(body, stream);
        let window = self.window.open();
        let mut cancellation = Cancellation(Some(Arc::clone(&self.cancelled)));
        let (mut head, stream) = match response.await {
            Ok(response) => response.into_parts(),
            Err(error) => {
                cancellation.note_error(&error);
                return Err(send_error(&error, None));
            }
        };
        // The server sets the version that the client uses.
        head.version = http::Version::default();
        let length =
            head.headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let rest = if stream.is_end_stream() { Some(0) } else { length };
        let inbox = Inbox::new(stream, &self.input);
        Ok(Response::from_parts(head, ResponseBody { inbox, window, cancellation, rest, upload }))
    }
}

/// Counts a request as cancelled when it is dropped, unless the target has ended it.
struct Cancellation(Option<Arc<AtomicUsize>>);

impl Cancellation {
    fn note_end(&mut self) {
        self.0 = None;
    }

    fn note_error(&mut self, error: &h2::Error) {
        if error.is_remote() {
            self.note_end();
        }
    }
}

impl Drop for Cancellation {
    fn drop(&mut self) {
        if let Some(cancelled) = &self.0 {
            cancelled.fetch_add(1, Relaxed);
        }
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

/// Sends what has arrived of a body. Only one that has to wait gets a task, so most unary gRPC calls need none.
fn begin_upload(body: UpstreamBody, stream: SendStream<Bytes>) -> Option<AbortOnDropHandle<Option<()>>> {
    if body.is_end_stream() {
        return None;
    }
    let mut upload = Box::pin(upload(body, stream));
    let polled = upload.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    polled.is_pending().then(|| AbortOnDropHandle::new(tokio::spawn(upload)))
}

/// Sends the body of a request, until the target resets the stream. Resets it if the client fails.
async fn upload(mut body: UpstreamBody, mut stream: SendStream<Bytes>) -> Option<()> {
    let mut backlog = Backlog::default();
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
        // Tomcat takes small frames that are not the last one for an attack.
        if body.is_end_stream() {
            return stream.send_data(data, true).ok();
        }
        stream.send_data(backlog.track(data), false).ok()?;
        // A reset drops the waiting pieces.
        poll_fn(|cx| backlog.poll_room(cx)).await;
    }
    stream.send_data(Bytes::new(), true).ok()
}

/// The body of a response. Dropping it before its end cancels the request.
pub(crate) struct ResponseBody {
    inbox: Inbox,
    window: StreamWindow,
    cancellation: Cancellation,
    /// Number of bytes that are still missing.
    rest: Option<u64>,
    upload: Option<AbortOnDropHandle<Option<()>>>,
}

impl ResponseBody {
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let polled = self.inbox.poll_frame(cx);
        match &polled {
            Poll::Pending => self.window.record_wait(Instant::now()),
            Poll::Ready(Some(Ok(frame))) => {
                let length = frame.data_ref().map_or(0, Bytes::len);
                self.window.record_read(length);
                self.rest = self.rest.map(|rest| rest.saturating_sub(length as u64));
            }
            Poll::Ready(Some(Err(error))) => self.cancellation.note_error(error),
            Poll::Ready(None) => {}
        }
        polled
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.inbox.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.rest.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for ResponseBody {
    /// An upload can last longer than its response.
    fn drop(&mut self) {
        if !self.is_end_stream() {
            return;
        }
        self.cancellation.note_end();
        if let Some(upload) = self.upload.take() {
            drop(upload.detach());
        }
    }
}
