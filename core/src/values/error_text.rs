//! Describes an error and its causes.

use std::error::Error;

/// Returns the text of an error, followed by the texts of its causes. Many errors already contain the text of their cause, so it
/// is not repeated.
#[must_use]
pub fn error_text(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum ReadError {
        #[error("cannot read {0}: {1}")]
        WithCause(&'static str, #[source] std::fmt::Error),
        #[error("cannot read {0}")]
        WithoutCause(&'static str, #[source] std::fmt::Error),
    }

    #[test]
    fn each_cause_is_named_once() {
        let expected = format!("cannot read a.toml: {}", std::fmt::Error);
        assert_eq!(error_text(&ReadError::WithCause("a.toml", std::fmt::Error)), expected);
        assert_eq!(error_text(&ReadError::WithoutCause("a.toml", std::fmt::Error)), expected);
    }
}
