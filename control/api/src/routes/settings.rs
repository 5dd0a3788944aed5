//! All settings of an object, as its type describes them.

use pangolin_core::model::{Key, Spec};
use pangolin_wire::{
    AnySettings, ObjectName, SettingsOf,
    endpoints::{
        GetObjectSettings, GetResourceSettings, GetSiteSettings, GetTargetSettings, PostObjectSettings,
        PostResourceSettings, PostSiteSettings, PostTargetSettings,
    },
};
use serde_json::Value;

use super::patch::not_empty;
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    view::View,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show_any);
    routes.add(change_any);
    routes.add(show_site);
    routes.add(change_site);
    routes.add(show_resource);
    routes.add(change_resource);
    routes.add(show_target);
    routes.add(change_target);
}

async fn show_any(call: CallTo<GetObjectSettings>) -> Reply<GetObjectSettings> {
    let GetObjectSettings(ObjectName(key)) = call.path();
    let settings = AnySettings(call.view().settings::<()>(&key)?.fields);
    Ok(ApiResponse::new(call.state.revision(), format!("settings of {key}"), settings))
}

async fn change_any(call: CallTo<PostObjectSettings>) -> Reply<PostObjectSettings> {
    let PostObjectSettings(ObjectName(key)) = call.path();
    let changed = call.patch(&key, &not_empty(call.body()?.0.into())?).await?;
    let settings = AnySettings(call.view_of(&changed).settings::<()>(&key)?.fields);
    Ok(ApiResponse::new(changed.revision, format!("{} updated", call.view_of(&changed).name(&key)), settings))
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
    change(&call, &Key::Site(call.path().0), call.body()?.to_json()).await
}

async fn change_target(call: CallTo<PostTargetSettings>) -> Reply<PostTargetSettings> {
    change(&call, &Key::Target(call.path().0), call.body()?.to_json()).await
}

async fn change_resource(call: CallTo<PostResourceSettings>) -> Reply<PostResourceSettings> {
    change(&call, &Key::Resource(call.path().0), call.body()?.to_json()).await
}

fn show<T>(view: View<'_>, key: &Key) -> Result<ApiResponse<SettingsOf<T>>, ApiFailure> {
    Ok(ApiResponse::new(view.state.revision(), format!("settings of {key}"), view.settings(key)?))
}

/// These released routes can also remove secrets, and change the settings that have their own commands.
async fn change<T>(call: &Call, key: &Key, patch: Value) -> Result<ApiResponse<SettingsOf<T>>, ApiFailure> {
    let patch = not_empty(patch)?;
    let merge = |before: &Spec| {
        let after = call.merged(before, &patch)?;
        check_fields_of_cluster(before, &super::patch::merge(before, &patch)?).map(|()| after)
    };
    let changed = call.change_settings(key, merge).await?;
    call.warn_about(&changed, key, &patch);
    show(call.view_of(&changed), key)
}

/// Requests can repeat or remove the values that the cluster sets, but not set others.
fn check_fields_of_cluster(before: &Spec, after: &Spec) -> Result<(), ApiFailure> {
    let (field, advice) = match (before, after) {
        (Spec::Resource(old), Spec::Resource(new)) if new.origin.is_some() && new.origin != old.origin => {
            ("origin", "to let a site manage the application, run `pangolinctl site hand-over`")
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
