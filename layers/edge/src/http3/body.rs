//! The body of an HTTP/3 request. It fails unless it has the declared length, which h3 does not check.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use http::{HeaderMap, header};
use http_body::{Body, Frame, SizeHint};
use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::task_tracker::TaskTrackerToken,
};

use super::streams::Reader;
use crate::request_body::BodyError;

type Receiver = h3::server::RequestStream<Reader, Bytes>;

/// The fields `Content-Length` of a request are not numbers, or differ.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidLength;

/// Returns the `Content-Length` of a request, and replaces it with one field in the usual form.
pub(super) fn declared_length(fields: &mut HeaderMap) -> Result<Option<u64>, InvalidLength> {
    let mut declared = None;
    for value in fields.get_all(header::CONTENT_LENGTH) {
        let digits = value.to_str().ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        let length: u64 = digits.and_then(|digits| digits.parse().ok()).ok_or(InvalidLength)?;
        if *declared.get_or_insert(length) != length {
            return Err(InvalidLength);
        }
    }
    if let Some(length) = declared {
        fields.insert(header::CONTENT_LENGTH, length.into());
    }
    Ok(declared)
}

pub(super) struct Http3Body {
    stream: Receiver,
    stage: Stage,
    /// Number of bytes that must still arrive, if the request has declared a length.
    left: Option<u64>,
    peeked: Option<Frame<Bytes>>,
    /// Is ready when the response has failed, or the client has cancelled it.
    failed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Keeps the connection open during a shutdown.
    _upload: TaskTrackerToken,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Data,
    Trailers,
    Ended,
    Broken,
}

impl Http3Body {
    pub(super) fn new(
        stream: Receiver,
        length: Option<u64>,
        failed: CancellationToken,
        upload: TaskTrackerToken,
    ) -> Self {
        let failed = Box::pin(failed.cancelled_owned());
        Self { stream, stage: Stage::Data, left: length, peeked: None, failed, _upload: upload }
    }

    /// Reads the first frame, so that an empty body is known to be empty. Unless it `can_wait`, it only reads what has
    /// arrived.
    pub(super) async fn peek(&mut self, can_wait: bool) -> Result<(), BodyError> {
        let first = poll_fn(|cx| match self.poll_next(cx) {
            Poll::Pending if !can_wait => Poll::Ready(Ok(None)),
            polled => polled,
        });
        self.peeked = first.await?;
        Ok(())
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, BodyError>> {
        if self.stage == Stage::Ended {
            return Poll::Ready(Ok(None));
        }
        if self.stage == Stage::Broken || self.failed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err("the stream was reset".into()));
        }
        if self.stage == Stage::Data {
            if let Some(mut data) = ready!(self.stream.poll_recv_data(cx))? {
                if let Some(left) = &mut self.left {
                    let rest = left.checked_sub(data.remaining() as u64);
                    *left = rest.ok_or("the body is longer than its Content-Length")?;
                }
                return Poll::Ready(Ok(Some(Frame::data(data.copy_to_bytes(data.remaining())))));
            }
            if self.left.is_some_and(|left| left > 0) {
                return Poll::Ready(Err("the body is shorter than its Content-Length".into()));
            }
            self.stage = Stage::Trailers;
        }
        let trailers = ready!(self.stream.poll_recv_trailers(cx))?;
        self.stage = Stage::Ended;
        Poll::Ready(Ok(trailers.map(Frame::trailers)))
    }
}

impl Body for Http3Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if let Some(frame) = self.peeked.take() {
            return Poll::Ready(Some(Ok(frame)));
        }
        let next = ready!(self.poll_next(cx));
        if next.is_err() {
            self.stage = Stage::Broken;
        }
        Poll::Ready(next.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.stage == Stage::Ended && self.peeked.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let left = if self.is_end_stream() { Some(0) } else { self.left };
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn a_request_has_at_most_one_length() {
        for (values, expected) in [
            (&[][..], Ok(None)),
            (&["0"], Ok(Some(0))),
            (&["007", "7"], Ok(Some(7))),
            (&["7", "8"], Err(InvalidLength)),
            (&["7, 7"], Err(InvalidLength)),
            (&["+7"], Err(InvalidLength)),
            (&[""], Err(InvalidLength)),
            (&["18446744073709551616"], Err(InvalidLength)),
        ] {
            let field = |value: &&'static str| (header::CONTENT_LENGTH, HeaderValue::from_static(value));
            let mut fields: HeaderMap = values.iter().map(field).collect();
            assert_eq!(declared_length(&mut fields), expected, "{values:?}");
            if let Ok(Some(length)) = expected {
                assert_eq!(fields, HeaderMap::from_iter([(header::CONTENT_LENGTH, length.into())]));
            }
        }
    }
}
