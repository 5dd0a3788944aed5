//! Reports where the changes of a command are in effect: with `--until-served`, and in a terminal if they can withdraw access.

use std::time::Duration;

use pangolin_wire::{Served, ServedReport};

use crate::{
    args::{Cli, Output},
    escape,
    failure::Failure,
    print,
};

/// How long a command in a terminal waits without `--until-served`.
const TERMINAL_WAIT: Duration = Duration::from_secs(3);
/// How long `--until-served` waits without `--timeout`.
const DEFAULT_WAIT: Duration = Duration::from_secs(10);

/// Why a command waits until its changes are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServedWait {
    /// Time limit for each change.
    pub(crate) limit: Duration,
    /// `--until-served` was given, so the exit code depends on the result.
    is_required: bool,
    /// A person reads the output, and also wants to know that all is well.
    is_watched: bool,
}

impl ServedWait {
    /// Returns none if the command does not wait.
    pub(crate) fn of(cli: &Cli) -> Option<Self> {
        let is_watched = print::on_terminal() && cli.global.output == Output::Table;
        if cli.global.until_served {
            return Some(Self {
                limit: cli.global.timeout.unwrap_or(DEFAULT_WAIT),
                is_required: true,
                is_watched,
            });
        }
        let wait = Self { limit: TERMINAL_WAIT, is_required: false, is_watched };
        (is_watched && cli.command.can_withdraw_access()).then_some(wait)
    }

    /// Prints the result after the output of the command.
    pub(crate) fn finish(self, report: &ServedReport, is_json: bool) -> Result<(), Failure> {
        match report {
            ServedReport::NoChange => Ok(()),
            ServedReport::EarlierNode if self.is_required => {
                warn("this node has an earlier version, which can't wait until a change is served", is_json);
                Ok(())
            }
            ServedReport::EarlierNode => Ok(()),
            ServedReport::Reported(served) => self.print(served, is_json),
        }
    }

    fn print(self, served: &Served, is_json: bool) -> Result<(), Failure> {
        let text = escape::line(&served.to_string());
        if self.is_required && !served.complete {
            let stored = if served.changed { "the change is stored" } else { "the settings are unchanged" };
            let hint = "They catch up automatically. To see why they are behind, run `pangolinctl status`.";
            return Err(Failure::unavailable(format!("{stored}, and {text}")).code("not_served").hint(hint));
        }
        if !served.changed && !self.is_required {
            return Ok(());
        }
        if !served.is_in_effect() {
            warn(&text, is_json);
        } else if self.is_watched {
            print::remark(&text);
        } else if !served.is_confirmed_by_all() {
            warn(&text, is_json);
        }
        Ok(())
    }
}

fn warn(text: &str, is_json: bool) {
    if is_json {
        print::remark(&serde_json::json!({ "warnings": [text] }).to_string());
    } else {
        print::remark(&format!("warning: {text}"));
    }
}
