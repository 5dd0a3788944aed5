//! `pangolinctl vpn`: gateways, and the profiles of people.

mod file;

use std::{
    collections::BTreeSet,
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use ipnet::IpNet;
use pangolin_wire::{
    CreateVpnProfile, CreatedVpnProfile, EnableVpn, User, VpnProfile, VpnProfileList, VpnStatus,
    endpoints::{
        DeleteUserCredential, DevicesQuery, GetOrgUsers, GetVpn, GetVpnProfiles, PostVpnProfileCompletion,
        PutVpn, PutVpnProfile,
    },
};
use qrcode::{EcLevel, QrCode, render::unicode::Dense1x2};

use crate::{
    args::duration,
    confirm::Confirmation,
    failure::Failure,
    names,
    print::{self, cell},
    secret,
    session::{Session, json},
};
use file::ProfileFile;
use pangolin_core::values::sort;

/// Most characters in the name of a network interface of Linux. `wg-quick` names the interface after the file.
const INTERFACE_NAME_MAX: usize = 15;

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Make up to three nodes gateways, or change them, and print the firewall rules
    Enable {
        /// Use this node: id or name (can be repeated) [default: the current gateways, and more nodes up to three]
        #[arg(long)]
        node: Vec<String>,
        /// Private /16 for the addresses inside the VPN [default: 100.88.0.0/16]
        #[arg(long)]
        network: Option<IpNet>,
        /// UDP port of the gateways [default: 51821]
        #[arg(long, value_parser = pangolin_wire::port_number)]
        port: Option<u16>,
    },
    /// Show the gateways
    Show,
    /// Create the WireGuard profile for a device of a person, and print it once
    Add(Add),
    /// Add the missing networks and gateways to a profile, and print its configuration. It keeps its key
    Complete {
        /// Id of the profile
        id: String,
        /// Update this file of the profile instead, such as lab.conf
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// List the profiles, with their last use at each gateway. With --org, only those of its members
    List {
        /// Only those with this text in their id, name or email address
        search: Option<String>,
    },
    /// Remove a profile. Its connections end immediately
    Remove {
        /// Id of the profile
        id: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// User: id or e-mail address
    user: String,
    /// Name of the device, such as phone
    #[arg(long)]
    name: String,
    /// Print a QR code for the WireGuard app
    #[arg(long, conflicts_with = "public_key")]
    qr: bool,
    /// Create this file, such as lab.conf
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Use the key that the device has created: the output of `wg pubkey`
    #[arg(long, value_name = "KEY")]
    public_key: Option<String>,
    /// How long the profile works [default: 365d]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    lifetime: Option<Duration>,
    /// Keep the DNS servers of the device. It then reaches only names in a delegated zone that have nothing public
    #[arg(long)]
    no_dns: bool,
    /// Route no networks of sites, so that the device reaches them only by name. Use it for a device inside such a network
    #[arg(long)]
    names_only: bool,
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Enable { node, network, port } => {
            let mut node_ids = Vec::new();
            for name in &node {
                node_ids.push(names::node(session, name).await?);
            }
            session.show(&session.send(PutVpn, &EnableVpn { node_ids, network, port }).await?, gateways)
        }
        Verb::Show => session.show(&session.call(GetVpn).await?, gateways),
        Verb::Add(args) => match &args.out {
            Some(path) => {
                secret::with_new_file(path, "--out", async |file| add(session, &args, Some(file)).await).await
            }
            None => add(session, &args, None).await,
        },
        Verb::Complete { id, file } => complete(session, &id, file.as_deref()).await,
        Verb::List { search } => list(session, search).await,
        Verb::Remove { id, confirmation } => {
            let profile = find(session, &id).await?;
            confirmation
                .ask_to_withdraw(&format!("remove the profile {} of {}", profile.name, profile.email))?;
            let credential = format!("vpn-{}", profile.profile_id);
            session.done(&session.call(DeleteUserCredential(profile.user_id, credential)).await?)
        }
    }
}

async fn find(session: &Session, id: &str) -> Result<VpnProfile, Failure> {
    // `user show` prints IDs with this prefix.
    let id = id.trim_start_matches("vpn-");
    let query = DevicesQuery { search: Some(id.to_owned()), ..DevicesQuery::default() };
    let found: VpnProfileList = session.parse(&session.query(GetVpnProfiles, &query).await?)?;
    found.profiles.into_iter().find(|profile| profile.profile_id == id).ok_or_else(|| {
        Failure::new(format!("there is no profile {id:?}"))
            .code("not_found")
            .hint("See `pangolinctl vpn list`.")
    })
}

async fn complete(session: &Session, id: &str, path: Option<&Path>) -> Result<(), Failure> {
    let before = find(session, id).await?;
    let file = path.map(|path| ProfileFile::read(path, &before)).transpose()?;
    let answer = session.call(PostVpnProfileCompletion(before.profile_id)).await?;
    let CreatedVpnProfile { profile, configuration, .. } = session.parse_exact(&answer)?;
    file.iter().try_for_each(|file| file.complete(&configuration))?;
    if session.is_json() {
        return print::json(&answer.data);
    }
    let advice = if file.is_some() {
        "Restart its tunnel, or import the file again."
    } else {
        print::line(configuration.trim_end())?;
        "On the device, replace the configuration with this one, but keep its PrivateKey. If it has no line DNS, omit that."
    };
    print::remark(&format!("Completed profile {}. {advice}", profile.profile_id));
    explain_networks(&profile);
    Ok(())
}

/// Prints which networks a profile routes, and what follows from that.
fn explain_networks(profile: &VpnProfile) {
    if !profile.networks.is_empty() {
        print::remark(&format!(
            "It routes {}. These addresses use one gateway, and have no failover; their names do.\n\
             A device that is in such a network itself sends its local traffic through the VPN. Switch its tunnel off \
             there, or create its profile with `vpn add --names-only`.",
            print::list(&profile.networks)
        ));
    }
}

async fn list(session: &Session, search: Option<String>) -> Result<(), Failure> {
    let mut answer =
        session.query(GetVpnProfiles, &DevicesQuery { search, ..DevicesQuery::default() }).await?;
    if let Some(org) = &session.org {
        let members: Vec<User> = names::entries(session, GetOrgUsers(org.clone()), "users").await?;
        let members: BTreeSet<_> = members.iter().map(|user| user.user_id).collect();
        let mut list: VpnProfileList = session.parse(&answer)?;
        list.profiles.retain(|profile| members.contains(&profile.user_id));
        list.pagination.total = list.profiles.len();
        answer.data = json(&list)?;
    }
    session.show(&answer, profiles)
}

fn gateways(VpnStatus { enabled, port, gateways, .. }: VpnStatus) -> String {
    if !enabled {
        return "The VPN is off. To use it: pangolinctl vpn enable".to_owned();
    }
    let rows = gateways
        .iter()
        .map(|one| [&one.name, &one.endpoint, &one.range, one.problem.as_deref().unwrap_or("-")].map(cell));
    format!(
        "{}\n\nAllow {port}/udp in the firewalls of these nodes and their providers, and forward it on any router in front of them:\n  \
         ufw allow {port}/udp\n  firewall-cmd --permanent --add-port={port}/udp && firewall-cmd --reload",
        print::table(["GATEWAY", "ENDPOINT", "RANGE", "PROBLEM"], rows)
    )
}

fn profiles(VpnProfileList { mut profiles, .. }: VpnProfileList) -> String {
    sort::by(&mut profiles, |one, other| (&one.email, &one.name).cmp(&(&other.email, &other.name)));
    let row = |profile: &VpnProfile| {
        let uses = profile
            .last_used
            .iter()
            .map(|used| format!("{} at {} from {}", print::moment(used.at), used.node, used.from));
        let expires = print::moment(profile.expires_at);
        let uses = print::list(&Vec::from_iter(uses));
        let shared = if profile.shared { ", on two devices" } else { "" };
        let missing = match profile.missing_networks.is_empty() {
            true => String::new(),
            false => format!(", lacks {}", print::list(&profile.missing_networks)),
        };
        let state = format!("{}{missing}{shared}", profile.state);
        [&profile.profile_id, &profile.email, &profile.name, &state, &expires, &uses].map(cell)
    };
    print::table(["PROFILE", "USER", "NAME", "STATE", "EXPIRES", "LAST USE"], profiles.iter().map(row))
}

async fn add(session: &Session, args: &Add, file: Option<File>) -> Result<(), Failure> {
    let request = CreateVpnProfile {
        name: args.name.clone(),
        public_key: args.public_key.clone(),
        lifetime_seconds: args.lifetime.map(|time| time.as_secs()),
        dns: Some(!args.no_dns),
        names_only: args.names_only,
    };
    let mut answer = session.send(PutVpnProfile(names::user(session, &args.user).await?), &request).await?;
    let CreatedVpnProfile { profile, configuration, .. } = session.parse_exact(&answer)?;
    if let Some(mut file) = file {
        file.write_all(configuration.as_bytes()).and_then(|()| file.sync_all()).map_err(|error| {
            Failure::new(format!("can't write the file: {error}")).hint(format!(
                "Run `pangolinctl vpn remove {}`, and add the device again.",
                profile.profile_id
            ))
        })?;
        answer.data["configuration"].take();
    }
    if let Some(warning) = args.out.as_deref().and_then(file_name_warning) {
        print::warning(&warning, session.is_json());
    }
    if session.is_json() {
        return print::json(&answer.data);
    }
    match QrCode::with_error_correction_level(&configuration, EcLevel::L) {
        Ok(code) if args.qr => {
            // Black on white, whatever the colours of the terminal.
            let lines: String = code
                .render::<Dense1x2>()
                .build()
                .lines()
                .map(|line| format!("\x1b[30;107m{line}\x1b[0m\n"))
                .collect();
            std::io::stdout()
                .write_all(lines.as_bytes())
                .map_err(|error| Failure::new(format!("can't print the code: {error}")))?;
        }
        _ if args.out.is_none() => print::line(configuration.trim_end())?,
        _ => {}
    }
    let advice = if args.public_key.is_some() {
        "Insert the private key of the device."
    } else {
        "Its key is shown only once."
    };
    print::remark(&format!(
        "Added profile {}, valid until {}. Import it in the WireGuard app. {advice}\n\
         Use one profile for each device: two devices with the same profile interrupt each other.",
        profile.profile_id,
        print::moment(profile.expires_at)
    ));
    explain_networks(&profile);
    Ok(())
}

/// Returns a warning if `wg-quick` refuses a file with this name.
fn file_name_warning(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_string_lossy();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_=+.-".contains(c);
    let is_interface =
        |stem: &str| (1..=INTERFACE_NAME_MAX).contains(&stem.len()) && stem.chars().all(is_plain);
    (!name.strip_suffix(".conf").is_some_and(is_interface)).then(|| {
        format!(
            "wg-quick refuses the file name {name:?}: rename it to at most {INTERFACE_NAME_MAX} letters, digits or hyphens \
             and .conf, such as lab.conf"
        )
    })
}

#[test]
fn names_that_wg_quick_refuses_get_a_warning() {
    for (path, is_refused) in [
        ("lab.conf", false),
        ("/home/ada/My Files/ada_laptop-2026.conf", false),
        ("ada_laptop-2026b.conf", true),
        ("Adas Notebook.conf", true),
        ("büro.conf", true),
        ("lab.CONF", true),
        (".conf", true),
        ("ada", true),
    ] {
        assert_eq!(file_name_warning(Path::new(path)).is_some(), is_refused, "{path}");
    }
}
