//! Follows the settings: copies missing files from other nodes, and deletes unused ones.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use pangolin_core::{
    NodeId,
    model::{LOCATION_FILE_MAX, LocationFile, LocationFiles},
    values::sort,
};
use pangolin_host::task;
use pangolin_peer::Service;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    ClusterDatabases, Locations,
    store::{StoredDatabase, accept},
};
use crate::{
    node::clock,
    serving::shared_files::{Activation, COPY_TIMEOUT, FileContent as _, receive, run_until_changed},
};

/// Time between two checks of the files while none is missing.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Time between two searches in the reports for a node that has a missing file.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

impl Locations {
    /// Keeps the files up to date until shutdown.
    pub(crate) async fn keep_copies(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let cluster = &self.ctx.cluster;
        let following = async {
            loop {
                let wanted = StoredDatabase::wanted_in(&cluster.state());
                run_until_changed::<StoredDatabase>(cluster, &wanted, Box::pin(self.follow(&wanted))).await;
            }
        };
        shutdown.run_until_cancelled(Box::pin(following)).await;
        Ok(())
    }

    async fn follow(&self, wanted: &LocationFiles) -> Infallible {
        let mut problem = None;
        let mut failure_pause = SEARCH_INTERVAL;
        loop {
            self.uploads.end_idle();
            let on_disk = self.publish(wanted, problem.take());
            self.store.delete_unused(&self.ctx.cluster).await;
            let mut missing = LocationFile::grouped(wanted);
            missing.retain(|(file, _)| !on_disk.contains(&file.sha256));
            let mut pause = if missing.is_empty() { CHECK_INTERVAL } else { SEARCH_INTERVAL };
            for (file, _) in missing {
                match self.copy_from_any(file).await {
                    Ok(true) => {
                        self.publish(wanted, None);
                        pause = Duration::ZERO;
                    }
                    Ok(false) => {}
                    Err(error) => {
                        problem = Some(format!(
                            "can't copy a location database of the cluster: {error:#}. The node tries again automatically"
                        ));
                    }
                }
            }
            if problem.is_some() {
                self.publish(wanted, problem.clone());
                failure_pause = COPY_TIMEOUT.min(failure_pause * 2);
                pause = failure_pause;
            }
            sleep(pause).await;
        }
    }

    /// Passes the databases to the DNS server. Reports and returns the digests of those that the node can send to others.
    pub(super) fn publish(&self, wanted: &LocationFiles, problem: Option<String>) -> BTreeSet<String> {
        let used = self.store.select(wanted);
        let databases: Vec<_> = used.iter().map(|file| Arc::clone(&file.database)).collect();
        self.in_use.send_if_modified(|known| {
            let is_same = known.problem == problem
                && known.databases.iter().map(Arc::as_ptr).eq(databases.iter().map(Arc::as_ptr));
            *known = ClusterDatabases { databases, problem };
            !is_same
        });
        let on_disk = used.into_iter().filter(|file| file.is_on_disk(&self.store));
        let on_disk: BTreeSet<_> = on_disk.map(|file| file.sha256).collect();
        let reported = &self.ctx.findings.location_files;
        reported.send_if_modified(|known| std::mem::replace(known, on_disk.clone()) != on_disk);
        on_disk
    }

    /// Returns false if no other node reports the file.
    async fn copy_from_any(&self, file: &LocationFile) -> anyhow::Result<bool> {
        let mut sources: Vec<NodeId> = self
            .ctx
            .reports
            .snapshot()
            .fresh(clock::steady())
            .filter(|(node, report)| *node != self.ctx.node && report.location_files.contains(&file.sha256))
            .map(|(node, _)| node)
            .collect();
        // Each node starts with another source.
        sort::by_key(&mut sources, |node| (*node < self.ctx.node, *node));
        let mut result = Ok(false);
        for node in sources {
            match self.copy(node, file).await {
                Ok(()) => {
                    info!(%node, sha256 = %file.sha256, "copied a location database");
                    return Ok(true);
                }
                Err(error) => {
                    warn!(%node, %error, "failed to copy a location database, trying again later");
                    result = Err(error);
                }
            }
        }
        result
    }

    async fn copy(&self, from: NodeId, wanted: &LocationFile) -> anyhow::Result<()> {
        let sha256 = wanted.sha256.clone();
        let size_max = wanted.size.min(LOCATION_FILE_MAX);
        let store = Arc::clone(&self.store);
        let file = receive(&self.ctx, from, Service::Locations, &sha256, size_max, &store.directory).await?;
        task::spawn_blocking(move || accept(&store, &file, &sha256, Activation::Immediate)).await??;
        Ok(())
    }
}
