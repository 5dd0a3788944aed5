//! The transport over the connections between nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pangolin_core::NodeId;
use pangolin_host::task;
use pangolin_peer::{Handler, Refusal, Service};
use tokio::{
    runtime::Handle,
    task::{AbortHandle, JoinSet},
};
use tracing::debug;

use super::{
    Bus, INTERVAL,
    message::{Header, Message, Position},
    progress::Transport,
};

/// How long the delivery of a message can take, also of the whole live state over a slow connection.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

impl Bus {
    /// Sends changes to the nodes that don't get them through Valkey, at most one message at a time to each.
    pub(super) async fn send_directly(self: &Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut latest = BTreeMap::<NodeId, AbortHandle>::new();
        loop {
            self.ctx.peers.beat(INTERVAL).await;
            while tasks.try_join_next().is_some() {}
            latest.retain(|_, task| !task.is_finished());
            let mut nodes = self.nodes();
            self.progress.lock().retain(|node| nodes.contains(node));
            self.sites.lock().retain(|node, _| nodes.contains(node));
            // A node without a report has not started yet.
            let has_report = |node| self.ctx.reports.look_at(node, |_| ()).is_some();
            nodes.retain(|node| {
                *node != self.ctx.node && !self.ctx.peers.is_suspect(*node) && has_report(*node)
            });
            self.status.set_direct(
                nodes.iter().copied().filter(|node| !self.is_on_valkey(*node)).collect::<BTreeSet<_>>(),
            );
            let now = self.now();
            let changed = self.changed();
            for node in nodes {
                let since = self.progress.lock().direct_since(node, now, changed);
                if let Some(since) = since.filter(|_| !latest.contains_key(&node)) {
                    let bus = Arc::clone(self);
                    let send = async move {
                        if let Err(error) = bus.send(node, since).await {
                            debug!(%node, error = error.to_string(), "failed to send the live state, trying again");
                        }
                    };
                    latest.insert(node, tasks.spawn(task::boxed(send)));
                }
            }
        }
    }

    async fn send(&self, node: NodeId, since: Position) -> anyhow::Result<()> {
        let body = serde_json::to_vec(&self.message(since))?;
        let response = self.ctx.peers.request(node, Service::Bus, body.into(), DELIVERY_TIMEOUT).await;
        let header: Header = serde_json::from_slice(&response?)?;
        self.progress.lock().receive_response(&Header { node_id: node, ..header });
        Ok(())
    }
}

/// Receives the direct messages of other nodes.
pub struct BusHandler {
    /// The bus.
    pub bus: Arc<Bus>,
    /// Reads the messages, because a long one would delay Raft on the runtime of the connections.
    pub runtime: Handle,
}

impl Handler for BusHandler {
    fn request(&self, from: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        let bus = Arc::clone(&self.bus);
        let receive = self.runtime.spawn(task::boxed(async move {
            let mut message: Message = serde_json::from_slice(&body)?;
            message.header.node_id = from;
            bus.receive(message, Transport::Direct);
            let response = bus.progress.lock().header(0, 0);
            serde_json::to_vec(&response).map(Bytes::from)
        }));
        Box::pin(async { receive.await.map_err(Refusal::because)?.map_err(Refusal::because) })
    }
}
