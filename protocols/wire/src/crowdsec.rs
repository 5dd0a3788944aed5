//! The connection to CrowdSec.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Moment, shape::response};

/// Request body of `PUT /crowdsec`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetCrowdSec {
    /// URL of the Local API, such as `http://127.0.0.1:8080`.
    pub url: String,
    /// The key that `cscli bouncers add` prints. It is never shown again.
    pub key: String,
    /// Certificates to trust for the Local API in addition to the system's, PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roots: Option<String>,
}

impl fmt::Debug for SetCrowdSec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetCrowdSec").finish_non_exhaustive()
    }
}

response! {
    /// The connection to CrowdSec, and the state of its decisions.
    CrowdSecStatus {
        /// URL of the Local API. Null if there is no connection.
        url: Option<String>,
        /// Name of the node that reads the decisions, and passes them to the others.
        node: Option<String>,
        /// Number of banned networks.
        networks: u64,
        /// Number of decisions that don't apply, because there are too many.
        omitted: u64,
        /// When the decisions were last read. It can lag by 10 seconds, and a restart of all nodes deletes it.
        last_success_at: Option<Moment>,
        /// Why nodes have had no current decisions for 15 seconds.
        error: Option<String>,
    }
}
