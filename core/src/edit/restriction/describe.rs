//! Describes restrictions, and where they differ from a site's declaration. The texts contain no secrets.

use std::collections::BTreeSet;

use super::Members;
use crate::{
    model::{
        BlueprintSource, Grant, ResourceSpec, RestrictionSpec, SiteLimits, access::VpnAccess,
        rules::ListedRule,
    },
    state::ClusterState,
    values::{HostName, SiteId, Slug, listed},
};

pub(crate) fn lift_command(org: &Slug, host: &HostName) -> String {
    format!("`pangolinctl access restriction lift {host} --org {org}`")
}

fn name(state: &ClusterState, grant: &Grant) -> String {
    let own = grant.key().and_then(|key| state.name_of(&key)).unwrap_or_default();
    match grant {
        Grant::Basic(user) => format!("Basic user {user}"),
        Grant::Members => "all members".to_owned(),
        Grant::Role(_) => format!("role {own}"),
        Grant::User(_) => format!("user {own}"),
        Grant::Guest(address) => format!("guest {address}"),
        Grant::Pin | Grant::Password | Grant::SignIn => grant.method().to_owned(),
    }
}

/// Names methods and people. `None` if there are none.
pub(super) fn names<'a>(state: &ClusterState, grants: impl IntoIterator<Item = &'a Grant>) -> Option<String> {
    listed(grants.into_iter().map(|grant| name(state, grant)))
}

impl RestrictionSpec {
    /// Describes each change of operators in a few words.
    #[must_use]
    pub fn describe(&self, state: &ClusterState) -> Vec<String> {
        let Self { added, limits, .. } = self;
        let words = |flags: &[(bool, &str)]| -> Vec<String> {
            flags.iter().filter(|(applies, _)| *applies).map(|(_, text)| (*text).to_owned()).collect()
        };
        let mut texts = words(&[
            (limits.disabled, "disabled"),
            (added.public, "public"),
            (self.requires_method(), "protected"),
        ]);
        let grants: BTreeSet<&Grant> = added.grants.keys().chain(limits.grants.iter().flatten()).collect();
        texts.extend(
            grants.iter().map(|grant| {
                if grant.needs_secret() { name(state, grant) } else { grant.method().to_owned() }
            }),
        );
        texts.dedup();
        let people =
            added.grants.keys().filter(|grant| grant.key().is_some() || matches!(grant, Grant::Guest(_)));
        texts.extend(people.map(|grant| format!("added {}", name(state, grant))));
        texts.extend(words(&[
            (limits.second_factor, "second factor"),
            (limits.device, "known device"),
            (limits.requests_per_minute.or(limits.cluster_requests_per_minute).is_some(), "rate limit"),
            (
                limits.isolated_grace_seconds != SiteLimits::default().isolated_grace_seconds,
                "time for isolated nodes",
            ),
            (!added.origins.is_empty(), "origins"),
            (limits.vpn == VpnAccess::Also, "VPN"),
            (limits.vpn == VpnAccess::Only, "VPN only"),
            (added.admit_seconds.is_some(), "admitted networks"),
            (added.skip_org_rules, "exempt from the rules of the organisation"),
            (!limits.middlewares.is_empty(), "middlewares"),
            (limits.maintenance.is_set(), "maintenance"),
            (added.oidc.is_some(), "OpenID Connect client"),
        ]));
        let rules = added.rules.iter().map(|group| &group.rules).chain(&limits.rule_lists).flatten();
        texts.extend(rules.map(|rule| format!("rule {}", ListedRule::new(rule).printed)));
        texts.extend(limits.ports.keys().map(|name| format!("limits of port {name}")));
        texts.extend(limits.private_ports.keys().map(|name| format!("limits of private port {name}")));
        texts.extend(words(&[(!limits.removed_rules.is_empty(), "no new rules that give access")]));
        texts.extend(limits.closed_ports.iter().map(|name| {
            format!(
                "port {name} {}",
                if added.private_ports.contains_key(name) { "private" } else { "closed" }
            )
        }));
        let limit = limits.grants.iter().filter(|limit| !limit.contains(&Grant::Members)).flatten();
        let people = limit.filter(|grant| grant.key().is_some() && !added.grants.contains_key(grant));
        texts.extend(names(state, people).map(|people| format!("the site can admit only {people}")));
        texts
    }

    /// Explains why the site's methods can't be served, if that leaves a withdrawn credential in service, or none.
    pub(crate) fn conflict(&self, state: &ClusterState, served: &ResourceSpec) -> Option<String> {
        let is_closed = self.limits.grants.as_ref().is_none_or(BTreeSet::is_empty);
        let has_people = self.limits.grants.iter().flatten().any(|grant| grant.key().is_some());
        let effect = match names(state, self.declared.fallback.keys()) {
            Some(fallback) => format!("the site no longer declares this, but it still works: {fallback}"),
            None if !is_closed && served.ports.is_empty() && served.access.grants().is_empty() => {
                "nobody can sign in".to_owned()
            }
            None if self.declared.names_people
                && has_people
                && served.access.grants().keys().eq([&Grant::SignIn]) =>
            {
                "only administrators can sign in".to_owned()
            }
            None => return None,
        };
        let host = &served.full_domain;
        let lift = lift_command(&served.org_id, &served.full_domain);
        let opens = if self.declared.public { ", which makes it public" } else { "" };
        Some(format!(
            "{host}: {effect}. A restriction refuses its new `auth`: use `pangolinctl access set` to add a method and remove the earlier one, or run {lift}{opens}"
        ))
    }

    /// Names the declared fields that have no full effect.
    fn overruled_fields(&self, state: &ClusterState, served: &ResourceSpec) -> Option<String> {
        let declared = &self.declared;
        let access = &served.access;
        let members = Members(state, &served.org_id);
        let refused = names(state, declared.grants.keys().filter(|grant| !self.accepts(members, grant)));
        let is_replaced =
            declared.grants.keys().any(|grant| grant.needs_secret() && self.added.grants.contains_key(grant));
        let auth = refused.as_ref().map_or_else(|| "auth".to_owned(), |refused| format!("auth ({refused})"));
        let fields = [
            ("enabled", self.limits.disabled && !served.is_disabled_by_site()),
            (auth.as_str(), declared.public != access.public || refused.is_some() || is_replaced),
            ("rules", !access.rule_limits.is_empty() || self.site_rules().len() < declared.rules.len()),
            ("proxy-port", declared.ports.keys().any(|name| !served.ports.contains_key(name))),
            (
                "tcp-ports or udp-ports",
                declared.private_ports.iter().any(|name| !served.private_ports.contains_key(name)),
            ),
        ];
        listed(fields.into_iter().filter(|(_, is_overruled)| *is_overruled).map(|(field, _)| field))
    }
}

/// Returns the restricted resources that a site has declared, with their sources.
fn of_site(
    state: &ClusterState,
    site: SiteId,
) -> impl Iterator<Item = (BlueprintSource, &ResourceSpec, &RestrictionSpec)> {
    let networks = state.networks_at(site).map(|(id, _)| id);
    let resources: BTreeSet<_> =
        state.targets_at(site).map(|target| target.resource).chain(networks).collect();
    resources.into_iter().filter_map(move |id| {
        let spec = state.resource_spec(id)?;
        let origin = state.origin_of(spec).filter(|origin| origin.site == site.0)?;
        let restriction = state.get::<RestrictionSpec>(&spec.restriction_key());
        Some((origin.source, spec, restriction.filter(|found| !found.declared.provisional)?))
    })
}

/// Returns the conflicts between a site's methods and the restrictions. They are problems.
pub fn conflicts(state: &ClusterState, site: SiteId) -> impl Iterator<Item = (BlueprintSource, String)> {
    let enabled = of_site(state, site).filter(|(_, spec, _)| spec.enabled);
    enabled.filter_map(|(source, spec, restriction)| Some((source, restriction.conflict(state, spec)?)))
}

/// Returns what restrictions overrule in a site's declarations. Operators have intended this, so it is no problem.
pub fn overruled(state: &ClusterState, site: SiteId) -> impl Iterator<Item = (BlueprintSource, String)> {
    of_site(state, site).filter_map(|(source, spec, restriction)| {
        let name = spec.nice_id.as_ref()?;
        let fields = restriction.overruled_fields(state, spec)?;
        Some((source, format!("{name}: a restriction of an operator overrules {fields}")))
    })
}
