//! `pangolinctl autopilot`: automatic replacement of voters and removal of nodes.

use std::time::Duration;

use clap::{Args, Subcommand};
use pangolin_wire::{
    Autopilot, UpdateAutopilot,
    endpoints::{GetAutopilot, PostAutopilot},
};

use crate::{args::duration, failure::Failure, print, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show the settings
    Show,
    /// Change the given settings and keep the others
    Set(Set),
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Time that a learner must be reachable and up to date before it votes
    #[arg(long, value_parser = duration, value_name = "TIME")]
    stable: Option<Duration>,
    /// Time until a learner replaces a voter that is down, or "never"
    #[arg(long, value_parser = period, value_name = "TIME")]
    exchange_after: Option<Period>,
    /// Time until a node that is down is removed from the cluster, or "never". It is removed only if the other nodes
    /// tolerate another failure without it
    #[arg(long, value_parser = period, value_name = "TIME")]
    remove_after: Option<Period>,
}

/// A time, or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Period(Option<u32>);

fn period(text: &str) -> Result<Period, String> {
    if text == "never" {
        return Ok(Period(None));
    }
    let seconds = u32::try_from(duration(text)?.as_secs()).map_err(|_| format!("{text} is too long"))?;
    Ok(Period(Some(seconds)))
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let answer = match verb {
        Verb::Show => session.call(GetAutopilot).await?,
        Verb::Set(set) => {
            let stable = set.stable.map(|stable| u32::try_from(stable.as_millis())).transpose();
            let changes = UpdateAutopilot {
                stable_milliseconds: stable
                    .map_err(|_| Failure::usage("the value of --stable is too long: use 49d at most"))?,
                exchange_after_seconds: set.exchange_after.map(|Period(seconds)| seconds),
                remove_after_seconds: set.remove_after.map(|Period(seconds)| seconds),
            };
            match changes == UpdateAutopilot::default() {
                true => session.call(GetAutopilot).await?,
                false => session.send(PostAutopilot, &changes).await?,
            }
        }
    };
    session.show(&answer, |autopilot: Autopilot| {
        let after =
            |seconds: Option<u32>| seconds.map_or("never".to_owned(), |s| format!("when down for {s} s"));
        print::pairs([
            (
                "learners vote",
                format!("when reachable and up to date for {} ms", autopilot.stable_milliseconds),
            ),
            ("voters are replaced", after(autopilot.exchange_after_seconds)),
            ("nodes are removed", after(autopilot.remove_after_seconds)),
        ])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_a_time_or_never() {
        assert_eq!(period("never"), Ok(Period(None)));
        assert_eq!(period("24h"), Ok(Period(Some(86_400))));
        assert!(period("soon").is_err() && period("99999d").is_err());
    }
}
