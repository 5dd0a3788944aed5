//! Encodes PROXY protocol headers, which contain the client's address for targets.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use pangolin_core::model::traffic::ProxyProtocol;
use ppp::{v1, v2};

/// Returns the header for a connection or datagram from `client` to `server`, an address of this node.
pub(crate) fn encode(version: ProxyProtocol, client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let client = canonical(client);
    let mut server = canonical(server);
    // Behind a proxy, the families can differ. The header would then contain no address at all.
    match (client, server) {
        (SocketAddr::V4(_), SocketAddr::V6(_)) => server.set_ip(Ipv4Addr::UNSPECIFIED.into()),
        (SocketAddr::V6(_), SocketAddr::V4(_)) => server.set_ip(Ipv6Addr::UNSPECIFIED.into()),
        _ => {}
    }
    match version {
        ProxyProtocol::V1 => {
            let addresses = match (client, server) {
                (SocketAddr::V4(c), SocketAddr::V4(s)) => {
                    v1::Addresses::new_tcp4(*c.ip(), *s.ip(), c.port(), s.port())
                }
                (SocketAddr::V6(c), SocketAddr::V6(s)) => {
                    v1::Addresses::new_tcp6(*c.ip(), *s.ip(), c.port(), s.port())
                }
                _ => v1::Addresses::Unknown,
            };
            addresses.to_string().into_bytes()
        }
        ProxyProtocol::V2 => binary(v2::Protocol::Stream, client, server),
        ProxyProtocol::V2Datagrams => binary(v2::Protocol::Datagram, client, server),
    }
}

fn binary(protocol: v2::Protocol, client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let addresses: v2::Addresses = (client, server).into();
    let builder = v2::Builder::with_addresses(v2::Version::Two | v2::Command::Proxy, protocol, addresses);
    // It only contains addresses, so it is never too long.
    builder.build().unwrap_or_default()
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use ppp::{HeaderResult, PartialResult};

    use super::*;

    #[test]
    fn headers_contain_the_addresses_of_client_and_node() {
        let address = |text: &str| text.parse::<SocketAddr>().expect("an address");
        for (client, server, v1_text, v2_length) in [
            ("192.0.2.1:1000", "198.51.100.1:22", "PROXY TCP4 192.0.2.1 198.51.100.1 1000 22\r\n", 16 + 12),
            (
                "[::ffff:192.0.2.1]:1000",
                "198.51.100.1:22",
                "PROXY TCP4 192.0.2.1 198.51.100.1 1000 22\r\n",
                16 + 12,
            ),
            (
                "[2001:db8::1]:1000",
                "[2001:db8::2]:22",
                "PROXY TCP6 2001:db8::1 2001:db8::2 1000 22\r\n",
                16 + 36,
            ),
            ("192.0.2.1:1000", "[::1]:7445", "PROXY TCP4 192.0.2.1 0.0.0.0 1000 7445\r\n", 16 + 12),
            ("[2001:db8::1]:1000", "127.0.0.1:7445", "PROXY TCP6 2001:db8::1 :: 1000 7445\r\n", 16 + 36),
        ] {
            let client = address(client);
            let server = address(server);
            let line = encode(ProxyProtocol::V1, client, server);
            assert_eq!(String::from_utf8_lossy(&line), v1_text);
            let bytes = encode(ProxyProtocol::V2, client, server);
            assert_eq!(bytes.len(), v2_length);
            assert!(HeaderResult::parse(&bytes).is_complete());
            // Only the protocol differs: datagram instead of stream.
            let mut datagram = encode(ProxyProtocol::V2Datagrams, client, server);
            assert_eq!(datagram[13] & 0xf, 2);
            datagram[13] ^= 3;
            assert_eq!(datagram, bytes);
        }
    }
}
