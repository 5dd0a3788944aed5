//! Detects the moment after an election, for a power loss of the nodes that have just voted. If a vote was not on disk
//! yet, its node forgets it and might vote again in the same term.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use pangolin_core::NodeId;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::{
    network::{HEALTHY_DELAY, Links, Net},
    node::Host,
    runtime,
};

/// Time after the votes of a majority until the candidate has received them.
const KNOWN_AFTER: Duration = Duration::from_millis(2 * HEALTHY_DELAY);

/// Watches the votes of the next election.
pub(crate) struct VoteTrap {
    old_leader: NodeId,
    hosts: BTreeSet<NodeId>,
    state: Arc<Mutex<ElectionState>>,
    _watching: JoinSet<()>,
}

#[derive(Default)]
struct ElectionState {
    /// Voters by term and candidate.
    votes: BTreeMap<(u64, NodeId), BTreeSet<NodeId>>,
    /// The first candidate with the votes of a majority, and the time of the last vote.
    elected: Option<((u64, NodeId), Duration)>,
    triggered: bool,
}

impl VoteTrap {
    /// Watches the disks of all hosts for votes. `voters` is the number of members with a vote.
    pub(crate) fn new<'a>(
        old_leader: NodeId,
        voters: usize,
        hosts: impl Iterator<Item = &'a Host> + Clone,
        net: &Net,
    ) -> Self {
        let all: BTreeSet<NodeId> = hosts.clone().map(|host| host.node).collect();
        let state = Arc::<Mutex<ElectionState>>::default();
        let mut watching = JoinSet::new();
        for host in hosts {
            let me = host.node;
            let mut votes = host.disk.votes();
            votes.borrow_and_update();
            let state = state.clone();
            let net = net.clone();
            let all = all.clone();
            watching.spawn(async move {
                while votes.changed().await.is_ok() {
                    let Some(vote) = *votes.borrow_and_update() else { continue };
                    let candidate = NodeId(vote.node);
                    if vote.elected || candidate == me {
                        continue;
                    }
                    let mut state = state.lock();
                    let granted = state.votes.entry((vote.term, candidate)).or_default();
                    granted.insert(me);
                    // The candidate also votes for itself.
                    if granted.len() >= voters / 2 && state.elected.is_none() {
                        state.elected = Some(((vote.term, candidate), runtime::elapsed()));
                        net.block(links_from(candidate, &all));
                    }
                }
            });
        }
        Self { old_leader, hosts: all, state, _watching: watching }
    }

    /// Returns the voters and the old leader, once, when the new leader knows that it was elected.
    pub(crate) fn trigger(&self, now: Duration) -> Option<(BTreeSet<NodeId>, NodeId)> {
        let mut state = self.state.lock();
        let (candidate, at) = state.elected.filter(|_| !state.triggered)?;
        if now < at + KNOWN_AFTER {
            return None;
        }
        state.triggered = true;
        Some((state.votes.get(&candidate)?.clone(), self.old_leader))
    }

    /// Returns the leader before the election.
    pub(crate) fn old_leader(&self) -> NodeId {
        self.old_leader
    }

    /// Returns the directions that were blocked to isolate the elected node.
    pub(crate) fn links(&self) -> Links {
        let elected = self.state.lock().elected;
        elected.map(|((_, candidate), _)| links_from(candidate, &self.hosts)).unwrap_or_default()
    }
}

fn links_from(node: NodeId, all: &BTreeSet<NodeId>) -> Links {
    all.iter().filter(|other| **other != node).map(|other| (node, *other)).collect()
}
