//! Codes, access tokens and refresh tokens. Any node can read them without a stored copy.

use aws_lc_rs::{
    constant_time::verify_slices_are_equal,
    digest::{SHA256, digest},
    hmac,
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use pangolin_core::{
    Revision, Timestamp,
    access::principal,
    model::{
        access::{OidcSession, OidcSessionKey, Scopes},
        record::Digest,
    },
    values::{SessionId, codec},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Maximum size of the content of a signed value, in bytes. The longest part is the nonce of a code.
const CONTENT_MAX: usize = 4096;
const REFRESH_PREFIX: &str = "pgrefresh";

/// A key that all nodes derive from the keyring.
pub struct MacKey(hmac::Key);

impl MacKey {
    /// Creates a key from secret random bytes.
    #[must_use]
    pub fn new(secret: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }
}

/// A value that is written as `PREFIX.CONTENT.SIGNATURE`. The content is not secret.
pub trait Signed: Serialize + DeserializeOwned {
    /// Tells the kinds apart. It is part of the signed text.
    const PREFIX: &'static str;

    /// Signs it.
    fn write(&self, key: &MacKey) -> Option<String> {
        let text = format!("{}.{}", Self::PREFIX, BASE64.encode(codec::encode(self).ok()?));
        Some(format!("{text}.{}", BASE64.encode(hmac::sign(&key.0, text.as_bytes()))))
    }

    /// Reads a value that one of the keys has signed. It can have expired.
    #[must_use]
    fn read(keys: &[MacKey], value: &str) -> Option<Self> {
        let (text, signature) = value.rsplit_once('.')?;
        let content = text.strip_prefix(Self::PREFIX)?.strip_prefix('.')?;
        let signature = BASE64.decode(signature).ok()?;
        keys.iter().find(|key| hmac::verify(&key.0, text.as_bytes(), &signature).is_ok())?;
        codec::decode(&BASE64.decode(content).ok()?, CONTENT_MAX).ok()
    }
}

/// An authorization code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Code {
    /// The session that it opens at the application.
    pub key: OidcSessionKey,
    /// The session at the cluster.
    pub session: SessionId,
    /// The client that can redeem it.
    pub client_id: String,
    /// SHA-256 of the redirect address, as the request has written it.
    pub redirect: Digest,
    /// The challenge of PKCE, with the method S256.
    pub challenge: Option<String>,
    /// The value for the ID token.
    pub nonce: Option<String>,
    /// A revision at which the session exists.
    pub revision: Revision,
    /// Time of expiry.
    pub until: Timestamp,
}

impl Signed for Code {
    const PREFIX: &'static str = "pgcode";
}

impl Code {
    /// Checks the verifier of PKCE. One without a challenge is refused, because an attacker might have removed the challenge
    /// (RFC 9700 §2.1.1).
    #[must_use]
    pub fn accepts_verifier(&self, verifier: Option<&str>) -> bool {
        match (&self.challenge, verifier) {
            (Some(challenge), Some(verifier)) => {
                let expected = BASE64.encode(digest(&SHA256, verifier.as_bytes()));
                verify_slices_are_equal(expected.as_bytes(), challenge.as_bytes()).is_ok()
            }
            (challenge, verifier) => challenge.is_none() && verifier.is_none(),
        }
    }
}

/// A code with the scopes of its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopedCode {
    /// The code.
    pub code: Code,
    /// The granted scopes. `None`: they are unknown.
    pub scopes: Option<Scopes>,
}

impl Signed for ScopedCode {
    const PREFIX: &'static str = "pgcode2";
}

impl ScopedCode {
    /// Reads a code with or without scopes.
    #[must_use]
    pub fn read_any(keys: &[MacKey], text: &str) -> Option<Self> {
        Self::read(keys, text).or_else(|| Some(Self { code: Code::read(keys, text)?, scopes: None }))
    }
}

/// Returns whether a text can be a challenge of PKCE with the method S256.
#[must_use]
pub fn is_challenge(text: &str) -> bool {
    text.len() == 43 && BASE64.decode(text).is_ok()
}

/// A token for the user info. It works only while its session does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken {
    /// The session at the application.
    pub key: OidcSessionKey,
    /// A revision at which that session exists.
    pub revision: Revision,
    /// Time of expiry.
    pub until: Timestamp,
}

impl Signed for AccessToken {
    const PREFIX: &'static str = "pgaccess";
}

/// A refresh token. It is not signed, so it outlasts a rotation of the keyring.
#[derive(Clone, PartialEq, Eq)]
pub struct RefreshToken {
    /// The session at the application.
    pub key: OidcSessionKey,
    /// The secret that all tokens of the session contain.
    pub family: String,
    /// The secret that only this one contains.
    pub own: String,
}

impl RefreshToken {
    /// Returns its text.
    #[must_use]
    pub fn write(&self) -> String {
        let OidcSessionKey { user, resource, id } = self.key;
        format!("{REFRESH_PREFIX}.{user}.{resource}.{id}.{}.{}", self.family, self.own)
    }

    /// Reads a text. `None`: it has another form.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(REFRESH_PREFIX)?.strip_prefix('.')?.splitn(5, '.');
        let key = OidcSessionKey {
            user: parts.next()?.parse().ok()?,
            resource: parts.next()?.parse().ok()?,
            id: parts.next()?.parse().ok()?,
        };
        Some(Self { key, family: parts.next()?.to_owned(), own: parts.next()?.to_owned() })
    }

    /// Returns the token that replaces this one.
    #[must_use]
    pub fn successor(&self, salt: &[u8; 16]) -> Self {
        let own = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.own.as_bytes()), salt);
        Self { own: BASE64.encode(own), ..self.clone() }
    }

    /// Returns whether it was issued for a session. It might have been used.
    #[must_use]
    pub fn belongs_to(&self, session: &OidcSession) -> bool {
        verify_slices_are_equal(&principal::digest(&self.family).0, &session.family.0).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{ResourceId, UserId, values::OidcSessionId};

    use super::*;

    const KEY: OidcSessionKey =
        OidcSessionKey { user: UserId(7), resource: ResourceId(9), id: OidcSessionId([3; 16]) };

    fn code(challenge: Option<&str>) -> Code {
        Code {
            key: KEY,
            session: SessionId([1; 16]),
            client_id: "home-1".to_owned(),
            redirect: Digest([2; 32]),
            challenge: challenge.map(str::to_owned),
            nonce: None,
            revision: Revision::default(),
            until: Timestamp(1),
        }
    }

    #[test]
    fn a_value_is_read_only_as_its_own_kind_and_with_its_key() {
        let keys = [MacKey::new(&[1; 32]), MacKey::new(&[2; 32])];
        let text = code(None).write(&keys[1]).expect("signed");
        assert_eq!(Code::read(&keys, &text), Some(code(None)));
        assert_eq!(Code::read(&keys[..1], &text), None);
        assert_eq!(AccessToken::read(&keys, &text), None);
        assert_eq!(AccessToken::read(&keys, &text.replace(Code::PREFIX, AccessToken::PREFIX)), None);
        assert!(RefreshToken::read(&text).is_none());
        let refresh = RefreshToken { key: KEY, family: "a".to_owned(), own: "b".to_owned() };
        assert!(RefreshToken::read(&refresh.write()) == Some(refresh));
    }

    #[test]
    fn a_verifier_must_match_the_challenge_and_needs_one() {
        // The example of RFC 7636, appendix B.
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        let challenge = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
        assert!(is_challenge(challenge) && !is_challenge("short"));
        for (challenge, verifier, expected) in [
            (Some(challenge), Some(verifier), true),
            (Some(challenge), Some(challenge), false),
            (Some(challenge), None, false),
            (None, Some(verifier), false),
            (None, None, true),
        ] {
            assert_eq!(code(challenge).accepts_verifier(verifier), expected, "{challenge:?} {verifier:?}");
        }
    }
}
