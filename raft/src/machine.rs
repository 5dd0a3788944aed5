//! The state machine: applies committed entries to the [`ClusterState`], and publishes the result.
//!
//! A state is published before the responses to its entries, so that a client finds its change in the state of this
//! node.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    alias::SnapshotOf,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    Body, ClusterState, Command, Outcome,
    model::{Fault, Refusal, cluster::agreement::is_checkpoint, deadline::Payload},
    values::{codec, feature},
};
use pangolin_host::task;
use pangolin_storage::{Snapshot, SnapshotStore};
use tokio::sync::watch;

use crate::{
    checkpoints::Checkpoint,
    log::{Log, READ_BYTES},
    log_bytes::{Counter, Mark},
    types::{
        Applied, Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, decode_meta, encode_meta,
        store_log_id,
    },
};

/// Entries between two publications while many are applied at the same time. The clients of published entries get
/// their responses, and can continue while the rest is applied.
const PUBLISH_EVERY: usize = 64;

/// Pause before a snapshot is written again after the disk was full. Until then, the log keeps its entries.
const WRITE_AGAIN: Duration = Duration::from_secs(5);

/// An encoded state.
pub(crate) type SnapshotData = Bytes;
type OpenraftSnapshot = SnapshotOf<TypeConfig, SnapshotData>;

#[derive(Debug)]
pub(crate) struct Machine {
    state: watch::Sender<Arc<ClusterState>>,
    /// The state at the latest checkpoint.
    checkpoint: watch::Sender<Checkpoint>,
    applied_bytes: Counter,
    last: Option<LogId>,
    membership: StoredMembership,
    snapshots: SnapshotStore,
}

impl Machine {
    /// Starts with the state in the snapshot, or with an empty one.
    pub(crate) fn new(snapshots: SnapshotStore, found: Option<&Snapshot>) -> io::Result<Self> {
        let mut machine = Self {
            state: watch::Sender::default(),
            checkpoint: watch::Sender::default(),
            applied_bytes: Counter::default(),
            last: None,
            membership: StoredMembership::default(),
            snapshots,
        };
        if let Some(snapshot) = found {
            machine.adopt(&decode_meta(&snapshot.meta)?, decode_state(&snapshot.data)?);
        }
        Ok(machine)
    }

    /// Applies all committed entries of the log before the first publication. openraft would apply them in small
    /// parts, and each one would need a copy of the state.
    pub(crate) async fn read(&mut self, log: &Log, report_progress: fn()) -> io::Result<()> {
        let end = log.0.state().committed.map_or(0, |committed| committed.index + 1);
        let mut state = Arc::unwrap_or_clone(self.state.send_replace(Arc::default()));
        loop {
            report_progress();
            let from = self.last.map_or(0, |last| last.index + 1);
            let entries = log.read(from, end, READ_BYTES).await?;
            // openraft rejects a log with missing entries.
            if entries.first().is_none_or(|first| first.log_id.index != from) {
                break;
            }
            for entry in entries {
                self.apply_entry(&mut state, entry).await?;
            }
        }
        self.state.send_replace(Arc::new(state));
        Ok(())
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.state.subscribe()
    }

    pub(crate) fn checkpoints(&self) -> watch::Receiver<Checkpoint> {
        self.checkpoint.subscribe()
    }

    pub(crate) fn marks(&self) -> watch::Receiver<Mark> {
        self.applied_bytes.marks.subscribe()
    }

    fn adopt(&mut self, meta: &SnapshotMeta, state: ClusterState) {
        self.last = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.state.send_replace(Arc::new(state));
    }

    async fn apply_entry(&mut self, state: &mut ClusterState, entry: Entry) -> Result<Applied, io::Error> {
        let index = entry.log_id.index;
        let before = state.time();
        if let EntryPayload::Normal(request) = &entry.payload {
            self.applied_bytes.add(index, codec::encode(&request.0).map_or(0, |bytes| bytes.len()));
        }
        let (request, outcome) = match entry.payload {
            EntryPayload::Normal(request) if is_long(&request.0) => {
                let name = request.0.request;
                // Lets heartbeats and votes continue, because this can take longer than the lease of a leader.
                let mut next = state.clone();
                let work = move |_: &SnapshotStore| {
                    let outcome = next.apply(index, &request.0);
                    Ok((next, outcome))
                };
                let (next, outcome) = self.snapshots.run(work).await?;
                *state = next;
                (name, outcome)
            }
            EntryPayload::Normal(request) => {
                let outcome = state.apply(index, &request.0);
                // The log contains a command that this version does not support. The program stops before the entry
                // counts as applied, so that a newer version can continue with it.
                feature::check(state.feature_level()).map_err(io::Error::other)?;
                (request.0.request, outcome)
            }
            EntryPayload::Blank => {
                state.advance(index);
                (None, Outcome::Done(None))
            }
            EntryPayload::Membership(membership) => {
                state.advance(index);
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                (None, Outcome::Done(None))
            }
        };
        if let Outcome::Refused(Refusal::Batch(refusal)) = &outcome
            && refusal.fault == Fault::Malformed
        {
            tracing::warn!(
                index, object = %refusal.key,
                "a change in the log is incomplete or can't be read, so it has no effect; check the settings of this object"
            );
        }
        self.last = Some(entry.log_id);
        if is_checkpoint(before, state.time()) {
            self.checkpoint.send_replace(Checkpoint::new(Some(Arc::new(state.clone()))));
        }
        // A repeated request gets the revision of the first one.
        let revision = request
            .and_then(|request| state.history().outcome_of(request))
            .map_or(state.revision(), |(revision, _)| revision);
        Ok(Applied { revision, outcome })
    }

    fn publish(&self, state: ClusterState, answers: &mut Vec<(ApplyResponder<TypeConfig>, Applied)>) {
        self.state.send_replace(Arc::new(state));
        for (responder, applied) in answers.drain(..) {
            responder.send(applied);
        }
    }
}

/// Most operations of a batch that is applied without leaving the thread: a few milliseconds.
const SHORT_BATCH_MAX: usize = 32;

/// Whether a command can take so long that it would delay other tasks on the same thread.
fn is_long(command: &Command) -> bool {
    match &command.body {
        Body::Batch(batch) => batch.operations.len() > SHORT_BATCH_MAX,
        Body::Deadline(change) => match change.payload() {
            Some(Payload::Batch(batch)) => batch.operations.len() > SHORT_BATCH_MAX,
            payload => payload.is_some(),
        },
        body => matches!(body, Body::Retired(RetiredBody::CatalogReplaced { .. }) | Body::StagedBatch { .. }),
    }
}

fn decode_state(bytes: &[u8]) -> io::Result<ClusterState> {
    ClusterState::decode(bytes).map_err(|error| {
        io::Error::new(io::ErrorKind::InvalidData, format!("can't read the snapshot: {error}"))
    })
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut state = ClusterState::clone(&self.state.borrow());
        let mut answers = Vec::new();
        let mut count = 0;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if matches!(&entry.payload, EntryPayload::Normal(request) if is_long(&request.0)) {
                // Entries before this one don't have to wait.
                self.publish(state.clone(), &mut answers);
            }
            let applied = self.apply_entry(&mut state, entry).await?;
            answers.extend(responder.map(|responder| (responder, applied)));
            count += 1;
            if count % PUBLISH_EVERY == 0 {
                self.publish(state.clone(), &mut answers);
                tokio::task::yield_now().await;
            }
        }
        self.publish(state, &mut answers);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            state: self.state.borrow().clone(),
            meta: SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() },
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        let snapshot = snapshot(meta, data.to_vec())?;
        let install = move |snapshots: &SnapshotStore| {
            let state = decode_state(&snapshot.data)?;
            snapshots.save(&snapshot)?;
            Ok(state)
        };
        let state = when_the_disk_is_usable(|| self.snapshots.run(install.clone())).await?;
        self.adopt(meta, state);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<OpenraftSnapshot>, io::Error> {
        let load = |snapshots: &SnapshotStore| -> io::Result<Option<Snapshot>> { Ok(snapshots.load()?) };
        let found = match self.snapshots.run(load).await {
            // The state directory is lost. Waiting for it would stop `apply`, which runs in the same task.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let Builder { state, meta, .. } = self.get_snapshot_builder().await;
                let data = task::spawn_blocking(move || state.encode()).await?.map_err(io::Error::other)?;
                return Ok(Some(OpenraftSnapshot { meta, snapshot: data.into() }));
            }
            found => found?,
        };
        let Some(found) = found else { return Ok(None) };
        Ok(Some(OpenraftSnapshot { meta: decode_meta(&found.meta)?, snapshot: found.data.into() }))
    }
}

fn snapshot(meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<Snapshot> {
    let last = meta.last_log_id.as_ref().map(store_log_id).unwrap_or_default();
    Ok(Snapshot { last, meta: encode_meta(meta)?, data })
}

/// Encodes the state at one moment while further entries are applied.
#[derive(Debug)]
pub(crate) struct Builder {
    state: Arc<ClusterState>,
    meta: SnapshotMeta,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<OpenraftSnapshot, io::Error> {
        let state = self.state.clone();
        let meta = self.meta.clone();
        let build = move |snapshots: &SnapshotStore| {
            let snapshot = snapshot(&meta, state.encode().map_err(io::Error::other)?)?;
            snapshots.save(&snapshot)?;
            Ok(OpenraftSnapshot { meta, snapshot: snapshot.data.into() })
        };
        when_the_disk_is_usable(|| self.snapshots.run_aside(build.clone())).await
    }
}

/// Writes a snapshot. Tries again while the disk is full or the state directory is lost, because openraft would end
/// after an error.
async fn when_the_disk_is_usable<T, F: Future<Output = io::Result<T>>>(
    write: impl Fn() -> F,
) -> io::Result<T> {
    loop {
        match write().await {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                tracing::warn!(%error, "no space left on device: not writing a snapshot until there is space");
                tokio::time::sleep(WRITE_AGAIN).await;
            }
            // The node has logged the loss already.
            Err(error) if error.kind() == io::ErrorKind::NotFound => tokio::time::sleep(WRITE_AGAIN).await,
            written => return written,
        }
    }
}
