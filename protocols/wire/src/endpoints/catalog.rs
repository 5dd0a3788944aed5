//! Sites, resources, targets and ports.

mod ports;
mod resources;

use pangolin_core::{ResourceId, SiteId, Slug, TargetId};

pub(super) use self::resources::{host, nice_id, resource};
use super::{PageQuery, SiteSecretQuery, declaration::endpoints};
use crate::{
    AddressTest, CertificateTest, ChangeSiteSecret, ClosePort, CreateInvitation, CreateResource, CreateSite,
    CreateTarget, CreatedInvitation, CreatedSite, OpenPort, Port, PortList, RemoveRedirect, Resource,
    ResourceList, SetAnswers, SetBalancing, SetHeaders, SetLocal, SetRedirect, SetShare, SetSiteRegion, Site,
    SiteContainers, SiteList, Target, TargetList, TestAddress, UpdatePort, UpdateResource, UpdateSite,
    UpdateTarget,
    operations::{Ask, Field},
};

endpoints! {
    /// Create a site.
    PutSite(org: Slug) = PUT "/org/{orgId}/site"
        { permission: Owner, body: CreateSite, response: 201 CreatedSite, recent_sign_in: true }
    /// List the sites of an organisation.
    GetSites(org: Slug) = GET "/org/{orgId}/sites" { permission: Owner, query: PageQuery, response: 200 SiteList }
    /// Get a site by its short name.
    GetSiteByName(org: Slug, name: Slug) = GET "/org/{orgId}/site/{niceId}" { permission: Owner, response: 200 Site }
    /// Get a site.
    GetSite(site: SiteId) = GET "/site/{siteId}" { permission: Owner, response: 200 Site }
    /// Change a site.
    PostSite(site: SiteId) = POST "/site/{siteId}"
        { permission: Owner, body: UpdateSite, response: 200 Site, has_deadline: true }
    /// Delete a site. Below `/v1`, this deletes its targets, and with `?deleteResources=true` their resources.
    DeleteSite(site: SiteId) = DELETE "/site/{siteId}" { permission: Owner, response: 200 () }
    => "site delete"
        .about("Delete a site that no target uses")
        .fields([site()])
        .asks(Ask::WithStatement, "This will delete the site {siteId}. No undo brings back the secrets of its connectors.");

    /// Replace the secret of a site's connector.
    PostSiteSecret(site: SiteId) = POST "/site/{siteId}/secret" {
        permission: Owner, query: SiteSecretQuery, body: ChangeSiteSecret, response: 200 CreatedSite,
        recent_sign_in: true
    }
    /// Set or remove the region of a site.
    PostSiteRegion(site: SiteId) = POST "/site/{siteId}/region"
        { permission: Owner, body: SetSiteRegion, response: 200 Site, has_deadline: true }
    /// Choose the nodes that reach the targets of a site without a connector.
    PostSiteLocal(site: SiteId) = POST "/site/{siteId}/local"
        { permission: AdministratorAfterLookup, body: SetLocal, response: 200 Site, has_deadline: true }
    /// Create an invitation with which a connector connects a site.
    /// Each request creates another invitation. The eight newest of a site are valid.
    PutInvitation(site: SiteId) = PUT "/site/{siteId}/invitation" {
        permission: Owner, body: CreateInvitation, response: 201 CreatedInvitation, optional_body: true,
        recent_sign_in: true
    }
    /// List the containers next to the connector of a site, if its owner allows that.
    GetSiteContainers(site: SiteId) = GET "/site/{siteId}/containers"
        { permission: Owner, response: 200 SiteContainers, confidential_response: true }
    /// Test whether the connector of a site can open a TCP connection to an address.
    PostSiteTest(site: SiteId) = POST "/site/{siteId}/test"
        { permission: Owner, body: TestAddress, response: 200 AddressTest, waits_for_postgres: false }
    /// Create a resource.
    PutResource(org: Slug) = PUT "/org/{orgId}/resource"
        { permission: Owner, body: CreateResource, response: 201 Resource, has_deadline: true }
    => "resource create" of Resource
        .about("Create a resource: publish a host name. Nobody has access until you use `access set`")
        .fields(resources::creation_fields())
        .completes(resources::set_access)
        .temporary();

    /// List the resources of an organisation.
    GetResources(org: Slug) = GET "/org/{orgId}/resources"
        { permission: Owner, query: PageQuery, response: 200 ResourceList }
    => "resource list" of Resource.lists(|list| list.resources);

    /// Get a resource.
    GetResource(resource: ResourceId) = GET "/resource/{resourceId}" { permission: Owner, response: 200 Resource }
    /// Change a resource.
    PostResource(resource: ResourceId) = POST "/resource/{resourceId}"
        { permission: Owner, body: UpdateResource, response: 200 Resource, has_deadline: true }
    /// Delete a resource.
    DeleteResource(resource: ResourceId) = DELETE "/resource/{resourceId}"
        { permission: Owner, response: 200 (), has_preview: true }
    /// Choose which nodes the DNS answers for a resource contain.
    PostAnswers(resource: ResourceId) = POST "/resource/{resourceId}/answers"
        { permission: Owner, body: SetAnswers, response: 200 (), has_deadline: true }
    /// Choose how requests are distributed among the targets of a resource.
    PostBalancing(resource: ResourceId) = POST "/resource/{resourceId}/balancing"
        { permission: Owner, body: SetBalancing, response: 200 Resource, has_deadline: true }
    => "resource balance" of Resource
        .about("Choose how requests, connections and UDP flows are distributed among healthy targets")
        .fields([resources::balancing()])
        .temporary();

    /// Set the header fields that a resource adds to requests or responses.
    PostHeaders(resource: ResourceId) = POST "/resource/{resourceId}/headers"
        { permission: Owner, body: SetHeaders, response: 200 Resource, has_deadline: true }
    /// Add or replace a redirect of a resource.
    PostRedirect(resource: ResourceId) = POST "/resource/{resourceId}/redirect"
        { permission: Owner, body: SetRedirect, response: 200 Resource, has_deadline: true }
    /// Delete a redirect of a resource.
    PostRedirectRemove(resource: ResourceId) = POST "/resource/{resourceId}/redirect/remove"
        { permission: Owner, body: RemoveRedirect, response: 200 Resource, has_deadline: true }
    /// Add a target to a resource.
    PutTarget(resource: ResourceId) = PUT "/resource/{resourceId}/target"
        { permission: Owner, body: CreateTarget, response: 201 Target, has_deadline: true }
    /// List the targets of a resource.
    GetTargets(resource: ResourceId) = GET "/resource/{resourceId}/targets"
        { permission: Owner, query: PageQuery, response: 200 TargetList }
    /// Get a target.
    GetTarget(target: TargetId) = GET "/target/{targetId}" { permission: Owner, response: 200 Target }
    /// Change a target.
    PostTarget(target: TargetId) = POST "/target/{targetId}"
        { permission: Owner, body: UpdateTarget, response: 200 Target, has_deadline: true }
    /// Delete a target.
    DeleteTarget(target: TargetId) = DELETE "/target/{targetId}"
        { permission: Owner, response: 200 (), has_deadline: true }
    /// Connect to an `https` target, and verify its certificate as if its verification were on.
    PostTargetCertificateTest(target: TargetId) = POST "/target/{targetId}/certificate/test"
        { permission: Owner, response: 200 CertificateTest, waits_for_postgres: false }
    /// Change the weight or the priority of a target.
    PostTargetShare(target: TargetId) = POST "/target/{targetId}/share"
        { permission: Owner, body: SetShare, response: 200 Target, has_deadline: true }
    /// List the open ports of an organisation.
    GetPorts(org: Slug) = GET "/org/{orgId}/ports" { permission: Owner, query: PageQuery, response: 200 PortList }
    => "port list" of Port.lists(|list| list.ports);

    /// Open a port, or replace all its rules.
    PutPort(resource: ResourceId) = PUT "/resource/{resourceId}/port"
        { permission: Owner, body: OpenPort, response: 201 Port, has_deadline: true }
    => "port open" of Port
        .about(ports::ABOUT_OPEN)
        .fields(ports::selection())
        .fields(ports::rules())
        .fields([Field::flag("private", "Open it only inside the VPN, for the users with access to the resource")
            .conflicts_with(&["admitSeconds", "public"])])
        .completes(ports::remove_rules)
        .temporary();

    /// Change only the given rules of a port.
    PostPort(resource: ResourceId) = POST "/resource/{resourceId}/port"
        { permission: Owner, body: UpdatePort, response: 200 Port, has_deadline: true }
    => "port update" of Port
        .about("Change the given rules of an open port and keep the others")
        .fields(ports::selection())
        .fields(ports::rules())
        .fields([Field::flag("noAdmit", "End all admissions of networks. The port then needs --allow or --public")
            .conflicts_with(&["admitSeconds"])
            .unsent()])
        .completes(ports::remove_rules)
        .temporary();

    /// Close a port.
    PostPortClose(resource: ResourceId) = POST "/resource/{resourceId}/port/close"
        { permission: Owner, body: ClosePort, response: 200 (), has_deadline: true }
    => "port close" of Port.about("Close a port and end its connections").fields(ports::selection()).temporary();
}

/// Returns the argument that names a site.
pub(super) fn site() -> Field {
    Field::reference("siteId", "site", "SITE").label("Id, short name or ORG/SHORT-NAME")
}
