//! The text form of a keyring, in files and in the response to a joining host.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use zeroize::Zeroizing;

use super::{
    key::sha256,
    keyring::{KEYS_MAX, Keyring, KeyringError},
};

/// First line of a keyring file. The number is the version of the format.
const HEADING: &str = "pangolin-keyring 1";
/// Digits of the checksum at the end of a keyring file.
const CHECKSUM_DIGITS: usize = 16;

impl Keyring {
    /// The keyring as a text with a format version and a checksum. This text is secret.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        // Allocated at its full size, because a growing string would leave copies of the keys in memory.
        let mut text = Zeroizing::new(String::with_capacity(64 + 96 * self.keys.len()));
        text.push_str(HEADING);
        text.push('\n');
        for (number, key) in &self.keys {
            let state = match *number {
                number if number == self.active => "active",
                number if self.retired.contains(&number) => "retired",
                _ => "decrypt-only",
            };
            let mut digits = Zeroizing::new([0; 64]);
            let _ = hex::encode_to_slice(key.as_slice(), digits.as_mut_slice());
            let digits = std::str::from_utf8(digits.as_slice()).unwrap_or_default();
            let _ = writeln!(text, "{number} {state} {digits}");
        }
        let checksum = checksum(text.as_bytes());
        let _ = writeln!(text, "checksum {checksum}");
        Zeroizing::new(text.as_bytes().to_vec())
    }

    /// Reads the output of [`Keyring::to_bytes`].
    ///
    /// # Errors
    /// The text is invalid or damaged, or has a newer format.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, KeyringError> {
        let text = std::str::from_utf8(bytes).map_err(|_| format_error("it is not text"))?;
        let heading = text.lines().next().unwrap_or_default();
        if heading != HEADING {
            let known = heading.starts_with("pangolin-keyring ");
            let why = if known { "its format has another version" } else { "the first line is wrong" };
            return Err(format_error(why));
        }
        let (body, last) = text
            .rsplit_once("checksum ")
            .filter(|(body, _)| body.ends_with('\n'))
            .ok_or_else(|| format_error("the checksum is missing: the file might be incomplete"))?;
        if last.strip_suffix('\n').unwrap_or(last) != checksum(body.as_bytes()) {
            return Err(KeyringError::Checksum);
        }
        let mut keys = BTreeMap::new();
        let mut active = None;
        let mut retired = BTreeSet::new();
        for line in body.lines().skip(1) {
            let (number, state, key) = parse_line(line).ok_or_else(|| format_error("a line is malformed"))?;
            if state == "active" && active.replace(number).is_some() {
                return Err(format_error("two keys are active"));
            }
            if state == "retired" {
                retired.insert(number);
            }
            if keys.insert(number, key).is_some() || keys.len() > KEYS_MAX {
                return Err(format_error("a number occurs twice, or there are too many keys"));
            }
        }
        let active = active.ok_or_else(|| format_error("no key is active"))?;
        Ok(Self { keys, active, retired })
    }
}

fn parse_line(line: &str) -> Option<(u32, &str, Zeroizing<[u8; 32]>)> {
    let mut words = line.split(' ');
    let number = words.next()?;
    let state = words.next()?;
    let digits = words.next()?;
    let known = matches!(state, "active" | "decrypt-only" | "retired");
    let mut key = Zeroizing::new([0; 32]);
    hex::decode_to_slice(digits, key.as_mut_slice()).ok()?;
    (known && words.next().is_none()).then_some((number.parse().ok()?, state, key))
}

fn format_error(why: &str) -> KeyringError {
    KeyringError::Format(why.to_owned())
}

fn checksum(bytes: &[u8]) -> String {
    let mut digits = hex::encode(sha256(bytes).0);
    digits.truncate(CHECKSUM_DIGITS);
    digits
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_damaged_byte_is_detected() {
        let mut ring = Keyring::create().unwrap();
        ring.make(2).unwrap();
        let bytes = ring.to_bytes();
        assert_eq!(Keyring::from_bytes(&bytes).unwrap(), ring);
        // The last byte is a line end, which can be missing.
        for position in 0..bytes.len() - 1 {
            let mut damaged = bytes.to_vec();
            damaged[position] ^= 1;
            assert!(Keyring::from_bytes(&damaged).is_err(), "byte {position}");
        }
        assert!(Keyring::from_bytes(&bytes[..bytes.len() / 2]).is_err());
    }

    proptest! {
        #[test]
        fn random_bytes_are_not_a_keyring(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            prop_assert!(Keyring::from_bytes(&bytes).is_err());
        }
    }
}
