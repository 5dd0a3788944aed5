//! The rules of organisations.

use pangolin_core::Slug;

use super::declaration::endpoints;
use crate::{OrgRuleList, SetOrgRules};

endpoints! {
    /// Get the rules that apply to all resources of an organisation, and the resources that are exempt.
    GetOrgRules(org: Slug) = GET "/org/{orgId}/rules" { permission: Owner, response: 200 OrgRuleList }
    /// Add, replace or remove single rules of an organisation.
    PostOrgRules(org: Slug) = POST "/org/{orgId}/rules" {
        permission: Owner, body: SetOrgRules, response: 200 OrgRuleList, recent_sign_in: true,
        has_deadline: true
    }
}
