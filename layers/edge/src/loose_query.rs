//! Percent-encodes the characters in HTTP/1 queries that hyper would refuse, such as those of `?json={"watt":1}`.
//!
//! Changing any other byte could move the end of a request. So this continues after a request only if its length is known.

use std::io::Write as _;

/// Where in a request the next byte is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum QueryEscaper {
    /// Before the method. Empty lines are allowed here.
    #[default]
    Start,
    Path,
    Query,
    /// Within another line of the header section.
    Line,
    LineStart,
    /// After this many bytes of the body.
    Body(u64),
    /// The connection is not HTTP/1.
    Off,
}

impl QueryEscaper {
    /// Returns other bytes for the `input`, if it needs changes. `ends_after` says whether the body of the current request has
    /// exactly this length. It is asked only between two reads, so pipelined requests stay as they are.
    pub(crate) fn escape(&mut self, input: &[u8], ends_after: impl FnOnce(u64) -> bool) -> Option<Vec<u8>> {
        if matches!(*self, Self::Body(length) if ends_after(length)) {
            *self = Self::Start;
        }
        let mut at = 0;
        let mut query = 0..0;
        while let Some(byte) = input.get(at) {
            let rest = &input[at..];
            let (used, next) = match (*self, byte) {
                (Self::Off, _) => break,
                (Self::Body(length), _) => (rest.len(), Self::Body(length.saturating_add(rest.len() as u64))),
                (Self::Start, b'\r' | b'\n') | (Self::LineStart, b'\r') => (1, *self),
                (Self::LineStart, b'\n') => (1, Self::Body(0)),
                (_, b'\n') => (1, Self::LineStart),
                (Self::Path, b'?') => (1, Self::Query),
                (Self::Start | Self::Path, _) => (1, Self::Path),
                (Self::Line | Self::LineStart, _) | (Self::Query, b' ') => {
                    (memchr::memchr(b'\n', rest).unwrap_or(rest.len()), Self::Line)
                }
                (Self::Query, _) => {
                    query = at..at + memchr::memchr2(b' ', b'\n', rest).unwrap_or(rest.len());
                    (query.len(), Self::Query)
                }
            };
            (at, *self) = (at + used, next);
        }
        let escaped = escape_query(&input[query.clone()])?;
        Some([&input[..query.start], &escaped, &input[query.end..]].concat())
    }
}

fn escape_query(query: &[u8]) -> Option<Vec<u8>> {
    let is_text = str::from_utf8(query).is_ok();
    let is_refused = |byte: &u8| b"\"<>".contains(byte) || !(is_text || byte.is_ascii());
    let mut output = query.iter().any(is_refused).then(Vec::new)?;
    for byte in query {
        match is_refused(byte) {
            true => write!(output, "%{byte:02X}").ok()?,
            false => output.push(*byte),
        }
    }
    Some(output)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_queries_change(query in "[a\"<?]{0,6}", body in "(GET /\\?\" |\r\n|\"){0,8}", piece in 1..80_usize, has_length: bool) {
            let request = |query: &str| format!("\r\nPUT /\"?{query} HTTP/1.1\r\nA: ?\"\n\r\n{body}");
            let sent = request(&query);
            let escaped = request(&query.replace('"', "%22").replace('<', "%3C"));
            let mut escaper = QueryEscaper::default();
            for expected in [&escaped, if has_length { &escaped } else { &sent }] {
                let pieces = sent.as_bytes().chunks(piece).flat_map(|input| {
                    escaper.escape(input, |length| has_length && length == body.len() as u64).unwrap_or(input.to_vec())
                });
                prop_assert_eq!(pieces.collect::<Vec<u8>>(), expected.as_bytes());
            }
        }
    }
}
