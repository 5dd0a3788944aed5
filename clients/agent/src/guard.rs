//! The guard: a process that only reads the lease, and kills the server at its end. It also works if the agent hangs.

use std::{fs::File, path::PathBuf, time::Duration};

use anyhow::Context as _;
use tracing::warn;

use crate::{
    config::{Config, ServerConfig},
    files, processes,
};

/// A small part of the second between the guard's time and the end of the lease.
const INTERVAL: Duration = Duration::from_millis(100);

fn lock_path(config: &Config) -> PathBuf {
    config.runtime_dir.join("guard.lock")
}

/// Runs until it is killed.
pub(crate) fn run(config: &Config) -> anyhow::Result<()> {
    let path = lock_path(config);
    let lock = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    lock.lock()?;
    // This fails without a service manager.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    loop {
        // The time comes first: after a delay, a lease that was read earlier might have been renewed.
        let now = files::now();
        if let Some(file) =
            files::read_lease(config)?.filter(|it| it.lease.kill_at.is_some_and(|end| now >= end))
        {
            processes::kill(|| match &config.server {
                Some(ServerConfig::Postgres(postgres)) => processes::of_postgres(&postgres.data_dir),
                _ => file.process.into_iter().filter(|process| process.is_alive()).collect(),
            });
            if files::read_lease(config)? == Some(file) {
                files::write_lease(config, None)?;
            }
            warn!(
                epoch = file.lease.epoch,
                "killed the server, because its lease has ended; it restarts as a standby"
            );
        }
        std::thread::sleep(INTERVAL);
    }
}

pub(crate) fn is_running(config: &Config) -> bool {
    File::open(lock_path(config)).is_ok_and(|lock| lock.try_lock_shared().is_err())
}
