//! Sites whose blueprints or labels are refused, or in conflict with the restrictions of operators.

use super::Situation;
use crate::{
    edit::blueprint,
    model::problems::{ClusterProblem, ProblemKind},
    state::changes::Record as _,
    values::feature,
};

/// Most reasons that the cause of a problem contains.
const REASONS_SHOWN: usize = 3;

pub(super) fn refusals(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    // Nodes of version 0.3 can't read this kind in the log.
    let sites =
        state.sites().values().filter(|site| site.enabled && state.feature_level() >= feature::FOURTH);
    let problems = sites.filter_map(|site| {
        let reasons = blueprint::refusals(state, site.id);
        let mut cause = reasons.iter().take(REASONS_SHOWN).cloned().collect::<Vec<_>>().join("; ");
        if reasons.len() > REASONS_SHOWN {
            cause = format!("{cause}; and {} more", reasons.len() - REASONS_SHOWN);
        }
        (!reasons.is_empty()).then(|| {
            let name = format!("{}/{}", site.org, site.nice_id);
            let texts = (
                format!("site {name} can't publish everything that it declares"),
                cause,
                format!(
                    "Correct its labels or its blueprint. `pangolinctl site show {name}` lists all reasons."
                ),
            );
            ClusterProblem::warning(ProblemKind::Blueprint, site.id, site.subject(state), texts)
        })
    });
    problems.collect()
}
