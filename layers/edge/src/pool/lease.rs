//! A connection while one request uses it.

use std::{
    io::ErrorKind,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    time::Instant,
};

use bytes::Bytes;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use pangolin_core::model::record::Method;

use super::{
    Claim, RunningGuard, SharedConnection, TargetPool,
    hold::{CountedRequest, is_endless},
    places::Usage,
};
use crate::{
    counters::bump,
    dial::BoxedIo,
    http1::{ExchangeError, InvalidResponse},
    http2::ResponseBody,
    outgoing::RequestHead,
    ports::PrefixedStream,
    request_body::{BodyError, UpstreamBody},
    upstream::{Sender1, Sender2},
    upstream_connection::UpstreamConnection,
};

pub(super) enum Sender {
    Http1(Sender1),
    /// Private connections have no guard.
    Http2(Sender2, Option<StreamGuard>),
}

/// What happens to a connection after a complete response.
pub(super) enum AfterResponse {
    Share,
    /// Keep it for this client only.
    Keep(Box<Claim>),
    Close,
}

/// Counts one request on a shared connection.
pub(super) struct StreamGuard(pub(super) Arc<SharedConnection>);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        *self.0.used.lock() = Instant::now();
        self.0.running.fetch_sub(1, Relaxed);
    }
}

/// A connection that one request uses. If it is dropped without [`Lease::release`], an HTTP/1.1 connection is closed.
pub(crate) struct Lease {
    sender: Sender,
    pub(crate) upstream: Arc<UpstreamConnection>,
    pub(crate) pool: Arc<TargetPool>,
    _running: RunningGuard,
    /// A connector that stops waits until this is dropped.
    pub(super) request: Option<CountedRequest>,
    /// Whether it had earlier requests. Then an error can mean that the target has closed an idle connection.
    pub(crate) reused: bool,
    pub(super) after: AfterResponse,
    /// The body of a response over HTTP/2.
    body: Option<ResponseBody>,
}

/// Why a request has got no response.
pub(crate) enum SendError {
    /// The client did not send all of it.
    RequestBody,
    /// The target has said that it has not processed the request, so any request can be repeated.
    NotProcessed(String),
    /// The target runs, but has ended the HTTP/2 stream without a response.
    Reset(String),
    /// The target runs, but this response can't be used.
    Invalid(InvalidResponse),
    /// The target has closed the connection in order.
    Closed(String),
    Broken {
        reason: String,
        /// The body, if nothing was sent.
        unsent: Option<UpstreamBody>,
    },
}

impl SendError {
    /// Returns whether the target has ended the exchange. After any other error, the request might still be on its way.
    pub(crate) fn is_from_target(&self) -> bool {
        matches!(self, Self::Closed(_) | Self::Reset(_) | Self::Invalid(_))
    }
}

impl TargetPool {
    pub(super) fn lease(
        self: &Arc<Self>,
        sender: Sender,
        upstream: Arc<UpstreamConnection>,
        reused: bool,
    ) -> Lease {
        let after = AfterResponse::Share;
        Lease {
            sender,
            upstream,
            pool: Arc::clone(self),
            _running: self.begin(),
            request: None,
            reused,
            after,
            body: None,
        }
    }
}

impl Lease {
    /// Sends a request, and waits for the beginning of its response. The lease is then the body.
    pub(crate) async fn send(
        &mut self,
        head: RequestHead<'_>,
        body: UpstreamBody,
    ) -> Result<Response<()>, SendError> {
        bump(&self.upstream.requests);
        let response = match &mut self.sender {
            Sender::Http1(connection) => {
                // The pool has tested the other connections.
                if !self.reused && connection.is_closed() {
                    let reason =
                        "the target closed the connection, or sent data before the request".to_owned();
                    return Err(SendError::Broken { reason, unsent: Some(body) });
                }
                connection.begin(&head, body, &self.upstream);
                let response = connection.response(head.method).await;
                // The site has not accepted an early connection. As with an idle one, that says nothing about the target.
                self.reused |= matches!(&response, Err(ExchangeError::Io(error)) if error.kind() == ErrorKind::NotConnected);
                response.map_err(|error| match error {
                    ExchangeError::RequestBody | ExchangeError::Revoked => SendError::RequestBody,
                    // On a used connection, the bytes might belong to the previous response.
                    ExchangeError::Invalid(error) if !self.reused && error != InvalidResponse::Protocol => {
                        SendError::Invalid(error)
                    }
                    ExchangeError::Closed => SendError::Closed(error.to_string()),
                    error => SendError::Broken { reason: error.to_string(), unsent: None },
                })
            }
            Sender::Http2(sender, _) => {
                let request = head
                    .into_http2(self.pool.target.method == Method::Https)
                    .ok_or(SendError::RequestBody)?;
                let response = Box::pin(sender.send(request, body)).await?;
                Ok(response.map(|body| self.body = Some(body)))
            }
        }?;
        self.upstream.place.set(Usage::Session);
        self.request.take_if(|_| is_endless(response.headers()));
        Ok(response)
    }

    /// Returns the stream after a response with status 101.
    pub(crate) async fn into_upgraded(self) -> Option<PrefixedStream<BoxedIo>> {
        let Sender::Http1(connection) = self.sender else { return None };
        connection.into_upgraded().await
    }

    /// Returns the connection to the pool after the whole response was read.
    pub(crate) fn release(mut self) {
        if let Sender::Http1(connection) = &mut self.sender
            && !connection.finish()
        {
            return;
        }
        match (self.after, self.sender) {
            (AfterResponse::Share, Sender::Http1(sender)) => {
                self.pool.put_idle(sender, self.upstream, self.reused);
            }
            (AfterResponse::Keep(claim), sender) => self.pool.put_private(*claim, sender, self.upstream),
            (AfterResponse::Share | AfterResponse::Close, _) => {}
        }
    }

    /// Closes a private connection after this response.
    pub(crate) fn close_after_response(&mut self) {
        self.after = AfterResponse::Close;
    }

    /// Records that the connection failed. Idle connections over the same path are closed, because they might be
    /// broken, too.
    pub(crate) fn mark_broken(self) {
        bump(&self.pool.site.counters.upstream_errors);
        let via = self.upstream.via;
        self.pool.connections().idle.lock().retain(|idle| idle.upstream.via != via);
        if let Sender::Http2(_, Some(StreamGuard(shared))) = &self.sender
            && shared.sender.is_closed()
        {
            self.pool.connections().shared.lock().retain(|other| !Arc::ptr_eq(other, shared));
        }
    }
}

impl Body for Lease {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        match (&mut this.sender, &mut this.body) {
            (Sender::Http1(connection), _) => connection.poll_frame(cx).map_err(Into::into),
            (Sender::Http2(..), Some(body)) => body.poll_frame(cx).map_err(Into::into),
            (Sender::Http2(..), None) => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.sender {
            Sender::Http1(connection) => connection.is_end_stream(),
            Sender::Http2(..) => self.body.as_ref().is_none_or(ResponseBody::is_end_stream),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.sender {
            Sender::Http1(connection) => connection.size_hint(),
            Sender::Http2(..) => self.body.as_ref().map(ResponseBody::size_hint).unwrap_or_default(),
        }
    }
}
