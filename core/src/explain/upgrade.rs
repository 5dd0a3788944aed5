//! Lists what changes for a cluster when its upgrade is finished. `upgrade plan`, `run` and `finish` print it.
//!
//! Each new feature level adds an entry to [`CHANGES`] for everything that behaves differently without a new setting.

use super::connectors::is_too_old;
use crate::{
    access::AccessPolicy,
    decide::safe_defaults,
    model::{
        Key,
        record::{NodeRole, Resource},
    },
    state::ClusterState,
    values::{
        TargetId,
        feature::{self, FeatureLevel},
        listed,
    },
};

/// Something that behaves differently from a feature level on.
struct Change {
    level: FeatureLevel,
    /// What changes, and in which clusters. `pangolinctl` prints it while the nodes run a version that lacks this entry.
    summary: &'static str,
    /// Returns what changes in this cluster, with the names of what is affected. Empty if nothing is.
    describe: fn(&ClusterState) -> Vec<String>,
}

const CHANGES: &[Change] = &[
    Change {
        level: feature::EIGHTH,
        summary: "with several data nodes, each can relay more than 2,048 connections through another one",
        describe: relayed_connections,
    },
    Change {
        level: feature::EIGHTH,
        summary: "if people have accounts, a sign-in that replaces their oldest session no longer ends their other sign-ins in \
                  progress",
        describe: simultaneous_sign_ins,
    },
    Change {
        level: feature::EIGHTH,
        summary: "upgraded connectors finish their requests when they stop. Any before 0.7 get no streams, so upgrade those first",
        describe: old_connectors,
    },
    Change {
        level: feature::EIGHTH,
        summary: "rules that deny addresses, countries, autonomous systems or sites also refuse the clients of public ports",
        describe: ports_with_rules,
    },
    Change {
        level: feature::EIGHTH,
        summary: "behind an untrusted proxy in a private network, rules about addresses give their strictest result",
        describe: rules_behind_proxies,
    },
    Change {
        level: feature::EIGHTH,
        summary: "rules about sites no longer admit the requests that pages of other origins send",
        describe: rules_about_sites,
    },
    Change {
        level: feature::EIGHTH,
        summary: "clearCookies, watchTargets, httpStreams, translatePages and the observation of scanners are switched on, unless \
                  you have switched them off, and https targets are verified if they pass",
        describe: switches,
    },
    Change {
        level: feature::EIGHTH,
        summary: "with several organisations, the outside checks of the first one are trusted again, unless you have set trustChecks",
        describe: trusted_org,
    },
];

/// Returns what changes for a cluster when it reaches the feature level of this version.
#[must_use]
pub fn upgrade_notes(state: &ClusterState) -> Vec<String> {
    changes_above(state.feature_level())
        .flat_map(|change| (change.describe)(state))
        .map(|text| note(&text))
        .collect()
}

/// Returns the changes that a node can't describe because it supports only `level`. They might not affect its cluster.
#[must_use]
pub fn notes_unknown_at(level: FeatureLevel) -> Vec<String> {
    let version = env!("CARGO_PKG_VERSION");
    changes_above(level).map(|change| format!("after an upgrade to {version}: {}", change.summary)).collect()
}

fn changes_above(level: FeatureLevel) -> impl Iterator<Item = &'static Change> {
    CHANGES.iter().filter(move |change| change.level > level)
}

fn note(text: &str) -> String {
    format!("when the upgrade is finished: {text}")
}

fn relayed_connections(state: &ClusterState) -> Vec<String> {
    if state.nodes().values().filter(|node| node.spec.role == NodeRole::Data).count() < 2 {
        return Vec::new();
    }
    vec!["each node can relay more than 2,048 connections through another one".to_owned()]
}

fn simultaneous_sign_ins(state: &ClusterState) -> Vec<String> {
    if state.users().is_empty() {
        return Vec::new();
    }
    vec![
        "a sign-in that replaces a person's oldest session no longer ends their other sign-ins in progress"
            .to_owned(),
    ]
}

fn old_connectors(state: &ClusterState) -> Vec<String> {
    let old = state.registrations().iter().filter(|(_, connector)| is_too_old(&connector.version));
    let sites = listed(
        old.filter_map(|(id, _)| state.sites().get(id)).map(|site| format!("{}/{}", site.org, site.nice_id)),
    );
    Vec::from_iter(sites.map(|sites| {
        format!("the connectors of {sites} are reported as a problem, because they are too old")
    }))
}

/// Returns the enabled resources, each with its policy after the upgrade.
fn future_policies(state: &ClusterState) -> impl Iterator<Item = (&Resource, AccessPolicy)> {
    let with_rules = state.resources().values().filter(|resource| {
        resource.enabled
            && (state.access_of(resource.id).has_rules() || !state.org_rules_for(resource).is_empty())
    });
    with_rules
        .map(|resource| (resource, AccessPolicy { is_before_eighth: false, ..state.access_policy(resource) }))
}

/// Each resource has its own note, so that none is omitted.
fn ports_with_rules(state: &ClusterState) -> Vec<String> {
    let note = |(resource, policy): (&Resource, AccessPolicy)| {
        let ports = listed(state.ports_of(resource.id))?;
        let rules = listed(policy.for_open_ports()?.denying_rules().map(|rule| format!("\"{rule}\"")))?;
        Some(format!(
            "the ports {ports} of {} refuse the clients that these rules deny: {rules}",
            resource.host
        ))
    };
    future_policies(state).filter_map(note).collect()
}

fn rules_behind_proxies(state: &ClusterState) -> Vec<String> {
    let affected = future_policies(state)
        .filter(|(resource, policy)| state.serves_web(resource) && policy.uses_address());
    let Some(hosts) = listed(affected.map(|(resource, _)| &resource.host)) else { return Vec::new() };
    vec![format!(
        "if a proxy in a private network is in front of the nodes, it needs `pangolinctl proxy trust`. Otherwise, rules about \
         addresses give their strictest result at {hosts}"
    )]
}

fn rules_about_sites(state: &ClusterState) -> Vec<String> {
    let affected = future_policies(state)
        .filter(|(resource, policy)| state.serves_web(resource) && !policy.sites().is_empty());
    let Some(hosts) = listed(affected.map(|(resource, _)| &resource.host)) else { return Vec::new() };
    vec![format!(
        "pages of other origins can no longer use the address of a site to reach {hosts}. List your own with `pangolinctl access \
         set NAME --origin ORIGIN`"
    )]
}

fn switches(state: &ClusterState) -> Vec<String> {
    let settings = safe_defaults::switch_on(state, &mut state.cluster_spec().cloned().unwrap_or_default());
    Vec::from_iter(
        listed(settings).map(|names| format!("these settings are switched on, as in a new cluster: {names}")),
    )
}

fn trusted_org(state: &ClusterState) -> Vec<String> {
    Vec::from_iter(safe_defaults::org_to_trust(state).map(|org| {
        format!(
            "org {org} is trusted again, as when it was the only one, so the failed checks of its sites can move addresses. If it \
             is not your own, run `pangolinctl settings org {org} --trust-checks false` afterwards"
        )
    }))
}

/// Returns the note about a target of [`safe_defaults::targets_to_verify`]. `problem` is the result of the test of its certificate.
#[must_use]
pub fn verification_note(state: &ClusterState, id: TargetId, problem: Option<&str>) -> Option<String> {
    let host = &state.resources().get(&state.targets().get(&id)?.resource)?.host;
    let target = format!("target {id} of {host} ({})", state.name_of(&Key::Target(id))?);
    Some(note(&match problem {
        None => format!("{target} is verified, if it still passes"),
        Some(problem) => format!("{target} stays unverified, and keeps working: {problem}"),
    }))
}
