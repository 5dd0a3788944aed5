//! Requests to a token endpoint, and the meaning of its errors.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use oauth2::{AsyncHttpClient, RequestTokenError, basic::BasicErrorResponse};
use pangolin_http::HttpsClient;
use serde_json::Value;

use super::{OidcError, shortened};

/// Error codes with which a provider refuses a user. Entra ID sends `interaction_required` for its access policies.
const REFUSALS: [&str; 5] =
    ["invalid_grant", "interaction_required", "login_required", "consent_required", "access_denied"];
/// Texts of providers that refuse a user with another code, in lower case: Dex and Pocket ID, then Zitadel.
const REFUSAL_TEXTS: [&str; 7] = [
    "refresh token is invalid",
    "refresh token expired",
    "user account is disabled",
    "not allowed to access this service",
    "errors.oidcsession.refreshtokeninvalid",
    "errors.user.refreshtoken.invalid",
    "errors.user.notactive",
];

/// Sends the requests of the OAuth library.
pub(crate) struct TokenRequests<'a>(pub(crate) &'a HttpsClient);

impl<'c> AsyncHttpClient<'c> for TokenRequests<'_> {
    type Error = OidcError;
    type Future = BoxFuture<'c, Result<Response<Vec<u8>>, OidcError>>;

    fn call(&'c self, request: Request<Vec<u8>>) -> Self::Future {
        Box::pin(async move {
            let response = self.0.send(request.map(Bytes::from)).await?;
            match response.status() {
                StatusCode::OK => Ok(response.map(|body| body.to_vec())),
                // The library would drop the status.
                status => Err(read_error(status, response.body())),
            }
        })
    }
}

/// Returns the meaning of an error response. Only a definite answer about the user is a refusal, because it ends a session.
pub(super) fn read_error(status: StatusCode, body: &[u8]) -> OidcError {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let [code, description] =
        ["error", "error_description"].map(|name| body[name].as_str().unwrap_or_default());
    let text = match (code, description) {
        ("", _) => format!("status {status}"),
        (_, "") => shortened(code),
        _ => shortened(&format!("{code}: {description}")),
    };
    let lower = text.to_lowercase();
    match status.as_u16() {
        400 | 401 | 403 if code == "invalid_client" || lower.contains("invalid client") => {
            OidcError::Client(text)
        }
        401 if code != "invalid_grant" => OidcError::Client(text),
        400 | 401 | 403
            if REFUSALS.contains(&code) || REFUSAL_TEXTS.iter().any(|known| lower.contains(known)) =>
        {
            OidcError::Refused(text)
        }
        _ => OidcError::Response(format!("the token endpoint returned {text}")),
    }
}

/// Converts an error of the OAuth library.
pub(crate) fn token_error(error: RequestTokenError<OidcError, BasicErrorResponse>) -> OidcError {
    let reason = match error {
        RequestTokenError::Request(error) => return error,
        RequestTokenError::ServerResponse(refusal) => refusal.to_string(),
        // The error can quote the response, which contains tokens.
        RequestTokenError::Parse(error, _) => format!("invalid JSON at {}", error.path()),
        RequestTokenError::Other(reason) => reason,
    };
    OidcError::response(format!("the token endpoint sent an invalid response: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_the_provider_are_not_refusals() {
        let refusal = r#"{"error":"invalid_grant"}"#;
        for (status, body, expected) in [
            (400, refusal, "refused"),
            (401, refusal, "refused"),
            (403, refusal, "refused"),
            (429, refusal, "failed"),
            (500, refusal, "failed"),
            (302, refusal, "failed"),
            (503, "<html>", "failed"),
            (403, "<html>refresh token is invalid", "failed"),
            (400, r#"{"error":"invalid_request"}"#, "failed"),
            (400, r#"{"error":"temporarily_unavailable"}"#, "failed"),
            (400, r#"{"error":"unauthorized_client"}"#, "failed"),
            (400, r#"{"error":7}"#, "failed"),
            (400, "[]", "failed"),
            (400, r#"{"error":"invalid_client"}"#, "client"),
            (401, r#"{"error":"access_denied"}"#, "client"),
            (401, "", "client"),
        ] {
            let found = match read_error(StatusCode::from_u16(status).expect("a status"), body.as_bytes()) {
                OidcError::Refused(_) => "refused",
                OidcError::Client(_) => "client",
                _ => "failed",
            };
            assert_eq!(found, expected, "{status} {body}");
        }
    }
}
