//! Which requests must come through Traefik, and which can't.
//!
//! Traefik reads its configuration with a delay, and keeps the previous one if any file is invalid. So each router names its
//! middlewares in a header field, and the edge compares them with the current ones.

use std::net::{IpAddr, Ipv4Addr};

use http::{HeaderMap, StatusCode};
use pangolin_core::model::routing::TrustedProxies;

use crate::{
    connection_auth,
    context::EdgeContext,
    headers::FORWARDED_FOR,
    page::{MISDIRECTED, Page, page},
    snapshot::Snapshot,
};

/// The header field that each router sets. It replaces what the visitor has sent.
pub const MIDDLEWARES_FIELD: &str = "x-pangolin-middlewares";
/// Its value for requests over plain HTTP, which only get redirects and the answers to challenges.
pub const PLAIN_HTTP: &str = "http";

const NO_TRAEFIK: Page = page(
    StatusCode::SERVICE_UNAVAILABLE,
    "This server can't apply the middlewares",
    "This address needs middlewares of Traefik, but this server has no Traefik.",
);
const OTHER_MIDDLEWARES: Page = page(
    StatusCode::SERVICE_UNAVAILABLE,
    "The middlewares were not applied",
    "Traefik has not applied the current middlewares of this address. Please try again shortly.",
);
const NO_CLIENT: Page = page(
    StatusCode::SERVICE_UNAVAILABLE,
    "Your address is missing",
    "Traefik has not sent your address to this server in the field X-Forwarded-For.",
);
/// With this status, a browser that has reused the connection of another name tries a new one.
const NO_DEVICES: Page = page(
    StatusCode::MISDIRECTED_REQUEST,
    "Devices can't be checked behind Traefik",
    "This address asks for the certificate of your device, which Traefik does not pass on.",
);
const NO_CONNECTION_AUTH: Page = page(
    StatusCode::FORBIDDEN,
    "Windows authentication does not work behind Traefik",
    "NTLM and Negotiate sign in a whole connection, but Traefik shares its connections among visitors.",
);

/// The way on which a connection has reached the edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// To an HTTPS address of the edge.
    Direct,
    /// Through Traefik, which has not decrypted it.
    Passthrough,
    /// From Traefik itself, with the requests of many visitors.
    Traefik,
}

/// Returns the value of [`MIDDLEWARES_FIELD`] for a router with these middlewares.
#[must_use]
pub fn middlewares_value(names: &[String]) -> String {
    format!("[{}]", names.join(","))
}

/// Returns whether Traefik has received a request over plain HTTP.
pub(crate) fn is_plain_http(headers: &HeaderMap) -> bool {
    headers.get(MIDDLEWARES_FIELD).is_some_and(|value| value == PLAIN_HTTP)
}

/// Returns the visitor of a request from Traefik. It is never Traefik's own address, which rules might trust.
pub(crate) fn forwarded_client(proxies: &TrustedProxies, headers: &HeaderMap) -> IpAddr {
    let fields = headers.get_all(FORWARDED_FOR).iter().map(|field| field.to_str().unwrap_or_default());
    proxies.client(Ipv4Addr::UNSPECIFIED.into(), fields)
}

/// Checks that a request for `host` has taken the right way. `server_name` is that of its connection.
pub(crate) fn check_request(
    context: &EdgeContext,
    snapshot: &Snapshot,
    origin: Origin,
    server_name: &str,
    host: &str,
    headers: &HeaderMap,
) -> Result<(), Page> {
    let middlewares = snapshot.middlewares_of(host);
    let Some(traefik) = &context.traefik else { return middlewares.map_or(Ok(()), |_| Err(NO_TRAEFIK)) };
    // Browsers reuse a connection for all names in its certificate.
    let is_reused = host != server_name;
    let is_applied = |value: &str| headers.get(MIDDLEWARES_FIELD).is_some_and(|applied| applied == value);
    Err(match origin {
        Origin::Direct | Origin::Passthrough if middlewares.is_some() => MISDIRECTED,
        Origin::Direct if is_reused && traefik.has_host(snapshot, host) => MISDIRECTED,
        Origin::Passthrough if is_reused => MISDIRECTED,
        Origin::Direct | Origin::Passthrough => return Ok(()),
        Origin::Traefik if !headers.contains_key(FORWARDED_FOR) => NO_CLIENT,
        Origin::Traefik if snapshot.is_control_host(host) => return Ok(()),
        Origin::Traefik if middlewares.is_some_and(|value| !is_applied(value)) => OTHER_MIDDLEWARES,
        Origin::Traefik if snapshot.route(host).is_some_and(|route| route.devices().is_some()) => NO_DEVICES,
        Origin::Traefik if connection_auth::has_credentials(headers) => NO_CONNECTION_AUTH,
        Origin::Traefik => return Ok(()),
    })
}
