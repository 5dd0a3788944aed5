//! Identifies a TLS session, so that two programs can find out whether a proxy ends TLS between them.

use rustls::{ConnectionCommon, ProtocolVersion};
use tokio::io::{AsyncBufRead, BufReader};

use crate::Connection;

/// The label and the length of `tls-exporter` (RFC 9266 §2).
const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
const LENGTH: usize = 32;

/// A value that only the two ends of one TLS 1.3 session have. A proxy has a different one with each side.
#[derive(Clone, Copy)]
pub struct ChannelBinding(pub [u8; LENGTH]);

impl ChannelBinding {
    /// Returns `None` before the end of the handshake, and for TLS 1.2, in which a proxy can give two sessions the same secrets.
    #[must_use]
    pub fn of<D>(session: &ConnectionCommon<D>) -> Option<Self> {
        if session.protocol_version() != Some(ProtocolVersion::TLSv1_3) {
            return None;
        }
        session.export_keying_material([0; LENGTH], LABEL, Some(&[])).ok().map(Self)
    }
}

/// A connection whose received bytes can be used where they are. TLS has decrypted them into a buffer anyway.
pub trait BufferedConnection: Connection + AsyncBufRead {}
impl<T: Connection + AsyncBufRead> BufferedConnection for T {}

/// A connection with the binding of its TLS session.
pub struct BoundConnection {
    /// The connection.
    pub io: Box<dyn BufferedConnection>,
    /// `None` unless it uses TLS 1.3.
    pub binding: Option<ChannelBinding>,
}

impl BoundConnection {
    /// Returns a connection without TLS, or whose session is not known.
    #[must_use]
    pub fn unbound(io: impl Connection + 'static) -> Self {
        Self { io: Box::new(BufReader::new(io)), binding: None }
    }
}
