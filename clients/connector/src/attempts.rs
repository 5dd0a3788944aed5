//! Tries public ports of the cluster on its request, as a visitor would. It dials no other address.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::future::{join_all, select_all};
use pangolin_core::model::cluster::inquiry::{ATTEMPTS_MAX, Attempt, AttemptResult};
use pangolin_host::arrivals::connect_marked;
use tokio::{
    net::{TcpStream, UdpSocket},
    time::{sleep, timeout},
};

use crate::line;

/// Time for an attempt.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The round trips that an attempt can need, with one lost packet.
const ROUND_TRIPS: u32 = 3;
/// When an attempt is repeated within this time, in milliseconds. A line that loses packets must not look like a blocked port.
const STARTS: [u64; 3] = [0, 700, 1400];
/// A query for the SOA record of `invalid.`, which every node refuses.
const DNS_QUERY: &[u8] = b"pc\0\0\0\x01\0\0\0\0\0\0\x07invalid\0\0\x06\0\x01";

/// Returns the result of each attempt. Only the `allowed` addresses are tried.
pub(crate) async fn run(attempts: Vec<Attempt>, allowed: BTreeSet<IpAddr>) -> Vec<AttemptResult> {
    let run_one = async |attempt: Attempt| {
        if !allowed.contains(&attempt.address().ip()) || !has_route(attempt.address()) {
            return AttemptResult::Untried;
        }
        match timeout(TIMEOUT, make(attempt)).await {
            Ok(result) => result_of(result),
            // The line is too slow for this test, and the node does not wait longer for the result.
            Err(_) if line::round_trip() * ROUND_TRIPS >= TIMEOUT => AttemptResult::Untried,
            Err(_) => AttemptResult::Timeout,
        }
    };
    join_all(attempts.into_iter().take(ATTEMPTS_MAX).map(run_one)).await
}

fn any_address(to: SocketAddr) -> &'static str {
    if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }
}

/// Connecting a UDP socket only selects a route, and sends nothing.
fn has_route(to: SocketAddr) -> bool {
    std::net::UdpSocket::bind(any_address(to)).and_then(|socket| socket.connect(to)).is_ok()
}

async fn make(attempt: Attempt) -> io::Result<()> {
    let repeat = |after| {
        Box::pin(async move {
            sleep(Duration::from_millis(after)).await;
            match attempt {
                Attempt::Query(address) => query(address).await,
                _ => TcpStream::connect(attempt.address()).await.map(drop),
            }
        })
    };
    match attempt {
        // A second connection could be dropped before it has sent its mark, and would then reach the target.
        Attempt::Marked(address) => connect_marked(address).await,
        _ => select_all(STARTS.map(repeat)).await.0,
    }
}

async fn query(address: SocketAddr) -> io::Result<()> {
    let socket = UdpSocket::bind(any_address(address)).await?;
    socket.connect(address).await?;
    socket.send(DNS_QUERY).await?;
    socket.recv(&mut [0; 512]).await.map(drop)
}

fn result_of(result: io::Result<()>) -> AttemptResult {
    match result.map_err(|error| error.kind()) {
        // A node resets the connection of an attempt when it has seen it.
        Ok(()) | Err(io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe) => AttemptResult::Responded,
        Err(io::ErrorKind::ConnectionRefused) => AttemptResult::Refused,
        Err(io::ErrorKind::TimedOut) => AttemptResult::Timeout,
        Err(io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable) => AttemptResult::Unreachable,
        // A fault of this host, such as too many open files, says nothing about the node.
        Err(_) => AttemptResult::Untried,
    }
}

#[tokio::test]
async fn only_addresses_of_the_cluster_are_dialled() {
    let node = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let other = std::net::TcpListener::bind("127.0.0.2:0").expect("a port");
    other.set_nonblocking(true).expect("an option");
    let open = node.local_addr().expect("an address");
    // A bound socket that does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed.bind(SocketAddr::new(open.ip(), 0)).expect("a port");
    let attempts = vec![
        Attempt::Connect(open),
        Attempt::Marked(open),
        Attempt::Connect(closed.local_addr().expect("an address")),
        Attempt::Connect(other.local_addr().expect("an address")),
    ];
    use AttemptResult::{Refused, Responded, Untried};
    assert_eq!(run(attempts, [open.ip()].into()).await, [Responded, Responded, Refused, Untried]);
    assert!(other.accept().is_err());
}
