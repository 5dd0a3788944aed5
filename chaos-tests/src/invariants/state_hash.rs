//! Nodes that have applied the same log have the same state.

use std::collections::BTreeMap;

use pangolin_core::{NodeId, Revision};

use crate::{
    history::{EventKind, History},
    verdict::Finding,
};

/// Compares all observed digests of the state at each revision.
#[must_use]
pub fn check(history: &History) -> Finding {
    let mut states: BTreeMap<Revision, (NodeId, &str)> = BTreeMap::new();
    let mut compared = 0;
    for event in &history.events {
        let EventKind::Observed(seen) = &event.what else { continue };
        let Some(state) = &seen.state else { continue };
        let (node, first) = *states.entry(seen.applied).or_insert((seen.node, state));
        if node == seen.node && first == state {
            continue;
        }
        compared += 1;
        if first != state {
            let at = seen.applied;
            let other = seen.node;
            return Finding::broken(
                compared,
                format!("at revision {at} node {node} has state {first}, node {other} has {state}"),
            );
        }
    }
    Finding::holds(compared)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{Role::Other, samples::*},
        verdict::CheckResult,
    };

    #[test]
    fn states_are_compared_where_the_log_is_equal() {
        let seen = |node, index, state| (0, observed(node, Other, 1, index, state));
        let cases = [
            (vec![], CheckResult::True, 0),
            (vec![seen(1, 5, "a"), seen(1, 5, "a")], CheckResult::True, 0),
            (vec![seen(1, 5, "a"), seen(2, 5, "a"), seen(3, 6, "b"), seen(2, 6, "")], CheckResult::True, 1),
            (vec![seen(1, 5, "a"), seen(2, 6, "b"), seen(2, 5, "c")], CheckResult::False, 1),
            (vec![seen(1, 5, "a"), seen(1, 5, "b")], CheckResult::False, 1),
        ];
        for (events, expected, compared) in cases {
            let finding = check(&history(events));
            assert_eq!((finding.verdict, finding.checked), (expected, compared), "{finding:?}");
        }
    }
}
