//! All settings of a site, a resource or a target, as their types describe them.

use pangolin_core::{
    ResourceId,
    model::{Key, Kind, OfKind, Spec},
};
use pangolin_wire::{
    SettingsChange, SettingsOf,
    endpoints::{
        GetResourceSettings, GetSiteSettings, GetTargetSettings, PostResourceSettings, PostSiteSettings,
        PostTargetSettings,
    },
};

use super::{
    access,
    access_warnings::{kept_credentials, unprotected_ports},
};
use crate::{
    call::{AppliedChange, Call},
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    view::View,
};

/// The settings that only the cluster writes. Clients can send back their current values.
const READ_ONLY: &[(Kind, &str)] = &[(Kind::Site, "blueprintWarnings")];

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show_site);
    routes.add(change_site);
    routes.add(show_resource);
    routes.add(change_resource);
    routes.add(show_target);
    routes.add(change_target);
}

async fn show_site(call: CallTo<GetSiteSettings>) -> Reply<GetSiteSettings> {
    show(call.view(), &Key::Site(call.path().0))
}

async fn show_resource(call: CallTo<GetResourceSettings>) -> Reply<GetResourceSettings> {
    show(call.view(), &Key::Resource(call.path().0))
}

async fn show_target(call: CallTo<GetTargetSettings>) -> Reply<GetTargetSettings> {
    show(call.view(), &Key::Target(call.path().0))
}

async fn change_site(call: CallTo<PostSiteSettings>) -> Reply<PostSiteSettings> {
    let key = Key::Site(call.path().0);
    show(call.view_of(&change(&call, &key, &call.body()?).await?), &key)
}

async fn change_target(call: CallTo<PostTargetSettings>) -> Reply<PostTargetSettings> {
    let key = Key::Target(call.path().0);
    show(call.view_of(&change(&call, &key, &call.body()?).await?), &key)
}

async fn change_resource(call: CallTo<PostResourceSettings>) -> Reply<PostResourceSettings> {
    let PostResourceSettings(id) = call.path();
    let changed = change(&call, &Key::Resource(id), &call.body()?).await?;
    Ok(show(call.view_of(&changed), &Key::Resource(id))?.with_warnings(warnings(&call, &changed, id)))
}

fn show<T: OfKind>(view: View<'_>, key: &Key) -> Result<ApiResponse<SettingsOf<T>>, ApiFailure> {
    let spec = view.state.spec(key).ok_or_else(|| ApiFailure::not_found(&key.object()))?;
    let mut settings = SettingsOf::new(spec);
    if !view.can_change(&key.object()) {
        for (name, value) in &mut settings.fields {
            key.kind().shape().field(name).into_iter().for_each(|shape| shape.hide_confidential(value));
        }
    }
    Ok(ApiResponse::new(view.state.revision(), format!("settings of {key}"), settings))
}

async fn change<T>(call: &Call, key: &Key, wanted: &SettingsChange<T>) -> Result<AppliedChange, ApiFailure> {
    if wanted.is_empty() {
        return Err(ApiFailure::invalid("nothing to change: set at least one field"));
    }
    let merge = |before: &Spec| {
        let after = before.merged(&wanted.to_json())?;
        check_read_only(before, &after)?;
        check_users(call, before, &after)?;
        Ok(after)
    };
    call.change_settings(key, merge).await
}

fn check_read_only(before: &Spec, after: &Spec) -> Result<(), ApiFailure> {
    let mut fields = before.changes_to(after).into_iter().filter_map(|change| change.path.into_iter().next());
    let Some(field) = fields.find(|field| READ_ONLY.contains(&(after.kind(), field.as_str()))) else {
        return Ok(());
    };
    Err(ApiFailure::invalid(format!("only the cluster can change {field}: remove it from the request"))
        .field(field))
}

/// An organisation can only give access to its own members. Administrators of the cluster can name all users.
fn check_users(call: &Call, before: &Spec, after: &Spec) -> Result<(), ApiFailure> {
    let Some(org) = after.org().filter(|_| !call.principal.is_administrator()) else { return Ok(()) };
    let known = before.references();
    for (field, key) in after.references().into_iter().filter(|reference| !known.contains(reference)) {
        let Key::User(id) = key else { continue };
        if !call.state.users().get(&id).is_some_and(|user| user.memberships.contains_key(org)) {
            return Err(ApiFailure::invalid(format!("org {org} has no {key}")).field(field));
        }
    }
    Ok(())
}

/// Warns about changed access settings and ports that probably have another effect than expected.
pub(super) fn warnings(call: &Call, changed: &AppliedChange, id: ResourceId) -> Vec<String> {
    let (before, after) = (&*call.state, &*changed.state);
    let Some(resource) = after.resources().get(&id) else { return Vec::new() };
    if before.access_of(id) == after.access_of(id) {
        return unprotected_ports(after, resource, |port| {
            before.port_spec(id, port) != after.port_spec(id, port)
        });
    }
    kept_credentials(before, after, resource).into_iter().chain(access::warnings(after, resource)).collect()
}
