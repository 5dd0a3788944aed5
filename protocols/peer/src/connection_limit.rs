//! Limits connections of hosts that have not proved to be members.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use pangolin_host::connections::client_network;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Limits the number of connections and their duration. If there are too many, the oldest one is closed, so that hosts
/// that only keep connections open can't block others.
#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    total: usize,
    per_network: usize,
    duration: Duration,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    serial: u64,
    /// The network and the end of each connection, oldest first.
    connections: BTreeMap<u64, (IpAddr, CancellationToken)>,
}

impl ConnectionLimit {
    pub(crate) fn new(total: usize, per_network: usize, duration: Duration) -> Self {
        Self { total, per_network, duration, open: Mutex::default() }
    }

    /// Runs the task of a connection from `address`, or returns why it was closed.
    pub(crate) async fn run<T>(&self, address: IpAddr, task: impl Future<Output = T>) -> Result<T, String> {
        let place = self.enter(client_network(address));
        match timeout(self.duration, place.end.run_until_cancelled(task)).await {
            Ok(Some(result)) => Ok(result),
            Ok(None) => Err("too many connections without a member certificate".to_owned()),
            Err(_) => Err(format!("it took longer than {:?}", self.duration)),
        }
    }

    fn enter(&self, network: IpAddr) -> Permit<'_> {
        let mut open = self.open.lock();
        let mut same = open.connections.iter().filter(|(_, (other, _))| *other == network);
        let oldest = if same.clone().count() >= self.per_network {
            same.next().map(|(serial, _)| *serial)
        } else if open.connections.len() >= self.total {
            open.connections.keys().next().copied()
        } else {
            None
        };
        if let Some((_, end)) = oldest.and_then(|serial| open.connections.remove(&serial)) {
            end.cancel();
        }
        open.serial += 1;
        let serial = open.serial;
        let end = CancellationToken::new();
        open.connections.insert(serial, (network, end.clone()));
        Permit { limit: self, serial, end }
    }
}

/// A counted connection.
struct Permit<'a> {
    limit: &'a ConnectionLimit,
    serial: u64,
    end: CancellationToken,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.limit.open.lock().connections.remove(&self.serial);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_connection_is_closed_if_there_are_too_many() {
        let limit = ConnectionLimit::new(3, 2, Duration::from_secs(1));
        let [a, b, c] = [1, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        let places = [a, a, b].map(|address| limit.enter(address));
        let closed = |places: &[Permit<'_>]| places.iter().map(|p| p.end.is_cancelled()).collect::<Vec<_>>();
        assert_eq!(closed(&places), [false; 3]);
        let third_of_a = limit.enter(a);
        assert_eq!(closed(&places), [true, false, false], "one address has its own limit");
        let of_c = limit.enter(c);
        assert_eq!(closed(&places), [true, true, false]);
        assert!(!third_of_a.end.is_cancelled() && !of_c.end.is_cancelled());
        drop((places, third_of_a, of_c));
        assert!(limit.open.lock().connections.is_empty());
    }

    #[tokio::test]
    async fn a_connection_has_limited_time() {
        let limit = ConnectionLimit::new(1, 1, Duration::from_millis(20));
        let address = IpAddr::from([10, 0, 0, 1]);
        assert_eq!(limit.run(address, std::future::ready(7)).await, Ok(7));
        let error = limit.run(address, std::future::pending::<()>()).await.unwrap_err();
        assert!(error.contains("longer than 20ms"), "{error}");
    }
}
