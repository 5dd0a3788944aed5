//! The time by which old history is deleted. Deleting can't be undone, so this clock follows a jump of the date only after a day.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use pangolin_core::Timestamp;
use pangolin_host::{AtomicFile, Durability, clock, read_optional_file};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{debug, info};

/// A smaller jump is accepted immediately. It deletes little that would not expire soon.
const JUMP_MAX: Duration = Duration::from_secs(3600);
/// How long the node must run with another date before that counts.
const DOUBT_TIME: Duration = Duration::from_secs(24 * 3600);
/// How often the time is written to the disk. This must be much less than [`JUMP_MAX`].
const SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// The accepted time. It is stored as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Accepted {
    time: Timestamp,
    /// How long the node has been running with another date.
    doubted_for: Duration,
}

impl Accepted {
    /// Returns the next value, after the node has run for `elapsed`.
    fn advance(self, elapsed: Duration, clock: Timestamp) -> Self {
        let expected = self.time + elapsed;
        let doubted_for = self.doubted_for.saturating_add(elapsed);
        match clock.since(expected).max(expected.since(clock)) <= JUMP_MAX || doubted_for >= DOUBT_TIME {
            true => Self { time: clock, doubted_for: Duration::ZERO },
            false => Self { time: expected, doubted_for },
        }
    }
}

#[derive(Debug)]
struct Running {
    accepted: Accepted,
    advanced: Instant,
    saved: Option<Instant>,
}

/// The clock, with its file.
#[derive(Debug)]
pub struct RetentionClock {
    path: PathBuf,
    running: Mutex<Running>,
}

impl RetentionClock {
    /// Continues with the time in the file. Without one, it accepts the current date.
    #[must_use]
    pub fn open(path: PathBuf) -> Self {
        let stored = read_optional_file(&path, "old history expires by the current date", |text| {
            serde_json::from_str(text)
        });
        let accepted = stored.unwrap_or_else(|| Accepted { time: clock::now(), doubted_for: Duration::ZERO });
        Self { path, running: Mutex::new(Running { accepted, advanced: Instant::now(), saved: None }) }
    }

    /// Returns the accepted time, or the date of the host if that is earlier.
    pub fn now(&self) -> Timestamp {
        let mut running = self.running.lock();
        let now = clock::now();
        let elapsed = std::mem::replace(&mut running.advanced, Instant::now()).elapsed();
        let before = running.accepted;
        running.accepted = before.advance(elapsed, now);
        if before.doubted_for.is_zero() && !running.accepted.doubted_for.is_zero() {
            info!(expected = %running.accepted.time, "the date has jumped, or the node was stopped for long: old history is kept for up to 24 hours more");
        }
        running.accepted.time.min(now)
    }

    /// Writes the file if that is due. Blocks.
    pub fn save(&self) {
        let Running { accepted, saved, .. } = *self.running.lock();
        if saved.is_some_and(|at| at.elapsed() < SAVE_INTERVAL) {
            return;
        }
        let temporary = &self.path.with_extension("new");
        let file = AtomicFile { path: &self.path, temporary, mode: 0o600, durability: Durability::Either };
        match file.write(&serde_json::to_vec(&accepted).unwrap_or_default()) {
            Ok(()) => self.running.lock().saved = Some(Instant::now()),
            Err(error) => debug!(%error, "failed to store the time for the expiry of history"),
        }
    }
}

#[test]
fn a_jump_of_the_date_counts_after_a_day() {
    const HOUR: Duration = Duration::from_secs(3600);
    let at = |hours: u32| Timestamp(0) + HOUR * hours;
    // Each step has the hours of running, the date after them, and the accepted time.
    let cases: [(&str, &[[u32; 3]]); 4] = [
        ("a short restart", &[[0, 1001, 1001]]),
        ("a wrong date that is corrected", &[[0, 2000, 1000], [23, 2023, 1023], [1, 1024, 1024]]),
        ("a long time without power", &[[0, 2000, 1000], [23, 2023, 1023], [1, 2024, 2024]]),
        ("a start in 1970", &[[0, 0, 1000], [1, 1001, 1001]]),
    ];
    for (what, steps) in cases {
        let mut accepted = Accepted { time: at(1000), doubted_for: Duration::ZERO };
        for [hours, clock, expected] in steps {
            accepted = accepted.advance(HOUR * *hours, at(*clock));
            assert_eq!(accepted.time, at(*expected), "{what}");
        }
    }
}
