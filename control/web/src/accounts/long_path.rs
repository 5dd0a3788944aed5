//! Keeps a long path in cookies of the control host while a visitor signs in at an identity provider.
//!
//! Providers limit the length of addresses, so the value that they send back contains only the digest of such a path.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use http::HeaderMap;

use crate::{
    cookies::{self, PATH},
    gate::response::PATH_MAX,
};

/// Bytes of the path in each cookie. Browsers accept 4,096 bytes for the name and the encoded value.
const PART: usize = 3000;
const PARTS_MAX: usize = PATH_MAX.div_ceil(PART);

/// Returns the values of `Set-Cookie` that store a path for some seconds. With 0 seconds, they remove it.
pub(super) fn set_cookies(path: &str, seconds: u64) -> impl Iterator<Item = String> {
    let mut parts = path.as_bytes().chunks(PART);
    (0..PARTS_MAX).map(move |number| {
        let (value, age) = parts.next().map_or((&[][..], 0), |part| (part, seconds));
        cookies::write(&format!("{PATH}{number}"), &BASE64_URL_SAFE_NO_PAD.encode(value), Some(age))
    })
}

/// Returns the path in the cookies of a request. It is empty if there is none.
pub(super) fn read(headers: &HeaderMap) -> String {
    let part =
        |number| BASE64_URL_SAFE_NO_PAD.decode(cookies::read(headers, &format!("{PATH}{number}"))?).ok();
    String::from_utf8((0..PARTS_MAX).map_while(part).flatten().collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_up_to_the_limit_are_read_back() {
        for length in [0, 1, PART, PART + 1, PATH_MAX] {
            let path: String = "/a;b=\"c\",".chars().cycle().take(length).collect();
            let mut headers = HeaderMap::new();
            for cookie in set_cookies(&path, 60).filter(|cookie| !cookie.contains("Max-Age=0")) {
                let pair = cookie.split(';').next().expect("a pair");
                assert!(pair.len() <= 4096);
                headers.append("cookie", pair.parse().expect("a value"));
            }
            assert_eq!(read(&headers), path);
        }
    }
}
