//! `pangolinctl branding`: the name and the logo on the pages for visitors and accounts.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pangolin_core::model::Logo;
use pangolin_wire::{
    Branding, UpdateBranding,
    endpoints::{GetBranding, PostBranding},
};

use crate::{
    failure::Failure,
    print,
    session::{self, Session},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show the name, and the type of the logo
    Show,
    /// Change the name or the logo
    Set(Set),
}

#[derive(Debug, Args)]
#[group(required = true)]
pub(crate) struct Set {
    /// Name of your company or team. To remove it, use ''
    #[arg(long)]
    name: Option<String>,
    /// PNG, JPEG, WebP or SVG file of at most 32 KiB
    #[arg(long, value_name = "FILE")]
    logo: Option<PathBuf>,
    /// Remove the logo
    #[arg(long, conflicts_with = "logo")]
    no_logo: bool,
}

fn read_logo(file: &PathBuf) -> Result<String, Failure> {
    let logo = Logo::new(session::read(file)?);
    logo.map(|logo| logo.data_url()).map_err(|error| Failure::usage(format!("{}: {error}", file.display())))
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let answer = match verb {
        Verb::Show => session.call(GetBranding).await?,
        Verb::Set(Set { name, logo, no_logo }) => {
            let logo = logo.as_ref().map(read_logo).transpose()?.or(no_logo.then(String::new));
            session.send(PostBranding, &UpdateBranding { name, logo }).await?
        }
    };
    session.show(&answer, |Branding { name, logo }: Branding| {
        let logo = logo.and_then(|url| Logo::decode(&url).ok());
        let logo = logo.map(|logo| format!("{}, {} bytes", logo.media_type, logo.bytes.len()));
        print::pairs([("name", print::or_dash(name)), ("logo", print::or_dash(logo))])
    })
}
