//! Copies the packages that root has added on other nodes of the same version.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use pangolin_core::{NodeId, model::record::NodeRole};
use pangolin_host::task;
use pangolin_peer::{BoxFuture, Handler, PeerStream, Refusal, Service};
use pangolin_wire::Package;
use tokio::{fs, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    Packages,
    files::{VERSION, is_valid},
};
use crate::serving::shared_files::{COPY_TIMEOUT, delete_partial_files, paths_in, receive, send};

/// Time between comparisons with the other nodes, and for the response of each.
const INTERVAL: Duration = Duration::from_secs(10);
/// Largest package, in bytes.
const SIZE_MAX: u64 = 512 << 20;
/// Most packages that are copied from one node.
const PACKAGES_MAX: usize = 8;

impl Packages {
    /// Keeps the copies up to date until shutdown.
    pub(crate) async fn keep_copies(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        delete_partial_files(&self.files.copies);
        let updating = async {
            let mut pause = INTERVAL;
            loop {
                pause = if self.update_copies().await { INTERVAL } else { COPY_TIMEOUT.min(pause * 2) };
                sleep(pause).await;
            }
        };
        shutdown.run_until_cancelled(Box::pin(updating)).await;
        Ok(())
    }

    /// Returns false if a copy has failed.
    async fn update_copies(&self) -> bool {
        let (offers, is_complete) = self.offers().await;
        let mut present = self.list().await;
        let mut has_succeeded = true;
        for (node, package) in &offers {
            if present.iter().any(|known| known.sha256 == package.sha256) {
                continue;
            }
            match self.copy(*node, package).await {
                Ok(()) => present.push(package.clone()),
                Err(error) => {
                    tracing::warn!(%node, package.name, %error, "failed to copy a package for new hosts, trying again later");
                    has_succeeded = false;
                }
            }
        }
        // The copies matter most while their source is down.
        if is_complete {
            for path in paths_in(&self.files.copies) {
                if !offers.iter().any(|(_, package)| self.files.path(package) == path) {
                    let _ = fs::remove_file(path).await;
                }
            }
        }
        has_succeeded
    }

    /// Returns the own packages of the other nodes, and whether all have responded.
    async fn offers(&self) -> (Vec<(NodeId, Package)>, bool) {
        let nodes = self.ctx.cluster.state().nodes().clone();
        let mut offers = Vec::new();
        let mut is_complete = !nodes.is_empty();
        for node in nodes.values() {
            if node.id == self.ctx.node || node.spec.role != NodeRole::Data || node.spec.version != VERSION {
                continue;
            }
            let reply = self.ctx.peers.request(node.id, Service::Packages, VERSION.into(), INTERVAL).await;
            let listed: Option<Vec<Package>> =
                reply.ok().and_then(|reply| serde_json::from_slice(&reply).ok());
            is_complete &= listed.is_some();
            let own = listed.into_iter().flatten().filter(|package| !package.is_copy && is_valid(package));
            offers.extend(
                own.take(PACKAGES_MAX).map(|package| (node.id, Package { is_copy: true, ..package })),
            );
        }
        (offers, is_complete)
    }

    async fn copy(&self, from: NodeId, package: &Package) -> anyhow::Result<()> {
        let copies = &self.files.copies;
        let file = receive(&self.ctx, from, Service::Packages, &package.sha256, SIZE_MAX, copies).await?;
        let path = self.files.path(package);
        Ok(task::spawn_blocking(move || file.persist(&path)).await??)
    }
}

impl Handler for Packages {
    fn request(&self, _: NodeId, version: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move {
            let packages = if version == VERSION { self.list().await } else { Vec::new() };
            serde_json::to_vec(&packages).map(Bytes::from).map_err(Refusal::because)
        })
    }

    fn stream(&self, _: NodeId, stream: PeerStream) -> BoxFuture<'_, ()> {
        Box::pin(send(stream, move |sha256| async move { self.open(&sha256).await }))
    }
}
