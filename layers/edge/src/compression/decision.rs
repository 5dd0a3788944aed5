//! Decides from header fields whether to compress a response, and with which coding.

use http::{HeaderMap, StatusCode, header};
use pangolin_http::media_type::is_compressible;

use super::{coding::Coding, list_items};

/// Smallest body that is compressed, in bytes. A smaller one fits into one packet anyway.
const LENGTH_MIN: u64 = 1024;
/// Fields with a checksum of the body, which compression would invalidate (RFC 9530).
pub(super) const DIGESTS: [&str; 4] = ["content-digest", "repr-digest", "digest", "content-md5"];

/// What the edge does with a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// No client gets it compressed.
    Unchanged,
    /// It stays uncompressed, but other requests can get a compressed variant.
    Vary,
    Compress(Coding),
}

/// Returns the best coding that a request allows (RFC 9110 §12.5.3).
pub(super) fn coding_for(request: &HeaderMap) -> Option<Coding> {
    if request.contains_key(header::RANGE) || forbids_changes(request) {
        return None;
    }
    let [mut zstd, mut gzip, mut identity, mut any] = [None::<f32>; 4];
    for item in list_items(request, "accept-encoding") {
        let (name, parameter) = item.split_once(';').unwrap_or((item, "q=1"));
        let is = |known: &str| name.trim_end().eq_ignore_ascii_case(known);
        let slot = if is("zstd") {
            &mut zstd
        } else if is("gzip") || is("x-gzip") {
            &mut gzip
        } else if is("identity") {
            &mut identity
        } else if is("*") {
            &mut any
        } else {
            continue;
        };
        // If a coding is named twice, or its weight is invalid, the cautious reading applies.
        *slot = Some(weight(parameter).unwrap_or(0.0).min(slot.unwrap_or(1.0)));
    }
    // `*` does not select zstd: many clients that send it can't decode zstd.
    let zstd = zstd.unwrap_or(0.0);
    let gzip = gzip.or(any).unwrap_or(0.0);
    let (coding, best) = if zstd >= gzip { (Coding::Zstd, zstd) } else { (Coding::Gzip, gzip) };
    (best > 0.0 && best >= identity.or(any).unwrap_or(0.0)).then_some(coding)
}

/// Parses a parameter such as `q=0.5`.
fn weight(parameter: &str) -> Option<f32> {
    let (_, value) = parameter.split_once('=').filter(|(name, _)| name.trim().eq_ignore_ascii_case("q"))?;
    value.trim().parse().ok().filter(|weight: &f32| (0.0..=1.0).contains(weight))
}

/// Decides about a response. `coding` is none if the request allows no compression, or if there is no body.
pub(super) fn decide(coding: Option<Coding>, status: StatusCode, response: &HeaderMap) -> Decision {
    // It must repeat the `Vary` of the full response (RFC 9110 §15.4.5), whose media type is unknown here.
    if status == StatusCode::NOT_MODIFIED {
        return Decision::Vary;
    }
    let text = |name: &str| response.get(name).and_then(|value| value.to_str().ok());
    let is_digest = |name: &str| DIGESTS.iter().any(|digest| name.eq_ignore_ascii_case(digest));
    if status.is_informational()
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT)
        || !text("content-type").is_some_and(is_compressible)
        || response.contains_key(header::CONTENT_ENCODING)
        || forbids_changes(response)
        || text("x-accel-buffering").is_some_and(|value| value.eq_ignore_ascii_case("no"))
        || DIGESTS.iter().any(|name| response.contains_key(*name))
        || list_items(response, "trailer").any(is_digest)
    {
        return Decision::Unchanged;
    }
    if status == StatusCode::PARTIAL_CONTENT || response.contains_key(header::CONTENT_RANGE) {
        return Decision::Vary;
    }
    match text("content-length").and_then(|length| length.parse::<u64>().ok()) {
        Some(length) if length < LENGTH_MIN => Decision::Unchanged,
        _ => coding.map_or(Decision::Vary, Decision::Compress),
    }
}

fn forbids_changes(fields: &HeaderMap) -> bool {
    list_items(fields, "cache-control").any(|directive| directive.eq_ignore_ascii_case("no-transform"))
}

#[cfg(test)]
mod tests {
    use super::{
        Coding::{Gzip, Zstd},
        Decision::{Compress, Unchanged, Vary},
        *,
    };
    use crate::compression::tests::fields;

    #[test]
    fn the_best_accepted_coding_is_selected() {
        assert_eq!(coding_for(&HeaderMap::new()), None);
        for (accepted, expected) in [
            ("", None),
            ("gzip, deflate, br, zstd", Some(Zstd)),
            ("gzip, deflate, br", Some(Gzip)),
            ("br, deflate, gzipped", None),
            ("GZip ; Q=0.5", Some(Gzip)),
            ("x-gzip", Some(Gzip)),
            ("gzip | accept-encoding: zstd", Some(Zstd)),
            ("zstd;q=0.5, gzip", Some(Gzip)),
            ("zstd;q=0.001,,", Some(Zstd)),
            ("zstd;q=0, gzip;q=0.000", None),
            ("gzip, gzip;q=0", None),
            ("gzip;q=2, zstd;q=NaN", None),
            ("gzip;level=1", None),
            ("*", Some(Gzip)),
            ("*;q=0", None),
            ("*;q=0, zstd", Some(Zstd)),
            ("gzip;q=0, *", None),
            ("identity", None),
            ("identity, gzip;q=0.5", None),
            ("identity, gzip", Some(Gzip)),
            ("identity;q=0, gzip;q=0.1", Some(Gzip)),
            ("gzip | range: bytes=0-", None),
            ("gzip | cache-control: max-age=0, No-Transform", None),
        ] {
            assert_eq!(coding_for(&fields(&format!("accept-encoding: {accepted}"))), expected, "{accepted}");
        }
    }

    #[test]
    fn only_whole_unencoded_responses_are_compressed() {
        for (status, more, expected) in [
            (200, "", Compress(Gzip)),
            (207, "", Compress(Gzip)),
            (404, "", Compress(Gzip)),
            (200, "content-length: 1024", Compress(Gzip)),
            (200, "content-length: 1023", Unchanged),
            (101, "", Unchanged),
            (204, "", Unchanged),
            (205, "", Unchanged),
            (206, "content-length: 10", Vary),
            (416, "content-range: bytes */5000", Vary),
            (200, "content-encoding: br", Unchanged),
            (200, "content-encoding: identity", Unchanged),
            (200, "cache-control: public | cache-control: no-transform", Unchanged),
            (200, "cache-control: no-store", Compress(Gzip)),
            (200, "x-accel-buffering: No", Unchanged),
            (200, "x-accel-buffering: yes", Compress(Gzip)),
            (200, "content-digest: sha-256=:AA==:", Unchanged),
            (200, "content-md5: AA==", Unchanged),
            (200, "trailer: Server-Timing, Repr-Digest", Unchanged),
            (200, "trailer: Server-Timing", Compress(Gzip)),
        ] {
            let status = StatusCode::from_u16(status).expect("a status");
            let response = fields(&format!("content-type: text/html|{more}"));
            assert_eq!(decide(Some(Gzip), status, &response), expected, "{status} {more}");
            let uncompressed = if expected == Unchanged { Unchanged } else { Vary };
            assert_eq!(decide(None, status, &response), uncompressed, "{status} {more}");
        }
        assert_eq!(decide(Some(Gzip), StatusCode::OK, &HeaderMap::new()), Unchanged);
        assert_eq!(decide(Some(Gzip), StatusCode::NOT_MODIFIED, &HeaderMap::new()), Vary);
    }

    #[test]
    fn streams_and_compressed_formats_are_not_compressible() {
        for (content_type, expected) in [
            ("Text/HTML; charset=utf-8", true),
            ("application/json ;charset=utf-8", true),
            ("application/problem+json", true),
            ("image/svg+xml", true),
            ("application/wasm", true),
            ("image/png", false),
            ("font/woff2", false),
            ("application/zip", false),
            ("application/octet-stream", false),
            ("text/event-stream; charset=utf-8", false),
            ("application/x-ndjson", false),
            ("text/jsonl", false),
            ("application/json-seq", false),
            ("application/stream+json", false),
            ("application/json;stream=watch", false),
            ("application/grpc-web+json", false),
            ("application/connect+json", false),
            ("multipart/x-mixed-replace; boundary=a", false),
        ] {
            assert_eq!(is_compressible(content_type), expected, "{content_type}");
        }
    }
}
