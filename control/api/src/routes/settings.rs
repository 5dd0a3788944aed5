//! All settings of a site, a resource or a target, as their types describe them.

use pangolin_core::{
    ResourceId,
    model::{Key, OfKind, Spec},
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
        let mut after = before.merged(&wanted.to_json())?;
        check_fields_of_cluster(before, &after)?;
        check_users(call, before, &after)?;
        if let (Spec::Resource(spec), Some(enabled)) = (&mut after, wanted.to_json()["enabled"].as_bool()) {
            std::sync::Arc::make_mut(spec).set_enabled(enabled);
        }
        Ok(after)
    };
    call.change_settings(key, merge).await
}

/// Requests can repeat or remove the values that the cluster sets, but not set others.
fn check_fields_of_cluster(before: &Spec, after: &Spec) -> Result<(), ApiFailure> {
    let (field, advice) = match (before, after) {
        (Spec::Resource(old), Spec::Resource(new)) if new.origin.is_some() && new.origin != old.origin => {
            ("origin", "to let a site manage the resource, run `pangolinctl site hand-over`")
        }
        (Spec::Site(old), Spec::Site(new))
            if new
                .blueprint_warnings
                .iter()
                .any(|(source, texts)| old.blueprint_warnings.get(source) != Some(texts)) =>
        {
            ("blueprintWarnings", "omit the field")
        }
        (Spec::Site(old), Spec::Site(new)) if new.blueprint_refusals != old.blueprint_refusals => {
            ("blueprintRefusals", "omit the field")
        }
        _ => return Ok(()),
    };
    Err(ApiFailure::invalid(format!("only the cluster sets {field}: {advice}")).field(field))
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
