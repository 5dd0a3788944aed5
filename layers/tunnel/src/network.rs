//! The streams that carry flows to the networks of a site (docs/development/decisions/0054-networks.md).
//!
//! A gateway connects to [`NETWORK_PORT`] of the site, and sends the protocol's number in IP (1 byte), the resource (8), the
//! address (4) and the port (2). The connector responds with a zero byte when it has reached the destination. Otherwise, it sends
//! a [`RefusalKind`] (1 byte), the length of a reason (2) and the reason. The gateway then closes the stream.
//!
//! After a zero byte, the stream carries the bytes of a TCP connection, or datagrams that each begin with their length (2 bytes).
//! Numbers are big-endian.

use std::{io, net::SocketAddrV4, time::Duration};

use pangolin_core::{ResourceId, model::traffic::PortKind};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// TCP port on a site's tunnel address for the flows to its networks.
pub const NETWORK_PORT: u16 = 7424;
/// A connector responds to a request within this time.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// Most networks that the settings of a connector can allow. Every report of its node contains them.
pub const ALLOWED_NETWORKS_MAX: usize = 64;

/// Maximum length of a reason, in bytes.
const REASON_MAX: usize = 512;
const TCP: u8 = 6;
const UDP: u8 = 17;
const ACCEPTED: u8 = 0;

/// The destination of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkRequest {
    /// The resource with the network.
    pub resource: ResourceId,
    /// The address and port in the site.
    pub to: SocketAddrV4,
    /// Whether the flow has datagrams.
    pub is_udp: bool,
}

/// Why a flow is not carried. The numbers are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The destination has sent a reset.
    Closed = 1,
    /// The destination does not respond, or there is no route to it.
    Unreachable = 2,
    /// The settings or the configuration of the connector don't contain the destination.
    NotAllowed = 3,
    /// The destination is a published target, or might be one.
    Published = 4,
    /// The connector is at a limit.
    Busy = 5,
    /// The stream or the connector has failed. A kind of a later version also counts as this one.
    Broken = 6,
}

/// A flow is not carried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct NetworkRefusal {
    /// The cause.
    pub kind: RefusalKind,
    /// The cause for people, and what to do. It has no control characters.
    pub reason: String,
}

impl NetworkRefusal {
    /// Creates a refusal.
    #[must_use]
    pub fn new(kind: RefusalKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into() }
    }
}

impl NetworkRequest {
    /// Returns the port of the destination with its protocol.
    #[must_use]
    pub fn port(&self) -> PortKind {
        if self.is_udp { PortKind::Udp(self.to.port()) } else { PortKind::Tcp(self.to.port()) }
    }

    /// Reads the request at the start of a stream.
    ///
    /// # Errors
    /// The stream has failed or ended, or the protocol is unknown.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let is_udp = match stream.read_u8().await? {
            TCP => false,
            UDP => true,
            other => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("unknown protocol {other}")));
            }
        };
        let resource = ResourceId(stream.read_u64().await?);
        let address = stream.read_u32().await?;
        let port = stream.read_u16().await?;
        Ok(Self { resource, to: SocketAddrV4::new(address.into(), port), is_udp })
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![if self.is_udp { UDP } else { TCP }];
        bytes.extend(self.resource.0.to_be_bytes());
        bytes.extend(self.to.ip().octets());
        bytes.extend(self.to.port().to_be_bytes());
        bytes
    }
}

/// Sends a request over a connection to [`NETWORK_PORT`], and waits for the response. The caller must limit the time: see
/// [`RESPONSE_TIMEOUT`].
///
/// # Errors
/// The connector has refused the flow, or the stream has failed.
pub async fn open(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: NetworkRequest,
) -> Result<(), NetworkRefusal> {
    let exchange = async {
        stream.write_all(&request.encode()).await?;
        stream.flush().await?;
        read_refusal(stream).await
    };
    match exchange.await {
        Ok(None) => Ok(()),
        Ok(Some(refusal)) => Err(refusal),
        Err(error) => {
            Err(NetworkRefusal::new(RefusalKind::Broken, format!("no response from the connector: {error}")))
        }
    }
}

/// Reads a response; none if the flow is accepted. It reads no byte after the response.
pub(crate) async fn read_refusal(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<NetworkRefusal>> {
    use RefusalKind::{Broken, Busy, Closed, NotAllowed, Published, Unreachable};

    let number = stream.read_u8().await?;
    if number == ACCEPTED {
        return Ok(None);
    }
    let known = [Closed, Unreachable, NotAllowed, Published, Busy];
    let kind = known.into_iter().find(|kind| *kind as u8 == number).unwrap_or(Broken);
    let mut bytes = vec![0; usize::from(stream.read_u16().await?).min(REASON_MAX)];
    stream.read_exact(&mut bytes).await?;
    let reason = String::from_utf8_lossy(&bytes).chars().filter(|c| !c.is_control()).collect();
    Ok(Some(NetworkRefusal { kind, reason }))
}

/// Responds that the flow is carried.
///
/// # Errors
/// The stream has failed.
pub async fn accept(stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    stream.write_u8(ACCEPTED).await?;
    stream.flush().await
}

/// Responds with a refusal.
///
/// # Errors
/// The stream has failed.
pub async fn refuse(stream: &mut (impl AsyncWrite + Unpin), refusal: &NetworkRefusal) -> io::Result<()> {
    let reason = &refusal.reason.as_bytes()[..refusal.reason.len().min(REASON_MAX)];
    let mut bytes = vec![refusal.kind as u8];
    bytes.extend(with_length(reason)?);
    stream.write_all(&bytes).await?;
    stream.flush().await
}

fn with_length(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(bytes.len()).map_err(|_| {
        io::Error::new(io::ErrorKind::InvalidInput, "the datagram is longer than 65,535 bytes")
    })?;
    Ok([&length.to_be_bytes()[..], bytes].concat())
}

/// Writes a datagram, and flushes the stream. After a cancellation, the stream can't be used.
///
/// # Errors
/// The stream has failed, or the datagram is longer than UDP allows.
pub async fn write_datagram(stream: &mut (impl AsyncWrite + Unpin), datagram: &[u8]) -> io::Result<()> {
    stream.write_all(&with_length(datagram)?).await?;
    stream.flush().await
}

/// Replaces the content of `datagram` with the next datagram. After a cancellation, the stream can't be used.
///
/// # Errors
/// The stream has failed. If it has ended, the kind is `UnexpectedEof`.
pub async fn read_datagram(stream: &mut (impl AsyncRead + Unpin), datagram: &mut Vec<u8>) -> io::Result<()> {
    let length = stream.read_u16().await?;
    datagram.resize(length.into(), 0);
    stream.read_exact(datagram).await.map(drop)
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    fn request() -> NetworkRequest {
        NetworkRequest { resource: ResourceId(258), to: "10.0.0.7:22".parse().unwrap(), is_udp: false }
    }

    #[test]
    fn the_bytes_of_a_request_never_change() {
        assert_eq!(request().encode(), [6, 0, 0, 0, 0, 0, 0, 1, 2, 10, 0, 0, 7, 0, 22]);
    }

    #[tokio::test]
    async fn datagrams_of_any_size_follow_the_response() {
        let (mut gateway, mut connector) = duplex(1 << 17);
        let request = NetworkRequest { is_udp: true, ..request() };
        let sent = [vec![1; 65_535], Vec::new(), vec![2; 3]];
        accept(&mut connector).await.unwrap();
        for datagram in &sent {
            write_datagram(&mut connector, datagram).await.unwrap();
        }
        assert!(write_datagram(&mut connector, &vec![0; 65_536]).await.is_err());
        assert_eq!(open(&mut gateway, request).await, Ok(()));
        assert_eq!(NetworkRequest::read(&mut connector).await.unwrap(), request);
        drop(connector);
        let mut received = Vec::new();
        for datagram in &sent {
            read_datagram(&mut gateway, &mut received).await.unwrap();
            assert_eq!(&received, datagram);
        }
        let end = read_datagram(&mut gateway, &mut received).await.unwrap_err();
        assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[tokio::test]
    async fn a_refusal_arrives_with_its_kind_and_a_short_reason() {
        use RefusalKind::{Broken, Busy, Closed, NotAllowed, Published, Unreachable};

        for kind in [Closed, Unreachable, NotAllowed, Published, Busy, Broken] {
            let (mut gateway, mut connector) = duplex(4096);
            refuse(&mut connector, &NetworkRefusal::new(kind, "a\n".repeat(REASON_MAX))).await.unwrap();
            let expected = NetworkRefusal::new(kind, "a".repeat(REASON_MAX / 2));
            assert_eq!(open(&mut gateway, request()).await, Err(expected));
        }
        let (mut gateway, _) = duplex(64);
        assert_eq!(open(&mut gateway, request()).await.unwrap_err().kind, Broken);
    }
}
