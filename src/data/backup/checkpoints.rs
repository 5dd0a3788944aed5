//! Keeps recent states in memory, so that an undo or a restore replays a few entries instead of reading a whole backup.
//!
//! They share all unchanged parts with the current state. So they need little memory, and comparisons skip those parts.

use std::{collections::VecDeque, time::Duration};

use pangolin_core::{ClusterState, Revision, Timestamp};

/// Most states, and their highest age in time and in log entries. These limit the memory for replaced objects.
const COUNT_MAX: usize = 64;
const AGE_MAX: Duration = Duration::from_secs(2 * 3600);
const ENTRIES_MAX: u64 = 2000;

/// States with the times at which they were current, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Checkpoints(VecDeque<(Timestamp, ClusterState)>);

impl Checkpoints {
    /// Adds the current state, and removes old ones.
    pub(super) fn add(&mut self, state: &ClusterState, now: Timestamp) {
        let Revision { lineage, index } = state.revision();
        let useful = Revision { lineage, index: index.saturating_sub(ENTRIES_MAX) }..state.revision();
        self.0.retain(|(at, known)| useful.contains(&known.revision()) && now.since(*at) < AGE_MAX);
        if self.0.len() == COUNT_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, state.clone()));
    }

    /// Returns the newest state up to a revision.
    pub(super) fn up_to(&self, revision: Revision) -> Option<ClusterState> {
        self.0.iter().map(|(_, state)| state).rfind(|state| state.revision() <= revision).cloned()
    }
}

#[test]
fn the_newest_state_up_to_a_revision_is_found_until_it_is_too_old() {
    let mut checkpoints = Checkpoints::default();
    let mut state = ClusterState::default();
    // (index and seconds of a new state; the state that is found for index 25)
    for (index, seconds, expected) in
        [(10, 0, Some(10)), (20, 0, Some(20)), (25, 1, Some(25)), (30, 2, Some(25)), (2026, 3, None)]
    {
        state.advance(index);
        checkpoints.add(&state, Timestamp(1000 * seconds));
        let found = checkpoints.up_to(Revision { lineage: 1, index: 25 });
        assert_eq!(found.map(|state| state.revision().index), expected, "{index}");
    }
    checkpoints.add(&state, Timestamp(4000) + AGE_MAX);
    assert_eq!(checkpoints.0.len(), 1);
}
