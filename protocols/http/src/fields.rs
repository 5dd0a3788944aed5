//! Header sections for servers that don't follow the RFCs: writes them as most clients do, and repairs those of responses. Pure.

use http::{HeaderName, HeaderValue};

/// Words whose usual spelling has more than one capital.
const SPELLINGS: [&str; 6] = ["WebSocket", "SOAPAction", "MD5", "DNT", "TE", "IP"];
/// Fields that say where a response ends. They are never repaired.
const FRAMING: [&str; 2] = ["content-length", "transfer-encoding"];
/// Fields that protect visitors. They are kept even if their name has wrong characters.
const PROTECTIVE: [&str; 13] = [
    "set-cookie",
    "cache-control",
    "clear-site-data",
    "content-disposition",
    "content-security-policy",
    "cross-origin-embedder-policy",
    "cross-origin-opener-policy",
    "cross-origin-resource-policy",
    "permissions-policy",
    "referrer-policy",
    "strict-transport-security",
    "x-content-type-options",
    "x-frame-options",
];
/// Most bytes before `HTTP` that browsers skip, such as a byte-order mark.
const SKIPPED_MAX: usize = 4;

/// Why a response can't be repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RepairError {
    /// It has no status line.
    #[error("the response is not HTTP/1")]
    Protocol,
    /// Programs could disagree about its end.
    #[error("the Content-Length or Transfer-Encoding of the response is malformed")]
    Framing,
    /// A cookie or security field follows a bare CR. The target might mean it, or a visitor might have injected it.
    #[error("a line of the response ends with CR alone")]
    HiddenField,
}

/// Appends a field with the usual capitals, because small servers compare names exactly.
pub fn encode_field(output: &mut Vec<u8>, name: &HeaderName, value: &HeaderValue) {
    for word in name.as_str().as_bytes().split(|byte| *byte == b'-') {
        let start = output.len();
        let usual =
            SPELLINGS.iter().map(|usual| usual.as_bytes()).find(|usual| usual.eq_ignore_ascii_case(word));
        output.extend_from_slice(usual.unwrap_or(word));
        output.push(b'-');
        output[start].make_ascii_uppercase();
    }
    output.pop();
    for part in [b": ", value.as_bytes(), b"\r\n"] {
        output.extend_from_slice(part);
    }
}

fn after_protocol(start: &[u8]) -> Option<&[u8]> {
    let at = start.windows(4).take(SKIPPED_MAX + 1).position(|word| word.eq_ignore_ascii_case(b"http"))?;
    Some(&start[at + 4..])
}

/// Returns whether a response can begin with these bytes. Other protocols might never send the end of a line.
#[must_use]
pub fn might_be_response(start: &[u8]) -> bool {
    start.len() < SKIPPED_MAX + 4 || after_protocol(start).is_some()
}

/// Returns the minor version and the status in a status line.
#[must_use]
pub fn read_status(line: &[u8]) -> Option<(u8, u16)> {
    let mut words = after_protocol(line)?.split(u8::is_ascii_whitespace);
    let is_new = matches!(words.next()?, [b'/', b'1', b'.', b'1'..=b'9'] | [b'/', b'2'..=b'9', ..]);
    let digits = words.find(|word| !word.is_empty())?.split(|byte| !byte.is_ascii_digit()).next()?;
    let status = str::from_utf8(digits).ok()?.parse().ok().filter(|status| (100..1000).contains(status))?;
    Some((is_new.into(), status))
}

/// Returns a valid status line and header section, with the empty line.
///
/// # Errors
/// See [`RepairError`].
pub fn repair_head(head: &[u8]) -> Result<Vec<u8>, RepairError> {
    let mut parts = head.splitn(2, |byte| *byte == b'\n');
    let line = parts.next().unwrap_or_default();
    let (minor, status) = read_status(line).ok_or(RepairError::Protocol)?;
    if mentions_framing(line) {
        return Err(RepairError::Framing);
    }
    Ok([
        format!("HTTP/1.{minor} {status} \r\n").into_bytes(),
        repair_fields(parts.next().unwrap_or_default())?,
    ]
    .concat())
}

/// Returns valid fields, with the empty line. Joins folded lines, replaces control characters by spaces (RFC 9110 §5.5), and drops
/// lines that browsers ignore.
///
/// # Errors
/// See [`RepairError`].
pub fn repair_fields(section: &[u8]) -> Result<Vec<u8>, RepairError> {
    let mut fields: Vec<Vec<u8>> = Vec::new();
    for line in section.split(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.split(|byte| *byte == b'\r').skip(1).any(|rest| protective_name(rest).is_some()) {
            return Err(RepairError::HiddenField);
        }
        match (line, fields.last_mut()) {
            ([], _) => {}
            ([b' ' | b'\t', ..], Some(field)) => {
                field.push(b'\r');
                field.extend_from_slice(line.trim_ascii_start());
            }
            _ => fields.push(line.to_vec()),
        }
    }
    let mut output = Vec::with_capacity(section.len());
    for field in fields {
        let (name, value) = field.split_at(name_of(&field).len());
        let is_valid = HeaderName::from_bytes(name).is_ok()
            && HeaderValue::from_bytes(value).is_ok()
            && !value.is_empty();
        if !is_valid && mentions_framing(&field) {
            return Err(RepairError::Framing);
        }
        let name = HeaderName::from_bytes(name.trim_ascii()).ok().or_else(|| protective_name(&field));
        if let Some(name) = name.filter(|_| !value.is_empty()) {
            output.extend_from_slice(name.as_str().as_bytes());
            output.extend(value.iter().map(|byte| if byte.is_ascii_control() { b' ' } else { *byte }));
            output.extend_from_slice(b"\r\n");
        }
    }
    output.extend_from_slice(b"\r\n");
    Ok(output)
}

fn name_of(line: &[u8]) -> &[u8] {
    line.split(|byte| *byte == b':').next().unwrap_or_default()
}

/// Returns the one of `names` that has the same letters as the name in a line.
fn similar_name(names: &[&'static str], line: &[u8]) -> Option<&'static str> {
    let letters = name_of(line).iter().filter(|byte| byte.is_ascii_alphabetic()).map(u8::to_ascii_lowercase);
    names
        .iter()
        .copied()
        .find(|name| line.contains(&b':') && name.bytes().filter(|byte| *byte != b'-').eq(letters.clone()))
}

fn protective_name(line: &[u8]) -> Option<HeaderName> {
    similar_name(&PROTECTIVE, line).map(HeaderName::from_static)
}

/// Some programs also begin a new line after CR.
fn mentions_framing(field: &[u8]) -> bool {
    [field]
        .into_iter()
        .chain(field.split(|byte| *byte == b'\r'))
        .any(|line| similar_name(&FRAMING, line).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_get_their_usual_capitals() {
        for name in ["Host", "Content-Length", "Sec-WebSocket-Key", "SOAPAction", "X-Real-IP", "A--B-"] {
            let mut output = Vec::new();
            encode_field(&mut output, &name.parse().unwrap(), &1.into());
            assert_eq!(output, format!("{name}: 1\r\n").as_bytes());
        }
    }

    #[test]
    fn fields_are_repaired_unless_they_affect_the_framing() {
        for (fields, expected) in [
            ("X-Frame-Options : DENY|Content-Length: 1|", Some("x-frame-options: DENY|content-length: 1|")),
            ("Set-Cookie: a=\x01b;|\tSecure|", Some("set-cookie: a= b; Secure|")),
            ("Set Cookie: a=b|", Some("set-cookie: a=b|")),
            ("A: 1| Set-Cookie: a=b|", Some("a: 1 Set-Cookie: a=b|")),
            ("A: 1\rX-Frame-Options: DENY|", None),
            ("A: 1\rB: 2|", Some("a: 1 B: 2|")),
            ("Vary: a,| Content-Length|", Some("vary: a, Content-Length|")),
            ("no colon|Odd Name: 1| more|: 1|", Some("")),
            ("Content-Length : 1|", None),
            ("Content-Length: 1| 2|", None),
            ("Content-Length| : 2|", None),
            ("A: 1| Content-Length: 2|", None),
            ("A: 1\rTransfer-Encoding: chunked|", None),
            ("Transfer-Encoding: \x0bchunked|", None),
        ] {
            let bytes = |text: &str| format!("{text}|").replace('|', "\r\n").into_bytes();
            assert_eq!(repair_fields(&bytes(fields)).ok(), expected.map(bytes), "{fields:?}");
        }
    }
}
