//! An access report in words, for terminals and pages, and as a CSV file.

use std::collections::BTreeSet;

use pangolin_core::{Timestamp, explain::access_report::GrantKind, model::access::includes_guest};

use super::{AccessChangeAuthor, AccessPeriod, AccessReport};
use crate::{Moment, csv};

const CSV_HEADINGS: &str = "application,who,grant,kind,id,from,began_earlier,until,given_by,given_revision,given_message,\
    ended_by,ended_revision,ended_message,report_since,report_until";

/// A period in words. A text is empty if it does not apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRow {
    /// The holder of the grant.
    pub who: String,
    /// The grant, or the limit.
    pub grant: String,
    /// Its start.
    pub from: String,
    /// Its end. Empty: it outlasts the report.
    pub until: String,
    /// The author of the change that has begun it.
    pub given_by: String,
    /// The message of that change.
    pub given_message: String,
    /// The author of the change that has ended it, or another cause.
    pub ended_by: String,
    /// The message of that change.
    pub ended_message: String,
}

impl AccessPeriod {
    fn holder(&self) -> &str {
        self.who.as_deref().unwrap_or(match self.grant {
            GrantKind::Unknown => "unknown",
            GrantKind::Public | GrantKind::Rule | GrantKind::Port => "anyone",
            GrantKind::Administrator => "administrators of the cluster",
            GrantKind::Device => "anyone with a device",
            GrantKind::Pin => "anyone with the PIN",
            GrantKind::Password => "anyone with the password",
            GrantKind::Link => "anyone with the link",
            GrantKind::Token => "anyone with the token",
            // These always name their holder, and a limit has none.
            GrantKind::Role
            | GrantKind::Member
            | GrantKind::Person
            | GrantKind::Guest
            | GrantKind::Basic
            | GrantKind::Network
            | GrantKind::Limit => "",
        })
    }

    fn grant_text(&self) -> String {
        let name = self.name.as_deref().unwrap_or_default();
        let id = self.id.as_deref().unwrap_or_default();
        let text = match self.grant {
            GrantKind::Unknown => "no log for this time".to_owned(),
            GrantKind::Public => "public".to_owned(),
            GrantKind::Rule => format!("rule {name}"),
            GrantKind::Port => format!("port {name}"),
            GrantKind::Device if self.who.is_some() => format!("device {name} ({id})"),
            GrantKind::Device if self.id.is_some() => {
                format!("certificate from the authority whose SHA-256 fingerprint starts with {id}")
            }
            GrantKind::Device => "known device".to_owned(),
            GrantKind::Administrator => "administrator".to_owned(),
            GrantKind::Role => format!("role {name}"),
            GrantKind::Member => "member of the organisation".to_owned(),
            GrantKind::Person => "listed person".to_owned(),
            GrantKind::Guest => "guest".to_owned(),
            GrantKind::Pin => "PIN".to_owned(),
            GrantKind::Password => "shared password".to_owned(),
            GrantKind::Basic => "Basic credentials".to_owned(),
            GrantKind::Link if name == "share link" => format!("{name} {id}"),
            GrantKind::Token if name == "access token" => format!("{name} {id}"),
            GrantKind::Link => format!("share link {name} ({id})"),
            GrantKind::Token => format!("access token {name} ({id})"),
            GrantKind::Network => "admitted network".to_owned(),
            GrantKind::Limit => name.to_owned(),
        };
        if self.only_tokens { format!("{text}, only for OpenID Connect") } else { text }
    }

    /// Whether the grant names the person with this address, which is in lower case. None: it is not tied to an address.
    fn names(&self, email: &str) -> Option<bool> {
        let who = self.who.as_ref()?.to_lowercase();
        match self.grant {
            kind if kind.is_personal() => {
                Some(who == email || self.former_addresses.iter().any(|former| former == email))
            }
            GrantKind::Guest => Some(includes_guest(std::iter::once(&who), email)),
            _ => None,
        }
    }
}

impl AccessReport {
    /// Removes the grants of other people. Those that anyone might have used stay, such as a PIN. Returns a sentence about this.
    pub fn keep_person(&mut self, email: &str) -> String {
        let email = email.trim().to_lowercase();
        self.periods.retain(|period| period.names(&email) != Some(false));
        let found = if self.periods.iter().any(|period| period.names(&email).is_some()) {
            format!("These are the grants of {email}.")
        } else {
            format!("No grant in this period names {email}.")
        };
        format!("{found} Grants that are not tied to an address, such as a PIN or a link, are also listed.")
    }

    /// Returns some of its periods or limits in words. `time` formats a time.
    #[must_use]
    pub fn rows(&self, periods: &[AccessPeriod], time: &dyn Fn(Moment) -> String) -> Vec<AccessRow> {
        let gap_starts: BTreeSet<Timestamp> = self.gaps().map(|gap| gap.from.0).collect();
        let row = |period: &AccessPeriod| {
            let is_gap = period.grant == GrantKind::Unknown;
            let ends_in_gap = !is_gap
                && period.ended.is_none()
                && period.until.is_some_and(|until| gap_starts.contains(&until.0));
            let given_by = match &period.given {
                Some(change) => change.by.as_str(),
                None if is_gap => "",
                None => "unknown",
            };
            let ended_by = match &period.ended {
                Some(change) => change.by.as_str(),
                None if is_gap || period.until.is_none() => "",
                None if ends_in_gap => "unknown",
                None => "expiry",
            };
            let from = time(period.from);
            let until = period.until.map(time).unwrap_or_default();
            AccessRow {
                who: match &period.former_addresses[..] {
                    [] => period.holder().to_owned(),
                    former => format!("{} (formerly {})", period.holder(), former.join(", ")),
                },
                grant: period.grant_text(),
                from: if period.began_earlier { format!("before {from}") } else { from },
                until: if ends_in_gap { format!("at least {until}") } else { until },
                given_by: given_by.to_owned(),
                given_message: message_of(period.given.as_ref()),
                ended_by: ended_by.to_owned(),
                ended_message: message_of(period.ended.as_ref()),
            }
        };
        periods.iter().map(row).collect()
    }

    fn gaps(&self) -> impl Iterator<Item = &AccessPeriod> {
        self.periods.iter().filter(|period| period.grant == GrantKind::Unknown)
    }

    /// Returns a sentence about its period, and one about how far back a report can reach.
    #[must_use]
    pub fn summary(&self, time: &dyn Fn(Moment) -> String) -> String {
        format!(
            "Who could open {} from {} to {}. The log of this node reaches back to {}.",
            self.host,
            time(self.since),
            time(self.until),
            time(self.earliest)
        )
    }

    /// Returns a warning if the node has no log for a part of the period.
    #[must_use]
    pub fn gap_warning(&self, time: &dyn Fn(Moment) -> String) -> Option<String> {
        let first = self.gaps().next()?;
        let others = if self.gaps().count() > 1 { " and for later times" } else { "" };
        Some(format!(
            "this node has no log from {} to {}{others}, so anyone might have had access then",
            time(first.from),
            time(first.until.unwrap_or(self.until))
        ))
    }

    /// Returns the grants and then the limits as a CSV file. Each row has the period of the report, so that saved files can be joined.
    #[must_use]
    pub fn csv(&self) -> String {
        let mut file = csv::start(CSV_HEADINGS);
        for periods in [&self.periods, &self.limits] {
            for (period, row) in periods.iter().zip(self.rows(periods, &|at| at.to_string())) {
                let kind = serde_json::to_value(period.grant).unwrap_or_default();
                file.push_str(&csv::line(&[
                    self.host.to_string(),
                    row.who,
                    row.grant,
                    kind.as_str().unwrap_or_default().to_owned(),
                    period.id.clone().unwrap_or_default(),
                    period.from.to_string(),
                    period.began_earlier.to_string(),
                    period.until.map(|until| until.to_string()).unwrap_or_default(),
                    row.given_by,
                    revision_of(period.given.as_ref()),
                    row.given_message,
                    row.ended_by,
                    revision_of(period.ended.as_ref()),
                    row.ended_message,
                    self.since.to_string(),
                    self.until.to_string(),
                ]));
            }
        }
        file
    }
}

fn message_of(change: Option<&AccessChangeAuthor>) -> String {
    change.and_then(|change| change.message.clone()).unwrap_or_default()
}

fn revision_of(change: Option<&AccessChangeAuthor>) -> String {
    change.and_then(|change| change.revision).map(|revision| revision.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment(Timestamp(seconds * 1000))
    }

    fn seconds(time: Moment) -> String {
        (time.0.0 / 1000).to_string()
    }

    fn period(grant: GrantKind, who: Option<&str>, from: u64, until: Option<u64>) -> AccessPeriod {
        AccessPeriod {
            grant,
            who: who.map(str::to_owned),
            former_addresses: Vec::new(),
            id: None,
            name: Some("hr".to_owned()),
            only_tokens: false,
            from: at(from),
            began_earlier: false,
            until: until.map(at),
            given: Some(AccessChangeAuthor {
                by: "ada".to_owned(),
                revision: None,
                message: Some("=1+1\nmore".to_owned()),
            }),
            ended: None,
        }
    }

    fn report(periods: Vec<AccessPeriod>) -> AccessReport {
        AccessReport {
            resource_id: "1".parse().expect("an ID"),
            host: "pay.example.com".parse().expect("a name"),
            since: at(1),
            until: at(9),
            earliest: at(1),
            periods,
            limits: Vec::new(),
        }
    }

    #[test]
    fn rows_claim_no_start_or_end_that_the_log_lacks() {
        let sam = Some("sam@example.com");
        let report = report(vec![
            AccessPeriod { given: None, ..period(GrantKind::Unknown, None, 3, Some(5)) },
            AccessPeriod { given: None, began_earlier: true, ..period(GrantKind::Role, sam, 1, Some(3)) },
            period(GrantKind::Network, Some("192.0.2.0/24"), 6, Some(7)),
            period(GrantKind::Pin, None, 8, None),
        ]);
        let rows = report.rows(&report.periods, &seconds).into_iter();
        let rows = rows.map(|row| [row.who, row.grant, row.from, row.until, row.given_by, row.ended_by]);
        assert_eq!(
            Vec::from_iter(rows),
            [
                ["unknown", "no log for this time", "3", "5", "", ""],
                ["sam@example.com", "role hr", "before 1", "at least 3", "unknown", "unknown"],
                ["192.0.2.0/24", "admitted network", "6", "7", "ada", "expiry"],
                ["anyone with the PIN", "PIN", "8", "", "ada", ""],
            ]
        );
        assert!(report.gap_warning(&seconds).is_some_and(|text| text.contains("no log from 3 to 5, so")));
    }

    #[test]
    fn the_report_for_a_person_keeps_what_anyone_might_have_used() {
        let mut report = report(vec![
            period(GrantKind::Public, None, 1, None),
            period(GrantKind::Guest, Some("*@example.com"), 2, None),
            period(GrantKind::Guest, Some("*@example.org"), 3, None),
            period(GrantKind::Role, Some("ada@example.com"), 4, None),
            period(GrantKind::Role, Some("sam@example.com"), 5, None),
            period(GrantKind::Basic, Some("hook"), 6, None),
        ]);
        assert!(
            report.keep_person("Sam@Example.com").starts_with("These are the grants of sam@example.com.")
        );
        let starts = Vec::from_iter(report.periods.iter().map(|period| period.from));
        assert_eq!(starts, [1, 2, 5, 6].map(at));
        assert!(report.keep_person("sam@example.net").starts_with("No grant in this period names"));
    }

    #[test]
    fn the_file_has_a_value_for_each_heading_and_no_formula() {
        let mut report = report(vec![period(GrantKind::Role, Some("sam@example.com"), 2, None)]);
        report.limits.push(period(GrantKind::Limit, None, 2, None));
        let file = report.csv();
        let lines = Vec::from_iter(file.lines());
        assert_eq!(Vec::from_iter(lines.iter().map(|line| line.split(',').count())), [16; 3]);
        assert!(lines[1].starts_with(r#""pay.example.com","sam@example.com","role hr","role","","1970-"#));
        assert!(lines[1].contains(r#","ada","","'=1+1 more","#), "{file}");
        assert!(lines[2].contains(r#","limit","#), "{file}");
    }
}
