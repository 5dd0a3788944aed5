//! Brings the location databases of the cluster to this node. See docs/development/decisions/0053-location-databases.md.
//!
//! `uploads` receives a file from the API, and `store` checks and keeps it. The API then names its digest in the settings.
//! `copies` follows the settings on each node: it fetches missing files from nodes that report them, and deletes unused ones (see `shared_files`).
//! `selection` decides which files are used. `reconcile::regions` passes them to the DNS server, which also locates the
//! visitors of the edge.

mod copies;
mod selection;
mod store;
mod uploads;

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use pangolin_core::NodeId;
use pangolin_dns::GeoDatabase;
use pangolin_host::task;
use pangolin_peer::{BoxFuture, Handler, PeerStream, Refusal};
use tokio::{fs::File, sync::watch};

use self::{
    store::{LocationStore, StoredDatabase},
    uploads::Uploads,
};
use super::shared_files::{self, FileContent as _};
use crate::node::NodeContext;

/// The databases of the cluster that this node uses.
#[derive(Clone, Debug, Default)]
pub struct ClusterDatabases {
    /// For each value, the first database that contains it applies.
    pub databases: Vec<Arc<GeoDatabase>>,
    /// Why the last attempt to copy a file has failed.
    pub problem: Option<String>,
}

/// The location databases of the cluster at this node. Cheap to clone.
#[derive(Clone)]
pub struct Locations {
    ctx: NodeContext,
    store: Arc<LocationStore>,
    uploads: Arc<Uploads>,
    in_use: watch::Sender<ClusterDatabases>,
}

impl Locations {
    pub(crate) fn new(ctx: NodeContext, state_dir: &Path) -> Self {
        let store = Arc::new(LocationStore::new(state_dir.join("locations")));
        let uploads = Arc::new(Uploads::new(Arc::clone(&store)));
        Self { ctx, store, uploads, in_use: watch::Sender::default() }
    }

    /// Reads the stored files, so that rules work for the first visitor. Returns the databases that the node must use.
    pub(crate) async fn load(&self) -> anyhow::Result<watch::Receiver<ClusterDatabases>> {
        let store = Arc::clone(&self.store);
        task::spawn_blocking(move || store.load()).await?;
        self.publish(&StoredDatabase::wanted_in(&self.ctx.cluster.state()), None);
        Ok(self.in_use.subscribe())
    }
}

impl Handler for Locations {
    fn request(&self, _: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        let uploads = Arc::clone(&self.uploads);
        let running = move || -> serde_json::Result<Vec<u8>> {
            serde_json::to_vec(&uploads.run(serde_json::from_slice(&body)?))
        };
        Box::pin(async move {
            let reply = task::spawn_blocking(running).await.map_err(Refusal::because)?;
            reply.map(Bytes::from).map_err(Refusal::because)
        })
    }

    fn stream(&self, _: NodeId, stream: PeerStream) -> BoxFuture<'_, ()> {
        let open = move |sha256: String| async move { File::open(self.store.path(&sha256)?).await.ok() };
        Box::pin(shared_files::send(stream, open))
    }
}
