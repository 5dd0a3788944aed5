//! Limits the earlier settings of an object, so that they give no access that its current settings refuse.
//!
//! Each field declares what a restore does with it, see [`Restore`](crate::model::Restore). This file has the fields without a simple order.

mod bans;
mod network;
mod oidc;
mod rules;

use std::{collections::BTreeSet, sync::Arc};

use ipnet::IpNet;

use crate::{
    model::{
        AccessSpec, ClusterSpec, MailSpec, OrgSpec, PortName, PortSpec, ProviderSpec, ResourceSpec,
        ScannerMode, SiteSpec, Spec, TargetSpec, UsersSpec,
        access::{ANY_DOMAIN, RULE_LIMITS_MAX, VpnAccess, includes_guest},
        traffic::{NETWORKS_MAX, PortKind},
    },
    state::ClusterState,
    values::UserId,
};

/// Returns the settings `then` without the access that was withdrawn in `now`. `state` is the current state.
pub(crate) fn narrow(then: &Spec, now: &Spec, state: &ClusterState) -> Spec {
    combine(then, now, state, true)
}

/// Like [`narrow`], but rights that `new` withdraws stay withdrawn. The result differs from `new` if that gives more access.
pub(crate) fn without_new_access(new: &Spec, now: &Spec, state: &ClusterState) -> Spec {
    combine(new, now, state, false)
}

fn combine(then: &Spec, now: &Spec, state: &ClusterState, is_restore: bool) -> Spec {
    let mut spec = then.clone();
    match (&mut spec, now) {
        (Spec::Cluster(then), Spec::Cluster(now)) => cluster(Arc::make_mut(then), now),
        (Spec::Org(then), Spec::Org(now)) => org(Arc::make_mut(then), now),
        (Spec::Site(then), Spec::Site(now)) => site(Arc::make_mut(then), now),
        (Spec::Resource(then), Spec::Resource(now)) => {
            let then = Arc::make_mut(then);
            let earlier = then.network.take().zip(now.network.as_ref());
            then.network =
                earlier.map(|(earlier, current)| Box::new(network::narrow(*earlier, current, is_restore)));
            resource(then, now, state);
        }
        (Spec::Target(then), Spec::Target(now)) => target(Arc::make_mut(then), now),
        (Spec::Provider(then), Spec::Provider(now)) => provider(Arc::make_mut(then), now),
        // The password of the same account was replaced, so the earlier one no longer works.
        (Spec::Mail(then), Spec::Mail(now)) if account(then) == account(now) => {
            let then = Arc::make_mut(then);
            (then.credentials, then.oauth) = (now.credentials.clone(), now.oauth.clone());
        }
        // The same for the URL and the token of a webhook.
        (Spec::AlertChannel(then), Spec::AlertChannel(now))
            if (then.format, &then.server) == (now.format, &now.server) =>
        {
            Arc::make_mut(then).webhook.clone_from(&now.webhook);
        }
        (Spec::Heartbeat(then), Spec::Heartbeat(now)) if then.server == now.server => {
            Arc::make_mut(then).webhook.clone_from(&now.webhook);
        }
        _ => {}
    }
    let for_visitors = oidc::without_token_users(&spec, now);
    let limit = for_visitors.as_ref().unwrap_or(now);
    // Usually, no field that differs gives access.
    let [changed, current] = spec.differences(limit);
    let mut narrowed = changed.clone();
    spec.kind().shape().narrow(&mut narrowed, &current, is_restore);
    if narrowed == changed {
        return spec;
    }
    let mut json = spec.to_json();
    spec.kind().shape().narrow(&mut json, &limit.to_json(), is_restore);
    Spec::from_json(spec.kind(), &json).unwrap_or_else(|_| now.clone())
}

fn account(mail: &MailSpec) -> (&str, Option<&String>) {
    (&mail.host, mail.credentials.as_ref().map(|credentials| &credentials.user))
}

fn cluster(cluster: &mut ClusterSpec, now: &ClusterSpec) {
    bans::keep_bans(&mut cluster.bans, &now.bans);
    bans::limit_exemptions(&mut cluster.ban_exemptions, &now.ban_exemptions);
    // Observing refuses nobody.
    if now.scanners == ScannerMode::Ban {
        cluster.scanners = ScannerMode::Ban;
    }
}

fn org(org: &mut OrgSpec, now: &OrgSpec) {
    org.rules = rules::merge_of_org(&org.rules, &now.rules);
    bans::keep_bans(&mut org.bans, &now.bans);
    bans::limit_exemptions(&mut org.ban_exemptions, &now.ban_exemptions);
}

fn site(site: &mut SiteSpec, now: &SiteSpec) {
    site.blueprints
        .domains
        .retain(|domain| now.blueprints.domains.iter().any(|allowed| domain.is_within(allowed)));
    match (&mut site.local, &now.local) {
        (None, _) => {}
        (Some(_), Some(current)) if current.is_empty() => {}
        (Some(nodes), Some(current)) if !nodes.is_disjoint(current) => {
            nodes.retain(|id| current.contains(id))
        }
        _ => site.local.clone_from(&now.local),
    }
}

fn target(target: &mut TargetSpec, now: &TargetSpec) {
    // The current certificates say nothing about a server at another address.
    let is_same_server = (target.site_id, target.method, &target.ip, target.port)
        == (now.site_id, now.method, &now.ip, now.port);
    if now.tls_verify && is_same_server {
        target.tls_verify = true;
        // An empty list trusts all authorities of the system.
        if !now.tls_roots.is_empty() {
            target.tls_roots.clone_from(&now.tls_roots);
        }
        target.tls_server_name.clone_from(&now.tls_server_name);
    }
}

fn resource(resource: &mut ResourceSpec, now: &ResourceSpec, state: &ClusterState) {
    // A site gets back neither a resource that it has lost, nor the right to enable one.
    if resource.origin.is_some() && (now.origin.is_none() || !now.enabled) {
        resource.origin.clone_from(&now.origin);
    }
    let is_member =
        |id: &UserId| state.users().get(id).is_some_and(|user| user.memberships.contains_key(&now.org_id));
    access(&mut resource.access, &now.access, is_member);
    // Any middleware might refuse requests. The port tls excludes them.
    if !now.middlewares.is_empty() || now.ports.keys().any(|name| name.0 == PortKind::Tls) {
        resource.middlewares.clone_from(&now.middlewares);
    }
    private_ports(resource, now);
    resource.ports.retain(|name, _| now.ports.contains_key(name));
    for (name, current) in &now.ports {
        // Without the port tls, the edge itself serves the name, also to the networks that the port excludes.
        let protects = name.0 == PortKind::Tls && !(current.allow.is_empty() && current.deny.is_empty());
        match resource.ports.get_mut(name) {
            Some(earlier) => port(earlier, current),
            None if protects => drop(resource.ports.insert(*name, current.clone())),
            None => {}
        }
    }
    // The port tls might have stayed, and it excludes compression.
    resource.compression &= !resource.ports.keys().any(|name| name.0 == PortKind::Tls);
}

fn private_ports(resource: &mut ResourceSpec, now: &ResourceSpec) {
    let mut earlier = std::mem::take(&mut resource.private_ports);
    for (name, current) in &now.private_ports {
        // A port that was public stays private.
        if let Some(mut kept) =
            earlier.remove(name).or_else(|| resource.ports.get(name).map(|_| current.clone()))
        {
            port(&mut kept, current);
            resource.private_ports.insert(*name, kept);
        }
    }
    // A port that is public now is narrower as a private one.
    resource
        .private_ports
        .extend(earlier.into_iter().filter(|(name, _)| now.ports.get(name) == Some(&PortSpec::default())));
    // The VPN excludes middlewares and the port tls.
    if !now.middlewares.is_empty() {
        resource.private_ports.clear();
    }
    if !now.middlewares.is_empty() || now.ports.contains_key(&PortName(PortKind::Tls)) {
        resource.access.vpn = VpnAccess::Off;
    }
    if resource.uses_vpn() {
        resource.middlewares.clear();
    }
}

fn port(port: &mut PortSpec, now: &PortSpec) {
    let covers = |list: &[IpNet], network: &IpNet| list.iter().any(|other| other.contains(network));
    if now.is_limited() {
        port.admit_seconds = port.admit_seconds.min(now.admit_seconds);
        let earlier = std::mem::take(&mut port.allow);
        port.allow.extend(earlier.iter().filter(|network| covers(&now.allow, network)));
        let smaller =
            now.allow.iter().filter(|network| covers(&earlier, network) && !earlier.contains(network));
        port.allow.extend(smaller);
        // An empty list would allow all clients.
        if !port.is_limited() || port.allow.len() > NETWORKS_MAX {
            (port.allow, port.admit_seconds) = (now.allow.clone(), now.admit_seconds);
        }
    }
    let added: Vec<IpNet> = now.deny.iter().filter(|network| !covers(&port.deny, network)).copied().collect();
    port.deny.extend(added);
    if port.deny.len() > NETWORKS_MAX {
        port.deny.clone_from(&now.deny);
    }
}

fn access(access: &mut AccessSpec, now: &AccessSpec, is_member: impl Fn(&UserId) -> bool) {
    access.rules = rules::merge(&access.rules, &now.rules, now.public && !now.device);
    let added: Vec<_> =
        now.rule_limits.iter().filter(|list| !access.rule_limits.contains(list)).cloned().collect();
    access.rule_limits.extend(added);
    if access.rule_limits.iter().flatten().count() > RULE_LIMITS_MAX {
        access.rule_limits.clone_from(&now.rule_limits);
    }
    oidc::client(access, now);
    if access.public && !now.public {
        // Everyone had access, so all current methods remain.
        let AccessSpec { pin, password, basic, sign_in, guests, origins, .. } = now.clone();
        (access.public, access.pin, access.password, access.basic) = (false, pin, password, basic);
        (access.sign_in, access.guests, access.origins) = (sign_in, guests, origins);
        (access.vpn, access.admit_seconds) = (now.vpn, now.admit_seconds);
        return;
    }
    access.pin = access.pin.as_ref().and(now.pin.clone());
    access.password = access.password.as_ref().and(now.password.clone());
    access.basic =
        now.basic.clone().into_iter().filter(|(user, _)| access.basic.contains_key(user)).collect();
    if now.public {
        // Everyone has access, so a list of people can only be too long for tokens.
        oidc::token_users(access, now, is_member);
        return;
    }
    if access.vpn != VpnAccess::Only && now.vpn != VpnAccess::Also {
        access.vpn = now.vpn;
    }
    access.admit_seconds = access.admit_seconds.min(now.admit_seconds);
    access.origins.retain(|origin| now.origins.contains(origin));
    access.guests = common(&access.guests, &now.guests, |list, guest| includes_guest(list.iter(), guest));
    access.sign_in = now.sign_in.as_ref().and_then(|now| match &access.sign_in {
        Some(then) => Some(users(then, now, is_member)),
        // Without the requirement of a second factor, the PIN and similar methods would work again.
        None => now.second_factor.then(|| UsersSpec { second_factor: true, ..UsersSpec::default() }),
    });
}

fn users(then: &UsersSpec, now: &UsersSpec, is_member: impl Fn(&UserId) -> bool) -> UsersSpec {
    let mut users = then.clone();
    users.users.retain(|id| now.users.contains(id) || (now.members && is_member(id)));
    users.roles.retain(|id| now.roles.contains(id) || now.members);
    if then.members && !now.members {
        users.users.extend(now.users.iter().filter(|id| is_member(id)));
        users.roles.extend(&now.roles);
    }
    users
}

/// Returns the entries of each list that the other one includes. Entries can be patterns.
fn common(
    then: &BTreeSet<String>,
    now: &BTreeSet<String>,
    includes: impl Fn(&BTreeSet<String>, &str) -> bool,
) -> BTreeSet<String> {
    let kept: BTreeSet<String> = then.iter().filter(|entry| includes(now, entry)).cloned().collect();
    let narrowed = now.iter().filter(|entry| includes(then, entry) && !includes(&kept, entry));
    narrowed.chain(&kept).cloned().collect()
}

fn provider(provider: &mut ProviderSpec, now: &ProviderSpec) {
    if (&provider.issuer, &provider.client_id) != (&now.issuer, &now.client_id) {
        return provider.clone_from(now);
    }
    provider.domains = common(&provider.domains, &now.domains, |list, domain| {
        list.contains(domain) || list.contains(ANY_DOMAIN)
    });
}
