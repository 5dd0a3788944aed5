//! `pangolinctl publish`: from nothing to an application that answers under its name.
//!
//! `find` reads what exists, and `targets` decides what has to change, so that a refusal comes before any write.
//! `create` or `changes` then sends the request. After that, `wait` tries the application through every node, with
//! `connect` for ports and `name` for DNS and the certificate. `network` publishes a network, which has no targets.

mod changes;
mod connect;
mod create;
mod find;
mod name;
pub(crate) mod network;
mod ports;
mod remove;
mod targets;
mod wait;

use std::{
    net::{IpAddr, SocketAddrV4},
    time::Duration,
};

use clap::Args;
use ipnet::{IpNet, Ipv4Net};
use pangolin_core::{
    HostName,
    model::{PortRange, record::Method},
    values::typed::{self, host_name},
};
use pangolin_wire::{
    AccessMode, CreateInvitation, CreatedInvitation, JournalPage, Node, Site,
    endpoints::{GetJournal, GetNode, JournalQuery, PutInvitation},
};
use serde_json::{Value, json};

use crate::{
    args::duration,
    confirm::Confirmation,
    failure::Failure,
    print,
    secret::{ChosenPin, Pin},
    session::Session,
    settings::Options,
    target_tls::{TargetTls, check_roots},
};
use ports::{Ports, Service, WantedPorts};
pub(crate) use remove::{Unpublish, unpublish};
use targets::OnConflict;
use wait::{Check, Found};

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
With a PIN instead:
  pangolinctl publish nas.lab.example.com --site home --to https://nas.lan:5001 --pin
An application on the host of this node:
  pangolinctl publish grafana.lab.example.com --here --to http://127.0.0.1:3000
A new address for a published name:
  pangolinctl publish wiki.lab.example.com --to http://10.0.0.6:8080 --replace
A port or a whole network, only for people in the VPN:
  pangolinctl publish nas.lab.example.com --to tcp://10.0.0.7:22 --private
  pangolinctl publish lan.lab.example.com --site home --network 10.0.0.0/24 --private
A port, only for clients in one network:
  pangolinctl publish ssh.lab.example.com --to tcp://10.0.0.9:22 --port 2222 --allow 198.51.100.0/24
For everyone on the internet, without a sign-in:
  pangolinctl publish lab.example.com --alias www.lab.example.com --to http://10.0.0.5:80 --public
  pangolinctl publish games.lab.example.com --to udp://10.0.0.9:27015-27020 --public

The organisation, domain, site, resource, target and ports are created if they do not exist, so you can repeat the \
command. In a terminal, it asks before it creates a second site, or a domain outside the cluster's zone.")]
pub(crate) struct Publish {
    /// Name for visitors, such as wiki.lab.example.com
    #[arg(value_parser = host_name)]
    name: HostName,
    /// Also publish it under this name, in a domain of the same organisation (can be repeated)
    #[arg(long, value_name = "HOST", value_parser = host_name)]
    alias: Vec<HostName>,
    /// Site from which the application can be reached: name or id [default: the only site, or that of the name]
    #[arg(long)]
    site: Option<String>,
    /// Address of the application as seen from the site: http://HOST:PORT, https://, h2c://, tcp:// or udp://. With the
    /// last two, PORT can be a range such as 27015-27020
    #[arg(long, value_name = "URL", required_unless_present = "network")]
    to: Option<Service>,
    /// Instead of --to, publish this network or address of the site in the VPN, such as 10.0.0.0/24. Needs --private.
    /// Repeating the command replaces the network, its ports and its included targets
    #[arg(long, value_name = "NETWORK", value_parser = network::addresses)]
    #[arg(conflicts_with_all = ["to", "alias", "port", "allow", "here", "public", "pin", "pin_file", "add"])]
    network: Option<Ipv4Net>,
    /// Open only these ports of the network, such as 22 or 8000-8100/udp (can be repeated) [default: all]
    #[arg(long, value_name = "RANGE", conflicts_with = "to")]
    network_port: Vec<PortRange>,
    /// Open this address and port of the network although a published target has them. The access settings of its
    /// application don't apply there (can be repeated)
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = network::target, conflicts_with = "to")]
    include_target: Vec<SocketAddrV4>,
    /// Open this port on the nodes for tcp:// or udp://, or the range that starts with it [default: the port of --to]
    #[arg(long)]
    port: Option<WantedPorts>,
    /// Allow only clients from this network to connect to tcp:// or udp:// (can be repeated)
    #[arg(long, value_name = "NETWORK", value_parser = typed::network, conflicts_with = "public")]
    allow: Vec<IpNet>,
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
    #[command(flatten)]
    confirmation: Confirmation,
    /// How long to wait for the connector and the application [default: 10m, and 2m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
    /// Don't wait until the application answers
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

/// What to publish.
struct Wanted<'a> {
    host: &'a HostName,
    /// Further names. Those that the resource has already stay.
    aliases: &'a [HostName],
    /// None: the default site.
    site: Option<&'a str>,
    to: Service,
    /// The ports that the nodes open. None for a web application.
    ports: Option<Ports>,
    allow: &'a [IpNet],
    on_conflict: OnConflict,
    /// The application has this address on the host of the node that is asked.
    here: Option<IpAddr>,
    /// Without this and a PIN, members of the organisation sign in to a web application with their account.
    public: bool,
    /// Whether it is only for the VPN.
    private: bool,
    pin: Option<&'a ChosenPin>,
    /// The changes of the target's settings for TLS.
    tls: &'a Value,
}

pub(crate) async fn run(session: &Session, args: &Publish) -> Result<(), Failure> {
    if let Some(addresses) = args.network {
        return Box::pin(network::run(session, args, addresses)).await;
    }
    let service = args.to.as_ref().ok_or_else(|| Failure::usage("missing address: use --to or --network"))?;
    let host = &args.name;
    let (to, here) = address(session, args, service)?;
    let pin = args.pin.choose()?;
    let ports = public_ports(args, service, pin.is_some())?;
    let tls = &args.tls.patch(session).await?;
    let site = match &args.site {
        None if args.here => Some(this_node(session).await?.name.to_string()),
        site => site.clone(),
    };
    let on_conflict = match (args.add, args.replace) {
        (true, _) => OnConflict::Add,
        (_, true) => OnConflict::Replace,
        _ => OnConflict::Refuse,
    };
    let site = site.as_deref();
    let pin = pin.as_ref();
    let Publish { allow, public, .. } = args;
    let wanted = Wanted {
        host,
        aliases: &args.alias,
        site,
        to,
        ports,
        allow,
        on_conflict,
        here,
        public: *public,
        private: args.private,
        pin,
        tls,
    };
    let plan = find::plan(session, &wanted).await?;
    if plan.steps.iter().any(|step| step.existing.as_ref().is_none_or(|target| !target.tls_verify)) {
        check_roots(tls)?;
    }
    plan.doubts.iter().try_for_each(|doubt| args.confirmation.confirm(doubt))?;
    let nodes = wait::places(session).await?;
    let ca = wait::extra_ca(session, args.no_wait)?;
    let published = Box::pin(create::publish(session, &wanted, &plan)).await?;
    announce_deadline(session);
    if args.public && ports.is_none() && published.resource.access == AccessMode::Protected {
        let command = format!("pangolinctl access set {host} --public");
        session.warn([&format!("{host} existed already and stays protected. To make it public: {command}")]);
    }
    let is_weaker = !published.target.tls_verify && plan.steps.iter().any(|step| step.was_verified);
    let unverified = (is_weaker && tls["tlsVerify"] != false).then(|| {
        format!(
            "{} is not verified, unlike an earlier target of {host}. To verify it, use https:// with --tls-verify or --tls-roots",
            wanted.to.address
        )
    });
    session.warn(&unverified);
    let check = Check { session, published: &published, places: nodes, ports, ca, is_private: args.private };
    let is_missing = published.site.local.is_none() && published.site.connector.is_none();
    let invitation = if is_missing { Some(invite(session, &published.site).await?) } else { None };
    // A program has to see the invitation before anything can answer.
    let found = match args.no_wait || (session.is_json() && is_missing) {
        true => None,
        false => Some(until_it_answers(&check, is_missing, args.wait).await?),
    };
    let (found, warnings) = found.unzip();
    if session.is_json() {
        return session.print_json(&json!({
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
            "warnings": Vec::from_iter(unverified.iter().chain(warnings.iter().flatten())),
        }));
    }
    session.warn(warnings.iter().flatten());
    print::line(&check.url())
}

/// The address of the application, if it can be published like this. If it runs on this host, its IP address as well.
fn address(
    session: &Session,
    args: &Publish,
    service: &Service,
) -> Result<(Service, Option<IpAddr>), Failure> {
    let host = &args.name;
    let range = service.range;
    let mut to = service.address.clone();
    if to.host.eq_ignore_ascii_case(host.as_str()) {
        return Err(Failure::usage(format!("{host} cannot point to itself"))
            .hint("Give --to the address of the application in the network of the site."));
    }
    if !args.here {
        return Ok((Service { address: to, range }, None));
    }
    if session.revert_after().is_some() {
        return Err(Failure::usage("a deadline can't revert --here, which also changes a file on this host").hint(
            "Publish it with limited access, and without --revert-after. To open it for a while, use that option with \
             `pangolinctl access set` or `pangolinctl port open`.",
        ));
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
    Ok((Service { address: to, range }, Some(ip)))
}

/// Returns the ports that the nodes open, and checks that the options fit the kind of service.
fn public_ports(args: &Publish, service: &Service, has_pin: bool) -> Result<Option<Ports>, Failure> {
    if !args.tls.is_empty() && service.address.method != Method::Https {
        return Err(Failure::usage(
            "--tls-verify, --tls-roots and --tls-server-name need --to https://HOST:PORT",
        ));
    }
    if service.is_web() {
        return match args.port.is_none() && args.allow.is_empty() {
            true => Ok(None),
            false => Err(Failure::usage("--port and --allow need --to tcp://HOST:PORT or udp://HOST:PORT")
                .hint("For the access to a web application, see `pangolinctl access set --help`.")),
        };
    }
    if has_pin || !args.public && !args.private && args.allow.is_empty() {
        return Err(Failure::usage("accounts and PINs can't protect a TCP or UDP port")
            .hint("Use --public if anyone can connect, --allow NETWORK to limit the clients, or --private for the VPN."));
    }
    service.public_ports(args.port).map(Some).map_err(Failure::usage)
}

/// Waits for the connector, if it is missing, and for the application. Returns what was found, and warnings.
async fn until_it_answers(
    check: &Check<'_>,
    is_missing: bool,
    patience: Option<Duration>,
) -> Result<(Vec<(String, Found)>, Vec<String>), Failure> {
    let working = async {
        if is_missing {
            wait::connector(check.session, &check.published.site, patience.unwrap_or(CONNECTOR_PATIENCE))
                .await?;
        }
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

/// Prints the deadline before the command starts to wait. JSON has it in the result.
fn announce_deadline(session: &Session) {
    if !session.is_json() {
        session.announce_deadline();
    }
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

/// The node that is asked.
async fn this_node(session: &Session) -> Result<Node, Failure> {
    let journal: JournalPage =
        session.parse(&session.query(GetJournal, &JournalQuery { limit: Some(1), after: None }).await?)?;
    session.parse(&session.call(GetNode(journal.node_id)).await?)
}

/// Creates an invitation for the connector of a site, and prints how to use it.
async fn invite(session: &Session, site: &Site) -> Result<CreatedInvitation, Failure> {
    let request = CreateInvitation { lifetime_seconds: None, spare: None };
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
