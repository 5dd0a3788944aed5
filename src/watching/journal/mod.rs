//! The journal of this node: its own observations and actions, and a copy of the cluster's decisions.
//!
//! The task of the journal finds most entries itself: in the decisions of the state, and by comparing this node's reports
//! ([`changes`]). Other parts of the node only add events that neither contains, with [`Journal::note`], which never waits. If
//! the journal is slow or fails, entries are lost and counted, but the node is not affected.

pub mod changes;
pub mod remote;

use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use pangolin_api::ApiFailure;
use pangolin_core::{ClusterState, NodeId, Report, Revision, Timestamp, values::codec};
use pangolin_host::task;
use pangolin_storage::{Journal as Store, JournalRecord, RECORD_MAX, Retention, StorageError};
use pangolin_wire::{Code, JournalEntry, JournalEvent, JournalLine, JournalPage};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{node::clock, watching::reports::Reports};

/// Most entries that wait to be written. A burst of writes over the API needs far fewer.
const QUEUE_MAX: usize = 4096;
/// Most entries that are written at the same time.
const BATCH_MAX: usize = 256;
/// Number of newest entries that are searched for the last copied decision.
const LOOK_BACK: usize = 1000;
/// Longest time until a written entry is synced. A crash can cost the entries of this time.
const SYNC_AFTER: Duration = Duration::from_millis(500);
/// How often a node without new entries deletes those that are too old.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);
/// Pause after a failed attempt to open the journal.
const OPEN_RETRY: Duration = Duration::from_secs(10);
/// On shutdown, the journal waits for further entries until there is none for this time.
const LAST_ENTRIES_IDLE: Duration = Duration::from_millis(100);
/// Longest time that the journal waits for these entries.
const LAST_ENTRIES_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds entries to the journal, and reads it. Cheap to clone.
#[derive(Clone)]
pub struct Journal {
    queue: mpsc::Sender<JournalEntry>,
    shared: Arc<Shared>,
}

struct Shared {
    node: NodeId,
    /// Number of lost entries that the journal does not mention yet.
    lost: AtomicU64,
    /// Empty until the journal is open.
    store: OnceLock<Store>,
    /// Error of the last attempt to open the journal.
    failure: Mutex<Option<String>>,
    /// Whether the journal is open. Sent again after each write.
    changes: watch::Sender<bool>,
}

/// Writes the journal.
pub struct JournalTask {
    dir: PathBuf,
    queue: mpsc::Receiver<JournalEntry>,
    watcher: Watcher,
}

impl Journal {
    /// Returns the journal in a state directory, and the task that writes it. The task opens the files when it runs.
    #[must_use]
    pub fn new(
        state_dir: &Path,
        node: NodeId,
        states: watch::Receiver<Arc<ClusterState>>,
        reports: Reports,
    ) -> (Self, JournalTask) {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let changes = watch::Sender::default();
        let shared = Shared {
            node,
            lost: AtomicU64::new(0),
            store: OnceLock::new(),
            failure: Mutex::default(),
            changes,
        };
        let journal = Self { queue: sender, shared: Arc::new(shared) };
        let copied = states.borrow().revision();
        let watcher = Watcher { journal: journal.clone(), states, reports, copied };
        (journal, JournalTask { dir: state_dir.to_owned(), queue, watcher })
    }

    /// Adds an event with the current time. Never waits: if the queue is full, the event is lost and counted.
    pub fn note(&self, event: JournalEvent) {
        let entry = JournalEntry { at: clock::now(), revision: None, event };
        // The queue is closed if the journal can't be used, which was already logged.
        if let Err(mpsc::error::TrySendError::Full(_)) = self.queue.try_send(entry)
            && self.shared.lost.fetch_add(1, Ordering::Relaxed) == 0
        {
            warn!("the journal cannot keep up: entries are lost; is the disk of the state directory slow?");
        }
    }

    /// Returns at most `limit` entries after the number `after`, or the newest ones.
    pub fn read(
        &self,
        after: Option<u64>,
        limit: usize,
    ) -> BoxFuture<'static, Result<JournalPage, ApiFailure>> {
        let node_id = self.shared.node;
        let records = self.records(move |store| match after {
            Some(after) => store.range(Some(after), limit),
            None => store.newest(limit),
        });
        Box::pin(
            async move { Ok(JournalPage { node_id, entries: records.await?.iter().map(line).collect() }) },
        )
    }

    /// Returns at most `limit` entries after the number `after`, or from the oldest one on. Each one has the time at which it
    /// was written, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// The journal is not open yet, or can't be used.
    pub async fn entries_after(
        &self,
        after: Option<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, JournalLine)>, ApiFailure> {
        let records = self.records(move |store| store.range(after, limit)).await?;
        Ok(records.iter().map(|record| (record.at, line(record))).collect())
    }

    /// True when the journal is open. Changes after each write.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<bool> {
        self.shared.changes.subscribe()
    }

    /// Returns the records that `read` selects. Reads them on a blocking thread.
    fn records(
        &self,
        read: impl FnOnce(&Store) -> Result<Vec<JournalRecord>, StorageError> + Send + 'static,
    ) -> impl Future<Output = Result<Vec<JournalRecord>, ApiFailure>> + Send + 'static {
        let shared = self.shared.clone();
        async move {
            let reading = task::spawn_blocking(move || match shared.store.get() {
                None => Err(match &*shared.failure.lock() {
                    None => ApiFailure::new(Code::Behind, "the journal is being opened"),
                    Some(reason) => ApiFailure::internal(reason.as_str()),
                }),
                Some(store) => read(store).map_err(|error| ApiFailure::internal(error.to_string())),
            });
            reading.await.map_err(|error| ApiFailure::internal(error.to_string()))?
        }
    }
}

fn entry(record: &JournalRecord) -> Result<JournalEntry, codec::CodecError> {
    codec::decode(&record.body, RECORD_MAX)
}

fn line(record: &JournalRecord) -> JournalLine {
    match entry(record) {
        Ok(entry) => JournalLine::new(record.serial, &entry),
        Err(error) => JournalLine::unreadable(record.serial, Timestamp(record.at), &error.to_string()),
    }
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = line(&JournalRecord { serial: 1, at: 0, body: bytes.to_vec() });
    let _ = serde_json::from_slice::<(Option<u64>, usize)>(bytes);
    let _ = serde_json::from_slice::<JournalPage>(bytes);
}

impl JournalTask {
    /// Writes the journal until shutdown, including the last entries.
    ///
    /// # Errors
    /// None. The node also runs without a journal.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let Self { dir, queue, mut watcher } = self;
        let journal = watcher.journal.clone();
        loop {
            let dir = dir.clone();
            let opening = task::spawn_blocking(move || open(&dir)).await;
            match opening.unwrap_or_else(|error| Err(error.into())) {
                Ok((store, copied)) => {
                    let _ = journal.shared.store.set(store);
                    journal.shared.changes.send_replace(true);
                    watcher.copied = copied.unwrap_or(watcher.copied);
                    break;
                }
                Err(error) => {
                    let reason = error.to_string();
                    let first = journal.shared.failure.lock().replace(reason.clone()).is_none();
                    if first {
                        warn!(reason, "failed to open the journal; the node runs without it and tries again");
                    }
                }
            }
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(OPEN_RETRY) => {}
            }
        }
        tokio::join!(watcher.watch(&shutdown), Writer { journal, queue, failing: false }.write(&shutdown));
        Ok(())
    }
}

/// Opens the journal, adds an entry for the start of the node, and returns the revision of the last copied decision.
fn open(dir: &Path) -> anyhow::Result<(Store, Option<Revision>)> {
    let store = Store::open(dir, Retention::default())?;
    let records = store.newest(LOOK_BACK)?;
    let entries: Vec<JournalEntry> = records.iter().filter_map(|record| entry(record).ok()).collect();
    let copied = entries.iter().filter_map(|entry| entry.revision).max();
    let unclean = !records.is_empty() && !was_shut_down(&entries);
    let event = JournalEvent::NodeStarted { version: crate::VERSION.to_owned(), unclean };
    append_all(&store, &[JournalEntry { at: clock::now(), revision: None, event }])?;
    Ok((store, copied))
}

/// Whether the last run of the node ended with a shutdown. Its last entry can be followed by others.
fn was_shut_down(entries: &[JournalEntry]) -> bool {
    let last_run = entries.iter().rev().find_map(|entry| match entry.event {
        JournalEvent::NodeStopped { .. } => Some(true),
        JournalEvent::NodeStarted { .. } => Some(false),
        _ => None,
    });
    last_run.unwrap_or(false)
}

/// Writes all entries together, which is much faster than one after the other. A burst of writes over the API creates many.
fn append_all(store: &Store, entries: &[JournalEntry]) -> anyhow::Result<()> {
    let encoded = entries.iter().map(codec::encode).collect::<Result<Vec<_>, _>>();
    store.append_all(&encoded?)?;
    Ok(())
}

/// Number of entries that are lost if this one can't be written.
fn lost_with(entry: &JournalEntry) -> u64 {
    match entry.event {
        JournalEvent::EntriesLost { count } => count,
        _ => 1,
    }
}

/// Finds new decisions and observations for the journal.
struct Watcher {
    journal: Journal,
    states: watch::Receiver<Arc<ClusterState>>,
    reports: Reports,
    /// Revision of the last copied decision. A new journal starts after the state at the start of the node.
    copied: Revision,
}

impl Watcher {
    async fn watch(mut self, shutdown: &CancellationToken) {
        let mut reported = self.reports.changes();
        let mut seen = Report::default();
        loop {
            let state = self.states.borrow_and_update().clone();
            let mut entries = changes::decided_since(&state, self.copied, self.journal.shared.node);
            self.copied = self.copied.max(state.revision());
            let clone_if_changed = |report: &Report| {
                let same = report.peers == seen.peers
                    && report.tunnels == seen.tunnels
                    && report.sockets == seen.sockets;
                (!same).then(|| report.clone())
            };
            if let Some(report) = self.reports.look_at(self.journal.shared.node, clone_if_changed).flatten() {
                entries.extend(changes::observed_between(&seen, &report, &state));
                seen = report;
            }
            for entry in entries {
                // This can wait, because changes in the meantime are found in the next round.
                tokio::select! {
                    () = shutdown.cancelled() => return,
                    sent = self.journal.queue.send(entry) => if sent.is_err() { return },
                }
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = self.states.changed() => if changed.is_err() { return },
                changed = reported.changed() => if changed.is_err() { return },
            }
        }
    }
}

/// Writes the entries in the queue.
struct Writer {
    journal: Journal,
    queue: mpsc::Receiver<JournalEntry>,
    failing: bool,
}

impl Writer {
    async fn write(mut self, shutdown: &CancellationToken) {
        let mut batch = Vec::new();
        let mut sync_at = Instant::now() + SYNC_AFTER;
        loop {
            tokio::select! {
                () = shutdown.cancelled() => break,
                _ = self.queue.recv_many(&mut batch, BATCH_MAX) => {
                    self.append(&mut batch).await;
                    sync_at = sync_at.min(Instant::now() + SYNC_AFTER);
                }
                () = sleep_until(sync_at) => {
                    // The next append reports a failure.
                    let has_more = self.sweep_and_sync().await.unwrap_or(false);
                    sync_at = Instant::now() + if has_more { SYNC_AFTER } else { SWEEP_EVERY };
                }
            }
        }
        let last_entries = async {
            while let Ok(1..) = timeout(LAST_ENTRIES_IDLE, self.queue.recv_many(&mut batch, BATCH_MAX)).await
            {
                self.append(&mut batch).await;
            }
        };
        let _ = timeout(LAST_ENTRIES_TIMEOUT, last_entries).await;
        if let Err(error) = self.sweep_and_sync().await {
            warn!(%error, "the end of the journal may be missing");
        }
    }

    /// Returns whether more old entries must be deleted.
    async fn sweep_and_sync(&self) -> Result<bool, StorageError> {
        let shared = self.journal.shared.clone();
        let work = move || {
            let Some(store) = shared.store.get() else { return Ok(false) };
            store.sweep().and_then(|has_more| store.flush().map(|()| has_more))
        };
        task::spawn_blocking(work).await.unwrap_or(Ok(false))
    }

    async fn append(&mut self, batch: &mut Vec<JournalEntry>) {
        let shared = self.journal.shared.clone();
        let lost = shared.lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            let event = JournalEvent::EntriesLost { count: lost };
            batch.insert(0, JournalEntry { at: clock::now(), revision: None, event });
        }
        let entries = std::mem::take(batch);
        let count = entries.len() as u64;
        let writing = task::spawn_blocking(move || {
            let Some(store) = shared.store.get() else { return (0, None) };
            match append_all(store, &entries) {
                Ok(()) => (0, None),
                Err(reason) => (entries.iter().map(lost_with).sum(), Some(reason)),
            }
        });
        let (failed, reason) = writing.await.unwrap_or_else(|error| (count + lost, Some(error.into())));
        self.journal.shared.lost.fetch_add(failed, Ordering::Relaxed);
        match reason {
            Some(reason) if !self.failing => {
                warn!(reason = reason.to_string(), "the journal cannot be written; entries are lost")
            }
            None if self.failing => info!("the journal is written again"),
            _ => {}
        }
        self.failing = failed > 0;
        self.journal.shared.changes.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{Body, Command, Timestamp, model::observation::Reachability};
    use pangolin_test_states::{applied, command, created, spec};
    use pangolin_test_support::HANG_LIMIT;

    use super::*;

    /// A journal with a running task.
    struct Running {
        journal: Journal,
        states: watch::Sender<Arc<ClusterState>>,
        reports: Reports,
        shutdown: CancellationToken,
        task: tokio::task::JoinHandle<Result<(), Infallible>>,
    }

    impl Running {
        fn start(dir: &Path, log: &[Command]) -> Self {
            let (states, watched) = watch::channel(Arc::new(applied(log)));
            let reports = Reports::default();
            let (journal, task) = Journal::new(dir, NodeId(1), watched, reports.clone());
            let shutdown = CancellationToken::new();
            let task = tokio::spawn(task.run(shutdown.clone()));
            Self { journal, states, reports, shutdown, task }
        }

        /// Waits until there are `count` entries.
        async fn entries(&self, count: usize) -> Vec<String> {
            let reads = async {
                loop {
                    if let Ok(page) = self.journal.read(None, 1000).await
                        && page.entries.len() >= count
                    {
                        return page.entries.into_iter().map(|line| line.what).collect::<Vec<_>>();
                    }
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            timeout(HANG_LIMIT, reads).await.expect("there are enough entries")
        }

        async fn end(self) {
            self.journal.note(JournalEvent::NodeStopped { reason: "shutdown requested".to_owned() });
            self.shutdown.cancel();
            self.task.await.expect("no panic").expect("no error");
        }
    }

    fn leads(term: u64) -> Command {
        command(term, Body::LeaderStarted { term, node: NodeId(1) })
    }

    #[tokio::test]
    async fn events_are_written_once_also_after_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = [command(0, created(spec("n1", 1))), leads(1), leads(2)];
        let running = Running::start(dir.path(), &log[..1]);
        running.entries(1).await;
        running.states.send_replace(Arc::new(applied(&log[..2])));
        running.entries(2).await;
        let peers = [(NodeId(3), Reachability { alive: true, since: Timestamp(1) })].into();
        running.reports.insert(NodeId(1), Report { peers, ..Report::default() });
        running.entries(3).await;
        running.end().await;

        // The first state after the restart does not contain the latest decisions.
        let running = Running::start(dir.path(), &log[..1]);
        running.states.send_replace(Arc::new(applied(&log[..2])));
        running.states.send_replace(Arc::new(applied(&log)));
        let started = format!("this node started, version {}", crate::VERSION);
        assert_eq!(
            running.entries(6).await,
            [
                &started,
                "n1 leads in term 1",
                "node 3 answers this node",
                "this node stops",
                &started,
                "n1 leads in term 2",
            ]
        );
        let page = running.journal.read(Some(2), 2).await.expect("read");
        let serials: Vec<u64> = page.entries.iter().map(|line| line.serial).collect();
        assert_eq!(serials, [3, 4]);
        assert_eq!(page.entries[1].why, None, "the previous run was shut down");
        // Dropped without a shutdown.
        running.task.abort();
        let _ = running.task.await;
        drop(running.journal);
    }

    #[test]
    fn the_last_run_was_shut_down_if_its_entries_say_so() {
        let started = || JournalEvent::NodeStarted { version: "1".to_owned(), unclean: false };
        let stopped = || JournalEvent::NodeStopped { reason: "shutdown requested".to_owned() };
        let other = || JournalEvent::EntriesLost { count: 1 };
        for (events, expected) in [
            (vec![], false),
            (vec![other()], false),
            (vec![started(), other()], false),
            (vec![started(), other(), stopped()], true),
            (vec![started(), stopped(), other()], true),
            (vec![stopped(), started()], false),
        ] {
            let entry = |event| JournalEntry { at: Timestamp(1), revision: None, event };
            let entries: Vec<JournalEntry> = events.into_iter().map(entry).collect();
            assert_eq!(was_shut_down(&entries), expected, "{entries:?}");
        }
    }

    #[tokio::test]
    async fn the_first_entry_after_a_crash_says_so() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(dir.path(), Retention::default()).expect("a journal");
        let event = JournalEvent::EntriesLost { count: 1 };
        let lost = JournalEntry { at: clock::now(), revision: None, event };
        append_all(&store, std::slice::from_ref(&lost)).expect("appended");
        let unreadable = [b"of another version".to_vec(), codec::encode(&7u8).expect("encoded")];
        store.append_all(&unreadable).expect("appended");
        append_all(&store, &[lost]).expect("appended");
        store.flush().expect("flushed");
        drop(store);
        let running = Running::start(dir.path(), &[]);
        running.entries(5).await;
        let page = running.journal.read(None, 5).await.expect("read");
        assert!(page.entries[4].why.as_ref().is_some_and(|why| why.contains("was not shut down")));
        assert_eq!(page.entries[1].what, "an entry that this version cannot read");
        running.end().await;
    }

    #[tokio::test]
    async fn entries_above_the_limit_are_counted_without_waiting() {
        let dir = tempfile::tempdir().expect("a directory");
        let (_states, watched) = watch::channel(Arc::default());
        let (journal, task) = Journal::new(dir.path(), NodeId(1), watched, Reports::default());
        for _ in 0..QUEUE_MAX + 7 {
            journal.note(JournalEvent::NodeStopped { reason: String::new() });
        }
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        task.run(shutdown).await.expect("no error");
        let page = journal.read(None, 10_000).await.expect("read");
        assert_eq!(page.entries.len(), QUEUE_MAX + 2);
        assert_eq!(page.entries[1].what, "7 entries are missing here");
    }

    #[tokio::test]
    async fn a_node_works_without_its_journal() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("journal"), "in its place").expect("a file");
        let running = Running::start(dir.path(), &[]);
        let failure = async {
            loop {
                match running.journal.read(None, 1).await {
                    Err(failure) if failure.code == Code::Internal => return failure,
                    _ => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        let failure = timeout(HANG_LIMIT, failure).await.expect("an error");
        assert!(failure.message.contains("journal"), "{failure}");
        assert!(!running.task.is_finished());
        for _ in 0..2 * QUEUE_MAX {
            running.journal.note(JournalEvent::EntriesLost { count: 1 });
        }
        running.end().await;
    }
}
