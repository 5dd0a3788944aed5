//! API keys that expire, from feature level 8 on.
//!
//! An expired key stays in the state, so that its refusal can say why. It must not leave new access behind: the keys that it creates
//! expire no later, and the grants that end with their creator (`creators.rs`) get its expiry. For the others, the response has a warning.

use super::ClusterState;
use crate::{
    model::{
        ApiKeySpec, Key,
        access::{Grant, Origin},
    },
    values::Timestamp,
};

impl ClusterState {
    /// Returns when an API key expires. `None`: never, or it does not exist.
    #[must_use]
    pub fn api_key_expiry(&self, id: &str) -> Option<Timestamp> {
        Some(self.get::<ApiKeySpec>(&Key::ApiKey(id.to_owned()))?.expires_at?.0)
    }

    /// Lets a new grant expire no later than the API key that has created it, if it would end with the deletion of this key.
    pub(super) fn limit_to_creator(&mut self, grant: &Grant, creator: &Origin) {
        let Some(limit) = creator.api_key.as_ref().and_then(|id| self.api_key_expiry(id)) else { return };
        let until = match grant {
            Grant::AccountLink(id) => {
                self.authentication.accounts.links.get_mut(id).map(|link| &mut link.until)
            }
            Grant::JoinToken(id) => self.topology.join_tokens.get_mut(id).map(|token| &mut token.expires_at),
            Grant::Membership(org, user) => self
                .principals
                .pending_memberships
                .get_mut(&(org.clone(), *user))
                .map(|pending| &mut pending.until),
            Grant::ProvisioningKey(id) => {
                let key = self.connectivity.tunnels.provisioning_keys.get_mut(id);
                key.map(|key| key.expires_at.get_or_insert(limit))
            }
            Grant::Invitation(site, secret) => {
                let all = self.connectivity.invitations.get_mut(site);
                let invitation = all.and_then(|all| all.iter_mut().find(|one| one.secret == *secret));
                invitation.map(|invitation| &mut invitation.expires_at)
            }
            Grant::AccessKey(_)
            | Grant::ApiKey(_)
            | Grant::Connector(..)
            | Grant::Device(_)
            | Grant::PersonalToken(_)
            | Grant::VpnProfile(_) => None,
        };
        if let Some(until) = until {
            *until = limit.min(*until);
        }
    }
}
