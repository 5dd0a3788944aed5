//! Names the ban that refuses a visitor, for `access explain` and `why`.

use std::net::IpAddr;

use pangolin_core::{
    access::{
        AccessPolicy, RequestFacts,
        bans::{Ban, PlannedBans, is_identified},
    },
    explain::why::About,
    model::{record::Resource, traffic::PortKind},
};
use pangolin_wire::{
    AccessDecision, AccessExplanation, Finding,
    endpoints::{ExplainQuery, Query as _},
};

use crate::{
    call::Call,
    failure::ApiFailure,
    routes::{
        access_explain::{Evidence, explain_visitor},
        now,
        verdict::Verdict,
    },
    traffic::bans::BanCheck,
};

fn refusal(client: IpAddr, ban: &Ban) -> AccessExplanation {
    let text = format!("{client} has no access: {ban}");
    AccessExplanation { result: AccessDecision::Deny, reason: ban.to_string(), rule: None, text }
}

/// Returns the refusal by an operator's ban. The reason for a ban of the whole cluster can name nodes.
fn operator_refusal(call: &Call, client: IpAddr, mut ban: Ban) -> AccessExplanation {
    if ban.org.is_none() && !call.principal.can_read_cluster() {
        ban.reason = "".into();
    }
    refusal(client, &ban)
}

/// Adds the effect of bans to the explanation of a request, or of a connection to `port`. The edge checks them first.
pub(in crate::routes) async fn add_ban(
    call: &Call,
    resource: &Resource,
    port: Option<PortKind>,
    policy: &AccessPolicy,
    request: &RequestFacts<'_>,
    evidence: Evidence,
    explanation: &mut AccessExplanation,
) {
    let client = request.client;
    // Bans don't apply to private ports, and a closed port refuses everyone.
    if port.is_some_and(|kind| call.state.port_spec(resource.id, kind).is_none()) {
        return;
    }
    if let Some(ban) = PlannedBans::of(&call.state).by_operator(Some(&resource.org), client, request.now) {
        *explanation = operator_refusal(call, client, ban);
        return;
    }
    let is_admitted = port.is_some() && request.network.admitted_until > Some(request.now);
    if is_admitted || request.network.profile.is_some() || evidence == Evidence::None {
        return;
    }
    let check = BanCheck { org: resource.org.clone(), client, is_port: port.is_some(), at: request.now };
    match call.automatic_ban(check).await {
        Ok(None) => {}
        Ok(Some(ban)) if port.is_some() => *explanation = refusal(client, &ban),
        Ok(Some(ban)) if is_identified(policy, request) => {
            explanation.text += &format!("; the address is {ban}, but identified visitors pass that");
        }
        Ok(Some(ban)) => {
            *explanation = refusal(client, &ban);
            explanation.text += "; anyone who signs in passes this ban";
        }
        Err(_) if !call.principal.can_read_cluster() => explanation.text += "; automatic bans are unknown",
        Err(error) => explanation.text += &format!("; automatic bans are unknown, because {error}"),
    }
}

/// The error for a question with a visitor, whose subject has no visitors.
pub(in crate::routes) fn has_no_visitors() -> ApiFailure {
    ApiFailure::invalid("the address of a visitor needs the name of an application, or the control host")
        .field("from")
}

/// Explains what happens to a visitor without credentials who opens the subject of `why`.
pub(in crate::routes) async fn explain_for_why(
    call: &Call,
    about: &About,
    client: IpAddr,
) -> Result<AccessExplanation, ApiFailure> {
    let About::Host(name) = about else { return Err(has_no_visitors()) };
    let state = &call.state;
    if state.settings().is_some_and(|settings| settings.control_host == *name)
        || state.control_aliases().any(|alias| alias == name)
    {
        let reason = "no ban of the cluster applies".to_owned();
        let text = format!("{client} reaches the control host: {reason}");
        let allowed = AccessExplanation { result: AccessDecision::Allow, reason, rule: None, text };
        let ban = PlannedBans::of(state).by_operator(None, client, now());
        return Ok(ban.map_or(allowed, |ban| operator_refusal(call, client, ban)));
    }
    let resource = state.resource_for(name).filter(|resource| call.principal.can_read(&resource.org));
    let id = resource.ok_or_else(has_no_visitors)?.id;
    let query = ExplainQuery::parse(&[("from".to_owned(), client.to_string())])?;
    Ok(explain_visitor(call.clone(), id, query).await?.into_data())
}

/// Lets the verdict of `why` fail at the access, if the visitor is refused.
pub(in crate::routes) fn add_refusal(verdict: &mut Verdict, client: IpAddr, visit: &AccessExplanation) {
    if visit.result != AccessDecision::Deny {
        return;
    }
    for step in verdict.path.iter_mut().filter(|step| step.step == "access") {
        Finding::FAILS.clone_into(&mut step.verdict);
        step.summary.clone_from(&visit.text);
    }
    // What affects all visitors is more important.
    if ![Finding::FAILS, Finding::OFF].contains(&verdict.finding.state.as_str()) {
        let words = format!("refuses {client}");
        verdict.text = format!("{words}: {}", visit.reason);
        verdict.finding =
            Finding { state: Finding::FAILS.to_owned(), words, reason: Some(visit.reason.clone()) };
    }
}
