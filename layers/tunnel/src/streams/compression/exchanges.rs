//! Follows the requests and responses of HTTP/1.1 in a stream, to find the bodies with static text. Pure.
//!
//! The edge sends a request only after the previous response has ended, so the first bytes after a `GET` are a header section.
//! The lengths of the requests are followed exactly. Otherwise, an upload could imitate a `GET` in the middle of a response, whose
//! secrets would then be compressed. After anything else, such as TLS or a chunked upload, nothing in the stream is static text.

use std::mem::MaybeUninit;

use bytes::Buf as _;
use httparse::{Header, ParserConfig, Status};
use pangolin_http::media_type::is_static_text;

/// Longer header sections, and those with more fields, are not understood.
const HEAD_MAX: usize = 16 << 10;
const FIELDS_MAX: usize = 128;

/// What the next byte from the node belongs to.
enum RequestPart {
    /// It has the earlier bytes of the header section.
    Head(Vec<u8>),
    /// It has the number of missing bytes.
    Body(u64),
    Unknown,
}

/// The kinds of requests.
enum Request {
    Get,
    Other { length: u64 },
    Unknown,
}

/// The kinds of responses.
enum Response {
    Interim,
    StaticText,
    Other,
}

/// The position in both directions of a stream.
pub(super) struct Exchanges {
    request: RequestPart,
    /// While the header section of a response to a `GET` is expected: its earlier bytes.
    response: Option<Vec<u8>>,
}

impl Exchanges {
    /// Returns the start of a stream in which this many bytes precede the first request.
    pub(super) fn after_prefix(length: usize) -> Self {
        Self { request: RequestPart::Body(length as u64), response: None }
    }

    /// Records bytes from the node.
    pub(super) fn record_request(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            self.response = None;
            match &mut self.request {
                RequestPart::Unknown => return,
                RequestPart::Body(0) => self.request = RequestPart::Head(Vec::new()),
                RequestPart::Body(missing) => {
                    let length = (*missing).min(bytes.len() as u64);
                    *missing -= length;
                    bytes.advance(length as usize);
                }
                RequestPart::Head(start) => match read_head(start, &mut bytes, parse_request) {
                    Ok(Status::Partial) => return,
                    Ok(Status::Complete(Request::Get)) => self.response = Some(Vec::new()),
                    Ok(Status::Complete(Request::Other { length })) => {
                        self.request = RequestPart::Body(length)
                    }
                    Ok(Status::Complete(Request::Unknown)) | Err(_) => self.request = RequestPart::Unknown,
                },
            }
        }
    }

    /// Records bytes from the target. Returns the offset at which a body with static text begins in them.
    pub(super) fn find_static_text(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut rest = bytes;
        let is_text = loop {
            match read_head(self.response.as_mut()?, &mut rest, parse_response) {
                Ok(Status::Partial) => return None,
                Ok(Status::Complete(Response::Interim)) => {}
                Ok(Status::Complete(Response::StaticText)) => break true,
                Ok(Status::Complete(Response::Other)) | Err(_) => break false,
            }
        };
        self.response = None;
        is_text.then_some(bytes.len() - rest.len())
    }
}

/// Parses a header section that has begun with `start`, and removes it from `bytes`. An incomplete one stays in `start`.
fn read_head<T>(
    start: &mut Vec<u8>,
    bytes: &mut &[u8],
    parse: fn(&[u8]) -> httparse::Result<(usize, T)>,
) -> httparse::Result<T> {
    let before = start.len();
    let new = &bytes[..bytes.len().min(HEAD_MAX - before)];
    let parsed = if before == 0 { parse(new) } else { parse(&[start.as_slice(), new].concat()) };
    match parsed? {
        Status::Complete((length, head)) => {
            bytes.advance(length - before);
            *start = Vec::new();
            Ok(Status::Complete(head))
        }
        Status::Partial if before + new.len() == HEAD_MAX => Err(httparse::Error::TooManyHeaders),
        Status::Partial => {
            start.extend_from_slice(new);
            Ok(Status::Partial)
        }
    }
}

fn parse_request(bytes: &[u8]) -> httparse::Result<(usize, Request)> {
    let mut fields = [MaybeUninit::uninit(); FIELDS_MAX];
    let mut head = httparse::Request::new(&mut []);
    let Status::Complete(end) = head.parse_with_uninit_headers(bytes, &mut fields)? else {
        return Ok(Status::Partial);
    };
    let has_other_framing =
        ["transfer-encoding", "upgrade"].iter().any(|name| value_of(head.headers, name).is_some());
    let length = value_of(head.headers, "content-length")
        .map_or(Some(0), |text| str::from_utf8(text).ok()?.parse().ok());
    let request = match length {
        _ if has_other_framing => Request::Unknown,
        Some(0) if head.method == Some("GET") => Request::Get,
        Some(length) => Request::Other { length },
        None => Request::Unknown,
    };
    Ok(Status::Complete((end, request)))
}

fn parse_response(bytes: &[u8]) -> httparse::Result<(usize, Response)> {
    let mut fields = [MaybeUninit::uninit(); FIELDS_MAX];
    let mut head = httparse::Response::new(&mut []);
    let parsed = ParserConfig::default().parse_response_with_uninit_headers(&mut head, bytes, &mut fields)?;
    let Status::Complete(end) = parsed else { return Ok(Status::Partial) };
    let is_text = value_of(head.headers, "content-type").is_some_and(is_static_text)
        && value_of(head.headers, "content-encoding").is_none()
        && !head.headers.iter().any(is_personal);
    let response = match head.code {
        Some(100 | 102..200) => Response::Interim,
        Some(200 | 206) if is_text => Response::StaticText,
        _ => Response::Other,
    };
    Ok(Status::Complete((end, response)))
}

/// Returns whether a field shows that its response was created for one visitor, as a script with a token can be.
fn is_personal(field: &Header<'_>) -> bool {
    let mut directives = field.value.split(|byte| b",=".contains(byte)).map(<[u8]>::trim_ascii);
    field.name.eq_ignore_ascii_case("set-cookie")
        || field.name.eq_ignore_ascii_case("cache-control")
            && directives
                .any(|name| name.eq_ignore_ascii_case(b"private") || name.eq_ignore_ascii_case(b"no-store"))
}

/// Returns the last value of a field, which is the one that browsers use for the type.
fn value_of<'a>(fields: &[Header<'a>], name: &str) -> Option<&'a [u8]> {
    fields.iter().rfind(|field| field.name.eq_ignore_ascii_case(name)).map(|field| field.value)
}

#[test]
fn only_a_static_response_to_a_get_is_text() {
    const GET: &str = "GET /a.css HTTP/1.1\r\nHost: a\r\n\r\n";
    const STYLE: &str = "HTTP/1.1 200 OK\r\nContent-Type: text/css\r\n\r\n";
    let upload = |length: usize| format!("POST / HTTP/1.1\r\nContent-Length: {length}\r\n\r\n");
    let chunked = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";
    let with_field = |field: &str| STYLE.replace("\r\n\r\n", &format!("\r\n{field}\r\n\r\n"));
    for (what, requests, head, is_text) in [
        ("a style", GET.to_owned(), STYLE.to_owned(), true),
        ("early hints", GET.to_owned(), format!("HTTP/1.1 103 Early Hints\r\n\r\n{STYLE}"), true),
        ("after an upload", format!("{}abc{GET}", upload(3)), STYLE.to_owned(), true),
        ("an upload that imitates a request", format!("{}{GET}", upload(1000)), STYLE.to_owned(), false),
        ("the same up to its end", format!("{}{GET}", upload(GET.len())), STYLE.to_owned(), false),
        ("after a chunked upload", format!("{chunked}0\r\n\r\n{GET}"), STYLE.to_owned(), false),
        ("a WebSocket", GET.replace("Host", "Upgrade"), STYLE.to_owned(), false),
        ("HTTP/2", format!("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n{GET}"), STYLE.to_owned(), false),
        ("a page that imitates a style", GET.to_owned(), STYLE.replace("css", "html") + STYLE, false),
        ("a page with two types", GET.to_owned(), with_field("Content-Type: text/html"), false),
        ("compressed already", GET.to_owned(), with_field("Content-Encoding: br"), false),
        ("for all visitors", GET.to_owned(), with_field("Cache-Control: public, no-cache"), true),
        ("for one visitor", GET.to_owned(), with_field("Cache-Control: max-age=0, Private"), false),
        ("with a cookie", GET.to_owned(), with_field("Set-Cookie: a=b"), false),
        ("an error", GET.to_owned(), STYLE.replace("200", "404"), false),
    ] {
        let response = format!("{head}body");
        for (size, prefix) in [(1, &b""[..]), (10, b""), (1000, b""), (1000, b"\x9c\x41")] {
            let mut exchanges = Exchanges::after_prefix(prefix.len());
            exchanges.record_request(prefix);
            requests.as_bytes().chunks(size).for_each(|piece| exchanges.record_request(piece));
            let pieces = response.as_bytes().chunks(size).enumerate();
            let starts =
                pieces.filter_map(|(number, piece)| Some(number * size + exchanges.find_static_text(piece)?));
            assert_eq!(Vec::from_iter(starts), Vec::from_iter(is_text.then_some(head.len())), "{what}");
        }
    }
}
