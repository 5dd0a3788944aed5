//! Errors of OAuth 2.0 and OpenID Connect, with a text for the person who sets up the application.

use std::time::Duration;

use http::{HeaderValue, Response, StatusCode, header};
use pangolin_core::access::oidc::TokenRefusal;
use serde_json::json;

use super::private_json;
use crate::{accounts::ChangeFailure, gate::response::retry_after};

/// How long a client should wait for an election.
const ELECTION_TIME: Duration = Duration::from_secs(5);

/// The value of `error`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorCode {
    InvalidRequest,
    InvalidClient,
    InvalidGrant,
    InvalidToken,
    InvalidScope,
    UnsupportedGrantType,
    UnsupportedResponseType,
    RequestNotSupported,
    RequestUriNotSupported,
    RegistrationNotSupported,
    LoginRequired,
    InteractionRequired,
    AccessDenied,
    /// The client can repeat the request after this time.
    TooManyRequests(Duration),
    TemporarilyUnavailable,
}

impl ErrorCode {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::InvalidRequest => "invalid_request",
            Self::InvalidClient => "invalid_client",
            Self::InvalidGrant => "invalid_grant",
            Self::InvalidToken => "invalid_token",
            Self::InvalidScope => "invalid_scope",
            Self::UnsupportedGrantType => "unsupported_grant_type",
            Self::UnsupportedResponseType => "unsupported_response_type",
            Self::RequestNotSupported => "request_not_supported",
            Self::RequestUriNotSupported => "request_uri_not_supported",
            Self::RegistrationNotSupported => "registration_not_supported",
            Self::LoginRequired => "login_required",
            Self::InteractionRequired => "interaction_required",
            Self::AccessDenied => "access_denied",
            Self::TooManyRequests(_) | Self::TemporarilyUnavailable => "temporarily_unavailable",
        }
    }

    /// Returns an error with a text. The text must be ASCII without quotes and backslashes (RFC 6749 §5.2), so it never
    /// repeats a part of the request.
    pub(super) fn because(self, description: impl ToString) -> OAuthError {
        OAuthError { code: self, description: description.to_string() }
    }
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OAuthError {
    pub(super) code: ErrorCode,
    pub(super) description: String,
}

impl OAuthError {
    /// Returns the response for a client.
    pub(super) fn response(&self) -> Response<String> {
        let status = match self.code {
            ErrorCode::InvalidClient | ErrorCode::InvalidToken => StatusCode::UNAUTHORIZED,
            ErrorCode::TooManyRequests(_) => StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::TemporarilyUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        let content = json!({ "error": self.code.as_str(), "error_description": self.description });
        let response = private_json(status, &content);
        match self.code {
            ErrorCode::InvalidClient => with_challenge(response, r#"Basic realm="oidc""#),
            ErrorCode::InvalidToken => with_challenge(response, r#"Bearer error="invalid_token""#),
            ErrorCode::TooManyRequests(wait) => retry_after(response, wait),
            ErrorCode::TemporarilyUnavailable => retry_after(response, ELECTION_TIME),
            _ => response,
        }
    }
}

pub(super) fn with_challenge(mut response: Response<String>, challenge: &'static str) -> Response<String> {
    response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    response
}

impl From<ChangeFailure> for OAuthError {
    fn from(failure: ChangeFailure) -> Self {
        match failure {
            ChangeFailure::Refused(refusal) => ErrorCode::InvalidGrant.because(refusal),
            ChangeFailure::Unavailable => ErrorCode::TemporarilyUnavailable
                .because("the cluster can't store changes at the moment: try again"),
        }
    }
}

impl From<TokenRefusal> for OAuthError {
    fn from(refusal: TokenRefusal) -> Self {
        ErrorCode::InvalidGrant.because(refusal)
    }
}
