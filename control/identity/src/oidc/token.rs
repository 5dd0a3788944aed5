//! Verifies tokens that a provider has signed (JSON Web Tokens, RFC 7519).

use jsonwebtoken::{
    AlgorithmFamily, DecodingKey, Validation, decode, decode_header, get_current_timestamp, jwk::JwkSet,
};
use serde_json::{Map, Value};

use super::claims::Claims;

/// The event of a logout token.
const LOGOUT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// Seconds for which a logout token without an expiry is accepted. It is sent at once, but clocks differ.
const LOGOUT_AGE_MAX: u64 = 300;

/// The sessions that a provider has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logout {
    /// The user at the provider.
    pub subject: Option<String>,
    /// The session at the provider. `None`: all sessions of the user.
    pub session: Option<String>,
}

/// Returns the key with which a token says that it is signed.
pub(super) fn key(token: &str, keys: &JwkSet) -> Result<DecodingKey, String> {
    let header = decode_header(token).map_err(|error| error.to_string())?;
    let key = match &header.kid {
        Some(id) => keys.find(id),
        // Only a provider with a single key can omit its ID.
        None => keys.keys.first().filter(|_| keys.keys.len() == 1),
    };
    let key = key.ok_or("it is signed with an unknown key")?;
    let key = DecodingKey::from_jwk(key).map_err(|error| error.to_string())?;
    // Anyone who knows a public key could use it as a secret.
    match key.family() {
        AlgorithmFamily::Hmac => Err("it is signed with a secret".to_owned()),
        _ => Ok(key),
    }
}

/// Verifies signature, issuer, audience and times.
fn verified(
    token: &str,
    key: &DecodingKey,
    issuer: &str,
    client_id: &str,
    required: &[&str],
) -> Result<Map<String, Value>, String> {
    // The key determines the algorithms, not the token.
    let mut validation = Validation::new_for_family(key.family());
    validation.set_issuer(&[issuer]);
    validation.set_audience(&[client_id]);
    validation.set_required_spec_claims(required);
    validation.validate_nbf = true;
    let decoded = decode::<Map<String, Value>>(token, key, &validation).map_err(|error| error.to_string())?;
    Ok(decoded.claims)
}

/// Verifies an ID token (OpenID Connect Core §3.1.3.7), except for the nonce.
pub(super) fn id_token(
    token: &str,
    key: &DecodingKey,
    issuer: &str,
    client_id: &str,
) -> Result<Claims, String> {
    let claims = verified(token, key, issuer, client_id, &["exp", "iss", "aud", "sub"])?;
    let is_for_several = claims.get("aud").and_then(Value::as_array).is_some_and(|all| all.len() > 1);
    match claims.get("azp") {
        Some(party) if party != client_id => Err("it was issued to another client".to_owned()),
        None if is_for_several => Err("it does not say to which client it was issued".to_owned()),
        _ => Claims::new(claims),
    }
}

/// Returns the claims of an access token, if the provider has signed it for this client. Most are not meant for clients.
pub(super) fn access_token(
    token: &str,
    keys: &JwkSet,
    issuer: &str,
    client_id: &str,
) -> Option<Map<String, Value>> {
    let key = key(token, keys).ok()?;
    let mut validation = Validation::new_for_family(key.family());
    validation.set_issuer(&[issuer]);
    validation.validate_aud = false;
    let claims = decode::<Map<String, Value>>(token, &key, &validation).ok()?.claims;
    (claims.get("azp")? == client_id).then_some(claims)
}

/// Verifies a logout token.
pub(super) fn logout(
    token: &str,
    key: &DecodingKey,
    issuer: &str,
    client_id: &str,
) -> Result<Logout, String> {
    let claims = verified(token, key, issuer, client_id, &["iss", "aud"])?;
    let is_logout = claims.get("events").and_then(|events| events.get(LOGOUT)).is_some_and(Value::is_object);
    // An ID token with the same claims must not end a session.
    if !is_logout || claims.contains_key("nonce") {
        return Err("it is not a logout token".to_owned());
    }
    // Otherwise, anyone who has seen the token could end the user's later sessions with it.
    let issued = claims.get("iat").and_then(Value::as_u64);
    let is_recent = issued.is_some_and(|issued| issued.abs_diff(get_current_timestamp()) <= LOGOUT_AGE_MAX);
    if !is_recent && !claims.get("exp").is_some_and(Value::is_number) {
        return Err(format!("it has no expiry, and was not issued in the last {LOGOUT_AGE_MAX} s"));
    }
    let text = |name| claims.get(name).and_then(Value::as_str).map(str::to_owned);
    let logout = Logout { subject: text("sub"), session: text("sid") };
    match (&logout.subject, &logout.session) {
        (None, None) => Err("it names neither a user nor a session".to_owned()),
        _ => Ok(logout),
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
    };
    use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp, jwk::Jwk};
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://login.example/realms/lab";
    const CLIENT: &str = "pangolin";

    struct Provider {
        key: EncodingKey,
        keys: JwkSet,
    }

    impl Provider {
        fn new(id: &str) -> Self {
            let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
            let key = EncodingKey::from_ec_der(pkcs8.expect("a key").as_ref());
            let mut jwk = Jwk::from_encoding_key(&key, Algorithm::ES256).expect("a public key");
            jwk.common.key_id = Some(id.to_owned());
            Self { key, keys: JwkSet { keys: vec![jwk] } }
        }

        fn sign(&self, id: Option<&str>, claims: &Value) -> String {
            let header = Header { kid: id.map(str::to_owned), ..Header::new(Algorithm::ES256) };
            encode(&header, claims, &self.key).expect("a token")
        }

        fn read(&self, token: &str) -> Result<String, String> {
            let claims = id_token(token, &key(token, &self.keys)?, ISSUER, CLIENT)?;
            Ok(claims.subject().to_owned())
        }
    }

    /// Claims of a valid ID token, with changes. Null removes a claim.
    fn claims(changes: Value) -> Value {
        let now = get_current_timestamp();
        let mut claims =
            json!({ "iss": ISSUER, "aud": CLIENT, "sub": "7", "exp": now + 60, "iat": now, "nonce": "n" });
        let all = claims.as_object_mut().expect("an object");
        for (name, value) in changes.as_object().expect("an object") {
            all.insert(name.clone(), value.clone());
        }
        all.retain(|_, value| !value.is_null());
        claims
    }

    #[test]
    fn only_tokens_for_this_client_are_accepted() {
        let provider = Provider::new("a");
        let now = get_current_timestamp();
        for (changes, expected) in [
            (json!({}), None),
            (json!({ "aud": [CLIENT] }), None),
            (json!({ "aud": [CLIENT, "other"], "azp": CLIENT }), None),
            (json!({ "exp": now - 30 }), None),
            (json!({ "iss": "https://evil.example" }), Some("InvalidIssuer")),
            (json!({ "iss": null }), Some("iss")),
            (json!({ "aud": "other" }), Some("InvalidAudience")),
            (json!({ "aud": null }), Some("aud")),
            (json!({ "aud": [CLIENT, "other"] }), Some("to which client")),
            (json!({ "azp": "other" }), Some("another client")),
            (json!({ "sub": null }), Some("sub")),
            (json!({ "sub": "" }), Some("user")),
            (json!({ "sub": "x".repeat(300) }), Some("user")),
            (json!({ "exp": now - 90 }), Some("Expired")),
            (json!({ "exp": null }), Some("exp")),
            (json!({ "exp": "soon" }), Some("exp")),
            (json!({ "nbf": now + 90 }), Some("Immature")),
        ] {
            let read = provider.read(&provider.sign(Some("a"), &claims(changes.clone())));
            match expected {
                None => assert_eq!(read.as_deref(), Ok("7"), "{changes}"),
                Some(reason) => {
                    assert!(read.as_ref().is_err_and(|e| e.contains(reason)), "{changes}: {read:?}")
                }
            }
        }
    }

    #[test]
    fn only_signatures_of_the_provider_are_accepted() {
        let provider = Provider::new("a");
        let other = Provider::new("a");
        let valid = provider.sign(Some("a"), &claims(json!({})));
        assert_eq!(provider.read(&valid).as_deref(), Ok("7"));
        assert_eq!(
            provider.read(&provider.sign(None, &claims(json!({})))).as_deref(),
            Ok("7"),
            "it has one key"
        );
        assert!(
            provider.read(&other.sign(Some("a"), &claims(json!({})))).is_err(),
            "another key with the same ID"
        );
        assert!(
            provider
                .read(&provider.sign(Some("b"), &claims(json!({}))))
                .is_err_and(|e| e.contains("unknown key"))
        );
        let secret = EncodingKey::from_secret(b"public").expect("a secret");
        let header = Header { kid: Some("a".to_owned()), ..Header::new(Algorithm::HS256) };
        let forged = encode(&header, &claims(json!({})), &secret).expect("a token");
        assert!(provider.read(&forged).is_err(), "the key determines the algorithm");
        let (unsigned, _) = valid.rsplit_once('.').expect("a signature");
        for invalid in ["", "a.b.c", &format!("{unsigned}."), unsigned] {
            assert!(provider.read(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn access_tokens_count_only_if_they_are_signed_for_this_client() {
        let provider = Provider::new("a");
        let other = Provider::new("a");
        for (signer, party, is_valid) in
            [(&provider, CLIENT, true), (&provider, "x", false), (&other, CLIENT, false)]
        {
            let token = signer.sign(Some("a"), &claims(json!({ "aud": "account", "azp": party })));
            assert_eq!(access_token(&token, &provider.keys, ISSUER, CLIENT).is_some(), is_valid, "{party}");
        }
    }

    #[test]
    fn logout_tokens_name_a_user_or_a_session() {
        let provider = Provider::new("a");
        let event = json!({ LOGOUT: {} });
        let now = get_current_timestamp();
        for (changes, expected) in [
            (json!({ "events": event, "sid": "s" }), Some((Some("7"), Some("s")))),
            (json!({ "events": event, "exp": null }), Some((Some("7"), None))),
            (json!({ "events": event, "sub": null, "sid": "s" }), Some((None, Some("s")))),
            (json!({ "events": event, "iat": null }), Some((Some("7"), None))),
            (json!({ "events": event, "exp": now - 90 }), None),
            (json!({ "events": event, "exp": null, "iat": null }), None),
            (json!({ "events": event, "exp": "never", "iat": null }), None),
            (json!({ "events": event, "exp": null, "iat": now - 3600 }), None),
            (json!({ "events": event, "exp": null, "iat": now + 3600 }), None),
            (json!({ "events": event, "sub": null }), None),
            (json!({ "events": event, "nonce": "n" }), None),
            (json!({ "events": {} }), None),
            (json!({}), None),
            (json!({ "events": event, "aud": "other" }), None),
        ] {
            let mut all = claims(json!({ "nonce": null }));
            let object = all.as_object_mut().expect("an object");
            object.extend(changes.as_object().expect("an object").clone());
            object.retain(|_, value| !value.is_null());
            let token = provider.sign(Some("a"), &all);
            let read = logout(&token, &key(&token, &provider.keys).expect("a key"), ISSUER, CLIENT);
            let expected = expected.map(|(subject, session)| Logout {
                subject: subject.map(str::to_owned),
                session: session.map(str::to_owned),
            });
            assert_eq!(read.ok(), expected, "{changes}");
        }
    }
}
