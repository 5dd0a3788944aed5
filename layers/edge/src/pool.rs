//! Connections to one target.
//!
//! The pool keeps HTTP/1.1 connections between requests, and shares HTTP/2 connections among requests. It belongs to
//! the target and outlives snapshots. Connections that a target might have authenticated are never shared ([`private`]).
//!
//! Most targets of a large cluster have no visitors, and their probes keep no connection. So a pool creates its [`Connections`] for
//! the first visitor, and the edge sweeps and reads only the pools that are *active*: see [`TargetPool::mark_active`].

mod hold;
mod lease;
mod places;
mod private;
mod probes;
mod responses;
mod site;

use std::{
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    net::IpAddr,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use http::StatusCode;
use pangolin_core::{NodeId, model::observation::TargetHealth, plan::RouteTarget};
use pangolin_host::refusals::{Limit, LimitRefusal, LimitScope};
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

pub use self::responses::SLOW_AFTER;
pub(crate) use self::{
    lease::{Lease, SendError},
    places::{Place, TargetLimits},
    private::{Claim, Owner},
    site::{ActiveTargets, SiteState},
};
use self::{
    lease::{Sender, StreamGuard},
    places::{Places, Usage},
    private::PrivateConnections,
    responses::Responses,
};
use crate::{
    balance::TargetCondition,
    dial::{DialError, Dialed, Via},
    health_record::HealthRecord,
    progress::Side,
    signal::Signal,
    upstream::{Connector, Protocol, Sender1, Sender2, is_excluded},
    upstream_connection::{ActiveRequest, UpstreamConnection},
};

/// Maximum number of idle HTTP/1.1 connections.
const IDLE_MAX: usize = 256;
/// How long to keep them. Many servers close idle connections after 5 s. If the edge closes them first, no request
/// fails.
const IDLE_TIME: Duration = Duration::from_secs(4);
/// The same for requests that can't be repeated: some servers close idle connections after 2 s.
const IDLE_TIME_ONCE: Duration = Duration::from_millis(1500);
/// Some servers close each connection after one response without announcing it. After this time, the edge knows.
const CLOSE_TIME: Duration = Duration::from_millis(250);
/// How long to keep an HTTP/2 connection without requests.
const IDLE_TIME_HTTP2: Duration = Duration::from_secs(60);
/// With this number of HTTP/2 connections to one target, repeated requests also use them instead of opening another one.
const SHARED_MAX: usize = 8;
/// How long a request waits for the HTTP/2 connections that others open. They fail one after the other if the target is down.
const OPENING_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for the end of an upload whose response was already read.
const READY_TIMEOUT: Duration = Duration::from_millis(5);

/// How long the connector might still dial the former address of a target. It learns about a change a little later than the edge.
const MOVE_TIME: Duration = Duration::from_secs(5);

/// An exchange without progress for this time is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// A pool stays active for this time after its last response.
const ACTIVE_TIME: Duration = Duration::from_secs(30);

/// Which connections with earlier requests a request can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reuse {
    /// The request can be repeated if the target has just closed the connection.
    All,
    /// Only those that the target has probably not closed.
    Safe,
    None,
    /// None, because the request starts a session, such as a WebSocket.
    Session,
}

/// What a request needs of its connection.
#[derive(Clone, Copy)]
pub(crate) struct Needs<'a> {
    pub(crate) protocol: Protocol,
    /// The nodes that it must not pass.
    pub(crate) exclude: &'a [NodeId],
    pub(crate) reuse: Reuse,
    /// Whether it must have reached the target, so that the request is still unsent if the target refuses.
    pub(crate) is_reached: bool,
}

struct IdleConnection {
    sender: Sender1,
    upstream: Arc<UpstreamConnection>,
    since: Instant,
    /// Whether the target has already kept it open after a response.
    reused: bool,
}

impl IdleConnection {
    /// Returns whether the target has probably not closed it.
    fn is_safe(&self, now: Instant) -> bool {
        let idle = now.saturating_duration_since(self.since);
        idle <= IDLE_TIME_ONCE && (self.reused || idle >= CLOSE_TIME)
    }
}

/// An HTTP/2 connection for several requests.
pub(crate) struct SharedConnection {
    sender: Sender2,
    upstream: Arc<UpstreamConnection>,
    running: AtomicUsize,
    used: Mutex<Instant>,
}

/// Why no connection is available.
#[derive(Debug)]
pub(crate) enum AcquireError {
    Busy,
    Dial(DialError),
}

/// The part of a pool that only visitors need.
#[derive(Default)]
struct Connections {
    /// Number of active requests and connections.
    running: Arc<AtomicUsize>,
    /// Number of those that wait for the site.
    waiting: Arc<AtomicUsize>,
    places: Arc<Places>,
    idle: Mutex<Vec<IdleConnection>>,
    shared: Mutex<Vec<Arc<SharedConnection>>>,
    private: PrivateConnections,
    upstreams: Mutex<Vec<Weak<UpstreamConnection>>>,
    /// Locked while an HTTP/2 connection is opened, so that simultaneous requests open only one.
    opening: tokio::sync::Mutex<()>,
    outage: Mutex<Option<Outage>>,
}

impl Connections {
    fn close_idle(&self) {
        self.idle.lock().clear();
        self.shared.lock().clear();
        self.private.clear();
    }
}

/// Connections to one target, and the state of the target.
pub(crate) struct TargetPool {
    pub(crate) target: RouteTarget,
    site: Arc<SiteState>,
    record: Mutex<HealthRecord>,
    /// Whether a success has to update `record` or `problem`.
    marked: AtomicBool,
    problem: Mutex<Option<Box<TargetProblem>>>,
    /// When a visitor last stopped waiting for a response.
    abandoned: Mutex<Option<Instant>>,
    responses: Mutex<Responses>,
    /// Whether the last probe has got a response only over HTTP/2.
    pub(crate) needs_http2: AtomicBool,
    /// Whether it has got one only to a request for a WebSocket.
    pub(crate) needs_upgrade: AtomicBool,
    /// Whether the last probe got no response.
    pub(crate) ignores_probes: AtomicBool,
    /// Whether it has ever responded to a request for a page over HTTP/2. Then a reset is a failure.
    pub(crate) has_pages: AtomicBool,
    closed: AtomicBool,
    /// When the address of the target has last changed.
    moved_at: Option<Instant>,
    connections: OnceLock<Box<Connections>>,
    /// Whether the target is one of the [`ActiveTargets`]. It changes only while they are locked.
    is_active: AtomicBool,
}

/// Why the last request or connection to a target failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetProblem {
    /// The status that the visitor got. None for ports.
    pub status: Option<u16>,
    /// Description of the error.
    pub reason: String,
    /// When it happened.
    pub at: Instant,
}

/// How long after a response the target is expected to accept connections.
const RECENTLY: Duration = Duration::from_secs(10);

/// A time without any path to the target.
#[derive(Clone, Copy)]
struct Outage {
    since: Instant,
    seen: Instant,
}

/// After this time, a failure counts as a new outage.
const OUTAGE_MEMORY: Duration = Duration::from_secs(60);

impl TargetPool {
    pub(crate) fn new(target: RouteTarget, site: Arc<SiteState>) -> Self {
        Self {
            target,
            site,
            record: Mutex::default(),
            marked: AtomicBool::new(false),
            problem: Mutex::default(),
            abandoned: Mutex::default(),
            responses: Mutex::default(),
            needs_http2: AtomicBool::new(false),
            needs_upgrade: AtomicBool::new(false),
            ignores_probes: AtomicBool::new(false),
            has_pages: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            moved_at: None,
            connections: OnceLock::new(),
            is_active: AtomicBool::new(false),
        }
    }

    /// Takes the place of the pool that the target had before a change.
    pub(crate) fn follow(&mut self, former: &Self) {
        let has_moved = former.target.service != self.target.service;
        self.moved_at = if has_moved { Some(Instant::now()) } else { former.moved_at };
    }

    /// Returns whether a new connection might lead to the former address. It then serves only one request, unless it is
    /// private to a client that it authenticates.
    fn is_moving(&self) -> bool {
        self.moved_at.is_some_and(|at| at.elapsed() < MOVE_TIME)
    }

    fn connections(&self) -> &Connections {
        self.connections.get_or_init(Box::default)
    }

    /// Must be called after each change that [`Self::stays_active`] reads, and without a lock of the pool. In this order, the sweep
    /// either sees the change, or has already cleared the mark.
    fn mark_active(&self) {
        if !self.is_active.load(Relaxed) {
            let mut active = self.site.active.lock();
            active.insert((self.target.site, self.target.id));
            self.is_active.store(true, Relaxed);
        }
    }

    /// Returns whether the pool has connections, or anything for [`TargetActivity`](crate::TargetActivity). The caller has locked
    /// the [`ActiveTargets`], and otherwise removes the target from them.
    pub(crate) fn stays_active(&self, now: Instant) -> bool {
        self.is_active.store(false, Relaxed);
        let is_active = self.connections.get().is_some_and(|all| !all.upstreams.lock().is_empty())
            || self.problem.lock().is_some()
            || self.abandoned.lock().is_some()
            || self.served_at().is_some_and(|at| {
                now.saturating_duration_since(at) < ACTIVE_TIME || self.health() == TargetHealth::Unhealthy
            });
        self.is_active.store(is_active, Relaxed);
        is_active
    }

    /// Returns the current state of the target.
    pub(crate) fn condition(&self) -> TargetCondition {
        let now = Instant::now();
        let is_suspect = self.responses.lock().probes.advise_against(now);
        let record = self.record.lock();
        TargetCondition::of(
            self.site.is_reachable(),
            record.health(now),
            is_suspect || record.is_ejected(now),
        )
    }

    /// Returns how long the target still gets no traffic because connections to it failed.
    pub(crate) fn ejected_for(&self) -> Option<Duration> {
        self.record.lock().ejected_for(Instant::now())
    }

    /// Returns the result of its health checks.
    pub(crate) fn health(&self) -> TargetHealth {
        self.record.lock().health(Instant::now())
    }

    pub(crate) fn set_health(&self, health: TargetHealth) {
        if health != TargetHealth::Healthy && self.health() == TargetHealth::Healthy {
            self.responses.lock().forget_success();
        }
        self.record.lock().report(Instant::now(), health);
        if health == TargetHealth::Unhealthy {
            self.mark_active();
        }
    }

    /// Records that the target itself failed, and not the path to it. `status` is what the visitor got, none for
    /// ports.
    pub(crate) fn note_failure(&self, status: Option<StatusCode>, reason: &str) {
        self.record.lock().record_failure(Instant::now());
        self.note_problem(status, reason);
    }

    /// Records that a visitor got an error because of this target or the path to it.
    pub(crate) fn note_problem(&self, status: Option<StatusCode>, reason: &str) {
        let status = status.map(|status| status.as_u16());
        let problem = TargetProblem { status, reason: reason.to_owned(), at: Instant::now() };
        *self.problem.lock() = Some(Box::new(problem));
        self.marked.store(true, Relaxed);
        self.mark_active();
    }

    /// Replaces the reason of the current problem with a more exact one.
    pub(crate) fn explain_problem(&self, reason: &str) {
        if let Some(problem) = self.problem.lock().as_mut() {
            reason.clone_into(&mut problem.reason);
        }
    }

    /// Returns why the last request or connection failed. None if a later one succeeded.
    pub(crate) fn problem(&self) -> Option<TargetProblem> {
        self.problem.lock().as_deref().cloned()
    }

    /// Returns when the last request or connection failed, or was abandoned. None if a later one succeeded.
    pub(crate) fn failed_at(&self) -> Option<Instant> {
        let last = || self.problem.lock().as_ref().map(|problem| problem.at).max(*self.abandoned.lock());
        self.marked.load(Relaxed).then(last).flatten()
    }

    /// Records that a visitor has stopped waiting for a response. This only causes a probe.
    pub(crate) fn note_abandoned(&self) {
        *self.abandoned.lock() = Some(Instant::now());
        self.marked.store(true, Relaxed);
        self.mark_active();
    }

    /// Records that the current problem, if there is one, still exists.
    pub(crate) fn repeat_problem(&self) {
        if let Some(problem) = self.problem.lock().as_mut() {
            problem.at = Instant::now();
        }
    }

    /// Forgets a problem from before this time.
    pub(crate) fn forget_problem(&self, before: Instant) {
        if self.problem.lock().take_if(|problem| problem.at < before).is_some() {
            self.responses.lock().probes.forget();
        }
        self.abandoned.lock().take_if(|at| *at < before);
    }

    /// Records that the target responded.
    pub(crate) fn note_success(&self) {
        if self.marked.load(Relaxed) {
            let mut record = self.record.lock();
            record.record_success(Instant::now());
            *self.problem.lock() = None;
            *self.abandoned.lock() = None;
            self.responses.lock().probes.forget();
            self.marked.store(record.is_marked(), Relaxed);
        }
    }

    /// Records that the target has served a visitor.
    pub(crate) fn note_served(&self) {
        self.note_response(false, None);
    }

    /// Records a response to a request that was sent at `asked_at`.
    pub(crate) fn note_response(&self, is_server_error: bool, asked_at: Option<Instant>) {
        self.responses.lock().add(Instant::now(), is_server_error, asked_at);
        self.note_success();
        self.mark_active();
    }

    pub(crate) fn responses(&self) -> Responses {
        *self.responses.lock()
    }

    /// Returns when the target has last served a visitor.
    pub(crate) fn served_at(&self) -> Option<Instant> {
        self.responses().any
    }

    /// Returns whether that was recently.
    pub(crate) fn answered_recently(&self) -> bool {
        self.served_at().is_some_and(|at| at.elapsed() < RECENTLY)
    }

    /// Returns a channel with lost paths, for connections that can use another one.
    pub(crate) fn lost(&self) -> watch::Receiver<Via> {
        self.site.lost.subscribe()
    }

    /// Returns the number of active requests and connections.
    pub(crate) fn load(&self) -> usize {
        self.connections.get().map_or(0, |all| all.running.load(Relaxed))
    }

    /// Counts a request or connection until the returned guard is dropped.
    pub(crate) fn begin(&self) -> RunningGuard {
        let running = &self.connections().running;
        running.fetch_add(1, Relaxed);
        RunningGuard(Arc::clone(running))
    }

    /// Returns whether the target was removed or changed.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Relaxed)
    }

    /// Counts a request that waits for the site, until the guard is dropped. Returns none if too many do.
    pub(crate) fn begin_waiting(&self) -> Option<RunningGuard> {
        let waiting = &self.connections().waiting;
        let before = waiting.fetch_add(1, Relaxed);
        let guard = RunningGuard(Arc::clone(waiting));
        if before >= self.site.limits.requests {
            self.record_refusal(LimitRefusal::at(Limit::WaitingRequests).value(self.site.limits.requests));
            return None;
        }
        Some(guard)
    }

    fn record_refusal(&self, refusal: LimitRefusal) {
        refusal.scope(LimitScope::Target(self.target.id)).record();
    }

    /// Checks that there is room for another connection. At the limit for requests, an idle connection makes room.
    fn make_room(&self, is_session: bool) -> Result<(), AcquireError> {
        let Err(refusal) = self.connections().places.check(self.site.limits, is_session) else {
            return Ok(());
        };
        let close_shared = || {
            let mut idle = self.connections().idle.lock();
            (!idle.is_empty()).then(|| idle.remove(0)).is_some()
        };
        if !is_session && (close_shared() || self.connections().private.close_oldest()) {
            return Ok(());
        }
        self.record_refusal(refusal);
        Err(AcquireError::Busy)
    }

    /// Returns a connection for one request. `claim` is none if the request can't use a private connection.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        connector: &Connector,
        needs: Needs<'_>,
        claim: Option<&Claim>,
        active_request: &ActiveRequest,
    ) -> Result<Lease, AcquireError> {
        let Needs { protocol, exclude, reuse, .. } = needs;
        let request = self.count_request()?;
        let is_usual = claim.is_none() && protocol == Protocol::Http1;
        let idle = is_usual.then(|| self.take_idle(exclude, connector.own_node(), reuse)).flatten();
        let mut lease = match idle {
            Some(idle) if idle.sender.is_ready() => {
                self.lease(Sender::Http1(idle.sender), idle.upstream, true)
            }
            // Boxed, so that the future of each request does not grow for these cases.
            idle => Box::pin(self.wait_for_lease(connector, needs, claim, idle)).await?,
        };
        lease.request = Some(request);
        if protocol == Protocol::Http1 {
            *lease.upstream.active_request.lock() = Some(active_request.clone());
        }
        Ok(lease)
    }

    /// `idle` is a connection whose last upload might not have ended.
    async fn wait_for_lease(
        self: &Arc<Self>,
        connector: &Connector,
        needs: Needs<'_>,
        claim: Option<&Claim>,
        idle: Option<IdleConnection>,
    ) -> Result<Lease, AcquireError> {
        if let Some(claim) = claim
            && let Some(lease) = self.acquire_private(connector, needs, claim).await?
        {
            return Ok(lease);
        }
        if needs.protocol == Protocol::Http2 {
            return self.acquire_shared(connector, needs).await;
        }
        if let Some(mut idle) =
            idle.or_else(|| self.take_idle(needs.exclude, connector.own_node(), needs.reuse))
            && timeout(READY_TIMEOUT, poll_fn(|cx| idle.sender.poll_ready(cx))).await == Ok(true)
        {
            return Ok(self.lease(Sender::Http1(idle.sender), idle.upstream, true));
        }
        let (io, upstream) = self.connect(connector, needs).await?;
        Ok(self.lease(Sender::Http1(upstream.start_http1(io)), upstream, false))
    }

    async fn connect(
        &self,
        connector: &Connector,
        Needs { protocol, exclude, reuse, is_reached }: Needs<'_>,
    ) -> Result<(crate::dial::BoxedIo, Arc<UpstreamConnection>), AcquireError> {
        let is_session = reuse == Reuse::Session;
        self.make_room(is_session)?;
        // A connector that stops does not wait for a session, so the connection of a refused WebSocket must not carry requests.
        let is_single_use = is_session || self.is_moving();
        let mut lost = self.lost();
        let own = connector.own_node();
        let mut exclude = exclude.to_vec();
        // If a path is lost now, the dialer might be using it. Dialing again immediately does not count as a retry,
        // because several nodes and tunnels can fail at the same time.
        let dialed = loop {
            let via = tokio::select! {
                biased;
                dialed = async {
                    match reuse {
                        Reuse::Session => connector.open_session(&self.target, &exclude).await,
                        // The request could also use an idle connection, which is just as uncertain.
                        Reuse::All => connector.open_early(&self.target, &exclude).await,
                        _ if is_reached => connector.open_until_reached(&self.target, protocol, &exclude).await,
                        Reuse::Safe | Reuse::None => connector.open(&self.target, protocol, &exclude).await,
                    }
                } => break dialed,
                via = next_lost_path(&mut lost, &exclude, own) => via,
            };
            exclude.extend(via.node(own));
        };
        let Dialed { io, via } = dialed.map_err(AcquireError::Dial)?;
        *self.connections().outage.lock() = None;
        let upstream = Arc::new(UpstreamConnection {
            via,
            lost: Signal::default(),
            is_retired: AtomicBool::new(false),
            is_single_use,
            stream: std::sync::OnceLock::new(),
            shared_reset: Default::default(),
            active_request: Mutex::default(),
            born: Instant::now(),
            requests: self.site.counters.path(self.target.site, via),
            place: self.connections().places.add(if is_session { Usage::Session } else { Usage::Request }),
        });
        self.connections().upstreams.lock().push(Arc::downgrade(&upstream));
        self.mark_active();
        // The path might have been lost before this connection was in the list.
        if lost.has_changed().unwrap_or(false) && *lost.borrow() == via {
            upstream.lost.set();
        }
        Ok((io, upstream))
    }

    /// Returns the most recently used connection that is ready, or one that will soon be.
    fn take_idle(&self, exclude: &[NodeId], own: Option<NodeId>, reuse: Reuse) -> Option<IdleConnection> {
        if matches!(reuse, Reuse::None | Reuse::Session) {
            return None;
        }
        let now = Instant::now();
        let mut idle = self.connections().idle.lock();
        let mut almost = None;
        let mut index = idle.len();
        while index > 0 {
            index -= 1;
            let candidate = &idle[index];
            if candidate.sender.is_closed()
                || now.saturating_duration_since(candidate.since) > IDLE_TIME
                || !candidate.upstream.accepts_requests(now)
            {
                idle.remove(index);
                almost = almost.map(|at: usize| at - 1);
            } else if is_excluded(candidate.upstream.via, exclude, own)
                || reuse == Reuse::Safe && !candidate.is_safe(now)
            {
            } else if candidate.sender.is_ready() {
                return Some(idle.remove(index));
            } else {
                almost = almost.or(Some(index));
            }
        }
        almost.map(|index| idle.remove(index))
    }

    async fn acquire_shared(
        self: &Arc<Self>,
        connector: &Connector,
        needs: Needs<'_>,
    ) -> Result<Lease, AcquireError> {
        let own = connector.own_node();
        let new_only = needs.reuse == Reuse::None;
        if !new_only && let Some(lease) = self.reuse_shared(needs, own) {
            return Ok(lease);
        }
        let wait = if self.is_moving() { Duration::ZERO } else { OPENING_WAIT };
        let _opening = timeout(wait, self.connections().opening.lock()).await;
        // Another request might have opened a connection in the meantime.
        let many = self.connections().shared.lock().len() >= SHARED_MAX;
        if (!new_only || many)
            && let Some(lease) = self.reuse_shared(needs, own)
        {
            return Ok(lease);
        }
        let (io, upstream) = self.connect(connector, Needs { reuse: Reuse::None, ..needs }).await?;
        let sender = connector.http2(io, Arc::clone(&upstream)).await.map_err(|e| failed(&upstream, &e))?;
        let shared = Arc::new(SharedConnection {
            sender: sender.clone(),
            upstream: Arc::clone(&upstream),
            running: AtomicUsize::new(1),
            used: Mutex::new(Instant::now()),
        });
        if !self.closed.load(Relaxed) {
            self.connections().shared.lock().push(Arc::clone(&shared));
        }
        Ok(self.lease(Sender::Http2(sender, Some(StreamGuard(shared))), upstream, false))
    }

    fn reuse_shared(self: &Arc<Self>, needs: Needs<'_>, own: Option<NodeId>) -> Option<Lease> {
        let now = Instant::now();
        let mut all = self.connections().shared.lock();
        all.retain(|shared| !shared.sender.is_closed() && shared.upstream.accepts_requests(now));
        let best = all
            .iter()
            .filter(|shared| !is_excluded(shared.upstream.via, needs.exclude, own))
            .filter(|shared| !needs.is_reached || shared.sender.has_settings())
            .find(|shared| shared.running.load(Relaxed) < shared.sender.streams_max())?;
        best.running.fetch_add(1, Relaxed);
        let sender = Sender::Http2(best.sender.clone(), Some(StreamGuard(Arc::clone(best))));
        Some(self.lease(sender, Arc::clone(&best.upstream), true))
    }

    fn put_idle(&self, sender: Sender1, upstream: Arc<UpstreamConnection>, reused: bool) {
        end_request(&upstream);
        let now = Instant::now();
        if self.closed.load(Relaxed) || !upstream.accepts_requests(now) {
            return;
        }
        let mut idle = self.connections().idle.lock();
        // The older ones stay, because more requests can use them.
        if idle.len() < IDLE_MAX {
            idle.push(IdleConnection { sender, upstream, since: now, reused });
        }
    }

    /// Removes connections that have been idle for too long, and finds the slow uploads.
    pub(crate) fn sweep(&self, now: Instant) {
        let Some(connections) = self.connections.get() else { return };
        connections.idle.lock().retain(|idle| {
            now.saturating_duration_since(idle.since) <= IDLE_TIME && !idle.sender.is_closed()
        });
        connections.shared.lock().retain(|shared| {
            let busy = shared.running.load(Relaxed) > 0;
            let used = now.saturating_duration_since(*shared.used.lock()) <= IDLE_TIME_HTTP2;
            !shared.sender.is_closed() && (busy || used)
        });
        connections.private.sweep();
        connections.upstreams.lock().retain(|upstream| {
            let Some(upstream) = upstream.upgrade() else { return false };
            if let Some(request) = &*upstream.active_request.lock() {
                upstream.place.note_waiting(request.progress.stalled().0 == Side::Client);
            }
            true
        });
    }

    /// Closes connections that clients have stalled, so that the target can serve other requests. Each address keeps
    /// `limit` of them.
    pub(crate) fn close_stalled(&self, limit: usize) {
        let Some(connections) = self.connections.get() else { return };
        let upstreams = connections.upstreams.lock();
        if upstreams.len() <= limit {
            return;
        }
        let stalled = upstreams.iter().filter_map(Weak::upgrade).filter_map(|upstream| {
            let ActiveRequest { source, progress } = upstream.active_request.lock().clone()?;
            let (side, silent) = progress.stalled();
            let stalled = StalledRequest { source, side, answered: progress.is_answered(), silent };
            (silent >= STALLED_AFTER).then_some((upstream, stalled))
        });
        let (upstreams, stalled): (Vec<_>, Vec<_>) = stalled.unzip();
        for index in excess_stalled(&stalled, limit) {
            self.record_refusal(
                LimitRefusal::at(Limit::StalledPerAddress).value(limit).client(stalled[index].source),
            );
            upstreams[index].revoke();
        }
    }

    /// Stops using connections over `via`. Requests that wait for a response use another path if possible. Call
    /// [`SiteState::announce_lost`] first: then a connection that is opened now is either notified or already in the list.
    pub(crate) fn drop_path(&self, via: Via) {
        let Some(connections) = self.connections.get() else { return };
        connections.idle.lock().retain(|idle| idle.upstream.via != via);
        connections.shared.lock().retain(|shared| shared.upstream.via != via);
        for upstream in connections
            .upstreams
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|upstream| upstream.via == via)
        {
            upstream.lost.set();
        }
    }

    /// Stops using relayed connections for new requests. Active requests continue.
    pub(crate) fn retire_relayed(&self) {
        let Some(connections) = self.connections.get() else { return };
        let local = |via: Via| via == Via::Local;
        connections.idle.lock().retain(|idle| local(idle.upstream.via));
        connections.shared.lock().retain(|shared| local(shared.upstream.via));
    }

    /// The same for the connections that are now open through this node's own tunnel. Clients keep their private ones.
    pub(crate) fn retire_local(&self) {
        let Some(connections) = self.connections.get() else { return };
        for upstream in connections.upstreams.lock().iter().filter_map(Weak::upgrade) {
            upstream.is_retired.store(upstream.via == Via::Local, Relaxed);
        }
    }

    /// Closes idle connections after the target was removed. Active requests can finish.
    pub(crate) fn close(&self) {
        self.closed.store(true, Relaxed);
        if let Some(connections) = self.connections.get() {
            connections.close_idle();
        }
    }

    /// Records that no path to the target was found, and returns for how long this has been the case.
    pub(crate) fn record_outage(&self) -> Duration {
        let now = Instant::now();
        let mut outage = self.connections().outage.lock();
        let since = outage
            .filter(|outage| now.saturating_duration_since(outage.seen) < OUTAGE_MEMORY)
            .map_or(now, |outage| outage.since);
        *outage = Some(Outage { since, seen: now });
        now.saturating_duration_since(since)
    }
}

/// Records that a connection is idle again.
fn end_request(upstream: &UpstreamConnection) {
    *upstream.active_request.lock() = None;
    upstream.place.set(Usage::Request);
}

/// A request without progress.
#[derive(Clone, Copy, Debug)]
struct StalledRequest {
    source: IpAddr,
    side: Side,
    answered: bool,
    silent: Duration,
}

/// Returns the indexes of the requests to close. Each address keeps `limit` requests that the client has stalled, and
/// those that are stalled for the longest time are closed. Returns nothing if no other client waits for a response of
/// the target.
fn excess_stalled(stalled: &[StalledRequest], limit: usize) -> Vec<usize> {
    let others_wait = |source: IpAddr| {
        stalled.iter().any(|other| other.side == Side::Target && !other.answered && other.source != source)
    };
    let mut by_source: BTreeMap<IpAddr, Vec<(Duration, usize)>> = BTreeMap::new();
    for (index, request) in stalled.iter().enumerate().filter(|(_, request)| request.side == Side::Client) {
        by_source.entry(request.source).or_default().push((request.silent, index));
    }
    by_source.retain(|source, requests| requests.len() > limit && others_wait(*source));
    let longest_first = by_source.into_values().flat_map(|mut requests| {
        requests.sort_unstable_by(|one, other| other.cmp(one));
        requests.truncate(requests.len() - limit);
        requests
    });
    longest_first.map(|(_, index)| index).collect()
}

impl fmt::Debug for TargetPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TargetPool").field("target", &self.target).finish_non_exhaustive()
    }
}

/// Waits for the next lost path that is not excluded.
async fn next_lost_path(lost: &mut watch::Receiver<Via>, exclude: &[NodeId], own: Option<NodeId>) -> Via {
    while lost.changed().await.is_ok() {
        let via = *lost.borrow_and_update();
        if !is_excluded(via, exclude, own) {
            return via;
        }
    }
    std::future::pending().await
}

fn failed(upstream: &UpstreamConnection, error: &h2::Error) -> AcquireError {
    AcquireError::Dial(DialError::refused(upstream.via, format!("HTTP could not begin: {error}")))
}

/// Counts one active request or connection to a target.
#[derive(Debug)]
pub(crate) struct RunningGuard(Arc<AtomicUsize>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_requests_are_closed_only_while_others_wait() {
        let request = |source: u8, side, answered, silent| StalledRequest {
            source: [192, 0, 2, source].into(),
            side,
            answered,
            silent: Duration::from_secs(silent),
        };
        let stalled = |source, silent| request(source, Side::Client, true, silent);
        let one = [stalled(1, 20), stalled(1, 40), stalled(1, 30)];
        let waiting = |source| request(source, Side::Target, false, 11);
        for (what, more, limit, expected) in [
            ("nobody waits", vec![], 1, vec![]),
            ("another client waits", vec![waiting(2)], 1, vec![1, 2]),
            ("below the limit", vec![waiting(2)], 3, vec![]),
            ("only the same client waits", vec![waiting(1)], 1, vec![]),
            ("an event stream is silent", vec![request(2, Side::Target, true, 99)], 1, vec![]),
            ("another client has stalled", vec![stalled(2, 50)], 1, vec![]),
        ] {
            let all: Vec<_> = one.into_iter().chain(more).collect();
            assert_eq!(excess_stalled(&all, limit), expected, "{what}");
        }
    }
}
