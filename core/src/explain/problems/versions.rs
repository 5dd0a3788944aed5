//! Connectors and agents that are too old for this version.

use super::Situation;
use crate::{
    decide::database::{Report, report::Server},
    explain::connectors::{OLDEST_MINOR_VERSION, is_too_old},
    model::{
        database::Kind,
        decision::Subject,
        problems::{ClusterProblem, OrgTexts, ProblemKind},
    },
    state::changes::Record as _,
    values::feature,
};

pub(super) fn old_programs(situation: &Situation) -> Vec<ClusterProblem> {
    // Nodes of 0.7 can't read this kind. Until then, `upgrade plan` names the connectors.
    if situation.state.feature_level() < feature::EIGHTH {
        return Vec::new();
    }
    connectors(situation).chain(agents(situation)).collect()
}

fn connectors(situation: &Situation) -> impl Iterator<Item = ClusterProblem> {
    let state = &situation.state;
    let old = state.registrations().iter().filter(|(_, connector)| is_too_old(&connector.version));
    old.filter_map(|(id, connector)| {
        let site = state.sites().get(id).filter(|site| site.enabled)?;
        let name = format!("{}/{}", site.org, site.nice_id);
        let texts = (
            format!("the connector of site {name} is too old"),
            format!(
                "it has version {}, and some functions fail with versions before 0.{OLDEST_MINOR_VERSION}",
                connector.version
            ),
            format!("Run `pangolinctl site invite {name} --upgrade`, and paste its line on that host."),
        );
        Some(
            ClusterProblem::warning(ProblemKind::Version, id, site.subject(state), texts)
                .with_org_texts(OrgTexts::SAME),
        )
    })
}

/// Agents report no version, but only those before 0.5 omit the timeline of a Postgres that responds.
fn agents(situation: &Situation) -> Option<ClusterProblem> {
    let reports = situation.agents.get(&Kind::Postgres)?;
    let is_old = |report: &Report| {
        let responds = matches!(report.server, Some(Server::Primary { .. } | Server::Standby { .. }));
        responds && report.facts.is_some() && report.timeline.is_none()
    };
    let old: Vec<_> = reports.iter().filter(|(_, report)| is_old(report)).map(|(node, _)| *node).collect();
    let texts = (
        format!("the agent of Postgres on {} is too old", situation.names_of(old.iter().copied())),
        "versions before 0.5 can promote a standby that lacks commits".to_owned(),
        "Install the current package of `pangolin-agent` there.".to_owned(),
    );
    (!old.is_empty())
        .then(|| ClusterProblem::warning(ProblemKind::Version, "postgres", Subject::cluster(), texts))
}
