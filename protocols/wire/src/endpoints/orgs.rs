//! Organisations.

use pangolin_core::{Slug, model::Kind, values::typed::short_name};

use super::{PageQuery, declaration::endpoints};
use crate::{
    CreateOrg, Org, OrgLimits, OrgList, SetOrgLimits, UpdateOrg,
    operations::{Ask, Cell, Described, Field, Form, ORG, Row, Subject},
};

endpoints! {
    /// Create an organisation.
    PutOrg = PUT "/org" { permission: Administrator, body: CreateOrg, response: 201 Org }
    => "org create" of Org
        .fields([
            key().hint("Letters, digits and hyphens. It is used in addresses and commands, and can't be changed."),
            Field::text("name", "Name", "NAME").hint("Empty: the short name.").help("Display name"),
        ])
        .form("/settings/new-org", creation);

    /// List the organisations.
    GetOrgs = GET "/orgs" { permission: AnyKey, query: PageQuery, response: 200 OrgList }
    => "org list" of Org.lists(|list| list.orgs);

    /// Get an organisation.
    GetOrg(org: Slug) = GET "/org/{orgId}" { permission: Owner, response: 200 Org }
    => "org show" of Org.about("Show an organisation").shows(|org| org);

    /// Rename an organisation.
    PostOrg(org: Slug) = POST "/org/{orgId}"
        { permission: Administrator, body: UpdateOrg, response: 200 Org, has_deadline: true }
    => "org update" of Org.updates();

    /// Delete an organisation.
    DeleteOrg(org: Slug) = DELETE "/org/{orgId}" { permission: Administrator, response: 200 () }
    => "org delete" of Org
        .about("Delete an empty organisation")
        .asks(Ask::Always, "delete the organisation {orgId}")
        .form_for("Remove", "/settings/orgs/{orgId}/remove", removal);

    /// Get the limits of an organisation, and its usage.
    GetOrgLimits(org: Slug) = GET "/org/{orgId}/limits" { permission: Owner, response: 200 OrgLimits }
    /// Change limits of an organisation.
    PostOrgLimits(org: Slug) = POST "/org/{orgId}/limits"
        { permission: Administrator, body: SetOrgLimits, response: 200 OrgLimits, has_deadline: true }
}

impl Described for Org {
    fn subject() -> Subject {
        Subject {
            noun: "organisation",
            title: "Organisations",
            key: Some(key()),
            pages: &[("Settings", "/settings")],
            empty: "There are no organisations. Each site and application belongs to one.",
            settings: Some(Kind::Org),
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        Row::new(&self.org_id)
            .named(&self.name)
            .in_terminals("Org", &self.org_id)
            .in_terminals("Name", &self.name)
            .on_pages("Organisation", Cell::text(&self.name).link(page(self)))
            .on_pages("Short name", Cell::code(&self.org_id))
            .cell("Created", Cell::from(self.created_at).classes("num"))
    }
}

fn key() -> Field {
    Field::text(ORG, "Short name", "ID")
        .argument()
        .help("Short name: a-z, 0-9 and hyphens. It can't be changed")
        .example("acme")
        .parsed(short_name)
}

fn page(org: &Org) -> String {
    format!("/settings/orgs/{}", org.org_id)
}

fn creation() -> Form {
    Form::new("Create an organisation", "Organisation created")
        .consequence(
            "The organisation starts without sites, domains and members. Its administrators see nothing of other organisations.",
        )
        .button("Create the organisation")
        .next("/settings/orgs/{orgId}")
}

fn removal(org: &Org) -> Form {
    Form::removal(org)
        .below(&org.name, page(org))
        .consequence(
            "Only an empty organisation can be removed. Remove its applications, sites and domains first.",
        )
        .warning(format!("The roles and API keys of {} are deleted with it.", org.name))
        .confirmed_by(&org.org_id)
        .next("/settings")
}
