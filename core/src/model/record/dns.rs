//! DNS records that operators add to their zones.

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use serde::{Deserialize, Serialize};

use crate::{
    model::Refusal,
    values::{HostName, InvalidValue, unescape},
};

/// Maximum number of values in a record set.
pub(crate) const RECORD_DATA_MAX: usize = 64;
/// Maximum length of a TXT value, in bytes. It fits into a DNS answer over TCP.
pub(crate) const TXT_MAX: usize = 4096;

/// One value of a DNS record set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecordData {
    /// IPv4 address.
    A(Ipv4Addr),
    /// IPv6 address.
    Aaaa(Ipv6Addr),
    /// Text with any bytes. It is split into character strings of 255 bytes in DNS answers. [`Self::from_strings`]
    /// chooses between this variant and [`Self::Strings`].
    Txt(Vec<u8>),
    /// Alias.
    Cname(HostName),
    /// Name server.
    Ns(HostName),
    /// Mail exchanger: preference, host.
    Mx(u16, HostName),
    /// Service: priority, weight, port, host.
    Srv(u16, u16, u16, HostName),
    /// Certification authority authorization: flags, tag, value.
    Caa(u8, String, Vec<u8>),
    /// Another type: its number, and its data in wire format without compression.
    Other(u16, Vec<u8>),
    /// The name does not accept mail (RFC 7505).
    NullMx,
    /// The service is not available (RFC 2782, a target of "."): priority, weight, port.
    NullSrv(u16, u16, u16),
    /// Text in character strings of at most 255 bytes, if [`Self::Txt`] would split it differently.
    Strings(Vec<Vec<u8>>),
}

/// Maximum length of a character string, in bytes (RFC 1035 §3.3).
const STRING_MAX: usize = 255;

/// Types for which version 0.1.0 stored names in lower case: PTR, HINFO, RP, NAPTR.
const LOWER_CASE_KINDS: [u16; 4] = [12, 13, 17, 35];

impl RecordData {
    /// Returns a TXT value with these character strings. Strings above 255 bytes are split.
    #[must_use]
    pub fn from_strings<S: AsRef<[u8]>>(strings: &[S]) -> Self {
        let text: Vec<u8> = strings.iter().flat_map(AsRef::as_ref).copied().collect();
        let divided: Vec<&[u8]> = strings.iter().flat_map(|string| divide(string.as_ref())).collect();
        if strings.is_empty() || divide(&text).eq(divided.iter().copied()) {
            return Self::Txt(text);
        }
        Self::Strings(divided.into_iter().map(<[u8]>::to_vec).collect())
    }

    /// Reads a value exactly as it is printed. The zone files of users need the parser of the DNS server.
    #[must_use]
    pub fn from_printed(kind: RecordKind, text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split(' ').collect();
        Some(match (kind, words.as_slice()) {
            (RecordKind::A, _) => Self::A(text.parse().ok()?),
            (RecordKind::Aaaa, _) => Self::Aaaa(text.parse().ok()?),
            (RecordKind::Txt, _) => Self::from_strings(&unquoted(text)?),
            (RecordKind::Cname, _) => Self::Cname(text.parse().ok()?),
            (RecordKind::Ns, _) => Self::Ns(text.parse().ok()?),
            (RecordKind::Mx, ["0", "."]) => Self::NullMx,
            (RecordKind::Mx, [preference, host]) => Self::Mx(preference.parse().ok()?, host.parse().ok()?),
            (RecordKind::Srv, [priority, weight, port, host]) => {
                let priority = priority.parse().ok()?;
                let weight = weight.parse().ok()?;
                let port = port.parse().ok()?;
                match *host {
                    "." => Self::NullSrv(priority, weight, port),
                    host => Self::Srv(priority, weight, port, host.parse().ok()?),
                }
            }
            (RecordKind::Caa, [flags, tag, value @ ..]) => {
                Self::Caa(flags.parse().ok()?, (*tag).to_owned(), unquoted(&value.join(" "))?.concat())
            }
            (RecordKind::Other(number), ["\\#", _, data]) => Self::Other(number, hex::decode(data).ok()?),
            _ => return None,
        })
    }

    /// Returns the character strings of a TXT value, or `None` for other types.
    #[must_use]
    pub fn strings(&self) -> Option<Vec<&[u8]>> {
        match self {
            Self::Txt(text) => Some(divide(text).collect()),
            Self::Strings(strings) => Some(strings.iter().map(Vec::as_slice).collect()),
            _ => None,
        }
    }

    /// Returns whether two values are equivalent, so that a record set needs only one of them: they differ only in the
    /// division into strings, or in upper and lower case of names.
    fn is_equivalent(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Other(kind, one), Self::Other(other_kind, other)) => {
                kind == other_kind && LOWER_CASE_KINDS.contains(kind) && one.eq_ignore_ascii_case(other)
            }
            _ => {
                self.strings().zip(other.strings()).is_some_and(|(one, other)| one.concat() == other.concat())
            }
        }
    }

    /// Returns the record type.
    #[must_use]
    pub fn kind(&self) -> RecordKind {
        match self {
            Self::A(_) => RecordKind::A,
            Self::Aaaa(_) => RecordKind::Aaaa,
            Self::Txt(_) | Self::Strings(_) => RecordKind::Txt,
            Self::Cname(_) => RecordKind::Cname,
            Self::Ns(_) => RecordKind::Ns,
            Self::Mx(..) | Self::NullMx => RecordKind::Mx,
            Self::Srv(..) | Self::NullSrv(..) => RecordKind::Srv,
            Self::Caa(..) => RecordKind::Caa,
            Self::Other(number, _) => RecordKind::Other(*number),
        }
    }
}

impl fmt::Display for RecordData {
    /// Formats the value as in a zone file, with absolute names.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::A(address) => write!(f, "{address}"),
            Self::Aaaa(address) => write!(f, "{address}"),
            Self::Txt(_) | Self::Strings(_) => {
                let strings = self.strings().unwrap_or_default();
                strings.into_iter().enumerate().try_for_each(|(number, string)| {
                    f.write_str(if number > 0 { " " } else { "" })?;
                    quoted(f, string)
                })
            }
            Self::Cname(name) | Self::Ns(name) => write!(f, "{name}."),
            Self::Mx(preference, host) => write!(f, "{preference} {host}."),
            Self::Srv(priority, weight, port, host) => write!(f, "{priority} {weight} {port} {host}."),
            Self::NullMx => f.write_str("0 ."),
            Self::NullSrv(priority, weight, port) => write!(f, "{priority} {weight} {port} ."),
            Self::Caa(flags, tag, value) => {
                write!(f, "{flags} {tag} ")?;
                quoted(f, value)
            }
            // Generic format (RFC 3597 §5).
            Self::Other(_, data) => {
                write!(f, "\\# {} ", data.len())?;
                data.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }
    }
}

/// Splits a text into character strings. An empty text has one empty string.
fn divide(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.chunks(STRING_MAX).chain(text.is_empty().then_some(text))
}

/// Writes a character string (RFC 1035 §5.1).
fn quoted(f: &mut fmt::Formatter<'_>, bytes: &[u8]) -> fmt::Result {
    f.write_str("\"")?;
    for byte in bytes {
        match byte {
            b'"' | b'\\' => write!(f, "\\{}", char::from(*byte))?,
            b' '..=b'~' => write!(f, "{}", char::from(*byte))?,
            other => write!(f, "\\{other:03}")?,
        }
    }
    f.write_str("\"")
}

/// Reads character strings that [`quoted`] has written, separated by spaces.
fn unquoted(text: &str) -> Option<Vec<Vec<u8>>> {
    let mut rest = text.as_bytes();
    let mut strings = Vec::new();
    while !rest.is_empty() {
        rest = rest.trim_ascii_start().strip_prefix(b"\"")?;
        let mut string = Vec::new();
        loop {
            let (byte, after) = rest.split_first()?;
            rest = after;
            match byte {
                b'"' => break,
                b'\\' => string.push(unescape(&mut rest)?),
                _ => string.push(*byte),
            }
        }
        strings.push(string);
    }
    Some(strings)
}

/// A record type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are the DNS record types")]
pub enum RecordKind {
    A,
    Aaaa,
    Txt,
    Cname,
    Ns,
    Mx,
    Srv,
    Caa,
    Other(u16),
}

/// Names of types without their own variant.
const OTHER_KINDS: &[(&str, u16)] = &[
    ("PTR", 12),
    ("HINFO", 13),
    ("RP", 17),
    ("LOC", 29),
    ("NAPTR", 35),
    ("DS", 43),
    ("SSHFP", 44),
    ("TLSA", 52),
    ("SMIMEA", 53),
    ("OPENPGPKEY", 61),
    ("SVCB", 64),
    ("HTTPS", 65),
    ("SPF", 99),
    ("URI", 256),
];

impl RecordKind {
    /// HTTPS service bindings (RFC 9460).
    pub const HTTPS: Self = Self::Other(65);
    /// Delegation signer (RFC 4034 §5).
    pub const DS: Self = Self::Other(43);

    /// Returns the number of the type.
    #[must_use]
    pub fn number(self) -> u16 {
        match self {
            Self::A => 1,
            Self::Ns => 2,
            Self::Cname => 5,
            Self::Mx => 15,
            Self::Txt => 16,
            Self::Aaaa => 28,
            Self::Srv => 33,
            Self::Caa => 257,
            Self::Other(number) => number,
        }
    }

    /// Returns the type with this number.
    #[must_use]
    pub fn from_number(number: u16) -> Self {
        let named = [Self::A, Self::Ns, Self::Cname, Self::Mx, Self::Txt, Self::Aaaa, Self::Srv, Self::Caa];
        named.into_iter().find(|kind| kind.number() == number).unwrap_or(Self::Other(number))
    }

    /// Returns whether only host names can have records of this type, because users and programs enter these names to
    /// find addresses or mail servers.
    #[must_use]
    pub fn needs_host_name(self) -> bool {
        matches!(self, Self::A | Self::Aaaa | Self::Mx)
    }

    /// Returns whether operators can create records of this type. This excludes generated types (SOA and DNSSEC), types
    /// that are only for communication between servers, and DNAME, which is not supported.
    #[must_use]
    pub fn is_for_operators(self) -> bool {
        let Self::Other(number) = self else { return true };
        let made = matches!(number, 0 | 6 | 39 | 41 | 46..=48 | 50 | 51 | 59 | 60);
        // RFC 6895 §3.1: 128 to 255 are for queries and meta types.
        !made && !(128..=255).contains(&number) && Self::from_number(number) == self
    }
}

impl fmt::Display for RecordKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Other(number) => match OTHER_KINDS.iter().find(|(_, known)| known == number) {
                Some((name, _)) => f.write_str(name),
                None => write!(f, "TYPE{number}"),
            },
            named => f.write_str(&format!("{named:?}").to_uppercase()),
        }
    }
}

impl FromStr for RecordKind {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let upper = text.to_ascii_uppercase();
        let number = upper.strip_prefix("TYPE").and_then(|number| number.parse().ok());
        let listed = OTHER_KINDS.iter().find(|(name, _)| *name == upper).map(|(_, number)| *number);
        if let Some(number) = number.or(listed) {
            return Ok(Self::from_number(number));
        }
        let named = [Self::A, Self::Ns, Self::Cname, Self::Mx, Self::Txt, Self::Aaaa, Self::Srv, Self::Caa];
        let found = named.into_iter().find(|kind| kind.to_string() == upper);
        found.ok_or_else(|| {
            InvalidValue::new(format!(
                "{text:?} is no record type; others than the usual ones are written TYPE123"
            ))
        })
    }
}

/// A record set of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSet {
    /// TTL, in seconds.
    pub ttl: u32,
    /// Values, all of the same type.
    pub data: Vec<RecordData>,
}

impl RecordSet {
    /// Returns the equivalent value in the record set, if there is one, and otherwise `data`. Version 0.1.0 joined the
    /// strings of texts, and stored some names in lower case.
    #[must_use]
    pub fn known_form(&self, data: RecordData) -> RecordData {
        if self.data.contains(&data) {
            return data;
        }
        self.data.iter().find(|known| known.is_equivalent(&data)).cloned().unwrap_or(data)
    }
}

/// Checks whether an operator can create this record set.
///
/// # Errors
/// The reason why it is invalid.
pub fn check_record_set(kind: RecordKind, set: &RecordSet) -> Result<(), Refusal> {
    let refuse = |why: String| Err(Refusal::Invalid(why));
    if !kind.is_for_operators() {
        return refuse(format!(
            "{kind} records cannot be set: the cluster makes them, or does not serve them"
        ));
    }
    if set.data.is_empty() || set.data.len() > RECORD_DATA_MAX || set.data.iter().any(|d| d.kind() != kind) {
        return refuse(format!("a record set has 1 to {RECORD_DATA_MAX} values of its own type"));
    }
    let size = |data: &RecordData| match data {
        RecordData::Txt(bytes) | RecordData::Other(_, bytes) => bytes.len(),
        RecordData::Strings(strings) => strings.iter().map(|string| string.len() + 1).sum(),
        _ => 0,
    };
    if set.data.iter().any(|data| size(data) > TXT_MAX) {
        return refuse(format!("a {kind} value has at most {TXT_MAX} bytes"));
    }
    if set.data.len() > 1 && set.data.contains(&RecordData::NullMx) {
        return refuse("an MX record that says that no mail is taken stands alone (RFC 7505 §3)".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strings_of_a_txt_record_are_kept() {
        let long = "x".repeat(600);
        for (strings, stored, shown) in [
            (&[][..], RecordData::Txt(Vec::new()), r#""""#.to_owned()),
            (&[""], RecordData::Txt(Vec::new()), r#""""#.to_owned()),
            (&["a b"], RecordData::Txt(b"a b".to_vec()), r#""a b""#.to_owned()),
            (&["a", "b"], RecordData::Strings(vec![b"a".to_vec(), b"b".to_vec()]), r#""a" "b""#.to_owned()),
            (&["", "b"], RecordData::Strings(vec![Vec::new(), b"b".to_vec()]), r#""" "b""#.to_owned()),
            (
                &[&long[..]],
                RecordData::Txt(long.clone().into_bytes()),
                format!("\"{}\" \"{}\" \"{}\"", &long[..255], &long[..255], &long[..90]),
            ),
            (
                &[&long[..255], &long[..90]],
                RecordData::Txt(vec![b'x'; 345]),
                format!("\"{}\" \"{}\"", &long[..255], &long[..90]),
            ),
            (
                &[&long[..300], "b"],
                RecordData::Strings(vec![vec![b'x'; 255], vec![b'x'; 45], b"b".to_vec()]),
                format!("\"{}\" \"{}\" \"b\"", &long[..255], &long[..45]),
            ),
        ] {
            let data = RecordData::from_strings(strings);
            assert_eq!((data.to_string(), data), (shown, stored), "{strings:?}");
        }
    }

    #[test]
    fn values_stored_by_the_first_version_are_recognised() {
        let joined = RecordData::Txt(b"ab".to_vec());
        let lower = RecordData::Other(12, b"\x04host\x00".to_vec());
        let set = RecordSet { ttl: 60, data: vec![joined.clone(), lower.clone()] };
        assert_eq!(set.known_form(RecordData::from_strings(&["a", "b"])), joined);
        assert_eq!(set.known_form(RecordData::Other(12, b"\x04Host\x00".to_vec())), lower);
        for other in [RecordData::Txt(b"aB".to_vec()), RecordData::Other(52, b"\x04HOST\x00".to_vec())] {
            assert_eq!(set.known_form(other.clone()), other);
        }
    }
}
