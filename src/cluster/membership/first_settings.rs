//! The settings with which `init` starts a new cluster. If it does not start the node, they wait in the state directory.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use anyhow::Context as _;
use pangolin_wire::{Client, IssuerRates, LETS_ENCRYPT, SetIssuer, SetNearestNode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::node::state_dir::StateDir;

/// Pause before each attempt. The node needs a moment to open its socket and become the leader.
const PAUSE: Duration = Duration::from_millis(500);
/// Most attempts after one start of the node.
const ATTEMPTS_MAX: usize = 120;

/// Settings that differ from the defaults.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstSettings {
    /// Mail address for Let's Encrypt. None: the cluster issues its own certificates.
    pub contact: Option<String>,
    /// Whether visitors reach the nearest node.
    pub nearest_node: bool,
}

impl FirstSettings {
    /// Changes the settings of the cluster.
    ///
    /// # Errors
    /// A request fails.
    pub async fn apply(&self, client: &Client) -> anyhow::Result<()> {
        if self.nearest_node {
            let request = SetNearestNode { enabled: true };
            let _: Value =
                client.post("/dns/nearest", &request).await.context("cannot switch on the nearest node")?;
        }
        if let Some(contact) = &self.contact {
            let issuer = SetIssuer {
                name: "letsencrypt".parse()?,
                directory: Some(LETS_ENCRYPT.to_owned()),
                roots: None,
                contacts: Some(vec![contact.clone()]),
                profile: None,
                external_account: None,
                external_key: None,
                caa: None,
                rates: Some(IssuerRates::Letsencrypt),
                first: false,
            };
            let _: Value =
                client.put("/certificate-issuer", &issuer).await.context("cannot set up Let's Encrypt")?;
        }
        Ok(())
    }

    /// Applies the stored settings through the local socket, and deletes their file. Then waits for the shutdown.
    pub(crate) async fn apply_stored(
        self,
        socket: PathBuf,
        state_dir: StateDir,
        shutdown: CancellationToken,
    ) -> Result<(), Infallible> {
        let apply = async {
            let client = Client::unix(socket);
            let mut result = Ok(());
            for _ in 0..ATTEMPTS_MAX {
                tokio::time::sleep(PAUSE).await;
                result = self.apply(&client).await;
                if result.is_ok() {
                    break;
                }
            }
            result?;
            anyhow::Ok(state_dir.delete_first_settings()?)
        };
        if let Some(Err(error)) = shutdown.run_until_cancelled(Box::pin(apply)).await {
            warn!(
                error = format!("{error:#}"),
                "failed to apply the settings of `init`; the next start tries again"
            );
        }
        shutdown.cancelled().await;
        Ok(())
    }
}
