//! Whether a standby could serve as the primary. The choice, `status` and `what-if` all use [`unfit`].

use std::fmt;

use super::{Report, Reports, report::Server};
use crate::{
    model::database::Database,
    values::{NodeId, bytes_text},
};

/// Most bytes that a standby can have to replay before its promotion. Postgres needs several seconds for them.
pub const REPLAY_MAX: u64 = 256_000_000;

/// Why a standby can't serve as the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit<'a> {
    /// Its data belongs to another system, or was writable outside its epoch.
    OtherData,
    /// It has a timeline that the primary does not have.
    OtherTimeline,
    /// A database that opens on the primary refuses connections.
    Closed {
        /// Name of the database.
        database: &'a str,
        /// The message of Postgres.
        reason: &'a str,
    },
    /// Its agent does not report, or its server does not run as a standby.
    NotRunning,
    /// It has this many bytes to replay.
    Replaying(u64),
}

impl Unfit<'_> {
    /// Returns whether it lasts until the data or the host changes. Commits don't wait for such a standby.
    #[must_use]
    pub fn is_lasting(self) -> bool {
        !matches!(self, Self::NotRunning | Self::Replaying(_))
    }
}

impl fmt::Display for Unfit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherData => f.write_str("it has no copy of the primary's data"),
            Self::OtherTimeline => f.write_str("its data has another timeline than that of the primary"),
            Self::Closed { database, reason } => {
                write!(f, "the database {database} does not open there: {reason}")
            }
            Self::NotRunning => f.write_str("its server or its agent does not respond"),
            Self::Replaying(bytes) => write!(f, "it still has to replay {}", bytes_text(*bytes)),
        }
    }
}

/// Returns why a node could not serve as the primary now. Facts that its agent does not report exclude nobody.
#[must_use]
pub fn unfit<'a>(record: &Database, reports: &'a Reports, node: NodeId) -> Option<Unfit<'a>> {
    let Some(report) = reports.get(&node) else { return Some(Unfit::NotRunning) };
    let primary = reports.get(&record.primary).and_then(|primary| primary.replication.as_ref());
    let timeline = primary.filter(|it| Some(it.epoch) == report.claims.data).and_then(|it| it.timeline);
    if report.claims.data.is_none() || report.server == Some(Server::Foreign) {
        Some(Unfit::OtherData)
    } else if timeline.is_some() && report.timeline > timeline {
        Some(Unfit::OtherTimeline)
    } else if let Some(closed) = closed_only_here(record, reports, report) {
        Some(closed)
    } else if !matches!(report.server, Some(Server::Standby { .. })) {
        Some(Unfit::NotRunning)
    } else {
        report.replay_lag().filter(|bytes| *bytes > REPLAY_MAX).map(Unfit::Replaying)
    }
}

/// Returns a database that opens on the primary. If the primary is lost, the other standbys show which ones did.
fn closed_only_here<'a>(record: &Database, reports: &Reports, report: &'a Report) -> Option<Unfit<'a>> {
    let opens_on = |node: NodeId, database: &str| {
        let closed = reports.get(&node).filter(|it| it.claims.data.is_some())?.closed.as_ref()?;
        Some(!closed.contains_key(database))
    };
    let opens = |database: &str| {
        opens_on(record.primary, database)
            .unwrap_or_else(|| record.standbys().any(|node| opens_on(node, database) == Some(true)))
    };
    let (database, reason) = report.closed.iter().flatten().find(|(database, _)| opens(database))?;
    Some(Unfit::Closed { database, reason })
}
