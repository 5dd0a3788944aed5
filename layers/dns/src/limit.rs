//! Response rate limiting, so that the node can't be used for reflection attacks with spoofed addresses. One leaky
//! bucket (GCRA) per client network, in a table of fixed size. No locks, no allocations.

use std::{
    collections::hash_map::RandomState,
    hash::BuildHasher,
    net::IpAddr,
    sync::atomic::{AtomicU32, AtomicU64, Ordering},
    time::Instant,
};

use crate::{RateLimit, network::Network};

/// Number of buckets, which need 512 KiB. An attack that reaches more networks does not target one of them.
const SLOTS: usize = 1 << 16;
/// Number of neighbouring buckets that a network can use.
const PROBES: usize = 4;
/// Maximum number of attempts to update a bucket in a race with other threads. After that, the answer is sent.
const ATTEMPTS: usize = 4;
/// One of this many limited answers is sent truncated, the others are dropped.
const TRUNCATE_EVERY: u32 = 2;

/// A bucket contains 16 bits that identify the network, and 48 bits for the time at which it is empty again, in µs
/// since the limiter was created. That is enough for 8 years.
const TIME_BITS: u32 = 48;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;

/// What the server does with an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RateLimitAction {
    Send,
    /// Send it empty and truncated, so that real clients retry over TCP.
    Truncate,
    Drop,
}

/// Limits answers per client network.
pub(crate) struct Limiter {
    slots: Box<[AtomicU64]>,
    hasher: RandomState,
    start: Instant,
    /// Time that one answer adds to a bucket, in µs.
    interval: u64,
    /// Capacity of a bucket, in µs.
    depth: u64,
    limited: AtomicU32,
}

impl Limiter {
    pub(crate) fn new(limit: RateLimit) -> Self {
        let interval = 1_000_000 / u64::from(limit.per_second.max(1));
        Self {
            slots: std::iter::repeat_with(|| AtomicU64::new(0)).take(SLOTS).collect(),
            hasher: RandomState::new(),
            start: Instant::now(),
            interval,
            depth: interval * u64::from(limit.burst),
            limited: AtomicU32::new(0),
        }
    }

    /// Counts an answer to `client` at `now` and returns what to do with it.
    pub(crate) fn check(&self, client: IpAddr, now: Instant) -> RateLimitAction {
        // 0 means an unused bucket, so the clock starts at 1.
        let now = now.duration_since(self.start).as_micros() as u64 + 1;
        let hash = self.hasher.hash_one(Network::of(client));
        let tag = hash >> TIME_BITS;
        for _ in 0..ATTEMPTS {
            let (slot, seen) = self.bucket(hash, tag);
            let empty_at = if seen >> TIME_BITS == tag { seen & TIME_MASK } else { 0 };
            let empty_at = empty_at.max(now);
            if empty_at - now > self.depth {
                let truncate = self.limited.fetch_add(1, Ordering::Relaxed).is_multiple_of(TRUNCATE_EVERY);
                return if truncate { RateLimitAction::Truncate } else { RateLimitAction::Drop };
            }
            let filled = tag << TIME_BITS | ((empty_at + self.interval) & TIME_MASK);
            if slot.compare_exchange_weak(seen, filled, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
                return RateLimitAction::Send;
            }
        }
        RateLimitAction::Send
    }

    /// Returns the network's bucket, or the emptiest of those that it can use.
    fn bucket(&self, hash: u64, tag: u64) -> (&AtomicU64, u64) {
        let first = (hash as usize) % SLOTS;
        let mut best = (&self.slots[first], self.slots[first].load(Ordering::Relaxed));
        for probe in 0..PROBES {
            let slot = &self.slots[(first + probe) % SLOTS];
            let seen = slot.load(Ordering::Relaxed);
            if seen >> TIME_BITS == tag && seen & TIME_MASK != 0 {
                return (slot, seen);
            }
            if seen & TIME_MASK < best.1 & TIME_MASK {
                best = (slot, seen);
            }
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn networks_get_burst_then_rate_and_half_of_the_rest_is_truncated() {
        let limiter = Limiter::new(RateLimit { per_second: 10, burst: 4 });
        let one = "192.0.2.1".parse().expect("ip");
        let two = "192.0.2.77".parse().expect("ip");
        let t = Instant::now();
        let actions: Vec<RateLimitAction> = (0..9).map(|_| limiter.check(one, t)).collect();
        assert_eq!(actions[..5], [RateLimitAction::Send; 5]);
        assert_eq!(
            actions[5..],
            [
                RateLimitAction::Truncate,
                RateLimitAction::Drop,
                RateLimitAction::Truncate,
                RateLimitAction::Drop
            ]
        );
        assert_ne!(limiter.check(two, t), RateLimitAction::Send, "the same /24");
        let other = "198.51.100.1".parse().expect("ip");
        assert_eq!(limiter.check(other, t), RateLimitAction::Send, "another network");
        let later = t + Duration::from_millis(210);
        let sent = (0..9).filter(|_| limiter.check(one, later) == RateLimitAction::Send).count();
        assert_eq!(sent, 2, "a tenth of a second each");
        let rested = t + Duration::from_secs(60);
        assert_eq!((0..9).filter(|_| limiter.check(one, rested) == RateLimitAction::Send).count(), 5);
    }

    #[test]
    fn a_busy_bucket_survives_traffic_from_other_networks() {
        let limiter = Limiter::new(RateLimit { per_second: 1, burst: 100 });
        let victim = "192.0.2.1".parse().expect("ip");
        let t = Instant::now();
        while limiter.check(victim, t) == RateLimitAction::Send {}
        for network in 0..20_000_u32 {
            limiter.check(IpAddr::from((0x0a00_0000 + (network << 8)).to_be_bytes()), t);
        }
        assert_ne!(limiter.check(victim, t), RateLimitAction::Send);
    }
}
