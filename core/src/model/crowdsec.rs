//! What a node reports about the decisions of CrowdSec. The decisions themselves are neither in reports nor in the log.

use serde::{Deserialize, Serialize};

use super::record::Digest;
use crate::values::Timestamp;

/// The state of one node's list of decisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrowdSecSeen {
    /// The [`id`](crate::model::CrowdSecSpec::id) of the settings.
    pub source: Digest,
    /// Whether this node reads from CrowdSec, or is about to.
    pub is_reader: bool,
    /// Number of networks in its list.
    pub networks: u64,
    /// Number of decisions that are missing, because there are too many.
    pub omitted: u64,
    /// When any node has read the list that this one has.
    pub last_success: Option<Timestamp>,
    /// Whether the list has not been confirmed for longer than a change of the reader needs.
    pub is_outdated: bool,
    /// Why its last attempt to get the list has failed.
    pub error: Option<String>,
}
