//! Codes of authenticator apps (TOTP, RFC 6238), with the settings that every app supports: SHA-1, 6 digits, 30 s.

use totp_rs::{Builder, Secret, Totp};

/// Length of a secret, in bytes.
pub const SECRET_LEN: usize = 20;

fn totp(secret: &[u8]) -> Option<Totp> {
    Builder::new().with_secret(secret).build().ok()
}

/// Checks a code at a Unix time. Returns the time step to which it belongs: this one, or one before or after it, because
/// clocks of phones are not exact. The caller must accept each step only once.
#[must_use]
pub fn check(secret: &[u8], code: &str, seconds: u64) -> Option<u64> {
    let code: String = code.chars().filter(|c| !c.is_whitespace()).take(7).collect();
    totp(secret)?.check(&code, seconds)
}

/// Returns the secret as people type it into their app.
#[must_use]
pub fn write_secret(secret: &[u8]) -> String {
    Secret::from(secret).to_base32()
}

/// Reads a secret.
#[must_use]
pub fn read_secret(text: &str) -> Option<Vec<u8>> {
    let secret = Secret::try_from_base32(text).ok()?;
    let bytes: &[u8] = secret.as_ref();
    (bytes.len() == SECRET_LEN).then(|| bytes.to_vec())
}

/// Returns the address that apps read from a QR code. `issuer` and `account` are the names that the app shows.
#[must_use]
pub fn address(secret: &[u8], issuer: &str, account: &str) -> String {
    // A space is `%20` here, while forms use `+`.
    let encode =
        |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20");
    let issuer = encode(issuer);
    let account = encode(account);
    format!("otpauth://totp/{issuer}:{account}?secret={}&issuer={issuer}", write_secret(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The secret and the codes of RFC 6238, appendix B, with 6 instead of 8 digits.
    const SECRET: &[u8] = b"12345678901234567890";

    #[test]
    fn codes_are_valid_in_their_step_and_the_next_ones() {
        for (code, seconds, step) in [
            ("287082", 59, Some(1)),
            ("287 082", 59, Some(1)),
            ("287082", 89, Some(1)),
            ("287082", 0, Some(1)),
            ("287082", 90, None),
            ("081804", 1_111_111_109, Some(37_037_036)),
            ("081805", 1_111_111_109, None),
            ("", 59, None),
            ("2870820", 59, None),
            ("28708٢", 59, None),
        ] {
            assert_eq!(check(SECRET, code, seconds), step, "{code} at {seconds}");
        }
        assert_eq!(check(b"short", "287082", 59), None);
    }

    #[test]
    fn apps_read_the_address() {
        assert_eq!(
            address(SECRET, "My lab", "ada@example.com"),
            "otpauth://totp/My%20lab:ada%40example.com?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&issuer=My%20lab"
        );
        assert_eq!(read_secret(&write_secret(SECRET)).as_deref(), Some(SECRET));
        assert_eq!(read_secret("GEZDGNBV"), None);
        assert_eq!(read_secret("invalid!"), None);
    }
}
