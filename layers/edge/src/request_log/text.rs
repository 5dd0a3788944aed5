//! Removes secrets from paths, and limits the length of texts.

use pangolin_core::model::routing::normalize;

use crate::gate::TOKEN_PATH;

/// Longest path in an entry, in bytes, without the mark at its end.
const PATH_MAX: usize = 256;
/// Replaces what is left out.
const OMITTED: &str = "…";
/// The first segment of the edge's own paths.
const OWN_SEGMENT: &str = ".pangolin";
/// Longest name of one of these pages, such as `sign-out`. Keys are much longer.
const PAGE_NAME_MAX: usize = 8;
/// Length of the ID in `ID.SECRET`.
const ID_LEN: usize = 15;
/// Shortest secret after an ID. Clients can choose secrets of this length.
const SECRET_MIN: usize = 32;
/// Lengths of a generated secret without its ID: alone, or after the two digits of an encoded character such as `%2e`.
const GENERATED_LENS: [usize; 2] = [48, 50];
/// The beginnings of join tokens, invitations of nodes and recovery keys.
const KEY_PREFIXES: [&str; 3] = ["pgl1.", "pgi1.", "pgr1."];

/// Returns at most `max` bytes of a text, and a mark if there were more.
pub(super) fn shorten(text: &str, max: usize) -> Box<str> {
    if text.len() <= max {
        text.into()
    } else {
        [&text[..text.floor_char_boundary(max)], OMITTED].concat().into()
    }
}

/// Returns a path without share links, access tokens and parameters such as `;jsessionid=`. `path` has no query.
pub(crate) fn path_without_secrets(path: &str) -> Box<str> {
    // The path of the service follows an access token.
    let after_token = path.strip_prefix(TOKEN_PATH).and_then(|rest| Some(rest.split_at(rest.find('/')?)));
    let (prefix, path) = match after_token.filter(|(token, _)| token.len() > PAGE_NAME_MAX) {
        Some((_, rest)) => ([TOKEN_PATH, OMITTED], rest),
        None => ([""; 2], path),
    };
    let length = public_length(path);
    let length = secret_start(&path[..length]).unwrap_or(length);
    if prefix[0].is_empty() && length == path.len() {
        return shorten(path, PATH_MAX);
    }
    let mark = if length < path.len() { OMITTED } else { "" };
    shorten(&[prefix[0], prefix[1], &path[..length], mark].concat(), PATH_MAX)
}

/// Returns where the first text begins that has the form of a secret of the cluster.
fn secret_start(path: &str) -> Option<usize> {
    let is_generated = |part: &[u8]| {
        // Hexadecimal digests are common in paths, and are no secrets.
        GENERATED_LENS.contains(&part.len()) && !part.iter().all(u8::is_ascii_hexdigit)
    };
    let is_secret = |before: &[u8], word: &[u8]| {
        let id = before.strip_suffix(b".").and_then(<[u8]>::last_chunk::<ID_LEN>);
        id.is_some_and(|id| id.iter().all(u8::is_ascii_alphanumeric))
            || KEY_PREFIXES.iter().any(|prefix| before.ends_with(prefix.as_bytes()))
            || word.split(|byte| !byte.is_ascii_lowercase() && !byte.is_ascii_digit()).any(is_generated)
    };
    let bytes = path.as_bytes();
    let mut start = 0;
    for word in bytes.split(|byte| !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'_')) {
        if word.len() >= SECRET_MIN && is_secret(&bytes[..start], word) {
            return Some(start);
        }
        start += word.len() + 1;
    }
    None
}

/// Returns the length of the part of a path that contains no secret. Own paths are detected in any spelling and position,
/// because a mistyped link still contains a valid key.
fn public_length(path: &str) -> usize {
    let path = path.find(';').map_or(path, |at| &path[..=at]);
    let mut length = 0;
    let mut segments = path.split_inclusive('/');
    while let Some(segment) = segments.next() {
        let decoded = normalize(segment);
        if decoded.strip_suffix('/').unwrap_or(&decoded).eq_ignore_ascii_case(OWN_SEGMENT) {
            let page = segments.next().filter(|page| page.len() <= PAGE_NAME_MAX);
            return length + segment.len() + page.map_or(0, str::len);
        }
        let mut parts = decoded.as_bytes().windows(OWN_SEGMENT.len());
        if parts.any(|part| part.eq_ignore_ascii_case(OWN_SEGMENT.as_bytes())) {
            return length;
        }
        length += segment.len();
    }
    length
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn secrets_are_removed_from_paths() {
        for (path, expected) in [
            ("/", "/"),
            ("*", "*"),
            ("/a/../b%20c", "/a/../b%20c"),
            ("/cart;jsessionid=SECRET/x", "/cart;…"),
            ("/.pangolin/sign-out", "/.pangolin/sign-out"),
            ("/.pangolin/link/SECRETSECRET", "/.pangolin/link/…"),
            ("/.pangolin/SECRETSECRET", "/.pangolin/…"),
            ("/.pangolin/t/SECRETSECRET", "/.pangolin/t/…"),
            ("/.pangolin/t/SECRETSECRET/feed.xml", "/.pangolin/t/…/feed.xml"),
            ("/.pangolin/t//SECRETSECRET/feed.xml", "/.pangolin/t/…"),
            ("/.pangolin/t/SECRETSECRET/.pangolin/link/SECRET", "/.pangolin/t/…/.pangolin/link/…"),
            ("//x/%2Epang%6flin/link/SECRET/../../..", "//x/%2Epang%6flin/link/…"),
            ("/go/%2F.pangolin%2Flink%2FSECRET", "/go/…"),
            ("/.Pangolin/t/SECRETSECRET/movie", "/.Pangolin/t/…"),
            ("/x.PANGOLIN/SECRET", "/…"),
        ] {
            assert_eq!(&*path_without_secrets(path), expected, "{path}");
        }
        assert_eq!(&*shorten("aü", 2), "a…");
    }

    #[test]
    fn secrets_of_the_cluster_are_removed_in_any_position() {
        let id = "pgtok0123456789";
        let secret = "s3cr3t".repeat(8);
        let digest = "0a".repeat(24);
        for (path, expected) in [
            (format!("/{id}.{secret}"), format!("/{id}.…")),
            (format!("/set-password/{id}.{secret}/x"), format!("/set-password/{id}.…")),
            (format!("/ü{id}.{}", &secret[..40]), format!("/ü{id}.…")),
            (format!("/{id}%2e{secret}"), format!("/{id}%…")),
            (format!("/{id}%2E{secret}"), format!("/{id}%…")),
            (format!("/a/{secret}.mp4"), "/a/…".to_owned()),
            (format!("/pgi1.A-{digest}"), "/pgi1.…".to_owned()),
            (format!("/app.{digest}.js"), format!("/app.{digest}.js")),
            (format!("/{id}.html"), format!("/{id}.html")),
        ] {
            assert_eq!(&*path_without_secrets(&path), expected, "{path}");
        }
    }

    proptest! {
        #[test]
        fn no_path_is_too_long_or_shows_a_link(before in "[/a.%2Eü;]{0,300}", after in ".{0,20}") {
            let path = path_without_secrets(&format!("{before}/.pangolin/link/SECRET{after}"));
            prop_assert!(path.len() <= PATH_MAX + OMITTED.len() && !path.contains("SECRET"), "{}", path);
        }
    }
}
