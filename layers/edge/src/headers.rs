//! Header fields that the edge forwards, removes or sets, in both directions (RFC 9110 §7.6.1, RFC 9113 §8.2).

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue, header};
use pangolin_core::model::routing::is_reserved;

use crate::{dial::Via, request::Host};

/// The ID that the edge assigns to each request.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The node that responded.
pub(crate) const NODE: HeaderName = HeaderName::from_static("x-pangolin-node");
/// The path to the target: `local`, or `node N` for a relay.
pub(crate) const VIA: HeaderName = HeaderName::from_static("x-pangolin-via");
pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
/// The part of the URL path that was removed or replaced.
pub(crate) const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
const HTTP2_SETTINGS: HeaderName = HeaderName::from_static("http2-settings");

/// Fields that are never forwarded, even if `Connection` does not list them. `TE` and `Upgrade` are set again if they
/// are allowed.
static HOP_BY_HOP: [HeaderName; 9] = [
    header::CONNECTION,
    KEEP_ALIVE,
    PROXY_CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HTTP2_SETTINGS,
];

/// The client's address for targets, encoded once for each connection.
#[derive(Clone)]
pub(crate) struct ClientFields {
    address: HeaderValue,
}

impl ClientFields {
    pub(crate) fn new(peer: SocketAddr) -> Self {
        let address: IpAddr = peer.ip().to_canonical();
        let text = address.to_string();
        Self { address: HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static("unknown")) }
    }
}

/// Returns the protocol to which an HTTP/1 client wants to upgrade. `Connection` must contain `upgrade`. Upgrades to
/// other HTTP versions are not allowed: the edge could not check their requests.
pub(crate) fn wanted_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let wanted = headers.get(header::UPGRADE)?;
    let named = tokens(headers, &header::CONNECTION).any(|token| token.eq_ignore_ascii_case("upgrade"));
    let http = wanted.to_str().map_or(true, |text| {
        text.split(',').any(|p| {
            let p = p.trim().as_bytes();
            p.eq_ignore_ascii_case(b"h2c") || p.get(..5).is_some_and(|s| s.eq_ignore_ascii_case(b"http/"))
        })
    });
    (named && !http).then(|| wanted.clone())
}

/// Returns whether a request is gRPC, which needs HTTP/2. gRPC-Web does not, and comes from scripts that read the HTTP status.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let rest = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| !rest.starts_with(b"-web"))
}

/// Removes fields that clients must not send, and hop-by-hop fields. `upgrade` is the result of [`wanted_upgrade`].
pub(crate) fn clean_request(headers: &mut HeaderMap, upgrade: Option<HeaderValue>) {
    let trailers = tokens(headers, &header::TE).any(|token| token.eq_ignore_ascii_case("trailers"));
    remove_hop_by_hop(headers);
    remove_reserved(headers);
    // The edge responds to it when it reads the body.
    headers.remove(header::EXPECT);
    if trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    if let Some(protocol) = upgrade {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
    join_cookies(headers);
}

/// Removes trailers that clients must not send, or that are only valid before the body (RFC 9110 §6.5.1).
pub(crate) fn clean_trailers(trailers: &mut HeaderMap) {
    remove_hop_by_hop(trailers);
    remove_reserved(trailers);
    for name in [header::HOST, header::CONTENT_LENGTH, header::COOKIE, header::AUTHORIZATION] {
        trailers.remove(name);
    }
}

/// Adds the client's address, the requested host and the request ID to a request.
pub(crate) fn add_client_fields(
    headers: &mut HeaderMap,
    client: &ClientFields,
    host: &Host,
    id: &HeaderValue,
) {
    headers.insert(FORWARDED_FOR, client.address.clone());
    headers.insert(REAL_IP, client.address.clone());
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static("https"));
    headers.insert(FORWARDED_HOST, host.value.clone());
    headers.insert(FORWARDED_PORT, host.port());
    headers.insert(REQUEST_ID, id.clone());
}

/// Removes hop-by-hop fields from a target's response. `upgraded`: it is a response 101 to an upgrade request.
pub(crate) fn clean_response(headers: &mut HeaderMap, upgraded: bool) {
    let protocol = headers.get(header::UPGRADE).filter(|_| upgraded).cloned();
    remove_hop_by_hop(headers);
    if let Some(protocol) = protocol {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
}

/// Returns the value of [`VIA`].
pub(crate) fn via_value(via: Via) -> HeaderValue {
    match via {
        Via::Local => HeaderValue::from_static("local"),
        // Digits and spaces are always valid.
        Via::Relay(node) => HeaderValue::from_str(&format!("node {node}"))
            .unwrap_or_else(|_| HeaderValue::from_static("relay")),
    }
}

/// Removes the fields that clients must not send.
pub(crate) fn remove_reserved(headers: &mut HeaderMap) {
    let reserved: Vec<_> = headers.keys().filter(|name| is_reserved(name.as_str())).cloned().collect();
    for name in reserved {
        headers.remove(name);
    }
}

fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let present: Vec<_> = headers.keys().filter(|name| HOP_BY_HOP.contains(name)).cloned().collect();
    if present.is_empty() {
        return;
    }
    // `Host` and `Content-Length` describe the message itself, so clients can't have them removed.
    let listed: Vec<HeaderName> = tokens(headers, &header::CONNECTION)
        .filter(|token| *token != "keep-alive")
        .filter_map(|token| HeaderName::from_bytes(token.as_bytes()).ok())
        .filter(|name| name != header::HOST && name != header::CONTENT_LENGTH)
        .collect();
    for name in listed.iter().chain(&present) {
        headers.remove(name);
    }
}

/// Joins all `Cookie` fields. HTTP/2 clients can send several, but HTTP/1 allows only one (RFC 9113 §8.2.3).
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(header::COOKIE).iter().nth(1).is_none() {
        return;
    }
    let parts: Vec<_> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&parts.join(&b"; "[..])) {
        headers.insert(header::COOKIE, joined);
    }
}

/// Returns the elements of a list, without their parameters.
pub(crate) fn tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(|token| token.split(';').next().unwrap_or_default().trim())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn map(fields: &[(&'static str, &'static str)]) -> HeaderMap {
        fields
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect()
    }

    fn cleaned(fields: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = map(fields);
        let upgrade = wanted_upgrade(&headers);
        clean_request(&mut headers, upgrade);
        headers
    }

    #[test]
    fn hop_by_hop_fields_are_removed() {
        let headers = cleaned(&[
            ("connection", "keep-alive, X-Secret , host, content-length"),
            ("keep-alive", "timeout=5"),
            ("x-secret", "1"),
            ("host", "a.example"),
            ("content-length", "3"),
            ("transfer-encoding", "chunked"),
            ("proxy-authorization", "x"),
            ("accept", "*/*"),
        ]);
        let mut left: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        left.sort_unstable();
        assert_eq!(left, ["accept", "content-length", "host"]);
    }

    #[test]
    fn reserved_fields_of_clients_are_removed() {
        for (name, reserved) in [
            ("x-forwarded-for", true),
            ("x-forwarded-anything", true),
            ("x_forwarded_for", true),
            ("x-forwarded_port", true),
            ("forwarded", true),
            ("x-real-ip", true),
            ("x_real_ip", true),
            ("x-request-id", true),
            ("proxy", true),
            ("remote-user", true),
            ("remote_user", true),
            ("remote.email", true),
            ("remote-name", true),
            ("remote-role", true),
            ("remote-groups", true),
            ("x-remote-user", true),
            ("x-forwardedness", false),
            ("forwarded-by-hand", false),
            ("x-real-ip-of", false),
            ("remote", false),
            ("user-agent", false),
            ("x_custom", false),
        ] {
            let left = cleaned(&[(name, "1")]);
            assert_eq!(left.is_empty(), reserved, "{name} in the header section");
            let mut trailers = map(&[(name, "1")]);
            clean_trailers(&mut trailers);
            assert_eq!(trailers.is_empty(), reserved, "{name} in the trailers");
        }
        let mut trailers = map(&[("host", "a"), ("content-length", "1"), ("transfer-encoding", "chunked")]);
        clean_trailers(&mut trailers);
        assert!(trailers.is_empty(), "{trailers:?}");
    }

    #[test]
    fn upgrades_need_both_fields_and_another_protocol_than_http() {
        for (connection, upgrade, passes) in [
            ("Upgrade", "websocket", true),
            ("keep-alive, upgrade", "websocket", true),
            ("keep-alive", "websocket", false),
            ("upgrade, http2-settings", "h2c", false),
            ("upgrade", "HTTP/2.0", false),
            ("upgrade", "websocket, H2C", false),
        ] {
            let headers = cleaned(&[("connection", connection), ("upgrade", upgrade)]);
            assert_eq!(headers.contains_key("upgrade"), passes, "{connection} / {upgrade}");
            assert_eq!(headers.contains_key("connection"), passes);
        }
    }

    #[test]
    fn te_is_forwarded_only_as_trailers() {
        assert_eq!(cleaned(&[("te", "gzip, trailers;q=1")])["te"], "trailers");
        assert!(!cleaned(&[("te", "gzip")]).contains_key("te"));
    }

    #[test]
    fn cookie_fields_are_joined() {
        let mut headers = HeaderMap::new();
        headers.append("cookie", HeaderValue::from_static("a=1"));
        headers.append("cookie", HeaderValue::from_static("b=2"));
        clean_request(&mut headers, None);
        assert_eq!(headers.get_all("cookie").iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }

    #[test]
    fn connection_fields_of_responses_are_removed_unless_it_is_an_upgrade() {
        let fields =
            [("connection", "upgrade, x-y"), ("upgrade", "websocket"), ("x-y", "1"), ("trailer", "z")];
        let mut headers = map(&fields);
        clean_response(&mut headers, false);
        assert_eq!(headers, map(&[("trailer", "z")]));
        let mut headers = map(&fields);
        clean_response(&mut headers, true);
        assert_eq!(headers, map(&[("trailer", "z"), ("connection", "Upgrade"), ("upgrade", "websocket")]));
    }

    proptest! {
        #[test]
        fn random_fields_are_cleaned_without_panic(
            values in proptest::collection::vec((0..6_usize, "[ -~]{0,40}"), 0..8)
        ) {
            let names = ["connection", "te", "upgrade", "cookie", "x-forwarded-for", "transfer-encoding"];
            let mut headers = HeaderMap::new();
            for (name, value) in &values {
                headers.append(names[*name], HeaderValue::from_str(value).expect("printable"));
            }
            let upgrade = wanted_upgrade(&headers);
            clean_request(&mut headers, upgrade);
            for name in ["x-forwarded-for", "transfer-encoding"] {
                prop_assert!(!headers.contains_key(name));
            }
            prop_assert!(headers.get("te").is_none_or(|te| te == "trailers"));
            prop_assert!(headers.get("connection").is_none_or(|connection| connection == "upgrade"));
        }
    }
}
