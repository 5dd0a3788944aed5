//! Addresses of the control channel, and the delays between attempts. Pure.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
    time::Duration,
};

use pangolin_core::values::url_host;
use pangolin_http::Backoff;

use crate::proxy::Proxy;

/// A configured address of the control channel: `https://host[:port]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Whether to use TLS.
    pub tls: bool,
    /// Host name or address without brackets. The certificate must be valid for it.
    pub host: String,
    /// Port.
    pub port: u16,
}

/// The text is not an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid endpoint {0:?}: use the form https://host[:port]")]
pub struct EndpointError(String);

impl FromStr for Endpoint {
    type Err = EndpointError;

    /// The default scheme is https. A path is ignored, as in Newt.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || EndpointError(text.to_owned());
        let (tls, rest) = match text.split_once("://") {
            Some(("https", rest)) => (true, rest),
            Some(("http", rest)) => (false, rest),
            Some(_) => return Err(invalid()),
            None => (true, text),
        };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        if authority.contains('@') || authority.contains(char::is_whitespace) {
            return Err(invalid());
        }
        let (host, port) = split_host_port(authority).ok_or_else(invalid)?;
        let port = port.unwrap_or(if tls { 443 } else { 80 });
        Ok(Self { tls, host: host.to_owned(), port })
    }
}

/// Splits `host`, `host:port`, `[v6]` or `[v6]:port`.
pub(crate) fn split_host_port(authority: &str) -> Option<(&str, Option<u16>)> {
    let (host, rest) = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    let port = match rest.strip_prefix(':') {
        Some(port) => Some(port.parse().ok().filter(|port| *port != 0)?),
        None if rest.is_empty() => None,
        None => return None,
    };
    (!host.is_empty()).then_some((host, port))
}

impl Endpoint {
    /// The value of the `Host` header, without the default port.
    #[must_use]
    pub fn authority(&self) -> String {
        let host = url_host(&self.host);
        match (self.tls, self.port) {
            (true, 443) | (false, 80) => host.into_owned(),
            (_, port) => format!("{host}:{port}"),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls { "https" } else { "http" }, self.authority())
    }
}

/// A server of the control channel: its name, and how to connect to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlServer {
    /// The name for TLS and the `Host` header.
    pub endpoint: Endpoint,
    /// The addresses of one node. Empty: connect to the host of the endpoint.
    pub addresses: Vec<SocketAddr>,
    /// The proxy through which to connect.
    pub proxy: Option<Proxy>,
}

impl ControlServer {
    /// The server of a configured endpoint. If the endpoint is an IP address, `server_name` replaces it in TLS and the
    /// `Host` header, because certificates contain names.
    #[must_use]
    pub fn configured(mut endpoint: Endpoint, server_name: Option<&str>) -> Self {
        let mut addresses = Vec::new();
        if let Some((name, address)) = server_name.zip(endpoint.host.parse::<IpAddr>().ok()) {
            addresses.push(SocketAddr::new(address, endpoint.port));
            name.clone_into(&mut endpoint.host);
        }
        Self { endpoint, addresses, proxy: None }
    }

    /// Another server of the same cluster.
    pub(crate) fn at(&self, addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, ..self.clone() }
    }

    /// The same server with another name of the control host.
    pub(crate) fn named(&self, name: &str) -> Self {
        Self { endpoint: Endpoint { host: name.to_owned(), ..self.endpoint.clone() }, ..self.clone() }
    }

    /// Whether both lead to the same node, or use the same name in DNS.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.host_port() == other.host_port()
            || self.addresses.iter().any(|address| other.addresses.contains(address))
    }

    /// Host and port to connect to first.
    #[must_use]
    pub fn host_port(&self) -> (String, u16) {
        match self.addresses.first() {
            Some(address) => (address.ip().to_string(), address.port()),
            None => (self.endpoint.host.clone(), self.endpoint.port),
        }
    }
}

impl fmt::Display for ControlServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint.fmt(f)?;
        if let Some(first) = self.addresses.first() {
            let hosts: Vec<String> = self.addresses.iter().map(|address| address.ip().to_string()).collect();
            write!(f, " at {} port {}", hosts.join(" or "), first.port())?;
        }
        self.proxy.iter().try_for_each(|proxy| write!(f, " through the proxy {proxy}"))
    }
}

/// Delay between attempts. One attempt in 3 s causes no load.
const DELAY: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(3) };

/// Returns the delay after `failed` consecutive failures. `jitter` (0 to 1) reduces it by up to half, so that
/// connectors that lost the same node don't reconnect at the same time.
#[must_use]
pub fn retry_delay(failed: u32, jitter: f64) -> Duration {
    DELAY.doubled(failed).mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(text: &str) -> Endpoint {
        text.parse().unwrap()
    }

    #[test]
    fn endpoints_are_parsed_and_formatted() {
        let cases = [
            (
                "https://pangolin.example.net",
                true,
                "pangolin.example.net",
                443,
                "https://pangolin.example.net",
            ),
            (
                "pangolin.example.net:8443",
                true,
                "pangolin.example.net",
                8443,
                "https://pangolin.example.net:8443",
            ),
            ("http://127.0.0.1:80/api/v1", false, "127.0.0.1", 80, "http://127.0.0.1"),
            ("https://[2001:db8::1]:444/", true, "2001:db8::1", 444, "https://[2001:db8::1]:444"),
        ];
        for (text, tls, host, port, written) in cases {
            let endpoint = endpoint(text);
            assert_eq!((endpoint.tls, endpoint.host.as_str(), endpoint.port), (tls, host, port), "{text}");
            assert_eq!(endpoint.to_string(), written);
        }
        for text in ["", "https://", "ftp://x", "x:0", "x:http", "user@x", "a b", "[::1", "[::1]x"] {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_ip_address_uses_the_configured_server_name() {
        let texts =
            |text: &str| ControlServer::configured(endpoint(text), Some("control.example.net")).to_string();
        assert_eq!(
            texts("https://192.0.2.1:8443"),
            "https://control.example.net:8443 at 192.0.2.1 port 8443"
        );
        assert_eq!(texts("https://a.example.net"), "https://a.example.net");
    }

    #[test]
    fn delays_grow_to_three_seconds() {
        let pauses: Vec<u128> = (0..7).map(|failed| retry_delay(failed, 0.0).as_millis()).collect();
        assert_eq!(pauses, [200, 400, 800, 1600, 3000, 3000, 3000]);
        assert_eq!(retry_delay(0, 1.0).as_millis(), 100);
        assert_eq!(retry_delay(u32::MAX, 0.0), DELAY.max);
    }
}
