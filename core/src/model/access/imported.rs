//! Password hashes that another system has created.

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};

use crate::values::InvalidValue;

/// Most memory of an imported hash, in KiB. Pangolin uses 19 MiB.
const MEMORY_MAX: u32 = 64 * 1024;
/// Most passes over the memory, and most lanes.
const PASSES_MAX: u32 = 4;
/// Longest salt and longest output, in bytes.
const PART_MAX: usize = 48;

/// Checks that a hash is Argon2id in PHC format, and that verifying it needs limited time and memory.
///
/// # Errors
/// A text that does not contain the hash.
pub fn check_imported_hash(hash: &str) -> Result<(), InvalidValue> {
    is_usable(hash).filter(|usable| *usable).map(drop).ok_or_else(|| {
        InvalidValue::new(format!(
            "unsupported hash: use Argon2id in PHC format with at most {} MiB, {PASSES_MAX} passes and \
             {PASSES_MAX} lanes",
            MEMORY_MAX / 1024
        ))
    })
}

fn is_usable(hash: &str) -> Option<bool> {
    let (memory, rest) = hash.strip_prefix("$argon2id$v=19$m=")?.split_once(",t=")?;
    let (passes, rest) = rest.split_once(",p=")?;
    let (lanes, rest) = rest.split_once('$')?;
    let (salt, output) = rest.split_once('$')?;
    let number = |text: &str| text.parse::<u32>().ok().filter(|number| number.to_string() == text);
    let length = |text: &str| BASE64_STANDARD_NO_PAD.decode(text).ok().map(|bytes| bytes.len());
    Some(
        (8 * PASSES_MAX..=MEMORY_MAX).contains(&number(memory)?)
            && (1..=PASSES_MAX).contains(&number(passes)?)
            && (1..=PASSES_MAX).contains(&number(lanes)?)
            && (8..=PART_MAX).contains(&length(salt)?)
            && (16..=PART_MAX).contains(&length(output)?),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hashes_with_a_limited_cost_are_accepted() {
        let valid = format!("$argon2id$v=19$m=19456,t=2,p=1${}${}", "A".repeat(22), "A".repeat(43));
        assert_eq!(check_imported_hash(&valid), Ok(()));
        for (part, replacement) in [
            ("argon2id", "argon2i"),
            ("v=19", "v=16"),
            ("19456", "65537"),
            ("19456", "+19456"),
            ("t=2", "t=5"),
            ("t=2", "t=0"),
            ("p=1", "p=1,m=4000000"),
            ("p=1$AAAAAAAAAAAA", "p=1$"),
            ("A$A", "A$!"),
        ] {
            assert!(check_imported_hash(&valid.replace(part, replacement)).is_err(), "{replacement}");
        }
    }
}
