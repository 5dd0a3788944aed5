//! What the responses to the changes of a client have reported about where they are served.

use crate::Served;

/// The result for all changes of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ServedReport {
    /// It has sent no change.
    #[default]
    NoChange,
    /// The report about the last change, or about the first one that was not served in time.
    Reported(Served),
}

impl ServedReport {
    /// Whether a wait has reached its time limit. Further ones would do the same, so a client no longer waits.
    pub(super) fn has_timed_out(&self) -> bool {
        matches!(self, Self::Reported(served) if !served.complete)
    }

    /// Adds the report in a successful response.
    pub(super) fn add(&mut self, next: Option<Served>) {
        let Some(mut next) = next.filter(|next| !next.nodes.is_empty()) else { return };
        // A later revision includes the earlier ones on the nodes, but its sites are only those that it affects.
        if let Self::Reported(before) = std::mem::take(self) {
            next.changed |= before.changed;
            for site in before.sites {
                if next.sites.iter().all(|known| known.name != site.name) {
                    next.sites.push(site);
                }
            }
        }
        *self = Self::Reported(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ServedBy, ServedState};

    #[test]
    fn a_later_report_keeps_the_sites_of_earlier_changes() {
        let offline = ServedBy { name: "home".to_owned(), state: ServedState::Unreachable };
        let preview = Served {
            revision: "1.9".to_owned(),
            changed: false,
            complete: true,
            nodes: Vec::new(),
            sites: Vec::new(),
        };
        let nodes = vec![ServedBy { name: "n1".to_owned(), state: ServedState::Served }];
        let change = Served { changed: true, nodes, sites: vec![offline], ..preview.clone() };
        let repeated = Served { changed: false, sites: Vec::new(), ..change.clone() };
        let mut report = ServedReport::default();
        report.add(Some(preview.clone()));
        assert_eq!(report, ServedReport::NoChange);
        for served in [&change, &change, &repeated, &preview] {
            report.add(Some(served.clone()));
        }
        assert_eq!(report, ServedReport::Reported(change));
    }
}
