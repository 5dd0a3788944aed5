//! Roles.

use pangolin_core::{RoleId, Slug};

use super::{PageQuery, declaration::endpoints};
use crate::{CreateRole, Role, RoleList};

endpoints! {
    /// Create a role.
    PutRole(org: Slug) = PUT "/org/{orgId}/role"
        { permission: Owner, body: CreateRole, response: 201 Role, recent_sign_in: true }
    /// List the roles of an organisation.
    GetRoles(org: Slug) = GET "/org/{orgId}/roles" { permission: Owner, query: PageQuery, response: 200 RoleList }
    /// Get a role, with its users and applications.
    GetRole(role: RoleId) = GET "/role/{roleId}" { permission: Owner, response: 200 crate::RoleDetails }
    /// Change a role.
    PostRole(role: RoleId) = POST "/role/{roleId}"
        { permission: Owner, body: crate::UpdateRole, response: 200 Role, recent_sign_in: true, has_deadline: true }
    /// Delete a role.
    DeleteRole(role: RoleId) = DELETE "/role/{roleId}" { permission: Owner, response: 200 (), has_preview: true }
}
