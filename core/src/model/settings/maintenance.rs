//! The maintenance page of a resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{InvalidSetting, invalid::Checked};
use crate::values::{Moment, Timestamp};

/// Maximum number of characters in the text of a maintenance page.
pub const MAINTENANCE_TEXT_MAX: usize = 500;

/// When visitors get a maintenance page instead of the response of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct MaintenanceSpec {
    /// Maintenance has started. It lasts until `end`, or until you switch it off.
    #[schemars(extend("x-option" = "maintenance"))]
    pub enabled: bool,
    /// Start of planned maintenance, such as `2027-01-09T22:00:00+01:00`.
    #[schemars(extend("x-option" = "maintenance-start"))]
    pub start: Option<Moment>,
    /// End of the maintenance. Null: it lasts until you switch it off.
    #[schemars(extend("x-option" = "maintenance-end"))]
    pub end: Option<Moment>,
    /// Also show the page whenever no target works.
    #[schemars(extend("x-option" = "maintenance-automatic"))]
    pub automatic: bool,
    /// Plain text for visitors.
    #[schemars(length(max = MAINTENANCE_TEXT_MAX), extend("x-option" = "maintenance-text"))]
    pub text: String,
}

impl MaintenanceSpec {
    /// Returns whether an operator has taken the resource out of service at this time. `automatic` does not count.
    #[must_use]
    pub fn is_active(&self, now: Timestamp) -> bool {
        (self.enabled || self.start.is_some_and(|start| start.0 <= now))
            && self.end.is_none_or(|end| now < end.0)
    }

    /// Returns whether visitors can get the page at any time.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.enabled || self.start.is_some() || self.automatic
    }

    /// Returns the times as a text, such as `from START until END`. `None` if there are none.
    #[must_use]
    pub fn period(&self) -> Option<String> {
        let end = self.end.map_or_else(|| "it is switched off".to_owned(), |end| end.to_string());
        match self.start {
            Some(start) => Some(format!("from {start} until {end}")),
            None => self.enabled.then(|| format!("until {end}")),
        }
    }

    pub(super) fn prepare(&mut self) -> Checked {
        self.text = self.text.trim().replace("\r\n", "\n");
        let is_invalid = |c: char| c.is_control() && c != '\n';
        if self.text.chars().count() > MAINTENANCE_TEXT_MAX || self.text.contains(is_invalid) {
            let reason = format!(
                "invalid text: use at most {MAINTENANCE_TEXT_MAX} characters without control characters"
            );
            return Err(InvalidSetting::new("text", reason));
        }
        match (self.enabled, self.start, self.end) {
            (true, Some(_), _) => {
                Err(InvalidSetting::new("start", "enabled and start exclude each other: use one of them"))
            }
            (false, None, Some(_)) => {
                Err(InvalidSetting::new("end", "an end without a start has no effect: set start or enabled"))
            }
            (_, Some(start), Some(end)) if end <= start => Err(InvalidSetting::new(
                "end",
                format!("invalid end {end}: use a time after the start, {start}"),
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(enabled: bool, start: Option<u64>, end: Option<u64>) -> MaintenanceSpec {
        let moment = |at| Moment(Timestamp(at));
        MaintenanceSpec { enabled, start: start.map(moment), end: end.map(moment), ..Default::default() }
    }

    #[test]
    fn maintenance_includes_its_start_but_not_its_end() {
        for (spec, expected) in [
            (MaintenanceSpec { automatic: true, ..Default::default() }, [false; 4]),
            (spec(true, None, None), [true; 4]),
            (spec(true, None, Some(20)), [true, true, true, false]),
            (spec(false, Some(10), None), [false, true, true, true]),
            (spec(false, Some(10), Some(20)), [false, true, true, false]),
        ] {
            assert_eq!([9, 10, 19, 20].map(|now| spec.is_active(Timestamp(now))), expected, "{spec:?}");
        }
    }

    #[test]
    fn contradictions_and_long_texts_are_rejected() {
        let with_text = |text: &str| MaintenanceSpec { text: text.to_owned(), ..Default::default() };
        for (mut spec, field) in [
            (spec(true, Some(10), None), Some("start")),
            (spec(false, None, Some(10)), Some("end")),
            (spec(false, Some(10), Some(10)), Some("end")),
            (with_text(&"ü".repeat(501)), Some("text")),
            (with_text("a\u{1b}b"), Some("text")),
            (with_text(&"ü".repeat(500)), None),
            (with_text("two\r\nlines"), None),
        ] {
            assert_eq!(spec.prepare().err().map(|error| error.field).as_deref(), field, "{spec:?}");
        }
    }
}
