//! The route and the identity with which a request goes to its targets.
//!
//! A request can wait for a minute: for its body, for a connection, or for its site. Changes of that time apply to it, as to a
//! request that arrives afterwards.

use std::{
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
    time::{Duration, Instant},
};

use http::{Response, uri::PathAndQuery};
use pangolin_core::model::observation::TargetHealth;

use crate::{
    access::{add_user_fields, remove_user_fields},
    body::EdgeBody,
    context::EdgeContext,
    outgoing::OutgoingRequest,
    page::{self, FailedRequest},
    proxy::ClientInfo,
    routing::{self, ReplacedFields},
    snapshot::Route,
};

/// A request that has waited less keeps its route and identity. A change needs longer to reach all nodes.
const CURRENT_FOR: Duration = Duration::from_millis(100);

/// The response to a request, or the error page to show.
pub(crate) type ProxyResult = Result<Response<EdgeBody>, FailedRequest>;

/// The route of one request.
pub(crate) struct Course {
    /// The route of the host.
    whole: Arc<Route>,
    /// The route for the path, if it has another one.
    of_path: Option<Arc<Route>>,
    /// The path that the visitor has sent.
    path: PathAndQuery,
    replaced: ReplacedFields,
    checked_at: Instant,
}

/// The result of [`Course::update`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Update {
    SameRoute,
    NewRoute,
}

impl Course {
    /// Selects the route for a path. Also returns the path that targets get.
    pub(crate) fn select(
        whole: &Arc<Route>,
        path: PathAndQuery,
        client: &ClientInfo<'_>,
    ) -> ControlFlow<ProxyResult, (Self, PathAndQuery)> {
        let mut forwarded = path.clone();
        let mut of_path = None;
        if !whole.paths.is_empty() {
            forwarded = routing::normalize(forwarded);
            if let Some((rule, route)) = whole.for_path(forwarded.path()) {
                if let Some(redirect) = &route.redirect {
                    return Break(
                        routing::redirect(redirect, rule, &forwarded).ok_or_else(|| page::NO_PATH.into()),
                    );
                }
                of_path = Some(Arc::clone(route));
            }
        }
        let course = Self {
            whole: Arc::clone(whole),
            of_path,
            path,
            replaced: ReplacedFields::default(),
            // The check of a password can have waited, too.
            checked_at: client.open.trace.start,
        };
        let Route { targets, paths, .. } = &**course.route();
        if targets.is_empty() {
            return Break(Err(if paths.is_empty() { page::NO_TARGET } else { page::NO_PATH }.into()));
        }
        if client.needs_healthy_target && targets.iter().all(|pool| pool.health() == TargetHealth::Unhealthy)
        {
            return Break(Err(FailedRequest::new(
                page::UNREACHABLE,
                "the health checks of all targets fail",
            )));
        }
        Continue((course, forwarded))
    }

    /// Returns the route with the targets.
    pub(crate) fn route(&self) -> &Arc<Route> {
        self.of_path.as_ref().unwrap_or(&self.whole)
    }

    /// Returns the route of the host.
    pub(crate) fn whole(&self) -> &Arc<Route> {
        &self.whole
    }

    /// Sets the header fields of the route.
    pub(crate) fn set_fields(&mut self, outgoing: &mut OutgoingRequest<'_>) {
        self.replaced = self.whole.request_fields.apply_for_now(&mut outgoing.fields);
    }

    /// Returns whether the host has another route by now.
    pub(crate) fn is_outdated(&self, context: &EdgeContext, client: &ClientInfo<'_>) -> bool {
        context.snapshot.load().route(&client.host.name).is_none_or(|route| !Arc::ptr_eq(route, &self.whole))
    }

    /// Returns whether the request has waited so long that it needs an [update](Self::update).
    pub(crate) fn has_waited(&self) -> bool {
        self.checked_at.elapsed() >= CURRENT_FOR
    }

    /// Gives a request that has waited the current route, header fields and identity.
    pub(crate) fn update(
        &mut self,
        context: &EdgeContext,
        client: &ClientInfo<'_>,
        outgoing: &mut OutgoingRequest<'_>,
    ) -> ControlFlow<ProxyResult, Update> {
        let snapshot = context.snapshot.load();
        let whole = snapshot.route(&client.host.name).filter(|route| route.resource == self.whole.resource);
        let Some(whole) = whole else { return Break(Err(page::WITHDRAWN.into())) };
        let request_id = client.request_id.to_str().unwrap_or_default();
        let Ok(user) = client.open.current_user(context, &snapshot, whole, request_id) else {
            return Break(Err(page::WITHDRAWN.into()));
        };
        if let Some(page) =
            snapshot.maintenance.get(&whole.resource).and_then(|spec| page::active_maintenance(spec))
        {
            client.open.trace.in_maintenance();
            return Break(Err(page.into()));
        }
        self.whole.request_fields.undo(&mut outgoing.fields, std::mem::take(&mut self.replaced));
        remove_user_fields(&mut outgoing.fields);
        if let Some(signed_in) = user {
            add_user_fields(&mut outgoing.fields, &signed_in.user, signed_in.assertion.as_ref());
        }
        let update = if Arc::ptr_eq(whole, &self.whole) { Update::SameRoute } else { Update::NewRoute };
        if update == Update::NewRoute {
            (*self, outgoing.path) = Self::select(whole, self.path.clone(), client)?;
        }
        self.checked_at = Instant::now();
        self.set_fields(outgoing);
        Continue(update)
    }
}
