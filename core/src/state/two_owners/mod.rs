//! A site's resource has two authors. A [`RestrictionSpec`] stores what each has stated, and [`RestrictionSpec::serve`] derives the
//! settings: a visitor gets in if the declaration or an addition admits them, and no limit refuses them.
//!
//! The node that proposes a change calls these functions, and puts both the restriction and the resource into its batch.

mod maintenance;
mod methods;
mod private;
mod rule_edits;
mod rules;
mod tokens;

use crate::{
    model::{
        AccessSpec, Declaration, Grant, InvalidSetting, PortName, PortSpec, ResourceSpec, RestrictionSpec,
        Settings as _, access::VpnAccess, rules::ListedRule, traffic::PortKind, without_numbers,
    },
    state::ClusterState,
    values::{HostName, RoleId, Slug, UserId},
};

/// The members of the organisation that owns a resource.
#[derive(Clone, Copy)]
pub(crate) struct Members<'a>(pub(crate) &'a ClusterState, pub(crate) &'a Slug);

impl Members<'_> {
    /// Returns whether a user is a member, with this role if there is one.
    pub(crate) fn contains(self, id: UserId, role: Option<&RoleId>) -> bool {
        let roles = self.0.users().get(&id).and_then(|user| user.memberships.get(self.1));
        roles.is_some_and(|roles| role.is_none_or(|role| roles.contains(role)))
    }
}

impl ResourceSpec {
    /// Returns these settings with those of `other` that no site can declare, and that need no restriction to stay. A new setting
    /// belongs to the operator.
    pub(crate) fn with_operator_fields(self, other: &Self) -> Self {
        Self {
            org_id: self.org_id,
            nice_id: self.nice_id,
            name: self.name,
            domain_id: self.domain_id,
            full_domain: self.full_domain,
            enabled: self.enabled,
            balancing: self.balancing,
            access: self.access,
            sign_in_provider: self.sign_in_provider,
            rule_ids: self.rule_ids,
            ports: self.ports,
            network: self.network,
            request_headers: self.request_headers,
            response_headers: self.response_headers,
            maintenance: self.maintenance,
            origin: self.origin,
            manifest: self.manifest,
            ..other.clone()
        }
    }
}

impl RestrictionSpec {
    /// Returns what both sides have stated about a name, also if operators have changed nothing.
    pub(crate) fn at(state: &ClusterState, org: &Slug, host: &HostName) -> Self {
        let declared =
            || state.site_resource(org, host).map(|(_, spec)| Declaration::of(spec)).unwrap_or_default();
        state.restriction(org, host).map_or_else(|| Self::only(declared()), |found| found.into_owned())
    }

    /// Returns the settings to serve. `base` has those that restrictions don't affect, and the numbers that rules should keep.
    pub(crate) fn serve(&self, state: &ClusterState, base: &ResourceSpec) -> ResourceSpec {
        let Self { declared, added, limits } = self;
        let mut served = base.clone();
        served.enabled &= !limits.disabled;
        served.access = AccessSpec {
            public: self.is_public(),
            device: limits.device,
            vpn: if declared.private { VpnAccess::Only } else { limits.vpn },
            admit_seconds: added.admit_seconds,
            skip_org_rules: added.skip_org_rules,
            origins: added.origins.clone(),
            isolated_grace_seconds: limits.isolated_grace_seconds,
            requests_per_minute: limits.requests_per_minute,
            cluster_requests_per_minute: limits.cluster_requests_per_minute,
            ..AccessSpec::with_grants(self.served_grants(Members(state, &base.org_id)))
        };
        if limits.second_factor {
            served.access.sign_in.get_or_insert_default().second_factor = true;
        }
        self.serve_tokens(&mut served.access);
        (served.access.rules, served.access.rule_limits) = self.served_rules(&base.access.rules);
        // Without the port tls, the edge would serve the name to the networks that the port excludes.
        let tls = PortName(PortKind::Tls);
        let has_tls =
            limits.ports.get(&tls).is_some_and(|port| !(port.allow.is_empty() && port.deny.is_empty()));
        let ports = has_tls.then_some((tls, None)).into_iter().chain(declared.ports.clone());
        let ports =
            ports.filter(|(name, _)| !limits.closed_ports.contains(name)).map(|(name, proxy_protocol)| {
                (name, PortSpec { proxy_protocol, ..limits.ports.get(&name).cloned().unwrap_or_default() })
            });
        served.ports = ports.collect();
        served.private_ports = self.served_private_ports(base);
        if !limits.middlewares.is_empty() {
            served.middlewares.clone_from(&limits.middlewares);
        }
        served.maintenance = maintenance::served(&declared.maintenance, &limits.maintenance);
        served
    }

    /// Like [`Self::serve`], with checked values in their stored form.
    ///
    /// # Errors
    /// The settings of both sides together exceed a limit, or contradict each other.
    pub(crate) fn serve_checked(
        &self,
        state: &ClusterState,
        base: &ResourceSpec,
    ) -> Result<ResourceSpec, InvalidSetting> {
        let mut served = self.serve(state, base);
        served.follow_moved_rules(base);
        served.prepare(&base.restriction_key(), Some(base)).map(|()| served)
    }

    /// Returns whether an operator has admitted all members, and the people of the site have replaced that.
    pub(crate) fn hides_members(&self) -> bool {
        self.declared.names_people && self.added.grants.contains_key(&Grant::Members)
    }

    /// Replaces the site's declaration. `names_unknown`: it has named users or roles that were skipped.
    pub(crate) fn declare(&mut self, state: &ClusterState, spec: &ResourceSpec, names_unknown: bool) {
        let members = Members(state, &spec.org_id);
        let mut working = self.working_grants_of_site(members);
        let mut new = Declaration::of(spec);
        // Within a method that the site still declares, the missing people are withdrawn.
        working.retain(|old, _| {
            old.needs_secret() || new.grants.keys().all(|grant| grant.method() != old.method())
        });
        if new.public || !new.grants.is_empty() {
            new.fallback = working;
        }
        // Otherwise the removal of the last person would admit all members.
        new.names_people |= names_unknown || (self.hides_members() && !new.public);
        self.added.public &= new.grants == self.declared.grants && !self.declared.provisional;
        self.added.public &= !new.private;
        self.declared = new;
        self.declared.fallback = self.needed_fallback(members);
    }

    /// Stores what an operator's request adds and removes, compared with the served settings `old`.
    pub(crate) fn record(&mut self, state: &ClusterState, old: &ResourceSpec, new: &ResourceSpec) {
        let ResourceSpec { enabled, access, ports, middlewares, maintenance, org_id, .. } = new;
        let had_exemptions = self.limits_exemptions();
        let own_vpn = self.limits.vpn;
        let ports_of_site = self.private_ports_of_site();
        self.record_rules(&old.access, access);
        let own_factor = self.limits.second_factor;
        self.record_token_users(Members(state, org_id), old, new);
        self.copy_own_settings(new);
        if self.added.token_users.is_some() && !access.public {
            // The second factor for tokens must not keep the resource protected.
            self.limits.second_factor = own_factor;
        }
        if self.leaves_vpn_to_site(old, new) {
            self.limits.vpn = own_vpn;
        }
        self.record_methods(Members(state, org_id), &old.access, access);
        self.update_exemptions(had_exemptions);

        let limits = &mut self.limits;
        if *enabled {
            (limits.disabled, limits.disabled_ports) = Default::default();
        } else if old.enabled || (old.is_disabled_by_site() && !new.is_disabled_by_site()) {
            limits.disabled = true;
            limits.disabled_ports.extend(ports.keys());
        }
        for name in old.ports.keys().filter(|name| !ports.contains_key(name)) {
            limits.ports.remove(name);
            limits.closed_ports.extend(self.declared.ports.contains_key(name).then_some(*name));
        }
        // The site must not publish a private port, also after its resource was deleted.
        limits.closed_ports.extend(new.private_ports.keys());
        limits.closed_ports.retain(|name| !ports.contains_key(name));
        if *middlewares != old.middlewares {
            limits.middlewares.clone_from(middlewares);
        }
        if *maintenance != old.maintenance {
            limits.maintenance = maintenance::recorded(&limits.maintenance, &old.maintenance, maintenance);
        }
        for name in ports_of_site {
            self.record_private_port(name, old, new);
        }
    }

    /// Copies the settings of access and ports that only operators can set.
    pub(crate) fn copy_own_settings(&mut self, spec: &ResourceSpec) {
        // Without `..`, as in `record`.
        let AccessSpec {
            sign_in,
            device,
            vpn,
            admit_seconds,
            origins,
            isolated_grace_seconds,
            requests_per_minute,
            cluster_requests_per_minute,
            oidc,
            skip_org_rules,
            public,
            pin: _,
            password: _,
            basic: _,
            guests: _,
            rules: _,
            rule_limits: _,
        } = &spec.access;
        self.added.origins.clone_from(origins);
        self.added.admit_seconds = *admit_seconds;
        self.added.skip_org_rules = *skip_org_rules;
        self.added.oidc.clone_from(oidc);
        self.added.private_ports.clone_from(&spec.private_ports);
        let limits = &mut self.limits;
        limits.vpn = *vpn;
        let is_for_tokens = *public && oidc.is_some();
        limits.second_factor = !is_for_tokens && sign_in.as_ref().is_some_and(|users| users.second_factor);
        limits.device = *device;
        limits.isolated_grace_seconds = *isolated_grace_seconds;
        limits.requests_per_minute = *requests_per_minute;
        limits.cluster_requests_per_minute = *cluster_requests_per_minute;
        let ports =
            spec.ports.iter().map(|(name, port)| (*name, PortSpec { proxy_protocol: None, ..port.clone() }));
        limits.ports.extend(ports);
        limits.ports.retain(|_, port| *port != PortSpec::default());
    }

    /// Returns the restriction with which a site can't give more access to the name of an operator's resource.
    pub(crate) fn mirroring(state: &ClusterState, spec: &ResourceSpec) -> Self {
        let mut open = spec.unrestricted();
        // A resource for a port has no methods, but that is no decision about its name.
        if !spec.ports.is_empty() && spec.access == AccessSpec::default() {
            open.access = AccessSpec::default();
        }
        let mut new = Self::only(Declaration::of(&open));
        let known = Self::at(state, &spec.org_id, &spec.full_domain);
        new.limits.closed_ports.clone_from(&known.limits.closed_ports);
        new.record(state, &open, spec);
        new.limits.rule_lists.clone_from(&spec.access.rule_limits);
        new.end_declaration();
        if let Some(old) = state.resource_at(&spec.full_domain).map(|old| state.access_of(old.id)) {
            new.keep_authors(&known, old, &spec.access);
        }
        new
    }

    /// Removes the additions that came from a site: those that the resource had before, but not as additions.
    fn keep_authors(&mut self, known: &Self, old: &AccessSpec, new: &AccessSpec) {
        let served = old.grants();
        self.added
            .grants
            .retain(|grant, hash| served.get(grant) != Some(hash) || known.added.grants.contains_key(grant));
        let own = known.own_rules();
        let served = ListedRule::parse_all(&without_numbers(&old.rules));
        if self.own_rules().iter().any(|rule| rule.admits() && served.contains(rule) && !own.contains(rule)) {
            self.added.rules.clear();
            self.keep_as_limit(without_numbers(&new.rules));
            if self.limits_exemptions() {
                self.limits.exemptions = without_numbers(&new.rules);
            }
        }
    }

    /// Returns the restriction of a resource that an operator hands to a site. Its protection becomes a limit, and its grants
    /// become the site's.
    pub(crate) fn handed_over(state: &ClusterState, spec: &ResourceSpec) -> Self {
        let mut new = Self { declared: Declaration::of(spec), ..Self::mirroring(state, spec) };
        new.added.grants.clear();
        new.added.rules.clear();
        new.limits.maintenance = maintenance::handed_over(&spec.maintenance);
        new.keep_as_limit(without_numbers(&spec.access.rules));
        new.update_exemptions(false);
        new
    }

    /// Returns whether the application or a port is only for the VPN, or for admitted networks.
    pub(crate) fn is_private(&self) -> bool {
        self.limits.vpn == VpnAccess::Only
            || !self.added.private_ports.is_empty()
            || self.limits.ports.values().any(|port| port.admit_seconds.is_some())
    }

    /// Returns whether a port is only for some networks.
    pub(crate) fn limits_networks(&self) -> bool {
        self.limits.ports.values().any(|port| !port.allow.is_empty() || !port.deny.is_empty())
    }

    /// Returns whether it closes or limits a port.
    pub(crate) fn has_port(&self, name: PortName) -> bool {
        let limits = &self.limits;
        limits.closed_ports.contains(&name)
            || limits.disabled_ports.contains(&name)
            || limits.ports.contains_key(&name)
    }
}
