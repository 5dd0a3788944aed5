//! HTTP/2 for visitors (RFC 9113). hyper's server can neither size the windows, nor reset a stream that waits for its client.

use std::{
    error::Error,
    future::{pending, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use h2::{
    Ping, PingPong, Reason, RecvStream, SendStream,
    server::{Builder, Connection, SendResponse},
};
use http::{Request, Response, header};
use http_body::{Body, Frame, SizeHint};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep, timeout},
};

use crate::{
    backlog::Backlog,
    body::EdgeBody,
    client_connection::ClientConnection,
    config::PING_INTERVAL,
    connection::Activity,
    connection_auth::Http1Required,
    context::EdgeContext,
    headers,
    http2_input::{Gate, Inbox, Input, UNLIMITED},
    request_body::{BodyError, RequestBody},
    response_head,
    signal::{Signal, seldom},
    windows::{Decision, Protocol, Regulator, Uploads, Windows},
};

/// Most reset streams whose late frames are ignored. Later ones only get another reset.
const RESET_MAX: usize = 256;

/// The connection of a visitor.
pub(crate) struct Server<'a> {
    pub(crate) context: &'a EdgeContext,
    pub(crate) client: Arc<ClientConnection>,
    pub(crate) activity: &'a Activity,
    pub(crate) regulator: Regulator,
    /// Set when it must end after its open requests. The caller must then poll the server.
    pub(crate) stop: &'a Signal,
}

impl Server<'_> {
    /// Starts a task for each request, until the connection ends.
    pub(crate) async fn run(mut self, io: impl AsyncRead + AsyncWrite + Unpin) -> Result<(), h2::Error> {
        let limits = &self.context.limits;
        let first = Windows::new(Protocol::Http2);
        let input = Arc::<Input>::default();
        let mut connection = Builder::new()
            .max_concurrent_streams(limits.streams_per_connection)
            .max_concurrent_reset_streams(RESET_MAX)
            .max_pending_accept_reset_streams(UNLIMITED)
            .max_local_error_reset_streams(None)
            .data_frame_budget(UNLIMITED)
            .max_header_list_size(limits.header_list_size())
            .initial_window_size(first.stream())
            .initial_connection_window_size(first.connection())
            .handshake(Gate::of_visitor(io, &input))
            .await?;
        let uploads = Arc::clone(self.regulator.uploads());
        // The caller detects a client that is gone much earlier.
        let pong_timeout = PING_INTERVAL + limits.stream_timeout;
        let mut pinging = pin!(seldom(ping(connection.ping_pong(), &uploads, pong_timeout)));
        let mut stream_window = StreamWindow { wanted: first.stream(), announced: first.stream() };
        let mut is_stopping = false;
        poll_fn(|cx| {
            if self.stop.is_set() && !std::mem::replace(&mut is_stopping, true) {
                connection.graceful_shutdown();
            }
            if pinging.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(()));
            }
            self.poll_connection(&mut connection, &input, &mut stream_window, cx)
        })
        .await
    }

    fn poll_connection(
        &mut self,
        connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        input: &Arc<Input>,
        stream_window: &mut StreamWindow,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), h2::Error>> {
        loop {
            while let Poll::Ready(next) = connection.poll_accept(cx) {
                let Some((request, respond)) = next.transpose()? else { return Poll::Ready(Ok(())) };
                self.spawn(request, respond, input);
            }
            input.end_turn();
            // This fails until the client has acknowledged the previous settings.
            if stream_window.announced < stream_window.wanted
                && connection.set_initial_window_size(stream_window.wanted).is_ok()
            {
                stream_window.announced = stream_window.wanted;
                continue;
            }
            match ready!(self.regulator.poll_decision(cx)) {
                Decision::Continue { windows, .. } => {
                    connection.set_target_window_size(windows.connection());
                    stream_window.wanted = windows.stream();
                }
                Decision::Abort => {
                    self.activity.abort();
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }

    fn spawn(&self, request: Request<RecvStream>, mut respond: SendResponse<Bytes>, input: &Arc<Input>) {
        // So a flood of requests that are cancelled immediately reaches no target.
        if respond.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
            return;
        }
        // h2 has checked that all such fields are equal, and checks the body against them.
        let length =
            request.headers().get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let request = request.map(|stream| {
            if stream.is_end_stream() {
                return RequestBody::Empty;
            }
            self.regulator.uploads().track(Http2Body { inbox: Inbox::new(stream, input), left: length })
        });
        self.context.connections.spawn(serve_request(Arc::clone(&self.client), request, respond));
    }
}

/// The window of each stream, in bytes.
struct StreamWindow {
    wanted: u32,
    announced: u32,
}

/// Keeps the connection alive and measures its round trip, until a response is missing. The first ping precedes the uploads, whose
/// data would delay its response.
async fn ping(pings: Option<PingPong>, uploads: &Uploads, limit: Duration) {
    let Some(mut pings) = pings else { return pending().await };
    loop {
        let sent = Instant::now();
        let Ok(Ok(_)) = timeout(limit, pings.ping(Ping::opaque())).await else { return };
        uploads.note_round_trip(sent.elapsed());
        sleep(PING_INTERVAL).await;
    }
}

/// Serves a request until h2 has the whole response, or the stream is reset.
async fn serve_request(
    client: Arc<ClientConnection>,
    request: Request<RequestBody>,
    mut respond: SendResponse<Bytes>,
) {
    let response = tokio::select! {
        biased;
        // Boxed, so that a long response does not keep the memory.
        response = Box::pin(crate::stages::answer(&client, request)) => response,
        // Dropping the answer ends the request to the target.
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
    };
    drop(client);
    if response.extensions().get::<Http1Required>().is_some() {
        // The client repeats the request (RFC 9113 §7).
        return respond.send_reset(Reason::HTTP_1_1_REQUIRED);
    }
    let (mut head, mut body) = response.into_parts();
    response_head::complete(&mut head.headers, &body);
    let is_empty = body.is_end_stream();
    let Ok(mut stream) = respond.send_response(Response::from_parts(head, ()), is_empty) else {
        return respond.send_reset(Reason::INTERNAL_ERROR);
    };
    if !is_empty && let Err(error) = send_body(&mut stream, &mut body).await {
        stream.send_reset(reset_reason(&*error));
    }
}

async fn send_body(stream: &mut SendStream<Bytes>, body: &mut EdgeBody) -> Result<(), BodyError> {
    let mut backlog = Backlog::default();
    loop {
        let next = poll_fn(|cx| match stream.poll_reset(cx)? {
            Poll::Ready(reason) => Poll::Ready(Some(Err(h2::Error::from(reason).into()))),
            Poll::Pending => Pin::new(&mut *body).poll_frame(cx),
        });
        let data = match next.await.transpose()?.map(Frame::into_data) {
            Some(Ok(data)) => data,
            Some(Err(frame)) => {
                let Ok(mut trailers) = frame.into_trailers() else { continue };
                headers::clean_response(&mut trailers, false);
                return Ok(stream.send_trailers(trailers)?);
            }
            None => return Ok(stream.send_data(Bytes::new(), true)?),
        };
        if body.is_end_stream() {
            return Ok(stream.send_data(data, true)?);
        }
        stream.send_data(backlog.track(data), false)?;
        // A reset drops the waiting pieces.
        tokio::select! {
            biased;
            () = poll_fn(|cx| backlog.poll_room(cx)) => {}
            () = body.withdrawn() => return Err("the request was ended while its client did not read".into()),
        }
    }
}

/// Passes on the code with which a target has reset its stream, because gRPC derives a status from it.
fn reset_reason(error: &(dyn Error + 'static)) -> Reason {
    std::iter::successors(Some(error), |&error| error.source())
        .find_map(|error| error.downcast_ref::<h2::Error>()?.reason())
        .unwrap_or(Reason::INTERNAL_ERROR)
}

/// The body of a request.
struct Http2Body {
    inbox: Inbox,
    /// Number of bytes that must still arrive, if the request has declared a length.
    left: Option<u64>,
}

impl Body for Http2Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(self.inbox.poll_frame(cx)).transpose()?;
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.inbox.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
