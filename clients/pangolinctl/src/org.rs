//! `pangolinctl org`.

use clap::Subcommand;
use pangolin_core::{Slug, values::typed::short_name};
use pangolin_wire::{
    CreateOrg, Org, OrgLimits, OrgList, OrgSignIn, SetOrgLimits, SetOrgSignIn, UpdateOrg,
    endpoints::{
        DeleteOrg, GetOrg, GetOrgLimits, GetOrgSignIn, GetOrgs, PostOrg, PostOrgLimits, PostOrgSignIn, PutOrg,
    },
};

use crate::{
    access::Limit,
    confirm::Confirmation,
    failure::Failure,
    print::{self, cell, yes},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Create an organisation
    Create {
        /// Short name: a-z, 0-9 and hyphens
        id: Slug,
        /// Display name
        #[arg(long)]
        name: Option<String>,
    },
    /// List the organisations
    List,
    /// Show an organisation
    Show {
        /// Short name
        #[arg(value_parser = short_name)]
        id: Slug,
    },
    /// Rename an organisation
    Update {
        /// Short name; it can't be changed
        #[arg(value_parser = short_name)]
        id: Slug,
        /// New display name
        #[arg(long)]
        name: String,
    },
    /// Show or change the limits of an organisation
    Limits {
        /// Short name
        id: Slug,
        /// Maximum number of sites, domains, resources, targets, roles, API keys, DNS records, header fields,
        /// redirects, access settings and accounts at identity providers in total
        #[arg(long, value_name = "N")]
        objects: Option<u32>,
        /// Maximum number of open ports
        #[arg(long, value_name = "N")]
        ports: Option<u32>,
        /// Maximum number of provisioning keys
        #[arg(long, value_name = "N")]
        provisioning_keys: Option<u32>,
        /// Maximum number of certificates that the cluster orders for the organisation
        #[arg(long, value_name = "N")]
        certificates: Option<u32>,
        /// Ports that the organisation can open, such as 1024-65535
        #[arg(long, value_name = "FIRST-LAST", value_parser = port_range)]
        port_range: Option<(u16, u16)>,
    },
    /// Show or change what the organisation requires of users who sign in to its applications
    SignIn {
        /// Short name
        #[arg(value_parser = short_name)]
        id: Slug,
        /// Whether users need a second factor. PINs, shared passwords, Basic credentials and guests then give no access
        #[arg(long, value_name = "true|false")]
        second_factor: Option<bool>,
        /// How long after signing in users must sign in again, such as 12h, or unlimited
        #[arg(long, value_name = "TIME")]
        session_limit: Option<Limit>,
    },
    /// Delete an empty organisation
    Delete {
        /// Short name
        #[arg(value_parser = short_name)]
        id: Slug,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { id, name } => {
            session.done(&session.send(PutOrg, &CreateOrg { org_id: id, name }).await?)
        }
        Verb::List => session.show(&session.call(GetOrgs).await?, |orgs: OrgList| {
            let rows = orgs
                .orgs
                .iter()
                .map(|org| [cell(&org.org_id), cell(&org.name), cell(print::moment(org.created_at))]);
            print::table(["ORG", "NAME", "CREATED"], rows)
        }),
        Verb::Show { id } => session.show(&session.call(GetOrg(id)).await?, |org: Org| {
            print::pairs([
                ("org", org.org_id.to_string()),
                ("name", org.name),
                ("created", print::moment(org.created_at)),
            ])
        }),
        Verb::Update { id, name } => session.done(&session.send(PostOrg(id), &UpdateOrg { name }).await?),
        Verb::Limits { id, objects, ports, provisioning_keys, certificates, port_range } => {
            let (first_port, last_port) = port_range.unzip();
            let wanted =
                SetOrgLimits { objects, ports, provisioning_keys, certificates, first_port, last_port };
            let numbers = [objects, ports, provisioning_keys, certificates];
            let answer = if numbers.iter().all(Option::is_none) && port_range.is_none() {
                session.call(GetOrgLimits(id)).await?
            } else {
                session.send(PostOrgLimits(id), &wanted).await?
            };
            session.show(&answer, limits)
        }
        Verb::SignIn { id, second_factor, session_limit } => {
            let seconds = |limit: Limit| limit.0.map(|seconds| u32::try_from(seconds).unwrap_or(u32::MAX));
            let wanted = SetOrgSignIn { second_factor, session_limit_seconds: session_limit.map(seconds) };
            let answer = match wanted == SetOrgSignIn::default() {
                true => session.call(GetOrgSignIn(id)).await?,
                false => session.send(PostOrgSignIn(id), &wanted).await?,
            };
            session.show(&answer, |rules: OrgSignIn| {
                let limit = rules.session_limit_seconds;
                print::pairs([
                    ("second factor", yes(rules.second_factor).to_owned()),
                    ("session limit", limit.map_or("unlimited".to_owned(), |seconds| format!("{seconds} s"))),
                ])
            })
        }
        Verb::Delete { id, confirmation } => {
            confirmation.ask(&format!("delete the organisation {id}"))?;
            session.done(&session.call(DeleteOrg(id)).await?)
        }
    }
}

fn port_range(text: &str) -> Result<(u16, u16), String> {
    let range =
        text.split_once('-').and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
    range.ok_or_else(|| format!("invalid port range {text:?}: use a range such as 1024-65535"))
}

fn limits(limits: OrgLimits) -> String {
    let of = |used: u64, limit: u32| format!("{used} of {limit}");
    print::pairs([
        ("objects", of(limits.used.objects, limits.objects)),
        ("open ports", of(limits.used.ports, limits.ports)),
        ("provisioning keys", of(limits.used.provisioning_keys, limits.provisioning_keys)),
        ("certificates", of(limits.used.certificates, limits.certificates)),
        ("ports allowed", format!("{}-{}", limits.first_port, limits.last_port)),
    ])
}
