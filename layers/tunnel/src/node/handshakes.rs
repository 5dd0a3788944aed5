//! Starts handshakes with sites that would not detect a restart of this node.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    time::Duration,
};

use super::{
    State, TunnelLayer,
    dial::{NodeNetwork, udp_socket},
};
use crate::probe::{KEEPALIVE, PROBE_PORT};

/// Number of sites per batch, and the time between batches: 50 sites per second. Above 100 handshakes per second from
/// one address, including responses, WireGuard requires a cookie. The rest is left for sites that reconnect
/// automatically.
const BATCH_SIZE: usize = 5;
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

impl TunnelLayer {
    /// Starts a handshake with each queued site, and with all that are added later.
    pub(super) async fn start_handshakes(&self) {
        loop {
            self.0.handshakes_queued.notified().await;
            loop {
                let batch = self.0.state.lock().next_handshakes();
                if batch.is_empty() {
                    break;
                }
                for address in batch {
                    // If this fails, the connector reconnects automatically, but later.
                    if let Err(error) = self.send_keepalive(address) {
                        tracing::debug!(
                            %address, %error,
                            "failed to contact a site after the start; its connector reconnects automatically"
                        );
                    }
                }
                tokio::time::sleep(BATCH_INTERVAL).await;
            }
        }
    }

    /// Sends a datagram that connectors ignore. WireGuard starts a handshake if necessary. A Newt responds that the
    /// port is closed.
    pub(super) fn send_keepalive(&self, address: Ipv4Addr) -> io::Result<()> {
        let to = SocketAddrV4::new(address, PROBE_PORT);
        match &self.0.node_network {
            NodeNetwork::Interface { name, .. } => {
                udp_socket(name)?.send_to(KEEPALIVE, &SocketAddr::V4(to).into()).map(drop)
            }
            NodeNetwork::Stack(stack) => match stack.send_udp(PROBE_PORT, to, KEEPALIVE) {
                true => Ok(()),
                false => Err(io::ErrorKind::WouldBlock.into()),
            },
        }
    }
}

impl State {
    /// Returns the next sites. Skips those that have reconnected or been removed.
    fn next_handshakes(&mut self) -> Vec<Ipv4Addr> {
        let mut batch = Vec::with_capacity(BATCH_SIZE);
        while batch.len() < BATCH_SIZE
            && let Some(address) = self.handshake_queue.pop_front()
        {
            if self.sites.at_address(address).is_some_and(|site| !self.liveness.is_alive(site)) {
                batch.push(address);
            }
        }
        batch
    }
}
