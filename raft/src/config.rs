//! Settings of a node in the Raft group.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use openraft::SnapshotPolicy;
use pangolin_core::{NodeId, Timestamp};
use rustix::time::{ClockId, clock_gettime};

use crate::{error::RaftError, rollback::Loss};

/// Most entries between two snapshots. Large ones cause more snapshots (`log_bytes.rs`).
const SNAPSHOT_EVERY: u64 = 20_000;
/// Entries that stay in the log although a snapshot contains them. After a short absence, a node gets these instead of
/// a whole snapshot.
const KEEP_IN_LOG: u64 = 4_000;
/// Smallest number of entries that are deleted together.
const PURGE_BATCH: u64 = 256;
/// Most entries in one message. The log adapter limits their size.
pub(crate) const ENTRIES_PER_MESSAGE: usize = 512;
/// Limits of openraft's queues. Other limits apply before these.
const QUEUE: u64 = 4096;

/// Additional time for each entry until a follower has to respond. After a timeout, a batch is sent again. If the time
/// did not depend on the size, a slow node could never catch up. Failed nodes cause no delay, because their connection
/// is closed within half a second.
const ENTRY_PATIENCE: Duration = Duration::from_millis(20);

/// How long a follower can take to respond to a batch. Also applies to messages without entries, whose late responses
/// still count for the lease. The default of openraft is a fraction of the heartbeat interval, which is too short for
/// a busy disk.
pub(crate) fn append_patience(timing: &Timing, entries: usize) -> Duration {
    let entries = u32::try_from(entries).unwrap_or(u32::MAX);
    match entries {
        0 => timing.election_min,
        some => timing.election_max + ENTRY_PATIENCE.saturating_mul(some),
    }
}

/// Times of heartbeats and elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time between two heartbeats of a leader.
    pub heartbeat: Duration,
    /// Shortest time without a heartbeat until a follower starts an election.
    pub election_min: Duration,
    /// Longest such time. Also how long a leader remains one without responses of a majority.
    pub election_max: Duration,
}

impl Timing {
    /// For nodes within a few milliseconds of each other. A failed leader is replaced within a second. Two heartbeats
    /// fit into the lease. More would increase the load of an idle node without a benefit.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
        }
    }

    /// The longest round trip for which this timing is suitable. A leader that misses the response to one heartbeat
    /// still hears from a majority within its lease, and there is some time left for a busy host.
    #[must_use]
    pub fn round_trip_max(&self) -> Duration {
        self.election_max.saturating_sub(self.heartbeat * 2).min(self.heartbeat_patience()) / 2
    }

    /// How long a node at least does not vote for others after it has heard from a leader. The same for all timings,
    /// because nodes can have different ones during a change.
    pub(crate) fn promise(&self) -> Duration {
        self.election_min.min(Self::lan().election_min)
    }

    /// How long a leader answers reads alone after a majority has responded ([`crate::lease`]). A fifth of the promise
    /// is a reserve for clocks with different speeds.
    pub(crate) fn lease(&self) -> Duration {
        self.promise() * 4 / 5
    }

    /// After this time without a response, openraft reports a heartbeat as failed, but waits for [`append_patience`].
    /// It calls this the interval. As long as possible within [`Timing::election_min`]. This node triggers heartbeats
    /// itself (`election.rs`).
    fn heartbeat_patience(&self) -> Duration {
        self.election_min * 4 / 5
    }

    /// For nodes on different continents.
    #[must_use]
    pub const fn wan() -> Self {
        Self {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(1000),
            election_max: Duration::from_millis(2000),
        }
    }
}

/// The source of the time in commands: the system, or the clock of a simulated host.
#[derive(Clone)]
pub struct Clock {
    now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    suspended: fn() -> Duration,
}

impl Clock {
    /// The clock of this host.
    #[must_use]
    pub fn system() -> Self {
        Self { now: Arc::new(pangolin_host::clock::now), suspended }
    }

    /// Another clock, of a host that is never suspended.
    pub fn from_fn(now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self { now: Arc::new(now), suspended: || Duration::ZERO }
    }

    /// The current time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        (self.now)()
    }

    /// How long the host has been suspended since its start. Times below a second might be missing if the kernel has
    /// only a clock with whole seconds during a suspension.
    pub(crate) fn suspended(&self) -> Duration {
        (self.suspended)()
    }
}

/// The difference between the clock that includes suspensions and the one that does not (clock_gettime(2)).
fn suspended() -> Duration {
    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    loop {
        let before = read(ClockId::Monotonic);
        let all = read(ClockId::Boottime);
        let after = read(ClockId::Monotonic);
        // Otherwise, the thread was interrupted between the two calls.
        if after - before < Duration::from_millis(1) {
            return all.saturating_sub(before);
        }
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// This node.
    pub node: NodeId,
    /// Its state directory. Log and snapshots are in `raft/` below it.
    pub dir: PathBuf,
    /// Nodes can have different timings.
    pub timing: Timing,
    /// Entries between two snapshots.
    pub snapshot_every: u64,
    /// Entries that stay in the log although a snapshot contains them.
    pub keep_in_log: u64,
    /// The source of the time in commands.
    pub clock: Clock,
    /// Whether the leader answers reads alone for a moment after a majority has responded. Must be off if the host can
    /// stop without noticing it, like virtual machines.
    pub lease_reads: bool,
    /// The loss of log entries that had not ended when the node stopped.
    pub loss: Option<Loss>,
    /// Called after each part of the log that the start has applied.
    pub report_progress: fn(),
}

impl RaftConfig {
    /// Settings of a node with [`Timing::lan`].
    #[must_use]
    pub fn new(node: NodeId, dir: impl Into<PathBuf>) -> Self {
        Self {
            node,
            dir: dir.into(),
            timing: Timing::lan(),
            snapshot_every: SNAPSHOT_EVERY,
            keep_in_log: KEEP_IN_LOG,
            clock: Clock::system(),
            lease_reads: false,
            loss: None,
            report_progress: || (),
        }
    }

    pub(crate) fn openraft(&self) -> Result<openraft::Config, RaftError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let Timing { heartbeat, election_min, election_max } = self.timing;
        let patience = self.timing.heartbeat_patience();
        openraft::Config {
            cluster_name: "pangolin".into(),
            heartbeat_interval: millis(patience),
            election_timeout_min: millis(election_min),
            election_timeout_max: millis(election_max),
            enable_pre_vote: Some(true),
            // `election.rs` sends the heartbeats.
            enable_tick: false,
            // After this time without a majority, a leader stops its heartbeats for a while, so that the other nodes
            // can elect another one.
            quorum_loss_probe_interval: Some(2 * millis(election_max)),
            // The commit index is stored without a sync, so it might be old after a power loss. A restarted leader
            // therefore has to win an election again.
            enable_leader_restore: Some(false),
            // A follower that has lost entries gets them again. `rollback/` keeps it from voting until then.
            allow_log_reversion: Some(true),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: self.keep_in_log,
            purge_batch_size: PURGE_BATCH.min(self.keep_in_log.max(1)),
            max_payload_entries: ENTRIES_PER_MESSAGE as u64,
            api_channel_size: Some(QUEUE),
            notification_channel_size: Some(QUEUE),
            state_machine_channel_size: Some(QUEUE),
            // Requests to an unreachable node fail without a packet, so frequent attempts are cheap.
            backoff: Some(format!("{}ms", millis(heartbeat))),
            ..openraft::Config::default()
        }
        .validate()
        .map_err(|error| RaftError::Timing(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_of_a_batch_grows_with_its_size() {
        let lan = Timing::lan();
        assert_eq!(append_patience(&lan, 0), lan.election_min);
        let one = append_patience(&lan, 1);
        let all = append_patience(&lan, ENTRIES_PER_MESSAGE);
        assert!(one >= lan.election_max && all >= Duration::from_secs(10) && all < Duration::from_secs(20));
    }

    #[test]
    fn the_timeout_of_heartbeats_covers_the_longest_round_trip() {
        for (timing, round_trip) in [(Timing::lan(), 50), (Timing::wan(), 400)] {
            assert_eq!(timing.round_trip_max(), Duration::from_millis(round_trip));
            let config = RaftConfig { timing, ..RaftConfig::new(NodeId(1), "") }.openraft().expect("valid");
            assert!(u128::from(config.heartbeat_interval) > timing.round_trip_max().as_millis());
        }
    }
}
