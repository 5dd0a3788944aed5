//! API keys.

use pangolin_core::{
    Object,
    model::{ApiKeySpec, Key},
    record::{self, KeyScope},
};
use pangolin_wire::{
    ApiKey, ApiKeyList, Code, CreateApiKey, CreatedApiKey,
    endpoints::{DeleteApiKey, GetApiKey, GetApiKeys, PutApiKey},
};

use super::credentials::{self, Credential};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(remove);
}

async fn create(call: CallTo<PutApiKey>) -> Reply<PutApiKey> {
    let CreateApiKey { name, scope, api_key_id, secret } = call.body()?;
    if !call.view().can_access_scope(&scope) {
        return Err(ApiFailure::new(Code::Forbidden, "a key can't create a key with a wider scope"));
    }
    let Credential { id, secret } = Credential::given_or_new(api_key_id, secret, "apiKeyId")?;
    let org = if let KeyScope::Org(org) = scope { Some(org) } else { None };
    let spec = ApiKeySpec::new(name, org, secret.digest());
    let changed = call.create_object(|_| Key::ApiKey(id.clone()), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::ApiKey(id) => Some(id.clone()),
        _ => None,
    })?;
    let stored = call.view_of(&changed).api_key(&id)?;
    let key = secret.if_stored_as(stored.secret).map(|secret| format!("{id}.{secret}"));
    let message = credentials::message(&format!("API key {id} created"), key.as_ref());
    Ok(ApiResponse::new(changed.revision, message, CreatedApiKey { api_key: render(stored), key }))
}

async fn list(call: CallTo<GetApiKeys>) -> Reply<GetApiKeys> {
    let view = call.view();
    let keys = view.state.api_keys().values().filter(|key| view.can_access_scope(&key.scope));
    let (api_keys, pagination) = call.list(keys, |key| key.id.clone(), render)?;
    Ok(ApiResponse::new(call.state.revision(), "API keys", ApiKeyList { api_keys, pagination }))
}

async fn show(call: CallTo<GetApiKey>) -> Reply<GetApiKey> {
    let GetApiKey(id) = call.path();
    Ok(ApiResponse::new(call.state.revision(), format!("API key {id}"), render(call.view().api_key(&id)?)))
}

async fn remove(call: CallTo<DeleteApiKey>) -> Reply<DeleteApiKey> {
    let DeleteApiKey(id) = call.path();
    let changed = call.delete(Key::ApiKey(id.clone())).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("API key {id} deleted")))
}

fn render(key: &record::ApiKey) -> ApiKey {
    ApiKey {
        api_key_id: key.id.clone(),
        name: key.name.clone(),
        scope: key.scope.clone(),
        created_at: key.created_at.into(),
    }
}
