//! Organisations.

use pangolin_core::Slug;

use super::{PageQuery, declaration::endpoints};
use crate::{CreateOrg, Org, OrgLimits, OrgList, SetOrgLimits, UpdateOrg};

endpoints! {
    /// Create an organisation.
    PutOrg = PUT "/org" { permission: Administrator, body: CreateOrg, response: 201 Org }
    /// List the organisations.
    GetOrgs = GET "/orgs" { permission: AnyKey, query: PageQuery, response: 200 OrgList }
    /// Get an organisation.
    GetOrg(org: Slug) = GET "/org/{orgId}" { permission: Owner, response: 200 Org }
    /// Rename an organisation.
    PostOrg(org: Slug) = POST "/org/{orgId}"
        { permission: Administrator, body: UpdateOrg, response: 200 Org, has_deadline: true }
    /// Delete an organisation.
    DeleteOrg(org: Slug) = DELETE "/org/{orgId}" { permission: Administrator, response: 200 () }
    /// Get the limits of an organisation, and its usage.
    GetOrgLimits(org: Slug) = GET "/org/{orgId}/limits" { permission: Owner, response: 200 OrgLimits }
    /// Change limits of an organisation.
    PostOrgLimits(org: Slug) = POST "/org/{orgId}/limits"
        { permission: Administrator, body: SetOrgLimits, response: 200 OrgLimits, has_deadline: true }
}
