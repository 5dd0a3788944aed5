//! Personal tokens, with which programs act as a person. They work at many resources, so no service must receive one.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use http::{HeaderMap, HeaderName, HeaderValue, header, request::Parts};
use pangolin_core::{
    ResourceId,
    model::{
        access::{PERSONAL_TOKEN_PREFIX, read_access_key},
        record::Digest,
    },
};

use super::client::{self, BasicCredentials};
use crate::gate::{Gate, SessionState, TOKEN_PATH};

/// Length of the public half of a token.
const ID_LEN: usize = 15;
/// Fewest characters of the secret half.
const SECRET_MIN: usize = 8;
/// Decodes Basic credentials as leniently as services do.
const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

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

/// Removes the tokens that are left in a request, in the header fields and forms in which the edge does not accept them. Returns
/// whether an `Authorization` field had one.
pub(super) fn remove_unused(head: &mut Parts) -> bool {
    if head.uri.path().strip_prefix(TOKEN_PATH).is_some_and(|rest| rest.starts_with(PERSONAL_TOKEN_PREFIX)) {
        client::take_token_in_address(head);
    }
    let headers = &mut head.headers;
    let found = headers.iter().filter(|(name, value)| has_token(name, value));
    let names: Vec<HeaderName> = found.map(|(name, _)| name.clone()).collect();
    for name in &names {
        let others = headers.get_all(name).iter().filter(|value| !has_token(name, value));
        let others: Vec<HeaderValue> = others.cloned().collect();
        headers.remove(name);
        headers.extend(others.into_iter().map(|value| (name.clone(), value)));
    }
    if names.contains(&client::PANGOLIN_TOKEN_ID) {
        headers.remove(client::PANGOLIN_TOKEN);
    }
    names.contains(&header::AUTHORIZATION)
}

fn has_token(name: &HeaderName, value: &HeaderValue) -> bool {
    let value = value.as_bytes();
    let is_encoded = |word: &[u8]| LENIENT_BASE64.decode(word).is_ok_and(|text| contains_token(&text));
    contains_token(value)
        || (name == client::PANGOLIN_TOKEN_ID && value.starts_with(PERSONAL_TOKEN_PREFIX.as_bytes()))
        || ((name == header::AUTHORIZATION || name == header::PROXY_AUTHORIZATION)
            && value.split(u8::is_ascii_whitespace).any(is_encoded))
}

/// Returns whether a text contains the ID of a token, a separator, and the start of a secret.
fn contains_token(text: &[u8]) -> bool {
    let is_word = |part: &[u8]| part.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    memchr::memchr_iter(PERSONAL_TOKEN_PREFIX.as_bytes()[0], text).any(|start| {
        text[start..].get(..ID_LEN + 1 + SECRET_MIN).is_some_and(|token| {
            token.starts_with(PERSONAL_TOKEN_PREFIX.as_bytes())
                && is_word(&token[..ID_LEN])
                && b".:%".contains(&token[ID_LEN])
                && is_word(&token[ID_LEN + 1..])
        })
    })
}
