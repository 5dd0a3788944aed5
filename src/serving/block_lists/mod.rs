//! Brings the block lists of the cluster to this node. See docs/development/decisions/0063-block-lists.md.
//!
//! The node that receives a new list keeps it in its `store`, and the API then names its source in the settings. On each data node,
//! the `task` passes the lists to the edge, copies newer versions from the nodes that report them, and lets `download` refresh a
//! URL when it is due. Only the source is in the log. `shared_files` explains the store.

mod download;
mod store;
mod task;

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, BlockListPort};
use pangolin_core::{
    NodeId, Slug,
    access::bans::NetworkTable,
    model::{BlockListSpec, record::Digest},
    values::codec,
};
use pangolin_host::task::spawn_blocking;
use pangolin_peer::{Handler, MESSAGE_MAX, Refusal};
use pangolin_wire::Code;
use serde::{Deserialize, Serialize};
pub(crate) use task::BlockListTask;

use self::{
    download::DownloadError,
    store::{BlockListStore, StoredList},
};
use super::shared_files::Activation;
use crate::node::{NodeContext, clock, keys::Keys};

/// Identifies a list in the store, and in a request to another node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct ListId {
    name: Slug,
    source: Digest,
}

impl ListId {
    fn file_name(&self) -> String {
        format!("{}.{}", self.name, hex::encode(self.source.0))
    }
}

/// The block lists of the cluster at this node. Cheap to clone.
#[derive(Clone)]
pub struct BlockLists {
    ctx: NodeContext,
    /// None on a witness.
    keys: Option<Keys>,
    store: Arc<BlockListStore>,
}

impl BlockLists {
    pub(crate) fn new(ctx: NodeContext, keys: Option<Keys>, state_dir: &Path) -> Self {
        Self { ctx, keys, store: Arc::new(BlockListStore::new(state_dir.join("block-lists"))) }
    }

    /// Reads the stored lists, so that they apply to the first visitor.
    pub(crate) async fn load(&self) -> anyhow::Result<()> {
        let store = Arc::clone(&self.store);
        Ok(spawn_blocking(move || store.load()).await?)
    }
}

impl BlockListPort for BlockLists {
    fn download(
        &self,
        name: Slug,
        spec: BlockListSpec,
    ) -> BoxFuture<'_, Result<NetworkTable<()>, ApiFailure>> {
        Box::pin(async move {
            let keys = self.keys.as_ref().ok_or_else(|| ApiFailure::internal("a witness has no keys"))?;
            download::download(keys, &name, &spec).await.map_err(|error| {
                let hint = if matches!(error, DownloadError::Http(_)) {
                    "Check the URL with curl. A private certificate authority needs --roots. Nothing was saved."
                } else {
                    "Check the URL with curl. Nothing was saved."
                };
                ApiFailure::new(Code::Conflict, format!("can't use the list at this URL: {error}"))
                    .field("url")
                    .hint(hint)
            })
        })
    }

    fn keep(
        &self,
        name: Slug,
        source: Digest,
        networks: NetworkTable<()>,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        let store = Arc::clone(&self.store);
        let list = StoredList::new(ListId { name, source }, 1, clock::now(), networks);
        Box::pin(async move {
            let kept = spawn_blocking(move || list.add_to(&store, Activation::WhenNamed)).await;
            kept.map_err(|error| ApiFailure::internal(error.to_string()))?.map_err(|error| {
                ApiFailure::new(Code::Conflict, format!("the node can't store the list: {error}"))
                    .hint("Check the free space in the state directory of the node.")
            })
        })
    }
}

impl Handler for BlockLists {
    fn request(&self, _: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move {
            let id: ListId = codec::decode_grown(&body, MESSAGE_MAX).map_err(Refusal::undecodable)?;
            let list = self.store.get(&id.file_name()).ok_or("this node has no such list")?;
            let encoded = spawn_blocking(move || list.encode()).await.map_err(Refusal::because)?;
            encoded.map(Bytes::from).map_err(Refusal::because)
        })
    }
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = codec::decode_grown::<ListId>(bytes, MESSAGE_MAX);
    let _ = StoredList::decode(bytes);
    download::fuzz(bytes);
}
