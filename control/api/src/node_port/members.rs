//! What the API needs from the node to change the members of the cluster.

use futures_util::future::BoxFuture;
use pangolin_core::{Cause, NodeId, RequestId, Slug};

use crate::failure::ApiFailure;

/// Changes the members, the leader and the feature level. The leader performs each of these operations.
pub trait MembershipPort {
    /// Removes a node, or this one, from the cluster permanently, and waits until it is removed.
    fn leave(
        &self,
        node: Option<NodeId>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>>;

    /// Makes a learner a voter, and waits until it is one.
    fn promote(
        &self,
        node: NodeId,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>>;

    /// Removes all other nodes from the cluster with this name, and waits until only this node is left.
    fn disband(
        &self,
        cluster: Slug,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>>;

    /// Transfers leadership to `to`, or to the best voter. Returns the new leader.
    fn transfer_leader(
        &self,
        to: Option<NodeId>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<NodeId, ApiFailure>>;

    /// Finishes the current rolling upgrade, and raises the feature level to the highest that all nodes support.
    fn finish_upgrade(&self, cause: Cause) -> BoxFuture<'_, Result<(), ApiFailure>>;
}
