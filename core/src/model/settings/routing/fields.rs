//! Header fields that operators can set at the edge.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::Refusal;

/// Maximum number of fields in the requests, or responses, of a resource.
const FIELDS_MAX: usize = 32;
/// Maximum length of a value, in bytes. This is enough for a content security policy.
const VALUE_MAX: usize = 4096;
/// Maximum length of a name, in bytes.
const NAME_MAX: usize = 128;

/// Fields that operators can't set: they belong to the connection or the message itself. Cookies belong to the
/// application.
const MANAGED: [&str; 16] = [
    "connection",
    "content-length",
    "cookie",
    "expect",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "set-cookie",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "via",
];

/// Fields that applications trust because a proxy sets them, and `Proxy`, which some applications use as the variable
/// `HTTP_PROXY`. The edge removes them from requests of clients.
const RESERVED: [&str; 7] = [
    "forwarded",
    "proxy",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-original-forwarded-for",
    "x-real-ip",
    "x-request-id",
];
/// Prefixes of further trusted fields: forwarding, and identities from common login proxies.
const RESERVED_PREFIXES: [&str; 7] =
    ["remote-", "x-auth-request-", "x-authentik-", "x-forwarded-", "x-pangolin-", "x-remote-", "x-webauth-"];
/// Fields of other proxies, from which some applications read the path, the client or its user. The edge removes them from requests
/// of clients, but operators can set them. Add new names here: the other lists decide which commands `apply` accepts.
const OPERATORS_ONLY: [&str; 22] = [
    "cf-access-authenticated-user-email",
    "cf-connecting-ip",
    "cf-connecting-ipv6",
    "cf-ipcountry",
    "cf-pseudo-ipv4",
    "cf-visitor",
    "client-ip",
    "do-connecting-ip",
    "fastly-client-ip",
    "fly-client-ip",
    "forwarded-for",
    "true-client-ip",
    "x-amzn-oidc-identity",
    "x-appengine-user-ip",
    "x-azure-clientip",
    "x-azure-socketip",
    "x-envoy-external-address",
    "x-forwarded",
    "x-original-host",
    "x-original-uri",
    "x-original-url",
    "x-rewrite-url",
];
/// Prefixes of further such fields.
const OPERATORS_ONLY_PREFIXES: [&str; 6] = [
    "cloudfront-viewer-",
    "tailscale-user-",
    "x-goog-authenticated-user-",
    "x-ms-client-principal",
    "x-pomerium-claim-",
    "x-vouch-",
];

/// Standard fields that tell browsers and caches how to treat a message. Any other field can contain a credential.
/// The history stores their values, so a change of this list needs a feature level.
const PUBLIC: [&str; 30] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "access-control-allow-credentials",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
    "access-control-expose-headers",
    "access-control-max-age",
    "cache-control",
    "content-disposition",
    "content-language",
    "content-security-policy",
    "content-security-policy-report-only",
    "content-type",
    "cross-origin-embedder-policy",
    "cross-origin-opener-policy",
    "cross-origin-resource-policy",
    "expires",
    "permissions-policy",
    "pragma",
    "referrer-policy",
    "server",
    "strict-transport-security",
    "vary",
    "x-content-type-options",
    "x-frame-options",
    "x-powered-by",
    "x-robots-tag",
    "x-xss-protection",
];

/// Returns whether clients can't send this field.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    is_for_edge(name)
        || is_one_of(name, &OPERATORS_ONLY)
        || OPERATORS_ONLY_PREFIXES.iter().any(|prefix| begins_with(name, prefix))
}

/// Returns whether neither clients nor operators can set this field.
fn is_for_edge(name: &str) -> bool {
    is_one_of(name, &RESERVED) || RESERVED_PREFIXES.iter().any(|prefix| begins_with(name, prefix))
}

fn is_one_of(name: &str, names: &[&str]) -> bool {
    names.iter().any(|other| name.len() == other.len() && begins_with(name, other))
}

/// Many applications get names as CGI variables with an underscore for each special character, so `Remote_User` and
/// `Remote-User` are the same for them.
fn begins_with(name: &str, prefix: &str) -> bool {
    let same = |(one, other): (u8, u8)| one == other || other == b'-' && !one.is_ascii_alphanumeric();
    name.len() >= prefix.len() && name.bytes().zip(prefix.bytes()).all(same)
}

/// A header field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderField {
    /// Name in lower case.
    pub name: String,
    /// New value. An empty value removes the field.
    #[schemars(extend("x-confidential" = true))]
    pub value: String,
}

impl HeaderField {
    /// Returns whether the value is no secret, so that descriptions of changes can show it to every reader.
    #[must_use]
    pub fn is_public(&self) -> bool {
        PUBLIC.contains(&self.name.as_str())
    }

    /// Creates a field from a name and a value as users type them.
    ///
    /// # Errors
    /// The name or value is invalid, or the field is reserved for the edge.
    pub fn new(name: &str, value: &str) -> Result<Self, Refusal> {
        let name = name.trim().to_ascii_lowercase();
        let value = value.trim_matches([' ', '\t']);
        let shown: String = name.chars().take(NAME_MAX).collect();
        let invalid = |reason: &str| Refusal::Invalid(format!("invalid header field {shown:?}: {reason}"));
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if name.is_empty() || name.len() > NAME_MAX || !name.bytes().all(is_token) {
            return Err(invalid(&format!("a name has 1 to {NAME_MAX} letters, digits and hyphens")));
        }
        if MANAGED.contains(&name.as_str()) || is_for_edge(&name) {
            return Err(invalid("the edge itself sets or removes this field"));
        }
        if value.len() > VALUE_MAX {
            return Err(invalid(&format!("a value has at most {VALUE_MAX} bytes")));
        }
        if !value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t')) {
            return Err(invalid("a value has no control characters, and none outside ASCII"));
        }
        Ok(Self { name, value: value.to_owned() })
    }
}

/// Checks a list of fields as users type them.
///
/// # Errors
/// A field is invalid, or there are too many.
pub fn header_fields(fields: &[HeaderField]) -> Result<Vec<HeaderField>, Refusal> {
    if fields.len() > FIELDS_MAX {
        return Err(Refusal::Limit { what: "header fields".to_owned(), limit: FIELDS_MAX as u64 });
    }
    fields.iter().map(|field| HeaderField::new(&field.name, &field.value)).collect()
}

/// Header fields that the edge sets for a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeaderFields {
    /// Fields in requests to its targets.
    pub request: Vec<HeaderField>,
    /// Fields in responses to visitors.
    pub response: Vec<HeaderField>,
}

impl HeaderFields {
    /// Checks that the fields could have been created by [`header_fields`].
    ///
    /// # Errors
    /// A field is invalid.
    pub fn check(&self) -> Result<(), Refusal> {
        for fields in [&self.request, &self.response] {
            if header_fields(fields)? != *fields {
                return Err(Refusal::Invalid("a header field is not in normal form".to_owned()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_safe_fields_are_accepted() {
        let long = "x".repeat(VALUE_MAX + 1);
        for (name, value, expected) in [
            ("X-Env", " prod ", Ok(("x-env", "prod"))),
            ("Authorization", "Basic YTpi", Ok(("authorization", "Basic YTpi"))),
            ("Server", "", Ok(("server", ""))),
            ("X-Original-URL", "/app", Ok(("x-original-url", "/app"))),
            ("X_Rewrite_URL", "", Ok(("x_rewrite_url", ""))),
            ("True-Client-IP", "192.0.2.1", Ok(("true-client-ip", "192.0.2.1"))),
            ("Host", "a.example", Err("edge itself")),
            ("Transfer-Encoding", "chunked", Err("edge itself")),
            ("connection", "close", Err("edge itself")),
            ("X-Forwarded-For", "192.0.2.1", Err("edge itself")),
            ("X_Forwarded_For", "192.0.2.1", Err("edge itself")),
            ("Remote-User", "ada", Err("edge itself")),
            ("Set-Cookie", "a=b", Err("edge itself")),
            ("X-A:", "b", Err("letters")),
            ("", "b", Err("letters")),
            ("X-A", "b\r\nhost: c", Err("control")),
            ("X-A", "b\0", Err("control")),
            ("X-A", "bücher", Err("ASCII")),
            ("X-A", &long, Err("at most 4096")),
        ] {
            match (HeaderField::new(name, value), expected) {
                (Ok(field), Ok(expected)) => assert_eq!((&*field.name, &*field.value), expected),
                (Err(refusal), Err(part)) => assert!(refusal.to_string().contains(part), "{name}: {refusal}"),
                (found, _) => panic!("{name}: {found:?}"),
            }
        }
    }

    #[test]
    fn only_operators_can_set_the_fields_of_other_proxies() {
        for name in ["cf-connecting-ip", "cf_connecting_ip", "fastly-client-ip", "tailscale-user-login"] {
            assert!(is_reserved(name) && HeaderField::new(name, "a").is_ok(), "{name}");
        }
        // Applications verify its signature.
        assert!(!is_reserved("cf-access-jwt-assertion"));
    }

    proptest! {
        #[test]
        fn valid_fields_do_not_change_when_parsed_again(name in any::<String>(), value in any::<String>()) {
            if let Ok(field) = HeaderField::new(&name, &value) {
                prop_assert_eq!(HeaderField::new(&field.name, &field.value).expect("valid"), field);
            }
        }
    }
}
