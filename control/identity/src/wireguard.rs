//! Keys for WireGuard, in the text form of its configuration files.

use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use pangolin_core::model::record::TunnelKey;
use zeroize::Zeroizing;

/// Returns a new private key as text, and its public key. `None`: the system provides no random bytes.
#[must_use]
pub fn new_key() -> Option<(Zeroizing<String>, TunnelKey)> {
    let mut bytes = Zeroizing::new([0; 32]);
    aws_lc_rs::rand::fill(&mut *bytes).ok()?;
    // As `wg genkey` does (RFC 7748 §5).
    (bytes[0], bytes[31]) = (bytes[0] & 248, (bytes[31] & 127) | 64);
    let public = PrivateKey::from_private_key(&X25519, &*bytes).ok()?.compute_public_key().ok()?;
    Some((Zeroizing::new(BASE64_STANDARD.encode(&bytes)), TunnelKey(public.as_ref().try_into().ok()?)))
}

/// Reads a private or public key.
#[must_use]
pub fn read_key(text: &[u8]) -> Option<[u8; 32]> {
    Zeroizing::new(BASE64_STANDARD.decode(text.trim_ascii()).ok()?)[..].try_into().ok()
}

/// Reads a public key. It refuses zero and the other points of low order, for which anyone knows the shared secret.
#[must_use]
pub fn read_public_key(text: &str) -> Option<TunnelKey> {
    let key = read_key(text.as_bytes())?;
    agree(&PrivateKey::generate(&X25519).ok()?, UnparsedPublicKey::new(&X25519, key), (), |_| {
        Ok(TunnelKey(key))
    })
    .ok()
}

#[test]
fn weak_and_malformed_keys_are_refused() {
    let (_, public) = new_key().expect("a key");
    assert_eq!(read_public_key(&format!(" {}\r\n", BASE64_STANDARD.encode(public.0))), Some(public));
    let one: [u8; 32] = std::array::from_fn(|at| u8::from(at == 0));
    for text in [
        BASE64_STANDARD.encode([0; 32]),
        BASE64_STANDARD.encode(one),
        BASE64_STANDARD.encode([9; 31]),
        "key".to_owned(),
    ] {
        assert_eq!(read_public_key(&text), None, "{text}");
    }
}
