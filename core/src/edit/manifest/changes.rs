//! Describes the result of a plan in the terms of documents: its changes, warnings and errors.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ipnet::Ipv4Net;

use super::{
    ErrorKind, ManifestError,
    fields::{derived_from, file_path},
    invalid, join,
    resolve::shown_name,
};
use crate::{
    model::{
        AccessSpec, Action, Batch, Key, Kind, Refusal, Spec, TargetSpec,
        decision::{Decision, Edit},
        is_new_id,
        record::Method,
    },
    state::{ClusterState, SpecChange, changes::settings::entry_edits},
    values::{HostName, ResourceId, Slug},
};

/// Maximum number of changed objects whose history is searched.
const HISTORIES_MAX: usize = 100;

/// An object that a plan changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedChange {
    /// The kind of object.
    pub kind: Kind,
    /// Its name. For a target: its resource, site and URL.
    pub name: String,
    /// Whether it exists before the plan.
    pub existed: bool,
    /// Whether it exists after the plan.
    pub exists: bool,
    /// The changed fields with their names in documents, and the decision that has set the current value.
    pub edits: Vec<(Edit, Option<Arc<Decision>>)>,
}

fn name(state: &ClusterState, key: &Key) -> String {
    let name = shown_name(state, key);
    match state.spec(key) {
        Some(Spec::Target(target)) => {
            let resource = shown_name(state, &Key::Resource(target.resource_id));
            let path = target.path.as_ref().map(|path| format!(" for {path}")).unwrap_or_default();
            format!("{name} at {} of {resource}{path}", shown_name(state, &Key::Site(target.site_id)))
        }
        _ if key.id().is_some() => name,
        _ => name.strip_prefix(key.kind().as_str()).unwrap_or(&name).trim().to_owned(),
    }
}

pub(super) fn changes(before: &ClusterState, after: &ClusterState) -> Vec<PlannedChange> {
    let mut updates = 0;
    let describe = |change: SpecChange<'_>| {
        let key = change.key;
        let existed = change.before.is_some();
        let exists = change.after.is_some();
        let kind = key.kind();
        let name = name(if exists { after } else { before }, key);
        let mut edits = if exists { entry_edits(change, before, after) } else { Vec::new() };
        edits.retain(|edit| !edit.field.starts_with("ruleIds"));
        if !existed {
            edits.retain(|edit| derived_from(kind, setting(key, edit)).is_none());
            if let Some(Spec::Resource(new)) = change.after {
                let field = "fullDomain".to_owned();
                let after = new.full_domain.to_string();
                edits.insert(0, Edit { field, before: String::new(), after });
            }
        }
        updates += usize::from(existed && exists);
        let mut histories = BTreeMap::new();
        let with_history = |edit: Edit| {
            let is_searched = existed && updates <= HISTORIES_MAX;
            let stored = edit.list().unwrap_or(&edit.field);
            // All entries of a list have the same history.
            let decision = is_searched.then(|| {
                let search = || before.decisions().latest_edit(&key.object(), &[stored]);
                *histories.entry(stored.to_owned()).or_insert_with(search)
            });
            let field = match setting(key, &edit) {
                "domainId" => "domain".to_owned(),
                "niceId" => "short name".to_owned(),
                setting => file_path(kind, setting),
            };
            let field = if edit.list().is_some() { field + Edit::ENTRY } else { field };
            (Edit { field, ..edit }, decision.flatten().cloned())
        };
        PlannedChange { kind, name, existed, exists, edits: edits.into_iter().map(with_history).collect() }
    };
    // Users and identity providers belong to the cluster. The organisation sees their changes as those of its roles.
    let is_shown = |kind| !matches!(kind, Kind::Restriction | Kind::User | Kind::Provider);
    before.spec_changes(after).filter(|change| is_shown(change.key.kind())).map(describe).collect()
}

/// The changes of lists that are no settings of their object, by its kind and name.
pub(super) type EntryEdits = BTreeMap<(Kind, String), Vec<Edit>>;

/// Returns the edit that adds an entry to a list, or removes it.
pub(super) fn entry_edit(list: &str, entry: String, is_added: bool) -> Edit {
    let field = format!("{list}{}", Edit::ENTRY);
    if is_added {
        Edit { field, before: String::new(), after: entry }
    } else {
        Edit { field, before: entry, after: String::new() }
    }
}

/// Returns one edit for each share link and access token that a batch revokes.
pub(super) fn revocation_edits(before: &ClusterState, after: &ClusterState, batch: &Batch) -> EntryEdits {
    let mut edits = EntryEdits::new();
    for operation in &batch.operations {
        let Action::RevokeKeys(ids) = &operation.action else { continue };
        let edit = |id: &String| {
            let key = before.accesses().keys.get(id)?;
            let list = if key.kind.is_token() { "access_tokens" } else { "share_links" };
            Some(entry_edit(list, format!("{} ({id})", key.name), false))
        };
        edits.insert((Kind::Resource, name(after, &operation.key)), ids.iter().filter_map(edit).collect());
    }
    edits
}

/// Adds edits to the changes of their objects. An object whose settings stay the same gets a change of its own.
pub(super) fn add_entry_edits(changes: &mut Vec<PlannedChange>, mut entries: EntryEdits) {
    let without_history = |edits: Vec<Edit>| edits.into_iter().map(|edit| (edit, None));
    for change in changes.iter_mut() {
        let edits = entries.remove(&(change.kind, change.name.clone())).unwrap_or_default();
        change.edits.extend(without_history(edits));
    }
    for ((kind, name), edits) in entries {
        let edits = without_history(edits).collect();
        changes.push(PlannedChange { kind, name, existed: true, exists: true, edits });
    }
    changes.sort_by_key(|change| change.kind);
}

/// Returns the setting that an edit names. Those of record sets begin with their type.
fn setting<'a>(key: &Key, edit: &'a Edit) -> &'a str {
    let field = edit.list().unwrap_or(&edit.field);
    let parts = field.split_once('.').filter(|_| key.kind() == Kind::RecordSet);
    parts.map_or(field, |(_, setting)| setting)
}

fn admits_nobody(access: &AccessSpec) -> bool {
    let AccessSpec { public, sign_in, guests, rules, .. } = access;
    let has_rule = rules.iter().any(|rule| rule.split_whitespace().nth(1) == Some("allow"));
    !(*public || has_secret(access) || has_rule || sign_in.is_some() || !guests.is_empty())
}

fn has_secret(access: &AccessSpec) -> bool {
    access.pin.is_some() || access.password.is_some() || !access.basic.is_empty()
}

/// Returns the warning that a network needs the consent of its connector.
pub(crate) fn network_condition(host: &HostName, site: &str, addresses: Ipv4Net) -> String {
    format!(
        "the network {addresses} at {host} is closed unless site {site} runs pangolin-connector with --allow-network \
         {addresses}. A Newt can't carry it"
    )
}

/// Returns the site and the addresses of a resource's network.
fn place_of_network(spec: Option<&Spec>) -> Option<(Key, Ipv4Net)> {
    let Spec::Resource(resource) = spec? else { return None };
    resource.network.as_ref().map(|network| (Key::Site(network.site_id), network.addresses))
}

/// The properties of the targets that share the same traffic.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Pool<'a> {
    /// `None`: web requests.
    port_method: Option<Method>,
    public_port: Option<u16>,
    path: Option<&'a str>,
    priority: u8,
}

impl<'a> Pool<'a> {
    fn of(target: &'a TargetSpec) -> Self {
        let port_method = matches!(target.method, Method::Tcp | Method::Udp).then_some(target.method);
        Self {
            port_method,
            public_port: target.public_port,
            path: target.path.as_deref(),
            priority: target.priority,
        }
    }
}

/// Returns a warning for each target of a resource that gets no traffic, because the nodes prefer one with a health check.
fn unchecked_targets(state: &ClusterState, resource: ResourceId) -> Vec<String> {
    let targets =
        state.targets_of(resource).filter_map(|target| Some((target.id, state.target_spec(target.id)?)));
    let (checked, unchecked): (Vec<_>, Vec<_>) =
        targets.filter(|(_, spec)| spec.enabled).partition(|(_, spec)| spec.health_check.is_some());
    let pools: BTreeSet<Pool<'_>> = checked.into_iter().map(|(_, spec)| Pool::of(spec)).collect();
    let unused = unchecked.into_iter().filter(|(_, spec)| pools.contains(&Pool::of(spec)));
    let warn = |(id, _)| {
        let target = name(state, &Key::Target(id));
        format!(
            "target {target} gets no traffic while one with a health check is healthy: add `health_check`"
        )
    };
    unused.map(warn).collect()
}

pub(super) fn warnings(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut created = BTreeMap::new();
    let mut deleted = BTreeMap::new();
    let mut with_changed_targets = BTreeSet::new();
    for SpecChange { key, before: old, after: new } in before.spec_changes(after) {
        let name = || shown_name(if new.is_some() { after } else { before }, key);
        match (old, new) {
            (None, _) => drop(created.entry(key.kind()).or_insert_with(name)),
            (_, None) => drop(deleted.entry(key.kind()).or_insert_with(name)),
            _ => {}
        }
        if let Some(Spec::Resource(resource)) = new {
            warnings.extend(super::oidc::warnings(resource));
            if let Some(network) =
                resource.network.as_ref().filter(|_| place_of_network(old) != place_of_network(new))
            {
                let site = shown_name(after, &Key::Site(network.site_id));
                warnings.push(network_condition(&resource.full_domain, &site, network.addresses));
            }
        }
        match new {
            Some(Spec::Site(site))
                if site.connector_secret.is_none()
                    && site.imported_secret.is_none()
                    && site.local.is_none() =>
            {
                let org = &site.org_id;
                let name = name();
                warnings.push(format!(
                    "site {name} has no secret yet: to create one, run `pangolinctl site secret {org}/{name}`"
                ));
            }
            Some(Spec::Resource(resource))
                if admits_nobody(&resource.access) && resource.ports.is_empty() =>
            {
                warnings.push(format!("nobody has access to {}: set `access`", resource.full_domain));
            }
            Some(Spec::Target(target)) => drop(with_changed_targets.insert(target.resource_id)),
            _ => {}
        }
    }
    warnings.extend(with_changed_targets.into_iter().flat_map(|resource| unchecked_targets(after, resource)));
    for kind in [Kind::Role, Kind::Site, Kind::Resource] {
        if let Some((old, new)) = deleted.get(&kind).zip(created.get(&kind)) {
            let kind = kind.as_str();
            let advice = format!("to rename it instead, add `renamed_from: {old}`");
            warnings.insert(0, format!("{kind} {old} is deleted, and {new} is created: {advice}"));
        }
    }
    warnings
}

/// Returns the error for a refused batch. `paths` contains the objects of the document.
pub(super) fn refused(
    state: &ClusterState,
    org: &Slug,
    paths: &BTreeMap<Key, String>,
    refusal: Refusal,
) -> ManifestError {
    let describe = |key: &Key| match paths.get(key) {
        Some(path) if key.id().is_some_and(is_new_id) => path.clone(),
        // The names in other organisations are not shown.
        _ if state.spec(key).is_some() && state.owner(key) == Some(org) => {
            format!("{} {}", key.kind().as_str(), name(state, key))
        }
        _ => key.to_string(),
    };
    let error = match &refusal {
        Refusal::Batch(problem) => {
            let field = file_path(problem.key.kind(), &problem.field);
            let path = paths.get(&problem.key).map(|path| join(path, &field));
            invalid(&path.unwrap_or_default(), problem.text(describe))
        }
        other => invalid("", other),
    };
    ManifestError { kind: ErrorKind::Refused(Box::new(refusal)), ..error }
}
