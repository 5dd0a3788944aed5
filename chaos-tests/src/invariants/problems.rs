//! Every node lists the problem that a fault causes, and no problem without a fault.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::{NodeId, model::problems::ProblemKind};

use crate::{
    history::{EXTRA_TIME_FACTOR, EventKind, Fault, FaultStep, History, ListedProblem, Listing},
    verdict::Finding,
};

/// Time in which a problem must appear after a fault, and disappear after the repair, in microseconds.
pub const WITHIN: u64 = 15_000_000;
/// The same for a single killed node. DNS must have reacted by then, too.
const KILLED_WITHIN: u64 = 6_000_000;

/// What the nodes must list during a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    /// A problem of this kind. If it is about a node, that node has the fault.
    Problem(ProblemKind),
    /// Nodes with the fault have no leader, and the others can't reach them.
    CutOff,
    /// The cluster is designed to work with this fault, so no problem lasts.
    Harmless,
    /// No node can respond, or another invariant checks this fault.
    Nothing,
}

fn expected(fault: &str) -> Expected {
    match fault {
        "kill-leader" | "kill-random" | "pause-leader" | "pause-random" | "torn-tail" | "lost-tail"
        | "membership" | "sync-error" => Expected::Problem(ProblemKind::Node),
        "partition-halves"
        | "partition-leader-minority"
        | "partition-leader-isolated"
        | "partition-in"
        | "partition-out"
        | "partition-peers" => Expected::CutOff,
        "partition-bridge" | "partition-ring" => Expected::Problem(ProblemKind::NodeConnection),
        "partition-data" => Expected::Problem(ProblemKind::BlockedPort),
        "kill-majority" => Expected::Problem(ProblemKind::Quorum),
        "disk-full" => Expected::Problem(ProblemKind::Disk),
        "clock-shift" => Expected::Problem(ProblemKind::Clock),
        "kill-postgres" | "pause-postgres" => Expected::Problem(ProblemKind::Postgres),
        "kill-valkey" | "pause-valkey" => Expected::Problem(ProblemKind::Valkey),
        "wire-delay" | "wire-loss" | "wire-reorder" | "sync-slow" | "rolling-restart" => Expected::Harmless,
        _ => Expected::Nothing,
    }
}

/// Returns whether a time limit that began at `from` has passed at `to`, also on a busy machine.
fn is_overdue(history: &History, from: u64, limit: u64, to: u64) -> bool {
    to >= from + limit && to >= from + limit + EXTRA_TIME_FACTOR * history.cpu_wait_between(from, to)
}

fn describe(listing: &Listing) -> String {
    let summaries: Vec<&str> = listing.problems.iter().map(|problem| problem.summary.as_str()).collect();
    format!("at {} ms, node {} lists {summaries:?}", listing.sent / 1000, listing.node)
}

/// Returns whether a list has the problem of a fault, and does not blame a site or an application that works.
fn is_right(fault: &Fault, kind: ProblemKind, listing: &Listing) -> bool {
    let fits = |problem: &ListedProblem| {
        problem.kind == kind.as_str() && problem.node.is_none_or(|node| fault.nodes.contains(&node))
    };
    let is_wrong = |problem: &ListedProblem| {
        [ProblemKind::Site.as_str(), ProblemKind::Application.as_str()].contains(&problem.kind.as_str())
    };
    listing.problems.iter().any(fits)
        && (fault.nodes.contains(&listing.node) || !listing.problems.iter().any(is_wrong))
}

/// Checks the lists during each fault that happens alone, from the time limit until its repair starts. Only runs that
/// expect `problem-gone` have faults that last long enough: others check single killed nodes.
#[must_use]
pub fn check_shown(history: &History) -> Finding {
    let is_complete = history.header.expects.contains("problem-gone");
    let mut open = BTreeSet::new();
    let mut alone = None::<(&Fault, u64)>;
    // During a harmless fault: since when each node has listed each kind of problem without a break.
    let mut lasting: BTreeMap<(NodeId, &str, Option<NodeId>), u64> = BTreeMap::new();
    let mut checked = 0;
    let mut confirmed = BTreeSet::new();
    for event in &history.events {
        match &event.what {
            EventKind::FaultStep { fault, step } => {
                let is_harmless = alone.is_some_and(|(fault, _)| expected(&fault.kind) == Expected::Harmless);
                match step {
                    FaultStep::Breaking => drop(open.insert(*fault)),
                    FaultStep::Repairing if is_harmless => continue,
                    FaultStep::Repairing => {}
                    FaultStep::Repaired => drop(open.remove(fault)),
                }
                alone = None;
                lasting.clear();
            }
            EventKind::FaultStarted(fault) if open.len() == 1 => alone = Some((fault, event.at)),
            EventKind::Problems(listing) => {
                let Some((fault, began)) = alone.filter(|(_, began)| listing.sent >= *began) else {
                    continue;
                };
                let is_kill = matches!(fault.kind.as_str(), "kill-leader" | "kill-random");
                let kind = match expected(&fault.kind) {
                    _ if !is_complete && !is_kill => continue,
                    Expected::Nothing => continue,
                    Expected::Problem(kind) => kind,
                    Expected::CutOff if fault.nodes.contains(&listing.node) => ProblemKind::Quorum,
                    Expected::CutOff => ProblemKind::Node,
                    Expected::Harmless => {
                        let listed = listing
                            .problems
                            .iter()
                            .map(|problem| (listing.node, problem.kind.as_str(), problem.node));
                        let listed: BTreeSet<_> = listed.collect();
                        lasting.retain(|key, _| key.0 != listing.node || listed.contains(key));
                        for key in listed {
                            if is_overdue(
                                history,
                                *lasting.entry(key).or_insert(event.at),
                                WITHIN,
                                listing.sent,
                            ) {
                                return Finding::broken(
                                    checked,
                                    format!("{fault} is harmless, but {}", describe(listing)),
                                );
                            }
                        }
                        checked += 1;
                        confirmed.insert(fault.kind.as_str());
                        continue;
                    }
                };
                let limit = if is_kill { KILLED_WITHIN } else { WITHIN };
                if is_right(fault, kind, listing) {
                    checked += 1;
                    confirmed.insert(fault.kind.as_str());
                } else if is_overdue(history, began, limit, listing.sent) {
                    let text = format!(
                        "{fault} must cause the problem {}, but {}",
                        kind.as_str(),
                        describe(listing)
                    );
                    return Finding::broken(checked, text);
                }
            }
            _ => {}
        }
    }
    let planned = history.header.faults.iter().map(String::as_str).filter(|_| is_complete);
    let missing: Vec<&str> =
        planned.filter(|fault| expected(fault) != Expected::Nothing && !confirmed.contains(fault)).collect();
    match missing.is_empty() {
        true => Finding::holds(checked),
        false => {
            Finding::unknown(checked, format!("no node has listed the problem of: {}", missing.join(", ")))
        }
    }
}

/// Checks the lists while there is no fault, in runs that expect it. The first list starts the time limit like a repair.
#[must_use]
pub fn check_gone(history: &History) -> Finding {
    if !history.header.expects.contains("problem-gone") {
        return Finding::holds(0);
    }
    let mut open = BTreeSet::new();
    let mut repaired = None;
    let mut checked = 0;
    for event in &history.events {
        match &event.what {
            EventKind::FaultStep { fault, step: FaultStep::Breaking } => drop(open.insert(*fault)),
            EventKind::FaultStep { fault, step: FaultStep::Repaired } => {
                open.remove(fault);
                repaired = Some(event.at);
            }
            EventKind::Problems(listing) if open.is_empty() => {
                let since = *repaired.get_or_insert(event.at);
                // On a busy machine, only the delays around the list are an excuse, not all since the repair.
                let from = since.max(listing.sent.saturating_sub(2 * WITHIN));
                if listing.problems.is_empty() {
                    checked += 1;
                } else if is_overdue(history, from, WITHIN, listing.sent) {
                    let seconds = (listing.sent - since) / 1_000_000;
                    return Finding::broken(
                        checked,
                        format!("after {seconds} s without a fault, {}", describe(listing)),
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
    use crate::{history::samples::history, verdict::CheckResult};

    const SECOND: u64 = 1_000_000;

    /// The second, the node, and the kinds of its problems, each with the node that has it.
    type Sample = (u64, u64, &'static [(&'static str, Option<u64>)]);

    /// Returns a run with a fault of node 2 from second 10 to second 40.
    fn run(kind: &str, samples: &[Sample]) -> History {
        let step = |step| EventKind::FaultStep { fault: 1, step };
        let fault =
            Fault { fault: 1, kind: kind.to_owned(), nodes: [NodeId(2)].into(), detail: String::new() };
        let mut events = vec![
            (10 * SECOND, step(FaultStep::Breaking)),
            (10 * SECOND, EventKind::FaultStarted(fault)),
            (40 * SECOND, step(FaultStep::Repairing)),
            (42 * SECOND, step(FaultStep::Repaired)),
        ];
        for (second, node, problems) in samples {
            let listed = |(kind, node): &(&str, Option<u64>)| ListedProblem {
                kind: (*kind).to_owned(),
                node: node.map(NodeId),
                summary: String::new(),
            };
            let listing = Listing {
                node: NodeId(*node),
                sent: second * SECOND,
                problems: problems.iter().map(listed).collect(),
            };
            events.push((second * SECOND, EventKind::Problems(listing)));
        }
        events.sort_by_key(|(at, _)| *at);
        let mut history = history(events);
        history.header.expects.insert("problem-gone".to_owned());
        history.header.faults.insert(kind.to_owned());
        history
    }

    #[test]
    fn each_node_must_list_the_right_problem_in_time() {
        use CheckResult::{False, True, Unknown};
        const NODE: &[(&str, Option<u64>)] = &[("node", Some(2))];
        let cases: [(&str, &[Sample], CheckResult); 11] = [
            ("pause-random", &[(12, 1, &[]), (26, 1, NODE), (41, 1, &[])], True),
            ("pause-random", &[(26, 1, NODE), (26, 3, &[])], False),
            ("pause-random", &[(26, 1, &[("node", Some(3))])], False),
            ("pause-random", &[(26, 1, &[("node", Some(2)), ("site", None)])], False),
            ("pause-random", &[(12, 1, &[])], Unknown),
            ("kill-random", &[(17, 1, &[])], False),
            ("partition-in", &[(26, 1, NODE), (26, 2, &[("quorum", None)])], True),
            ("partition-in", &[(26, 2, NODE)], False),
            ("wire-loss", &[(12, 1, NODE), (14, 1, &[]), (30, 1, NODE)], True),
            ("wire-loss", &[(12, 1, NODE), (14, 3, &[]), (30, 1, NODE)], False),
            ("kill-all", &[], True),
        ];
        for (kind, samples, expected) in cases {
            assert_eq!(check_shown(&run(kind, samples)).verdict, expected, "{kind} {samples:?}");
        }
    }

    #[test]
    fn a_problem_must_end_after_the_repair() {
        for (second, expected) in [
            (30, CheckResult::True),
            (56, CheckResult::True),
            (58, CheckResult::False),
            (600, CheckResult::False),
        ] {
            assert_eq!(
                check_gone(&run("disk-full", &[(second, 1, &[("disk", Some(2))])])).verdict,
                expected,
                "{second}"
            );
        }
    }

    #[test]
    fn every_fault_has_an_expectation() {
        let without = crate::faults::ALL
            .iter()
            .map(|kind| kind.name)
            .filter(|name| expected(name) == Expected::Nothing);
        // Without nodes, nobody lists problems. The other faults check their results themselves.
        let names = [
            "cloned",
            "date-far-ahead",
            "date-far-ahead-all",
            "floating-cut-off",
            "floating-killed",
            "floating-no-quorum",
            "floating-paused",
            "kill-all",
            "rollback-follower",
            "rollback-leader",
        ];
        assert_eq!(without.collect::<BTreeSet<_>>(), BTreeSet::from(names));
    }
}
