//! Routes for scripts that were written for Pangolin's integration API.

use pangolin_core::{ResourceId, Slug};

use super::{PageQuery, declaration::endpoints};
use crate::{
    NamedRole, NamedUser, ResourceAccess, ResourceGuest, ResourceGuestList, ResourceRule, ResourceRuleList,
    ResourceUserList, RoleList, SetResourceBasic, SetResourceGuests, SetResourcePassword, SetResourcePin,
    SetResourceRoles, SetResourceRule, SetResourceUsers, SiteDefaults,
};

endpoints! {
    /// Get new credentials for a site, without creating it.
    GetSiteDefaults(org: Slug) = GET "/org/{orgId}/pick-site-defaults" { permission: Owner, response: 200 SiteDefaults }
    /// Add an access rule to a resource.
    PutResourceRule(resource: ResourceId) = PUT "/resource/{resourceId}/rule" {
        permission: Owner, body: SetResourceRule, response: 201 ResourceRule, recent_sign_in: true,
        has_deadline: true
    }
    /// List the access rules of a resource.
    GetResourceRules(resource: ResourceId) = GET "/resource/{resourceId}/rules"
        { permission: Owner, query: PageQuery, response: 200 ResourceRuleList }
    /// Change an access rule.
    PostResourceRule(resource: ResourceId, rule: u64) = POST "/resource/{resourceId}/rule/{ruleId}" {
        permission: Owner, body: SetResourceRule, response: 200 ResourceRule, recent_sign_in: true,
        has_deadline: true
    }
    /// Delete an access rule.
    DeleteResourceRule(resource: ResourceId, rule: u64) = DELETE "/resource/{resourceId}/rule/{ruleId}"
        { permission: Owner, response: 200 (), recent_sign_in: true, has_deadline: true }
    /// List the roles that have access to a resource.
    GetResourceRoles(resource: ResourceId) = GET "/resource/{resourceId}/roles"
        { permission: Owner, query: PageQuery, response: 200 RoleList }
    /// List the users whom a resource names.
    GetResourceUsers(resource: ResourceId) = GET "/resource/{resourceId}/users"
        { permission: Owner, response: 200 ResourceUserList }
    /// List the guests of a resource.
    GetResourceGuests(resource: ResourceId) = GET "/resource/{resourceId}/whitelist"
        { permission: Owner, response: 200 ResourceGuestList }
    /// Set or remove the password of a resource.
    /// Without its last access method, the resource becomes public.
    PostResourcePassword(resource: ResourceId) = POST "/resource/{resourceId}/password" {
        permission: Owner, body: SetResourcePassword, response: 201 ResourceAccess, recent_sign_in: true,
        secret_body: true, has_deadline: true
    }
    /// Set or remove the PIN of a resource.
    /// Without its last access method, the resource becomes public.
    PostResourcePin(resource: ResourceId) = POST "/resource/{resourceId}/pincode" {
        permission: Owner, body: SetResourcePin, response: 201 ResourceAccess, recent_sign_in: true,
        secret_body: true, has_deadline: true
    }
    /// Set or remove the Basic credentials of a resource.
    /// Without its last access method, the resource becomes public.
    PostResourceBasic(resource: ResourceId) = POST "/resource/{resourceId}/header-auth" {
        permission: Owner, body: SetResourceBasic, response: 201 ResourceAccess, recent_sign_in: true,
        secret_body: true, has_deadline: true
    }
    /// Replace the roles that have access to a resource.
    PostResourceRoles(resource: ResourceId) = POST "/resource/{resourceId}/roles" {
        permission: Owner, body: SetResourceRoles, response: 201 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Give a role access to a resource.
    PostResourceRoleAdd(resource: ResourceId) = POST "/resource/{resourceId}/roles/add" {
        permission: Owner, body: NamedRole, response: 201 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Remove a role from a resource.
    PostResourceRoleRemove(resource: ResourceId) = POST "/resource/{resourceId}/roles/remove" {
        permission: Owner, body: NamedRole, response: 200 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Replace the users whom a resource names.
    PostResourceUsers(resource: ResourceId) = POST "/resource/{resourceId}/users" {
        permission: Owner, body: SetResourceUsers, response: 201 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Give a user access to a resource.
    PostResourceUserAdd(resource: ResourceId) = POST "/resource/{resourceId}/users/add" {
        permission: Owner, body: NamedUser, response: 201 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Remove a user from a resource.
    PostResourceUserRemove(resource: ResourceId) = POST "/resource/{resourceId}/users/remove" {
        permission: Owner, body: NamedUser, response: 200 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Replace the guests of a resource.
    PostResourceGuests(resource: ResourceId) = POST "/resource/{resourceId}/whitelist" {
        permission: Owner, body: SetResourceGuests, response: 201 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Add a guest to a resource.
    PostResourceGuestAdd(resource: ResourceId) = POST "/resource/{resourceId}/whitelist/add" {
        permission: Owner, body: ResourceGuest, response: 201 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
    /// Remove a guest from a resource.
    PostResourceGuestRemove(resource: ResourceId) = POST "/resource/{resourceId}/whitelist/remove" {
        permission: Owner, body: ResourceGuest, response: 200 ResourceAccess, recent_sign_in: true,
        has_deadline: true
    }
}
