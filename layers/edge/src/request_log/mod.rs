//! Records one entry for each request, connection and UDP flow, and passes it to the node when it has ended.
//!
//! Requests never wait for this. Each one fills its own [`Trace`], and adds it to a queue without a lock.

mod counted;
pub(crate) mod text;

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use http::{Request, StatusCode};
use pangolin_core::{
    ResourceId,
    access::bans::secret_of,
    model::{
        request_log::{
            CredentialKind, LoggedCredentials, LoggedRequest, MAINTENANCE_REASON, NamedCredential, Protocol,
            RequestOutcome,
        },
        traffic::PortKind,
    },
    plan::RouteTarget,
    values::EdgeRequestId,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub(crate) use self::counted::CountedStream;
use crate::{context::EdgeContext, counters::bump, dial::Via, gate::SessionState};

/// Most entries that wait for the node: 1.6 s at 20,000 requests a second. Further ones are dropped and counted.
const QUEUE_MAX: usize = 32_768;
/// Longest method in an entry, in bytes. The longest registered one has 17.
const METHOD_MAX: usize = 32;
/// Longest user name or reason in an entry, in bytes. An email address has at most 254.
const TEXT_MAX: usize = 256;
/// How often an open connection passes its new bytes to the node, while it has traffic. Usage is summed by minute.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// An entry that the edge has finished, or the progress of a long one. Its field `node` is not set.
#[derive(Debug)]
pub struct FinishedRequest {
    /// The entry.
    pub entry: LoggedRequest,
    /// False if its resource has switched the log off. Then it has no texts, and must only be counted.
    pub is_logged: bool,
    /// Whether the request continues. Then only its new bytes count.
    pub is_open: bool,
    /// Bytes from and to the client that no earlier progress has contained.
    pub new_bytes: (u64, u64),
}

/// The queue of finished requests.
#[derive(Debug)]
pub struct RequestQueue {
    sender: mpsc::Sender<FinishedRequest>,
    receiver: tokio::sync::Mutex<mpsc::Receiver<FinishedRequest>>,
    dropped: AtomicU64,
}

impl Default for RequestQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        Self { sender, receiver: receiver.into(), dropped: AtomicU64::new(0) }
    }
}

impl RequestQueue {
    /// Adds an entry without waiting. A full queue drops and counts it.
    pub fn add(&self, request: FinishedRequest) {
        if self.sender.try_send(request).is_err() {
            bump(&self.dropped);
        }
    }

    /// Waits for a finished request, and returns all that are in the queue.
    pub async fn receive(&self) -> Vec<FinishedRequest> {
        let mut requests = Vec::new();
        self.receiver.lock().await.recv_many(&mut requests, QUEUE_MAX).await;
        requests
    }

    /// Returns the number of entries that were dropped because the queue was full.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

/// What is known about a running request. Dropping it finishes the entry.
pub(crate) struct Trace {
    queue: Arc<RequestQueue>,
    pub(crate) start: Instant,
    is_logged: bool,
    /// `None` only while this is dropped. Only the tasks of this request lock it.
    entry: Mutex<Option<LoggedRequest>>,
    /// When the next progress is due, and the bytes in both directions that the node already has.
    progress: Mutex<(Instant, (u64, u64))>,
}

fn micros_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX)
}

impl Trace {
    fn new(queue: &Arc<RequestQueue>, entry: LoggedRequest, is_logged: bool) -> Self {
        let start = Instant::now();
        let progress = Mutex::new((start + PROGRESS_INTERVAL, (0, 0)));
        Self { queue: Arc::clone(queue), start, is_logged, entry: Mutex::new(Some(entry)), progress }
    }

    /// Starts the trace of an HTTP request. `resource` is none if the name is not published.
    pub(crate) fn of_request<B>(
        context: &EdgeContext,
        id: EdgeRequestId,
        request: &Request<B>,
        host: &str,
        client: IpAddr,
        resource: Option<ResourceId>,
        is_logged: bool,
    ) -> Self {
        let mut entry = LoggedRequest::new(id, resource, Protocol::Http, client.to_canonical());
        if is_logged {
            (entry.method, entry.host) = (text::shorten(request.method().as_str(), METHOD_MAX), host.into());
        }
        // An unpublished name can belong to a deleted resource with secrets in its paths.
        if is_logged && resource.is_some() {
            entry.path = text::path_without_secrets(request.uri().path());
        }
        Self::new(&context.requests, entry, is_logged)
    }

    /// Starts the trace of a connection or a UDP flow.
    pub(crate) fn of_port(
        context: &EdgeContext,
        resource: ResourceId,
        name: &str,
        kind: PortKind,
        client: IpAddr,
    ) -> Self {
        let (protocol, host) = match kind {
            PortKind::Tcp(number) => (Protocol::Tcp, format!("{name}:{number}")),
            PortKind::Udp(number) => (Protocol::Udp, format!("{name}:{number}")),
            PortKind::Tls => (Protocol::Tls, name.to_owned()),
        };
        let id = EdgeRequestId(rand::random());
        let entry = LoggedRequest::new(id, Some(resource), protocol, client.to_canonical());
        let is_logged = context.snapshot.load().is_logged(resource);
        Self::new(&context.requests, LoggedRequest { host: host.into(), ..entry }, is_logged)
    }

    fn change(&self, change: impl FnOnce(&mut LoggedRequest)) {
        if let Some(entry) = &mut *self.entry.lock() {
            change(entry);
        }
    }

    fn text(&self, text: &str) -> Option<Box<str>> {
        self.is_logged.then(|| text::shorten(text, TEXT_MAX))
    }

    pub(crate) fn set_user(&self, user: &str) {
        self.change(|entry| entry.user = self.text(user));
    }

    /// Records the input of the access check.
    pub(crate) fn set_credentials(&self, credentials: LoggedCredentials) {
        self.change(|entry| entry.credentials = Some(credentials));
    }

    /// Records the public ID of a credential whose secret the client has proved. The node adds the names that its state has.
    pub(crate) fn add_credential(&self, kind: CredentialKind, id: &str, name: Option<&str>) {
        if let Some(id) = self.text(id) {
            let name = name.and_then(|name| self.text(name));
            self.change(|entry| entry.add_credential(NamedCredential { kind, id, name }));
        }
    }

    /// Records a device in the VPN, and its user.
    pub(crate) fn set_profile(&self, id: &str, state: &SessionState) {
        if let Some(user) = state.user() {
            self.set_user(&user.email);
            self.add_credential(CredentialKind::VpnProfile, id, None);
        }
    }

    /// Returns the name of the secret for which the request has asked, if its response lets it count towards a ban.
    pub(crate) fn challenged_secret(&self) -> Option<String> {
        let entry = self.entry.lock();
        let entry = entry.as_ref()?;
        if entry.can_cause_ban() { secret_of(&entry.path) } else { None }
    }

    /// Records that the request must not count towards a ban.
    pub(crate) fn excuse(&self) {
        self.change(|entry| entry.credentials = entry.credentials.map(LoggedCredentials::excused));
    }

    /// Records the target that is tried next.
    pub(crate) fn set_target(&self, target: &RouteTarget) {
        self.change(|entry| (entry.target, entry.relay) = (Some((target.id, target.site)), None));
    }

    /// Returns that target with its site.
    pub(crate) fn target(&self) -> Option<(pangolin_core::TargetId, pangolin_core::SiteId)> {
        self.entry.lock().as_ref()?.target
    }

    /// Records that there is a connection to the target.
    pub(crate) fn reached(&self, via: Via) {
        self.change(|entry| {
            entry.relay = via.node(None);
            if entry.protocol != Protocol::Http {
                (entry.outcome, entry.reason) = (RequestOutcome::Answered, None);
            }
        });
    }

    /// Records the beginning of the HTTP response.
    pub(crate) fn responded(&self, status: StatusCode) {
        self.change(|entry| {
            (entry.status, entry.latency_us) = (Some(status.as_u16()), Some(micros_since(self.start)));
            if entry.outcome == RequestOutcome::Aborted {
                entry.outcome = RequestOutcome::Answered;
            }
            if status == StatusCode::SWITCHING_PROTOCOLS {
                entry.protocol = Protocol::WebSocket;
            }
        });
    }

    /// Records why the edge refuses the request. The first reason is kept.
    pub(crate) fn refused(&self, reason: &str, rule: Option<u32>) {
        self.change(|entry| {
            if entry.outcome != RequestOutcome::Refused {
                (entry.outcome, entry.reason, entry.rule) =
                    (RequestOutcome::Refused, self.text(reason), rule);
            }
        });
    }

    /// Records that the resource is in maintenance. Usage needs this reason even if the request is not logged.
    pub(crate) fn in_maintenance(&self) {
        self.change(|entry| entry.reason = Some(MAINTENANCE_REASON.into()));
    }

    /// Records a failure, unless it follows from a refusal.
    pub(crate) fn failed(&self, reason: &str) {
        self.change(|entry| {
            if entry.outcome != RequestOutcome::Refused {
                (entry.outcome, entry.reason) = (RequestOutcome::Failed, self.text(reason));
            }
        });
    }

    /// Records that the client has received only a part of the response, unless the reason is already known.
    pub(crate) fn interrupted(&self) {
        self.change(|entry| {
            if entry.outcome == RequestOutcome::Answered {
                entry.reason = self.text("the client's connection ended before the response was complete");
            }
        });
    }

    /// Counts bytes from the client.
    pub(crate) fn received(&self, bytes: usize) {
        self.add_bytes(bytes, 0);
    }

    /// Counts bytes to the client.
    pub(crate) fn sent(&self, bytes: usize) {
        self.add_bytes(0, bytes);
    }

    fn add_bytes(&self, received: usize, sent: usize) {
        self.change(|entry| {
            entry.bytes_in += received as u64;
            entry.bytes_out += sent as u64;
            let now = Instant::now();
            let (due, counted) = &mut *self.progress.lock();
            // If the queue is full, the bytes wait.
            if now >= *due
                && let Ok(slot) = self.queue.sender.try_reserve()
            {
                let new_bytes = (entry.bytes_in - counted.0, entry.bytes_out - counted.1);
                (*due, *counted) = (now + PROGRESS_INTERVAL, (entry.bytes_in, entry.bytes_out));
                let entry = LoggedRequest { at: pangolin_host::clock::now(), ..entry.clone() };
                slot.send(FinishedRequest { entry, is_logged: self.is_logged, is_open: true, new_bytes });
            }
        });
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        if let Some(mut entry) = self.entry.get_mut().take() {
            (entry.at, entry.duration_us) = (pangolin_host::clock::now(), micros_since(self.start));
            let (_, counted) = *self.progress.get_mut();
            let new_bytes = (entry.bytes_in - counted.0, entry.bytes_out - counted.1);
            self.queue.add(FinishedRequest { entry, is_logged: self.is_logged, is_open: false, new_bytes });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(queue: &Arc<RequestQueue>, is_logged: bool) -> Trace {
        let entry = LoggedRequest::new(EdgeRequestId([0; 16]), None, Protocol::Http, [192, 0, 2, 1].into());
        Trace::new(queue, entry, is_logged)
    }

    #[tokio::test]
    async fn a_full_queue_drops_and_counts_entries() {
        let queue = Arc::default();
        (0..QUEUE_MAX + 5).for_each(|_| drop(trace(&queue, true)));
        assert_eq!((queue.receive().await.len(), queue.dropped()), (QUEUE_MAX, 5));
        drop(trace(&queue, true));
        assert_eq!((queue.receive().await.len(), queue.dropped()), (1, 5));
    }

    #[tokio::test]
    async fn a_long_connection_passes_each_byte_once() {
        let queue = Arc::default();
        let trace = trace(&queue, true);
        trace.received(1);
        trace.progress.lock().0 = Instant::now();
        [20, 300].into_iter().for_each(|bytes| trace.sent(bytes));
        drop(trace);
        let parts = queue.receive().await;
        let parts: Vec<_> =
            parts.iter().map(|part| (part.is_open, part.new_bytes, part.entry.bytes_out)).collect();
        assert_eq!(parts, [(true, (1, 20), 20), (false, (0, 300), 320)]);
    }

    #[tokio::test]
    async fn the_first_refusal_is_kept_and_unlogged_entries_have_no_texts() {
        let queue = Arc::default();
        for is_logged in [true, false] {
            let trace = trace(&queue, is_logged);
            trace.set_user("ada");
            trace.add_credential(CredentialKind::AccessToken, "id", Some("ci"));
            trace.refused("rule 10", Some(10));
            trace.failed("it broke");
            trace.responded(StatusCode::FORBIDDEN);
            drop(trace);
            let entry = queue.receive().await.remove(0).entry;
            assert_eq!((entry.outcome, entry.status), (RequestOutcome::Refused, Some(403)));
            assert_eq!(entry.reason.as_deref(), is_logged.then_some("rule 10"));
            assert_eq!(entry.text_len(), if is_logged { 14 + size_of::<NamedCredential>() } else { 0 });
        }
    }
}
