//! What the API needs from the node to install new nodes and connectors.

use std::time::Duration;

use futures_util::future::BoxFuture;
use pangolin_core::{
    Cause, InvitationText, NodeId, RequestId,
    model::record::{Digest, NodeRole},
};
use pangolin_wire::{CreatedToken, Package};

use crate::failure::ApiFailure;

/// Provides the tokens, packages and commands for new hosts.
pub trait InstallationPort {
    /// Creates a join token. The API can't propose it directly, because only the node can encrypt the secret.
    fn create_token(
        &self,
        wanted: NewToken,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<CreatedToken, ApiFailure>>;

    /// Returns the packages that this node offers to new hosts.
    fn packages(&self) -> BoxFuture<'_, Vec<Package>>;

    /// Returns the line that downloads the connector and uses an invitation, which is `stored` as this digest.
    fn install_command<'a>(
        &'a self,
        invitation: &'a InvitationText,
        stored: Digest,
        is_spare: bool,
    ) -> BoxFuture<'a, Option<String>>;
}

/// Properties of a new join token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewToken {
    /// Role of the new node.
    pub role: NodeRole,
    /// How long the token is valid.
    pub lifetime: Duration,
    /// The node that the new one replaces.
    pub replaces: Option<NodeId>,
}
