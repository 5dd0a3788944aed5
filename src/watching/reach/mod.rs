//! Collects evidence about whether visitors reach this node. `pangolin_core::decide::reach` judges it.
//!
//! The edge and the DNS server note who arrives at each of the `ports`, and `inside` decides who has come from outside. If nobody
//! has, or something has changed, this task asks a connector of one of a few `sites` to try the port. Each port has a `record`,
//! which says when that is due, and the `budget` limits the traffic. `checks` combines them, and this file does the I/O.
//! While a port fails, `served` looks for visitors on open connections.

mod budget;
mod checks;
mod inside;
mod ports;
mod record;
mod served;
mod sites;

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::join, stream::FuturesUnordered};
use pangolin_api::{TrafficQuery, TrafficReply};
use pangolin_core::model::{
    cluster::inquiry::{AttemptResult, Inquiry, InquiryResult},
    reach::{PortUse, ReachReport},
};
use pangolin_dns::DnsServer;
use pangolin_edge::Edge;
use pangolin_tunnel::TunnelLayer;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{
    checks::{Checks, Round},
    inside::Inside,
    sites::Surroundings,
};
use super::traffic::Traffic;
use crate::node::{NodeContext, clock};

/// Time between two updates.
const TICK: Duration = Duration::from_secs(1);
/// The result of an attempt can be here before a busy edge has accepted it. So the node looks this often, with this pause.
const ARRIVAL_LOOKS: u32 = 10;
const ARRIVAL_PAUSE: Duration = Duration::from_millis(50);
/// How long a person's request waits for the attempts: less than another node waits for the response.
const ASK_TIMEOUT: Duration = Duration::from_millis(2500);
/// Most ports in the requests of people that wait.
const ASKED_MAX: usize = 256;

/// The uses of ports whose attempts people wait for.
#[derive(Debug, Default)]
struct Waiting {
    /// Those that the task has not seen yet.
    new: BTreeSet<PortUse>,
    /// Those whose attempts have not ended.
    pending: BTreeSet<PortUse>,
}

/// The requests of people for current evidence. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ReachRequests {
    waiting: watch::Sender<Waiting>,
    wake: Arc<Notify>,
}

impl ReachRequests {
    /// Lets connectors try the ports with these uses. Returns whether the report of this node contains the results.
    pub(crate) async fn try_ports(&self, uses: &[PortUse]) -> bool {
        self.waiting.send_modify(|waiting| {
            let room = ASKED_MAX.saturating_sub(waiting.new.len());
            waiting.new.extend(uses.iter().take(room));
        });
        self.wake.notify_one();
        let mut waiting = self.waiting.subscribe();
        let are_done = |waiting: &Waiting| {
            uses.iter().all(|usage| !waiting.new.contains(usage) && !waiting.pending.contains(usage))
        };
        timeout(ASK_TIMEOUT, waiting.wait_for(are_done)).await.is_ok()
    }
}

/// The task that collects the evidence of a data node.
pub struct ReachTask {
    /// The node.
    pub ctx: NodeContext,
    /// Its edge.
    pub edge: Edge,
    /// Its DNS server.
    pub dns: DnsServer,
    /// Its tunnels.
    pub tunnel: TunnelLayer,
    /// Sends inquiries to the nodes with the control sockets.
    pub traffic: Traffic,
    /// Whether Traefik has the public port for HTTPS.
    pub is_behind_traefik: bool,
}

impl ReachTask {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. Ports that are not reached are the result.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut checks = Checks::new(clock::steady());
        let checking = async {
            loop {
                let inside = self.update(&mut checks);
                let has_result = match checks.next_round(clock::steady()) {
                    Some(round) => self.run_round(&mut checks, &round, &inside).await,
                    None => false,
                };
                if !has_result {
                    tokio::select! {
                        () = self.ctx.peers.beat(TICK) => {}
                        () = self.ctx.reach.wake.notified() => {}
                    }
                }
            }
        };
        shutdown
            .run_until_cancelled(join(checking, served::watch(&self.ctx, &self.edge, &self.tunnel)))
            .await;
        Ok(())
    }

    /// Updates the evidence, and passes it to the next report.
    fn update(&self, checks: &mut Checks) -> Inside {
        let ctx = &self.ctx;
        let state = ctx.cluster.effective_state();
        let seen = ctx.reports.snapshot();
        let now = clock::steady();
        let inside = Inside::read(&state);
        // The ports of a node that starts or stops are closed on purpose. Without `node.check_ports`, it has none.
        let own = seen.last(ctx.node).filter(|own| own.serving == Some(true) && !own.stopping);
        let mut floating = state.published_floating();
        floating.retain(|address| {
            state.topology().floating_address(*address).is_some_and(|known| known.holder == Some(ctx.node))
                && ctx.findings.floating_on_host.borrow().contains(address)
        });
        let owners = own.map(|own| ports::published(&state, &own.closed_ports)).unwrap_or_default();
        let all = own.map(|own| ports::all(&own.public_ports, &floating, &owners)).unwrap_or_default();
        checks.set_ports(&all, owners);
        self.note_arrivals(checks, &inside);
        let report: ReachReport =
            checks.update(Surroundings { node: ctx.node, state: &state, seen: &seen, inside: &inside, now });
        ctx.findings.steady_visitors.send_replace(checks.steady_visitors(now));
        ctx.findings.reach.send_if_modified(|known| std::mem::replace(known, report) != *known);
        ctx.reach.waiting.send_modify(|waiting| {
            checks.ask(&std::mem::take(&mut waiting.new), now);
            waiting.pending = checks.pending(now);
        });
        inside
    }

    fn note_arrivals(&self, checks: &mut Checks, inside: &Inside) {
        checks.note_arrivals(&self.edge.arrivals().take(), inside);
        checks.note_arrivals(&self.dns.arrivals().take(), inside);
    }

    /// Returns whether the connector has responded.
    async fn run_round(&self, checks: &mut Checks, round: &Round, inside: &Inside) -> bool {
        let results = self.inquire(round).await;
        let responded = round
            .ports
            .iter()
            .zip(results.iter().flatten())
            .filter(|(_, result)| **result == AttemptResult::Responded);
        let (hidden, visible): (Vec<_>, Vec<_>) = responded
            .map(|(port, _)| *port)
            .partition(|port| self.is_behind_traefik && port.usage == PortUse::Https);
        if self.ctx.cluster.state().trusts_checks_of(round.site) {
            hidden.into_iter().for_each(|port| checks.believe(port, clock::steady()));
        }
        for _ in 0..ARRIVAL_LOOKS {
            self.note_arrivals(checks, inside);
            if visible.iter().all(|port| checks.has_seen(round, *port)) {
                break;
            }
            sleep(ARRIVAL_PAUSE).await;
        }
        checks.finish(round, results.as_deref(), clock::steady());
        results.is_some()
    }

    /// Asks the connector through every node with a control socket, because some might have lost it. Returns the first results.
    async fn inquire(&self, round: &Round) -> Option<Vec<AttemptResult>> {
        let inquiry = Inquiry::Attempts(round.ports.iter().copied().map(ports::attempt).collect());
        let seen = self.ctx.reports.snapshot();
        let nodes =
            seen.fresh(clock::steady()).filter(|(_, report)| report.connectors.contains_key(&round.site));
        let ask = |(node, _)| self.traffic.ask(node, TrafficQuery::Inquiry(round.site, inquiry.clone()));
        let mut replies: FuturesUnordered<_> = nodes.map(ask).collect();
        while let Some(reply) = replies.next().await {
            if let Ok(TrafficReply::Inquiry(Some(InquiryResult::Attempts(results)))) = reply
                && results.len() == round.ports.len()
            {
                return Some(results);
            }
        }
        None
    }
}
