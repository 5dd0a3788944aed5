//! Names of DNS records.

use std::{borrow::Borrow, fmt, ops::Deref, str::FromStr};

use serde::{Deserialize, Serialize};

use super::{HostName, LABEL_MAX, NameError, too_long};

/// Maximum length of a name in wire format, with the length of each label and the root (RFC 1035 §2.3.4).
const WIRE_MAX: usize = 255;
const KIND: &str = "DNS name";

/// The name of a DNS record. Unlike a host name, it can have any characters (RFC 2181 §11), for example
/// `office\032laser._ipp._tcp.example.com`.
///
/// Characters that are not allowed in host names are stored as `\DDD`, so every dot separates two labels. This is why
/// the functions of [`HostName`] that compare and split names also work for these names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DnsName(HostName);

impl DnsName {
    /// Returns the name as a host name, or `None` if it has characters that are not allowed there.
    #[must_use]
    pub fn host(&self) -> Option<HostName> {
        self.as_str().parse().ok()
    }
}

impl Deref for DnsName {
    type Target = HostName;

    fn deref(&self) -> &HostName {
        &self.0
    }
}

impl Borrow<HostName> for DnsName {
    fn borrow(&self) -> &HostName {
        &self.0
    }
}

impl From<HostName> for DnsName {
    fn from(name: HostName) -> Self {
        Self(name)
    }
}

impl From<DnsName> for String {
    fn from(name: DnsName) -> Self {
        name.0.into()
    }
}

impl TryFrom<String> for DnsName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl fmt::Display for DnsName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for DnsName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl FromStr for DnsName {
    type Err = NameError;

    /// Parses a name as users write it, or as in a zone file, with `\DDD` and `\X` for one character.
    fn from_str(text: &str) -> Result<Self, NameError> {
        if let Ok(host) = text.parse() {
            return Ok(Self(host));
        }
        if text.is_empty() || text == "." {
            return Err(NameError::Empty { kind: KIND });
        }
        let refuse = |rule| NameError::Character { kind: KIND, name: text.escape_debug().to_string(), rule };
        let labels =
            labels(text).ok_or_else(|| refuse("write a backslash as \\\\, or as \\DDD with three digits"))?;
        let length: usize = labels.iter().map(|label| label.len() + 1).sum();
        if length >= WIRE_MAX {
            return Err(too_long(KIND, text, length, WIRE_MAX - 2));
        }
        let mut name = String::with_capacity(length);
        for (position, label) in labels.iter().enumerate() {
            if label.is_empty() {
                return Err(refuse("labels are separated by single dots"));
            }
            if label.len() > LABEL_MAX {
                return Err(too_long(
                    "label of a DNS name",
                    &String::from_utf8_lossy(label),
                    label.len(),
                    LABEL_MAX,
                ));
            }
            // Names of services are UTF-8 (RFC 6763 §4.1.1). Clients look up all other names in the `xn--` form.
            let of_service = labels.get(position + 1).is_some_and(|next| next.starts_with(b"_"));
            if !text.is_ascii() && !label.is_ascii() && !of_service {
                return Err(refuse("write other alphabets in their xn-- form"));
            }
            if position > 0 {
                name.push('.');
            }
            write_label(&mut name, label, position == 0);
        }
        Ok(Self(HostName(name.into())))
    }
}

/// Returns the labels of a name, or `None` if an escape sequence is incomplete.
fn labels(text: &str) -> Option<Vec<Vec<u8>>> {
    let mut labels = vec![Vec::new()];
    let mut rest = text.as_bytes();
    while let Some((&byte, behind)) = rest.split_first() {
        rest = behind;
        let byte = match byte {
            // The last dot ends the name.
            b'.' if rest.is_empty() => break,
            b'.' => {
                labels.push(Vec::new());
                continue;
            }
            b'\\' => unescape(&mut rest)?,
            other => other,
        };
        labels.last_mut()?.push(byte);
    }
    Some(labels)
}

/// Parses the part of an escape sequence after the backslash, as in zone files (RFC 1035 §5.1): three digits, or one
/// other character. `None` if it is incomplete.
pub fn unescape(rest: &mut &[u8]) -> Option<u8> {
    let (byte, used) = match **rest {
        [a @ b'0'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', ..] => {
            let number = [a, b, c].iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
            (u8::try_from(number).ok()?, 3)
        }
        [b'0'..=b'9', ..] | [] => return None,
        [other, ..] => (other, 1),
    };
    *rest = &rest[used..];
    Some(byte)
}

fn write_label(name: &mut String, label: &[u8], first: bool) {
    if first && label == b"*" {
        return name.push('*');
    }
    for byte in label.to_ascii_lowercase() {
        if byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_' {
            name.push(char::from(byte));
        } else {
            name.push_str(&format!("\\{byte:03}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_names_can_have_any_characters() {
        for (text, stored) in [
            ("WWW.z.test.", "www.z.test"),
            ("*.z.test", "*.z.test"),
            (r"Office\032Laser._ipp._tcp.z.test", r"office\032laser._ipp._tcp.z.test"),
            ("Office Laser._ipp._tcp.z.test.", r"office\032laser._ipp._tcp.z.test"),
            (r"a\.b.z.test", r"a\046b.z.test"),
            (r"a\\b.z.test", r"a\092b.z.test"),
            ("-x.*.z.test", r"-x.\042.z.test"),
            ("Büro._ipp._tcp.z.test", r"b\195\188ro._ipp._tcp.z.test"),
            (r"b\195\188ro.z.test", r"b\195\188ro.z.test"),
        ] {
            let name: DnsName = text.parse().expect(text);
            assert_eq!(name.as_str(), stored);
            assert_eq!(stored.parse(), Ok(name.clone()), "{stored}");
            assert!(name.is_within(&"z.test".parse().expect("a host name")), "{stored}");
            assert_eq!(name.host().is_some(), !stored.contains('\\') && !stored.starts_with('-'), "{stored}");
        }
        let dotted: DnsName = r"a\.z.test".parse().expect("a name");
        assert!(!dotted.is_within(&"z.test".parse().expect("a host name")));
    }

    #[test]
    fn invalid_dns_names_are_refused_with_the_reason() {
        let long = "a b".repeat(22);
        let longer = vec!["a b"; 64].join(".");
        for (text, why) in [
            ("", "empty"),
            (".", "empty"),
            ("a b..c", "single dots"),
            (r"a\25", "three digits"),
            (r"a\256", "three digits"),
            ("a\\", "three digits"),
            ("grün.z.test", "xn--"),
            (&long, "63 are allowed"),
            (&longer, "253 are allowed"),
        ] {
            let error = text.parse::<DnsName>().expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
