//! Clients of OpenID Connect that can't get tokens, or don't receive their logouts.

use std::time::Duration;

use super::Situation;
use crate::{
    access::ways_in::people_with_logouts,
    model::problems::{Advice, ClusterProblem, OrgTexts, ProblemKind, RemedyAction},
    state::changes::Record as _,
    values::ResourceId,
};

/// A logout that waits longer is a problem. A restart of the application or of its connector takes less.
const LOGOUT_WAIT_MAX: Duration = Duration::from_secs(300);

/// Finds confidential clients without a secret. Manifests omit it, so `apply` on a new cluster creates such clients.
pub(super) fn missing_secrets(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let clients = state.oidc_clients().filter(|client| {
        client.resource.enabled && !client.spec.public_client && client.spec.secret.is_none()
    });
    let problems = clients.map(|client| {
        let resource = client.resource;
        let action = RemedyAction::CreateOidcSecret { resource: resource.id, host: resource.host.clone() };
        let texts = (
            format!("nobody can sign in to {} with OpenID Connect", resource.host),
            "its client has no secret".to_owned(),
            format!("Create one with `{}`, and enter it in the application.", action.command()),
        );
        let key = format!("{}/secret", resource.id);
        ClusterProblem::warning(ProblemKind::Oidc, key, resource.subject(state), texts)
            .with_org_texts(OrgTexts::SAME)
            .with_advice(Advice::new("Create a secret, and enter it in the application.", action))
    });
    problems.collect()
}

/// Finds applications whose logouts have waited too long.
pub(super) fn waiting_logouts(situation: &Situation) -> Vec<ClusterProblem> {
    let resources = situation.state.oidc().resources_with_logouts();
    resources.into_iter().filter_map(|id| waiting_logouts_of(situation, id)).collect()
}

fn waiting_logouts_of(situation: &Situation, id: ResourceId) -> Option<ClusterProblem> {
    let state = &situation.state;
    let resource = state.resources().get(&id).filter(|resource| resource.enabled)?;
    let since = state.oidc().logouts_of(id).map(|(_, logout)| logout.since).min()?;
    if situation.clock.since(since) <= LOGOUT_WAIT_MAX
        || state.resource_spec(id)?.maintenance.is_active(situation.clock)
    {
        return None;
    }
    let count = match state.oidc().logouts_of(id).count() {
        1 => "1 logout is".to_owned(),
        count => format!("{count} logouts are"),
    };
    let check = "End these sessions in the application. Check that it runs, and read its log.";
    let action = RemedyAction::EditLogoutAddress { resource: id, host: resource.host.clone() };
    let has_client = state.oidc_client(id).is_some();
    let remedy = match has_client {
        true => format!("{check} If its address for logouts is wrong, run `{}`.", action.command()),
        false => check.to_owned(),
    };
    let texts = (
        format!("{} does not receive back-channel logouts", resource.host),
        format!(
            "{count} waiting, because its targets refuse them or don't respond. These people might still be signed in there: {}",
            people_with_logouts(state, resource, |_| true)?
        ),
        remedy,
    );
    let advice = Advice::new(format!("{check} If its address for logouts is wrong, correct it."), action);
    let problem =
        ClusterProblem::warning(ProblemKind::Oidc, format!("{id}/logouts"), resource.subject(state), texts)
            .with_org_texts(OrgTexts::SAME);
    Some(ClusterProblem { since: Some(since), ..problem }.with_advice(has_client.then_some(advice)))
}
