//! The identity and the rights of the caller.

use pangolin_core::{Actor, state::credential_list::RECENT_SIGN_IN};
use pangolin_wire::{CallerInfo, CallerSession, endpoints::GetCaller};

use crate::{
    call_to::{CallTo, Reply},
    response::ApiResponse,
    route_table::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
}

async fn show(call: CallTo<GetCaller>) -> Reply<GetCaller> {
    let state = &call.state;
    let principal = &call.principal;
    let (operator, key) = match &principal.actor {
        Actor::Operator(name) => (Some(name.clone()), None),
        Actor::ApiKey(id) => (None, state.api_keys().get(id)),
        _ => (None, None),
    };
    let session = call.request.caller.credentials.session(state).map(|(_, session)| CallerSession {
        factors: session.factors,
        recent_until: (session.created + RECENT_SIGN_IN).into(),
        expires_at: session.until.into(),
    });
    let caller = CallerInfo {
        operator,
        api_key_id: key.map(|key| key.id.clone()),
        api_key_name: key.map(|key| key.name.clone()),
        user_id: state.person_of(&principal.actor),
        email: call.email().map(str::to_owned),
        cluster: principal.rights.cluster,
        orgs: principal.rights.orgs.clone(),
        session,
    };
    Ok(ApiResponse::new(state.revision(), "caller", caller))
}
