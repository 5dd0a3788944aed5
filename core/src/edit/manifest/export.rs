//! Writes objects as a document.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::{
    VERSION,
    choices::write_choices,
    fields::{derived_from, file_name},
    inventory::{Inventory, manifest_of},
    resolve::shown_name,
    roles::people_by_role,
};
use crate::{
    model::{Form, Key, Kind, ResourceSpec, STORED, Shape, Spec, rules::print_rules},
    state::ClusterState,
    values::{Slug, feature},
};

/// Returns the document of a manifest, or of all objects of an organisation. It has no defaults, IDs and secrets. `None` if the
/// manifest has no objects.
///
/// The document of an organisation has the name of its only manifest, or else that of the organisation. Only this
/// document has the rules of the organisation, because they belong to no manifest.
#[must_use]
pub fn export(state: &ClusterState, org: &Slug, manifest: Option<&Slug>) -> Option<Value> {
    let inventory = Inventory::of(state, org);
    let objects =
        manifest.map_or_else(|| inventory.objects.clone(), |name| inventory.members(name).collect());
    if manifest.is_some() && objects.is_empty() {
        return None;
    }
    let names: BTreeSet<&Slug> = objects.iter().filter_map(|(_, spec)| manifest_of(spec)).collect();
    let name = names.first().copied().filter(|_| names.len() == 1).unwrap_or(org);
    let mut document = document(state, &inventory, org, name, objects)?;
    let rules = state.org_rules(org);
    if manifest.is_none() && !rules.is_empty() {
        document["org_rules"] = print_rules(&state.with_site_names(org, rules)).into();
        document.sort_all_objects();
    }
    Some(document)
}

/// Returns the smallest document that can create or change one object, and whether the object belongs to a manifest.
///
/// `apply` deletes the missing objects of a manifest. So this is the whole manifest of the object, or else one with an unused
/// name. The name of a record set includes its type: `www.example.com A`.
#[must_use]
pub fn export_object(state: &ClusterState, org: &Slug, kind: Kind, name: &str) -> Option<(Value, bool)> {
    let inventory = Inventory::of(state, org);
    let is_wanted = |key: &Key| match key {
        Key::RecordSet(owner, record) => format!("{owner} {record}") == name,
        _ => shown_name(state, key) == name,
    };
    let object = inventory.objects.iter().copied().find(|(key, _)| key.kind() == kind && is_wanted(key));
    if let Some(manifest) = object.and_then(|(_, spec)| manifest_of(spec)) {
        return Some((
            document(state, &inventory, org, manifest, inventory.members(manifest).collect())?,
            true,
        ));
    }
    // Long names are cut at their end, so the number is before the name.
    let numbers = std::iter::once(String::new()).chain((2..u32::MAX).map(|number| number.to_string()));
    let mut names =
        numbers.filter_map(|number| Slug::from_title(&format!("{} {number} {name}", kind.as_str())));
    let unused = names.find(|name| inventory.members(name).next().is_none())?;
    Some((document(state, &inventory, org, &unused, Vec::from_iter(object))?, false))
}

fn document(
    state: &ClusterState,
    inventory: &Inventory<'_>,
    org: &Slug,
    name: &Slug,
    objects: Vec<(&Key, &Spec)>,
) -> Option<Value> {
    let mut document = json!({ "version": VERSION, "manifest": name, "org": org });
    let mut people = people_by_role(state, org);
    // Domains are sorted before record sets.
    for (key, spec) in objects {
        let name = shown_name(state, key);
        let mut fields = settings(state, spec);
        if fields.get("name").is_some_and(|title| *title == name) {
            fields.remove("name");
        }
        let mut fields = Value::Object(fields);
        match (key, spec) {
            (Key::RecordSet(owner, kind), _) => {
                let domain = inventory.domain_of(owner.as_str())?.name.as_str();
                let relative = owner.as_str().strip_suffix(domain).and_then(|name| name.strip_suffix('.'));
                fields["name"] = match relative {
                    Some(name) if name.ends_with(domain) => format!("{owner}.").into(),
                    name => name.unwrap_or("@").into(),
                };
                fields["type"] = kind.to_string().into();
                let domain = &mut document["domains"][domain];
                if domain.is_null() {
                    domain["managed"] = false.into();
                }
                match &mut domain["records"] {
                    Value::Array(records) => records.push(fields),
                    records => *records = json!([fields]),
                }
            }
            (Key::Role(id), Spec::Role(role)) => {
                if let Some(people) = people.remove(id) {
                    fields["people"] = people.into_keys().collect();
                }
                // Each organisation has the role of the administrators.
                let is_implied = role.administrators && role.manifest.is_none() && fields == json!({});
                if has_roles(state) && !is_implied {
                    document["roles"][name] = fields;
                }
            }
            (_, Spec::Site(site)) => {
                fields["credentials"]["id"] = site.connector_id.as_str().into();
                if site.connector_secret.is_some() {
                    fields["credentials"]["secret"] = STORED.into();
                }
                document["sites"][name] = fields;
            }
            (Key::Resource(id), Spec::Resource(resource)) => {
                shorten_resource(state, resource, &mut fields);
                let targets = state.targets_of(*id).filter_map(|of| target(state, &Key::Target(of.id)));
                let targets: Vec<Value> = targets.collect();
                if !targets.is_empty() {
                    fields["targets"] = targets.into();
                }
                document["resources"][name] = fields;
            }
            _ => document["domains"][name] = fields,
        }
    }
    document.sort_all_objects();
    Some(document)
}

/// Returns whether documents contain roles. During an upgrade, the cluster could not apply them yet.
pub(super) fn has_roles(state: &ClusterState) -> bool {
    state.feature_level() >= feature::EIGHTH
}

/// Returns the settings that have fields of their own.
fn settings(state: &ClusterState, spec: &Spec) -> Map<String, Value> {
    let kind = spec.kind();
    let mut value = spec.without_defaults();
    if let Value::Object(fields) = &mut value {
        fields.retain(|setting, _| derived_from(kind, setting).is_none());
    }
    kind.shape().hide_secrets(&mut value);
    kind.shape().visit_references(&mut value, &mut |_, key, id| {
        *id = shown_name(state, &key).into();
        true
    });
    let mut fields = with_file_names(kind.shape(), value);
    write_choices(spec, &mut fields);
    match fields {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

fn with_file_names(shape: &Shape, value: Value) -> Value {
    match (&shape.form, value) {
        (Form::List(shape), Value::Array(items)) => {
            items.into_iter().map(|item| with_file_names(shape, item)).collect()
        }
        (form, Value::Object(fields)) => {
            let rename = |(name, value): (String, Value)| match (form, shape.field(&name)) {
                (Form::Object(_), Some(field)) => (file_name(&name, field), with_file_names(field, value)),
                (_, Some(entry)) => (name, with_file_names(entry, value)),
                (_, None) => (name, value),
            };
            Value::Object(fields.into_iter().map(rename).collect())
        }
        (_, value) => value,
    }
}

fn shorten_resource(state: &ClusterState, resource: &ResourceSpec, fields: &mut Value) {
    fields["host"] = resource.full_domain.as_str().into();
    for (list, position) in super::headers::credentials(resource) {
        fields[list][position]["value"] = STORED.into();
    }
    let Some(Value::Object(mut access)) = fields.as_object_mut().and_then(|fields| fields.remove("access"))
    else {
        return;
    };
    if access.remove("rules").is_some() {
        fields["rules"] =
            print_rules(&state.with_site_names(&resource.org_id, &resource.access.rules)).into();
    }
    if let Some(names) = access.get("sign_in").and_then(users) {
        access.remove("sign_in");
        access.insert("users".to_owned(), names);
    }
    match access.len() {
        0 => {}
        1 if resource.access.public => fields["access"] = "public".into(),
        _ => fields["access"] = access.into(),
    }
}

/// Returns the short form of `sign_in`, if it only has users and roles with distinct names.
fn users(sign_in: &Value) -> Option<Value> {
    let mut names = Vec::new();
    for (field, list) in sign_in.as_object()? {
        for name in list.as_array().filter(|_| field == "users" || field == "roles")? {
            names.push(name.as_str().filter(|name| name.contains('@') == (field == "users"))?);
        }
    }
    Some(names.into())
}

fn target(state: &ClusterState, key: &Key) -> Option<Value> {
    let mut fields = settings(state, state.spec(key)?);
    fields.insert("url".to_owned(), state.name_of(key)?.into());
    if let Some(check) = fields.get_mut("health_check")
        && let Some(path) =
            check.as_object().filter(|check| check.len() == 1).and_then(|check| check.get("path"))
    {
        *check = path.clone();
    }
    Some(fields.into())
}
