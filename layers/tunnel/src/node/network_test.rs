//! Tests whether the host drops the packets of the tunnel network because of their addresses.
//!
//! Tailscale drops every packet from `100.64.0.0/10` that does not arrive on its own interface, and the tunnel network is a part
//! of that range. Such a rule also drops a datagram that the node sends from its tunnel address to itself. Other firewalls accept
//! everything on the loopback interface.

use std::{io, net::Ipv4Addr, time::Duration};

use tokio::{net::UdpSocket, time::timeout};

/// Number of datagrams that must be lost.
const ATTEMPTS: usize = 3;
/// How long to wait for each. It usually arrives before the call that sends it has returned.
const WAIT: Duration = Duration::from_millis(50);

/// A socket at the tunnel address of this node.
pub(super) struct NetworkTest(UdpSocket);

impl NetworkTest {
    pub(super) async fn open(address: Ipv4Addr) -> io::Result<Self> {
        let socket = UdpSocket::bind((address, 0)).await?;
        socket.connect(socket.local_addr()?).await?;
        Ok(Self(socket))
    }

    /// Returns whether the datagrams are sent, but don't arrive.
    pub(super) async fn is_dropped(&self) -> bool {
        // Tokio might not have noticed a datagram on a busy host, so this asks the kernel.
        let has_arrived =
            || socket2::SockRef::from(&self.0).recv(&mut [std::mem::MaybeUninit::uninit()]).is_ok();
        for _ in 0..ATTEMPTS {
            if self.0.send(&[0]).await.is_err()
                || has_arrived()
                || timeout(WAIT, self.0.recv(&mut [0])).await.is_ok()
                || has_arrived()
            {
                return false;
            }
        }
        true
    }
}
