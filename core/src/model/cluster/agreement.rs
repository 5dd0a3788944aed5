//! Detects nodes with a different state. The same log must result in the same bytes on every node.
//!
//! Each node hashes its state at checkpoints that depend only on the log, and reports the latest hashes. If the hash of
//! a node differs from that of a majority, the node is damaged (memory, disk or a bug) and must stop before it serves
//! wrong data.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    model::{observation::Observations, record::Digest},
    values::{NodeId, Revision, Timestamp},
};

/// Minimum time between checkpoints, measured by the times in the log. It is short enough to detect damage early, and
/// long enough for large states: the hash of 50 MB needs about 100 ms. An idle cluster has no log entries, and so no
/// checkpoints.
pub const CHECKPOINT_PERIOD: Duration = Duration::from_secs(10);

/// Number of hashes that are kept and reported. Nodes can only be compared if they are not further apart than this.
pub const HASHES_KEPT: usize = 4;

/// Hash of the state at a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHash {
    /// The checkpoint.
    pub revision: Revision,
    /// SHA-256 of the encoded state.
    pub digest: Digest,
}

/// Returns whether an entry is a checkpoint. `before` and `after` are the times of the state before and after it.
#[must_use]
pub fn is_checkpoint(before: Timestamp, after: Timestamp) -> bool {
    let period = |at: Timestamp| u128::from(at.0) / CHECKPOINT_PERIOD.as_millis();
    period(before) != period(after)
}

/// Result of the comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// No other node has a different hash.
    Agreed,
    /// Some nodes have a different hash, but not a majority.
    Disputed {
        /// The checkpoint.
        at: Revision,
        /// The nodes with a different hash.
        others: Vec<NodeId>,
    },
    /// A majority of all nodes has the same hash, but this node has a different one. It must stop.
    Alone {
        /// The checkpoint.
        at: Revision,
        /// The nodes of the majority.
        others: Vec<NodeId>,
    },
}

/// Compares the hashes of this node (`own`) with those in the reports of others. `members` is the number of nodes.
#[must_use]
pub fn compare(
    node: NodeId,
    own: &[StateHash],
    seen: &Observations,
    members: usize,
    now: Timestamp,
) -> Agreement {
    let mut disputed = None;
    // The latest checkpoint is the most useful one.
    for mine in own.iter().rev() {
        let others: Vec<(NodeId, Digest)> = seen
            .fresh(now)
            .filter(|(id, _)| *id != node)
            .filter_map(|(id, report)| {
                let theirs = report.hashes.iter().find(|theirs| theirs.revision == mine.revision)?;
                (theirs.digest != mine.digest).then_some((id, theirs.digest))
            })
            .collect();
        for (_, digest) in &others {
            let same = others.iter().filter(|(_, other)| other == digest);
            let agreeing: Vec<NodeId> = same.map(|(id, _)| *id).collect();
            if agreeing.len() * 2 > members {
                return Agreement::Alone { at: mine.revision, others: agreeing };
            }
        }
        if disputed.is_none() && !others.is_empty() {
            let others = others.into_iter().map(|(id, _)| id).collect();
            disputed = Some(Agreement::Disputed { at: mine.revision, others });
        }
    }
    disputed.unwrap_or(Agreement::Agreed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::observation::Report;

    const NOW: Timestamp = Timestamp(100_000);

    fn hash(index: u64, value: u8) -> StateHash {
        StateHash { revision: Revision { lineage: 1, index }, digest: Digest([value; 32]) }
    }

    fn seen(reports: &[(u64, &[(u64, u8)])]) -> Observations {
        let mut seen = Observations::default();
        for (node, hashes) in reports {
            let hashes = hashes.iter().map(|(index, value)| hash(*index, *value)).collect();
            seen.insert(NodeId(*node), NOW, Report { hashes, ..Report::default() });
        }
        seen
    }

    #[test]
    fn only_the_node_that_differs_from_the_majority_must_stop() {
        let at = |index| Revision { lineage: 1, index };
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let alone = |index, ids: &[u64]| Agreement::Alone { at: at(index), others: nodes(ids) };
        let disputed = |index, ids: &[u64]| Agreement::Disputed { at: at(index), others: nodes(ids) };
        type Case = (&'static str, usize, Vec<(u64, u8)>, Vec<(u64, &'static [(u64, u8)])>, Agreement);
        let cases: Vec<Case> = vec![
            ("there are no reports", 3, vec![(5, 1)], vec![], Agreement::Agreed),
            ("all agree", 3, vec![(5, 1)], vec![(2, &[(5, 1)]), (3, &[(5, 1)])], Agreement::Agreed),
            (
                "no common checkpoint",
                3,
                vec![(5, 1)],
                vec![(2, &[(6, 9)]), (3, &[(4, 9)])],
                Agreement::Agreed,
            ),
            ("both others agree", 3, vec![(5, 1)], vec![(2, &[(5, 9)]), (3, &[(5, 9)])], alone(5, &[2, 3])),
            ("one other differs", 3, vec![(5, 1)], vec![(2, &[(5, 9)]), (3, &[(5, 1)])], disputed(5, &[2])),
            ("each has its own", 3, vec![(5, 1)], vec![(2, &[(5, 8)]), (3, &[(5, 9)])], disputed(5, &[2, 3])),
            ("one of two", 2, vec![(5, 1)], vec![(2, &[(5, 9)])], disputed(5, &[2])),
            (
                "two of five are not enough",
                5,
                vec![(5, 1)],
                vec![(2, &[(5, 9)]), (3, &[(5, 9)])],
                disputed(5, &[2, 3]),
            ),
            (
                "older checkpoints are also compared",
                3,
                vec![(5, 1), (7, 1)],
                vec![(2, &[(5, 9)]), (3, &[(5, 9)])],
                alone(5, &[2, 3]),
            ),
        ];
        for (what, members, own, reports, expected) in cases {
            let own: Vec<StateHash> = own.iter().map(|(index, value)| hash(*index, *value)).collect();
            assert_eq!(compare(NodeId(1), &own, &seen(&reports), members, NOW), expected, "{what}");
        }
    }

    #[test]
    fn old_reports_are_not_compared() {
        let late = NOW + crate::model::observation::REPORT_LIFETIME + Duration::from_millis(1);
        let seen = seen(&[(2, &[(5, 9)]), (3, &[(5, 9)])]);
        assert_eq!(compare(NodeId(1), &[hash(5, 1)], &seen, 3, late), Agreement::Agreed);
    }

    #[test]
    fn a_checkpoint_is_the_first_entry_of_a_period() {
        for (before, after, expected) in
            [(0, 9_999, false), (9_999, 10_000, true), (10_000, 10_000, false), (10_001, 45_000, true)]
        {
            assert_eq!(is_checkpoint(Timestamp(before), Timestamp(after)), expected, "{before} {after}");
        }
    }
}
