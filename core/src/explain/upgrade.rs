//! Lists what changes for a cluster when its upgrade is finished. `upgrade plan`, `run` and `finish` print it.
//!
//! Each new feature level adds an entry to [`CHANGES`] for everything that behaves differently without a new setting.

use super::connectors::is_too_old;
use crate::{
    model::record::NodeRole,
    state::ClusterState,
    values::{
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
