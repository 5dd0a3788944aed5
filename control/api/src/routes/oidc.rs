//! The client of OpenID Connect that a resource can have.

use std::collections::BTreeSet;

use pangolin_core::{
    ClusterState, Object, ResourceId,
    model::{
        Key, OidcSpec, ResourceSpec, Secret, UsersSpec,
        access::oidc_issuer,
        problems::{Page, Remedy},
        record::{self, Digest},
    },
    values::listed,
};
use pangolin_wire::{
    Code, OidcClient, SetOidc,
    endpoints::{DeleteOidc, GetOidc, PostOidc},
    random_bytes,
};

use super::{access, access_people, access_warnings, credentials::Credential, site::port_suffix};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    remedies,
    response::ApiResponse,
    route_table::Routes,
    settings::assign,
    view::View,
    warning::{self, Warning},
    write::AppliedChange,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(set);
    routes.add(remove);
}

async fn show(call: CallTo<GetOidc>) -> Reply<GetOidc> {
    let GetOidc(id) = call.path();
    let resource = call.view().resource(id)?;
    let client = render(call.view(), resource)?;
    let response =
        ApiResponse::new(call.state.revision(), format!("OIDC client of {}", resource.host), client);
    Ok(response.with_warnings(access_warnings::unusable_client(&call.state, resource)))
}

async fn set(call: CallTo<PostOidc>) -> Reply<PostOidc> {
    let PostOidc(id) = call.path();
    let wanted = call.body()?;
    if wanted == SetOidc::default() {
        return Err(ApiFailure::invalid("nothing to change: set redirects, newSecret, signIn or others"));
    }
    let secret = Credential::from(call.generate_credential()).secret;
    let edit = ClientEdit {
        users: access::find_users(&call, id, &wanted.sign_in)?,
        client_id: OidcSpec::client_id_for(&call.view().resource(id)?.org, random_bytes()),
        secret: secret.digest(),
        port: port_suffix(&call.state),
        wanted,
    };
    let changed = change(&call, id, |resource| edit.apply(resource)).await?;

    let view = call.view_of(&changed);
    let resource = view.resource(id)?;
    let stored = stored_secret(&changed.state, id);
    let client_secret = stored.and_then(|stored| secret.if_stored_as(stored));
    let mut warnings: Vec<Warning> =
        warning::plain(side_effects(&call.state, &changed.state, resource)).collect();
    warnings.extend(access_warnings::unusable_client(&changed.state, resource));
    if edit.wanted.sign_in.is_some() {
        warnings.extend(access_warnings::blocked_by_second_factor(&changed.state, resource));
    }
    let is_repeated = call.state.history().outcome_of(call.request_id()).is_some();
    if client_secret.is_none()
        && stored.is_some()
        && (is_repeated || stored != stored_secret(&call.state, id))
    {
        let text = "a secret is shown only in the first response to the request that creates it. If you have not received it, you need another";
        warnings.push(Warning::new(text, remedies::create_oidc_secret(id, &resource.host)));
    }
    let done = if call.state.access_of(id).oidc.is_some() { "updated" } else { "created" };
    let message = format!("OIDC client of {} {done}", resource.host);
    let client = OidcClient { client_secret, ..render(view, resource)? };
    Ok(ApiResponse::new(changed.revision, message, client).with_warnings(warnings))
}

async fn remove(call: CallTo<DeleteOidc>) -> Reply<DeleteOidc> {
    let DeleteOidc(id) = call.path();
    let resource = call.view().resource(id)?;
    let remove_client = |spec: &mut ResourceSpec| {
        let access = &mut spec.access;
        if access.public {
            access.sign_in = None;
        }
        access.oidc.take().map(drop).ok_or_else(|| no_client(resource))
    };
    let changed = change(&call, id, remove_client).await?;
    let response =
        ApiResponse::without_data(changed.revision, format!("OIDC client of {} deleted", resource.host));
    Ok(response.with_warnings(access_people::dropped(&call.state, &changed.state, resource)))
}

/// Changes a resource. Errors name the fields of [`SetOidc`].
async fn change(
    call: &Call,
    id: ResourceId,
    edit: impl Fn(&mut ResourceSpec) -> Result<(), ApiFailure> + Sync,
) -> Result<AppliedChange, ApiFailure> {
    call.update(Key::Resource(id), edit)
        .await
        .map_err(|failure| failure.inside("access.oidc").inside("access"))
}

/// A request with everything that applying it needs. It is applied again after a concurrent change.
struct ClientEdit {
    wanted: SetOidc,
    /// The users that the request names.
    users: Option<Option<UsersSpec>>,
    /// The ID that a new client gets.
    client_id: String,
    /// The digest that is stored if the client needs a new secret.
    secret: Digest,
    /// Empty, or a colon and the HTTPS port of the nodes.
    port: String,
}

impl ClientEdit {
    fn apply(&self, resource: &mut ResourceSpec) -> Result<(), ApiFailure> {
        let wanted = &self.wanted;
        let is_new = resource.access.oidc.is_none();
        let new_client = || Box::new(OidcSpec { client_id: self.client_id.clone(), ..OidcSpec::default() });
        let mut client = resource.access.oidc.clone().unwrap_or_else(new_client);
        if let Some(addresses) = &wanted.redirects {
            client.redirects = self.complete_addresses(resource, "redirects", addresses)?;
        }
        if let Some(addresses) = &wanted.logout_redirects {
            client.logout_redirects = self.complete_addresses(resource, "logoutRedirects", addresses)?;
        }
        assign(&mut client.backchannel_logout, &wanted.backchannel_logout);
        assign(&mut client.public_client, &wanted.public_client);
        assign(&mut client.limit_claims, &wanted.limit_claims);
        if client.public_client && wanted.new_secret {
            return Err(ApiFailure::invalid("a public client has no secret")
                .field("newSecret")
                .hint("To get one, make the client confidential (--confidential)."));
        }
        let lacks_secret = client.secret.is_none() && (is_new || wanted.public_client == Some(false));
        if !client.public_client && (wanted.new_secret || lacks_secret) {
            client.secret = Some(Secret(self.secret));
        }
        if is_new {
            resource.access.sign_in.get_or_insert_default();
        }
        access::assign_users(&mut resource.access, &wanted.sign_in, &self.users);
        resource.access.oidc = Some(client);
        Ok(())
    }

    /// Turns paths into addresses at the first host name of a resource.
    fn complete_addresses(
        &self,
        resource: &ResourceSpec,
        field: &str,
        addresses: &[String],
    ) -> Result<BTreeSet<String>, ApiFailure> {
        let host = resource.names().find(|host| !host.is_wildcard());
        let complete = |address: &str| match host {
            _ if !address.starts_with('/') => Ok(address.to_owned()),
            Some(host) => Ok(format!("https://{host}{}{address}", self.port)),
            None => {
                let wildcard = &resource.full_domain;
                let reason =
                    format!("{wildcard} is a wildcard, so a path is not enough: use https://HOST/PATH");
                Err(ApiFailure::invalid(reason).field(field))
            }
        };
        addresses.iter().map(|address| complete(address.trim())).collect()
    }
}

fn stored_secret(state: &ClusterState, id: ResourceId) -> Option<Digest> {
    Some(state.access_of(id).oidc.as_ref()?.secret.as_ref()?.0)
}

/// Warns about the effects of a change that its request does not name.
fn side_effects(before: &ClusterState, after: &ClusterState, resource: &record::Resource) -> Vec<String> {
    let was = before.access_of(resource.id);
    let is = after.access_of(resource.id);
    let mut warnings = Vec::new();
    if let (Some(old), Some(new)) = (&was.oidc, &is.oidc) {
        for (noun, removed) in [
            ("redirect addresses", old.redirects.difference(&new.redirects)),
            ("logout redirect addresses", old.logout_redirects.difference(&new.logout_redirects)),
        ] {
            warnings.extend(listed(removed).map(|removed| {
                format!("the new list replaces the former one, so these {noun} were removed: {removed}")
            }));
        }
    }
    if !is.public && was.sign_in.is_none() && is.sign_in.is_some() {
        warnings
            .push(format!("the users who get tokens can now also open {} with their account", resource.host));
    }
    warnings
}

fn no_client(resource: &record::Resource) -> ApiFailure {
    let host = &resource.host;
    ApiFailure::new(Code::NotFound, format!("{host} has no OIDC client")).remedy(Remedy::new(
        "create one",
        format!("access oidc {host} --redirect URL"),
        Page::OidcClient { resource: resource.id },
    ))
}

pub(super) fn render(view: View<'_>, resource: &record::Resource) -> Result<OidcClient, ApiFailure> {
    let state = view.state;
    let id = resource.id;
    let client = state.oidc_client(id).ok_or_else(|| no_client(resource))?;
    let settings = state.settings().ok_or_else(|| ApiFailure::not_found(&Object::Cluster))?;
    let issuer = oidc_issuer(&settings.control_host, &port_suffix(state));
    let spec = client.spec;
    Ok(OidcClient {
        resource_id: id,
        full_domain: resource.host.clone(),
        discovery_url: format!("{issuer}/.well-known/openid-configuration"),
        issuer,
        client_id: spec.client_id.clone(),
        client_secret: None,
        has_secret: spec.secret.is_some(),
        public_client: spec.public_client,
        redirects: spec.redirects.iter().cloned().collect(),
        logout_redirects: spec.logout_redirects.iter().cloned().collect(),
        backchannel_logout: spec.backchannel_logout.clone(),
        limit_claims: spec.limit_claims,
        sign_in: state
            .access_of(id)
            .sign_in
            .as_ref()
            .map(|users| access_people::render(view, resource, users)),
        needs_second_factor: client.audience().is_some_and(|audience| audience.second_factor),
        sessions: state.oidc().sessions.keys().filter(|key| key.resource == id).count(),
        waiting_logouts: state.oidc().logouts.keys().filter(|key| key.0 == id).count(),
    })
}
