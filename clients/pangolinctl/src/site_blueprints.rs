//! `pangolinctl site blueprints`, and what `site show` prints about it.

use std::time::Duration;

use pangolin_core::{
    HostName, Slug,
    model::{BlueprintSpec, Origin, PortName, traffic::PortKind},
    values::typed::host_name,
};
use pangolin_wire::{
    HandOver, HandedOver, Resource, SettingsChange, Site,
    endpoints::{GetResourceSettings, GetResources, GetSite, PostSiteHandOver, PostSiteSettings},
    read_json,
};
use serde_json::json;

use crate::{args::duration, escape, failure::Failure, names, print, session::Session};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("permission").required(true).args(["allow", "off"]))]
pub(crate) struct Args {
    /// Id, short name or ORG/SHORT-NAME
    site: String,
    /// Allow this name and all names below it (can be repeated)
    #[arg(long, value_parser = host_name, value_name = "DOMAIN")]
    allow: Vec<HostName>,
    /// Allow resources that need no sign-in
    #[arg(long, conflicts_with = "off")]
    without_login: bool,
    /// Allow this port, such as 2222/tcp (can be repeated)
    #[arg(long = "port", conflicts_with = "off", value_name = "PORT")]
    ports: Vec<PortKind>,
    /// Allow this role in sso-roles and roles (can be repeated)
    #[arg(long = "role", conflicts_with = "off", value_name = "ROLE")]
    roles: Vec<String>,
    /// Allow private-resources, which people reach only through the VPN
    #[arg(long, conflicts_with = "off")]
    private: bool,
    /// Allow this port only in the VPN, such as 22/tcp (can be repeated)
    #[arg(long = "private-port", requires = "private", conflicts_with = "off", value_name = "PORT")]
    private_ports: Vec<PortKind>,
    /// Allow networks with any addresses and any ports. --port and --private-port don't limit them
    #[arg(long, requires = "private", conflicts_with = "off")]
    networks: bool,
    /// Time for which a container can be missing before its resource is disabled [default: 1m]
    #[arg(long, conflicts_with = "off", value_parser = duration, value_name = "TIME")]
    grace: Option<Duration>,
    /// Allow nothing, and delete the resources that the site has created
    #[arg(long)]
    off: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true).args(["resources", "manifest"]))]
pub(crate) struct HandOverArgs {
    /// Id, short name or ORG/SHORT-NAME
    site: String,
    /// Resources: id, host or short name
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// Hand over each resource of this manifest that has a target in the site. An import creates the manifest pangolin
    #[arg(long, value_name = "NAME")]
    manifest: Option<Slug>,
}

pub(crate) async fn hand_over(session: &Session, args: HandOverArgs) -> Result<(), Failure> {
    let id = names::site(session, &args.site).await?;
    let mut request = HandOver { resource_ids: Vec::new(), manifest: args.manifest };
    for resource in &args.resources {
        request.resource_ids.push(names::resource(session, resource).await?);
    }
    let answer = session.send(PostSiteHandOver(id), &request).await?;
    session.show(&answer, |done: HandedOver| format!("{}: {}", answer.message, print::list(&done.hosts)))
}

pub(crate) async fn run(session: &Session, args: Args) -> Result<(), Failure> {
    let id = names::site(session, &args.site).await?;
    let grace = args.grace.map(|grace| u32::try_from(grace.as_secs()).unwrap_or(u32::MAX));
    let allowed = BlueprintSpec {
        domains: args.allow.into_iter().collect(),
        without_login: args.without_login,
        ports: args.ports.into_iter().map(PortName).collect(),
        roles: args.roles.into_iter().collect(),
        private_resources: args.private,
        private_ports: args.private_ports.into_iter().map(PortName).collect(),
        networks: args.networks,
        grace_seconds: grace.unwrap_or_else(|| BlueprintSpec::default().grace_seconds),
    };
    let site: Site = session.parse_exact(&session.call(GetSite(id)).await?)?;
    let change = SettingsChange::new(json!({ "blueprints": allowed }));
    let hosts = if session.is_json() { Vec::new() } else { uncovered(session, site, &allowed).await? };
    let mut answer = session.send(PostSiteSettings(id), &change).await?;
    if session.is_watched() {
        answer.message = format!("site {} updated", escape::line(&args.site));
    }
    session.done(&answer)?;
    if !session.is_json() {
        print::remark(&match args.off {
            true => "The site can no longer publish.".to_owned(),
            false => format!("Anyone who controls its connector or containers can now publish {allowed}."),
        });
    }
    if !hosts.is_empty() {
        print::remark(&format!(
            "These resources are unpublished, because the new permission replaces the earlier one and does not cover them:\n  {}\n\
             Those that have middlewares, that you have disabled, or whose name a wildcard would serve stay, disabled. The others are deleted.",
            hosts.join("\n  ")
        ));
    }
    Ok(())
}

/// Returns the host names of the resources that a site has created, and that a permission does not cover.
async fn uncovered(session: &Session, site: Site, allowed: &BlueprintSpec) -> Result<Vec<String>, Failure> {
    let id = site.site_id;
    if site.blueprints.is_none() {
        return Ok(Vec::new());
    }
    let all = resources_of_sites(session, site.org_id).await?.into_iter();
    Ok(all
        .filter(|(_, origin)| origin.site == id.0 && !origin.needs.are_within(allowed))
        .map(|(host, _)| host)
        .collect())
}

/// Returns the host names and origins of the resources that the sites of an organisation manage.
async fn resources_of_sites(session: &Session, org: Slug) -> Result<Vec<(String, Origin)>, Failure> {
    let mut hosts = Vec::new();
    let all: Vec<Resource> = names::entries(session, GetResources(org), "resources").await?;
    for resource in all {
        // The resource might have been deleted in the meantime.
        let Ok(settings) = session.call(GetResourceSettings(resource.resource_id)).await else {
            continue;
        };
        let Ok(origin) = read_json::<Origin>(&settings.data["origin"]) else { continue };
        if settings.data["manifest"].is_null() {
            hosts.push((resource.full_domain.to_string(), origin));
        }
    }
    Ok(hosts)
}

/// Returns the warnings of a site, one on each line.
pub(crate) fn warnings(site: &Site) -> String {
    let lines = site
        .blueprint_warnings
        .iter()
        .flat_map(|(source, texts)| texts.iter().map(move |text| (source, text)));
    lines.map(|(source, text)| format!("\nwarning: {source}: {text}")).collect::<Vec<_>>().concat()
}
