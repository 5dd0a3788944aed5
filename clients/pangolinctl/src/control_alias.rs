//! `pangolinctl control-alias`: additional names of the control host.

use clap::Subcommand;
use pangolin_core::{HostName, values::typed::host_name};
use pangolin_wire::{
    ControlAliases, UpdateControlAliases,
    endpoints::{GetControlAliases, PostControlAliases},
};

use crate::{failure::Failure, print, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the additional names
    List,
    /// Accept connectors and API keys under another name
    Add {
        /// Host name in a domain of the cluster
        #[arg(value_parser = host_name)]
        host: HostName,
    },
    /// Remove a name. Connectors that use it can no longer connect
    Remove {
        /// Host name
        #[arg(value_parser = host_name)]
        host: HostName,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let (add, remove) = match verb {
        Verb::List => {
            return session.show(&session.call(GetControlAliases).await?, |ControlAliases { aliases }| {
                print::table(["NAME"], aliases.iter().map(|name| [print::cell(name)]))
            });
        }
        Verb::Add { host } => (vec![host], Vec::new()),
        Verb::Remove { host } => (Vec::new(), vec![host]),
    };
    session.done(&session.send(PostControlAliases, &UpdateControlAliases { add, remove }).await?)
}
