//! Explains an object, with the older decisions from Postgres.

use std::collections::BTreeSet;

use pangolin_core::{
    ClusterState, Decision, HostName, NodeId, Object, Revision,
    explain::why::{About, DecisionInfo, Explanation, FindError, Kind, why_without_leader},
};
use pangolin_storage::postgres::{EventFilter, EventSelection};
use pangolin_wire::EventSubject;

use super::History;

/// Most searches for the causes of decisions. Each one finds the next step of all chains.
const CAUSE_SEARCHES_MAX: usize = 3;

impl History<'_> {
    /// Finds an object by name, and explains it. There is no explanation if nothing is known about it.
    /// `unresponsive` are nodes that only a leader could mark as down.
    pub(crate) async fn explain(
        &mut self,
        kind: Option<Kind>,
        name: &str,
        unresponsive: &BTreeSet<NodeId>,
    ) -> Result<(About, Option<Explanation>), FindError> {
        let state = self.state;
        let principal = self.principal;
        let is_complete = self.missing_up_to == Revision::default()
            && state.decisions().all().iter().all(|decision| !decision.is_shortened());
        if is_complete {
            self.postgres = None;
        }
        let mut older = Vec::new();
        let about = match About::find(state, principal, kind, name) {
            // It might have been deleted long ago.
            Err(FindError::Unknown { .. }) if !name.contains(char::is_control) => {
                let mut names = vec![name.to_owned()];
                names.extend(principal.rights.orgs.keys().map(|org| format!("{org}/{name}")));
                self.add(&mut older, EventSelection::Objects(&names)).await;
                About::find(&state.with_decisions(&older), principal, kind, name)?
            }
            found => found?,
        };
        self.add(&mut older, EventSelection::Objects(&names_of(state, &about))).await;
        let explain = |older: &[Decision]| match older {
            [] => why_without_leader(state, &about, unresponsive),
            older => why_without_leader(&state.with_decisions(older), &about, unresponsive),
        };
        let mut explanation = explain(&older);
        for _ in 0..CAUSE_SEARCHES_MAX {
            let steps = explanation.iter().flat_map(|known| &known.facts).flat_map(|fact| &fact.steps);
            let missing: Vec<Revision> = steps
                .filter(|step| step.info == DecisionInfo::Forgotten)
                .filter_map(|step| step.revision)
                .collect();
            if missing.is_empty() || !self.add(&mut older, EventSelection::Revisions(&missing)).await {
                break;
            }
            explanation = explain(&older);
        }
        Ok((about, explanation))
    }

    /// Adds decisions from Postgres. Returns whether it has found any.
    async fn add(&mut self, older: &mut Vec<Decision>, selection: EventSelection<'_>) -> bool {
        let known = older.len();
        let found = self.search(&EventFilter::default(), selection).await;
        older.extend(found.decisions.into_iter().map(|(decision, _)| decision));
        older.len() > known
    }
}

/// Returns the IDs and names of the objects that an explanation can mention.
fn names_of(state: &ClusterState, about: &About) -> Vec<String> {
    let (objects, host) = match about {
        About::Node(id) => (vec![Object::Node(*id), Object::Cluster], None),
        About::Site(id) => (vec![Object::Site(*id)], None),
        About::Certificate(host) => (certificates_of(state, host).collect(), Some(host)),
        About::Host(host) => {
            let mut objects: Vec<Object> = certificates_of(state, host).chain([Object::Cluster]).collect();
            objects.extend(state.nodes().keys().copied().map(Object::Node));
            for resource in state
                .resources()
                .values()
                .filter(|one| one.names().any(|name| name == host || name.covers(host)))
            {
                objects.push(Object::Resource(resource.id));
                for target in state.targets_of(resource.id) {
                    objects.extend([Object::Target(target.id), Object::Site(target.site)]);
                }
            }
            objects.push(Object::RecordSet(host.clone().into()));
            (objects, Some(host))
        }
    };
    let ids =
        objects.iter().map(EventSubject::kind_and_id).map(|(kind, id)| id.unwrap_or_else(|| kind.to_owned()));
    ids.chain(host.map(ToString::to_string)).collect()
}

fn certificates_of(state: &ClusterState, host: &HostName) -> impl Iterator<Item = Object> {
    let covers = move |name: &HostName| name == host || name.covers(host);
    let covering =
        state.certificates().values().filter(move |certificate| certificate.names.iter().any(covers));
    covering.map(|certificate| Object::Certificate(certificate.id))
}
