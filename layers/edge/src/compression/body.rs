//! A body that compresses another one while it is sent.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use http_body::{Body, Frame};
use tokio::time::{Sleep, sleep};

use super::{coding::Encoder, decision::DIGESTS};
use crate::{body::EdgeBody, request_body::BodyError, request_log::Trace};

/// How many bytes are compressed before other tasks can run. This takes about a millisecond with gzip.
const BYTES_PER_TURN: usize = 64 * 1024;
/// How long data can stay in the encoder while the target sends nothing. Without a delay, each piece that arrives from
/// the network would end a block, and the result would be larger.
const FLUSH_DELAY: Duration = Duration::from_millis(10);

/// A compressed response body.
pub(super) struct CompressedBody {
    source: EdgeBody,
    /// None after the end of the source, and after an error.
    encoder: Option<Encoder>,
    /// Data of the source that the encoder has not received yet.
    input: Bytes,
    /// How many more bytes the source has announced.
    remaining: Option<u64>,
    trailers: Option<HeaderMap>,
    /// Whether all compressed data was returned.
    is_finished: bool,
    needs_flush: bool,
    flush_timer: Option<Pin<Box<Sleep>>>,
    left_in_turn: usize,
    /// Lets other tasks run between two turns.
    pause: Option<BoxFuture<'static, ()>>,
    trace: Arc<Trace>,
}

impl CompressedBody {
    pub(super) fn new(source: EdgeBody, encoder: Encoder, trace: Arc<Trace>) -> Self {
        Self {
            remaining: source.size_hint().exact(),
            source,
            encoder: Some(encoder),
            input: Bytes::new(),
            trailers: None,
            is_finished: false,
            needs_flush: false,
            flush_timer: None,
            left_in_turn: BYTES_PER_TURN,
            pause: None,
            trace,
        }
    }

    /// Compresses some input, reads from the source, flushes or finishes. Returns the output, which can be empty.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, BodyError>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            (self.pause, self.left_in_turn) = (None, BYTES_PER_TURN);
        }
        let encoder = self.encoder.as_mut().ok_or("the response has already failed")?;
        if !self.input.is_empty() {
            let piece = self.input.split_to(self.input.len().min(self.left_in_turn));
            self.left_in_turn -= piece.len();
            if self.left_in_turn == 0 {
                self.pause = Some(Box::pin(tokio::task::yield_now()));
            }
            self.needs_flush = true;
            return Poll::Ready(Ok(encoder.write(&piece)?));
        }
        if self.source.is_end_stream() {
            return Poll::Ready(self.finish());
        }
        let frame = match Pin::new(&mut self.source).poll_frame(cx) {
            Poll::Ready(Some(frame)) => frame?,
            Poll::Ready(None) => return Poll::Ready(self.finish()),
            Poll::Pending if self.needs_flush => {
                ready!(
                    self.flush_timer.get_or_insert_with(|| Box::pin(sleep(FLUSH_DELAY))).as_mut().poll(cx)
                );
                (self.needs_flush, self.flush_timer) = (false, None);
                return Poll::Ready(Ok(encoder.flush()?));
            }
            Poll::Pending => return Poll::Pending,
        };
        Poll::Ready(match frame.into_data() {
            Ok(data) => {
                self.remaining = self.remaining.map(|bytes| bytes.saturating_sub(data.len() as u64));
                self.input = data;
                Ok(Bytes::new())
            }
            Err(frame) => {
                self.trailers = frame.into_trailers().ok().map(without_digests);
                self.finish()
            }
        })
    }

    fn finish(&mut self) -> Result<Bytes, BodyError> {
        // Without `Content-Length`, the client could not detect this.
        let encoder = self.encoder.take().filter(|_| self.remaining.unwrap_or(0) == 0);
        let output = encoder.ok_or("the target has sent less than its Content-Length")?.finish()?;
        self.is_finished = true;
        Ok(output)
    }
}

/// Removes checksums of the uncompressed body that the target has not announced with `Trailer`.
fn without_digests(mut trailers: HeaderMap) -> HeaderMap {
    for name in DIGESTS {
        trailers.remove(name);
    }
    trailers
}

impl Body for CompressedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        while !self.is_finished {
            match ready!(self.poll_step(cx)) {
                Ok(output) if output.is_empty() => {}
                Ok(output) => return Poll::Ready(Some(Ok(Frame::data(output)))),
                Err(error) => {
                    self.encoder = None;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_finished && self.trailers.is_none()
    }
}

impl Drop for CompressedBody {
    fn drop(&mut self) {
        if !self.is_finished {
            self.trace.interrupted();
        }
    }
}
