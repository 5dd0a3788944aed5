//! Differences between the wall clocks of the nodes, calculated from their reports.

use std::collections::{BTreeMap, VecDeque};

use pangolin_core::{NodeId, Timestamp};

/// Reports of a node that are compared.
const REPORTS: usize = 8;

/// The wall clocks of the nodes, in milliseconds ahead of this node's steady clock.
#[derive(Debug, Default)]
pub(super) struct WallClocks(BTreeMap<NodeId, VecDeque<i64>>);

impl WallClocks {
    /// Adds the wall clock of a report that arrived at `now`, a time of this node's steady clock.
    pub(super) fn add(&mut self, node: NodeId, clock: Timestamp, now: Timestamp) {
        let known = self.0.entry(node).or_default();
        if known.len() == REPORTS {
            known.pop_front();
        }
        let ahead = i128::from(clock.0) - i128::from(now.0);
        known.push_back(i64::try_from(ahead).unwrap_or(i64::MAX));
    }

    /// Forgets a node.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Milliseconds that a clock is ahead of this node's steady clock. A delayed report makes a clock look slow, so the highest
    /// value of several reports counts.
    pub(super) fn ahead(&self, node: NodeId) -> Option<i64> {
        self.0.get(&node)?.iter().max().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delayed_report_does_not_make_a_clock_wrong() {
        let node = NodeId(1);
        let mut clocks = WallClocks::default();
        assert_eq!(clocks.ahead(node), None);
        for (clock, arrived) in [(100_000, 50_000), (101_000, 58_000), (102_000, 52_010)] {
            clocks.add(node, Timestamp(clock), Timestamp(arrived));
        }
        assert_eq!(clocks.ahead(node), Some(50_000));
        // It was set back.
        for second in 0..REPORTS as u64 {
            clocks.add(node, Timestamp(60_000 + second * 1000), Timestamp(60_000 + second * 1000));
        }
        assert_eq!(clocks.ahead(node), Some(0));
    }
}
