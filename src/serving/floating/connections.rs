//! Resets the TCP connections of an address before the host removes it (sock_diag(7)). Afterwards, nothing can be sent from it, and
//! a client that only waits for data would never learn of the move.

use std::{io, net::IpAddr};

use nix::{libc, sys::socket::SockProtocol};
use pangolin_tunnel::netlink::Netlink;

/// `SOCK_DIAG_BY_FAMILY` and `SOCK_DESTROY`.
const LIST: u16 = 20;
const DESTROY: u16 = 21;
/// The states `ESTABLISHED`, `FIN_WAIT1`, `FIN_WAIT2`, `CLOSE_WAIT` and `LAST_ACK`.
const OPEN_STATES: u32 = 1 << 1 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9;

/// `struct inet_diag_sockid`: two ports, the local and the remote address, an interface and a cookie.
type SocketId = [u8; 48];

/// Returns a `struct inet_diag_req_v2`.
fn request(family: i32, id: &SocketId) -> Vec<u8> {
    [&[family as u8, libc::IPPROTO_TCP as u8, 0, 0][..], &OPEN_STATES.to_ne_bytes(), id].concat()
}

fn local_address(family: i32, id: &SocketId) -> Option<IpAddr> {
    Some(match family {
        libc::AF_INET => IpAddr::from(*id[4..].first_chunk::<4>()?),
        _ => IpAddr::from(*id[4..].first_chunk::<16>()?).to_canonical(),
    })
}

/// Resets the connections of all programs, so also those of Traefik.
pub(super) fn reset(address: IpAddr) -> io::Result<()> {
    let kernel = Netlink::open(SockProtocol::NetlinkSockDiag)?;
    for family in [libc::AF_INET, libc::AF_INET6] {
        let mut found: Vec<SocketId> = Vec::new();
        kernel.list(LIST, &request(family, &[0; 48]), |entry| {
            let id = entry.get(4..).and_then(<[u8]>::first_chunk);
            found.extend(id.filter(|id| local_address(family, id) == Some(address)));
        })?;
        for id in found {
            match kernel.execute(DESTROY, &request(family, &id)) {
                Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => return Err(error),
                // A connection can have ended meanwhile.
                _ => {}
            }
        }
    }
    Ok(())
}
