//! Notifications for the service manager: that the node is ready, and that it is still working.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use pangolin_core::Revision;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Layers that have not applied a plan for this long are blocked: they do so at least every 30 s.
const STALLED: Duration = Duration::from_secs(90);

/// How long each step of a start can take: as long as `TimeoutStartSec` of the unit.
const START_STEP_MICROS: u32 = 90_000_000;

/// Notifies the watchdog of the service manager while the layers apply plans. `reached` is the last applied revision.
pub(super) async fn watchdog(
    mut reached: watch::Receiver<Revision>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let Some(interval) = sd_notify::watchdog_enabled() else {
        shutdown.cancelled().await;
        return Ok(());
    };
    let mut progress = Instant::now();
    loop {
        if reached.has_changed().unwrap_or(false) {
            progress = Instant::now();
        }
        let revision = *reached.borrow_and_update();
        if progress.elapsed() < STALLED {
            let status = format!("revision {revision}");
            let states = [sd_notify::NotifyState::Watchdog, sd_notify::NotifyState::Status(&status)];
            // This fails without a service manager.
            let _ = sd_notify::notify(&states);
        } else {
            warn!(%revision, "the layers are blocked: the service manager will restart this node");
        }
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = tokio::time::sleep(interval / 3) => {}
        }
    }
}

/// Gives the start more time, so that the service manager ends it only if it makes no progress.
pub(super) fn notify_progress() {
    // This fails without a service manager.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::ExtendTimeoutUsec(START_STEP_MICROS)]);
}

/// Tells the service manager that the node has started.
pub(super) fn notify_ready() {
    // This fails without a service manager.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
}
