//! Keeps the restrictions of a permanent edit that a temporary change hides.
//!
//! For example, a user is suspended for an hour, and then suspended permanently. The second edit changes no setting, so
//! the revert would end both suspensions. For each pending change of the edited objects, [`lasting_restrictions`]
//! therefore compares two orders: the edit followed by the revert, and the revert followed by the edit. Where the first
//! order gives more access, the stored earlier settings get the stricter value. The same commit contains the edit and
//! this correction, so no revert can happen between them.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;

use super::{closing::strictest, revert, wrap};
use crate::{
    edit::{restriction::record_changes, revert::UNLIMITED},
    model::{
        Batch, Body, Key, Kind, Spec,
        deadline::{ChangedObject, Deadline, DeadlineChange, EarlierSettings},
    },
    state::ClusterState,
    values::codec::CodecError,
};

/// Returns the batch of a request for any state. `None`: the request would fail there.
///
/// Only its effect on the given objects matters. A request with many objects must omit the others, because it runs once
/// for each pending change.
pub type Edit<'a> = &'a (dyn Fn(&ClusterState, &BTreeSet<Key>) -> Option<Batch> + Sync);

/// Returns the settings to which reverts must return, so that they admit nobody whom `edit` would refuse without their
/// changes. `batch` is the complete result of `edit` for `state`.
#[must_use]
pub fn lasting_restrictions(state: &ClusterState, batch: &Batch, edit: Edit<'_>) -> Vec<EarlierSettings> {
    if state.deadlines().pending.is_empty() {
        return Vec::new();
    }
    let named: BTreeSet<&Key> = batch.operations.iter().map(|operation| &operation.key).collect();
    let is_named = |key: &Key| key.kind() != Kind::Restriction && named.contains(key);
    let has_named = |deadline: &&Deadline| deadline.objects.iter().any(|object| is_named(&object.key));
    let deadlines: Vec<&Deadline> = state.deadlines().pending.values().rev().filter(has_named).collect();
    if deadlines.is_empty() {
        return Vec::new();
    }
    let Ok(mut edited) = state.preview_settings(batch, UNLIMITED) else { return Vec::new() };
    let mut unedited = state.clone();
    let mut found = Vec::new();
    // The latest change is first, because its stored settings contain the earlier ones.
    for deadline in deadlines {
        unedited = revert(&unedited, deadline).after;
        // An object that the change has created has no earlier settings to correct.
        let objects =
            deadline.objects.iter().filter(|object| is_named(&object.key) && object.before.is_some());
        let keys: BTreeSet<Key> = objects.clone().map(|object| object.key.clone()).collect();
        // `wanted` is the revert followed by the edit, and `reverted` is the edit followed by the revert.
        let wanted = after_edit(&unedited, edit, &keys).unwrap_or_else(|| unedited.clone());
        let reverted = revert(&edited, deadline).after;
        for object in objects {
            let Some(earlier) = stricter_settings(deadline, object, &reverted, &wanted) else { continue };
            if edited.replace_earlier_settings(&earlier).is_ok() {
                found.push(earlier);
            }
        }
        match edited.deadlines().pending.get(&deadline.id) {
            Some(same) if same == deadline => edited = reverted,
            Some(corrected) => edited = revert(&edited, corrected).after,
            None => {}
        }
    }
    found
}

/// Returns the commands to propose for a permanent batch and its [`lasting_restrictions`], in this order.
///
/// # Errors
/// The batch is too long.
pub fn with_restrictions(batch: Batch, earlier: Vec<EarlierSettings>) -> Result<Vec<Body>, CodecError> {
    if earlier.is_empty() {
        return batch.into_bodies();
    }
    wrap(batch, |payload| DeadlineChange::Restricted { payload, earlier })
}

/// Returns a state in which the edit has changed at least `objects`. `None`: it fails, or there are no objects.
fn after_edit(state: &ClusterState, edit: Edit<'_>, objects: &BTreeSet<Key>) -> Option<ClusterState> {
    if objects.is_empty() {
        return None;
    }
    let mut batch = edit(state, objects)?;
    record_changes(state, &mut batch).ok()?;
    state.preview_settings(&batch, UNLIMITED).ok()
}

/// Corrects the stored settings of an object in each field in which `reverted` gives more access than `wanted`.
fn stricter_settings(
    deadline: &Deadline,
    object: &ChangedObject,
    reverted: &ClusterState,
    wanted: &ClusterState,
) -> Option<EarlierSettings> {
    let key = &object.key;
    let result = reverted.spec(key)?;
    let limit = wanted.spec(key).filter(|limit| *limit != result)?;
    let stored = object.read(object.before.as_deref())?;
    let mut json = stored.to_json();
    let mut narrowed = strictest(result, limit, reverted);
    if let (Spec::Resource(resource), Spec::Resource(limit)) = (&mut narrowed, limit) {
        Arc::make_mut(resource).aliases.retain(|alias| limit.has_name(alias));
    }
    for change in result.changes_to(&narrowed) {
        set_field(&mut json, &change.path, change.after);
    }
    let stricter = Spec::from_json(key.kind(), &json).ok().filter(|stricter| *stricter != stored)?;
    let settings = stricter.without_defaults().to_string();
    Some(EarlierSettings { id: deadline.id, key: key.clone(), expected: stored.tag(), settings })
}

/// Sets or removes a field, if the object that contains it exists.
fn set_field(json: &mut Value, path: &[String], value: Option<Value>) {
    let Some((name, parents)) = path.split_last() else { return };
    let parent = parents.iter().try_fold(json, |json, name| json.get_mut(name));
    let Some(fields) = parent.and_then(Value::as_object_mut) else { return };
    match value {
        Some(value) => fields.insert(name.clone(), value),
        None => fields.remove(name),
    };
}
