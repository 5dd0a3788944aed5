//! Classifies the value of a `Content-Type` field, for compression and for the copies of static files.

/// Types with code, styles or fonts that are not compressed. Their content is usually the same for all visitors.
const STATIC_TEXT: [&str; 12] = [
    "text/css",
    "text/javascript",
    "application/javascript",
    "application/x-javascript",
    "application/wasm",
    "image/svg+xml",
    "font/otf",
    "font/ttf",
    "application/font-sfnt",
    "application/x-font-opentype",
    "application/x-font-ttf",
    "application/vnd.ms-fontobject",
];
/// The starts of the types of all other fonts and images.
const STATIC_PREFIXES: [&str; 4] = ["image/", "font/", "application/font-", "application/x-font-"];
/// Further compressible types, apart from `text/*`, `*+json` and `*+xml`.
const COMPRESSIBLE: [&str; 8] = [
    "application/json",
    "application/toml",
    "application/x-yaml",
    "application/xml",
    "application/yaml",
    "image/bmp",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];
/// Parts of the types of streams, such as `text/event-stream` and `application/json;stream=watch`.
const STREAM_MARKERS: [&str; 5] = ["stream", "ndjson", "jsonl", "application/grpc", "application/connect+"];

/// Returns the type without its parameters.
fn name_of(content_type: &[u8]) -> &[u8] {
    content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii()
}

/// Returns whether it is a script, a style, SVG, WebAssembly or an uncompressed font. Unlike pages and data, these rarely contain
/// both a secret and a visitor's input, so their compressed length reveals nothing.
#[must_use]
pub fn is_static_text(content_type: &[u8]) -> bool {
    let name = name_of(content_type);
    STATIC_TEXT.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns whether it is [static text](is_static_text), a font or an image.
#[must_use]
pub fn is_static(content_type: &[u8]) -> bool {
    let name = name_of(content_type);
    let has_prefix = |prefix: &&str| {
        name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    };
    is_static_text(name) || STATIC_PREFIXES.iter().any(has_prefix)
}

/// Returns whether compression shrinks it, and does not delay it.
#[must_use]
pub fn is_compressible(content_type: &str) -> bool {
    let content_type = content_type.to_ascii_lowercase();
    let name = content_type.split(';').next().unwrap_or_default().trim();
    let is_text = name.starts_with("text/") || name.ends_with("+json") || name.ends_with("+xml");
    (is_text || is_static_text(name.as_bytes()) || COMPRESSIBLE.contains(&name))
        && !STREAM_MARKERS.iter().any(|marker| content_type.contains(marker))
}

#[test]
fn only_code_styles_fonts_and_images_are_static() {
    for (content_type, as_text, as_file) in [
        ("text/css", true, true),
        (" Text/JavaScript ; charset=utf-8", true, true),
        ("image/svg+xml", true, true),
        ("font/woff2", false, true),
        ("IMAGE/png", false, true),
        ("text/html; x=text/css", false, false),
        ("text/css, text/html", false, false),
        ("application/json", false, false),
        ("", false, false),
    ] {
        let bytes = content_type.as_bytes();
        assert_eq!([is_static_text(bytes), is_static(bytes)], [as_text, as_file], "{content_type}");
    }
}
