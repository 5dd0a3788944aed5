//! Uptime, visits, and what a change of access would have done to earlier requests.

use std::{collections::BTreeMap, net::IpAddr};

pub use pangolin_core::values::seconds_text;
use pangolin_core::{HostName, ResourceId};
use serde::{Deserialize, Serialize};

use crate::{Moment, Pagination, shape::response};

response! {
    /// How long an application was up and down. In the remaining time, it did not exist, or was disabled or in maintenance.
    UptimePeriod {
        /// Start of the period.
        at: Moment,
        /// Seconds in which it was up.
        up_seconds: u64,
        /// Seconds in which it was down.
        down_seconds: u64,
        /// Seconds without a check, after the first one.
        unchecked_seconds: u64,
    }

    /// A time in which an application was down. A maintenance does not end it.
    Downtime {
        /// The start.
        from: Moment,
        /// The end, or the last observation.
        until: Moment,
        /// Its length in seconds, without maintenance.
        #[serde(default)]
        down_seconds: Option<u64>,
        /// Whether it continues.
        ongoing: bool,
        /// The kind of problem, such as `application`, `site`, or `downtime` if no node was running.
        kind: String,
        /// The same in words.
        cause: String,
    }

    /// The uptime of one application.
    ApplicationUptime {
        /// ID of its resource.
        resource_id: ResourceId,
        /// Its host name.
        host: HostName,
        /// The whole time.
        total: UptimePeriod,
        /// Each 24 hours from the start on. With `timeZone`, each of them ends at midnight in that zone.
        days: Vec<UptimePeriod>,
        /// The newest outages first, at most 100.
        outages: Vec<Downtime>,
        /// Number of all outages.
        outage_count: usize,
    }

    /// Response to `GET /uptime`.
    UptimeList {
        /// The applications, by ID.
        applications: Vec<ApplicationUptime>,
        /// Whether the cluster watches targets.
        watching: bool,
        /// The position in the list.
        pagination: Pagination,
    }

    /// The requests of one visitor to one application, without a pause of 30 minutes.
    ApplicationVisit {
        /// The resource.
        resource_id: ResourceId,
        /// Its host name. Null: it was deleted.
        host: Option<HostName>,
        /// Its display name.
        name: Option<String>,
        /// The user, the share link or access token with its name, or the address.
        visitor: String,
        /// Email address of the user or guest, or the name in Basic credentials.
        user: Option<String>,
        /// Address of the last request.
        client: IpAddr,
        /// Start of the first request.
        from: Moment,
        /// End of the last request.
        until: Moment,
        /// Number of requests, without icons, styles, scripts and fonts.
        requests: u64,
    }

    /// Response to `GET /visits`.
    VisitList {
        /// The visits, the one with the latest end first.
        visits: Vec<ApplicationVisit>,
        /// Whether there might be older ones. To get them, send `completeSince` as `until`.
        more: bool,
        /// No visit that has ended since this time is missing.
        complete_since: Moment,
        /// Names of nodes that have not responded, with the reasons.
        unavailable: BTreeMap<String, String>,
    }

    /// A visitor whom a change of access would have affected.
    PreviewExample {
        /// Whether the new settings admit the requests. Otherwise they refuse them.
        admitted: bool,
        /// The user, the share link or access token with its name, or the address.
        visitor: String,
        /// Number of requests.
        requests: u64,
        /// Method and path of one of them.
        request: String,
        /// Why the new settings admit or refuse that one.
        reason: String,
    }

    /// What new access settings would have done differently from the current ones in the last day.
    AccessPreview {
        /// The resource; 0 = all to which the rules of an organisation apply.
        resource_id: ResourceId,
        /// The result as a sentence.
        summary: String,
        /// Number of logged requests that were compared.
        requests: u64,
        /// Those that only the current settings admit.
        refused: u64,
        /// Those that only the new settings admit.
        admitted: u64,
        /// Those for which the log lacks a fact.
        unknown: u64,
        /// Up to 10 visitors for each effect, people first.
        examples: Vec<PreviewExample>,
        /// What the log can't tell, as sentences.
        limits: Vec<String>,
    }
}

impl Downtime {
    /// Returns its length in seconds. Nodes up to version 0.5 send only its start and its end.
    #[must_use]
    pub fn seconds(&self) -> u64 {
        self.down_seconds.unwrap_or_else(|| self.until.0.0.saturating_sub(self.from.0.0).div_ceil(1000))
    }
}

impl UptimePeriod {
    /// Returns the share of the checked time that was up, rounded down, such as `99.95 %`. None if most of the time was not checked.
    #[must_use]
    pub fn percent(&self) -> Option<String> {
        if self.unchecked_seconds > self.up_seconds.saturating_add(self.down_seconds) {
            return None;
        }
        let share = self
            .up_seconds
            .saturating_mul(10_000)
            .checked_div(self.up_seconds.saturating_add(self.down_seconds))?;
        Some(if share == 10_000 {
            "100 %".to_owned()
        } else {
            format!("{}.{:02} %", share / 100, share % 100)
        })
    }
}

impl AccessPreview {
    /// Returns the examples and the limits as sentences.
    pub fn details(&self) -> impl Iterator<Item = String> {
        let examples =
            self.examples.iter().map(|PreviewExample { admitted, visitor, requests, request, reason }| {
                let effect = if *admitted { "Admitted" } else { "Refused" };
                let others =
                    if *requests > 1 { format!(" and {} more", requests - 1) } else { String::new() };
                format!("{effect}: {visitor}, {request} ({reason}){others}.")
            });
        examples.chain(self.limits.iter().cloned())
    }
}

#[test]
fn uptime_is_rounded_down() {
    for (up_seconds, down_seconds, expected) in
        [(1, 1, None), (5, 0, Some("100 %")), (999_999, 1, Some("99.99 %")), (0, 5, Some("0.00 %"))]
    {
        let period =
            UptimePeriod { at: Moment(Default::default()), up_seconds, down_seconds, unchecked_seconds: 5 };
        assert_eq!(period.percent().as_deref(), expected);
    }
}
