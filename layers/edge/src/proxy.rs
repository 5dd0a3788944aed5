//! Proxies one request to a target, with retries.

use std::{
    future::pending,
    net::IpAddr,
    ops::ControlFlow::{Break, Continue},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::upgrade::OnUpgrade;
use pangolin_core::model::traffic::Balancing;
use tokio::time::sleep;

use crate::{
    abandoned::Unanswered,
    access::{SignedIn, open::OpenRequest},
    admission::ClientPermit,
    balance::{Selector, TargetCondition, hash_address},
    body::EdgeBody,
    connection_auth::{self, ClientLink, Http1Required},
    context::EdgeContext,
    copies::{Lookup, Step},
    counters::bump,
    course::{Course, Update},
    dial::{Cause, DialError, Via},
    headers::{self, ClientFields},
    local_service::UntrustedProxy,
    log_rate::log_limited,
    outgoing::OutgoingRequest,
    page::{self, FailedRequest},
    pool::{AcquireError, Claim, Lease, Owner, Reuse, SendError, TargetPool},
    probe::Waiting,
    progress::Progress,
    request::{Host, path_of},
    request_body::RequestBody,
    retry::{PathFailure, RetryAction, RetryState},
    snapshot::Route,
    sticky, upgrade,
    upstream::Protocol,
    upstream_connection::ActiveRequest,
};

/// The client of a request.
pub(crate) struct ClientInfo<'a> {
    pub(crate) fields: &'a ClientFields,
    pub(crate) host: &'a Host,
    pub(crate) request_id: &'a HeaderValue,
    pub(crate) permit: &'a Arc<ClientPermit>,
    /// The client address for limits: an IPv4 address or an IPv6 /64.
    pub(crate) source: IpAddr,
    /// The user, if one is signed in.
    pub(crate) user: Option<&'a SignedIn>,
    /// Whether the edge knows the visitor or the device, or would refuse other visitors.
    pub(crate) has_identity: bool,
    pub(crate) open: &'a Arc<OpenRequest>,
    /// The client's connection, as the owner of private connections to targets.
    pub(crate) owner: &'a Arc<Owner>,
    /// The client's address, if a trusted proxy has forwarded the request.
    pub(crate) forwarded: Option<IpAddr>,
    /// The languages that the visitor wants.
    pub(crate) languages: &'a str,
    /// Whether a maintenance page is better than a target whose health check fails.
    pub(crate) needs_healthy_target: bool,
}

/// Sends a request to a target of `route`. Returns its response, or the error page to show.
pub(crate) async fn forward(
    context: &Arc<EdgeContext>,
    route: &Arc<Route>,
    mut request: Request<RequestBody>,
    client: &ClientInfo<'_>,
) -> Result<Response<EdgeBody>, FailedRequest> {
    let (mut course, path) = match Course::select(route, path_of(request.uri()), client) {
        Continue(selected) => selected,
        Break(end) => return end,
    };
    let upgrade = request.extensions_mut().remove::<OnUpgrade>().filter(|_| {
        request.version() == Version::HTTP_11 && headers::wanted_upgrade(request.headers()).is_some()
    });
    // A proxy that the cluster does not trust shares its connections, too.
    let is_forwarded = client.forwarded.is_some()
        || (connection_auth::has_credentials(request.headers())
            && UntrustedProxy::has_forwarded(request.headers(), None, false));
    let connection = ClientLink::of(request.version(), is_forwarded);
    let (mut outgoing, body) =
        OutgoingRequest::new(request, path, client, upgrade.is_some(), &context.limits);
    if let Some(body) = body {
        outgoing.set_body(body).await.map_err(|_| page::NO_BODY)?;
    }
    course.set_fields(&mut outgoing);
    let has_credentials = connection_auth::has_credentials(&outgoing.fields);
    let claim = (has_credentials || connection == ClientLink::Http1 && client.owner.has_connections())
        .then(|| Claim::new(client.owner, client.forwarded, has_credentials));
    let (mut selector, mut new_cookie) = selector_for(course.route(), &outgoing, client);
    let mut retries = RetryState::default();
    // A message of a handshake on a private connection can't be repeated.
    let mut uses_copies = claim.is_none();
    let active_request = ActiveRequest { source: client.source, progress: Arc::clone(&outgoing.progress) };
    loop {
        let route = &Arc::clone(course.route());
        let Some(index) = route.choose(&retries.failed_targets, selector) else {
            return Err(page::NO_TARGET.into());
        };
        let private = claim.as_ref().and_then(|claim| private_target(route, claim, index, &retries));
        let index = private.unwrap_or(index);
        let pool = &route.targets[index];
        client.open.trace.set_target(&pool.target);
        let needs_http2 = outgoing.grpc || pool.needs_http2.load(Relaxed);
        let protocol = Protocol::of(pool.target.method, needs_http2, upgrade.is_some());
        let acquired = acquire(
            context,
            pool,
            WantedConnection {
                protocol,
                reuse: if upgrade.is_some() { Reuse::Session } else { outgoing.reuse() },
                claim: claim.as_ref(),
                waits_for_site: !client.needs_healthy_target,
                is_outdated: &|| course.is_outdated(context, client),
            },
            &mut retries,
            index,
            route,
            &active_request,
        )
        .await;
        if acquired.is_err() || course.has_waited() {
            match course.update(context, client, &mut outgoing) {
                Break(end) => return end,
                Continue(Update::SameRoute) => {}
                Continue(Update::NewRoute) => {
                    // The site might not have accepted a new connection yet, so a write must not find it in the pool.
                    if let Ok(lease) = acquired
                        && lease.reused
                    {
                        lease.release();
                    }
                    (selector, new_cookie) = selector_for(course.route(), &outgoing, client);
                    retries.restart();
                    continue;
                }
            }
        }
        let next = match acquired {
            Err(failure) => failure,
            Ok(mut lease) => {
                client.open.trace.reached(lease.upstream.via);
                let lookup = if uses_copies {
                    Lookup::begin(context, course.whole(), pool, client, &outgoing)
                } else {
                    None
                };
                outgoing.validator = lookup.as_ref().and_then(Lookup::validator);
                let unanswered = Unanswered::begin(&lease.upstream, protocol, &outgoing, client.open);
                let exchanged = exchange(context, &mut lease, &mut outgoing, protocol, route, index).await;
                let is_answered = matches!(exchanged, Exchange::Answered(_) | Exchange::NotProcessed(_));
                unanswered.end(is_answered || !outgoing.is_in_transit());
                match exchanged {
                    Exchange::Answered(mut response) => {
                        let step = lookup
                            .map_or(Step::Pass, |lookup| lookup.finish(&outgoing, &mut response, protocol));
                        if let Step::Repeat = step {
                            lease.release();
                            uses_copies = false;
                            continue;
                        }
                        if let Some(changes) = route.changes(index) {
                            changes.restore_prefix(response.headers_mut(), &client.host.value);
                        }
                        let is_challenge = has_credentials && connection_auth::is_challenge(&response);
                        if has_credentials && !connection.keeps_target_connection(is_challenge) {
                            lease.close_after_response();
                        }
                        let progress = Arc::clone(&outgoing.progress);
                        let mut response = finish(context, response, progress, lease, upgrade, client)?;
                        step.apply(response.body_mut());
                        if let Some(cookie) = new_cookie {
                            response.headers_mut().append(header::SET_COOKIE, cookie);
                        }
                        if is_challenge && connection == ClientLink::Multiplexed {
                            response.extensions_mut().insert(Http1Required);
                        }
                        return Ok(response);
                    }
                    Exchange::TimedOut => {
                        let reason = format!("no response within {:?}", context.limits.response_timeout);
                        pool.note_problem(Some(page::TIMED_OUT.status), &reason);
                        return Err(FailedRequest::new(page::TIMED_OUT, reason));
                    }
                    Exchange::Hangs => (
                        retries.target_failed(Instant::now(), index),
                        FailedRequest::new(page::TIMED_OUT, "the target does not respond"),
                    ),
                    Exchange::NoBody => return Err(page::NO_BODY.into()),
                    Exchange::Invalid(reason) | Exchange::Refused(reason)
                        if outgoing.can_be_sent()
                            && retries.failed_targets.is_empty()
                            && route.targets.len() > 1 =>
                    {
                        (
                            retries.target_failed(Instant::now(), index),
                            FailedRequest::new(page::BROKEN, reason),
                        )
                    }
                    Exchange::Invalid(reason) => return Err(FailedRequest::new(page::BROKEN, reason)),
                    Exchange::Refused(reason) => {
                        log_limited!(
                            info,
                            request = client.request_id.to_str().unwrap_or_default(),
                            reason,
                            "the target refused a request"
                        );
                        client.open.trace.failed(&reason);
                        let audience = context.gate.audience(
                            Some(route.resource),
                            client.languages,
                            page::PageReader::Stranger,
                        );
                        let info = page::PageInfo { audience: Some(&audience), ..Default::default() };
                        let mut response =
                            page::response_with(context, &page::NO_PAGE, client.request_id, info);
                        // This shows `publish` that the target was reached.
                        response.headers_mut().insert(headers::VIA, headers::via_value(lease.upstream.via));
                        return Ok(response);
                    }
                    Exchange::NotProcessed(reason) => {
                        outgoing.note_unprocessed();
                        let next = retries.not_processed(Instant::now(), index);
                        if retries.failed_targets.contains(&index) {
                            pool.note_failure(Some(page::BROKEN.status), &reason);
                        }
                        (
                            if outgoing.can_be_sent() { next } else { RetryAction::GiveUp },
                            FailedRequest::new(page::BROKEN, reason),
                        )
                    }
                    Exchange::Broken(reason) => {
                        let via = lease.upstream.via;
                        let reused = lease.reused;
                        let is_lost = lease.upstream.lost.is_set();
                        lease.mark_broken();
                        let failure = PathFailure { target: index, via, reused };
                        let next = retries.path_failed(Instant::now(), failure, context.connector.own_node());
                        let next = match next {
                            _ if !outgoing.can_be_sent() => RetryAction::GiveUp,
                            // The next attempt to connect decides whether the request waits for the site.
                            RetryAction::GiveUp if is_lost && retries.has_time() => RetryAction::Immediately,
                            next => next,
                        };
                        let page =
                            if protocol.is_fallback(&pool.target) { page::NO_UPGRADE } else { page::BROKEN };
                        let problem = FailedRequest::new(page, reason);
                        (next, Box::pin(explain_broken(context, pool, via, problem, next)).await)
                    }
                }
            }
        };
        match next {
            (RetryAction::GiveUp, problem) => return Err(problem),
            (RetryAction::Immediately, _) => {}
            (RetryAction::After(pause), _) => Box::pin(sleep(pause)).await,
        }
        bump(&context.counters.retries);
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
fn selector_for(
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

/// Which connection to a target a request can use.
struct WantedConnection<'a> {
    protocol: Protocol,
    reuse: Reuse,
    claim: Option<&'a Claim>,
    /// Whether the request waits while the line of the site is interrupted. Otherwise, a maintenance page is better.
    waits_for_site: bool,
    /// Returns whether the request has another route by now, which ends this wait.
    is_outdated: &'a (dyn Fn() -> bool + Sync),
}

/// Returns a connection to a target, or how to continue without one.
async fn acquire(
    context: &Arc<EdgeContext>,
    pool: &Arc<TargetPool>,
    WantedConnection { protocol, reuse, claim, waits_for_site, is_outdated }: WantedConnection<'_>,
    retries: &mut RetryState,
    index: usize,
    route: &Route,
    active_request: &ActiveRequest,
) -> Result<Lease, (RetryAction, FailedRequest)> {
    let reuse = if retries.new_only && reuse != Reuse::Session { Reuse::None } else { reuse };
    let error = match pool
        .acquire(&context.connector, protocol, &retries.exclude, reuse, claim, active_request)
        .await
    {
        Ok(lease) => return Ok(lease),
        Err(AcquireError::Busy) => return Err((RetryAction::GiveUp, page::BUSY.into())),
        Err(AcquireError::Dial(error)) => error,
    };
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
            return Err((next, Box::pin(explain_broken(context, pool, via, problem, next)).await));
        }
        Some(via) => {
            let failure = PathFailure { target: index, via, reused: false };
            retries.path_failed(now, failure, context.connector.own_node())
        }
        None => retries.no_path(now, index, route.targets.len(), pool.record_outage()),
    };
    if next == RetryAction::GiveUp
        && (waits_for_site || pool.is_held())
        && Box::pin(retries.wait_for_site(context.connector.dialer(), &route.targets, is_outdated)).await
    {
        return Err((RetryAction::Immediately, problem));
    }
    Err((next, problem))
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
async fn explain_broken(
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

enum Exchange {
    Answered(Response<()>),
    /// Contains the reason.
    Broken(String),
    /// The target runs, but its response can't be used.
    Invalid(String),
    /// The target runs, but does not serve such a request.
    Refused(String),
    NotProcessed(String),
    TimedOut,
    /// The target responds to nothing, while another one works.
    Hangs,
    /// The client did not send the whole request.
    NoBody,
}

/// Sends the request. Waits for the response to begin, or until the path is lost.
async fn exchange(
    context: &EdgeContext,
    lease: &mut Lease,
    outgoing: &mut OutgoingRequest<'_>,
    protocol: Protocol,
    route: &Route,
    index: usize,
) -> Exchange {
    if protocol == Protocol::Http2 {
        outgoing.keep_body();
    }
    let is_repeatable = outgoing.watch_repeatable();
    let progress = Arc::clone(&outgoing.progress);
    let Some((head, body)) = outgoing.attempt(route.changes(index)) else { return Exchange::NoBody };
    progress.sent();
    let upstream = Arc::clone(&lease.upstream);
    let waiting = Waiting::for_target(&lease.pool);
    let sent = tokio::select! {
        biased;
        sent = lease.send(head, body) => Some(sent),
        () = async {
            upstream.lost.wait().await;
            // Writes wait, because the path might return and deliver them.
            if !is_repeatable() {
                Box::pin(upstream.failure()).await;
            }
        } => None,
        () = async {
            Box::pin(waiting.until_target_hangs(&route.targets)).await;
            if !is_repeatable() {
                pending::<()>().await;
            }
        }, if route.targets.len() > 1 => return Exchange::Hangs,
        () = progress.unanswered(context.limits.response_timeout) => return Exchange::TimedOut,
    };
    let asked_at = waiting.end();
    let via = lease.upstream.via;
    let reused = lease.reused;
    if let Some(Err(error)) = &sent
        && error.is_from_target()
    {
        outgoing.note_ended_by_target();
    }
    let reason = match sent {
        Some(Ok(response)) => {
            // A proxy in front of the target responds like this if its backend is unavailable (RFC 9110 §15.6.3 to
            // §15.6.5).
            match response.status() {
                status @ (StatusCode::BAD_GATEWAY
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::GATEWAY_TIMEOUT) => {
                    lease.pool.note_failure(Some(status), &format!("the target answered {status}"));
                }
                status => lease.pool.note_response(status.is_server_error(), asked_at),
            }
            if protocol == Protocol::Http2 && !outgoing.grpc && !headers::is_grpc(response.headers()) {
                lease.pool.has_pages.store(true, Relaxed);
            }
            outgoing.progress.answered();
            return Exchange::Answered(response);
        }
        Some(Err(SendError::RequestBody)) => return Exchange::NoBody,
        Some(Err(SendError::NotProcessed(reason))) => return Exchange::NotProcessed(reason),
        Some(Err(SendError::Reset(reason))) if !outgoing.grpc && !lease.pool.has_pages.load(Relaxed) => {
            return Exchange::Refused(reason);
        }
        Some(Err(SendError::Reset(reason))) => {
            // gRPC servers also reset a call at its deadline.
            if !(outgoing.grpc && reused) {
                lease.pool.note_failure(Some(page::BROKEN.status), &reason);
            }
            reason
        }
        Some(Err(SendError::Invalid(error))) => return Exchange::Invalid(error.to_string()),
        Some(Err(SendError::Broken { reason, .. } | SendError::Closed(reason)))
            if !reused
                && lease.pool.needs_upgrade.load(Relaxed)
                && !outgoing.fields.contains_key(header::UPGRADE) =>
        {
            // A probe finds out whether it still runs.
            lease.pool.note_abandoned();
            return Exchange::Refused(reason);
        }
        Some(Err(SendError::Closed(reason))) => note_broken(lease, protocol, &reason),
        Some(Err(SendError::Broken { reason, unsent })) => {
            if let Some(body) = unsent {
                outgoing.restore(body);
            }
            note_broken(lease, protocol, &reason)
        }
        None => {
            tracing::debug!(%via, "connection lost before a response");
            format!("the connection through {via} was lost before a response")
        }
    };
    Exchange::Broken(reason)
}

/// Records that a connection has ended before a response. Returns the reason for the log.
fn note_broken(lease: &Lease, protocol: Protocol, error: &str) -> String {
    tracing::debug!(via = %lease.upstream.via, reused = lease.reused, error, "connection broke before a response");
    let reason = format!("the connection broke before a response: {error}");
    if !lease.reused && !lease.upstream.lost.is_set() {
        if protocol.is_fallback(&lease.pool.target) {
            // A target that only supports HTTP/2 still works for other requests.
            lease.pool.note_problem(Some(page::NO_UPGRADE.status), &reason);
        } else {
            lease.pool.note_failure(Some(page::BROKEN.status), &reason);
        }
    }
    reason
}

/// Converts the target's response to the response for the client.
fn finish(
    context: &Arc<EdgeContext>,
    mut response: Response<()>,
    progress: Arc<Progress>,
    lease: Lease,
    upgrade: Option<OnUpgrade>,
    client: &ClientInfo<'_>,
) -> Result<Response<EdgeBody>, FailedRequest> {
    let switched = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    headers::clean_response(response.headers_mut(), switched);
    response.headers_mut().insert(headers::VIA, headers::via_value(lease.upstream.via));
    let body = match (switched, upgrade) {
        (true, None) => {
            return Err(FailedRequest::new(
                page::BROKEN,
                "the target changed the protocol without being asked",
            ));
        }
        (true, Some(upgrade)) => {
            upgrade::join(context, upgrade, lease, Arc::clone(client.open), Arc::clone(client.permit));
            EdgeBody::empty()
        }
        (false, _) => EdgeBody::proxied(lease, progress),
    };
    Ok(response.map(|()| body))
}
