//! The choice "For how long", with which a form makes a temporary change.

use std::time::Duration;

use pangolin_core::{Timestamp, model::deadline::DEADLINE_MIN};
use pangolin_wire::{Code, Failure, revert_after_text};

use super::{ChangeForm, Field, Values};
use crate::{api::failure, context::PageContext, local_time};

/// The name of the choice. It is not among the fields of a form, because the path of the request carries it.
pub(super) const NAME: &str = "_duration";
/// Enough to try a rule, and short enough to wait for its end after a lockout.
const TRIAL: Duration = Duration::from_secs(5 * 60);
const HOUR: Duration = Duration::from_secs(3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// The deadlines that a form offers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeadlineChoices {
    /// Its change is always permanent.
    None,
    /// An hour, today and a week, for changes that can give access.
    Usual,
    /// Also a few minutes, for changes that can lock their author out.
    WithTrial,
}

/// One option of the choice.
struct Choice {
    value: String,
    label: String,
    /// None: the change is permanent.
    revert_after: Option<Duration>,
}

impl DeadlineChoices {
    fn at(self, now: Timestamp) -> Vec<Choice> {
        if self == Self::None {
            return Vec::new();
        }
        let fixed = |time: Duration, label: &str| Choice {
            value: revert_after_text(time),
            label: label.to_owned(),
            revert_after: Some(time),
        };
        let rest_of_day = Duration::from_secs(local_time::next_midnight(now).since(now).as_secs());
        let today = Choice {
            // With the date, a form that is sent after midnight can't give access for another day.
            value: local_time::format(now, "%F"),
            label: format!("Today, until midnight ({})", local_time::zone()),
            revert_after: Some(rest_of_day.max(DEADLINE_MIN)),
        };
        let permanently =
            Choice { value: String::new(), label: "Permanently".to_owned(), revert_after: None };
        let trial = (self == Self::WithTrial).then(|| fixed(TRIAL, "For 5 minutes, unless I keep it"));
        trial
            .into_iter()
            .chain([fixed(HOUR, "For an hour"), today, fixed(WEEK, "For a week"), permanently])
            .collect()
    }
}

/// Returns the time until the revert for the value that a browser has sent. An unknown value never makes a change permanent.
fn find_chosen(choices: &[Choice], value: &str) -> Result<Option<Duration>, Failure> {
    match choices.iter().find(|choice| choice.value == value) {
        Some(choice) => Ok(choice.revert_after),
        None if value.is_empty() => Ok(None),
        None => Err(failure(
            Code::Invalid,
            "nothing was saved, because the time that you chose is no longer available: check for how long the change applies",
        )),
    }
}

impl ChangeForm {
    /// Offers the choice "For how long", if the endpoint and the cluster support deadlines. The form must make only one request
    /// that changes something, because each request would get its own deadline.
    pub(crate) fn deadlines(self, deadlines: DeadlineChoices) -> Self {
        Self { deadlines, ..self }
    }

    fn deadline_choices(&self, ctx: &PageContext) -> Vec<Choice> {
        let cluster = &ctx.dashboard.cluster;
        if self.declaration.options.has_deadline {
            self.deadlines.at(cluster.corrected_clock())
        } else {
            Vec::new()
        }
    }

    /// Returns the choice, if the form offers it.
    pub(super) fn deadline_field(&self, ctx: &PageContext) -> Option<Field> {
        let choices = self.deadline_choices(ctx);
        (!choices.is_empty()).then(|| {
            Field::select(
                NAME,
                "For how long",
                choices.into_iter().map(|choice| (choice.value, choice.label)),
            )
            .value("")
            .hint("A temporary change reverts itself.")
        })
    }

    /// Returns the time after which the change is reverted. None: it is permanent.
    pub(super) fn revert_after(
        &self,
        ctx: &PageContext,
        values: &Values,
    ) -> Result<Option<Duration>, Failure> {
        find_chosen(&self.deadline_choices(ctx), &values.text(NAME))
    }
}

#[test]
fn only_offered_times_are_accepted() {
    use DeadlineChoices::{Usual, WithTrial};

    let now = "2026-11-21T23:30:00.400Z".parse::<pangolin_wire::Moment>().expect("a time").0;
    for (choices, value, expected) in [
        (Usual, "", "permanent"),
        (Usual, "1h", "1h"),
        (Usual, "7d", "7d"),
        (Usual, "2026-11-21", "1799s"),
        (Usual, "2026-11-20", "refused"),
        (Usual, "5m", "refused"),
        (WithTrial, "5m", "5m"),
        (DeadlineChoices::None, "", "permanent"),
        (DeadlineChoices::None, "1h", "refused"),
    ] {
        let found = match find_chosen(&choices.at(now), value) {
            Ok(Some(time)) => revert_after_text(time),
            Ok(None) => "permanent".to_owned(),
            Err(_) => "refused".to_owned(),
        };
        assert_eq!(found, expected, "{value}");
    }
}
