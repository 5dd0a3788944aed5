//! Reads settings from the tables, and finds the objects whose entries have changed.

use std::collections::BTreeSet;

use imbl::{OrdMap, ordmap::DiffItem};

use super::write::NO_SECRET;
use crate::{
    model::{
        AccessSpec, ApiKeySpec, CapacitySpec, ClusterSpec, DomainSpec, IssuerSpec, Key, MailSpec, OrgSpec,
        PortName, PortSpec, ProviderSpec, RecordSetSpec, RedirectSpec, ResourceSpec, RoleSpec, Secret,
        SiteSpec, Spec, TargetSpec, UserSpec, UsersSpec, ZoneSpec, access::AccessSettings, record::KeyScope,
    },
    state::ClusterState,
    values::{HostName, ResourceId, SiteId, Slug, TargetId},
};

#[allow(clippy::needless_update, reason = "later settings get their defaults")]
impl ClusterState {
    /// Returns the settings of an object that the tables contain.
    pub(crate) fn read_tables(&self, key: &Key) -> Option<Spec> {
        Some(match key {
            Key::Cluster => self.read_cluster()?.into(),
            Key::Node(id) => {
                let capacity = self.tunnels.capacity(self.nodes().get(id)?.id);
                CapacitySpec { weight: capacity.weight, sites: capacity.sites, ..CapacitySpec::default() }
                    .into()
            }
            Key::Org(id) => self.read_org(id)?.into(),
            Key::Role(id) => {
                let role = self.roles.get(id)?.clone();
                RoleSpec { administrators: role.administrators, ..RoleSpec::new(role.org, role.name) }.into()
            }
            Key::User(id) => {
                let user = self.users.get(id)?.clone();
                let memberships =
                    user.memberships.into_iter().map(|(org, roles)| (org, roles.into_iter().collect()));
                let email = user.email;
                let name = user.name;
                let administrator = user.administrator;
                UserSpec {
                    email,
                    name,
                    administrator,
                    memberships: memberships.collect(),
                    ..UserSpec::default()
                }
                .into()
            }
            Key::ApiKey(id) => {
                let key = self.api_keys.get(id)?.clone();
                let org = if let KeyScope::Org(org) = key.scope { Some(org) } else { None };
                ApiKeySpec::new(key.name, org, key.secret).into()
            }
            Key::Site(id) => self.read_site(*id)?.into(),
            Key::Domain(id) => {
                let domain = self.domains.get(id)?.clone();
                DomainSpec::new(domain.org, domain.name).into()
            }
            Key::Zone(zone) => self.read_zone(zone)?.into(),
            Key::RecordSet(name, kind) => {
                RecordSetSpec::from(self.record_sets.get(&(name.clone(), *kind))?).into()
            }
            Key::Resource(id) => self.read_resource(*id)?.into(),
            Key::Target(id) => self.read_target(*id)?.into(),
            Key::Issuer(name) => {
                let (position, issuer) =
                    self.issuance.issuers.iter().enumerate().find(|(_, known)| known.name == *name)?;
                IssuerSpec::of(position, issuer).into()
            }
            Key::Provider(id) => ProviderSpec::from(self.identity.providers.get(id)?.clone()).into(),
            Key::Mail => MailSpec::from(self.identity.mail.clone()?).into(),
            _ => return None,
        })
    }

    fn read_cluster(&self) -> Option<ClusterSpec> {
        self.cluster()?;
        Some(ClusterSpec {
            autopilot: self.autopilot,
            proxies: self.proxies.clone().into_iter().collect(),
            regions: self.dns.regions.clone().into_iter().collect(),
            ..ClusterSpec::default()
        })
    }

    fn read_org(&self, id: &Slug) -> Option<OrgSpec> {
        let rules = self.accounts.orgs.get(id).copied().unwrap_or_default();
        Some(OrgSpec {
            name: self.orgs.get(id)?.name.clone(),
            limits: self.tenancy.get(id).copied().unwrap_or_default(),
            second_factor: rules.second_factor,
            session_limit_seconds: rules.session_limit,
            ..OrgSpec::default()
        })
    }

    fn read_site(&self, id: SiteId) -> Option<SiteSpec> {
        let site = self.sites.get(&id)?.clone();
        Some(SiteSpec {
            nice_id: Some(site.nice_id),
            enabled: site.enabled,
            region: self.tunnels.regions.get(&id).cloned(),
            local: self.traffic.local_sites.get(&id).map(|nodes| nodes.iter().copied().collect()),
            connector_secret: (site.connector_secret != NO_SECRET).then_some(Secret(site.connector_secret)),
            ..SiteSpec::new(site.org, site.name, site.connector_id)
        })
    }

    fn read_zone(&self, zone: &HostName) -> Option<ZoneSpec> {
        let spec = ZoneSpec {
            signing_key: self.dns.zone_keys.get(zone).cloned().map(Secret),
            secondaries: self.dns.secondaries_of(zone).map(|(address, key)| (address, key.clone())).collect(),
            ..ZoneSpec::default()
        };
        (spec != ZoneSpec::default()).then_some(spec)
    }

    fn read_resource(&self, id: ResourceId) -> Option<ResourceSpec> {
        let resource = self.resources.get(&id)?.clone();
        let headers = self.routing.headers(id);
        let redirects =
            self.routing.redirects_of(id).map(|(rule, redirect)| RedirectSpec::of(rule, redirect));
        let ports =
            self.traffic.ports_of(id).map(|(kind, rules)| (PortName(kind), PortSpec::of(kind, rules)));
        Some(ResourceSpec {
            nice_id: Some(resource.nice_id),
            name: resource.name,
            enabled: resource.enabled,
            answers: self.dns.policy(id),
            balancing: self.traffic.balancing(id),
            access: self.read_access(id),
            ports: ports.collect(),
            request_headers: headers.request,
            response_headers: headers.response,
            redirects: redirects.collect(),
            ..ResourceSpec::new(resource.org, resource.domain, resource.host)
        })
    }

    fn read_access(&self, id: ResourceId) -> AccessSpec {
        let settings = self.accesses.settings.get(&id).cloned().unwrap_or_else(AccessSettings::public);
        let sign_in = self.accounts.resources.get(&id).cloned().map(|sign_in| UsersSpec {
            members: sign_in.members,
            users: sign_in.users,
            roles: sign_in.roles,
            second_factor: sign_in.second_factor,
            ..UsersSpec::default()
        });
        AccessSpec {
            public: settings.public,
            pin: settings.pin.map(|pin| Secret(pin.hash)),
            password: settings.password.map(|password| Secret(password.hash)),
            basic: settings.basic.into_iter().map(|(user, hash)| (user, Secret(hash))).collect(),
            sign_in,
            guests: self.identity.guests.get(&id).cloned().unwrap_or_default(),
            rules: settings.rules,
            origins: settings.origins,
            isolated_grace_seconds: settings.isolated_grace,
            requests_per_minute: settings.requests_per_minute,
            ..AccessSpec::default()
        }
    }

    fn read_target(&self, id: TargetId) -> Option<TargetSpec> {
        let target = self.targets.get(&id)?.clone();
        let share = self.traffic.share(id);
        let routing = self.routing.target(id);
        Some(TargetSpec {
            method: target.method,
            enabled: target.enabled,
            health_check: target.health_check,
            weight: share.weight,
            priority: share.priority,
            path_match_type: routing.path.as_ref().map(|rule| rule.kind),
            path: routing.path.map(|rule| rule.path),
            rewrite_path: routing.rewrite,
            host_header: routing.host_header,
            tls_server_name: routing.server_name.map(String::from),
            ..TargetSpec::new(target.resource, target.site, target.host, target.port)
        })
    }

    /// Returns the objects with other entries than in `before`. The maps are persistent, so only the parts that the two
    /// states do not share are compared.
    pub(crate) fn changed_in_tables(&self, before: &Self) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        macro_rules! compare {
            ($($($table:ident).+ => $key:expr;)*) => {$(
                add_differences(&before.$($table).+, &self.$($table).+, $key, &mut keys);
            )*};
        }
        let resource = |id: &ResourceId| Key::Resource(*id);
        let org = |id: &Slug| Key::Org(id.clone());
        let site = |id: &SiteId| Key::Site(*id);
        let target = |id: &TargetId| Key::Target(*id);
        compare! {
            proxies => |_| Key::Cluster;
            dns.regions => |_| Key::Cluster;
            tunnels.capacities => |id| Key::Node(*id);
            orgs => org;
            tenancy => org;
            accounts.orgs => org;
            roles => |id| Key::Role(*id);
            users => |id| Key::User(*id);
            api_keys => |id| Key::ApiKey(id.clone());
            sites => site;
            tunnels.regions => site;
            traffic.local_sites => site;
            domains => |id| Key::Domain(*id);
            dns.zone_keys => |zone| Key::Zone(zone.clone());
            dns.secondaries => |(zone, _)| Key::Zone(zone.clone());
            record_sets => |(name, kind)| Key::RecordSet(name.clone(), *kind);
            resources => resource;
            dns.policies => resource;
            traffic.balancing => resource;
            traffic.ports => |(id, _)| Key::Resource(*id);
            routing.headers => resource;
            routing.redirects => |(id, _)| Key::Resource(*id);
            accesses.settings => resource;
            accounts.resources => resource;
            identity.guests => resource;
            targets => target;
            traffic.shares => target;
            routing.targets => target;
            identity.providers => |id| Key::Provider(id.clone());
        }
        add_differences(before.nodes(), self.nodes(), |id| Key::Node(*id), &mut keys);
        if before.autopilot != self.autopilot || before.cluster().is_none() {
            keys.insert(Key::Cluster);
        }
        if before.identity.mail != self.identity.mail {
            keys.insert(Key::Mail);
        }
        if before.issuance.issuers != self.issuance.issuers {
            let issuers = before.issuance.issuers.iter().chain(&self.issuance.issuers);
            keys.extend(issuers.map(|issuer| Key::Issuer(issuer.name.clone())));
        }
        keys
    }
}

fn add_differences<K: Ord, V: PartialEq>(
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
    key: impl Fn(&K) -> Key,
    keys: &mut BTreeSet<Key>,
) {
    for item in before.diff(after) {
        let (DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. }) = item;
        keys.insert(key(id));
    }
}
