//! Keeps the plan of a node equal to [`plan`](super::plan) of the latest state, and derives only what has changed.

use super::{Outdated, Plan, access::SharedAccess, dns, dns_names::SharedSets, edge, peers, tunnel};
use crate::{state::ClusterState, values::NodeId};

/// Up to this number of objects, debug builds compare each updated plan with one that is derived from nothing.
const CHECKED_OBJECTS_MAX: usize = 300;

/// The plan of one node, and the state from which it is derived.
pub struct Planner {
    node: NodeId,
    state: ClusterState,
    pub(super) plan: Plan,
    sets: SharedSets,
    access: SharedAccess,
}

impl Planner {
    /// Derives the plan of a node from nothing.
    #[must_use]
    pub fn new(state: &ClusterState, node: NodeId) -> Self {
        let (sets, access) = Default::default();
        let mut planner = Self { node, state: state.clone(), plan: Plan::default(), sets, access };
        planner.derive(Outdated::everything());
        planner
    }

    /// Returns the plan. It shares all unchanged parts with earlier plans.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Changes the plan to that of another state, which can be any state.
    pub fn update(&mut self, state: &ClusterState) {
        let outdated = self.state.outdated_by(state);
        self.state = state.clone();
        self.derive(outdated);
        debug_assert!(
            state.specs().len() > CHECKED_OBJECTS_MAX || self.plan == super::plan(state, self.node),
            "the plan of revision {} has outdated parts: add their input to `ClusterState::outdated_by`",
            state.revision()
        );
    }

    /// Derives every part of the plan again. Returns whether a part was outdated, which is a bug.
    pub fn repair(&mut self) -> bool {
        let before = self.plan.clone();
        self.derive(Outdated::everything());
        self.plan != before
    }

    fn derive(&mut self, outdated: Outdated) {
        let state = &self.state;
        let former = std::mem::take(&mut self.plan);
        let keys = outdated.list(state, &former);
        self.plan = Plan {
            revision: state.revision(),
            peers: peers::plan(state),
            dns: dns::plan(state, former.dns, &keys.names, &mut self.sets),
            tunnel: tunnel::plan(state, self.node, former.tunnel, &keys.sites),
            edge: edge::plan(state, self.node, former.edge, &keys, &mut self.access),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{plan::Route, values::ResourceId};

    #[test]
    fn a_repair_removes_what_the_state_does_not_contain() {
        let mut planner = Planner::new(&ClusterState::default(), NodeId(1));
        let correct = planner.plan.clone();
        assert!(!planner.repair());
        planner.plan.edge.routes.insert("old.test".parse().expect("a name"), Route::default());
        planner.plan.edge.unlogged.insert(ResourceId(1));
        assert!(planner.repair());
        assert_eq!(planner.plan, correct);
    }
}
