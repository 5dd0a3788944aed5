//! The record in the replicated state.

use pangolin_core::{
    Body, NodeId, Outcome,
    decide::database::choice::{Detached, eligible},
    model::{
        LineageBegun,
        database::{DatabaseChange, Kind, Phase},
    },
    values::feature,
};

use super::cases::record;
use crate::facts::{applied, beginning, command, upgrade};

fn adoption() -> Body {
    Body::Database(Box::new(DatabaseChange { kind: Kind::Postgres, before: None, after: Some(record()) }))
}

#[test]
fn a_change_needs_the_current_version() {
    let mut state = applied(&beginning());
    upgrade(&mut state, feature::THIRD);
    for (before, is_done) in
        [(Some(1), false), (None, true), (None, false), (Some(0), false), (Some(1), true)]
    {
        let change = DatabaseChange { kind: Kind::Postgres, before, after: Some(record()) };
        let command = command(state.time().0, Body::Database(Box::new(change)));
        let outcome = state.apply(state.revision().index + 1, &command);
        assert_eq!(matches!(outcome, Outcome::Done(_)), is_done, "{before:?}: {outcome:?}");
    }
}

#[test]
fn a_new_lineage_blocks_automatic_failovers() {
    let mut state = applied(&beginning());
    upgrade(&mut state, feature::THIRD);
    let from = state.revision();
    let begun = LineageBegun { lineage: from.lineage + 1, node: NodeId(1), spec: None, from };
    for body in [adoption(), Body::LineageBegun(Box::new(begun))] {
        let outcome = state.apply(state.revision().index + 1, &command(state.time().0, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    let recovered = &state.databases()[&Kind::Postgres];
    assert_eq!(recovered.phase, Phase::Detaching { to: None, is_forced: false });
    for data in [1, recovered.epoch] {
        let answers = [1, 2, 3].map(|node| Detached { node: NodeId(node), data, position: 100 });
        assert_eq!(eligible(Kind::Postgres, recovered, &answers), []);
    }
}
