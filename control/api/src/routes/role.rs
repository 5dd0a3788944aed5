//! Roles of organisations.

use pangolin_core::{CatalogChange, Object, RoleId, Slug, record};
use pangolin_wire::{CreateRole, Role, RoleList};

use crate::{call::Call, failure::ApiFailure, response::ApiResponse, route_table::RouteTable};

pub(super) fn routes(routes: &mut RouteTable) {
    routes.put("/org/{orgId}/role", create);
    routes.get("/org/{orgId}/roles", list);
    routes.get("/role/{roleId}", show);
    routes.delete("/role/{roleId}", remove);
}

async fn create(call: Call) -> Result<ApiResponse, ApiFailure> {
    let org: Slug = call.parameter("orgId")?;
    call.view().org(&org)?;
    let CreateRole { name } = call.body()?;
    if name.contains(',') {
        return Err(ApiFailure::invalid("invalid name of a role: it must not contain a comma")
            .hint("Applications get the roles of a user as a list with commas, in Remote-Role."));
    }
    let changed = call.change(CatalogChange::RoleCreated { id: None, org, name }).await?;
    let id = changed.created(|object| match object {
        Object::Role(id) => Some(*id),
        _ => None,
    })?;
    let role = render(call.view_of(&changed).role(id)?);
    ApiResponse::created(changed.revision, format!("role {} created with id {id}", role.name), &role)
}

async fn list(call: Call) -> Result<ApiResponse, ApiFailure> {
    let org: Slug = call.parameter("orgId")?;
    call.view().org(&org)?;
    let roles = call.state.roles().values().filter(|role| role.org == org);
    let (roles, pagination) = call.list(roles, |role| role.id, render)?;
    ApiResponse::ok(call.state.revision(), format!("roles of org {org}"), &RoleList { roles, pagination })
}

async fn show(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id = call.parameter("roleId")?;
    ApiResponse::ok(call.state.revision(), format!("role {id}"), &render(call.view().role(id)?))
}

async fn remove(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: RoleId = call.parameter("roleId")?;
    call.check_removal(|view| view.role(id).map(|_| ()))?;
    let changed = call.change(CatalogChange::RoleRemoved(id)).await?;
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
