//! `pangolinctl token`: join tokens.

use clap::Subcommand;
use pangolin_wire::{ClientResponse, CreatedToken, endpoints::PutToken};

use crate::{failure::Failure, operations::Declared, print, session::Session};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl token create                   print the line that adds one host as a node
  pangolinctl token create --role witness    the same for a node that only votes
  pangolinctl token list                     all join tokens

Each new host needs its own token.")]
pub(crate) enum Verb {
    Create(Declared<PutToken>),
}

/// Prints a new token and how to use it. `note` says what happens when a host joins with it.
pub(crate) fn print(session: &Session, answer: &ClientResponse, note: &str) -> Result<(), Failure> {
    let created: CreatedToken = session.parse(answer)?;
    let expires = print::moment(created.expires_at);
    match &created.token {
        // Only the token is written to stdout, so that it can be piped into a file or `join`.
        Some(token) if !session.is_json() => {
            print::line(token)?;
            let with_package = created
                .install_command
                .as_ref()
                .map(|line| format!("{line}\n\nIf the host already has the package:\n\n"))
                .unwrap_or_default();
            // In a terminal, the next line says where the token is in effect. It must not be copied with the command.
            let gap = if print::on_terminal() { "\n" } else { "" };
            print::remark(&format!(
                "Valid until {expires}, for one host. {note} Run this there:\n\n{with_package}    sudo pangolinctl join {token}{gap}"
            ));
            Ok(())
        }
        None => Err(Failure::new(format!("token {} was created, but the response was lost", created.id))
            .hint(format!("Run `pangolinctl token revoke {}` and create a new token.", created.id))),
        Some(_) => session.done(answer),
    }
}

pub(crate) async fn run(session: &Session, Verb::Create(Declared { call, .. }): Verb) -> Result<(), Failure> {
    let answer = call.send(session, &call.values(session).await?).await?;
    print(session, &answer, "A new host needs no configuration.")
}
