//! The pages with which the edge responds itself, mostly for errors. The node passes in the function that renders them.

use std::borrow::Cow;

use http::{HeaderValue, Response, StatusCode, header};

use crate::{body::EdgeBody, context::EdgeContext};

/// Content of a page, as plain text.
#[derive(Clone, Debug)]
pub struct Page {
    /// The status of the response.
    pub status: StatusCode,
    /// The headline.
    pub title: &'static str,
    /// What it means and what to do.
    pub text: Cow<'static, str>,
    /// The part of the text that is a command.
    pub command: Option<&'static str>,
}

/// Returns the HTML of a page, with the name of the node and the ID of the request.
pub type RenderPage = fn(page: &Page, node: &str, request_id: &str) -> String;

const fn page(status: StatusCode, title: &'static str, text: &'static str) -> Page {
    Page { status, title, text: Cow::Borrowed(text), command: None }
}

/// Why a visitor gets an error page.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) page: Page,
    /// For the log. It can contain addresses, which visitors must not see.
    pub(crate) reason: String,
}

impl Problem {
    pub(crate) fn new(page: Page, reason: impl Into<String>) -> Self {
        Self { page, reason: reason.into() }
    }
}

impl From<Page> for Problem {
    fn from(page: Page) -> Self {
        Self { reason: page.title.to_lowercase(), page }
    }
}

pub(crate) const NODE_RUNS: Page = Page {
    status: StatusCode::OK,
    title: "This node is running",
    text: Cow::Borrowed(
        "Services are available by their names, not by the address of the node. To publish one, run \
           pangolinctl publish --help on this host.",
    ),
    command: Some("pangolinctl publish --help"),
};
pub(crate) const NOT_PUBLISHED: Page = page(
    StatusCode::NOT_FOUND,
    "Nothing is published here",
    "This server answers for other addresses, not for the one you asked for. If you publish services here, \
           check that the resource exists and is enabled.",
);
pub(crate) const NO_PATH: Page = page(
    StatusCode::NOT_FOUND,
    "Nothing is published at this path",
    "This address is published, but only with other paths.",
);
pub(crate) const WITHDRAWN: Page = page(
    StatusCode::FORBIDDEN,
    "Your access has ended",
    "It ended while you waited for the response. Open the address again.",
);
pub(crate) const MISDIRECTED: Page = page(
    StatusCode::MISDIRECTED_REQUEST,
    "Wrong connection",
    "This connection was opened for another address. Please open a new one.",
);
pub(crate) const NOT_ASKED: Page = page(
    StatusCode::MISDIRECTED_REQUEST,
    "Reload this page",
    "This address now asks for the certificate of your device, which needs a new connection.",
);
pub(crate) const NO_TARGET: Page = page(
    StatusCode::SERVICE_UNAVAILABLE,
    "No service behind this address",
    "This address is published, but no enabled target is behind it.",
);
pub(crate) const UNREACHABLE: Page = page(
    StatusCode::SERVICE_UNAVAILABLE,
    "The service cannot be reached",
    "The site behind this address is not connected at the moment. Please try again shortly.",
);
pub(crate) const NOT_REACHED: Page = page(
    StatusCode::SERVICE_UNAVAILABLE,
    "The service cannot be reached",
    "The connection to the site behind this address failed. Please try again shortly.",
);
pub(crate) const REFUSED: Page = page(
    StatusCode::BAD_GATEWAY,
    "The service cannot be reached",
    "The service behind this address does not accept connections. It might be stopped, or starting.",
);
pub(crate) const BUSY: Page = page(
    StatusCode::SERVICE_UNAVAILABLE,
    "The service is busy",
    "Too many requests are waiting for this service. Please try again shortly.",
);
pub(crate) const BROKEN: Page = page(
    StatusCode::BAD_GATEWAY,
    "The service did not answer properly",
    "The service behind this address closed the connection or sent something that is not HTTP.",
);
pub(crate) const TIMED_OUT: Page = page(
    StatusCode::GATEWAY_TIMEOUT,
    "The service did not answer in time",
    "The service behind this address took the request but sent no response.",
);
pub(crate) const NO_BODY: Page = page(
    StatusCode::REQUEST_TIMEOUT,
    "The request did not arrive",
    "The rest of the request was not sent in time.",
);
pub(crate) const NO_UPGRADE: Page = page(
    StatusCode::BAD_GATEWAY,
    "The service speaks HTTP/2 only",
    "WebSockets need HTTP/1.1. The service behind this address uses h2c, and did not answer over HTTP/1.1.",
);

/// Returns the page for a target with which TLS failed. `reason` contains no address.
pub(crate) fn no_tls(reason: &str) -> Page {
    let text = format!("The service behind this address cannot be used: {reason}.").into();
    Page {
        status: StatusCode::BAD_GATEWAY,
        title: "No secure connection to the service",
        text,
        command: None,
    }
}

/// Returns the response with a page. It also shows the node and the request ID, but no input of the client.
pub(crate) fn response(context: &EdgeContext, page: &Page, id: &HeaderValue) -> Response<EdgeBody> {
    let html = (context.render_page)(page, &context.node_name, id.to_str().unwrap_or_default());
    let mut response = Response::new(EdgeBody::full(html));
    *response.status_mut() = page.status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if page.status == StatusCode::SERVICE_UNAVAILABLE {
        headers.insert(header::RETRY_AFTER, HeaderValue::from_static("2"));
    }
    response
}

/// Returns one line of text, for invalid requests that browsers never send.
pub(crate) fn refusal(status: StatusCode, text: &str) -> Response<EdgeBody> {
    let mut response = Response::new(EdgeBody::full(format!("{text}\n")));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
