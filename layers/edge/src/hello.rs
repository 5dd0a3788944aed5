//! Reads the ClientHello of a TLS connection without responding to it (RFC 8446 §4.1.2).

use bytes::{Bytes, BytesMut};
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::proofs;

/// Maximum size of a ClientHello with its records, in bytes. Post-quantum keys need about 2 KiB, and the other parts
/// are short.
const HELLO_MAX: usize = 32 * 1024;

/// A ClientHello.
#[derive(Debug)]
pub(crate) struct ClientHello {
    /// All bytes that were read. The TLS server or the target must get them first.
    pub(crate) bytes: Bytes,
    /// The server name in lower case, if there is one.
    pub(crate) name: Option<String>,
    /// Whether a certificate authority validates the name.
    pub(crate) is_challenge: bool,
}

impl ClientHello {
    /// Reads a complete ClientHello. None if it is not TLS, too long, or incomplete.
    pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Option<Self> {
        let mut acceptor = Acceptor::default();
        let mut bytes = BytesMut::with_capacity(2048);
        loop {
            let before = bytes.len();
            if before >= HELLO_MAX || stream.read_buf(&mut bytes).await.ok()? == 0 {
                return None;
            }
            let mut fresh = &bytes[before..];
            while !fresh.is_empty() {
                if acceptor.read_tls(&mut fresh).ok()? == 0 {
                    return None;
                }
            }
            if let Some(accepted) = acceptor.accept().ok()? {
                let name = accepted.client_hello().server_name().map(str::to_ascii_lowercase);
                let is_challenge =
                    accepted.client_hello().alpn().is_some_and(|all| all.eq([proofs::PROTOCOL]));
                return Some(Self { bytes: bytes.freeze(), name, is_challenge });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Returns the ClientHello of a rustls client.
    fn hello(name: &str) -> Vec<u8> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let name = rustls::pki_types::ServerName::try_from(name.to_owned()).expect("a name");
        let mut client = rustls::ClientConnection::new(Arc::new(config), name).expect("a client");
        let mut bytes = Vec::new();
        client.write_tls(&mut bytes).expect("written");
        bytes
    }

    #[tokio::test]
    async fn the_server_name_is_read_from_pieces_of_any_size() {
        let sent = hello("Wiki.Example.org");
        for piece in [1, 7, 100, sent.len()] {
            let (mut near, mut far) = tokio::io::duplex(piece);
            let bytes = sent.clone();
            let sending = tokio::spawn(async move {
                far.write_all(&bytes).await.expect("written");
                far
            });
            let read = ClientHello::read(&mut near).await.expect("a hello");
            assert_eq!(read.name.as_deref(), Some("wiki.example.org"));
            assert_eq!(read.bytes, sent);
            sending.await.expect("sent");
        }
    }

    #[tokio::test]
    async fn other_protocols_are_rejected() {
        let endless = [22, 3, 1, 0xff].repeat(HELLO_MAX);
        for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"", &[22, 3, 1], &endless] {
            let mut bytes = bytes;
            assert!(ClientHello::read(&mut bytes).await.is_none());
        }
    }

    proptest! {
        #[test]
        fn handles_random_bytes(mut bytes in proptest::collection::vec(any::<u8>(), 0..600), tls in any::<bool>()) {
            if tls {
                bytes.splice(0..0, [22, 3, 1, 2, 0, 1, 0, 1, 252]);
            }
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            runtime.block_on(async { ClientHello::read(&mut &bytes[..]).await });
        }
    }
}
