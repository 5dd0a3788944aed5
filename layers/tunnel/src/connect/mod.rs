//! Connects to a host with several addresses, of which some might not respond (RFC 8305).

mod datagrams;

use std::{io, net::SocketAddr, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

pub use self::datagrams::TargetDatagrams;

/// Time without a response after which the next address is also tried (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of addresses that are tried. The last attempt starts within four seconds.
const ADDRESSES_MAX: usize = 16;

/// Opens a TCP connection to the address that accepts it first. Each attempt can take as long as `limit`. The next one
/// starts when an attempt fails or has not succeeded within 250 ms.
///
/// # Errors
/// There is no address, or all attempts have failed. A refusal is preferred, because it shows that the host is reachable.
pub async fn tcp(addresses: impl IntoIterator<Item = SocketAddr>, limit: Duration) -> io::Result<TcpStream> {
    let mut untried = attempt_order(addresses).into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = no_address();
    loop {
        attempts.extend(untried.next().map(|address| timeout(limit, TcpStream::connect(address))));
        let ended = tokio::select! {
            ended = attempts.next() => ended,
            () = sleep(ATTEMPT_DELAY), if untried.len() > 0 => continue,
        };
        let Some(ended) = ended else { return Err(failure) };
        match ended.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) => {
                // Without this option, small messages are delayed. A failure costs only time.
                let _ = stream.set_nodelay(true);
                return Ok(stream);
            }
            Err(_) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
            Err(error) => failure = error,
        }
    }
}

/// Removes duplicates and alternates between IPv4 and IPv6, starting with the resolver's first address (RFC 8305
/// section 4).
fn attempt_order(addresses: impl IntoIterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut rest: Vec<SocketAddr> = addresses.into_iter().collect();
    let mut ordered = Vec::<SocketAddr>::new();
    while !rest.is_empty() && ordered.len() < ADDRESSES_MAX {
        let last_is_ipv4 = ordered.last().map(SocketAddr::is_ipv4);
        let next = *rest.iter().find(|address| Some(address.is_ipv4()) != last_is_ipv4).unwrap_or(&rest[0]);
        rest.retain(|address| *address != next);
        ordered.push(next);
    }
    ordered
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

#[cfg(test)]
mod tests;
