//! Roles of organisations.

use pangolin_core::{
    ClusterState, Object, RoleId,
    model::{Key, RoleSpec, UsersSpec, record},
};
use pangolin_wire::{
    CreateRole, Role, RoleDetails, RoleList,
    endpoints::{DeleteRole, GetRole, GetRoles, PostRole, PutRole},
};

use super::{pangolin, patch::patch_of};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    view::View,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(update);
    routes.add(remove);
}

async fn create(call: CallTo<PutRole>) -> Reply<PutRole> {
    let PutRole(org) = call.path();
    let (CreateRole { name, viewers }, more) = call.body_with(pangolin::role_fields)?;
    let mut spec = RoleSpec { viewers, ..RoleSpec::new(org, name) };
    check_name(&spec)?;
    more.iter().try_for_each(|more| more.apply(&call, &Key::Role(RoleId(0)), &mut spec))?;
    let changed = call.create_object(|id| Key::Role(RoleId(id)), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::Role(id) => Some(*id),
        _ => None,
    })?;
    let role = render(&changed.state, call.view_of(&changed).role(id)?);
    Ok(ApiResponse::new(changed.revision, format!("role {} created with id {id}", role.name), role))
}

/// Checks the new name of a role.
pub(super) fn check_name(role: &RoleSpec) -> Result<(), ApiFailure> {
    if role.administrators {
        return Err(ApiFailure::invalid("the role of the administrators can't be renamed").field("name"));
    }
    if role.name.contains(',') {
        return Err(ApiFailure::invalid("invalid name of a role: it must not contain a comma")
            .field("name")
            .hint("Applications get the roles of a user as a list with commas, in Remote-Role."));
    }
    Ok(())
}

async fn list(call: CallTo<GetRoles>) -> Reply<GetRoles> {
    let GetRoles(org) = call.path();
    let is_found = pangolin::search(&call);
    let roles = call.state.roles().values().filter(|role| role.org == org && is_found(&[&role.name]));
    let (roles, pagination) = call.list(roles, |role| role.id, |role| render(&call.state, role))?;
    Ok(ApiResponse::new(call.state.revision(), format!("roles of org {org}"), RoleList { roles, pagination }))
}

async fn show(call: CallTo<GetRole>) -> Reply<GetRole> {
    let GetRole(id) = call.path();
    let state = &call.state;
    let role = call.view().role(id)?;
    let users = |suspended: bool| {
        let has_role =
            |user: &&record::User| user.memberships.get(&role.org).is_some_and(|own| own.contains(&id));
        let users = state.users().values().filter(has_role);
        users.filter(|user| state.is_suspended(user.id) == suspended).map(|user| &user.email).collect()
    };
    let admits = |users: &UsersSpec| role.administrators || users.roles.contains(&id);
    let resources = state.resource_specs().map(|(_, spec)| spec);
    let resources =
        resources.filter(|spec| spec.org_id == role.org && spec.access.sign_in.as_ref().is_some_and(admits));
    let details = RoleDetails {
        role: detailed(call.view(), id)?,
        users: users(false),
        suspended_users: users(true),
        resources: resources.map(|spec| &spec.full_domain).collect(),
    };
    Ok(ApiResponse::new(state.revision(), format!("role {id}"), details))
}

async fn update(call: CallTo<PostRole>) -> Reply<PostRole> {
    let PostRole(id) = call.path();
    let (update, more) = call.body_with(pangolin::role_fields)?;
    let patch = patch_of(update, more.as_ref())?;
    let change = |role: &mut RoleSpec| {
        call.patch_spec(role, &patch)?;
        more.iter().try_for_each(|more| more.apply(&call, &Key::Role(id), role))
    };
    let changed = call.update(Key::Role(id), change).await?;
    let role = detailed(call.view_of(&changed), id)?;
    let can = if role.viewers { "now gives" } else { "no longer gives" };
    let message = if patch["viewers"].is_boolean() {
        format!("role {} {can} the right to read org {}", role.name, role.org_id)
    } else {
        format!("role {} updated", role.name)
    };
    Ok(ApiResponse::new(changed.revision, message, role))
}

async fn remove(call: CallTo<DeleteRole>) -> Reply<DeleteRole> {
    let DeleteRole(id) = call.path();
    let changed = call.delete(Key::Role(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("{} deleted", call.name(&Key::Role(id)))))
}

fn detailed(view: View<'_>, id: RoleId) -> Result<Role, ApiFailure> {
    Ok(Role { settings: view.settings(&Key::Role(id)).ok(), ..render(view.state, view.role(id)?) })
}

pub(super) fn render(state: &ClusterState, role: &record::Role) -> Role {
    Role {
        role_id: role.id,
        org_id: role.org.clone(),
        name: role.name.clone(),
        settings: None,
        is_admin: role.administrators,
        viewers: state.get::<RoleSpec>(&Key::Role(role.id)).is_some_and(|spec| spec.viewers),
    }
}
