//! Proxies one request to a target, with retries.

use std::{net::IpAddr, sync::Arc, time::Instant};

use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header,
    uri::{Authority, PathAndQuery, Scheme},
};
use hyper::{
    body::{Body as _, Incoming},
    upgrade::OnUpgrade,
};
use pangolin_core::{cluster::observation::TargetHealth, model::traffic::Balancing};
use tokio::time::sleep;

use crate::{
    access::{SignedIn, add_user_fields, open::OpenRequest},
    balance::{TargetCondition, hash_address},
    body::EdgeBody,
    config::Limits,
    connection_auth::{self, ClientLink, Http1Required},
    context::EdgeContext,
    counters::bump,
    dial::{Cause, DialError, Via},
    headers::{self, ClientFields},
    limits::Permit,
    page::{self, Problem},
    pool::{AcquireError, Claim, Lease, Owner, Reuse, TargetPool},
    probe::Waiting,
    progress::{Progress, SilenceLimits},
    request::{Host, is_multiplexed, path_of},
    request_body::{BodyError, ClientBody, Replay, RequestBody, UpstreamBody},
    retry::{PathFailure, RetryAction, RetryState},
    routing::{self, RequestChanges},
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
    pub(crate) permit: &'a Arc<Permit>,
    /// The client address for limits: an IPv4 address or an IPv6 /64.
    pub(crate) source: IpAddr,
    /// The user, if one is signed in.
    pub(crate) user: Option<&'a SignedIn>,
    pub(crate) open: &'a Arc<OpenRequest>,
    /// The client's connection, as the owner of private connections to targets.
    pub(crate) owner: &'a Arc<Owner>,
    /// The client's address, if a trusted proxy has forwarded the request.
    pub(crate) forwarded: Option<IpAddr>,
    /// Whether a maintenance page is better than a target whose health check fails.
    pub(crate) needs_healthy_target: bool,
}

/// Sends a request to a target of `route`. Returns its response, or the error page to show.
pub(crate) async fn forward(
    context: &Arc<EdgeContext>,
    route: &Route,
    mut request: Request<RequestBody>,
    client: ClientInfo<'_>,
) -> Result<Response<EdgeBody>, Problem> {
    let mut path = path_of(request.uri());
    let whole = route;
    let mut route = route;
    if !whole.paths.is_empty() {
        path = routing::normalize(path);
        let (rule, of_path) = whole.for_path(path.path());
        if let Some((rule, redirect)) = rule.zip(of_path.redirect.as_ref()) {
            return routing::redirect(redirect, rule, &path).ok_or_else(|| page::NO_PATH.into());
        }
        route = of_path;
    }
    if route.targets.is_empty() {
        let page = if route.paths.is_empty() { page::NO_TARGET } else { page::NO_PATH };
        return Err(page.into());
    }
    if client.needs_healthy_target
        && route.targets.iter().all(|pool| pool.health() == TargetHealth::Unhealthy)
    {
        return Err(Problem::new(page::UNREACHABLE, "the health checks of all targets fail"));
    }
    let upgrade = request.extensions_mut().remove::<OnUpgrade>().filter(|_| {
        request.version() == Version::HTTP_11 && headers::wanted_upgrade(request.headers()).is_some()
    });
    let connection = ClientLink::of(request.version(), client.forwarded.is_some());
    let Ok(mut outgoing) =
        OutgoingRequest::new(request, path, &client, upgrade.is_some(), &context.limits).await
    else {
        return Err(page::NO_BODY.into());
    };
    if let Some(headers) = &mut outgoing.headers {
        if let Some(SignedIn { user, assertion }) = client.user {
            add_user_fields(headers, user, assertion.as_ref());
        }
        whole.request_fields.apply(headers);
    }
    let has_credentials = outgoing.headers.as_ref().is_some_and(connection_auth::has_credentials);
    let claim = (has_credentials || connection == ClientLink::Http1 && client.owner.has_connections())
        .then(|| Claim::new(client.owner, client.forwarded, has_credentials));
    let (key, new_cookie) = match route.balancing {
        Balancing::Cookie => outgoing.cookie.map_or_else(fresh_cookie, |number| (number, None)),
        _ => (hash_address(client.source), None),
    };
    let selector = route.selector(|| key);
    let mut retries = RetryState::default();
    let active_request = ActiveRequest { source: client.source, progress: Arc::clone(&outgoing.progress) };
    loop {
        let Some(index) = route.choose(&retries.failed_targets, selector) else {
            return Err(page::NO_TARGET.into());
        };
        let private = claim.as_ref().and_then(|claim| private_target(route, claim, index, &retries));
        let index = private.unwrap_or(index);
        let pool = &route.targets[index];
        client.open.trace.set_target(&pool.target);
        let protocol = Protocol::of(pool.target.method, outgoing.grpc, upgrade.is_some());
        let next = match acquire(
            context,
            pool,
            protocol,
            (&mut retries, outgoing.reuse(), claim.as_ref()),
            (index, route),
            &active_request,
        )
        .await
        {
            Err(failure) => failure,
            Ok(lease) => {
                client.open.trace.reached(lease.upstream.via);
                match exchange(context, lease, &mut outgoing, (protocol, route.changes(index))).await {
                    Exchange::Answered(mut response, mut lease) => {
                        if let Some(changes) = route.changes(index) {
                            changes.restore_prefix(response.headers_mut(), &client.host.value);
                        }
                        let is_challenge = has_credentials && connection_auth::is_challenge(&response);
                        if has_credentials && !connection.keeps_target_connection(is_challenge) {
                            lease.close_after_response();
                        }
                        let progress = Arc::clone(&outgoing.progress);
                        let mut response = finish(context, (response, progress), lease, upgrade, &client)?;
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
                        return Err(Problem::new(page::TIMED_OUT, reason));
                    }
                    Exchange::NoBody => return Err(page::NO_BODY.into()),
                    Exchange::Broken { via, reused, reason } => {
                        let failure = PathFailure { target: index, via, reused };
                        let next = retries.path_failed(Instant::now(), failure, context.connector.own_node());
                        let next = if outgoing.can_be_sent() { next } else { RetryAction::GiveUp };
                        let page =
                            if protocol.is_fallback(&pool.target) { page::NO_UPGRADE } else { page::BROKEN };
                        (next, explain_broken(context, pool, via, Problem::new(page, reason), next).await)
                    }
                }
            }
        };
        match next {
            (RetryAction::GiveUp, problem) => return Err(problem),
            (RetryAction::Immediately, _) => {}
            (RetryAction::After(pause), _) => sleep(pause).await,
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

/// Returns a random number for a new browser, with the cookie that stores it.
fn fresh_cookie() -> (u64, Option<HeaderValue>) {
    let number = rand::random();
    (number, sticky::set_cookie_value(number))
}

/// Returns a connection to a target, or how to continue without one.
async fn acquire(
    context: &EdgeContext,
    pool: &Arc<TargetPool>,
    protocol: Protocol,
    (retries, reuse, claim): (&mut RetryState, Reuse, Option<&Claim>),
    (index, route): (usize, &Route),
    active_request: &ActiveRequest,
) -> Result<Lease, (RetryAction, Problem)> {
    let reuse = if retries.new_only { Reuse::None } else { reuse };
    let error = match pool
        .acquire(&context.connector, protocol, &retries.exclude, (reuse, claim), active_request)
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
    pool.note_problem(Some(problem.page.status), &error.reason);
    let next = match error.via {
        Some(_) if error.by_target() => {
            pool.note_failure(Some(problem.page.status), &error.reason);
            retries.target_failed(now, index)
        }
        Some(via) => {
            let failure = PathFailure { target: index, via, reused: false };
            retries.path_failed(now, failure, context.connector.own_node())
        }
        None => retries.no_path(now, index, route.targets.len(), pool.record_outage()),
    };
    Err((next, problem))
}

/// Returns the error page and log message for a failed connection.
fn problem_of(error: &DialError) -> Problem {
    let page = match error.cause {
        Cause::Disconnected => page::UNREACHABLE,
        Cause::Path => page::NOT_REACHED,
        Cause::Target => page::REFUSED,
        Cause::Tls => page::no_tls(&error.reason),
    };
    Problem::new(page, error.reason.clone())
}

/// Asks the site why a connection broke before a response. This is necessary because a connector accepts connections
/// before it has reached the target. Retries do not wait for the reason.
async fn explain_broken(
    context: &Arc<EdgeContext>,
    pool: &Arc<TargetPool>,
    via: Via,
    problem: Problem,
    next: RetryAction,
) -> Problem {
    if next != RetryAction::GiveUp {
        let (context, pool) = (Arc::clone(context), Arc::clone(pool));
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
            Problem::new(page::REFUSED, reason)
        }
        None => problem,
    }
}

enum Exchange {
    Answered(Response<Incoming>, Lease),
    Broken {
        via: Via,
        reused: bool,
        reason: String,
    },
    TimedOut,
    /// The client did not send the whole request.
    NoBody,
}

/// Sends the request. Waits for the response to begin, or until the path is lost.
async fn exchange(
    context: &EdgeContext,
    mut lease: Lease,
    outgoing: &mut OutgoingRequest,
    (protocol, changes): (Protocol, Option<&RequestChanges>),
) -> Exchange {
    let Some(request) = outgoing.request(protocol, changes) else { return Exchange::NoBody };
    outgoing.progress.sent();
    let (lost, waiting) = (lease.upstream.lost.clone(), Waiting::for_target(&lease.pool));
    let sent = {
        let sending = lease.send(request);
        tokio::pin!(sending);
        let answered = async {
            tokio::select! {
                biased;
                sent = &mut sending => Some(sent),
                () = lost.cancelled(), if outgoing.repeatable() => None,
            }
        };
        tokio::select! {
            biased;
            sent = answered => sent,
            () = outgoing.progress.unanswered(context.limits.response_timeout) => return Exchange::TimedOut,
        }
    };
    waiting.end();
    let (via, reused) = (lease.upstream.via, lease.reused);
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
                _ => lease.pool.note_success(),
            }
            outgoing.progress.answered();
            return Exchange::Answered(response, lease);
        }
        // Only the request body can cause an error of this kind.
        Some(Err(error)) if error.error().is_user() => return Exchange::NoBody,
        Some(Err(mut error)) => {
            tracing::debug!(%via, reused, error = %error.error(), "connection broke before a response");
            if let Some(request) = error.take_message() {
                outgoing.restore(request);
            }
            let reason = format!("the connection broke before a response: {}", error.error());
            if !reused && !lost.is_cancelled() {
                // A target that only supports HTTP/2 still works for other requests.
                match protocol.is_fallback(&lease.pool.target) {
                    true => lease.pool.note_problem(Some(page::NO_UPGRADE.status), &reason),
                    false => lease.pool.note_failure(Some(page::BROKEN.status), &reason),
                }
            }
            reason
        }
        None => {
            tracing::debug!(%via, "connection lost before a response");
            format!("the connection through {via} was lost before a response")
        }
    };
    lease.mark_broken();
    Exchange::Broken { via, reused, reason }
}

/// Converts the target's response to the response for the client.
fn finish(
    context: &Arc<EdgeContext>,
    (mut response, progress): (Response<Incoming>, Arc<Progress>),
    lease: Lease,
    upgrade: Option<OnUpgrade>,
    client: &ClientInfo<'_>,
) -> Result<Response<EdgeBody>, Problem> {
    let switched = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let on_target = match (switched, upgrade) {
        (true, None) => {
            return Err(Problem::new(page::BROKEN, "the target changed the protocol without being asked"));
        }
        (true, Some(upgrade)) => Some((upgrade, hyper::upgrade::on(&mut response))),
        (false, _) => None,
    };
    let (mut head, body) = response.into_parts();
    headers::clean_response(&mut head.headers, switched);
    head.headers.insert(headers::VIA, headers::via_value(lease.upstream.via));
    // hyper sets the version that the client uses.
    head.version = Version::HTTP_11;
    head.extensions.clear();
    let body = match on_target {
        Some((upgrade, target)) => {
            upgrade::join(
                context,
                (upgrade, target),
                Arc::clone(client.open),
                (Arc::clone(client.permit), lease),
            );
            EdgeBody::empty()
        }
        None => EdgeBody::proxied(body, lease, progress),
    };
    Ok(Response::from_parts(head, body))
}

/// A request to targets. It can be sent as often as its method and body allow.
struct OutgoingRequest {
    method: Method,
    path: PathAndQuery,
    host: HeaderValue,
    /// None after the request was sent, if it can't be repeated.
    headers: Option<HeaderMap>,
    body: OutgoingBody,
    progress: Arc<Progress>,
    grpc: bool,
    /// The number in the cookie for load balancing.
    cookie: Option<u64>,
}

enum OutgoingBody {
    Empty,
    /// Idempotent: can be repeated (RFC 9110 §9.2.2).
    Replay(Replay),
    /// Can only be sent again if no part of it was sent.
    Once(Option<ClientBody>),
}

impl OutgoingRequest {
    /// Fails if the client does not send the whole of a small body.
    async fn new(
        request: Request<RequestBody>,
        path: PathAndQuery,
        client: &ClientInfo<'_>,
        upgrade: bool,
        limits: &Limits,
    ) -> Result<Self, BodyError> {
        let (head, body) = request.into_parts();
        // Streams, such as those of gRPC, can be silent while they are open.
        let streams = is_multiplexed(head.version) && body.size_hint().exact().is_none();
        let request_timeout = if streams { limits.stream_timeout } else { limits.request_timeout };
        let progress = Arc::new(Progress::new(SilenceLimits {
            request: request_timeout,
            stream: limits.stream_timeout,
        }));
        let mut body = ClientBody::new(
            body,
            is_multiplexed(head.version),
            Arc::clone(&progress),
            Arc::clone(client.open),
        );
        body.read_ahead().await?;
        let mut headers = head.headers;
        let protocol = upgrade.then(|| headers::wanted_upgrade(&headers)).flatten();
        headers::clean_request(&mut headers, protocol);
        let cookie = sticky::take_number(&mut headers);
        headers::add_client_fields(&mut headers, client.fields, client.host, client.request_id);
        let grpc = headers
            .get(header::CONTENT_TYPE)
            .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        let body = if body.is_end_stream() {
            OutgoingBody::Empty
        } else if head.method.is_idempotent() {
            OutgoingBody::Replay(Replay::new(body))
        } else {
            OutgoingBody::Once(Some(body))
        };
        Ok(Self {
            method: head.method,
            path,
            host: client.host.value.clone(),
            headers: Some(headers),
            body,
            progress,
            grpc,
            cookie,
        })
    }

    /// Returns whether the request can be repeated although a target might have received it.
    fn repeatable(&self) -> bool {
        match &self.body {
            OutgoingBody::Empty => self.method.is_idempotent(),
            OutgoingBody::Replay(replay) => replay.is_whole(),
            OutgoingBody::Once(_) => false,
        }
    }

    /// Returns which connections with earlier requests this one can use.
    fn reuse(&self) -> Reuse {
        let repeatable = match &self.body {
            OutgoingBody::Replay(replay) => replay.fits(),
            OutgoingBody::Empty | OutgoingBody::Once(_) => self.repeatable(),
        };
        if repeatable { Reuse::All } else { Reuse::Safe }
    }

    /// Returns whether the request can be sent now: either it was never sent, or it can be repeated.
    fn can_be_sent(&self) -> bool {
        self.headers.is_some()
            && match &self.body {
                OutgoingBody::Empty => true,
                OutgoingBody::Replay(replay) => replay.is_whole(),
                OutgoingBody::Once(body) => body.is_some(),
            }
    }

    /// Returns the request for a connection with `protocol`. None if it can't be sent again.
    fn request(
        &mut self,
        protocol: Protocol,
        changes: Option<&RequestChanges>,
    ) -> Option<Request<UpstreamBody>> {
        let mut headers = if self.repeatable() { self.headers.clone()? } else { self.headers.take()? };
        let path = changes.and_then(|changes| changes.rewrite(&self.path, &mut headers));
        let path = path.unwrap_or_else(|| self.path.clone());
        let host = changes.and_then(|changes| changes.host.as_ref()).unwrap_or(&self.host);
        let body = match &mut self.body {
            OutgoingBody::Empty => UpstreamBody::Empty,
            OutgoingBody::Replay(replay) => UpstreamBody::Replay(replay.reader()),
            OutgoingBody::Once(body) => UpstreamBody::Once(body.take()?),
        };
        let (version, uri) = match protocol {
            Protocol::Http1 => {
                headers.insert(header::HOST, host.clone());
                (Version::HTTP_11, Uri::from(path))
            }
            Protocol::Http2 => {
                headers.remove(header::HOST);
                let mut parts = http::uri::Parts::default();
                parts.scheme = Some(Scheme::HTTP);
                parts.authority = Authority::try_from(host.as_bytes()).ok();
                parts.path_and_query = Some(path);
                (Version::HTTP_2, Uri::from_parts(parts).ok()?)
            }
        };
        let mut request = Request::new(body);
        *request.method_mut() = self.method.clone();
        *request.version_mut() = version;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        Some(request)
    }

    /// Restores a request that was not sent.
    fn restore(&mut self, request: Request<UpstreamBody>) {
        let (head, body) = request.into_parts();
        self.headers = Some(head.headers);
        if let (UpstreamBody::Once(body), OutgoingBody::Once(slot)) = (body, &mut self.body) {
            *slot = Some(body);
        }
    }
}
