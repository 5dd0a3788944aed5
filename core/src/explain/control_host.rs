//! What depends on the name of the control host.

use std::collections::BTreeSet;

use super::connectors::{is_too_old, own_minor_version};
use crate::{
    decide::certificates::served_certificate,
    explain::problems::Situation,
    model::{
        access::oidc_issuer,
        certificates::Source,
        cluster::control_host::{ControlName, SecondName},
        delegation::{ParentAnswer, ParentAnswers},
    },
    state::ClusterState,
    values::{HostName, ResourceId, Timestamp, UserId, listed},
};

/// Returns whether clients that trust the control host might refuse the certificate of another name.
#[must_use]
pub fn lacks_certificate(state: &ClusterState, host: &HostName, now: Timestamp) -> bool {
    let needs_public = state.settings().is_some_and(|own| source(state, &own.control_host).is_some());
    served_certificate(state, host).is_none_or(|certificate| certificate.not_after <= now)
        || (needs_public && source(state, host).is_none())
}

/// Returns where the certificate of a name comes from. `None` for the internal issuer.
fn source<'a>(state: &'a ClusterState, host: &HostName) -> Option<&'a Source> {
    state.issuance().sources.get(&served_certificate(state, host)?.id)
}

/// Returns whether the change can lock out users, or relies on a key that someone else might have.
#[must_use]
pub fn needs_confirmation(state: &ClusterState, host: &HostName) -> bool {
    !state.sign_in_methods().providers.is_empty() || source(state, host) == Some(&Source::Imported)
}

fn emails(state: &ClusterState, users: impl Iterator<Item = UserId>) -> Option<String> {
    let all: BTreeSet<_> = users.filter_map(|id| Some(state.users().get(&id)?.email.clone())).collect();
    listed(all)
}

/// Names the sites whose connectors don't learn a new name.
fn sites_with_fixed_name(state: &ClusterState) -> Option<String> {
    let is_fixed = |version: &str| own_minor_version(version).is_none() || is_too_old(version);
    let fixed = state.registrations().iter().filter(|(_, connector)| is_fixed(&connector.version));
    let sites = fixed.filter_map(|(id, _)| state.sites().get(id));
    listed(sites.map(|site| format!("{}/{}", site.org, site.nice_id)))
}

/// Names the clients of OpenID Connect for which `is_meant` returns true.
fn oidc_applications(state: &ClusterState, is_meant: impl Fn(ResourceId) -> bool) -> Option<String> {
    let resources = state.oidc_clients().map(|client| client.resource);
    listed(resources.filter(|resource| is_meant(resource.id)).map(|resource| &resource.host))
}

/// Returns whether an issuer is that of a name of the control host, with any port.
fn is_issuer_at(issuer: &str, host: &HostName) -> bool {
    issuer.split(['/', ':']).filter(|part| !part.is_empty()).nth(1) == Some(host.as_str())
}

/// Names the applications whose sessions all have the issuer of a name. One with another session has changed its issuer.
fn applications_with_issuer(state: &ClusterState, host: &HostName) -> Option<String> {
    let resources = |is_at_host: bool| -> BTreeSet<ResourceId> {
        let sessions = state.oidc().sessions.iter();
        let sessions = sessions.filter(|(_, session)| is_issuer_at(&session.issuer, host) == is_at_host);
        sessions.map(|(key, _)| key.resource).collect()
    };
    let dependent = &resources(true) - &resources(false);
    oidc_applications(state, |id| dependent.contains(&id))
}

/// Returns what is tied to the present name, and what to do about it. `port` is empty, or a colon with the HTTPS port.
#[must_use]
pub fn tied_to_name(
    state: &ClusterState,
    ControlName { host, zone }: &ControlName,
    port: &str,
) -> Vec<String> {
    let Some(settings) = state.settings() else { return Vec::new() };
    let old = &settings.control_host;
    let old_zone = &settings.zone;
    let providers = state.sign_in_methods().providers.keys().map(|id| {
        format!(
            "Identity provider {id}: first add the redirect address https://{host}{port}/sign-in/from/{id} there, or its users \
             can't sign in."
        )
    });
    let passkeys =
        state.sign_in_methods().passkeys.iter().filter(|(id, _)| state.setup.passkey_host(id) == Some(old));
    let others = [
        emails(state, passkeys.map(|(_, passkey)| passkey.user)).map(|users| {
            format!("Passkeys work through {old} until you remove that name. These users must add new ones: {users}.")
        }),
        sites_with_fixed_name(state).map(|sites| {
            format!(
                "Newts and outdated connectors work at {old} until you remove that name. Change the endpoint of these sites \
                 to https://{host}{port}: {sites}."
            )
        }),
        Some(format!("Other connectors learn the new name. If their --endpoint or --server-name is {old}, change that.")),
        Some(format!("The issuer of Remote-Assertion becomes https://{host}. Change it in applications that check it.")),
        oidc_applications(state, |_| true).map(|applications| {
            format!(
                "Applications still use the former issuer of OpenID Connect, which works until you remove {old}. Change it to {} \
                 in these: {applications}.",
                oidc_issuer(host, port)
            )
        }),
        Some(format!(
            "People sign in again at {host}, and keep their access to open applications. API keys and invitations also work at \
             {old} until you remove that name."
        )),
        (zone != old_zone).then(|| {
            format!(
                "The zone of the cluster becomes {zone}: the nodes get their names there, and only administrators of the cluster \
                 can change that name itself. Applications keep their names."
            )
        }),
        (source(state, host) == Some(&Source::Imported))
            .then(|| format!("The certificate of {host} is imported. Anyone who has its key can imitate the sign-in.")),
    ];
    providers.chain(others.into_iter().flatten()).collect()
}

/// Returns what ends with the second name, as far as the cluster can't know whether it is still in use.
#[must_use]
pub fn removal_effects(state: &ClusterState, second: &SecondName) -> Vec<String> {
    let host = &second.name.host;
    let passkeys = second.passkeys.iter().filter_map(|id| state.sign_in_methods().passkeys.get(id));
    let effects = [
        emails(state, passkeys.map(|passkey| passkey.user))
            .map(|users| format!("The passkeys for {host} of these users are deleted: {users}.")),
        sites_with_fixed_name(state)
            .map(|sites| format!("These sites can't reconnect if their endpoint is still {host}: {sites}.")),
        oidc_applications(state, |_| true).map(|applications| {
            format!(
                "Nobody can sign in to these applications if their issuer is still at {host}: {applications}."
            )
        }),
        Some(format!(
            "Links, invitations, API clients, and the logout addresses at identity providers stop working if they use {host}. \
             So do the --endpoint and --server-name of connectors. Anyone who gets that name later receives their secrets."
        )),
        Some(format!(
            "Replace the NS and CNAME records that point to {host}, or to the former names of the nodes."
        )),
    ];
    effects.into_iter().flatten().filter(|_| second.is_former).collect()
}

/// Returns who is known to need the former name.
#[must_use]
pub fn removal_obstacles(situation: &Situation, second: &SecondName) -> Vec<String> {
    let state = &situation.state;
    let owners = |is_old: bool| -> BTreeSet<UserId> {
        let passkeys =
            state.sign_in_methods().passkeys.iter().filter(|(id, _)| second.passkeys.contains(*id) == is_old);
        passkeys.map(|(_, passkey)| passkey.user).collect()
    };
    let dependent = &owners(true) - &owners(false);
    let dependent = dependent.into_iter().filter(|user| {
        !(state.authentication.has_password(*user) && state.authentication.has_authenticator(*user))
    });
    let connected: BTreeSet<_> = situation.reports().flat_map(|(_, report)| &report.sockets).collect();
    let offline = state.sites().values().filter(|site| {
        site.enabled && state.registrations().contains_key(&site.id) && !connected.contains(&site.id)
    });
    let obstacles = [
        emails(state, dependent).map(|users| {
            format!("these users must add a new passkey, or they lose their second factor or their way to sign in: {users}")
        }),
        listed(offline.map(|site| format!("{}/{}", site.org, site.nice_id)))
            .map(|sites| format!("these sites are not connected, and might not know the new name: {sites}")),
        applications_with_issuer(state, &second.name.host).map(|applications| {
            format!("these applications still use its issuer of OpenID Connect: {applications}")
        }),
        dependent_records(state, &situation.seen.delegations(situation.now), &second.name).map(|names| {
            format!("the NS or CNAME records of these names must be replaced, see `pangolinctl dns check`: {names}")
        }),
    ];
    obstacles.into_iter().flatten().filter(|_| second.is_former).collect()
}

/// Names the records in parent zones that point to names which end with the former one.
fn dependent_records(state: &ClusterState, answers: &ParentAnswers, former: &ControlName) -> Option<String> {
    let zone = &state.settings()?.zone;
    let nodes = state.nodes().values().filter_map(|node| former.zone.child(node.spec.name.as_str()).ok());
    let servers: BTreeSet<HostName> = nodes.filter(|_| former.zone != *zone).collect();
    let is_challenge = |target: &HostName| {
        former.zone != *zone
            && target.is_within(&former.zone)
            && target.as_str().starts_with(crate::state::zones::CHALLENGE_LABEL)
    };
    let is_used = |name: &HostName| {
        *name != former.zone
            || zone.is_within(name)
            || state.resources().values().any(|one| one.names().any(|host| host.is_within(name)))
    };
    let found = answers.iter().filter(|(name, seen)| match &seen.found {
        ParentAnswer::Servers(listed) => {
            listed.keys().any(|server| servers.contains(server)) && is_used(name)
        }
        ParentAnswer::Alias(target) => {
            *target == former.host || servers.contains(target) || is_challenge(target)
        }
        _ => false,
    });
    listed(found.map(|(name, _)| name.to_string()))
}

/// Returns the zone for a new control host: the closest one of the cluster, or else the name without its first label. `None`
/// if nobody can own that name.
#[must_use]
pub fn zone_for(state: &ClusterState, host: &HostName) -> Option<HostName> {
    let parent = host.parent().filter(|_| host.as_str().parse::<std::net::IpAddr>().is_err())?;
    let zones = state.setup.own_zones().chain(state.domains().values().map(|domain| &domain.name));
    let closest = zones.filter(|zone| parent.is_within(zone)).max_by_key(|zone| zone.as_str().len());
    closest
        .cloned()
        .or_else(|| pangolin_suffixes::registered_domain(parent.as_str()).is_some().then_some(parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_belongs_to_exactly_one_name() {
        let host: HostName = "control.example.com".parse().expect("a name");
        for (issuer, expected) in [
            (oidc_issuer(&host, ""), true),
            (oidc_issuer(&host, ":8443"), true),
            ("https://control.example.com.example.org/oidc".to_owned(), false),
            ("https://new.control.example.com/oidc".to_owned(), false),
        ] {
            assert_eq!(is_issuer_at(&issuer, &host), expected, "{issuer}");
        }
    }
}
