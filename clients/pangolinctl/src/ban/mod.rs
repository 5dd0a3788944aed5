//! `pangolinctl ban`: networks that are refused, and networks that automatic bans spare.

mod block_list;
mod list;

use std::{net::IpAddr, time::Duration};

use clap::{Args, Subcommand};
use pangolin_core::{Slug, state::rights::Right};
use pangolin_wire::{
    AddBan, CallerInfo, RemoveBan,
    endpoints::{
        BanQuery, GetBans, GetCaller, GetOrgBans, PostBanExemptionRemoval, PostBanRemoval,
        PostOrgBanExemptionRemoval, PostOrgBanRemoval, PutBan, PutBanExemption, PutOrgBan,
        PutOrgBanExemption,
    },
};

use crate::{args::duration, failure::Failure, print, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Ban a network or an address. Its open connections end
    ///
    /// With --org, the ban applies to the resources of this organisation. Without it, a ban by an administrator of the cluster
    /// applies to all resources and to the control host, even if PANGOLIN_ORG is set.
    Add {
        #[command(flatten)]
        entry: Entry,
        /// Accept a ban that contains your own address, or all addresses
        #[arg(long)]
        force: bool,
    },
    /// List bans, exemptions and scanners
    List {
        /// Show only what contains this address, also in block lists and the decisions of CrowdSec
        #[arg(value_parser = parse_address)]
        address: Option<IpAddr>,
    },
    /// Remove a ban. For an automatic ban, exempt the network until that ends
    Remove {
        /// The network or the address
        network: String,
    },
    /// Exempt a network or an address from automatic bans
    Exempt {
        #[command(flatten)]
        entry: Entry,
        /// Remove the exemption
        #[arg(long, conflicts_with_all = ["time", "reason"])]
        remove: bool,
    },
    /// Manage lists of banned networks, from files or URLs
    #[command(subcommand)]
    BlockList(block_list::Verb),
}

#[derive(Debug, Args)]
pub(crate) struct Entry {
    /// A network such as 198.51.100.0/24, or an address. An IPv6 address means its /64 network
    network: String,
    /// How long it lasts, such as 12h or 7d [default: until you remove it]
    #[arg(long = "for", value_parser = duration, value_name = "TIME")]
    time: Option<Duration>,
    /// Why it exists. Banned visitors can read the reason of their ban
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl Entry {
    fn into_request(self, force: bool) -> AddBan {
        AddBan {
            network: self.network,
            seconds: self.time.map(|time| time.as_secs()),
            reason: self.reason,
            force,
        }
    }
}

fn parse_address(text: &str) -> Result<IpAddr, &'static str> {
    text.trim().trim_matches(['[', ']']).parse().map_err(|_| "use one address, such as 203.0.113.7")
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let answer = match verb {
        Verb::BlockList(verb) => return block_list::run(session, verb).await,
        Verb::List { address } => {
            let query = BanQuery { address };
            let answer = match scope(session, Right::Read).await? {
                Some(org) => session.query(GetOrgBans(org), &query).await?,
                None => session.query(GetBans, &query).await?,
            };
            return list::show(session, &answer);
        }
        Verb::Add { entry, force } => {
            let request = entry.into_request(force);
            match scope(session, Right::Administer).await? {
                Some(org) => session.send(PutOrgBan(org), &request).await?,
                None => session.send(PutBan, &request).await?,
            }
        }
        Verb::Remove { network } => {
            let request = RemoveBan { network };
            match scope(session, Right::Administer).await? {
                Some(org) => session.send(PostOrgBanRemoval(org), &request).await?,
                None => session.send(PostBanRemoval, &request).await?,
            }
        }
        Verb::Exempt { entry, remove: false } => {
            let request = entry.into_request(false);
            match scope(session, Right::Administer).await? {
                Some(org) => session.send(PutOrgBanExemption(org), &request).await?,
                None => session.send(PutBanExemption, &request).await?,
            }
        }
        Verb::Exempt { entry, remove: true } => {
            let request = RemoveBan { network: entry.network };
            match scope(session, Right::Administer).await? {
                Some(org) => session.send(PostOrgBanExemptionRemoval(org), &request).await?,
                None => session.send(PostBanExemptionRemoval, &request).await?,
            }
        }
    };
    session.done(&answer)
}

/// Returns the organisation of a command, or `None` for the whole cluster. `PANGOLIN_ORG` counts only for callers without the
/// needed right for the cluster, so that a forgotten variable can't narrow a ban.
async fn scope(session: &Session, needed: Right) -> Result<Option<Slug>, Failure> {
    if session.is_org_typed {
        return Ok(session.org.clone());
    }
    let caller: CallerInfo = session.parse(&session.call(GetCaller).await?)?;
    if caller.cluster >= Some(needed) {
        if let Some(org) = session.org.as_ref().filter(|_| needed == Right::Administer) {
            let text =
                format!("PANGOLIN_ORG does not limit this command: for org {org} alone, use --org {org}");
            print::warning(&text, session.is_json());
        }
        return Ok(None);
    }
    let mut own = caller.orgs.into_iter().filter(|(_, right)| *right >= needed).map(|(org, _)| org);
    // Without any organisation, the API names the missing right.
    let org = session.org.clone().or_else(|| own.next());
    if session.org.is_none() && own.next().is_some() {
        return Err(Failure::usage("missing organisation: you have rights in several")
            .hint("Choose one with --org ORG or PANGOLIN_ORG."));
    }
    Ok(org)
}
