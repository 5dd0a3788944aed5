//! Tells a copy of a node, such as a cloned virtual machine, from a node that has restarted or moved.
//!
//! Both have the key of the node. The node is the program that responds at the address in the plan. Another one is
//! accepted only while nothing responds there.

use std::{net::SocketAddr, time::Duration};

use pangolin_core::model::record::Digest;
use tokio::time::timeout;

use crate::{
    hello::{Hello, Lane},
    link::Link,
    refusal::{Refusal, RefusalCode},
    shared::Shared,
};

/// How long the program at a node's address can take to respond. A restart or a move waits at most this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(900);

/// Refuses a connection from `remote` if another program of the same node still responds.
pub(crate) async fn check(
    shared: &Shared,
    hello: &Hello,
    spki: &Digest,
    remote: SocketAddr,
) -> Result<(), Refusal> {
    let node = hello.from.node;
    let instance = hello.program.instance;
    // Other lineages and keys are refused with their own reasons.
    if shared.me().is_none_or(|me| me.lineage != hello.from.lineage) {
        return Ok(());
    }
    let is_copy = match shared.link(node) {
        Some(link) => link.has_key(spki) && link.reaches_other_than(instance, RESPONSE_TIMEOUT).await,
        None => node == shared.node,
    };
    if !is_copy {
        return Ok(());
    }
    // A copy can try several times before it stops.
    if shared.last_copy.lock().replace((node, instance)) != Some((node, instance)) {
        tracing::warn!(%node, copy = %remote.ip(), "refused a copy of a node, because the original is running");
    }
    Err(Refusal::new(
        RefusalCode::SameIdentity,
        format!("node {node} still responds at its address: two programs run with the same identity"),
    ))
}

/// Whether a program responds as this node at its address in the plan.
pub(crate) async fn original_responds(shared: &Shared) -> bool {
    let Some(link) = shared.own_peer().map(|own| Link::new(shared.node, &own)) else { return false };
    let dialled = timeout(RESPONSE_TIMEOUT, link.dial(shared, Lane::Control)).await;
    matches!(dialled, Ok(Err(Refusal { code: RefusalCode::SameIdentity, .. })))
}

/// Waits until another node has accepted this one, or each has been tried. Never returns in a copy.
pub(crate) async fn wait_for_acceptance(shared: &Shared) {
    let mut seen = shared.seen.subscribe();
    let others = shared.links().len();
    let tried = seen.wait_for(|seen| seen.len() >= others || seen.values().any(|node| node.alive));
    // A node that is cut off starts, too.
    let _ = timeout(RESPONSE_TIMEOUT, tried).await;
    if shared.is_copy.is_cancelled() {
        std::future::pending::<()>().await;
    }
}
