//! A node without a fault serves visitors during all faults of other nodes.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::NodeId;

use crate::{
    history::{EXTRA_TIME_FACTOR, EventKind, History},
    verdict::Finding,
};

/// Maximum time between two pages of a node without a fault, in microseconds. If a relaying node fails, another one
/// replaces it within a second. The rest is tolerance for busy machines.
const GAP_MAX: u64 = 5_000_000;

/// Checks every gap between two pages of a node. After a fault of the node, the check continues with its next page.
#[must_use]
pub fn check(history: &History) -> Finding {
    let gaps = gaps(history);
    let checked = gaps.len();
    for gap in gaps {
        let extra_time = EXTRA_TIME_FACTOR * history.cpu_wait_between(gap.from, gap.to);
        if gap.length() > GAP_MAX + extra_time {
            return Finding::broken(
                checked,
                format!(
                    "node {} returned no page for {} ms (from {} ms of the run on), although it had no fault: {}",
                    gap.node,
                    gap.length() / 1000,
                    gap.from / 1000,
                    gap.problem.unwrap_or_default()
                ),
            );
        }
    }
    Finding::holds(checked)
}

/// Returns the longest gap between two pages of a node without a fault, in microseconds.
#[must_use]
pub fn longest_gap(history: &History) -> u64 {
    gaps(history).iter().map(Gap::length).max().unwrap_or(0)
}

#[derive(Debug)]
struct Gap {
    node: NodeId,
    from: u64,
    to: u64,
    problem: Option<String>,
}

impl Gap {
    fn length(&self) -> u64 {
        self.to - self.from
    }
}

/// State of a node during the check.
#[derive(Default)]
struct Node {
    /// Current faults of the node.
    faults: BTreeSet<u64>,
    stopped: bool,
    /// Time of the last page; none between a fault and the next page.
    served: Option<u64>,
    /// First error since the last page.
    problem: Option<String>,
}

fn gaps(history: &History) -> Vec<Gap> {
    let mut nodes: BTreeMap<NodeId, Node> = BTreeMap::new();
    let mut all = Vec::new();
    let end = history.events.iter().rev().find(|event| matches!(event.what, EventKind::Probe(_)));
    let end = end.map_or(0, |event| event.at);
    for event in &history.events {
        match &event.what {
            EventKind::FaultStarted(fault) => {
                for node in &fault.nodes {
                    let state = nodes.entry(*node).or_default();
                    state.faults.insert(fault.fault);
                    state.served = None;
                }
            }
            EventKind::FaultEnded { fault } => {
                nodes.values_mut().for_each(|state| {
                    state.faults.remove(fault);
                });
            }
            EventKind::Stopped { node } => {
                let state = nodes.entry(*node).or_default();
                (state.stopped, state.served) = (true, None);
            }
            EventKind::Started { node } => nodes.entry(*node).or_default().stopped = false,
            EventKind::Probe(probe) => {
                let state = nodes.entry(probe.node).or_default();
                if state.stopped || !state.faults.is_empty() {
                    continue;
                }
                if probe.problem.is_some() {
                    state.problem.clone_from(&probe.problem);
                    continue;
                }
                if let Some(from) = state.served.replace(event.at) {
                    all.push(Gap { node: probe.node, from, to: event.at, problem: state.problem.take() });
                }
            }
            _ => {}
        }
    }
    // A gap at the end of the run lasts until the last event.
    for (node, state) in nodes {
        if let Some(from) = state.served {
            all.push(Gap { node, from, to: end.max(from), problem: state.problem });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{Fault, Probe, samples::*},
        verdict::CheckResult,
    };

    #[test]
    fn valid_and_invalid_histories_are_distinguished() {
        let page = |at, node| (at, EventKind::Probe(Probe { node: NodeId(node), sent: at, problem: None }));
        let none =
            |at| (at, EventKind::Probe(Probe { node: NodeId(1), sent: at, problem: Some("refused".into()) }));
        let fault = |at, node| {
            let kind = "partition".to_owned();
            let detail = String::new();
            (at, EventKind::FaultStarted(Fault { fault: 1, kind, nodes: [NodeId(node)].into(), detail }))
        };
        let ended = |at| (at, EventKind::FaultEnded { fault: 1 });
        let late = GAP_MAX + 10;
        let cases = [
            (vec![], CheckResult::True),
            (vec![page(1, 1), page(GAP_MAX, 1)], CheckResult::True),
            (vec![page(1, 1), page(late, 1)], CheckResult::False),
            (vec![page(1, 1), none(5), page(late, 2)], CheckResult::False),
            (vec![page(1, 1), (5, EventKind::Late { micros: 100 }), page(late, 1)], CheckResult::True),
            // The node has a fault, until it serves again.
            (vec![page(1, 1), fault(2, 1), ended(9), page(late, 1), page(late + 1, 1)], CheckResult::True),
            (vec![page(1, 1), fault(2, 2), ended(9), page(late, 1)], CheckResult::False),
            (vec![page(1, 1), (2, EventKind::Stopped { node: NodeId(1) }), page(late, 1)], CheckResult::True),
        ];
        for (number, (events, expected)) in cases.into_iter().enumerate() {
            let finding = check(&history(events));
            assert_eq!(finding.verdict, expected, "case {number}: {finding:?}");
        }
    }
}
