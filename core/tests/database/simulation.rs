//! Runs of the simulator.

use pangolin_core::model::database::Kind;

use super::world::{Bug, Violation, World};
use crate::facts::case_count;

const SEEDS: u32 = 200;

fn assert_no_violation(run: fn(&mut World) -> Result<(), Violation>, kind: Kind) {
    for seed in 0..u64::from(case_count(SEEDS)) {
        let mut world = World::new(kind, seed, Bug::None);
        let result = run(&mut world);
        assert_eq!(result, Ok(()), "{kind}, seed {seed}:\n{}", world.describe());
    }
}

#[test]
fn postgres_keeps_its_commits_and_one_primary() {
    assert_no_violation(World::run_with_faults, Kind::Postgres);
}

#[test]
fn valkey_keeps_one_primary() {
    assert_no_violation(World::run_with_faults, Kind::Valkey);
}

#[test]
fn writes_work_within_20_s_after_the_loss_of_the_primary() {
    for kind in Kind::ALL {
        assert_no_violation(World::run_with_lost_primary, kind);
    }
}

#[test]
fn a_failover_during_a_pause_stops_the_primary_first() {
    assert_no_violation(World::run_with_paused_failovers, Kind::Postgres);
}

#[test]
fn a_standby_that_was_promoted_by_hand_gets_a_copy_instead_of_the_next_epoch() {
    assert_no_violation(World::run_with_promotion_by_hand, Kind::Postgres);
}

#[test]
fn the_simulator_finds_planted_bugs() {
    for (bug, violation) in [
        (Bug::PromoteEarly, Violation::TwoWritableServers),
        (Bug::DetachWithoutStoring, Violation::LostCommit),
        (Bug::CandidatesFirst, Violation::LostCommit),
        (Bug::IgnoresTimeline, Violation::LostCommit),
    ] {
        let finds = |seed| World::new(Kind::Postgres, seed, bug).run_with_faults() == Err(violation);
        assert!((0..u64::from(SEEDS) * 5).any(finds), "{bug:?} was not found");
    }
}
