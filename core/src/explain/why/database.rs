//! Why a node is the primary of a database.

use super::{Actors, DecisionInfo, Explanation, Fact, Step};
use crate::{decide::database::overview::DatabaseStatus, model::decision::ChangeKind, state::ClusterState};

/// Number of epochs that are shown.
const EPOCHS_MAX: usize = 5;
/// Number of decisions that are shown.
const DECISIONS_MAX: usize = 20;

/// Explains a supervised database with its latest epochs and decisions.
#[must_use]
pub fn database(state: &ClusterState, status: &DatabaseStatus) -> Explanation {
    let epochs = status.history.iter().rev().take(EPOCHS_MAX).map(|epoch| {
        let number = epoch.epoch;
        let primary = &epoch.primary;
        let mut text =
            format!("epoch {number}: {primary} was chosen at {}, because {}", epoch.at, epoch.cause);
        text.extend(epoch.end.iter().map(|end| format!(". It ended because {end}")));
        Fact::new(text)
    });
    let actors = Actors::of(state);
    let decisions = state.decisions().all();
    let is_meant =
        |what: &ChangeKind| matches!(what, ChangeKind::Database { kind, .. } if *kind == status.kind);
    let own = decisions.into_iter().rev().filter(|it| it.changes.iter().any(|change| is_meant(&change.what)));
    let steps = own.take(DECISIONS_MAX).map(|decision| Step {
        depth: 0,
        revision: Some(decision.revision),
        info: DecisionInfo::Decision { decision: decision.clone(), actor: actors.text(&decision.cause) },
    });
    let earlier = Fact::history(steps.collect());
    Explanation { about: status.kind.to_string(), owner: None, facts: epochs.chain([earlier]).collect() }
}
