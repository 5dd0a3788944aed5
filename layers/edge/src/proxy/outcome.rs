//! Ends an attempt: passes its response on, or decides whether another one follows.

use std::{sync::Arc, time::Instant};

use http::{Response, StatusCode, header};

use super::{Attempt, Destination, Failure, Forwarding, connect::explain_broken, exchange::Fault};
use crate::{
    body::EdgeBody,
    connection_auth::{self, ClientLink, Http1Required},
    copies::Step,
    course::ProxyResult,
    headers,
    log_rate::log_limited,
    page::{self, FailedRequest},
    pool::Lease,
    retry::{PathFailure, RetryAction},
    upgrade,
};

impl Forwarding<'_> {
    /// Converts the target's response to the response for the client.
    pub(super) fn respond(
        &mut self,
        mut response: Response<()>,
        mut lease: Lease,
        step: Step,
        destination: Destination<'_>,
    ) -> ProxyResult {
        let client = self.client;
        if let Some(changes) = destination.route.changes(destination.index) {
            changes.restore_prefix(response.headers_mut(), &client.host.value);
        }
        let is_challenge = self.has_credentials && connection_auth::is_challenge(&response);
        if self.has_credentials && !self.link.keeps_target_connection(is_challenge) {
            lease.close_after_response();
        }
        let is_switched = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        // The fields of the edge are added afterwards, because the target's `Connection` could name them.
        headers::clean_response(response.headers_mut(), is_switched);
        response.headers_mut().insert(headers::VIA, headers::via_value(lease.upstream.via));
        if let Some(cookie) = self.new_cookie.take() {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        if is_challenge && self.link == ClientLink::Multiplexed {
            response.extensions_mut().insert(Http1Required);
        }
        let mut body = if is_switched {
            let Some(upgrade) = self.upgrade.take() else {
                return Err(FailedRequest::new(
                    page::BROKEN,
                    "the target changed the protocol without being asked",
                ));
            };
            upgrade::join(self.context, upgrade, lease, Arc::clone(client.open), Arc::clone(client.permit));
            EdgeBody::empty()
        } else {
            EdgeBody::proxied(lease, Arc::clone(&self.outgoing.progress))
        };
        step.apply(&mut body);
        Ok(response.map(|()| body))
    }

    /// Decides how a request without a response continues.
    pub(super) async fn handle_fault(
        &mut self,
        fault: Fault,
        lease: Lease,
        destination: Destination<'_>,
    ) -> Attempt {
        let Destination { route, index, .. } = destination;
        let pool = destination.pool();
        let now = Instant::now();
        let failed = |next, page, reason: String| {
            Attempt::Failed(Failure { next, problem: FailedRequest::new(page, reason) })
        };
        let can_try_another =
            self.outgoing.can_be_sent() && self.retries.failed_targets.is_empty() && route.targets.len() > 1;
        match fault {
            Fault::NoBody => Attempt::Last(Err(page::NO_BODY.into())),
            Fault::TimedOut => {
                let reason = format!("no response within {:?}", self.context.limits.response_timeout);
                pool.note_problem(Some(page::TIMED_OUT.status), &reason);
                failed(RetryAction::GiveUp, page::TIMED_OUT, reason)
            }
            Fault::Hangs => failed(
                self.retries.target_failed(now, index),
                page::TIMED_OUT,
                "the target does not respond".to_owned(),
            ),
            Fault::Invalid(reason) | Fault::Refused(reason) if can_try_another => {
                failed(self.retries.target_failed(now, index), page::BROKEN, reason)
            }
            Fault::Invalid(reason) => failed(RetryAction::GiveUp, page::BROKEN, reason),
            Fault::Refused(reason) => Attempt::Last(Ok(self.refusal_page(&reason, &lease, destination))),
            Fault::NotProcessed(reason) => {
                // Only after this can a write be sent again.
                self.outgoing.note_unprocessed();
                let next = self.retries.not_processed(now, index);
                if self.retries.failed_targets.contains(&index) {
                    pool.note_failure(Some(page::BROKEN.status), &reason);
                }
                failed(
                    if self.outgoing.can_be_sent() { next } else { RetryAction::GiveUp },
                    page::BROKEN,
                    reason,
                )
            }
            Fault::Broken(reason) => Attempt::Failed(self.handle_broken(reason, lease, destination).await),
        }
    }

    async fn handle_broken(&mut self, reason: String, lease: Lease, destination: Destination<'_>) -> Failure {
        let pool = destination.pool();
        let via = lease.upstream.via;
        let failure = PathFailure { target: destination.index, via, reused: lease.reused };
        let is_lost = lease.upstream.lost.is_set();
        lease.mark_broken();
        let next = match self.retries.path_failed(Instant::now(), failure, self.context.connector.own_node())
        {
            _ if !self.outgoing.can_be_sent() => RetryAction::GiveUp,
            // The next attempt to connect decides whether the request waits for the site.
            RetryAction::GiveUp if is_lost && self.retries.has_time() => RetryAction::Immediately,
            next => next,
        };
        let page =
            if destination.protocol.is_fallback(&pool.target) { page::NO_UPGRADE } else { page::BROKEN };
        let problem = FailedRequest::new(page, reason);
        Failure { next, problem: explain_broken(self.context, pool, via, problem, next).await }
    }

    /// Returns the page for a request that a working target does not serve. It is no failure of that target.
    fn refusal_page(&self, reason: &str, lease: &Lease, destination: Destination<'_>) -> Response<EdgeBody> {
        let Self { context, client, .. } = self;
        log_limited!(
            info,
            request = client.request_id.to_str().unwrap_or_default(),
            reason,
            "the target refused a request"
        );
        client.open.trace.failed(reason);
        let audience = context.gate.audience(
            Some(destination.route.resource),
            client.languages,
            page::PageReader::Stranger,
        );
        let info = page::PageInfo { audience: Some(&audience), ..Default::default() };
        let mut response = page::response_with(context, &page::NO_PAGE, client.request_id, info);
        // This shows `publish` that the target was reached.
        response.headers_mut().insert(headers::VIA, headers::via_value(lease.upstream.via));
        response
    }
}
