//! The fifth stage: passes a request to a target of its application, or to the control host. [`crate::proxy`] selects the target.

use std::{
    net::SocketAddr,
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
};

use http::{Request, Response, Version, header};

use super::{
    access::Admitted,
    exchange::{End, Exchange},
    name::Application,
};
use crate::{
    access::open::OpenRequest,
    body::EdgeBody,
    compression::Negotiation,
    headers::{self, ClientFields},
    local_service::UntrustedProxy,
    page::{self, FailedRequest, PageKind},
    plain, proxy,
    request::is_multiplexed,
    request_body::RequestBody,
    traefik::Origin,
};

/// The response of a target, as it has arrived.
pub(super) struct TargetResponse {
    pub(super) response: Response<EdgeBody>,
    /// What the client accepts, if the application compresses its responses.
    pub(super) negotiation: Option<Negotiation>,
    /// Ends the body when its access is withdrawn.
    pub(super) open: Arc<OpenRequest>,
}

pub(super) async fn forward(
    exchange: &Exchange<'_>,
    application: &Application,
    admitted: Admitted,
) -> ControlFlow<End, TargetResponse> {
    let Application { route, trace, snapshot } = application;
    let Admitted { mut request, claims, user } = admitted;
    let connection = exchange.connection;
    let context = &connection.context;
    // After the access check, because the text is only for people with access.
    let maintenance = context.snapshot.load().maintenance.get(&route.resource).cloned();
    if let Some(page) = maintenance.as_deref().and_then(page::active_maintenance) {
        trace.in_maintenance();
        return Break(End::Own(exchange.page(&page)));
    }
    let automatic_maintenance = maintenance.filter(|spec| spec.automatic);
    let open =
        context.open.add(claims, *snapshot, Arc::clone(trace), &connection.activity, request.version());
    let forwarded_fields = exchange.forwarded.map(|client| ClientFields::new(SocketAddr::new(client, 0)));
    let client = proxy::ClientInfo {
        fields: forwarded_fields.as_ref().unwrap_or(&connection.fields),
        host: &exchange.host,
        request_id: &exchange.id,
        owner: &connection.owner,
        forwarded: exchange.forwarded,
        permit: &connection.permit,
        source: exchange.source(),
        user: user.as_ref(),
        has_identity: user.is_some()
            || exchange.is_private
            || connection.chain.is_some()
            || connection.profile.is_some(),
        open: &open,
        languages: &exchange.languages,
        needs_healthy_target: automatic_maintenance.is_some(),
    };
    let negotiation = route.compression.then(|| Negotiation::begin(&mut request));
    let result = tokio::select! {
        biased;
        result = proxy::forward(context, route, request, &client) => result,
        () = open.withdrawn() => return Break(page::WITHDRAWN.into()),
    };
    match (result, automatic_maintenance) {
        (Ok(response), _) => Continue(TargetResponse { response, negotiation, open }),
        (Err(failed), Some(spec)) if failed.page.kind == PageKind::Unreachable => {
            Break(End::Failed(FailedRequest { page: page::maintenance(&spec, None), ..failed }))
        }
        (Err(failed), _) => Break(End::Failed(failed)),
    }
}

/// Returns the response of the service in this process that serves the control host.
pub(super) async fn call_control_host(
    exchange: &Exchange<'_>,
    mut request: Request<RequestBody>,
) -> Response<EdgeBody> {
    let Exchange { connection, host, id, .. } = exchange;
    if plain::is_ping(&request) {
        return plain::pong();
    }
    if exchange.has_untrusted_proxy(request.headers()) {
        request.extensions_mut().insert(UntrustedProxy);
    }
    let fields = request.headers_mut();
    headers::remove_reserved(fields);
    headers::join_cookies(fields);
    fields.insert(headers::REQUEST_ID, id.clone());
    fields.insert(header::HOST, host.value.clone());
    let version = request.version();
    let client = match exchange.forwarded {
        Some(client) => SocketAddr::new(client, connection.peer.port()),
        None => connection.peer,
    };
    let mut response = connection.context.local.call(request, client).await;
    // HTTP/2 and HTTP/3 have no field `Connection`, so the edge closes the connection itself.
    let is_last = is_multiplexed(version) && response.headers_mut().remove(header::CONNECTION).is_some();
    // The connections of Traefik are not those of its clients.
    if is_last && connection.origin != Origin::Traefik {
        connection.activity.retire();
    }
    connection.context.http3.announce(response.headers_mut(), host, connection.can_use_http3);
    // hyper sets the version that the client uses.
    *response.version_mut() = Version::HTTP_11;
    response
}
