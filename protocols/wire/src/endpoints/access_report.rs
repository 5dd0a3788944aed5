//! Access in the past.

use pangolin_core::ResourceId;

use super::{declaration::endpoints, parameter::query};
use crate::{AccessReport, Moment};

query! {
    /// Selects the period of an access report.
    #[derive(Default)]
    AccessReportQuery {
        /// Its start; by default the earliest time for which the node has a log.
        "since" since: Option<Moment>,
        /// Its end; now by default.
        "until" until: Option<Moment>,
    }
}

endpoints! {
    /// List who could open a resource during a period, by which grant, and who gave it.
    /// The node replays its archive of the log, which can take some seconds.
    GetAccessReport(resource: ResourceId) = GET "/resource/{resourceId}/access/report"
        { permission: Owner, query: AccessReportQuery, response: 200 AccessReport }
}
