//! Changes settings with batches.

use std::sync::Arc;

use pangolin_core::{
    ClusterState, RequestId,
    id::ClientId,
    model::{Batch, Key, Spec},
};
use pangolin_raft::ProposeError;
use pangolin_wire::Code;
use uuid::Uuid;

use crate::{
    call::{AppliedChange, Call},
    failure::{ApiFailure, CHANGED},
    tags,
};

/// Most attempts for a change of settings. In each round, at least one of the concurrent requests succeeds.
const ATTEMPTS_MAX: u64 = 64;

impl Call {
    /// Proposes a batch with the id of the request, and waits until this node has applied it.
    pub(crate) async fn propose_batch(&self, batch: Batch) -> Result<AppliedChange, ApiFailure> {
        self.propose_batch_as(self.request_id(), batch).await
    }

    async fn propose_batch_as(&self, request: RequestId, batch: Batch) -> Result<AppliedChange, ApiFailure> {
        let mut bodies = batch
            .clone()
            .into_bodies()
            .map_err(|error| ApiFailure::new(Code::TooLarge, error.to_string()))?;
        let last = bodies.pop().ok_or_else(|| ApiFailure::internal("a batch has no command"))?;
        if !bodies.is_empty() && self.state.outcome_of(request).is_none() {
            // Parts replace those of other requests, and stay in the state if the batch is refused.
            let state = self.latest().await;
            let (needed, committed) = (batch.feature_level(), state.feature_level());
            if needed > committed {
                return Err(ProposeError::Level { what: "this change", needed, committed }.into());
            }
            state.preview(&batch, self.cause().actor)?;
            // A repeated request stages its parts again, because others might have replaced them.
            let client = ClientId(Uuid::new_v4().into_bytes());
            for (serial, part) in (1..).zip(bodies) {
                self.propose_as(RequestId { client, serial }, part).await?;
            }
        }
        self.propose_as(request, last).await
    }

    /// Creates an object. `key` returns its key for a temporary ID.
    pub(crate) async fn create_object(
        &self,
        key: fn(u64) -> Key,
        mut spec: Spec,
    ) -> Result<AppliedChange, ApiFailure> {
        let mut batch = Batch::default();
        let key = key(batch.new_id());
        spec.prepare(&key, None)?;
        batch.put(&self.state, key, &spec);
        self.propose_batch(batch).await
    }

    /// Changes the current settings of an object. After a concurrent change, this is repeated with the new settings, unless the
    /// client has sent `If-Match`.
    pub(crate) async fn change_settings(
        &self,
        key: &Key,
        change: impl Fn(&Spec) -> Result<Spec, ApiFailure>,
    ) -> Result<AppliedChange, ApiFailure> {
        self.condition()?;
        let (mut request, mut state): (_, Arc<ClusterState>) = (self.request_id(), self.state.clone());
        loop {
            let mut batch = Batch::default();
            // A repeated request gets the outcomes of its first attempts.
            if self.state.outcome_of(request).is_none() {
                let before = state.spec(key).ok_or_else(|| ApiFailure::not_found(&key.object()))?;
                let mut spec = change(before)?;
                spec.prepare(key, Some(before))?;
                batch.put(&state, key.clone(), &spec);
            }
            match self.propose_batch_as(request, batch).await {
                Err(failure) if failure.reason == Some(CHANGED) && self.has_condition() => {
                    return Err(tags::changed(&key.object()));
                }
                Err(failure) if failure.reason == Some(CHANGED) && request.serial < ATTEMPTS_MAX => {
                    request.serial += 1;
                    state = self.latest().await;
                }
                done => return done,
            }
        }
    }
}
