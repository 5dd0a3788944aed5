//! Personal tokens, with which programs act as a person. They work at many resources, so no service must receive one.

use http::{HeaderMap, header};
use pangolin_core::{ResourceId, access::read_access_key, record::Digest};

use super::client::BasicCredentials;
use crate::gate::{Gate, SessionState};

/// Length of the public half of a token.
const ID_LEN: usize = 15;
/// Minimum length of a token. A shorter password of a service never waits for other nodes.
const TEXT_MIN: usize = ID_LEN + 1 + 32;

/// The text of a personal token, which is not verified.
#[derive(Clone, Debug)]
pub struct PersonalToken {
    /// Its public half.
    pub id: String,
    /// SHA-256 of its secret half.
    pub secret: Digest,
}

impl PersonalToken {
    /// Returns the token in a text, if one with its ID exists. Waits for a token that another node might have just created.
    pub(super) async fn find(gate: &dyn Gate, resource: ResourceId, text: &str) -> Option<Self> {
        let (id, secret) =
            read_access_key(text).filter(|(id, _)| id.len() == ID_LEN && text.len() >= TEXT_MIN)?;
        let token = Self { id: id.to_owned(), secret };
        let exists = || gate.personal_token(resource, &token) != SessionState::NotHereYet;
        if !exists() {
            gate.catch_up(None).await;
        }
        exists().then_some(token)
    }

    /// Removes Basic credentials that are a token, and returns it: as the password, or as user name and password.
    pub(super) async fn take_basic(
        gate: &dyn Gate,
        resource: ResourceId,
        BasicCredentials { user, password }: &BasicCredentials,
        headers: &mut HeaderMap,
    ) -> Option<Self> {
        let text = if password.contains('.') { password.clone() } else { format!("{user}.{password}") };
        let token = Self::find(gate, resource, &text).await?;
        headers.remove(header::AUTHORIZATION);
        Some(token)
    }
}
