//! Reads the cookies of requests, for the edge, the gate and the account pages.
//!
//! The parser works on bytes: any application of a domain can set a cookie for all its hosts, and browsers send its
//! value in whatever encoding it has.

use http::{HeaderMap, HeaderValue, header};

/// Returns the cookies of one `Cookie` field, each as `NAME=VALUE`.
pub(crate) fn pairs(field: &HeaderValue) -> impl Iterator<Item = &[u8]> {
    let field = field.as_bytes();
    let mut start = 0;
    let ends = memchr::memchr_iter(b';', field).chain([field.len()]);
    ends.map(move |end| field[std::mem::replace(&mut start, end + 1)..end].trim_ascii())
        .filter(|pair| !pair.is_empty())
}

/// Returns the value of a cookie, if it has this name.
pub(crate) fn value_of<'a>(pair: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let rest = pair.strip_prefix(name.as_bytes())?.trim_ascii_start();
    rest.strip_prefix(b"=").map(<[u8]>::trim_ascii_start)
}

/// Returns the values of all cookies with this name that are UTF-8. Other cookies have no effect on the result.
pub fn cookie_values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    let all = headers.get_all(header::COOKIE).iter().flat_map(pairs);
    all.filter_map(move |pair| std::str::from_utf8(value_of(pair, name)?).ok())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn values(fields: &[&[u8]]) -> Vec<String> {
        let fields = fields.iter().map(|field| HeaderValue::from_bytes(field).expect("a value"));
        let headers: HeaderMap = fields.map(|field| (header::COOKIE, field)).collect();
        cookie_values(&headers, "own").map(str::to_owned).collect()
    }

    #[test]
    fn cookies_are_found_by_their_exact_name() {
        let cases: [(&[&[u8]], &[&str]); 7] = [
            (&[], &[]),
            (&[b"own=1"], &["1"]),
            (&[b"a=1;own = 2 ; ;own=a=b", b"own="], &["2", "a=b", ""]),
            (&[b"owner=1; Own=2; own; a=own=3"], &[]),
            (&["city=Köln; own=1".as_bytes()], &["1"]),
            (&[b"own=1; city=K\xf6ln; \xff"], &["1"]),
            (&[b"own=\xf6; quote=\"; own=1"], &["1"]),
        ];
        for (fields, expected) in cases {
            assert_eq!(values(fields), expected, "{fields:?}");
        }
    }

    proptest! {
        #[test]
        fn other_cookies_never_hide_a_cookie(other in proptest::collection::vec(prop_oneof![32..127_u8, 128..=255_u8], 0..50)) {
            let field = [&other[..], b"; own=wanted; ", &other[..]].concat();
            prop_assert!(values(&[&field]).contains(&"wanted".to_owned()));
        }
    }
}
