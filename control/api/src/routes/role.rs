//! Roles of organisations.

use pangolin_core::{
    ClusterState, Object, RoleId,
    model::{Key, RoleSpec, UsersSpec, record},
};
use pangolin_wire::{
    CreateRole, Role, RoleDetails, RoleList, UpdateRole,
    endpoints::{DeleteRole, GetRole, GetRoles, PostRole, PutRole},
};

use super::pangolin::{self, ObjectChange};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::assign,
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
    let (CreateRole { name, viewers }, more) = call.body_with(pangolin::new_role)?;
    check_name(&name)?;
    let mut spec = RoleSpec { viewers, ..RoleSpec::new(org, name) };
    more.iter().try_for_each(|more| more.apply(&call, &Key::Role(RoleId(0)), &mut spec))?;
    let changed = call.create_object(|id| Key::Role(RoleId(id)), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::Role(id) => Some(*id),
        _ => None,
    })?;
    let role = render(&changed.state, call.view_of(&changed).role(id)?);
    Ok(ApiResponse::new(changed.revision, format!("role {} created with id {id}", role.name), role))
}

fn check_name(name: &str) -> Result<(), ApiFailure> {
    if name.contains(',') {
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
    let (state, role) = (&call.state, call.view().role(id)?);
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
        role: render(state, role),
        users: users(false),
        suspended_users: users(true),
        resources: resources.map(|spec| &spec.full_domain).collect(),
    };
    Ok(ApiResponse::new(state.revision(), format!("role {id}"), details))
}

async fn update(call: CallTo<PostRole>) -> Reply<PostRole> {
    let PostRole(id) = call.path();
    let (UpdateRole { viewers }, more) = call.body_with(pangolin::role_change)?;
    let (more, name, has_viewers) = more.unwrap_or_else(|| (ObjectChange::default(), None, true));
    name.as_deref().map(check_name).transpose()?;
    let change = |role: &mut RoleSpec| {
        if role.administrators && name.as_ref().is_some_and(|name| *name != role.name) {
            return Err(ApiFailure::invalid("the role of the administrators can't be renamed").field("name"));
        }
        assign(&mut role.name, &name);
        assign(&mut role.viewers, &has_viewers.then_some(viewers));
        more.apply(&call, &Key::Role(id), role)
    };
    let changed = call.update(Key::Role(id), change).await?;
    let role = render(&changed.state, call.view_of(&changed).role(id)?);
    let can = if viewers { "now gives" } else { "no longer gives" };
    let message = if has_viewers {
        format!("role {} {can} the right to read org {}", role.name, role.org_id)
    } else {
        format!("role {id} updated")
    };
    Ok(ApiResponse::new(changed.revision, message, role))
}

async fn remove(call: CallTo<DeleteRole>) -> Reply<DeleteRole> {
    let DeleteRole(id) = call.path();
    let changed = call.delete(Key::Role(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("role {id} deleted")))
}

pub(super) fn render(state: &ClusterState, role: &record::Role) -> Role {
    Role {
        role_id: role.id,
        org_id: role.org.clone(),
        name: role.name.clone(),
        is_admin: role.administrators,
        viewers: state.get::<RoleSpec>(&Key::Role(role.id)).is_some_and(|spec| spec.viewers),
    }
}
