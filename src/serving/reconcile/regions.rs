//! Reads the databases of `dns.regions` again after their files have changed.

use std::{convert::Infallible, time::Duration};

use pangolin_core::model::observation::LocationDatabases;
use pangolin_dns::{DnsServer, GeoFiles};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// How often to check whether a file has changed. This does not read its content.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until shutdown. `report` receives what the databases contain.
///
/// # Errors
/// None.
pub async fn follow(
    mut files: GeoFiles,
    dns: DnsServer,
    report: watch::Sender<Option<LocationDatabases>>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let mut logged = Vec::new();
    loop {
        let current = files.report();
        for problem in current.problems.iter().filter(|problem| !logged.contains(*problem)) {
            warn!(problem, "failed to read a location database");
        }
        logged.clone_from(&current.problems);
        report.send_replace(Some(current));
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = sleep(CHECK_INTERVAL) => {}
        }
        // On a blocking thread, because a new file can have hundreds of megabytes.
        let checking = spawn_blocking(move || (files.refresh(), files));
        let Ok((has_new, checked)) = checking.await else { return Ok(()) };
        files = checked;
        if has_new {
            let databases = files.databases();
            info!(?databases, "loaded a new location database");
            dns.set_regions(&databases);
        }
    }
}
