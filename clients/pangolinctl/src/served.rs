//! Reports where the changes of a command are in effect: with `--until-served`, and in a terminal if they can withdraw access.

use std::time::Duration;

use pangolin_wire::{Served, ServedReport};

use crate::{
    args::{Cli, Output},
    escape,
    failure::Failure,
    print,
    session::Session,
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
    /// `--until-served` or its variable was given, so the exit code depends on the result.
    is_required: bool,
    /// Without a change of its own, the command waits for the earlier ones.
    includes_earlier: bool,
    /// A person reads the output, and also wants to know that all is well.
    is_watched: bool,
}

impl ServedWait {
    /// Returns none if the command does not wait.
    pub(crate) fn of(cli: &Cli) -> Option<Self> {
        let is_required = cli.global.until_served;
        let is_watched = print::on_terminal() && cli.global.output == Output::Table;
        let limit = if is_required { cli.global.timeout.unwrap_or(DEFAULT_WAIT) } else { TERMINAL_WAIT };
        let wait =
            Self { limit, is_required, includes_earlier: cli.global.is_until_served_typed, is_watched };
        (is_required || is_watched && cli.global.can_withdraw_access).then_some(wait)
    }

    /// Prints the result after the output of the command.
    pub(crate) async fn finish(self, session: &Session) -> Result<(), Failure> {
        let report = match session.served() {
            ServedReport::NoChange if self.includes_earlier => session.wait_until_served(self.limit).await?,
            report => report,
        };
        match report {
            ServedReport::NoChange => Ok(()),
            ServedReport::Reported(served) => self.print(session, &served),
        }
    }

    fn print(self, session: &Session, served: &Served) -> Result<(), Failure> {
        let text = escape::line(&served.to_string());
        if self.is_required && !served.complete {
            let subject = if served.changed { "the change is stored, but" } else { "the settings are" };
            let hint = "It takes effect there later. To see the cause and wait again, run `pangolinctl status --until-served`.";
            return Err(Failure::unavailable(format!("{subject} not served everywhere: {text}"))
                .code("not_served")
                .hint(hint));
        }
        if !served.changed && !self.is_required {
            return Ok(());
        }
        if self.is_watched && served.is_in_effect() {
            print::remark(&text);
        } else if !served.is_confirmed_by_all() {
            warn(session, &text, served);
        }
        Ok(())
    }
}

fn warn(session: &Session, text: &str, served: &Served) {
    if session.is_json() {
        print::remark(&serde_json::json!({ "warnings": [text], "served": served }).to_string());
    } else {
        print::remark(&format!("warning: {text}"));
    }
}
