//! Shows and changes access settings.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use pangolin_core::{ResourceId, model::access::VpnAccess};
use pangolin_core::{access::summary::AccessSummary, model::access::AccessKeyKind, values::CollectMap};
use pangolin_wire::{
    AccessMode, NameList, OidcClient, ResourceAccess, SetAccess,
    endpoints::{GetAccess, GetOidc, PostAccess, PostAccessPreview},
};
use serde_json::Value;

use super::{
    Limit,
    rules::{RuleOptions, lines, numbered},
    users::{self, NamedUsers},
};
use crate::{
    failure::Failure,
    history::preview_text,
    names,
    port::admit_seconds,
    print::{self, list, or_dash, yes},
    secret::{self, ChosenPin, Pin},
    session::Session,
};

/// The column in which `show` starts the values.
const COLUMN: usize = 14;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl access set wiki --sign-in
  pangolinctl access set wiki --user ada@example.com --user bob@example.com --second-factor
  pangolinctl access set wiki --guest joe@example.org --guest \"*@partner.example\"
  pangolinctl access set wiki --pin
  pangolinctl access set wiki --basic ada
  pangolinctl access set wiki --rule \"10 deny country not DE,AT\" --rule \"20 allow net 10.0.0.0/8\"
  pangolinctl access set wiki --no-rule 20 --no-pin
  pangolinctl access set wiki --public

A rule consists of a number, an action and conditions. The rule with the lowest number is checked first. `deny` refuses the \
request, `allow` gives access without signing in, `pass` continues with the access methods, and `off` does nothing. \
Conditions are net, country, asn, site, method, path, time and device, joined with `and`. `not` after the kind negates a condition. \
For rules that apply to all applications, see `pangolinctl org rules`.")]
pub(crate) struct Set {
    /// Resource: id, host or short name
    resource: String,
    /// Change nothing, but show whom the change would have refused or admitted in the last day
    #[arg(long)]
    preview: bool,
    /// Give everyone access, unless a rule denies it. This removes all users, roles and guests. With an OIDC client, users
    /// and roles stay, and decide who gets tokens
    #[arg(long, conflicts_with_all = ["pin", "pin_file", "password", "password_file", "basic", "sign_in", "user", "role", "guest"])]
    public: bool,
    /// Require PIN, password, Basic credentials, a share link or a token again
    #[arg(long, visible_alias = "protected", conflicts_with = "public")]
    no_public: bool,
    /// Give all members of the organisation access after signing in with their account
    #[arg(long)]
    sign_in: bool,
    /// Give a user access after signing in: id or e-mail address (can be repeated). Replaces all users and roles
    #[arg(long, value_name = "USER")]
    user: Vec<String>,
    /// Give users with a role access after signing in: id or name (can be repeated). Replaces all users and roles
    #[arg(long, value_name = "ROLE")]
    role: Vec<String>,
    /// Require a second factor of these users. This stays when you replace the users
    #[arg(long)]
    second_factor: bool,
    /// Stop requiring a second factor of these users
    #[arg(long, conflicts_with_all = ["second_factor", "no_sign_in"])]
    no_second_factor: bool,
    /// Remove the access of all users
    #[arg(long, conflicts_with_all = ["sign_in", "user", "role", "second_factor"])]
    no_sign_in: bool,
    /// Give people without an account access with a code sent by mail: email address, or *@DOMAIN (can be repeated).
    /// Replaces all guests
    #[arg(long, value_name = "EMAIL")]
    guest: Vec<String>,
    /// Remove the access of all guests
    #[arg(long, conflicts_with = "guest")]
    no_guest: bool,
    /// Require a known device, in addition to the other settings
    #[arg(long)]
    device: bool,
    /// Stop requiring a known device
    #[arg(long, conflicts_with = "device")]
    no_device: bool,
    /// Accept the VPN profile of a user with access, instead of a sign-in
    #[arg(long, conflicts_with_all = ["public", "vpn_only", "no_vpn"])]
    vpn: bool,
    /// Accept only requests that come through the VPN
    #[arg(long, conflicts_with_all = ["public", "no_vpn"])]
    vpn_only: bool,
    /// Stop accepting or requiring VPN profiles. Private ports stay private
    #[arg(long)]
    no_vpn: bool,
    /// Let users with access admit their whole network for this time, such as 12h
    #[arg(long, value_name = "TIME", value_parser = admit_seconds, conflicts_with_all = ["public", "no_admit"])]
    admit: Option<u32>,
    /// End all admissions of networks
    #[arg(long)]
    no_admit: bool,
    #[command(flatten)]
    pin: Pin,
    /// Remove the PIN
    #[arg(long, conflicts_with_all = ["pin", "pin_file"])]
    no_pin: bool,
    /// Set a password that several people share, and ask for it
    #[arg(long)]
    password: bool,
    /// Set the password in this file (- reads standard input)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Remove the password
    #[arg(long, conflicts_with_all = ["password", "password_file"])]
    no_password: bool,
    /// Set the Basic credentials of a user, for programs and browsers, and ask for the password
    #[arg(long, value_name = "USER")]
    basic: Option<String>,
    /// Read the password of that user from this file (- reads standard input)
    #[arg(long, value_name = "FILE", requires = "basic")]
    basic_file: Option<PathBuf>,
    /// Remove the Basic credentials of a user (can be repeated)
    #[arg(long, value_name = "USER")]
    no_basic: Vec<String>,
    #[command(flatten)]
    rules: RuleOptions,
    /// Exempt the application from the rules of its organisation
    #[arg(long)]
    skip_org_rules: bool,
    /// Apply the rules of its organisation again
    #[arg(long, conflicts_with = "skip_org_rules")]
    no_skip_org_rules: bool,
    /// Allow scripts of another site, such as https://app.example.com (can be repeated). Replaces all origins
    #[arg(long, value_name = "ORIGIN")]
    origin: Vec<String>,
    /// Remove all origins
    #[arg(long, conflicts_with = "origin")]
    no_origin: bool,
    /// How long an isolated node accepts credentials that might have been revoked, or unlimited [default: 1h]
    #[arg(long, value_name = "TIME")]
    grace: Option<Limit>,
    /// Most requests per minute of one client at each node
    #[arg(long, value_name = "NUMBER")]
    rate: Option<u32>,
    /// Remove the limit of requests
    #[arg(long, conflicts_with = "rate")]
    no_rate: bool,
    /// Most requests per minute of one client at all nodes together
    #[arg(long, value_name = "NUMBER")]
    cluster_rate: Option<u32>,
    /// Remove the limit of requests at all nodes together
    #[arg(long, conflicts_with = "cluster_rate")]
    no_cluster_rate: bool,
}

impl Set {
    /// The request for the resource `id`. Asks for passwords.
    async fn request(
        &self,
        session: &Session,
        id: ResourceId,
    ) -> Result<(SetAccess, Option<ChosenPin>), Failure> {
        let rules = self.rules.changes()?;
        let sign_in = self.users().request(session, id).await?;
        let pin = self.pin.choose()?;
        let password = match self.password || self.password_file.is_some() {
            true => Some(secret::choose("password", self.password_file.as_deref(), "--password-file")?),
            false => None,
        };
        let mut basic: BTreeMap<_, _> = self.no_basic.iter().map(|user| (user.clone(), None)).collect_map();
        if let Some(user) = &self.basic {
            let what = format!("password of {user}");
            basic.insert(
                user.clone(),
                Some(secret::choose(&what, self.basic_file.as_deref(), "--basic-file")?),
            );
        }
        let request = SetAccess {
            access: match (self.public, self.no_public) {
                (true, _) => Some(AccessMode::Public),
                (_, true) => Some(AccessMode::Protected),
                _ => None,
            },
            pin: change(pin.as_ref().map(|chosen| chosen.pin.clone()), self.no_pin),
            password: change(password, self.no_password),
            basic,
            sign_in: change(sign_in, self.no_sign_in),
            guests: (self.no_guest || !self.guest.is_empty()).then(|| self.guest.iter().cloned().collect()),
            device: (self.device || self.no_device).then_some(self.device),
            vpn: [
                (self.vpn, VpnAccess::Also),
                (self.vpn_only, VpnAccess::Only),
                (self.no_vpn, VpnAccess::Off),
            ]
            .into_iter()
            .find_map(|(is_set, value)| is_set.then_some(value)),
            admit_seconds: change(self.admit, self.no_admit),
            rules,
            skip_org_rules: (self.skip_org_rules || self.no_skip_org_rules).then_some(self.skip_org_rules),
            origins: (self.no_origin || !self.origin.is_empty()).then(|| self.origin.clone()),
            isolated_grace_seconds: self.grace.map(|Limit(seconds)| seconds),
            requests_per_minute: change(self.rate, self.no_rate),
            cluster_requests_per_minute: change(self.cluster_rate, self.no_cluster_rate),
        };
        Ok((request, pin))
    }

    fn users(&self) -> NamedUsers<'_> {
        NamedUsers {
            members: self.sign_in,
            users: &self.user,
            roles: &self.role,
            second_factor: (self.second_factor || self.no_second_factor).then_some(self.second_factor),
            can_be_only_administrators: false,
        }
    }
}

/// A new value, the removal of the old one (`Some(None)`), or neither.
fn change<T>(new: Option<T>, is_removed: bool) -> Option<Option<T>> {
    if is_removed { Some(None) } else { new.map(Some) }
}

pub(super) async fn set(session: &Session, set: Set) -> Result<(), Failure> {
    let id = names::resource(session, &set.resource).await?;
    let (request, pin) = set.request(session, id).await?;
    if request == SetAccess::default() {
        return Err(Failure::usage("nothing to change").hint("See `pangolinctl access set --help`."));
    }
    if set.preview {
        let answer = session.send(PostAccessPreview(id), &request).await?;
        return session.show(&answer, |preview| format!("{}\n{}", preview_text(&preview), answer.message));
    }
    let names_people = matches!(request.sign_in, Some(Some(_))) || !set.guest.is_empty();
    let before: Option<ResourceAccess> = match names_people && session.is_watched() {
        true => Some(session.parse(&session.call(GetAccess(id)).await?)?),
        false => None,
    };
    let mut answer = session.send(PostAccess(id), &request).await?;
    let after: ResourceAccess = session.parse(&answer)?;
    let ResourceAccess { warnings, rules, org_rules, access_summary, .. } = &after;
    match pin.filter(|chosen| chosen.is_new) {
        Some(ChosenPin { pin, .. }) if session.is_json() => {
            answer.data["newPin"] = Value::String(pin);
            session.done(&answer)?;
        }
        // The PIN alone goes to stdout, so that it can be piped.
        Some(ChosenPin { pin, .. }) => {
            print::line(&pin)?;
            let is_plain = access_summary.ports.is_empty()
                && access_summary.web.as_ref().is_none_or(|web| !web.denies_all && !web.open_by_default);
            let words = if is_plain { " with this PIN. It is" } else { ". The PIN is" };
            print::remark(&format!("{}{words} shown only once.", answer.message));
        }
        None => session.done(&answer)?,
    }
    set.rules.print_readings(session, rules);
    let has_conditions = !rules.is_empty() || !org_rules.is_empty() || !access_summary.ports.is_empty();
    let shows_summary = session.is_watched() || (has_conditions && !session.is_json());
    if shows_summary && *access_summary != AccessSummary::default() {
        print::remark(&format!("who can get in: {access_summary}"));
    }
    if let Some(before) = before {
        print_people(&before, &after);
    }
    session.warn(warnings);
    Ok(())
}

/// Prints the people whose accounts give access after a change, and warns about those whom it has replaced.
fn print_people(before: &ResourceAccess, after: &ResourceAccess) {
    let mut removed: Vec<String> = Vec::new();
    if let Some(sign_in) = &after.sign_in {
        if !sign_in.people.names.is_empty() {
            let factor = if after.needs_second_factor { " with a second factor" } else { "" };
            print::remark(&format!("who can sign in{factor}: {}", sign_in.people));
        }
        removed.extend(before.sign_in.iter().flat_map(|earlier| users::replaced(earlier, sign_in)));
    }
    let guests = before.guests.iter().filter(|guest| !after.guests.contains(guest));
    removed.extend(guests.map(|guest| format!("guest {guest}")));
    if !removed.is_empty() {
        let removed: NameList = removed.into_iter().collect();
        let text = format!(
            "the new list replaces the previous one, so it has removed {removed}. To keep them, name all in one command"
        );
        print::warning(&text, false);
    }
}

pub(super) async fn show(session: &Session, resource: &str) -> Result<(), Failure> {
    let id = names::resource(session, resource).await?;
    let answer = session.call(GetAccess(id)).await?;
    let admitted = super::admissions::line(session, id).await;
    let temporary = crate::pending::rows(session, id).await;
    let mut client_row = None;
    if !session.is_json() && session.parse::<ResourceAccess>(&answer)?.oidc {
        let client: OidcClient = session.parse(&session.call(GetOidc(id)).await?)?;
        client_row = Some(("OIDC client", format!("{}, for the users above", client.client_id)));
    }
    session.show(&answer, |access: ResourceAccess| {
        let org_rules =
            if access.skip_org_rules { "exempt".to_owned() } else { lines(&access.org_rules, COLUMN) };
        let limits: Vec<String> = access.rule_limits.iter().map(|list| list.join("; ")).collect();
        let grace =
            access.isolated_grace_seconds.map_or("unlimited".to_owned(), |seconds| format!("{seconds} s"));
        let (links, tokens): (Vec<_>, Vec<_>) =
            access.access_keys.iter().partition(|key| key.kind == AccessKeyKind::Link);
        let with_keys = if access.access_keys.is_empty() { "" } else { "; also the links and tokens below" };
        let rows = [
            ("host", access.full_domain.to_string()),
            ("who gets in", format!("{}{with_keys}", access.access_summary)),
            ("access", print::word(access.access)),
            ("users", access.sign_in.as_ref().map_or_else(|| "-".to_owned(), users::describe)),
            ("people", or_dash(access.sign_in.as_ref().map(|sign_in| &sign_in.people))),
            ("guests", list(&access.guests)),
            ("PIN", yes(access.pin).to_owned()),
            ("password", yes(access.password).to_owned()),
            ("Basic users", list(&access.basic)),
            ("share links", lines(&super::keys::describe(links), COLUMN)),
            ("tokens", lines(&super::keys::describe(tokens), COLUMN)),
            ("known device", if access.device { "required" } else { "-" }.to_owned()),
            ("rules", lines(&numbered(&access.rules), COLUMN)),
            ("rule limits", lines(&limits, COLUMN)),
            ("org rules", org_rules),
            ("web by VPN", print::word(access.vpn)),
            ("VPN ports", list(&access.private_ports)),
            ("admit for", or_dash(access.admit_seconds.map(|seconds| format!("{seconds} s")))),
            ("admitted", admitted),
            ("origins", list(&access.origins)),
            ("isolated for", grace),
            ("requests/min", or_dash(access.requests_per_minute)),
            ("cluster rate", or_dash(access.cluster_requests_per_minute)),
            ("managed by", or_dash(access.managed_by)),
            ("restrictions", or_dash(Some(access.restrictions.join(", ")).filter(|text| !text.is_empty()))),
        ];
        print::pairs(rows.into_iter().chain(client_row).chain(temporary))
    })?;
    session.warn(&session.parse::<ResourceAccess>(&answer)?.warnings);
    Ok(())
}
