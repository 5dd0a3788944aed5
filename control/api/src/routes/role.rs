//! Roles of organisations.

use pangolin_core::{
    Object, RoleId,
    model::{Key, RoleSpec},
    record,
};
use pangolin_wire::{
    CreateRole, Role, RoleList,
    endpoints::{DeleteRole, GetRole, GetRoles, PutRole},
};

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

async fn create(call: CallTo<PutRole>) -> Reply<PutRole> {
    let PutRole(org) = call.path();
    let CreateRole { name } = call.body()?;
    if name.contains(',') {
        return Err(ApiFailure::invalid("invalid name of a role: it must not contain a comma")
            .field("name")
            .hint("Applications get the roles of a user as a list with commas, in Remote-Role."));
    }
    let changed = call.create_object(|id| Key::Role(RoleId(id)), RoleSpec::new(org, name).into()).await?;
    let id = changed.created(|object| match object {
        Object::Role(id) => Some(*id),
        _ => None,
    })?;
    let role = render(call.view_of(&changed).role(id)?);
    Ok(ApiResponse::new(changed.revision, format!("role {} created with id {id}", role.name), role))
}

async fn list(call: CallTo<GetRoles>) -> Reply<GetRoles> {
    let GetRoles(org) = call.path();
    let roles = call.state.roles().values().filter(|role| role.org == org);
    let (roles, pagination) = call.list(roles, |role| role.id, render)?;
    Ok(ApiResponse::new(call.state.revision(), format!("roles of org {org}"), RoleList { roles, pagination }))
}

async fn show(call: CallTo<GetRole>) -> Reply<GetRole> {
    let GetRole(id) = call.path();
    Ok(ApiResponse::new(call.state.revision(), format!("role {id}"), render(call.view().role(id)?)))
}

async fn remove(call: CallTo<DeleteRole>) -> Reply<DeleteRole> {
    let DeleteRole(id) = call.path();
    let changed = call.delete(Key::Role(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("role {id} deleted")))
}

fn render(role: &record::Role) -> Role {
    Role {
        role_id: role.id,
        org_id: role.org.clone(),
        name: role.name.clone(),
        is_admin: role.administrators,
    }
}
