use pangolin_core::model::routing::HeaderField;

use super::*;

const TAG: &str = r#"etag: "a""#;
const NOON: &str = "Sat, 09 Jan 2027 12:00:00 GMT";
const LATER: &str = "Sat, 09 Jan 2027 12:00:01 GMT";

/// Parses header fields that are separated by `|`.
pub(in crate::copies) fn fields(text: &str) -> HeaderMap {
    let field = |field: &str| -> (HeaderName, HeaderValue) {
        let (name, value) = field.split_once(':').expect("a field");
        let value = HeaderValue::from_bytes(value.trim().as_bytes()).expect("a value");
        (name.trim().parse().expect("a name"), value)
    };
    text.split('|').filter(|field| !field.trim().is_empty()).map(field).collect()
}

/// Describes the response to an anonymous request.
pub(in crate::copies) fn describe(request: &str, response: &str) -> Description {
    Description::of(&fields(request), true, &fields(response)).expect("it can be stored")
}

#[test]
fn only_plain_reads_are_candidates() {
    use RequestKind::{Candidate, DropsCopies, Untouched};
    for (method, request, expected) in [
        (Method::GET, "", Candidate),
        (Method::GET, "cache-control: max-age=0 | cookie: a=1", Candidate),
        (Method::HEAD, "", Untouched),
        (Method::GET, r#"if-none-match: "a""#, Untouched),
        (Method::GET, "if-modified-since: x", Untouched),
        (Method::GET, "if: (<urn:x>)", Untouched),
        (Method::GET, "range: bytes=0-", Untouched),
        (Method::GET, "upgrade: websocket", Untouched),
        (Method::GET, "cache-control: max-age=0, No-Cache", DropsCopies),
        (Method::GET, "cache-control: max-age=0 | cache-control: no-store", DropsCopies),
        (Method::GET, "pragma: no-cache | range: bytes=0-", DropsCopies),
        (Method::PUT, "", DropsCopies),
        (Method::DELETE, "", DropsCopies),
    ] {
        assert_eq!(RequestKind::of(&method, &fields(request), false), expected, "{method} {request}");
    }
    assert_eq!(RequestKind::of(&Method::GET, &HeaderMap::new(), true), Untouched);
}

#[test]
fn each_unknown_field_is_an_identity() {
    let browser = "host: a | user-agent: b | accept: */* | sec-fetch-dest: script | sec-ch-ua-mobile: ?0 | priority: u=1 | alt-used: a";
    assert!(has_only_harmless_fields(&fields(browser)));
    for name in
        ["cookie", "authorization", "x-api-key", "x-plex-token", "remote-user", "x-forwarded-user", "sec-key"]
    {
        assert!(!has_only_harmless_fields(&fields(&format!("{browser} | {name}: 1"))), "{name}");
    }
}

#[test]
fn a_static_file_has_one_type_and_a_tag() {
    for (response, expected) in [
        (r#"etag: "a" | content-type: text/css; charset=utf-8"#, true),
        (r#"etag: "a" | content-type: image/png"#, true),
        (r#"etag: "a" | content-type: text/html"#, false),
        (r#"etag: "a" | content-type: application/json"#, false),
        (r#"etag: "a" | content-type: image/png | content-type: text/html"#, false),
        (TAG, false),
        ("last-modified: x | content-type: text/css", false),
    ] {
        assert_eq!(is_static_file(&fields(response)), expected, "{response}");
    }
}

#[test]
fn a_body_that_ends_with_its_connection_has_no_marked_end() {
    for (response, expected) in [
        ("content-length: 1", true),
        ("transfer-encoding: Chunked", true),
        ("transfer-encoding: identity", false),
        ("", false),
    ] {
        assert_eq!(has_marked_end(&fields(response)), expected, "{response}");
    }
}

#[test]
fn the_response_decides_whose_requests_store_and_use_it() {
    use Audience::{Anonymous, Everyone, Nobody};
    let just_changed = format!("last-modified: {NOON} | date: {NOON}");
    let settled = format!("last-modified: {NOON} | date: {LATER}");
    let many_variants =
        (0..SELECTING_MAX).fold("vary: a".to_owned(), |text, number| format!("{text}, a{number}"));
    for (more, expected) in [
        (many_variants.as_str(), Nobody),
        ("", Anonymous),
        ("cache-control: max-age=31536000, immutable", Anonymous),
        ("cache-control: s-maxage=60, must-revalidate, no-cache", Anonymous),
        ("cache-control: not-public | cdn-cache-control: public", Anonymous),
        ("cache-control: max-age=0, Public", Everyone),
        ("cache-control: public | cache-control: PRIVATE", Nobody),
        ("cache-control: public, private=set-cookie", Nobody),
        ("cache-control: public; No-Store", Nobody),
        (r#"cache-control: public, no-cache="content-language""#, Nobody),
        ("cache-control: public | cache-control: ü", Nobody),
        ("cache-control: public, max-age=soon", Nobody),
        ("cache-control: public | cdn-cache-control: no-store", Nobody),
        ("cache-control: public | surrogate-control: no-store", Nobody),
        ("cache-control: public | set-cookie: a=1", Nobody),
        ("vary: origin, *", Nobody),
        ("vary: origin | vary: *", Nobody),
        ("vary: two words", Nobody),
        ("vary: cookie, ü", Nobody),
        ("trailer: server-timing", Nobody),
        ("content-range: bytes 0-1/5", Nobody),
        (r#"etag: "b""#, Nobody),
        (just_changed.as_str(), Nobody),
        (settled.as_str(), Anonymous),
    ] {
        let response = fields(&format!("{TAG} | {more}"));
        let request = HeaderMap::new();
        let stored = Description::of(&request, true, &response);
        assert_eq!(stored.as_ref().map_or(Nobody, |stored| stored.audience), expected, "{more}");
        let is_public = expected == Everyone;
        assert_eq!(stored.is_some_and(|stored| stored.fits(&request, false)), is_public, "{more}");
        assert_eq!(Description::of(&request, false, &response).is_some(), is_public, "{more}");
    }
}

#[test]
fn a_repeated_name_in_vary_is_hashed_once() {
    let stored = describe("", &format!("{TAG} | vary: {}", "a,".repeat(1000)));
    assert_eq!(stored.selecting_names, ["accept-encoding", "origin", "via", "a"]);
}

#[test]
fn an_invalid_tag_is_not_stored() {
    for tag in ["a", "*", "\"", r#""a b""#, r#""a", "b""#, r#"w/"a""#, "\"ü\""] {
        assert!(
            Description::of(&HeaderMap::new(), true, &fields(&format!("etag: {tag}"))).is_none(),
            "{tag}"
        );
    }
}

#[test]
fn a_copy_fits_requests_with_the_same_selecting_fields() {
    let stored = describe("accept-encoding: gzip | x-a: 1", &format!("{TAG} | vary: X-A,, x-b"));
    for (request, expected) in [
        ("accept-encoding: gzip | x-a: 1 | x-c: 2", true),
        ("accept-encoding: br | x-a: 1", false),
        ("x-a: 1", false),
        ("accept-encoding: gzip | x-a: 1 | origin: https://a.example", false),
        ("accept-encoding: gzip | x-a: 2", false),
        ("accept-encoding: gzip | x-b: 1", false),
        ("accept-encoding: gzip | x-a: 1 | x-b:", false),
        ("accept-encoding: gzip | x-a: 1 | x-a: 1", false),
    ] {
        assert_eq!(stored.fits(&fields(request), true), expected, "{request}");
    }
}

#[test]
fn only_a_304_with_the_same_tag_confirms_a_copy() {
    for (stored, received, expected) in [
        (TAG, TAG, true),
        (r#"etag: W/"a""#, r#"etag: W/"a""#, true),
        (r#"etag: W/"a""#, TAG, true),
        (TAG, r#"etag: W/"a""#, false),
        (TAG, r#"etag: "b""#, false),
        (r#"etag: "a-gzip""#, TAG, false),
        (r#"etag: "a-gzip" | content-encoding: gzip"#, TAG, true),
        (r#"etag: "a-gzip" | content-encoding: zstd"#, TAG, false),
        (TAG, r#"etag: "a" | etag: "b""#, false),
        (TAG, "", false),
    ] {
        assert_eq!(describe("", stored).is_confirmed_by(&fields(received)), expected, "{stored} {received}");
    }
}

#[test]
fn a_304_must_not_omit_or_contradict_fields() {
    let noon = format!("last-modified: {NOON}");
    let later = format!("last-modified: {LATER}");
    for (stored, received, expected) in [
        ("content-type: text/css | accept-ranges: bytes | date: x | x-request-id: 1", "", true),
        ("x-trace: ann", "x-trace: bob | set-cookie: bob", true),
        ("x-own-policy: 1", "", false),
        ("content-security-policy: sandbox", "content-security-policy: sandbox", true),
        ("content-security-policy: sandbox", "content-security-policy: default-src *", false),
        ("", "access-control-allow-origin: *", false),
        ("cache-control: public", "cache-control: public, max-age=5", true),
        ("cache-control: public", "cache-control: max-age=5", false),
        ("", "cache-control: private", false),
        ("vary: Accept-Encoding | vary: Origin", "vary: origin", true),
        ("vary: Origin", "vary: Cookie", false),
        ("", "vary: *", false),
        (noon.as_str(), "", true),
        (noon.as_str(), noon.as_str(), true),
        (noon.as_str(), later.as_str(), false),
    ] {
        let copy = describe("", &format!("{TAG} | {stored}"));
        assert_eq!(
            copy.is_confirmed_by(&fields(&format!("{TAG} | {received}"))),
            expected,
            "{stored} / {received}"
        );
    }
}

#[test]
fn a_visitor_gets_only_the_description_of_the_content_from_a_copy() {
    let content = r#"etag: W/"a" | content-type: text/css | content-encoding: gzip | vary: a | vary: b"#;
    let stored = describe("", &format!("{content} | x-trace: ann | x-request-id: ann | date: ann"));
    assert!(!format!("{stored:?}").contains("ann"), "{stored:?}");
    let own = "x-trace: bob | set-cookie: bob";
    let mut received =
        fields(&format!("{TAG} | content-type: text/html | content-length: 0 | vary: b | {own}"));
    stored.complete(&mut received);
    assert_eq!(received, fields(&format!("{content} | {own}")));
}

#[test]
fn header_rules_about_tags_and_caching_prevent_copies() {
    let rule = |name: &str, value: &str| vec![HeaderField { name: name.into(), value: value.into() }];
    for (request, response, expected) in [
        (rule("x-env", "prod"), rule("server", ""), true),
        (Vec::new(), rule("cache-control", "max-age=60"), true),
        (Vec::new(), rule("cache-control", "no-store"), false),
        (Vec::new(), rule("etag", ""), false),
        (rule("if-none-match", ""), Vec::new(), false),
        (rule("cache-control", ""), Vec::new(), false),
    ] {
        let rules = HeaderFields { request, response };
        assert_eq!(header_rules_allow(&rules), expected, "{rules:?}");
    }
}
