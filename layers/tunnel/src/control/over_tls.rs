//! WireGuard datagrams in a WebSocket, for sites whose network blocks UDP. Each binary frame contains one datagram. The
//! node sends it to its own WireGuard from a loopback socket, as if it came from the site. WireGuard authenticates the
//! datagrams and does not respond to unknown keys.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use pangolin_core::SiteId;
use pangolin_host::refusals::{Limit, LimitRefusal};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::UdpSocket,
    time::timeout,
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Error as WsError, Message, protocol::WebSocketConfig},
};

use super::send_queue::{SendQueue, WRITE_BUFFER};

/// Maximum length of a datagram, in bytes. An Ethernet frame; a tunnel packet with WireGuard's header is shorter.
pub const DATAGRAM_MAX: usize = 1500;
/// Maximum number of WebSockets with datagrams at this node. Each needs a socket and about 40 kB, and 400 kB more while its line is full.
const DATAGRAM_SLOTS_MAX: usize = 2048;
/// A connector sends four probes per second through its tunnel. After this time without data, the node closes the
/// WebSocket.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits for tungstenite.
pub(super) fn limits() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(16 << 10)
        .write_buffer_size(WRITE_BUFFER)
        .max_write_buffer_size(64 << 10)
        .max_message_size(Some(DATAGRAM_MAX))
        .max_frame_size(Some(DATAGRAM_MAX))
}

/// The site of each open WebSocket with datagrams.
#[derive(Clone, Default)]
pub(super) struct DatagramSlots(Arc<Mutex<Vec<SiteId>>>);

/// Permission for one WebSocket. Dropping it frees the slot.
pub(super) struct DatagramSlot(DatagramSlots, SiteId);

impl DatagramSlots {
    /// Returns a free slot; none if the limit is reached.
    pub(super) fn acquire(&self, site: SiteId) -> Option<DatagramSlot> {
        let mut sites = self.0.lock();
        if sites.len() >= DATAGRAM_SLOTS_MAX {
            LimitRefusal::at(Limit::TlsTunnels).value(DATAGRAM_SLOTS_MAX).record();
            return None;
        }
        sites.push(site);
        Some(DatagramSlot(self.clone(), site))
    }

    /// Returns whether a site has a slot.
    pub(super) fn contains(&self, site: SiteId) -> bool {
        self.0.lock().contains(&site)
    }
}

impl Drop for DatagramSlot {
    fn drop(&mut self) {
        let mut sites = self.0.0.lock();
        if let Some(position) = sites.iter().position(|site| *site == self.1) {
            sites.swap_remove(position);
        }
    }
}

/// Forwards datagrams between a WebSocket and WireGuard at `to` until either side closes the connection. It calls `note_datagram`
/// before it delivers one of the connector.
///
/// # Errors
/// The reason for an unexpected end.
pub(super) async fn forward<S>(
    ws: WebSocketStream<S>,
    to: SocketAddr,
    note_datagram: impl FnMut(),
) -> Result<(), String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let socket = local_socket(to).await.map_err(|error| format!("cannot reach WireGuard: {error}"))?;
    let (outgoing, incoming) = ws.split();
    let queue = SendQueue::default();
    // A direction that is full must not stop the other one.
    tokio::select! {
        ended = deliver(incoming, &socket, note_datagram) => ended,
        error = collect(&socket, &queue) => Err(error.to_string()),
        error = queue.send_to(outgoing) => Err(error.to_string()),
    }
}

/// Passes the frames of the connector to WireGuard.
async fn deliver(
    mut frames: impl Stream<Item = Result<Message, WsError>> + Unpin,
    wireguard: &UdpSocket,
    mut note_datagram: impl FnMut(),
) -> Result<(), String> {
    loop {
        let frame = timeout(IDLE_TIMEOUT, frames.next()).await.map_err(|_| "no data from the connector")?;
        match frame {
            // A rejected datagram is lost, as on any network. `try_send` would lose the first one, a handshake,
            // because it fails until the socket is known to be writable.
            Some(Ok(Message::Binary(datagram))) => {
                note_datagram();
                let _ = wireguard.send(&datagram).await;
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
            Some(Ok(Message::Close(_)) | Err(WsError::ConnectionClosed)) | None => return Ok(()),
            Some(Ok(_)) => return Err("received a frame that is not binary".to_owned()),
            Some(Err(error)) => return Err(error.to_string()),
        }
    }
}

/// Queues the datagrams of WireGuard until the socket fails.
async fn collect(wireguard: &UdpSocket, queue: &SendQueue) -> io::Error {
    let mut buffer = [0; DATAGRAM_MAX];
    loop {
        match wireguard.recv(&mut buffer).await {
            Ok(length) => queue.push(Bytes::copy_from_slice(&buffer[..length])),
            // WireGuard is starting or stopping.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
            Err(error) => return error,
        }
    }
}

/// Opens a socket that can reach WireGuard at `to` on this host.
async fn local_socket(to: SocketAddr) -> io::Result<UdpSocket> {
    let to = match (to, to.ip().is_unspecified()) {
        (SocketAddr::V4(_), true) => SocketAddr::from((Ipv4Addr::LOCALHOST, to.port())),
        (SocketAddr::V6(_), true) => SocketAddr::from((Ipv6Addr::LOCALHOST, to.port())),
        _ => to,
    };
    let from: SocketAddr = match to {
        SocketAddr::V4(_) => (loopback(rand::random()), 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(from).await?;
    socket.connect(to).await?;
    Ok(socket)
}

/// A random loopback address. If all sites used the same one, WireGuard would receive so many handshakes from it that
/// it would demand a cookie first, which delays a connector by seconds. That protection is not needed here, because
/// each connector has signed in.
fn loopback([a, b, c]: [u8; 3]) -> Ipv4Addr {
    // 127.255.255.255 is the broadcast address.
    Ipv4Addr::new(127, a, b, c.clamp(1, 254))
}

#[cfg(test)]
mod tests {
    use futures_util::SinkExt as _;
    use pangolin_test_support::HANG_LIMIT;
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;

    /// A WebSocket whose other end is forwarded to a socket that replaces WireGuard.
    async fn forwarded()
    -> (WebSocketStream<tokio::io::DuplexStream>, UdpSocket, tokio::task::JoinHandle<Result<(), String>>)
    {
        let wireguard = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let to = wireguard.local_addr().unwrap();
        let (near, far) = tokio::io::duplex(64 << 10);
        let far = WebSocketStream::from_raw_socket(far, Role::Server, Some(limits())).await;
        let task = tokio::spawn(forward(far, to, || ()));
        (WebSocketStream::from_raw_socket(near, Role::Client, None).await, wireguard, task)
    }

    #[tokio::test]
    async fn frames_become_datagrams_and_datagrams_frames() {
        let (mut ws, wireguard, task) = forwarded().await;
        ws.send(Message::binary(vec![4; DATAGRAM_MAX])).await.unwrap();
        let mut buffer = [0; 2 * DATAGRAM_MAX];
        let (length, from) = timeout(HANG_LIMIT, wireguard.recv_from(&mut buffer)).await.unwrap().unwrap();
        assert_eq!(buffer[..length], [4; DATAGRAM_MAX]);
        wireguard.send_to(b"an answer", from).await.unwrap();
        let frame = timeout(HANG_LIMIT, ws.next()).await.unwrap().unwrap().unwrap();
        assert_eq!(frame, Message::binary(&b"an answer"[..]));
        ws.close(None).await.unwrap();
        timeout(HANG_LIMIT, task).await.expect("it ends").unwrap().unwrap();
    }

    #[tokio::test]
    async fn frames_arrive_while_the_connector_does_not_read() {
        let (mut ws, wireguard, _task) = forwarded().await;
        let mut buffer = [0; DATAGRAM_MAX];
        // The responses are more than the connection holds.
        for number in 0..=u8::MAX {
            ws.send(Message::binary(vec![number])).await.unwrap();
            let (length, from) =
                timeout(HANG_LIMIT, wireguard.recv_from(&mut buffer)).await.unwrap().unwrap();
            assert_eq!(buffer[..length], [number]);
            wireguard.send_to(&[0; DATAGRAM_MAX], from).await.unwrap();
        }
    }

    #[tokio::test]
    async fn invalid_frames_close_the_websocket() {
        let (mut ws, _wireguard, task) = forwarded().await;
        ws.send(Message::text("hello")).await.unwrap();
        timeout(HANG_LIMIT, task).await.expect("it ends").unwrap().unwrap_err();
        let (mut ws, _wireguard, task) = forwarded().await;
        ws.send(Message::binary(vec![4; DATAGRAM_MAX + 1])).await.unwrap();
        timeout(HANG_LIMIT, task).await.expect("it ends").unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn each_socket_has_its_own_loopback_address() {
        assert_eq!(loopback([0, 0, 0]), Ipv4Addr::LOCALHOST);
        assert_eq!(loopback([255; 3]), Ipv4Addr::new(127, 255, 255, 254));
        let to = UdpSocket::bind("0.0.0.0:0").await.unwrap().local_addr().unwrap();
        let one = local_socket(to).await.unwrap();
        let other = local_socket(to).await.unwrap();
        let address = |socket: &UdpSocket| socket.local_addr().unwrap().ip();
        // The addresses are equal by chance once in 16 million.
        assert!(address(&one).is_loopback() && address(&one) != address(&other));
    }

    #[test]
    fn slots_are_limited_and_released() {
        let slots = DatagramSlots::default();
        let all: Vec<DatagramSlot> =
            (0..DATAGRAM_SLOTS_MAX).map_while(|_| slots.acquire(SiteId(1))).collect();
        assert_eq!(all.len(), DATAGRAM_SLOTS_MAX);
        assert!(slots.acquire(SiteId(1)).is_none());
        drop(all);
        assert!(slots.acquire(SiteId(1)).is_some());
    }
}
