//! Compresses the responses of resources that have this setting (RFC 9110 §8.4 and §12.5.3).
//!
//! `decision` selects a coding from the header fields of request and response. The response then gets a `body` that
//! passes its data through the encoder of this `coding`. `tags` marks the entity tag of such a response, and removes
//! the mark from conditional requests, so that the target recognises its own tag.

mod body;
mod coding;
mod decision;
mod tags;

use std::{net::IpAddr, sync::Arc};

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body as _;
use pangolin_host::connections::ConnectionLimiter;

use self::{
    body::CompressedBody,
    coding::{Coding, Encoder},
    decision::Decision,
};
use crate::{body::EdgeBody, request_log::Trace};

/// Most responses that an edge compresses at the same time. Each needs up to about 1 MiB. Further ones stay
/// uncompressed.
const COMPRESSORS_MAX: usize = 128;
/// The same for one client address, which could otherwise hold all of them by not reading.
const CLIENT_COMPRESSORS_MAX: usize = 32;

/// Limits the number of responses that are compressed at the same time.
pub(crate) struct Compressors(Arc<ConnectionLimiter>);

impl Default for Compressors {
    fn default() -> Self {
        Self(ConnectionLimiter::new(COMPRESSORS_MAX, CLIENT_COMPRESSORS_MAX))
    }
}

/// The properties of a request that decide about the compression of its response.
pub(crate) struct Negotiation {
    /// None if the response must stay uncompressed.
    coding: Option<Coding>,
    is_head: bool,
    /// The values of `If-None-Match`, as the client has sent them.
    cached_tags: Box<[u8]>,
}

impl Negotiation {
    /// Reads a request, and restores the target's entity tags in its conditions.
    pub(crate) fn begin<B>(request: &mut Request<B>) -> Self {
        let is_head = request.method() == Method::HEAD;
        let is_read = is_head || request.method() == Method::GET;
        let fields = request.headers_mut();
        let coding = decision::coding_for(fields);
        let cached_tags = fields.get_all(header::IF_NONE_MATCH).iter().flat_map(HeaderValue::as_bytes);
        let cached_tags = cached_tags.copied().collect();
        // The condition of a read is about one variant: a range must not continue a compressed download, and a cache must
        // not reuse a coding that this client does not accept. The condition of a write is about the content.
        for known in Coding::ALL.into_iter().filter(|known| !is_read || coding == Some(*known)) {
            tags::remove_suffix(fields, known);
        }
        Self { coding, is_head, cached_tags }
    }

    /// Compresses the response if that is possible, and adapts its header fields.
    pub(crate) fn apply(
        &self,
        response: &mut Response<EdgeBody>,
        compressors: &Compressors,
        client: IpAddr,
        trace: &Arc<Trace>,
    ) {
        let has_body = !self.is_head && !response.body().is_end_stream();
        let status = response.status();
        let decision = decision::decide(self.coding.filter(|_| has_body), status, response.headers());
        if decision != Decision::Unchanged {
            add_vary(response.headers_mut());
        }
        if status == StatusCode::NOT_MODIFIED {
            self.describe_cached_variant(response.headers_mut());
        }
        let Decision::Compress(coding) = decision else { return };
        let Some(permit) = compressors.0.admit(client) else { return };
        // This fails only without memory. The response is also valid without compression.
        let Ok(encoder) = Encoder::new(coding, response.body().size_hint().exact(), permit) else { return };
        let fields = response.headers_mut();
        fields.insert(header::CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
        let tag = tags::with_suffix(fields, coding);
        describe_compressed(fields, tag);
        let body = std::mem::take(response.body_mut());
        *response.body_mut() = EdgeBody::new(CompressedBody::new(body, encoder, Arc::clone(trace)));
    }

    /// A cache updates the variant that has the tag of the response 304, and copies its fields (RFC 9111 §4.3.4).
    fn describe_cached_variant(&self, fields: &mut HeaderMap) {
        let tag = self.coding.and_then(|coding| tags::with_suffix(fields, coding));
        if tag.as_ref().is_some_and(|tag| memchr::memmem::find(&self.cached_tags, tag.as_bytes()).is_some()) {
            describe_compressed(fields, tag);
        }
    }
}

/// Replaces or removes the fields that are only true for the uncompressed variant.
fn describe_compressed(fields: &mut HeaderMap, tag: Option<HeaderValue>) {
    fields.remove(header::CONTENT_LENGTH);
    fields.remove(header::ACCEPT_RANGES);
    if let Some(tag) = tag {
        fields.insert(header::ETAG, tag);
    }
}

fn add_vary(fields: &mut HeaderMap) {
    let covers = |name: &str| name == "*" || name.eq_ignore_ascii_case("accept-encoding");
    if !list_items(fields, "vary").any(covers) {
        fields.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// Returns the items of all fields with this name, with their parameters.
fn list_items<'a>(fields: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    let items =
        fields.get_all(name).into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    items.filter_map(|item| std::str::from_utf8(item).ok()).map(str::trim)
}

/// Reads these fields as those of a request, and as those of a response.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(fields: &HeaderMap) {
    let mut request = Request::new(());
    request.headers_mut().clone_from(fields);
    let negotiation = Negotiation::begin(&mut request);
    let _ = decision::decide(negotiation.coding, StatusCode::OK, fields);
    negotiation.describe_cached_variant(request.headers_mut());
    add_vary(request.headers_mut());
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    /// Parses header fields that are separated by `|`.
    pub(super) fn fields(text: &str) -> HeaderMap {
        let field = |field: &str| -> (HeaderName, HeaderValue) {
            let (name, value) = field.split_once(':').expect("a field");
            (name.trim().parse().expect("a name"), value.trim().parse().expect("a value"))
        };
        text.split('|').filter(|field| !field.is_empty()).map(field).collect()
    }

    fn begin(method: Method, text: &str) -> (Negotiation, HeaderMap) {
        let mut request = Request::new(());
        (*request.method_mut(), *request.headers_mut()) = (method, fields(text));
        (Negotiation::begin(&mut request), request.into_parts().0.headers)
    }

    #[test]
    fn conditions_get_the_tags_of_the_target_where_that_is_safe() {
        let gzip = r#""a-pangolin-gzip""#;
        for (method, other, name, sent, expected) in [
            (Method::GET, "accept-encoding: gzip", "if-none-match", gzip, r#""a""#),
            (Method::HEAD, "accept-encoding: gzip", "if-none-match", gzip, r#""a""#),
            (Method::GET, "accept-encoding: gzip", "if-none-match", r#""a-gzip""#, r#""a-gzip""#),
            (Method::GET, "accept-encoding: gzip", "if-none-match", "a-pangolin-gzip", "a"),
            (Method::GET, "accept-encoding: zstd", "if-none-match", gzip, gzip),
            (Method::GET, "", "if-none-match", gzip, gzip),
            (Method::GET, "accept-encoding: gzip | range: bytes=5-", "if-match", gzip, gzip),
            (Method::GET, "accept-encoding: gzip | range: bytes=5-", "if-range", gzip, gzip),
            (Method::PUT, "", "if-match", r#""a-pangolin-gzip", "b-pangolin-zstd""#, r#""a", "b""#),
            (Method::PUT, "", "if", r#"(<urn:x> ["a-pangolin-zstd"])"#, r#"(<urn:x> ["a"])"#),
        ] {
            let text = format!("{name}: {sent}|{other}");
            assert_eq!(begin(method, &text).1[name], expected, "{text}");
        }
    }

    #[test]
    fn a_304_has_the_tag_of_the_cached_variant() {
        for (cached, of_target, expected) in [
            (r#""a-pangolin-gzip""#, r#""a""#, r#""a-pangolin-gzip""#),
            (r#"W/"a-pangolin-gzip""#, r#""a""#, r#""a-pangolin-gzip""#),
            (r#""old-pangolin-gzip", "a""#, r#""a""#, r#""a""#),
            (r#""a""#, r#""a""#, r#""a""#),
            (r#"W/"a""#, r#"W/"a""#, r#"W/"a""#),
        ] {
            let (negotiation, _) =
                begin(Method::GET, &format!("accept-encoding: gzip | if-none-match: {cached}"));
            let mut response = fields(&format!("etag: {of_target}"));
            negotiation.describe_cached_variant(&mut response);
            assert_eq!(response["etag"], expected, "{cached}");
        }
    }

    #[test]
    fn vary_names_the_field_once() {
        for (before, after) in [
            ("", "vary: Accept-Encoding"),
            ("vary: Cookie", "vary: Cookie | vary: Accept-Encoding"),
            ("vary: Cookie, ACCEPT-ENCODING", "vary: Cookie, ACCEPT-ENCODING"),
            ("vary: *", "vary: *"),
        ] {
            let mut response = fields(before);
            add_vary(&mut response);
            assert_eq!(response, fields(after));
        }
    }
}
