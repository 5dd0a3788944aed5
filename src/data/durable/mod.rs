//! Keeps the durable data of the cluster in Postgres: typed tables, events, and an encrypted backup with the log after it.
//!
//! Only the leader writes (docs/development/decisions/0027-durable-data-in-postgres.md).

mod archive;
mod events;
mod writer;

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

pub use archive::read_past;
use pangolin_core::{ClusterState, Revision};
use pangolin_raft::Cluster;
use pangolin_storage::postgres::Postgres;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use writer::Writer;

use crate::{data::connections::ServiceStatus, node::keys::Keys};

/// How long a node that is no longer the leader remembers what it has written. A new writer stores a copy of the whole state, and
/// on a busy host, a leader often misses the responses of a majority for a moment.
const WRITER_KEPT: Duration = Duration::from_secs(30);

/// The durable data of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct DurableData {
    cluster: Cluster,
    postgres: watch::Receiver<Option<Postgres>>,
    status: ServiceStatus,
    /// The revision that the database has confirmed to this node as the leader.
    stored: watch::Sender<Option<Revision>>,
}

impl DurableData {
    /// Creates it for the client of the cluster's connection. Writes nothing before [`Self::run`].
    #[must_use]
    pub fn new(cluster: Cluster, postgres: watch::Receiver<Option<Postgres>>, status: ServiceStatus) -> Self {
        Self { cluster, postgres, status, stored: watch::Sender::default() }
    }

    /// Returns the client, if the cluster is connected to a database.
    #[must_use]
    pub fn postgres(&self) -> Option<Postgres> {
        self.postgres.borrow().clone()
    }

    /// Waits until this node, as the leader, has stored a revision and everything that it has applied by now. This includes
    /// all committed changes, also those that the caller has not applied yet.
    pub async fn wait_until_stored(&self, revision: Revision) {
        let wanted = Some(revision.max(self.cluster.state().revision()));
        // `self` keeps the sender alive, so this can't fail.
        drop(self.stored.subscribe().wait_for(|stored| *stored >= wanted).await);
    }

    /// Writes to the database while this node is the leader, until shutdown.
    ///
    /// # Errors
    /// None. Failures are tried again.
    pub async fn run(self, keys: Keys, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut clients = self.postgres.clone();
        loop {
            let postgres = clients.borrow_and_update().clone();
            let write = async {
                let Some(postgres) = postgres else { return pending().await };
                self.wait_until_leading().await;
                tokio::select! {
                    never = Writer::new(&self, &keys, postgres).run() => match never {},
                    () = self.wait_until_replaced() => {}
                }
            };
            tokio::select! {
                () = Box::pin(write) => {}
                Ok(()) = clients.changed() => {}
                () = shutdown.cancelled() => return Ok(()),
            }
            self.stored.send_replace(None);
        }
    }

    /// Waits until this node is the leader, and its state contains all entries of earlier terms.
    async fn wait_until_leading(&self) {
        let mut terms = self.cluster.leadership();
        let mut states = self.cluster.watch();
        loop {
            let term = *terms.borrow_and_update();
            let has_begun = |state: &Arc<ClusterState>| {
                term.zip(state.leadership()).is_some_and(|(term, leads)| leads.term >= term)
            };
            tokio::select! {
                true = async { states.wait_for(has_begun).await.is_ok() } => return,
                Ok(()) = terms.changed() => {}
                else => pending().await,
            }
        }
    }

    /// Waits until this node has not been the leader for [`WRITER_KEPT`].
    async fn wait_until_replaced(&self) {
        let mut terms = self.cluster.leadership();
        while terms.wait_for(Option::is_none).await.is_ok()
            && timeout(WRITER_KEPT, self.wait_until_leading()).await.is_ok()
        {}
    }
}
