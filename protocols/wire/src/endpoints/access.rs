//! Access of visitors to resources.

use std::net::IpAddr;

use pangolin_core::{HostName, ResourceId, SiteId, Slug};
use serde_json::json;

use super::{ExplainQuery, PageQuery, catalog::resource, declaration::endpoints};
use crate::{
    AccessExplanation, AccessKey, AccessKeyList, AccessPreview, Admission, AdmissionList, CreateAccessKey,
    CreatedAccessKey, HandOver, HandedOver, PreviewOrgRules, ResourceAccess, RestrictionList, SetAccess,
    operations::{Ask, Cell, Described, Field, Row, Subject, text_of},
};

endpoints! {
    /// Get the access settings of a resource.
    GetAccess(resource: ResourceId) = GET "/resource/{resourceId}/access"
        { permission: Owner, response: 200 ResourceAccess }
    /// Replace all access settings of a resource.
    /// Its client of OpenID Connect stays. If it becomes public without `signIn`, so do the users who get tokens.
    PutAccess(resource: ResourceId) = PUT "/resource/{resourceId}/access" {
        permission: Owner, body: SetAccess, response: 200 ResourceAccess, secret_body: true,
        recent_sign_in: true, has_deadline: true
    }
    /// Change only the given access settings of a resource.
    /// `signIn` without `secondFactor` keeps that requirement.
    PostAccess(resource: ResourceId) = POST "/resource/{resourceId}/access" {
        permission: Owner, body: SetAccess, response: 200 ResourceAccess, secret_body: true,
        recent_sign_in: true, has_deadline: true
    }
    /// Get whom a change of access settings would have refused or admitted in the last day. It changes nothing.
    PostAccessPreview(resource: ResourceId) = POST "/resource/{resourceId}/access/preview" {
        permission: Owner, body: SetAccess, response: 200 AccessPreview, secret_body: true,
        waits_for_postgres: false, has_deadline: true
    }
    /// Get whom other rules of an organisation would have refused or admitted in the last day. It changes nothing.
    /// The result covers all resources that are not exempt, and has the `resourceId` 0.
    PostOrgRulesPreview(org: Slug) = POST "/org/{orgId}/rules/preview" {
        permission: Owner, body: PreviewOrgRules, response: 200 AccessPreview, waits_for_postgres: false,
        has_deadline: true
    }
    /// Delete the access settings of a resource, so that nobody has access.
    /// Its client of OpenID Connect stays, and issues no tokens until it has users again.
    DeleteAccess(resource: ResourceId) = DELETE "/resource/{resourceId}/access"
        { permission: Owner, response: 200 ResourceAccess, recent_sign_in: true, has_deadline: true }
    /// List the networks that people have admitted to a resource.
    GetAdmissions(resource: ResourceId) = GET "/resource/{resourceId}/admissions"
        { permission: Owner, query: PageQuery, response: 200 AdmissionList }
    => "access admission list" of Admission
        .group("List or end the networks that people have admitted")
        .fields([resource()])
        .lists(|list| list.admissions);

    /// End all admissions of the network that contains an address.
    DeleteAdmission(resource: ResourceId, address: IpAddr) = DELETE "/resource/{resourceId}/admission/{address}"
        { permission: Owner, response: 200 () }
    => "access admission end" of Admission
        .about("End the admission of a network, and its open connections")
        .fields([resource(), admitted_network()]);

    /// Explain what happens to a visitor's request.
    GetAccessExplanation(resource: ResourceId) = GET "/resource/{resourceId}/access/explain"
        { permission: Owner, query: ExplainQuery, response: 200 AccessExplanation }
    /// List the names that operators have restricted for the sites of an organisation.
    GetRestrictions(org: Slug) = GET "/org/{orgId}/restrictions"
        { permission: Owner, query: PageQuery, response: 200 RestrictionList }
    /// Lift the restrictions of a name. Its site then publishes it as it declares it.
    DeleteRestrictions(org: Slug, host: HostName) = DELETE "/org/{orgId}/restrictions/{host}"
        { permission: Owner, response: 200 (), recent_sign_in: true }
    /// Let a site manage resources with its blueprint or labels. Their protection stays, as restrictions.
    PostSiteHandOver(site: SiteId) = POST "/site/{siteId}/hand-over"
        { permission: Owner, body: HandOver, response: 200 HandedOver, recent_sign_in: true }
    /// Create a share link or an access token.
    PutAccessKey(resource: ResourceId) = PUT "/resource/{resourceId}/access-key"
        { permission: Owner, body: CreateAccessKey, response: 201 CreatedAccessKey, recent_sign_in: true }
    /// List the share links and access tokens of a resource.
    GetAccessKeys(resource: ResourceId) = GET "/resource/{resourceId}/access-keys"
        { permission: Owner, query: PageQuery, response: 200 AccessKeyList }
    /// List the share links and access tokens of all resources of an organisation.
    GetOrgAccessKeys(org: Slug) = GET "/org/{orgId}/access-keys"
        { permission: Owner, query: PageQuery, response: 200 AccessKeyList }
    /// Get a share link or an access token, without its secret.
    GetAccessKey(key: String) = GET "/access-key/{accessKeyId}" { permission: Owner, response: 200 AccessKey }
    /// Delete a share link or an access token.
    DeleteAccessKey(key: String) = DELETE "/access-key/{accessKeyId}" { permission: Owner, response: 200 () }
    => "access key delete" of AccessKey
        .about("Delete a share link or access token. It stops working immediately")
        .asks(Ask::ToWithdraw, "delete the share link or access token {accessKeyId}");
}

impl Described for Admission {
    fn subject() -> Subject {
        Subject { noun: "admitted network", ..Subject::default() }
    }

    fn row(&self) -> Row {
        Row::new(&self.network)
            .cell("Network", &self.network)
            .cell("Admitted by", &self.email)
            .cell("Since", self.created_at)
            .cell("Until", self.expires_at)
    }
}

fn admitted_network() -> Field {
    let label = "The network from `access admission list`, or an address in it";
    Field::text("address", label, "NETWORK").argument().parsed(|text| {
        let text = text.trim();
        let address = text.strip_suffix("/32").or_else(|| text.strip_suffix("/64")).unwrap_or(text);
        address
            .parse::<IpAddr>()
            .map_err(|_| "use a network from the list, such as 203.0.113.7/32 or 2001:db8::/64")
    })
}

impl Described for AccessKey {
    fn subject() -> Subject {
        let key = Field::credential_id("accessKeyId", "access key").label("Id of the link or token");
        Subject { noun: "share link or access token", key: Some(key), ..Subject::default() }
    }

    fn row(&self) -> Row {
        Row::new(&self.access_key_id)
            .cell("Key", &self.access_key_id)
            .cell("Kind", text_of(&json!(self.kind)))
            .cell("Name", &self.name)
            .cell("Expires", self.expires_at.map_or_else(|| "never".into(), Cell::from))
            .cell("Uses left", self.uses_left.map_or_else(|| "any".into(), Cell::from))
            .cell("Application", self.full_domain.as_ref().map(ToString::to_string).unwrap_or_default())
    }
}
