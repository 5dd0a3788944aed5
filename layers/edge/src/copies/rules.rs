//! Decides from header fields which responses become copies, who can use them, and which fields a visitor receives.
//!
//! These functions read no clock and no state. If a field is unclear, they decide against the copy.

use std::time::SystemTime;

use ::headers::{CacheControl, Date, ETag, Header as _, HeaderMapExt as _, LastModified, Vary};
use aws_lc_rs::digest;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use pangolin_core::model::routing::HeaderFields;
use pangolin_http::media_type;

use crate::headers::tokens;

/// Fields of requests that contain no credentials: those that browsers send to everyone, and those that the edge adds to each request.
/// Applications invent their own fields for keys, so every other field counts as an identity.
const HARMLESS: [&str; 24] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "alt-used",
    "cache-control",
    "dnt",
    "host",
    "origin",
    "priority",
    "purpose",
    "referer",
    "save-data",
    "sec-gpc",
    "sec-purpose",
    "service-worker",
    "te",
    "upgrade-insecure-requests",
    "user-agent",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-real-ip",
    "x-request-id",
];
const HARMLESS_PREFIXES: [&str; 2] = ["sec-ch-ua", "sec-fetch-"];

/// The only fields whose values a copy stores. They describe its bytes, and servers omit or change them in a 304. Any other field can
/// be personal, such as a trace ID or the nonce of a security policy.
const CONTENT_FIELDS: [&str; 12] = [
    "accept-ranges",
    "content-digest",
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
    "digest",
    "etag",
    "last-modified",
    "repr-digest",
    "vary",
];
/// Fields that restrict what a browser does with a file. A server can set them by the file's type, and send only its general ones in
/// a 304. So the 304 must repeat their values.
static POLICY_FIELDS: [HeaderName; 11] = [
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
    header::CONTENT_DISPOSITION,
    header::CONTENT_SECURITY_POLICY,
    header::REFERRER_POLICY,
    header::X_CONTENT_TYPE_OPTIONS,
    header::X_FRAME_OPTIONS,
    HeaderName::from_static("cross-origin-embedder-policy"),
    HeaderName::from_static("cross-origin-opener-policy"),
    HeaderName::from_static("cross-origin-resource-policy"),
    HeaderName::from_static("permissions-policy"),
];

/// Most fields that select a variant. Their values are hashed for each request.
const SELECTING_MAX: usize = 16;

/// Fields that the edge adds to a response, so that a 304 can omit them.
const ADDED_BY_EDGE: [&str; 2] = ["date", "x-request-id"];

/// What a request means for the copies of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// It can use a copy, and its response can become one.
    Candidate,
    Untouched,
    /// It is not touched either. It is a hard reload, or it can change the file (RFC 9111 §4.4).
    DropsCopies,
}

impl RequestKind {
    pub(super) fn of(method: &Method, fields: &HeaderMap, has_body: bool) -> Self {
        let refuses_copies = |name: &HeaderName| {
            fields
                .get_all(name)
                .iter()
                .any(|value| mentions(value, "no-cache") || mentions(value, "no-store"))
        };
        if !method.is_safe() || refuses_copies(&header::CACHE_CONTROL) || refuses_copies(&header::PRAGMA) {
            return Self::DropsCopies;
        }
        let is_special = |name: &HeaderName| {
            matches!(name.as_str(), "if" | "range" | "upgrade") || name.as_str().starts_with("if-")
        };
        if method != Method::GET || has_body || fields.keys().any(is_special) {
            Self::Untouched
        } else {
            Self::Candidate
        }
    }
}

/// Returns whether the header rules of a resource allow copies. Rules about tags or caching show that those of its targets are wrong,
/// or hide a hard reload.
pub(crate) fn header_rules_allow(rules: &HeaderFields) -> bool {
    let changes_requests =
        rules.request.iter().any(|rule| matches!(&*rule.name, "cache-control" | "if-none-match"));
    let changes_responses = rules.response.iter().any(|rule| match &*rule.name {
        "etag" => true,
        "cache-control" => HeaderValue::from_str(&rule.value).is_ok_and(|value| forbids_copies(&value)),
        _ => false,
    });
    !changes_requests && !changes_responses
}

/// Returns whether no field of a request can identify its visitor.
pub(super) fn has_only_harmless_fields(request: &HeaderMap) -> bool {
    request.keys().map(HeaderName::as_str).all(|name| {
        HARMLESS.contains(&name) || HARMLESS_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    })
}

/// Returns whether a response has a tag, and the type of a static file.
pub(super) fn is_static_file(response: &HeaderMap) -> bool {
    response.contains_key(header::ETAG)
        && only_value(response, &header::CONTENT_TYPE)
            .is_some_and(|value| media_type::is_static(value.as_bytes()))
}

/// Returns whether the end of an HTTP/1 response differs from a broken connection (RFC 9112 §6.3).
pub(super) fn has_marked_end(response: &HeaderMap) -> bool {
    response.contains_key(header::CONTENT_LENGTH)
        || tokens(response, &header::TRANSFER_ENCODING).any(|coding| coding.eq_ignore_ascii_case("chunked"))
}

/// Who can share a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Audience {
    Nobody,
    /// Requests without an identity.
    Anonymous,
    Everyone,
}

impl Audience {
    fn of(response: &HeaderMap) -> Self {
        // This includes `CDN-Cache-Control` (RFC 9213).
        let is_for_caches =
            |name: &HeaderName| name.as_str().ends_with("cache-control") || name == "surrogate-control";
        if response.iter().any(|(name, value)| is_for_caches(name) && forbids_copies(value)) {
            return Self::Nobody;
        }
        // Directives ignore case (RFC 9111 §5.2), but the parser does not.
        let lower_case =
            |value: &HeaderValue| HeaderValue::from_bytes(&value.as_bytes().to_ascii_lowercase()).ok();
        let values: Vec<HeaderValue> =
            response.get_all(header::CACHE_CONTROL).iter().filter_map(lower_case).collect();
        match CacheControl::decode(&mut values.iter()) {
            Ok(directives) if directives.public() => Self::Everyone,
            Ok(_) => Self::Anonymous,
            Err(_) => Self::Nobody,
        }
    }

    fn includes(self, is_anonymous: bool) -> bool {
        self >= if is_anonymous { Self::Anonymous } else { Self::Everyone }
    }
}

/// Returns whether a value of `Cache-Control` might forbid a copy. The parser overlooks `private=…`, values that are not ASCII, and
/// everything after an unclosed quote. Directives with quotes name fields that must not be reused.
fn forbids_copies(value: &HeaderValue) -> bool {
    value.to_str().is_err() || ["private", "no-store", "\""].iter().any(|word| mentions(value, word))
}

fn mentions(value: &HeaderValue, word: &str) -> bool {
    value.as_bytes().windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

fn only_value<'a>(fields: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    let mut values = fields.get_all(name).iter();
    match (values.next(), values.next()) {
        (only, None) => only,
        _ => None,
    }
}

/// Returns the entity tag of a response, if it is valid (RFC 9110 §8.8.3).
fn tag_of(response: &HeaderMap) -> Option<&HeaderValue> {
    let tag = only_value(response, &header::ETAG)?;
    // The parser expects that the value has no spaces.
    (tag.as_bytes().iter().all(u8::is_ascii_graphic) && response.typed_get::<ETag>().is_some()).then_some(tag)
}

/// Returns the fields that select the variant of a response: those in `Vary`, and three that servers often omit there. None for `*`, an
/// invalid name, or too many.
fn selecting_names(response: &HeaderMap) -> Option<Vec<HeaderName>> {
    let mut names = vec![header::ACCEPT_ENCODING, header::ORIGIN, header::VIA];
    let Some(vary) = response.typed_try_get::<Vary>().ok()? else { return Some(names) };
    // The parser skips values that are not ASCII.
    if vary.is_any() || response.get_all(header::VARY).iter().any(|value| value.to_str().is_err()) {
        return None;
    }
    for name in vary.iter_strs().filter(|name| !name.is_empty()) {
        let name = name.parse().ok()?;
        if !names.contains(&name) {
            (names.len() < SELECTING_MAX).then(|| names.push(name))?;
        }
    }
    Some(names)
}

/// Returns a hash of the values of these fields. They can be credentials, which must not stay in memory.
fn hash_of(names: &[HeaderName], fields: &HeaderMap) -> digest::Digest {
    let mut hash = digest::Context::new(&digest::SHA256);
    // Values contain neither of the separators.
    for name in names {
        for value in fields.get_all(name) {
            hash.update(value.as_bytes());
            hash.update(b"\n");
        }
        hash.update(b"\0");
    }
    hash.finish()
}

/// Returns whether a file might change again within the second of its last change. A tag of time and size would then stay the same
/// (RFC 9110 §8.8.2.2).
fn has_just_changed(response: &HeaderMap) -> bool {
    match (response.typed_get::<LastModified>(), response.typed_get::<Date>()) {
        (Some(changed), Some(sent)) => SystemTime::from(changed) >= SystemTime::from(sent),
        _ => false,
    }
}

/// Returns the same value in its own memory. The original keeps the whole buffer of a connection alive.
fn detached(value: &HeaderValue) -> Option<HeaderValue> {
    HeaderValue::from_bytes(value.as_bytes()).ok()
}

/// What a copy keeps of the header sections of its request and its response.
#[derive(Debug)]
pub(super) struct Description {
    pub(super) tag: HeaderValue,
    /// The value of `Content-Length`.
    pub(super) length: Option<usize>,
    audience: Audience,
    selecting_names: Vec<HeaderName>,
    selection: digest::Digest,
    /// The hash of the [`POLICY_FIELDS`].
    policy: digest::Digest,
    /// Those of the [`CONTENT_FIELDS`].
    content_fields: Vec<(HeaderName, HeaderValue)>,
    /// The names of the other fields. The 304 must contain them, or its visitor would miss one.
    other_names: Vec<HeaderName>,
}

impl Description {
    /// Describes a 200 with a static file, after its hop-by-hop fields were removed. None if it must not be stored.
    pub(super) fn of(request: &HeaderMap, is_anonymous: bool, response: &HeaderMap) -> Option<Self> {
        let audience = Audience::of(response);
        let forbidden = [header::SET_COOKIE, header::TRAILER, header::CONTENT_RANGE];
        if !audience.includes(is_anonymous)
            || forbidden.iter().any(|name| response.contains_key(name))
            || has_just_changed(response)
        {
            return None;
        }
        let tag = detached(tag_of(response)?)?;
        let length = match response.get(header::CONTENT_LENGTH) {
            Some(value) => Some(value.to_str().ok()?.parse().ok()?),
            None => None,
        };
        let selecting_names = selecting_names(response)?;
        let selection = hash_of(&selecting_names, request);
        let policy = hash_of(&POLICY_FIELDS, response);
        let mut content_fields = Vec::new();
        let mut other_names = Vec::new();
        for (name, value) in response {
            if CONTENT_FIELDS.contains(&name.as_str()) {
                content_fields.push((name.clone(), detached(value)?));
            } else if !ADDED_BY_EDGE.contains(&name.as_str()) {
                other_names.push(name.clone());
            }
        }
        Some(Self { tag, length, audience, selecting_names, selection, policy, content_fields, other_names })
    }

    /// Returns whether a request for the same file and target can use the copy.
    pub(super) fn fits(&self, request: &HeaderMap, is_anonymous: bool) -> bool {
        self.audience.includes(is_anonymous)
            && hash_of(&self.selecting_names, request).as_ref() == self.selection.as_ref()
    }

    /// Returns whether both are for the same requests.
    pub(super) fn is_same_variant(&self, other: &Self) -> bool {
        self.selecting_names == other.selecting_names && self.selection.as_ref() == other.selection.as_ref()
    }

    /// Returns whether a 304 selects the copy (RFC 9111 §4.3.4), and contains all that its visitor would get with a 200.
    pub(super) fn is_confirmed_by(&self, not_modified: &HeaderMap) -> bool {
        let repeats_tag = tag_of(not_modified).is_some_and(|tag| self.has_tag(tag.as_bytes()));
        let has_same_time = not_modified.get_all(header::LAST_MODIFIED).iter().all(|time| {
            self.content_fields.iter().any(|(name, value)| name == header::LAST_MODIFIED && value == time)
        });
        let has_same_variants = selecting_names(not_modified)
            .is_some_and(|names| names.iter().all(|name| self.selecting_names.contains(name)));
        repeats_tag
            && has_same_time
            && has_same_variants
            && Audience::of(not_modified) >= self.audience
            && hash_of(&POLICY_FIELDS, not_modified).as_ref() == self.policy.as_ref()
            && self.other_names.iter().all(|name| not_modified.contains_key(name))
    }

    /// Returns whether a tag is that of the copy. Servers change the tag of a 200 that they compress, but not that of a 304: nginx
    /// weakens it, and Caddy appends the coding.
    fn has_tag(&self, tag: &[u8]) -> bool {
        let own = self.tag.as_bytes();
        let mut codings = self.content_fields.iter().filter(|(name, _)| name == header::CONTENT_ENCODING);
        let with_coding =
            |coding: &HeaderValue| [&tag[..tag.len() - 1], b"-", coding.as_bytes(), b"\""].concat();
        own == tag
            || own.strip_prefix(b"W/") == Some(tag)
            || codings.any(|(_, coding)| own == with_coding(coding))
    }

    /// Turns the fields of a 304 that confirms the copy into those of a 200.
    pub(super) fn complete(&self, fields: &mut HeaderMap) {
        for name in CONTENT_FIELDS {
            fields.remove(name);
        }
        for (name, value) in &self.content_fields {
            fields.append(name, value.clone());
        }
    }

    /// Returns about how many bytes it has allocated.
    pub(super) fn size(&self) -> usize {
        let names = self.selecting_names.iter().chain(&self.other_names);
        let names = names.map(|name| size_of::<HeaderName>() + name.as_str().len());
        let values =
            self.content_fields.iter().map(|(_, value)| size_of::<(HeaderName, HeaderValue)>() + value.len());
        self.tag.len() + names.chain(values).sum::<usize>()
    }
}

#[cfg(test)]
pub(super) mod tests;
