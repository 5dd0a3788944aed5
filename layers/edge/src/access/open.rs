//! Ends open requests, such as WebSockets, streams, uploads and downloads, when a new one would no longer get access. Also
//! ends responses that their client does not read, at the limits for them.

use std::{
    sync::{
        Arc, Weak,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures_util::task::AtomicWaker;
use http::Version;
use pangolin_core::{
    HostName, Timestamp,
    access::{Access, Pass, Reason, bans::is_identified, check_access, device::ClientDevice, sites::AtSites},
};
use pangolin_host::{
    clock::now,
    stalls::{StallAccount, StallLimiter, StallPermit},
    stream::End,
};
use parking_lot::Mutex;
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};

use super::{
    SignedIn,
    banned::public_control,
    claims::{Claims, Proof},
    control::AccessControl,
    current_user::current_user,
    rule_of,
    target_watch::TargetWatch,
};
use crate::{
    bans::Bans,
    connection::Activity,
    context::EdgeContext,
    gate::{Gate, GateVersion, PlaceQuery},
    request::is_multiplexed,
    request_log::Trace,
    snapshot::{Route, Snapshot},
};

/// Pause between two rounds of checks. A request ends in the first or second round after a change.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);
const MINUTE_MS: u64 = 60_000;

/// A request that was forwarded. It is open while its response, its body or its upgraded connection has a reference.
pub(crate) struct OpenRequest {
    claims: Claims,
    /// The number of the snapshot that has admitted it.
    snapshot: u64,
    pub(crate) trace: Arc<Trace>,
    connection: Arc<Activity>,
    /// Whether its connection also has other requests.
    is_multiplexed: bool,
    is_withdrawn: AtomicBool,
    /// Of the task that waits for the response, or sends it.
    waker: AtomicWaker,
    /// The number of the part of the response that the connection has got last, while it has not asked for more. Otherwise 0.
    waiting_part: AtomicU64,
}

impl OpenRequest {
    pub(crate) fn set_waiting_part(&self, number: u64) {
        self.waiting_part.store(number, Relaxed);
    }

    pub(crate) fn stall_account<'a>(&self, limiter: &'a Arc<StallLimiter>) -> StallAccount<'a> {
        limiter.account(self.claims.resource, self.claims.source)
    }

    /// Repeats the checks of an open request, and returns its user. `route` is that in the `snapshot`. The error is recorded.
    pub(crate) fn current_user(
        &self,
        context: &EdgeContext,
        snapshot: &Snapshot,
        route: &Route,
        request_id: &str,
    ) -> Result<Option<SignedIn>, Reason> {
        let user = Round::new(context, snapshot).admits(self, &mut None).and_then(|()| match &route.access {
            Some(control) => current_user(&*context.gate, control, &self.claims, request_id),
            None => Ok(None),
        });
        user.inspect_err(|reason| self.record_refusal(*reason))
    }

    fn record_refusal(&self, reason: Reason) {
        tracing::info!(host = self.claims.host.name, %reason, "access withdrawn, closing a request");
        self.trace.refused(&format!("the access was withdrawn: {reason}"), rule_of(reason));
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(SeqCst)
    }

    /// Is ready when the access was withdrawn. Wakes only the last task that has called it.
    pub(crate) fn poll_withdrawn(&self, cx: &Context<'_>) -> Poll<()> {
        self.waker.register(cx.waker());
        if self.is_withdrawn() { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(crate) async fn withdrawn(&self) {
        std::future::poll_fn(|cx| self.poll_withdrawn(cx)).await;
    }

    /// Ends the request. Other requests of its connection continue, unless this one is still open at the next call: while a
    /// target does not read, nothing polls the upload.
    fn withdraw(&self) {
        let was_withdrawn = self.is_withdrawn.swap(true, SeqCst);
        if !self.is_multiplexed || was_withdrawn {
            self.connection.abort();
        }
        self.waker.wake();
    }
}

/// All open requests of an edge.
#[derive(Default)]
pub(crate) struct OpenRequests {
    /// Those that have begun since the last round. Most of them end before the next one.
    new: Mutex<Vec<Weak<OpenRequest>>>,
    first_added: Notify,
}

impl OpenRequests {
    pub(crate) fn add(
        &self,
        claims: Claims,
        snapshot: u64,
        trace: Arc<Trace>,
        connection: &Arc<Activity>,
        version: Version,
    ) -> Arc<OpenRequest> {
        let request = Arc::new(OpenRequest {
            claims,
            snapshot,
            trace,
            connection: Arc::clone(connection),
            is_multiplexed: is_multiplexed(version),
            is_withdrawn: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            waiting_part: AtomicU64::new(0),
        });
        let mut new = self.new.lock();
        if new.is_empty() {
            self.first_added.notify_one();
        }
        // A weak reference keeps the memory of its request, which the next request could use while it is in the cache.
        if new.len() == new.capacity() {
            new.retain(|request| request.strong_count() > 0);
            let open = new.len();
            new.reserve(open + 16);
        }
        new.push(Arc::downgrade(&request));
        request
    }
}

/// An open request with the results of its earlier checks.
#[derive(Default)]
struct Watched {
    request: Weak<OpenRequest>,
    last: Option<LastCheck>,
    target: TargetWatch,
    pause: Option<Pause>,
}

/// Checks open requests until the future is dropped.
pub(crate) async fn watch(context: &Arc<EdgeContext>) {
    let mut watched: Vec<Watched> = Vec::new();
    loop {
        if watched.is_empty() {
            context.open.first_added.notified().await;
        }
        sleep(INTERVAL).await;
        let new = std::mem::take(&mut *context.open.new.lock());
        let context = Arc::clone(context);
        // Thousands of checks must not delay the requests of a thread.
        let round = spawn_blocking(move || {
            watched.extend(new.into_iter().map(|request| Watched { request, ..Watched::default() }));
            let snapshot = context.snapshot.load_full();
            let round = Round::new(&context, &snapshot);
            watched.retain_mut(|Watched { request, last, target, pause }| {
                let Some(open) = request.upgrade() else { return false };
                round.check(&open, last, target);
                check_pause(&context, &open, pause);
                true
            });
            watched
        });
        match round.await {
            Ok(still_open) => watched = still_open,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime shuts down.
            Err(_) => return std::future::pending().await,
        }
    }
}

/// A response whose client reads nothing.
struct Pause {
    part: u64,
    since: Instant,
    permit: Option<StallPermit>,
}

/// Ends a response that its client has not read for too long, or if too many others are stalled.
fn check_pause(context: &EdgeContext, request: &OpenRequest, known: &mut Option<Pause>) {
    let part = request.waiting_part.load(Relaxed);
    known.take_if(|pause| pause.part != part);
    if part == 0 || request.is_withdrawn() {
        return;
    }
    let pause = known.get_or_insert_with(|| Pause { part, since: Instant::now(), permit: None });
    let waited = pause.since.elapsed();
    let end = if waited >= context.limits.stream_timeout {
        End::Idle
    } else if request.stall_account(&context.stalls).update(&mut pause.permit, waited) {
        return;
    } else {
        End::Stalled
    };
    request.trace.failed(&end.to_string());
    request.withdraw();
}

/// Everything that the last result for a request depends on. While it is the same, the check is not repeated.
struct LastCheck {
    control: Arc<AccessControl>,
    proof: Proof,
    /// The version of the gate at which the proof was last looked up.
    version: GateVersion,
    is_beyond_grace: bool,
    is_banned: bool,
    sites: AtSites,
    /// The next time at which a credential expires, or a rule can have another result.
    until: Timestamp,
}

/// One round of checks.
struct Round<'a> {
    gate: &'a dyn Gate,
    bans: &'a Bans,
    version: GateVersion,
    snapshot: &'a Snapshot,
    now: Timestamp,
    isolated: Duration,
}

impl<'a> Round<'a> {
    fn new(context: &'a EdgeContext, snapshot: &'a Snapshot) -> Self {
        let gate = &*context.gate;
        Self {
            gate,
            bans: &context.bans,
            version: gate.version(),
            snapshot,
            now: now(),
            isolated: gate.isolated(),
        }
    }

    fn check(&self, request: &OpenRequest, last: &mut Option<LastCheck>, target: &mut TargetWatch) {
        if request.is_withdrawn() {
            return request.withdraw();
        }
        let checked =
            self.admits(request, last).and_then(|()| target.check(self.gate, self.version, &request.trace));
        if let Err(reason) = checked {
            request.record_refusal(reason);
            request.withdraw();
        }
    }

    fn admits(&self, request: &OpenRequest, last: &mut Option<LastCheck>) -> Result<(), Reason> {
        if self.snapshot.has_new_middleware(request.claims.resource, request.snapshot) {
            return Err(Reason::Because("it has not passed a new middleware"));
        }
        self.has_access(&request.claims, last)
    }

    fn has_access(&self, claims: &Claims, last: &mut Option<LastCheck>) -> Result<(), Reason> {
        let route = self.snapshot.route(&claims.host.name).filter(|route| route.resource == claims.resource);
        let route = route.ok_or(Reason::Because("the resource is no longer published"))?;
        if self.snapshot.tls(&claims.host.name).is_some() {
            return Err(Reason::Because("the name has the port tls"));
        }
        let uses_vpn = claims.profile.is_some();
        let ban = self
            .bans
            .of_request(route.org.as_ref(), claims.client, &claims.method, claims.path.as_str(), uses_vpn)
            .ban;
        let ban = ban.map(|ban| ban.source);
        if let Some(source) = ban.filter(|source| !source.is_automatic()) {
            return Err(Reason::Because(source.refusal()));
        }
        let Some(control) = route.access.as_ref().or_else(|| ban.map(|_| public_control())) else {
            return Ok(());
        };
        let policy = control.policy.as_ref().ok_or(Reason::Because("invalid rule"))?;
        let is_beyond_grace = policy.isolated_grace.is_some_and(|grace| self.isolated > grace);
        let sites = control.at_sites(self.gate, claims.resource, claims.client);
        if let Some(last) = last
            && Arc::ptr_eq(&last.control, control)
            && last.is_beyond_grace == is_beyond_grace
            && last.is_banned == ban.is_some()
            && last.sites == sites
            && self.now < last.until
            && self.has_same_proof(claims, last)
        {
            return Ok(());
        }
        claims.method_override.as_ref().map_err(|why| Reason::Because(why))?;
        let host: HostName = claims.host.name.parse().map_err(|_| Reason::Because("invalid host"))?;
        let visit = claims.visit(self.gate, &claims.visitor(control, &host, ""), self.now);
        let proof = Proof::current(self.gate, claims, control, visit);
        let place = claims.place(self.gate, control);
        let facts = claims.facts(self.gate, control, &host, &proof, place.location(&sites), self.now);
        let result = check_access(policy, &facts);
        if !matches!(result.access, Access::Allow(_)) {
            return Err(result.reason);
        }
        if let Some(source) = ban.filter(|_| !proof.has_ban_pass() && !is_identified(policy, &facts)) {
            return Err(Reason::Because(source.refusal()));
        }
        let expiry = |pass| match pass {
            Some(Pass::Known { until, .. }) => until,
            _ => None,
        };
        // Databases of places can be replaced at any time.
        let next_minute = (policy.uses_time() || control.place != PlaceQuery::default())
            .then(|| Timestamp((self.now.0 / MINUTE_MS + 1) * MINUTE_MS));
        let device_end = match proof.device {
            Some(ClientDevice::Known { until, .. }) => Some(until),
            _ => None,
        };
        // Only the gate knows when a cookie expires.
        let cookie_check = proof.visit.as_ref().map(|_| Timestamp(self.now.0 + MINUTE_MS));
        let times = [
            expiry(facts.link),
            expiry(facts.token),
            device_end,
            proof.admitted_until,
            next_minute,
            cookie_check,
        ];
        let times = times.into_iter().flatten().chain(proof.users().map(|user| user.until));
        let until = times.filter(|time| *time > self.now).min();
        *last = Some(LastCheck {
            control: Arc::clone(control),
            proof,
            version: self.version,
            is_beyond_grace,
            is_banned: ban.is_some(),
            sites,
            until: until.unwrap_or(Timestamp(u64::MAX)),
        });
        Ok(())
    }

    /// Keys of cookies, sessions, personal tokens, devices, roles and limits of organisations are not part of the plan.
    fn has_same_proof(&self, claims: &Claims, last: &mut LastCheck) -> bool {
        let before = std::mem::replace(&mut last.version, self.version);
        before.oldest_key == self.version.oldest_key
            && before.sign_outs == self.version.sign_outs
            && (before == self.version
                || Proof::current(self.gate, claims, &last.control, last.proof.visit.clone()) == last.proof)
    }
}
