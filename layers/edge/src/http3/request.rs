//! Serves one request stream: reads the request, gets the answer, and sends it.

use std::sync::Arc;

use bytes::Bytes;
use h3::{error::StreamError, server::RequestResolver};
use http::{HeaderMap, Method, Response, header};
use http_body_util::BodyExt as _;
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
    headers, response_head,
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
    let request = request.map(|()| connection.uploads.track(body));
    let response = Box::pin(crate::stages::answer(&connection.client, request)).await;
    if response.extensions().get::<Http1Required>().is_some() {
        return Err(VERSION_FALLBACK);
    }
    send(connection, &mut sender, response).await.ok_or(INTERNAL_ERROR)?;
    Ok(Some(sender))
}

/// Sends a response. None if its body or the stream breaks.
async fn send(connection: &Connection, sender: &mut Sender, response: Response<EdgeBody>) -> Option<()> {
    let (mut head, mut body) = response.into_parts();
    response_head::complete(&mut head.headers, &body);
    sender.send_response(Response::from_parts(head, ())).await.ok()?;
    loop {
        let Some(frame) = body.frame().await.transpose().ok()? else { return Some(()) };
        match frame.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(data) => {
                connection.note_sending(data.len());
                tokio::select! {
                    biased;
                    sent = sender.send_data(data) => sent.ok()?,
                    () = body.withdrawn() => return None,
                }
            }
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

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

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
