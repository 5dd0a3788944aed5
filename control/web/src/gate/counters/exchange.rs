//! Exchanges failed attempts with the other nodes.
//!
//! For each counter, a node sends the total of its own failures. The receiver counts the part that is new to it. So a
//! message can be lost or repeated, and can never lower a counter.

use std::{
    hash::BuildHasher as _,
    time::{Duration, Instant},
};

use pangolin_core::NodeId;
use serde::{Deserialize, Serialize};

use super::{Added, Count, Counters, Rule};

/// One counter, as it is sent to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedAttempts {
    /// The digest of the counter's rule and key.
    counter: u64,
    /// The interval of [`Rule::Rate`].
    interval_ms: Option<u32>,
    /// Changes when `own` starts at zero again.
    series: u32,
    /// Failures at the sender.
    own: u32,
    /// Failures at all nodes, as far as the sender knows them.
    attempts: u32,
    expires_in_ms: u32,
}

/// The origins of the failures in a counter.
#[derive(Debug)]
pub(super) struct Tally {
    interval_ms: Option<u32>,
    series: u32,
    own: u32,
    /// When `own` has last increased.
    changed: Option<Instant>,
    /// The series and the highest total of each other node.
    others: Vec<(NodeId, u32, u32)>,
}

impl Tally {
    /// Takes a failure back. The other nodes keep it, but don't count the next one.
    pub(super) fn decrement(&mut self) {
        self.own = self.own.saturating_sub(1);
    }

    /// Stores the total of a node, and returns how many of its failures are new.
    fn receive(&mut self, node: NodeId, entry: &FailedAttempts) -> u32 {
        let known = self
            .others
            .iter()
            .find(|known| (known.0, known.1) == (node, entry.series))
            .map_or(0, |known| known.2);
        self.others.retain(|known| known.0 != node);
        self.others.push((node, entry.series, known.max(entry.own)));
        entry.own.saturating_sub(known)
    }
}

fn millis(time: Duration) -> u32 {
    time.as_millis().try_into().unwrap_or(u32::MAX)
}

impl Counters {
    fn tally(&mut self, now: Instant, key: u64, interval_ms: Option<u32>) -> &mut Tally {
        let series = self.digests.hash_one(now) as u32;
        self.tallies.entry(key).or_insert(Tally {
            interval_ms,
            series,
            own: 0,
            changed: None,
            others: Vec::new(),
        })
    }

    /// Confirms that an attempt has failed. Those in the substitute counters of a full table count only at this node.
    pub(in crate::gate) fn confirm(&mut self, now: Instant, Added { counter, .. }: Added) {
        if !self.own.contains_key(&counter.1) {
            return;
        }
        let interval_ms = match counter.0 {
            Rule::Backoff { .. } => None,
            Rule::Rate { interval, .. } => Some(millis(interval)),
        };
        let tally = self.tally(now, counter.1, interval_ms);
        (tally.own, tally.changed) = (tally.own.saturating_add(1), Some(now));
        self.changed = Some(now);
    }

    /// Returns when an attempt has last failed at this node.
    pub(in crate::gate) fn changed(&self) -> Option<Instant> {
        self.changed
    }

    /// Returns the counters with failures at this node at `since` or later, each with the time of the last one. Without
    /// `since`, it also returns the counters that only contain failures of other nodes.
    pub(in crate::gate) fn changes(
        &self,
        now: Instant,
        since: Option<Instant>,
    ) -> Vec<(Option<Instant>, FailedAttempts)> {
        if self.changed < since {
            return Vec::new();
        }
        let entry = |(&counter, tally): (&u64, &Tally)| {
            let Count { attempts, expires } = *self.own.get(&counter).filter(|count| count.expires > now)?;
            let Tally { interval_ms, series, own, changed, .. } = *tally;
            Some((
                changed,
                FailedAttempts {
                    counter,
                    interval_ms,
                    series,
                    own,
                    attempts,
                    expires_in_ms: millis(expires - now),
                },
            ))
        };
        self.tallies.iter().filter(|(_, tally)| tally.changed >= since).filter_map(entry).collect()
    }

    /// Counts the new failures of a node. `complete`: the entries are all its counters, as they were this long ago. They
    /// include failures that this node might know from others, so the higher count applies instead of the sum.
    pub(in crate::gate) fn merge(
        &mut self,
        now: Instant,
        node: NodeId,
        entries: &[FailedAttempts],
        complete: Option<Duration>,
    ) {
        self.sweep(now);
        for entry in entries {
            let key = entry.counter;
            let left = Duration::from_millis(entry.expires_in_ms.into())
                .saturating_sub(complete.unwrap_or_default());
            if left.is_zero() || !self.has_room(key) {
                continue;
            }
            let before =
                self.own.get(&key).copied().filter(|count| count.expires > now).unwrap_or_else(|| {
                    self.tallies.remove(&key);
                    Count { attempts: 0, expires: now }
                });
            let new = self.tally(now, key, entry.interval_ms).receive(node, entry);
            let sum = before.attempts.saturating_add(new.min(entry.attempts));
            let later = before.expires.max(now + left);
            let after = match entry.interval_ms {
                _ if complete.is_some() => {
                    Count { attempts: before.attempts.max(entry.attempts), expires: later }
                }
                _ if new == 0 => before,
                None => Count { attempts: sum, expires: later },
                Some(interval) => {
                    let added = Duration::from_millis(u64::from(interval) * u64::from(new));
                    Count { attempts: sum, expires: before.expires + added.min(left) }
                }
            };
            self.own.insert(key, after);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Counter, *};

    const RULES: [Rule; 2] =
        [Rule::Backoff { free: 5 }, Rule::Rate { free: 5, interval: Duration::from_secs(30) }];

    fn fail(counters: &mut Counters, now: Instant, counter: Counter) {
        let added = counters.add(now, counter);
        counters.confirm(now, added);
    }

    fn entries(counters: &Counters, now: Instant) -> Vec<FailedAttempts> {
        counters.changes(now, None).into_iter().map(|(_, entry)| entry).collect()
    }

    #[test]
    fn three_nodes_allow_the_attempts_of_one() {
        for rule in RULES {
            let counter = Counters::counter(rule, 1);
            let mut now = Instant::now();
            let mut nodes = [(); 3].map(|()| Counters::default());
            let mut single = Counters::default();
            let mut checked = [0, 0];
            for second in 0..3000 {
                now += Duration::from_secs(1);
                for (checked, counters) in checked.iter_mut().zip([&mut single, &mut nodes[second % 3]]) {
                    if counters.wait(now, counter).is_zero() {
                        fail(counters, now, counter);
                        *checked += 1;
                    }
                }
                for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
                    let entries = entries(&nodes[from], now);
                    nodes[to].merge(now, NodeId(from as u64), &entries, None);
                }
            }
            assert_eq!(checked[1], checked[0], "{rule:?}");
        }
    }

    #[test]
    fn lost_repeated_and_late_messages_count_each_failure_once() {
        for rule in RULES {
            let counter = Counters::counter(rule, 1);
            let now = Instant::now();
            let mut sender = Counters::default();
            let mut receiver = Counters::default();
            fail(&mut receiver, now, counter);
            let messages = [(); 4].map(|()| {
                fail(&mut sender, now, counter);
                entries(&sender, now)
            });
            for message in [0, 3, 3, 1] {
                receiver.merge(now, NodeId(1), &messages[message], None);
            }
            assert_eq!(receiver.attempts(now, counter), 5, "{rule:?}");
            assert!(!receiver.wait(now, counter).is_zero(), "{rule:?}");

            let mut restarted = Counters::default();
            for (node, counters) in [(1, &sender), (2, &receiver)] {
                restarted.merge(now, NodeId(node), &entries(counters, now), Some(Duration::ZERO));
            }
            assert_eq!(restarted.wait(now, counter), receiver.wait(now, counter), "{rule:?}");
            assert_eq!(restarted.attempts(now, counter), 5, "{rule:?}");
        }
    }

    #[test]
    fn an_attempt_is_not_sent_before_it_has_failed() {
        let mut counters = Counters::default();
        let now = Instant::now();
        counters.add(now, Counters::counter(RULES[0], 1));
        assert_eq!(entries(&counters, now), []);
    }

    #[test]
    fn the_digest_of_a_key_is_the_same_in_every_version() {
        let client = std::net::IpAddr::from([192, 0, 2, 1]);
        assert_eq!(
            Counters::counter(RULES[1], (pangolin_core::ResourceId(1), client)).1,
            11_427_123_782_188_367_357
        );
    }
}
