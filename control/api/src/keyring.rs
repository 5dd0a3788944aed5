//! What the API needs from the node for encryption keys. Only nodes have them.

use futures_util::future::BoxFuture;
use pangolin_core::{Cause, RequestId};
use pangolin_wire::KeyringEscrow;

use crate::failure::ApiFailure;

/// Keyring of this node.
pub trait KeyringPort: Send + Sync {
    /// Creates the next key-encryption key, and starts the rotation. The cluster completes it automatically.
    ///
    /// # Errors
    /// There is already a rotation, or the cluster accepts no changes.
    fn rotate(&self, cause: Cause, request: RequestId) -> BoxFuture<'_, Result<(), ApiFailure>>;

    /// Creates a new authority for connections between nodes. The cluster replaces the current one automatically.
    ///
    /// # Errors
    /// The authority is already being replaced, or the cluster accepts no changes.
    fn replace_authority(&self, cause: Cause, request: RequestId) -> BoxFuture<'_, Result<(), ApiFailure>>;

    /// The keyring, encrypted to the recovery key.
    ///
    /// # Errors
    /// This node has no keyring, or the cluster has no recovery key yet.
    fn escrow(&self) -> Result<KeyringEscrow, ApiFailure>;
}
