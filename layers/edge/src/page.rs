//! Pages that the edge creates itself, mostly for errors.

use std::borrow::Cow;

use http::{HeaderValue, Response, StatusCode, header};

use crate::body::EdgeBody;

/// Content of a page.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) status: StatusCode,
    pub(crate) title: &'static str,
    pub(crate) text: Cow<'static, str>,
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
           <code>pangolinctl publish --help</code> on this host.",
    ),
};
pub(crate) const NOT_PUBLISHED: Page = Page {
    status: StatusCode::NOT_FOUND,
    title: "Nothing is published here",
    text: Cow::Borrowed(
        "This server answers for other addresses, not for the one you asked for. If you publish services here, \
           check that the resource exists and is enabled.",
    ),
};
pub(crate) const NO_PATH: Page = Page {
    status: StatusCode::NOT_FOUND,
    title: "Nothing is published at this path",
    text: Cow::Borrowed("This address is published, but only with other paths."),
};
pub(crate) const WITHDRAWN: Page = Page {
    status: StatusCode::FORBIDDEN,
    title: "Your access has ended",
    text: Cow::Borrowed("It ended while you waited for the response. Open the address again."),
};
pub(crate) const MISDIRECTED: Page = Page {
    status: StatusCode::MISDIRECTED_REQUEST,
    title: "Wrong connection",
    text: Cow::Borrowed("This connection was opened for another address. Please open a new one."),
};
pub(crate) const NO_TARGET: Page = Page {
    status: StatusCode::SERVICE_UNAVAILABLE,
    title: "No service behind this address",
    text: Cow::Borrowed("This address is published, but no enabled target is behind it."),
};
pub(crate) const UNREACHABLE: Page = Page {
    status: StatusCode::SERVICE_UNAVAILABLE,
    title: "The service cannot be reached",
    text: Cow::Borrowed(
        "The site behind this address is not connected at the moment. Please try again shortly.",
    ),
};
pub(crate) const NOT_REACHED: Page = Page {
    status: StatusCode::SERVICE_UNAVAILABLE,
    title: "The service cannot be reached",
    text: Cow::Borrowed("The connection to the site behind this address failed. Please try again shortly."),
};
pub(crate) const REFUSED: Page = Page {
    status: StatusCode::BAD_GATEWAY,
    title: "The service cannot be reached",
    text: Cow::Borrowed(
        "The service behind this address does not accept connections. It might be stopped, or starting.",
    ),
};
pub(crate) const BUSY: Page = Page {
    status: StatusCode::SERVICE_UNAVAILABLE,
    title: "The service is busy",
    text: Cow::Borrowed("Too many requests are waiting for this service. Please try again shortly."),
};
pub(crate) const BROKEN: Page = Page {
    status: StatusCode::BAD_GATEWAY,
    title: "The service did not answer properly",
    text: Cow::Borrowed(
        "The service behind this address closed the connection or sent something that is not HTTP.",
    ),
};
pub(crate) const TIMED_OUT: Page = Page {
    status: StatusCode::GATEWAY_TIMEOUT,
    title: "The service did not answer in time",
    text: Cow::Borrowed("The service behind this address took the request but sent no response."),
};
pub(crate) const NO_BODY: Page = Page {
    status: StatusCode::REQUEST_TIMEOUT,
    title: "The request did not arrive",
    text: Cow::Borrowed("The rest of the request was not sent in time."),
};
pub(crate) const NO_UPGRADE: Page = Page {
    status: StatusCode::BAD_GATEWAY,
    title: "The service speaks HTTP/2 only",
    text: Cow::Borrowed(
        "WebSockets need HTTP/1.1. The service behind this address uses h2c, and did not answer over HTTP/1.1.",
    ),
};

/// Returns the page for a target with which TLS failed. `reason` contains no address.
pub(crate) fn no_tls(reason: &str) -> Page {
    let reason = reason.replace('&', "&amp;").replace('<', "&lt;");
    Page {
        status: StatusCode::BAD_GATEWAY,
        title: "No secure connection to the service",
        text: Cow::Owned(format!("The service behind this address cannot be used: {reason}.")),
    }
}

/// Returns the response with a page. It also shows the node and the request ID, but no input of the client.
pub(crate) fn response(page: &Page, node: &str, request_id: &str) -> Response<EdgeBody> {
    let Page { status, title, text } = page;
    let code = status.as_u16();
    let html = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width\"><title>{code} {title}</title>\
         <style>body{{font:1rem/1.5 system-ui,sans-serif;max-width:36rem;margin:15vh auto;padding:0 1rem}}\
         small{{color:#666}}@media(prefers-color-scheme:dark){{body{{background:#111;color:#ddd}}}}</style>\
         <h1>{title}</h1><p>{text}<p><small>{code} &middot; node {node} &middot; request {request_id}</small>\n"
    );
    let mut response = Response::new(EdgeBody::full(html));
    *response.status_mut() = *status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if *status == StatusCode::SERVICE_UNAVAILABLE {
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
