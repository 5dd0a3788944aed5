//! Keeps restrictions and the resources of sites consistent in a restore and an undo.

use std::collections::{BTreeMap, BTreeSet};

use super::{Wanted, credentials::Filter};
use crate::{
    model::{Key, OfKind as _, ResourceSpec, RestrictionSpec, SiteSpec, Spec},
    state::ClusterState,
    values::{HostName, SiteId, Slug},
};

/// A name whose restriction or resource is reverted.
pub(super) struct Name<'a> {
    org: &'a Slug,
    host: &'a HostName,
    /// The restriction among the wanted settings, if they contain its key.
    wanted: Option<RestrictionSpec>,
    /// The current resource of a site that the wanted one replaces.
    current: Option<&'a ResourceSpec>,
    /// The wanted resource, if it belongs to a site.
    resource: Option<&'a mut ResourceSpec>,
}

/// Returns the wanted settings with the restriction that `choose` returns for each name, and the resource that follows from it.
pub(super) fn derive(
    filter: &Filter<'_>,
    wanted: &Wanted,
    choose: impl Fn(Name<'_>) -> Option<RestrictionSpec>,
) -> Wanted {
    let now = filter.now;
    let mut result = wanted.clone();

    for (key, mut holder) in holders(now, wanted) {
        let Key::Restriction(org, host) = &key else { continue };
        let stated = result
            .remove(&key)
            .map(|spec| spec.as_ref().and_then(RestrictionSpec::of).cloned().unwrap_or_default());
        let same = holder
            .as_ref()
            .and_then(|(own, _)| now.get::<ResourceSpec>(own))
            .filter(|spec| now.origin_of(spec).is_some());
        let current = same.or_else(|| now.site_resource(org, host).map(|(_, spec)| spec));
        let resource = holder.as_mut().map(|(_, spec)| spec).filter(|spec| now.origin_of(spec).is_some());
        let chosen = choose(Name { org, host, wanted: stated, current, resource });
        let Some(mut restriction) = chosen.filter(|_| filter.exists(&Key::Org(org.clone()))) else {
            continue;
        };
        restriction.retain_people(|key| filter.can_be_listed(key));
        match holder {
            Some((own, spec)) if now.origin_of(&spec).is_some() => {
                filter.added_client(&own, &mut restriction);
                let is_permitted = is_permitted(now, wanted, &spec);
                let mut served =
                    restriction.serve_checked(now, &spec).unwrap_or(ResourceSpec { enabled: false, ..spec });
                // The leader would withdraw it, but only after the nodes have served it.
                served.enabled &= is_permitted;
                result.insert(own, Some(served.into()));
            }
            Some((_, spec)) if !restriction.has_same_changes(&RestrictionSpec::default()) => {
                restriction = RestrictionSpec::mirroring(now, &spec);
            }
            _ => restriction.end_declaration(),
        }
        result.insert(key, restriction.into_stored());
    }
    result
}

/// Returns whether the site of a resource will have the permission to publish it.
fn is_permitted(now: &ClusterState, wanted: &Wanted, resource: &ResourceSpec) -> bool {
    let Some(origin) = now.origin_of(resource) else { return true };
    let key = Key::Site(SiteId(origin.site));
    let site = match wanted.get(&key) {
        Some(site) => site.as_ref().and_then(SiteSpec::of),
        None => now.get::<SiteSpec>(&key),
    };
    site.is_some_and(|site| origin.needs.are_within(&site.blueprints))
}

/// Returns the keys of the affected restrictions, each with the resource that will have its name.
fn holders(now: &ClusterState, wanted: &Wanted) -> BTreeMap<Key, Option<(Key, ResourceSpec)>> {
    let mut found = BTreeMap::new();
    // Resources are sorted before restrictions.
    for (key, spec) in wanted {
        match (key, spec) {
            (_, Some(Spec::Resource(spec))) => {
                found.insert(spec.restriction_key(), Some((key.clone(), ResourceSpec::clone(spec))));
            }
            (Key::Restriction(org, host), _) => {
                // The restrictions of a name don't apply while it is an alias.
                let own = now.resource_at(host).filter(|one| one.org == *org && one.host == *host);
                let own = own.map(|one| Key::Resource(one.id));
                let own = own.filter(|own| !wanted.contains_key(own));
                found.entry(key.clone()).or_insert(
                    own.and_then(|own| Some((own.clone(), now.get::<ResourceSpec>(&own)?.clone()))),
                );
            }
            _ => {}
        }
    }
    found
}

/// Returns the restriction after a restore. A resource that still exists keeps the current declaration of its site.
pub(super) fn restored(
    now: &ClusterState,
    then: &ClusterState,
    is_undone: impl Fn(&Key) -> bool,
    name: Name<'_>,
) -> RestrictionSpec {
    let Name { org, host, current, resource, .. } = name;
    let earlier = RestrictionSpec::at(then, org, host);
    let stored = now.restriction(org, host).map(|found| found.into_owned());
    let is_undone = is_undone(&Key::Restriction(org.clone(), host.clone()));
    // Restrictions outlast resources, so missing ones were lifted, unless their organisation is missing, too.
    let returns = is_undone || !now.orgs().contains_key(org);
    let Some(resource) = resource else {
        let mut restriction = stored.unwrap_or_default();
        restriction.restore_limits(&earlier);
        return if returns { earlier } else { restriction };
    };
    let mut restriction = match current {
        Some(current) => {
            let mut restriction = RestrictionSpec::at(now, org, &current.full_domain);
            resource.origin.clone_from(&current.origin);
            resource.enabled =
                current.enabled || (is_undone && resource.enabled && !current.is_disabled_by_site());
            // The site has made this port public since. Its earlier target was private, so the resource waits for a declaration.
            for name in earlier.declared.private_ports.iter().filter(|name| current.ports.contains_key(name))
            {
                resource.private_ports.remove(name);
                resource.ports.remove(name);
                restriction.declared.ports.remove(name);
                resource.enabled = false;
            }
            // The site has opened it since, with other targets. The earlier ones were never meant for these visitors.
            let is_opened = (restriction.declared.public && !earlier.declared.public)
                || (earlier.declared.private && !restriction.declared.private);
            if is_opened && !addresses(then, host).is_subset(&addresses(now, &current.full_domain)) {
                resource.enabled = false;
            }
            // The resource can move to a name that has restrictions, too.
            stored.iter().fold(restriction, |mut restriction, other| {
                restriction.restore(now, other, resource);
                restriction
            })
        }
        None => RestrictionSpec { declared: earlier.declared.clone(), ..stored.unwrap_or_default() },
    };
    if returns {
        return RestrictionSpec { declared: restriction.declared, ..earlier };
    }
    restriction.restore(now, &earlier, resource);
    restriction
}

/// Returns the addresses of the targets of the resource that has this name.
fn addresses(state: &ClusterState, host: &HostName) -> BTreeSet<String> {
    let targets = state.resource_at(host).into_iter().flat_map(|resource| state.targets_of(resource.id));
    targets.map(|target| format!("{}:{}", target.host, target.port)).collect()
}

/// Returns the restriction after an undo. `None`: the name has none, and gets none.
///
/// `is_request`: a site has made the undone change, so reverting it is a new change of the operator.
pub(super) fn undone(
    now: &ClusterState,
    before: &ClusterState,
    is_request: bool,
    name: Name<'_>,
) -> Option<RestrictionSpec> {
    let Name { org, host, wanted, current, resource } = name;
    let stored = |host| now.restriction(org, host).map(|found| found.into_owned());
    match (current, resource) {
        (Some(current), Some(resource)) if is_request => {
            let mut restriction = RestrictionSpec::at(now, org, &current.full_domain);
            resource.origin.clone_from(&current.origin);
            restriction.record(now, current, resource);
            if let Some(other) = stored(host).filter(|_| *host != current.full_domain) {
                restriction.restore(now, &other, resource);
            }
            Some(restriction)
        }
        // What the operator has changed since taking the resource stays.
        (None, Some(resource)) if now.resource_at(host).is_some_and(|one| one.host == *host) => {
            let mut restriction = RestrictionSpec::at(before, org, host);
            let old = before
                .site_resource(org, host)
                .map_or_else(|| resource.unrestricted(), |(_, old)| old.clone());
            restriction.record(now, &old, resource);
            Some(restriction)
        }
        _ if wanted.is_some() => wanted,
        (Some(current), Some(_)) => {
            let declared = RestrictionSpec::at(now, org, &current.full_domain).declared;
            Some(RestrictionSpec { declared, ..stored(&current.full_domain).or_else(|| stored(host))? })
        }
        _ => Some(RestrictionSpec {
            declared: RestrictionSpec::at(before, org, host).declared,
            ..stored(host)?
        }),
    }
}

/// Returns the restriction after a deadline. Unless the revert states it, the new settings of the resource count as an operator's request.
pub(super) fn at_deadline(now: &ClusterState, name: Name<'_>) -> Option<RestrictionSpec> {
    undone(now, now, name.wanted.is_none(), name)
}
