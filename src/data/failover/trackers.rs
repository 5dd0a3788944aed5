//! What this node knows about the agents while it is the leader.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use pangolin_core::{
    Timestamp,
    decide::database::{Reports, Tracker},
    model::database::Kind,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::node::clock;

/// How long after the first request of a term the reports of all working agents have arrived.
const REPORTS_WAIT: Duration = Duration::from_millis(1200);

/// The trackers of the latest term in which this node was the leader. Clones share them.
#[derive(Clone, Default)]
pub struct Trackers {
    term: Arc<Mutex<Option<Term>>>,
    /// Notified after each report.
    pub(super) wake: Arc<Notify>,
}

struct Term {
    number: u64,
    began: Timestamp,
    trackers: BTreeMap<Kind, Tracker>,
}

impl Trackers {
    /// Calls a function with the tracker of a term in which this node was elected. `None` if it has started a later one.
    pub(super) fn with<T>(
        &self,
        number: u64,
        kind: Kind,
        function: impl FnOnce(&mut Tracker) -> T,
    ) -> Option<T> {
        let mut term = self.term.lock();
        if term.as_ref().is_none_or(|term| term.number < number) {
            *term = Some(Term { number, began: clock::steady(), trackers: BTreeMap::new() });
        }
        let term = term.as_mut().filter(|term| term.number == number)?;
        Some(function(term.trackers.entry(kind).or_insert_with(|| Tracker::new(kind, clock::steady()))))
    }

    /// Returns the recent reports in a term in which this node was elected. `None` at its start, when some are missing.
    #[must_use]
    pub fn reports(&self, number: u64, kind: Kind) -> Option<Reports> {
        let now = clock::steady();
        let reports = self.with(number, kind, |tracker| tracker.reports(now))?;
        self.term.lock().as_ref().is_some_and(|term| now.since(term.began) >= REPORTS_WAIT).then_some(reports)
    }
}
