//! Commands that change settings at feature levels 1 and 2. Later levels use [batches](crate::model::Batch).

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::routing::TargetRouting;
use crate::{
    model::{
        Limits,
        record::{Digest, HealthCheck, KeyScope, Method, RecordKind, RecordSet},
        routing::{ClientSource, HeaderField, PathRule, Redirect},
        traffic::{Balancing, PortKind, PortRules, Share},
    },
    values::{DomainId, HostName, NodeId, ResourceId, RoleId, SiteId, Slug, TargetId, UserId},
};

/// A change of the catalog. Without an optional `id`, `apply` assigns the next free one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogChange {
    /// An organisation was created, with its administrator role.
    OrgCreated {
        /// Short name.
        id: Slug,
        /// Display name.
        name: String,
    },
    /// An organisation was renamed.
    OrgChanged {
        /// The organisation.
        id: Slug,
        /// Display name.
        name: String,
    },
    /// An organisation without sites, resources and domains was removed.
    OrgRemoved(Slug),
    /// A user was created.
    UserCreated {
        /// ID.
        id: Option<UserId>,
        /// E-mail address.
        email: String,
        /// Display name.
        name: String,
        /// Whether the user has all permissions.
        administrator: bool,
    },
    /// A user was changed.
    UserChanged {
        /// The user.
        id: UserId,
        /// Display name.
        name: String,
        /// Whether the user has all permissions.
        administrator: bool,
    },
    /// A user was removed.
    UserRemoved(UserId),
    /// A role was created.
    RoleCreated {
        /// ID.
        id: Option<RoleId>,
        /// Organisation of the role.
        org: Slug,
        /// Name.
        name: String,
    },
    /// A role was removed, also from all users.
    RoleRemoved(RoleId),
    /// The roles of a user in an organisation were changed.
    MembershipSet {
        /// The user.
        user: UserId,
        /// The organisation.
        org: Slug,
        /// All roles of the user in the organisation. `None`: the user is no longer a member.
        roles: Option<Vec<RoleId>>,
    },
    /// An API key was created.
    ApiKeyCreated {
        /// Public half.
        id: String,
        /// Display name.
        name: String,
        /// Scope of its permissions.
        scope: KeyScope,
        /// SHA-256 of the secret half.
        secret: Digest,
    },
    /// An API key was removed.
    ApiKeyRemoved(String),
    /// A site was created.
    SiteCreated {
        /// ID.
        id: Option<SiteId>,
        /// Owner.
        org: Slug,
        /// Short name. `None`: derived from the display name.
        nice_id: Option<Slug>,
        /// Display name.
        name: String,
        /// Public half of the connector's credentials.
        connector_id: String,
        /// SHA-256 of the secret half.
        connector_secret: Digest,
    },
    /// A site was changed.
    SiteChanged {
        /// The site.
        id: SiteId,
        /// Display name.
        name: String,
        /// A disabled site has no tunnel.
        enabled: bool,
    },
    /// The connector of a site has new credentials. The old ones are invalid.
    SiteSecretChanged {
        /// The site.
        id: SiteId,
        /// SHA-256 of the new secret half.
        connector_secret: Digest,
    },
    /// A site without targets was removed.
    SiteRemoved(SiteId),
    /// A domain was created.
    DomainCreated {
        /// ID.
        id: Option<DomainId>,
        /// Owner.
        org: Slug,
        /// The domain.
        name: HostName,
    },
    /// A domain without resources was removed.
    DomainRemoved(DomainId),
    /// A resource was created.
    ResourceCreated {
        /// ID.
        id: Option<ResourceId>,
        /// Owner.
        org: Slug,
        /// Short name. `None`: derived from the display name.
        nice_id: Option<Slug>,
        /// Display name.
        name: String,
        /// Domain that contains `host`.
        domain: DomainId,
        /// Full host name.
        host: HostName,
    },
    /// A resource was changed.
    ResourceChanged {
        /// The resource.
        id: ResourceId,
        /// Display name.
        name: String,
        /// A disabled resource is neither in DNS nor routed.
        enabled: bool,
    },
    /// A resource was removed, with its targets.
    ResourceRemoved(ResourceId),
    /// A target was created.
    TargetCreated {
        /// ID.
        id: Option<TargetId>,
        /// The resource of the target.
        resource: ResourceId,
        /// The site whose connector reaches it.
        site: SiteId,
        /// Protocol.
        method: Method,
        /// Host name or address as seen from the site.
        host: String,
        /// Port of the service.
        port: u16,
        /// Health check. `None`: the target always counts as healthy.
        health_check: Option<HealthCheck>,
    },
    /// A target was changed.
    TargetChanged {
        /// The target.
        id: TargetId,
        /// Protocol.
        method: Method,
        /// Host name or address as seen from the site.
        host: String,
        /// Port of the service.
        port: u16,
        /// A disabled target gets no traffic.
        enabled: bool,
        /// Health check. `None`: the target always counts as healthy.
        health_check: Option<HealthCheck>,
    },
    /// A target was removed.
    TargetRemoved(TargetId),
    /// A DNS record set of an operator was created, replaced or removed.
    RecordSetSet {
        /// Owner name.
        name: HostName,
        /// Record type.
        kind: RecordKind,
        /// New values. `None`: the record set was removed.
        set: Option<RecordSet>,
    },
}

/// A change of load balancing, ports or local sites.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrafficChange {
    /// The load-balancing method of a resource was changed.
    BalancingSet {
        /// The resource.
        resource: ResourceId,
        /// New method.
        balancing: Balancing,
    },
    /// The weight or priority of a target was changed.
    ShareSet {
        /// The target.
        target: TargetId,
        /// New values.
        share: Share,
    },
    /// A port of a resource was opened, or its rules were changed.
    PortOpened {
        /// The resource.
        resource: ResourceId,
        /// Protocol and port number.
        kind: PortKind,
        /// Allowed clients, and limits.
        rules: PortRules,
    },
    /// A port of a resource was closed.
    PortClosed {
        /// The resource.
        resource: ResourceId,
        /// Protocol and port number.
        kind: PortKind,
    },
    /// A site was made local, so that nodes reach its targets directly, or it uses its connector again.
    LocalSiteSet {
        /// The site.
        site: SiteId,
        /// Nodes that can reach the targets. An empty list means all data nodes. `None`: the connector is used.
        nodes: Option<Vec<NodeId>>,
    },
}

impl TrafficChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::BalancingSet { .. } => "BalancingSet",
            Self::ShareSet { .. } => "ShareSet",
            Self::PortOpened { .. } => "PortOpened",
            Self::PortClosed { .. } => "PortClosed",
            Self::LocalSiteSet { .. } => "LocalSiteSet",
        }
    }
}

/// See [`RetiredBody::Routing`](super::RetiredBody::Routing).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutingChange {
    /// The settings of a target were changed.
    TargetSet {
        /// The target.
        target: TargetId,
        /// New settings.
        routing: TargetRouting,
    },
    /// The header fields of a resource were changed. `None` keeps the current ones.
    HeadersSet {
        /// The resource.
        resource: ResourceId,
        /// Fields in requests to its targets.
        request: Option<Vec<HeaderField>>,
        /// Fields in responses to visitors.
        response: Option<Vec<HeaderField>>,
    },
    /// A redirect of a resource was set or removed.
    RedirectSet {
        /// The resource.
        resource: ResourceId,
        /// Paths of the requests.
        path: PathRule,
        /// Target of the redirect. `None`: the redirect was removed.
        redirect: Option<Redirect>,
    },
    /// A network of trusted proxies was set or removed.
    ProxySet {
        /// The network.
        network: IpNet,
        /// How these proxies report the client's address. `None`: the network is no longer trusted.
        source: Option<ClientSource>,
    },
}

impl RoutingChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::TargetSet { .. } => "TargetRoutingSet",
            Self::HeadersSet { .. } => "HeadersSet",
            Self::RedirectSet { .. } => "RedirectSet",
            Self::ProxySet { .. } => "ProxySet",
        }
    }
}

/// New limits of an organisation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsSet {
    /// The organisation.
    pub org: Slug,
    /// New limits.
    pub limits: Limits,
}
