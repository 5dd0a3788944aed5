//! Networks that the connector of their site, or one of its spares, does not carry. The problem of an offline site lists its networks.

use super::Situation;
use crate::{
    explain::networks::{network_state, remedy, site_name, takeover_risk},
    model::{
        NetworkSpec,
        observation::NetworkState,
        problems::{Advice, ClusterProblem, OrgTexts, ProblemKind, RemedyAction},
    },
    state::changes::Record as _,
    values::ResourceId,
};

pub(super) fn closed(situation: &Situation) -> Vec<ClusterProblem> {
    situation.state.networks().filter_map(|(id, network)| problem(situation, id, network)).collect()
}

fn problem(situation: &Situation, id: ResourceId, network: &NetworkSpec) -> Option<ClusterProblem> {
    let state = &situation.state;
    let resource = state.resources().get(&id).filter(|resource| resource.enabled)?;
    let site = state.sites().get(&network.site_id)?;
    let name = site_name(state, site.id);
    let found = network_state(state, &situation.seen, id, situation.now);
    let mut advice = None;
    let (cause, remedy) = match found {
        _ if !site.enabled => {
            let action = RemedyAction::EnableSite { org: site.org.clone(), site: site.nice_id.clone() };
            let remedy = format!("Run `{}`, or disable the application.", action.command());
            advice = Some(Advice::new("Enable the site, or disable the network.", action));
            (format!("the site {name} is disabled"), remedy)
        }
        NetworkState::NotAllowed => (
            format!("the connector of site {name} does not allow {}", network.addresses),
            remedy(state, id, found)?,
        ),
        NetworkState::Unsupported => {
            (format!("site {name} has a Newt or an older connector"), remedy(state, id, found)?)
        }
        NetworkState::Carried => {
            let risk = takeover_risk(situation, network)?;
            let summary = format!("the network {} would close if a spare connector took over", resource.host);
            let texts = (summary, risk.reason, risk.remedy);
            let key = format!("network:{id}");
            let org_cause = format!("in site {name}, a spare connector does not allow {}", network.addresses);
            let problem = ClusterProblem::warning(ProblemKind::Spare, key, site.subject(state), texts);
            return Some(problem.with_org_texts(OrgTexts::with_cause(org_cause)));
        }
        NetworkState::Offline => return None,
    };
    let texts = (format!("the network {} is closed", resource.host), cause, remedy);
    let problem =
        ClusterProblem::warning(ProblemKind::Vpn, format!("network:{id}"), resource.subject(state), texts);
    Some(ClusterProblem { fails: vec![id], ..problem }.with_advice(advice).with_org_texts(OrgTexts::SAME))
}
