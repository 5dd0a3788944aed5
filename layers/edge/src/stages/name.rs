//! The second stage: finds the application of a host, and checks that the connection can use it.

use std::{
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
};

use http::{HeaderMap, Request};
use pangolin_core::ResourceId;

use super::exchange::{End, Exchange};
use crate::{
    page::{self, Page},
    request_body::RequestBody,
    request_log::Trace,
    snapshot::{Route, Snapshot},
    traefik::{self, Origin},
};

/// Where a request goes.
pub(super) enum Destination {
    /// To the API, the dashboard or the control channel of connectors.
    ControlHost,
    Application(Application),
}

/// What only a request for a published name has.
pub(super) struct Application {
    pub(super) route: Arc<Route>,
    pub(super) trace: Arc<Trace>,
    /// The number of the snapshot with the route.
    pub(super) snapshot: u64,
}

/// Returns the destination of a request, and begins its entry in the request log.
pub(super) fn find(
    exchange: &mut Exchange<'_>,
    snapshot: &Snapshot,
    request: &Request<RequestBody>,
) -> ControlFlow<End, Destination> {
    let is_control_host = snapshot.is_control_host(&exchange.host.name);
    let route = snapshot.route(&exchange.host.name);
    // The tunnel of a VPN device has admitted this connection for one resource.
    if let Some((_, admitted)) = exchange.connection.profile
        && (is_control_host || route.is_none_or(|route| route.resource != admitted))
    {
        return Break(page::MISDIRECTED.into());
    }
    if !is_control_host {
        exchange.trace = Some(begin_trace(exchange, snapshot, route, request));
    }
    if let Err(page) = check_connection(exchange, snapshot, request.headers()) {
        return Break(page.into());
    }
    let Some(trace) = exchange.trace.clone() else { return Continue(Destination::ControlHost) };
    if !exchange.connection.permit.admit_to_application() {
        exchange.connection.activity.retire();
        // A browser that has reused its connection to the dashboard tries a new one. The visitors of Traefik can't.
        let page = if exchange.connection.origin == Origin::Traefik { page::BUSY } else { page::MISDIRECTED };
        return Break(page.into());
    }
    let Some(route) = route else { return Break(page::NOT_PUBLISHED.into()) };
    exchange.route = Some(Arc::clone(route));
    Continue(Destination::Application(Application {
        route: Arc::clone(route),
        trace,
        snapshot: snapshot.number,
    }))
}

fn begin_trace(
    exchange: &Exchange<'_>,
    snapshot: &Snapshot,
    route: Option<&Arc<Route>>,
    request: &Request<RequestBody>,
) -> Arc<Trace> {
    // The route of a withheld name has no resource.
    let resource = route.map(|route| route.resource).filter(|id| *id != ResourceId::default());
    let is_logged = resource.is_none_or(|id| snapshot.is_logged(id));
    let Exchange { number, host, .. } = exchange;
    Arc::new(Trace::of_request(
        exchange.context(),
        *number,
        request,
        &host.name,
        exchange.client(),
        resource,
        is_logged,
    ))
}

/// Checks that the connection can carry requests for the host.
fn check_connection(exchange: &Exchange<'_>, snapshot: &Snapshot, headers: &HeaderMap) -> Result<(), Page> {
    let Exchange { connection, host, .. } = exchange;
    let is_direct = connection.origin != Origin::Traefik;
    let has_name = host.name == *connection.name;
    // Browsers use one connection for all names of its certificate.
    if is_direct && !has_name && !snapshot.certificates.shared_by(&connection.name, &host.name) {
        return Err(page::MISDIRECTED);
    }
    let checked = if snapshot.tls(&host.name).is_some() {
        // Only a connection with this server name reaches the port, which checks the client's network.
        Err(page::MISDIRECTED)
    } else {
        traefik::check_request(
            exchange.context(),
            snapshot,
            connection.origin,
            &connection.name,
            &host.name,
            headers,
        )
    };
    // The connection might be older than the port or the middlewares. A new one uses them.
    if checked.is_err() && is_direct && has_name {
        connection.activity.retire();
    }
    checked
}
