//! Passkeys (Web Authentication Level 2). Their makers and models do not matter, so attestations are not checked.

mod cose;

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{
        ECDSA_P256_SHA256_ASN1, ED25519, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey,
        VerificationAlgorithm,
    },
};
use serde::Deserialize;

/// Longest credential ID that is accepted, in bytes (§4).
const CREDENTIAL_MAX: usize = 1023;
/// Longest public key, in bytes: RSA with 8192 bits.
const KEY_MAX: usize = 1100;
/// Flags of authenticator data (§6.1): the user was present …
const PRESENT: u8 = 1;
/// … and has unlocked the passkey, with a PIN or a fingerprint …
const VERIFIED: u8 = 1 << 2;
/// … and the data contains a credential.
const HAS_CREDENTIAL: u8 = 1 << 6;
/// The passkey can be copied to other devices …
const BACKUP_ELIGIBLE: u8 = 1 << 3;
/// … and was copied.
const BACKED_UP: u8 = 1 << 4;

/// Why the response of a browser is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum PasskeyError {
    /// The client data can't be parsed.
    #[error("invalid client data: {0}")]
    ClientData(#[source] serde_json::Error),
    /// The response answers another type of request.
    #[error("the response is for {found:?}, not {expected:?}")]
    OtherPurpose {
        /// The type in the response.
        found: String,
        /// The type of the request.
        expected: &'static str,
    },
    /// The response comes from this other origin, or from a frame.
    #[error("the response comes from another page, {0:?}")]
    OtherOrigin(String),
    /// The authenticator data ends too early.
    #[error("the authenticator data is incomplete")]
    IncompleteData,
    /// The flags of the authenticator data contradict each other.
    #[error("the authenticator data is invalid")]
    InvalidData,
    /// The passkey was created for another host name.
    #[error("the passkey belongs to another host")]
    OtherHost,
    /// The user was not present, or not verified.
    #[error("the passkey was not unlocked")]
    Locked,
    /// The ID or the key is missing or too long.
    #[error("the browser sent no passkey")]
    Missing,
    /// The algorithm with this number in COSE is not supported.
    #[error("unknown signature algorithm {0}")]
    UnknownAlgorithm(i32),
    /// The public key can't be parsed.
    #[error("its public key is invalid")]
    InvalidKey,
    /// The signature does not match the key.
    #[error("the signature is wrong")]
    WrongSignature,
}

/// What a response must match.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// Host name for which passkeys are created.
    pub host: &'a str,
    /// Origin of the page, such as `https://control.lab.example.com:8443`.
    pub origin: &'a str,
}

/// A passkey that the browser has created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPasskey {
    /// ID of the credential.
    pub id: Vec<u8>,
    /// Signature algorithm (COSE).
    pub algorithm: i32,
    /// Public key (`SubjectPublicKeyInfo`, DER).
    pub public_key: Vec<u8>,
    /// Number of signatures that it has reported.
    pub signatures: u32,
}

/// What the browser says about a request (§5.8.1).
#[derive(Debug, Deserialize)]
struct ClientData {
    r#type: String,
    challenge: String,
    origin: String,
    #[serde(rename = "crossOrigin", default)]
    cross_origin: bool,
}

/// Data from the authenticator (§6.1).
struct AuthenticatorData<'a> {
    counter: u32,
    /// The ID of a new passkey, and the bytes that begin with its key.
    credential: Option<(&'a [u8], &'a [u8])>,
}

fn algorithm(number: i32) -> Option<&'static dyn VerificationAlgorithm> {
    match number {
        -7 => Some(&ECDSA_P256_SHA256_ASN1),
        -8 => Some(&ED25519),
        -257 => Some(&RSA_PKCS1_2048_8192_SHA256),
        _ => None,
    }
}

/// Returns the challenge that a response answers, as base64url without padding. The caller must have issued it.
///
/// # Errors
/// The response is invalid, or for another site or purpose.
fn challenge(
    client_data: &[u8],
    purpose: &'static str,
    expected: Expected<'_>,
) -> Result<String, PasskeyError> {
    let data: ClientData = serde_json::from_slice(client_data).map_err(PasskeyError::ClientData)?;
    if data.r#type != purpose {
        return Err(PasskeyError::OtherPurpose { found: data.r#type, expected: purpose });
    }
    if data.origin != expected.origin || data.cross_origin {
        return Err(PasskeyError::OtherOrigin(data.origin));
    }
    Ok(data.challenge)
}

fn authenticator_data<'a>(bytes: &'a [u8], host: &str) -> Result<AuthenticatorData<'a>, PasskeyError> {
    let (site, rest) = bytes.split_at_checked(32).ok_or(PasskeyError::IncompleteData)?;
    if site != digest(&SHA256, host.as_bytes()).as_ref() {
        return Err(PasskeyError::OtherHost);
    }
    let (&flags, rest) = rest.split_first().ok_or(PasskeyError::IncompleteData)?;
    if flags & (PRESENT | VERIFIED) != PRESENT | VERIFIED {
        return Err(PasskeyError::Locked);
    }
    if flags & (BACKUP_ELIGIBLE | BACKED_UP) == BACKED_UP {
        return Err(PasskeyError::InvalidData);
    }
    let (counter, rest) = rest.split_first_chunk().ok_or(PasskeyError::IncompleteData)?;
    let credential = (flags & HAS_CREDENTIAL != 0).then(|| {
        // The model of the authenticator, then the length of the ID.
        let (length, rest) = rest.get(16..)?.split_first_chunk()?;
        rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
    });
    Ok(AuthenticatorData { counter: u32::from_be_bytes(*counter), credential: credential.flatten() })
}

/// The public key of a passkey.
#[derive(Clone, Copy, Debug)]
pub struct PublicKey<'a> {
    /// The number of its algorithm in COSE.
    pub algorithm: i32,
    /// The key in the encoding of this algorithm.
    pub bytes: &'a [u8],
}

/// Checks a new passkey. Returns it, and the challenge that it answers. The key from the browser is used only if that in
/// the authenticator data can't be read, because extensions of browsers don't always send it.
///
/// # Errors
/// The passkey is for another site, or uses an unknown algorithm.
pub fn register(
    client_data: &[u8],
    data: &[u8],
    from_browser: PublicKey<'_>,
    expected: Expected<'_>,
) -> Result<(NewPasskey, String), PasskeyError> {
    let challenge = challenge(client_data, "webauthn.create", expected)?;
    let AuthenticatorData { counter, credential } = authenticator_data(data, expected.host)?;
    let (id, key) = credential.unwrap_or_default();
    let (number, public_key) =
        cose::read_key(key).unwrap_or_else(|| (from_browser.algorithm, from_browser.bytes.to_vec()));
    if id.is_empty() || id.len() > CREDENTIAL_MAX || public_key.is_empty() || public_key.len() > KEY_MAX {
        return Err(PasskeyError::Missing);
    }
    let algorithm = algorithm(number).ok_or(PasskeyError::UnknownAlgorithm(number))?;
    ParsedPublicKey::new(algorithm, &public_key).map_err(|_| PasskeyError::InvalidKey)?;
    Ok((NewPasskey { id: id.to_vec(), algorithm: number, public_key, signatures: counter }, challenge))
}

/// Checks a signature with a passkey. Returns the challenge that it answers, and the number of signatures that the passkey has
/// made, if it counts them.
///
/// # Errors
/// The signature is wrong, or for another site.
pub fn verify(
    client_data: &[u8],
    data: &[u8],
    signature: &[u8],
    PublicKey { algorithm: number, bytes: public_key }: PublicKey<'_>,
    expected: Expected<'_>,
) -> Result<(String, u32), PasskeyError> {
    let challenge = challenge(client_data, "webauthn.get", expected)?;
    let counter = authenticator_data(data, expected.host)?.counter;
    let algorithm = algorithm(number).ok_or(PasskeyError::UnknownAlgorithm(number))?;
    let mut signed = data.to_vec();
    signed.extend_from_slice(digest(&SHA256, client_data).as_ref());
    let key = UnparsedPublicKey::new(algorithm, public_key);
    key.verify(&signed, signature).map_err(|_| PasskeyError::WrongSignature)?;
    Ok((challenge, counter))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        encoding::{AsDer as _, PublicKeyX509Der},
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _},
    };

    use super::*;

    const EXPECTED: Expected<'_> =
        Expected { host: "control.lab.test", origin: "https://control.lab.test:8443" };

    fn client_data(purpose: &str, origin: &str) -> Vec<u8> {
        let text = format!(
            r#"{{"type":"{purpose}","challenge":"Y2hhbGxlbmdl","origin":"{origin}","crossOrigin":false,"x":1}}"#
        );
        text.into_bytes()
    }

    fn data(host: &str, flags: u8, counter: u32, credential: Option<&[u8]>) -> Vec<u8> {
        let mut bytes = digest(&SHA256, host.as_bytes()).as_ref().to_vec();
        bytes.push(flags);
        bytes.extend(counter.to_be_bytes());
        if let Some(id) = credential {
            bytes.extend([7; 16]);
            bytes.extend(u16::try_from(id.len()).expect("short").to_be_bytes());
            bytes.extend(id);
            // The public key in another form follows.
            bytes.extend([0xa5, 1, 2]);
        }
        bytes
    }

    #[test]
    fn a_passkey_works_only_for_its_site() {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random).expect("a key");
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8.as_ref()).expect("a key");
        let public: PublicKeyX509Der<'_> = pair.public_key().as_der().expect("a public key");
        let key = PublicKey { algorithm: -7, bytes: public.as_ref() };

        let created = client_data("webauthn.create", EXPECTED.origin);
        let new =
            register(&created, &data(EXPECTED.host, 0x45, 0, Some(b"id")), key, EXPECTED).expect("a passkey");
        assert_eq!((new.0.id.as_slice(), new.1.as_str()), (&b"id"[..], "Y2hhbGxlbmdl"));
        assert!(
            register(
                &created,
                &data(EXPECTED.host, 0x45, 0, Some(b"id")),
                PublicKey { algorithm: -7, bytes: b"key" },
                EXPECTED
            )
            .is_err()
        );
        for (flags, credential, algorithm) in
            [(0x41, Some(&b"id"[..]), -7), (0x45, None, -7), (0x45, Some(b""), -7), (0x45, Some(b"id"), -47)]
        {
            let data = data(EXPECTED.host, flags, 0, credential);
            assert!(
                register(&created, &data, PublicKey { algorithm, ..key }, EXPECTED).is_err(),
                "{flags} {credential:?} {algorithm}"
            );
        }

        for (purpose, origin, host, flags, is_valid) in [
            ("webauthn.get", EXPECTED.origin, EXPECTED.host, 5, true),
            ("webauthn.create", EXPECTED.origin, EXPECTED.host, 5, false),
            ("webauthn.get", "https://evil.test", EXPECTED.host, 5, false),
            ("webauthn.get", EXPECTED.origin, "evil.test", 5, false),
            ("webauthn.get", EXPECTED.origin, EXPECTED.host, 1, false),
            ("webauthn.get", EXPECTED.origin, EXPECTED.host, 4, false),
            ("webauthn.get", EXPECTED.origin, EXPECTED.host, 0x1d, true),
            ("webauthn.get", EXPECTED.origin, EXPECTED.host, 0x15, false),
        ] {
            let client = client_data(purpose, origin);
            let data = data(host, flags, 9, None);
            let signed = [&data[..], digest(&SHA256, &client).as_ref()].concat();
            let signature = pair.sign(&random, &signed).expect("signed");
            let verified = verify(&client, &data, signature.as_ref(), key, EXPECTED);
            let expected = is_valid.then(|| ("Y2hhbGxlbmdl".to_owned(), 9));
            assert_eq!(verified.ok(), expected, "{purpose} {origin} {host} {flags}");
            assert!(verify(&client, &data, &signature.as_ref()[1..], key, EXPECTED).is_err());
        }
    }

    #[test]
    fn incomplete_data_is_refused() {
        let whole = data(EXPECTED.host, 0x45, 0, Some(b"id"));
        let client = client_data("webauthn.create", EXPECTED.origin);
        for length in 0..whole.len() - 3 {
            assert!(
                register(&client, &whole[..length], PublicKey { algorithm: -7, bytes: b"key" }, EXPECTED)
                    .is_err(),
                "{length}"
            );
        }
        for client in [&b""[..], b"{}", b"[]", b"\xff"] {
            assert!(register(client, &whole, PublicKey { algorithm: -7, bytes: b"key" }, EXPECTED).is_err());
        }
    }
}
