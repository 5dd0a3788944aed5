//! Reverts one change, and keeps the later ones.

use std::{fmt, sync::Arc};

use serde_json::Value;

use super::{
    Reseal, Reversal, RevertError, Wanted, credentials::Filter, former_members::remove_former_members,
    is_replaced, prepare, replaced::SecretHistory, report, restrictions, sealed,
};
use crate::{
    edit::trust::is_kept_trust,
    model::{
        Actor, Key, Kind, RestrictionSpec, Spec, ZoneSpec,
        decision::{ChangeKind, Decision},
        record::Digest,
    },
    state::{ClusterState, kind_and_name, without_new_access},
    values::Revision,
};

/// A later change that an undo would overwrite.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The kind and name of the object.
    pub object: String,
    /// The field. Empty if the object was created or deleted.
    pub field: String,
    /// The later change, if the history still contains it.
    pub later: Option<Arc<Decision>>,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.field.is_empty() {
            write!(f, "{} of ", self.field)?;
        }
        match &self.later {
            Some(later) => write!(
                f,
                "{} was changed later, by revision {}: {}",
                self.object,
                later.revision,
                later.text()
            ),
            None => write!(f, "{} was changed later", self.object),
        }
    }
}

/// Prepares the undo of the change that has led from `before` to `after`. If the result has no
/// [changes](Reversal::changes), there is nothing to undo.
///
/// # Errors
/// A later change has touched the same fields, or the result does not fit the current state.
pub fn undo(
    now: &ClusterState,
    before: &ClusterState,
    after: &ClusterState,
    reseal: Reseal<'_>,
) -> Result<Reversal, RevertError> {
    let [before, after] = [before, after].map(ClusterState::with_converted_restrictions);
    let before = &*super::deadline::without_reverted(&before, now);
    let after = &*super::deadline::without_reverted(&after, now);
    let conflict = |key: &Key, field: String| {
        let object = kind_and_name(key, now, after);
        let later = later_change(now, after.revision(), key, &field);
        RevertError::Conflict(Box::new(Conflict { object, field, later }))
    };
    let mut earlier = Wanted::new();
    let decisions = after.decisions().since(before.revision());
    let is_request = decisions.iter().any(|decision| matches!(decision.cause.actor, Actor::Connector(_)));
    for change in
        before.spec_changes(after).filter(|change| !is_request || change.key.kind() != Kind::Restriction)
    {
        let key = change.key;
        if matches!(key, Key::Cluster | Key::Node(_))
            && [before, after, now].iter().any(|state| state.spec(key).is_none())
        {
            continue;
        }
        if is_replaced(before, now, key) || is_replaced(after, now, key) {
            return Err(conflict(key, String::new()));
        }
        // With an organisation that was added later, the first one still needs the setting.
        if is_kept_trust(before, after, key) && now.orgs().keys().any(|org| !after.orgs().contains_key(org)) {
            continue;
        }
        // A zone has settings only while one of them is set.
        let empty = (key.kind() == Kind::Zone).then(|| Spec::from(ZoneSpec::default()));
        let [old, new, current] = [before, after, now].map(|state| match key {
            Key::Restriction(org, host) => Some(RestrictionSpec::at(state, org, host).into()),
            _ => state.spec(key).or(empty.as_ref()).map(|spec| sealed::as_in(now, spec)),
        });
        let merged =
            revert(old.as_ref(), new.as_ref(), current.as_ref()).map_err(|field| conflict(key, field))?;
        if let Some(mut mixed) = merged.clone().filter(|_| merged != old && merged != current) {
            let checked = mixed.prepare(key, current.as_ref());
            checked.map_err(|error| RevertError::Invalid(kind_and_name(key, now, after), error))?;
        }
        if let (Key::BlockList(name), Some(file)) = (key, block_list_file(merged.as_ref()))
            && block_list_file(current.as_ref()) != Some(file)
            // A deleted list returns as missing, which must not prevent the undo of other objects.
            && (current.is_some() || before.spec_changes(after).nth(1).is_none())
        {
            return Err(RevertError::Refused(format!(
                "the nodes no longer have the earlier file of the block list {name}: add it again with `pangolinctl ban \
                 block-list add {name} FILE`"
            )));
        }
        if merged != current {
            earlier.insert(key.clone(), merged.filter(|merged| Some(merged) != empty.as_ref()));
        }
    }
    let is_restore = decisions.iter().any(|decision| decision.is_restore());
    let mut wanted = earlier.clone();
    if !is_restore {
        for (key, spec) in &mut wanted {
            remove_withdrawn_rights(spec.as_mut(), key, now);
        }
        remove_former_members(&mut wanted, before, now);
    }
    let secrets = SecretHistory::since(now, after);
    secrets.withhold_passwords(&mut wanted, before);
    let filter = Filter { now, wanted: &wanted, is_restore, reseal };
    let mut allowed = restrictions::derive(&filter, &filter.allowed(), |name| {
        restrictions::undone(now, before, is_request, name)
    });
    secrets.withhold_declared_passwords(&mut allowed, before);
    secrets.withhold_client_secrets(&mut allowed);
    let (batch, result, openings) = prepare(now, before, &allowed, is_restore.then_some(before.revision()))?;
    // A deletion can remove what depends on the object, and a public resource loses its users.
    let changes_provider = allowed.keys().any(|key| key.kind() == Kind::Provider);
    for change in now.spec_changes(&result) {
        let planned = allowed.get(change.key).map_or(change.before, Option::as_ref);
        let is_expected = match change.key {
            Key::Issuer(_) | Key::Restriction(..) => true,
            Key::User(_) if changes_provider => true,
            _ => change.before.is_none() || planned == change.after,
        };
        if !is_expected {
            return Err(conflict(change.key, first_difference(planned, change.after)));
        }
    }
    let changes = report::changes(now, &result);
    let withheld = report::withheld(&earlier, before, after, &result);
    let reversal = Reversal {
        bodies: batch.into_bodies()?,
        after: result,
        changes,
        withheld: withheld.texts,
        withheld_objects: withheld.objects,
        openings,
    };
    Ok(reversal.with_certificates(now, before, reseal))
}

/// Returns the digest of a block list's file. The state does not contain the file itself.
fn block_list_file(spec: Option<&Spec>) -> Option<Digest> {
    if let Spec::BlockList(list) = spec? { list.file } else { None }
}

/// Returns the current settings without the change from `old` to `new`. The error is a field that has a third value now.
fn revert(old: Option<&Spec>, new: Option<&Spec>, current: Option<&Spec>) -> Result<Option<Spec>, String> {
    let (old, new, current) = match (old, new, current) {
        _ if current == old || old == new => return Ok(current.cloned()),
        _ if current == new => return Ok(old.cloned()),
        (Some(old), Some(new), Some(current)) => (old, new, current),
        _ => return Err(first_difference(new, current)),
    };
    let mut json = current.to_json();
    for change in old.changes_to(new) {
        let field = || change.path.join(".");
        let (name, parents) = change.path.split_last().ok_or_else(field)?;
        let parent = parents.iter().try_fold(&mut json, |value, name| value.get_mut(name));
        let parent = parent.and_then(Value::as_object_mut).ok_or_else(field)?;
        if ![&change.before, &change.after].iter().any(|value| value.as_ref() == parent.get(name)) {
            return Err(field());
        }
        match &change.before {
            Some(value) => parent.insert(name.clone(), value.clone()),
            None => parent.remove(name),
        };
    }
    Spec::from_json(current.kind(), &json).map(Some).map_err(|_| String::new())
}

fn first_difference(one: Option<&Spec>, other: Option<&Spec>) -> String {
    let change = one.zip(other).and_then(|(one, other)| one.changes_to(other).into_iter().next());
    change.map(|change| change.path.join(".")).unwrap_or_default()
}

/// An undo can withdraw the rights of a user, but not grant any.
fn remove_withdrawn_rights(wanted: Option<&mut Spec>, key: &Key, now: &ClusterState) {
    let (Kind::User | Kind::Role, Some(wanted), Some(current)) = (key.kind(), wanted, now.spec(key)) else {
        return;
    };
    let mut strict = without_new_access(wanted, current, now);
    if let (Spec::User(strict), Spec::User(wanted)) = (&mut strict, &*wanted) {
        Arc::make_mut(strict).email.clone_from(&wanted.email);
    }
    *wanted = strict;
}

/// Returns the latest change of a field after a revision, or else the latest change of its object.
fn later_change(now: &ClusterState, since: Revision, key: &Key, field: &str) -> Option<Arc<Decision>> {
    let object = key.object();
    let decisions = now.decisions().since(since);
    let latest = |is_meant: &dyn Fn(&ChangeKind) -> bool| {
        decisions.iter().rev().find(|decision| {
            decision.changes.iter().any(|change| change.subject.object == object && is_meant(&change.what))
        })
    };
    let edits_field = |what: &ChangeKind| {
        let is_related = |other: &str| other.contains(field) || field.starts_with(other);
        matches!(what, ChangeKind::Edited(edits) if !field.is_empty() && edits.iter().any(|edit| is_related(&edit.field)))
    };
    let changes_settings =
        |what: &ChangeKind| matches!(what, ChangeKind::Made | ChangeKind::Gone | ChangeKind::Edited(_));
    latest(&edits_field).or_else(|| latest(&changes_settings)).map(|decision| Arc::clone(decision))
}
