//! Proposes changes, on any node.
//!
//! Each attempt has one of three results: committed, certainly not in the log, or unknown. Only the second one can
//! always be repeated on another node. After an unknown result, only a request with an ID is repeated, because `apply`
//! detects the duplicate.

use std::time::Duration;

use openraft::{errors::ClientWriteError, impls::ProgressResponder};
use pangolin_core::{
    Body, Cause, ClusterState, Command, Fence, NodeId, Outcome, RequestId, Revision, Timestamp,
    decide::floor,
    model::{
        cluster::{directory::DirectoryLoss, node_authority::AuthorityChange},
        record::{AdminState, NodeRole},
    },
    state::tenancy,
    values::{
        Clocks,
        codec::{self, COMMAND_MAX},
        feature,
    },
};
use pangolin_peer::Service;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::SemaphorePermit,
    time::{Instant, timeout},
};

use crate::{
    cluster::{Cluster, Inner},
    error::ProposeError,
    messages::{Attempt, Forwarded, decode, encode},
    retry::Retry,
    types::{LeaderId, Request},
};

/// How long a proposal is tried in total. A client gets an error within 2 s, including the network.
pub const PROPOSE_DEADLINE: Duration = Duration::from_millis(1800);
/// Most bytes of unfinished proposals on one node. Above this limit, new ones are rejected, because a slow disk would
/// otherwise look like a failed leader.
pub const IN_FLIGHT_BYTES: usize = 16 * 1024 * 1024;
/// Each proposal counts at least this much, which limits their number to 1024.
const SHARE_MIN: usize = 16 * 1024;
/// Longest time that a forwarded proposal waits at the leader.
const FORWARDED_MAX: Duration = PROPOSE_DEADLINE;

/// A proposed change. The leader adds the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// ID of the request, so that it is executed only once.
    pub request: Option<RequestId>,
    /// The cause, for `why` and `events`.
    pub cause: Cause,
    /// The condition of the change.
    pub fence: Fence,
    /// The change.
    pub body: Body,
}

/// A committed change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// Its revision. For a repeated request, that of the first one.
    pub revision: Revision,
    /// The outcome.
    pub outcome: Outcome,
}

/// Why a node does not accept a proposal.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdmitError {
    #[error("no space left on device: free some space for the state of node {0}")]
    DiskFull(NodeId),
    #[error("too many changes in progress on node {0}; try again")]
    Busy(NodeId),
    #[error("node {0} is a witness: it can only change its own record or leave the cluster")]
    Witness(NodeId),
    #[error("{name} has lost its state directory, and must not be restarted: {loss}")]
    DirectoryLost { name: String, loss: DirectoryLoss },
    #[error(transparent)]
    Size(ProposeError),
}

/// The reason is text, because it can also come from the leader ([`Attempt`]).
impl From<AdmitError> for ProposeError {
    fn from(error: AdmitError) -> Self {
        Self::NotAppended { reason: error.to_string() }
    }
}

impl Proposal {
    fn at(self, at: Timestamp) -> Command {
        let Self { request, cause, fence, body } = self;
        Command { request, at, cause, fence, body }
    }

    /// Whether the feature level of a state includes a command. A node that does not support a command in the log has
    /// to stop. Below the [floor], only some commands are allowed.
    pub(crate) fn check_level(&self, state: &ClusterState) -> Result<(), ProposeError> {
        if !floor::is_allowed_below(&self.cause.actor, &self.body) {
            floor::check(state)?;
        }
        // Nodes that don't support the floor don't receive the log.
        let needed = self.body.feature_level();
        let committed = state.feature_level().max(feature::FLOOR);
        if needed <= committed {
            return Ok(());
        }
        Err(ProposeError::Level { what: self.body.name(), needed, committed })
    }

    /// Largest size in the log, in bytes.
    pub(crate) fn size(&self) -> Result<usize, ProposeError> {
        let size = codec::encode(&self.clone().at(Timestamp(u64::MAX))).map(|bytes| bytes.len());
        match size {
            Ok(size) if size <= COMMAND_MAX => Ok(size),
            Ok(size) => Err(ProposeError::TooLarge { size, limit: COMMAND_MAX }),
            Err(error) => Err(ProposeError::NotAppended { reason: error.to_string() }),
        }
    }
}

impl Cluster {
    /// Proposes a change, on any node. Returns when it is committed and applied on the leader. This node might be a
    /// moment behind ([`Cluster::wait_applied`]). During an election, this waits up to [`PROPOSE_DEADLINE`].
    ///
    /// # Errors
    /// [`ProposeError`] says whether the log might contain the change.
    pub async fn propose(&self, proposal: Proposal) -> Result<Committed, ProposeError> {
        let inner = &self.inner;
        proposal.check_level(&inner.state.borrow())?;
        // An abstaining node can forward the change to another leader.
        if let Err(error) = inner.check_directory(&proposal)
            && !inner.abstains()
        {
            return Err(error.into());
        }
        let size = proposal.size()?;
        let limit = tenancy::state_limit(&self.state(), &proposal.body);
        let _room = match limit {
            Some(limit) => self.reserve(proposal.request, size, limit).await?,
            None => None,
        };
        inner.check_space(&proposal.cause)?;
        let _permit = inner.admit(size)?;
        let deadline = Instant::now() + PROPOSE_DEADLINE;
        let mut not_yet = "there is no leader at the moment".to_owned();
        let mut unknown = None;
        let mut retry = Retry::new(inner);
        while Instant::now() < deadline {
            if unknown.is_some()
                && let Some(request) = proposal.request
                && let Some((revision, outcome)) = inner.state.borrow().history().outcome_of(request)
            {
                return Ok(Committed { revision, outcome });
            }
            match inner.attempt(&proposal, deadline).await {
                Attempt::Committed(committed) => return Ok(committed),
                Attempt::NotAppended(reason) => not_yet = reason,
                Attempt::Unknown(reason) if proposal.request.is_none() => {
                    return Err(ProposeError::OutcomeUnknown { request: None, reason });
                }
                Attempt::Unknown(reason) => unknown = Some(reason),
            }
            retry.pause(deadline).await;
        }
        Err(match unknown {
            Some(reason) => ProposeError::OutcomeUnknown { request: proposal.request, reason },
            None => ProposeError::NotAppended { reason: not_yet },
        })
    }
}

impl Inner {
    /// Rejects changes of operators if the disk is full. Decisions of the cluster are few, and the log reserves space
    /// for them.
    fn check_space(&self, cause: &Cause) -> Result<(), AdmitError> {
        if cause.actor.is_operator() && self.log.is_full() {
            return Err(AdmitError::DiskFull(self.node));
        }
        Ok(())
    }

    /// Reserves a part of [`IN_FLIGHT_BYTES`].
    pub(crate) fn admit(&self, size: usize) -> Result<SemaphorePermit<'_>, AdmitError> {
        let share = u32::try_from(size.clamp(SHARE_MIN, IN_FLIGHT_BYTES)).unwrap_or(u32::MAX);
        self.in_flight.try_acquire_many(share).map_err(|_| AdmitError::Busy(self.node))
    }

    async fn attempt(&self, proposal: &Proposal, deadline: Instant) -> Attempt {
        let attempt = match self.leader() {
            None => Attempt::NotAppended("there is no leader at the moment".into()),
            Some(leader) if leader == self.node => {
                let within = deadline.saturating_duration_since(Instant::now());
                self.write(proposal.clone(), None, within).await
            }
            Some(leader) => self.forward(proposal, leader, deadline).await,
        };
        // The leader can't reach a node at a new address, so this node might not know it.
        if matches!((&attempt, &proposal.body), (Attempt::NotAppended(_), Body::NodeChanged { .. })) {
            let voters: Vec<NodeId> = self.raft.voter_ids().map(NodeId).collect();
            for voter in voters.into_iter().filter(|voter| *voter != self.node) {
                match self.forward(proposal, voter, deadline).await {
                    Attempt::NotAppended(_) => {}
                    other => return other,
                }
            }
        }
        attempt
    }

    async fn forward(&self, proposal: &Proposal, leader: NodeId, deadline: Instant) -> Attempt {
        let left = deadline.saturating_duration_since(Instant::now());
        // With an ID, there is time for an attempt at another leader. Without one, this is the only attempt.
        let patience = if proposal.request.is_some() { self.timing.election_max * 2 } else { left };
        let within = left.min(patience);
        let forwarded = Forwarded {
            proposal: proposal.clone(),
            within: u64::try_from(within.as_millis()).unwrap_or(u64::MAX),
        };
        let bytes = match encode(&forwarded) {
            Ok(bytes) => bytes,
            Err(error) => return Attempt::NotAppended(error.to_string()),
        };
        match self.peers.request(leader, Service::Propose, bytes, within).await {
            Ok(answer) => decode(&answer).unwrap_or_else(|error| {
                Attempt::Unknown(format!("can't read the response of the leader, node {leader}: {error}"))
            }),
            Err(error) if error.not_delivered() => Attempt::NotAppended(error.to_string()),
            Err(error) => Attempt::Unknown(error.to_string()),
        }
    }

    /// Handles a proposal that another node has forwarded.
    pub(crate) async fn forwarded(&self, from: NodeId, forwarded: Forwarded) -> Attempt {
        let Forwarded { proposal, within } = forwarded;
        let size = check_proposer(&self.state.borrow(), from, &proposal.body)
            .and_then(|()| self.check_space(&proposal.cause))
            .and_then(|()| proposal.size().map_err(AdmitError::Size));
        let _permit = match size.and_then(|size| self.admit(size)) {
            Ok(permit) => permit,
            Err(error) => return Attempt::NotAppended(error.to_string()),
        };
        self.write(proposal, None, Duration::from_millis(within).min(FORWARDED_MAX)).await
    }

    /// Writes as the leader, in any term or only in `expected`.
    pub(crate) async fn write(
        &self,
        proposal: Proposal,
        expected: Option<LeaderId>,
        within: Duration,
    ) -> Attempt {
        if let Some(fork) = self.evidence.rollback.borrow().fork {
            return Attempt::NotAppended(crate::RaftError::Forked(fork).to_string());
        }
        if let Err(error) = self.check_directory(&proposal) {
            return Attempt::NotAppended(error.to_string());
        }
        // All commands are appended here. This state might lack the latest entries, but a feature level never
        // decreases.
        if let Err(error) = proposal.check_level(&self.state.borrow()) {
            return Attempt::NotAppended(error.to_string());
        }
        let command = Request(proposal.at(self.clocks().log_time()).into());
        let (responder, answer) = ProgressResponder::complete_only();
        let mut write = self.raft.write(command).responder(responder);
        if let Some(expected) = expected {
            write = write.with_leader(expected);
        }
        let written = async {
            // After this error, openraft has ended, and the log does not contain the command.
            if let Err(error) = write.await {
                return Attempt::NotAppended(error.to_string());
            }
            match answer.await {
                Ok(Ok(done)) => {
                    Attempt::Committed(Committed { revision: done.data.revision, outcome: done.data.outcome })
                }
                Ok(Err(ClientWriteError::ForwardToLeader(to))) => Attempt::NotAppended(match to.leader_id {
                    Some(leader) => format!("node {} is no longer the leader, node {leader} is", self.node),
                    None => format!("node {} can't reach a majority of the voters", self.node),
                }),
                Ok(Err(error)) => Attempt::Unknown(error.to_string()),
                Err(_) => Attempt::Unknown(format!("Raft has stopped on node {}", self.node)),
            }
        };
        timeout(within, written)
            .await
            .unwrap_or_else(|_| Attempt::Unknown("timeout while waiting for the commit".into()))
    }

    /// The known clocks of the voters.
    pub(crate) fn clocks(&self) -> Clocks {
        self.clocks_of(|_| true)
    }

    /// The same, with only some of the other voters.
    pub(crate) fn clocks_of(&self, counts: impl Fn(NodeId) -> bool) -> Clocks {
        let voters: Vec<NodeId> = self.raft.voter_ids().map(NodeId).collect();
        let others = voters.iter().copied().filter(|id| *id != self.node && counts(*id));
        Clocks {
            own: self.clock.now(),
            others: others.filter_map(|id| self.peers.clock_of(id)).collect(),
            voters: voters.len(),
        }
    }
}

/// Checks whether a node can forward this change. A witness can only change its own record, confirm a new authority, and
/// leave.
fn check_proposer(state: &ClusterState, from: NodeId, body: &Body) -> Result<(), AdmitError> {
    let is_witness = state.nodes().get(&from).is_some_and(|node| node.spec.role == NodeRole::Witness);
    let is_own = match body {
        Body::NodeChanged { node, .. } | Body::NodeAdmin { node, admin: AdminState::Leaving } => {
            *node == from
        }
        Body::NodeAuthority(change) => {
            matches!(**change, AuthorityChange::Ready { node, .. } if node == from)
        }
        _ => false,
    };
    if is_witness && !is_own {
        return Err(AdmitError::Witness(from));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        Actor, TokenId,
        model::{
            NodeAdmitted,
            cluster::node_authority::AuthorityStep,
            record::{Digest, NodeHealth},
        },
        samples,
    };

    use super::*;

    #[test]
    fn a_witness_changes_only_its_own_record() {
        let witness = NodeId(1);
        let data = NodeId(2);
        let mut created = samples::cluster_created("lab.test");
        created.spec.role = NodeRole::Witness;
        let cause = Cause::new(Actor::Node(witness), "test");
        let body = Body::ClusterCreated(Box::new(created));
        let mut state = ClusterState::default();
        let command = Command { request: None, at: Timestamp(1), cause, fence: Fence::None, body };
        state.apply(1, &command).into_result().expect("created");

        let spec = samples::node_spec(3);
        let changed = |node| Body::NodeChanged { node, spec: Box::new(spec.clone()) };
        let admin = |node, admin| Body::NodeAdmin { node, admin };
        let trusts =
            |node| Body::NodeAuthority(Box::new(AuthorityChange::Ready { node, step: AuthorityStep::Trust }));
        let admitted = NodeAdmitted { token: TokenId([1; 8]), csr: Digest([1; 32]), spec: spec.clone() };
        for (body, is_allowed) in [
            (changed(witness), true),
            (admin(witness, AdminState::Leaving), true),
            (changed(data), false),
            (admin(data, AdminState::Leaving), false),
            (trusts(witness), true),
            (trusts(data), false),
            (admin(witness, AdminState::Active), false),
            (Body::NodeVerdict { node: witness, verdict: NodeHealth::Up }, false),
            (Body::NodeAdmitted(Box::new(admitted)), false),
        ] {
            assert_eq!(check_proposer(&state, witness, &body).is_ok(), is_allowed, "{body:?}");
            assert_eq!(check_proposer(&state, data, &body), Ok(()));
        }
    }
}
