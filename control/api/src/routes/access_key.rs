//! Share links and access tokens of resources.

use std::time::Duration;

use pangolin_core::{
    Body, ClusterState, RequestId, ResourceId,
    model::{
        access::{AccessChange, AccessKeyKind, read_access_key},
        problems::{Page, Remedy},
        record,
    },
    values::ClientId,
};
use pangolin_wire::{
    AccessKey, AccessKeyList, AccessMode, CreateAccessKey, CreatedAccessKey,
    endpoints::{DeleteAccessKey, GetAccessKey, GetAccessKeys, GetOrgAccessKeys, PutAccessKey},
    random_bytes,
};

use super::{
    access::mode,
    credentials::{self, Credential},
    site,
};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    write::{Change, Generated},
};

/// Default lifetime of a share link, in seconds: a week. People forget the links that they have shared.
const LINK_LIFETIME: u64 = 7 * 86_400;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(list_of_org);
    routes.add(show);
    routes.add(remove);
}

async fn create(call: CallTo<PutAccessKey>) -> Reply<PutAccessKey> {
    let PutAccessKey(resource) = call.path();
    let host = &call.view().resource(resource)?.host;
    let CreateAccessKey { kind, name, lifetime_seconds, uses, access_key_id, secret } = call.body()?;
    if mode(&call.state, resource) == AccessMode::Public {
        return Err(ApiFailure::invalid(format!("{host} is public: it needs no {}", label(kind))).remedy(
            Remedy::new("protect it", format!("access set {host} --pin"), Page::Access { resource }),
        ));
    }
    // If the client sends no credentials, a repeated request creates another key, because the secret of the first one
    // is not stored.
    let request = match &access_key_id {
        Some(_) => call.request_id(),
        None => RequestId { client: ClientId(random_bytes()), serial: 0 },
    };
    let Credential { id, secret } =
        Credential::given_or_new(access_key_id, secret, "accessKeyId", Generated::random)?;
    let text = format!("{id}.{}", secret.into_text());
    let (_, digest) = read_access_key(&text).ok_or_else(|| {
        ApiFailure::invalid("invalid secret: use 32 to 64 letters, digits, - and _").field("secret")
    })?;
    let default_lifetime = if kind == AccessKeyKind::Link { LINK_LIFETIME } else { 0 };
    let lifetime = Some(lifetime_seconds.unwrap_or(default_lifetime)).filter(|seconds| *seconds > 0);
    let created = call.app.cluster.corrected_clock();
    let key = pangolin_core::model::access::AccessKey {
        resource,
        kind,
        name: name.unwrap_or_else(|| label(kind).to_owned()),
        secret: digest,
        created,
        until: lifetime.map(|seconds| created + Duration::from_secs(seconds)),
        uses_left: uses,
    };
    let change = AccessChange::KeyCreated { id: id.clone(), key: Box::new(key) };
    let changed = call.write_as(request, Change::Command(Body::Access(Box::new(change)))).await?;
    let view = call.view_of(&changed);
    let stored = view.access_key(&id)?;
    let resource = view.resource(resource)?;
    // A repeated request with the same credentials gets the same response.
    let key = (stored.secret == digest).then_some(text);
    let url = key.as_ref().and_then(|key| address(&changed.state, resource, kind, key));
    let message =
        credentials::message(&format!("{} {id} for {} created", label(kind), resource.host), key.as_ref());
    let response = CreatedAccessKey { access_key: render(&changed.state, (&id, stored)), key, url };
    Ok(ApiResponse::new(changed.revision, message, response))
}

/// The URL that opens a resource with a share link, or a token that works in the address. A wildcard has no URL.
fn address(
    state: &ClusterState,
    resource: &record::Resource,
    kind: AccessKeyKind,
    key: &str,
) -> Option<String> {
    let path = match kind {
        AccessKeyKind::Link => format!("link/{key}"),
        AccessKeyKind::Address => format!("t/{key}/"),
        AccessKeyKind::Token => return None,
    };
    let port = match site::https_port(state) {
        443 => String::new(),
        port => format!(":{port}"),
    };
    let host = resource.names().find(|host| !host.is_wildcard())?;
    Some(format!("https://{host}{port}/.pangolin/{path}"))
}

async fn list(call: CallTo<GetAccessKeys>) -> Reply<GetAccessKeys> {
    let GetAccessKeys(id) = call.path();
    let host = &call.view().resource(id)?.host;
    let keys = call.state.accesses().keys.iter().filter(|(_, key)| key.resource == id);
    let (access_keys, pagination) =
        call.list(keys, |(id, _)| (*id).clone(), |key| render(&call.state, key))?;
    let message = format!("share links and access tokens of {host}");
    Ok(ApiResponse::new(call.state.revision(), message, AccessKeyList { access_keys, pagination }))
}

async fn list_of_org(call: CallTo<GetOrgAccessKeys>) -> Reply<GetOrgAccessKeys> {
    let GetOrgAccessKeys(org) = call.path();
    let state = &call.state;
    let is_own = |id: ResourceId| state.resources().get(&id).is_some_and(|resource| resource.org == org);
    let keys = state.accesses().keys.iter().filter(|(_, key)| is_own(key.resource));
    let (access_keys, pagination) = call.list(keys, |(id, _)| (*id).clone(), |key| render(state, key))?;
    let message = format!("share links and access tokens of org {org}");
    Ok(ApiResponse::new(state.revision(), message, AccessKeyList { access_keys, pagination }))
}

/// Returns the links and tokens of a resource that have not expired. A link without uses still admits the browsers that have opened it.
pub(super) fn unexpired(state: &ClusterState, resource: ResourceId) -> Vec<AccessKey> {
    let now = super::now();
    let keys = state.accesses().keys.iter().filter(|(_, key)| key.resource == resource);
    keys.filter(|(_, key)| key.until.is_none_or(|until| until > now)).map(|key| render(state, key)).collect()
}

async fn show(call: CallTo<GetAccessKey>) -> Reply<GetAccessKey> {
    let GetAccessKey(id) = call.path();
    let key = render(&call.state, (&id, call.view().access_key(&id)?));
    Ok(ApiResponse::new(call.state.revision(), format!("share link or access token {id}"), key))
}

async fn remove(call: CallTo<DeleteAccessKey>) -> Reply<DeleteAccessKey> {
    let DeleteAccessKey(id) = call.path();
    let changed = call.write_command(Body::Access(Box::new(AccessChange::KeyRevoked(id.clone())))).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("share link or access token {id} deleted")))
}

fn label(kind: AccessKeyKind) -> &'static str {
    match kind {
        AccessKeyKind::Link => "share link",
        AccessKeyKind::Token | AccessKeyKind::Address => "access token",
    }
}

fn render(state: &ClusterState, (id, key): (&String, &pangolin_core::model::access::AccessKey)) -> AccessKey {
    AccessKey {
        access_key_id: id.clone(),
        resource_id: key.resource,
        full_domain: state.resources().get(&key.resource).map(|resource| resource.host.clone()),
        kind: key.kind,
        name: key.name.clone(),
        created_at: key.created.into(),
        expires_at: key.until.map(Into::into),
        uses_left: key.uses_left,
    }
}
