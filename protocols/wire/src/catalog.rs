//! Objects that operators manage: organisations, users, roles, API keys, sites, domains, resources and targets.

use std::{collections::BTreeMap, net::Ipv4Addr};

use pangolin_core::{
    DomainId, HostName, NodeId, ResourceId, RoleId, SiteId, Slug, TargetId, UserId,
    model::{
        OrgSpec, ResourceSpec, RoleSpec, SiteSpec, TargetSpec, UserSpec,
        dns::AnswerPolicy,
        record::{KeyScope, Method},
        routing::{HeaderField, PathMatch},
        traffic::Balancing,
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    AccessMode, Moment, Pagination, Redirect, SettingsChange, SettingsOf, TargetState,
    shape::{object, request, response},
};

response! {
    /// An organisation.
    Org {
        /// Short name, which is also its id.
        org_id: Slug,
        /// Display name.
        name: String,
        /// When it was created.
        created_at: Moment,
        /// All settings. Only the routes that get and update this one object return them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsOf<OrgSpec>>,
    }

    /// Response to `GET /orgs`.
    OrgList {
        /// The organisations, by id.
        orgs: Vec<Org>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// Response to `GET /org/{orgId}/limits`: the limits and the usage of an organisation.
    OrgLimits {
        /// Most sites, domains, resources, targets, roles, API keys, DNS records, header fields, redirects, access rules, Basic
        /// users, origins, share links and access tokens together.
        objects: u32,
        /// Most open ports.
        ports: u32,
        /// Most provisioning keys.
        provisioning_keys: u32,
        /// Most certificates that the cluster orders for it.
        certificates: u32,
        /// The first port that it can open.
        first_port: u16,
        /// The last port that it can open.
        last_port: u16,
        /// Current usage.
        used: OrgUsage,
    }

    /// Usage of an organisation.
    OrgUsage {
        /// Objects.
        objects: u64,
        /// Open ports.
        ports: u64,
        /// Provisioning keys.
        provisioning_keys: u64,
        /// Certificates.
        certificates: u64,
    }

    /// A user.
    User {
        /// Id.
        user_id: UserId,
        /// E-mail address.
        email: String,
        /// Display name.
        name: String,
        /// Whether the user can administer the whole cluster.
        administrator: bool,
        /// Organisations of which the user is a member.
        memberships: Vec<Membership>,
        /// When the user was created.
        created_at: Moment,
        /// Whether the user can read everything through the API.
        #[serde(default)]
        viewer: bool,
        /// Whether the user is locked out.
        #[serde(default)]
        suspended: bool,
        /// Whether a user of an identity provider can also have a password, passkeys and personal tokens.
        #[serde(default)]
        local_credentials: bool,
        /// Credentials, applications and the last sign-in. Only `GET /user/{userId}` returns them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        account: Option<crate::UserAccount>,
        /// All settings. Only the routes that get and update this one object return them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsOf<UserSpec>>,
    }

    /// A user's roles in one organisation.
    Membership {
        /// The organisation.
        org_id: Slug,
        /// The roles in this organisation.
        role_ids: Vec<RoleId>,
    }

    /// Response to `GET /users` and `GET /org/{orgId}/users`.
    UserList {
        /// The users, by id.
        users: Vec<User>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A role.
    Role {
        /// Id.
        role_id: RoleId,
        /// The organisation in which it applies.
        org_id: Slug,
        /// Name.
        name: String,
        /// Whether it is the role of the organisation's administrators, which can't be deleted.
        is_admin: bool,
        /// Whether its users can read the objects of the organisation through the API.
        #[serde(default)]
        viewers: bool,
        /// All settings. Only the routes that get and update this one object return them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsOf<RoleSpec>>,
    }

    /// Response to `GET /org/{orgId}/roles`.
    RoleList {
        /// The roles, by id.
        roles: Vec<Role>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// An API key without its secret.
    ApiKey {
        /// Id: the public half of the key.
        api_key_id: String,
        /// Name that describes its purpose.
        name: String,
        /// What it gives access to: `"cluster"` or `{"org": ORG}`.
        scope: KeyScope,
        /// Whether it can only read.
        #[serde(default)]
        read_only: bool,
        /// The user to whom it belongs. It has at most the rights of this user.
        #[serde(default)]
        user_id: Option<UserId>,
        /// Email address of this user.
        #[serde(default)]
        email: Option<String>,
        /// When it was created.
        created_at: Moment,
        /// When it expires; none = never.
        #[serde(default)]
        expires_at: Option<Moment>,
        /// Whether it has expired. It stays in the list until you delete it.
        #[serde(default)]
        expired: bool,
    }

    /// Response to `PUT /api-key`.
    CreatedApiKey {
        /// The key.
        #[serde(flatten)]
        api_key: ApiKey,
        /// The value for `Authorization: Bearer`. Shown only once: none in the response to a repeated request.
        key: Option<String>,
        /// The certificate of the control host is from the cluster's internal issuer, so clients must trust that issuer.
        #[serde(default)]
        internal_certificate: bool,
    }

    /// Response to `GET /api-keys`.
    ApiKeyList {
        /// The keys, by id.
        api_keys: Vec<ApiKey>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A site.
    Site {
        /// Id.
        site_id: SiteId,
        /// Short name, unique in the organisation.
        nice_id: Slug,
        /// Owner.
        org_id: Slug,
        /// Display name.
        name: String,
        /// Public half of the connector's credentials.
        newt_id: String,
        /// The site's address inside the tunnels.
        address: Ipv4Addr,
        /// Off = no tunnel.
        enabled: bool,
        /// The connector that last registered.
        connector: Option<Connector>,
        /// The home node; none before the site is placed.
        home: Option<NodeId>,
        /// Epoch of the placement: grows with each change. None before the site is placed.
        epoch: Option<u64>,
        /// The standby nodes, best first.
        standbys: Vec<NodeId>,
        /// When it was created.
        created_at: Moment,
        /// Nodes that connect to its targets directly; an empty list = all data nodes, none = its connector does.
        local: Option<Vec<NodeId>>,
        /// Its region, with the same names as the regions of nodes; none = not set.
        region: Option<Slug>,
        /// What it can publish with blueprints and labels; missing = nothing.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        blueprints: Option<crate::SiteBlueprints>,
        /// The ports that it can open only in the VPN; missing = it can't publish private resources.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        blueprint_private_ports: Option<std::collections::BTreeSet<pangolin_core::model::PortName>>,
        /// Whether its private resources can be networks with any ports; missing = no.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        blueprint_networks: bool,
        /// The refused and unused parts of its blueprints, by source: `file`, `labels` or `provisioning`.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        blueprint_warnings: BTreeMap<String, Vec<String>>,
        /// All settings. Only the routes that get and update this one object return them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsOf<SiteSpec>>,
    }

    /// The connector that last registered for a site.
    Connector {
        /// Version that it reports.
        version: String,
        /// Whether it keeps tunnels to several nodes at the same time.
        multi_homed: bool,
        /// When its key was first seen.
        since: Moment,
    }

    /// Response to `PUT /org/{orgId}/site` and `POST /site/{siteId}/secret`.
    CreatedSite {
        /// The site.
        #[serde(flatten)]
        site: Site,
        /// Secret half of the connector's credentials. Shown only once: none in the response to a repeated request.
        secret: Option<String>,
        /// Address to which the connector connects, such as `https://pangolin.example.com`.
        endpoint: String,
        /// The certificate of this address is from the cluster's internal issuer, so connectors must trust that issuer.
        #[serde(default)]
        internal_certificate: bool,
    }

    /// Response to `GET /org/{orgId}/sites`.
    SiteList {
        /// The sites, by id.
        sites: Vec<Site>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A domain.
    Domain {
        /// Id.
        domain_id: DomainId,
        /// Owner.
        org_id: Slug,
        /// The domain.
        base_domain: HostName,
        /// When it was created.
        created_at: Moment,
    }

    /// Response to `GET /org/{orgId}/domains`.
    DomainList {
        /// The domains, by id.
        domains: Vec<Domain>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A resource.
    Resource {
        /// Id.
        resource_id: ResourceId,
        /// Short name, unique in the organisation.
        nice_id: Slug,
        /// Owner.
        org_id: Slug,
        /// Display name.
        name: String,
        /// The domain it belongs to.
        domain_id: DomainId,
        /// The labels before the domain; none = the domain itself.
        subdomain: Option<String>,
        /// Its full host name.
        full_domain: HostName,
        /// Its further host names.
        #[serde(default)]
        aliases: Vec<HostName>,
        /// Off = not in DNS and not routed.
        enabled: bool,
        /// Its targets.
        target_ids: Vec<TargetId>,
        /// When it was created.
        created_at: Moment,
        /// How DNS selects nodes for its name.
        #[serde(default)]
        answers: AnswerPolicy,
        /// How requests are distributed among equally healthy targets.
        balancing: Balancing,
        /// Its open ports: `25565/tcp`, `53/udp`, `tls`.
        ports: Vec<String>,
        /// Its ports inside the VPN.
        #[serde(default)]
        private_ports: Vec<String>,
        /// The addresses of its network, such as `10.0.0.0/24`, if it is one.
        #[serde(default)]
        network_addresses: Option<String>,
        /// It has ports, but neither a web target nor a redirect.
        #[serde(default)]
        only_ports: bool,
        /// It has no targets or ports, and redirects every path. It does not count as an application.
        #[serde(default)]
        only_redirects: bool,
        /// The header fields that are set in requests to its targets.
        #[serde(default)]
        request_headers: Vec<HeaderField>,
        /// The header fields that are set in responses to visitors.
        #[serde(default)]
        response_headers: Vec<HeaderField>,
        /// Its redirects.
        #[serde(default)]
        redirects: Vec<Redirect>,
        /// Whether visitors need permission.
        #[serde(default)]
        access: AccessMode,
        /// Whether its requests are logged. Missing: the version of the node has no request log.
        #[serde(default)]
        request_log: bool,
        /// Whether nodes compress its responses.
        #[serde(default)]
        compression: bool,
        /// The middlewares that Traefik applies to its requests.
        #[serde(default)]
        middlewares: Vec<String>,
        /// When visitors get the maintenance page.
        #[serde(default)]
        maintenance: crate::Maintenance,
        /// All settings. Only the routes that get and update this one object return them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsOf<ResourceSpec>>,
    }

    /// Response to `GET /org/{orgId}/resources`.
    ResourceList {
        /// The resources, by id.
        resources: Vec<Resource>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A target.
    Target {
        /// Id.
        target_id: TargetId,
        /// The resource that uses it.
        resource_id: ResourceId,
        /// The site whose connector connects to it.
        site_id: SiteId,
        /// Protocol of the connection to it.
        method: Method,
        /// Host name or address as seen from the site.
        ip: String,
        /// Its port.
        port: u16,
        /// Port on the site's tunnel address where the connector listens for it.
        internal_port: u16,
        /// Off = gets no traffic.
        enabled: bool,
        /// Its health check; none = not checked.
        health_check: Option<HealthCheck>,
        /// Where the check differs from a `GET` at the target itself.
        #[serde(default)]
        health_request: pangolin_core::model::HealthRequest,
        /// Share of the traffic, relative to the weights of the other targets.
        weight: u16,
        /// 0 = normal use, 1 = backup, 2 = backup of the backup.
        priority: u8,
        /// Requests with this path are sent to it; none = requests that match the path of no other target.
        path: Option<String>,
        /// How the path is compared.
        path_match_type: Option<PathMatch>,
        /// What replaces the path in requests; `/` removes a prefix.
        rewrite_path: Option<String>,
        /// The `Host` header that it receives; none = that of the client.
        host_header: Option<String>,
        /// Server name of the TLS connection to it; none = its host.
        tls_server_name: Option<HostName>,
        /// Whether its certificate is verified.
        #[serde(default)]
        tls_verify: bool,
        /// The only open port whose traffic it receives; none = all that have no targets of their own.
        #[serde(default)]
        public_port: Option<u16>,
        /// Its health; none if the node carries no traffic.
        state: Option<TargetState>,
        /// All settings. Only the routes that get and update this one object return them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsOf<TargetSpec>>,
    }

    /// Response to `GET /resource/{resourceId}/targets`.
    TargetList {
        /// The targets, by id.
        targets: Vec<Target>,
        /// Position of this page in the list.
        pagination: Pagination,
    }
}

request! {
    /// Request body of `PUT /org`.
    CreateOrg {
        /// Short name, which is also its id.
        org_id: Slug,
        /// Display name; the short name by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    }

    /// Request body of `PUT /user`.
    CreateUser {
        /// E-mail address.
        email: String,
        /// Display name.
        name: String,
        /// Whether the user can administer the whole cluster.
        #[serde(default)]
        administrator: bool,
        /// Further settings, such as `memberships`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsChange<UserSpec>>,
    }

    /// Request body of `POST /org/{orgId}/user/{userId}`: makes the user a member with exactly these roles.
    SetMembership {
        /// The roles.
        role_ids: Vec<RoleId>,
    }

    /// Request body of `PUT /org/{orgId}/role`.
    CreateRole {
        /// Name.
        name: String,
        /// Whether its users can read the objects of the organisation through the API.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        viewers: bool,
    }

    /// Request body of `POST /sign-out-everyone`.
    SignOutEveryone {
        /// Where everyone must sign in again: `"cluster"` or `{"org": ORG}`.
        scope: KeyScope,
    }

    /// Request body of `PUT /api-key`.
    CreateApiKey {
        /// Name that describes its purpose.
        name: String,
        /// What it gives access to: `"cluster"` or `{"org": ORG}`.
        scope: KeyScope,
        /// Whether it can only read.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        read_only: bool,
        /// The user to whom it belongs. Only operators and keys of the cluster without an owner can choose one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        user_id: Option<UserId>,
        /// For how many seconds it works: at most 3,650 days, or 0 = without a limit. By default, it expires with the key that
        /// creates it, or never.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lifetime_seconds: Option<u64>,
        /// Public half, if the client creates its own credentials. After an unknown outcome, it can then repeat the
        /// request with the same ones. Requires `secret`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        api_key_id: Option<String>,
        /// Secret half, if the client creates its own credentials.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        secret: Option<String>,
    }

    /// Request body of `PUT /org/{orgId}/site`.
    #[derive(Default)]
    CreateSite {
        /// Display name.
        name: String,
        /// Kind of site; `newt` by default.
        #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
        kind: Option<SiteKind>,
        /// Short name; derived from the name by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nice_id: Option<Slug>,
        /// Public half of the connector's credentials, if the client creates its own credentials. After an unknown
        /// outcome, it can then repeat the request with the same ones. Requires `secret`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        newt_id: Option<String>,
        /// Secret half, if the client creates its own credentials.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        secret: Option<String>,
        /// Off = no tunnel; on by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        enabled: Option<bool>,
    }

    /// Request body of `POST /site/{siteId}/secret`. With `?inactive=true`, the response contains the new secret, but
    /// the previous one stays active until the same secret is sent without `inactive`.
    ChangeSiteSecret {
        /// The new secret, if the client creates its own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        secret: Option<String>,
    }

    /// Request body of `PUT /org/{orgId}/domain`.
    CreateDomain {
        /// The domain.
        base_domain: HostName,
    }

    /// Request body of `PUT /org/{orgId}/resource`. The name is either `fullDomain`, or `subdomain` in the domain
    /// `domainId`.
    #[derive(Default)]
    CreateResource {
        /// Display name; the full name by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// Short name; derived from the name by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nice_id: Option<Slug>,
        /// Full host name. The resource belongs to the organisation's closest domain above it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        full_domain: Option<HostName>,
        /// The domain it belongs to.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        domain_id: Option<DomainId>,
        /// The labels before the domain; none = the domain itself.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        subdomain: Option<String>,
        /// Whether it is an HTTP resource, which is the only kind.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        http: Option<bool>,
        /// Off = not in DNS and not routed; on by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        enabled: Option<bool>,
        /// `public`: everyone has access. Otherwise, nobody has until you set an access method.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        access: Option<AccessMode>,
    }

    /// Request body of `PUT /resource/{resourceId}/target`.
    #[derive(Default)]
    CreateTarget {
        /// The site whose connector connects to it.
        site_id: SiteId,
        /// Host name or address as seen from the site.
        ip: String,
        /// Its port.
        port: u16,
        /// Protocol of the connection to it; `http` by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        method: Option<Method>,
        /// Its health check; none by default.
        #[serde(default, deserialize_with = "object", skip_serializing_if = "Option::is_none")]
        health_check: Option<HealthCheck>,
        /// Off = gets no traffic; on by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        enabled: Option<bool>,
        /// Share of the traffic, relative to the weights of the other targets; 1 by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        weight: Option<u16>,
        /// 0 = normal use, 1 = backup, 2 = backup of the backup; 0 by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        priority: Option<u8>,
        /// Requests with this path are sent to it; by default, requests that match the path of no other target.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        /// How the path is compared; `prefix` by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path_match_type: Option<PathMatch>,
        /// Replaces the path in requests; `/` removes a prefix.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rewrite_path: Option<String>,
        /// The `Host` header that it receives; that of the client by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        host_header: Option<String>,
        /// Server name of the TLS connection to it; its host by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tls_server_name: Option<String>,
        /// Any further settings, with the names of `/target/{targetId}/settings`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<SettingsChange<TargetSpec>>,
    }

    /// How a target is checked: by the connector of its site, or by nodes that connect to it directly.
    #[serde(default)]
    HealthCheck {
        /// Path to request; none = only open a TCP connection.
        path: Option<String>,
        /// Seconds between checks.
        interval: u32,
        /// Timeout of a check, in seconds.
        timeout: u32,
        /// Consecutive failures after which a target is unhealthy.
        unhealthy_threshold: u32,
    }
}

/// Kinds of sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SiteKind {
    /// A private network with a connector.
    Newt,
}

impl HealthCheck {
    /// A check of `path` (none = a TCP connection) with the default times.
    #[must_use]
    pub fn of(path: Option<String>) -> Self {
        Self { path, ..Self::default() }
    }
}

impl Default for HealthCheck {
    fn default() -> Self {
        pangolin_core::model::record::HealthCheck::default().into()
    }
}

impl From<HealthCheck> for pangolin_core::model::record::HealthCheck {
    fn from(check: HealthCheck) -> Self {
        let HealthCheck { path, interval, timeout, unhealthy_threshold } = check;
        Self { path, interval, timeout, unhealthy_threshold }
    }
}

impl From<pangolin_core::model::record::HealthCheck> for HealthCheck {
    fn from(check: pangolin_core::model::record::HealthCheck) -> Self {
        let pangolin_core::model::record::HealthCheck { path, interval, timeout, unhealthy_threshold } =
            check;
        Self { path, interval, timeout, unhealthy_threshold }
    }
}

/// Distinguishes null (`Some(None)`) from a missing field (`None`).
pub(crate) fn nullable<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_fields_of_requests_are_rejected() {
        let error = serde_json::from_str::<CreateSite>(r#"{"name":"Home","color":"red"}"#);
        assert!(error.is_err_and(|e| e.to_string().contains("color")));
    }

    #[test]
    fn a_created_site_is_flat_json() {
        let site = Site {
            site_id: SiteId(4),
            nice_id: "home".parse().expect("a short name"),
            org_id: "lab".parse().expect("a short name"),
            name: "Home".into(),
            newt_id: "abcdefghijklmno".into(),
            address: Ipv4Addr::new(100, 89, 1, 0),
            enabled: true,
            connector: None,
            home: None,
            epoch: None,
            standbys: vec![],
            created_at: Moment(pangolin_core::Timestamp(0)),
            local: None,
            region: None,
            blueprints: None,
            blueprint_private_ports: None,
            blueprint_networks: false,
            settings: None,
            blueprint_warnings: BTreeMap::new(),
        };
        let created = CreatedSite {
            site,
            secret: Some("s".into()),
            endpoint: "https://p.example".into(),
            internal_certificate: true,
        };
        let value = serde_json::to_value(&created).expect("JSON");
        assert_eq!((&value["siteId"], &value["newtId"]), (&4.into(), &"abcdefghijklmno".into()));
        assert_eq!(serde_json::from_value::<CreatedSite>(value).expect("a site"), created);
    }
}
