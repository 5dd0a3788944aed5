//! Alerts: which messages a channel gets about the start and the end of problems.

mod outage;
mod progress;

use std::fmt;

pub use outage::{OUTAGE_DELAY, OutageWatch};
pub use progress::Due;

use crate::{model::problems::ClusterProblem, values::Timestamp};

/// What an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertEvent {
    /// Problems have started, or have become more severe.
    Started,
    /// Problems have ended.
    Resolved,
    /// An operator tests the channel.
    Test,
}

impl fmt::Display for AlertEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Started => "started",
            Self::Resolved => "resolved",
            Self::Test => "test",
        })
    }
}

/// One message to a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// Identifies the alert within its channel. It stays the same when the alert is repeated, also by another leader.
    pub id: String,
    /// What has happened.
    pub event: AlertEvent,
    /// Problems of one kind. Those that have ended have the time, also in a late alert about their start.
    pub problems: Vec<(ClusterProblem, Option<Timestamp>)>,
}
