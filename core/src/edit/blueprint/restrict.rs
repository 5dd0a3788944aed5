//! Stores a site's declarations of restricted names, and replaces their settings with those to serve.

use std::collections::BTreeMap;

use super::plan::{Planner, refusal_of};
use crate::{
    edit::manifest::{ErrorKind, ManifestError},
    model::{
        AccessSpec, Action, Batch, InvalidSetting, Key, Operation, Refusal, ResourceSpec, RestrictionSpec,
        Spec,
    },
    state::ClusterState,
    values::{CollectMap, Slug},
};

/// Returns the error for a resource that can't be published together with the restrictions of its name.
fn contradiction(name: &Slug, reason: impl std::fmt::Display) -> ManifestError {
    refusal_of(
        name,
        format!("with the restrictions of an operator, {reason}: see `pangolinctl access restriction list`"),
    )
}

/// Returns the error for a batch that is only refused because of restrictions.
pub(super) fn blame(batch: &Batch, refusal: &Refusal) -> ManifestError {
    let is_meant =
        |operation: &&Operation| matches!(refusal, Refusal::Batch(problem) if problem.key == operation.key);
    match batch.operations.iter().find(is_meant).and_then(Operation::resource).and_then(|spec| spec.nice_id) {
        Some(name) => contradiction(&name, refusal),
        None => ManifestError { path: String::new(), reason: refusal.to_string(), kind: ErrorKind::Invalid },
    }
}

/// Adds a declared resource to a batch. Returns its conflict with the restrictions, if it has one.
fn put(
    state: &ClusterState,
    batch: &mut Batch,
    key: Key,
    mut spec: ResourceSpec,
    names_unknown: bool,
) -> Result<Option<String>, InvalidSetting> {
    let old = state.get::<ResourceSpec>(&key);
    let own = spec.restriction_key();
    let mut conflict = None;
    let private_ports = spec.private_ports.clone();
    spec = old.into_iter().fold(spec, ResourceSpec::with_operator_fields);
    // Only those of a private resource belong to the site. The restriction adds those of operators again.
    if spec.is_declared_private() || old.is_some_and(ResourceSpec::is_declared_private) {
        spec.private_ports = private_ports;
    }
    let mut restriction = state.get::<RestrictionSpec>(&own).cloned();
    if let Some(restriction) = &mut restriction {
        restriction.declare(state, &spec, names_unknown);
        // Rules keep their numbers and IDs.
        if let Some(old) = old {
            (spec.access, spec.rule_ids) = (old.access.clone(), old.rule_ids.clone());
        }
        spec = restriction.serve_checked(state, &spec)?;
        conflict = restriction.conflict(state, &spec);
    }
    // An operator can disable a disabled resource without changing it.
    if restriction.is_some() || old.is_some_and(|old| !old.enabled) {
        batch.set(state, own, restriction.and_then(RestrictionSpec::into_stored).as_ref());
    }
    batch.put(state, key, &spec.into());
    Ok(conflict)
}

impl Planner<'_> {
    /// Returns the restricted resources of the site with the methods that it has declared last.
    pub(super) fn earlier_declarations(&self) -> BTreeMap<Key, Spec> {
        let declared = self.existing.values().filter_map(|(id, spec)| {
            self.state.origin_of(spec).filter(|origin| origin.site == self.request.site.0)?;
            let declared = &self.state.get::<RestrictionSpec>(&spec.restriction_key())?.declared;
            let access = AccessSpec::with_grants(
                declared.fallback.clone().into_iter().chain(declared.grants.clone()).collect(),
            );
            Some((Key::Resource(*id), ResourceSpec { access, ..(*spec).clone() }.into()))
        });
        declared.collect_map()
    }

    /// Returns the batch with the settings to serve, and the conflicts with restrictions.
    pub(super) fn restrict(&self, mut batch: Batch) -> Result<(Batch, Vec<String>), ManifestError> {
        let mut conflicts = Vec::new();
        for operation in std::mem::take(&mut batch.operations) {
            let declared = match operation.action {
                Action::Keep => self.state.get::<ResourceSpec>(&operation.key).cloned(),
                _ => operation.resource(),
            };
            let name = declared.as_ref().and_then(|spec| spec.nice_id.clone());
            match name.filter(|name| self.accepted.contains_key(name)).zip(declared) {
                Some((name, spec)) => {
                    conflicts.extend(
                        put(
                            self.state,
                            &mut batch,
                            operation.key,
                            spec,
                            self.unknown_people.contains_key(&name),
                        )
                        .map_err(|error| contradiction(&name, error))?,
                    );
                }
                None => batch.operations.push(operation),
            }
        }
        Ok((batch, conflicts))
    }
}
