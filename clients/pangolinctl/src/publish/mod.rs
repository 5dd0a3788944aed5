//! `pangolinctl publish`: from nothing to an application that answers under its name.
//!
//! The node plans and makes the change. After that, `wait` tries the application through every node, with `connect` for ports
//! and `name` for DNS and the certificate. `first_page` judges the response. `network` reports a network, which has no targets.

mod connect;
mod first_page;
mod name;
pub(crate) mod network;
mod remove;
mod request;
mod wait;

use std::{net::SocketAddrV4, time::Duration};

use clap::Args;
use ipnet::{IpNet, Ipv4Net};
use pangolin_core::{
    HostName,
    model::{PortRange, ProxyVersion},
    values::{
        shell_word,
        typed::{self, host_name},
    },
};
use pangolin_wire::{
    Address, CatalogueEntry, CreateInvitation, CreatedInvitation, Published, ServiceAddress, Site,
    WantedPorts,
    endpoints::{PutInvitation, PutPublication},
};
pub(crate) use remove::{Unpublish, unpublish};
use serde_json::{Value, json};
use wait::{Check, Found};

use crate::{
    args::duration,
    catalogue,
    failure::Failure,
    port::{admit_seconds, firewall_reminder},
    print,
    secret::Pin,
    session::Session,
    settings::Options,
    target_tls::TargetTls,
};

/// How long to wait for a connector that has to be installed first.
const CONNECTOR_PATIENCE: Duration = Duration::from_secs(600);
/// How long to wait for the application once its site is connected.
const APPLICATION_PATIENCE: Duration = Duration::from_secs(120);
/// How long to wait for a public certificate after that. It usually takes seconds.
const CERTIFICATE_PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
A web application. Visitors sign in with their accounts:
  pangolinctl publish wiki.lab.example.com --site home --to http://10.0.0.5:8080
A known application, with what to set in it:
  pangolinctl publish photos.lab.example.com --app immich --to http://10.0.0.5:2283
With a PIN instead:
  pangolinctl publish nas.lab.example.com --site home --to https://nas.lan:5001 --pin
An application on the host of this node:
  pangolinctl publish grafana.lab.example.com --here --to http://127.0.0.1:3000
A new address for a published name:
  pangolinctl publish wiki --to http://10.0.0.6:8080 --replace
Another address for one path:
  pangolinctl publish wiki --path /api --to http://10.0.0.7:9000
A port or a whole network, only for people in the VPN:
  pangolinctl publish nas.lab.example.com --to tcp://10.0.0.7:22 --private
  pangolinctl publish lan.lab.example.com --site home --network 10.0.0.0/24 --private
A port, only for clients in one network:
  pangolinctl publish ssh.lab.example.com --to tcp://10.0.0.9:22 --port 2222 --allow 198.51.100.0/24
For everyone on the internet, without a sign-in:
  pangolinctl publish lab.example.com --alias www.lab.example.com --to http://10.0.0.5:80 --public
  pangolinctl publish games.lab.example.com --to udp://10.0.0.9:27015-27020 --public

The organisation, domain, site, resource, target and ports are created if they do not exist, so you can repeat the \
command. It asks before it creates a second site, or a domain outside the cluster's zone.")]
pub(crate) struct Publish {
    /// Name for visitors, such as wiki.lab.example.com, or the short name of a published one
    #[arg(value_parser = host_name)]
    name: HostName,
    /// Also publish it under this name, in a domain of the same organisation (can be repeated)
    #[arg(long, value_name = "HOST", value_parser = host_name)]
    alias: Vec<HostName>,
    /// Site from which the application can be reached: name or id [default: the only site, or that of the name]
    #[arg(long)]
    site: Option<String>,
    /// Address of the application as seen from the site: http://HOST:PORT, https://, h2c://, tcp:// or udp://
    ///
    /// With the last two, PORT can be a range such as 27015-27020. A published name keeps its address by default.
    #[arg(long, value_name = "URL")]
    to: Option<ServiceAddress>,
    /// Apply the settings for a known application, such as immich, and print what to set in it
    #[arg(long, value_name = "APPLICATION", conflicts_with = "network")]
    app: Option<String>,
    /// Use the address only for requests below this path, such as /api
    #[arg(long, conflicts_with = "network")]
    path: Option<String>,
    /// Send this Host header to the application. '' resets it [default: the name that visitors use]
    #[arg(long, value_name = "HOST", conflicts_with = "network")]
    host_header: Option<String>,
    /// Send the visitor's address to a tcp:// or udp:// service, which must expect this version of the PROXY protocol
    #[arg(long, value_name = "VERSION", value_parser = request::proxy_version(), conflicts_with = "network")]
    proxy_protocol: Option<ProxyVersion>,
    /// Instead of --to, publish this network or address of the site in the VPN, such as 10.0.0.0/24. Needs --private
    #[arg(long, value_name = "NETWORK", value_parser = network::addresses)]
    #[arg(conflicts_with_all = ["to", "alias", "port", "allow", "here", "public", "pin", "pin_file", "add"])]
    network: Option<Ipv4Net>,
    /// Open only these ports of the network, such as 22 or 8000-8100/udp (can be repeated). A published network keeps its own [default: all]
    #[arg(long, value_name = "RANGE", conflicts_with = "to")]
    network_port: Vec<PortRange>,
    /// Open all ports of the network again
    #[arg(long, conflicts_with_all = ["to", "network_port"])]
    all_network_ports: bool,
    /// Open this address and port of the network although a published target has them. The access settings of its
    /// application don't apply there (can be repeated)
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = network::target, conflicts_with = "to")]
    include_target: Vec<SocketAddrV4>,
    /// Exclude all published targets from the network again
    #[arg(long, conflicts_with_all = ["to", "include_target"])]
    no_include_target: bool,
    /// Open this port on the nodes for tcp:// or udp://, or the range that starts with it [default: the port of --to]
    #[arg(long)]
    port: Option<WantedPorts>,
    /// Allow only clients from this network to connect to tcp:// or udp:// (can be repeated)
    #[arg(long, value_name = "NETWORK", value_parser = typed::network, conflicts_with = "public")]
    allow: Vec<IpNet>,
    /// Let members admit their network to tcp:// or udp:// for this time, such as 12h
    #[arg(long, value_name = "TIME", value_parser = admit_seconds, conflicts_with_all = ["public", "private", "network"])]
    admit: Option<u32>,
    /// The application runs on this host, which is a node: allow exactly its address and port. Needs root
    #[arg(long)]
    here: bool,
    /// Confirm that anyone who can reach the name can use the application
    #[arg(long, conflicts_with_all = ["pin", "pin_file"])]
    public: bool,
    /// Only people with access reach it, through the VPN. At first, these are the members of the organisation
    #[arg(long, conflicts_with_all = ["public", "pin", "pin_file"])]
    private: bool,
    #[command(flatten)]
    pin: Pin,
    /// Add the address if the name already points to others
    #[arg(long)]
    add: bool,
    /// Use the address instead of those to which the name or the port points. Targets for certain paths stay
    #[arg(long, conflicts_with = "add")]
    replace: bool,
    #[command(flatten)]
    tls: Options<TargetTls>,
    /// How long to wait for the connector and the application [default: 10m, and 2m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
    /// Don't wait until the application answers
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

pub(crate) async fn run(session: &Session, args: &Publish) -> Result<(), Failure> {
    let entry = match &args.app {
        Some(name) => Some(catalogue::find(session, name).await?),
        None => None,
    };
    let pin = args.pin.choose()?;
    let mut body = request::publication(session, args).await?;
    body.app = entry.as_ref().map(|entry| entry.id.clone());
    body.pin = pin.as_ref().map(|chosen| chosen.pin.clone());
    let org = request::org(session, &body.full_domain).await?;
    // Nothing that the test needs may fail after the change.
    let places = if args.network.is_none() { wait::places(session).await? } else { Vec::new() };
    let ca = wait::extra_ca(session, args.no_wait)?;

    let answer = session.send(PutPublication(org), &body).await?;
    let published: Published = session.parse(&answer)?;
    let new_pin = pin.filter(|chosen| chosen.is_new && published.has_new_pin).map(|chosen| chosen.pin);
    if !session.is_json() {
        let created = published.created.iter().map(|kind| creation(&published, kind, args.private));
        let pin = new_pin.iter().map(|pin| format!("PIN for visitors: {pin}. It is shown only once."));
        created.chain(published.remarks.iter().cloned()).chain(pin).for_each(|line| print::remark(&line));
        session.announce_deadline();
    }
    let Some(target) = &published.target else {
        return Box::pin(network::report(session, args, &published)).await;
    };
    let check = Check {
        session,
        published: &published,
        target,
        places,
        ports: published.ports.as_deref().map(str::parse).transpose().map_err(Failure::new)?,
        ca,
        is_private: args.private,
        ends_at_refusal: session.is_watched() && args.wait.is_none(),
    };
    Box::pin(check_and_report(&check, args, entry.as_ref(), new_pin, answer.warnings)).await
}

/// Describes a new object. A terminal gets terms with their meaning, and programs get IDs.
fn creation(published: &Published, kind: &str, is_private: bool) -> String {
    let Published { org_id: org, domain, site, resource, .. } = published;
    let (id, host) = (resource.resource_id, &resource.full_domain);
    match (kind, print::on_terminal(), &published.target, &published.ports) {
        ("organisation", true, ..) => {
            format!("organisation {org} created: it contains your sites and applications")
        }
        ("organisation", false, ..) => format!("org {org} created"),
        ("domain", true, ..) => format!("domain {domain} created"),
        ("domain", false, ..) => format!("domain {domain} created with id {}", resource.domain_id),
        ("site", true, ..) => {
            format!("site {} created: the network in which the application runs", site.nice_id)
        }
        ("site", false, ..) => format!("site {} created with id {}", site.nice_id, site.site_id),
        ("resource", true, ..) => format!("application {host} created"),
        ("resource", false, ..) => format!("resource {host} created with id {id}"),
        ("target", true, Some(target), _) => {
            format!("target {} created: the address to which {host} leads", Address::from(target))
        }
        ("target", false, Some(target), _) => {
            format!("target {} created with id {}", Address::from(target), target.target_id)
        }
        ("port", _, _, Some(ports)) if is_private => format!("{ports} opened inside the VPN"),
        ("port", _, _, Some(ports)) => format!("{ports} opened on every node. {}", firewall_reminder(ports)),
        _ => format!("{kind} created"),
    }
}

/// Waits until the application answers, and prints the result. `printed` are the warnings so far.
async fn check_and_report(
    check: &Check<'_>,
    args: &Publish,
    entry: Option<&CatalogueEntry>,
    new_pin: Option<String>,
    printed: Vec<String>,
) -> Result<(), Failure> {
    let Check { session, published, target, .. } = *check;
    let resource = &published.resource;
    let is_missing = published.site.local.is_none() && published.site.connector.is_none();
    let invitation = if is_missing { Some(invite(session, &published.site).await?) } else { None };
    // A program has to see the invitation before anything can answer.
    let waits = !(args.no_wait || (session.is_json() && is_missing));
    if waits && is_missing {
        let patience = args.wait.unwrap_or(CONNECTOR_PATIENCE);
        interruptible(session, wait::connector(session, &published.site, patience)).await?;
    }
    // The steps need the address of the connector. They come before the test, because the application might answer only after them.
    let mut setup = None;
    if let Some(entry) = entry {
        let setup = setup.insert(catalogue::setup(session, resource.resource_id, entry).await?);
        if !session.is_json() {
            catalogue::print_setup(session, setup, entry, &shell_word(&resource.full_domain));
        }
    }
    if waits && target.tls_verify {
        let advice = entry.and_then(|entry| entry.own_certificate.as_deref());
        crate::target_tls::settle(session, target.target_id, advice).await?;
    }
    let (found, warnings) =
        if waits { Some(until_it_answers(check, args.wait).await?) } else { None }.unzip();
    let mut warnings = warnings.unwrap_or_default();
    let has_first_page = waits && check.ports.is_none() && target.path.is_none();
    let page = if has_first_page { first_page::test(session, resource).await } else { None };
    let has_steps = setup.as_ref().is_some_and(|setup| !setup.steps.is_empty());
    warnings.extend(page.as_ref().and_then(|page| first_page::warning(page, resource, has_steps)));
    if session.is_json() {
        let mut result = json!({
            "url": check.url(),
            "orgId": published.org_id,
            "domain": published.domain,
            "siteId": published.site.site_id,
            "resourceId": resource.resource_id,
            "targetId": target.target_id,
            "access": resource.access,
            "newPin": new_pin,
            "created": published.created,
            "invitation": invitation.map(|invitation| invitation.invitation),
            "nodes": found.as_deref().map_or(Value::Null, wait::as_json),
            "firstPage": page.as_ref().map(first_page::as_json),
            "warnings": Vec::from_iter(printed.iter().chain(&warnings)),
        });
        if let Some(setup) = &setup {
            result["setup"] = crate::session::json(setup)?;
        }
        return session.print_json(&result);
    }
    if entry.is_none()
        && let Some(suggestion) = page.and_then(|page| first_page::suggestion(&page, resource))
    {
        print::remark(&suggestion);
    }
    session.warn(&warnings);
    print::line(&check.url())
}

/// Waits for the application. Returns what was found, and warnings.
async fn until_it_answers(
    check: &Check<'_>,
    patience: Option<Duration>,
) -> Result<(Vec<(String, Found)>, Vec<String>), Failure> {
    let working = async {
        let found = check.application(patience.unwrap_or(APPLICATION_PATIENCE)).await?;
        let mut warnings = check.unchecked(&found);
        let patience = patience.map_or(CERTIFICATE_PATIENCE, |time| time.min(CERTIFICATE_PATIENCE));
        if !check.is_private {
            warnings.extend(name::warning(check, patience).await?);
        }
        Ok((found, warnings))
    };
    interruptible(check.session, Box::pin(working)).await
}

/// Waits for a result, until the user interrupts the command, or until the deadline of its change.
async fn interruptible<T>(
    session: &Session,
    working: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let time = session.revert_after();
    tokio::select! {
        result = working => result,
        () = tokio::time::sleep(time.unwrap_or_default()), if time.is_some() => {
            Err(Failure::unavailable("stopped waiting, because the time of --revert-after has passed")
                .hint("To see whether the change was reverted, run `pangolinctl pending --ended`."))
        }
        _ = tokio::signal::ctrl_c() => Err(Failure::unavailable("interrupted: what was created stays")
            .code("interrupted")
            .hint("Repeat the command to wait again.")),
    }
}

/// Creates an invitation for the connector of a site, and prints how to use it.
async fn invite(session: &Session, site: &Site) -> Result<CreatedInvitation, Failure> {
    let request = CreateInvitation::default();
    let answer = session.send_without_deadline(PutInvitation(site.site_id), &request).await?;
    let invitation: CreatedInvitation = session.parse(&answer)?;
    if !session.is_json() {
        print::remark(&format!(
            "\nThe site {} has no connector yet. {}\n",
            site.nice_id,
            crate::site::instructions(&invitation)
        ));
    }
    Ok(invitation)
}
