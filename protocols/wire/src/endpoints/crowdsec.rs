//! The connection to CrowdSec.

use super::declaration::endpoints;
use crate::{CrowdSecStatus, SetCrowdSec};

endpoints! {
    /// Show the connection to CrowdSec, and the state of its decisions.
    GetCrowdSec = GET "/crowdsec" { permission: Administrator, response: 200 CrowdSecStatus }
    /// Connect the cluster to CrowdSec, or replace all settings of the connection.
    /// The data nodes try the key first, and at least one must succeed.
    PutCrowdSec = PUT "/crowdsec" {
        permission: Administrator, body: SetCrowdSec, response: 200 CrowdSecStatus, secret_body: true,
        recent_sign_in: true
    }
    /// Remove the connection to CrowdSec. All its bans end.
    DeleteCrowdSec = DELETE "/crowdsec" { permission: Administrator, response: 200 (), recent_sign_in: true }
}
