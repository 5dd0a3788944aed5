//! Kinds of simulated faults, and the random plan of a run. `injector.rs` executes it.

use std::time::Duration;

use super::rng::SimRng;

/// Kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    PowerLoss,
    Kill,
    PowerLossEverywhere,
    KillLeader,
    PowerLossAfterVote,
    Stop,
    PartitionHalves,
    IsolateLeader,
    IsolateOne,
    Bridge,
    Ring,
    OneWayIn,
    OneWayOut,
    Hold,
    Delay,
    Loss,
    ClockJump,
    DateFarAhead,
    TransferLeader,
    Snapshot,
    DiskFull,
    WriteError,
    SyncError,
    SlowDisk,
    AddVoter,
    RemoveVoter,
    NodeGone,
    RollbackFollower,
    RollbackLeader,
    Cloned,
}

impl Kind {
    /// All kinds.
    pub(crate) const ALL: [Self; 30] = [
        Self::PowerLoss,
        Self::Kill,
        Self::PowerLossEverywhere,
        Self::KillLeader,
        Self::PowerLossAfterVote,
        Self::Stop,
        Self::PartitionHalves,
        Self::IsolateLeader,
        Self::IsolateOne,
        Self::Bridge,
        Self::Ring,
        Self::OneWayIn,
        Self::OneWayOut,
        Self::Hold,
        Self::Delay,
        Self::Loss,
        Self::ClockJump,
        Self::DateFarAhead,
        Self::TransferLeader,
        Self::Snapshot,
        Self::DiskFull,
        Self::WriteError,
        Self::SyncError,
        Self::SlowDisk,
        Self::AddVoter,
        Self::RemoveVoter,
        Self::NodeGone,
        Self::RollbackFollower,
        Self::RollbackLeader,
        Self::Cloned,
    ];

    /// Returns the name in histories.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::PowerLoss => "power-loss",
            Self::Kill => "kill",
            Self::PowerLossEverywhere => "power-loss-everywhere",
            Self::KillLeader => "kill-leader",
            Self::PowerLossAfterVote => "power-loss-after-vote",
            Self::Stop => "stop",
            Self::PartitionHalves => "partition-halves",
            Self::IsolateLeader => "isolate-leader",
            Self::IsolateOne => "isolate-one",
            Self::Bridge => "bridge",
            Self::Ring => "ring",
            Self::OneWayIn => "one-way-in",
            Self::OneWayOut => "one-way-out",
            Self::Hold => "hold",
            Self::Delay => "delay",
            Self::Loss => "loss",
            Self::ClockJump => "clock-jump",
            Self::DateFarAhead => "date-far-ahead",
            Self::TransferLeader => "transfer-leader",
            Self::Snapshot => "snapshot",
            Self::DiskFull => "disk-full",
            Self::WriteError => "write-error",
            Self::SyncError => "sync-error",
            Self::SlowDisk => "slow-disk",
            Self::AddVoter => "add-voter",
            Self::RemoveVoter => "remove-voter",
            Self::NodeGone => "node-gone",
            Self::RollbackFollower => "rollback-follower",
            Self::RollbackLeader => "rollback-leader",
            Self::Cloned => "cloned",
        }
    }

    /// Whether the fault starts after all others have ended, and the run waits for its end.
    #[must_use]
    pub(crate) fn runs_alone(self) -> bool {
        matches!(
            self,
            Self::NodeGone
                | Self::DateFarAhead
                | Self::RollbackFollower
                | Self::RollbackLeader
                | Self::Cloned
        )
    }

    fn duration(self, rng: &mut SimRng) -> Duration {
        match self {
            // Enough for an election, the restart of the voters, and another election.
            Self::PowerLossAfterVote => rng.time(4000, 5500),
            _ => rng.time(300, 4000),
        }
    }
}

/// A fault in the plan of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlannedFault {
    /// Kind of the fault.
    pub(crate) kind: Kind,
    /// Time since the start of the previous fault.
    pub(crate) after: Duration,
    /// Duration.
    pub(crate) duration: Duration,
}

/// Number of faults in a run.
const FAULTS: usize = 9;
/// Duration of [`Kind::NodeGone`], in milliseconds. The other nodes mark the failed node as down, and remove it from DNS
/// answers.
const NODE_GONE_MS: u64 = 9_000;

/// Returns a random plan.
#[must_use]
pub(crate) fn choose_plan(rng: &mut SimRng) -> Vec<PlannedFault> {
    let mut kinds: Vec<Kind> = Kind::ALL.into_iter().filter(|kind| !kind.runs_alone()).collect();
    rng.shuffle(&mut kinds);
    kinds.truncate(FAULTS);
    let mut plan: Vec<PlannedFault> = kinds
        .into_iter()
        .map(|kind| PlannedFault { kind, after: rng.time(300, 2200), duration: kind.duration(rng) })
        .collect();
    if rng.percent(25) {
        // This fault runs alone, after the others have ended.
        let after = Duration::from_secs(6);
        let duration = Duration::from_millis(NODE_GONE_MS);
        plan.push(PlannedFault { kind: Kind::NodeGone, after, duration });
    } else if rng.percent(50) {
        // The other nodes must run, because only they know what the node has acknowledged.
        let kind = if rng.percent(50) { Kind::RollbackLeader } else { Kind::RollbackFollower };
        plan.push(PlannedFault { kind, after: Duration::from_secs(9), duration: rng.time(1500, 3000) });
    } else if rng.percent(75) {
        let kind = if rng.percent(50) { Kind::DateFarAhead } else { Kind::Cloned };
        plan.push(PlannedFault { kind, after: Duration::from_secs(9), duration: rng.time(1500, 2500) });
    }
    plan
}
