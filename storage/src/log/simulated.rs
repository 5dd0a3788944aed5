//! A log in memory that simulates disk failures: it can lose unsynced writes and return errors.
//!
//! Used by tests and the simulator. Like a real disk, a [`Disk`] keeps its content when a [`SimulatedLog`] is closed
//! and opened again.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Entry, LogBackend, LogId, LogOp, LogState, Vote};
use crate::Snapshot;

/// A disk in memory. Clones share its content.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    durable: Log,
    /// Unsynced changes, in order.
    pending: Vec<LogOp>,
    /// The snapshot file. It is replaced atomically and durably.
    snapshot: Option<Snapshot>,
    /// The last written vote, synced or not.
    votes: watch::Sender<Option<Vote>>,
    fault: Option<Fault>,
    syncs: u64,
    /// Duration of a group of writes.
    slowness: Duration,
    /// Number of crashes. Logs that were opened before the last one can't be used.
    generation: u64,
}

/// The next failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The next write fails.
    Write,
    /// The next write of the log or a snapshot fails because the disk is full.
    Full,
    /// The next sync fails, and its changes are not durable.
    Sync,
}

/// State and entries of a log after some changes, without files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) state: LogState,
    pub(super) entries: BTreeMap<u64, Entry>,
}

impl Disk {
    /// Opens the log.
    #[must_use]
    pub fn open(&self) -> SimulatedLog {
        let content = self.0.lock();
        let mut log = content.durable.clone();
        // Unsynced changes survive a restart of the process.
        content.pending.iter().cloned().for_each(|op| log.apply(op));
        SimulatedLog { disk: self.clone(), log, generation: content.generation }
    }

    /// Simulates a power loss: only the first `survive` unsynced changes are kept. Open logs can't be used any more.
    pub fn crash(&self, survive: usize) {
        let mut content = self.0.lock();
        let surviving: Vec<LogOp> = content.pending.drain(..).take(survive).collect();
        surviving.into_iter().for_each(|op| content.durable.apply(op));
        content.generation += 1;
    }

    /// Returns another disk with the durable content of this one, like the snapshot of a virtual machine.
    #[must_use]
    pub fn copy(&self) -> Self {
        let content = self.0.lock();
        let durable = content.durable.clone();
        let snapshot = content.snapshot.clone();
        Self(Arc::new(Mutex::new(Content { durable, snapshot, ..Content::default() })))
    }

    /// Lets the next write or sync fail.
    pub fn fail_next(&self, fault: Fault) {
        self.0.lock().fault = Some(fault);
    }

    /// Sets the duration of each group of writes. Applies only to stores that run as a task.
    pub fn slow_down(&self, by: Duration) {
        self.0.lock().slowness = by;
    }

    pub(crate) fn slowness(&self) -> Duration {
        self.0.lock().slowness
    }

    /// Replaces the snapshot. Fails if the disk has crashed since `generation`.
    pub(crate) fn save_snapshot(&self, snapshot: &Snapshot, generation: u64) -> io::Result<()> {
        let mut content = self.0.lock();
        content.check_generation(generation)?;
        content.fail_if_full()?;
        content.snapshot = Some(snapshot.clone());
        Ok(())
    }

    pub(crate) fn snapshot(&self) -> Option<Snapshot> {
        self.0.lock().snapshot.clone()
    }

    /// Returns the number of crashes.
    pub(crate) fn generation(&self) -> u64 {
        self.0.lock().generation
    }

    /// Returns a channel with the last written vote, synced or not.
    #[must_use]
    pub fn votes(&self) -> watch::Receiver<Option<Vote>> {
        self.0.lock().votes.subscribe()
    }

    /// Returns the number of syncs.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// Returns the durable state of the log.
    #[must_use]
    pub fn durable(&self) -> LogState {
        self.0.lock().durable.state
    }
}

/// An open log on a [`Disk`].
#[derive(Debug)]
pub struct SimulatedLog {
    disk: Disk,
    log: Log,
    generation: u64,
}

impl LogBackend for SimulatedLog {
    fn write(&mut self, ops: Vec<LogOp>, sync: bool) -> io::Result<()> {
        let mut content = self.disk.0.lock();
        content.check_generation(self.generation)?;
        content.fail_if_full()?;
        if content.fault.take_if(|fault| *fault == Fault::Write).is_some() {
            return Err(io::Error::other("simulated: the write failed"));
        }
        for op in ops {
            if let LogOp::Vote(vote) = &op {
                content.votes.send_replace(Some(*vote));
            }
            self.log.apply(op.clone());
            content.pending.push(op);
        }
        if !sync {
            return Ok(());
        }
        if content.fault.take_if(|fault| *fault == Fault::Sync).is_some() {
            return Err(io::Error::other("simulated: the sync failed"));
        }
        content.syncs += 1;
        let pending = std::mem::take(&mut content.pending);
        pending.into_iter().for_each(|op| content.durable.apply(op));
        Ok(())
    }

    fn read(&mut self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        for entry in self.log.entries.range(from..to.max(from)).map(|(_, entry)| entry) {
            bytes += entry.body.len();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn state(&self) -> LogState {
        self.log.state
    }

    fn settle(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Content {
    fn check_generation(&self, generation: u64) -> io::Result<()> {
        if self.generation == generation {
            return Ok(());
        }
        Err(io::Error::other("simulated: the machine is off"))
    }

    fn fail_if_full(&mut self) -> io::Result<()> {
        match self.fault.take_if(|fault| *fault == Fault::Full) {
            Some(_) => Err(io::Error::new(io::ErrorKind::StorageFull, "simulated: the disk is full")),
            None => Ok(()),
        }
    }
}

impl Log {
    pub(super) fn apply(&mut self, op: LogOp) {
        match op {
            LogOp::Append(entry) => {
                self.state.last = Some(entry.id);
                self.entries.insert(entry.id.index, entry);
            }
            LogOp::TruncateFrom(index) => {
                self.entries.split_off(&index);
                self.state.last = self.last_id();
            }
            LogOp::Purge(id) => {
                self.entries = self.entries.split_off(&(id.index + 1));
                self.state.purged = self.state.purged.max(Some(id));
                self.state.last = self.last_id();
            }
            LogOp::Vote(vote) => self.state.vote = Some(vote),
            LogOp::Committed(id) => {
                if id.index < self.state.next_index() {
                    self.state.committed = self.state.committed.max(Some(id));
                }
            }
        }
    }

    fn last_id(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.id).or(self.state.purged)
    }
}
