//! Reads the host of a request, and rejects invalid requests (RFC 9112 §3.2, RFC 9113 §8.3.1).

use http::{HeaderValue, Method, Request, StatusCode, Uri, Version, header, uri::PathAndQuery};

/// Maximum length of an authority: host name, colon and port.
const AUTHORITY_MAX: usize = 253 + 6;

/// The host of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// As the client wrote it, with the port.
    pub(crate) value: HeaderValue,
    /// In lower case, without the port and the final dot.
    pub(crate) name: String,
}

impl Host {
    /// Returns the port that the client used.
    pub(crate) fn port(&self) -> HeaderValue {
        let value = self.value.as_bytes();
        let digits = value.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
        match value.split_at(value.len() - digits) {
            // Without a port, or with an empty one (RFC 3986 §3.2.3), the port is 443.
            ([.., b':'], port @ [_, ..]) => {
                HeaderValue::from_bytes(port).unwrap_or_else(|_| HeaderValue::from_static("443"))
            }
            _ => HeaderValue::from_static("443"),
        }
    }
}

/// Why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("The request names no host.")]
    NoHost,
    #[error("The request names more than one host.")]
    SeveralHosts,
    #[error("The host in the request is not a host name.")]
    BadHost,
    #[error("The request target is not a path.")]
    BadTarget,
    #[error("This server is not a forward proxy.")]
    Connect,
    #[error("The request has too many header fields.")]
    TooManyFields,
}

impl Refusal {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Connect => StatusCode::METHOD_NOT_ALLOWED,
            Self::TooManyFields => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

/// Returns whether a connection has concurrent requests, each in its own stream: HTTP/2 and HTTP/3.
pub(crate) fn is_multiplexed(version: Version) -> bool {
    matches!(version, Version::HTTP_2 | Version::HTTP_3)
}

/// Returns the host of a request. `field_limit` is the maximum number of header fields, which HTTP/2 does not limit.
/// All cookies count as one.
pub(crate) fn host_of<B>(request: &Request<B>, field_limit: usize) -> Result<Host, Refusal> {
    if *request.method() == Method::CONNECT {
        return Err(Refusal::Connect);
    }
    let cookies = request.headers().get_all(header::COOKIE).iter().count();
    if request.headers().len() - cookies.saturating_sub(1) > field_limit {
        return Err(Refusal::TooManyFields);
    }
    check_target(request)?;
    let mut fields = request.headers().get_all(header::HOST).iter();
    let field = fields.next();
    if fields.next().is_some() {
        return Err(Refusal::SeveralHosts);
    }
    let authority = request.uri().authority();
    let value = match (field, authority) {
        (Some(field), Some(authority)) => {
            if !field.as_bytes().eq_ignore_ascii_case(authority.as_str().as_bytes()) {
                return Err(Refusal::SeveralHosts);
            }
            field.clone()
        }
        (Some(field), None) => field.clone(),
        (None, Some(authority)) if is_multiplexed(request.version()) => {
            HeaderValue::from_str(authority.as_str()).map_err(|_| Refusal::BadHost)?
        }
        (None, _) => return Err(Refusal::NoHost),
    };
    let name = host_name(value.as_bytes()).ok_or(Refusal::BadHost)?;
    Ok(Host { value, name })
}

/// Checks the request target. HTTP/1 allows a path, `*` for OPTIONS, or a full URL, of which only the path is used.
/// HTTP/2 only allows paths.
fn check_target<B>(request: &Request<B>) -> Result<(), Refusal> {
    let uri = request.uri();
    match uri.path_and_query().map(PathAndQuery::as_str) {
        // `http` parses `example.com:80` as an authority without a scheme. Only CONNECT uses this form.
        _ if uri.authority().is_some() && uri.scheme().is_none() => Err(Refusal::BadTarget),
        Some("*") if *request.method() == Method::OPTIONS => Ok(()),
        Some(path) if path.starts_with('/') => Ok(()),
        // `http://host` without a path, or `http://host?query`.
        None | Some("") => Ok(()),
        Some(path) if path.starts_with('?') => Ok(()),
        Some(_) => Err(Refusal::BadTarget),
    }
}

/// Returns the path to request from a target.
pub(crate) fn path_of(uri: &Uri) -> PathAndQuery {
    match uri.path_and_query() {
        Some(path) if !path.as_str().is_empty() => path.clone(),
        _ => PathAndQuery::from_static("/"),
    }
}

/// Converts `Example.com.:8443` to `example.com`. None if it is not a valid host.
fn host_name(authority: &[u8]) -> Option<String> {
    if authority.len() > AUTHORITY_MAX {
        return None;
    }
    let text = std::str::from_utf8(authority).ok()?;
    let (name, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (inner, port) = rest.split_once(']')?;
            inner.parse::<std::net::Ipv6Addr>().ok()?;
            (inner, port)
        }
        None => {
            let (name, port) = text.find(':').map_or((text, ""), |at| text.split_at(at));
            let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
            if !name.bytes().all(plain) {
                return None;
            }
            (name.strip_suffix('.').unwrap_or(name), port)
        }
    };
    let digits = match port.strip_prefix(':') {
        Some(digits) => digits,
        None if port.is_empty() => "",
        None => return None,
    };
    let good = !name.is_empty() && digits.len() <= 5 && digits.bytes().all(|b| b.is_ascii_digit());
    good.then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn host(version: Version, uri: &str, hosts: &[&str]) -> Result<String, Refusal> {
        let mut request = Request::builder().version(version).uri(uri);
        for host in hosts {
            request = request.header("host", *host);
        }
        host_of(&request.body(()).expect("a request"), 100).map(|host| host.name)
    }

    #[test]
    fn requests_need_exactly_one_valid_host() {
        let h1 = Version::HTTP_11;
        let h2 = Version::HTTP_2;
        let ok = |name: &str| Ok(name.to_owned());
        for (version, uri, hosts, expected) in [
            (h1, "/", &["a.example"][..], ok("a.example")),
            (h1, "/", &["A.Example.:8443"], ok("a.example")),
            (h1, "/", &["[::1]:443"], ok("::1")),
            (h1, "http://a.example/x", &["a.example"], ok("a.example")),
            (h1, "http://a.example", &["A.example"], ok("a.example")),
            (h1, "http://b.example/x", &["a.example"], Err(Refusal::SeveralHosts)),
            (h1, "http://a.example/x", &[], Err(Refusal::NoHost)),
            (h1, "/", &[], Err(Refusal::NoHost)),
            (h1, "/", &["a.example", "b.example"], Err(Refusal::SeveralHosts)),
            (h1, "/", &["a.example", "a.example"], Err(Refusal::SeveralHosts)),
            (h1, "/", &[""], Err(Refusal::BadHost)),
            (h1, "/", &["a b"], Err(Refusal::BadHost)),
            (h1, "/", &["a.example:port"], Err(Refusal::BadHost)),
            (h1, "/", &["user@a.example"], Err(Refusal::BadHost)),
            (h1, "/", &["a.example/x"], Err(Refusal::BadHost)),
            (h1, "a.example:80", &["a.example"], Err(Refusal::BadTarget)),
            (h1, "*", &["a.example"], Err(Refusal::BadTarget)),
            (h2, "https://a.example/x", &[], ok("a.example")),
            (Version::HTTP_3, "https://a.example/x", &[], ok("a.example")),
            (h2, "https://a.example/x", &["b.example"], Err(Refusal::SeveralHosts)),
            (h2, "https://user@a.example/x", &[], Err(Refusal::BadHost)),
            (h2, "/x", &["a.example"], ok("a.example")),
        ] {
            assert_eq!(host(version, uri, hosts), expected, "{version:?} {uri} {hosts:?}");
        }
    }

    #[test]
    fn the_port_is_read_from_the_host_field() {
        for (value, port) in [
            ("a.example", "443"),
            ("a.example:", "443"),
            ("a.example:8443", "8443"),
            ("192.0.2.1", "443"),
            ("192.0.2.1:80", "80"),
            ("[2001:db8::1]", "443"),
            ("[2001:db8::1]:8443", "8443"),
        ] {
            let host = Host { value: HeaderValue::from_static(value), name: String::new() };
            assert_eq!(host.port(), port, "{value}");
        }
    }

    #[test]
    fn all_cookies_count_as_one_field() {
        let ask = |cookies: usize, others: usize| {
            let mut request = Request::builder().uri("/").header("host", "a.example");
            for _ in 0..cookies {
                request = request.header("cookie", "a=1");
            }
            for n in 0..others {
                request = request.header(format!("x-{n}"), "1");
            }
            host_of(&request.body(()).expect("a request"), 100).map(drop)
        };
        assert_eq!(ask(500, 98), Ok(()));
        assert_eq!(ask(0, 99), Ok(()));
        assert_eq!(ask(1, 99), Err(Refusal::TooManyFields));
    }

    #[test]
    fn only_the_path_of_a_full_url_is_used() {
        for (uri, path) in [("http://a/x?y", "/x?y"), ("http://a", "/"), ("/", "/"), ("*", "*")] {
            assert_eq!(path_of(&uri.parse().expect("a URI")), path);
        }
    }

    proptest! {
        #[test]
        fn random_authorities_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Some(name) = host_name(&bytes) {
                prop_assert!(!name.is_empty() && !name.contains(char::is_uppercase));
            }
        }
    }
}
