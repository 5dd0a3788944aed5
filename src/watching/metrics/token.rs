//! The token that protects the metrics.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use http::HeaderValue;
use pangolin_core::decode_text;
use pangolin_host::task;
use tracing::warn;
use zeroize::Zeroizing;

use super::MetricsError;

/// Shortest token: 128 bits in base64url.
const TOKEN_MIN: usize = 22;
/// Longest token.
const TOKEN_MAX: usize = 512;

/// The content of the file.
pub(super) struct Token(pub(super) Zeroizing<String>);

impl Token {
    fn load(path: &Path) -> Result<Self, MetricsError> {
        let text = std::fs::read(path).and_then(|bytes| decode_text(&bytes).map_err(std::io::Error::other));
        let text = text.map(Zeroizing::new);
        let text = text.map_err(|error| MetricsError::Token(format!("{}: {error}", path.display())))?;
        let token = text.trim();
        let plain = token.bytes().all(|byte| byte.is_ascii_graphic());
        if !(TOKEN_MIN..=TOKEN_MAX).contains(&token.len()) || !plain {
            return Err(MetricsError::Token(format!(
                "{} contains no token of {TOKEN_MIN} to {TOKEN_MAX} characters: create one with `openssl rand \
                 -base64 32`",
                path.display()
            )));
        }
        Ok(Self(Zeroizing::new(token.to_owned())))
    }

    /// Whether a request contains the token. The time of the comparison depends only on its length.
    pub(super) fn is_in(&self, authorization: Option<&HeaderValue>) -> bool {
        let given = authorization.and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let own = self.0.as_bytes();
        given.is_some_and(|given| {
            given.len() == own.len() && given.iter().zip(own).fold(0, |all, (a, b)| all | (a ^ b)) == 0
        })
    }
}

/// The file with the token. Each request reads it, so that a replaced token stops working immediately.
pub(super) struct TokenFile {
    path: PathBuf,
    /// Whether the last read has failed. Anyone can cause a read, so only the first failure is logged.
    has_failed: AtomicBool,
}

impl TokenFile {
    /// Checks that the file contains a token.
    pub(super) fn open(path: &Path) -> Result<Self, MetricsError> {
        Token::load(path)?;
        Ok(Self { path: path.to_owned(), has_failed: AtomicBool::new(false) })
    }

    /// Returns the current token. None if the file no longer contains one.
    pub(super) async fn read(&self) -> Option<Token> {
        let path = self.path.clone();
        let token = task::spawn_blocking(move || Token::load(&path)).await.ok()?;
        let had_failed = self.has_failed.swap(token.is_err(), Relaxed);
        if !had_failed && let Err(error) = &token {
            warn!(%error, "failed to read the token, refusing all requests for metrics");
        }
        token.ok()
    }
}
