//! Removes the secrets from a document, for a plan that does not compare them.
//!
//! No secret of the document reaches such a plan. A secret that the cluster has stays as it is, and a new one gets a fixed
//! text. So the plan is the same for a right and a wrong guess, and for a caller who does not have the values.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{
    Manifest,
    fields::file_path,
    inventory::Inventory,
    join,
    read::{Entry, NamedEntry},
};
use crate::{
    model::{Form, Kind, ResourceSpec, STORED, Shape, Spec, routing::HeaderField},
    state::ClusterState,
    values::CollectMap,
};

/// The text that replaces a secret. It is too short for the secret of a connector or a client, so it equals none of them.
const MASK: &str = "(not compared)";

/// Replaces each `{value: …}`, `{env: …}` and `{file: …}` of a document with the same value.
pub fn mask_secrets(document: &mut Value) {
    // `{file: stored}` can also be the Basic password of a user with that name.
    let is_source = |(name, argument): (&String, &Value)| {
        ["value", "env", "file"].contains(&name.as_str())
            && argument.as_str().is_some_and(|text| text != STORED)
    };
    if document.as_object().is_some_and(|fields| fields.len() == 1 && fields.iter().all(is_source)) {
        *document = json!({ "value": MASK });
    } else if let Value::Object(fields) = document {
        fields.values_mut().for_each(mask_secrets);
    } else if let Value::Array(items) = document {
        items.iter_mut().for_each(mask_secrets);
    }
}

/// Replaces the values of the header fields in an export with `stored`, unless they are [public](HeaderField::is_public).
/// Returns whether one was not hidden already.
pub fn hide_header_values(export: &mut Value) -> bool {
    let mut has_changed = false;
    let resources = export.get_mut("resources").and_then(Value::as_object_mut);
    for resource in resources.into_iter().flat_map(|all| all.values_mut()) {
        for list in ["request_headers", "response_headers"] {
            for field in resource.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                if header_field(field).is_some_and(|field| !field.is_public()) {
                    has_changed |= std::mem::replace(&mut field["value"], STORED.into()) != STORED;
                }
            }
        }
    }
    has_changed
}

/// Returns a field of a document without checking it. `None`: it lacks its name or its value.
fn header_field(field: &Value) -> Option<HeaderField> {
    let name = field["name"].as_str()?.trim().to_ascii_lowercase();
    Some(HeaderField { name, value: field["value"].as_str()?.to_owned() })
}

impl Manifest {
    /// Replaces the secrets that the cluster has already with `stored`, and returns their paths. The document must have
    /// passed [`mask_secrets`].
    pub fn keep_stored_secrets(&mut self, state: &ClusterState) -> Vec<String> {
        let inventory = Inventory::of(state, &self.org);
        let mut kept = Vec::new();
        for (kind, entries) in [(Kind::Site, &mut self.sites), (Kind::Resource, &mut self.resources)] {
            let current = current_objects(state, &inventory, kind, entries);
            for (NamedEntry { entry, .. }, before) in entries.iter_mut().zip(current) {
                let settings = keep_in_entry(kind, entry, before);
                kept.extend(settings.iter().map(|setting| join(&entry.path, &file_path(kind, setting))));
            }
        }
        kept
    }
}

/// Returns the object that each entry describes: the one with its name, or else the one with its former name.
fn current_objects<'a>(
    state: &ClusterState,
    inventory: &Inventory<'a>,
    kind: Kind,
    entries: &[NamedEntry],
) -> Vec<Option<&'a Spec>> {
    let of_kind = inventory.objects.iter().filter(|(key, _)| key.kind() == kind);
    let known: BTreeMap<String, &Spec> =
        of_kind.filter_map(|(key, spec)| Some((state.name_of(key)?, *spec))).collect_map();
    let former = |entry: &NamedEntry| {
        entry
            .renamed_from
            .as_ref()
            .filter(|_| !known.contains_key(entry.name.as_str()))
            .map(ToString::to_string)
    };
    let renamed: BTreeSet<String> = entries.iter().filter_map(former).collect();
    let current = |entry: &NamedEntry| {
        let own = Some(entry.name.to_string()).filter(|name| !renamed.contains(name));
        known.get(&former(entry).or(own)?).copied()
    };
    entries.iter().map(current).collect()
}

/// Returns the settings of one object that keep their values.
fn keep_in_entry(kind: Kind, entry: &mut Entry, before: Option<&Spec>) -> Vec<String> {
    let old = before.map(Spec::to_json).unwrap_or_default();
    let mut kept = Vec::new();
    for (name, value) in &mut entry.settings {
        if let Some(shape) = kind.shape().field(name) {
            keep_hashes(shape, value, &old[name], name, &mut kept);
        }
    }
    if entry.settings.get("connectorId").is_some_and(|id| id == MASK) {
        entry.settings.remove("connectorId");
        kept.extend(before.map(|_| "connectorId".to_owned()));
    }
    let resource = if let Some(Spec::Resource(resource)) = before { Some(&**resource) } else { None };
    kept.extend(keep_headers(entry, resource));
    kept
}

fn keep_hashes(shape: &Shape, value: &mut Value, old: &Value, setting: &str, kept: &mut Vec<String>) {
    if shape.form == Form::Secret {
        if value.is_object() && !old.is_null() {
            *value = STORED.into();
            kept.push(setting.to_owned());
        }
        return;
    }
    for (name, field) in value.as_object_mut().into_iter().flatten() {
        if let Some(shape) = shape.field(name) {
            keep_hashes(shape, field, &old[name], &join(setting, name), kept);
        }
    }
}

/// A file can also contain the credential of a header as a plain text, so that is removed, too.
fn keep_headers(entry: &mut Entry, before: Option<&ResourceSpec>) -> Vec<String> {
    let requests = before.map_or(&[][..], |old| &old.request_headers);
    let responses = before.map_or(&[][..], |old| &old.response_headers);
    let mut kept = Vec::new();
    for (setting, current) in [("requestHeaders", requests), ("responseHeaders", responses)] {
        let mut current = Vec::from_iter(current);
        let fields = entry.settings.get_mut(setting).and_then(Value::as_array_mut).into_iter().flatten();
        for (position, field) in fields.enumerate() {
            let Some(new) = header_field(field) else { continue };
            let same = current.iter().position(|old| old.name == new.name).map(|at| current.remove(at));
            let is_masked = new.value == MASK;
            if new.value == STORED || (new.is_public() && !is_masked) {
                continue;
            }
            if same.is_some_and(|old| is_masked || !old.is_public()) {
                field["value"] = STORED.into();
                kept.push(format!("{setting}[{position}].value"));
            } else {
                field["value"] = MASK.into();
            }
        }
    }
    kept
}

#[test]
fn only_the_sources_of_secrets_are_masked() {
    let document = |pin: Value| {
        let headers = json!([{ "name": "x-key", "value": pin }, { "name": "x-scheme", "value": "https" }]);
        json!({ "access": { "pin": pin, "basic": { "file": STORED } }, "request_headers": headers })
    };
    for source in [json!({ "value": "123456" }), json!({ "env": "PIN" }), json!({ "file": "pin.txt" })] {
        let mut masked = document(source);
        mask_secrets(&mut masked);
        assert_eq!(masked, document(json!({ "value": MASK })));
    }
}
