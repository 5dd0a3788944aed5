//! Follows the settings: passes the lists to the edge, and keeps them up to date.
//!
//! This needs no leader. When a URL is due, the node with the lowest ID downloads it, and the others copy its result. Each further node
//! waits a little longer, and so downloads only if those before it have not reached the server. After a response without a list, all
//! nodes pause, because servers ban clients that ask too often.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use anyhow::{anyhow, ensure};
use pangolin_core::{
    NodeId, Timestamp,
    access::bans::has_shrunk,
    model::{
        BlockListSpec,
        block_lists::{BlockListSeen, BlockListVersion},
    },
    values::{CollectMap, codec},
};
use pangolin_edge::Edge;
use pangolin_host::task::spawn_blocking;
use pangolin_http::Backoff;
use pangolin_peer::Service;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    BlockLists, ListId,
    download::{DownloadError, download},
    store::{StoredList, Wanted, lists_to_apply},
};
use crate::{
    node::{clock, keys::Keys},
    serving::shared_files::{Activation, FileContent as _, run_until_changed},
};

/// How often a node checks its lists.
const TICK: Duration = Duration::from_secs(1);
/// The same without lists, when there are only files to delete.
const IDLE_TICK: Duration = Duration::from_secs(30);
/// How much later than the node before it a node downloads a list.
const TURN: Duration = Duration::from_secs(5);
/// Pauses of a node that has not reached the server.
const DOWNLOAD_BACKOFF: Backoff = Backoff { first: Duration::from_secs(300), max: Duration::from_secs(3600) };
/// Longest pause of another node that this one adopts. The clock of that node can be wrong.
const ADOPTED_PAUSE_MAX: Duration = Duration::from_secs(8 * 86_400);
/// Pause after a failed copy.
const COPY_PAUSE: Duration = Duration::from_secs(5);
/// Timeout for a copy: enough for the longest list at 1 Mbit/s.
const COPY_TIMEOUT: Duration = Duration::from_secs(20);

/// This node's attempts to get a newer version of a list.
struct Attempts {
    /// Since when the node knows that the list is due.
    due_since: Option<Instant>,
    next_download: Instant,
    next_copy: Instant,
    /// Failed downloads in a row.
    failures: u32,
    error: Option<String>,
    /// Until when no node asks the server. Each node repeats this in its report, so that it outlasts the restart of another one.
    paused_until: Option<Timestamp>,
}

impl Default for Attempts {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            due_since: None,
            next_download: now,
            next_copy: now,
            failures: 0,
            error: None,
            paused_until: None,
        }
    }
}

impl Attempts {
    /// Adopts the longest pause of the other nodes with its cause, and forgets one that has ended.
    fn follow_pauses<'a>(&mut self, others: impl Iterator<Item = &'a BlockListSeen>, now: Timestamp) {
        let is_current = |until: &Timestamp| *until > now && until.since(now) <= ADOPTED_PAUSE_MAX;
        self.paused_until = self.paused_until.filter(is_current);
        for seen in others {
            if seen.paused_until.filter(is_current) > self.paused_until {
                self.paused_until = seen.paused_until;
                self.error.clone_from(&seen.error);
            }
        }
    }
}

/// The task of a data node.
pub(crate) struct BlockListTask {
    lists: BlockLists,
    keys: Keys,
    edge: Edge,
    attempts: BTreeMap<ListId, Attempts>,
    /// The sources and versions of the lists that the edge has.
    published: Vec<(ListId, Option<BlockListVersion>)>,
}

impl BlockListTask {
    /// Creates the task, and passes the stored lists to the edge.
    pub(crate) fn new(lists: BlockLists, keys: Keys, edge: Edge) -> Self {
        let wanted = StoredList::wanted_in(&lists.ctx.cluster.state());
        let mut task = Self { lists, keys, edge, attempts: BTreeMap::new(), published: Vec::new() };
        task.publish(&wanted);
        task
    }

    /// Runs until shutdown.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let cluster = self.lists.ctx.cluster.clone();
        let following = async {
            loop {
                let wanted = StoredList::wanted_in(&cluster.state());
                run_until_changed::<StoredList>(&cluster, &wanted, Box::pin(self.follow(&wanted))).await;
            }
        };
        shutdown.run_until_cancelled(Box::pin(following)).await;
        Ok(())
    }

    async fn follow(&mut self, wanted: &Wanted) -> Infallible {
        self.attempts.retain(|id, _| wanted.contains_key(id));
        loop {
            self.publish(wanted);
            for (id, spec) in wanted {
                self.update(id, spec).await;
                self.publish(wanted);
            }
            self.lists.store.delete_unused(&self.lists.ctx.cluster).await;
            self.lists.ctx.peers.beat(if wanted.is_empty() { IDLE_TICK } else { TICK }).await;
        }
    }

    /// Passes the lists to the edge, and their state to the report.
    fn publish(&mut self, wanted: &Wanted) {
        let versions: Vec<_> = wanted.keys().map(|id| (id.clone(), self.own_version(id))).collect();
        let selected = lists_to_apply(&self.lists.store, wanted);
        // Each change wakes all connections to ports.
        if versions != self.published {
            self.edge.bans().set_block_lists(selected);
        }
        let seen = versions.iter().map(|(id, version)| {
            let attempts = self.attempts.get(id);
            let error = attempts.and_then(|attempts| attempts.error.clone());
            let paused_until = attempts.and_then(|attempts| attempts.paused_until);
            (id.name.clone(), BlockListSeen { source: id.source, version: *version, error, paused_until })
        });
        let seen: BTreeMap<_, _> = seen.collect_map();
        self.lists
            .ctx
            .findings
            .block_lists
            .send_if_modified(|known| std::mem::replace(known, seen) != *known);
        self.published = versions;
    }

    fn own_version(&self, id: &ListId) -> Option<BlockListVersion> {
        self.lists.store.get(&id.file_name()).map(|list| list.version)
    }

    /// Returns what the other data nodes report about a list.
    fn seen_by_others(&self, id: &ListId) -> BTreeMap<NodeId, BlockListSeen> {
        let ctx = &self.lists.ctx;
        let reports = ctx.reports.snapshot();
        let others = reports.fresh(clock::steady()).filter(|(node, _)| *node != ctx.node);
        let seen = others.filter_map(|(node, report)| Some((node, report.block_lists.get(&id.name)?)));
        seen.filter(|(_, seen)| seen.source == id.source)
            .map(|(node, seen)| (node, seen.clone()))
            .collect_map()
    }

    /// Copies or downloads a newer version, if there is one and it is the turn of this node.
    async fn update(&mut self, id: &ListId, spec: &BlockListSpec) {
        let now = Instant::now();
        let own = self.own_version(id);
        let others = self.seen_by_others(id);
        let number = |version: Option<BlockListVersion>| version.map(|version| version.number);
        let newest = others
            .iter()
            .filter(|(_, seen)| number(seen.version) > number(own))
            .max_by_key(|(_, seen)| seen.version);
        let attempts = self.attempts.entry(id.clone()).or_default();
        attempts.follow_pauses(others.values(), clock::now());
        let result = if let Some((node, _)) = newest {
            if now < attempts.next_copy {
                return;
            }
            attempts.next_copy = now + COPY_PAUSE;
            self.copy(*node, id).await
        } else {
            let age = own.map(|own| clock::now().since(own.read_at).max(own.read_at.since(clock::now())));
            if spec.url.is_none()
                || attempts.paused_until.is_some()
                || age.is_some_and(|age| age < spec.interval())
            {
                attempts.due_since = None;
                return;
            }
            // A node without a copy first waits for the reports of the others.
            let turns = others.range(..self.lists.ctx.node).count() + usize::from(own.is_none());
            let turn = *attempts.due_since.get_or_insert(now) + TURN * turns as u32;
            if now < turn.max(attempts.next_download) {
                return;
            }
            attempts.next_download = now + DOWNLOAD_BACKOFF.doubled(attempts.failures).min(spec.interval());
            attempts.failures = attempts.failures.saturating_add(1);
            self.download(id, spec, own).await
        };
        self.record(id, spec, result);
    }

    fn record(&mut self, id: &ListId, spec: &BlockListSpec, result: anyhow::Result<BlockListVersion>) {
        let attempts = self.attempts.entry(id.clone()).or_default();
        match result {
            Ok(version) => {
                info!(list = %id.name, networks = version.networks, "updated a block list");
                // With a wrong clock, a new version seems to be due immediately.
                *attempts =
                    Attempts { next_download: Instant::now() + spec.interval() / 2, ..Attempts::default() };
            }
            Err(error) => {
                if let Some(pause) =
                    error.downcast_ref().and_then(|error: &DownloadError| error.pause(spec.interval()))
                {
                    attempts.paused_until = Some(clock::now() + pause);
                    attempts.next_download = Instant::now() + pause;
                }
                let error = error.to_string();
                if attempts.error.as_ref() != Some(&error) {
                    warn!(list = %id.name, error, "failed to update a block list; its last good version still applies");
                }
                attempts.error = Some(error);
            }
        }
    }

    async fn copy(&self, node: NodeId, id: &ListId) -> anyhow::Result<BlockListVersion> {
        let ctx = &self.lists.ctx;
        let response =
            ctx.peers.request(node, Service::BlockLists, codec::encode(id)?.into(), COPY_TIMEOUT).await;
        let body = response.map_err(|error| {
            anyhow!("can't copy it from {}: {error}", ctx.cluster.state().node_name(node))
        })?;
        let list = spawn_blocking(move || StoredList::decode(&body)).await??;
        ensure!(list.id == *id, "another node has sent the wrong list");
        self.keep(list).await
    }

    async fn download(
        &self,
        id: &ListId,
        spec: &BlockListSpec,
        own: Option<BlockListVersion>,
    ) -> anyhow::Result<BlockListVersion> {
        let networks = download(&self.keys, &id.name, spec).await?;
        let count = networks.len() as u64;
        if let Some(own) = own.filter(|own| has_shrunk(own.networks, count)) {
            return Err(DownloadError::Shrunk { before: own.networks, after: count }.into());
        }
        let number = own.map_or(0, |own| own.number) + 1;
        self.keep(StoredList::new(id.clone(), number, clock::now(), networks)).await
    }

    async fn keep(&self, list: StoredList) -> anyhow::Result<BlockListVersion> {
        self.lists.ctx.cluster.directory().check()?;
        let version = list.version;
        let store = Arc::clone(&self.lists.store);
        let added = spawn_blocking(move || list.add_to(&store, Activation::Immediate)).await?;
        added.map_err(|error| anyhow!("can't store it: {error}"))?;
        Ok(version)
    }
}
