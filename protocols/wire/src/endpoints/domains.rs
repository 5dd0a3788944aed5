//! Domains.

use pangolin_core::{DomainId, Slug, values::typed::host_name};

use super::{PageQuery, declaration::endpoints};
use crate::{
    CreateDomain, Domain, DomainList,
    operations::{Ask, Cell, Described, Field, Row, Subject},
};

endpoints! {
    /// Add a domain in which an organisation can publish resources.
    PutDomain(org: Slug) = PUT "/org/{orgId}/domain" { permission: Owner, body: CreateDomain, response: 201 Domain }
    => "domain create" of Domain
        .group("Manage the domains in which you can publish resources")
        .fields([Field::text("baseDomain", "Name of the domain", "DOMAIN").argument().parsed(host_name)]);

    /// List the domains of an organisation.
    GetDomains(org: Slug) = GET "/org/{orgId}/domains"
        { permission: Owner, query: PageQuery, response: 200 DomainList }
    => "domain list" of Domain.lists(|list| list.domains);

    /// Show a domain.
    GetDomain(domain: DomainId) = GET "/domain/{domainId}" { permission: Owner, response: 200 Domain }
    => "domain show" of Domain.shows(|domain| domain);

    /// Delete a domain that no resource uses.
    DeleteDomain(domain: DomainId) = DELETE "/domain/{domainId}" { permission: Owner, response: 200 () }
    => "domain delete" of Domain.asks(Ask::ToDelete, "delete the domain {domainId}");
}

impl Described for Domain {
    fn subject() -> Subject {
        Subject {
            noun: "domain",
            key: Some(Field::reference("domainId", "domain", "DOMAIN")),
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        Row::new(self.domain_id)
            .cell("ID", self.domain_id.0)
            .cell("Domain", Cell::text(&self.base_domain))
            .fact("Org", &self.org_id)
            .cell("Created", self.created_at)
    }
}
