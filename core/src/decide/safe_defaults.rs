//! The settings that make a cluster safe, although they are not the stored defaults.
//!
//! A new cluster starts with them. An upgraded one adopts them once, when its upgrade is finished. Settings are plain values, so only the
//! history shows that an operator has switched one off. That one stays off.

use std::collections::BTreeSet;

use crate::{
    model::{Batch, ClusterSpec, Key, Object, OrgSpec, ScannerMode, TargetSpec, decision::ChangeKind},
    state::ClusterState,
    values::{Slug, TargetId, feature},
};

/// The value of [`ClusterSpec::defaults_level`] after all defaults of this version were adopted.
const LEVEL: u32 = feature::EIGHTH.0;

/// A setting of the cluster that is off by its stored default.
struct Switch {
    setting: &'static str,
    /// Switches it on. Returns whether it was off.
    switch_on: fn(&mut ClusterSpec) -> bool,
}

const SWITCHES: [Switch; 5] = [
    Switch { setting: "clearCookies", switch_on: |spec| !std::mem::replace(&mut spec.clear_cookies, true) },
    Switch { setting: "watchTargets", switch_on: |spec| !std::mem::replace(&mut spec.watch_targets, true) },
    Switch { setting: "httpStreams", switch_on: |spec| !std::mem::replace(&mut spec.http_streams, true) },
    Switch {
        setting: "translatePages",
        switch_on: |spec| !std::mem::replace(&mut spec.translate_pages, true),
    },
    Switch { setting: "scanners", switch_on: observe_scanners },
];

fn observe_scanners(spec: &mut ClusterSpec) -> bool {
    let was_off = spec.scanners == ScannerMode::Off;
    if was_off {
        spec.scanners = ScannerMode::Observe;
    }
    was_off
}

/// Returns the settings with which a new cluster starts.
#[must_use]
pub fn of_new_cluster(state: &ClusterState, current: &ClusterSpec) -> ClusterSpec {
    // An upgrade leaves `requests_on_disk` to the operator, because it stores personal data.
    let mut spec = ClusterSpec { requests_on_disk: true, ..current.clone() };
    for switch in &SWITCHES {
        (switch.switch_on)(&mut spec);
    }
    if state.feature_level() >= feature::EIGHTH {
        spec.defaults_level = LEVEL;
    }
    spec
}

/// Returns whether a cluster has finished its upgrade, and has not adopted the defaults yet. A new one records its recovery key
/// after its settings.
#[must_use]
pub fn are_due(state: &ClusterState) -> bool {
    state.feature_level() >= feature::EIGHTH
        && state.recovery_key().is_some()
        && state.cluster_spec().is_some_and(|spec| spec.defaults_level < LEVEL)
}

fn was_edited(state: &ClusterState, object: &Object, setting: &str) -> bool {
    state.decisions().latest_edit(object, &[setting]).is_some()
}

/// Switches on the settings that no operator has switched off. Returns their names.
pub fn switch_on(state: &ClusterState, spec: &mut ClusterSpec) -> Vec<&'static str> {
    let untouched = SWITCHES.iter().filter(|switch| !was_edited(state, &Object::Cluster, switch.setting));
    untouched.filter(|switch| (switch.switch_on)(spec)).map(|switch| switch.setting).collect()
}

/// Returns the `https` targets that are not verified, although no operator has switched that off.
pub fn targets_to_verify(state: &ClusterState) -> impl Iterator<Item = TargetId> {
    let unverified =
        state.targets().keys().filter(|id| state.target_spec(**id).is_some_and(TargetSpec::is_unverified));
    unverified.filter(|id| !was_edited(state, &Object::Target(**id), "tlsVerify")).copied()
}

/// Returns the organisation that was trusted as the only one, until an earlier version added a second. None if an operator has decided
/// about the trust in any organisation, or if the history leaves a doubt: after a deletion, the oldest one can be a customer's.
#[must_use]
pub fn org_to_trust(state: &ClusterState) -> Option<&Slug> {
    let orgs = state.orgs();
    let is_decided = |org: &Slug| {
        state.org_spec(org).is_some_and(|spec| spec.trust_checks)
            || was_edited(state, &Object::Org(org.clone()), "trustChecks")
    };
    if orgs.len() < 2 || orgs.keys().any(is_decided) {
        return None;
    }
    let oldest = orgs.values().min_by_key(|org| org.created_at)?;
    if orgs.values().any(|other| other.id != oldest.id && other.created_at == oldest.created_at) {
        return None;
    }
    let decisions = state.decisions().all();
    let changes = decisions.iter().flat_map(|decision| &decision.changes);
    let mut of_orgs = changes.filter(|change| matches!(change.subject.object, Object::Org(_)));
    let first = of_orgs.next()?;
    let was_first =
        matches!(first.what, ChangeKind::Made) && first.subject.object == Object::Org(oldest.id.clone());
    // Organisations that were created later can be deleted without a doubt.
    let was_deleted = of_orgs.any(|change| {
        matches!(change.what, ChangeKind::Gone) && change.subject.object == first.subject.object
    });
    (was_first && !was_deleted).then_some(&oldest.id)
}

/// Returns the batch that adopts the defaults. The targets in `passed` have passed their verification with the settings in `tested`.
#[must_use]
pub fn adopt(state: &ClusterState, tested: &ClusterState, passed: &BTreeSet<TargetId>) -> Batch {
    let mut batch = Batch::default();
    let mut cluster =
        ClusterSpec { defaults_level: LEVEL, ..state.cluster_spec().cloned().unwrap_or_default() };
    switch_on(state, &mut cluster);
    batch.put(state, Key::Cluster, &cluster.into());
    if let Some(org) = org_to_trust(state)
        && let Some(spec) = state.org_spec(org)
    {
        batch.put(state, Key::Org(org.clone()), &OrgSpec { trust_checks: true, ..spec.clone() }.into());
    }
    for id in passed {
        if let Some(spec) = state.target_spec(*id).filter(|spec| Some(*spec) == tested.target_spec(*id)) {
            batch.put(state, Key::Target(*id), &TargetSpec { tls_verify: true, ..spec.clone() }.into());
        }
    }
    batch
}
