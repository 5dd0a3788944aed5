//! Nodes that joined after the plan of this node was created.

use futures_util::future::BoxFuture;
use pangolin_core::{NodeId, model::record::Digest};

use crate::Refusal;

/// What a node that is not in the plan can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It can send the log, which contains its admission.
    Log,
    /// It can only compare its log with that of this node, which might have been rolled back to before its admission.
    Comparison,
}

/// Finds out whether an unknown node is a member. Its certificate alone does not prove this: a host that was removed
/// still has one, and a data node can even create others.
pub trait NewMemberCheck: Send + Sync + 'static {
    /// Checks a node with this key. Must respond within a second, because the node waits. Returns the reason of a refusal;
    /// the node then tries again.
    fn check(&self, node: NodeId, key: Digest) -> BoxFuture<'_, Result<Admission, Refusal>>;

    /// Returns whether a node with an earlier ID was never a member in the history of this node. It then gets
    /// [`Admission::Comparison`]. Otherwise it counts as removed.
    fn is_of_another_history(&self, _node: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }
}
