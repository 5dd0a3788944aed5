//! Hashes of the state at checkpoints, which the nodes compare with each other.

use std::{
    io,
    sync::{Arc, Weak},
};

use pangolin_core::{
    ClusterState,
    model::cluster::agreement::{CHECKPOINT_PERIOD, HASHES_KEPT, StateHash},
};
use pangolin_storage::SnapshotStore;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::{cluster::Inner, room::Measurement};

/// The state at the latest checkpoint, until it is hashed. An idle node would otherwise keep all that has changed since then.
pub(crate) type Checkpoint = Mutex<Option<Arc<ClusterState>>>;

/// Hashes the state at checkpoints. Skips all but the latest one, because a node that catches up passes many.
/// Also measures the size of the state.
pub(crate) async fn hash_checkpoints(
    inner: Weak<Inner>,
    mut checkpoints: watch::Receiver<Checkpoint>,
    snapshots: SnapshotStore,
) {
    while checkpoints.changed().await.is_ok() {
        let Some(state) = checkpoints.borrow_and_update().lock().take() else { continue };
        let revision = state.revision();
        // On the thread pool for snapshots, because this takes as long as one.
        let measured = snapshots.run_aside(move |_| {
            let (digest, encoded) = state.measure().map_err(io::Error::other)?;
            Ok((digest, Measurement::new(&state, encoded)))
        });
        let (digest, measurement) = match measured.await {
            Ok(measured) => measured,
            Err(error) => {
                tracing::warn!(%revision, %error, "failed to compute the hash of the state");
                continue;
            }
        };
        match inner.upgrade() {
            Some(inner) => {
                inner.room.record(measurement);
                let mut hashes = inner.hashes.lock();
                hashes.push_back(StateHash { revision, digest });
                while hashes.len() > HASHES_KEPT {
                    hashes.pop_front();
                }
            }
            None => return,
        }
        // The last changes before a pause have no checkpoint, but they can fill the state, or free it.
        if let Ok(changed) = timeout(CHECKPOINT_PERIOD, checkpoints.changed()).await {
            // A closed channel that is marked as changed would never end the loop.
            let Ok(()) = changed else { return };
            checkpoints.mark_changed();
        } else if let Some(state) = inner.upgrade().map(|inner| inner.state.borrow().clone())
            && state.revision() != revision
            && let Ok(Some(measurement)) = snapshots.run_aside(move |_| Ok(Measurement::of(&state))).await
            && let Some(inner) = inner.upgrade()
        {
            inner.room.record(measurement);
        }
    }
}
