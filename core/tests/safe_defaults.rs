//! What an upgraded cluster adopts from the defaults of a new one.

use std::collections::BTreeSet;

use pangolin_core::{
    Body, ClusterState, Outcome,
    decide::safe_defaults::adopt,
    explain::upgrade::upgrade_notes,
    model::{Batch, ClusterSpec, Key, OrgSpec},
    values::feature,
};

use crate::facts::{self, applied, beginning, command, slug};

/// Returns a cluster with the organisation `acme`, whose upgrade is not finished.
fn cluster() -> ClusterState {
    let mut state = applied(&beginning());
    facts::upgrade(&mut state, feature::SEVENTH);
    state
}

/// Applies a batch one second after the previous command.
fn apply(state: &mut ClusterState, batch: Batch) {
    let command = command(state.time().0 + 1000, Body::Batch(Box::new(batch)));
    let outcome = state.apply(state.revision().index + 1, &command);
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}

/// Finishes the upgrade. Returns the notes of its plan.
fn finish_upgrade(state: &mut ClusterState) -> String {
    let notes = upgrade_notes(state).join("\n");
    facts::upgrade(state, feature::EIGHTH);
    let batch = adopt(state, state, &BTreeSet::new());
    apply(state, batch);
    notes
}

#[test]
fn streams_are_switched_on_unless_an_operator_has_switched_them_off() {
    for (edits, expected) in [(&[][..], true), (&[true, false], false)] {
        let mut state = cluster();
        for &http_streams in edits {
            let spec = ClusterSpec { http_streams, ..state.cluster_spec().cloned().unwrap_or_default() };
            let mut batch = Batch::default();
            batch.put(&state, Key::Cluster, &spec.into());
            apply(&mut state, batch);
        }
        let notes = finish_upgrade(&mut state);
        assert_eq!(state.cluster_spec().expect("settings").http_streams, expected, "{edits:?}");
        assert_eq!(notes.contains("httpStreams"), expected, "{notes}");
    }
}

/// Creates or changes an organisation as version 0.7 does, which keeps no trust. `None` deletes it.
fn set_org(state: &mut ClusterState, name: &str, trusts: Option<bool>) {
    let spec = trusts
        .map(|trust_checks| OrgSpec { name: name.to_owned(), trust_checks, ..OrgSpec::default() }.into());
    let mut batch = Batch::default();
    batch.set(state, Key::Org(slug(name)), spec.as_ref());
    apply(state, batch);
}

#[test]
fn the_first_organisation_is_trusted_again_if_the_history_leaves_no_doubt() {
    let create = |name: &'static str| (name, Some(false));
    let trust = |name: &'static str| (name, Some(true));
    let delete = |name: &'static str| (name, None);
    let cases = [
        ("it is the only one", vec![], vec![]),
        ("a second one", vec![create("a")], vec!["acme"]),
        ("a later one was deleted", vec![create("a"), create("b"), delete("a")], vec!["acme"]),
        ("another one is trusted", vec![create("a"), trust("a")], vec!["a"]),
        ("the trust was ended", vec![create("a"), trust("acme"), create("acme")], vec![]),
        ("the first one was deleted", vec![create("a"), create("b"), delete("acme")], vec![]),
    ];
    for (what, steps, expected) in cases {
        // Without the objects of `acme`, so that it can be deleted.
        let mut state = applied(&beginning()[..5]);
        facts::upgrade(&mut state, feature::SEVENTH);
        for (name, trusts) in steps {
            set_org(&mut state, name, trusts);
        }
        let notes = finish_upgrade(&mut state);
        let trusted =
            state.orgs().keys().filter(|org| state.org_spec(org).is_some_and(|spec| spec.trust_checks));
        assert_eq!(trusted.map(|org| org.as_str()).collect::<Vec<_>>(), expected, "{what}");
        assert_eq!(notes.contains("org acme is trusted again"), expected == ["acme"], "{what}: {notes}");
    }
}
