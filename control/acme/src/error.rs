//! Errors of the ACME client.

use std::time::Duration;

/// Error of the ACME client.
#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    /// The client's settings are invalid.
    #[error("{0}")]
    Setup(String),
    /// The authority can't be reached, or did not respond in time. It might have processed the request.
    #[error("can't reach {host}: {reason}")]
    Unreachable {
        /// Host name of the authority.
        host: String,
        /// Problem.
        reason: String,
    },
    /// The authority has rejected the request.
    #[error(transparent)]
    Refused(#[from] ProblemDocument),
    /// The response is invalid.
    #[error("{host} sent an invalid response: {reason}")]
    Foreign {
        /// URL of the directory.
        host: String,
        /// Problem.
        reason: String,
    },
    /// The account key is invalid.
    #[error("invalid account key: it must be an unencrypted PKCS #8 document with a P-256 key")]
    Key,
}

/// A problem document of the authority (RFC 8555 §6.7).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{detail}", if kind.is_empty() { String::new() } else { format!("{kind}: ") })]
pub struct ProblemDocument {
    /// HTTP status. 0 for a problem within another response.
    pub status: u16,
    /// Type without `urn:ietf:params:acme:error:`. Empty for other types.
    pub kind: String,
    /// Description by the authority.
    pub detail: String,
    /// Time to wait before the next request.
    pub retry_after: Option<Duration>,
}

impl ProblemDocument {
    /// Whether the problem has this type.
    #[must_use]
    pub fn is(&self, kind: &str) -> bool {
        self.kind == kind
    }
}

impl AcmeError {
    /// Returns the problem document, if the authority has rejected the request.
    #[must_use]
    pub fn problem(&self) -> Option<&ProblemDocument> {
        match self {
            Self::Refused(problem) => Some(problem),
            _ => None,
        }
    }
}
