//! Limits of client connections.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use pangolin_core::values::visitor_network;
use parking_lot::Mutex;

/// Limits the number of client connections, in total and for each address.
#[derive(Debug)]
pub struct ConnectionLimiter {
    total: usize,
    per_address: usize,
    open: Mutex<OpenConnections>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// One accepted connection. It is counted until this is dropped.
#[derive(Debug)]
pub struct Permit {
    limiter: Arc<ConnectionLimiter>,
    network: IpAddr,
}

/// Returns the address for which connections are counted: the first one of the [`visitor_network`].
#[must_use]
pub fn client_network(address: IpAddr) -> IpAddr {
    visitor_network(address).addr()
}

impl ConnectionLimiter {
    /// Returns a limiter without connections.
    #[must_use]
    pub fn new(total: usize, per_address: usize) -> Arc<Self> {
        Arc::new(Self { total, per_address, open: Mutex::default() })
    }

    /// Counts a connection, unless that exceeds a limit.
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<Permit> {
        self.admit_within(address, self.total, self.per_address)
    }

    /// The same with other limits.
    pub fn admit_within(
        self: &Arc<Self>,
        address: IpAddr,
        total: usize,
        per_address: usize,
    ) -> Option<Permit> {
        let network = client_network(address);
        let mut open = self.open.lock();
        if open.total >= total || open.by_address.get(&network).is_some_and(|n| *n >= per_address) {
            return None;
        }
        open.total += 1;
        *open.by_address.entry(network).or_default() += 1;
        Some(Permit { limiter: Arc::clone(self), network })
    }

    /// Returns the number of connections.
    pub fn open(&self) -> usize {
        self.open.lock().total
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = self.limiter.open.lock();
        open.total -= 1;
        if let Some(n) = open.by_address.get_mut(&self.network) {
            *n -= 1;
            if *n == 0 {
                open.by_address.remove(&self.network);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_in_total_and_per_address() {
        let limiter = ConnectionLimiter::new(3, 2);
        let ip = |s: &str| s.parse::<IpAddr>().expect("an address");
        let first = limiter.admit(ip("2001:db8::1"));
        let second = limiter.admit(ip("2001:db8::2"));
        assert!(first.is_some() && second.is_some());
        assert!(limiter.admit(ip("2001:db8::3")).is_none(), "the same /64");
        let third = limiter.admit(ip("192.0.2.1"));
        assert!(third.is_some());
        assert!(limiter.admit(ip("192.0.2.2")).is_none(), "the total");
        drop(first);
        assert!(limiter.admit(ip("2001:db8::3")).is_some());
        drop((second, third));
        assert_eq!(limiter.open(), 0);
        assert!(limiter.open.lock().by_address.is_empty());
    }
}
