//! How far each alert channel has got.

use serde::{Deserialize, Serialize};

use crate::values::{Revision, Slug};

/// How far a channel has got its alerts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelProgress {
    /// The revision that added the channel, or changed its severity. It gets nothing about problems that ended before.
    pub added: Revision,
    /// The channel has got all starts and ends up to this revision.
    pub sent: Revision,
    /// The leader is sending those up to this revision.
    pub planned: Revision,
}

/// See [`Body::Alerts`](crate::Body::Alerts).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertsChange {
    /// The channel.
    pub channel: Slug,
    /// Its progress so far. With any other progress, the command has no effect.
    pub before: ChannelProgress,
    /// Its new progress.
    pub after: ChannelProgress,
}
