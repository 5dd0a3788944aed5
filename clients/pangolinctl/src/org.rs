//! `pangolinctl org`.

use clap::Subcommand;
use pangolin_core::{Slug, values::typed::short_name};
use pangolin_wire::{
    OrgLimits, OrgSignIn, SetOrgLimits, SetOrgSignIn, Update as _,
    endpoints::{GetOrgLimits, GetOrgSignIn, PostOrgLimits, PostOrgSignIn},
};

use crate::{
    access::rules::{self, RuleOptions},
    failure::Failure,
    print::{self, yes},
    session::Session,
    settings::Options,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show or change the limits of an organisation
    Limits {
        /// Short name
        id: Slug,
        #[command(flatten)]
        options: Options<SetOrgLimits>,
        /// Ports that the organisation can open, such as 1024-65535
        #[arg(long, value_name = "FIRST-LAST", value_parser = port_range, conflicts_with_all = ["limits.firstPort", "limits.lastPort"])]
        port_range: Option<(u16, u16)>,
    },
    /// Show or change what the organisation requires of users who sign in to its applications
    #[command(arg = crate::pending::option())]
    SignIn {
        /// Short name
        #[arg(value_parser = short_name)]
        id: Slug,
        #[command(flatten)]
        options: Options<SetOrgSignIn>,
    },
    /// Show or change the rules that apply to all applications of an organisation
    #[command(after_help = "Examples:
  pangolinctl org rules home --rule \"10 deny country not DE\" --preview
  pangolinctl org rules home --rule \"5 allow net 192.0.2.0/24\" --no-rule 20

Rules are written as for `access set`, but can only restrict access: `allow` only skips the later rules of the organisation. \
They never apply to the dashboard and the sign-in, nor to public ports. `access set NAME --skip-org-rules` exempts an application.")]
    #[command(arg = crate::pending::option().conflicts_with("preview"))]
    Rules {
        /// Short name
        #[arg(value_parser = short_name)]
        id: Slug,
        #[command(flatten)]
        options: RuleOptions,
        /// Change nothing, but show whom the change would have refused or admitted in the last day
        #[arg(long)]
        preview: bool,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Limits { id, options, port_range: None } if options.is_empty() => {
            session.show(&session.call(GetOrgLimits(id)).await?, limits)
        }
        Verb::Limits { id, options, port_range } => {
            let mut patch = options.patch(session).await?;
            if let Some((first, last)) = port_range {
                (patch["limits"]["firstPort"], patch["limits"]["lastPort"]) = (first.into(), last.into());
            }
            session.show(&session.send(PostOrgLimits(id), &SetOrgLimits::from_patch(patch)).await?, limits)
        }
        Verb::SignIn { id, options } => {
            let answer = if options.is_empty() {
                session.refuse_deadline()?;
                session.call(GetOrgSignIn(id)).await?
            } else {
                session.send(PostOrgSignIn(id), &options.body(session).await?).await?
            };
            session.show(&answer, |rules: OrgSignIn| {
                let limit = rules.session_limit_seconds;
                print::pairs([
                    ("second factor", yes(rules.second_factor).to_owned()),
                    ("session limit", limit.map_or("unlimited".to_owned(), |seconds| format!("{seconds} s"))),
                ])
            })
        }
        Verb::Rules { id, options, preview } => rules::of_org(session, id, &options, preview).await,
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
