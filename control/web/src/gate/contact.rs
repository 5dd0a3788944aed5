//! Measures the time since the last contact with the leader. It continues after a restart of the node.

use std::{path::PathBuf, time::Duration};

use pangolin_core::Timestamp;
use pangolin_host::{clock::next_beat, read_optional_file};
use pangolin_raft::EffectiveCluster;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::clock;

/// How often the contact is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the time is written to the disk.
const STORE_INTERVAL: Duration = Duration::from_secs(60);

/// The last contact with the leader.
pub(crate) struct Contact {
    cluster: EffectiveCluster,
    file: PathBuf,
    lost: Mutex<Lost>,
}

/// When the contact was lost.
#[derive(Clone, Copy)]
struct Lost {
    /// Time without contact before `at`.
    before: Duration,
    /// Time of the steady clock. None while there is contact.
    at: Option<Timestamp>,
}

impl Contact {
    /// Continues with the time in the file, if there is one.
    #[must_use]
    pub(super) fn open(cluster: EffectiveCluster, file: PathBuf) -> Self {
        let stored =
            read_optional_file(&file, "the time without contact to the leader counts from now", |text| {
                text.trim().parse()
            });
        let before = stored.map_or(Duration::ZERO, |stored| clock::now().since(Timestamp(stored)));
        let lost = Mutex::new(Lost { before, at: Some(clock::steady()) });
        Self { cluster, file, lost }
    }

    /// Returns the time since the last contact. Zero while there is contact.
    #[must_use]
    pub(crate) fn isolated(&self) -> Duration {
        let Lost { before, at } = *self.lost.lock();
        at.map_or(Duration::ZERO, |at| before + clock::steady().since(at))
    }

    /// Runs until shutdown.
    pub(super) async fn run(&self, shutdown: &CancellationToken) {
        let mut stored = None;
        loop {
            let has_contact = self.cluster.status().has_leader_contact();
            let now = clock::steady();
            {
                let mut lost = self.lost.lock();
                if has_contact {
                    *lost = Lost { before: Duration::ZERO, at: None };
                } else if lost.at.is_none() {
                    lost.at = Some(now);
                }
            }
            if has_contact && stored.is_none_or(|stored| now.since(stored) >= STORE_INTERVAL) {
                let written = tokio::fs::write(&self.file, clock::now().0.to_string()).await;
                if let Err(error) = written {
                    debug!(%error, file = %self.file.display(), "failed to store the time of the last contact with the leader");
                }
                stored = Some(now);
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep_until(next_beat(CHECK_INTERVAL).into()) => {}
            }
        }
    }
}
