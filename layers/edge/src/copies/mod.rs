//! Keeps the static files that targets have just sent, so that they cross the line of a site only once.
//!
//! This is no cache in the usual sense, because the target decides about every request
//! (docs/development/decisions/0077-copies-at-the-node.md). For each attempt of a request, [`crate::proxy`] creates a [`Lookup`]. If
//! that finds a copy, the target receives its entity tag in `If-None-Match`. The response then determines the [`Step`]: a 304 that
//! confirms the copy becomes a 200 with its body, and the body of a 200 is collected while its visitor receives it.
//!
//! `rules` contains all decisions about header fields. `store` holds the copies within the budget, and `body` collects and sends them.

mod body;
mod rules;
mod store;

use std::{sync::Arc, time::Instant};

use http::{HeaderValue, Response, StatusCode, header};

pub use self::store::CopyCounters;
pub(crate) use self::{
    body::{Collector, CopyBody},
    rules::header_rules_allow,
    store::{Copies, default_budget},
};
use self::{
    rules::{Description, RequestKind},
    store::{FileCopy, FileName, Found},
};
use crate::{
    body::EdgeBody, context::EdgeContext, headers, outgoing::OutgoingRequest, pool::TargetPool,
    proxy::ClientInfo, snapshot::Route, upstream::Protocol,
};

/// One attempt of a request that can use or create a copy.
pub(crate) struct Lookup<'a> {
    context: &'a EdgeContext,
    route: &'a Arc<Route>,
    pool: &'a TargetPool,
    client: &'a ClientInfo<'a>,
    copy: Option<Arc<FileCopy>>,
}

/// What happens to the response of a target.
pub(crate) enum Step {
    Pass,
    /// It passes, and its body becomes a copy.
    Collect(Box<Collector>),
    /// It was a 304, and gets this body.
    Send(CopyBody),
    /// It might be caused by the condition that the edge has added, so the request must be sent again without it.
    Repeat,
}

impl<'a> Lookup<'a> {
    /// Looks for a copy, and drops those that the request makes obsolete. `route` is that of the host. None if the request is not
    /// touched. It allocates nothing unless the file has copies.
    pub(crate) fn begin(
        context: &'a EdgeContext,
        route: &'a Arc<Route>,
        pool: &'a TargetPool,
        client: &'a ClientInfo<'a>,
        request: &OutgoingRequest<'_>,
    ) -> Option<Self> {
        if !route.allows_copies || !context.copies.is_enabled() {
            return None;
        }
        let mut lookup = Self { context, route, pool, client, copy: None };
        let name = lookup.name(request);
        match RequestKind::of(request.method(), &request.fields, request.has_body()) {
            RequestKind::Candidate => {}
            RequestKind::Untouched => return None,
            RequestKind::DropsCopies => {
                context.copies.remove(name);
                return None;
            }
        }
        match context.copies.find(name, Instant::now) {
            Found::Nothing => {}
            Found::Excluded => return None,
            Found::Copies(copies) => {
                let is_anonymous = lookup.is_anonymous(request);
                let fits = |copy: &&Arc<FileCopy>| {
                    copy.target == pool.target.id && copy.description.fits(&request.fields, is_anonymous)
                };
                lookup.copy = copies.iter().find(fits).cloned();
            }
        }
        Some(lookup)
    }

    /// Returns the value for `If-None-Match`, if there is a copy.
    pub(crate) fn validator(&self) -> Option<HeaderValue> {
        self.copy.as_ref().map(|copy| copy.description.tag.clone())
    }

    /// Decides about the response of the target. For [`Step::Send`], it changes the status and the header fields.
    pub(crate) fn finish(
        self,
        request: &OutgoingRequest<'_>,
        response: &mut Response<()>,
        protocol: Protocol,
    ) -> Step {
        let copies = &self.context.copies;
        let name = self.name(request);
        match (response.status(), &self.copy) {
            (StatusCode::NOT_MODIFIED, Some(copy))
                if copy.description.is_confirmed_by(response.headers()) =>
            {
                *response.status_mut() = StatusCode::OK;
                // Otherwise, its `Connection` could name fields of the copy.
                headers::clean_response(response.headers_mut(), false);
                copy.description.complete(response.headers_mut());
                Step::Send(copies.send(copy))
            }
            // An application that passes the condition on can fail at the 304 of its own backend.
            (
                StatusCode::NOT_MODIFIED
                | StatusCode::BAD_REQUEST
                | StatusCode::PRECONDITION_FAILED
                | StatusCode::INTERNAL_SERVER_ERROR,
                Some(_),
            ) => {
                copies.exclude(name, Instant::now());
                Step::Repeat
            }
            // The target ignores conditions, so a copy would only use memory.
            (StatusCode::OK, Some(copy))
                if response.headers().get(header::ETAG) == Some(&copy.description.tag) =>
            {
                copies.exclude(name, Instant::now());
                Step::Pass
            }
            (StatusCode::OK, copy) => {
                if copy.is_some() {
                    copies.remove(name);
                }
                self.collector(request, response, protocol).map_or(Step::Pass, Step::Collect)
            }
            (status, Some(_))
                if status.is_server_error() || matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE) =>
            {
                copies.remove(name);
                Step::Pass
            }
            _ => Step::Pass,
        }
    }

    /// Returns the collector for the body of a 200, if the rules and the budget allow a copy.
    fn collector(
        &self,
        request: &OutgoingRequest<'_>,
        response: &mut Response<()>,
        protocol: Protocol,
    ) -> Option<Box<Collector>> {
        let fields = response.headers_mut();
        if !rules::is_static_file(fields)
            || (protocol != Protocol::Http2 && !rules::has_marked_end(fields))
            || self.context.snapshot.load().local_sites.contains_key(&self.pool.target.site)
        {
            return None;
        }
        headers::clean_response(fields, false);
        let description = Description::of(&request.fields, self.is_anonymous(request), fields)?;
        let copies = &self.context.copies;
        Collector::begin(copies, self.name(request), self.pool.target.id, description, Instant::now())
            .map(Box::new)
    }

    fn name<'b>(&self, request: &'b OutgoingRequest<'_>) -> FileName<'b>
    where
        'a: 'b,
    {
        FileName { route: self.route, host: self.client.host.value.as_bytes(), path: request.path.as_str() }
    }

    fn is_anonymous(&self, request: &OutgoingRequest<'_>) -> bool {
        !self.client.has_identity && rules::has_only_harmless_fields(&request.fields)
    }
}

impl Step {
    /// Applies the step to the body that the visitor receives.
    pub(crate) fn apply(self, body: &mut EdgeBody) {
        match self {
            Self::Pass | Self::Repeat => {}
            Self::Collect(collector) => body.collect_with(collector),
            Self::Send(copy) => *body = EdgeBody::copy(copy),
        }
    }
}

/// Reads these fields as those of a request, of its 200, and of a 304.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(fields: &http::HeaderMap) {
    let _ = RequestKind::of(&http::Method::GET, fields, false);
    let _ = rules::is_static_file(fields) && rules::has_marked_end(fields);
    for is_anonymous in [rules::has_only_harmless_fields(fields), true] {
        let Some(description) = Description::of(fields, is_anonymous, fields) else { continue };
        assert!(!fields.contains_key(header::SET_COOKIE), "a response with a cookie is stored: {fields:?}");
        assert!(description.fits(fields, is_anonymous), "a copy does not fit its own request: {fields:?}");
        assert!(description.is_confirmed_by(fields), "its own fields do not confirm a copy: {fields:?}");
        let mut completed = fields.clone();
        description.complete(&mut completed);
        assert_eq!(completed, *fields);
    }
}
