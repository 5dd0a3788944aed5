//! The trials of DNS providers on this node.
//!
//! During the first trial of a zone, the replicated state has no token yet. So the node keeps the settings in a file until the trial
//! has ended. If it finds such a file when it starts, it removes the records of that trial.

use std::{
    convert::Infallible,
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use pangolin_core::{
    HostName,
    decide::dns_provider::{SCRATCH_LABEL, Trial},
    model::DnsProviderSpec,
};
use pangolin_dns_providers::{remove_trial_records, try_provider};
use pangolin_host::{AtomicFile, Durability, read_optional_file, task};
use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::dns_providers::{in_time, token};
use crate::cluster::leader::LeaderTasks;

/// The folder in the state directory. It has one file for each zone, with the encrypted token.
const FOLDER: &str = "dns-trials";
/// Longest time for one attempt to remove the records. It includes the wait for a trial of another node.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(180);
/// After a power failure, the network can return later than the node.
const REMOVAL_ATTEMPTS: u32 = 10;
const REMOVAL_PAUSE: Duration = Duration::from_secs(60);

/// The trials of this node that have not ended.
pub(crate) struct OpenTrials {
    folder: PathBuf,
    /// Held during a trial, because two would use the same name.
    running: tokio::sync::Mutex<()>,
}

impl OpenTrials {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self { folder: state_dir.join(FOLDER), running: tokio::sync::Mutex::default() }
    }

    async fn add(&self, zone: &HostName, spec: &DnsProviderSpec) -> io::Result<()> {
        let folder = self.folder.clone();
        let path = folder.join(zone.as_str());
        let content = json!([zone, spec]).to_string();
        let write = move || {
            // If this fails, the folder exists, or the next step fails too.
            let _ = fs::DirBuilder::new().mode(0o700).create(&folder);
            let temporary = &folder.join(".new");
            AtomicFile { path: &path, temporary, mode: 0o600, durability: Durability::New }
                .write(content.as_bytes())
        };
        task::spawn_blocking(write).await?
    }

    async fn remove(&self, zone: &HostName) {
        let path = self.folder.join(zone.as_str());
        // A file that remains only causes a read at the next start.
        let _ = task::spawn_blocking(move || fs::remove_file(path)).await;
    }

    async fn list(&self) -> Vec<(HostName, DnsProviderSpec)> {
        let folder = self.folder.clone();
        let read = move || {
            let files = fs::read_dir(folder).into_iter().flatten().flatten();
            let effect = "records of an interrupted trial might remain at the DNS provider of this zone";
            files
                .filter_map(|file| {
                    read_optional_file(&file.path(), effect, |text| serde_json::from_str(text))
                })
                .collect::<Vec<_>>()
        };
        task::spawn_blocking(read).await.unwrap_or_default()
    }
}

/// Runs a trial on this node. It removes its records even if the caller no longer waits.
pub(super) async fn run_trial(tasks: Arc<LeaderTasks>, zone: HostName, spec: DnsProviderSpec) -> Trial {
    let trial = task::spawn(async move {
        let _only_trial = tasks.dns_trials.running.lock().await;
        let is_resolved = tasks.public_addresses(&zone).iter().any(|addresses| !addresses.is_empty());
        let token = match token(&tasks, &zone, &spec) {
            Ok(token) => token,
            Err(error) => return Trial::skipped(error.to_string()),
        };
        if let Err(error) = tasks.dns_trials.add(&zone, &spec).await {
            warn!(%zone, %error, "failed to note the trial of a DNS provider; its records stay if this node stops now");
        }
        let trial = Box::pin(try_provider(&zone, &spec, &token, &tasks.dns_accounts, is_resolved)).await;
        tasks.dns_trials.remove(&zone).await;
        trial
    });
    trial.await.unwrap_or_else(|error| Trial::skipped(error.to_string()))
}

/// Removes the records of the trials during which this node has stopped, and then waits for the shutdown.
///
/// # Errors
/// None. A failure is logged.
pub(crate) async fn clean_up_trials(
    tasks: Arc<LeaderTasks>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let cleaning = async {
        for (zone, spec) in tasks.dns_trials.list().await {
            clean_up(&tasks, &zone, &spec).await;
            // A new trial of the zone still needs its file.
            let _no_trial = tasks.dns_trials.running.lock().await;
            tasks.dns_trials.remove(&zone).await;
        }
    };
    shutdown.run_until_cancelled(Box::pin(cleaning)).await;
    shutdown.cancelled().await;
    Ok(())
}

async fn clean_up(tasks: &LeaderTasks, zone: &HostName, spec: &DnsProviderSpec) {
    for attempt in 1..=REMOVAL_ATTEMPTS {
        let removal =
            async { remove_trial_records(zone, spec, &token(tasks, zone, spec)?, &tasks.dns_accounts).await };
        match in_time(REMOVAL_TIMEOUT, Box::pin(removal)).await {
            Ok(None) => return,
            Ok(Some(name)) => {
                info!(%name, "removed the records of an interrupted trial of the DNS provider");
                return;
            }
            Err(error) if attempt == REMOVAL_ATTEMPTS => warn!(
                %zone, %error, name = SCRATCH_LABEL,
                "failed to remove the records of an interrupted trial: delete them at the DNS provider"
            ),
            Err(_) => sleep(REMOVAL_PAUSE).await,
        }
    }
}
