//! Reads the client's address from the PROXY protocol header that a proxy in front of the edge sends.

use std::net::SocketAddr;

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum length of a version 1 header, in bytes, including the line end.
const LINE_MAX: usize = 107;
/// Maximum length of a version 2 header after its first 16 bytes: addresses, and a few values that are ignored.
const REST_MAX: usize = 4096;
/// First bytes of a version 2 header.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";

/// Reads exactly one header. None if it is invalid. `Some(None)` if the proxy itself opened the connection, for
/// example for a health check.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Option<Option<SocketAddr>> {
    let mut bytes = vec![0; SIGNATURE.len()];
    stream.read_exact(&mut bytes).await.ok()?;
    if bytes == SIGNATURE {
        bytes.resize(16, 0);
        stream.read_exact(&mut bytes[12..]).await.ok()?;
        let rest = usize::from(u16::from_be_bytes([bytes[14], bytes[15]]));
        if rest > REST_MAX {
            return None;
        }
        bytes.resize(16 + rest, 0);
        stream.read_exact(&mut bytes[16..]).await.ok()?;
        let header = v2::Header::try_from(&bytes[..]).ok()?;
        return Some(match (header.command, header.addresses) {
            (v2::Command::Proxy, v2::Addresses::IPv4(a)) => Some((a.source_address, a.source_port).into()),
            (v2::Command::Proxy, v2::Addresses::IPv6(a)) => Some((a.source_address, a.source_port).into()),
            _ => None,
        });
    }
    while !bytes.ends_with(b"\r\n") {
        if bytes.len() >= LINE_MAX || !bytes.starts_with(b"PROXY ") {
            return None;
        }
        bytes.push(stream.read_u8().await.ok()?);
    }
    Some(match v1::Header::try_from(&bytes[..]).ok()?.addresses {
        v1::Addresses::Tcp4(a) => Some((a.source_address, a.source_port).into()),
        v1::Addresses::Tcp6(a) => Some((a.source_address, a.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

#[cfg(test)]
mod tests {
    use pangolin_core::model::traffic::ProxyProtocol;
    use proptest::prelude::*;

    use super::*;
    use crate::ports::encode_proxy_header;

    #[tokio::test]
    async fn headers_of_both_versions_are_read_exactly() {
        for client in ["192.0.2.1:1000", "[2001:db8::1]:1000"] {
            let client: SocketAddr = client.parse().expect("an address");
            for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
                let mut bytes = encode_proxy_header(version, client, client);
                bytes.extend(b"hello");
                let mut rest = &bytes[..];
                assert_eq!(read(&mut rest).await, Some(Some(client)));
                assert_eq!(rest, b"hello");
            }
        }
    }

    #[tokio::test]
    async fn invalid_headers_are_rejected() {
        let own = [&SIGNATURE[..], &[0x20, 0, 0, 0]].concat();
        let long = [&SIGNATURE[..], &[0x21, 0x11, 0xff, 0xff]].concat();
        for (bytes, expected) in [
            (&b"PROXY UNKNOWN\r\n"[..], Some(None)),
            (&own, Some(None)),
            (&long, None),
            (b"GET / HTTP/1.1\r\n\r\n", None),
            (b"PROXY TCP4 192.0.2.1\r\n", None),
            (&b"PROXY ".repeat(50), None),
            (b"PROXY", None),
        ] {
            assert_eq!(read(&mut &bytes[..]).await, expected, "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn handles_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..300), binary in any::<bool>()) {
            let start: &[u8] = if binary { SIGNATURE } else { b"PROXY TCP4 " };
            let bytes = [start, &bytes].concat();
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            runtime.block_on(async { read(&mut &bytes[..]).await });
        }
    }
}
