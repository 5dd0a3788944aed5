//! The floating addresses on a data node.
//!
//! The leader assigns each address ([`pangolin_core::decide::floating`]). Here, every node prepares for all of them, and reports
//! whether it could hold each. `address` follows one address: `local` puts it on an interface with a short lifetime, `neighbours`
//! announces it on a shared network, and `router` directs it at a provider, but only in an epoch that a leader has just confirmed.

mod address;
mod frames;
mod interface;
mod local;
mod neighbours;
mod router;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::IpAddr,
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use pangolin_core::{
    ClusterState,
    decide::floating::{FloatingView, LINK_HANDOVER},
    model::floating::{FloatingDriver, FloatingReport},
    values::CollectMap,
};
use pangolin_edge::Edge;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub(crate) use self::interface::host_networks;
use self::{address::FollowedAddress, frames::Claim};
use crate::node::{NodeContext, clock, config::Config, keys::Keys};

/// How long a node that stops waits for a provider to move its addresses.
const PROVIDER_HANDOVER: Duration = Duration::from_secs(20);

/// Follows all floating addresses.
pub struct FloatingTask {
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// Its configuration.
    pub config: Config,
    /// Decrypts the tokens of providers.
    pub keyring: Keys,
    /// Serves the visitors.
    pub edge: Edge,
    /// The runtime of the edge.
    pub traffic: Handle,
}

/// Returns the addresses with the names of their drivers.
fn drivers(state: &ClusterState) -> BTreeMap<IpAddr, &'static str> {
    state.topology().floating_addresses().map(|(address, known)| (address, known.driver.name())).collect_map()
}

impl FloatingTask {
    /// Runs until shutdown, and then removes the addresses from this host.
    ///
    /// # Errors
    /// None. Each failure is reported for its address.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut states = self.ctx.cluster.watch();
        let mut started = BTreeSet::new();
        let mut following = FuturesUnordered::new();
        loop {
            let state = states.borrow_and_update().clone();
            for (address, known) in
                state.topology().floating_addresses().filter(|(address, _)| started.insert(*address))
            {
                following.push(Box::pin(self.follow(address, known.driver.clone())));
            }
            drop(state);
            let is_new = |state: &ClusterState| {
                state.topology().floating_addresses().any(|(address, _)| !started.contains(&address))
            };
            let added = async { states.wait_for(|state| is_new(state)).await.is_ok() };
            let ended = tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                true = added => continue,
                Some(ended) = following.next() => ended,
            };
            started.remove(&ended);
        }
    }

    /// Follows an address until it is removed, or gets another kind of driver.
    async fn follow(&self, address: IpAddr, driver: FloatingDriver) -> IpAddr {
        let mut states = self.ctx.cluster.watch();
        let ended = async {
            states.wait_for(|state| drivers(state).get(&address) != Some(&driver.name())).await.is_ok()
        };
        let followed = FollowedAddress::new(self, address, &driver);
        tokio::select! {
            () = followed.run() => {}
            true = ended => {}
        }
        if self.ctx.cluster.state().topology().floating_address(address).is_none() {
            self.edge.stop_listening_on_floating(address);
        }
        self.report(address, None, false);
        self.report_claim(address, None);
        address
    }

    /// Stores whether a host outside the cluster claims an address that this node holds.
    fn report_claim(&self, address: IpAddr, claim: Option<Claim>) {
        self.ctx.findings.floating_claims.send_modify(|all| match claim {
            Some(Claim { mac, .. }) => {
                if all.insert(address, mac).is_none() {
                    warn!(%address, "another host claims a floating address; see `pangolinctl status`");
                }
            }
            None => _ = all.remove(&address),
        });
    }

    /// Stores what this node reports about an address, and whether its interface has it. Returns whether the report has changed.
    fn report(&self, address: IpAddr, report: Option<FloatingReport>, has_address: bool) -> bool {
        let findings = &self.ctx.findings;
        findings
            .floating_on_host
            .send_if_modified(|all| if has_address { all.insert(address) } else { all.remove(&address) });
        findings.floating.send_if_modified(|all| match report {
            Some(report) => all.insert(address, report.clone()) != Some(report),
            None => all.remove(&address).is_some(),
        })
    }
}

/// Waits until other nodes have taken over the addresses of a node that stops. Its report must already say that it stops.
pub async fn hand_over(ctx: &NodeContext) {
    let began = Instant::now();
    loop {
        let state = ctx.cluster.state();
        let seen = ctx.reports.snapshot();
        let on_host = ctx.findings.floating_on_host.borrow().clone();
        let movable = FloatingView::all(&state, &seen, clock::steady()).filter(|view| {
            on_host.contains(&view.address)
                && view.candidates().chain(view.reserves()).any(|node| node != ctx.node)
        });
        let limit = |view: FloatingView<'_>| match view.known.driver {
            FloatingDriver::Link => 2 * LINK_HANDOVER,
            _ => PROVIDER_HANDOVER,
        };
        match movable.map(limit).max() {
            None => return,
            Some(limit) if began.elapsed() >= limit => {
                return warn!(
                    "this node stops although no other node has taken over all its floating addresses"
                );
            }
            Some(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}
