//! Signed statements about a user, with which a service can verify that a request has passed the access check.

use aws_lc_rs::{
    agreement::{ECDH_P256, PrivateKey},
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use jsonwebtoken::{
    Algorithm, EncodingKey, Header, encode,
    jwk::{Jwk, JwkSet, PublicKeyUse, ThumbprintHash},
};
use serde::Serialize;

/// What an assertion says, as a JSON Web Token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Assertion<'a> {
    /// The control host, as a URL.
    pub iss: &'a str,
    /// The service, as a URL.
    pub aud: &'a str,
    /// ID of the user, or the email address of a guest.
    pub sub: &'a str,
    /// Email address.
    pub email: &'a str,
    /// Display name.
    pub name: &'a str,
    /// Names of the roles in the organisation of the service.
    pub roles: &'a [String],
    /// Time of the signature, in seconds since 1970.
    pub iat: u64,
    /// Time of expiry.
    pub exp: u64,
}

/// A key that signs assertions.
pub struct AssertionKey {
    private: EncodingKey,
    public: Jwk,
}

impl AssertionKey {
    /// Creates a key from secret random bytes. Equal bytes create the same key, so that all nodes have it.
    #[must_use]
    pub fn new(secret: &[u8; 32]) -> Option<Self> {
        let public = PrivateKey::from_private_key(&ECDH_P256, secret).ok()?.compute_public_key().ok()?;
        let pair = EcdsaKeyPair::from_private_key_and_public_key(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
            secret,
            public.as_ref(),
        );
        let private = EncodingKey::from_ec_der(pair.ok()?.to_pkcs8v1().ok()?.as_ref());
        let mut public = Jwk::from_encoding_key(&private, Algorithm::ES256).ok()?;
        public.common.key_id = Some(public.thumbprint(ThumbprintHash::SHA256).ok()?);
        public.common.public_key_use = Some(PublicKeyUse::Signature);
        Some(Self { private, public })
    }

    /// Signs an assertion.
    #[must_use]
    pub fn sign(&self, assertion: &Assertion<'_>) -> Option<String> {
        let header = Header { kid: self.public.common.key_id.clone(), ..Header::new(Algorithm::ES256) };
        encode(&header, assertion, &self.private).ok()
    }
}

/// Returns the public keys as a JSON Web Key Set.
#[must_use]
pub fn public_keys<'a>(keys: impl Iterator<Item = &'a AssertionKey>) -> String {
    let keys = keys.map(|key| key.public.clone()).collect();
    serde_json::to_string(&JwkSet { keys }).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{DecodingKey, Validation, decode, decode_header, get_current_timestamp};
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_service_verifies_assertions_with_the_published_keys() {
        let key = [7; 32];
        let same = [7; 32];
        let other = [8; 32];
        let [key, same, other] = [key, same, other].map(|secret| AssertionKey::new(&secret).expect("a key"));
        let now = get_current_timestamp();
        let assertion = Assertion {
            iss: "https://control.lab.test",
            aud: "https://wiki.lab.test",
            sub: "7",
            email: "ada@example.com",
            name: "Ada",
            roles: &["editors".to_owned()],
            iat: now,
            exp: now + 60,
        };
        let token = key.sign(&assertion).expect("signed");
        let keys: JwkSet = serde_json::from_str(&public_keys([&other, &same].into_iter())).expect("keys");
        assert_eq!(keys.keys.len(), 2);
        let id = decode_header(&token).expect("a header").kid.expect("a key ID");
        let public =
            DecodingKey::from_jwk(keys.find(&id).expect("the same key on every node")).expect("a key");
        let mut validation = Validation::new(Algorithm::ES256);
        validation.set_audience(&["https://wiki.lab.test"]);
        let read = decode::<Value>(&token, &public, &validation).expect("valid").claims;
        assert_eq!((&read["email"], &read["roles"][0]), (&"ada@example.com".into(), &"editors".into()));
        let wrong = DecodingKey::from_jwk(&other.public).expect("a key");
        assert!(decode::<Value>(&token, &wrong, &validation).is_err());
    }
}
