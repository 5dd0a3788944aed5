//! Personal tokens, with which programs act as a person. They work at many resources, so no service must receive one.

use http::{HeaderMap, header};
use pangolin_core::{
    ResourceId,
    access::{people::PERSONAL_TOKEN_PREFIX, read_access_key},
    record::Digest,
};

use super::client::BasicCredentials;
use crate::gate::{Gate, SessionState};

/// Length of the public half of a token.
const ID_LEN: usize = 15;

/// The text of a personal token, which is not verified.
#[derive(Clone, Debug)]
pub struct PersonalToken {
    /// Its public half.
    pub id: String,
    /// SHA-256 of its secret half.
    pub secret: Digest,
}

impl PersonalToken {
    /// Returns the token if a text has its form.
    pub(super) fn read(text: &str) -> Option<Self> {
        let text = Some(text.trim()).filter(|text| text.starts_with(PERSONAL_TOKEN_PREFIX))?;
        let (id, secret) = read_access_key(text).filter(|(id, _)| id.len() == ID_LEN)?;
        Some(Self { id: id.to_owned(), secret })
    }

    /// Removes an `Authorization` field with a token, and returns the token. It is the bearer token, the Basic password, or user
    /// name and password.
    pub(super) fn take(headers: &mut HeaderMap, basic: Option<&BasicCredentials>) -> Option<Self> {
        let token = match basic {
            Some(BasicCredentials { user, password }) => {
                Self::read(password).or_else(|| Self::read(&format!("{user}.{password}")))
            }
            None => {
                let (scheme, text) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
                Self::read(text).filter(|_| scheme.eq_ignore_ascii_case("bearer"))
            }
        };
        token.inspect(|_| drop(headers.remove(header::AUTHORIZATION)))
    }

    /// Returns the token if one with its ID exists. Waits for a token that another node might have just created.
    pub(super) async fn known(token: Option<Self>, gate: &dyn Gate, resource: ResourceId) -> Option<Self> {
        let token = token?;
        let exists = || gate.personal_token(resource, &token) != SessionState::NotHereYet;
        if !exists() {
            gate.catch_up(None).await;
        }
        exists().then_some(token)
    }
}
