//! Keeps the routes and certificates of this node in a file for the Traefik on its host.
//!
//! It is one file that contains the certificates itself. So Traefik never reads half of a change, and notices each renewal.

mod certificates;
mod document;
mod file;
mod outage;
mod withheld;

use std::{
    convert::Infallible,
    path::PathBuf,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use pangolin_core::{Revision, Slug, plan::EdgePlan};
use pangolin_edge::traefik::TraefikLink;
use pangolin_host::task;
use pangolin_peer::keys::IssuedCertificate;
use pangolin_raft::EffectiveCluster;
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::{
    certificates::SingleCertificates,
    file::TraefikFile,
    outage::TraefikWatch,
    withheld::{withheld_because, withheld_certificates},
};
use crate::{
    cluster::membership::check::reaches,
    node::{keys::Keys, pace::rest_after},
    watching::reports::findings::Findings,
};

/// Time between two checks of the file and of Traefik's port, if no change of the plan affects the file.
const INTERVAL: Duration = Duration::from_secs(5);

/// The section `[traefik]` of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraefikConfig {
    /// The directory that Traefik's file provider watches.
    pub directory: PathBuf,
    /// Name of Traefik's entry point for HTTPS.
    pub entry_point: String,
    /// Name of its entry point for plain HTTP, if it gets the requests for the cluster's names.
    pub http_entry_point: Option<String>,
    /// How the edge and Traefik reach each other.
    pub link: TraefikLink,
}

/// Writes the file after each change of the plan that affects it.
pub struct TraefikSync {
    /// The configuration.
    pub config: TraefikConfig,
    /// Name of this node.
    pub node: Slug,
    /// The certificate with which Traefik connects to the edge.
    pub client: IssuedCertificate,
    /// The state, with the internal issuer.
    pub cluster: EffectiveCluster,
    /// Empty at the start.
    pub certificates: Mutex<SingleCertificates>,
    /// Decrypts private keys.
    pub keyring: Keys,
    /// The plan that the edge has applied.
    pub plan: Arc<ArcSwap<EdgePlan>>,
}

impl TraefikSync {
    /// Runs until shutdown. `reached` changes with each plan.
    ///
    /// # Errors
    /// None. Errors are reported as problems of the node.
    pub async fn run(
        self,
        mut reached: watch::Receiver<Revision>,
        findings: Findings,
        shutdown: CancellationToken,
    ) -> Result<(), Infallible> {
        let sync = Arc::new(self);
        let writing = async {
            loop {
                reached.borrow_and_update();
                let began = Instant::now();
                let writer = Arc::clone(&sync);
                let plan = sync.plan.load_full();
                let used = Arc::clone(&plan);
                let written = task::spawn_blocking(move || writer.write(&used)).await;
                let rest = rest_after(began.elapsed());
                let written = written.unwrap_or_else(|error| Err(error.into()));
                // Reports contain the error as text.
                let mut result = written.map_err(|error| error.to_string());
                if let Some(address) = sync.config.link.address.filter(|_| result.is_ok())
                    && let Some(reason) = reaches(address).await
                {
                    result = Err(format!("cannot connect to Traefik at {address}: {reason}"));
                }
                let before = findings.traefik.send_replace(Some(result.clone()));
                if let Err(reason) = &result
                    && before.as_ref() != Some(&result)
                {
                    warn!(reason, "failed to use Traefik; it might not serve the current names");
                }
                sleep(rest).await;
                let is_current = || result.is_ok() && document::is_same_for(&plan, &sync.plan.load());
                let mut next_check = pin!(sleep(INTERVAL));
                loop {
                    tokio::select! {
                        Ok(()) = reached.changed() => if !is_current() { break },
                        () = &mut next_check => break,
                    }
                }
            }
        };
        shutdown.run_until_cancelled(writing).await;
        Ok(())
    }

    fn write(&self, plan: &EdgePlan) -> anyhow::Result<()> {
        let certificates =
            self.certificates.lock().select(plan, &self.cluster.effective_state(), &self.keyring.now())?;
        let document = document::build(&self.config, plan, &self.client, certificates);
        // JSON is also YAML. Indented, it has no two braces in a row, which would begin an action of a Go template.
        TraefikFile::new(&self.config.directory, &self.node).replace(&format!("{document:#}\n"))
    }
}
