//! Decodes responses, without I/O. The decoders remove from their input what they have used.

use std::mem::MaybeUninit;

use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body::Frame;
use httparse::{Header, ParserConfig, Status};
use pangolin_http::fields::{RepairError, might_be_response, repair_fields, repair_head};

use crate::{headers::tokens, upstream::FIELDS_MAX};

/// Maximum size of a header or trailer section, in bytes.
const SECTION_MAX: usize = 408 * 1024;
/// Maximum size of the line before a chunk, in bytes. It can contain extensions, which are ignored.
const CHUNK_LINE_MAX: usize = 4096;
/// Room for the fields that the edge adds to a response.
const ADDED_FIELDS: usize = 4;

/// What is wrong with a response.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidResponse {
    #[error("the response is not HTTP/1")]
    Protocol,
    #[error("the header of the response is invalid: {0}")]
    Syntax(httparse::Error),
    #[error("the header of the response has more than {FIELDS_MAX} fields or {SECTION_MAX} bytes")]
    TooLarge,
    #[error("the Content-Length or Transfer-Encoding of the response is invalid")]
    Length,
    #[error("a chunk of the response is invalid")]
    Chunk,
}

impl From<httparse::Error> for InvalidResponse {
    fn from(error: httparse::Error) -> Self {
        if error == httparse::Error::TooManyHeaders { Self::TooLarge } else { Self::Syntax(error) }
    }
}

impl From<RepairError> for InvalidResponse {
    fn from(error: RepairError) -> Self {
        match error {
            RepairError::Protocol => Self::Protocol,
            RepairError::Framing => Self::Length,
            RepairError::HiddenField => Self::Syntax(httparse::Error::NewLine),
        }
    }
}

/// The beginning of a response.
pub(super) struct Head {
    pub(super) response: Response<()>,
    pub(super) body: BodyDecoder,
    /// Whether another request can follow.
    pub(super) is_persistent: bool,
}

/// Finds the empty line at the end of a section. It searches each byte only once.
#[derive(Debug, Default)]
pub(super) struct Section {
    searched: usize,
}

impl Section {
    fn take(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, InvalidResponse> {
        let line_ends = memchr::memchr_iter(b'\n', &input[self.searched..]).map(|at| self.searched + at);
        let is_empty = |end: &usize| matches!(input[..*end], [] | [b'\r'] | [.., b'\n'] | [.., b'\n', b'\r']);
        let end = { line_ends }.find(is_empty);
        if end.unwrap_or(input.len()) >= SECTION_MAX {
            return Err(InvalidResponse::TooLarge);
        }
        self.searched = if end.is_some() { 0 } else { input.len() };
        Ok(end.map(|end| input.split_to(end + 1).freeze()))
    }
}

/// Decodes the status line and the header section.
#[derive(Default)]
pub(super) struct HeadDecoder {
    section: Section,
    has_repaired: bool,
}

impl HeadDecoder {
    /// Returns none if it needs more input. Skips interim responses, except for 101.
    pub(super) fn decode(
        &mut self,
        input: &mut BytesMut,
        method: &Method,
    ) -> Result<Option<Head>, InvalidResponse> {
        while let Some(section) = self.section.take(input)? {
            if section.len() <= 2 && section.trim_ascii().is_empty() {
                continue;
            }
            let mut parsed = parse_head(&section, method);
            if let Err(InvalidResponse::Syntax(_) | InvalidResponse::Protocol) = parsed {
                self.has_repaired = true;
                parsed = parse_head(&repair_head(&section)?.into(), method);
            }
            if let Some(head) = parsed? {
                return Ok(Some(Head { is_persistent: head.is_persistent && !self.has_repaired, ..head }));
            }
        }
        if might_be_response(input) { Ok(None) } else { Err(InvalidResponse::Protocol) }
    }
}

/// Returns none for an interim response.
fn parse_head(section: &Bytes, method: &Method) -> Result<Option<Head>, InvalidResponse> {
    let mut room = [const { MaybeUninit::uninit() }; FIELDS_MAX];
    let mut parsed = httparse::Response::new(&mut []);
    match ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, section, &mut room) {
        Ok(Status::Complete(_)) => {}
        Ok(Status::Partial) | Err(httparse::Error::Version) => return Err(InvalidResponse::Protocol),
        Err(error) => return Err(error.into()),
    }
    let status =
        StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(|_| httparse::Error::Status)?;
    let is_upgrade = status == StatusCode::SWITCHING_PROTOCOLS;
    if status.is_informational() && !is_upgrade {
        return Ok(None);
    }
    let mut fields = field_map(section, parsed.headers)?;
    let is_old = parsed.version == Some(0);
    let mut options = tokens(&fields, &header::CONNECTION).map(|option| match option {
        _ if option.eq_ignore_ascii_case("close") => (true, false),
        _ => (false, option.eq_ignore_ascii_case("keep-alive")),
    });
    let mut is_persistent =
        options.try_fold(!is_old, |before, (close, keep)| (!close).then_some(before || keep)) == Some(true);
    drop(options);
    // RFC 9112 §6.3
    let body = if is_upgrade || method == Method::HEAD || matches!(status.as_u16(), 204 | 304) {
        is_persistent &= !is_upgrade;
        if content_length(&mut fields).is_err() {
            fields.remove(header::CONTENT_LENGTH);
            is_persistent = false;
        }
        BodyDecoder::Length(0)
    } else if is_chunked(&fields)? {
        if is_old {
            return Err(InvalidResponse::Length);
        }
        // A target that sends both might not agree about the end.
        is_persistent &= fields.remove(header::CONTENT_LENGTH).is_none();
        is_persistent &= tokens(&fields, &header::TRANSFER_ENCODING).count() == 1;
        BodyDecoder::ChunkLine
    } else {
        is_persistent &= !fields.contains_key(header::TRANSFER_ENCODING);
        content_length(&mut fields)?.map_or(BodyDecoder::UntilClose, BodyDecoder::Length)
    };
    is_persistent &= !matches!(body, BodyDecoder::UntilClose);
    let mut response = Response::new(());
    (*response.status_mut(), *response.headers_mut()) = (status, fields);
    Ok(Some(Head { response, body, is_persistent }))
}

/// Returns whether `Transfer-Encoding` means chunks. Visitors could not decode another coding, because they don't get this field.
fn is_chunked(fields: &HeaderMap) -> Result<bool, InvalidResponse> {
    let mut has_chunks = false;
    let values = fields.get_all(header::TRANSFER_ENCODING).iter();
    for coding in
        values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
    {
        let is = |name: &str| coding.eq_ignore_ascii_case(name.as_bytes());
        if is("chunked") {
            has_chunks = true;
        } else if !is("") && (has_chunks || !["identity", "binary", "8bit", "none"].into_iter().any(is)) {
            return Err(InvalidResponse::Length);
        }
    }
    Ok(has_chunks)
}

/// The values share the memory of `section`.
fn field_map(section: &Bytes, fields: &[Header<'_>]) -> Result<HeaderMap, httparse::Error> {
    let mut map = HeaderMap::with_capacity(fields.len() + ADDED_FIELDS);
    for Header { name, value } in fields {
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| httparse::Error::HeaderName)?;
        let value = HeaderValue::from_maybe_shared(section.slice_ref(value));
        map.append(name, value.map_err(|_| httparse::Error::HeaderValue)?);
    }
    Ok(map)
}

/// Reads `Content-Length`. Repetitions of the same number are removed (RFC 9110 §8.6).
fn content_length(fields: &mut HeaderMap) -> Result<Option<u64>, InvalidResponse> {
    let mut length = None;
    let mut count = 0;
    for value in fields.get_all(header::CONTENT_LENGTH) {
        for text in value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
            let add = |sum: u64, byte: &u8| {
                sum.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into())
            };
            let number = text.iter().try_fold(0, add).filter(|_| !text.is_empty());
            // hyper reserves the largest numbers.
            let number = number.filter(|number| *number <= i64::MAX as u64);
            if number.is_none() || length.is_some() && length != number {
                return Err(InvalidResponse::Length);
            }
            (length, count) = (number, count + 1);
        }
    }
    if let Some(length) = length.filter(|_| count > 1) {
        fields.insert(header::CONTENT_LENGTH, length.into());
    }
    Ok(length)
}

/// Decodes a body. Each variant is what it expects next.
#[derive(Debug)]
pub(super) enum BodyDecoder {
    /// This many bytes, and then the end.
    Length(u64),
    UntilClose,
    ChunkLine,
    /// This many bytes, and then the end of a line.
    Chunk(u64),
    Trailers(Section),
}

impl BodyDecoder {
    pub(super) fn is_complete(&self) -> bool {
        matches!(self, Self::Length(0))
    }

    /// Returns none if it needs more input, or is complete. Clears `is_persistent` if the body is untidy.
    pub(super) fn decode(
        &mut self,
        input: &mut BytesMut,
        is_persistent: &mut bool,
    ) -> Result<Option<Frame<Bytes>>, InvalidResponse> {
        while !input.is_empty() {
            match self {
                Self::Length(0) => break,
                Self::Chunk(0) => match input[..] {
                    [b'\r'] => break,
                    [b'\r', b'\n', ..] => {
                        input.advance(2);
                        *self = Self::ChunkLine;
                    }
                    [b'\n', ..] => {
                        input.advance(1);
                        (*self, *is_persistent) = (Self::ChunkLine, false);
                    }
                    _ => return Err(InvalidResponse::Chunk),
                },
                Self::Length(rest) | Self::Chunk(rest) => {
                    let length = (*rest).min(input.len() as u64);
                    *rest -= length;
                    return Ok(Some(Frame::data(input.split_to(length as usize).freeze())));
                }
                Self::UntilClose => return Ok(Some(Frame::data(input.split().freeze()))),
                Self::ChunkLine => {
                    let Some(size) = take_chunk_line(input, is_persistent)? else { break };
                    *self = if size == 0 { Self::Trailers(Section::default()) } else { Self::Chunk(size) };
                }
                Self::Trailers(section) => {
                    let Some(section) = section.take(input)? else { break };
                    *self = Self::Length(0);
                    return Ok(parse_trailers(&section)
                        .or_else(|_| {
                            *is_persistent = false;
                            parse_trailers(&repair_fields(&section)?.into())
                        })?
                        .map(Frame::trailers));
                }
            }
        }
        Ok(None)
    }
}

/// Returns the size of the next chunk.
fn take_chunk_line(input: &mut BytesMut, is_persistent: &mut bool) -> Result<Option<u64>, InvalidResponse> {
    let Some(end) = memchr::memchr(b'\n', &input[..input.len().min(CHUNK_LINE_MAX)]) else {
        return if input.len() < CHUNK_LINE_MAX { Ok(None) } else { Err(InvalidResponse::Chunk) };
    };
    // Within an extension, programs disagree on whether LF alone ends the line.
    let size = if input[..end].ends_with(b"\r") || input[..end].contains(&b';') {
        httparse::parse_chunk_size(&input[..=end])
    } else {
        *is_persistent = false;
        httparse::parse_chunk_size(&[&input[..end], b"\r\n"].concat())
    };
    match size {
        Ok(Status::Complete((_, size))) if input[0].is_ascii_hexdigit() => {
            input.advance(end + 1);
            Ok(Some(size))
        }
        _ => Err(InvalidResponse::Chunk),
    }
}

fn parse_trailers(section: &Bytes) -> Result<Option<HeaderMap>, InvalidResponse> {
    if matches!(section[..], [b'\r', b'\n'] | [b'\n']) {
        return Ok(None);
    }
    match httparse::parse_headers(section, &mut vec![httparse::EMPTY_HEADER; FIELDS_MAX])? {
        Status::Complete((_, fields)) => Ok(Some(field_map(section, fields)?)),
        Status::Partial => Err(InvalidResponse::Chunk),
    }
}

/// Describes the response in `bytes`, which arrive in pieces of this size.
#[cfg(any(test, fuzzing))]
fn describe(bytes: &[u8], method: &Method, piece: usize) -> Result<String, InvalidResponse> {
    let mut input = BytesMut::new();
    let mut decoder = HeadDecoder::default();
    let mut head = None;
    let mut body = Vec::new();
    for piece in bytes.chunks(piece) {
        input.extend_from_slice(piece);
        if head.is_none() {
            head = decoder.decode(&mut input, method)?;
        }
        while let Some(head) = &mut head
            && let Some(frame) = head.body.decode(&mut input, &mut head.is_persistent)?
        {
            let trailers = |frame: Frame<Bytes>| format!("{:?}", frame.trailers_ref().map(HeaderMap::len));
            body.extend(frame.into_data().unwrap_or_else(|frame| trailers(frame).into()));
        }
    }
    let Some(Head { response, body: decoder, is_persistent }) = head else { return Ok("waits".into()) };
    let end = if decoder.is_complete() { "ends" } else { "continues" };
    let next = if is_persistent && input.is_empty() { "keep" } else { "close" };
    Ok(format!("{} [{}] {end} {next}", response.status().as_u16(), String::from_utf8_lossy(&body)))
}

/// Called by [`crate::fuzz`]: the result does not depend on how the bytes arrive, and a repair gives a valid header.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let [whole, single] = [usize::MAX, 1].map(|piece| describe(bytes, &Method::GET, piece).ok());
    assert_eq!(whole, single);
    if let Ok(repaired) = repair_head(bytes) {
        let parsed = parse_head(&repaired.into(), &Method::GET);
        assert!(!matches!(parsed, Err(InvalidResponse::Syntax(_) | InvalidResponse::Protocol)));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CHUNKED: &str = "HTTP/1.1 200 OK|Transfer-Encoding: chunked||";

    fn check(method: &Method, text: &str, expected: &Result<&str, InvalidResponse>) {
        for piece in [1, 2, 7, usize::MAX] {
            let found = describe(text.replace('|', "\r\n").as_bytes(), method, piece);
            assert_eq!(found.as_deref(), expected.as_deref(), "{:.200} in pieces of {piece}", text);
        }
    }

    #[test]
    fn the_end_of_a_response_is_found() {
        use InvalidResponse::{Length, Protocol};
        for (text, expected) in [
            ("HTTP/1.1 200 OK|Content-Length: 2||ab", Ok("200 [ab] ends keep")),
            ("|HTTP/1.1 200\ncontent-length:2\n\nab", Ok("200 [ab] ends keep")),
            ("HTTP/1.1 200 OK|Content-Length: 3||ab", Ok("200 [ab] continues keep")),
            ("HTTP/1.1 200 OK|Content-Length: 1||aHTTP/1.1 200 OK||", Ok("200 [a] ends close")),
            ("HTTP/1.1 200 OK|Content-Length: 1, 1|Content-Length: 1||a", Ok("200 [a] ends keep")),
            ("HTTP/1.1 200 OK|Content-Length: 1|Content-Length: 2||a", Err(Length)),
            ("HTTP/1.1 200 OK|Content-Length: +1||a", Err(Length)),
            ("HTTP/1.1 200 OK|Content-Length:||", Err(Length)),
            ("HTTP/1.1 200 OK|Content-Length: 18446744073709551615||", Err(Length)),
            ("HTTP/1.1 200 OK|Connection: keep-alive, Close|Content-Length: 0||", Ok("200 [] ends close")),
            ("HTTP/1.0 200 OK|Content-Length: 0||", Ok("200 [] ends close")),
            ("HTTP/1.0 200 OK|Connection: Keep-Alive|Content-Length: 0||", Ok("200 [] ends keep")),
            ("HTTP/1.0 200 OK|Transfer-Encoding: chunked||", Err(Length)),
            ("HTTP/1.1 200 OK||ab", Ok("200 [ab] continues close")),
            ("HTTP/1.1 200 OK|Transfer-Encoding: chunked, gzip||0||", Err(Length)),
            ("HTTP/1.1 200 OK|Transfer-Encoding: gzip, chunked||0||", Err(Length)),
            ("HTTP/1.1 200 OK|Transfer-Encoding: identity|Content-Length: 1||a", Ok("200 [a] ends close")),
            ("HTTP/1.1  200  OK|A : 1|Content-Length: 1||a", Ok("200 [a] ends close")),
            ("HTTP/1.1 100 Continue|A : 1||HTTP/1.1 204 None||", Ok("204 [] ends close")),
            ("HTTP/1.1 200 OK|Transfer-Encoding: chunked|Content-Length: 9||0||", Ok("200 [] ends close")),
            ("HTTP/1.1 304 Not Modified|Content-Length: 9||", Ok("304 [] ends keep")),
            (
                "HTTP/1.1 100 Continue||HTTP/1.1 103 Hints|Link: a||HTTP/1.1 204 None||",
                Ok("204 [] ends keep"),
            ),
            ("HTTP/1.1 101 Switching|Upgrade: websocket||", Ok("101 [] ends close")),
            ("HTTP/1.1 200 OK|Server: a|", Ok("waits")),
            ("SSH-2.0-OpenSSH|", Err(Protocol)),
            ("RTSP/1.0 200 OK||", Err(Protocol)),
            ("HTTP/1.1 099 Low||", Err(Protocol)),
            ("HTTP/1.1 200 OK|Content-Length : 1||", Err(Length)),
        ] {
            check(&Method::GET, text, &expected);
        }
        check(&Method::HEAD, "HTTP/1.1 200 OK|Content-Length: 9||", &Ok("200 [] ends keep"));
        check(&Method::HEAD, CHUNKED, &Ok("200 [] ends keep"));
    }

    #[test]
    fn chunks_are_decoded() {
        use InvalidResponse::Chunk;
        for (chunks, expected) in [
            ("1|a|A;x=y|bcdefghijk|0||", Ok("200 [abcdefghijk] ends keep")),
            ("1|a|0|Sum: 1|Sum: 2||", Ok("200 [aSome(2)] ends keep")),
            ("1|a|0|", Ok("200 [a] continues keep")),
            ("0||x", Ok("200 [] ends close")),
            ("1|ab|0||", Err(Chunk)),
            ("|", Err(Chunk)),
            ("1\na\n0||", Ok("200 [a] ends close")),
            ("1;x\na|0||", Err(Chunk)),
            ("0|Sum : 1||", Ok("200 [Some(1)] ends close")),
            ("-1|", Err(Chunk)),
            ("10000000000000000|", Err(Chunk)),
            (&format!("1;{}|", "x".repeat(CHUNK_LINE_MAX)), Err(Chunk)),
        ] {
            check(&Method::GET, &format!("{CHUNKED}{chunks}"), &expected);
        }
    }

    #[test]
    fn header_sections_have_limits() {
        let fields = |count| format!("HTTP/1.1 204 None|{}|", "a: 1|".repeat(count));
        check(&Method::GET, &fields(FIELDS_MAX), &Ok("204 [] ends keep"));
        check(&Method::GET, &fields(FIELDS_MAX + 1), &Err(InvalidResponse::TooLarge));
        let long = format!("HTTP/1.1 204 None|a: {}", "1".repeat(SECTION_MAX));
        check(&Method::GET, &long, &Err(InvalidResponse::TooLarge));
    }

    proptest! {
        #[test]
        fn random_responses_are_decoded_in_the_same_way_in_any_pieces(
            text in "(\r?\n)?( ?HTTP/1\\.[012]  ?(200|204|100) A\r?\n\
                (( ?content-length ?: [0-9, ]{0,3}|transfer-encoding: (chunked|identity)|connection: close|[a-z: \r\x01]{0,5})\r?\n){0,3}\r?\n){1,2}\
                ([0-3a;]{0,3}\r?\n){0,6}"
        ) {
            fuzz(text.as_bytes());
        }
    }
}
