//! The way of a write, from its route to the log.
//!
//! ```text
//! caller -> repeated? -> edit -> judge -> consent -> propose -> served -> respond
//! ```
//!
//! A route supplies only the edit: a [`Change`] that is based on one state. [`Call::write_once`] shows the other stages.
//! [`judge`] applies the change to a copy of that state, and finds what it opens and harms. [`consent`] compares the harms with
//! those that the request confirms. [`propose`] accepts only a value that has passed both, so no route can skip them.
//!
//! A [`preview`] passes the same stages, but applies the commands to a copy instead of proposing them. Its handler continues
//! with that copy, so it has the same warnings.
//!
//! Before and after the handler, `dispatch` checks the caller, and waits for [`postgres`] and until the change is served. The
//! leader's own decisions, the operations of `MembershipPort`, and the pages of `pangolin-web` for a person's
//! own account don't take this way.

mod change;
mod consent;
mod findings;
mod judge;
pub(crate) mod message;
pub(crate) mod postgres;
pub(crate) mod preview;
mod propose;
mod replay;
mod turns;
mod unshown;

use std::{collections::BTreeSet, sync::Arc};

use pangolin_core::{
    Body, ClusterState, RequestId,
    model::{Batch, Key},
};

use self::replay::Replay;
pub(crate) use self::{
    change::Change,
    consent::Confirmed,
    findings::{Findings, SharedFindings, warnings},
    propose::AppliedChange,
    turns::Turns,
    unshown::{Generated, UnshownSecrets},
};
use crate::{
    call::Call,
    failure::{ApiFailure, CHANGED},
    tags,
};

/// Most attempts for a change of settings. In each round, at least one of the concurrent requests succeeds.
pub(crate) const ATTEMPTS_MAX: u64 = 64;

/// Returns the change of a route. It is not called for a repeated request, for which it might fail.
type EditStage<'a> = Box<dyn FnOnce() -> Result<Change<'a>, ApiFailure> + Send + 'a>;

impl Call {
    /// Takes a change through all stages, and waits until this node has applied it.
    async fn write_once(&self, id: RequestId, edit: EditStage<'_>) -> Result<AppliedChange, ApiFailure> {
        if let Some((revision, outcome)) = self.app.cluster.state().history().outcome_of(id) {
            self.keep_for_replay(|| Replay::Impossible);
            return propose::applied(self, revision, outcome).await;
        }
        let change = edit()?;
        let judged = Box::pin(judge::judge(self, change, self.request.is_preview)).await?;
        if self.request.is_preview {
            return preview::simulate(self, judged);
        }
        let accepted = consent::accept(self, judged)?;
        Box::pin(propose::propose(self, id, accepted)).await
    }

    /// Judges a change for a route that only describes it. The response gets its warnings and harms.
    pub(crate) async fn dry_run(&self, change: Change<'_>) -> Result<AppliedChange, ApiFailure> {
        let judged = Box::pin(judge::judge(self, change, true)).await?;
        preview::simulate(self, judged)
    }

    /// Fails as the change would for a refusal or a missing confirmation. For a route that must first act outside the state.
    pub(crate) async fn rehearse(&self, batch: Batch) -> Result<(), ApiFailure> {
        let judged = Box::pin(judge::judge(self, Change::batch(self.state.clone(), batch), true)).await?;
        consent::accept(self, judged).map(drop)
    }

    /// Makes a change with an ID. A repeated request gets the result of the first change with this ID.
    pub(crate) async fn write_as(
        &self,
        id: RequestId,
        change: Change<'_>,
    ) -> Result<AppliedChange, ApiFailure> {
        self.write_once(id, Box::new(|| Ok(change))).await
    }

    /// Makes a change that is no batch, with the ID of the request. So handlers call this only once.
    pub(crate) async fn write_command(&self, body: Body) -> Result<AppliedChange, ApiFailure> {
        self.write_as(self.request_id(), Change::Command(body)).await
    }

    /// Changes settings with the batch that `edit` returns for the current state. After a concurrent change, this starts again at
    /// the edit, unless the client has sent `If-Match`. Requests with the same `key` then take turns.
    pub(crate) async fn write(
        &self,
        key: &Key,
        edit: impl Fn(&ClusterState) -> Result<Batch, ApiFailure> + Sync,
    ) -> Result<AppliedChange, ApiFailure> {
        Box::pin(self.write_repeatedly(key, &edit)).await
    }

    /// The part of [`Self::write`] that is compiled only once.
    async fn write_repeatedly(
        &self,
        key: &Key,
        edit: &(dyn Fn(&ClusterState) -> Result<Batch, ApiFailure> + Sync),
    ) -> Result<AppliedChange, ApiFailure> {
        self.condition()?;
        let elsewhere = |other: &ClusterState, _: &BTreeSet<Key>| edit(other).ok();
        let mut id = self.request_id();
        let mut state = self.state.clone();
        let mut turn = None;
        loop {
            let base = Arc::clone(&state);
            let change = || Ok(Change::Settings { batch: edit(&base)?, state: base, edit: Some(&elsewhere) });
            let changed = self.write_once(id, Box::new(change)).await;
            match (changed, self.object.as_ref().filter(|_| self.has_condition())) {
                (Err(failure), Some(object)) if failure.reason == Some(CHANGED) => {
                    return Err(tags::changed(object));
                }
                (Err(failure), None) if failure.reason == Some(CHANGED) && id.serial < ATTEMPTS_MAX => {}
                (done, _) => return done,
            }
            if turn.is_none() {
                turn = Some(self.app.turns.wait(key).await);
            }
            id.serial += 1;
            state = self.latest().await;
        }
    }

    /// Returns whether the cluster has an outcome for this request already.
    pub(crate) fn is_repeated(&self) -> bool {
        self.app.cluster.state().history().outcome_of(self.request_id()).is_some()
    }
}
