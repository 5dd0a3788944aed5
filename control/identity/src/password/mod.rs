//! Passwords and PINs as Argon2id hashes.
//!
//! A hash takes about 20 ms and 19 MiB. Code that handles requests must use [`create`] and [`check`], which share one
//! bounded pool of threads.

mod pool;

use std::sync::LazyLock;

use argon2::{
    Argon2,
    password_hash::{PasswordHasher as _, PasswordVerifier as _},
};
pub use pool::Caller;
use pool::POOL;
use zeroize::Zeroizing;

/// Fewest characters of a password that a person has chosen.
pub const LENGTH_MIN: usize = 8;
/// Longest password, in bytes. Hashing takes longer for longer ones.
pub const LENGTH_MAX: usize = 256;

/// A hash for unknown users, so that checking their passwords takes as long as for other users.
static UNKNOWN_USER: LazyLock<String> = LazyLock::new(|| hash("nobody").unwrap_or_default());

/// Why no hash was computed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// The password can't be used, for this reason.
    #[error("{0}")]
    Invalid(String),
    /// Too many hashes are waiting, of this caller or of all callers.
    #[error("too many passwords are waiting to be hashed: try again in a few seconds")]
    Busy,
}

/// Returns whether a password is among the first that anyone would try.
#[must_use]
pub fn is_obvious(password: &str) -> bool {
    const WORDS: [&str; 9] =
        ["password", "passw0rd", "p@ssw0rd", "iloveyou", "welcome", "letmein", "admin", "qwerty", "changeme"];
    const ROWS: [&str; 4] = ["01234567890", "9876543210", "qwertyuiop", "abcdefghijklmnopqrstuvwxyz"];
    let lower = password.to_lowercase();
    WORDS.contains(&lower.trim_end_matches(['1', '2', '3', '4', '!']))
        || ROWS.iter().any(|row| row.contains(&lower))
        || lower.chars().all(|letter| lower.starts_with(letter))
}

/// Returns the [`hash`] of a password, computed by the pool.
///
/// # Errors
/// The password is empty or longer than [`LENGTH_MAX`], or the pool is busy.
pub async fn create(caller: Caller, password: &str) -> Result<String, HashError> {
    check_length(password)?;
    let password = Zeroizing::new(password.to_owned());
    POOL.run(caller, move || hash(&password)).await?
}

/// Returns whether a password has this hash, computed by the pool. Without a hash, the password is wrong, but the check
/// takes as long.
///
/// # Errors
/// The pool is busy.
pub async fn check(caller: Caller, password: &str, hash: Option<&str>) -> Result<bool, HashError> {
    if password.len() > LENGTH_MAX {
        return Ok(false);
    }
    let password = Zeroizing::new(password.to_owned());
    let hash = hash.map(str::to_owned);
    let job = move || verify(&password, hash.as_ref().unwrap_or_else(|| &UNKNOWN_USER)) && hash.is_some();
    POOL.run(caller, job).await
}

/// Returns the hash of a password in PHC format, with a random salt. Blocks the calling thread.
///
/// # Errors
/// The password is empty or longer than [`LENGTH_MAX`].
pub fn hash(password: &str) -> Result<String, HashError> {
    check_length(password)?;
    let hash = Argon2::default().hash_password(password.as_bytes());
    hash.map(|hash| hash.to_string())
        .map_err(|error| HashError::Invalid(format!("failed to hash the password: {error}")))
}

/// Returns whether a password has this hash. Blocks the calling thread as long as [`hash`].
#[must_use]
pub fn verify(password: &str, hash: &str) -> bool {
    password.len() <= LENGTH_MAX && Argon2::default().verify_password(password.as_bytes(), hash).is_ok()
}

fn check_length(password: &str) -> Result<(), HashError> {
    if password.is_empty() || password.len() > LENGTH_MAX {
        return Err(HashError::Invalid(format!("invalid password: use 1 to {LENGTH_MAX} bytes")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_pool_creates_and_checks_hashes() {
        let caller = || Caller::Organisation("lab".to_owned());
        let stored = create(caller(), "right").await.expect("a hash");
        for (password, hash, expected) in
            [("right", Some(&*stored), true), ("wrong", Some(&*stored), false), ("nobody", None, false)]
        {
            assert_eq!(check(caller(), password, hash).await, Ok(expected), "{password}");
        }
        assert!(matches!(create(caller(), "").await, Err(HashError::Invalid(_))));
    }

    #[test]
    fn only_the_same_password_has_the_hash() {
        let stored = hash("pässwörd 1").expect("a hash");
        assert!(stored.starts_with("$argon2id$"), "{stored}");
        assert_ne!(stored, hash("pässwörd 1").expect("a hash"), "each hash has its own salt");
        for (password, expected) in [("pässwörd 1", true), ("pässwörd 2", false), ("", false)] {
            assert_eq!(verify(password, &stored), expected, "{password:?}");
        }
        assert!(!verify("pässwörd 1", "invalid"));
        for invalid in [String::new(), "x".repeat(LENGTH_MAX + 1)] {
            assert!(hash(&invalid).is_err());
        }
    }
}
