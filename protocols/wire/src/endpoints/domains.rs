//! Domains.

use pangolin_core::{DomainId, Slug};

use super::{PageQuery, declaration::endpoints};
use crate::{CreateDomain, Domain, DomainList};

endpoints! {
    /// Add a domain to an organisation.
    PutDomain(org: Slug) = PUT "/org/{orgId}/domain" { permission: Owner, body: CreateDomain, response: 201 Domain }
    /// List the domains of an organisation.
    GetDomains(org: Slug) = GET "/org/{orgId}/domains"
        { permission: Owner, query: PageQuery, response: 200 DomainList }
    /// Get a domain.
    GetDomain(domain: DomainId) = GET "/domain/{domainId}" { permission: Owner, response: 200 Domain }
    /// Delete a domain.
    DeleteDomain(domain: DomainId) = DELETE "/domain/{domainId}" { permission: Owner, response: 200 () }
}
