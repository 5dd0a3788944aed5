//! The connections of `init --postgres` and `init --valkey`. They wait in the state directory until the cluster exists.

use std::{convert::Infallible, time::Duration};

use anyhow::Context as _;
use pangolin_core::{
    Actor, Cause, ClusterState, Fence,
    model::{Batch, Connection, Der, ServiceKind},
};
use pangolin_raft::{Cluster, Proposal};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use zeroize::Zeroizing;

use crate::node::{seal, state_dir::StateDir};

/// Pause after a failure.
const RETRY: Duration = Duration::from_millis(500);

/// A connection as the operator has entered it.
pub struct NewConnection {
    /// The service.
    pub kind: ServiceKind,
    /// URL without the password.
    pub url: String,
    /// The password.
    pub password: Option<Zeroizing<String>>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    pub roots: Vec<Der>,
}

/// Stores connections in the state directory that `init` has written, with encrypted passwords.
///
/// # Errors
/// The directory can't be read or written.
pub fn store(state_dir: &StateDir, wanted: Vec<NewConnection>) -> anyhow::Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }
    let keyring = state_dir.load()?.keyring.context("this node has no keys")?;
    let mut connections = Vec::new();
    for NewConnection { kind, url, password, roots } in wanted {
        let password =
            password.map(|password| keyring.seal(password.as_bytes(), &seal::password(&kind.key())));
        connections.push(Connection { kind, url, password: password.transpose()?, roots });
    }
    state_dir.store_connections(&connections)?;
    Ok(state_dir.give_to_owner()?)
}

/// Adds the stored connections to the settings of the cluster, and deletes their file. Then waits for the shutdown.
///
/// # Errors
/// None. Failures are tried again.
pub async fn propose(
    connections: Vec<Connection>,
    state_dir: StateDir,
    cluster: Cluster,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let propose = async {
        let _ = cluster.watch().wait_for(|state| state.cluster().is_some()).await;
        while let Some(batch) = missing(&cluster.state(), &connections) {
            for body in batch.into_bodies().unwrap_or_default() {
                let cause =
                    Cause::new(Actor::Node(cluster.status().node), "`pangolind init` was run on this host");
                let proposed =
                    cluster.propose(Proposal { request: None, cause, fence: Fence::None, body }).await;
                debug!(?proposed, "proposed the connections of `init`");
            }
            sleep(RETRY).await;
        }
        if let Err(error) = state_dir.store_connections(&[]) {
            warn!(%error, "delete this file, or the node connects the cluster again after a `disconnect`");
        }
    };
    shutdown.run_until_cancelled(propose).await;
    shutdown.cancelled().await;
    Ok(())
}

/// Returns a batch with the connections that the state does not contain.
fn missing(state: &ClusterState, connections: &[Connection]) -> Option<Batch> {
    let mut batch = Batch::default();
    for Connection { kind, url, password, roots } in connections.iter().cloned() {
        if state.spec(&kind.key()).is_none() {
            batch.put(state, kind.key(), &kind.spec(url, password, roots, false));
        }
    }
    (!batch.operations.is_empty()).then_some(batch)
}
