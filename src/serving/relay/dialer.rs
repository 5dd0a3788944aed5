//! Connects the edge to a target: directly if this node can, otherwise through another node.
//!
//! There is never more than one relay: the other node uses its own tunnel or refuses.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use pangolin_core::{
    FeatureLevel, NodeId, SiteId, Timestamp,
    plan::{EdgePlan, RouteTarget},
    values::feature,
};
use pangolin_edge::{
    BoxedDatagrams, DialError, Dialed, Dialer, INTERRUPTION_MAX, SiteLine, Via,
    network::{NetworkDestination, NetworkError},
};
use pangolin_host::refusals::{Limit, LimitRefusal};
use pangolin_peer::{PeerError, PeerStream, Service};
use pangolin_tunnel::{
    reached,
    reason::{self, REASON_PORT},
    slow_line,
    streams::FlowClass,
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    changed_ports::ChangedPorts,
    datagrams::RelayedDatagrams,
    direct::{DirectDialer, Flow},
    networks::{self, FramedDatagrams},
    protocol::{RELAY_TIMEOUT, RelayHeader, RelayResponse, read_response, write_header},
    session::{Path, Session},
};
use crate::{
    node::{VisitorContext, clock},
    serving::{connectors::stops::ConnectorStops, served::ServedQueries},
};

/// A working path responds within a few round trips. If it does not, the next one is tried at the same time.
const NEXT_ATTEMPT_AFTER: Duration = Duration::from_millis(300);
/// If an idle tunnel does not respond within this time, the other nodes test theirs too.
const WAKE_OTHERS_AFTER: Duration = Duration::from_millis(100);
/// How long a request waits until a connector with only one tunnel has opened the next one, after its node has failed.
const MOVE_TIMEOUT: Duration = Duration::from_millis(1500);
/// How often it checks for this tunnel.
const MOVE_CHECK: Duration = Duration::from_millis(50);
/// The end of a control socket can be reported this much later than that of the tunnel.
const REPORT_DELAY: Duration = Duration::from_millis(500);

/// Most connections that this node relays through one other node. The other streams between them are left for the cluster.
const RELAYED_MAX: usize = 16_000;
/// The same while the cluster can have nodes of version 0.7, which close the whole connection at twice as many.
const RELAYED_MAX_BEFORE_EIGHTH: usize = 2048;

/// Connects to targets for the edge.
pub struct NodeDialer {
    /// This node and its connections to the cluster.
    pub ctx: VisitorContext,
    /// Connects without another node.
    pub direct: DirectDialer,
    /// Home and standbys of each site.
    pub plan: Arc<ArcSwap<EdgePlan>>,
    /// The sites whose lines were found to be interrupted, each with the start.
    pub interruptions: parking_lot::Mutex<BTreeMap<SiteId, Timestamp>>,
    /// The ports that are used only after a confirmation of their connectors.
    pub changed_ports: ChangedPorts,
    /// Asks for these confirmations.
    pub served: ServedQueries,
    /// The connectors that are stopping or being replaced.
    pub stops: ConnectorStops,
}

impl Dialer for NodeDialer {
    fn dial(&self, target: &RouteTarget, exclude: &[NodeId]) -> BoxFuture<'_, Result<Dialed, DialError>> {
        Box::pin(self.connect(target.site, target.port, FlowClass::Requests, exclude.to_vec()))
    }

    fn dial_session(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<Dialed, DialError>> {
        Box::pin(self.connect(target.site, target.port, FlowClass::Session, exclude.to_vec()))
    }

    fn dial_early(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<Dialed, DialError>> {
        Box::pin(self.connect(target.site, target.port, FlowClass::EarlyRequests, exclude.to_vec()))
    }

    fn dial_until_reached(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
        is_session: bool,
    ) -> BoxFuture<'_, Result<Dialed, DialError>> {
        let header = RelayHeader { site: target.site, port: target.port, is_session, needs_report: true };
        let class = if is_session { FlowClass::Session } else { FlowClass::Requests };
        Box::pin(self.connect_to(header, class, exclude.to_vec()))
    }

    fn dial_datagrams(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<(BoxedDatagrams, Via), DialError>> {
        let id = target.id;
        let site = target.site;
        let port = target.port;
        let exclude = exclude.to_vec();
        Box::pin(async move {
            self.check_confirmed(site, port).await?;
            let mut failure = None;
            for node in self.dial_order(site, &exclude) {
                let opened = if node == self.ctx.node {
                    self.direct.datagrams(site, port).await.map(|path| (path, Via::Local))
                } else {
                    let stream = self.open(node, Service::Datagrams, &RelayHeader::new(site, port)).await;
                    stream.map(|stream| (Path::Relay(RelayedDatagrams::on(stream)), Via::Relay(node)))
                };
                match opened {
                    Ok((path, via)) => {
                        let session = Session::new(&self.ctx, path, id);
                        return Ok((Box::new(session) as BoxedDatagrams, via));
                    }
                    Err(error) => failure = Some(error),
                }
            }
            Err(failure.unwrap_or_else(no_tunnel))
        })
    }

    fn dial_network(&self, destination: NetworkDestination) -> BoxFuture<'_, Result<Dialed, NetworkError>> {
        Box::pin(networks::open(self, destination, false))
    }

    fn dial_network_datagrams(
        &self,
        destination: NetworkDestination,
    ) -> BoxFuture<'_, Result<(BoxedDatagrams, Via), NetworkError>> {
        Box::pin(async move {
            let Dialed { io, via } = networks::open(self, destination, true).await?;
            Ok((Box::new(FramedDatagrams::on(io)) as BoxedDatagrams, via))
        })
    }

    fn reason(&self, target: &RouteTarget, via: Via) -> BoxFuture<'_, Option<String>> {
        let site = target.site;
        let port = target.port;
        Box::pin(async move {
            match via {
                // Without a connector, the error of the connection already contains the reason.
                Via::Local if self.direct.local_sites.is_here(site) => None,
                Via::Local => {
                    let mut stream =
                        self.direct.connect(site, REASON_PORT, FlowClass::Requests).await.ok()?;
                    reason::ask(&mut stream, port).await
                }
                Via::Relay(node) => {
                    let header = RelayHeader::new(site, REASON_PORT);
                    let mut stream = self.open(node, Service::Relay, &header).await.ok()?;
                    reason::ask(&mut stream, port).await
                }
            }
        })
    }

    fn extra_time(&self, target: &RouteTarget) -> Duration {
        self.extend(Duration::ZERO, target.site)
    }

    fn line(&self, target: &RouteTarget) -> SiteLine {
        let site = target.site;
        if self.direct.local_sites.nodes(site).is_some() {
            SiteLine::Down
        } else if self.stops.is_held(site) {
            SiteLine::Unclear
        } else if !self.dial_order(site, &[]).is_empty() {
            SiteLine::Up
        } else if self.stops.has_new_successor(site) {
            SiteLine::Unclear
        } else {
            self.line_without_tunnels(site)
        }
    }

    fn own_node(&self) -> Option<NodeId> {
        Some(self.ctx.node)
    }
}

impl NodeDialer {
    /// Connects to a port of the site's tunnel address, without the nodes in `exclude`.
    pub(super) fn connect(
        &self,
        site: SiteId,
        port: u16,
        class: FlowClass,
        exclude: Vec<NodeId>,
    ) -> impl Future<Output = Result<Dialed, DialError>> {
        let header = RelayHeader { is_session: class == FlowClass::Session, ..RelayHeader::new(site, port) };
        self.connect_to(header, class, exclude)
    }

    async fn connect_to(
        &self,
        header: RelayHeader,
        class: FlowClass,
        exclude: Vec<NodeId>,
    ) -> Result<Dialed, DialError> {
        let RelayHeader { site, port, .. } = header;
        if self.stops.is_held(site) {
            return Err(DialError::connector_stops(site));
        }
        self.check_confirmed(site, port).await?;
        let header = &header;
        let dial = |node| async move {
            if node == self.ctx.node {
                self.direct.open(header, class).await.map(|flow| (flow, Via::Local))
            } else {
                let has_report = header.needs_report && self.level() >= feature::EIGHTH;
                let header = RelayHeader { needs_report: has_report, ..*header };
                let stream = self.open(node, Service::Relay, &header).await;
                stream.map(|stream| (Flow { io: Box::new(stream), has_report }, Via::Relay(node)))
            }
        };
        let excluded = exclude.len();
        let mut used = exclude;
        let next = || match self.dial_order(site, &used).first() {
            Some(node) => {
                used.push(*node);
                Next::Attempt(dial(*node))
            }
            None if self.is_moving(site, &used[excluded..]) => Next::Later,
            None => Next::None,
        };
        let is_idle = self.direct.tunnel.is_idle(site);
        let wake_others = async {
            if is_idle {
                Box::pin(self.wake_other_tunnels(site)).await;
            }
            pending().await
        };
        let connected = tokio::select! {
            connected = connect_first(next) => connected,
            never = wake_others => never,
        };
        if connected.is_err() {
            self.note_interruption(site);
        }
        let (Flow { mut io, has_report }, via) =
            connected.map_err(|failure| failure.unwrap_or_else(no_tunnel))?;
        // This follows the selection of the path, because another path would not make a slow target faster.
        if has_report && let Err(error) = reached::wait(&mut io).await {
            return Err(DialError::refused(
                via,
                format!("the connector has not reached the target: {error}"),
            ));
        }
        Ok(Dialed { io, via })
    }

    fn level(&self) -> FeatureLevel {
        self.ctx.cluster.effective_state().feature_level()
    }

    /// Extends a time limit for the line of a site. Without its own tunnel, this node leaves the limit to the relaying one.
    fn extend(&self, limit: Duration, site: SiteId) -> Duration {
        if self.direct.local_sites.nodes(site).is_some() {
            return limit;
        }
        slow_line::extend(
            limit,
            self.direct.tunnel.slow_round_trip(site).unwrap_or(slow_line::ROUND_TRIP_MAX),
        )
    }

    /// Fails if the connector might still send a connection at this port to the earlier address of a target.
    async fn check_confirmed(&self, site: SiteId, port: u16) -> Result<(), DialError> {
        let Some(revision) = self.changed_ports.unconfirmed(site, port) else { return Ok(()) };
        let is_local = self.direct.local_sites.nodes(site).is_some();
        if is_local || Box::pin(self.served.has_connector_applied(site, revision)).await {
            self.changed_ports.confirm(site, revision);
            return Ok(());
        }
        if self.dial_order(site, &[]).is_empty() {
            self.note_interruption(site);
            return Err(no_tunnel());
        }
        Err(DialError::no_path(format!(
            "the connector of site {site} has not received the new address of the target"
        )))
    }

    /// Ends the pauses of the other tunnels to a site. If its connector has failed, all nodes then detect this at the same time,
    /// instead of one after the other. The connector itself accepts these connections, so no target sees them.
    async fn wake_other_tunnels(&self, site: SiteId) {
        sleep(WAKE_OTHERS_AFTER).await;
        let header = RelayHeader::new(site, REASON_PORT);
        let others = self.dial_order(site, &[self.ctx.node]);
        join_all(others.into_iter().map(|node| self.open(node, Service::Relay, &header))).await;
    }

    fn line_without_tunnels(&self, site: SiteId) -> SiteLine {
        // Before the note, so that the delay can't end between the two checks.
        let now = clock::now();
        match self.note_interruption(site) {
            Some(at) if self.interruptions.lock().get(&site) == Some(&at) => SiteLine::Interrupted,
            Some(at) if now.since(at) < REPORT_DELAY && self.has_control_socket(site) => SiteLine::Unclear,
            _ => SiteLine::Down,
        }
    }

    fn has_control_socket(&self, site: SiteId) -> bool {
        !self.ctx.reports.connectors(site, |node| self.ctx.peers.is_suspect(node)).is_empty()
    }

    /// Remembers a recent failure of a site's tunnels if its control socket is still open, and returns its time. The kernel of
    /// a connector that has ended would have closed the socket. Later, it can also end because of the outage.
    fn note_interruption(&self, site: SiteId) -> Option<Timestamp> {
        let is_recent = |at: Timestamp| clock::now().since(at) < INTERRUPTION_MAX;
        let failed_at = self.ctx.reports.last_tunnel_change(site).filter(|at| is_recent(*at))?;
        let has_socket = self.has_control_socket(site);
        let mut known = self.interruptions.lock();
        if has_socket
            && clock::now().since(failed_at) >= REPORT_DELAY
            && known.insert(site, failed_at).is_none()
        {
            known.retain(|_, at| is_recent(*at));
        }
        Some(failed_at)
    }

    fn dial_order(&self, site: SiteId, exclude: &[NodeId]) -> Vec<NodeId> {
        let (local, remote) = self.direct.nodes(self.ctx.node, site, self.ctx.reports.tunnels_to(site));
        let plan = self.plan.load();
        let placement = plan.placements.get(&site).map_or(&[][..], Vec::as_slice);
        let usable = |node: NodeId| !exclude.contains(&node) && !self.ctx.peers.is_suspect(node);
        dial_order(self.ctx.node, local, &remote, placement, usable)
    }

    /// Whether all tunnels to a site end at nodes that have `failed` or are suspect. Its connector then opens another one.
    fn is_moving(&self, site: SiteId, failed: &[NodeId]) -> bool {
        let tunnels = self.ctx.reports.tunnels_to(site);
        let is_lost = |node: &NodeId| failed.contains(node) || self.ctx.peers.is_suspect(*node);
        !tunnels.is_empty() && tunnels.iter().all(is_lost)
    }

    /// Opens a stream that `node` relays to the target.
    async fn open(
        &self,
        node: NodeId,
        service: Service,
        header: &RelayHeader,
    ) -> Result<PeerStream, DialError> {
        let via = Via::Relay(node);
        let level = self.level();
        let limit = if level >= feature::EIGHTH { RELAYED_MAX } else { RELAYED_MAX_BEFORE_EIGHTH };
        let open = async {
            let opened = self.ctx.peers.open_within(node, service, limit).await;
            if matches!(opened, Err(PeerError::Busy { .. })) {
                LimitRefusal::at(Limit::RelayedConnections).value(limit).record();
            }
            let mut stream = opened?;
            write_header(&mut stream, header, level).await?;
            anyhow::Ok((read_response(&mut stream).await?, stream))
        };
        match timeout(self.extend(RELAY_TIMEOUT, header.site), open).await {
            Err(_) => Err(DialError::at(via, "no answer from the relaying node")),
            Ok(Err(error)) => Err(DialError::at(via, error.to_string())),
            Ok(Ok((RelayResponse::Refused(reason), _))) => Err(DialError::at(via, reason)),
            Ok(Ok((RelayResponse::TargetRefused(reason), _))) => Err(DialError::refused(via, reason)),
            Ok(Ok((RelayResponse::Accepted, stream))) => Ok(stream),
        }
    }
}

/// The next path to a target.
enum Next<F> {
    /// Try this connection.
    Attempt(F),
    /// There is none now, but there might be one in a moment.
    Later,
    /// There is none.
    None,
}

/// Tries one path after the other. The next one starts when the previous one has failed, or has not responded within
/// [`NEXT_ATTEMPT_AFTER`]. Returns the first connection or the most useful error, none if there is no path.
async fn connect_first<T, F: Future<Output = Result<T, DialError>>>(
    mut next: impl FnMut() -> Next<F>,
) -> Result<T, Option<DialError>> {
    let mut attempts = FuturesUnordered::new();
    let mut failure = None::<DialError>;
    let deadline = Instant::now() + MOVE_TIMEOUT;
    loop {
        let is_refused = failure.as_ref().is_some_and(DialError::by_target);
        let pause = match next() {
            Next::Attempt(attempt) => {
                attempts.push(attempt);
                NEXT_ATTEMPT_AFTER
            }
            Next::Later if !is_refused && Instant::now() < deadline => MOVE_CHECK,
            _ if attempts.is_empty() => return Err(failure),
            _ => NEXT_ATTEMPT_AFTER,
        };
        let result = tokio::select! {
            Some(result) = attempts.next() => result,
            () = sleep(pause) => continue,
        };
        match result {
            Ok(dialed) => return Ok(dialed),
            // A refusal by the target is more useful than a timeout on the way to it.
            Err(error) => failure = failure.filter(DialError::by_target).or(Some(error)),
        }
    }
}

fn no_tunnel() -> DialError {
    DialError::no_path("the site's connector is not connected")
}

/// The nodes through which a target can be reached, in order: this one if possible, then the home, the standbys, and others
/// with a live tunnel.
fn dial_order(
    me: NodeId,
    local: bool,
    remote: &[NodeId],
    placement: &[NodeId],
    usable: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let rank = |node: &NodeId| placement.iter().position(|other| other == node).unwrap_or(usize::MAX);
    let mut others: Vec<NodeId> =
        remote.iter().copied().filter(|node| *node != me && usable(*node)).collect();
    others.sort_by_key(|node| (rank(node), *node));
    let own = (local && usable(me)).then_some(me);
    own.into_iter().chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_order_is_own_tunnel_home_standbys_others() {
        let order = dial_order(NodeId(1), true, &nodes(&[1, 2, 3, 4]), &nodes(&[4, 3]), |_| true);
        assert_eq!(order, nodes(&[1, 4, 3, 2]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_path_is_tried_if_one_does_not_respond() {
        let now = Duration::ZERO;
        let never = Duration::from_secs(3600);
        /// Response of each path, and the time until then. None: a path appears later.
        type Paths = Vec<Option<(Duration, Result<u8, bool>)>>;
        let cases: [(&str, Paths, Result<u8, Option<bool>>); 8] = [
            ("the first path works", vec![Some((now, Ok(1))), Some((now, Ok(2)))], Ok(1)),
            ("the first path does not respond", vec![Some((never, Ok(1))), Some((now, Ok(2)))], Ok(2)),
            ("the first path fails", vec![Some((now, Err(false))), Some((now, Ok(2)))], Ok(2)),
            ("the target refuses", vec![Some((now, Err(true))), Some((now, Err(false)))], Err(Some(true))),
            ("there is no path", vec![], Err(None)),
            ("a path appears later", vec![None, None, Some((now, Ok(2)))], Ok(2)),
            (
                "a path appears after a failure",
                vec![Some((now, Err(false))), None, Some((now, Ok(2)))],
                Ok(2),
            ),
            ("no path appears", vec![None; 1000], Err(None)),
        ];
        for (what, paths, expected) in cases {
            let mut paths = paths.into_iter();
            let next = || match paths.next() {
                None => Next::None,
                Some(None) => Next::Later,
                Some(Some((after, answer))) => Next::Attempt(async move {
                    sleep(after).await;
                    answer.map_err(|by_target| match by_target {
                        true => DialError::refused(Via::Local, "refused"),
                        false => DialError::at(Via::Local, "no answer"),
                    })
                }),
            };
            let answer = timeout(Duration::from_secs(60), connect_first(next)).await.expect("an answer");
            assert_eq!(answer.map_err(|error| error.map(|error| error.by_target())), expected, "{what}");
        }
    }

    #[test]
    fn suspect_and_excluded_nodes_are_skipped() {
        let order = dial_order(NodeId(1), true, &nodes(&[2, 3]), &nodes(&[2]), |node| node == NodeId(3));
        assert_eq!(order, nodes(&[3]));
        let order = dial_order(NodeId(1), false, &nodes(&[1, 2]), &[], |_| true);
        assert_eq!(order, nodes(&[2]));
    }
}
