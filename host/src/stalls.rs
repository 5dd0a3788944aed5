//! Limits the connections whose receiver does not read, because their buffers are full.

use std::{collections::HashMap, hash::Hash, net::IpAddr, sync::Arc, time::Duration};

use pangolin_core::ResourceId;
use parking_lot::Mutex;

use crate::{
    connections::client_network,
    refusals::{Limit, LimitRefusal, LimitScope},
};

/// One resource can use one of this many parts of the limit.
const RESOURCE_PARTS: usize = 2;
/// The same for one IPv4 address or IPv6 /64.
const CLIENT_PARTS: usize = 8;

/// Counts stalled connections: in total, for each resource and for each client.
#[derive(Debug)]
pub struct StallLimiter {
    limit: usize,
    stalled_after: Duration,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    by_resource: HashMap<ResourceId, usize>,
    by_client: HashMap<IpAddr, usize>,
    refused: u64,
}

impl StallLimiter {
    /// Returns a limiter for this number of connections whose bytes have waited for `stalled_after`.
    #[must_use]
    pub fn new(limit: usize, stalled_after: Duration) -> Arc<Self> {
        Arc::new(Self { limit, stalled_after, counts: Mutex::default() })
    }

    /// Returns the account of a client at a resource.
    #[must_use]
    pub fn account(self: &Arc<Self>, resource: ResourceId, client: IpAddr) -> StallAccount<'_> {
        StallAccount { limiter: self, resource, client: client_network(client) }
    }

    /// Returns the number of stalled connections.
    pub fn stalled(&self) -> usize {
        self.counts.lock().total
    }

    /// Counts a connection that is reset because others need the memory of its stalled uploads.
    pub fn count_reset(&self) {
        LimitRefusal::at(Limit::UploadMemory).record();
        self.counts.lock().refused += 1;
    }

    /// Returns the number of connections that have exceeded a limit.
    pub fn refused(&self) -> u64 {
        self.counts.lock().refused
    }
}

/// The limits that apply to one connection.
#[derive(Clone, Copy, Debug)]
pub struct StallAccount<'a> {
    limiter: &'a Arc<StallLimiter>,
    resource: ResourceId,
    client: IpAddr,
}

impl StallAccount<'_> {
    /// Keeps a permit in `permit` while the connection is stalled. `waited` is the time for which its receiver has accepted
    /// nothing. Returns false if that exceeds a limit. The caller must then end the connection.
    #[must_use]
    pub fn update(self, permit: &mut Option<StallPermit>, waited: Duration) -> bool {
        let is_stalled = waited >= self.limiter.stalled_after;
        *permit = if is_stalled { permit.take().or_else(|| self.admit()) } else { None };
        !is_stalled || permit.is_some()
    }

    fn admit(self) -> Option<StallPermit> {
        let Self { limiter, resource, client } = self;
        let mut counts = limiter.counts.lock();
        let is_full =
            |count: Option<&usize>, parts| count.is_some_and(|count| *count >= limiter.limit / parts);
        let at_part = |parts| LimitRefusal::at(Limit::StalledConnections).value(limiter.limit / parts);
        let refusal = if counts.total >= limiter.limit {
            Some(at_part(1))
        } else if is_full(counts.by_resource.get(&resource), RESOURCE_PARTS) {
            Some(at_part(RESOURCE_PARTS).scope(LimitScope::Resource(resource)))
        } else {
            is_full(counts.by_client.get(&client), CLIENT_PARTS).then(|| at_part(CLIENT_PARTS).client(client))
        };
        if let Some(refusal) = refusal {
            counts.refused += 1;
            drop(counts);
            refusal.record();
            return None;
        }
        counts.total += 1;
        *counts.by_resource.entry(resource).or_default() += 1;
        *counts.by_client.entry(client).or_default() += 1;
        Some(StallPermit { limiter: Arc::clone(limiter), resource, client })
    }
}

/// One stalled connection. It is counted until this is dropped.
#[derive(Debug)]
pub struct StallPermit {
    limiter: Arc<StallLimiter>,
    resource: ResourceId,
    client: IpAddr,
}

impl Drop for StallPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        counts.total -= 1;
        count_down(&mut counts.by_resource, &self.resource);
        count_down(&mut counts.by_client, &self.client);
    }
}

fn count_down<K: Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count @ 2..) => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_client_nor_a_resource_can_use_the_whole_limit() {
        let limiter = StallLimiter::new(16, Duration::ZERO);
        let take_all = |resource, clients: std::ops::Range<u8>| {
            let accounts =
                clients.map(|client| limiter.account(ResourceId(resource), [192, 0, 2, client].into()));
            Vec::from_iter(accounts.flat_map(|account| std::iter::from_fn(move || account.admit())))
        };
        let one_client = take_all(1, 0..1);
        let one_resource = take_all(1, 1..50);
        let second_resource = take_all(2, 50..100);
        assert_eq!([&one_client, &one_resource, &second_resource].map(Vec::len), [2, 6, 8]);
        assert!(take_all(3, 100..101).is_empty());
        drop((one_client, one_resource, second_resource));
        let counts = limiter.counts.lock();
        assert!(counts.total == 0 && counts.by_client.is_empty() && counts.by_resource.is_empty());
    }
}
