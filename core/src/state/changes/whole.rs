//! Edits that cut nothing: a value is complete, or has one edit for each entry that differs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::Value;

use super::settings::{ChangedValue, text};
use crate::model::decision::{Edit, VALUE_MAX};

/// How a short list is described. A long one always has only the edits of its entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShortList {
    /// By one edit with all its entries before and after.
    Whole,
    /// By one edit for each entry that differs.
    Entries,
    /// By the first, followed by the second.
    Both,
}

/// An entry of a list.
struct Entry {
    /// Includes the hidden parts.
    identity: String,
    shown: String,
}

impl ChangedValue {
    pub(super) fn whole_edits(&self, short_list: ShortList) -> Vec<Edit> {
        let before = text(&self.before);
        let after = text(&self.after);
        let is_short = before.len().max(after.len()) <= VALUE_MAX;
        // Only hidden parts differ.
        let (before, after) = if before == after { Default::default() } else { (before, after) };
        let whole = Edit { field: self.field.clone(), before, after };
        let Some((mut entries, order)) = self.list_edits() else {
            return if is_short { vec![whole] } else { self.object_edits().unwrap_or_else(|| vec![whole]) };
        };
        if entries.is_empty() && order.is_none() {
            return vec![whole];
        }
        // The whole list does not show which entry has another hidden part.
        if !is_short || entries.iter().any(|entry| entry.before == entry.after) {
            entries.extend(order);
            return entries;
        }
        // Entries show neither an order, nor that a list was not set.
        if order.is_some() || !(self.before.is_array() && self.after.is_array()) {
            return vec![whole];
        }
        match short_list {
            ShortList::Whole => vec![whole],
            ShortList::Entries => entries,
            ShortList::Both => std::iter::once(whole).chain(entries).collect(),
        }
    }

    /// Returns the edits of the entries that differ, and one for the order of the others if that differs. `None` if it is no list.
    fn list_edits(&self) -> Option<(Vec<Edit>, Option<Edit>)> {
        if !self.before.is_array() && !self.after.is_array() {
            return None;
        }
        let identities = self.whole_entries.as_ref();
        let before = entries(&self.before, identities.map(|[before, _]| before))?;
        let after = entries(&self.after, identities.map(|[_, after]| after))?;
        let (kept_before, removed) = partition(&before, &after);
        let (kept_after, added) = partition(&after, &before);

        let mut edits: Vec<Edit> =
            removed.iter().map(|old| entry_edit(&self.field, &old.shown, "")).collect();
        let mut removals: BTreeMap<&str, VecDeque<usize>> = BTreeMap::new();
        for (position, old) in removed.iter().enumerate() {
            removals.entry(&old.shown).or_default().push_back(position);
        }
        for new in added {
            // An entry in which only a hidden part differs is one edit with two equal values.
            match removals.get_mut(new.shown.as_str()).and_then(VecDeque::pop_front) {
                Some(position) => edits[position].after.clone_from(&new.shown),
                None => edits.push(entry_edit(&self.field, "", &new.shown)),
            }
        }

        let has_same_order = kept_before
            .iter()
            .map(|entry| &entry.identity)
            .eq(kept_after.iter().map(|entry| &entry.identity));
        let joined = |list: &[&Entry]| list.iter().map(|entry| &*entry.shown).collect::<Vec<_>>().join(", ");
        let order = (!has_same_order).then(|| Edit {
            field: format!("{}.order", self.field),
            before: joined(&kept_before),
            after: joined(&kept_after),
        });
        Some((edits, order))
    }

    /// Describes an object that is added or removed, such as a port: first without its lists, then their entries.
    fn object_edits(&self) -> Option<Vec<Edit>> {
        let (mut object, is_added) = match (&self.before, &self.after) {
            (Value::Null, new @ Value::Object(_)) => (new.clone(), true),
            (old @ Value::Object(_), Value::Null) => (old.clone(), false),
            _ => return None,
        };
        let mut values = Vec::new();
        extract_entries(&self.field, &mut object, &mut values);
        values.insert(0, (self.field.clone(), text(&object)));
        let edit = |(field, value): (String, String)| match is_added {
            true => Edit { field, before: String::new(), after: value },
            false => Edit { field, before: value, after: String::new() },
        };
        Some(values.into_iter().map(edit).collect())
    }
}

fn entry_edit(list: &str, before: &str, after: &str) -> Edit {
    Edit { field: format!("{list}{}", Edit::ENTRY), before: before.to_owned(), after: after.to_owned() }
}

/// Returns `None` for a value that is neither a list nor unset.
fn entries(list: &Value, identities: Option<&Vec<String>>) -> Option<Vec<Entry>> {
    let items: &[Value] = match list {
        Value::Array(items) => items,
        Value::Null => &[],
        Value::String(empty) if empty == "[]" => &[],
        _ => return None,
    };
    let entry = |(position, item): (usize, &Value)| {
        let shown = text(item);
        let identity = identities.and_then(|all| all.get(position)).unwrap_or(&shown).clone();
        Entry { identity, shown }
    };
    Some(items.iter().enumerate().map(entry).collect())
}

/// Returns the entries that the other list contains too, and the rest.
fn partition<'a>(list: &'a [Entry], other: &[Entry]) -> (Vec<&'a Entry>, Vec<&'a Entry>) {
    let known: BTreeSet<&str> = other.iter().map(|entry| entry.identity.as_str()).collect();
    list.iter().partition(|entry| known.contains(entry.identity.as_str()))
}

/// Removes the lists from an object, and adds their entries to `found`, each with its field.
fn extract_entries(path: &str, object: &mut Value, found: &mut Vec<(String, String)>) {
    let Value::Object(fields) = object else { return };
    fields.retain(|name, value| match value {
        Value::Array(items) if !items.is_empty() => {
            found.extend(items.iter().map(|item| (format!("{path}.{name}{}", Edit::ENTRY), text(item))));
            false
        }
        other => {
            extract_entries(&format!("{path}.{name}"), other, found);
            true
        }
    });
}
