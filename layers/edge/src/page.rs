//! The pages with which the edge responds itself, mostly for errors. The node passes in the function that renders them.

use std::{borrow::Cow, net::IpAddr, time::Duration};

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use pangolin_core::{
    Timestamp,
    access::bans::{Ban, BanSource},
    model::{Icon, MaintenanceSpec, Operator},
};

use crate::{body::EdgeBody, context::EdgeContext};

/// `Retry-After` of maintenance without a known end.
const MAINTENANCE_RETRY: Duration = Duration::from_secs(30);
/// Longest `Retry-After`, because an operator can end the maintenance early.
const RETRY_MAX: Duration = Duration::from_secs(3600);

/// What a page reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageKind {
    /// No target has received the request. Automatic maintenance replaces these pages.
    Unreachable,
    /// Maintenance, with its end if it is known. The text of the page is that of the operator, and can be empty.
    Maintenance(Option<Timestamp>),
    /// A ban, with its end if it has one.
    Banned(Option<Timestamp>),
    /// Anything else.
    Other,
}

/// Content of a page, as plain text.
#[derive(Clone, Debug)]
pub struct Page {
    /// The status of the response.
    pub status: StatusCode,
    /// The headline.
    pub title: &'static str,
    /// What it means and what to do. It can have placeholders, such as `{address}`, so that it can be translated.
    pub text: Cow<'static, str>,
    /// The names of these placeholders, and their values.
    pub values: Vec<(&'static str, String)>,
    /// The part of the text that is a command.
    pub command: Option<&'static str>,
    /// What it reports.
    pub kind: PageKind,
}

/// Who reads a page about an application. This decides whether the page can show its display name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageReader {
    /// Anyone, including the visitors of a public application, and those that only a rule admits.
    Stranger,
    /// A visitor whose account, PIN, link or other credential gives access.
    Authorised,
}

/// The display name and the picture of an application.
#[derive(Clone, Debug)]
pub struct PageApplication {
    /// Display name.
    pub name: String,
    /// Its built-in picture.
    pub icon: Icon,
}

/// What depends on the reader of a page.
#[derive(Clone, Debug, Default)]
pub struct PageAudience {
    /// The tag of the language. `None`: the cluster does not translate pages.
    pub language: Option<&'static str>,
    /// The application, if the reader can know its display name.
    pub application: Option<PageApplication>,
}

/// What a page shows about the request.
#[derive(Clone, Copy, Debug, Default)]
pub struct PageInfo<'a> {
    /// Name of this node.
    pub node: &'a str,
    /// ID of the request.
    pub request_id: &'a str,
    /// The requested host and its operator. `None` if the name is not published, so that scanners learn nothing.
    pub published: Option<(&'a str, &'a Operator)>,
    /// Whether the browser can safely repeat the request.
    pub can_reload: bool,
    /// The path and query at which a banned visitor can sign in.
    pub sign_in: Option<&'a str>,
    /// `None`: the page is in English, and names only the host.
    pub audience: Option<&'a PageAudience>,
}

/// Returns the HTML of a page.
pub type RenderPage = fn(page: &Page, info: PageInfo<'_>) -> String;

pub(crate) const fn page(status: StatusCode, title: &'static str, text: &'static str) -> Page {
    Page {
        status,
        title,
        text: Cow::Borrowed(text),
        values: Vec::new(),
        command: None,
        kind: PageKind::Other,
    }
}

const fn unreachable(status: StatusCode, title: &'static str, text: &'static str) -> Page {
    Page {
        status,
        title,
        text: Cow::Borrowed(text),
        values: Vec::new(),
        command: None,
        kind: PageKind::Unreachable,
    }
}

/// Why a visitor gets an error page.
#[derive(Clone, Debug)]
pub(crate) struct FailedRequest {
    pub(crate) page: Page,
    /// For the log. It can contain addresses, which visitors must not see.
    pub(crate) reason: String,
}

impl FailedRequest {
    pub(crate) fn new(page: Page, reason: impl Into<String>) -> Self {
        Self { page, reason: reason.into() }
    }
}

impl From<Page> for FailedRequest {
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
    values: Vec::new(),
    command: Some("pangolinctl publish --help"),
    kind: PageKind::Other,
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
pub(crate) const NO_TARGET: Page = unreachable(
    StatusCode::SERVICE_UNAVAILABLE,
    "No service behind this address",
    "This address is published, but no enabled target is behind it.",
);
pub(crate) const UNREACHABLE: Page = unreachable(
    StatusCode::SERVICE_UNAVAILABLE,
    "The service cannot be reached",
    "The site behind this address is not connected at the moment. Please try again shortly.",
);
pub(crate) const NOT_REACHED: Page = unreachable(
    StatusCode::SERVICE_UNAVAILABLE,
    "The service cannot be reached",
    "The connection to the site behind this address failed. Please try again shortly.",
);
pub(crate) const REFUSED: Page = unreachable(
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
pub(crate) const NO_PAGE: Page = page(
    StatusCode::BAD_GATEWAY,
    "The service has sent no page",
    "The service behind this address runs, but has refused this request. It might only serve programs, with gRPC or WebSockets.",
);
pub(crate) const REDIRECT_LOOP: Page = page(
    StatusCode::BAD_REQUEST,
    "The proxy in front must use HTTPS",
    "It has forwarded this request without encryption. At Cloudflare, change the SSL/TLS mode from Flexible to Full.",
);
pub(crate) const NO_UPGRADE: Page = page(
    StatusCode::BAD_GATEWAY,
    "The service speaks HTTP/2 only",
    "WebSockets need HTTP/1.1. The service behind this address uses h2c, and did not answer over HTTP/1.1.",
);
pub(crate) const PLAIN_TARGET: Page = unreachable(
    StatusCode::BAD_GATEWAY,
    "No secure connection to the service",
    "The service behind this address does not use TLS. An administrator must correct its address.",
);

/// Returns the page for a target with which TLS failed. `reason` contains no address.
pub(crate) fn no_tls(reason: &str) -> Page {
    let text = "The service behind this address cannot be used: {reason}.";
    let values = vec![("reason", reason.to_owned())];
    Page { values, ..unreachable(StatusCode::BAD_GATEWAY, "No secure connection to the service", text) }
}

/// Returns the maintenance page. `end` is none for automatic maintenance.
pub(crate) fn maintenance(spec: &MaintenanceSpec, end: Option<Timestamp>) -> Page {
    let text = spec.text.clone().into();
    let kind = PageKind::Maintenance(end);
    Page {
        status: StatusCode::SERVICE_UNAVAILABLE,
        title: "Down for maintenance",
        text,
        values: Vec::new(),
        command: None,
        kind,
    }
}

/// Returns the page of a maintenance that is active now.
pub(crate) fn active_maintenance(spec: &MaintenanceSpec) -> Option<Page> {
    let now = pangolin_host::clock::now();
    spec.is_active(now).then(|| maintenance(spec, spec.end_after(now)))
}

/// Returns the page for a banned client.
pub(crate) fn banned(ban: &Ban, client: IpAddr) -> Page {
    let text = match ban.source {
        BanSource::Operator => "The operator of this service has banned your address, {address}.",
        BanSource::Scanner => {
            "A program at your address, {address}, has searched this service for secret files or known holes."
        }
        BanSource::CrowdSec => "CrowdSec has reported your address, {address}.",
        BanSource::BlockList => "Your address, {address}, is on a block list that this service uses.",
    };
    let values = vec![("address", client.to_canonical().to_string()), ("reason", ban.reason.to_string())];
    Page {
        values,
        kind: PageKind::Banned(ban.until),
        ..page(StatusCode::FORBIDDEN, "Your address is banned", text)
    }
}

/// Returns the response with a page, in the language that a request with these `headers` wants. It also shows the node and the
/// request ID, but no input of the client.
pub(crate) fn response(
    context: &EdgeContext,
    page: &Page,
    headers: &HeaderMap,
    id: &HeaderValue,
) -> Response<EdgeBody> {
    let audience = context.gate.audience(None, &crate::wanted_languages(headers), PageReader::Stranger);
    response_with(context, page, id, PageInfo { audience: Some(&audience), ..PageInfo::default() })
}

/// Returns the response with a page for a published host.
pub(crate) fn response_with(
    context: &EdgeContext,
    page: &Page,
    id: &HeaderValue,
    info: PageInfo<'_>,
) -> Response<EdgeBody> {
    let info = PageInfo { node: &context.node_name, request_id: id.to_str().unwrap_or_default(), ..info };
    let mut response = Response::new(EdgeBody::full((context.render_page)(page, info)));
    *response.status_mut() = page.status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if info.audience.is_some_and(|audience| audience.language.is_some()) {
        headers.insert(header::VARY, HeaderValue::from_static("accept-language, cookie"));
    }
    if page.status == StatusCode::SERVICE_UNAVAILABLE {
        let wait = match page.kind {
            PageKind::Maintenance(Some(end)) => end.since(pangolin_host::clock::now()).min(RETRY_MAX),
            PageKind::Maintenance(None) => MAINTENANCE_RETRY,
            PageKind::Unreachable | PageKind::Banned(_) | PageKind::Other => Duration::from_secs(2),
        };
        headers.insert(header::RETRY_AFTER, wait.as_secs().max(1).into());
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
