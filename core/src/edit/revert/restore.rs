//! Restores the settings of all objects, without the access that was withdrawn since.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    Reseal, Reversal, RevertError, Wanted, credentials::Filter, former_members::remove_former_members,
    is_replaced, prepare, replaced::SecretHistory, report, restrictions, sealed,
};
use crate::{
    edit::{openings::Opening, trust},
    model::{Key, ResourceSpec, Spec},
    plan::refuses_some,
    state::{ClusterState, narrow},
    values::{CollectMap, UserId},
};

/// Prepares a restore of the settings of `then`.
///
/// `undone` is the state right after the latest restore, if that restore has replaced exactly the settings of `then`. Nobody
/// has withdrawn the access that it removed. So objects that have not changed since return completely.
///
/// # Errors
/// The settings do not fit the current nodes, or are too long.
pub fn restore(
    now: &ClusterState,
    then: &ClusterState,
    undone: Option<&ClusterState>,
    reseal: Reseal<'_>,
) -> Result<Reversal, RevertError> {
    let converted = then.with_converted_restrictions();
    let then = &*super::deadline::without_reverted(&converted, now);
    let earlier: Wanted = now
        .spec_changes(then)
        // API keys that were created since remain, like all credentials.
        .filter(|change| !matches!((change.key, change.after), (Key::ApiKey(_), None)))
        // A restore must not disconnect the database that records it, redirect the copies of backups, or lift the bans of
        // CrowdSec and of block lists.
        .filter(|change| {
            !matches!(
                change.key,
                Key::Postgres | Key::Valkey | Key::BackupBucket | Key::CrowdSec | Key::BlockList(_)
            )
        })
        .map(|change| (change.key.clone(), change.after.map(|spec| sealed::as_in(now, spec))))
        .collect_map();
    let is_undone = |key: &Key| undone.is_some_and(|undone| undone.spec(key) == now.spec(key));
    // An identity provider would create these users again: without the suspension, or for anyone who has the address by then.
    let linked: BTreeSet<UserId> =
        now.sign_in_methods().subjects.values().map(|subject| subject.user).collect();
    let stays = |user: UserId| now.is_suspended(user) || linked.contains(&user);
    let keeps_address = |email: &str| {
        let holder = now.user_with_email(email);
        holder.is_some_and(|user| stays(user.id) || then.users().contains_key(&user.id))
    };
    let [old_host, host] = [then, now].map(|state| state.settings().map(|settings| &settings.control_host));
    let is_needed = crate::state::tenancy::needed_since(now, then);
    let mut wanted = Wanted::new();
    for (key, spec) in &earlier {
        let spec = match (key, spec, current(now, key, spec.as_ref())) {
            // The objects of a deleted organisation must not return to another one, and its objects stay.
            _ if is_replaced(then, now, key) || is_replaced(now, then, key) => continue,
            // A deletion would end the links between accounts and the provider, which no restore could undo.
            (Key::Provider(_), None, _) | (Key::Provider(_), _, None) => continue,
            // The records would no longer follow the nodes.
            (Key::DnsProvider(_), None, _) => continue,
            // They would redirect the new control host.
            (Key::RecordSet(name, kind), Some(_), _) if old_host != host && is_needed(name, Some(*kind)) => {
                continue;
            }
            (Key::User(id), None, _) if stays(*id) => continue,
            (Key::User(_), Some(Spec::User(user)), None) if keeps_address(&user.email) => continue,
            (_, Some(spec), Some((own, current)))
                if !is_undone(&own) || matches!(own, Key::User(id) if now.is_suspended(id)) =>
            {
                let mut spec = spec.clone();
                if let (Spec::Resource(earlier), Spec::Resource(current)) = (&mut spec, current) {
                    if own == *key {
                        Arc::make_mut(earlier).align_rules(current);
                    } else {
                        omit_protected_aliases(Arc::make_mut(earlier), current, now);
                    }
                }
                Some(narrow(&spec, &super::oidc::at_name_of(&spec, current), now))
            }
            _ => spec.clone(),
        };
        wanted.insert(key.clone(), spec);
    }
    keep_sites_of_networks(&mut wanted);
    super::own_names::withhold(&mut wanted, now);
    let secrets = SecretHistory::since(now, then);
    secrets.withhold_passwords(&mut wanted, then);
    let filter = Filter { now, wanted: &wanted, is_restore: true, reseal };
    let mut allowed = filter.allowed();
    for spec in
        allowed.iter_mut().filter(|(key, _)| now.spec(key).is_none()).filter_map(|(_, spec)| spec.as_mut())
    {
        if let Spec::User(user) = spec {
            Arc::make_mut(user).memberships.retain(|org, _| !is_replaced(then, now, &Key::Org(org.clone())));
        }
    }
    remove_former_members(&mut allowed, then, now);
    trust::keep_in_restore(&mut allowed, now, then);
    let prepare = |allowed: &Wanted| {
        let mut derived = restrictions::derive(&filter, allowed, |name| {
            Some(restrictions::restored(now, then, is_undone, name))
        });
        secrets.withhold_declared_passwords(&mut derived, then);
        secrets.withhold_client_secrets(&mut derived);
        prepare(now, then, &derived, Some(then.revision()))
    };
    let mut prepared = prepare(&allowed)?;
    // If a name can't stay, for example because its domain is deleted, the opening remains, and callers warn about it.
    while keep_names(&mut allowed, now, &prepared.2, is_undone)
        && let Ok(stricter) = prepare(&allowed)
    {
        prepared = stricter;
    }
    let (batch, after, openings) = prepared;
    let bodies = batch.into_bodies()?;
    let changes = report::changes(now, &after);
    let withheld = report::withheld(&earlier, then, now, &after);
    Ok(Reversal {
        bodies,
        after,
        changes,
        withheld: withheld.texts,
        withheld_objects: withheld.objects,
        openings,
    }
    .with_certificates(now, then, reseal))
}

/// A network stays at its current site, so a restore must not delete that site.
fn keep_sites_of_networks(wanted: &mut Wanted) {
    let sites = wanted.values().filter_map(|spec| match spec {
        Some(Spec::Resource(resource)) => Some(Key::Site(resource.network.as_ref()?.site_id)),
        _ => None,
    });
    let sites: BTreeSet<Key> = sites.collect();
    wanted.retain(|key, spec| spec.is_some() || !sites.contains(key));
}

/// Removes the aliases of a deleted resource that now belong to other protected resources than `current`, because only
/// `current` limits its access.
fn omit_protected_aliases(earlier: &mut ResourceSpec, current: &ResourceSpec, now: &ClusterState) {
    earlier.aliases.retain(|alias| {
        current.has_name(alias)
            || now
                .resource_at(alias)
                .is_none_or(|other| !refuses_some(now, other.id) && !now.loses_org_rules(other, current))
    });
}

/// Keeps the current host names of resources whose earlier ones would remove restrictions from a name. Returns whether there
/// are any.
fn keep_names(
    wanted: &mut Wanted,
    now: &ClusterState,
    openings: &[Opening],
    is_undone: impl Fn(&Key) -> bool,
) -> bool {
    let side_effects = openings.iter().filter(|opening| !opening.kind.is_direct());
    let keys = side_effects.filter_map(|opening| Some([Key::Resource(opening.former?), opening.key.clone()]));
    let mut has_changed = false;
    for key in keys.flatten().filter(|key| !is_undone(key)) {
        if let (Some(Some(Spec::Resource(spec))), Some(Spec::Resource(current))) =
            (wanted.get_mut(&key), now.spec(&key))
            && spec.names().ne(current.names())
        {
            let spec = Arc::make_mut(spec);
            if let Some(client) = spec.access.oidc.as_mut().filter(|_| !current.has_name(&spec.full_domain)) {
                client.move_addresses(&spec.full_domain, &current.full_domain);
            }
            spec.aliases.clone_from(&current.aliases);
            (spec.domain_id, spec.full_domain, has_changed) =
                (current.domain_id, current.full_domain.clone(), true);
        }
    }
    has_changed
}

/// Returns the current object that limits the access of an earlier one: the object itself, or a resource that has replaced it
/// under one of its host names.
fn current<'a>(now: &'a ClusterState, key: &Key, earlier: Option<&Spec>) -> Option<(Key, &'a Spec)> {
    let key = match (now.spec(key), earlier) {
        (None, Some(Spec::Resource(earlier))) => {
            let holder = earlier.names().find_map(|host| now.resource_at(host))?;
            (holder.org == earlier.org_id).then_some(Key::Resource(holder.id))?
        }
        _ => key.clone(),
    };
    now.spec(&key).map(|spec| (key, spec))
}
