//! Tells an operator which parts of a change are not served as requested, or will not last.

use std::collections::{BTreeMap, BTreeSet};

use super::{describe::names, lift_command};
use crate::{
    edit::blueprint::permission,
    model::{
        Grant, Key, ResourceSpec, RestrictionSpec, Spec, TargetSpec,
        rules::{ListedRule, print_rule},
        without_numbers,
    },
    state::{ClusterState, SpecChange},
    values::{HostName, ResourceId, SiteId, Slug, join, listed},
};

const ADOPT: &str = "take the application from the site with `pangolinctl apply --adopt`";

/// Explains why the access that is `served` is not the `wanted` one.
pub(super) fn differences(
    state: &ClusterState,
    restriction: &RestrictionSpec,
    old: &ResourceSpec,
    wanted: &ResourceSpec,
    served: &ResourceSpec,
) -> Vec<String> {
    let host = &served.full_domain;
    let lift = lift_command(&served.org_id, &served.full_domain);
    let old = &old.access;
    let wanted = &wanted.access;
    let served = &served.access;
    let mut texts = Vec::new();
    if restriction.added.public && !old.public {
        texts.push(format!("the site declares `auth` for {host}, and protects it again when that changes. To keep it public, remove `auth` there, or {ADOPT}"));
    }
    let requested = wanted.grants();
    let grants = served.grants();
    if requested != grants {
        let lacks_members = requested.contains_key(&Grant::Members) && !grants.contains_key(&Grant::Members);
        let why = if lacks_members {
            ". All members have access only while the site names nobody: add users or roles instead"
        } else {
            ""
        };
        let all = names(state, grants.keys()).unwrap_or_else(|| "no method".to_owned());
        texts.push(format!("with the declaration of its site, {host} has: {all}{why}"));
    }
    let was = old.grants();
    let declared = &restriction.declared.grants;
    let taken =
        restriction.added.grants.keys().filter(|grant| {
            grant.key().is_some() && declared.contains_key(grant) && !was.contains_key(grant)
        });
    texts.extend(names(state, taken).map(|people| {
        format!("the access of {people} to {host} is now yours: it stays if the site withdraws it. To let the site decide, run {lift}")
    }));
    let token_users = restriction.added.token_users.iter().flatten().filter(|_| served.public && !old.public);
    let taken = token_users.filter(|grant| grant.key().is_some() && declared.contains_key(grant));
    texts.extend(names(state, taken).map(|people| {
        format!("the tokens for {people} at {host} are now your decision: they stay if the site withdraws the access")
    }));
    let [asked, rules] =
        [wanted, served].map(|access| ListedRule::parse_all(&without_numbers(&access.rules)));
    if asked != rules {
        let all = served
            .rules
            .iter()
            .filter_map(|rule| print_rule(rule))
            .map(|(number, rule)| format!("\"{number} {rule}\""));
        texts.push(format!(
            "only the site can reorder its rules, or remove one that denies, so {host} has: {}. Add a `pass` rule before it, or {ADOPT}",
            join(&all.collect::<Vec<_>>())
        ));
    }
    let earlier = ListedRule::parse_all(&without_numbers(&old.rules));
    let removed = ListedRule::parse_all(&restriction.limits.removed_rules);
    let replaces = removed.iter().any(|rule| earlier.contains(rule) != asked.contains(rule));
    let own = asked.iter().filter(|rule| replaces && rule.admits() && !earlier.contains(rule));
    texts.extend(own.map(|rule| {
        format!(
            "the rule \"{}\" of {host} is now yours: it stays if the site withdraws its own",
            rule.printed
        )
    }));
    if !served.rule_limits.is_empty()
        && (wanted.rules != old.rules || wanted.rule_limits != served.rule_limits)
    {
        texts.push(format!("the rules of {host} also have limits, which `pangolinctl access show` lists. To remove them, run {lift}"));
    }
    texts
}

/// Returns what sites will do about an operator's change from `before` to `after`.
#[must_use]
pub fn site_warnings(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let mut texts = Vec::new();
    let mut freed = BTreeMap::<&Slug, Vec<&HostName>>::new();
    let mut reverted = BTreeMap::<ResourceId, BTreeSet<String>>::new();
    let mut returned = Vec::new();
    let mut orphaned = Vec::new();
    for SpecChange { key, before: old, after: new } in before.spec_changes(after) {
        match (key, old.or(new)) {
            (_, Some(Spec::Target(target))) => {
                let stays = old
                    .and(after.get::<TargetSpec>(key))
                    .is_some_and(|new| TargetSpec { watch: target.watch, ..new.clone() } == **target);
                reverted.entry(target.resource_id).or_default().extend((!stays).then(|| "targets".to_owned()))
            }
            (Key::Resource(id), Some(Spec::Resource(spec))) if old.is_some() => {
                let host = &spec.full_domain;
                let new = after.resource_spec(*id);
                if new.is_none_or(|new| new.full_domain != *host) && after.resource_at(host).is_none() {
                    freed.entry(&spec.org_id).or_default().push(host);
                }
                if new.is_some()
                    && active_site(after, spec).is_some()
                    && names_deleted_person([before, after], spec)
                {
                    orphaned.push(host);
                }
                match (active_site(after, spec), new) {
                    (Some(_), Some(new)) => reverted.entry(*id).or_default().extend(reverted_fields([before, after], spec, new)),
                    (Some(site), None) if after.resource_at(host).is_none() => texts.push(format!(
                        "site {site} publishes {host} again if its next blueprint or labels declare it. To keep a name closed, \
                         disable its application instead"
                    )),
                    _ => {}
                }
            }
            (_, Some(Spec::Resource(spec))) if spec.enabled && active_site(after, spec).is_some() => {
                returned.push(&spec.full_domain)
            }
            _ => {}
        }
    }
    texts.extend(reverted.into_iter().filter_map(|(id, fields)| {
        let spec = before.resource_spec(id).and(after.resource_spec(id))?;
        let site = active_site(after, spec)?;
        let fields = listed(fields)?;
        let host = &spec.full_domain;
        Some(format!(
            "site {site} manages {host}, and its next blueprint or labels can revert this change of {fields}. To keep it, make it \
             there, or {ADOPT}"
        ))
    }));
    texts.extend(listed(returned).map(|hosts| {
        format!("these have an earlier declaration of their site, with any access that it has withdrawn since: {hosts}. Restart its \
                 connector, so that it sends the current one")
    }));
    texts.extend(listed(orphaned).map(|hosts| {
        format!("a site names the deleted user or role for {hosts}: remove the name there. Until then, it is skipped, and a \
                 later one with this name gets access")
    }));
    texts.extend(freed.into_iter().flat_map(|(org, hosts)| waiting_sites(after, org, &hosts)));
    texts
}

fn names_deleted_person([before, after]: [&ClusterState; 2], spec: &ResourceSpec) -> bool {
    let declared = RestrictionSpec::at(before, &spec.org_id, &spec.full_domain).declared;
    declared.grants.keys().filter_map(Grant::key).any(|key| after.spec(&key).is_none())
}

/// Returns the name of the site that manages a resource, if it can publish.
fn active_site(state: &ClusterState, spec: &ResourceSpec) -> Option<String> {
    let site = SiteId(state.origin_of(spec)?.site);
    permission(state, site).and(state.name_of(&Key::Site(site)))
}

/// Returns the changed fields that would have another value if the site sent the same declaration again.
fn reverted_fields(
    [before, after]: [&ClusterState; 2],
    old: &ResourceSpec,
    new: &ResourceSpec,
) -> Vec<String> {
    let declared = RestrictionSpec::at(before, &old.org_id, &old.full_domain).declared;
    let restriction =
        RestrictionSpec { declared, ..RestrictionSpec::at(after, &new.org_id, &new.full_domain) };
    let base = ResourceSpec {
        enabled: !new.is_disabled_by_site(),
        middlewares: new.middlewares.clone(),
        ..old.clone()
    }
    .with_operator_fields(new);
    // The access is already the one that follows from both sides, and the cluster maintains the others.
    let ResourceSpec { access, rule_ids, origin, domain_id, .. } = new.clone();
    let again = ResourceSpec { access, rule_ids, origin, domain_id, ..restriction.serve(after, &base) };
    let [changed, lost] = [old.clone(), again].map(|other| {
        let changes = Spec::from(other).changes_to(&new.clone().into());
        changes.into_iter().filter_map(|change| change.path.into_iter().next()).collect::<BTreeSet<_>>()
    });
    changed.intersection(&lost).cloned().collect()
}

fn waiting_sites(state: &ClusterState, org: &Slug, freed: &[&HostName]) -> Vec<String> {
    let sites =
        state.sites().values().filter(|site| site.org == *org && permission(state, site.id).is_some());
    let texts = sites.filter_map(|site| {
        let waiting = state.site_spec(site.id)?.blueprint_refusals.values().flat_map(|refusals| &refusals.waiting_for);
        let hosts = listed(waiting.filter(|host| freed.iter().any(|free| free == host || free.covers(host))))?;
        Some(format!(
            "site {} waits for {hosts}, and can now publish it with its own access settings. To keep a name closed, keep its \
             application and disable it",
            site.nice_id
        ))
    });
    texts.collect()
}
