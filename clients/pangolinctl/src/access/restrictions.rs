//! Lists and lifts the restrictions that operators have added to the resources of sites.

use clap::Subcommand;
use pangolin_core::{HostName, typed::host_name};
use pangolin_wire::{
    RestrictionList,
    endpoints::{DeleteRestrictions, GetRestrictions},
};

use crate::{
    failure::Failure,
    names,
    print::{self, cell, or_dash},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the restricted names, also those without a resource
    List,
    /// Lift all restrictions of a name. Its site then publishes it as it declares it, which can be public
    Lift {
        /// Host name
        #[arg(value_parser = host_name)]
        host: HostName,
    },
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let org = names::the_org(session).await?;
    match verb {
        Verb::List => session.show(&session.call(GetRestrictions(org)).await?, |all: RestrictionList| {
            let rows = all.hosts.iter().map(|one| {
                [cell(&one.full_domain), cell(or_dash(one.resource_id)), cell(one.restrictions.join(", "))]
            });
            print::table(["HOST", "RESOURCE", "RESTRICTIONS"], rows)
        }),
        Verb::Lift { host } => session.done(&session.call(DeleteRestrictions(org, host)).await?),
    }
}
