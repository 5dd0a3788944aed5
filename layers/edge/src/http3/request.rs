//! Serves one request stream: reads the request, gets the answer, and sends it.

use std::sync::Arc;

use bytes::Bytes;
use h3::{error::StreamError, server::RequestResolver};
use http::{HeaderMap, HeaderValue, Method, Response, header};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use pangolin_core::Timestamp;
use quinn::VarInt;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{
    body::{Http3Body, declared_length},
    connection::Connection,
    streams::{
        INTERNAL_ERROR, MESSAGE_ERROR, REQUEST_INCOMPLETE, ResponseStream, Streams, VERSION_FALLBACK, Writer,
    },
};
use crate::{
    body::{EdgeBody, RunningRequest},
    connection_auth::Http1Required,
    counters::bump,
    headers,
    request_body::RequestBody,
};

type Sender = h3::server::RequestStream<Writer, Bytes>;

/// Serves a request until the client has received the response, or has cancelled it.
pub(super) async fn serve(
    connection: Arc<Connection>,
    resolver: RequestResolver<Streams, Bytes>,
    mut stream: ResponseStream,
    _running: RunningRequest,
) {
    let failed = CancellationToken::new();
    let ends_upload = failed.clone().drop_guard();
    let result = tokio::select! {
        biased;
        result = Box::pin(exchange(&connection, resolver, failed)) => result,
        // Dropping the exchange ends the request to the target.
        () = stream.ended() => return,
    };
    match result {
        Ok(sender) => {
            ends_upload.disarm();
            stream.finish();
            stream.ended().await;
            // Until now, h3 must count the request as open.
            drop(sender);
        }
        Err(code) => stream.reset(code),
    }
}

/// Sends the whole response, or returns the code with which to reset the stream. `failed` ends the body of the request.
async fn exchange(
    connection: &Connection,
    resolver: RequestResolver<Streams, Bytes>,
    failed: CancellationToken,
) -> Result<Option<Sender>, VarInt> {
    let header_timeout = connection.context.limits.header_timeout;
    let (mut request, stream) = match timeout(header_timeout, resolver.resolve_request()).await {
        Ok(Ok(resolved)) => resolved,
        // h3 has responded with status 431.
        Ok(Err(StreamError::HeaderTooBig { .. })) => return Ok(None),
        Ok(Err(_)) => return Err(MESSAGE_ERROR),
        Err(_) => return Err(REQUEST_INCOMPLETE),
    };
    if has_connection_fields(request.headers()) {
        return Err(MESSAGE_ERROR);
    }
    let length = declared_length(request.headers_mut()).map_err(|_| MESSAGE_ERROR)?;
    let (mut sender, receiver) = stream.split();
    let mut body = Http3Body::new(receiver, length, failed, connection.requests.token());
    if length.is_none() {
        // The end of a request can arrive after its header section. Other methods might first wait for the response.
        let can_wait = request.method().is_safe() || request.method() == Method::DELETE;
        let peeked = timeout(header_timeout, body.peek(can_wait)).await.map_err(|_| REQUEST_INCOMPLETE)?;
        peeked.map_err(|_| MESSAGE_ERROR)?;
    }
    bump(&connection.context.counters.http3_requests);
    let request = request.map(|()| RequestBody::Boxed(body.boxed()));
    let response = Box::pin(connection.client.answer(request)).await;
    if response.extensions().get::<Http1Required>().is_some() {
        return Err(VERSION_FALLBACK);
    }
    send(&mut sender, response).await.ok_or(INTERNAL_ERROR)?;
    Ok(Some(sender))
}

/// Sends a response. None if its body or the stream breaks.
async fn send(sender: &mut Sender, response: Response<EdgeBody>) -> Option<()> {
    let (mut head, mut body) = response.into_parts();
    headers::clean_response(&mut head.headers, false);
    if let Some(length) = body.size_hint().exact().filter(|length| *length > 0) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert(length.into());
    }
    if !head.headers.contains_key(header::DATE) {
        head.headers.insert(header::DATE, http_date(pangolin_host::clock::now())?);
    }
    sender.send_response(Response::from_parts(head, ())).await.ok()?;
    loop {
        let Some(frame) = body.frame().await.transpose().ok()? else { return Some(()) };
        match frame.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(data) => sender.send_data(data).await.ok()?,
            Err(frame) => {
                let mut trailers = frame.into_trailers().ok()?;
                headers::clean_response(&mut trailers, false);
                return sender.send_trailers(trailers).await.ok();
            }
        }
    }
}

/// Returns whether a request has fields that only HTTP/1 allows (RFC 9114 §4.2).
fn has_connection_fields(fields: &HeaderMap) -> bool {
    let names = ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];
    names.into_iter().any(|name| fields.contains_key(name))
        || fields.get_all(header::TE).iter().any(|value| !value.as_bytes().eq_ignore_ascii_case(b"trailers"))
}

/// Formats a time as in RFC 9110 §5.6.7. For other HTTP versions, hyper does this.
fn http_date(time: Timestamp) -> Option<HeaderValue> {
    const DAY_MS: u64 = 86_400_000;
    const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    // Such as `2026-11-21T06:49:05.123Z`.
    let text = time.to_string();
    let year = text.get(..4)?;
    let month = text.get(5..7)?;
    let day = text.get(8..10)?;
    let clock = text.get(11..19)?;
    let weekday = DAYS.get(usize::try_from(time.0 / DAY_MS % 7).ok()?)?;
    let month = MONTHS.get(month.parse::<usize>().ok()?.checked_sub(1)?)?;
    HeaderValue::try_from(format!("{weekday}, {day} {month} {year} {clock} GMT")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_the_format_of_http() {
        for (time, text) in
            [(0, "Thu, 01 Jan 1970 00:00:00 GMT"), (784_111_777_999, "Sun, 06 Nov 1994 08:49:37 GMT")]
        {
            assert_eq!(http_date(Timestamp(time)).expect("a date"), text);
        }
    }

    #[test]
    fn fields_of_http_1_connections_are_detected() {
        for (name, value, expected) in [
            ("transfer-encoding", "chunked", true),
            ("connection", "close", true),
            ("upgrade", "websocket", true),
            ("te", "gzip", true),
            ("te", "trailers", false),
            ("accept", "*/*", false),
        ] {
            let mut fields = HeaderMap::new();
            fields.insert(name, HeaderValue::from_static(value));
            assert_eq!(has_connection_fields(&fields), expected, "{name}: {value}");
        }
    }
}
