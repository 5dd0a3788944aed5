//! `pangolinctl access admission`: the networks that people have admitted.

use std::net::IpAddr;

use clap::Subcommand;
use pangolin_core::ResourceId;
use pangolin_wire::{
    AdmissionList,
    endpoints::{DeleteAdmission, GetAdmissions},
};

use crate::{
    failure::Failure,
    names,
    print::{self, cell, list},
    session::Session,
};

/// Most networks that `access show` names.
const NAMED_MAX: usize = 5;

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the networks that people have admitted
    List {
        /// Resource: id, host or short name
        resource: String,
    },
    /// End the admission of a network, and its open connections
    End {
        /// Resource: id, host or short name
        resource: String,
        /// The network from `access admission list`, or an address in it
        #[arg(value_parser = address)]
        network: IpAddr,
    },
}

fn address(text: &str) -> Result<IpAddr, &'static str> {
    let text = text.trim();
    let address = text.strip_suffix("/32").or_else(|| text.strip_suffix("/64")).unwrap_or(text);
    address.parse().map_err(|_| "use a network from the list, such as 203.0.113.7/32 or 2001:db8::/64")
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::List { resource } => {
            let answer = session.call(GetAdmissions(names::resource(session, &resource).await?)).await?;
            session.show(&answer, |all: AdmissionList| {
                let rows = all.admissions.iter().map(|admission| {
                    [
                        cell(&admission.network),
                        cell(&admission.email),
                        cell(print::moment(admission.created_at)),
                        cell(print::moment(admission.expires_at)),
                    ]
                });
                print::table(["NETWORK", "ADMITTED BY", "SINCE", "UNTIL"], rows)
            })
        }
        Verb::End { resource, network } => {
            let id = names::resource(session, &resource).await?;
            session.done(&session.call(DeleteAdmission(id, network)).await?)
        }
    }
}

/// Returns the admitted networks for `access show`.
pub(super) async fn line(session: &Session, resource: ResourceId) -> String {
    let answer = session.call(GetAdmissions(resource)).await;
    let all = answer.and_then(|answer| session.parse::<AdmissionList>(&answer));
    let mut networks: Vec<String> =
        all.into_iter().flat_map(|all| all.admissions).map(|one| one.network).collect();
    networks.dedup();
    let more = networks.split_off(networks.len().min(NAMED_MAX)).len();
    networks.extend((more > 0).then(|| format!("{more} more")));
    list(&networks)
}
