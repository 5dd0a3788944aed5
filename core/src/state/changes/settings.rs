//! Changes of settings, from feature level 3 on: the name of each field, and its values before and after.

use std::collections::BTreeSet;

use serde::Deserialize as _;
use serde_json::Value;

use super::{Changes, Edits, Record, whole::ShortList};
use crate::{
    model::{
        FieldChange, Form, Key, Shape, Spec,
        decision::{Change, ChangeKind, EDITS_MAX, Edit, Subject, VALUE_MAX},
        routing::HeaderField,
    },
    state::{ClusterState, SpecChange},
    values::{cut, feature},
};

/// Below feature level 8: if more entries of a list differ, only the edit of the whole list is stored.
const ENTRIES_MAX: usize = 8;

impl Changes<'_> {
    pub(super) fn settings(&mut self) {
        let before = self.before;
        let after = self.after;
        for change in before.spec_changes(after) {
            let SpecChange { key, before: old, after: new } = change;
            if let Key::Restriction(..) = key {
                self.restriction(change);
                continue;
            }
            let prefix = prefix(key);
            let exists = old.is_some() && new.is_some();
            // Nodes that join or leave are reported already.
            if matches!(key, Key::Cluster | Key::Node(_)) && !exists {
                continue;
            }
            if self.found.is_full() {
                self.found.more = self.found.more.saturating_add(1);
                continue;
            }
            let subject = subject(key, if new.is_some() { after } else { before });
            if prefix.is_none() && !exists {
                self.push(subject.clone(), if new.is_some() { ChangeKind::Made } else { ChangeKind::Gone });
                if new.is_none() {
                    continue;
                }
            }
            let values = changed_values(change, before, after, before.feature_level >= feature::EIGHTH);
            let edits = if before.feature_level >= feature::EIGHTH {
                edits_within(values, self.found.room)
            } else {
                cut_edits(values, before.feature_level >= feature::SIXTH)
            };
            if !edits.is_empty() {
                self.found.push(|| Change { subject, what: ChangeKind::Edited(edits) });
            }
        }
    }

    /// Only notes that the changes of operators differ. The change of the resource shows the effect.
    fn restriction(&mut self, SpecChange { key, before, after }: SpecChange<'_>) {
        let is_same = matches!((before, after), (Some(Spec::Restriction(old)), Some(Spec::Restriction(new))) if old.has_same_changes(new));
        if is_same || self.before.feature_level < feature::FIFTH {
            return;
        }
        let field = key.to_string();
        let what = Edits::default().flag(&field, before.is_some(), after.is_some()).into_change();
        let replaced = Edit { field, before: String::new(), after: String::new() };
        let subject = subject(key, if after.is_some() { self.after } else { self.before });
        self.push(subject, what.unwrap_or_else(|| ChangeKind::Edited(vec![replaced])));
    }
}

/// Returns the edits that are stored below feature level 8.
fn cut_edits(values: Vec<ChangedValue>, has_entries: bool) -> Vec<Edit> {
    let entries: Vec<Edit> = values.iter().filter(|_| has_entries).flat_map(ChangedValue::entries).collect();
    let mut edits: Vec<Edit> = values.into_iter().take(EDITS_MAX).map(ChangedValue::into_edit).collect();
    // Some of the entries alone would hide the others.
    if edits.len() + entries.len() <= EDITS_MAX {
        edits.extend(entries);
    }
    edits
}

/// Returns whole edits while they fit into `room` bytes. The first fields are named in any case, because an undo asks whether
/// they have changed.
fn edits_within(values: Vec<ChangedValue>, mut room: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    let mut omitted = 0;
    for (position, value) in values.into_iter().enumerate() {
        let whole = value.whole_edits(ShortList::Both);
        if let Some(rest) = room.checked_sub(whole.iter().map(Edit::size).sum()) {
            room = rest;
            edits.extend(whole);
        } else if position < EDITS_MAX {
            let short = value.into_edit();
            if whole.first() != Some(&short) {
                omitted += whole.len();
            }
            edits.push(short);
        } else {
            omitted += whole.len();
        }
    }
    if omitted > 0 {
        edits.push(Edit {
            field: Edit::OMITTED.to_owned(),
            before: String::new(),
            after: omitted.to_string(),
        });
    }
    edits
}

/// Returns the name in front of the fields of an object that is only a part of its subject.
fn prefix(key: &Key) -> Option<String> {
    Some(match key {
        Key::Zone(zone) => format!("zones.{zone}"),
        Key::RecordSet(_, kind) => kind.to_string(),
        Key::Issuer(name) => format!("issuers.{name}"),
        Key::Provider(name) => format!("providers.{name}"),
        Key::DnsProvider(zone) => format!("dnsProviders.{zone}"),
        Key::Mail => "mail".to_owned(),
        Key::Postgres => "postgres".to_owned(),
        Key::Valkey => "valkey".to_owned(),
        Key::Heartbeat => "heartbeat".to_owned(),
        Key::BackupBucket => "backupBucket".to_owned(),
        Key::CrowdSec => "crowdsec".to_owned(),
        Key::BlockList(name) => format!("blockLists.{name}"),
        Key::AlertChannel(name) => format!("alerts.{name}"),
        _ => return None,
    })
}

fn subject(key: &Key, state: &ClusterState) -> Subject {
    fn of(record: Option<&impl Record>, state: &ClusterState) -> Option<Subject> {
        record.map(|record| record.subject(state))
    }
    let subject = match key {
        Key::Node(id) => of(state.topology.nodes.get(id), state),
        Key::Org(id) | Key::Restriction(id, _) => of(state.principals.orgs.get(id), state),
        Key::Role(id) => of(state.principals.roles.get(id), state),
        Key::User(id) => of(state.principals.users.get(id), state),
        Key::ApiKey(id) => of(state.principals.api_keys.get(id), state),
        Key::Site(id) => of(state.connectivity.sites.get(id), state),
        Key::Domain(id) => of(state.name_service.domains.get(id), state),
        Key::Zone(zone) => of(state.name_service.domains.values().find(|domain| domain.name == *zone), state),
        Key::RecordSet(..) => {
            Some(Subject { object: key.object(), name: String::new(), org: state.owner(key).cloned() })
        }
        Key::Resource(id) => of(state.publishing.resources.get(id), state),
        Key::Target(id) => of(state.publishing.targets.get(id), state),
        Key::Cluster
        | Key::Issuer(_)
        | Key::Provider(_)
        | Key::DnsProvider(_)
        | Key::Mail
        | Key::Postgres
        | Key::Valkey
        | Key::Heartbeat
        | Key::BackupBucket
        | Key::CrowdSec
        | Key::BlockList(_)
        | Key::AlertChannel(_) => None,
    };
    subject.unwrap_or_else(Subject::cluster)
}

/// Returns the changed fields of an object. References are shown by name, and secrets are not shown. For an object that is
/// created or deleted, these are the fields that differ from their defaults. Nothing is cut: a long list has one edit for each
/// entry that differs.
#[must_use]
pub fn edits(change: SpecChange<'_>, before: &ClusterState, after: &ClusterState) -> Vec<Edit> {
    whole_edits(change, before, after, ShortList::Whole)
}

/// The same, but a short list also has only the edits of its entries.
pub(crate) fn entry_edits(change: SpecChange<'_>, before: &ClusterState, after: &ClusterState) -> Vec<Edit> {
    whole_edits(change, before, after, ShortList::Entries)
}

/// Like [`edits`], but the edits of its entries follow that of a short list.
pub(crate) fn edits_with_entries(
    change: SpecChange<'_>,
    before: &ClusterState,
    after: &ClusterState,
) -> Vec<Edit> {
    whole_edits(change, before, after, ShortList::Both)
}

fn whole_edits(
    change: SpecChange<'_>,
    before: &ClusterState,
    after: &ClusterState,
    short_list: ShortList,
) -> Vec<Edit> {
    let values = changed_values(change, before, after, true);
    values.iter().flat_map(|value| value.whole_edits(short_list)).collect()
}

/// A field with its values as people can see them.
pub(super) struct ChangedValue {
    pub(super) field: String,
    pub(super) before: Value,
    pub(super) after: Value,
    /// The entries of a list before and after, with their hidden parts.
    pub(super) whole_entries: Option<[Vec<String>; 2]>,
}

impl ChangedValue {
    fn into_edit(self) -> Edit {
        let (before, after) = texts(self.before, self.after);
        Edit { field: self.field, before, after }
    }

    /// Returns no edits if it is not a list, if the order of its entries differs, or if very many do.
    fn entries(&self) -> Vec<Edit> {
        let (Some([whole_before, whole_after]), Value::Array(before), Value::Array(after)) =
            (&self.whole_entries, &self.before, &self.after)
        else {
            return Vec::new();
        };
        let [in_before, in_after] = [whole_before, whole_after].map(BTreeSet::from_iter);
        let (kept_before, removed): (Vec<_>, Vec<_>) =
            whole_before.iter().zip(before).partition(|(whole, _)| in_after.contains(whole));
        let (kept_after, added): (Vec<_>, Vec<_>) =
            whole_after.iter().zip(after).partition(|(whole, _)| in_before.contains(whole));
        let has_same_order =
            kept_before.iter().map(|(whole, _)| whole).eq(kept_after.iter().map(|(whole, _)| whole));
        if !has_same_order || removed.len() + added.len() > ENTRIES_MAX {
            return Vec::new();
        }
        let edit = |before: &str, after: &str| Edit {
            field: format!("{}{}", self.field, Edit::ENTRY),
            before: cut(before, VALUE_MAX),
            after: cut(after, VALUE_MAX),
        };
        removed
            .into_iter()
            .map(|(_, entry)| edit(&text(entry), ""))
            .chain(added.into_iter().map(|(_, entry)| edit("", &text(entry))))
            .collect()
    }
}

fn changed_values(
    change: SpecChange<'_>,
    before: &ClusterState,
    after: &ClusterState,
    with_public_headers: bool,
) -> Vec<ChangedValue> {
    let prefix = prefix(change.key);
    // The subject of a new object contains its required fields.
    let fields =
        |spec: &Spec| set_fields(&[], spec.kind().shape(), spec.without_defaults(), prefix.is_some());
    let changes = match (change.before, change.after) {
        (Some(old), Some(new)) => old.changes_to(new),
        (None, Some(new)) => fields(new),
        (Some(old), None) => {
            fields(old).into_iter().map(|set| FieldChange { before: set.after, after: None, ..set }).collect()
        }
        (None, None) => Vec::new(),
    };
    let value = |FieldChange { path, shape, before: old, after: new }| {
        let field = prefix.iter().cloned().chain::<Vec<String>>(path).collect::<Vec<_>>().join(".");
        let entries =
            |list: &Option<Value>| Some(list.as_ref()?.as_array()?.iter().map(Value::to_string).collect());
        ChangedValue {
            whole_entries: entries(&old).zip(entries(&new)).map(Into::into),
            field: cut(&field, 4 * VALUE_MAX),
            before: shown(shape, old, before, with_public_headers),
            after: shown(shape, new, after, with_public_headers),
        }
    };
    changes.into_iter().map(value).collect()
}

/// Returns the fields of a value without defaults, as changes from nothing.
fn set_fields<'a>(
    path: &[String],
    shape: &'a Shape,
    value: Value,
    with_required: bool,
) -> Vec<FieldChange<'a>> {
    match (&shape.form, value) {
        (Form::Object(_) | Form::Map(_), Value::Object(fields)) if path.is_empty() || !fields.is_empty() => {
            let below = |(name, value): (String, Value)| {
                let shape = shape.field(&name).filter(|shape| with_required || shape.default.is_some())?;
                Some(set_fields(&[path, &[name]].concat(), shape, value, true))
            };
            fields.into_iter().filter_map(below).flatten().collect()
        }
        (_, value) => vec![FieldChange { path: path.to_vec(), shape, before: None, after: Some(value) }],
    }
}

/// Returns a value without defaults and secrets, and with names instead of IDs.
fn shown(shape: &Shape, value: Option<Value>, state: &ClusterState, with_public_headers: bool) -> Value {
    let mut value = value.unwrap_or_default();
    // An empty list means something else than null.
    if shape.is_nullable && value.as_array().is_some_and(Vec::is_empty) {
        return "[]".into();
    }
    shape.remove_defaults(&mut value);
    let original = with_public_headers.then(|| value.clone());
    shape.hide(&mut value, &|form| matches!(form, Form::Secret | Form::Confidential));
    if let Some(original) = &original {
        restore_public_headers(&mut value, original);
    }
    shape.visit_references(&mut value, &mut |_, key, id| {
        *id = state.name_of(&key).unwrap_or_else(|| key.to_string()).into();
        true
    });
    value.sort_all_objects();
    value
}

/// Copies the values of the header fields that contain no secret back into a value whose secrets are hidden.
fn restore_public_headers(hidden: &mut Value, original: &Value) {
    match (hidden, original) {
        (Value::Array(items), Value::Array(originals)) => {
            for (item, original) in items.iter_mut().zip(originals) {
                match HeaderField::deserialize(original) {
                    Ok(header) if header.is_public() => item.clone_from(original),
                    _ => restore_public_headers(item, original),
                }
            }
        }
        (Value::Object(fields), Value::Object(_)) => {
            for (name, field) in fields {
                restore_public_headers(field, &original[name.as_str()]);
            }
        }
        _ => {}
    }
}

pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Returns two values as texts. Both are empty if only hidden parts differ. Of long lists, only the entries that differ are
/// shown.
fn texts(before: Value, after: Value) -> (String, String) {
    let old = text(&before);
    let new = text(&after);
    let (old, new) = match (before, after) {
        _ if old == new => Default::default(),
        (Value::Array(before), Value::Array(after)) if old.len().max(new.len()) > VALUE_MAX => {
            let only = |list: &[Value], other: &[Value]| {
                let own = list.iter().filter(|item| !other.contains(item)).cloned();
                let common = list.iter().any(|item| other.contains(item)).then(|| "…".into());
                text(&own.chain(common).collect())
            };
            (only(&before, &after), only(&after, &before))
        }
        _ => (old, new),
    };
    (cut(&old, VALUE_MAX), cut(&new, VALUE_MAX))
}

/// Returns the kind and the name of an object in one of two states.
#[must_use]
pub fn kind_and_name(key: &Key, one: &ClusterState, other: &ClusterState) -> String {
    let state = if one.spec(key).is_some() { one } else { other };
    let name = match key {
        Key::Resource(id) => state.resources().get(id).map(|resource| resource.host.to_string()),
        Key::ApiKey(id) => state.api_keys().get(id).map(|key| format!("{} ({id})", key.name)),
        Key::Role(_) | Key::Site(_) => {
            state.owner(key).zip(state.name_of(key)).map(|(org, name)| format!("{org}/{name}"))
        }
        Key::Target(id) => {
            let resource = state.targets().get(id).and_then(|target| state.resources().get(&target.resource));
            state.name_of(key).zip(resource).map(|(url, resource)| format!("{url} of {}", resource.host))
        }
        _ => state.name_of(key),
    };
    name.map_or_else(|| key.to_string(), |name| format!("{} {name}", key.kind().as_str()))
}
