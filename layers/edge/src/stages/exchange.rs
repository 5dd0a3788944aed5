//! What is known about a request, and the ways in which a stage can end it.

use std::{net::IpAddr, sync::Arc};

use http::{HeaderMap, HeaderValue, Method, Response};
use pangolin_core::{ResourceId, values::EdgeRequestId};
use pangolin_host::connections::client_network;

use crate::{
    bans::{BanStatus, Probe},
    body::EdgeBody,
    client_connection::ClientConnection,
    context::EdgeContext,
    local_service::UntrustedProxy,
    page::{self, FailedRequest, Page, PageInfo, PageReader},
    request::Host,
    request_log::Trace,
    snapshot::Route,
    traefik::Origin,
};

/// What the stages have found out about a request, in their order.
pub(super) struct Exchange<'a> {
    pub(super) connection: &'a ClientConnection,
    /// The ID of the request in the request log.
    pub(super) number: EdgeRequestId,
    /// The same ID as a header field.
    pub(super) id: HeaderValue,
    pub(super) method: Method,
    pub(super) host: Host,
    /// The languages that its visitor wants.
    pub(super) languages: String,
    /// The client, if a trusted proxy has forwarded the request.
    pub(super) forwarded: Option<IpAddr>,
    /// Its entry in the request log. The control host has none.
    pub(super) trace: Option<Arc<Trace>>,
    /// The route of its application.
    pub(super) route: Option<Arc<Route>>,
    /// What the bans mean for its client.
    pub(super) ban_status: BanStatus,
    /// The probe of a scanner that it is, if it fails.
    pub(super) probe: Option<Probe>,
    pub(super) admission: Admission,
    /// Whether another visitor might not get the response of its application.
    pub(super) is_private: bool,
    /// What its error pages can reveal.
    pub(super) reader: PageReader,
    /// The cookies that the access check has issued.
    pub(super) new_cookies: Vec<HeaderValue>,
}

/// The result of the access check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The request has ended before it.
    Unchecked,
    /// The access check has responded instead of the application.
    Refused,
    /// The request has access. `is_identified`: its visitor passes automatic bans.
    Admitted { is_identified: bool },
}

/// How a stage ends a request.
pub(super) enum End {
    /// With a response of the node itself.
    Own(Response<EdgeBody>),
    /// With an error page, whose reason is logged.
    Failed(FailedRequest),
}

impl From<Page> for End {
    fn from(page: Page) -> Self {
        Self::Failed(page.into())
    }
}

/// Returns a unique request ID, for the logs of the edge and the target.
pub(crate) fn request_id() -> (EdgeRequestId, HeaderValue) {
    let id = rand::random::<u128>().to_be_bytes();
    let mut digits = [0; 32];
    for (pair, byte) in digits.as_chunks_mut::<2>().0.iter_mut().zip(id) {
        *pair = [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
    }
    let mut field = HeaderValue::from_bytes(&digits).unwrap_or_else(|_| HeaderValue::from_static("0"));
    // Keeps it out of the compression tables of HTTP/2, where it would replace values that are sent again.
    field.set_sensitive(true);
    (EdgeRequestId(id), field)
}

impl<'a> Exchange<'a> {
    pub(super) fn context(&self) -> &'a EdgeContext {
        &self.connection.context
    }

    /// Returns the address of the visitor.
    pub(super) fn client(&self) -> IpAddr {
        self.forwarded.unwrap_or_else(|| self.connection.peer.ip())
    }

    /// Returns the network of the visitor, for limits.
    pub(super) fn source(&self) -> IpAddr {
        // The permit of a proxy or of a VPN device is for another address than the visitor's.
        if self.forwarded.is_some() || self.connection.uses_vpn() {
            client_network(self.client())
        } else {
            self.connection.permit.source()
        }
    }

    /// Returns whether the address of the visitor is really that of a proxy, which many visitors share.
    pub(super) fn has_untrusted_proxy(&self, headers: &HeaderMap) -> bool {
        let is_only_traefik =
            self.connection.origin == Origin::Traefik && self.context().snapshot.load().proxies.0.is_empty();
        UntrustedProxy::has_forwarded(headers, self.forwarded, is_only_traefik)
    }

    /// Returns a page, with the name and logo of the operator if the host is published.
    pub(super) fn page(&self, page: &Page) -> Response<EdgeBody> {
        let snapshot = self.context().snapshot.load();
        // The route of a withheld name has no resource.
        let resource = snapshot
            .route(&self.host.name)
            .map(|route| route.resource)
            .filter(|id| *id != ResourceId::default());
        let audience = self.context().gate.audience(resource, &self.languages, self.reader);
        let info = PageInfo {
            audience: Some(&audience),
            published: resource.map(|_| (&*self.host.name, &*snapshot.operator)),
            can_reload: self.method == Method::GET,
            ..PageInfo::default()
        };
        page::response_with(self.context(), page, &self.id, info)
    }
}
