//! Commands that change the catalog: organisations, users, sites, domains, resources, targets and record sets.

use imbl::OrdSet;

use crate::{
    model::{
        Limits, NODES_MAX, Object, Refusal, RoleSpec,
        legacy::{CatalogChange, LimitsSet},
        record::{
            ApiKey, Digest, Domain, HealthCheck, KeyScope, Method, Org, RecordKind, RecordSet, Resource,
            Role, Site, Target, User, check_record_set,
        },
    },
    state::{Applied, ClusterState, retain, tables::credential_id},
    values::{
        DnsName, DomainId, HostName, ResourceId, RoleId, SiteId, Slug, TITLE_MAX, TargetId, UserId,
        check_title, feature,
    },
};

/// Host number of the first site address in the tunnel network. Nodes use the addresses before it.
pub(crate) const SITE_FIRST: u32 = 256;
const _: () = assert!(SITE_FIRST > NODES_MAX);
/// First port on which connectors listen inside the tunnel.
pub(crate) const TUNNEL_PORT_FIRST: u16 = 40_000;

fn invalid(error: impl ToString) -> Refusal {
    Refusal::Invalid(error.to_string())
}

fn target_address(host: &str, port: u16) -> Result<(), Refusal> {
    let address = host.parse::<std::net::IpAddr>().is_ok();
    let name = host.parse::<HostName>().is_ok_and(|name| !name.is_wildcard());
    if !address && !name {
        return Err(Refusal::Invalid(format!("{host:?} is neither an IP address nor a host name")));
    }
    if port == 0 {
        return Err(Refusal::Invalid("a target's port lies between 1 and 65535".into()));
    }
    Ok(())
}

fn health_check(check: Option<&HealthCheck>) -> Result<(), Refusal> {
    let Some(check) = check else { return Ok(()) };
    if let Some(path) = &check.path
        && (!path.starts_with('/')
            || path.len() > TITLE_MAX * 8
            || path.chars().any(|c| c.is_control() || c == ' '))
    {
        return Err(Refusal::Invalid(format!(
            "{path:?} is not a path to check: it begins with / and has no blanks"
        )));
    }
    let sane = |n: u32| (1..=86_400).contains(&n);
    if !sane(check.interval) || !sane(check.timeout) || !(1..=100).contains(&check.unhealthy_threshold) {
        return Err(Refusal::Invalid(
            "a health check has an interval and a timeout of 1 to 86400 seconds and a threshold of 1 to 100"
                .into(),
        ));
    }
    Ok(())
}

impl ClusterState {
    pub(crate) fn change_catalog(&mut self, change: &CatalogChange) -> Applied {
        use CatalogChange as C;
        match change {
            C::OrgCreated { id, name } => self.create_org(id, name),
            C::OrgChanged { id, name } => self.change_org(id, name),
            C::OrgRemoved(id) => self.remove_org(id),
            C::UserCreated { id, email, name, administrator } => {
                self.create_user(*id, email, name, *administrator)
            }
            C::UserChanged { id, name, administrator } => self.change_user(*id, name, *administrator),
            C::UserRemoved(id) => {
                let user = self.principals.users.remove(id).ok_or(Refusal::NotFound(Object::User(*id)))?;
                self.derived.index.remove_user(&user);
                self.forget_account(*id);
                Ok(None)
            }
            C::RoleCreated { id, org, name } => self.create_role(*id, org, name, false),
            C::RoleRemoved(id) => self.remove_role(*id),
            C::MembershipSet { user, org, roles } => self.set_membership(*user, org, roles.as_deref()),
            C::ApiKeyCreated { id, name, scope, secret } => self.create_api_key(id, name, scope, *secret),
            C::ApiKeyRemoved(id) => self
                .principals
                .api_keys
                .remove(id)
                .map(|_| None)
                .ok_or_else(|| Refusal::NotFound(Object::ApiKey(id.clone()))),
            C::SiteCreated { id, org, nice_id, name, connector_id, connector_secret } => {
                self.create_site(*id, org, nice_id.as_ref(), name, connector_id, *connector_secret)
            }
            C::SiteChanged { id, name, enabled } => self.change_site(*id, name, *enabled),
            C::SiteSecretChanged { id, connector_secret } => {
                self.change_site_secret(*id, *connector_secret)?;
                Ok(None)
            }
            C::SiteRemoved(id) => self.remove_site(*id),
            C::DomainCreated { id, org, name } => self.create_domain(*id, org, name),
            C::DomainRemoved(id) => self.remove_domain(*id),
            C::ResourceCreated { id, org, nice_id, name, domain, host } => {
                self.create_resource(*id, org, nice_id.as_ref(), name, *domain, host)
            }
            C::ResourceChanged { id, name, enabled } => self.change_resource(*id, name, *enabled),
            C::ResourceRemoved(id) => self.remove_resource(*id),
            C::TargetCreated { id, resource, site, method, host, port, health_check } => {
                let address = TargetAddress { method: *method, host, port: *port, health_check };
                self.create_target(*id, *resource, *site, &address)
            }
            C::TargetChanged { id, method, host, port, enabled, health_check } => {
                let address = TargetAddress { method: *method, host, port: *port, health_check };
                self.change_target(*id, &address, *enabled)
            }
            C::TargetRemoved(id) => self.remove_target(*id),
            C::RecordSetSet { name, kind, set } => {
                self.set_record_set(&name.clone().into(), *kind, set.as_ref())
            }
        }
    }

    fn title(&self, kind: &'static str, text: &str) -> Result<String, Refusal> {
        check_title(kind, text, self.feature_level).map_err(invalid)?;
        Ok(text.trim().to_owned())
    }

    // --- organisations, users, roles, keys ---

    pub(crate) fn need_org(&self, id: &Slug) -> Result<(), Refusal> {
        if self.principals.orgs.contains_key(id) {
            Ok(())
        } else {
            Err(Refusal::NotFound(Object::Org(id.clone())))
        }
    }

    fn create_org(&mut self, id: &Slug, name: &str) -> Applied {
        if self.principals.orgs.contains_key(id) {
            return Err(Refusal::Exists(Object::Org(id.clone())));
        }
        let org = Org { id: id.clone(), name: self.title("name", name)?, created_at: self.time };
        self.principals.orgs.insert(id.clone(), org);
        self.create_role(None, id, RoleSpec::ADMINISTRATORS, true)?;
        Ok(Some(Object::Org(id.clone())))
    }

    fn change_org(&mut self, id: &Slug, name: &str) -> Applied {
        let name = self.title("name", name)?;
        self.principals.orgs.get_mut(id).ok_or_else(|| Refusal::NotFound(Object::Org(id.clone())))?.name =
            name;
        Ok(None)
    }

    fn remove_org(&mut self, id: &Slug) -> Applied {
        self.need_org(id)?;
        let this = || Object::Org(id.clone());
        if let Some(site) = self.connectivity.sites.values().find(|site| site.org == *id) {
            return Err(Refusal::InUse(this(), Object::Site(site.id)));
        }
        if let Some(resource) = self.publishing.resources.values().find(|resource| resource.org == *id) {
            return Err(Refusal::InUse(this(), Object::Resource(resource.id)));
        }
        if let Some(domain) = self.name_service.domains.values().find(|domain| domain.org == *id) {
            return Err(Refusal::InUse(this(), Object::Domain(domain.id)));
        }
        let scope = KeyScope::Org(id.clone());
        let roles: Vec<RoleId> =
            self.principals.roles.values().filter(|role| role.org == *id).map(|role| role.id).collect();
        for role in roles.iter().filter_map(|id| self.principals.roles.remove(id)) {
            self.derived.index.remove_role(&role);
        }
        retain(&mut self.principals.api_keys, |_, key| key.scope != scope);
        let members: Vec<UserId> = self
            .principals
            .users
            .values()
            .filter(|user| user.memberships.contains_key(id))
            .map(|user| user.id)
            .collect();
        for user in members {
            if let Some(user) = self.principals.users.get_mut(&user) {
                user.memberships.remove(id);
            }
        }
        self.principals.orgs.remove(id);
        self.tidy_tunnels();
        self.tidy_sign_in();
        Ok(None)
    }

    pub(crate) fn create_user(
        &mut self,
        id: Option<UserId>,
        email: &str,
        name: &str,
        administrator: bool,
    ) -> Applied {
        let email = self.title("e-mail address", email)?.to_lowercase();
        if !email.split_once('@').is_some_and(|(local, domain)| !local.is_empty() && !domain.is_empty()) {
            return Err(Refusal::Invalid(format!("{email:?} is not an e-mail address")));
        }
        if let Some(other) = self.derived.index.user_of(&email) {
            return Err(Refusal::NameTaken { name: email, by: Object::User(other) });
        }
        let name = self.title("name", name)?;
        let id = UserId(self.number(
            id.map(|id| id.0),
            |s| &s.principals.users,
            UserId,
            |n| Object::User(UserId(n)),
        )?);
        let memberships = imbl::OrdMap::new();
        let created_at = self.time;
        let user = User { id, email, name, administrator, memberships, created_at };
        self.derived.index.add_user(&user);
        self.principals.users.insert(id, user);
        Ok(Some(Object::User(id)))
    }

    fn change_user(&mut self, id: UserId, name: &str, administrator: bool) -> Applied {
        let name = self.title("name", name)?;
        let user = self.principals.users.get_mut(&id).ok_or(Refusal::NotFound(Object::User(id)))?;
        user.name = name;
        user.administrator = administrator;
        Ok(None)
    }

    fn create_role(&mut self, id: Option<RoleId>, org: &Slug, name: &str, administrators: bool) -> Applied {
        self.need_org(org)?;
        let name = self.title("name", name)?;
        if let Some(other) = self.derived.index.role_called(org, &name) {
            return Err(Refusal::NameTaken { name, by: Object::Role(other) });
        }
        let id = RoleId(self.number(
            id.map(|id| id.0),
            |s| &s.principals.roles,
            RoleId,
            |n| Object::Role(RoleId(n)),
        )?);
        let role = Role { id, org: org.clone(), name, administrators };
        self.derived.index.add_role(&role);
        self.principals.roles.insert(id, role);
        Ok(Some(Object::Role(id)))
    }

    fn remove_role(&mut self, id: RoleId) -> Applied {
        let role = self.principals.roles.get(&id).ok_or(Refusal::NotFound(Object::Role(id)))?;
        if role.administrators {
            return Err(Refusal::Invalid("the administrators' role of an organisation stays".into()));
        }
        let holders: Vec<UserId> = self
            .principals
            .users
            .values()
            .filter(|user| user.memberships.values().any(|roles| roles.contains(&id)))
            .map(|user| user.id)
            .collect();
        for holder in holders {
            if let Some(user) = self.principals.users.get_mut(&holder) {
                let kept =
                    user.memberships.iter().map(|(org, roles)| (org.clone(), roles.without(&id))).collect();
                user.memberships = kept;
            }
        }
        if let Some(role) = self.principals.roles.remove(&id) {
            self.derived.index.remove_role(&role);
        }
        self.tidy_sign_in();
        Ok(None)
    }

    fn set_membership(&mut self, user: UserId, org: &Slug, roles: Option<&[RoleId]>) -> Applied {
        self.need_org(org)?;
        for id in roles.unwrap_or_default() {
            if self.principals.roles.get(id).is_none_or(|role| role.org != *org) {
                return Err(Refusal::NotFound(Object::Role(*id)));
            }
        }
        let record = self.principals.users.get_mut(&user).ok_or(Refusal::NotFound(Object::User(user)))?;
        match roles {
            Some(roles) => {
                record.memberships.insert(org.clone(), roles.iter().copied().collect::<OrdSet<_>>())
            }
            None => record.memberships.remove(org),
        };
        Ok(None)
    }

    fn create_api_key(&mut self, id: &str, name: &str, scope: &KeyScope, secret: Digest) -> Applied {
        credential_id(id)?;
        let name = self.title("name", name)?;
        if let KeyScope::Org(org) = scope {
            self.need_org(org)?;
        }
        if self.principals.api_keys.contains_key(id) {
            return Err(Refusal::Exists(Object::ApiKey(id.to_owned())));
        }
        let key = ApiKey { id: id.to_owned(), name, scope: scope.clone(), secret, created_at: self.time };
        self.principals.api_keys.insert(id.to_owned(), key);
        Ok(Some(Object::ApiKey(id.to_owned())))
    }

    // --- sites ---

    fn site_mut(&mut self, id: SiteId) -> Result<&mut Site, Refusal> {
        self.connectivity.sites.get_mut(&id).ok_or(Refusal::NotFound(Object::Site(id)))
    }

    /// Returns the given short name if it is free, or one that is derived from the display name. A number is appended
    /// if necessary.
    pub(crate) fn nice_id(
        &self,
        what: &str,
        given: Option<&Slug>,
        name: &str,
        taken: impl Fn(&Slug) -> Option<Object>,
    ) -> Result<Slug, Refusal> {
        if let Some(given) = given {
            return match taken(given) {
                Some(by) => Err(Refusal::NameTaken { name: given.to_string(), by }),
                None => Ok(given.clone()),
            };
        }
        let base = match Slug::from_title(name) {
            // In commands, a number means an ID. Nodes at the first feature level do not have this rule.
            Some(slug) if slug.is_number() && self.feature_level >= feature::SECOND => {
                format!("{what}-{slug}")
            }
            slug => slug.map_or_else(|| "unnamed".to_owned(), String::from),
        };
        let stem: String = base.chars().take(crate::values::SLUG_MAX - 6).collect();
        let candidates = std::iter::once(base).chain((2..100_000).map(|n| format!("{stem}-{n}")));
        candidates.filter_map(|text| text.parse().ok()).find(|slug| taken(slug).is_none()).ok_or_else(|| {
            Refusal::Invalid(format!("no short name is left that resembles {name:?}: give one"))
        })
    }

    pub(crate) fn create_site(
        &mut self,
        id: Option<SiteId>,
        org: &Slug,
        nice_id: Option<&Slug>,
        name: &str,
        connector_id: &str,
        connector_secret: Digest,
    ) -> Applied {
        self.need_org(org)?;
        credential_id(connector_id)?;
        let name = self.title("name", name)?;
        let nice_id = self.nice_id("site", nice_id, &name, |slug| {
            self.derived.index.site_called(org, slug).map(Object::Site)
        })?;
        if let Some(other) = self.site_of_connector(connector_id) {
            return Err(Refusal::NameTaken { name: connector_id.to_owned(), by: Object::Site(other.id) });
        }
        let address = self.free_site_address()?;
        let id = SiteId(self.number(
            id.map(|id| id.0),
            |s| &s.connectivity.sites,
            SiteId,
            |n| Object::Site(SiteId(n)),
        )?);
        let site = Site {
            id,
            org: org.clone(),
            nice_id,
            name,
            connector_id: connector_id.to_owned(),
            connector_secret,
            address,
            enabled: true,
            config_version: self.revision.index,
            created_at: self.time,
        };
        self.derived.index.add_site(&site);
        self.connectivity.sites.insert(id, site);
        Ok(Some(Object::Site(id)))
    }

    fn free_site_address(&self) -> Result<std::net::Ipv4Addr, Refusal> {
        self.free_site_address_except(self.connectivity.sites.values().map(|site| site.address))
    }

    /// Returns an address for a site that is not in `taken`.
    pub(crate) fn free_site_address_except(
        &self,
        taken: impl Iterator<Item = std::net::Ipv4Addr>,
    ) -> Result<std::net::Ipv4Addr, Refusal> {
        let size = self
            .setup
            .settings
            .as_ref()
            .map_or(0, |s| 1u64 << (32 - u32::from(s.tunnel_network.prefix_len())));
        // The first 256 addresses are for nodes, and the last one is the broadcast address.
        let first = SITE_FIRST;
        let last = u32::try_from(size.saturating_sub(2)).unwrap_or(u32::MAX);
        self.free_address(first, last, taken)
            .ok_or(Refusal::Limit { what: "sites".into(), limit: u64::from(last.saturating_sub(first)) + 1 })
    }

    pub(crate) fn change_site_secret(&mut self, id: SiteId, secret: Digest) -> Result<(), Refusal> {
        self.site_mut(id)?.connector_secret = secret;
        Ok(())
    }

    fn change_site(&mut self, id: SiteId, name: &str, enabled: bool) -> Applied {
        let name = self.title("name", name)?;
        let index = self.revision.index;
        let site = self.site_mut(id)?;
        site.name = name;
        site.enabled = enabled;
        site.config_version = index;
        Ok(None)
    }

    fn remove_site(&mut self, id: SiteId) -> Applied {
        if let Some(target) = self.targets_at(id).next() {
            return Err(Refusal::InUse(Object::Site(id), Object::Target(target.id)));
        }
        let site = self.connectivity.sites.remove(&id).ok_or(Refusal::NotFound(Object::Site(id)))?;
        self.derived.index.remove_site(&site);
        self.publishing.traffic.local_sites.remove(&id);
        self.connectivity.tunnels.regions.remove(&id);
        self.forget_site(id);
        Ok(None)
    }

    /// Removes the placement and the connector of a removed site. Its epochs are never used again.
    pub(crate) fn forget_site(&mut self, id: SiteId) {
        if let Some(placement) = self.connectivity.placements.remove(&id) {
            self.connectivity.epoch_floor = self.connectivity.epoch_floor.max(placement.epoch);
        }
        self.forget_connector(id);
        self.connectivity.invitations.remove(&id);
    }

    /// Removes the key of a site's connector, so that nodes close its tunnels.
    pub(crate) fn forget_connector(&mut self, id: SiteId) {
        if let Some(connector) = self.connectivity.registrations.remove(&id) {
            self.derived.index.move_tunnel_key(id, Some(connector.tunnel_key), None);
        }
    }

    /// Marks the configuration of a site's connector as changed.
    pub(crate) fn touch_site(&mut self, id: SiteId) {
        let index = self.revision.index;
        if let Some(site) = self.connectivity.sites.get_mut(&id) {
            site.config_version = index;
        }
    }

    // --- domains, resources, targets ---

    fn create_domain(&mut self, id: Option<DomainId>, org: &Slug, name: &HostName) -> Applied {
        self.need_org(org)?;
        if name.is_wildcard() || name.parent().is_none() {
            return Err(Refusal::Invalid(format!("{name} is not a domain to publish under")));
        }
        let clash = self.name_service.domains.values().find(|other| {
            other.name == *name
                || (other.org != *org && (other.name.is_within(name) || name.is_within(&other.name)))
        });
        if let Some(other) = clash {
            return Err(Refusal::NameTaken { name: name.to_string(), by: Object::Domain(other.id) });
        }
        if self.setup.settings.as_ref().is_some_and(|s| s.control_host.is_within(name) && s.zone != *name) {
            return Err(Refusal::Invalid(format!("{name} holds the cluster's control host")));
        }
        let id = DomainId(self.number(
            id.map(|id| id.0),
            |s| &s.name_service.domains,
            DomainId,
            |n| Object::Domain(DomainId(n)),
        )?);
        self.name_service
            .domains
            .insert(id, Domain { id, org: org.clone(), name: name.clone(), created_at: self.time });
        Ok(Some(Object::Domain(id)))
    }

    fn remove_domain(&mut self, id: DomainId) -> Applied {
        if let Some(resource) = self.publishing.resources.values().find(|resource| resource.domain == id) {
            return Err(Refusal::InUse(Object::Domain(id), Object::Resource(resource.id)));
        }
        self.name_service.domains.remove(&id).ok_or(Refusal::NotFound(Object::Domain(id)))?;
        self.tidy_dns();
        Ok(None)
    }

    fn create_resource(
        &mut self,
        id: Option<ResourceId>,
        org: &Slug,
        nice_id: Option<&Slug>,
        name: &str,
        domain: DomainId,
        host: &HostName,
    ) -> Applied {
        self.need_org(org)?;
        let name = self.title("name", name)?;
        let owned = self.name_service.domains.get(&domain).filter(|d| d.org == *org);
        let owned = owned.ok_or(Refusal::NotFound(Object::Domain(domain)))?;
        if !host.is_within(&owned.name) {
            return Err(Refusal::Invalid(format!("{host} does not lie in the domain {}", owned.name)));
        }
        self.check_host(host)?;
        let nice_id = self.nice_id("resource", nice_id, &name, |slug| {
            self.derived.index.resource_called(org, slug).map(Object::Resource)
        })?;
        let object = |n| Object::Resource(ResourceId(n));
        let id =
            ResourceId(self.number(id.map(|id| id.0), |s| &s.publishing.resources, ResourceId, object)?);
        let resource = Resource {
            id,
            org: org.clone(),
            nice_id,
            name,
            domain,
            host: host.clone(),
            aliases: Default::default(),
            enabled: true,
            created_at: self.time,
        };
        self.derived.index.add_resource(&resource);
        self.publishing.resources.insert(id, resource);
        Ok(Some(Object::Resource(id)))
    }

    fn check_host(&self, host: &HostName) -> Result<(), Refusal> {
        if let Some(other) = self.derived.index.resource_at(host) {
            return Err(Refusal::NameTaken { name: host.to_string(), by: Object::Resource(other) });
        }
        let is_reserved = self.second_name().is_some_and(|second| second.name.host == *host)
            || self.removed_control_hosts().contains(host);
        if is_reserved || self.setup.settings.as_ref().is_some_and(|s| s.control_host == *host) {
            return Err(Refusal::NameTaken { name: host.to_string(), by: Object::Cluster });
        }
        let node = self.topology.nodes.values().find(|node| {
            self.setup.settings.as_ref().and_then(|s| s.zone.child(node.spec.name.as_str()).ok()).as_ref()
                == Some(host)
        });
        match node {
            Some(node) => Err(Refusal::NameTaken { name: host.to_string(), by: Object::Node(node.id) }),
            None => Ok(()),
        }
    }

    fn change_resource(&mut self, id: ResourceId, name: &str, enabled: bool) -> Applied {
        let name = self.title("name", name)?;
        let resource =
            self.publishing.resources.get_mut(&id).ok_or(Refusal::NotFound(Object::Resource(id)))?;
        resource.name = name;
        resource.enabled = enabled;
        Ok(None)
    }

    fn remove_resource(&mut self, id: ResourceId) -> Applied {
        let resource =
            self.publishing.resources.remove(&id).ok_or(Refusal::NotFound(Object::Resource(id)))?;
        self.derived.index.remove_resource(&resource);
        let targets: Vec<TargetId> = self.targets_of(id).map(|target| target.id).collect();
        for target in targets {
            self.remove_target(target)?;
        }
        self.name_service.dns.policies.remove(&id);
        self.forget_traffic_of(id);
        self.forget_routing_of(id);
        self.forget_access_of(id);
        Ok(None)
    }

    fn create_target(
        &mut self,
        id: Option<TargetId>,
        resource: ResourceId,
        site: SiteId,
        address: &TargetAddress<'_>,
    ) -> Applied {
        address.check()?;
        let owner = &self
            .publishing
            .resources
            .get(&resource)
            .ok_or(Refusal::NotFound(Object::Resource(resource)))?
            .org;
        if self.connectivity.sites.get(&site).is_none_or(|site| site.org != *owner) {
            return Err(Refusal::NotFound(Object::Site(site)));
        }
        let tunnel_port =
            self.derived.index.free_port(site, TUNNEL_PORT_FIRST).ok_or_else(|| Refusal::Limit {
                what: format!("targets at site {site}"),
                limit: u64::from(u16::MAX - TUNNEL_PORT_FIRST) + 1,
            })?;
        let id = TargetId(self.number(
            id.map(|id| id.0),
            |s| &s.publishing.targets,
            TargetId,
            |n| Object::Target(TargetId(n)),
        )?);
        let target = Target {
            id,
            resource,
            site,
            method: address.method,
            host: address.host.to_owned(),
            port: address.port,
            tunnel_port,
            enabled: true,
            health_check: address.health_check.clone(),
        };
        self.derived.index.add_target(&target);
        self.publishing.targets.insert(id, target);
        self.touch_site(site);
        Ok(Some(Object::Target(id)))
    }

    fn change_target(&mut self, id: TargetId, address: &TargetAddress<'_>, enabled: bool) -> Applied {
        address.check()?;
        let target = self.publishing.targets.get_mut(&id).ok_or(Refusal::NotFound(Object::Target(id)))?;
        if (&*target.host, target.port) != (address.host, address.port) {
            self.publishing.former_targets.remove(&id);
        }
        target.method = address.method;
        address.host.clone_into(&mut target.host);
        target.port = address.port;
        target.enabled = enabled;
        target.health_check.clone_from(address.health_check);
        let site = target.site;
        self.touch_site(site);
        Ok(None)
    }

    pub(crate) fn remove_target(&mut self, id: TargetId) -> Applied {
        let target = self.publishing.targets.remove(&id).ok_or(Refusal::NotFound(Object::Target(id)))?;
        self.derived.index.remove_target(&target);
        self.publishing.traffic.shares.remove(&id);
        self.publishing.routing.targets.remove(&id);
        self.publishing.former_targets.remove(&id);
        self.touch_site(target.site);
        Ok(None)
    }

    // --- DNS ---

    pub(crate) fn set_record_set(
        &mut self,
        name: &DnsName,
        kind: RecordKind,
        set: Option<&RecordSet>,
    ) -> Applied {
        let Some(set) = set else {
            let removed = self.name_service.record_sets.remove(&(name.clone(), kind));
            return removed.map(|_| None).ok_or_else(|| Refusal::NotFound(Object::RecordSet(name.clone())));
        };
        let served = self.setup.settings.as_ref().is_some_and(|s| name.is_within(&s.zone))
            || self.name_service.domains.values().any(|domain| name.is_within(&domain.name));
        if !served {
            return Err(Refusal::Invalid(format!("{name} does not lie in a zone of this cluster")));
        }
        check_record_set(kind, set)?;
        // Record sets are sorted by name and type, so this range contains only the sets of this name.
        let of_name = (name.clone(), RecordKind::A)..=(name.clone(), RecordKind::Other(u16::MAX));
        let alias_beside_others = self.name_service.record_sets.range(of_name).any(|((_, other), _)| {
            *other != kind && (kind == RecordKind::Cname || *other == RecordKind::Cname)
        });
        if alias_beside_others || (kind == RecordKind::Cname && set.data.len() != 1) {
            return Err(Refusal::Invalid(format!("a CNAME stands alone at {name} (RFC 2181 §10.1)")));
        }
        self.name_service.record_sets.insert((name.clone(), kind), set.clone());
        Ok(Some(Object::RecordSet(name.clone())))
    }

    pub(crate) fn set_limits(&mut self, set: &LimitsSet) -> Applied {
        self.need_org(&set.org)?;
        set.limits.check().map_err(|error| Refusal::Invalid(error.into()))?;
        // Default limits are not stored, so equal states have equal bytes.
        if set.limits == Limits::default() {
            self.principals.org_limits.remove(&set.org);
        } else {
            self.principals.org_limits.insert(set.org.clone(), set.limits);
        }
        Ok(None)
    }
}

/// Address, protocol and health check of a target.
struct TargetAddress<'a> {
    method: Method,
    host: &'a str,
    port: u16,
    health_check: &'a Option<HealthCheck>,
}

impl TargetAddress<'_> {
    fn check(&self) -> Result<(), Refusal> {
        target_address(self.host, self.port)?;
        health_check(self.health_check.as_ref())
    }
}
