//! Translates a batch into the command of feature level 1 or 2 that has the same effect.
//!
//! Each of these commands changes only some settings of one object. So this code lists the commands that might fit, and tries
//! them on a copy of the state. A missing command can only cause a refusal, never a wrong change.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    commands::{CatalogChange, LimitsSet, RoutingChange, TrafficChange},
    object::{Action, HealthCheckPatch, ObjectChange, Patch, TargetPatch},
    tables::TargetRoutingPatch,
};
use crate::{
    Actor, Body, ClusterState, DnsName, Refusal, ResourceId, SiteId,
    access::{
        account::{AccountChange, SignInRules},
        identity::IdentityChange,
    },
    certificates::{CertificatesChange, Issuer},
    cluster::tunnels::TunnelsChange,
    feature,
    model::{
        self, Batch, ClusterSpec, Key, ResourceSpec, Secret, SiteSpec, Spec, TargetSpec, dns::DnsChange,
    },
    record::{KeyScope, RecordKind},
};

/// Returns the command for the feature level of `state` that changes the same settings as `batch`. `None` if there is none.
///
/// # Errors
/// The batch or the command would be refused.
pub fn command_for(state: &ClusterState, batch: &Batch, actor: &Actor) -> Result<Option<Body>, Refusal> {
    let [operation] = batch.operations.as_slice() else { return Ok(None) };
    let wanted = state.preview(batch, actor.clone())?;
    let is_new = |key: &&Key| key.kind() == operation.key.kind() && operation.expected.is_none();
    // A new object has its final ID now.
    let key = state.spec_changes(&wanted).map(|change| change.key).find(is_new);
    let key = key.filter(|_| operation.key.id().is_some()).unwrap_or(&operation.key);
    let mut candidates = Candidates { state, wanted: &wanted, key, bodies: Vec::new() };
    let given = match &operation.action {
        model::Action::Put { settings, .. } => serde_json::from_str(settings).ok(),
        _ => None,
    };
    candidates.list(given.and_then(|json| Spec::from_json(key.kind(), &json).ok()).as_ref());
    let mut refusal = None;
    for body in candidates.bodies.into_iter().filter(|body| body.feature_level() <= state.feature_level()) {
        match state.after(body.clone(), actor.clone()) {
            Ok(after) if after.spec_changes(&wanted).next().is_none() => return Ok(Some(body)),
            Ok(_) => {}
            Err(refused) => refusal = refusal.or(Some(refused)),
        }
    }
    refusal.map_or(Ok(None), Err)
}

/// Returns the new value if it differs.
fn changed<T: Clone + PartialEq>(before: &T, after: &T) -> Option<T> {
    (before != after).then(|| after.clone())
}

/// Returns the entries that differ, with their new values.
fn entries<K: Clone + Ord, V: Clone + PartialEq>(
    before: &BTreeMap<K, V>,
    after: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let keys: BTreeSet<&K> = before.keys().chain(after.keys()).collect();
    let keys = keys.into_iter().filter(|key| before.get(key) != after.get(key));
    keys.map(|key| (key.clone(), after.get(key).cloned())).collect()
}

/// The commands that might change one object from `state` to `wanted`. If nothing changes, one of them has no effect.
struct Candidates<'a> {
    state: &'a ClusterState,
    wanted: &'a ClusterState,
    key: &'a Key,
    bodies: Vec<Body>,
}

impl Candidates<'_> {
    fn add<T>(&mut self, body: fn(Box<T>) -> Body, change: T) {
        self.bodies.push(body(Box::new(change)));
    }

    /// Adds an action on condition that the object has not changed. Level 1 has no conditions.
    fn action(&mut self, action: Action) {
        let object = self.key.object();
        let tag = self.state.tag(&object).filter(|_| self.state.feature_level() >= feature::SECOND);
        match (tag.map(|tag| (object, tag)), action) {
            (None, Action::Catalog(change)) => self.add(Body::Catalog, change),
            (condition, action) => {
                self.bodies.extend(ObjectChange { condition, action }.into_body(self.state))
            }
        }
    }

    fn catalog(&mut self, change: CatalogChange) {
        self.action(Action::Catalog(change));
    }

    fn update(&mut self, patch: Patch) {
        self.action(Action::Update(self.key.object(), patch));
    }

    /// `given` are the settings in the batch, without the short name that `apply` derives.
    fn list(&mut self, given: Option<&Spec>) {
        let (state, wanted, key) = (self.state, self.wanted, self.key);
        match (key, state.spec(key), wanted.spec(key)) {
            (Key::Zone(zone), ..) => {
                let of_zone = state.dns.secondaries_of(zone).chain(wanted.dns.secondaries_of(zone));
                for (address, _) in of_zone {
                    let key = wanted.dns.secondaries.get(&(zone.clone(), address)).cloned();
                    self.add(Body::Dns, DnsChange::SecondarySet { zone: zone.clone(), address, key });
                }
            }
            (Key::RecordSet(name, kind), ..) => self.records(name, *kind),
            (Key::Mail, ..) => {
                self.add(Body::Identity, IdentityChange::MailSet(wanted.identity.mail.clone().map(Box::new)))
            }
            (Key::Provider(id), _, Some(_)) => {
                if let Some(provider) = wanted.identity.providers.get(id).cloned().map(Box::new) {
                    self.add(Body::Identity, IdentityChange::ProviderSet { id: id.clone(), provider });
                }
            }
            (Key::Issuer(name), _, Some(Spec::Issuer(spec))) => {
                let before =
                    state.issuance.issuers.iter().find(|known| known.name == *name).map(Issuer::digest);
                let (issuer, first) = (Box::new(spec.issuer(name.clone())), spec.position == 0);
                self.add(Body::Certificates, CertificatesChange::IssuerSet { issuer, first, before });
            }
            (_, _, None) => self.deletion(),
            (_, None, Some(_)) => given.into_iter().for_each(|new| self.creation(new)),
            (_, Some(old), Some(new)) => self.change(old, new),
        }
    }

    fn deletion(&mut self) {
        match self.key.clone() {
            Key::Org(id) => self.catalog(CatalogChange::OrgRemoved(id)),
            Key::Role(id) => self.catalog(CatalogChange::RoleRemoved(id)),
            Key::User(id) => self.catalog(CatalogChange::UserRemoved(id)),
            Key::ApiKey(id) => self.catalog(CatalogChange::ApiKeyRemoved(id)),
            Key::Site(id) => self.catalog(CatalogChange::SiteRemoved(id)),
            Key::Domain(id) => self.catalog(CatalogChange::DomainRemoved(id)),
            Key::Resource(id) => self.catalog(CatalogChange::ResourceRemoved(id)),
            Key::Target(id) => self.catalog(CatalogChange::TargetRemoved(id)),
            Key::Issuer(name) => self.add(Body::Certificates, CertificatesChange::IssuerRemoved(name)),
            Key::Provider(id) => self.add(Body::Identity, IdentityChange::ProviderRemoved(id)),
            _ => {}
        }
    }

    fn creation(&mut self, new: &Spec) {
        use CatalogChange as C;
        let mut patches = Vec::new();
        let change = match (self.key, new) {
            (Key::Org(id), Spec::Org(spec)) => C::OrgCreated { id: id.clone(), name: spec.name.clone() },
            (_, Spec::Role(spec)) => {
                C::RoleCreated { id: None, org: spec.org_id.clone(), name: spec.name.clone() }
            }
            (_, Spec::User(spec)) => {
                let (email, name) = (spec.email.clone(), spec.name.clone());
                C::UserCreated { id: None, email, name, administrator: spec.administrator }
            }
            (Key::ApiKey(id), Spec::ApiKey(spec)) => {
                let scope = spec.org_id.clone().map_or(KeyScope::Cluster, KeyScope::Org);
                C::ApiKeyCreated { id: id.clone(), name: spec.name.clone(), scope, secret: spec.secret.0 }
            }
            (_, Spec::Domain(spec)) => {
                C::DomainCreated { id: None, org: spec.org_id.clone(), name: spec.base_domain.clone() }
            }
            (_, Spec::Site(spec)) => {
                patches.push(Patch::Site { name: None, enabled: Some(spec.enabled) });
                let SiteSpec { org_id: org, nice_id, name, connector_id, connector_secret, .. } =
                    SiteSpec::clone(spec);
                let Some(Secret(connector_secret)) = connector_secret else { return };
                C::SiteCreated { id: None, org, nice_id, name, connector_id, connector_secret }
            }
            (_, Spec::Resource(spec)) => {
                let settings = (!spec.access.public).then(Box::default);
                patches.push(Patch::Access { enabled: Some(spec.enabled), settings });
                let ResourceSpec { org_id: org, nice_id, name, domain_id: domain, full_domain: host, .. } =
                    ResourceSpec::clone(spec);
                C::ResourceCreated { id: None, org, nice_id, name, domain, host }
            }
            (_, Spec::Target(spec)) => {
                patches.extend(target_patches(spec));
                let TargetSpec {
                    resource_id: resource,
                    site_id: site,
                    method,
                    ip: host,
                    port,
                    health_check,
                    ..
                } = TargetSpec::clone(spec);
                C::TargetCreated { id: None, resource, site, method, host, port, health_check }
            }
            _ => return,
        };
        self.catalog(change.clone());
        patches.into_iter().for_each(|patch| self.action(Action::Create(change.clone(), patch)));
    }

    fn change(&mut self, old: &Spec, new: &Spec) {
        match (self.key, old, new) {
            (_, Spec::Cluster(old), Spec::Cluster(new)) => self.cluster(old, new),
            (_, Spec::Node(old), Spec::Node(new)) => {
                self.update(Patch::Node {
                    weight: changed(&old.weight, &new.weight),
                    sites: changed(&old.sites, &new.sites),
                });
            }
            (Key::Org(org), _, Spec::Org(new)) => {
                self.catalog(CatalogChange::OrgChanged { id: org.clone(), name: new.name.clone() });
                self.add(Body::LimitsSet, LimitsSet { org: org.clone(), limits: new.limits });
                let rules = SignInRules {
                    second_factor: new.second_factor,
                    session_limit: new.session_limit_seconds,
                };
                self.add(Body::Account, AccountChange::RulesSet { org: org.clone(), rules });
            }
            (Key::User(user), Spec::User(old), Spec::User(new)) => {
                self.update(Patch::User {
                    name: changed(&old.name, &new.name),
                    administrator: Some(new.administrator),
                });
                for (org, roles) in entries(&old.memberships, &new.memberships) {
                    let roles = roles.map(|roles| roles.into_iter().collect());
                    self.catalog(CatalogChange::MembershipSet { user: *user, org, roles });
                }
            }
            (Key::Site(id), Spec::Site(old), Spec::Site(new)) => self.site(*id, old, new),
            (Key::Resource(id), Spec::Resource(old), Spec::Resource(new)) => self.resource(*id, old, new),
            (_, _, Spec::Target(new)) => target_patches(new).into_iter().for_each(|patch| self.update(patch)),
            _ => {}
        }
    }

    fn cluster(&mut self, old: &ClusterSpec, new: &ClusterSpec) {
        let (before, after) = (old.autopilot, new.autopilot);
        self.update(Patch::Autopilot {
            stable_ms: changed(&before.stable_ms, &after.stable_ms),
            exchange_after_s: changed(&before.exchange_after_s, &after.exchange_after_s),
            remove_after_s: changed(&before.remove_after_s, &after.remove_after_s),
        });
        if let [(network, source)] = entries(&old.proxies, &new.proxies)[..] {
            self.add(Body::Routing, RoutingChange::ProxySet { network, source });
        }
        if let Some((network, region)) = entries(&old.regions, &new.regions).pop() {
            self.add(Body::Dns, DnsChange::RegionSet { network, region });
        }
    }

    fn site(&mut self, site: SiteId, old: &SiteSpec, new: &SiteSpec) {
        self.update(Patch::Site { name: changed(&old.name, &new.name), enabled: Some(new.enabled) });
        if let Some(Some(secret)) = changed(&old.connector_secret, &new.connector_secret) {
            self.catalog(CatalogChange::SiteSecretChanged { id: site, connector_secret: secret.0 });
        }
        if let Some(region) = changed(&old.region, &new.region) {
            self.add(Body::Tunnels, TunnelsChange::SiteRegionSet { site, region });
        }
        if let Some(nodes) = changed(&old.local, &new.local) {
            let nodes = nodes.map(|nodes| nodes.into_iter().collect());
            self.add(Body::Traffic, TrafficChange::LocalSiteSet { site, nodes });
        }
    }

    fn resource(&mut self, resource: ResourceId, old: &ResourceSpec, new: &ResourceSpec) {
        self.update(Patch::Resource { name: changed(&old.name, &new.name), enabled: Some(new.enabled) });
        self.add(Body::Dns, DnsChange::PolicySet { resource, policy: new.answers });
        self.add(Body::Traffic, TrafficChange::BalancingSet { resource, balancing: new.balancing });
        let request = changed(&old.request_headers, &new.request_headers);
        let response = changed(&old.response_headers, &new.response_headers);
        self.add(Body::Routing, RoutingChange::HeadersSet { resource, request, response });
        if old.access != new.access {
            let settings = self.wanted.accesses.settings.get(&resource).cloned().map(Box::new);
            let sign_in = self.wanted.accounts.resources.get(&resource).cloned();
            self.update(Patch::AccessOfGuests { settings, sign_in, guests: new.access.guests.clone() });
        }
        if let Some((name, port)) = entries(&old.ports, &new.ports).pop() {
            let kind = name.0;
            let opened =
                port.map(|port| TrafficChange::PortOpened { resource, kind, rules: port.rules(kind) });
            if let Some(TrafficChange::PortOpened { rules, .. }) =
                opened.as_ref().filter(|_| old.ports.contains_key(&name))
            {
                self.update(Patch::Port(kind, rules.clone().into()));
            }
            self.add(Body::Traffic, opened.unwrap_or(TrafficChange::PortClosed { resource, kind }));
        }
        let [before, after] =
            [old, new].map(|spec| spec.redirects.iter().map(|one| (one.rule(), one.redirect())).collect());
        if let Some((path, redirect)) = entries(&before, &after).pop() {
            self.add(Body::Routing, RoutingChange::RedirectSet { resource, path, redirect });
        }
    }

    fn records(&mut self, name: &DnsName, kind: RecordKind) {
        let [old, new] = [self.state, self.wanted].map(|state| state.record_sets.get(&(name.clone(), kind)));
        let [before, after] = [old, new].map(|set| set.map_or(&[][..], |set| &set.data));
        let ttl = new.map(|new| new.ttl).filter(|ttl| old.is_none_or(|old| old.ttl != *ttl));
        let added = after.last().filter(|_| after.len() > before.len() || ttl.is_some());
        if let Some(data) = added.cloned() {
            self.add(Body::Dns, DnsChange::RecordAdded { name: name.clone(), ttl, data });
        } else if after.len() < before.len() {
            let removed =
                before.iter().find(|old| !after.iter().any(|kept| kept.to_string() == old.to_string()));
            let data = removed.filter(|_| after.len() + 1 == before.len()).cloned();
            self.add(Body::Dns, DnsChange::RecordRemoved { name: name.clone(), kind, data });
        }
    }
}

/// Returns patches that set the address of a target, its share, and all its settings.
fn target_patches(spec: &TargetSpec) -> [Patch; 3] {
    let check = spec.health_check.clone().map(|check| HealthCheckPatch {
        path: Some(check.path),
        interval: Some(check.interval),
        timeout: Some(check.timeout),
        unhealthy_threshold: Some(check.unhealthy_threshold),
    });
    let address = TargetPatch {
        method: Some(spec.method),
        host: Some(spec.ip.clone()),
        port: Some(spec.port),
        enabled: Some(spec.enabled),
        health_check: Some(check),
        ..TargetPatch::default()
    };
    let (weight, priority) = (Some(spec.weight), Some(spec.priority));
    let routing = TargetRoutingPatch {
        path: Some(spec.path.clone()),
        kind: spec.path_match_type,
        rewrite: Some(spec.rewrite_path.clone()),
        host_header: Some(spec.host_header.clone()),
        server_name: Some(spec.tls_server_name.clone()),
    };
    let share = TargetPatch { weight, priority, ..TargetPatch::default() };
    let all = Patch::RoutedTarget(TargetPatch { weight, priority, ..address.clone() }, routing);
    [Patch::Target(address), Patch::Target(share), all]
}
