//! `pangolinctl time`: the cluster's time.

use clap::Subcommand;
use pangolin_wire::endpoints::PostTimeReset;

use crate::{confirm::Confirmation, failure::Failure, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Set the cluster's time back to the clocks of the nodes, after a wrong date has moved it ahead
    ///
    /// Correct the clocks first. Sessions, links, invitations and tokens end if they were created under the wrong date and have
    /// an expiry.
    Reset(Confirmation),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let Verb::Reset(confirmation) = verb;
    confirmation.ask(
        "set the cluster's time to the clocks of the nodes, and end the sessions, links and tokens that have a later date",
    )?;
    session.done(&session.call(PostTimeReset).await?)
}
