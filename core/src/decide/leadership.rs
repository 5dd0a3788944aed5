//! Explains why a node became the leader.

use crate::{
    model::{
        Actor, Cause, Object,
        decision::Aspect,
        observation::Observations,
        record::{AdminState, NodeRole},
    },
    state::ClusterState,
    values::{NodeId, Revision, Timestamp},
};

/// Returns the cause with which `node` starts its tasks after its election.
#[must_use]
pub fn elected(state: &ClusterState, seen: &Observations, node: NodeId, now: Timestamp) -> Cause {
    let cause = |reason: String| Cause::new(Actor::Leader(node), reason);
    let Some(before) = state.leadership() else {
        return cause("elected: first leader of this cluster".to_owned());
    };
    if before.node == node {
        return cause("elected again".to_owned());
    }
    let name = state.node_name(before.node);
    if !state.nodes().contains_key(&before.node) {
        return cause(format!("elected: the previous leader {name} has left the cluster"));
    }
    let report = |of: NodeId| seen.fresh(now).find(|(id, _)| *id == of).map(|(_, report)| report);
    if report(before.node).is_some_and(|report| report.stopping) {
        return cause(format!("elected: the previous leader {name} is shutting down"));
    }
    let own = report(node).and_then(|report| Some((report.at, *report.peers.get(&before.node)?)));
    cause(match own {
        Some((at, peer)) if !peer.alive => format!(
            "elected: the previous leader {name} has not responded for {:.1} s",
            at.since(peer.since).as_secs_f32()
        ),
        Some(_) => match transfer_reason(state, before.node) {
            Some((why, wanted)) => {
                let reason =
                    format!("elected: the previous leader {name} {why} and transferred the leadership");
                return cause(reason).because(wanted);
            }
            // An election can end before the probes notice a pause, and a transfer is recorded only afterwards.
            None => format!(
                "elected: the previous leader {name} transferred the leadership, or responded too late"
            ),
        },
        None => format!("elected: the state of the previous leader {name} is not known yet"),
    })
}

/// Returns why a leader that is still up gave up the leadership, and the decision that led to it, if it is known.
fn transfer_reason(state: &ClusterState, before: NodeId) -> Option<(&'static str, Option<Revision>)> {
    let node = state.nodes().get(&before)?;
    let wanted = || Some(state.decisions().latest(&Object::Node(before), Aspect::Admin)?.revision);
    match (node.admin, node.spec.role) {
        (AdminState::Drained, _) => Some(("is drained", wanted())),
        (AdminState::Leaving, _) => Some(("is leaving the cluster", wanted())),
        (AdminState::Active, NodeRole::Witness) => Some(("is a witness", None)),
        (AdminState::Active, NodeRole::Data) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Body, Command, Fence};

    #[test]
    fn the_cause_of_a_new_leader_explains_why_the_previous_one_stopped() {
        let one = NodeId(1);
        let two = NodeId(2);
        let now = Timestamp(10_000);
        let mut state = ClusterState::default();
        let reason = |state: &ClusterState, seen: &Observations| elected(state, seen, one, now).reason;
        assert_eq!(reason(&state, &Observations::default()), "elected: first leader of this cluster");
        for (index, node) in [(1, one), (2, two)] {
            let body = Body::LeaderStarted { term: index, node };
            let cause = Cause::new(Actor::Leader(node), "test");
            state.apply(index, &Command { request: None, at: now, cause, fence: Fence::None, body });
            if node == one {
                assert_eq!(reason(&state, &Observations::default()), "elected again");
            }
        }
        assert_eq!(
            reason(&state, &Observations::default()),
            "elected: the previous leader node 2 has left the cluster"
        );
    }
}
