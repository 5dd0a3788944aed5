//! Finds the user of a request again after it has waited, so that its application gets the roles of now.

use pangolin_core::{
    HostName,
    access::{Access, Reason, check_access},
};
use pangolin_host::clock::now;

use super::{
    SignedIn,
    claims::{Claims, Proof},
    control::AccessControl,
};
use crate::gate::Gate;

/// Returns the user for whom a request with these claims would now be forwarded, or why it would be refused.
pub(super) fn current_user(
    gate: &dyn Gate,
    control: &AccessControl,
    claims: &Claims,
    request_id: &str,
) -> Result<Option<SignedIn>, Reason> {
    let policy = control.policy.as_ref().ok_or(Reason::Because("invalid rule"))?;
    let host: HostName = claims.host.name.parse().map_err(|_| Reason::Because("invalid host"))?;
    let visitor = claims.visitor(control, &host, request_id);
    let now = now();
    let proof = Proof::current(gate, claims, control, claims.visit(gate, &visitor, now));
    let place = claims.place(gate, control);
    let sites = control.at_sites(gate, claims.resource, claims.client);
    let facts = claims.facts(gate, control, &host, &proof, place.location(&sites), now);
    let result = check_access(policy, &facts);
    let Access::Allow(email) = result.access else { return Err(result.reason) };
    let by_token = policy.accepts_personal_token(&facts);
    let by_profile = policy.accepts_profile(&facts);
    Ok(email.map(|email| {
        let (session, user) = proof.into_user(email, by_token, by_profile);
        SignedIn { assertion: gate.assertion(&visitor, session.as_ref(), &user), user }
    }))
}
