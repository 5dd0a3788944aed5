//! Asks search engines not to visit or list a resource.

use http::{HeaderValue, Method, Request, Response, header};

use crate::body::EdgeBody;

/// Returns the rules for crawlers (RFC 9309) if the request is for them.
pub(crate) fn respond<B>(request: &Request<B>) -> Option<Response<EdgeBody>> {
    if request.uri().path() != "/robots.txt" || !matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let mut response = Response::new(EdgeBody::full("User-agent: *\nDisallow: /\n"));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    Some(response)
}

/// Marks a response. Other values of the field stay, because search engines follow the strictest one.
pub(crate) fn add_noindex(response: &mut Response<EdgeBody>) {
    response.headers_mut().append("x-robots-tag", HeaderValue::from_static("noindex"));
}
