//! Serves the logo of the operator on every host, so that pages stay small and need no other host.

use http::{HeaderValue, Method, Request, Response, header};
use pangolin_core::model::Logo;

use crate::{body::EdgeBody, context::EdgeContext};

/// Followed by the version of the logo.
const PREFIX: &str = "/.pangolin/logo/";

/// Returns the path of a logo, which changes with its content.
#[must_use]
pub fn logo_path(logo: &Logo) -> String {
    format!("{PREFIX}{}", logo.version)
}

/// Returns the logo if the request is for it.
pub(crate) fn respond<B>(context: &EdgeContext, request: &Request<B>) -> Option<Response<EdgeBody>> {
    let version = request.uri().path().strip_prefix(PREFIX)?;
    let snapshot = context.snapshot.load();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let logo = snapshot.operator.logo.as_ref().filter(|logo| is_read && logo.version == version)?;
    let mut response = Response::new(EdgeBody::full(logo.bytes.clone()));
    for (name, value) in [
        (header::CONTENT_TYPE, logo.media_type),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
        // As a document, an SVG file could run scripts with the origin of an application. `img` ignores these fields.
        (header::CONTENT_DISPOSITION, "attachment"),
        (
            header::CONTENT_SECURITY_POLICY,
            "sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src data:",
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}
