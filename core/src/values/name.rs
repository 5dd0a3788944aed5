//! Validated names. All other code can rely on their format.

mod dns;

use std::{borrow::Cow, fmt, str::FromStr, sync::Arc};

pub use dns::{DnsName, unescape};
use serde::{Deserialize, Serialize};

use crate::values::{
    feature::{self, FeatureLevel},
    typed::host_advice,
};

/// Maximum length of a [`Slug`].
pub const SLUG_MAX: usize = 32;
/// Maximum length of a host name as text, without the trailing dot (RFC 1035 §2.3.4).
pub const HOST_NAME_MAX: usize = 253;
/// Maximum length of a label in a host name (RFC 1035 §2.3.4).
pub const LABEL_MAX: usize = 63;
/// Maximum length of a display name, in characters.
pub const TITLE_MAX: usize = 128;

/// Reasons why a name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("a {kind} cannot be empty")]
    Empty {
        /// Kind of name.
        kind: &'static str,
    },
    /// The name is too long.
    #[error("the {kind} {start:?}… has {length} characters; {limit} are allowed")]
    TooLong {
        /// Kind of name.
        kind: &'static str,
        /// First part of the name.
        start: String,
        /// Its length.
        length: usize,
        /// Maximum length.
        limit: usize,
    },
    /// The name contains a character that is not allowed.
    #[error("the {kind} {name:?} has a character that is not allowed; {rule}")]
    Character {
        /// Kind of name.
        kind: &'static str,
        /// The name.
        name: String,
        /// Allowed characters.
        rule: &'static str,
    },
    /// The name is of another kind, or a value that can't work.
    #[error("invalid {kind} \"{name}\": {reason}")]
    Invalid {
        /// Kind of name.
        kind: &'static str,
        /// The name, escaped.
        name: String,
        /// The problem, and what to write instead.
        reason: String,
    },
}

/// Rule for host names, as a text for errors.
pub(crate) const HOST_RULE: &str = "labels are a-z, 0-9, _ and inner hyphens, separated by single dots";

fn too_long(kind: &'static str, name: &str, length: usize, limit: usize) -> NameError {
    NameError::TooLong { kind, start: name.chars().take(20).collect(), length, limit }
}

/// Checks a display name: any text without control characters, with at most [`TITLE_MAX`] characters. At the first
/// feature level, bytes are counted instead. From level 6 on, it also must not end a line or reverse the text around it.
///
/// # Errors
/// The name is empty, too long, or contains control characters.
pub fn check_title(kind: &'static str, text: &str, level: FeatureLevel) -> Result<(), NameError> {
    if text.trim().is_empty() {
        return Err(NameError::Empty { kind });
    }
    let length = if level >= feature::SECOND { text.chars().count() } else { text.len() };
    if length > TITLE_MAX {
        return Err(too_long(kind, text, length, TITLE_MAX));
    }
    if text.chars().any(char::is_control) {
        // Earlier versions escape the name twice, and all nodes must create the same text.
        let name = if level >= feature::SIXTH { text.to_owned() } else { text.escape_debug().to_string() };
        return Err(NameError::Character { kind, name, rule: "no control characters" });
    }
    match text.chars().find(|c| level >= feature::SIXTH && is_layout_control(*c) && !is_direction_mark(*c)) {
        Some(c) => Err(NameError::Invalid {
            kind,
            name: text.escape_debug().to_string(),
            reason: format!(
                "remove the invisible character U+{:04X}, which ends a line or changes the direction of text",
                u32::from(c)
            ),
        }),
        None => Ok(()),
    }
}

/// Returns whether a character is one of the marks that keyboards for Hebrew and Arabic insert. People can't see them.
pub(crate) fn is_direction_mark(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}')
}

/// Returns whether a character controls terminals, ends a line, or changes the direction of text.
#[must_use]
pub fn is_layout_control(c: char) -> bool {
    c.is_control() || is_direction_mark(c) || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Removes the [layout controls](is_layout_control) from a text. Names that version 0.3 has stored can contain some.
#[must_use]
pub fn without_layout_controls(text: &str) -> String {
    text.replace(is_layout_control, "")
}

/// Returns a host as URLs contain it: with brackets around an IPv6 address.
#[must_use]
pub fn url_host(host: &str) -> Cow<'_, str> {
    if host.contains(':') { Cow::Owned(format!("[{host}]")) } else { Cow::Borrowed(host) }
}

macro_rules! text_type {
    ($name:ident) => {
        impl $name {
            /// Returns the name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;

            fn try_from(s: String) -> Result<Self, NameError> {
                s.parse()
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.as_str().to_owned()
            }
        }
    };
}

/// A short name for URLs and commands: 1 to 32 characters `a-z`, `0-9` and `-`, with `-` only between others.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Slug(Arc<str>);

text_type!(Slug);

impl FromStr for Slug {
    type Err = NameError;

    fn from_str(s: &str) -> Result<Self, NameError> {
        const KIND: &str = "short name";
        if s.is_empty() {
            return Err(NameError::Empty { kind: KIND });
        }
        if s.len() > SLUG_MAX {
            return Err(too_long(KIND, s, s.len(), SLUG_MAX));
        }
        let inner = s.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if !inner || s.starts_with('-') || s.ends_with('-') {
            let rule = "use a-z, 0-9 and inner hyphens";
            let reason = match Self::from_title(s) {
                Some(near) => format!("{rule}, for example {near}"),
                None => rule.to_owned(),
            };
            return Err(NameError::Invalid { kind: KIND, name: s.escape_debug().to_string(), reason });
        }
        Ok(Self(s.into()))
    }
}

impl Slug {
    /// Derives a short name from any text: `"My Home Lab!"` becomes `my-home-lab`. `None` if there are no usable
    /// characters.
    #[must_use]
    pub fn from_title(title: &str) -> Option<Self> {
        let mut out = String::new();
        for c in title.chars() {
            if c.is_ascii_alphanumeric() {
                out.push(c.to_ascii_lowercase());
            } else if !out.ends_with('-') && !out.is_empty() {
                out.push('-');
            }
        }
        out.truncate(SLUG_MAX);
        out.trim_end_matches('-').parse().ok()
    }

    /// Returns whether it has only digits, so that commands would interpret it as an ID.
    #[must_use]
    pub fn is_number(&self) -> bool {
        self.0.bytes().all(|b| b.is_ascii_digit())
    }
}

/// A DNS name in lower case without the trailing dot (RFC 1035 §2.3.1). `_` is allowed for service names (RFC 2181
/// §11). The first label can be `*`: a wildcard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostName(Arc<str>);

text_type!(HostName);

impl FromStr for HostName {
    type Err = NameError;

    fn from_str(s: &str) -> Result<Self, NameError> {
        const KIND: &str = "host name";
        let s = s.strip_suffix('.').unwrap_or(s);
        if s.is_empty() {
            return Err(NameError::Empty { kind: KIND });
        }
        if s.len() > HOST_NAME_MAX {
            return Err(too_long(KIND, s, s.len(), HOST_NAME_MAX));
        }
        for (position, label) in s.split('.').enumerate() {
            if label.len() > LABEL_MAX {
                return Err(too_long("label of a host name", label, label.len(), LABEL_MAX));
            }
            let wildcard = position == 0 && label == "*";
            let plain = !label.is_empty()
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
                && !label.starts_with('-')
                && !label.ends_with('-');
            if !wildcard && !plain {
                let reason = host_advice(s).unwrap_or_else(|| HOST_RULE.to_owned());
                return Err(NameError::Invalid { kind: KIND, name: s.escape_debug().to_string(), reason });
            }
        }
        Ok(Self(s.to_ascii_lowercase().into()))
    }
}

impl HostName {
    /// Returns whether this looks like a complete name on the internet. Many words are top-level domains, so `db.prod` does not.
    #[must_use]
    pub fn looks_complete(&self) -> bool {
        let Some((rest, top)) = self.as_str().rsplit_once('.') else { return false };
        let is_known = pangolin_suffixes::has_known_suffix(self.as_str());
        is_known && (rest.contains('.') || ["com", "net", "org"].contains(&top))
    }

    /// Returns the name without its first label, or `None` if there is only one.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        self.0.split_once('.').map(|(_, rest)| Self(rest.into()))
    }

    /// Returns the name with an additional first label.
    ///
    /// # Errors
    /// The result is not a valid host name, because the label is invalid or the name is too long.
    pub fn child(&self, label: &str) -> Result<Self, NameError> {
        format!("{label}.{self}").parse()
    }

    /// Returns the wildcard one level below this name, `*.name`.
    ///
    /// # Errors
    /// The result is too long.
    pub fn wildcard(&self) -> Result<Self, NameError> {
        self.child("*")
    }

    /// Returns whether the first label is `*`.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with("*.")
    }

    /// Returns whether this name is `zone` or below it.
    #[must_use]
    pub fn is_within(&self, zone: &Self) -> bool {
        let name = self.as_str();
        let zone = zone.as_str();
        name == zone || name.strip_suffix(zone).is_some_and(|rest| rest.ends_with('.'))
    }

    /// Returns whether this name matches `host`. A wildcard matches exactly one label (RFC 6125 §6.4.3).
    #[must_use]
    pub fn covers(&self, host: &Self) -> bool {
        match self.0.strip_prefix("*.") {
            Some(base) => host.0.split_once('.').is_some_and(|(_, rest)| rest == base),
            None => self == host,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(s: &str) -> HostName {
        s.parse().expect("a host name")
    }

    #[test]
    fn host_names_are_lower_case_without_the_trailing_dot() {
        assert_eq!(host("App.Example.COM.").as_str(), "app.example.com");
    }

    #[test]
    fn bad_host_names_are_refused_with_the_reason() {
        for bad in ["", ".", "a..b", "-a.b", "a-.b", "a b", "b.*", "ä.de", "a.*.b", "a/b"] {
            assert!(bad.parse::<HostName>().is_err(), "accepted {bad:?}");
        }
        assert!(matches!("a".repeat(64).parse::<HostName>(), Err(NameError::TooLong { limit: 63, .. })));
        assert!(matches!(
            vec!["a"; 200].join(".").parse::<HostName>(),
            Err(NameError::TooLong { limit: 253, .. })
        ));
    }

    #[test]
    fn a_wildcard_matches_exactly_one_label() {
        assert!(host("*.a.b").covers(&host("x.a.b")));
        assert!(!host("*.a.b").covers(&host("x.y.a.b")));
        assert!(!host("*.a.b").covers(&host("a.b")));
    }

    #[test]
    fn names_within_a_zone_end_with_all_of_its_labels() {
        assert!(host("x.a.b").is_within(&host("a.b")));
        assert!(host("a.b").is_within(&host("a.b")));
        assert!(!host("xa.b").is_within(&host("a.b")));
    }

    #[test]
    fn a_title_becomes_a_short_name() {
        assert_eq!(Slug::from_title("My Home  Lab!").expect("a slug").as_str(), "my-home-lab");
        assert_eq!(Slug::from_title("!!"), None);
    }
}
