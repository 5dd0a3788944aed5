//! Trusted proxies and CDNs in front of the cluster, which report the address of the client.

use std::net::{IpAddr, SocketAddr};

use imbl::OrdMap;
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{model::Refusal, values::InvalidValue};

/// Maximum number of networks. The edge compares each connection with all of them.
pub const PROXIES_MAX: usize = 1000;

/// How a proxy reports the client's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClientSource {
    /// In the `X-Forwarded-For` field of each request.
    XForwardedFor,
    /// In a PROXY protocol header before the TLS handshake, version 1 or 2.
    ProxyProtocol,
}

impl ClientSource {
    /// Returns the name for users.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::XForwardedFor => "x-forwarded-for",
            Self::ProxyProtocol => "proxy-protocol",
        }
    }
}

impl std::fmt::Display for ClientSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::str::FromStr for ClientSource {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let known =
            [Self::XForwardedFor, Self::ProxyProtocol].into_iter().find(|known| known.as_str() == text);
        known.ok_or_else(|| {
            InvalidValue::new(format!("invalid source {text:?}: use x-forwarded-for or proxy-protocol"))
        })
    }
}

/// Networks of trusted proxies.
pub type Proxies = OrdMap<IpNet, ClientSource>;

/// Checks a network of proxies.
///
/// # Errors
/// It contains all addresses, or has bits after its prefix.
pub fn check_proxy(network: &IpNet) -> Result<(), Refusal> {
    let reason = match (network.prefix_len(), network.trunc()) {
        (0, _) => "every client could choose its address: name the networks of your proxies".to_owned(),
        (_, whole) if whole != *network => format!("write {whole}"),
        _ => return Ok(()),
    };
    Err(Refusal::Invalid(format!("invalid network of proxies {network}: {reason}")))
}

/// Networks of trusted proxies, as the edge uses them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(pub Vec<(IpNet, ClientSource)>);

impl TrustedProxies {
    /// Returns how an address reports clients, according to the smallest network that contains it. `None` if it is not
    /// a trusted proxy.
    #[must_use]
    pub fn source(&self, address: IpAddr) -> Option<ClientSource> {
        let address = address.to_canonical();
        let containing = self.0.iter().filter(|(network, _)| network.contains(&address));
        containing.max_by_key(|(network, _)| network.prefix_len()).map(|(_, source)| *source)
    }

    /// Returns the client of a request from a trusted proxy: the last address in `X-Forwarded-For` that is not a
    /// trusted proxy. Clients can forge the addresses before it.
    pub fn client<'a>(&self, proxy: IpAddr, fields: impl DoubleEndedIterator<Item = &'a str>) -> IpAddr {
        let mut client = proxy;
        for entry in fields.rev().flat_map(|field| field.rsplit(',')) {
            let entry = entry.trim();
            let address = entry.parse::<IpAddr>().or_else(|_| entry.parse::<SocketAddr>().map(|at| at.ip()));
            let Ok(address) = address else { break };
            client = address.to_canonical();
            if self.source(client).is_none() {
                break;
            }
        }
        client
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_is_the_last_address_that_is_not_a_proxy() {
        let network = |text: &str| text.parse::<IpNet>().expect("a network");
        let proxies = TrustedProxies(vec![
            (network("203.0.113.0/24"), ClientSource::XForwardedFor),
            (network("203.0.113.7/32"), ClientSource::ProxyProtocol),
            (network("2001:db8::/32"), ClientSource::XForwardedFor),
        ]);
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        assert_eq!(proxies.source(ip("::ffff:203.0.113.1")), Some(ClientSource::XForwardedFor));
        assert_eq!(proxies.source(ip("203.0.113.7")), Some(ClientSource::ProxyProtocol));
        assert_eq!(proxies.source(ip("192.0.2.1")), None);
        for (fields, client) in [
            (&["192.0.2.1"][..], "192.0.2.1"),
            (&["198.51.100.1, 192.0.2.1"], "192.0.2.1"),
            (&["198.51.100.1", "192.0.2.1, 203.0.113.9"], "192.0.2.1"),
            (&["192.0.2.1:1234"], "192.0.2.1"),
            (&["[2001:db9::1]:1234"], "2001:db9::1"),
            (&["203.0.113.9"], "203.0.113.9"),
            (&["192.0.2.1, unknown"], "203.0.113.1"),
            (&["192.0.2.1, unknown, 203.0.113.9"], "203.0.113.9"),
            (&[""], "203.0.113.1"),
            (&[], "203.0.113.1"),
        ] {
            let found = proxies.client(ip("203.0.113.1"), fields.iter().copied());
            assert_eq!(found, ip(client), "{fields:?}");
        }
    }

    #[test]
    fn invalid_networks_of_proxies_are_refused() {
        for (text, reason) in
            [("0.0.0.0/0", "every client"), ("::/0", "every client"), ("192.0.2.1/24", "write 192.0.2.0/24")]
        {
            let refusal = check_proxy(&text.parse().expect("a network")).expect_err(text).to_string();
            assert!(refusal.contains(reason), "{refusal}");
        }
        assert!(check_proxy(&"192.0.2.0/24".parse().expect("a network")).is_ok());
    }
}
