//! API keys.

use std::time::Duration;

use pangolin_core::{
    Actor, ClusterState, Object, Timestamp, UserId,
    model::{
        ApiKeySpec, Key,
        record::{self, KeyScope},
    },
    state::rights::Rights,
};
use pangolin_wire::{
    ApiKey, ApiKeyList, Code, CreateApiKey, CreatedApiKey, Moment,
    endpoints::{DeleteApiKey, GetApiKey, GetApiKeys, PutApiKey},
};

use super::credentials::{self, Credential};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    warning,
};

/// Longest lifetime of a key that expires, in seconds. A longer one is a mistake, or means no limit.
const LIFETIME_MAX: u64 = 3650 * 86_400;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(remove);
}

async fn create(call: CallTo<PutApiKey>) -> Reply<PutApiKey> {
    let CreateApiKey { name, scope, read_only, user_id, lifetime_seconds, api_key_id, secret } =
        call.body()?;
    if !call.view().can_access_scope(&scope) {
        return Err(ApiFailure::new(
            Code::Forbidden,
            "you can't create a key with a wider scope than your own",
        ));
    }
    let Credential { id, secret } =
        Credential::given_or_new(api_key_id, secret, "apiKeyId", || call.generate_credential())?;
    let org = if let KeyScope::Org(org) = scope { Some(org) } else { None };
    let user_id = owner(&call, user_id)?;
    let now = call.app.cluster.log_time();
    let expires_at = expiry(lifetime_seconds, now, call.key_expiry())?.map(Moment);
    let spec = ApiKeySpec { read_only, user_id, expires_at, ..ApiKeySpec::new(name, org, secret.digest()) };
    let changed = call.create_object(|_| Key::ApiKey(id.clone()), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::ApiKey(id) => Some(id.clone()),
        _ => None,
    })?;
    let stored = call.view_of(&changed).api_key(&id)?;
    let key = secret.if_stored_as(stored.secret).map(|secret| format!("{id}.{secret}"));
    let message = credentials::message(&format!("API key {id} created"), key.as_ref());
    let api_key = render(&changed.state, stored, now);
    let is_useless = Rights::of(&changed.state, &Actor::ApiKey(id)).is_empty();
    let warning = api_key
        .email
        .as_ref()
        .filter(|_| is_useless)
        .map(|email| format!("the key can do nothing yet, because {email} has no rights in its scope"));
    let of_provider = match (user_id, &api_key.email) {
        (Some(id), Some(email)) if !changed.state.allows_local_credentials(id) => {
            Some(super::person::outlasts_provider("key", id, email))
        }
        _ => None,
    };
    let inherited = api_key.expires_at.filter(|_| lifetime_seconds.is_none());
    let inherited =
        inherited.map(|end| format!("the key expires at {end}, like the key that has created it"));
    let warnings = warning::plain(warning.into_iter().chain(inherited)).chain(of_provider);
    let internal_certificate = super::site::has_internal_certificate(&changed.state);
    Ok(ApiResponse::new(changed.revision, message, CreatedApiKey { api_key, key, internal_certificate })
        .with_warnings(warnings))
}

/// Returns when a new key expires. `limit` is the expiry of the key that creates it, which must not extend its own life.
fn expiry(
    seconds: Option<u64>,
    now: Timestamp,
    limit: Option<Timestamp>,
) -> Result<Option<Timestamp>, ApiFailure> {
    let wanted = match seconds {
        None => return Ok(limit),
        Some(0) => None,
        Some(seconds @ ..=LIFETIME_MAX) => Some(now + Duration::from_secs(seconds)),
        Some(seconds) => {
            let days = LIFETIME_MAX / 86_400;
            let reason =
                format!("invalid lifetime of {seconds} seconds: use at most {days} days, or no limit");
            return Err(ApiFailure::invalid(reason).field("lifetimeSeconds"));
        }
    };
    match limit {
        Some(limit) if wanted.is_none_or(|wanted| wanted > limit) => {
            let reason =
                format!("your key expires at {limit}, so it can't create a key that works for longer");
            Err(ApiFailure::new(Code::Forbidden, reason)
                .field("lifetimeSeconds")
                .hint("Choose a shorter time, or create the key in the dashboard or on a node."))
        }
        _ => Ok(wanted),
    }
}

/// Returns the owner of a new key. A person's key must end when this person leaves, so they can't choose another owner.
fn owner(call: &Call, wanted: Option<UserId>) -> Result<Option<UserId>, ApiFailure> {
    match (call.state.person_of(&call.principal.actor), wanted) {
        (creator, None) => Ok(creator),
        (creator, wanted) if creator == wanted => Ok(creator),
        (None, Some(wanted)) if call.principal.is_administrator() => Ok(Some(call.view().user(wanted)?.id)),
        _ => Err(ApiFailure::new(Code::Forbidden, "you can't create a key for another user")
            .field("userId")
            .hint("Use the local socket of a node, or a key of the cluster that belongs to no user.")),
    }
}

async fn list(call: CallTo<GetApiKeys>) -> Reply<GetApiKeys> {
    let view = call.view();
    let keys = view.state.api_keys().values().filter(|key| view.can_access_scope(&key.scope));
    let now = call.app.cluster.log_time();
    let (api_keys, pagination) = call.list(keys, |key| key.id.clone(), |key| render(view.state, key, now))?;
    Ok(ApiResponse::new(call.state.revision(), "API keys", ApiKeyList { api_keys, pagination }))
}

async fn show(call: CallTo<GetApiKey>) -> Reply<GetApiKey> {
    let GetApiKey(id) = call.path();
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("API key {id}"),
        render(&call.state, call.view().api_key(&id)?, call.app.cluster.log_time()),
    ))
}

async fn remove(call: CallTo<DeleteApiKey>) -> Reply<DeleteApiKey> {
    let DeleteApiKey(id) = call.path();
    let changed = call.delete(Key::ApiKey(id.clone())).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("API key {id} deleted")))
}

fn render(state: &ClusterState, key: &record::ApiKey, now: Timestamp) -> ApiKey {
    let spec = state.get::<ApiKeySpec>(&Key::ApiKey(key.id.clone()));
    let owner = spec.and_then(|spec| state.users().get(&spec.user_id?));
    ApiKey {
        api_key_id: key.id.clone(),
        name: key.name.clone(),
        scope: key.scope.clone(),
        read_only: spec.is_some_and(|spec| spec.read_only),
        user_id: owner.map(|user| user.id),
        email: owner.map(|user| user.email.clone()),
        created_at: key.created_at.into(),
        expires_at: spec.and_then(|spec| spec.expires_at),
        expired: spec.is_some_and(|spec| spec.end() <= now),
    }
}
