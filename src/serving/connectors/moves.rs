//! Moves the tunnel of a connector that has only one, as soon as the node with the tunnel fails. The node with the
//! control socket of the connector does this. [`TunnelMover`] selects the next node. If many tunnels move, they do so
//! in small groups, because the next node has to keep up with the handshakes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    NodeId, SiteId,
    decide::{ClusterView, TunnelMover},
    plan::TunnelPlan,
};
use pangolin_tunnel::control::ControlService;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::node::{NodeContext, clock, pace::rest_after};

/// How often all sites are checked without an event: a tunnel that fails to open causes none.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two groups of moves.
const GROUP_INTERVAL: Duration = Duration::from_millis(100);
/// Tunnels that move to one node at a time. WireGuard accepts 100 handshakes a second without a cookie, and several nodes
/// can move tunnels to the same one.
const GROUP_MAX: usize = 4;

/// Moves tunnels before the leader changes the plan.
pub struct TunnelMoves {
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// The control sockets of connectors.
    pub control: Arc<ControlService>,
    /// The current tunnel plan.
    pub plan: watch::Receiver<Arc<TunnelPlan>>,
}

impl TunnelMoves {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. Failed moves are tried again.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), std::convert::Infallible> {
        let mut followed = BTreeMap::new();
        let mut peers = self.ctx.peers.seen();
        let mut reports = self.ctx.reports.changes();
        let mut attached = self.control.attached();
        loop {
            peers.mark_unchanged();
            reports.mark_unchanged();
            // Borrowed only for the copy, to avoid a deadlock with a socket that opens during `move_tunnels`.
            let here = attached.borrow_and_update().clone();
            let began = Instant::now();
            let wait = self.move_tunnels(&mut followed, &here);
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(rest_after(began.elapsed())) => {}
            }
            let changed = async {
                tokio::select! {
                    Ok(()) = attached.changed() => {}
                    Ok(()) = self.plan.changed() => {}
                    Ok(()) = peers.changed(), if !followed.is_empty() => {}
                    Ok(()) = reports.changed(), if !followed.is_empty() => {}
                    else => std::future::pending().await,
                }
            };
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = changed => {}
                () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
            }
        }
    }

    /// Whether this node reaches enough others to rely on its own observations.
    fn reaches_half(&self) -> bool {
        let seen = self.ctx.peers.seen();
        let seen = seen.borrow();
        is_half(seen.values().filter(|seen| seen.alive).count(), seen.len())
    }

    /// Checks every site whose control socket is here, and moves tunnels if necessary. Returns the time until the next
    /// check, or none if no site needs one.
    fn move_tunnels(
        &mut self,
        followed: &mut BTreeMap<SiteId, TunnelMover>,
        attached: &BTreeSet<SiteId>,
    ) -> Option<Duration> {
        let plan = self.plan.borrow_and_update().clone();
        followed.retain(|site, _| attached.contains(site));
        if !followed.is_empty() && !self.reaches_half() {
            return Some(CHECK_INTERVAL);
        }
        let mut awaited: BTreeMap<NodeId, usize> = BTreeMap::new();
        for mover in followed.values().filter(|mover| mover.waits()) {
            *awaited.entry(mover.end()).or_default() += 1;
        }
        let mut turns: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut waiting = false;
        for site in attached.iter().filter_map(|site| plan.sites.get(site)) {
            let carrying = self.ctx.reports.tunnels_to(site.site);
            let view = ClusterView {
                own: self.ctx.node,
                now: clock::steady(),
                suspect: &|node| self.ctx.peers.is_suspect(node),
                carried: &|node| carrying.contains(&node),
                applied: &|node, revision| {
                    node == self.ctx.node
                        || self.ctx.reports.look_at(node, |report| report.applied >= revision) == Some(true)
                },
                awaited: &|node| awaited.get(&node).copied().unwrap_or_default(),
            };
            if followed.get(&site.site).is_none_or(|mover| !mover.is_of(site)) {
                let at = self.ctx.cluster.state().revision();
                match TunnelMover::begin(site, at, &view) {
                    Some(mover) => drop(followed.insert(site.site, mover)),
                    None => drop(followed.remove(&site.site)),
                }
            }
            let Some(mover) = followed.get_mut(&site.site) else { continue };
            let from = mover.end();
            let Some((to, reason)) = mover.next_move(site, &view) else { continue };
            let turn = turns.entry(to).or_default();
            if *turn >= GROUP_MAX {
                waiting = true;
                continue;
            }
            if self.control.move_to(site.site, to) {
                *turn += 1;
                info!(site = %site.site, %from, %to, reason, "moving a tunnel ahead of the plan");
            }
            mover.record_move(to, view.now);
        }
        match followed.is_empty() {
            true => None,
            false if waiting => Some(GROUP_INTERVAL),
            false => Some(CHECK_INTERVAL),
        }
    }
}

/// Whether a node that reaches `reached` of `others` is part of at least half of the cluster, itself included. An isolated
/// node would move working tunnels to itself. Connectors that have lost their tunnel request another one themselves.
fn is_half(reached: usize, others: usize) -> bool {
    2 * (reached + 1) > others
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolated_node_moves_no_tunnels() {
        let cases = [
            (0, 0, true),
            (0, 1, true),
            (1, 1, true),
            (0, 2, false),
            (1, 2, true),
            (0, 4, false),
            (1, 4, false),
            (2, 4, true),
        ];
        for (reached, others, expected) in cases {
            assert_eq!(is_half(reached, others), expected, "{reached} of {others}");
        }
    }
}
