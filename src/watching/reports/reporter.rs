//! Writes the report of this node, and sends it to the others: after each change, and periodically.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use pangolin_core::{
    ClusterState, NodeId, Report, SiteId, TargetId, Timestamp,
    model::{
        check_failure::CheckFailure,
        cluster::tunnels::secret_id,
        observation::{
            Attachment, ConnectorSeen, DiskWarning, LocationDatabases, Reachability, Shortage, SpareNetworks,
            TargetHealth,
        },
        record::Digest,
        traffic::PortKind,
    },
    values::{CollectMap, codec, feature},
};
use pangolin_host::{
    refusals::{self, Limit},
    task,
};
use pangolin_peer::{Peers, Service};
use pangolin_raft::Cluster;
use pangolin_storage::DiskSpace;
use pangolin_tunnel::control::STOPPED_LIFETIME;
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{
    data::connections::Connections,
    node::{NodeContext, clock, pace::rest_after},
    watching::targets::health_checks::reported_failures,
};

/// How often a node reports when nothing changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// Changes within this time, or within the time that a long report takes, are sent as one report.
const SETTLE: Duration = Duration::from_millis(10);
/// Each node processes the whole report, so that time also grows by this for each tunnel, up to the maximum.
const SETTLE_PER_TUNNEL: Duration = Duration::from_micros(200);
const SETTLE_MAX: Duration = Duration::from_millis(250);
/// How long the delivery of a report can take. The next report contains everything again.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends the reports of this node.
pub struct Reporter {
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// The observations of this node's layers.
    pub sources: ReportSources,
    /// Its connections to Postgres and Valkey.
    pub connections: Connections,
    /// When this node was started, a time of its steady clock.
    pub started: Timestamp,
    /// Cancelled when this node is about to stop, so that the others remove it from DNS answers immediately.
    pub stopping: CancellationToken,
}

impl Reporter {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. The next report contains everything again.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), std::convert::Infallible> {
        let mut peers_seen = self.ctx.peers.seen();

        let ReportSources {
            mut tunnels,
            dropped_probes,
            dropped_connections,
            full_connectors,
            mut sockets,
            mut targets,
            mut checked,
            connector_failures,
            own_failures,
            mut closed_ports,
            mut attachments,
            mut stopped_connectors,
            mut serving,
            mut connectors,
            connectors_by_secret,
            mut allowed_networks,
            spare_networks,
            locations,
        } = std::mem::replace(&mut self.sources, ReportSources::none());
        let mut failing_targets = self.ctx.findings.failing_targets.subscribe();
        let mut floating = self.ctx.findings.floating.subscribe();
        let mut location_files = self.ctx.findings.location_files.subscribe();
        let mut reach = self.ctx.findings.reach.subscribe();
        let mut served_visitors = self.ctx.findings.served_visitors.subscribe();
        let mut block_lists = self.ctx.findings.block_lists.subscribe();
        let mut refused_pages = self.ctx.findings.refused_pages.subscribe();
        let mut deliveries = Deliveries::default();
        loop {
            let began = Instant::now();
            // Results of connectors take precedence.
            let mut known = checked.borrow_and_update().clone();
            known.extend(targets.borrow_and_update().iter().map(|(id, health)| (*id, *health)));
            let delegations = self.ctx.findings.delegations.borrow().clone();
            let failing = failing_targets.borrow_and_update().clone();
            let check_failures =
                reported_failures(&known, &connector_failures.borrow(), &own_failures.borrow());
            let reached_limits = refusals::recent();
            let open_files = reached_limits.iter().find(|reached| reached.name == Limit::OpenFiles.name());
            let lists = block_lists.borrow_and_update().clone();
            let report = Report {
                at: clock::steady(),
                clock: clock::now(),
                started: self.started,
                feature_level: feature::NEWEST,
                hashes: self.ctx.cluster.hashes(),
                applied: self.ctx.cluster.state().revision(),
                version: crate::node::reported_version(),
                peers: peers_seen.borrow_and_update().clone(),
                tunnels: tunnels.borrow_and_update().clone(),
                dropped_probes: dropped_probes.borrow().clone(),
                dropped_connections: dropped_connections.borrow().clone(),
                full_connectors: full_connectors.borrow().clone(),
                reached_file_limit: open_files.and_then(|reached| reached.value),
                reached_limits,
                sockets: sockets.borrow_and_update().clone(),
                targets: known,
                stopping: self.stopping.is_cancelled(),
                closed_ports: closed_ports.borrow_and_update().clone(),
                attachments: attachments.borrow_and_update().clone(),
                stopped_connectors: recent(&stopped_connectors.borrow_and_update()),
                serving: *serving.borrow_and_update(),
                disk: disk_warning(&self.ctx.cluster),
                connectors: connectors.borrow_and_update().clone(),
                connectors_by_secret: of_sites_with_spares(
                    &self.ctx.cluster.state(),
                    &connectors_by_secret.borrow(),
                ),
                dropped_datagrams: self.ctx.dropped.recent(began),
                locations: locations.borrow().clone(),
                location_files: location_files.borrow_and_update().clone(),
                services: self.connections.seen(),
                sign_in_services: self.ctx.sign_in_health.report(&self.ctx.cluster.state()),
                target_faults: failing
                    .iter()
                    .filter_map(|(id, failure)| Some((*id, failure.fault?)))
                    .collect_map(),
                failing_targets: failing,
                served_targets: self.ctx.findings.served_targets.borrow().clone(),
                http3_ports: self.ctx.findings.http3_ports.borrow().clone(),
                authority_error: self.ctx.findings.authority_error.borrow().clone(),
                gateway: self.ctx.findings.gateway.borrow().clone(),
                floating: floating.borrow_and_update().clone(),
                udp_checks: self.ctx.findings.udp_checks.borrow().clone(),
                public_ports: self.ctx.findings.public_ports.borrow().clone(),
                port_checks: self.ctx.findings.port_checks.borrow().clone(),
                backup_errors: self.ctx.findings.backup_errors.borrow().clone(),
                alert_errors: self.ctx.findings.alert_errors.borrow().clone(),
                account_errors: self.ctx.findings.account_errors.borrow().clone(),
                traefik: self.ctx.findings.traefik.borrow().clone(),
                traefik_outage: *self.ctx.findings.traefik_outage.borrow(),
                forwarded_addresses: self.ctx.findings.forwarded_addresses.borrow().clone(),
                reached_at: self.ctx.findings.reached_at.borrow().clone(),
                has_lost_entries: self.ctx.cluster.rollback().borrow().loss.is_some(),
                forked_nodes: self.ctx.cluster.forked_nodes(),
                test_tokens: delegations
                    .iter()
                    .filter_map(|(name, seen)| Some((name.clone(), seen.token.clone()?)))
                    .collect_map(),
                delegations,
                is_shut_down: *self.ctx.findings.is_shut_down.borrow(),
                serving_unhealthy: self.ctx.findings.serving_unhealthy.borrow().clone(),
                downtimes: self.ctx.findings.downtimes.borrow().clone(),
                check_failures,
                shared_profiles: self.ctx.findings.shared_profiles.borrow().clone(),
                heartbeat: self.ctx.findings.heartbeat.borrow().clone(),
                alert_tests: self.ctx.findings.alert_tests.borrow().clone(),
                directory_loss: self.ctx.cluster.directory().loss(),
                misdated_peers: self.ctx.peers.misdated(),
                crowdsec: self.ctx.findings.crowdsec.borrow().clone(),
                tunnel_addresses: self.ctx.findings.tunnel_addresses.borrow().clone(),
                allowed_networks: allowed_networks.borrow_and_update().clone(),
                spare_networks: spare_networks.borrow().clone(),
                reach: reach.borrow_and_update().clone(),
                served_visitors: served_visitors.borrow_and_update().clone(),
                steady_visitors: self.ctx.findings.steady_visitors.borrow().clone(),
                floating_claims: self.ctx.findings.floating_claims.borrow().clone(),
                site_networks: self.ctx.findings.site_networks.borrow().clone(),
                block_list_pauses: lists
                    .iter()
                    .filter_map(|(name, seen)| Some((name.clone(), seen.paused_until?)))
                    .collect(),
                block_lists: lists,
                refused_pages: refused_pages.borrow_and_update().clone(),
            };
            let is_running = !report.stopping;
            let for_tunnels = SETTLE_PER_TUNNEL * u32::try_from(report.tunnels.len()).unwrap_or(u32::MAX);
            self.send(report, &mut deliveries);
            let settle = for_tunnels.clamp(SETTLE, SETTLE_MAX).max(rest_after(began.elapsed()));
            let changed = async {
                tokio::select! {
                    Ok(()) = peers_seen.changed() => {}
                    Ok(()) = tunnels.changed() => {}
                    Ok(()) = sockets.changed() => {}
                    Ok(()) = targets.changed() => {}
                    Ok(()) = checked.changed() => {}
                    Ok(()) = closed_ports.changed() => {}
                    Ok(()) = attachments.changed() => {}
                    Ok(()) = stopped_connectors.changed() => {}
                    Ok(()) = serving.changed() => {}
                    Ok(()) = connectors.changed() => {}
                    Ok(()) = allowed_networks.changed() => {}
                    Ok(()) = failing_targets.changed() => {}
                    Ok(()) = floating.changed() => {}
                    Ok(()) = location_files.changed() => {}
                    Ok(()) = reach.changed() => {}
                    Ok(()) = served_visitors.changed() => {}
                    Ok(()) = block_lists.changed() => {}
                    Ok(()) = refused_pages.changed() => {}
                    else => std::future::pending().await,
                }
                tokio::time::sleep(settle).await;
            };
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.ctx.peers.beat(INTERVAL) => {}
                () = changed => {}
                () = self.stopping.cancelled(), if is_running => {}
            }
        }
    }

    /// Sends a report to all nodes that respond to probes.
    fn send(&self, report: Report, deliveries: &mut Deliveries) {
        let others: Vec<NodeId> = report
            .peers
            .iter()
            .filter(|(_, Reachability { alive, .. })| *alive)
            .map(|(node, _)| *node)
            .collect();
        let bytes = codec::encode(&report);
        self.ctx.reports.insert(self.ctx.peers.node(), report);
        let Ok(bytes) = bytes.map(Bytes::from) else { return };
        for node in others {
            deliveries.start(&self.ctx.peers, node, bytes.clone());
        }
    }
}

/// Returns the connectors that a report names by their secrets. Other sites have only one secret.
fn of_sites_with_spares(
    state: &ClusterState,
    connectors: &BTreeMap<SiteId, BTreeMap<Digest, ConnectorSeen>>,
) -> BTreeMap<SiteId, BTreeMap<String, ConnectorSeen>> {
    let by_id = |own: &BTreeMap<Digest, ConnectorSeen>| {
        own.iter().map(|(secret, seen)| (secret_id(secret), *seen)).collect()
    };
    state.spare_secrets().keys().filter_map(|site| Some((*site, by_id(connectors.get(site)?)))).collect_map()
}

/// Observations of the layers of a node.
#[derive(Debug)]
pub struct ReportSources {
    /// State of the tunnels.
    pub tunnels: watch::Receiver<BTreeMap<SiteId, Reachability>>,
    /// Name of the tunnel interface, if the host drops the probes of sites.
    pub dropped_probes: watch::Receiver<Option<String>>,
    /// The same if it drops the responses to connections.
    pub dropped_connections: watch::Receiver<Option<String>>,
    /// Sites whose connectors refuse connections at a limit.
    pub full_connectors: watch::Receiver<BTreeMap<SiteId, Shortage>>,
    /// Sites whose control sockets are here.
    pub sockets: watch::Receiver<BTreeSet<SiteId>>,
    /// Health of targets, from these connectors.
    pub targets: watch::Receiver<BTreeMap<TargetId, TargetHealth>>,
    /// Health of targets, from this node's own checks.
    pub checked: watch::Receiver<BTreeMap<TargetId, TargetHealth>>,
    /// Why the checks of connectors fail.
    pub connector_failures: watch::Receiver<BTreeMap<TargetId, CheckFailure>>,
    /// Why this node's own checks fail.
    pub own_failures: watch::Receiver<BTreeMap<TargetId, CheckFailure>>,
    /// Ports that can't be opened, with the reason.
    pub closed_ports: watch::Receiver<BTreeMap<PortKind, String>>,
    /// Where the tunnels of sites with a control socket here end.
    pub attachments: watch::Receiver<BTreeMap<SiteId, Attachment>>,
    /// Sites whose connectors have announced their shutdown here, and when.
    pub stopped_connectors: watch::Receiver<BTreeMap<SiteId, Instant>>,
    /// Whether this node accepts connections from visitors. None on a witness.
    pub serving: watch::Receiver<Option<bool>>,
    /// Connectors with a control socket here.
    pub connectors: watch::Receiver<BTreeMap<SiteId, Vec<ConnectorSeen>>>,
    /// The same, by the digests of their secrets.
    pub connectors_by_secret: watch::Receiver<BTreeMap<SiteId, BTreeMap<Digest, ConnectorSeen>>>,
    /// The networks that these connectors allow.
    pub allowed_networks: watch::Receiver<BTreeMap<SiteId, Vec<ipnet::Ipv4Net>>>,
    /// The same for those that wait as spares.
    pub spare_networks: watch::Receiver<BTreeMap<SiteId, Vec<SpareNetworks>>>,
    /// What the location databases contain. None on a witness.
    pub locations: watch::Receiver<Option<LocationDatabases>>,
}

impl ReportSources {
    /// Observations that stay empty, for a witness.
    #[must_use]
    pub fn none() -> Self {
        // Receivers without a sender never change.
        Self {
            tunnels: watch::channel(BTreeMap::new()).1,
            dropped_probes: watch::channel(None).1,
            dropped_connections: watch::channel(None).1,
            full_connectors: watch::channel(BTreeMap::new()).1,
            connectors_by_secret: watch::channel(BTreeMap::new()).1,
            allowed_networks: watch::channel(BTreeMap::new()).1,
            spare_networks: watch::channel(BTreeMap::new()).1,
            sockets: watch::channel(BTreeSet::new()).1,
            targets: watch::channel(BTreeMap::new()).1,
            checked: watch::channel(BTreeMap::new()).1,
            connector_failures: watch::channel(BTreeMap::new()).1,
            own_failures: watch::channel(BTreeMap::new()).1,
            closed_ports: watch::channel(BTreeMap::new()).1,
            attachments: watch::channel(BTreeMap::new()).1,
            stopped_connectors: watch::channel(BTreeMap::new()).1,
            serving: watch::channel(None).1,
            connectors: watch::channel(BTreeMap::new()).1,
            locations: watch::channel(None).1,
        }
    }
}

/// The problem with the disk of this node, if there is one.
fn disk_warning(cluster: &Cluster) -> Option<DiskWarning> {
    const MIB: u64 = 1024 * 1024;
    /// Each different number would be a change that all nodes have to process.
    const STEP: u64 = 16 * MIB;
    if cluster.is_full() {
        return Some(DiskWarning::Full);
    }
    let low = cluster.disk_space().filter(DiskSpace::is_low)?;
    Some(DiskWarning::Low(u32::try_from(low.available / STEP * (STEP / MIB)).unwrap_or(u32::MAX)))
}

/// Sites whose connectors have recently announced their shutdown.
fn recent(stopped_connectors: &BTreeMap<SiteId, Instant>) -> BTreeSet<SiteId> {
    let recent = stopped_connectors.iter().filter(|(_, at)| at.elapsed() < STOPPED_LIFETIME);
    recent.map(|(site, _)| *site).collect()
}

/// Reports that are being delivered: at most one to each node, so that a slow node does not delay others. If there is a newer
/// report after the delivery, it follows immediately.
#[derive(Default)]
struct Deliveries {
    tasks: JoinSet<()>,
    queued: Arc<Mutex<Queued>>,
}

impl Deliveries {
    fn start(&mut self, peers: &Peers, node: NodeId, report: Bytes) {
        while let Some(ended) = self.tasks.try_join_next() {
            if ended.is_err() {
                self.queued.lock().0.clear();
            }
        }
        let Some(first) = self.queued.lock().offer(node, report) else { return };
        let peers = peers.clone();
        let queued = Arc::clone(&self.queued);
        self.tasks.spawn(task::boxed(async move {
            let mut next = Some(first);
            while let Some(report) = next {
                // Probes detect nodes that don't respond.
                let _ = peers.request(node, Service::Report, report, DELIVERY_TIMEOUT).await;
                next = queued.lock().next(node);
            }
        }));
    }
}

/// The nodes to which a report is being delivered, each with the next report.
#[derive(Debug, Default)]
struct Queued(BTreeMap<NodeId, Option<Bytes>>);

impl Queued {
    /// Returns the report if it can be sent now. Otherwise, it replaces the next one.
    fn offer(&mut self, node: NodeId, report: Bytes) -> Option<Bytes> {
        match self.0.get_mut(&node) {
            Some(newest) => {
                *newest = Some(report);
                None
            }
            None => {
                self.0.insert(node, None);
                Some(report)
            }
        }
    }

    /// The next report after a delivery has ended.
    fn next(&mut self, node: NodeId) -> Option<Bytes> {
        let next = self.0.get_mut(&node).and_then(Option::take);
        if next.is_none() {
            self.0.remove(&node);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_report_follows_the_current_one() {
        let one = NodeId(1);
        let two = NodeId(2);
        let report = |text: &'static str| Bytes::from_static(text.as_bytes());
        let mut queued = Queued::default();
        assert_eq!(queued.offer(one, report("a")), Some(report("a")));
        assert_eq!(queued.offer(one, report("b")), None, "a is being delivered");
        assert_eq!(queued.offer(one, report("c")), None);
        assert_eq!(queued.offer(two, report("c")), Some(report("c")), "nodes don't wait for each other");
        assert_eq!(queued.next(one), Some(report("c")), "c has replaced b");
        assert_eq!(queued.next(one), None);
        assert_eq!(queued.offer(one, report("d")), Some(report("d")));
    }
}
