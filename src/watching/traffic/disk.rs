//! Writes the requests, visits, usage and outages of this node to its disk. It reads them from memory, so no request waits.

use std::{path::PathBuf, sync::OnceLock, time::Duration};

use pangolin_core::{
    Timestamp,
    model::request_log::{LoggedRequest, Visit, Visits},
};
use pangolin_host::task;
use pangolin_storage::{
    StorageError,
    history::{HourFiles, Periods, RetentionClock, Runs, Table, kept_from},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tracing::{info, warn};

use super::{Shared, Traffic, usage::PeriodSums};

/// Time between two writes. A node that crashes loses the history of this time.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of new requests that are written at once, long before the memory replaces them.
pub(super) const BATCH: usize = 4096;
/// Visits get this part of the disk space for requests.
const VISITS_SHARE: u64 = 8;

/// The start of the run that has counted, the start of the period, and its sums. It is stored at the later of these times.
pub(super) type StoredUsage = (Timestamp, Timestamp, PeriodSums);

/// The history on the disk.
pub(super) struct Disk {
    dir: PathBuf,
    pub(super) clock: RetentionClock,
    pub(super) requests: HourFiles<LoggedRequest>,
    pub(super) runs: Runs,
    pub(super) visits: HourFiles<Visit>,
    /// Empty until it could be opened.
    pub(super) periods: OnceLock<Periods>,
    /// The position in the log in memory up to which the files have its entries. It is locked during writes.
    pub(super) written: Mutex<u64>,
    /// The versions of the usage by minute and by hour that are stored.
    versions: Mutex<[u64; 2]>,
    /// Why the last write of requests has failed.
    request_error: Mutex<Option<String>>,
    /// The same for usage and outages.
    period_error: Mutex<Option<String>>,
    pub(super) batch_is_ready: Notify,
}

impl Disk {
    pub(super) fn new(dir: PathBuf, started: Timestamp) -> Self {
        let requests = HourFiles::open(dir.join("requests"));
        let visits = HourFiles::open(dir.join("visits"));
        Self {
            clock: RetentionClock::open(dir.join("time.json")),
            runs: Runs::open(dir.clone(), started),
            dir,
            requests,
            visits,
            periods: Default::default(),
            written: Default::default(),
            versions: Mutex::default(),
            request_error: Mutex::default(),
            period_error: Mutex::default(),
            batch_is_ready: Notify::new(),
        }
    }

    pub(super) fn error(&self) -> Option<String> {
        let request_error = self.request_error.lock().clone();
        request_error.or_else(|| self.period_error.lock().clone())
    }

    fn note(last_error: &Mutex<Option<String>>, result: Result<(), StorageError>) {
        let error = result.err().map(|error| error.to_string());
        match (std::mem::replace(&mut *last_error.lock(), error.clone()), error) {
            (None, Some(error)) => {
                warn!(error, "can't store the history; this node keeps the newest part in memory")
            }
            (Some(_), None) => info!("the history is stored again"),
            _ => {}
        }
    }
}

impl Traffic {
    /// Writes until it is dropped.
    pub(super) async fn keep_saving(&self) {
        loop {
            self.save(true).await;
            let next = Instant::now() + INTERVAL;
            while timeout_at(next, self.0.disk.batch_is_ready.notified()).await.is_ok()
                && Instant::now() < next
            {
                self.save(false).await;
            }
        }
    }

    /// Writes everything because the node stops, and then records that no request follows in this run.
    pub(super) async fn save_at_end(&self) {
        self.save(true).await;
        let end = self.0.log.lock().await.end();
        let this = self.0.clone();
        if let Ok(Err(error)) = task::spawn_blocking(move || this.disk.runs.save(Some(end))).await {
            warn!(%error, "can't store the end of the request log; followers will report that requests might be missing");
        }
    }

    /// Writes the new requests and visits, and with `is_complete` also usage and outages.
    pub(super) async fn save(&self, is_complete: bool) {
        let this = self.0.clone();
        let saving = task::spawn_blocking(move || {
            Disk::note(&this.disk.request_error, this.save_requests());
            if is_complete {
                Disk::note(&this.disk.period_error, this.save_periods());
                this.disk.clock.save();
            }
        });
        if let Err(error) = saving.await {
            warn!(%error, "failed to store the history");
        }
    }
}

impl Shared {
    fn save_requests(&self) -> Result<(), StorageError> {
        let Disk { requests, visits, written, .. } = &self.disk;
        let space = self
            .ctx
            .cluster
            .state()
            .cluster_spec()
            .filter(|spec| spec.requests_on_disk)
            .map_or(0, |spec| u64::from(spec.request_disk_mib) << 20);
        let for_requests = space - space / VISITS_SHARE;
        let for_visits = space / VISITS_SHARE;
        let now = self.disk.clock.now();
        if space > 0 {
            // Otherwise a quiet node would show expired requests, and write them to the disk again.
            self.log.blocking_lock().remove_before(kept_from(now));
        }
        requests.prune(now, for_requests)?;
        visits.prune(now, for_visits)?;
        self.disk.runs.save(None)?;
        let mut written = written.lock();
        let end = self.log.blocking_lock().end();
        if requests.oldest().or(visits.oldest()).is_none() {
            *written = 0;
        }
        while space > 0 && *written < end {
            let (entries, next) = self.log.blocking_lock().batch(*written, BATCH);
            let mut parts = Visits::default();
            entries.iter().filter_map(Visit::of).for_each(|part| parts.add(part));
            requests.append(entries, for_requests)?;
            *written = next;
            visits.append(parts.newest_first(), for_visits)?;
        }
        Ok(())
    }

    fn save_periods(&self) -> Result<(), StorageError> {
        let mut versions = self.disk.versions.lock();
        let mut has_changed = false;
        let periods = match self.disk.periods.get() {
            Some(periods) => periods,
            None => {
                let periods = Periods::open(self.disk.dir.join("periods"))?;
                self.ctx.uptime.load(&periods);
                self.disk.periods.get_or_init(|| periods)
            }
        };
        for ((table, usage), stored) in
            [(Table::Minutes, &self.minutes), (Table::Hours, &self.hours)].into_iter().zip(&mut *versions)
        {
            let (changed, version) = usage.lock().changed_periods(*stored);
            for (start, sums) in changed {
                periods.put::<StoredUsage>(table, start.max(self.started), &(self.started, start, sums))?;
                has_changed = true;
            }
            *stored = version;
        }
        let now = self.disk.clock.now();
        self.ctx.uptime.expire(now);
        if self.ctx.uptime.save(periods)? || has_changed { periods.flush(now) } else { Ok(()) }
    }
}
