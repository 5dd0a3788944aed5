//! Converts names and values to and from the forms that the APIs use.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{iter, net::IpAddr};

use pangolin_core::{HostName, model::record::RecordKind};

/// Maximum number of bytes in one string of a TXT record (RFC 1035 §3.3).
const STRING_MAX: usize = 255;

/// The base of `\DDD` in texts.
#[derive(Clone, Copy, Default)]
pub(crate) enum Escapes {
    /// As in zone files.
    #[default]
    Decimal = 10,
    /// As in Route 53.
    Octal = 8,
}

/// Returns the names that the provider's zone can have, the longest first.
pub(crate) fn zone_candidates(zone: &HostName) -> Vec<HostName> {
    iter::successors(Some(zone.clone()), |name| name.parent().filter(|parent| parent.parent().is_some()))
        .collect()
}

/// Returns the labels of `name` before `zone`, or `None` for the zone itself.
pub(crate) fn relative<'a>(name: &'a HostName, zone: &HostName) -> Option<&'a str> {
    name.as_str().strip_suffix(zone.as_str())?.strip_suffix('.')
}

/// Parses a full name. Returns `None` for names that the cluster can't have.
pub(crate) fn parse_name(text: &str) -> Option<HostName> {
    text.replace("\\052", "*").parse().ok()
}

/// Encodes a part of a URL (RFC 3986 §2.3).
pub(crate) fn url_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns a value in the form that the leader compares.
pub(crate) fn parse_value(kind: RecordKind, text: &str, escapes: Escapes) -> String {
    if kind == RecordKind::Txt {
        return unquote(text, escapes).unwrap_or_else(|| text.to_owned());
    }
    text.parse::<IpAddr>()
        .map_or_else(|_| text.trim_end_matches('.').to_ascii_lowercase(), |address| address.to_string())
}

/// Returns a value as a zone file contains it.
pub(crate) fn format_value(kind: RecordKind, value: &str, escapes: Escapes) -> String {
    let escape = |&byte: &u8| match (byte, escapes) {
        (b'"' | b'\\', _) => format!("\\{}", char::from(byte)),
        (b' '..=b'~', _) => char::from(byte).to_string(),
        (_, Escapes::Decimal) => format!("\\{byte:03}"),
        (_, Escapes::Octal) => format!("\\{byte:03o}"),
    };
    match kind {
        RecordKind::Txt => {
            let strings = value.as_bytes().chunks(STRING_MAX).map(|bytes| bytes.iter().map(escape).collect());
            format!("\"{}\"", strings.collect::<Vec<String>>().join("\" \""))
        }
        RecordKind::Cname => format!("{value}."),
        _ => value.to_owned(),
    }
}

/// Joins quoted strings. Returns `None` if the text has another form.
fn unquote(text: &str, escapes: Escapes) -> Option<String> {
    let mut bytes = text.strip_prefix('"')?.bytes();
    let mut value = Vec::new();
    let mut is_quoted = true;
    while let Some(byte) = bytes.next() {
        match (byte, is_quoted) {
            (b'"', _) => is_quoted = !is_quoted,
            (b' ', false) => {}
            (_, false) => return None,
            (b'\\', true) => value.push(match bytes.next()? {
                first @ b'0'..=b'9' => {
                    let digits = [first, bytes.next()?, bytes.next()?];
                    u8::from_str_radix(str::from_utf8(&digits).ok()?, escapes as u32).ok()?
                }
                escaped => escaped,
            }),
            (_, true) => value.push(byte),
        }
    }
    (!is_quoted).then(|| String::from_utf8_lossy(&value).into_owned())
}
