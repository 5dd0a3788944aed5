//! Random credentials: ids and secrets of connectors and API keys.

use pangolin_core::InvalidValue;

/// Length of the id (the public half) of a credential.
pub const CREDENTIAL_ID_LEN: usize = 15;
/// Length of a new secret: 48 characters from a set of 36, about 248 bits.
pub const SECRET_LEN: usize = 48;
/// Shortest secret that clients can choose. Its hash is fast, so only the length protects it.
const SECRET_MIN: usize = 32;
/// Longest secret that clients can choose.
pub const SECRET_MAX: usize = 128;

const CHARACTERS: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// Checks a secret from a client.
///
/// # Errors
/// It is too short or too long, or contains characters other than visible ASCII.
pub fn check_secret(secret: &str) -> Result<(), InvalidValue> {
    if (SECRET_MIN..=SECRET_MAX).contains(&secret.len()) && secret.bytes().all(|b| b.is_ascii_graphic()) {
        return Ok(());
    }
    Err(InvalidValue::new(format!("a secret has {SECRET_MIN} to {SECRET_MAX} visible ASCII characters")))
}

/// A new id: [`CREDENTIAL_ID_LEN`] letters and digits.
#[must_use]
pub fn random_id() -> String {
    random_text(CREDENTIAL_ID_LEN)
}

/// A new secret: [`SECRET_LEN`] letters and digits.
#[must_use]
pub fn random_secret() -> String {
    random_text(SECRET_LEN)
}

/// A new personal token, `ID.SECRET`.
#[must_use]
pub fn random_personal_token() -> String {
    let prefix = pangolin_core::model::access::PERSONAL_TOKEN_PREFIX;
    format!("{prefix}{}.{}", random_text(CREDENTIAL_ID_LEN - prefix.len()), random_secret())
}

/// Random bytes for a secret.
#[expect(clippy::expect_used, reason = "without randomness nothing secret may be made")]
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random bytes");
    bytes
}

fn random_text(length: usize) -> String {
    let mut text = String::with_capacity(length);
    while text.len() < length {
        let bytes: [u8; 64] = random_bytes();
        // 252 is the largest multiple of 36 in a byte. Larger values would make the first letters more likely.
        let letters = bytes.iter().filter(|b| **b < 252).map(|b| char::from(CHARACTERS[usize::from(b % 36)]));
        text.extend(letters.take(length - text.len()));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_random_and_have_the_expected_form() {
        let id = random_id();
        let secret = random_secret();
        assert_eq!((id.len(), secret.len()), (CREDENTIAL_ID_LEN, SECRET_LEN));
        assert!(id.bytes().chain(secret.bytes()).all(|b| CHARACTERS.contains(&b)));
        assert_ne!(random_secret(), secret);
    }
}
