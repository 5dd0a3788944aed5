//! The simulated network. It can delay, hold, lose and block messages, separately for each direction.
//!
//! It behaves like `peer` over TCP. Lost packets are sent again and arrive late. If nothing arrives for half a second, the
//! connection fails, and its messages are lost. Requests to suspect nodes fail immediately.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use pangolin_core::{NodeId, Report, Timestamp};
use pangolin_peer::{BoxFuture, PeerError, Refusal, Service};
use pangolin_raft::{Clock, Duplex, Endpoint, Transport};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    sync::oneshot,
    time::{sleep, timeout},
};

use super::rng::SimRng;

/// A connection fails if nothing arrives for this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a blocked message checks the link again.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Delay of the first retransmission of a lost packet (RFC 6298 with the minimum of Linux).
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// Bytes that can be in transit on a stream.
const WINDOW: usize = 64 * 1024;

/// Directions between nodes: (from, to).
pub(crate) type Links = BTreeSet<(NodeId, NodeId)>;

/// One run of a node, from its start to its crash or stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Incarnation {
    /// The node.
    pub(crate) node: NodeId,
    /// Number of the start.
    pub(crate) number: u64,
}

/// The network. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<State>>);

struct State {
    rng: SimRng,
    /// Blocked directions.
    blocked: Links,
    /// Directions in which messages wait until they are released.
    held: Links,
    /// Maximum delay of a message, in milliseconds.
    delay: u64,
    /// Percentage of lost packets.
    loss: u64,
    incarnations: BTreeMap<NodeId, u64>,
    alive: BTreeSet<NodeId>,
    endpoints: BTreeMap<(NodeId, u8), Endpoint>,
    suspects: BTreeSet<(NodeId, NodeId)>,
    clocks: BTreeMap<NodeId, Clock>,
    /// Clock errors in milliseconds that nodes have reported to others: (receiver, sender).
    clock_errors: BTreeMap<(NodeId, NodeId), i64>,
    reports: BTreeMap<NodeId, tokio::sync::mpsc::UnboundedSender<(NodeId, Report)>>,
}

impl Net {
    /// Creates a network without faults.
    #[must_use]
    pub(crate) fn new(rng: SimRng) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng,
            blocked: BTreeSet::new(),
            held: BTreeSet::new(),
            delay: HEALTHY_DELAY,
            loss: 0,
            incarnations: BTreeMap::new(),
            alive: BTreeSet::new(),
            endpoints: BTreeMap::new(),
            suspects: BTreeSet::new(),
            clocks: BTreeMap::new(),
            clock_errors: BTreeMap::new(),
            reports: BTreeMap::new(),
        })))
    }

    /// Registers a starting node. Others can't reach it until it is [opened](Self::open).
    #[must_use]
    pub(crate) fn attach(
        &self,
        node: NodeId,
        clock: Clock,
        reports: tokio::sync::mpsc::UnboundedSender<(NodeId, Report)>,
    ) -> Incarnation {
        let mut state = self.0.lock();
        let number = state.incarnations.entry(node).or_default();
        *number += 1;
        let number = *number;
        state.endpoints.retain(|(owner, _), _| *owner != node);
        state.suspects.retain(|(by, _)| *by != node);
        state.clock_errors.retain(|(by, _), _| *by != node);
        state.clocks.insert(node, clock);
        state.reports.insert(node, reports);
        Incarnation { node, number }
    }

    /// Connects the node with the others.
    pub(crate) fn open(&self, incarnation: Incarnation) {
        self.0.lock().alive.insert(incarnation.node);
    }

    /// Removes a node that has ended. Its messages no longer arrive.
    pub(crate) fn detach(&self, node: NodeId) {
        let mut state = self.0.lock();
        state.alive.remove(&node);
        state.endpoints.retain(|(owner, _), _| *owner != node);
        state.reports.remove(&node);
    }

    /// Returns the transport of a node for one incarnation.
    #[must_use]
    pub(crate) fn transport(&self, incarnation: Incarnation) -> NodeNet {
        NodeNet { net: self.clone(), incarnation }
    }

    /// Blocks these directions.
    pub(crate) fn block(&self, links: impl IntoIterator<Item = (NodeId, NodeId)>) {
        self.0.lock().blocked.extend(links);
    }

    /// Unblocks these directions.
    pub(crate) fn unblock(&self, links: impl IntoIterator<Item = (NodeId, NodeId)>) {
        let mut state = self.0.lock();
        for link in links {
            state.blocked.remove(&link);
        }
    }

    /// Holds the messages in these directions.
    pub(crate) fn hold(&self, links: impl IntoIterator<Item = (NodeId, NodeId)>) {
        self.0.lock().held.extend(links);
    }

    /// Releases the messages in these directions.
    pub(crate) fn release(&self, links: impl IntoIterator<Item = (NodeId, NodeId)>) {
        let mut state = self.0.lock();
        for link in links {
            state.held.remove(&link);
        }
    }

    /// Sets the maximum delay of a message.
    pub(crate) fn set_delay(&self, ms: u64) {
        self.0.lock().delay = ms;
    }

    /// Sets the percentage of lost packets.
    pub(crate) fn set_loss(&self, percentage: u64) {
        self.0.lock().loss = percentage;
    }

    /// Ends all faults.
    pub(crate) fn heal(&self) {
        let mut state = self.0.lock();
        state.blocked.clear();
        state.held.clear();
        state.delay = HEALTHY_DELAY;
        state.loss = 0;
    }

    /// Sends a probe to a node. Returns whether it responds.
    pub(crate) async fn probe(&self, from: Incarnation, to: NodeId) -> bool {
        let round_trip = async {
            let Some(there) = self.current_incarnation(to) else { return false };
            self.deliver(from, there).await && self.deliver(there, from).await
        };
        let answers = timeout(CONNECTION_TIMEOUT, round_trip).await.unwrap_or(false);
        if answers {
            // The response contains the time of the node's clock.
            let mut state = self.0.lock();
            let error = state.clocks.get(&to).map(|clock| i64_of(clock.now()) - i64_of(true_time()));
            state.clock_errors.extend(error.map(|error| ((from.node, to), error)));
        }
        answers
    }

    /// Sets whether a node is suspect for another one.
    pub(crate) fn suspect(&self, by: NodeId, node: NodeId, suspect: bool) {
        let mut state = self.0.lock();
        if suspect {
            state.suspects.insert((by, node));
        } else {
            state.suspects.remove(&(by, node));
        }
    }

    /// Sends the report of a node to another one. It can be lost.
    pub(crate) async fn report(&self, from: Incarnation, to: NodeId, report: Report) {
        let Some(there) = self.current_incarnation(to) else { return };
        if self.deliver(from, there).await {
            let inbox = self.0.lock().reports.get(&to).cloned();
            // A stopping node no longer reads reports.
            if let Some(inbox) = inbox {
                let _ = inbox.send((from.node, report));
            }
        }
    }

    fn current_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        let state = self.0.lock();
        let number = *state.incarnations.get(&node)?;
        state.alive.contains(&node).then_some(Incarnation { node, number })
    }

    fn is_alive(&self, incarnation: Incarnation) -> bool {
        self.current_incarnation(incarnation.node) == Some(incarnation)
    }

    fn delay(&self) -> Duration {
        let mut state = self.0.lock();
        let delay_max = state.delay;
        let mut delay = Duration::from_millis(1 + state.rng.below(delay_max));
        let mut repeat = RETRANSMISSION_TIMEOUT;
        let loss = state.loss;
        while repeat < Duration::from_secs(4) && state.rng.percent(loss) {
            delay += repeat;
            repeat *= 2;
        }
        delay
    }

    /// Delivers one message. Returns whether it arrives.
    async fn deliver(&self, from: Incarnation, to: Incarnation) -> bool {
        sleep(self.delay()).await;
        let mut waited = Duration::ZERO;
        loop {
            if !self.is_alive(from) || !self.is_alive(to) {
                return false;
            }
            let (is_held, is_blocked) = {
                let state = self.0.lock();
                let link = (from.node, to.node);
                (state.held.contains(&link), state.blocked.contains(&link))
            };
            if is_blocked {
                waited += POLL_INTERVAL;
            } else if !is_held {
                return true;
            }
            if waited >= CONNECTION_TIMEOUT {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Delivers a request to the endpoint of a service, and the response back. Returns none if one of them is lost.
    async fn exchange(
        self,
        from: Incarnation,
        to: Incarnation,
        service: Service,
        body: Bytes,
    ) -> Option<Result<Bytes, Refusal>> {
        if !self.deliver(from, to).await {
            return None;
        }
        let endpoint = self.0.lock().endpoints.get(&(to.node, service as u8)).cloned()?;
        let answer = endpoint.answer(from.node, body).await;
        self.deliver(to, from).await.then_some(answer)
    }

    /// Forwards the data of one direction. Returns whether it ended without an error.
    async fn forward(
        &self,
        (from, to): (Incarnation, Incarnation),
        mut out: tokio::io::ReadHalf<DuplexStream>,
        mut into: tokio::io::WriteHalf<DuplexStream>,
    ) -> bool {
        let mut piece = vec![0; WINDOW / 4];
        loop {
            let Ok(length) = out.read(&mut piece).await else { return false };
            if !self.deliver(from, to).await {
                return false;
            }
            if length == 0 {
                // The end of the stream is delivered like data.
                return into.shutdown().await.is_ok();
            }
            if into.write_all(&piece[..length]).await.is_err() {
                return false;
            }
        }
    }

    /// Connects both ends of a stream until both directions have ended, or one has failed.
    async fn connect(self, here: Incarnation, there: Incarnation, near: DuplexStream, far: DuplexStream) {
        let (near_out, near_in) = tokio::io::split(near);
        let (far_out, far_in) = tokio::io::split(far);
        let outbound = async { self.forward((here, there), near_out, far_in).await.then_some(()).ok_or(()) };
        let inbound = async { self.forward((there, here), far_out, near_in).await.then_some(()).ok_or(()) };
        // If one direction fails, both ends are dropped, so that both sides get an error.
        let _ = tokio::try_join!(outbound, inbound);
    }
}

/// Returns the correct time.
fn true_time() -> Timestamp {
    let now = super::runtime::wall_clock().unwrap_or_default();
    Timestamp(u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}

fn i64_of(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// Maximum delay of a message without faults, in milliseconds.
pub(crate) const HEALTHY_DELAY: u64 = 4;

/// Transport of one incarnation of a node.
#[derive(Clone)]
pub(crate) struct NodeNet {
    net: Net,
    incarnation: Incarnation,
}

impl NodeNet {
    fn unreachable(node: NodeId, reason: &str) -> PeerError {
        PeerError::Unreachable { node, reason: reason.into() }
    }
}

impl Transport for NodeNet {
    fn request(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        within: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(async move {
            if !self.net.is_alive(self.incarnation) {
                return Err(Self::unreachable(to, "this node is off"));
            }
            if self.is_suspect(to) {
                return Err(Self::unreachable(to, "it does not respond"));
            }
            let Some(there) = self.net.current_incarnation(to) else {
                return Err(Self::unreachable(to, "it does not accept connections"));
            };
            let (reply, answer) = oneshot::channel();
            // The receiver continues to process the request after the sender has stopped waiting.
            let exchange = self.net.clone().exchange(self.incarnation, there, service, body);
            tokio::spawn(async move {
                if let Some(answer) = exchange.await {
                    let _ = reply.send(answer);
                }
            });
            match timeout(within, answer).await {
                Ok(Ok(Ok(answer))) => Ok(answer),
                Ok(Ok(Err(refusal))) => Err(PeerError::Refused { node: to, refusal }),
                Ok(Err(_)) => Err(PeerError::Lost { node: to, reason: "the connection broke".into() }),
                Err(_) => Err(PeerError::Timeout { node: to, after: within, sent: true }),
            }
        })
    }

    fn open(&self, to: NodeId, service: Service) -> BoxFuture<'_, Result<Box<dyn Duplex>, PeerError>> {
        Box::pin(async move {
            let error = |reason| Self::unreachable(to, reason);
            let there =
                self.net.current_incarnation(to).ok_or_else(|| error("it does not accept connections"))?;
            if self.is_suspect(to) || !self.net.deliver(self.incarnation, there).await {
                return Err(error("it does not respond"));
            }
            let endpoint = self.net.0.lock().endpoints.get(&(to, service as u8)).cloned();
            let endpoint = endpoint.ok_or_else(|| error("it has no endpoint for the stream"))?;
            let (near, near_end) = tokio::io::duplex(WINDOW);
            let (mut far, far_end) = tokio::io::duplex(WINDOW);
            tokio::spawn(self.net.clone().connect(self.incarnation, there, near_end, far_end));
            let from = self.incarnation.node;
            tokio::spawn(async move { endpoint.take(from, &mut far).await });
            Ok(Box::new(near) as Box<dyn Duplex>)
        })
    }

    fn serve(&self, service: Service, endpoint: Endpoint) {
        let mut state = self.net.0.lock();
        if state.incarnations.get(&self.incarnation.node) == Some(&self.incarnation.number) {
            state.endpoints.insert((self.incarnation.node, service as u8), endpoint);
        }
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        self.net.0.lock().suspects.contains(&(self.incarnation.node, node))
    }

    fn clock_of(&self, node: NodeId) -> Option<Timestamp> {
        let error = self.net.0.lock().clock_errors.get(&(self.incarnation.node, node)).copied()?;
        Some(Timestamp(u64::try_from(i64_of(true_time()) + error).unwrap_or_default()))
    }
}
