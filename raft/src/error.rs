//! Errors of this crate.

use std::{error::Error, sync::Arc, time::Duration};

use pangolin_core::{
    FeatureLevel, NodeId, RequestId, Revision,
    decide::floor::BelowFloor,
    values::{codec::CodecError, feature::TooNew},
};
use pangolin_peer::PeerError;
use pangolin_storage::StorageError;

use crate::rollback::Fork;

/// The node can't join the group, or has left it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RaftError {
    /// The state on disk can't be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// There is no store.
    #[error("{} contains no log: this node has never run, or its log was deleted", .0.display())]
    NoStore(std::path::PathBuf),
    /// The state is from a newer version of the program.
    #[error("this version can't join the cluster: {0}")]
    TooNew(#[from] TooNew),
    /// An entry of the log can't be read.
    #[error("can't read log entry {index}: {reason}")]
    Entry {
        /// Its index.
        index: u64,
        /// The reason.
        reason: String,
    },
    /// The timing is invalid.
    #[error("invalid Raft timing: {0}")]
    Timing(String),
    /// `bootstrap` on a node that already has a log.
    #[error("this node already belongs to a cluster; a new cluster needs a node without state")]
    Bootstrapped,
    /// Raft has ended.
    #[error("Raft has stopped on this node: {0}")]
    Ended(String),
    /// This node must not continue with its history.
    #[error("node {} has committed another history since log entry {}", .0.other, .0.index)]
    Forked(Fork),
    /// The leadership could not be transferred.
    #[error("the leadership was not transferred: {0}")]
    Transfer(#[from] TransferError),
}

/// Why the leadership was not transferred.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only the leader can transfer it.
    #[error("node {0} is not the leader")]
    NotLeader(NodeId),
    /// The requested node can't become the next leader.
    #[error("node {0} is not one of the other voters")]
    NotOtherVoter(NodeId),
    /// The leader is the only voter.
    #[error("there is no other voter")]
    OnlyVoter,
    /// The next leader has not received the log in time.
    #[error("node {0} is too far behind in the log")]
    Behind(NodeId),
    /// The next leader was not elected in time.
    #[error("node {to} did not take over within {within:?}")]
    Timeout {
        /// The next leader.
        to: NodeId,
        /// The time limit.
        within: Duration,
    },
}

/// Why a proposal was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The log does not contain it, and never will (503). The request can be repeated.
    #[error("the change was not made: {reason}")]
    NotAppended {
        /// The reason.
        reason: String,
    },
    /// The log might contain it, now or later (504). A repeated request with the same ID is not executed twice.
    #[error("it is not known whether the change was made: {reason}")]
    OutcomeUnknown {
        /// ID of the request, if it has one.
        request: Option<RequestId>,
        /// The reason.
        reason: String,
    },
    /// Not proposed, because some nodes might not support it.
    #[error(
        "{what} needs feature level {needed}, but the cluster is at {committed}: upgrade all nodes, then run \
         `pangolinctl upgrade finish`"
    )]
    Level {
        /// The change.
        what: &'static str,
        /// The feature level that it requires.
        needed: FeatureLevel,
        /// The feature level of the cluster.
        committed: FeatureLevel,
    },
    /// Not proposed, because the state of an earlier version has to be raised first.
    #[error(transparent)]
    BelowFloor(#[from] BelowFloor),
    /// Not proposed, because the state has reached its largest size.
    #[error(
        "the cluster's state has {size} bytes, but only {limit} are allowed: delete objects that you no longer \
         need. `pangolinctl status` names the largest organisation"
    )]
    StateFull {
        /// Size of the state.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// Not proposed, because it is too large for the log.
    #[error("the change has {size} bytes, but only {limit} are allowed")]
    TooLarge {
        /// Size of the change.
        size: usize,
        /// The limit.
        limit: usize,
    },
}

/// This node has not applied a revision in time.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NotYet {
    /// This node has not applied the revision.
    #[error("this node has applied the log up to {applied}, but {wanted} is needed")]
    Behind {
        /// The revision that it has applied.
        applied: Revision,
        /// The requested revision.
        wanted: Revision,
    },
    /// No leader returned its commit index.
    #[error("no leader confirmed the end of the log: {0}")]
    Unconfirmed(#[source] ReadError),
}

/// Why the commit index of the leader is not known. Reads that share a request also share its error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// This node knows no leader.
    #[error("there is no leader at the moment")]
    NoLeader,
    /// Too few voters have responded in time.
    #[error("no majority of the voters responded in time")]
    Timeout,
    /// This node is shutting down.
    #[error("the node is stopping")]
    Stopping,
    /// The request to the leader has failed.
    #[error(transparent)]
    Peer(#[from] Arc<PeerError>),
    /// The request can't be encoded, or the response can't be decoded.
    #[error(transparent)]
    Message(#[from] Arc<CodecError>),
    /// The response of the leader has another type.
    #[error("node {0} sent a response to another request")]
    UnexpectedResponse(NodeId),
    /// Raft has not confirmed that this node is the leader.
    #[error(transparent)]
    Raft(Arc<dyn Error + Send + Sync>),
}

/// Why the membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// There is another change, or this node is no longer the leader. Decide again with the current state.
    #[error("the membership was not changed: {0}")]
    Conflict(String),
    /// The membership might have been changed.
    #[error("it is not known whether the membership was changed: {0}")]
    Unknown(String),
    /// A leader can't remove itself, because the others would then need an election.
    #[error("node {0} is the leader: transfer the leadership before you remove it")]
    IsLeader(NodeId),
    /// Only a learner can become a voter.
    #[error("node {0} is not a learner")]
    NoLearner(NodeId),
    /// No voter would be left.
    #[error("node {0} is the last voter")]
    LastVoter(NodeId),
}

/// Why a node can't be sure that it is still the leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfirmError {
    /// Too few voters have confirmed its term.
    #[error("no majority of the voters has confirmed the leader")]
    NoMajority,
    /// Its term has ended.
    #[error("the leader is changing")]
    Changing,
    /// Too few voters have responded in time.
    #[error("no majority of the voters responded in time")]
    Timeout,
}
