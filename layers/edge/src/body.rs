//! Bodies of the edge's responses.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, combinators::UnsyncBoxBody};

use crate::{
    access::open::OpenRequest,
    connection::Activity,
    copies::{Collector, CopyBody},
    pool::Lease,
    progress::{Progress, SilenceTimer},
    request_body::BodyError,
    request_log::Trace,
};

/// Body of a response of the edge.
pub struct EdgeBody {
    kind: Kind,
    /// Marks the request as finished for the idle timeout of the connection when the body is dropped.
    running: Option<RunningRequest>,
    /// The body fails when the access of this request is withdrawn.
    open: Option<Arc<OpenRequest>>,
    /// Counts the bytes of the body.
    trace: Option<Arc<Trace>>,
    /// Number of frames that it has returned.
    frames: u64,
}

enum Kind {
    Full(Option<Bytes>),
    Boxed(UnsyncBoxBody<Bytes, BodyError>),
    Proxied(Box<ProxiedBody>),
    Copy(Box<CopyBody>),
}

impl EdgeBody {
    /// Returns an empty body.
    #[must_use]
    pub fn empty() -> Self {
        Self { kind: Kind::Full(None), running: None, open: None, trace: None, frames: 0 }
    }

    /// Returns a body with these bytes.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self {
            kind: Kind::Full((!bytes.is_empty()).then_some(bytes)),
            running: None,
            open: None,
            trace: None,
            frames: 0,
        }
    }

    /// Wraps any body.
    pub fn new<B>(body: B) -> Self
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BodyError>,
    {
        Self {
            kind: Kind::Boxed(body.map_err(Into::into).boxed_unsync()),
            running: None,
            open: None,
            trace: None,
            frames: 0,
        }
    }

    pub(crate) fn proxied(lease: Lease, progress: Arc<Progress>) -> Self {
        let lease = Some(lease);
        let timer = SilenceTimer::default();
        let proxied = ProxiedBody {
            lease,
            error: None,
            ended: false,
            has_trailers: false,
            progress,
            timer,
            collector: None,
        };
        Self { kind: Kind::Proxied(Box::new(proxied)), running: None, open: None, trace: None, frames: 0 }
    }

    pub(crate) fn copy(body: CopyBody) -> Self {
        Self { kind: Kind::Copy(Box::new(body)), running: None, open: None, trace: None, frames: 0 }
    }

    /// Passes the body of a target also to a collector.
    pub(crate) fn collect_with(&mut self, collector: Box<Collector>) {
        if let Kind::Proxied(body) = &mut self.kind {
            body.collector = Some(collector);
        }
    }

    pub(crate) fn until_withdrawn(mut self, open: Arc<OpenRequest>) -> Self {
        self.open = Some(open);
        self
    }

    /// Waits until the request must end, because its access was withdrawn or it was paused for too long.
    pub(crate) fn withdrawn(&self) -> impl Future<Output = ()> + Send {
        let open = self.open.as_deref();
        poll_fn(move |cx| open.map_or(Poll::Pending, |open| open.poll_withdrawn(cx)))
    }

    pub(crate) fn traced(mut self, trace: Option<Arc<Trace>>) -> Self {
        self.trace = trace;
        self
    }

    pub(crate) fn while_running(mut self, running: RunningRequest) -> Self {
        self.running = Some(running);
        self
    }
}

impl Default for EdgeBody {
    fn default() -> Self {
        Self::empty()
    }
}

impl Drop for EdgeBody {
    fn drop(&mut self) {
        self.open.iter().for_each(|open| open.set_waiting_part(0));
        let is_complete = match &self.kind {
            Kind::Full(_) | Kind::Boxed(_) => true,
            Kind::Proxied(body) => body.is_complete(),
            Kind::Copy(body) => body.is_complete(),
        };
        if let Some(trace) = &self.trace
            && !is_complete
        {
            trace.interrupted();
        }
    }
}

impl Body for EdgeBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.open.as_ref().is_some_and(|open| open.poll_withdrawn(cx).is_ready()) {
            return Poll::Ready(Some(Err("the access was withdrawn".into())));
        }
        self.open.iter().for_each(|open| open.set_waiting_part(0));
        let frame = match &mut self.kind {
            Kind::Full(bytes) => bytes.take().map(|bytes| Ok(Frame::data(bytes))),
            Kind::Boxed(body) => ready!(Pin::new(body).poll_frame(cx)),
            Kind::Proxied(body) => ready!(Pin::new(&mut **body).poll_frame(cx)),
            Kind::Copy(body) => body.next_piece().map(|piece| Ok(Frame::data(piece))),
        };
        if let Some(Ok(_)) = frame {
            self.frames += 1;
            self.open.iter().for_each(|open| open.set_waiting_part(self.frames));
        }
        match (&self.trace, &frame) {
            (Some(trace), Some(Ok(frame))) => trace.sent(frame.data_ref().map_or(0, Bytes::len)),
            (Some(trace), Some(Err(error))) => trace.failed(&format!("the response broke: {error}")),
            _ => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.kind {
            Kind::Full(bytes) => bytes.is_none(),
            Kind::Boxed(body) => body.is_end_stream(),
            Kind::Proxied(proxied) => proxied.is_end_stream(),
            Kind::Copy(body) => body.is_complete(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            Kind::Full(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Kind::Boxed(body) => body.size_hint(),
            Kind::Proxied(proxied) => proxied.size_hint(),
            Kind::Copy(body) => body.size_hint(),
        }
    }
}

/// Response body of a target. At its end, the connection returns to the pool.
struct ProxiedBody {
    /// None after an error.
    lease: Option<Lease>,
    error: Option<BodyError>,
    ended: bool,
    has_trailers: bool,
    progress: Arc<Progress>,
    timer: SilenceTimer,
    /// Set while the body can become a copy.
    collector: Option<Box<Collector>>,
}

impl ProxiedBody {
    /// Returns whether all data was read. The server stops reading after trailers, and after the announced length.
    fn is_complete(&self) -> bool {
        self.ended || self.has_trailers || self.is_end_stream() || self.size_hint().exact() == Some(0)
    }

    /// Passes a frame to the collector. A copy has no trailers, because they can be personal.
    fn collect_frame(&mut self, frame: &Frame<Bytes>) {
        let Some(mut collector) = self.collector.take() else { return };
        if !frame.data_ref().is_some_and(|data| collector.push(data)) {
            return;
        }
        // The server does not ask for another frame after the last one.
        if self.is_end_stream() {
            collector.finish();
        } else {
            self.collector = Some(collector);
        }
    }
}

impl Body for ProxiedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        let Some(lease) = &mut this.lease else {
            return Poll::Ready(Some(Err(this
                .error
                .take()
                .unwrap_or_else(|| "the response has failed".into()))));
        };
        let Poll::Ready(frame) = Pin::new(lease).poll_frame(cx) else {
            this.progress.needs_response_data();
            ready!(this.timer.poll(cx, &this.progress));
            // Dropping the lease closes the connection.
            this.lease = None;
            return Poll::Ready(Some(Err("neither side has sent anything for too long".into())));
        };
        match frame {
            None => {
                this.ended = true;
                if let Some(collector) = this.collector.take() {
                    collector.finish();
                }
                Poll::Ready(None)
            }
            Some(Ok(frame)) => {
                this.has_trailers = frame.is_trailers();
                this.progress.target_sent();
                this.collect_frame(&frame);
                Poll::Ready(Some(Ok(frame)))
            }
            // hyper sends what it has only when the body waits. A client that gets nothing might repeat its request.
            Some(Err(error)) => {
                this.lease.take().into_iter().for_each(Lease::mark_broken);
                this.error = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.lease.as_ref().is_some_and(Lease::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.lease.as_ref().map(Lease::size_hint).unwrap_or_default()
    }
}

impl Drop for ProxiedBody {
    fn drop(&mut self) {
        if let Some(lease) = self.lease.take().filter(|lease| self.ended || lease.is_end_stream()) {
            lease.release();
        }
    }
}

/// While this exists, its connection has an active request.
pub(crate) struct RunningRequest(Arc<Activity>);

impl RunningRequest {
    pub(crate) fn begin(activity: &Arc<Activity>) -> Self {
        activity.begin();
        Self(Arc::clone(activity))
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.end();
    }
}
