//! Sites whose blueprints or labels are refused, or in conflict with the restrictions of operators.

use super::Situation;
use crate::{
    edit::blueprint,
    model::problems::{ClusterProblem, OrgTexts, Page, ProblemKind, Remedy},
    state::changes::Record as _,
};

/// Most reasons that the cause of a problem contains.
const REASONS_SHOWN: usize = 3;

pub(super) fn refusals(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let sites = state.sites().values().filter(|site| site.enabled);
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
                "Correct its labels or its blueprint.".to_owned(),
            );
            let page = Page::Site { org: site.org.clone(), site: site.nice_id.clone() };
            ClusterProblem::warning(ProblemKind::Blueprint, site.id, site.subject(state), texts)
                .with_org_texts(OrgTexts::with_cause("the cluster refuses some of its declarations"))
                .with_remedies([Remedy::new("list all reasons", format!("site show {name}"), page)])
        })
    });
    problems.collect()
}
