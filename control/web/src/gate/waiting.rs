//! Limits the attempts that wait for running checks.

use std::{collections::HashMap, net::IpAddr};

use pangolin_host::refusals::{Limit, LimitRefusal};
use parking_lot::Mutex;

/// Most waiting attempts. Each keeps its request open, and with two cores the last one waits for about 40 s.
const WAITING_MAX: usize = 2048;
/// Most waiting attempts of one network, so that it can't use the places of all others.
pub(super) const NETWORK_WAITING_MAX: usize = 512;

/// Counts the waiting attempts.
#[derive(Default)]
pub(super) struct Waiting(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    total: usize,
    by_network: HashMap<IpAddr, usize>,
}

/// The place of a waiting attempt. It is free again when this value is dropped.
pub(super) struct Place<'a> {
    waiting: &'a Waiting,
    network: IpAddr,
}

impl Waiting {
    /// Reserves a place for an attempt from this network. `None`: there is no free one.
    pub(super) fn reserve(&self, network: IpAddr) -> Option<Place<'_>> {
        let mut counts = self.0.lock();
        let of_network = counts.by_network.get(&network).copied().unwrap_or_default();
        if counts.total >= WAITING_MAX || of_network >= NETWORK_WAITING_MAX {
            LimitRefusal::at(Limit::PasswordChecks).client(network).record();
            return None;
        }
        counts.total += 1;
        counts.by_network.insert(network, of_network + 1);
        Some(Place { waiting: self, network })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut counts = self.waiting.0.lock();
        counts.total -= 1;
        if let Some(of_network) = counts.by_network.remove(&self.network)
            && of_network > 1
        {
            counts.by_network.insert(self.network, of_network - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_limited_for_each_network_and_in_total() {
        let waiting = Waiting::default();
        let fill = |network: u8| -> Vec<Place<'_>> {
            std::iter::from_fn(|| waiting.reserve(IpAddr::from([192, 0, 2, network]))).collect()
        };
        let places = [1, 2, 3, 4, 5].map(fill);
        assert_eq!(places.each_ref().map(Vec::len), [512, 512, 512, 512, 0]);
        drop(places);
        assert!(waiting.0.lock().by_network.is_empty());
        assert_eq!(fill(5).len(), 512);
    }
}
