//! `pangolinctl autopilot`: automatic replacement of voters and removal of nodes.

use clap::Subcommand;
use pangolin_wire::{
    Autopilot, UpdateAutopilot,
    endpoints::{GetAutopilot, PostAutopilot},
};

use crate::{failure::Failure, print, session::Session, settings::Options};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show the settings
    Show,
    /// Change the given settings and keep the others
    Set(Options<UpdateAutopilot>),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let answer = match verb {
        Verb::Set(options) if !options.is_empty() => {
            session.send(PostAutopilot, &options.body(session).await?).await?
        }
        Verb::Set(_) | Verb::Show => session.call(GetAutopilot).await?,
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
