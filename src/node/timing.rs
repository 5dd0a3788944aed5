//! Selects the timing of elections at the start of a node.
//!
//! openraft reads its timeouts only once. So a running node records in its state directory whether its voters stay too far away for
//! `lan`, and its next start uses that. `peer.timing` takes precedence. Nodes with different timings work together.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use pangolin_core::NodeId;
use pangolin_host::task;
use pangolin_raft::Timing;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    NodeContext,
    config::TimingChoice,
    state_dir::{StateDir, StateDirError},
};
use crate::cluster::leader::distance::Distance;

/// Time between two looks at the round trips.
const PERIOD: Duration = Duration::from_secs(5);
/// All voters must be near for this time before the record is deleted. It is long, because `wan` only delays elections, while
/// a wrong `lan` causes them.
const NEAR_TIME: Duration = Duration::from_secs(600);

/// The timing with which a node has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeTiming {
    /// The timing.
    pub choice: TimingChoice,
    /// Whether `peer.timing` has set it.
    pub is_configured: bool,
}

impl NodeTiming {
    /// Returns the configured timing, or else the one for the recorded distance.
    pub(super) fn select(
        configured: Option<TimingChoice>,
        state_dir: &StateDir,
    ) -> Result<Self, StateDirError> {
        let choice = match configured {
            Some(choice) => choice,
            None if state_dir.has_distant_voters()? => TimingChoice::Wan,
            None => TimingChoice::Lan,
        };
        Ok(Self { choice, is_configured: configured.is_some() })
    }

    /// Returns the times of heartbeats and elections.
    #[must_use]
    pub fn times(self) -> Timing {
        match self.choice {
            TimingChoice::Lan => Timing::lan(),
            TimingChoice::Wan => Timing::wan(),
        }
    }
}

/// Decides from a series of measurements whether the voters are too far away for `lan`.
#[derive(Debug, Default)]
struct VoterDistance {
    far: Distance,
    near_since: Option<Instant>,
}

impl VoterDistance {
    /// Adds the round trips to the other voters, which are unknown for those that have never responded. Returns whether one is too
    /// far away, or None while that is not certain.
    fn update(&mut self, round_trips: &[(NodeId, Option<Duration>)], now: Instant) -> Option<bool> {
        let measured = round_trips.iter().filter_map(|(node, round_trip)| Some((*node, (*round_trip)?)));
        let far = self.far.update(Timing::lan(), measured, now);
        let limit = Timing::lan().round_trip_max();
        if round_trips.iter().all(|(_, round_trip)| round_trip.is_some_and(|time| time <= limit)) {
            let since = *self.near_since.get_or_insert(now);
            return (now.duration_since(since) >= NEAR_TIME).then_some(false);
        }
        self.near_since = None;
        (!far.is_empty()).then_some(true)
    }
}

/// Records the distance of the voters until shutdown. It also does so with `peer.timing`, because an operator can remove that.
pub(super) async fn record_distance(
    ctx: NodeContext,
    state_dir: StateDir,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let mut distance = VoterDistance::default();
    let mut recorded = state_dir.has_distant_voters().ok();
    while shutdown.run_until_cancelled(ctx.peers.beat(PERIOD)).await.is_some() {
        let others = ctx.cluster.status().voters.into_iter().filter(|node| *node != ctx.node);
        let round_trips: Vec<_> = others.map(|node| (node, ctx.peers.rtt(node))).collect();
        let Some(are_distant) = distance.update(&round_trips, Instant::now()) else { continue };
        // A failed write is not repeated, so that a full disk causes only one warning.
        if recorded.replace(are_distant) == Some(are_distant) {
            continue;
        }
        let state_dir = state_dir.clone();
        let timing = if are_distant { "wan" } else { "lan" };
        match task::spawn_blocking(move || state_dir.set_distant_voters(are_distant)).await {
            Ok(Ok(())) => {
                info!(timing, "selected the election timing for the next start, unless peer.timing is set")
            }
            Ok(Err(error)) => {
                warn!(timing, %error, "failed to store the election timing for the next start; set peer.timing")
            }
            // The runtime is shutting down.
            Err(_) => break,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_takes_precedence_over_the_recorded_distance() {
        use TimingChoice::{Lan, Wan};
        let dir = tempfile::tempdir().expect("a directory");
        let state_dir = StateDir::new(dir.path());
        for (are_distant, configured, choice) in [
            (false, None, Lan),
            (true, None, Wan),
            (true, Some(Lan), Lan),
            (false, Some(Wan), Wan),
            (false, None, Lan),
        ] {
            state_dir.set_distant_voters(are_distant).expect("recorded");
            let selected = NodeTiming::select(configured, &state_dir).expect("read");
            assert_eq!(selected, NodeTiming { choice, is_configured: configured.is_some() });
        }
    }

    #[test]
    fn only_a_lasting_distance_is_recorded() {
        let mut distance = VoterDistance::default();
        let start = Instant::now();
        for (second, millis, expected, what) in [
            (0, Some(80), None, "it might be temporary"),
            (30, Some(80), Some(true), "it has lasted"),
            (40, Some(50), None, "near for a moment"),
            (600, None, None, "unknown"),
            (700, Some(50), None, "the time starts again"),
            (1299, Some(1), None, "not long enough"),
            (1300, Some(1), Some(false), "near for ten minutes"),
        ] {
            let near = (NodeId(2), Some(Duration::from_millis(1)));
            let round_trips = [near, (NodeId(3), millis.map(Duration::from_millis))];
            assert_eq!(
                distance.update(&round_trips, start + Duration::from_secs(second)),
                expected,
                "{what}"
            );
        }
    }
}
