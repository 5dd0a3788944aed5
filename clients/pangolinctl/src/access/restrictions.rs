//! Lists and lifts the restrictions that operators have added to the resources of sites.

use clap::Subcommand;
use pangolin_core::{HostName, Slug, values::typed::host_name};
use pangolin_wire::{
    Resource, RestrictionList,
    endpoints::{DeleteRestrictions, GetResource, GetRestrictions},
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
    /// Lift all restrictions of a name. It is then served as its site declares it, which can be public
    Lift {
        /// Host name, or the short name or ID of its resource
        host: String,
    },
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::List => session.show(
            &session.call(GetRestrictions(names::the_org(session).await?)).await?,
            |all: RestrictionList| {
                let rows = all.hosts.iter().map(|one| {
                    [
                        cell(&one.full_domain),
                        cell(or_dash(one.resource_id)),
                        cell(one.restrictions.join(", ")),
                    ]
                });
                print::table(["HOST", "RESOURCE", "RESTRICTIONS"], rows)
            },
        ),
        Verb::Lift { host } => {
            let (org, host) = find(session, &host).await?;
            session.done(&session.call(DeleteRestrictions(org, host)).await?)
        }
    }
}

/// Finds a restricted name. It can be one without a resource.
async fn find(session: &Session, text: &str) -> Result<(Slug, HostName), Failure> {
    let id = match names::resource(session, text).await {
        Ok(id) => id,
        Err(failure) => {
            let host = host_name(text).map_err(|error| Failure::usage(error.to_string()))?;
            return if host.parent().is_some() {
                Ok((names::the_org(session).await?, host))
            } else {
                Err(failure)
            };
        }
    };
    let resource: Resource = session.parse_exact(&session.call(GetResource(id)).await?)?;
    match host_name(text).ok().filter(|host| host.parent().is_some() && *host != resource.full_domain) {
        // Only the display name of this resource has matched.
        Some(host) => Ok((names::the_org(session).await?, host)),
        None => Ok((resource.org_id, resource.full_domain)),
    }
}
