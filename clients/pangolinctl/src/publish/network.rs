//! `pangolinctl publish --network`: a network of a site, for people in the VPN.

use std::{net::SocketAddrV4, time::Duration};

use ipnet::{IpNet, Ipv4Net};
use pangolin_core::{
    InvalidValue, ResourceId, Slug,
    model::{PortRange, traffic::PortKind},
    values::{cut, typed},
};
use pangolin_wire::{
    AccessMode, ClusterStatus, CreateApplication, NetworkInfo, Resource, Site,
    endpoints::{GetResourceNetwork, GetSite, GetStatus, PutApplication},
};
use tokio::time::Instant;

use super::{
    CONNECTOR_PATIENCE, Publish, create,
    find::{self, Objects, Plan, Planned},
    wait,
};
use crate::{
    failure::Failure,
    print,
    session::{Session, json},
};

/// A connector that has just started reports the networks that it allows within this time.
const REPORT_PATIENCE: Duration = Duration::from_secs(5);
/// Most characters of an invalid value that a message repeats.
const SHOWN_MAX: usize = 60;

/// Parses an IPv4 network, or one address.
pub(crate) fn addresses(text: &str) -> Result<Ipv4Net, InvalidValue> {
    match typed::network(text) {
        Ok(IpNet::V4(network)) if network == network.trunc() => Ok(network),
        Ok(IpNet::V4(network)) => {
            Err(InvalidValue::new(format!("{network} has bits after its prefix: write {}", network.trunc())))
        }
        _ => Err(InvalidValue::new(format!(
            "invalid network {:?}: use an IPv4 network such as 10.0.0.0/24, or one address",
            cut(text, SHOWN_MAX)
        ))),
    }
}

/// Parses the value of `--include-target`.
pub(super) fn target(text: &str) -> Result<SocketAddrV4, InvalidValue> {
    text.trim().parse().map_err(|_| {
        let shown = cut(text, SHOWN_MAX);
        InvalidValue::new(format!(
            "invalid target {shown:?}: use an address with a port, such as 10.0.0.7:22"
        ))
    })
}

pub(super) async fn run(session: &Session, args: &Publish, addresses: Ipv4Net) -> Result<(), Failure> {
    if !args.private {
        return Err(Failure::usage("a network works only through the VPN").hint("Add --private."));
    }
    if !args.tls.is_empty() {
        return Err(Failure::usage(
            "--tls-verify, --tls-roots and --tls-server-name don't apply to a network",
        ));
    }
    let Objects { plan, .. } = find::objects(session, &args.name, args.site.as_deref(), false).await?;
    find::check_enabled(plan.site.existing(), plan.resource.as_ref(), &[])?;
    plan.resource.iter().try_for_each(check_name)?;
    plan.doubts.iter().try_for_each(|doubt| args.confirmation.confirm(doubt))?;
    let before = match plan.resource.as_ref().filter(|known| known.network_addresses.is_some()) {
        Some(known) => Some(read(session, known.resource_id).await?),
        None => None,
    };
    let org = match &plan.org {
        Some(org) => org.clone(),
        None => session.parse::<ClusterStatus>(&session.call(GetStatus).await?)?.name,
    };
    let request = request(session, args, &plan, addresses).await?;
    let id = send(session, &org, &request).await?.resource_id;
    let mut network = read(session, id).await?;
    let created = creations(&plan);
    if !session.is_json() {
        created.iter().for_each(|kind| print::remark(&format!("{kind} created")));
        print::remark(&create::private_access(&args.name, request.members));
    }
    let lost_limit =
        before.filter(|known| !known.ports.is_empty() && args.network_port.is_empty()).map(|known| {
            format!(
                "all ports are now open, not only {}. To limit them, add --network-port",
                print::list(&known.ports)
            )
        });
    session.warn(&lost_limit);
    super::announce_deadline(session);

    let site: Site = session.parse(&session.call(GetSite(network.site_id)).await?)?;
    let invitation = if site.connector.is_none() { Some(super::invite(session, &site).await?) } else { None };
    // A program has to see the invitation before a connector can use it.
    if !(args.no_wait || session.is_json() && invitation.is_some()) {
        network = super::interruptible(session, until_it_is_reported(session, &site, id, args.wait)).await?;
    }
    if session.is_json() {
        let mut result = json(&network)?;
        result["orgId"] = org.as_str().into();
        result["created"] = created.into();
        result["invitation"] = invitation.as_ref().map(|new| new.invitation.clone()).into();
        result["installCommand"] = invitation.and_then(|new| new.install_command).into();
        result["warnings"] = Vec::from_iter(lost_limit.into_iter().chain(network.warnings)).into();
        return session.print_json(&result);
    }
    session.warn(&network.warnings);
    print::line(&print::pairs(facts(&network)))?;
    print::remark(
        "Profiles that exist already reach it by name. To add its addresses to one: pangolinctl vpn complete ID\n\
         Only names fail over to another gateway.",
    );
    Ok(())
}

/// Refuses a name that is used for something else.
fn check_name(resource: &Resource) -> Result<(), Failure> {
    let has_ports = !resource.ports.is_empty() || !resource.private_ports.is_empty();
    if resource.target_ids.is_empty() && !has_ports && resource.access != AccessMode::Public {
        return Ok(());
    }
    let host = &resource.full_domain;
    Err(Failure::new(format!("{host} exists already, and is not a network"))
        .code("exists")
        .hint(format!("Choose another name, or first run `pangolinctl unpublish {host}`.")))
}

async fn request(
    session: &Session,
    args: &Publish,
    plan: &Plan,
    addresses: Ipv4Net,
) -> Result<CreateApplication, Failure> {
    let resource_id = plan.resource.as_ref().map(|known| known.resource_id);
    Ok(CreateApplication {
        full_domain: args.name.clone(),
        target: None,
        public: false,
        members: !create::is_protected(session, resource_id, false).await?,
        pin: None,
        resource_id,
        settings: None,
        new_org: plan.org.is_none(),
        new_domain: if let Planned::New(name) = &plan.domain { Some(name.clone()) } else { None },
        site_id: plan.site.existing().map(|site| site.site_id),
        new_site: if let Planned::New(name) = &plan.site { Some(name.clone()) } else { None },
        local_node_id: None,
        targets: Vec::new(),
        delete_targets: Vec::new(),
        network: Some(addresses.to_string()),
        network_ports: args.network_port.iter().map(PortRange::to_string).collect(),
        included_targets: args.include_target.iter().map(SocketAddrV4::to_string).collect(),
    })
}

async fn send(session: &Session, org: &Slug, request: &CreateApplication) -> Result<Resource, Failure> {
    session.parse(&session.send(PutApplication(org.clone()), request).await?)
}

/// Returns the kinds of objects that did not exist.
fn creations(plan: &Plan) -> Vec<&'static str> {
    let all = [
        plan.org.is_none().then_some("organisation"),
        plan.domain.is_new().then_some("domain"),
        plan.site.is_new().then_some("site"),
        plan.resource.is_none().then_some("resource"),
    ];
    all.into_iter().flatten().collect()
}

/// Waits for a missing connector, and until the nodes know whether it allows the network.
async fn until_it_is_reported(
    session: &Session,
    site: &Site,
    id: ResourceId,
    patience: Option<Duration>,
) -> Result<NetworkInfo, Failure> {
    wait::connector(session, site, patience.unwrap_or(CONNECTOR_PATIENCE)).await?;
    let end = Instant::now() + patience.unwrap_or(REPORT_PATIENCE);
    loop {
        let network = read(session, id).await?;
        if network.state != "offline" || Instant::now() >= end {
            return Ok(network);
        }
        tokio::time::sleep(wait::PAUSE).await;
    }
}

/// Returns the network of a resource.
pub(crate) async fn read(session: &Session, id: ResourceId) -> Result<NetworkInfo, Failure> {
    session.parse(&session.call(GetResourceNetwork(id)).await?)
}

/// Returns the rows that describe a network.
pub(crate) fn facts(network: &NetworkInfo) -> Vec<(&'static str, String)> {
    let state = match network.state.as_str() {
        "carried" => "the connector carries it",
        "notAllowed" => "closed: the connector does not allow it",
        "unsupported" => "closed: the connector can't carry networks",
        "offline" => "closed: the site is offline",
        other => other,
    };
    let ports = if network.ports.is_empty() { "all".to_owned() } else { print::list(&network.ports) };
    let has_ssh =
        |range: &String| range.parse::<PortRange>().is_ok_and(|range| range.contains(PortKind::Tcp(22)));
    let command = if network.ports.is_empty() || network.ports.iter().any(has_ssh) { "ssh " } else { "" };
    let mut rows = vec![
        ("network", format!("{} of site {}", network.addresses, network.site)),
        ("network ports", ports),
        (
            "by address",
            network.example_address.as_ref().map_or_else(|| "-".to_owned(), |one| format!("{command}{one}")),
        ),
        ("by name", format!("{command}{}", network.example_name)),
        ("excluded targets", print::list(&network.excluded)),
        ("included targets", print::list(&network.included_targets)),
        ("state", state.to_owned()),
    ];
    rows.extend(network.remedy.clone().map(|remedy| ("remedy", remedy)));
    rows
}
