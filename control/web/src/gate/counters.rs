//! Counters of attempts, in a table with a limited size that never displaces a counter before it expires.

mod exchange;

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, Hash, Hasher, RandomState},
    time::{Duration, Instant},
};

use aws_lc_rs::digest::{Context, SHA256};
pub use exchange::FailedAttempts;
use exchange::Tally;

/// Most counters with a key of their own. They use about 25 MB.
const OWN_MAX: usize = 100_000;
/// While the table is full, further keys share this many counters of each rule.
const SHARED_MAX: u64 = 1 << 12;
/// Shortest time between two searches for expired counters, which read the whole table.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The first wait of [`Rule::Backoff`]. Each further attempt doubles it …
const WAIT: Duration = Duration::from_secs(15);
/// … up to this time.
const WAIT_MAX: Duration = Duration::from_secs(15 * 60);
/// A counter of [`Rule::Backoff`] expires this long after its last attempt.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// How a counter limits attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Rule {
    /// After `free` attempts, each one doubles the wait.
    Backoff { free: u32 },
    /// After `free` attempts, one is possible in each interval. Each unused interval restores a free attempt.
    Rate { free: u32, interval: Duration },
}

/// The identity of a counter: its rule, and the digest of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Counter(Rule, u64);

/// Calculates the digest of a key. It is the same on all nodes, and clients can't find another key with a given digest.
struct KeyDigest(Context);

impl Hasher for KeyDigest {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        u64::from_be_bytes(self.0.clone().finish().as_ref().first_chunk().copied().unwrap_or_default())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Count {
    attempts: u32,
    /// From this time on, the counter has no effect.
    expires: Instant,
}

/// An attempt that was added to a counter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Added {
    pub(super) counter: Counter,
    before: Count,
    after: Count,
}

/// The table.
pub(super) struct Counters {
    own: HashMap<u64, Count>,
    own_max: usize,
    shared: HashMap<Counter, Count>,
    /// Random, so that clients can't choose keys that share a counter.
    digests: RandomState,
    swept: Option<Instant>,
    /// For the counters in `own` with failed attempts: which node has counted how many.
    tallies: HashMap<u64, Tally>,
    /// When an attempt has last failed at this node.
    changed: Option<Instant>,
}

impl Default for Counters {
    fn default() -> Self {
        let (own, shared, digests, tallies) = Default::default();
        Self { own, own_max: OWN_MAX, shared, digests, swept: None, tallies, changed: None }
    }
}

impl Counters {
    /// Returns the counter of a key.
    pub(super) fn counter(rule: Rule, key: impl Hash) -> Counter {
        let mut digest = KeyDigest(Context::new(&SHA256));
        (rule, key).hash(&mut digest);
        Counter(rule, digest.finish())
    }

    /// Returns the counter that is used instead while the table is full.
    fn substitute(&self, counter: Counter) -> Counter {
        Counter(counter.0, self.digests.hash_one(counter.1) % SHARED_MAX)
    }

    fn has_room(&self, key: u64) -> bool {
        self.own.len() < self.own_max || self.own.contains_key(&key)
    }

    /// Removes expired counters, unless this was done recently.
    fn sweep(&mut self, now: Instant) {
        if self.swept.is_none_or(|at| now.saturating_duration_since(at) >= SWEEP_INTERVAL) {
            self.own.retain(|_, count| count.expires > now);
            self.shared.retain(|_, count| count.expires > now);
            self.tallies.retain(|key, _| self.own.contains_key(key));
            self.swept = Some(now);
        }
    }

    fn count(&self, now: Instant, counter: Counter) -> Count {
        let count = self.own.get(&counter.1).or_else(|| self.shared.get(&self.substitute(counter)));
        count.copied().filter(|count| count.expires > now).unwrap_or(Count { attempts: 0, expires: now })
    }

    /// Returns the number of attempts since the counter has last expired.
    pub(super) fn attempts(&self, now: Instant, counter: Counter) -> u32 {
        self.count(now, counter).attempts
    }

    /// Returns the time until the next attempt is possible. Zero: it is possible now.
    pub(super) fn wait(&self, now: Instant, counter: Counter) -> Duration {
        let Count { attempts, expires } = self.count(now, counter);
        let left = expires.saturating_duration_since(now);
        match counter.0 {
            Rule::Backoff { free } => attempts.checked_sub(free).map_or(Duration::ZERO, |over| {
                let wait = WAIT.saturating_mul(1 << over.min(16)).min(WAIT_MAX);
                (wait + left).saturating_sub(FORGOTTEN_AFTER)
            }),
            Rule::Rate { free, interval } => (left + interval).saturating_sub(interval * free),
        }
    }

    /// Counts an attempt.
    pub(super) fn add(&mut self, now: Instant, counter: Counter) -> Added {
        self.sweep(now);
        let before = self.count(now, counter);
        if before.attempts == 0 {
            self.tallies.remove(&counter.1);
        }
        let expires = match counter.0 {
            Rule::Backoff { .. } => now + FORGOTTEN_AFTER,
            Rule::Rate { interval, .. } => before.expires + interval,
        };
        let after = Count { attempts: before.attempts.saturating_add(1), expires };
        if self.has_room(counter.1) {
            self.own.insert(counter.1, after);
        } else {
            self.shared.insert(self.substitute(counter), after);
        }
        Added { counter, before, after }
    }

    /// Takes an attempt back.
    pub(super) fn remove(&mut self, Added { counter, before, after }: Added) {
        match self.stored(counter) {
            Some(count) if *count == after => *count = before,
            // Other attempts were counted in the meantime.
            Some(count) => {
                count.attempts = count.attempts.saturating_sub(1);
                if let Rule::Rate { interval, .. } = counter.0 {
                    count.expires = count.expires.checked_sub(interval).unwrap_or(count.expires);
                }
            }
            None => {}
        }
    }

    /// Allows one more attempt of a counter with [`Rule::Backoff`].
    pub(super) fn decrement(&mut self, counter: Counter) {
        if let Some(count) = self.own.get_mut(&counter.1) {
            count.attempts = count.attempts.saturating_sub(1);
        }
        if let Some(tally) = self.tallies.get_mut(&counter.1) {
            tally.decrement();
        }
    }

    fn stored(&mut self, counter: Counter) -> Option<&mut Count> {
        let substitute = self.substitute(counter);
        self.own.get_mut(&counter.1).or_else(|| self.shared.get_mut(&substitute))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Rule = Rule::Backoff { free: 2 };
    const RATE: Rule = Rule::Rate { free: 2, interval: Duration::from_secs(30) };

    #[test]
    fn waits_follow_the_rule() {
        for (rule, expected) in [
            (BACKOFF, [0, 0, 15, 30, 60, 120, 240, 480, 900, 900]),
            (RATE, [0, 0, 30, 30, 30, 30, 30, 30, 30, 30]),
        ] {
            let mut counters = Counters::default();
            let mut now = Instant::now();
            let counter = Counters::counter(rule, 1);
            let waits = expected.map(|_| {
                let wait = counters.wait(now, counter);
                now += wait;
                assert_eq!(counters.wait(now, counter), Duration::ZERO);
                counters.add(now, counter);
                wait.as_secs()
            });
            assert_eq!(waits, expected, "{rule:?}");
            assert_eq!(counters.attempts(now + FORGOTTEN_AFTER, counter), 0, "{rule:?}");
        }
    }

    #[test]
    fn an_attempt_that_is_taken_back_causes_no_wait() {
        for rule in [BACKOFF, RATE] {
            let mut counters = Counters::default();
            let mut now = Instant::now();
            let counter = Counters::counter(rule, 1);
            let first = counters.add(now, counter);
            counters.add(now, counter);
            counters.remove(first);
            assert_eq!((counters.attempts(now, counter), counters.wait(now, counter)), (1, Duration::ZERO));
            counters.add(now, counter);
            now += counters.wait(now, counter);
            let last = counters.add(now, counter);
            counters.remove(last);
            assert_eq!(counters.wait(now, counter), Duration::ZERO, "{rule:?}");
        }
    }

    #[test]
    fn a_full_table_keeps_its_counters_and_still_limits_new_keys() {
        let mut counters = Counters { own_max: 10, ..Counters::default() };
        let now = Instant::now();
        let keys: Vec<Counter> = (0..20_000).map(|key| Counters::counter(BACKOFF, key)).collect();
        for counter in keys.iter().chain(&keys) {
            counters.add(now, *counter);
        }
        assert!(keys.iter().all(|counter| counters.wait(now, *counter) >= WAIT));
        assert!(counters.own.len() == 10 && counters.shared.len() <= SHARED_MAX as usize);
        counters.add(now + FORGOTTEN_AFTER, keys[0]);
        assert_eq!((counters.own.len(), counters.shared.len()), (1, 0), "expired counters are removed");
    }
}
