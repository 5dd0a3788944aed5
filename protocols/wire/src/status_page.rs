//! What members and the public can know about applications.

use serde::{Deserialize, Serialize};

use crate::{Moment, UptimePeriod, shape::response};

response! {
    /// The state of an application, without its cause.
    PublicState {
        /// `works`, `degraded`, `fails`, `maintenance`, `disabled` or `unchecked`.
        state: String,
        /// The start of its problem.
        since: Option<Moment>,
    }

    /// An application on a status page.
    PublicApplication {
        /// Its display name.
        name: String,
        /// Its setting `icon`.
        icon: String,
        /// Its current state.
        now: PublicState,
        /// The last 30 days.
        total: UptimePeriod,
        /// Each of these days, in UTC.
        days: Vec<UptimePeriod>,
    }

    /// Response to `GET /org/{orgId}/status-page`.
    StatusPage {
        /// Display name of the organisation.
        name: String,
        /// Its message for visitors.
        note: Option<String>,
        /// The oldest 100 applications with the setting `statusPage`.
        applications: Vec<PublicApplication>,
    }
}
