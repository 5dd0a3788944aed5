//! Finding and publishing resources.

use pangolin_core::{ResourceId, SiteId, Slug};

use super::{
    catalog::{host, nice_id},
    declaration::endpoints,
    parameter::query,
};
use crate::{
    CreateApplication, NetworkInfo, Publication, Published, RenameResource, Resource, ResourceSummaryList,
    SetNetwork, UpdateAliases, UpdateResources, operations::Field,
};

query! {
    /// Selects resources.
    #[derive(Default)]
    ResourcesQuery {
        /// Only resources with this text in a name, or in the address of a target or a network.
        "search" search: Option<String>,
        /// Only this state: `fails`, `degraded`, `maintenance`, `works` or `disabled`. `problem` selects the first two.
        "state" state: Option<String>,
        /// Only the resources of this organisation.
        "orgId" org: Option<Slug>,
        /// Only resources with a target or a network in this site.
        "siteId" site: Option<SiteId>,
        /// Only this resource.
        "resourceId" resource: Option<ResourceId>,
        /// True: only the resources that redirect every path, and have no targets or ports. False: only the others.
        "redirects" redirects: Option<bool>,
        /// True: only networks. False: only the other resources.
        "networks" networks: Option<bool>,
        /// Only such redirects that lead to a name of this resource.
        "destinationId" destination: Option<ResourceId>,
        /// The order: `name`, `state`, `site`, `access` (public ones first) or `uptime` (of 30 days). A `-` before one reverses it, and a
        /// second one after a comma decides within the first, as in `site,-uptime`. The default is `state`.
        "sort" sort: Option<String>,
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip.
        "offset" offset: Option<u64>,
    }
}

endpoints! {
    /// List resources with their states, those with problems first.
    /// Callers get the resources of their organisations.
    GetResourceSummaries = GET "/resources"
        { permission: AnyKey, query: ResourcesQuery, response: 200 ResourceSummaryList }
    /// Enable, disable or delete several resources of an organisation as one change.
    PostResources(org: Slug) = POST "/org/{orgId}/resources"
        { permission: Owner, body: UpdateResources, response: 200 (), has_preview: true }
    /// Get a resource by its short name.
    GetResourceByName(org: Slug, name: Slug) = GET "/org/{orgId}/resource/{niceId}"
        { permission: Owner, response: 200 Resource }
    /// Give a resource another host name, and optionally redirect the old one.
    PostResourceRename(resource: ResourceId) = POST "/resource/{resourceId}/rename"
        { permission: Owner, body: RenameResource, response: 200 Resource, recent_sign_in: true }
    => "resource rename" of Resource
        .about("Give a resource another host name. It keeps its targets and access settings")
        .fields([
            host("fullDomain", "New host name, in a domain of the same organisation"),
            Field::flag("redirect", "Redirect the old name to the new one, until you unpublish it"),
            Field::flag("keepOldName", "Keep the old name as an alias").conflicts_with(&["redirect"]),
            Field::text("name", "New display name", "NAME"),
            nice_id("New short name"),
        ]);

    /// Add and remove aliases: further host names with the same targets and access settings.
    PostResourceAliases(resource: ResourceId) = POST "/resource/{resourceId}/aliases"
        { permission: Owner, body: UpdateAliases, response: 200 Resource, has_deadline: true }
    => "resource alias add" of Resource
        .group("Add or remove further host names, which share the targets and the access settings")
        .about("Also publish a resource under these names")
        .fields([host("add", "Full host names, in domains of the same organisation").list()])
        .temporary();
    => "resource alias remove" of Resource
        .about("Stop publishing a resource under these names")
        .fields([host("remove", "Aliases of the resource").list()])
        .temporary();

    /// Show the network of a resource, and whether the connector of its site carries it.
    /// A resource without a network gets 404.
    GetResourceNetwork(resource: ResourceId) = GET "/resource/{resourceId}/network"
        { permission: Owner, response: 200 NetworkInfo }
    /// Change the network of a resource.
    /// A resource without one needs `siteId` and `addresses`.
    PostResourceNetwork(resource: ResourceId) = POST "/resource/{resourceId}/network"
        { permission: Owner, body: SetNetwork, response: 200 NetworkInfo, recent_sign_in: true, has_deadline: true }
    /// Publish a service or a network under a name, as `pangolinctl publish` does. It can be repeated.
    PutPublication(org: Slug) = PUT "/org/{orgId}/publication" {
        permission: Owner, body: Publication, response: 200 Published, secret_body: true,
        recent_sign_in: true, has_deadline: true
    }
    /// Make the named changes of a resource, its access, targets and ports as one change, with a new organisation, domain or site.
    PutApplication(org: Slug) = PUT "/org/{orgId}/application" {
        permission: Owner, body: CreateApplication, response: 201 Resource, secret_body: true,
        recent_sign_in: true, has_deadline: true
    }
}
