//! Changes settings with batches.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
};

use pangolin_core::{
    Body, ClusterState, Refusal, RequestId,
    decide::floor,
    edit::revert::deadline::Edit,
    model::{Batch, Key, OfKind, Spec},
    values::ClientId,
};
use pangolin_host::task;
use pangolin_raft::ProposeError;
use pangolin_wire::Code;
use tokio::sync::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::{
    call::{AppliedChange, Call},
    deadlines::{DeadlineOutcome, PreparedBatch, named_keys},
    failure::{ApiFailure, CHANGED},
    tags, warning,
};

/// Most attempts for a change of settings. In each round, at least one of the concurrent requests succeeds.
pub(crate) const ATTEMPTS_MAX: u64 = 64;

/// Number of locks in [`Turns`]. Objects that share one rarely have conflicts at the same time.
const LOCKS: usize = 256;

/// Lets the requests of this node that had a conflict on an object repeat their changes one after another.
pub(crate) struct Turns([Mutex<()>; LOCKS]);

impl Default for Turns {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }
}

impl Turns {
    async fn wait(&self, key: &Key) -> MutexGuard<'_, ()> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key.to_string());
        self.0[usize::from(hash.to_le_bytes()[0]) % LOCKS].lock().await
    }
}

impl Call {
    /// Proposes a batch with the id of the request, and waits until this node has applied it.
    pub(crate) async fn propose_batch(&self, batch: Batch) -> Result<AppliedChange, ApiFailure> {
        self.propose_batch_as(self.request_id(), self.app.cluster.state(), batch).await
    }

    /// Like [`Self::propose_batch`] with another id, for a batch that is based on `state`.
    pub(crate) async fn propose_batch_as(
        &self,
        request: RequestId,
        state: Arc<ClusterState>,
        batch: Batch,
    ) -> Result<AppliedChange, ApiFailure> {
        self.propose_edited(request, state, batch, None).await
    }

    /// Like [`Self::propose_batch_as`]. `edit` has returned the batch, and shows which restrictions must outlast temporary changes.
    pub(crate) async fn propose_edited(
        &self,
        request: RequestId,
        state: Arc<ClusterState>,
        batch: Batch,
        edit: Option<Edit<'_>>,
    ) -> Result<AppliedChange, ApiFailure> {
        if self.app.cluster.state().history().outcome_of(request).is_some() {
            let repeated = self.propose_judged(request, Body::Batch(Box::default())).await;
            return repeated.inspect(|changed| self.record_deadline(changed));
        }
        // The cluster might reach the floor before the proposal, but the batch is based on this state.
        require_floor(&state)?;
        let needed = batch.feature_level();
        let committed = state.feature_level();
        if needed > committed && needed > self.latest().await.feature_level() {
            return Err(ProposeError::Level { what: "this change", needed, committed }.into());
        }
        let named = named_keys(&batch);
        let (batch, mut findings) = Box::pin(self.judge_batch(state.clone(), batch)).await?;
        if self.request.is_preview {
            return Err(Box::pin(self.store_preview(&state, batch)).await);
        }
        let PreparedBatch { bodies, notes } =
            Box::pin(self.prepare_batch(&state, batch, &named, edit)).await?;
        let changed = self.propose_bodies(request, bodies).await?;
        self.record_deadline(&changed);
        findings.notes.extend(warning::plain(notes));
        findings.notes.extend(self.pending_warnings(&changed.state, &named));
        self.findings.add(findings);
        Ok(changed)
    }

    fn record_deadline(&self, changed: &AppliedChange) {
        if self.request.revert_after.is_some() {
            self.request.deadline.get_or_init(|| DeadlineOutcome::Set(changed.revision));
        }
    }

    /// Proposes the commands of a judged batch: its parts, if it is long, and then the one that has the id of the request.
    pub(crate) async fn propose_bodies(
        &self,
        request: RequestId,
        mut bodies: Vec<Body>,
    ) -> Result<AppliedChange, ApiFailure> {
        let _room = self.app.cluster.reserve_parts(Some(request), &bodies).await?;
        let last = bodies.pop().ok_or_else(|| ApiFailure::internal("a batch has no command"))?;
        let mut _staging = None;
        if !bodies.is_empty() {
            // Parts replace those of other requests.
            _staging = Some(self.app.staging.lock().await);
            // A repeated request stages its parts again, because others might have replaced them.
            let client = ClientId(Uuid::new_v4().into_bytes());
            for (serial, part) in (1..).zip(bodies) {
                let staged = self.propose_judged(RequestId { client, serial }, part).await;
                staged.map_err(|failure| match failure.code {
                    Code::Invalid => ApiFailure::not_appended("another large change is being made"),
                    _ => failure,
                })?;
            }
        }
        self.propose_judged(request, last).await
    }

    /// Creates an object. `key` returns its key for a temporary ID.
    pub(crate) async fn create_object(
        &self,
        key: impl Fn(u64) -> Key,
        mut spec: Spec,
    ) -> Result<AppliedChange, ApiFailure> {
        let mut empty = Batch::default();
        let key = key(empty.new_id());
        spec.prepare(&key, None)?;
        self.propose_from_latest(&key, |state| {
            if state.spec(&key).is_some() {
                return Err(Refusal::Exists(key.object()).into());
            }
            let mut batch = empty.clone();
            batch.put(state, key.clone(), &spec);
            Ok(batch)
        })
        .await
    }

    /// Changes the settings of an existing object.
    pub(crate) async fn update<T: OfKind>(
        &self,
        key: Key,
        change: impl Fn(&mut T) -> Result<(), ApiFailure> + Sync,
    ) -> Result<AppliedChange, ApiFailure> {
        self.change_settings(&key, |before| {
            let mut spec = T::of(before).cloned().ok_or_else(|| ApiFailure::missing(&key))?;
            change(&mut spec)?;
            Ok(spec.into())
        })
        .await
    }

    /// Like [`Self::update`], for a change that can't fail.
    pub(crate) async fn set<T: OfKind>(
        &self,
        key: Key,
        change: impl Fn(&mut T) + Sync,
    ) -> Result<AppliedChange, ApiFailure> {
        self.update(key, |spec| {
            change(spec);
            Ok(())
        })
        .await
    }

    /// Like [`Self::update`], for settings of any kind.
    pub(crate) async fn change_settings(
        &self,
        key: &Key,
        change: impl Fn(&Spec) -> Result<Spec, ApiFailure> + Sync,
    ) -> Result<AppliedChange, ApiFailure> {
        let missing = || ApiFailure::missing(key);
        self.replace(key, |state| change(state.spec(key).ok_or_else(missing)?).map(Some)).await
    }

    /// Deletes an existing object.
    pub(crate) async fn delete(&self, key: Key) -> Result<AppliedChange, ApiFailure> {
        let missing = || ApiFailure::missing(&key);
        self.replace(&key, |state| state.spec(&key).map(|_| None).ok_or_else(missing)).await
    }

    /// Deletes an existing object together with others.
    pub(crate) async fn delete_with(
        &self,
        key: &Key,
        others: impl Fn(&ClusterState) -> BTreeSet<Key> + Sync,
    ) -> Result<AppliedChange, ApiFailure> {
        self.propose_from_latest(key, |state| {
            state.spec(key).ok_or_else(|| ApiFailure::missing(key))?;
            let mut batch = Batch::default();
            for key in others(state).into_iter().chain([key.clone()]) {
                batch.delete(state, key);
            }
            Ok(batch)
        })
        .await
    }

    /// Creates, changes or deletes an object. `wanted` returns its settings, or `None` if it must not exist.
    pub(crate) async fn replace(
        &self,
        key: &Key,
        wanted: impl Fn(&ClusterState) -> Result<Option<Spec>, ApiFailure> + Sync,
    ) -> Result<AppliedChange, ApiFailure> {
        self.propose_from_latest(key, |state| batch_for(state, key, wanted(state)?)).await
    }

    /// Proposes the batch that `edit` returns for the current state. After a concurrent change, this is repeated with the new
    /// state, unless the client has sent `If-Match`.
    pub(crate) async fn propose_from_latest(
        &self,
        key: &Key,
        edit: impl Fn(&ClusterState) -> Result<Batch, ApiFailure> + Sync,
    ) -> Result<AppliedChange, ApiFailure> {
        Box::pin(self.propose_repeatedly(key, &edit)).await
    }

    /// The part of [`Self::propose_from_latest`] that is compiled only once.
    async fn propose_repeatedly(
        &self,
        key: &Key,
        edit: &(dyn Fn(&ClusterState) -> Result<Batch, ApiFailure> + Sync),
    ) -> Result<AppliedChange, ApiFailure> {
        self.condition()?;
        let mut request = self.request_id();
        let mut state = self.state.clone();
        let mut turn = None;
        loop {
            let changed = match state.history().outcome_of(request) {
                // A repeated request gets the outcomes of its first attempts.
                Some(_) => self.propose_batch_as(request, state.clone(), Batch::default()).await,
                None => {
                    let elsewhere = |other: &ClusterState| edit(other).ok();
                    self.propose_edited(request, state.clone(), edit(&state)?, Some(&elsewhere)).await
                }
            };
            match (changed, self.object.as_ref().filter(|_| self.has_condition())) {
                (Err(failure), Some(object)) if failure.reason == Some(CHANGED) => {
                    return Err(tags::changed(object));
                }
                (Err(failure), None) if failure.reason == Some(CHANGED) && request.serial < ATTEMPTS_MAX => {}
                (done, _) => return done,
            }
            if turn.is_none() {
                turn = Some(self.app.turns.wait(key).await);
            }
            request.serial += 1;
            state = self.latest().await;
        }
    }
}

pub(crate) fn batch_for(
    state: &ClusterState,
    key: &Key,
    mut spec: Option<Spec>,
) -> Result<Batch, ApiFailure> {
    spec.iter_mut().try_for_each(|spec| spec.prepare(key, state.spec(key)))?;
    let mut batch = Batch::default();
    batch.set(state, key.clone(), spec.as_ref());
    Ok(batch)
}

/// Refuses a change with `upgrade_unfinished` if it is based on a state below the [floor].
pub(crate) fn require_floor(state: &ClusterState) -> Result<(), ProposeError> {
    Ok(floor::check(state)?)
}

/// Replaces a setting if the request contains it.
pub(crate) fn assign<T: Clone>(setting: &mut T, given: &Option<T>) {
    if let Some(value) = given {
        setting.clone_from(value);
    }
}

/// Runs work that is slow for large inputs, without blocking other requests.
pub(crate) async fn without_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiFailure> + Send + 'static,
) -> Result<T, ApiFailure> {
    task::spawn_blocking(work).await.map_err(|error| ApiFailure::internal(error.to_string()))?
}

/// Like [`without_blocking`], for work that borrows its input. The other tasks of this thread move to another one.
pub(crate) fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match tokio::runtime::Handle::current().runtime_flavor() {
        tokio::runtime::RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}
