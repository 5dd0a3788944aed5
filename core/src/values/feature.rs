//! Feature levels: the set of features that every node of a cluster supports.
//!
//! A release with new commands, or with a new effect of existing ones, has a higher level than the previous release.
//! The cluster has a committed level, and only commands of that level are proposed. It is raised when every node runs a
//! version that supports the higher level, and is never lowered: from then on, older versions can't join. See
//! docs/development/decisions/0072-one-earlier-release.md.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A feature level. Zero means unknown, or that there is no cluster yet.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The lowest level that other nodes must support: that of the previous release. Stored data of a lower level opens, and the cluster
/// then raises it. See [`crate::decide::floor`].
pub const FLOOR: FeatureLevel = SEVENTH;

/// Level of the first release.
pub const FIRST: FeatureLevel = FeatureLevel(1);

/// The level of version 0.2.
pub const SECOND: FeatureLevel = FeatureLevel(2);

/// The level of version 0.3.
pub const THIRD: FeatureLevel = FeatureLevel(3);

/// The level of version 0.4.
pub const FOURTH: FeatureLevel = FeatureLevel(4);

/// The level of version 0.5.
pub const FIFTH: FeatureLevel = FeatureLevel(5);

/// The level of version 0.6.
pub const SIXTH: FeatureLevel = FeatureLevel(6);

/// The level of version 0.7.
pub const SEVENTH: FeatureLevel = FeatureLevel(7);

/// The level of version 0.8.
pub const EIGHTH: FeatureLevel = FeatureLevel(8);

/// The highest level that this version supports.
pub const NEWEST: FeatureLevel = EIGHTH;

/// The feature level is higher than this version supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at feature level {found}, this program understands up to {NEWEST}: install the version that the \
     other nodes run and start again; nothing is lost"
)]
pub struct TooNew {
    /// The level that was found.
    pub found: FeatureLevel,
}

/// Checks whether this version supports a feature level.
///
/// # Errors
/// This version is too old.
pub fn check(found: FeatureLevel) -> Result<(), TooNew> {
    if found <= NEWEST { Ok(()) } else { Err(TooNew { found }) }
}
