//! Tests the UDP ports on which the other nodes accept HTTP/3 and the VPN.

use std::{collections::BTreeSet, convert::Infallible, io, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use pangolin_edge::Edge;
use tokio::{net::UdpSocket, time::timeout};
use tokio_util::sync::CancellationToken;

use super::ports::{INTERVAL, PORTS_MAX};
use crate::node::NodeContext;

/// A QUIC packet with a reserved version, to which every server responds with its own ones (RFC 9000 §6.3). Gateways also do.
pub(crate) const PORT_TEST: &[u8] = b"\xc0\x1a\x2a\x3a\x4a\x08pangolin\x08pangolin";
/// Servers can ignore shorter packets.
const PACKET_LENGTH: usize = 1200;
/// Number of packets for one port, and the time for each response.
const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until shutdown. Reports the `own` addresses while the edge listens on them.
///
/// # Errors
/// None. Closed ports are the result.
pub async fn check_udp_ports(
    ctx: NodeContext,
    edge: Edge,
    own: BTreeSet<SocketAddr>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let others = || -> BTreeSet<SocketAddr> {
        let state = ctx.cluster.state();
        let nodes = state.nodes().keys().filter(|id| **id != ctx.node && !ctx.peers.is_suspect(**id));
        let ports = nodes.filter_map(|id| {
            ctx.reports.look_at(*id, |report| {
                Vec::from_iter(report.gateway.iter().flatten().flatten().chain(&report.http3_ports).copied())
            })
        });
        ports.flat_map(|ports| ports.into_iter().take(PORTS_MAX)).collect()
    };
    let checking = async {
        let mut failed = BTreeSet::new();
        loop {
            ctx.peers.beat(INTERVAL).await;
            ctx.findings.http3_ports.send_replace(if edge.has_http3() {
                own.clone()
            } else {
                BTreeSet::new()
            });
            let check = |address| async move { Some((address, responds(address).await.ok()?)) };
            let results: Vec<_> =
                join_all(others().into_iter().map(check)).await.into_iter().flatten().collect();
            // Only a second failure counts, because the node might have stopped listening after its report.
            let certain =
                results.iter().copied().filter(|(address, is_open)| *is_open || failed.contains(address));
            ctx.findings.udp_checks.send_replace(certain.collect());
            failed =
                results.into_iter().filter_map(|(address, is_open)| (!is_open).then_some(address)).collect();
        }
    };
    shutdown.run_until_cancelled(checking).await;
    Ok(())
}

/// Fails if this host can't try the address, for example because it has no IPv6.
async fn responds(address: SocketAddr) -> io::Result<bool> {
    let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(address).await?;
    let mut packet = PORT_TEST.to_vec();
    packet.resize(PACKET_LENGTH, 0);
    for _ in 0..ATTEMPTS {
        if socket.send(&packet).await.is_ok()
            && matches!(timeout(TIMEOUT, socket.recv(&mut [0])).await, Ok(Ok(_)))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
