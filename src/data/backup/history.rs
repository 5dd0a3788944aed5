//! Replays the archive for questions about the past.
//!
//! The files with whole states are where a replay can start, also after a gap in the log. The state in memory counts as the last one.
//! After each backup, the node replays the log since the previous one, and keeps the facts for access reports.

use std::{
    io,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use pangolin_api::ApiFailure;
use pangolin_core::{
    ClusterState, Command, Revision, Timestamp,
    explain::access_report::{AccessRecorder, FactReader, TooManyPeriods},
    values::sort,
};
use pangolin_host::task;
use pangolin_peer::keys::Keyring;
use pangolin_raft::offline;
use pangolin_storage::backup::{BackupFolder, Header, Key, Kind};
use pangolin_wire::{Code, Moment};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{
    BackupError, Backups, Inner,
    fact_files::FactFiles,
    past::{read_segment, read_state},
    to_its_end,
};

/// Most entries of the log that one question replays, which takes a few minutes.
const ENTRIES_MAX: u64 = 1_000_000;
/// Entries before its period that a report also replays, to find who has given the grants with which it begins.
const EARLIER_ENTRIES: u64 = 20_000;

/// The facts of this many entries count as one entry for these limits, because they are read that much faster.
const FACTS_PER_ENTRY: u64 = 20;

/// Why the archive can't answer a question.
#[derive(Debug, thiserror::Error)]
pub(super) enum HistoryError {
    #[error("the earliest time that this node can answer for is {0}")]
    TooEarly(Timestamp),
    #[error("this node has no log between {from} and {until}")]
    Gap { from: Timestamp, until: Timestamp },
    #[error("the period has more than {ENTRIES_MAX} changes: choose a shorter one")]
    TooManyEntries,
    #[error(transparent)]
    TooManyPeriods(#[from] TooManyPeriods),
    #[error("can't store the facts for access reports: {0}")]
    Facts(#[from] io::Error),
    #[error("the client has left")]
    Cancelled,
    #[error(transparent)]
    Backup(#[from] BackupError),
}

impl From<HistoryError> for ApiFailure {
    fn from(error: HistoryError) -> Self {
        let failure = Self::invalid(error.to_string());
        match error {
            HistoryError::TooEarly(_) => failure.field("at").hint(
                "A node that has joined earlier can reach further back. The setting backup.daily of a node decides how many days it keeps.",
            ),
            HistoryError::Gap { .. } => failure.field("at").hint("Ask another node."),
            HistoryError::TooManyEntries | HistoryError::TooManyPeriods(_) => failure.field("since"),
            HistoryError::Cancelled | HistoryError::Facts(_) => failure,
            HistoryError::Backup(error) => error.into(),
        }
    }
}

/// A state at which a replay can start or end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Anchor<'a> {
    revision: Revision,
    time: Timestamp,
    /// None: the state in memory.
    file: Option<&'a str>,
}

/// Receives each state with its command. There is no command for the first state, and for the first after a gap.
type Visit<'a> = &'a mut dyn FnMut(&ClusterState, Option<&Command>) -> Result<(), HistoryError>;

/// The files of this node, and the state up to which they reach.
struct History {
    place: BackupFolder,
    files: Vec<(String, Header)>,
    facts: FactFiles,
    keyring: Arc<Keyring>,
    latest: Arc<ClusterState>,
    cancel: CancellationToken,
}

impl History {
    fn of(inner: &Inner, latest: Arc<ClusterState>, cancel: CancellationToken) -> Result<Self, BackupError> {
        let cluster = latest.cluster().ok_or(BackupError::NoCluster)?.id;
        let facts = FactFiles::list(inner.facts_dir.clone(), cluster);
        Ok(Self {
            place: inner.place.clone(),
            files: inner.files()?,
            facts,
            keyring: inner.keyring()?,
            latest,
            cancel,
        })
    }

    /// Returns the anchors in the order of the log, without those that a wrong clock has dated later than their successors.
    fn anchors(&self) -> Vec<Anchor<'_>> {
        let latest = Anchor { revision: self.latest.revision(), time: self.latest.time(), file: None };
        let states =
            self.files.iter().filter(|(_, header)| header.is_state() && header.revision < latest.revision);
        let mut earlier: Vec<Anchor<'_>> = states
            .map(|(name, header)| Anchor { revision: header.revision, time: header.time, file: Some(name) })
            .collect();
        sort::by_key(&mut earlier, |anchor| anchor.revision);
        let mut anchors = vec![latest];
        let mut next_time = latest.time;
        for anchor in earlier.into_iter().rev() {
            if anchor.time <= next_time {
                next_time = anchor.time;
                anchors.push(anchor);
            }
        }
        anchors.reverse();
        anchors
    }

    fn read(&self, anchor: Anchor<'_>) -> Result<ClusterState, BackupError> {
        match anchor.file {
            Some(name) => Ok(read_state(&self.place, name, Key::Keyring(&self.keyring))?.0),
            None => Ok(ClusterState::clone(&self.latest)),
        }
    }

    /// Returns the file with the most entries that directly follow a revision.
    fn segment_after(&self, revision: Revision) -> Option<&str> {
        let continues = |header: &Header| {
            header.revision.lineage == revision.lineage
                && header.revision > revision
                && matches!(header.kind, Kind::Log { first } if first <= revision.index + 1)
        };
        let following = self.files.iter().filter(|(_, header)| continues(header));
        following.max_by_key(|(_, header)| header.revision).map(|(name, _)| name.as_str())
    }

    /// Visits all states from the first anchor to the last one. It does not stop at a time, because a reset of the cluster's time
    /// can follow a later one.
    fn replay(&self, anchors: &[Anchor<'_>], visit: Visit<'_>) -> Result<(), HistoryError> {
        let Some(end) = anchors.last().map(|anchor| anchor.revision) else { return Ok(()) };
        if anchors.windows(2).map(entries_between).sum::<u64>() > ENTRIES_MAX {
            return Err(HistoryError::TooManyEntries);
        }
        let mut reached = None;
        while let Some(anchor) = anchors.iter().find(|anchor| Some(anchor.revision) > reached) {
            let mut state = self.read(*anchor)?;
            visit(&state, None)?;
            while state.revision() < end
                && let Some(name) = self.segment_after(state.revision())
            {
                self.replay_segment(name, &mut state, end, visit)?;
            }
            reached = Some(state.revision());
        }
        Ok(())
    }

    fn replay_segment(
        &self,
        name: &str,
        state: &mut ClusterState,
        end: Revision,
        visit: Visit<'_>,
    ) -> Result<(), HistoryError> {
        if self.cancel.is_cancelled() {
            return Err(HistoryError::Cancelled);
        }
        let applied = state.revision().index;
        let entries = read_segment(&self.place, name, Key::Keyring(&self.keyring))?.into_entries();
        for entry in entries.filter(|entry| entry.id.index > applied) {
            if state.revision() >= end {
                break;
            }
            match offline::command_of(&entry).map_err(BackupError::from)? {
                Some(command) => {
                    state.apply(entry.id.index, &command);
                    visit(state, Some(&command))?;
                }
                None => state.advance(entry.id.index),
            }
        }
        Ok(())
    }

    fn state_at(&self, at: Timestamp) -> Result<ClusterState, HistoryError> {
        let anchors = self.anchors();
        let too_early = || HistoryError::TooEarly(anchors[0].time);
        if at < anchors[0].time {
            return Err(too_early());
        }
        let mut found = None;
        let mut is_found_latest = false;
        self.replay(covering(&anchors, &(at..=at), 0, entries_between), &mut |state, command| {
            let is_in_time = state.time() <= at;
            if is_in_time {
                found = Some(state.clone());
            } else if let Some(last) =
                found.as_ref().filter(|last| is_found_latest && command.is_none() && last.time() < at)
            {
                return Err(HistoryError::Gap { from: last.time(), until: state.time() });
            }
            is_found_latest = is_in_time;
            Ok(())
        })?;
        found.ok_or_else(too_early)
    }

    fn record(&self, mut recorder: AccessRecorder) -> Result<(AccessRecorder, Moment), HistoryError> {
        let anchors = self.anchors();
        let cost = |pair: &[Anchor<'_>]| match self.facts.chain(&revisions(pair)) {
            Some(_) => entries_between(pair).div_ceil(FACTS_PER_ENTRY),
            None => entries_between(pair),
        };
        let covering = covering(&anchors, &recorder.period(), EARLIER_ENTRIES, cost);
        if covering.windows(2).map(cost).sum::<u64>() > ENTRIES_MAX {
            return Err(HistoryError::TooManyEntries);
        }
        recorder.add(&self.read(covering[0])?, None)?;
        for pair in covering.windows(2) {
            if let Some(stored) = self.facts.read(&revisions(pair)) {
                stored.into_iter().try_for_each(|facts| recorder.add_facts(facts))?;
                continue;
            }
            self.replay(pair, &mut |state, command| {
                if state.revision() == pair[0].revision {
                    recorder.resume(state);
                    return Ok(());
                }
                Ok(recorder.add(state, command)?)
            })?;
        }
        // Deadlines can have passed since the latest command.
        if covering.last().is_some_and(|last| last.file.is_none()) {
            recorder.resume(&self.latest);
        }
        Ok((recorder, Moment(anchors[0].time)))
    }

    /// Stores the facts between all backups that have none yet.
    fn store_facts(&self) -> Result<(), HistoryError> {
        let anchors = self.anchors();
        self.facts.delete_before(anchors[0].revision)?;
        let is_missing = |pair: &&[Anchor<'_>]| {
            let is_backup = self.files.iter().any(|(_, it)| it.is_state() && it.revision == pair[1].revision);
            is_backup && entries_between(pair) <= ENTRIES_MAX && self.facts.chain(&revisions(pair)).is_none()
        };
        // The newest is first, so that an old file that can't be read does not stop the others.
        for pair in anchors.windows(2).rev().filter(is_missing) {
            let mut reader: Option<FactReader> = None;
            self.replay(pair, &mut |state, command| {
                match &mut reader {
                    Some(reader) => reader.add(state, command),
                    None => reader = Some(FactReader::after(state)),
                }
                Ok(())
            })?;
            self.facts.write(&revisions(pair), &reader.map(|mut it| it.take()).unwrap_or_default())?;
        }
        Ok(())
    }
}

fn revisions(pair: &[Anchor<'_>]) -> Range<Revision> {
    pair[0].revision..pair[1].revision
}

/// The indexes of a new lineage start after a large gap.
fn entries_between(pair: &[Anchor<'_>]) -> u64 {
    let Range { start, end } = revisions(pair);
    if start.lineage == end.lineage { end.index - start.index } else { 0 }
}

/// Returns the anchors around a period, and those before it that cost at most `earlier` more entries.
fn covering<'a, 'b>(
    anchors: &'a [Anchor<'b>],
    period: &RangeInclusive<Timestamp>,
    mut earlier: u64,
    cost: impl Fn(&[Anchor<'_>]) -> u64,
) -> &'a [Anchor<'b>] {
    let mut first = anchors.partition_point(|anchor| anchor.time <= *period.start()).saturating_sub(1);
    while first > 0
        && earlier > 0
        && let Some(left) = earlier.checked_sub(cost(&anchors[first - 1..=first]))
    {
        earlier = left;
        first -= 1;
    }
    let after = anchors.partition_point(|anchor| anchor.time <= *period.end());
    // A wrong clock can have dated the first later anchor, so that changes of the period follow it.
    &anchors[first..anchors.len().min(after + 2)]
}

impl Backups {
    /// Returns the state that was the latest at a time.
    pub(super) async fn applied_at(&self, at: Timestamp) -> Result<ClusterState, ApiFailure> {
        self.read_history(move |history| history.state_at(at)).await
    }

    /// Passes the states of a period to a recorder. Also returns the earliest time that the archive contains.
    pub(super) async fn record_history(
        &self,
        recorder: AccessRecorder,
    ) -> Result<(AccessRecorder, Moment), ApiFailure> {
        Box::pin(self.read_history(move |history| history.record(recorder))).await
    }

    /// Stores the facts for access reports after each backup, until shutdown.
    pub(super) async fn keep_facts(&self, shutdown: &CancellationToken) {
        let keep = async {
            loop {
                self.inner.created.notified().await;
                let inner = self.inner.clone();
                let cancel = shutdown.clone();
                let store = move || History::of(&inner, inner.cluster.state(), cancel)?.store_facts();
                if let Err(error) =
                    task::in_background("history", store).await.unwrap_or_else(|error| Err(error.into()))
                {
                    warn!(%error, "failed to prepare access reports, which will be slower");
                }
            }
        };
        shutdown.run_until_cancelled(keep).await;
    }

    /// Runs one question at a time, on a thread that yields to those of visitors. It holds no lock meanwhile, so backups continue.
    async fn read_history<T: Send + 'static>(
        &self,
        question: impl FnOnce(&History) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, ApiFailure> {
        let slot = self.inner.replays.acquire().await.map_err(|_| {
            ApiFailure::new(Code::Behind, "this node is answering another question about the past")
                .hint("Try again in a minute, or use another node.")
        })?;
        let backups = self.clone();
        let latest = to_its_end(async move {
            let mut archive = backups.inner.archive.lock().await;
            backups.complete(&mut archive).await
        })
        .await?;
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let inner = self.inner.clone();
        let answer = task::in_background("history", move || {
            let _slot = slot;
            question(&History::of(&inner, latest, cancel)?)
        });
        Ok(answer.await.map_err(|error| BackupError::Ended(error.to_string()))??)
    }
}

#[cfg(test)]
mod tests;
