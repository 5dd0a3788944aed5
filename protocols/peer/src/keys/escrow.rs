//! Keyring escrow: a printable copy of the keyring, encrypted with the recovery key.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use pangolin_core::{
    model::record::{RecoveryPublic, Sealed},
    values::codec,
};

use super::{Escrow, Keyring, KeyringError, Locked, RecoveryKey};

/// First line of the text. The number is the version of the format.
const HEADING: &str = "pangolin-keyring-escrow 1";
/// Purpose of the encryption.
const AAD: &str = "keyring escrow";
/// Largest escrow. A full keyring needs about 2 KiB.
const LENGTH_MAX: usize = 64 * 1024;
/// Characters per line.
const WIDTH: usize = 72;

impl Keyring {
    /// Encrypts the keyring as a text for the recovery key.
    ///
    /// # Errors
    /// There are no random bytes, or the recovery key is invalid.
    pub fn to_escrow(&self, recovery: &RecoveryPublic) -> Result<String, KeyringError> {
        let Locked { sealed, escrow } = self.lock(&[], AAD, Some(recovery))?;
        let escrow = escrow.ok_or(KeyringError::NoRecovery)?;
        let bytes = codec::encode(&(sealed, escrow)).map_err(|e| KeyringError::Format(e.to_string()))?;
        Ok(text_of(&bytes))
    }

    /// Decrypts the text of [`Keyring::to_escrow`].
    ///
    /// # Errors
    /// The text is invalid or damaged, or is for another recovery key.
    pub fn from_escrow(text: &str, key: &RecoveryKey) -> Result<Self, KeyringError> {
        let format = |why: &str| KeyringError::Format(format!("this is not an exported keyring: {why}"));
        let body = text.trim_start().strip_prefix(HEADING).filter(|_| text.len() <= LENGTH_MAX);
        let digits: String = body
            .ok_or_else(|| format("its first line is wrong"))?
            .chars()
            .filter(|c| !c.is_ascii_whitespace())
            .collect();
        let bytes = STANDARD.decode(digits).map_err(|error| format(&error.to_string()))?;
        let (sealed, escrow): (Sealed, Escrow) =
            codec::decode(&bytes, LENGTH_MAX).map_err(|error| format(&error.to_string()))?;
        let (_, keyring) = key.open(&Locked { sealed, escrow: Some(escrow) }, AAD)?;
        Ok(keyring)
    }
}

/// The heading, and the bytes as lines of digits.
pub(crate) fn text_of(bytes: &[u8]) -> String {
    let digits = STANDARD.encode(bytes);
    let mut text = format!("{HEADING}\n");
    for line in digits.as_bytes().chunks(WIDTH) {
        text.push_str(&String::from_utf8_lossy(line));
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_recovery_key_decrypts_an_escrow() {
        let mut ring = Keyring::create().unwrap();
        let key = RecoveryKey::generate().unwrap();
        ring.make(2).unwrap();
        let text = ring.to_escrow(&key.public()).unwrap();
        assert!(text.lines().all(|line| line.len() <= WIDTH));
        assert_eq!(Keyring::from_escrow(&text, &key).unwrap(), ring);
        assert_eq!(Keyring::from_escrow(&text.replace('\n', "\r\n"), &key).unwrap(), ring);
        let other = Keyring::from_escrow(&text, &RecoveryKey::generate().unwrap()).unwrap_err();
        assert!(matches!(other, KeyringError::OtherRecovery { .. }));
        assert!(Keyring::from_escrow(&text[..text.len() / 2], &key).is_err());
    }

    proptest! {
        #[test]
        fn any_text_is_refused_without_a_panic(text in "(pangolin-keyring-escrow 1\n)?[A-Za-z0-9+/=\n]{0,300}") {
            let key = RecoveryKey::generate().unwrap();
            prop_assert!(Keyring::from_escrow(&text, &key).is_err());
        }
    }
}
