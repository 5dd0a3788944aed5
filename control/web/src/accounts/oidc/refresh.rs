//! Replaces refresh tokens, and detects stolen ones.
//!
//! Honest clients repeat a refresh after a 503 or a lost response, and send several at once. So a replaced token works for a while, and
//! leads to the same latest token: the family never forks. An older one shows that two parties have tokens, and ends the session.

use std::time::Instant;

use pangolin_core::{
    ClusterState, Revision, Timestamp,
    access::{
        oidc::{OidcClient, TokenRefusal},
        principal::digest,
    },
    model::access::OidcChange,
};
use pangolin_identity::oidc_tokens::RefreshToken;
use pangolin_wire::random_bytes;

use super::{
    error::{ErrorCode, OAuthError},
    token::{Accepted, required},
};
use crate::accounts::{AccountPages, ChangeFailure, request::PageRequest};

/// Returns a refresh token that was issued to this client. It might have been used.
pub(super) fn own_refresh_token(
    state: &ClusterState,
    client: &OidcClient<'_>,
    text: &str,
) -> Option<RefreshToken> {
    let token = RefreshToken::read(text).filter(|token| token.key.resource == client.resource.id)?;
    token.belongs_to(state.oidc().sessions.get(&token.key)?).then_some(token)
}

/// Returns the latest token of a family, for a replaced one that still works.
fn latest_token(state: &ClusterState, used: &RefreshToken, now: Timestamp) -> Option<RefreshToken> {
    let salts = state.oidc_details().get(&used.key)?.salts_after(digest(&used.own), now)?;
    Some(salts.iter().fold(used.clone(), |token, salt| token.successor(salt)))
}

/// The result of a committed refresh.
enum Refresh {
    Accepted(RefreshToken, Revision),
    /// The token was outdated, so its session has ended.
    Reused,
}

impl AccountPages {
    pub(super) async fn refresh(
        &self,
        state: &ClusterState,
        client: &OidcClient<'_>,
        request: &PageRequest,
    ) -> Result<Accepted, OAuthError> {
        let Some(used) = own_refresh_token(state, client, required(request, "refresh_token")?) else {
            if self.cluster.status().has_leader_contact() {
                return Err(ErrorCode::InvalidGrant.because("the refresh token is invalid, or has ended"));
            }
            // The token might be newer than the state of this node.
            return Err(ChangeFailure::Unavailable.into());
        };
        let key = used.key;
        let now = self.cluster.log_time();
        let session = match client.check_session(&key, now) {
            Ok(session) => session.clone(),
            // The application can keep the token until it is enabled again.
            Err(refusal @ TokenRefusal::Disabled) => {
                return Err(ErrorCode::TemporarilyUnavailable.because(refusal));
            }
            Err(refusal) => return Err(refusal.into()),
        };
        // An outdated token ends the session, which happens only once.
        if session.latest == digest(&used.own) || latest_token(state, &used, now).is_some() {
            self.oidc.rates.count(Instant::now(), key.resource, key.user)?;
        }
        let Refresh::Accepted(token, revision) = self.replace_token(&used, now).await? else {
            self.record_reuse(state, request, &key, "refresh token");
            return Err(ErrorCode::InvalidGrant
                .because("the refresh token was used before, so its session has ended"));
        };
        // The leader checks sessions that are in use with their identity provider.
        let address = self.address_of(&key, &session, request);
        self.activity.record((key.user, session.session), address, &client.resource.host);
        Ok(Accepted { token, session, nonce: None, revision })
    }

    /// `arrived` is the time of the request, so that waiting for a leader does not count against the client.
    async fn replace_token(&self, used: &RefreshToken, arrived: Timestamp) -> Result<Refresh, OAuthError> {
        let key = used.key;
        let salt = random_bytes();
        let next = digest(&used.successor(&salt).own);
        let change = OidcChange::TokenUsed { key, used: digest(&used.own), next, salt };
        // Only a state with this commit can show that a token is outdated. In an earlier one, it might be too new.
        let revision = self.change_oidc("refreshed tokens", change).await?.revision;
        let state = self.state_with(revision).await?;
        if !state.oidc().sessions.contains_key(&key) {
            return Err(TokenRefusal::SessionEnded.into());
        }
        if let Some(latest) = latest_token(&state, used, arrived) {
            return Ok(Refresh::Accepted(latest, revision));
        }
        self.change_oidc("received an outdated refresh token", OidcChange::Ended(key)).await?;
        Ok(Refresh::Reused)
    }
}
