//! Describes what publishing has done. `before` is the state on which its plan is based.

use pangolin_core::{ClusterState, HostName, Slug, model::PortName, values::listed};
use pangolin_wire::{CreateApplication, PublicPorts, Target};

use super::{find::Plan, targets::address_of, wanted::Wanted};

/// Returns the kinds of objects that did not exist.
pub(super) fn created(wanted: &Wanted<'_>, plan: &Plan<'_>) -> Vec<String> {
    let all = [
        ("organisation", plan.is_new_org),
        ("domain", plan.new_domain.is_some()),
        ("site", plan.site_id().is_none()),
        ("resource", plan.resource.is_none()),
        ("target", plan.steps.iter().any(|step| step.existing.is_none())),
        ("port", wanted.ports.is_some_and(|ports| plan.has_closed(wanted, ports))),
    ];
    all.into_iter().filter(|(_, is_new)| *is_new).map(|(kind, _)| kind.to_owned()).collect()
}

/// Returns the sentences about the other changes, and about who has access.
pub(super) fn of(
    before: &ClusterState,
    wanted: &Wanted<'_>,
    plan: &Plan<'_>,
    request: &CreateApplication,
    site: &Slug,
) -> Vec<String> {
    let mut all = Vec::from_iter(
        (wanted.site.is_none() && wanted.to.is_some()).then(|| format!("using the site {site}")),
    );
    all.extend(plan.new_aliases(wanted).map(|alias| format!("alias {alias} added")));
    for step in &plan.steps {
        if let Some((_, known)) = step.existing.filter(|_| plan.target(wanted, step).is_some()) {
            all.push(
                match wanted.target_settings.get("hostHeader").filter(|_| address_of(known) == step.to) {
                    Some(host) => {
                        format!(
                            "{} now receives the Host header {}",
                            step.to,
                            host.as_str().unwrap_or("of the visitor")
                        )
                    }
                    None if address_of(known) == step.to => format!("target {} updated", step.to),
                    None => format!("target {} now points to {}", address_of(known), step.to),
                },
            );
        }
        let obsolete = step.obsolete.iter().filter_map(|id| before.target_spec(*id));
        all.extend(obsolete.map(|target| format!("target {} deleted", address_of(target))));
    }
    all.extend(access(wanted, request));
    all.extend(plan.new_domain.as_ref().and_then(|domain| records_elsewhere(before, wanted.host, domain)));
    all.extend(wanted.ports.filter(|_| wanted.body.public).and_then(|ports| remaining_limit(plan, ports)));
    all.extend(
        wanted
            .ports
            .filter(|_| wanted.body.admit_seconds.is_some() && wanted.body.allow.is_empty())
            .and_then(|ports| remaining_networks(plan, ports)),
    );
    all
}

fn access(wanted: &Wanted<'_>, request: &CreateApplication) -> Option<String> {
    let (host, body) = (wanted.host, wanted.body);
    let is_protected =
        request.pin.is_none() && wanted.ports.is_none() && !body.public && !wanted.keeps_access();
    Some(match (body.private, request.members) {
        (true, true) => "Members of the organisation have access through the VPN. To add a device: pangolinctl vpn add MAIL \
                         --name NAME"
            .to_owned(),
        (true, false) => format!("The people with access stay the same: see `pangolinctl access show {host}`"),
        (false, true) => {
            "Members of the organisation have access after signing in. To invite one: pangolinctl user invite MAIL".to_owned()
        }
        (false, false) if is_protected => format!("{host} is protected already: its access settings stay"),
        (false, false) => return None,
    })
}

/// Returns what to enter at the DNS provider of a name that is not in the cluster's zone.
fn records_elsewhere(before: &ClusterState, host: &HostName, domain: &HostName) -> Option<String> {
    let settings = before.settings().filter(|settings| !domain.is_within(&settings.zone))?;
    let outside = format!("{host} is not in the cluster's zone.");
    Some(match host.is_wildcard() {
        true => format!("{outside} `pangolinctl dns check` prints what to enter at its DNS provider."),
        false => format!(
            "{outside} At its DNS provider, create A records with the addresses of the nodes, or `{host}. CNAME {}.`",
            settings.control_host
        ),
    })
}

/// Returns a remark if ports are open already and have allowed networks, which `public` does not remove.
fn remaining_limit(plan: &Plan<'_>, ports: PublicPorts) -> Option<String> {
    let (_, known) = plan.resource?;
    let mut limited =
        ports.kinds().filter_map(|kind| Some((kind, listed(&known.ports.get(&PortName(kind))?.allow)?)));
    let (kind, networks) = limited.next()?;
    let more =
        if limited.next().is_some() { " More ports are limited: see `pangolinctl port list`." } else { "" };
    Some(format!(
        "{kind} stays limited to {networks}.{more} To admit everyone: pangolinctl port update {kind} --resource {} --public",
        known.full_domain
    ))
}

/// Returns a remark if a port for members also has networks that need no admission.
fn remaining_networks(plan: &Plan<'_>, ports: PublicPorts) -> Option<String> {
    let (_, known) = plan.resource?;
    ports.kinds().find_map(|kind| {
        Some(format!(
            "{kind} also stays open to {}, without a sign-in",
            listed(&known.ports.get(&PortName(kind))?.allow)?
        ))
    })
}

/// Returns the warnings about a name that is less open or less safe than the request suggests.
pub(super) fn warnings(wanted: &Wanted<'_>, plan: &Plan<'_>, target: &Target) -> Vec<String> {
    let host = wanted.host;
    let stays_protected = wanted.body.public
        && wanted.ports.is_none()
        && plan.resource.is_some_and(|(_, known)| !known.access.public);
    let protected = stays_protected.then(|| {
        format!("{host} existed already and stays protected. To make it public: pangolinctl access set {host} --public")
    });
    let is_weaker = !target.tls_verify && plan.steps.iter().any(|step| step.was_verified);
    let unverified = (is_weaker && wanted.target_settings["tlsVerify"] != false).then(|| {
        format!(
            "{} is not verified, unlike an earlier target of {host}. To verify it, use https:// with --tls-verify or --tls-roots",
            pangolin_wire::Address::from(target)
        )
    });
    protected.into_iter().chain(unverified).collect()
}
