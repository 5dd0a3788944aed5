//! Decisions of the leader: which commands to propose, based on the state and on observations of the nodes.

pub mod certificates;
pub mod database;
pub mod delegation;
pub mod dns_provider;
pub mod floating;
pub mod floor;
pub mod health;
pub mod keyring;
mod leadership;
mod levels;
mod liveness;
pub mod new_address;
mod placement;
mod ranking;
pub mod reach;
pub mod safe_defaults;
mod tunnel_moves;
mod voters;

pub use leadership::elected;
pub use levels::{LEVEL_STABLE, common_level};
pub use liveness::{DOWN_AFTER, UP_AFTER, UP_AFTER_MAX, up_after};
pub use tunnel_moves::{ATTEMPTS_MAX, ClusterView, RETRY_INTERVAL, TUNNEL_TIMEOUT, TunnelMover, tunnel_end};
pub use voters::{
    Step, VOTERS_MAX, VoterError, Voting, better_leader, check_promotion, check_removal, leader_priority,
    next_step, remarks,
};

use crate::{
    model::{Command, observation::Observations},
    state::ClusterState,
    values::{NodeId, Timestamp},
};

/// Returns the commands that the leader must propose now. Each one has a fence, so it has no effect if it is applied
/// too late.
///
/// `leader` is this node, the leader of the current term. `now` is the time of its monotonic clock, as for
/// [`Observations::insert`]. The result is empty if no change is necessary.
#[must_use]
pub fn decide(state: &ClusterState, seen: &Observations, leader: NodeId, now: Timestamp) -> Vec<Command> {
    decide_about(Subjects::All, state, seen, leader, now)
}

/// What [`decide_about`] considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subjects {
    /// Everything.
    All,
    /// Everything but the placement of sites, which is the only part whose time grows with their number.
    Nodes,
}

/// Returns a part of the commands of [`decide`].
#[must_use]
pub fn decide_about(
    subjects: Subjects,
    state: &ClusterState,
    seen: &Observations,
    leader: NodeId,
    now: Timestamp,
) -> Vec<Command> {
    let Some(leadership) = state.leadership().filter(|leadership| leadership.node == leader) else {
        return Vec::new();
    };
    let mut commands = liveness::decide(state, seen, leadership, now);
    if subjects == Subjects::All {
        commands.extend(placement::decide(state, seen, leadership, now));
    }
    commands.extend(reach::withdrawal::decide(reach::ReachView { state, seen, now }, leadership));
    commands.extend(floating::decide(state, seen, leadership, now));
    commands.extend(levels::decide(state, seen, leadership, now));
    commands
}
