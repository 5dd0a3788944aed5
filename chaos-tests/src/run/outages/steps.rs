//! Starts a cluster with a store at each site, and interrupts the lines of the sites.

use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use serde::Deserialize;
use tokio::time::sleep;

use super::{
    Transport,
    plan::{NODES, Outage},
};
use crate::{
    cluster::{Cluster, Node, START_TIMEOUT, Timing},
    connector::Connector,
    history::{EventKind, Fault},
    load::store::{Store, StoreOptions},
    run::{RunOptions, logs::save_logs, say},
    testbed::{
        recorder::Recorder,
        routed::{Layout, NetworkFault, RoutedBed, RoutedOptions},
    },
    verdict::Finding,
};

/// Time under load before each outage, in which the nodes fill their pools of connections.
const CALM: Duration = Duration::from_secs(3);
/// Time for late writes after the last outage. TCP doubles its pauses, so it repeats a segment within the length of the outage.
const LATE_WRITES_ARRIVE_WITHIN: Duration = Duration::from_secs(25);
/// Pause between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The part of a connector's status file that shows its transport.
#[derive(Deserialize)]
struct ConnectorStatus {
    tunnels: Vec<TunnelStatus>,
}

#[derive(Deserialize)]
struct TunnelStatus {
    alive: bool,
    over_tls: bool,
    stream_connections: usize,
}

/// The run for one transport.
pub(super) struct Steps<'a> {
    pub(super) options: &'a RunOptions,
    pub(super) transport: Transport,
    /// The outages of each site.
    pub(super) plan: &'a [Vec<Outage>],
    pub(super) seed: u64,
    pub(super) recorder: &'a Recorder,
}

impl Steps<'_> {
    /// Runs all outages, saves the logs in `folder`, and checks them for `panics`. It fails if an outage has no effect, or if a
    /// site does not recover.
    pub(super) async fn run(&self, folder: &Path, panics: &mut Finding) -> Result<()> {
        let bed = Box::pin(self.start_cluster()).await.context("creating the test bed")?;
        let result = self.write_during_outages(&bed).await;
        let nodes = bed.cluster.nodes.iter().map(|node| (node.name.clone(), node.log()));
        let sites =
            bed.sites.iter().map(|site| (format!("connector-{}", site.id), site.connector_log().clone()));
        *panics = save_logs(&Vec::from_iter(nodes.chain(sites)), &folder.join("logs"))?;
        result
    }

    async fn start_cluster(&self) -> Result<RoutedBed> {
        let options = RoutedOptions {
            sites: vec![Connector::Pangolin(None); self.plan.len()],
            timing: Timing::Wan,
            log: self.options.log.clone(),
            ..RoutedOptions::new(Layout::Three)
        };
        let bed = RoutedBed::start(&options, |cluster, _| self.select_programs(cluster)).await?;
        if self.transport == Transport::Wireguard {
            bed.pangolinctl("settings cluster --http-streams false")?;
        }
        Ok(bed)
    }

    fn select_programs(&self, cluster: &mut Cluster) -> Result<()> {
        let Some(folder) = &self.options.outages.programs else { return Ok(()) };
        cluster.programs.use_product_in(&std::path::absolute(folder)?)?;
        for node in &mut cluster.nodes {
            node.set_program(&cluster.programs.pangolind);
        }
        Ok(())
    }

    async fn write_during_outages(&self, bed: &RoutedBed) -> Result<()> {
        let mut stores = Vec::new();
        for (position, site) in bed.sites.iter().enumerate() {
            let options = StoreOptions {
                site,
                site_host: bed.network.site(position),
                visitor_host: bed.network.visitor(),
                nodes: bed.cluster.nodes.iter().map(Node::https).collect(),
                has_impatient_writers: true,
                seed: self.seed.wrapping_add(position as u64),
            };
            stores.push(Store::start(&bed.cluster, options, self.recorder).await?);
        }
        let sites =
            stores.iter().enumerate().map(|(position, store)| self.interrupt_site(bed, position, store));
        try_join_all(sites).await?;
        stores.into_iter().try_for_each(Store::stop)
    }

    async fn interrupt_site(&self, bed: &RoutedBed, site: usize, store: &Store) -> Result<()> {
        for outage in &self.plan[site] {
            self.wait_until_working(bed, site, store).await?;
            sleep(CALM).await;
            self.interrupt(bed, outage).await?;
        }
        let late_writes = sleep(LATE_WRITES_ARRIVE_WITHIN);
        self.wait_until_working(bed, site, store).await?;
        late_writes.await;
        Ok(())
    }

    async fn interrupt(&self, bed: &RoutedBed, outage: &Outage) -> Result<()> {
        let site = outage.fault.site;
        let mut detail = format!("site {} for {:.1?}", bed.sites[site].id, outage.length);
        if let Some(node) = outage.fault.node {
            detail += &format!(", node {}", bed.cluster.nodes[node].address);
        }
        let id = self.recorder.next_id();
        let fault = Fault { fault: id, kind: outage.kind.to_owned(), nodes: BTreeSet::new(), detail };
        bed.network.inject(NetworkFault::SiteOutage(outage.fault))?;
        say(&format!("{:6.1} s  {fault}", self.recorder.began().elapsed().as_secs_f64()));
        self.recorder.push(EventKind::FaultStarted(fault.clone()));
        sleep(outage.length).await;
        ensure!(bed.network.lost_packets(site)? > 0, "{fault} had no effect");
        bed.network.repair(NetworkFault::SiteOutage(outage.fault))?;
        self.recorder.push(EventKind::FaultEnded { fault: id });
        Ok(())
    }

    /// Waits until each writer of a site has a new confirmed write, and all tunnels use the transport of this run.
    async fn wait_until_working(&self, bed: &RoutedBed, site: usize, store: &Store) -> Result<()> {
        let until = Instant::now() + START_TIMEOUT;
        let before = store.confirmations();
        loop {
            let all_write = store.confirmations().iter().zip(&before).all(|(now, before)| now > before);
            if all_write && self.uses_transport(&bed.status_file(site)) {
                return Ok(());
            }
            let problem = if all_write { "lacks a tunnel with this transport" } else { "confirms no writes" };
            ensure!(Instant::now() < until, "site {} {problem} after {START_TIMEOUT:?}", bed.sites[site].id);
            sleep(POLL_INTERVAL).await;
        }
    }

    fn uses_transport(&self, status_file: &Path) -> bool {
        let text = std::fs::read(status_file).unwrap_or_default();
        let Ok(ConnectorStatus { tunnels }) = serde_json::from_slice(&text) else { return false };
        let needs_streams = self.transport == Transport::Streams;
        let fits = |tunnel: &TunnelStatus| {
            tunnel.alive && !tunnel.over_tls && (tunnel.stream_connections > 0) == needs_streams
        };
        tunnels.len() == NODES && tunnels.iter().all(fits)
    }
}
