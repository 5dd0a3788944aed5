//! Sites with spare connectors, of which none could take over.

use super::Situation;
use crate::{
    model::problems::{ClusterProblem, ProblemKind},
    state::changes::Record as _,
    values::feature,
};

pub(super) fn lost(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let problems = state.sites_with_spares().filter(|site| site.enabled).filter_map(|site| {
        let connectors = situation.seen.connectors(site.id, |node| !situation.responds(node), situation.now);
        // A site without any connector has its own problem.
        let [last] = connectors[..] else { return None };
        let name = format!("{}/{}", site.org, site.nice_id);
        let removal = match state.feature_level() >= feature::SIXTH {
            true => format!("revoke those that `pangolinctl site connector list {name}` shows as offline"),
            false => format!("run the line of `pangolinctl site invite {name}` on the remaining host, with --replace at the end"),
        };
        let texts = (
            format!("site {name} has lost its spare connector"),
            format!("only the connector at {} is connected", last.address.ip()),
            format!(
                "Run `sudo pangolin-connector status` on its other hosts. To continue without a spare, {removal}."
            ),
        );
        Some(ClusterProblem::warning(ProblemKind::Spare, site.id, site.subject(state), texts))
    });
    problems.collect()
}
