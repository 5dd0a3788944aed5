//! No action has a fence that is older than the fence of an earlier action.

use std::collections::BTreeMap;

use pangolin_core::{NodeId, Revision};

use crate::{
    history::{EventKind, History},
    verdict::Finding,
};

/// Position in the log, fence and node.
type Effect = (Option<Revision>, u64, NodeId);

/// Compares the fences of all actions on the same object.
#[must_use]
pub fn check(history: &History) -> Finding {
    let mut effects: BTreeMap<&str, Vec<Effect>> = BTreeMap::new();
    for event in &history.events {
        let EventKind::Effect { node, target, fence, revision } = &event.what else { continue };
        effects.entry(target).or_default().push((*revision, *fence, *node));
    }
    // The first action has no other to compare with.
    let mut checked = 0;
    for (target, mut effects) in effects {
        // Actions without a position in the log keep their order.
        effects.sort_by_key(|(revision, _, _)| *revision);
        checked += effects.len() - 1;
        for pair in effects.windows(2) {
            let (_, last, by) = pair[0];
            let (at, fence, node) = pair[1];
            if fence < last {
                let place = at.map(|at| format!(" at revision {at}")).unwrap_or_default();
                return Finding::broken(
                    checked,
                    format!(
                        "node {node} changed {target} with fence {fence}{place}, after node {by} had used fence {last}"
                    ),
                );
            }
        }
    }
    Finding::holds(checked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::samples::*, verdict::CheckResult};

    #[test]
    fn fences_only_grow() {
        let act = |node, target: &str, fence| {
            (0, EventKind::Effect { node: NodeId(node), target: target.into(), fence, revision: None })
        };
        let logged = |index, fence| {
            let node = NodeId(1);
            let target = "site 1".into();
            (0, EventKind::Effect { node, target, fence, revision: Some(rev(index)) })
        };
        let cases = [
            (vec![], CheckResult::True),
            (vec![act(1, "ca", 1), act(1, "ca", 1), act(2, "ca", 3), act(1, "site 1", 1)], CheckResult::True),
            (vec![act(1, "ca", 1), act(2, "ca", 2), act(1, "ca", 1)], CheckResult::False),
            // Responses can arrive in another order than that of the log.
            (vec![logged(9, 2), logged(5, 1)], CheckResult::True),
            (vec![logged(5, 2), logged(9, 1)], CheckResult::False),
        ];
        for (events, expected) in cases {
            let finding = check(&history(events));
            assert_eq!(finding.verdict, expected, "{finding:?}");
        }
        assert_eq!(
            check(&history([act(1, "ca", 1), act(1, "site 1", 1)])).checked,
            0,
            "there is nothing to compare"
        );
        assert_eq!(check(&history([act(1, "ca", 1), act(1, "ca", 2)])).checked, 1);
    }
}
