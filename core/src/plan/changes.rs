//! Finds the parts of a plan whose input differs between two states.
//!
//! A part that is missing here stays in the plan, even if it is withdrawn access. If in doubt, mark everything.

use std::collections::BTreeSet;

use imbl::{OrdMap, ordmap::DiffItem};

use crate::{
    model::{
        Key,
        access::Accesses,
        record::{Resource, Site},
    },
    plan::{Keys, Outdated, tunnel_target},
    state::{
        Authentication, ClusterKeys, ClusterSetup, ClusterState, CommandHistory, Connectivity, Derived,
        Monitoring, NameService, Principals, Publishing, TlsCertificates, Topology,
    },
    values::{HostName, ResourceId, SiteId, TargetId, UserId},
};

impl ClusterState {
    /// Returns the parts of this state's plans that might differ in the plans of `after`.
    pub(crate) fn outdated_by(&self, after: &Self) -> Outdated {
        // Without `..`, so that each new table needs a decision. Those with a name are compared below. The others are
        // not read by plans, unless a comment says how they are read.
        let Self {
            feature_level,
            // Only by the parts of a plan that are always derived again.
            revision: _,
            time: _,
            sequence: _,
            // Through `specs`.
            named_fields: _,
            history: CommandHistory { requests: _, staged: _, decisions: _, deadlines: _ },
            setup,
            topology: Topology { nodes, withdrawals, floating, join_tokens: _, leadership: _, autopilot: _ },
            cluster_keys:
                ClusterKeys { keks: _, recovery_key: _, recovery_proofs: _, authority_replacement: _ },
            principals,
            authentication,
            connectivity,
            publishing,
            name_service,
            // `certificates` only by the parts that are always derived again.
            tls: TlsCertificates { issuance, certificates: _ },
            monitoring: Monitoring { problems: _, problem_advice: _, alerts: _ },
            derived,
        } = self;
        let ClusterSetup {
            settings,
            second_name,
            removed_control_hosts,
            // Only by the parts that are always derived again.
            cluster: _,
            // Through `specs`.
            proxies: _,
            upgrade: _,
            databases: _,
            is_practice_copy: _,
        } = setup;
        // `orgs` and `org_limits` through `specs`.
        let Principals {
            users,
            orgs: _,
            org_limits: _,
            roles: _,
            api_keys: _,
            pending_memberships: _,
            set_aside: _,
        } = principals;
        // `accounts` and `sign_in_methods` through `specs`.
        let Authentication {
            accounts: _,
            sign_in_methods: _,
            grants: _,
            devices: _,
            oidc: _,
            oidc_details: _,
            former_client_secrets: _,
            kept_subjects: _,
            logout_addresses: _,
            sign_outs: _,
        } = authentication;
        // `tunnels` through `specs`.
        let Connectivity {
            sites,
            placements,
            registrations,
            tunnels: _,
            connector_records: _,
            spare_secrets: _,
            replaced_secrets: _,
            invitations: _,
            epoch_floor: _,
        } = connectivity;
        // `routing` and `traffic` through `specs`.
        let Publishing {
            resources,
            targets,
            accesses: Accesses { settings: access_settings, keys: access_keys },
            former_targets,
            vpn,
            routing: _,
            traffic: _,
            restrictions: _,
            profile_networks: _,
        } = publishing;
        // `dns` and `rollovers` only by the parts that are always derived again.
        let NameService { domains, record_sets, direct_names, dns: _, rollovers: _, dns_providers: _ } =
            name_service;
        // The others follow from the records and `specs`.
        let Derived {
            specs,
            index: _,
            unreadable: _,
            unusual: _,
            accepted_grants: _,
            oidc_client_ids: _,
            long_objects: _,
            counters: _,
            network_sites: _,
        } = derived;
        if *settings != after.setup.settings
            || *second_name != after.setup.second_name
            || *removed_control_hosts != after.setup.removed_control_hosts
            || *feature_level != after.feature_level
            || *former_targets != after.publishing.former_targets
            || *domains != after.name_service.domains
            || !floating.addresses.keys().eq(after.topology.floating.addresses.keys())
        {
            return Outdated::everything();
        }
        let mut found = Comparison { before: self, after, outdated: Outdated::default() };
        if *nodes != after.topology.nodes {
            (found.outdated.names, found.outdated.sites) = (Keys::All, Keys::All);
        }
        if (&vpn.setup, vpn.is_enabled) != (&after.publishing.vpn.setup, after.publishing.vpn.is_enabled)
            || self.answered_floating() != after.answered_floating()
            || *withdrawals != after.topology.withdrawals
        {
            found.outdated.names = Keys::All;
        }
        changed(&vpn.offsets, &after.publishing.vpn.offsets).for_each(|id| found.add_resource(*id));
        if *issuance != after.tls.issuance || *direct_names != after.name_service.direct_names {
            found.outdated.add_issuance_names(self);
            found.outdated.add_issuance_names(after);
        }
        let mut changed_users: BTreeSet<UserId> = changed(users, &after.principals.users).copied().collect();
        let mut has_wildcard = false;
        for key in changed(specs, &after.derived.specs) {
            match key {
                Key::Cluster | Key::Domain(_) => return Outdated::everything(),
                Key::Org(org) => found.add_resources_if(|resource| resource.org == *org),
                Key::User(id) => changed_users.extend([*id]),
                Key::Site(id) => found.add_site_and_resources(*id),
                Key::Zone(_) => found.outdated.names = Keys::All,
                Key::RecordSet(name, _) => found.outdated.names.add([(**name).clone()]),
                Key::Resource(id) => {
                    found.add_resource(*id);
                    let networks = self.network_of(*id).into_iter().chain(after.network_of(*id));
                    found.outdated.sites.add(networks.map(|network| network.site_id));
                    // An exempt wildcard must not serve the names of disabled resources that are not exempt.
                    has_wildcard |= self.access_of(*id).skip_org_rules != after.access_of(*id).skip_org_rules
                        && after
                            .publishing
                            .resources
                            .get(id)
                            .is_some_and(|new| new.names().any(HostName::is_wildcard));
                }
                Key::Target(id) => found.add_target(*id),
                // Plans read issuers from `issuance`, and do not read the others.
                Key::Issuer(_)
                | Key::Node(_)
                | Key::Role(_)
                | Key::ApiKey(_)
                | Key::Provider(_)
                | Key::DnsProvider(_)
                | Key::Mail
                | Key::Postgres
                | Key::Valkey
                | Key::Heartbeat
                | Key::BackupBucket
                | Key::CrowdSec
                | Key::BlockList(_)
                | Key::AlertChannel(_)
                | Key::Restriction(..) => {}
            }
        }
        found.add_users(&changed_users);
        changed(sites, &after.connectivity.sites).for_each(|id| found.add_site(*id));
        changed(targets, &after.publishing.targets).for_each(|id| found.add_target(*id));
        changed(placements, &after.connectivity.placements).for_each(|id| found.add_placement(*id));
        changed(access_settings, &after.publishing.accesses.settings).for_each(|id| found.add_resource(*id));
        found.outdated.sites.add(changed(registrations, &after.connectivity.registrations).copied());
        found
            .outdated
            .names
            .add(changed(record_sets, &after.name_service.record_sets).map(|(name, _)| (**name).clone()));
        for id in changed(access_keys, &after.publishing.accesses.keys) {
            let keys = access_keys.get(id).into_iter().chain(after.publishing.accesses.keys.get(id));
            keys.for_each(|key| found.add_resource(key.resource));
        }
        for id in changed(resources, &after.publishing.resources) {
            found.add_resource(*id);
            let mut both = resources.get(id).into_iter().chain(after.publishing.resources.get(id));
            has_wildcard |= both.any(|resource| resource.names().any(HostName::is_wildcard));
        }
        // A disabled resource has an empty route only while a wildcard could serve its name.
        if has_wildcard {
            found.add_resources_if(|resource| !resource.enabled);
        }
        found.outdated
    }
}

/// Returns the keys whose values differ.
fn changed<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    before.diff(after).map(|item| {
        let (DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. }) =
            item;
        key
    })
}

/// Two states, and what was found so far. Objects that only `before` has, or that have moved, are found by their own
/// change. So relations need to be followed only in `after`.
struct Comparison<'a> {
    before: &'a ClusterState,
    after: &'a ClusterState,
    outdated: Outdated,
}

impl Comparison<'_> {
    fn add_resource(&mut self, id: ResourceId) {
        self.outdated.resources.add([id]);
        for resource in
            [self.before, self.after].into_iter().filter_map(|state| state.publishing.resources.get(&id))
        {
            self.outdated.hosts.add(resource.names().cloned());
            self.outdated.names.add(resource.names().cloned());
        }
    }

    fn add_resources_if(&mut self, is_affected: impl Fn(&Resource) -> bool) {
        for resource in self.after.publishing.resources.values().filter(|resource| is_affected(resource)) {
            self.add_resource(resource.id);
        }
    }

    /// Adds the resources that list one of these users.
    fn add_users(&mut self, users: &BTreeSet<UserId>) {
        if users.is_empty() {
            return;
        }
        for (id, spec) in self.after.resource_specs() {
            if spec.access.sign_in.iter().flat_map(|sign_in| &sign_in.users).any(|user| users.contains(user))
            {
                self.add_resource(id);
            }
        }
    }

    fn add_target(&mut self, id: TargetId) {
        let both = [self.before, self.after].map(|state| {
            let target = state.publishing.targets.get(&id)?;
            Some((target, tunnel_target(state, target)))
        });
        // A site can have thousands of targets, and most of their settings are only for the edge.
        let affects_site = both[0] != both[1];
        for (target, _) in both.iter().flatten() {
            self.add_resource(target.resource);
            self.outdated.sites.add(affects_site.then_some(target.site));
        }
    }

    fn add_site(&mut self, id: SiteId) {
        // The version changes with each target of the site, and routes do not contain it.
        let [before, after] = [self.before, self.after].map(|state| {
            state.connectivity.sites.get(&id).map(|site| Site { config_version: 0, ..site.clone() })
        });
        if before == after {
            self.outdated.sites.add([id]);
        } else {
            self.add_site_and_resources(id);
        }
    }

    fn add_site_and_resources(&mut self, id: SiteId) {
        self.outdated.sites.add([id]);
        for target in self.after.targets_at(id) {
            self.add_resource(target.resource);
        }
        for (resource, _) in self.after.networks_at(id) {
            self.add_resource(resource);
        }
    }

    fn add_placement(&mut self, id: SiteId) {
        self.outdated.sites.add([id]);
        let state = self.after;
        let resources =
            state.targets_at(id).filter_map(|target| state.publishing.resources.get(&target.resource));
        self.outdated.names.add(resources.flat_map(Resource::names).cloned());
    }
}
