//! Lists and resets the TCP connections of all programs on this host, so also those of Traefik (sock_diag(7)).

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use nix::{libc, sys::socket::SockProtocol};
use pangolin_tunnel::netlink::Netlink;

/// `SOCK_DIAG_BY_FAMILY` and `SOCK_DESTROY`.
const LIST: u16 = 20;
const DESTROY: u16 = 21;
/// The states `ESTABLISHED`, `FIN_WAIT1`, `FIN_WAIT2`, `CLOSE_WAIT` and `LAST_ACK`.
const OPEN_STATES: u32 = 1 << 1 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9;
/// `INET_DIAG_INFO`, the attribute with a `struct tcp_info`.
const INFO: u16 = 2;
/// The offsets of `idiag_sockid` and `idiag_wqueue` in `struct inet_diag_msg`, and its size.
const ID_OFFSET: usize = 4;
const WRITE_QUEUE_OFFSET: usize = 60;
const MESSAGE_SIZE: usize = 72;
/// The offsets of `tcpi_last_data_sent`, `tcpi_bytes_acked` and `tcpi_data_segs_out` in `struct tcp_info`.
const LAST_DATA_SENT_OFFSET: usize = 44;
const BYTES_ACKED_OFFSET: usize = 120;
const DATA_SEGMENTS_OFFSET: usize = 156;

/// `struct inet_diag_sockid`: two ports, the local and the remote address, an interface and a cookie.
type SocketId = [u8; 48];

/// An open TCP connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TcpConnection {
    /// Identifies the socket until the host restarts.
    pub(crate) cookie: u64,
    pub(crate) local: SocketAddr,
    pub(crate) peer: IpAddr,
    /// Whether the peer has not yet acknowledged all data.
    pub(crate) has_queued_data: bool,
    pub(crate) acknowledged_bytes: u64,
    /// The time since this host has last sent data. `None`: it has sent none.
    pub(crate) idle_time: Option<Duration>,
}

impl TcpConnection {
    fn parse(family: i32, entry: &[u8]) -> Option<Self> {
        let id: SocketId = field(entry, ID_OFFSET)?;
        let info = attribute(entry.get(MESSAGE_SIZE..)?, INFO)?;
        let has_sent = u32::from_ne_bytes(field(info, DATA_SEGMENTS_OFFSET)?) > 0;
        let idle_millis = u32::from_ne_bytes(field(info, LAST_DATA_SENT_OFFSET)?);
        Some(Self {
            cookie: u64::from_ne_bytes(*id.last_chunk()?),
            local: SocketAddr::new(local_address(family, &id)?, u16::from_be_bytes(*id.first_chunk()?)),
            peer: address(family, &id[20..])?,
            has_queued_data: u32::from_ne_bytes(field(entry, WRITE_QUEUE_OFFSET)?) > 0,
            acknowledged_bytes: u64::from_ne_bytes(field(info, BYTES_ACKED_OFFSET)?),
            idle_time: has_sent.then(|| Duration::from_millis(idle_millis.into())),
        })
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// Returns the value of a netlink attribute. Each starts with its length and its kind, and is padded to four bytes.
fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes(field(attributes, 2)?) == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

/// Returns a `struct inet_diag_req_v2`. `extensions` has a bit for each attribute that the response must contain.
fn request(family: i32, extensions: u8, id: &SocketId) -> Vec<u8> {
    [&[family as u8, libc::IPPROTO_TCP as u8, extensions, 0][..], &OPEN_STATES.to_ne_bytes(), id].concat()
}

fn address(family: i32, bytes: &[u8]) -> Option<IpAddr> {
    Some(match family {
        libc::AF_INET => IpAddr::from(*bytes.first_chunk::<4>()?),
        _ => IpAddr::from(*bytes.first_chunk::<16>()?).to_canonical(),
    })
}

fn local_address(family: i32, id: &SocketId) -> Option<IpAddr> {
    address(family, &id[4..])
}

/// Calls `each` with all open connections.
pub(crate) fn list(mut each: impl FnMut(TcpConnection)) -> io::Result<()> {
    let kernel = Netlink::open(SockProtocol::NetlinkSockDiag)?;
    for family in [libc::AF_INET, libc::AF_INET6] {
        kernel.list(LIST, &request(family, 1 << (INFO - 1), &[0; 48]), |entry| {
            if let Some(connection) = TcpConnection::parse(family, entry) {
                each(connection);
            }
        })?;
    }
    Ok(())
}

/// Resets the connections of an address before the host removes it. Afterwards, nothing can be sent from it, and a client that only
/// waits for data would never learn of the move.
pub(crate) fn reset(address: IpAddr) -> io::Result<()> {
    let kernel = Netlink::open(SockProtocol::NetlinkSockDiag)?;
    for family in [libc::AF_INET, libc::AF_INET6] {
        let mut found: Vec<SocketId> = Vec::new();
        kernel.list(LIST, &request(family, 0, &[0; 48]), |entry| {
            found.extend(field(entry, ID_OFFSET).filter(|id| local_address(family, id) == Some(address)));
        })?;
        for id in found {
            match kernel.execute(DESTROY, &request(family, 0, &id)) {
                Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => return Err(error),
                // A connection can have ended meanwhile.
                _ => {}
            }
        }
    }
    Ok(())
}

#[test]
fn a_connection_shows_the_bytes_that_its_peer_has_acknowledged() {
    use std::{
        io::Write as _,
        net::{TcpListener, TcpStream},
    };

    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let local = listener.local_addr().expect("an address");
    let client = TcpStream::connect(local).expect("connected");
    let (mut server, _) = listener.accept().expect("accepted");
    let find = || {
        let mut found = None;
        list(|connection| found = found.or((connection.local == local).then_some(connection)))
            .expect("a list");
        found.expect("the connection")
    };
    let before = find();
    assert_eq!(before.peer, client.local_addr().expect("an address").ip());
    assert_eq!(before.idle_time, None);
    server.write_all(b"hello").expect("written");
    while find().has_queued_data {
        std::thread::sleep(Duration::from_millis(10));
    }
    let after = find();
    assert_eq!(after.cookie, before.cookie);
    assert_eq!(after.acknowledged_bytes, before.acknowledged_bytes + 5);
    assert!(after.idle_time.is_some_and(|time| time < Duration::from_secs(60)), "{after:?}");
}
