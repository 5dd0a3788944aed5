//! `pangolinctl publish`: from nothing to an application that answers under its name.

mod create;
mod wait;

use std::{net::IpAddr, time::Duration};

use clap::Args;
use pangolin_core::{HostName, typed::host_name};
use pangolin_wire::{
    AccessMode, Address, CreateInvitation, CreatedInvitation, JournalPage, Node, Site,
    endpoints::{GetJournal, GetNode, JournalQuery, PutInvitation},
};
use serde_json::{Value, json};

use crate::{args::duration, failure::Failure, print, secret::Pin, session::Session};
use create::Wanted;
use wait::{Check, Found};

/// How long to wait for a connector that has to be installed first.
const CONNECTOR_PATIENCE: Duration = Duration::from_secs(600);
/// How long to wait for the application once its site is connected. A public certificate takes about a minute.
const APPLICATION_PATIENCE: Duration = Duration::from_secs(120);
/// The architecture in the names of Debian packages.
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl publish wiki.lab.example.com --site home --to http://10.0.0.5:8080 --public
  pangolinctl publish nas.lab.example.com --site home --to https://nas.lan:5001 --pin
  pangolinctl publish grafana.lab.example.com --here --to http://127.0.0.1:3000 --public

The organisation, domain, site, resource and target are created if they do not exist. What exists is not changed, so \
you can repeat the command.")]
pub(crate) struct Publish {
    /// Name for visitors, such as wiki.lab.example.com
    #[arg(value_parser = host_name)]
    name: HostName,
    /// Site from which the application can be reached: name or id
    #[arg(long, required_unless_present = "here")]
    site: Option<String>,
    /// Address of the application as seen from the site: http://HOST:PORT, https:// or h2c://
    #[arg(long, value_name = "URL")]
    to: Address,
    /// The application runs on this host, which is a node: allow exactly its address and port. Needs root
    #[arg(long)]
    here: bool,
    /// Confirm that anyone who can reach the name can use the application
    #[arg(long, conflicts_with_all = ["pin", "pin_file"])]
    public: bool,
    #[command(flatten)]
    pin: Pin,
    /// Add the address if the name already leads to others
    #[arg(long)]
    add: bool,
    /// How long to wait for the connector and the application [default: 10m, and 2m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
    /// Don't wait until the application answers
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

pub(crate) async fn run(session: &Session, args: &Publish) -> Result<(), Failure> {
    let (host, (to, here)) = (&args.name, address(session, args)?);
    let site = match &args.site {
        Some(site) => site.clone(),
        None => this_node(session).await?,
    };
    let pin = args.pin.choose()?;
    let wanted =
        Wanted { host, site: &site, to: &to, add: args.add, here, public: args.public, pin: pin.as_ref() };
    let published = create::publish(session, &wanted).await?;
    if args.public && published.resource.access == AccessMode::Protected {
        let command = format!("pangolinctl access set {host} --public");
        session.warn([&format!("{host} existed already and stays protected. To make it public: {command}")]);
    }
    let check = Check::new(session, &published).await?;
    let is_missing = published.site.local.is_none() && published.site.connector.is_none();
    let invitation = if is_missing { Some(invite(session, &published.site).await?) } else { None };
    // A program has to see the invitation before anything can answer.
    let found = match args.no_wait || (session.is_json() && is_missing) {
        true => None,
        false => Some(until_it_answers(&check, is_missing, args.wait).await?),
    };
    let (found, warnings) = found.unzip();
    if session.is_json() {
        return print::json(&json!({
            "url": check.url(),
            "orgId": published.org,
            "domain": published.domain,
            "siteId": published.site.site_id,
            "resourceId": published.resource.resource_id,
            "targetId": published.target.target_id,
            "access": published.resource.access,
            "newPin": published.new_pin,
            "created": published.created,
            "invitation": invitation.map(|invitation| invitation.invitation),
            "nodes": found.as_deref().map_or(Value::Null, wait::as_json),
            "warnings": warnings.unwrap_or_default(),
        }));
    }
    session.warn(warnings.iter().flatten());
    print::line(&check.url())
}

/// The address of the application, if it can be published like this. If it runs on this host, its IP address as well.
fn address(session: &Session, args: &Publish) -> Result<(Address, Option<IpAddr>), Failure> {
    let (host, mut to) = (&args.name, args.to.clone());
    if to.host.eq_ignore_ascii_case(host.as_str()) {
        return Err(Failure::usage(format!("{host} cannot lead to itself"))
            .hint("Give --to the address of the application in the network of the site."));
    }
    if !args.here {
        return Ok((to, None));
    }
    if !session.is_local() {
        return Err(Failure::usage(
            "--here is for services of this host, not of the one that --endpoint names",
        ));
    }
    // This name has two addresses, and exactly one is allowed.
    if to.host == "localhost" {
        "127.0.0.1".clone_into(&mut to.host);
    }
    let ip = to.host.parse().map_err(|_| {
        Failure::usage(format!("{} is a name: with --here, use an address such as 127.0.0.1", to.host))
    })?;
    Ok((to, Some(ip)))
}

/// Waits for the connector, if it is missing, and for the application. Returns what was found, and warnings.
async fn until_it_answers(
    check: &Check<'_>,
    is_missing: bool,
    patience: Option<Duration>,
) -> Result<(Vec<(String, Found)>, Vec<String>), Failure> {
    let working = async {
        if is_missing {
            check.connector(patience.unwrap_or(CONNECTOR_PATIENCE)).await?;
        }
        let found = check.application(patience.unwrap_or(APPLICATION_PATIENCE)).await?;
        let warnings = check.warnings(&found).await?;
        Ok((found, warnings))
    };
    tokio::select! {
        result = working => result,
        _ = tokio::signal::ctrl_c() => Err(Failure::unavailable("interrupted: what was created stays")
            .code("interrupted")
            .hint("Repeat the command to wait again.")),
    }
}

/// Name of the node that is asked.
async fn this_node(session: &Session) -> Result<String, Failure> {
    let journal: JournalPage =
        session.parse(&session.query(GetJournal, &JournalQuery { limit: Some(1), after: None }).await?)?;
    let node: Node = session.parse(&session.call(GetNode(journal.node_id)).await?)?;
    Ok(node.name.to_string())
}

/// Creates an invitation for the connector of a site, and prints how to use it.
async fn invite(session: &Session, site: &Site) -> Result<CreatedInvitation, Failure> {
    let request = CreateInvitation { lifetime_seconds: None };
    let answer = session.send(PutInvitation(site.site_id), &request).await?;
    let invitation: CreatedInvitation = session.parse(&answer)?;
    if !session.is_json() {
        let (text, until) = (&invitation.invitation, print::moment(invitation.expires_at));
        let package = concat!("pangolin-connector_", env!("CARGO_PKG_VERSION"));
        print::remark(&format!(
            "\nThe site {} has no connector yet. On a Linux host in its network, run:\n\n  \
             sudo apt install ./{package}_{ARCHITECTURE}.deb\n  sudo pangolin-connector install {text}\n\n\
             The invitation works once, until {until}.\n",
            site.nice_id
        ));
    }
    Ok(invitation)
}
