//! `pangolinctl site blueprints`, and what `site show` prints about it.

use std::{collections::BTreeSet, time::Duration};

use pangolin_core::{
    HostName, Slug,
    model::{BlueprintSpec, Origin, PortName, traffic::PortKind},
    values::typed::host_name,
};
use pangolin_wire::{
    HandOver, HandedOver, Resource, SettingsChange, Site,
    endpoints::{
        GetResourceSettings, GetResources, GetSite, GetSiteSettings, PostSiteHandOver, PostSiteSettings,
    },
    read_json,
};
use serde_json::json;

use crate::{args::duration, escape, failure::Failure, names, print, session::Session};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("permission").multiple(true).conflicts_with("off").args([
    "allow", "without_login", "ports", "roles", "private", "private_ports", "networks", "withdraw", "grace",
]))]
#[command(
    after_help = "The site keeps the permissions that the command does not name. A list that it names replaces the earlier one."
)]
pub(crate) struct Args {
    /// Id, short name or ORG/SHORT-NAME
    site: String,
    /// Allow this name and all names below it (can be repeated)
    #[arg(long, value_parser = host_name, value_name = "DOMAIN")]
    allow: Vec<HostName>,
    /// Allow resources that need no sign-in
    #[arg(long)]
    without_login: bool,
    /// Allow this port, such as 2222/tcp (can be repeated)
    #[arg(long = "port", value_name = "PORT")]
    ports: Vec<PortKind>,
    /// Allow this role in sso-roles and roles (can be repeated)
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Allow private-resources, which people reach only through the VPN
    #[arg(long)]
    private: bool,
    /// Allow this port only in the VPN, such as 22/tcp. Needs --private (can be repeated)
    #[arg(long = "private-port", value_name = "PORT")]
    private_ports: Vec<PortKind>,
    /// Allow networks with any addresses and any ports. Needs --private. --port and --private-port don't limit them
    #[arg(long)]
    networks: bool,
    /// Withdraw what this option has allowed (can be repeated)
    #[arg(long, value_enum, value_name = "OPTION")]
    withdraw: Vec<Permission>,
    /// Time for which a container can be missing before its resource is disabled [default: 1m]
    #[arg(long, value_parser = duration, value_name = "TIME")]
    grace: Option<Duration>,
    /// Allow nothing, and delete the resources that the site has created
    #[arg(long, required_unless_present = "permission")]
    off: bool,
}

/// An option that allows something.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Permission {
    WithoutLogin,
    Port,
    Role,
    Private,
    PrivatePort,
    Networks,
}

impl Args {
    /// Returns the permissions after the command.
    fn apply(&self, mut allowed: BlueprintSpec) -> BlueprintSpec {
        /// Replaces a list that the command names.
        fn replace<T: Ord>(list: &mut BTreeSet<T>, named: impl ExactSizeIterator<Item = T>) {
            if named.len() > 0 {
                *list = named.collect();
            }
        }
        for permission in &self.withdraw {
            match permission {
                Permission::WithoutLogin => allowed.without_login = false,
                Permission::Port => allowed.ports.clear(),
                Permission::Role => allowed.roles.clear(),
                Permission::Private => {
                    (allowed.private_resources, allowed.networks) = (false, false);
                    allowed.private_ports.clear();
                }
                Permission::PrivatePort => allowed.private_ports.clear(),
                Permission::Networks => allowed.networks = false,
            }
        }
        replace(&mut allowed.domains, self.allow.iter().cloned());
        replace(&mut allowed.ports, self.ports.iter().copied().map(PortName));
        replace(&mut allowed.roles, self.roles.iter().cloned());
        replace(&mut allowed.private_ports, self.private_ports.iter().copied().map(PortName));
        allowed.without_login |= self.without_login;
        allowed.private_resources |= self.private;
        allowed.networks |= self.networks;
        let grace = self.grace.map(|grace| u32::try_from(grace.as_secs()).unwrap_or(u32::MAX));
        BlueprintSpec { grace_seconds: grace.unwrap_or(allowed.grace_seconds), ..allowed }
    }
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
    let stored = session.call(GetSiteSettings(id)).await?;
    let stored = read_json::<Option<BlueprintSpec>>(&stored.data["blueprints"]);
    let stored =
        stored.map_err(|error| Failure::new(format!("can't read the permissions of the site: {error}")))?;
    let stored = stored.unwrap_or_default();
    let allowed = if args.off { BlueprintSpec::default() } else { args.apply(stored.clone()) };
    if allowed.domains.is_empty() && !args.off {
        return Err(Failure::usage("the site can't publish yet: add --allow DOMAIN"));
    }
    if !allowed.private_resources && (allowed.networks || !allowed.private_ports.is_empty()) {
        return Err(Failure::usage("--private-port and --networks need --private"));
    }
    let site: Site = session.parse_exact(&session.call(GetSite(id)).await?)?;
    // An unchanged field must not overwrite what someone else has just withdrawn.
    let (mut changed, stored) = (json!(allowed), json!(stored));
    if let Some(fields) = changed.as_object_mut().filter(|_| !args.off) {
        fields.retain(|name, value| stored[name] != *value);
    }
    let change = SettingsChange::new(json!({ "blueprints": changed }));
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
            "These resources are unpublished, because the new permission does not cover them:\n  {}\n\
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
