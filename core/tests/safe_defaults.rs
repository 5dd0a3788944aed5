//! What an upgraded cluster adopts from the defaults of a new one.

use std::collections::BTreeSet;

use pangolin_core::{
    Body, ClusterState, Outcome,
    decide::safe_defaults::adopt,
    explain::upgrade::upgrade_notes,
    model::{Batch, ClusterSpec, Key},
    values::feature,
};

use crate::facts::{self, applied, beginning, command};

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
