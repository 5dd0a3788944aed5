//! No fault can excuse a panic, an exit without a reason, a start with an incomplete log, or a floating address on two nodes.

use crate::{
    history::{EventKind, History},
    verdict::Finding,
};

/// Finds the events of this kind.
#[must_use]
pub fn check(history: &History) -> Finding {
    let checked =
        history.events.iter().filter(|event| matches!(event.what, EventKind::Started { .. })).count();
    let wrong: Vec<String> = history
        .events
        .iter()
        .filter_map(|event| match &event.what {
            EventKind::Wrong { node, text } => Some(format!("node {node}: {text}")),
            _ => None,
        })
        .collect();
    match wrong.first() {
        None => Finding::holds(checked),
        Some(first) if wrong.len() == 1 => Finding::broken(checked, first.clone()),
        Some(first) => Finding::broken(checked, format!("{first} (and {} more)", wrong.len() - 1)),
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::NodeId;

    use super::*;
    use crate::{history::samples::history, verdict::CheckResult};

    #[test]
    fn one_such_event_violates_the_invariant() {
        let started = || (1, EventKind::Started { node: NodeId(1) });
        let wrong = || (2, EventKind::Wrong { node: NodeId(1), text: "panicked at src/x.rs".into() });
        assert_eq!(check(&history([])), Finding::holds(0));
        assert_eq!(check(&history([started()])), Finding::holds(1));
        let finding = check(&history([started(), wrong(), wrong()]));
        assert_eq!(finding.verdict, CheckResult::False);
        assert_eq!(finding.detail, "node 1: panicked at src/x.rs (and 1 more)");
    }
}
