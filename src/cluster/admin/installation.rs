//! Join tokens, packages and commands for new hosts.

use std::time::Duration;

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, InstallationPort, NewToken};
use pangolin_core::{
    Body, Cause, Fence, InvitationText, Object, Refusal, RequestId, Timestamp, TokenId,
    model::record::{Digest, JoinToken},
};
use pangolin_peer::{join::JoinTokenText, keys::spki_digest_of_certificate};
use pangolin_raft::Proposal;
use pangolin_wire::{Code, CreatedToken, Moment, Package};

use super::backend::ApiBackend;
use crate::{
    cluster::membership::Invitation,
    node::{keys::Keys, seal},
};

/// How long this node can take to apply a new token.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

impl InstallationPort for ApiBackend {
    fn create_token(
        &self,
        wanted: NewToken,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<CreatedToken, ApiFailure>> {
        Box::pin(self.create_join_token(wanted, cause, request))
    }

    fn packages(&self) -> BoxFuture<'_, Vec<Package>> {
        Box::pin(self.packages.list())
    }

    fn install_command<'a>(
        &'a self,
        invitation: &'a InvitationText,
        stored: Digest,
        is_spare: bool,
    ) -> BoxFuture<'a, Option<String>> {
        Box::pin(self.packages.connector_command(invitation, stored, is_spare))
    }
}

impl ApiBackend {
    /// Creates a join token, and returns its text.
    async fn create_join_token(
        &self,
        wanted: NewToken,
        cause: Cause,
        request: RequestId,
    ) -> Result<CreatedToken, ApiFailure> {
        let NewToken { role, lifetime, replaces } = wanted;
        let keyring = self.keyring.as_ref().map(Keys::now).ok_or_else(|| {
            ApiFailure::new(Code::Conflict, "this node is a witness and has no keys to create join tokens")
                .hint("Use a data node.")
        })?;
        let internal = |error: &dyn std::fmt::Display| ApiFailure::internal(error.to_string());
        let state = self.ctx.cluster.state();
        let cluster = state.cluster().ok_or_else(|| ApiFailure::from(Refusal::NoCluster))?;
        let pin =
            spki_digest_of_certificate(&cluster.authority.certificate).map_err(|error| internal(&error))?;
        // Derived from the ID of the request, so that a repeated request returns the same token.
        let secret = keyring.derive_one(&format!("join token|{request}"));
        let mut id = TokenId([0; 8]);
        id.0.copy_from_slice(&keyring.derive_one(&format!("join token id|{request}"))[..8]);
        let token = JoinToken {
            id,
            secret: keyring.seal(secret.as_slice(), &seal::token(id)).map_err(|error| internal(&error))?,
            role,
            expires_at: self.ctx.cluster.log_time() + lifetime,
            replaces,
            created_at: Timestamp::default(),
            used: None,
        };
        let proposal = Proposal {
            request: Some(request),
            cause,
            fence: Fence::None,
            body: Body::TokenCreated(Box::new(token)),
        };
        let committed = self.ctx.cluster.propose(proposal).await?;
        committed.outcome.into_result()?;
        self.ctx.cluster.wait_applied(committed.revision, APPLY_TIMEOUT).await.map_err(|error| {
            ApiFailure::new(Code::NotVisibleYet, format!("the token was created, but {error}"))
        })?;
        let state = self.ctx.cluster.state();
        let expires_at = state
            .join_tokens()
            .get(&id)
            .map(|token| Moment(token.expires_at))
            .ok_or_else(|| ApiFailure::not_found(&Object::Token(id)))?;
        let text = JoinTokenText { authority_pin: pin, id, secret };
        let token = Invitation::to_text(&text, &state);
        let install_command = self.packages.node_command(&text, &token).await;
        Ok(CreatedToken { id, token: Some(token), install_command, expires_at })
    }
}
