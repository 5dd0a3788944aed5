//! The author of a dry run whose caller can only read.
//!
//! The state refuses the changes of such a caller, also on a copy. So the copy gets an API key that administers what the caller
//! can read, and the dry run has the limits of an administrator with that scope. The cluster does not have this key, so it
//! would refuse each of its proposals.

use std::sync::Arc;

use pangolin_core::{
    Actor, ClusterState, Slug,
    access::principal::Principal,
    model::{Action, ApiKeySpec, Batch, ClusterSpec, Key, record::Digest},
    state::tenancy::exempt_one_object,
};

use crate::{call::Call, failure::ApiFailure};

/// The ID of the key. Those of real keys are random.
const KEY_ID: &str = "dryrundryrun000";

/// Returns the call of the stand-in. Its state is a copy of `state` that has the key.
pub(super) fn call(reader: &Call, state: &ClusterState, org: &Slug) -> Result<Call, ApiFailure> {
    let scope = (!reader.principal.can_read_cluster()).then(|| org.clone());
    let key = ApiKeySpec::new("dry run".to_owned(), scope.clone(), Digest([0; 32]));
    let mut batch = Batch::default();
    batch.put(state, Key::ApiKey(KEY_ID.to_owned()), &key.into());
    // A reader also gets the changes of people in roles, even if only an administrator of the cluster can apply them.
    if let Some(settings) = state.cluster_spec() {
        batch.put(state, Key::Cluster, &ClusterSpec { org_invitations: true, ..settings.clone() }.into());
    }
    let mut state = state.preview(&batch, Actor::Operator("dry run".to_owned()))?;
    // A higher limit would have the same effect, but would change the settings of the organisation, and so the ETag.
    if let Some(org) = &scope {
        exempt_one_object(&mut state, org);
    }
    let principal = Principal::of(&state, Actor::ApiKey(KEY_ID.to_owned()));
    Ok(Call { principal, state: Arc::new(state), ..reader.clone() })
}

/// Returns a warning if the stand-in of `reader` can apply a batch, but a real key of the organisation can't.
pub(super) fn warning_about_roles(reader: &Call, batch: &Batch) -> Option<String> {
    if reader.principal.can_read_cluster() || reader.state.orgs_can_invite() {
        return None;
    }
    let changes_people = batch
        .operations
        .iter()
        .any(|operation| matches!((&operation.key, &operation.action), (Key::User(_), Action::Put { .. })));
    let warning = "a key of the organisation can't apply the changes of people in roles: an administrator of the cluster can \
                   apply them, or allow it with `pangolinctl settings cluster --org-invitations true`";
    changes_people.then(|| warning.to_owned())
}

/// Returns whether a call is that of a stand-in.
pub(crate) fn is_caller_of(call: &Call) -> bool {
    matches!(&call.principal.actor, Actor::ApiKey(id) if id == KEY_ID)
}
