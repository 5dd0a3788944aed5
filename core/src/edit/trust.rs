//! Keeps the trust in the outside checks of the first organisation when a second one is added.
//!
//! The only organisation of a cluster is trusted without a setting. `apply` must not change, so the writer that adds the second
//! organisation also sets `trustChecks` for the first. That gives it nothing new, so it is no opening, and no deadline reverts it.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    model::{Action, Batch, Key, Kind, OrgSpec, Spec},
    state::ClusterState,
    values::Slug,
};

/// Returns the organisation that is trusted only because there is no other one, and its settings with `trustChecks`.
fn implicitly_trusted(state: &ClusterState) -> Option<(&Slug, Spec)> {
    let org = state.orgs().keys().next().filter(|_| state.orgs().len() == 1)?;
    let spec = state.org_spec(org).filter(|spec| !spec.trust_checks)?;
    Some((org, OrgSpec { trust_checks: true, ..spec.clone() }.into()))
}

/// The change that keeps the trust in the first organisation.
#[derive(Clone, Debug)]
pub struct KeptTrust {
    /// The first organisation.
    pub org: Slug,
    spec: Spec,
}

impl KeptTrust {
    /// Returns the change if `batch` adds the second organisation. A batch that also changes the first one decides for itself.
    #[must_use]
    pub fn needed_by(state: &ClusterState, batch: &Batch) -> Option<Self> {
        let mut orgs = batch.changes().filter(|operation| operation.key.kind() == Kind::Org).peekable();
        orgs.peek()?;
        if !orgs.all(|operation| operation.expected.is_none() && operation.action != Action::Delete) {
            return None;
        }
        implicitly_trusted(state).map(|(org, spec)| Self { org: org.clone(), spec })
    }

    /// Adds the change to a batch that is based on `state`.
    pub fn add_to(&self, state: &ClusterState, batch: &mut Batch) {
        let key = Key::Org(self.org.clone());
        // A batch can name each object only once, and the change has the same condition.
        batch.operations.retain(|operation| operation.key != key);
        batch.put(state, key, &self.spec);
    }
}

/// Keeps the trust if a restore brings back a second organisation, and the first one was also trusted `then`.
pub(super) fn keep_in_restore(
    wanted: &mut BTreeMap<Key, Option<Spec>>,
    now: &ClusterState,
    then: &ClusterState,
) {
    let Some((org, _)) = implicitly_trusted(now) else { return };
    let adds_org =
        wanted.iter().any(|(key, spec)| matches!(key, Key::Org(other) if other != org) && spec.is_some());
    if adds_org && let Some(Some(Spec::Org(spec))) = wanted.get_mut(&Key::Org(org.clone())) {
        Arc::make_mut(spec).trust_checks = then.org_spec(org).is_some_and(|spec| spec.trust_checks);
    }
}

/// Returns whether the only change of an object between two states is that of a [`KeptTrust`].
pub(super) fn is_kept_trust(before: &ClusterState, after: &ClusterState, key: &Key) -> bool {
    let Key::Org(changed) = key else { return false };
    after.orgs().len() > 1
        && implicitly_trusted(before)
            .is_some_and(|(org, spec)| org == changed && after.spec(key) == Some(&spec))
}
