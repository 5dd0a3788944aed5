//! DNS answers no longer contain a failed node after a few seconds.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::NodeId;

use crate::{
    history::{EXTRA_TIME_FACTOR, EventKind, History},
    verdict::Finding,
};

/// Maximum time, in microseconds, in which answers can contain a stopped node. Other nodes mark it as down after 1.5 s. An
/// election and the exchange of reports can add to this.
const GONE_WITHIN: u64 = 6_000_000;

/// After these faults, a node takes part in decisions only when it was restarted, even if the fault has ended. Until then,
/// there might be no majority to mark another node as down.
const DISK_FAULTS: &[&str] = &["disk-full", "write-error", "sync-error"];

/// Checks the answers while exactly one node is stopped and no other node has a fault. Only then can the others be
/// expected to mark it as down.
#[must_use]
pub fn check(history: &History) -> Finding {
    let mut stopped: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut faults: BTreeMap<u64, BTreeSet<NodeId>> = BTreeMap::new();
    // Nodes that had a disk fault and were not restarted since.
    let mut not_restarted: BTreeSet<NodeId> = BTreeSet::new();
    // Time of the last change of faults and nodes.
    let mut unchanged_since = 0;
    let mut checked = 0;
    for event in &history.events {
        match &event.what {
            EventKind::Stopped { node } => {
                stopped.insert(*node, event.at);
                unchanged_since = event.at;
            }
            // A removed node is not expected to return.
            EventKind::Started { node } | EventKind::Removed { node } => {
                stopped.remove(node);
                not_restarted.remove(node);
                unchanged_since = event.at;
            }
            EventKind::FaultStarted(fault) => {
                faults.insert(fault.fault, fault.nodes.clone());
                if DISK_FAULTS.contains(&fault.kind.as_str()) {
                    not_restarted.extend(&fault.nodes);
                }
                unchanged_since = event.at;
            }
            EventKind::FaultEnded { fault } => {
                faults.remove(fault);
                unchanged_since = event.at;
            }
            EventKind::DnsAnswer(answer) if answer.code == 0 => {
                let [(dead, _)] = stopped.iter().collect::<Vec<_>>()[..] else { continue };
                let other_fault = faults.values().flatten().chain(&not_restarted).any(|node| node != dead);
                let time_limit =
                    GONE_WITHIN + EXTRA_TIME_FACTOR * history.cpu_wait_between(unchanged_since, event.at);
                if other_fault || answer.names.is_empty() || event.at < unchanged_since + time_limit {
                    continue;
                }
                checked += 1;
                // If no other node is in service, an answer with the failed node is better than none.
                if answer.names.contains(dead) && answer.names.len() > 1 {
                    let seconds = (event.at - unchanged_since) / 1_000_000;
                    return Finding::broken(
                        checked,
                        format!(
                            "node {} still returns node {dead} for {}, {seconds} s after it had stopped",
                            answer.node, answer.question
                        ),
                    );
                }
            }
            _ => {}
        }
    }
    Finding::holds(checked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{DnsAnswer, Fault, samples::*},
        verdict::CheckResult,
    };

    #[test]
    fn valid_and_invalid_histories_are_distinguished() {
        let stop = |at, node| (at, EventKind::Stopped { node: NodeId(node) });
        let start = |at, node| (at, EventKind::Started { node: NodeId(node) });
        let removed = |at, node| (at, EventKind::Removed { node: NodeId(node) });
        let begun = |at, kind: &str, node| {
            let kind = kind.to_owned();
            let detail = String::new();
            (at, EventKind::FaultStarted(Fault { fault: 1, kind, nodes: [NodeId(node)].into(), detail }))
        };
        let fault = |at, node| begun(at, "partition", node);
        let ended = |at| (at, EventKind::FaultEnded { fault: 1 });
        let answer = |at, names: &[u64]| {
            let dns = DnsAnswer {
                node: NodeId(1),
                question: "app A".into(),
                code: 0,
                serial: 1,
                answers: vec![],
                applied: rev(1),
                names: names.iter().copied().map(NodeId).collect(),
            };
            (at, EventKind::DnsAnswer(dns))
        };
        let after_limit = GONE_WITHIN + 10;
        let cases = [
            (vec![answer(0, &[1, 2, 3])], CheckResult::True, 0),
            (vec![stop(1, 2), answer(9, &[1, 2, 3]), answer(after_limit, &[1, 3])], CheckResult::True, 1),
            (vec![stop(1, 2), answer(after_limit, &[1, 2, 3])], CheckResult::False, 1),
            (vec![stop(1, 2), answer(after_limit, &[2])], CheckResult::True, 1),
            // Other nodes have faults, too.
            (vec![stop(1, 2), stop(1, 3), answer(after_limit, &[1, 2, 3])], CheckResult::True, 0),
            (vec![stop(1, 2), fault(2, 3), answer(after_limit, &[1, 2, 3])], CheckResult::True, 0),
            (vec![fault(1, 2), stop(1, 2), answer(after_limit, &[1, 2, 3])], CheckResult::False, 1),
            (vec![stop(1, 2), start(5, 2), answer(after_limit, &[1, 2, 3])], CheckResult::True, 0),
            (
                vec![stop(1, 3), removed(2, 3), stop(3, 2), answer(after_limit, &[1, 2])],
                CheckResult::False,
                1,
            ),
            (vec![stop(1, 3), removed(2, 3), stop(3, 2), answer(after_limit, &[1])], CheckResult::True, 1),
            (vec![fault(1, 3), ended(2), stop(3, 2), answer(after_limit, &[1, 2, 3])], CheckResult::False, 1),
            // After a disk fault, a node takes part only after a restart.
            (
                vec![begun(1, "sync-error", 3), ended(2), stop(3, 2), answer(after_limit, &[1, 2, 3])],
                CheckResult::True,
                0,
            ),
            (
                vec![
                    begun(1, "disk-full", 3),
                    ended(2),
                    start(3, 3),
                    stop(4, 2),
                    answer(after_limit, &[1, 2, 3]),
                ],
                CheckResult::False,
                1,
            ),
        ];
        for (events, expected, checked) in cases {
            let finding = check(&history(events));
            assert_eq!((finding.verdict, finding.checked), (expected, checked), "{finding:?}");
        }
    }
}
