//! Lets a connector that stops finish its requests, and holds back new ones for its successor (decision 0071).
//!
//! The connector announces its stop on its control socket. That node asks every data node, including itself, to *hold* the
//! site, and repeats this until none has an open request. Then it lets the connector exit. Each node ends its hold when the
//! reports show another connector with the site's tunnels: the spare, or the same one after its restart.
//!
//! If the site has spares, the query names one, and only that one can take over. Otherwise two connectors could register at the
//! same time, and the later one would cut the first requests of the other.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use pangolin_core::{
    NodeId, SiteId,
    model::{observation::ConnectorSeen, record::NodeRole},
    values::codec,
};
use pangolin_edge::Edge;
use pangolin_peer::{PeerError, Refusal, Service};
use pangolin_tunnel::control::STOP_TIMEOUT;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::node::VisitorContext;

/// Longest hold. After the connector's own time, it leaves enough to replace a container.
const HOLD_MAX: Duration = Duration::from_secs(20);
/// Time in which the successor opens its tunnels.
const OPENING_TIME: Duration = Duration::from_secs(5);
/// Time for the selected spare to take over after the connector has left. A spare whose host has failed still looks connected.
const SPARE_TIME: Duration = Duration::from_secs(4);
/// Interval for checking the open requests and the successor.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the response of another node.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// A node that can't be reached for this time is not awaited.
const UNREACHABLE_MAX: Duration = Duration::from_secs(1);
/// Most queries to other nodes at the same time. Each occupies one of the requests that Raft also needs.
const QUERIES_MAX: usize = 32;
/// Largest query, in bytes.
const QUERY_MAX: usize = 4096;
/// The response of a node without open requests. Otherwise, the response is empty.
const FINISHED: &[u8] = &[1];

/// Asks a node to hold a site, and whether its requests have ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct HoldQuery {
    site: SiteId,
    /// The control sockets of the connector that stops. After a reconnect, it can have several.
    sockets: BTreeSet<SocketAddr>,
    /// The control socket of the spare that takes over.
    spare: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The site is held, and requests might be open.
    Finishing,
    /// It is held, and this node has no open request.
    Finished,
    /// The hold has ended, and the successor opens its tunnels.
    Succeeded,
}

#[derive(Debug)]
struct Stop {
    sockets: BTreeSet<SocketAddr>,
    spare: Option<SocketAddr>,
    /// When the sockets of the connector were last open.
    seen_at: Instant,
    phase: Phase,
    expires: Instant,
}

/// The stops that this node knows. Pure: the caller passes the time.
#[derive(Debug, Default)]
struct StopTable(BTreeMap<SiteId, Stop>);

impl StopTable {
    /// Begins a hold, unless the query is a repetition. Returns whether the connector can exit.
    fn hold(&mut self, HoldQuery { site, sockets, spare }: HoldQuery, now: Instant) -> bool {
        if let Some(known) = self.0.get(&site).filter(|known| sockets.is_subset(&known.sockets)) {
            return known.phase != Phase::Finishing;
        }
        self.0.insert(
            site,
            Stop { sockets, spare, seen_at: now, phase: Phase::Finishing, expires: now + HOLD_MAX },
        );
        false
    }

    /// Ends the holds that have expired or have a successor, and returns the other ones.
    fn update(
        &mut self,
        active_sockets: impl Fn(SiteId) -> BTreeSet<SocketAddr>,
        now: Instant,
    ) -> BTreeSet<SiteId> {
        self.0.retain(|_, stop| now < stop.expires);
        let mut held = BTreeSet::new();
        for (site, stop) in self.0.iter_mut().filter(|(_, stop)| stop.phase != Phase::Succeeded) {
            let active = active_sockets(*site);
            if !active.is_empty() {
                stop.seen_at = now;
            } else if now >= stop.seen_at + SPARE_TIME {
                stop.spare = None;
            }
            if active.is_subset(&stop.sockets) {
                held.insert(*site);
            } else {
                stop.phase = Phase::Succeeded;
                stop.expires = now + OPENING_TIME;
            }
        }
        held
    }

    fn record_finished(&mut self, site: SiteId) {
        if let Some(stop) = self.0.get_mut(&site) {
            stop.phase = Phase::Finished;
        }
    }
}

/// The connectors that are stopping or being replaced. Cheap to clone.
#[derive(Clone)]
pub struct ConnectorStops(Arc<Shared>);

struct Shared {
    ctx: VisitorContext,
    table: Mutex<StopTable>,
    /// Notified when the table might have a new entry.
    added: Notify,
    queries: Semaphore,
}

impl ConnectorStops {
    /// Creates an empty set. Holds take effect while [`Self::run`] runs.
    #[must_use]
    pub fn new(ctx: VisitorContext) -> Self {
        let queries = Semaphore::new(QUERIES_MAX);
        Self(Arc::new(Shared { ctx, table: Mutex::default(), added: Notify::new(), queries }))
    }

    fn phase(&self, site: SiteId) -> Option<Phase> {
        self.0.table.lock().0.get(&site).map(|stop| stop.phase)
    }

    /// Whether new connections to a site must wait for the successor of its connector.
    pub(crate) fn is_held(&self, site: SiteId) -> bool {
        matches!(self.phase(site), Some(Phase::Finishing | Phase::Finished))
    }

    /// Whether the successor has just registered, so that it might not have tunnels yet.
    pub(crate) fn has_new_successor(&self, site: SiteId) -> bool {
        self.phase(site) == Some(Phase::Succeeded)
    }

    /// Returns the control socket of the spare that takes over, as long as it is open.
    pub(super) fn selected_spare(&self, site: SiteId) -> Option<SocketAddr> {
        let spare = self.0.table.lock().0.get(&site)?.spare?;
        self.connectors(site).iter().any(|connector| connector.address == spare).then_some(spare)
    }

    fn connectors(&self, site: SiteId) -> Vec<ConnectorSeen> {
        let ctx = &self.0.ctx;
        ctx.reports.connectors(site, |node| ctx.peers.is_suspect(node))
    }

    fn active_sockets(&self, site: SiteId) -> BTreeSet<SocketAddr> {
        let connectors = self.connectors(site);
        connectors.iter().filter(|connector| connector.active).map(|connector| connector.address).collect()
    }

    /// Holds a site at all nodes, and waits until their requests have ended. `socket` is that of the connector that stops.
    pub(super) async fn finish_requests(self, site: SiteId, socket: SocketAddr) {
        let mut sockets = self.active_sockets(site);
        sockets.insert(socket);
        // A spare needs a commit for its key, whereas a connector that restarts with its key needs none.
        let can_commit = self.0.ctx.cluster.status().has_leader_contact();
        let spare = self.connectors(site).into_iter().find(|connector| can_commit && !connector.active);
        let query = HoldQuery { site, sockets, spare: spare.map(|spare| spare.address) };
        let state = self.0.ctx.cluster.effective_state();
        let nodes = state.nodes().iter().filter(|(_, node)| node.spec.role == NodeRole::Data);
        let all = join_all(nodes.map(|(id, _)| self.wait_for_node(*id, &query)));
        // The connector exits after this time in any case.
        let _ = timeout(STOP_TIMEOUT, all).await;
    }

    async fn wait_for_node(&self, node: NodeId, query: &HoldQuery) {
        let mut reached_at = Instant::now();
        loop {
            match self.ask(node, query).await {
                // Nodes of 0.7 refuse the query.
                Ok(true) | Err(PeerError::Refused { .. }) => return,
                Ok(false) => reached_at = Instant::now(),
                Err(error) => {
                    // A node that is starting has no handler yet.
                    let is_absent =
                        self.0.ctx.peers.is_suspect(node) || matches!(error, PeerError::NotTaken { .. });
                    if is_absent && reached_at.elapsed() >= UNREACHABLE_MAX {
                        return;
                    }
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns whether the requests of a node have ended.
    async fn ask(&self, node: NodeId, query: &HoldQuery) -> Result<bool, PeerError> {
        let ctx = &self.0.ctx;
        if node == ctx.node {
            return Ok(self.hold(query.clone()));
        }
        let _permit = self.0.queries.acquire().await;
        let body = codec::encode(query).unwrap_or_default().into();
        Ok(ctx.peers.request(node, Service::Relay, body, QUERY_TIMEOUT).await? == FINISHED)
    }

    fn hold(&self, query: HoldQuery) -> bool {
        let is_finished = self.0.table.lock().hold(query, Instant::now());
        self.0.added.notify_one();
        is_finished
    }

    /// Responds to the query of another node.
    pub(crate) fn respond(&self, body: &[u8]) -> Result<Bytes, Refusal> {
        let query = codec::decode(body, QUERY_MAX).map_err(Refusal::because)?;
        Ok(if self.hold(query) { Bytes::from_static(FINISHED) } else { Bytes::new() })
    }

    /// Applies the holds to the edge until shutdown.
    ///
    /// # Errors
    /// None.
    pub async fn run(self, edge: Edge, shutdown: CancellationToken) -> Result<(), Infallible> {
        let applying = async {
            loop {
                self.0.added.notified().await;
                while self.apply(&edge) {
                    sleep(CHECK_INTERVAL).await;
                }
            }
        };
        let _: Option<Infallible> = shutdown.run_until_cancelled(applying).await;
        Ok(())
    }

    /// Returns whether any stop is left.
    fn apply(&self, edge: &Edge) -> bool {
        let held = self.0.table.lock().update(|site| self.active_sockets(site), Instant::now());
        let busy = edge.hold_requests(&held);
        let mut table = self.0.table.lock();
        for site in held.difference(&busy) {
            table.record_finished(*site);
        }
        !table.0.is_empty()
    }
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    if let Ok(query) = codec::decode(bytes, QUERY_MAX) {
        StopTable::default().hold(query, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: SiteId = SiteId(4);

    fn sockets(ports: &[u16]) -> BTreeSet<SocketAddr> {
        ports.iter().map(|port| SocketAddr::from(([192, 0, 2, 1], *port))).collect()
    }

    fn query(ports: &[u16]) -> HoldQuery {
        HoldQuery { site: SITE, sockets: sockets(ports), spare: None }
    }

    #[test]
    fn a_hold_lasts_until_another_connector_is_active() {
        let now = Instant::now();
        let mut table = StopTable::default();
        assert!(!table.hold(query(&[1, 2]), now));
        assert_eq!(table.update(|_| sockets(&[1, 2]), now), [SITE].into());
        assert!(!table.hold(query(&[1, 2]), now), "requests are open");
        table.record_finished(SITE);
        assert!(table.hold(query(&[1, 2]), now));
        for (what, active) in [("an old socket is left", sockets(&[1])), ("it has exited", sockets(&[]))] {
            assert_eq!(table.update(|_| active.clone(), now), [SITE].into(), "{what}");
        }
        assert!(table.update(|_| sockets(&[1, 3]), now).is_empty());
        table.hold(query(&[1, 2]), now);
        assert!(table.update(|_| sockets(&[]), now).is_empty(), "a late query begins no hold");
        assert!(!table.hold(query(&[3]), now), "the successor stops, too");
        assert_eq!(table.update(|_| sockets(&[3]), now), [SITE].into());
    }

    #[test]
    fn a_spare_that_does_not_take_over_loses_its_reservation() {
        let now = Instant::now();
        let mut table = StopTable::default();
        let spare = sockets(&[2]).pop_first();
        table.hold(HoldQuery { spare, ..query(&[1]) }, now);
        let exit = now + STOP_TIMEOUT;
        table.update(|_| sockets(&[1]), exit);
        for (after, expected) in [(SPARE_TIME / 2, spare), (SPARE_TIME, None)] {
            assert_eq!(table.update(|_| sockets(&[]), exit + after), [SITE].into());
            assert_eq!(table.0[&SITE].spare, expected);
        }
    }

    #[test]
    fn a_hold_without_a_successor_expires() {
        let now = Instant::now();
        let mut table = StopTable::default();
        table.hold(query(&[1]), now);
        table.hold(query(&[1]), now + STOP_TIMEOUT);
        assert_eq!(table.update(|_| sockets(&[]), now + STOP_TIMEOUT), [SITE].into());
        assert!(table.update(|_| sockets(&[]), now + HOLD_MAX).is_empty());
        assert!(table.0.is_empty());
    }
}
