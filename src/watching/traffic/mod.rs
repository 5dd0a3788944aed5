//! The request log and the usage of this node. It collects them from the edge, keeps them in memory, copies them to its disk
//! and to Postgres, and answers the queries of all nodes.

mod bans;
mod cleanup;
mod disk;
mod follow;
mod latencies;
mod load;
mod log;
mod names;
mod search;
mod usage;
mod writer;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::Context as _;
use bytes::Bytes;
use disk::Disk;
pub use latencies::Latencies;
use load::LoadSamples;
use log::RequestLog;
use pangolin_api::{FoundRequests, FoundTunnel, TrafficError, TrafficQuery, TrafficReply};
use pangolin_core::{
    ClusterState, NodeId, ResourceId, SiteId, Timestamp,
    model::request_log::{Counts, LoggedRequest, Step},
};
use pangolin_edge::{Edge, FinishedRequest, RequestQueue};
use pangolin_host::task;
use pangolin_peer::{BoxFuture, Handler, Refusal, Service};
use pangolin_storage::postgres::Postgres;
use pangolin_tunnel::control::ControlService;
use pangolin_wire::PAGE_MAX;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use usage::{UsageTable, add_request};
use writer::Writer;

use crate::{
    cluster::admin::zones::Zones,
    data::backup::Backups,
    node::{NodeContext, clock, config::Config},
};

/// Pause after the queue of the edge was emptied. During it, requests wake no task.
const COLLECT_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node can take to respond to a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it reads files for one. Then it returns what it has found.
const SEARCH_TIME: Duration = Duration::from_millis(1500);
/// How long the last requests are written to Postgres when the node stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The requests and the usage of this node. Cheap to clone.
#[derive(Clone)]
pub struct Traffic(Arc<Shared>);

struct Shared {
    ctx: NodeContext,
    backups: Backups,
    zones: Zones,
    disk: Disk,
    load: Mutex<LoadSamples>,
    /// Wall-clock time of the start.
    started: Timestamp,
    /// Set when the layers start. A witness has none.
    layers: OnceLock<(Arc<RequestQueue>, Arc<ControlService>)>,
    /// Set when the layers start, for queries about automatic bans.
    edge: OnceLock<Edge>,
    /// Searches keep it locked for milliseconds, and threads that carry traffic must not block on it.
    log: tokio::sync::Mutex<RequestLog>,
    /// [`RequestLog::not_stored`], for metrics.
    not_stored: AtomicU64,
    /// Only blocking threads lock the two tables.
    minutes: Mutex<UsageTable>,
    hours: Mutex<UsageTable>,
    /// The sums since the start, if there are metrics per resource.
    totals: Option<Mutex<BTreeMap<ResourceId, Counts>>>,
    /// The latencies since the start, if there are metrics.
    latencies: Option<Mutex<BTreeMap<ResourceId, Latencies>>>,
    postgres_error: Mutex<Option<String>>,
    /// Two searches run at a time, so that they occupy few threads, and a long one does not delay the others.
    searches: Arc<Semaphore>,
}

/// The values for metrics.
#[derive(Clone, Debug)]
pub struct TrafficCounters {
    /// Requests that were neither logged nor counted.
    pub dropped: u64,
    /// Requests that were replaced before Postgres had them.
    pub not_stored: u64,
    /// The sums of each resource. Empty without metrics per resource.
    pub resources: BTreeMap<ResourceId, Counts>,
    /// The latencies of each resource that has had a response.
    pub latencies: BTreeMap<ResourceId, Latencies>,
}

impl Traffic {
    /// Creates an empty log, and lists the files of earlier runs.
    #[must_use]
    pub fn new(ctx: NodeContext, backups: Backups, zones: Zones, config: &Config) -> Self {
        let started = clock::now();
        let disk = Disk::new(config.state_dir.join("history"), started);
        let log = RequestLog::new(started, disk.runs.start());
        Self(Arc::new(Shared {
            ctx,
            backups,
            zones,
            disk,
            load: Mutex::new(LoadSamples::start()),
            started,
            layers: OnceLock::new(),
            edge: OnceLock::new(),
            log: log.into(),
            not_stored: AtomicU64::new(0),
            minutes: Mutex::new(UsageTable::new(Step::Minute, 60)),
            hours: Mutex::new(UsageTable::new(Step::Hour, 24)),
            totals: config.metrics.per_resource.then(Mutex::default),
            latencies: (!config.metrics.listen.is_empty()).then(Mutex::default),
            postgres_error: Mutex::default(),
            searches: Arc::new(Semaphore::new(2)),
        }))
    }

    /// Answers queries about automatic bans with those of this edge.
    pub fn serve_bans(&self, edge: &Edge) {
        self.0.edge.get_or_init(|| edge.clone());
    }

    /// Collects the requests of the edge, and copies them to Postgres, until shutdown.
    ///
    /// # Errors
    /// None. Failures are tried again.
    pub async fn run(
        self,
        queue: Arc<RequestQueue>,
        control: Arc<ControlService>,
        mut clients: watch::Receiver<Option<Postgres>>,
        shutdown: CancellationToken,
    ) -> Result<(), Infallible> {
        let (queue, _) = self.0.layers.get_or_init(|| (queue, control));
        let collect = async {
            while let Some(requests) = shutdown.run_until_cancelled(queue.receive()).await {
                self.add(requests).await;
                sleep(COLLECT_INTERVAL).await;
            }
        };
        let mut writer = None;
        let write = async {
            loop {
                let postgres = clients.borrow_and_update().clone();
                self.0.log.lock().await.set_connected(postgres.is_some());
                *self.0.postgres_error.lock() = None;
                writer = postgres.clone().map(|postgres| Writer::new(self.clone(), postgres));
                let run = async {
                    match writer.as_mut().zip(postgres.as_ref()) {
                        Some((writer, postgres)) => {
                            tokio::join!(
                                Box::pin(writer.run()),
                                Box::pin(cleanup::run(&self.0.ctx, postgres, &self.0.disk.clock))
                            );
                        }
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    () = run => {}
                    Ok(()) = clients.changed() => {}
                }
            }
        };
        tokio::select! {
            () = collect => {}
            () = write => {}
            () = self.keep_saving() => {}
        }
        self.add(timeout(Duration::ZERO, queue.receive()).await.unwrap_or_default()).await;
        if timeout(QUERY_TIMEOUT, self.save_at_end()).await.is_err() {
            warn!("the disk is too slow to store the last requests");
        }
        if let Some(mut writer) = writer
            && !matches!(timeout(SHUTDOWN_TIMEOUT, Box::pin(writer.finish())).await, Ok(Ok(())))
        {
            warn!("failed to store the last requests in Postgres");
        }
        Ok(())
    }

    /// Takes samples of the CPU time and the memory until shutdown, so that queries don't have to wait for a measurement.
    ///
    /// # Errors
    /// None.
    pub async fn sample_load(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        while shutdown.run_until_cancelled(sleep(load::SAMPLE_INTERVAL)).await.is_some() {
            self.0.load.lock().add();
        }
        Ok(())
    }

    /// Logs the result of a sign-in to an application, unless its log is off. Never waits.
    pub fn record_sign_in(&self, entry: LoggedRequest) {
        let state = self.0.ctx.cluster.state();
        let spec = entry.resource.and_then(|resource| state.resource_spec(resource));
        let Some(spec) = spec.filter(|spec| spec.request_log) else { return };
        let Some((queue, _)) = self.0.layers.get() else { return };
        let entry = LoggedRequest { at: clock::now(), host: spec.full_domain.as_str().into(), ..entry };
        queue.add(FinishedRequest { entry, is_logged: true, is_open: false, new_bytes: (0, 0) });
    }

    async fn add(&self, requests: Vec<FinishedRequest>) {
        let this = self.clone();
        if let Err(error) = task::spawn_blocking(move || this.add_blocking(requests)).await {
            warn!(%error, "failed to log and count requests");
        }
    }

    fn add_blocking(&self, requests: Vec<FinishedRequest>) {
        let state = self.0.ctx.cluster.state();
        let counted = || requests.iter().filter(|request| !request.entry.is_sign_in());
        for table in [&self.0.minutes, &self.0.hours] {
            let mut table = table.lock();
            counted().for_each(|request| table.count(request));
        }
        if let Some(totals) = &self.0.totals {
            let mut totals = totals.lock();
            let before = totals.len();
            for (resource, request) in
                counted().filter_map(|request| Some((request.entry.resource?, request)))
            {
                add_request(totals.entry(resource).or_default(), request);
            }
            if totals.len() > before {
                totals.retain(|id, _| state.resources().contains_key(id));
            }
        }
        if let Some(latencies) = &self.0.latencies {
            latencies::count(&mut latencies.lock(), &state, counted());
        }
        let mut log = self.0.log.blocking_lock();
        for FinishedRequest { mut entry, is_logged, is_open, .. } in requests {
            if is_logged && !is_open && !has_unlogged_name(&state, &entry) {
                entry.node = self.0.ctx.node;
                names::add(&state, &mut entry);
                log.add(entry);
                if log.end().is_multiple_of(disk::BATCH as u64) {
                    self.0.disk.batch_is_ready.notify_one();
                }
            }
        }
        self.0.not_stored.store(log.not_stored(), Relaxed);
    }

    fn dropped(&self) -> u64 {
        self.0.layers.get().map_or(0, |(queue, _)| queue.dropped())
    }

    /// Returns the values for metrics.
    #[must_use]
    pub fn counters(&self) -> TrafficCounters {
        let resources = self.0.totals.as_ref().map(|totals| totals.lock().clone()).unwrap_or_default();
        let latencies = self.0.latencies.as_ref().map(|all| all.lock().clone()).unwrap_or_default();
        let not_stored = self.0.not_stored.load(Relaxed);
        TrafficCounters { dropped: self.dropped(), not_stored, resources, latencies }
    }

    /// Sends a query to a node, which can be this one.
    ///
    /// # Errors
    /// The node does not respond, or its version does not support this.
    pub async fn ask(&self, node: NodeId, query: TrafficQuery) -> Result<TrafficReply, TrafficError> {
        let NodeContext { node: own, peers, .. } = &self.0.ctx;
        if node == *own {
            let reply = timeout(QUERY_TIMEOUT, self.reply(query)).await;
            return reply.map_err(|_| TrafficError::Busy)?.map_err(|error| TrafficError::Local(error.into()));
        }
        if peers.is_suspect(node) {
            return Err(TrafficError::NotResponding);
        }
        let body = serde_json::to_vec(&query).map_err(|error| TrafficError::Local(error.into()))?;
        let reply = peers.request(node, Service::Traffic, body.into(), QUERY_TIMEOUT).await;
        let reply = reply.map_err(|error| match error.is_unsupported() {
            true => TrafficError::Unsupported,
            false => TrafficError::Peer(error.into()),
        })?;
        let decoded = task::spawn_blocking(move || serde_json::from_slice(&reply)).await;
        decoded.map_err(|error| TrafficError::Local(error.into()))?.map_err(TrafficError::InvalidResponse)
    }

    async fn reply(&self, query: TrafficQuery) -> anyhow::Result<TrafficReply> {
        let deadline = Instant::now() + SEARCH_TIME;
        match query {
            TrafficQuery::Requests { filter, from, limit } => {
                let search = move |this: &Self| {
                    let found = this.0.requests(&filter, from, limit.min(PAGE_MAX + 1), deadline)?;
                    Ok(TrafficReply::Requests(FoundRequests { dropped: this.dropped(), ..found }))
                };
                self.search(search).await
            }
            TrafficQuery::Usage(filter) => {
                self.search(move |this| this.0.usage(&filter).map(TrafficReply::Usage)).await
            }
            TrafficQuery::Visits(filter) => {
                self.search(move |this| this.0.visits(&filter, deadline).map(TrafficReply::Visits)).await
            }
            TrafficQuery::Preview(changes, since) => {
                self.search(move |this| this.0.preview(&changes, since, deadline)).await
            }
            TrafficQuery::OrgPreview(preview, since) => {
                self.search(move |this| this.0.org_preview(&preview, since, deadline)).await
            }
            TrafficQuery::Tunnel(site) => {
                self.search(move |this| Ok(TrafficReply::Tunnel(this.tunnel(site)))).await
            }
            TrafficQuery::Load => {
                Ok(TrafficReply::Load(load::measure(&self.0.ctx, self.0.started, &self.0.load.lock())))
            }
            TrafficQuery::VpnUse(addresses) => {
                let gateway = self.0.ctx.gateway.load_full().context("its gateway does not run")?;
                Ok(TrafficReply::VpnUse(gateway.last_use(&addresses).await))
            }
            TrafficQuery::Inquiry(site, inquiry) => {
                let (_, control) = self.0.layers.get().context("it is starting")?;
                Ok(TrafficReply::Inquiry(control.inquire(site, inquiry).await))
            }
            TrafficQuery::TryPorts(uses) => {
                let has_checks = !self.0.ctx.findings.public_ports.borrow().is_empty();
                Ok(TrafficReply::TryPorts(!has_checks || self.0.ctx.reach.try_ports(&uses).await))
            }
            TrafficQuery::Bans(filter) => {
                let edge = self.0.edge.get().context("it is starting")?.clone();
                self.search(move |_| Ok(bans::list(edge.bans(), &filter))).await
            }
            TrafficQuery::Ban(check) => {
                Ok(bans::find(self.0.edge.get().context("it is starting")?.bans(), &check))
            }
            TrafficQuery::Backups => self.0.backups.summary().await.map(TrafficReply::Backups),
            TrafficQuery::JoinCheck(token) => Ok(TrafficReply::JoinCheck(self.0.ctx.join_checks.get(token))),
        }
    }

    /// Runs a search on a blocking thread.
    async fn search(
        &self,
        search: impl FnOnce(&Self) -> Result<TrafficReply, pangolin_storage::StorageError> + Send + 'static,
    ) -> anyhow::Result<TrafficReply> {
        let this = self.clone();
        let permit = Arc::clone(&self.0.searches).acquire_owned().await;
        let reply = task::spawn_blocking(move || {
            let _permit = permit;
            search(&this)
        });
        Ok(reply.await??)
    }

    fn tunnel(&self, site: SiteId) -> FoundTunnel {
        let NodeContext { node, reports, .. } = &self.0.ctx;
        FoundTunnel {
            is_alive: reports.tunnels_to(site).contains(node),
            is_over_tls: self.0.layers.get().is_some_and(|(_, control)| control.is_over_tls(site)),
            round_trip_ms: reports.snapshot().distances(site, clock::steady()).get(node).copied(),
        }
    }
}

/// Returns whether a request is for the name of a disabled resource whose log is off. The edge treats that name as
/// unpublished, or passes it to a wildcard.
fn has_unlogged_name(state: &ClusterState, entry: &LoggedRequest) -> bool {
    let served = entry.resource.and_then(|id| state.resources().get(&id));
    if served.is_some_and(|resource| resource.names().any(|host| host.as_str() == &*entry.host)) {
        return false;
    }
    let named = entry.host.parse().ok().and_then(|host| state.resource_for(&host));
    named.and_then(|resource| state.resource_spec(resource.id)).is_some_and(|spec| !spec.request_log)
}

impl Handler for Traffic {
    fn request(&self, _: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move {
            let query = serde_json::from_slice(&body).map_err(Refusal::undecodable)?;
            let reply = self.reply(query).await.map_err(Refusal::because)?;
            let encoded = task::spawn_blocking(move || serde_json::to_vec(&reply)).await;
            encoded.map_err(Refusal::because)?.map(Bytes::from).map_err(Refusal::because)
        })
    }
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    super::uptime::fuzz(bytes);
    if let Ok(TrafficQuery::Requests { filter, from, limit }) = serde_json::from_slice(bytes) {
        let _ = RequestLog::new(Timestamp(1), 1000).search(&filter, from, limit);
    }
    if let Ok(TrafficReply::Usage(found)) = serde_json::from_slice(bytes) {
        for counts in found.sums.groups.values() {
            let _ = counts.latency_us(95);
        }
    }
}
