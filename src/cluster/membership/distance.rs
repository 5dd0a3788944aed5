//! Measures how far a joining host is from the nodes, so that `join` can select the timing of elections.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use pangolin_raft::Timing;

use super::check::reaches;

/// Most handshakes with one node. The fastest counts, because a lost packet or a busy host delays single ones.
const HANDSHAKES_MAX: usize = 4;

/// Returns the longest round trip to these peer ports, if it is too long for the timing `lan`. Nodes that don't respond don't count.
pub async fn excessive_round_trip(nodes: &[SocketAddr]) -> Option<Duration> {
    let measured = join_all(nodes.iter().map(|address| best_if_excessive(|| handshake(*address)))).await;
    measured.into_iter().flatten().max()
}

/// Returns the duration of a TCP handshake. None if it fails.
async fn handshake(address: SocketAddr) -> Option<Duration> {
    let began = Instant::now();
    reaches(address).await.is_none().then(|| began.elapsed())
}

/// Returns the best of several measurements if all are too long for `lan`. A near node needs only one.
async fn best_if_excessive<F: Future<Output = Option<Duration>>>(
    mut measure: impl FnMut() -> F,
) -> Option<Duration> {
    let mut best = Duration::MAX;
    for _ in 0..HANDSHAKES_MAX {
        best = best.min(measure().await?);
        if best <= Timing::lan().round_trip_max() {
            return None;
        }
    }
    Some(best)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_node_is_distant_if_all_handshakes_are_slow() {
        for (millis, expected, what) in [
            (&[1][..], None, "near"),
            (&[1000, 200, 50], None, "at the limit, after two delays"),
            (&[90, 1090, 83, 85], Some(83), "distant"),
            (&[1000], None, "it has stopped responding"),
            (&[], None, "it does not respond"),
        ] {
            let mut measurements = millis.iter().copied().map(Duration::from_millis);
            let best = best_if_excessive(|| ready(measurements.next())).await;
            assert_eq!(best, expected.map(Duration::from_millis), "{what}");
        }
    }

    #[tokio::test]
    async fn only_an_open_port_has_a_round_trip() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        assert!(handshake(listener.local_addr().expect("an address")).await.is_some());
        let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
        closed.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port");
        assert_eq!(handshake(closed.local_addr().expect("an address")).await, None);
    }
}
