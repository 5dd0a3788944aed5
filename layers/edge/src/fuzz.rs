//! Functions for fuzz targets: they parse input of clients, and encode the client's address for targets. Only
//! compiled for fuzzing and tests. The tests call them with random bytes.

use std::{
    net::{IpAddr, SocketAddr},
    pin::pin,
    task::{Context, Poll, Waker},
};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use pangolin_core::model::traffic::{PortKind, ProxyProtocol};
use ppp::{HeaderResult, PartialResult};

use crate::{
    access,
    headers::{clean_request, clean_response, wanted_upgrade},
    hello::ClientHello,
    ports::encode_proxy_header,
    request::{host_of, path_of},
    sticky,
};

/// Maximum number of header fields in a request.
const FIELDS_MAX: usize = 100;

/// Reads a ClientHello and its server name.
pub fn client_hello(bytes: &[u8]) {
    let mut stream = bytes;
    let read = pin!(ClientHello::read(&mut stream));
    // All bytes are available, so it never waits.
    match read.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Some(hello)) => {
            assert!(bytes.starts_with(&hello.bytes), "the ClientHello contains bytes that were not received");
            let name = hello.name.unwrap_or_default();
            assert_eq!(name, name.to_ascii_lowercase());
        }
        Poll::Ready(None) => {}
        Poll::Pending => panic!("it waits although all bytes are available"),
    }
}

/// Parses a request: the first line is its target, and each further line a header field. Also parses the bytes as a response, and
/// as frames of HTTP/2.
pub fn request(bytes: &[u8]) {
    crate::http1::fuzz(bytes);
    crate::http2_input::fuzz(bytes);
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let Ok(uri) = Uri::try_from(lines.next().unwrap_or_default()) else { return };
    let mut headers = HeaderMap::new();
    for line in lines.take(2 * FIELDS_MAX) {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
        let name = HeaderName::from_bytes(&line[..colon]);
        if let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(&line[colon + 1..])) {
            headers.append(name, value);
        }
    }
    let _ = path_of(&uri);
    let _ = crate::request_log::text::path_without_secrets(uri.path());
    let mut request = Request::new(());
    (*request.uri_mut(), *request.headers_mut()) = (uri, headers.clone());
    if let Ok(host) = host_of(&request, FIELDS_MAX) {
        assert_eq!(host.name, host.name.to_ascii_lowercase());
        assert!(!host.name.is_empty() && !host.name.contains(['/', '@', ' ']), "{:?}", host.name);
    }
    let _ = crate::bans::Probe::of(&request);
    access::fuzz(request.into_parts().0);
    crate::compression::fuzz(&headers);
    crate::copies::fuzz(&headers);
    let _ = sticky::take_number(&mut headers);
    let upgrade = wanted_upgrade(&headers);
    clean_request(&mut headers, upgrade);
    let trusted = |name: &HeaderName| name.as_str().starts_with("x-forwarded-") || name == "remote-user";
    assert!(!headers.keys().any(trusted), "reserved header fields were not removed: {headers:?}");
    let cookies = headers.get_all("cookie").iter().flat_map(|value| value.as_bytes().split(|b| *b == b';'));
    assert!(
        !cookies.into_iter().any(access::client::is_own_cookie),
        "cookies of the edge were not removed: {headers:?}"
    );
    clean_response(&mut headers, false);
}

/// Encodes a PROXY protocol header, and checks that it can be parsed.
pub fn proxy_headers(bytes: &[u8]) {
    let Some((addresses, rest)) = bytes.split_first_chunk::<32>() else { return };
    let ports = rest.first_chunk::<4>().copied().unwrap_or_default();
    let address = |at: usize, port: usize| {
        let octets: [u8; 16] = addresses[at..at + 16].try_into().unwrap_or_default();
        let ip = match rest.last() {
            Some(last) if last % 2 == 0 => IpAddr::from([octets[0], octets[1], octets[2], octets[3]]),
            _ => IpAddr::from(octets),
        };
        SocketAddr::new(ip, u16::from_be_bytes([ports[port], ports[port + 1]]))
    };
    let client = address(0, 0);
    let server = address(16, 2);
    for version in [ProxyProtocol::V1, ProxyProtocol::V2, ProxyProtocol::V2Datagrams] {
        let header = encode_proxy_header(version, client, server);
        assert!(HeaderResult::parse(&header).is_complete(), "{version:?} from {client} to {server}");
    }
}

/// Parses a port as operators write it.
pub fn port(bytes: &[u8]) {
    let Some(kind) = std::str::from_utf8(bytes).ok().and_then(|text| text.parse::<PortKind>().ok()) else {
        return;
    };
    assert_eq!(kind.to_string().parse(), Ok(kind));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn random_bytes_are_handled(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            client_hello(&bytes);
            request(&bytes);
            proxy_headers(&bytes);
            port(&bytes);
        }

        #[test]
        fn random_client_hellos_are_handled(tail in prop::collection::vec(any::<u8>(), 0..600)) {
            client_hello(&[&[22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3][..], &tail].concat());
        }

        #[test]
        fn random_requests_are_handled(
            target in "(https?://)?[a-z0-9.:/@?*-]{0,20}",
            fields in prop::collection::vec(
                ("(host|cookie|connection|upgrade|te|x-forwarded-[a-z]{1,4}|remote-user|authorization|accept-encoding|if-none-match|etag|content-type|[a-z-]{1,9})",
                    "((basic |__Host-pangolin_visit=)?[ -~]{0,30})"),
                0..8,
            ),
        ) {
            let mut text = target;
            for (name, value) in fields {
                text.push_str(&format!("\n{name}:{value}"));
            }
            request(text.as_bytes());
        }

        #[test]
        fn random_fields_of_static_files_are_handled(
            tag in "(W/)?\"[a \"ü]{0,2}\"",
            fields in prop::collection::vec(
                ("(cache-control|vary|date|last-modified|content-length|content-type|set-cookie|cookie)",
                    "(public|private|max-age=|cookie|image/png|Sun, 06 Nov 1994 08:49:37 GMT|[*,\" 1ü]){0,3}"),
                0..4,
            ),
        ) {
            let mut text = format!("/\netag:{tag}");
            for (name, value) in fields {
                text.push_str(&format!("\n{name}:{value}"));
            }
            request(text.as_bytes());
        }

        #[test]
        fn random_ports_are_handled(text in "([0-9]{1,6}/(tcp|udp|[a-z]{0,4})|tls|.{0,9})") {
            port(text.as_bytes());
        }
    }
}
