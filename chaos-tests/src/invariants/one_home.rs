//! A site has one home per epoch.

use std::collections::BTreeMap;

use pangolin_core::{NodeId, SiteId};

use crate::{
    history::{EventKind, History},
    verdict::Finding,
};

/// Compares all observed homes of a site in each epoch.
#[must_use]
pub fn check(history: &History) -> Finding {
    let mut homes: BTreeMap<(SiteId, u64), NodeId> = BTreeMap::new();
    let mut checked = 0;
    for event in &history.events {
        let EventKind::Placement { node, site, epoch, home, .. } = event.what else { continue };
        checked += 1;
        let known = *homes.entry((site, epoch)).or_insert(home);
        if known != home {
            return Finding::broken(
                checked,
                format!(
                    "site {site} has two homes in epoch {epoch}: node {known}, and node {home} according to node {node}"
                ),
            );
        }
    }
    Finding::holds(checked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::samples::*, verdict::CheckResult};

    #[test]
    fn two_homes_need_two_epochs() {
        let placed = |epoch, home| {
            let node = NodeId(1);
            let home = NodeId(home);
            (0, EventKind::Placement { node, revision: rev(1), site: SiteId(7), epoch, home })
        };
        let cases = [
            (vec![], CheckResult::True),
            (vec![placed(1, 1), placed(1, 1), placed(2, 3)], CheckResult::True),
            (vec![placed(1, 1), placed(2, 3), placed(1, 3)], CheckResult::False),
        ];
        for (events, expected) in cases {
            let finding = check(&history(events));
            assert_eq!(finding.verdict, expected, "{finding:?}");
        }
    }
}
