//! `pangolinctl access`: who has access to published applications.

mod admissions;
mod explain;
mod keys;
mod oidc;
mod report;
mod restrictions;
pub(crate) mod rules;
mod settings;
mod users;

use std::str::FromStr;

use clap::Subcommand;
pub(crate) use keys::request as new_key;

use crate::{args::duration, failure::Failure, session::Session};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl access show wiki                        who has access
  pangolinctl access set wiki --role editors          admit users with this role
  pangolinctl access explain wiki --from 192.0.2.7    what happens to this visitor, and why
  pangolinctl access report wiki --since 7d           who could open it, and when
  pangolinctl access link create wiki --for 2d        admit anyone with the link, for two days")]
pub(crate) enum Verb {
    /// Show who has access
    Show {
        /// Resource: id, host or short name
        resource: String,
    },
    /// Change who has access. Settings that are not named stay
    #[command(arg = crate::pending::option().conflicts_with("preview"))]
    Set(Box<settings::Set>),
    /// Let an application sign people in with their accounts of the cluster (OpenID Connect)
    Oidc(Box<oidc::Oidc>),
    /// Explain what happens to a request, and why
    Explain(explain::Explain),
    /// List who could open an application, when, and who gave the access
    Report(report::Report),
    /// Share links: anyone who opens one has access
    #[command(subcommand)]
    Link(keys::Link),
    /// Access tokens for programs and apps
    #[command(subcommand)]
    Token(keys::Token),
    /// Share links and access tokens that exist
    #[command(subcommand)]
    Key(keys::Key),
    /// List or lift the restrictions of names that sites publish with blueprints and labels
    #[command(subcommand)]
    Restriction(restrictions::Verb),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Show { resource } => settings::show(session, &resource).await,
        Verb::Set(set) => settings::set(session, *set).await,
        Verb::Oidc(options) => oidc::run(session, &options).await,
        Verb::Explain(explain) => explain::run(session, &explain).await,
        Verb::Report(report) => report::run(session, &report).await,
        Verb::Link(keys::Link::Create(link)) => keys::create_link(session, link).await,
        Verb::Token(keys::Token::Create(token)) => keys::create_token(session, token).await,
        Verb::Key(keys::Key::List { resource }) => keys::list(session, resource).await,
        Verb::Restriction(verb) => restrictions::run(session, verb).await,
    }
}

/// A time in seconds, or none for `unlimited`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limit(pub(crate) Option<u64>);

impl FromStr for Limit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("unlimited") {
            return Ok(Self(None));
        }
        duration(text)
            .map(|time| Self(Some(time.as_secs())))
            .map_err(|error| format!("{error}, or unlimited"))
    }
}
