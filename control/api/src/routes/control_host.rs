//! Changing the name of the control host.

use std::{collections::BTreeSet, net::IpAddr};

use pangolin_core::{
    Body, ClusterState, HostName, Object,
    decide::delegation::Delegations,
    explain::control_host::{
        lacks_certificate, needs_confirmation, removal_effects, removal_obstacles, tied_to_name, zone_for,
    },
    model::{
        cluster::control_host::{ControlHostChange, ControlName},
        delegation::DelegationSeen,
        problems::{Page, Remedy},
    },
    values::listed,
};
use pangolin_wire::{
    Code, ControlHostEffects, ControlHostNames, RemoveControlHost, SetControlHost,
    endpoints::{GetControlHost, PostControlHost, PostControlHostRemove},
};

use super::{now, site::port_suffix};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

const UNCHANGED: &str = "nothing was changed";

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(set);
    routes.add(remove);
}

fn command(change: ControlHostChange) -> Body {
    Body::ControlHost(Box::new(change))
}

fn only(effects: Vec<String>) -> ControlHostEffects {
    ControlHostEffects { effects, lacks_certificate: false, needs_confirmation: false }
}

fn is_control_host(state: &ClusterState, name: &HostName) -> bool {
    state.settings().is_some_and(|settings| settings.control_host == *name)
}

async fn show(call: CallTo<GetControlHost>) -> Reply<GetControlHost> {
    let settings = call.state.settings().cloned().ok_or_else(|| ApiFailure::not_found(&Object::Cluster))?;
    let names = ControlHostNames {
        control_host: settings.control_host,
        zone: settings.zone,
        former: call.state.setup().former_control_host().cloned(),
        next: call
            .state
            .second_name()
            .filter(|second| !second.is_former)
            .map(|second| second.name.host.clone()),
    };
    Ok(ApiResponse::new(call.state.revision(), "names of the control host", names))
}

async fn set(call: CallTo<PostControlHost>) -> Reply<PostControlHost> {
    let SetControlHost { name: host, dry_run, skip_dns_check } = call.body()?;
    let state = call.latest().await;
    let message = format!("the control host is {host}");
    if is_control_host(&state, &host) {
        return Ok(ApiResponse::new(state.revision(), message, only(Vec::new())));
    }
    let zone = zone_for(&state, &host).ok_or_else(|| {
        ApiFailure::invalid(format!(
            "invalid control host {host}: use a name below a domain, such as control.example.com"
        ))
        .field("name")
    })?;
    let name = ControlName { host: host.clone(), zone };
    let preparation = command(ControlHostChange::Prepared(name.clone()));
    state
        .after(preparation.clone(), call.actor())
        .map_err(|refusal| call.view().refused(&refusal).field("name"))?;
    if !skip_dns_check {
        let state = call.app.node.dns().for_advice(&state);
        check_records(&call, &state, &host).await?;
        check_name_servers(&call, &state, &name.zone).await?;
    }
    let effects = ControlHostEffects {
        effects: tied_to_name(&state, &name, &port_suffix(&state)),
        lacks_certificate: lacks_certificate(&state, &host, now()),
        needs_confirmation: needs_confirmation(&state, &host),
    };
    if dry_run {
        return Ok(ApiResponse::new(state.revision(), UNCHANGED, effects));
    }
    let changed = call
        .write_command(if effects.lacks_certificate {
            preparation
        } else {
            command(ControlHostChange::Set(name))
        })
        .await?;
    if !is_control_host(&changed.state, &host) {
        return Err(without_certificate(&state, &host));
    }
    Ok(ApiResponse::new(changed.revision, message, effects))
}

fn without_certificate(state: &ClusterState, host: &HostName) -> ApiFailure {
    let failure = ApiFailure::new(
        Code::Conflict,
        format!("{host} has no certificate yet, so the control host is unchanged"),
    );
    let failure = if state.issuance().issuers.is_empty() && !super::site::has_internal_certificate(state) {
        failure.hint("Add one, and try again.").remedy(Remedy::new(
            "import a certificate",
            "cert import",
            Page::ImportCertificate,
        ))
    } else {
        failure.hint(format!(
            "The cluster is getting one: try again in a minute, or see `pangolinctl cert why {host}`."
        ))
    };
    failure.remedy(Remedy::new("give up", format!("control-host remove {host}"), Page::ClusterSettings))
}

/// Checks that a name leads only to the nodes. In a delegated zone, it does so as soon as they serve it.
async fn check_records(call: &Call, state: &ClusterState, host: &HostName) -> Result<(), ApiFailure> {
    let answers = call.app.node.dns().parent_answers();
    let (is_delegated, records) = {
        let delegations = Delegations::new(state, &answers);
        (
            delegations.zone_of(host).is_some_and(|zone| delegations.is_delegated(zone)),
            delegations.records_for(host),
        )
    };
    if is_delegated || answers.get(host).is_some_and(DelegationSeen::is_proxied) {
        return Ok(());
    }
    let nodes: BTreeSet<IpAddr> = state.topology().all_public_addresses().collect();
    let found = call.app.node.dns().resolve(host).await;
    let reason = match listed(found.difference(&nodes)) {
        Some(others) => format!("it leads to {others}"),
        None if found.is_empty() => "it has no address in DNS".to_owned(),
        None => return Ok(()),
    };
    Err(ApiFailure::new(Code::Conflict, format!("{host} does not reach the nodes: {reason}")).field("name").hint(format!(
        "At your DNS provider, enter `{}`. Resolvers can keep the earlier answer for some minutes. Behind a CDN or load \
         balancer, skip this check (--skip-dns-check).",
        records.join("`, `")
    )))
}

/// Checks that the new names of the nodes lead to them, because delegated zones publish them in their NS records.
async fn check_name_servers(call: &Call, state: &ClusterState, zone: &HostName) -> Result<(), ApiFailure> {
    let answers = call.app.node.dns().parent_answers();
    let is_needed = {
        let delegations = Delegations::new(state, &answers);
        let is_delegated =
            |name: &HostName| delegations.zone_of(name).is_some_and(|zone| delegations.is_delegated(zone));
        state.setup().own_zones().next() != Some(zone)
            && !is_delegated(zone)
            && answers.keys().any(is_delegated)
    };
    let nodes = state
        .nodes()
        .values()
        .filter(|node| is_needed && node.spec.role == pangolin_core::model::record::NodeRole::Data);
    let names: Vec<_> = nodes.filter_map(|node| zone.child(node.spec.name.as_str()).ok()).collect();
    for name in &names {
        check_records(call, state, name).await?;
    }
    Ok(())
}

async fn remove(call: CallTo<PostControlHostRemove>) -> Reply<PostControlHostRemove> {
    let RemoveControlHost { name, dry_run, force } = call.body()?;
    let state = call.latest().await;
    let message = format!("{name} is no longer a name of the control host");
    let Some(second) = state.second_name().filter(|second| second.name.host == name) else {
        if state.history().outcome_of(call.request_id()).is_some() {
            return Ok(ApiResponse::new(state.revision(), message, only(Vec::new())));
        }
        let failure = ApiFailure::new(
            Code::NotFound,
            format!("{name} is not the former or the next name of the control host"),
        );
        return Err(failure.field("name").hint("`pangolinctl control-host show` lists the names."));
    };
    let obstacles = removal_obstacles(&call.app.node.situation(), second);
    if !obstacles.is_empty() && !force {
        return Err(ApiFailure::new(
            Code::Conflict,
            format!("{name} is still needed: {}", obstacles.join("; ")),
        )
        .hint("Change that first, or remove it anyway (--force)."));
    }
    let removal = command(ControlHostChange::Removed(name));
    let mut effects = removal_effects(&state, second);
    effects.extend(obstacles.iter().map(|obstacle| format!("It is still needed: {obstacle}.")));
    let after = state.after(removal.clone(), call.actor())?;
    let lost = state.record_sets().keys().filter(|key| !after.record_sets().contains_key(*key));
    let lost = listed(lost.map(|(owner, kind)| format!("{owner} {kind}")));
    effects.extend(
        lost.map(|records| format!("The zone {} ends, with these records: {records}.", second.name.zone)),
    );
    if dry_run {
        return Ok(ApiResponse::new(state.revision(), UNCHANGED, only(effects)));
    }
    Ok(ApiResponse::new(call.write_command(removal).await?.revision, message, only(effects)))
}
