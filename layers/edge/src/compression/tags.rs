//! Entity tags of compressed responses.
//!
//! Variants must not share a strong tag (RFC 9110 §8.8.3). A weak tag would fail each `If-Match`, so the tag gets a suffix
//! instead. No range is ever served under such a tag.

use http::{HeaderMap, HeaderValue, header};

use super::coding::Coding;

/// The conditions that a target evaluates with its own tags. `If` belongs to WebDAV (RFC 4918 §10.4). `If-Range` keeps the
/// suffix, so that the target sends the whole content.
const CONDITIONS: [&str; 3] = ["if-match", "if-none-match", "if"];

/// Returns the suffix of a coding. Apache and Caddy add `-gzip` to their own tags, which must stay.
fn suffix(coding: Coding) -> &'static str {
    match coding {
        Coding::Zstd => "-pangolin-zstd",
        Coding::Gzip => "-pangolin-gzip",
    }
}

/// Returns the tag for the compressed variant of a response. None if it has no tag, or a weak one, which variants can share.
pub(super) fn with_suffix(response: &HeaderMap, coding: Coding) -> Option<HeaderValue> {
    let tag = response.get(header::ETAG).map(HeaderValue::as_bytes).filter(|tag| !tag.starts_with(b"W/"))?;
    // Some targets omit the quotes.
    let (front, quote) = tag.split_at(tag.len() - usize::from(tag.ends_with(b"\"")));
    HeaderValue::from_bytes(&[front, suffix(coding).as_bytes(), quote].concat()).ok()
}

/// Removes the suffix of a coding from the tags in the conditions of a request.
pub(super) fn remove_suffix(request: &mut HeaderMap, coding: Coding) {
    let suffix = suffix(coding);
    for (_, value) in request.iter_mut().filter(|(name, _)| CONDITIONS.contains(&name.as_str())) {
        let Some(text) = std::str::from_utf8(value.as_bytes()).ok().filter(|text| text.contains(suffix))
        else {
            continue;
        };
        let text = text.strip_suffix(suffix).unwrap_or(text).replace(&format!("{suffix}\""), "\"");
        if let Ok(restored) = HeaderValue::from_bytes(text.as_bytes()) {
            *value = restored;
        }
    }
}
