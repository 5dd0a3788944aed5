//! The cookie with which a browser always gets the same target.
//!
//! It only contains a random number. Each node derives the same target from it.

use http::{HeaderMap, HeaderValue, header};

use crate::{
    access::client::is_own_cookie,
    cookies::{pairs, value_of},
};

const NAME: &str = "pangolin_route";

/// Returns the number in the client's cookie. Removes all cookies of the edge from the request.
pub(crate) fn take_number(headers: &mut HeaderMap) -> Option<u64> {
    let is_ours = |pair: &[u8]| is_own_cookie(pair) || value_of(pair, NAME).is_some();
    let all = || headers.get_all(header::COOKIE).iter().flat_map(pairs);
    if !all().any(is_ours) {
        return None;
    }
    let found = all().find_map(|pair| number(value_of(pair, NAME)?));
    let others: Vec<&[u8]> = all().filter(|pair| !is_ours(pair)).collect();
    let others = (!others.is_empty()).then(|| HeaderValue::from_bytes(&others.join(&b"; "[..])).ok());
    match others.flatten() {
        Some(others) => headers.insert(header::COOKIE, others),
        None => headers.remove(header::COOKIE),
    };
    found
}

fn number(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?;
    let plain = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    plain.then(|| u64::from_str_radix(text, 16).ok()).flatten()
}

/// Returns the cookie for a new client. It is valid until the browser is closed.
pub(crate) fn set_cookie_value(number: u64) -> Option<HeaderValue> {
    let text = format!("{NAME}={number:016x}; Path=/; Secure; HttpOnly; SameSite=Lax");
    HeaderValue::from_str(&text).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn taken(cookies: &[&str]) -> (Option<u64>, Vec<String>) {
        let mut headers = HeaderMap::new();
        for cookie in cookies {
            headers.append(header::COOKIE, HeaderValue::from_bytes(cookie.as_bytes()).expect("a value"));
        }
        let found = take_number(&mut headers);
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let left = headers.get_all(header::COOKIE).iter().map(text);
        (found, left.collect())
    }

    #[test]
    fn only_cookies_of_the_edge_are_removed() {
        let ours = "pangolin_route=00000000000000ff";
        for (cookies, found, left) in [
            (&["a=1; b=2"][..], None, &["a=1; b=2"][..]),
            (&[ours], Some(255), &[]),
            (&["a=1; pangolin_route=00000000000000ff; b=2"], Some(255), &["a=1; b=2"]),
            (&["a=1", ours], Some(255), &["a=1"]),
            (&["pangolin_route=xyz; a=1"], None, &["a=1"]),
            (&["pangolin_route=ff"], None, &[]),
            (&["name=Zoë; pangolin_route=00000000000000ff"], Some(255), &["name=Zoë"]),
            (&["__Host-pangolin_visit=1; a=1", "__Host-pangolin_x=1"], None, &["a=1"]),
            (&["pangolin_router=00000000000000ff"], None, &["pangolin_router=00000000000000ff"]),
            (&[], None, &[]),
        ] {
            let left: Vec<String> = left.iter().map(|text| (*text).to_owned()).collect();
            assert_eq!(taken(cookies), (found, left), "{cookies:?}");
        }
    }

    #[test]
    fn new_cookies_can_be_read() {
        let given = set_cookie_value(7).expect("a cookie");
        let pair = given.to_str().expect("text").split(';').next().expect("a pair").to_owned();
        assert_eq!(taken(&[&pair]).0, Some(7));
    }

    proptest! {
        #[test]
        fn random_cookies_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut headers = HeaderMap::new();
            if let Ok(value) = HeaderValue::from_bytes(&bytes) {
                headers.append(header::COOKIE, value);
            }
            take_number(&mut headers);
        }
    }
}
