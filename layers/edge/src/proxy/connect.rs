//! Selects the target of an attempt, and gets a connection to it.

use std::{sync::Arc, time::Instant};

use http::HeaderValue;
use pangolin_core::model::traffic::Balancing;

use super::{ClientInfo, Destination, Failure, Forwarding};
use crate::{
    balance::{Selector, TargetCondition, hash_address},
    context::EdgeContext,
    counters::bump,
    dial::{Cause, DialError, Via},
    outgoing::OutgoingRequest,
    page::{self, FailedRequest},
    pool::{AcquireError, Claim, Lease, Needs, Reuse, TargetPool},
    retry::{PathFailure, RetryAction, RetryState},
    snapshot::Route,
    sticky,
};

impl Forwarding<'_> {
    /// Returns the position of a target in the route.
    pub(super) fn select_target(&self, route: &Route) -> Option<usize> {
        let chosen = route.choose(&self.retries.failed_targets, self.selector)?;
        let private =
            self.claim.as_ref().and_then(|claim| private_target(route, claim, chosen, &self.retries));
        Some(private.unwrap_or(chosen))
    }

    /// Returns a connection to a target, or how to continue without one.
    pub(super) async fn connect(&mut self, destination: Destination<'_>) -> Result<Lease, Failure> {
        let reuse = match self.upgrade {
            Some(_) => Reuse::Session,
            None if self.retries.new_only => Reuse::None,
            None => self.outgoing.reuse(),
        };
        let needs = Needs {
            protocol: destination.protocol,
            exclude: &self.retries.exclude,
            reuse,
            // The wait is useless for a request that can be sent again, or has no other target.
            is_reached: destination.route.targets.len() > 1 && !self.outgoing.is_safe(),
        };
        let acquiring = destination.pool().acquire(
            &self.context.connector,
            needs,
            self.claim.as_ref(),
            &self.active_request,
        );
        let acquired = acquiring.await;
        match acquired {
            Ok(lease) => Ok(lease),
            Err(AcquireError::Busy) => Err(Failure { next: RetryAction::GiveUp, problem: page::BUSY.into() }),
            Err(AcquireError::Dial(error)) => Err(Box::pin(self.handle_dial_error(error, destination)).await),
        }
    }

    /// Records that no connection was possible. Before it gives up, it waits for a site whose line is only interrupted.
    async fn handle_dial_error(&mut self, error: DialError, destination: Destination<'_>) -> Failure {
        let Self { context, client, course, retries, .. } = self;
        let Destination { route, index, .. } = destination;
        let pool = destination.pool();
        bump(&context.counters.upstream_errors);
        tracing::debug!(target_id = %pool.target.id, resource = %route.resource, via = ?error.via, %error, "no connection");
        let now = Instant::now();
        let problem = problem_of(&error);
        // Otherwise, there is no path only because this request has excluded it, and the earlier reason is the true one.
        if error.via.is_some() || retries.exclude.is_empty() {
            pool.note_problem(Some(problem.page.status), &error.reason);
        }
        let next = match error.via {
            Some(via) if error.by_target() => {
                pool.note_failure(Some(problem.page.status), &error.reason);
                let next = retries.target_failed(now, index);
                return Failure { next, problem: explain_broken(context, pool, via, problem, next).await };
            }
            Some(via) => {
                let failure = PathFailure { target: index, via, reused: false };
                retries.path_failed(now, failure, context.connector.own_node())
            }
            None => retries.no_path(now, index, route.targets.len(), pool.record_outage()),
        };
        // A visitor who can get a maintenance page waits only for a connector that restarts.
        let can_wait = !client.needs_healthy_target || pool.is_held();
        let is_outdated = || course.is_outdated(context, client);
        if next == RetryAction::GiveUp
            && can_wait
            && retries.wait_for_site(context.connector.dialer(), &route.targets, &is_outdated).await
        {
            return Failure { next: RetryAction::Immediately, problem };
        }
        Failure { next, problem }
    }
}

/// Returns the target to which the client has a private connection, unless it is less available than the `chosen` one.
fn private_target(route: &Route, claim: &Claim, chosen: usize, retries: &RetryState) -> Option<usize> {
    let condition = |index: usize| route.targets[index].condition().max(TargetCondition::Unknown);
    (0..route.targets.len()).find(|index| {
        route.targets[*index].has_private(claim)
            && !retries.failed_targets.contains(index)
            && condition(*index) <= condition(chosen)
    })
}

/// Returns how to select the target of a request, and the cookie that keeps a new browser there.
pub(super) fn selector_for(
    route: &Route,
    outgoing: &OutgoingRequest<'_>,
    client: &ClientInfo<'_>,
) -> (Selector, Option<HeaderValue>) {
    let (key, new_cookie) = match route.balancing {
        Balancing::Cookie => outgoing.cookie.map_or_else(fresh_cookie, |number| (number, None)),
        _ => (hash_address(client.source), None),
    };
    (route.selector(|| key), new_cookie)
}

/// Returns a random number for a new browser, with the cookie that stores it.
fn fresh_cookie() -> (u64, Option<HeaderValue>) {
    let number = rand::random();
    (number, sticky::set_cookie_value(number))
}

/// Returns the error page and log message for a failed connection.
fn problem_of(error: &DialError) -> FailedRequest {
    let page = match error.cause {
        Cause::Disconnected => page::UNREACHABLE,
        Cause::Path => page::NOT_REACHED,
        Cause::Target => page::REFUSED,
        // The reason has advice for operators.
        Cause::Tls(pangolin_core::model::observation::TargetFault::NeedsHttp) => page::PLAIN_TARGET,
        Cause::Tls(_) => page::no_tls(&error.reason),
    };
    FailedRequest::new(page, error.reason.clone())
}

/// Asks the site why a connection broke before a response. This is necessary because a connector accepts connections
/// before it has reached the target. Retries do not wait for the reason.
pub(super) async fn explain_broken(
    context: &Arc<EdgeContext>,
    pool: &Arc<TargetPool>,
    via: Via,
    problem: FailedRequest,
    next: RetryAction,
) -> FailedRequest {
    if next != RetryAction::GiveUp {
        let context = Arc::clone(context);
        let pool = Arc::clone(pool);
        context.background.clone().spawn(async move {
            if let Some(reason) = context.connector.reason(&pool.target, via).await {
                pool.explain_problem(&reason);
            }
        });
        return problem;
    }
    match context.connector.reason(&pool.target, via).await {
        Some(reason) => {
            pool.explain_problem(&reason);
            FailedRequest::new(page::REFUSED, reason)
        }
        None => problem,
    }
}
