//! Reads the backups of earlier releases without a node. This also covers objects that the API no longer shows, because
//! they have expired.

use std::{collections::BTreeSet, path::Path};

use pangolin_core::{
    ClusterState, FeatureLevel, Revision,
    model::{Form, Kind, Shape, floating::FloatingDriver},
    values::{codec::SectionsReader, feature},
};
use pangolin_node::data::backup::{files_in, state_at};
use pangolin_peer::keys::RecoveryKey;
use pangolin_storage::backup::{BackupFolder, Header, Key, Point};
use serde_json::Value;

use super::{release, releases, unpack};

/// Returns the revision of the newest backup in a state directory.
pub(super) fn last_revision(state_dir: &Path) -> Revision {
    let files = files_in(&BackupFolder::new(state_dir.join("backups")), None).expect("listed");
    let states = files.iter().filter(|(_, header)| header.is_state());
    states.map(|(_, header)| header.revision).max().expect("a backup")
}

fn recovery_key(release: &Path) -> RecoveryKey {
    let key = std::fs::read_to_string(release.join("recovery.key")).expect("read");
    key.trim().parse().expect("a key")
}

/// Returns the state in the newest backup, and the same state from the oldest backup and the archive of the log.
fn stored_and_replayed(release: &Path) -> [ClusterState; 2] {
    let folder = tempfile::tempdir().expect("a folder");
    unpack(&release.join("state.tar.xz"), folder.path());
    let key = recovery_key(release);
    let place = BackupFolder::new(folder.path().join("backups"));
    let all = files_in(&place, None).expect("listed");
    let first = all.iter().filter(|(_, header)| header.is_state()).map(|(_, header)| header.revision).min();
    let is_early = |(_, header): &&(String, Header)| !header.is_state() || Some(header.revision) == first;
    let early: Vec<_> = all.iter().filter(is_early).cloned().collect();
    let point = Point::Revision(last_revision(folder.path()));
    [all, early].map(|files| state_at(&place, &files, Key::Recovery(&key), point).expect("a state").state)
}

/// Nodes of both versions apply the same log during an upgrade, and compare hashes of their states.
#[test]
fn the_log_of_an_earlier_release_results_in_the_same_state() {
    for release in releases() {
        let [stored, replayed] = stored_and_replayed(&release).map(|state| state.encode().expect("encoded"));
        assert!(stored == replayed, "{}", release.display());
    }
}

/// Asserts that a state has every section and every kind of object of format 2, and the `later` sections.
fn assert_complete(state: &ClusterState, later: &[u8]) {
    /// Sections of the state that exist only during an operation, such as a restore, or after an upgrade from 0.1.0.
    const TEMPORARY: [u8; 4] = [23, 26, 43, 63];
    let bytes = state.encode().expect("encoded");
    let mut sections = SectionsReader::new(&bytes).expect("sections");
    let tags: Vec<u8> = std::iter::from_fn(|| Some(sections.next_section().expect("a section")?.0)).collect();
    let all = (1..=31).chain([33, 34, 36, 41, 42, 43, 50, 51]).chain(60..=64).chain(later.iter().copied());
    assert_eq!(tags, all.filter(|tag| !TEMPORARY.contains(tag)).collect::<Vec<u8>>());
    let accounts = state.accounts();
    let identity = state.sign_in_methods();
    for (what, count) in [
        ("access keys", state.accesses().keys.len()),
        ("sessions", accounts.sessions.len()),
        ("links", accounts.links.len()),
        ("passkeys", identity.passkeys.len()),
        ("accounts at providers", identity.subjects.len()),
        ("sessions from providers", identity.sessions.len()),
        ("provisioning keys", state.tunnels().provisioning_keys.len()),
        ("accounts at issuers", state.issuance().accounts.len()),
    ] {
        assert!(count > 0, "no {what}");
    }
}

#[test]
fn the_data_of_the_second_release_contains_every_kind_of_object() {
    assert_complete(&stored_and_replayed(&release("0.2.0"))[0], &[]);
}

/// Asserts that a state has every kind of object and every named field of its level, which is 3 or higher.
fn assert_has_all_settings(state: &ClusterState, kinds: usize) {
    let level = Some(state.feature_level());
    // Kinds of later versions have their level.
    let is_released = |kind: &Kind| kind.shape().level <= level;
    let released: BTreeSet<Kind> = Kind::ALL.iter().copied().filter(is_released).collect();
    assert_eq!(released.len(), kinds);
    assert_eq!(state.specs().keys().map(|key| key.kind()).collect::<BTreeSet<_>>(), released);
    let people = state.grants();
    let devices = state.devices();
    for (what, count) in [
        ("personal tokens", people.tokens.len()),
        ("refresh tokens", people.refresh_tokens.len()),
        ("origins of grants", people.origins.len()),
        ("links to providers", people.accounts.values().map(|account| account.links.len()).sum()),
        ("devices", devices.issued.len()),
        ("revoked certificates", devices.revoked.len()),
        ("problems", state.problems().open.len()),
    ] {
        assert!(count > 0, "no {what}");
    }
    // From format 3 on, new fields are stored by name.
    let settings: Vec<_> =
        state.specs().iter().map(|(key, spec)| (key.kind(), spec.without_defaults())).collect();
    for kind in released {
        let Form::Object(fields) = &kind.shape().form else { continue };
        for (name, _) in
            fields.iter().filter(|(_, field)| (Some(feature::THIRD)..=level).contains(&field.level))
        {
            let is_set = settings.iter().any(|(own, set)| *own == kind && set.get(name).is_some());
            assert!(is_set, "no {} has {name}", kind.as_str());
        }
    }
}

#[test]
fn the_data_of_the_third_release_contains_every_kind_of_object() {
    let [state, _] = stored_and_replayed(&release("0.3.0"));
    assert_eq!(state.feature_level(), feature::THIRD);
    assert_complete(&state, &[65, 66, 67, 68, 69, 70, 71]);
    assert_has_all_settings(&state, 18);
    assert!(state.users().values().any(|user| user.name == "Ann\u{202e}"));
}

#[test]
fn the_data_of_the_fourth_release_contains_every_kind_of_object() {
    let [state, _] = stored_and_replayed(&release("0.4.0"));
    assert_eq!(state.feature_level(), feature::FOURTH);
    assert_complete(&state, &[65, 66, 67, 68, 69, 70, 71, 80, 81]);
    assert_has_all_settings(&state, 18);
}

#[test]
fn the_data_of_the_fifth_release_contains_every_kind_of_object() {
    let [state, _] = stored_and_replayed(&release("0.5.0"));
    assert_eq!(state.feature_level(), feature::FIFTH);
    // Restrictions are objects from this level on, so section 80 is empty.
    assert_complete(&state, &[65, 66, 67, 68, 69, 70, 71, 81, 82, 83, 84, 85, 86, 87]);
    assert_has_all_settings(&state, 20);
}

/// Returns the paths of the fields of one level that none of the values has, also inside other fields.
fn unset_fields(path: &str, shape: &Shape, values: &[&Value], level: FeatureLevel) -> Vec<String> {
    let Form::Object(fields) = &shape.form else { return Vec::new() };
    let mut unset = Vec::new();
    for (name, field) in fields {
        let path = format!("{path}.{name}");
        let inner: Vec<&Value> = values.iter().filter_map(|value| value.get(name)).collect();
        if inner.is_empty() && field.level == Some(level) {
            unset.push(path);
        } else {
            unset.extend(unset_fields(&path, field, &inner, level));
        }
    }
    unset
}

/// Returns the paths of the fields that are new at the level of a state, and that none of its objects has.
fn unset_fields_of_level(state: &ClusterState) -> Vec<String> {
    let unset = Kind::ALL.iter().flat_map(|kind| {
        let specs = state.specs().iter().filter(|(key, _)| key.kind() == *kind);
        let values: Vec<Value> = specs.map(|(_, spec)| spec.without_defaults()).collect();
        unset_fields(kind.as_str(), kind.shape(), &Vec::from_iter(&values), state.feature_level())
    });
    unset.collect()
}

#[test]
fn the_data_of_the_sixth_release_contains_every_kind_of_object() {
    let [state, _] = stored_and_replayed(&release("0.6.0"));
    assert_eq!(state.feature_level(), feature::SIXTH);
    assert_complete(&state, &(65..=71).chain(81..=94).collect::<Vec<u8>>());
    assert_has_all_settings(&state, 23);
    // Only operators can set a schedule, so no site declares one.
    let never_set = ["restriction.declared.maintenance.periodEnd", "restriction.declared.maintenance.repeat"];
    assert_eq!(unset_fields_of_level(&state), never_set);
    let oidc = state.oidc();
    let deadlines = state.deadlines();
    for (what, count) in [
        ("keys of OpenID Connect", oidc.keys.len()),
        ("sessions at applications", oidc.sessions.len()),
        ("waiting logouts", oidc.logouts.len()),
        ("pending changes", deadlines.pending.len()),
        ("kept changes", deadlines.ended.values().filter(|ended| ended.is_kept).count()),
        ("reverted changes", deadlines.ended.values().filter(|ended| !ended.is_kept).count()),
    ] {
        assert!(count > 0, "no {what}");
    }
}

#[test]
fn the_data_of_the_seventh_release_contains_every_kind_of_object() {
    let [state, _] = stored_and_replayed(&release("0.7.0"));
    assert_eq!(state.feature_level(), feature::SEVENTH);
    // Section 95 marks a practice copy. Section 96 has withdrawn addresses, which need visitors outside of the nodes' networks.
    assert_complete(&state, &(65..=71).chain(81..=94).chain([97, 98]).collect::<Vec<u8>>());
    assert_has_all_settings(&state, 24);
    assert_eq!(unset_fields_of_level(&state), [""; 0]);
}

/// Returns the state in a single backup file of a release.
fn state_in_file(release: &Path, name: &str) -> ClusterState {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::copy(release.join(name), folder.path().join(name)).expect("copied");
    let place = BackupFolder::new(folder.path().to_owned());
    let files = files_in(&place, None).expect("listed");
    let point = Point::Revision(files[0].1.revision);
    state_at(&place, &files, Key::Recovery(&recovery_key(release)), point).expect("a state").state
}

/// Only these backups have the address, because a node with it would change the interfaces of its host.
#[test]
fn a_floating_address_of_an_earlier_release_is_read() {
    for release in releases().into_iter().filter(|of| *of >= release("0.6.0")) {
        let state = state_in_file(&release, "floating.pgb");
        let known = state.topology().floating_address([192, 0, 2, 100].into()).expect("the address");
        assert!(matches!(known.driver, FloatingDriver::Hetzner { url: Some(_), .. }), "{known:?}");
    }
}

#[test]
fn a_practice_copy_of_an_earlier_release_keeps_its_mark() {
    for release in releases().into_iter().filter(|of| *of >= release("0.7.0")) {
        assert!(state_in_file(&release, "practice.pgb").is_practice_copy(), "{}", release.display());
    }
}
