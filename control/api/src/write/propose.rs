//! The stage that appends an accepted change to the log, and waits until this node has applied it.

use std::sync::Arc;

use pangolin_core::{
    Body, Cause, ClusterState, Fence, Object, Outcome, Refusal, RequestId, Revision,
    edit::revert::is_undoable, model::decision::Change, state::tenancy, values::ClientId,
};
use pangolin_raft::Proposal;
use pangolin_wire::Code;
use uuid::Uuid;

use super::{
    consent::Accepted,
    judge::{CommandKind, Commands},
    replay::Replay,
};
use crate::{
    call::{APPLY_TIMEOUT, Call},
    deadlines::DeadlineOutcome,
    failure::ApiFailure,
};

/// A change that is committed, and applied on this node. In a preview, it is applied to a copy.
pub(crate) struct AppliedChange {
    pub(super) created: Option<Object>,
    pub(crate) revision: Revision,
    pub(crate) state: Arc<ClusterState>,
}

impl AppliedChange {
    /// The object that the change has created, if it has the expected kind.
    pub(crate) fn created<T>(&self, of_kind: impl FnOnce(&Object) -> Option<T>) -> Result<T, ApiFailure> {
        let created = self.created.as_ref().and_then(of_kind);
        created.ok_or_else(|| {
            ApiFailure::internal(format!("the change returned an unexpected object: {:?}", self.created))
        })
    }
}

pub(super) async fn propose(
    call: &Call,
    id: RequestId,
    accepted: Accepted,
) -> Result<AppliedChange, ApiFailure> {
    let Commands { before, bodies, kind, mut findings } = accepted.into_judged().into_commands();
    call.keep_for_replay(|| match kind {
        CommandKind::Usual { .. } => Replay::Commands { before, bodies: bodies.clone() },
        CommandKind::Reversal { .. } => Replay::Impossible,
    });
    let changed = match kind {
        CommandKind::Usual { named } => {
            let changed = in_parts(call, id, bodies).await?;
            findings.notes.extend(call.pending_warnings(&changed.state, &named));
            changed
        }
        CommandKind::Reversal { undone } => {
            let backups = call.app.node.backups();
            if undone.is_none() {
                // A restore of this backup undoes the restore.
                let backup = backups.create().await?;
                call.findings.lock().backup = Some(backup.revision);
            }
            let cause = Cause { because: Vec::from_iter(undone), ..call.cause() };
            let revision = backups.propose_reversal(bodies, cause, id).await?;
            AppliedChange { created: None, revision, state: call.app.cluster.state() }
        }
    };
    call.findings.lock().harms_of_route.clear();
    call.findings.add(findings);
    Ok(changed)
}

/// Proposes the parts of a long batch, and then the command that has the ID of the request.
async fn in_parts(call: &Call, id: RequestId, mut bodies: Vec<Body>) -> Result<AppliedChange, ApiFailure> {
    let _room = call.app.cluster.reserve_parts(Some(id), &bodies).await?;
    let last = bodies.pop().ok_or_else(|| ApiFailure::internal("a batch has no command"))?;
    let mut _staging = None;
    if !bodies.is_empty() {
        // Parts replace those of other requests.
        _staging = Some(call.app.staging.lock().await);
        // A repeated request stages its parts again, because others might have replaced them.
        let client = ClientId(Uuid::new_v4().into_bytes());
        for (serial, part) in (1..).zip(bodies) {
            let (_, outcome) = append(call, RequestId { client, serial }, part).await?;
            outcome.into_result().map_err(|refusal| match refusal {
                Refusal::Invalid(_) => ApiFailure::not_appended("another large change is being made"),
                other => other.into(),
            })?;
        }
    }
    let (revision, outcome) = append(call, id, last).await?;
    applied(call, revision, outcome).await
}

async fn append(call: &Call, id: RequestId, body: Body) -> Result<(Revision, Outcome), ApiFailure> {
    // The cluster would store the rejection, and return it even if a repeated request could succeed.
    if call.state.cluster().is_none() {
        return Err(Refusal::NoCluster.into());
    }
    if let [org] = call.principal.rights.orgs.keys().collect::<Vec<_>>()[..] {
        tenancy::check_claims(&call.state, org, &body).map_err(|refusal| call.view().refused(&refusal))?;
    }
    // The session must not end before the change is applied.
    let session = call.request.caller.credentials.session_key();
    let fence =
        session.map_or(Fence::None, |(user, _)| call.state.account_fence(user, call.state.revision()));
    let committed =
        call.app.cluster.propose(Proposal { request: Some(id), cause: call.cause(), fence, body }).await?;
    Ok((committed.revision, committed.outcome))
}

/// Waits until this node has applied a committed command, which can be that of an earlier attempt.
pub(super) async fn applied(
    call: &Call,
    revision: Revision,
    outcome: Outcome,
) -> Result<AppliedChange, ApiFailure> {
    let created = outcome.into_result().map_err(|refusal| call.view().refused(&refusal))?;
    call.request.first_proposal.get_or_init(|| revision);
    if call.app.cluster.wait_applied(revision, APPLY_TIMEOUT).await.is_err() {
        return Err(ApiFailure::new(
            Code::NotVisibleYet,
            format!("the change was made at revision {revision}, but this node has not applied it yet"),
        )
        .hint("Repeat the request with the same Pangolin-Request-Id, on this or another node."));
    }
    let state = call.app.cluster.state();
    // A temporary change has its own commands instead of an undo.
    if call.request.revert_after.is_some() {
        call.request.deadline.get_or_init(|| DeadlineOutcome::Set(revision));
    } else if call.principal.is_administrator() && can_be_undone(&state, revision) {
        call.findings.lock().undoable.push(revision);
    }
    Ok(AppliedChange { created, revision, state })
}

fn can_be_undone(state: &ClusterState, revision: Revision) -> bool {
    let before = Revision { index: revision.index.saturating_sub(1), ..revision };
    let decision = state.decisions().since(before).into_iter().find(|decision| decision.revision == revision);
    // An undo returns no rights, so it might do nothing for a change of these objects.
    let has_rights = |change: &Change| matches!(change.subject.object, Object::User(_) | Object::ApiKey(_));
    decision.is_some_and(|decision| is_undoable(state, decision) && !decision.changes.iter().any(has_rights))
}
