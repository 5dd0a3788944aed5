//! The batches that change restrictions, and the resources that follow from them.

use std::collections::BTreeSet;

use super::{Members, lift_command, warnings::differences};
use crate::{
    edit::blueprint::permission,
    model::{
        AccessSpec, Batch, Declaration, InvalidSetting, Key, Kind, Origin, ResourceSpec, RestrictionSpec,
        STAGED_PART_MAX, Spec, access::VpnAccess,
    },
    state::ClusterState,
    values::{HostName, SiteId, Slug},
};

/// Adds the restrictions for the changed resources of sites, and replaces their access with the one that will be served. Returns
/// how that differs from the request. Restrictions that the batch already contains stay as they are.
///
/// # Errors
/// The batch renames a restricted resource, opens a private one or changes a network, or the settings of both sides together are invalid.
pub fn record_changes(state: &ClusterState, batch: &mut Batch) -> Result<Vec<String>, InvalidSetting> {
    let keys = batch.operations.iter().map(|operation| &operation.key);
    let mut stated: BTreeSet<Key> = keys.filter(|key| key.kind() == Kind::Restriction).cloned().collect();
    let mut warnings = Vec::new();
    for operation in std::mem::take(&mut batch.operations) {
        let Some(new) = operation.resource().filter(|new| stated.insert(new.restriction_key())) else {
            batch.operations.push(operation);
            continue;
        };
        let old = state.get::<ResourceSpec>(&operation.key);
        let old = old.filter(|old| state.origin_of(old).is_some() && state.origin_of(&new).is_some());
        old.map_or(Ok(()), |old| check_rename(state, old, &new))?;
        old.map_or(Ok(()), |old| check_private(old, &new))?;
        old.map_or(Ok(()), |old| check_network(old, &new))?;
        // A batch that is based on another state is refused anyway.
        let is_current = || state.spec(&operation.key).map(Spec::tag) == operation.expected;
        let key = new.restriction_key();
        if let Some(old) = old.filter(|_| is_current()) {
            let mut restriction = RestrictionSpec::at(state, &old.org_id, &old.full_domain);
            restriction.record(state, old, &new);
            let ResourceSpec { access, rule_ids, .. } = restriction.serve_checked(state, &new)?;
            let served = ResourceSpec { access, rule_ids, origin: old.origin.clone(), ..new.clone() };
            warnings.extend(differences(state, &restriction, old, &new, &served));
            batch.put(state, operation.key, &served.into());
            batch.set(state, key, restriction.into_stored().as_ref());
            continue;
        }
        batch.operations.push(operation);
        // A site can get the name again, and must not get it with a password that was replaced in the meantime.
        if state.spec(&key).is_some() {
            batch.set(state, key, RestrictionSpec::mirroring(state, &new).into_stored().as_ref());
        }
    }
    Ok(warnings)
}

/// Only the site can end its VPN requirement, as with its `deny` rules.
fn check_private(old: &ResourceSpec, new: &ResourceSpec) -> Result<(), InvalidSetting> {
    if !old.is_declared_private() || new.access.vpn == VpnAccess::Only {
        return Ok(());
    }
    let reason = format!(
        "a site declares {} as a private resource: move it to public-resources there, or take it from the site with \
         `pangolinctl apply --adopt`",
        old.full_domain
    );
    Err(InvalidSetting::new("access.vpn", reason))
}

/// The site's next declaration would undo the change, and so open the ports that an operator has closed.
fn check_network(old: &ResourceSpec, new: &ResourceSpec) -> Result<(), InvalidSetting> {
    if old.network == new.network || old.origin.as_deref().is_some_and(Origin::is_undeclared) {
        return Ok(());
    }
    let reason = format!(
        "a site declares {}: change its network there, or take it from the site with `pangolinctl apply --adopt`",
        old.full_domain
    );
    Err(InvalidSetting::new("network", reason))
}

fn check_rename(state: &ClusterState, old: &ResourceSpec, new: &ResourceSpec) -> Result<(), InvalidSetting> {
    let org = &old.org_id;
    // The site would get the name without its restrictions.
    let mut added = new.aliases.difference(&old.aliases);
    if let Some(host) = added.find(|host| state.restriction(org, host).is_some()) {
        let reason = format!(
            "a site manages this application, and {host} has restrictions: use another name, or run {}",
            lift_command(org, host)
        );
        return Err(InvalidSetting::new("aliases", reason));
    }
    let hosts = [&old.full_domain, &new.full_domain];
    let restricted =
        hosts.into_iter().find(|host| hosts[0] != hosts[1] && state.restriction(org, host).is_some());
    let Some(host) = restricted else { return Ok(()) };
    let reason = format!(
        "a site manages this application, and {host} has restrictions: take the application from the site with `pangolinctl apply \
         --adopt`, or run {} and rename it at the site",
        lift_command(org, host)
    );
    Err(InvalidSetting::new("fullDomain", reason))
}

/// Returns the batch that removes all changes of operators from a name, and serves the site's declaration.
///
/// # Errors
/// The declaration does not fit the other settings of the resource.
pub fn lift(state: &ClusterState, org: &Slug, host: &HostName) -> Result<Batch, InvalidSetting> {
    let mut batch = Batch::default();
    let lifted = RestrictionSpec::at(state, org, host);
    if let Some((id, spec)) = state.site_resource(org, host) {
        let mut base = spec.clone();
        if let Some(origin) = base.origin.as_mut().filter(|_| lifted.limits.disabled) {
            // Without a declaration, it is unknown whether the site wants it enabled.
            origin.disabled_by_site |= lifted.declared.provisional
                || origin.unpublished.is_some()
                || !permission(state, SiteId(origin.site))
                    .is_some_and(|allowed| origin.needs.are_within(allowed));
            base.enabled = !origin.disabled_by_site;
        }
        // An operator has made these ports of the site private.
        base.private_ports.retain(|port, _| !lifted.declared.ports.contains_key(port));
        let declared = Declaration { fallback: Default::default(), ..lifted.declared };
        batch.put(
            state,
            Key::Resource(id),
            &RestrictionSpec::only(declared).serve_checked(state, &base)?.into(),
        );
    }
    batch.set(state, Key::Restriction(org.clone(), host.clone()), None);
    Ok(batch)
}

/// Returns a batch of one command for the resources whose users are outdated. If one side names a person, and the other one a role or all
/// members, the person has access only while both admit them.
#[must_use]
pub fn follow_roles(state: &ClusterState) -> Option<Batch> {
    let outdated = state.unusual_resources().filter_map(|(id, spec)| {
        let served = state.origin_of(spec).and(spec.access.admitted_users())?;
        let restriction = state.get::<RestrictionSpec>(&spec.restriction_key());
        let restriction = restriction.filter(|found| {
            (found.limits.grants.is_some() || found.added.token_users.is_some())
                && !found.declared.provisional
        })?;
        let users =
            AccessSpec::with_grants(restriction.served_grants(Members(state, &spec.org_id))).sign_in?.users;
        let mut spec = (users != served.users).then(|| spec.clone())?;
        spec.access.sign_in.as_mut()?.users = users;
        Some((id, spec))
    });
    let mut batch = Batch::default();
    let mut size = 0;
    for (id, spec) in outdated {
        let key = spec.restriction_key();
        let spec = Spec::from(spec);
        size += spec.to_json().to_string().len();
        if size > STAGED_PART_MAX && !batch.operations.is_empty() {
            break;
        }
        batch.keep(state, key);
        batch.put(state, Key::Resource(id), &spec);
    }
    (!batch.operations.is_empty()).then_some(batch)
}
