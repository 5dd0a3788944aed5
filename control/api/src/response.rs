//! HTTP responses for results and errors.

use http::{HeaderValue, StatusCode, header};
use pangolin_core::{Revision, record::Digest};
use pangolin_wire::{Code, Envelope, Failure, REVISION_HEADER};
use serde::Serialize;
use uuid::Uuid;
use warp::reply::Response;

use crate::{failure::ApiFailure, tags, widening};

/// Seconds until clients should try again if there is no leader. An election is faster.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// The successful response of a handler.
#[derive(Debug)]
pub(crate) struct ApiResponse {
    status: StatusCode,
    /// The encoded envelope.
    body: Vec<u8>,
    revision: Revision,
    /// The `ETag` of the object in the response.
    tag: Option<Digest>,
}

impl ApiResponse {
    /// The response after something was read or changed.
    pub(crate) fn ok(
        revision: Revision,
        message: impl Into<String>,
        data: &impl Serialize,
    ) -> Result<Self, ApiFailure> {
        Self::encode(StatusCode::OK, revision, message, data)
    }

    /// The response after an object was created.
    pub(crate) fn created(
        revision: Revision,
        message: impl Into<String>,
        data: &impl Serialize,
    ) -> Result<Self, ApiFailure> {
        Self::encode(StatusCode::CREATED, revision, message, data)
    }

    /// A response without data.
    pub(crate) fn without_data(revision: Revision, message: impl Into<String>) -> Self {
        let status = StatusCode::OK;
        let envelope = Envelope::<()>::success(status.as_u16(), message, None);
        // Numbers and strings can always be encoded as JSON.
        Self { status, body: serde_json::to_vec(&envelope).unwrap_or_default(), revision, tag: None }
    }

    /// Adds warnings about effects that the request did not name.
    pub(crate) fn with_warnings(mut self, warnings: impl IntoIterator<Item = String>) -> Self {
        let warnings = widening::shortened(warnings.into_iter().collect());
        if !warnings.is_empty()
            && let Ok(envelope) = serde_json::from_slice::<Envelope<serde_json::Value>>(&self.body)
            && let Ok(body) = serde_json::to_vec(&Envelope { warnings, ..envelope })
        {
            self.body = body;
        }
        self
    }

    /// Sets the `ETag`.
    pub(crate) fn with_tag(self, tag: Option<Digest>) -> Self {
        Self { tag, ..self }
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    fn encode(
        status: StatusCode,
        revision: Revision,
        message: impl Into<String>,
        data: &impl Serialize,
    ) -> Result<Self, ApiFailure> {
        let body = serde_json::to_vec(&Envelope::success(status.as_u16(), message, Some(data)));
        let body =
            body.map_err(|error| ApiFailure::internal(format!("can't write the response as JSON: {error}")))?;
        Ok(Self { status, body, revision, tag: None })
    }
}

/// The HTTP response to the request with this id.
pub(crate) fn respond(result: Result<ApiResponse, ApiFailure>, request: Uuid) -> Response {
    match result {
        Ok(ApiResponse { status, body, revision, tag }) => {
            let mut response = json(status, body);
            if let Ok(value) = HeaderValue::from_str(&revision.to_string()) {
                response.headers_mut().insert(REVISION_HEADER, value);
            }
            if let Some(value) = tag.and_then(|tag| HeaderValue::from_str(&tags::text(&tag)).ok()) {
                response.headers_mut().insert(header::ETAG, value);
            }
            response
        }
        Err(failure) => error_response(failure, request),
    }
}

fn error_response(failure: ApiFailure, request_id: Uuid) -> Response {
    let ApiFailure { code, reason, message, hint } = failure;
    let status = StatusCode::from_u16(code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let (reason, request_id) = (reason.map(str::to_owned), Some(request_id));
    let failure = Failure { status: status.as_u16(), code, reason, message, hint, request_id };
    // Numbers and strings can always be encoded as JSON.
    let body = serde_json::to_vec(&Envelope::<()>::failure(failure)).unwrap_or_default();
    let mut response = json(status, body);
    let headers = response.headers_mut();
    if status == StatusCode::SERVICE_UNAVAILABLE {
        headers.insert(header::RETRY_AFTER, RETRY_AFTER);
    }
    if code == Code::Unauthorized {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"pangolin\""));
    }
    response
}

fn json(status: StatusCode, body: Vec<u8>) -> Response {
    let length = HeaderValue::from(body.len());
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    // Set here, so that the response to HEAD contains it as well.
    headers.insert(header::CONTENT_LENGTH, length);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    // Responses contain secrets, and become outdated.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
