//! Error types that several crates share.

/// The error of a callback or a trait method that only its implementation knows. The caller reports it, and does not decide by it.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A value that a user has entered is invalid. The text says why, and what to enter instead. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(String);

impl InvalidValue {
    /// Creates the error from its complete text.
    #[must_use]
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

impl From<InvalidValue> for String {
    fn from(error: InvalidValue) -> Self {
        error.0
    }
}
