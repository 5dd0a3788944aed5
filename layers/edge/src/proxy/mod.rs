//! Proxies one request to a target, with retries.
//!
//! [`forward`] repeats [`Forwarding::attempt`] until the request ends. An attempt has these steps:
//!
//! | Step | File |
//! |---|---|
//! | Select a target, and get a connection to it | `connect` |
//! | Apply the changes of the time that the request has waited | `crate::course` |
//! | Send the request, and wait for the beginning of its response | `exchange` |
//! | Pass the response on, or decide whether another attempt follows | `outcome` |
//!
//! `crate::retry` limits the attempts, and `crate::outgoing` knows whether the request can be sent again.

mod connect;
mod exchange;
mod outcome;

use std::{
    net::IpAddr,
    ops::ControlFlow::{Break, Continue},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use http::{HeaderValue, Request, Version};
use hyper::upgrade::OnUpgrade;
use tokio::time::sleep;

use self::{
    connect::selector_for,
    exchange::{Exchange, exchange},
};
use crate::{
    abandoned::Unanswered,
    access::{SignedIn, open::OpenRequest},
    admission::ClientPermit,
    balance::Selector,
    connection_auth::{self, ClientLink},
    context::EdgeContext,
    copies::{Lookup, Step},
    counters::bump,
    course::{Course, ProxyResult, Update},
    headers::{self, ClientFields},
    local_service::UntrustedProxy,
    outgoing::OutgoingRequest,
    page::{self, FailedRequest},
    pool::{Claim, Lease, Owner, TargetPool},
    request::{Host, path_of},
    request_body::RequestBody,
    retry::{RetryAction, RetryState},
    snapshot::Route,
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

/// A request, with what its attempts share.
struct Forwarding<'a> {
    context: &'a Arc<EdgeContext>,
    client: &'a ClientInfo<'a>,
    course: Course,
    outgoing: OutgoingRequest<'a>,
    /// The client's connection after the response, if the request asks for another protocol.
    upgrade: Option<OnUpgrade>,
    link: ClientLink,
    /// Whether it has credentials that authenticate a whole connection, such as those of NTLM.
    has_credentials: bool,
    /// Its right to the private connections of its client.
    claim: Option<Claim>,
    selector: Selector,
    /// The cookie that keeps a new browser at its target.
    new_cookie: Option<HeaderValue>,
    uses_copies: bool,
    retries: RetryState,
    active_request: ActiveRequest,
}

/// The target of one attempt.
#[derive(Clone, Copy)]
struct Destination<'a> {
    route: &'a Route,
    /// The position of the target in the route.
    index: usize,
    protocol: Protocol,
}

impl<'a> Destination<'a> {
    fn pool(&self) -> &'a Arc<TargetPool> {
        &self.route.targets[self.index]
    }
}

/// How an attempt has ended.
enum Attempt {
    /// The request ends, too.
    Last(ProxyResult),
    /// The route has changed, or a copy did not fit. The next attempt does not count as a retry.
    Again,
    Failed(Failure),
}

struct Failure {
    next: RetryAction,
    /// The page for the visitor if no attempt follows.
    problem: FailedRequest,
}

/// Sends a request to a target of `route`. Returns its response, or the error page to show.
pub(crate) async fn forward(
    context: &Arc<EdgeContext>,
    route: &Arc<Route>,
    mut request: Request<RequestBody>,
    client: &ClientInfo<'_>,
) -> ProxyResult {
    let (course, path) = match Course::select(route, path_of(request.uri()), client) {
        Continue(selected) => selected,
        Break(end) => return end,
    };
    let upgrade = take_upgrade(&mut request);
    let link = link_of(&request, client);
    let (mut outgoing, body) =
        OutgoingRequest::new(request, path, client, upgrade.is_some(), &context.limits);
    if let Some(body) = body {
        outgoing.set_body(body).await.map_err(|_| page::NO_BODY)?;
    }
    let mut forwarding = Forwarding::new(context, client, course, outgoing, upgrade, link);
    loop {
        let Failure { next, problem } = match forwarding.attempt().await {
            Attempt::Last(end) => return end,
            Attempt::Again => continue,
            Attempt::Failed(failure) => failure,
        };
        match next {
            RetryAction::GiveUp => return Err(problem),
            RetryAction::Immediately => {}
            RetryAction::After(pause) => Box::pin(sleep(pause)).await,
        }
        bump(&context.counters.retries);
    }
}

fn take_upgrade(request: &mut Request<RequestBody>) -> Option<OnUpgrade> {
    let upgrade = request.extensions_mut().remove::<OnUpgrade>()?;
    let is_allowed =
        request.version() == Version::HTTP_11 && headers::wanted_upgrade(request.headers()).is_some();
    is_allowed.then_some(upgrade)
}

fn link_of(request: &Request<RequestBody>, client: &ClientInfo<'_>) -> ClientLink {
    // A proxy that the cluster does not trust shares its connections, too.
    let is_forwarded = client.forwarded.is_some()
        || (connection_auth::has_credentials(request.headers())
            && UntrustedProxy::has_forwarded(request.headers(), None, false));
    ClientLink::of(request.version(), is_forwarded)
}

impl<'a> Forwarding<'a> {
    fn new(
        context: &'a Arc<EdgeContext>,
        client: &'a ClientInfo<'a>,
        mut course: Course,
        mut outgoing: OutgoingRequest<'a>,
        upgrade: Option<OnUpgrade>,
        link: ClientLink,
    ) -> Self {
        // This comes first, because the fields of the route can add or remove credentials.
        course.set_fields(&mut outgoing);
        let has_credentials = connection_auth::has_credentials(&outgoing.fields);
        let claim = (has_credentials || link == ClientLink::Http1 && client.owner.has_connections())
            .then(|| Claim::new(client.owner, client.forwarded, has_credentials));
        let (selector, new_cookie) = selector_for(course.route(), &outgoing, client);
        Self {
            // A message of a handshake on a private connection can't be repeated.
            uses_copies: claim.is_none(),
            retries: RetryState::default(),
            active_request: ActiveRequest { source: client.source, progress: Arc::clone(&outgoing.progress) },
            context,
            client,
            course,
            outgoing,
            upgrade,
            link,
            has_credentials,
            claim,
            selector,
            new_cookie,
        }
    }

    async fn attempt(&mut self) -> Attempt {
        // A clone, because an update can replace the route of the course.
        let route = Arc::clone(self.course.route());
        let Some(index) = self.select_target(&route) else {
            return Attempt::Last(Err(page::NO_TARGET.into()));
        };
        let pool = &route.targets[index];
        self.client.open.trace.set_target(&pool.target);
        let needs_http2 = self.outgoing.grpc || pool.needs_http2.load(Relaxed);
        let protocol = Protocol::of(pool.target.method, needs_http2, self.upgrade.is_some());
        let destination = Destination { route: &route, index, protocol };

        let acquired = self.connect(destination).await;
        // This follows the wait and precedes the first byte, so that a request whose access has ended during a long wait reaches no target.
        if acquired.is_err() || self.course.has_waited() {
            match self.course.update(self.context, self.client, &mut self.outgoing) {
                Break(end) => return Attempt::Last(end),
                Continue(Update::SameRoute) => {}
                Continue(Update::NewRoute) => return self.restart(acquired.ok()),
            }
        }
        let mut lease = match acquired {
            Ok(lease) => lease,
            Err(failure) => return Attempt::Failed(failure),
        };
        self.client.open.trace.reached(lease.upstream.via);

        let (exchanged, step) = self.send(&mut lease, destination).await;
        match exchanged {
            Exchange::Answered(_) if matches!(step, Step::Repeat) => {
                lease.release();
                self.uses_copies = false;
                Attempt::Again
            }
            Exchange::Answered(response) => Attempt::Last(self.respond(response, lease, step, destination)),
            Exchange::Unanswered(fault) => Box::pin(self.handle_fault(fault, lease, destination)).await,
        }
    }

    /// Begins again with a new route. `unused` is the connection to a target of the previous one.
    fn restart(&mut self, unused: Option<Lease>) -> Attempt {
        // The site might not have accepted a new connection yet, so a write must not find it in the pool.
        if let Some(lease) = unused
            && lease.reused
        {
            lease.release();
        }
        (self.selector, self.new_cookie) = selector_for(self.course.route(), &self.outgoing, self.client);
        self.retries.restart();
        Attempt::Again
    }

    /// Sends the request, with the tag of a copy if the node has one. Also returns what the copies do with the response.
    async fn send(&mut self, lease: &mut Lease, destination: Destination<'_>) -> (Exchange, Step) {
        let Self { context, client, course, outgoing, uses_copies, .. } = self;
        let lookup = if *uses_copies {
            Lookup::begin(context, course.whole(), destination.pool(), client, outgoing)
        } else {
            None
        };
        outgoing.validator = lookup.as_ref().and_then(Lookup::validator);
        // If the visitor leaves, this is dropped without its end. That must happen while the lease is open, so the caller owns the lease.
        let unanswered = Unanswered::begin(&lease.upstream, destination.protocol, outgoing, client.open);
        let mut exchanged = exchange(context, lease, outgoing, destination).await;
        unanswered.end(exchanged.is_settled() || !outgoing.is_in_transit());
        let step = match (&mut exchanged, lookup) {
            (Exchange::Answered(response), Some(lookup)) => {
                lookup.finish(outgoing, response, destination.protocol)
            }
            _ => Step::Pass,
        };
        (exchanged, step)
    }
}
