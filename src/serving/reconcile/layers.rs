//! Applies the plan of this node to DNS, tunnels and the edge: always the whole plan, after each change and periodically.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use pangolin_core::{
    ClusterState, NodeId, Revision, SiteId, TargetId,
    model::{Kind, observation::TargetHealth},
    plan::{EdgePlan, Plan, PlannedCertificate, Planner, TunnelPlan},
    values::BoxError,
};
use pangolin_dns::{CookieSecret, DnsServer, Secret};
use pangolin_edge::Edge;
use pangolin_host::clock::next_beat;
use pangolin_peer::keys::Keyring;
use pangolin_raft::CONTACT_LOST;
use pangolin_tunnel::{StreamUse, TunnelLayer, control::ControlService};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};
use zeroize::Zeroizing;

use crate::{
    node::{
        VisitorContext, clock,
        keys::Keys,
        pace::{Pacer, rest_after},
        seal,
    },
    serving::relay::changed_ports::ChangedPorts,
};

/// How often the plan is applied again although it has not changed.
const SLOW: Duration = Duration::from_secs(30);
/// How often every part of the plan is derived again. This takes a tenth of a second or more for 20,000 resources.
const REPAIR_INTERVAL: Duration = Duration::from_secs(600);
/// How often the contact with the leader is checked.
const CONTACT_EVERY: Duration = Duration::from_secs(1);
/// An isolated node detects this after at most this time. Until then, its DNS server returns challenge records from an
/// old state.
pub const ALONE_AFTER: Duration = CONTACT_LOST.saturating_add(CONTACT_EVERY);
/// How long one key encrypts session tickets: 6 hours.
const TICKET_PERIOD_MS: u64 = 6 * 3600 * 1000;

/// Label from which the keys of connectors' session tokens are derived.
pub const SESSION_TOKENS: &str = "connector session tokens";

/// The layers of this node.
pub struct Layers {
    /// This node and its connections to the cluster.
    pub ctx: VisitorContext,
    /// Decrypts private keys.
    pub keyring: Keys,
    /// DNS.
    pub dns: DnsServer,
    /// Tunnels.
    pub tunnel: TunnelLayer,
    /// The edge.
    pub edge: Edge,
    /// The tunnel plan, for the control channel.
    pub tunnel_plan: watch::Sender<Arc<TunnelPlan>>,
    /// The edge plan, for the dialer.
    pub edge_plan: Arc<ArcSwap<EdgePlan>>,
    /// The ports whose targets have changed, for the dialer.
    pub changed_ports: ChangedPorts,
    /// The revision that all layers have applied.
    pub reached: watch::Sender<Revision>,
}

impl Layers {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. A plan that a layer can't apply is tried again, with a warning.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), std::convert::Infallible> {
        let mut states = self.ctx.cluster.watch_effective();
        let mut keyrings = self.keyring.watch();
        let mut rollbacks = self.ctx.cluster.rollback();
        let mut stalled = self.ctx.cluster.stalled();
        let mut former = states.current();
        let mut planner = Planner::new(&former, self.ctx.node);
        let mut pacer = Pacer::default();
        let mut ended = Instant::now();
        let mut repaired = Instant::now();
        loop {
            keyrings.borrow_and_update();
            let began = Instant::now();
            // Before the state, so that the end of a loss is never used with an older one.
            let is_stalled = *stalled.borrow_and_update();
            let is_outdated = rollbacks.borrow_and_update().is_outdated() || is_stalled;
            // A deadline changes the plan without a new revision.
            let state = states.current();
            planner.update(&state);
            // Connectors' sockets also check their credentials, which the plan does not contain.
            let sites_changed =
                former.sites() != state.sites() || former.registrations() != state.registrations();
            if sites_changed {
                self.changed_ports.forget_deleted(&state);
            }
            former = state;
            // An outdated plan might admit visitors whose access was withdrawn.
            let closed = is_outdated.then(|| Plan { edge: EdgePlan::default(), ..planner.plan().clone() });
            let plan = closed.as_ref().unwrap_or(planner.plan());
            if self.apply_plan(plan, sites_changed, began.elapsed()).await && !is_outdated {
                self.ctx.progress.layers.send_replace(plan.revision);
            }
            let rest = pacer.rest_after(began - ended, began.elapsed());
            ended = Instant::now();
            if repaired.elapsed() >= REPAIR_INTERVAL {
                repaired = ended;
                if planner.repair() {
                    error!(revision = %former.revision(), "repaired an outdated part of the plan; please report this bug");
                    continue;
                }
            }
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = sleep(rest) => {}
            }
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                changed = states.changed() => if changed.is_err() { return Ok(()) },
                // Keys that could not be decrypted before might be readable now.
                _ = keyrings.changed() => {}
                Ok(()) = rollbacks.changed() => {}
                Ok(()) = stalled.changed() => {}
                () = sleep(SLOW) => {}
            }
        }
    }

    /// Returns false if a layer has rejected the whole plan. `planned` is the time that the plan took to calculate.
    async fn apply_plan(&self, plan: &Plan, sites_changed: bool, planned: Duration) -> bool {
        let mut is_applied = true;
        let revision = plan.revision;
        let began = Instant::now();
        self.ctx.reports.retain(&plan.peers.nodes.keys().copied().collect::<Vec<_>>());
        self.ctx.peers.set_plan(plan.peers.clone());
        if let Err(error) = self.dns.apply(revision, &plan.dns, &|secret| self.open_dns(secret)) {
            warn!(%revision, %error, "failed to apply the plan to DNS");
            is_applied = false;
        }
        let dns = began.elapsed();
        // WireGuard peers must exist before connectors receive them in the next step.
        if let Err(error) = self.tunnel.apply(revision, &plan.tunnel).await {
            warn!(%revision, %error, "failed to apply the plan to the tunnels");
            is_applied = false;
        }
        self.changed_ports.follow(&self.tunnel_plan.borrow(), &plan.tunnel, revision);
        // Within a second, this wakes the socket of every connector.
        if sites_changed || **self.tunnel_plan.borrow() != plan.tunnel {
            self.tunnel_plan.send_replace(Arc::new(plan.tunnel.clone()));
        }
        let open = |certificate: &PlannedCertificate| self.open(certificate);
        for problem in self.edge.apply(revision, &plan.edge, &open) {
            warn!(%revision, %problem, "failed to apply the plan to the edge");
        }
        self.edge.set_cluster(self.ctx.cluster.effective_state().cluster().map(|cluster| cluster.id));
        super::proofs::apply(&self.edge, &plan.edge.proofs, &self.keyring.now());
        self.edge_plan.store(Arc::new(plan.edge.clone()));
        self.reached.send_replace(revision);
        debug!(%revision, ?planned, ?dns, all = ?began.elapsed(), "applied the plan");
        is_applied
    }

    fn open_dns(&self, secret: Secret<'_>) -> Result<Vec<u8>, BoxError> {
        let opened = match secret {
            Secret::ZoneKey(zone, sealed) => self.keyring.now().open(sealed, &seal::zone_key(zone)),
            Secret::TransferKey(name, sealed) => self.keyring.now().open(sealed, &seal::transfer_key(name)),
        };
        opened.map(|secret| secret.to_vec()).map_err(BoxError::from)
    }

    fn open(&self, certificate: &PlannedCertificate) -> Result<Zeroizing<Vec<u8>>, BoxError> {
        self.keyring
            .now()
            .open(&certificate.key, &seal::certificate(&certificate.names))
            .map_err(BoxError::from)
    }
}

/// Updates the edge and DNS with facts that the log does not contain: health of targets, unreachable nodes and sites,
/// contact with the leader, and the keys of TLS session tickets, connectors' tokens and DNS cookies.
pub struct LiveUpdates {
    /// This node and its connections to the cluster.
    pub ctx: VisitorContext,
    /// This node's tunnels.
    pub tunnel: TunnelLayer,
    /// The edge.
    pub edge: Edge,
    /// DNS.
    pub dns: DnsServer,
    /// Uses the keys of connectors' session tokens.
    pub control: Arc<ControlService>,
    /// Source of the derived keys, which are the same on every node.
    pub keyring: Keys,
    /// Results of this node's own health checks.
    pub checked: watch::Receiver<BTreeMap<TargetId, TargetHealth>>,
}

impl LiveUpdates {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// None.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), std::convert::Infallible> {
        let mut changes = self.ctx.reports.changes();
        let mut peers = self.ctx.peers.seen();
        let mut tunnels = self.tunnel.seen();
        let mut known_health = BTreeMap::new();
        let mut known_sites = None;
        let mut carried = BTreeSet::new();
        let mut gone = BTreeSet::new();
        let mut stream_use = self.tunnel.stream_use();
        let mut known_stream_use = StreamUse::default();
        let mut states = self.ctx.cluster.watch_effective();
        let mut remote = RemoteSites::default();
        let mut period = None;
        let mut keyrings = self.keyring.watch();
        loop {
            let began = Instant::now();
            let mut health = self.ctx.reports.target_health();
            // For targets that this node reaches itself, its own results count: its visitors use the same path.
            health.extend(self.checked.borrow_and_update().iter().map(|(id, health)| (*id, *health)));
            if health != known_health {
                known_health.clone_from(&health);
                self.edge.set_target_health(health);
            }
            remote.update(states.current());
            let unreachable = self.unreachable_sites(&remote.ids);
            if known_sites.as_ref() != Some(&unreachable) {
                known_sites = Some(unreachable.clone());
                self.edge.set_unreachable(unreachable);
            }
            // Only once for each lost node, because it resets the selection of a path.
            let dead: BTreeSet<NodeId> = peers
                .borrow_and_update()
                .iter()
                .filter(|(_, seen)| !seen.alive)
                .map(|(node, _)| *node)
                .collect();
            dead.difference(&gone).for_each(|node| self.edge.forget_via(*node));
            gone = dead;
            // A copy, because the tunnel layer sends while it holds the lock that `is_closing` needs.
            let own_tunnels = tunnels.borrow_and_update().clone();
            let mut closing = BTreeSet::new();
            for (site, seen) in &own_tunnels {
                match (seen.alive, carried.contains(site)) {
                    (false, true) if self.tunnel.is_closing(*site) => drop(closing.insert(*site)),
                    (false, true) => {
                        self.edge.forget_local(*site);
                        carried.remove(site);
                    }
                    (true, false) => {
                        self.edge.prefer_local(*site);
                        carried.insert(*site);
                    }
                    (true, true) | (false, false) => {}
                }
            }
            if !closing.is_empty() {
                self.edge.renew_local(&closing);
            }
            self.drop_moved_tunnels();
            self.update_dns();
            let current = clock::now().0 / TICKET_PERIOD_MS;
            let rotated = keyrings.has_changed().unwrap_or(false);
            if period.replace(current) != Some(current) || rotated {
                let keyring = keyrings.borrow_and_update().clone();
                self.edge.set_ticket_keys(&ticket_keys(&keyring, current));
                self.control.set_token_keys(&keyring.derive(SESSION_TOKENS));
                self.dns.set_cookie_secrets(&cookie_secrets(&keyring));
            }
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = sleep(rest_after(began.elapsed())) => {}
            }
            loop {
                tokio::select! {
                    () = shutdown.cancelled() => return Ok(()),
                    Ok(()) = changes.changed() => {}
                    Ok(()) = self.checked.changed() => {}
                    Ok(()) = keyrings.changed() => keyrings.mark_changed(),
                    Ok(()) = peers.changed() => {}
                    Ok(()) = tunnels.changed() => {}
                    Ok(()) = states.changed() => if !remote.update(states.current()) {
                        self.update_dns();
                        continue;
                    },
                    Ok(()) = stream_use.changed() => {
                        let current = stream_use.borrow_and_update().clone();
                        self.edge.renew_local(&current.changed_since(&known_stream_use));
                        let stalled = current.stalled.difference(&known_stream_use.stalled);
                        stalled.for_each(|site| self.edge.forget_local(*site));
                        known_stream_use = current;
                        continue;
                    }
                    // A loss of contact causes no event.
                    () = tokio::time::sleep_until(next_beat(CONTACT_EVERY).into()) => {
                        self.update_dns();
                        continue;
                    }
                }
                break;
            }
        }
    }

    /// Drops tunnels that have moved to another node, and those of connectors that have announced their shutdown. Without
    /// this, they would look alive until their timeout.
    fn drop_moved_tunnels(&self) {
        let own: Vec<SiteId> = self
            .tunnel
            .seen()
            .borrow()
            .iter()
            .filter(|(_, seen)| seen.alive)
            .map(|(site, _)| *site)
            .collect();
        for site in self
            .ctx
            .reports
            .moved_tunnels(self.ctx.node, own.into_iter(), |node| self.ctx.peers.is_suspect(node))
        {
            self.tunnel.record_move(site);
        }
    }

    /// The sites to which no node has a live tunnel, as far as this node knows.
    fn unreachable_sites(&self, remote: &BTreeSet<SiteId>) -> BTreeSet<SiteId> {
        let reached = self.ctx.reports.reached_sites(|node| self.ctx.peers.is_suspect(node));
        let own = self.tunnel.seen();
        let own = own.borrow();
        let carries = |site: &SiteId| own.get(site).is_some_and(|seen| seen.alive);
        remote.iter().filter(|site| !reached.contains(*site) && !carries(site)).copied().collect()
    }

    /// Without contact to the leader, DNS answers from the last state. For names whose targets this node can't reach, it
    /// then returns the addresses of other nodes first.
    fn update_dns(&self) {
        let contact = self.ctx.cluster.status().has_leader_contact();
        self.dns.set_leader_contact(contact);
        let mut own = Vec::new();
        let mut names = BTreeSet::new();
        if !contact {
            let state = self.ctx.cluster.effective_state();
            let tunnels = self.tunnel.seen();
            let tunnels = tunnels.borrow();
            let local = |site| state.local_nodes(site);
            let near =
                |site| local(site).is_some_and(|nodes| nodes.is_empty() || nodes.contains(&self.ctx.node));
            let reached = |site| near(site) || tunnels.get(&site).is_some_and(|seen| seen.alive);
            own = state
                .nodes()
                .get(&self.ctx.node)
                .map(|node| node.spec.public_addresses.clone())
                .unwrap_or_default();
            let unreachable = state
                .resources()
                .values()
                .filter(|resource| !state.targets_of(resource.id).any(|target| reached(target.site)));
            names = unreachable.flat_map(|resource| resource.names()).cloned().collect();
        }
        if let Err(error) = self.dns.put_last(own, names) {
            warn!(%error, "failed to update the order of addresses in DNS answers");
        }
    }
}

/// The sites that nodes reach through tunnels.
#[derive(Default)]
struct RemoteSites {
    state: Arc<ClusterState>,
    ids: BTreeSet<SiteId>,
}

impl RemoteSites {
    /// Returns whether the settings of a site have changed.
    fn update(&mut self, state: Arc<ClusterState>) -> bool {
        let changed = self.state.spec_changes(&state).any(|change| change.key.kind() == Kind::Site);
        if changed {
            self.ids =
                state.sites().keys().filter(|site| state.local_nodes(**site).is_none()).copied().collect();
        }
        self.state = state;
        changed
    }
}

/// The keys of a period. The first one encrypts. Keys of the next period are included for nodes whose clocks are ahead, and
/// keys from every KEK in use, because nodes switch to another KEK at different times.
fn ticket_keys(keyring: &Keyring, period: u64) -> Vec<Zeroizing<[u8; 32]>> {
    [period, period.wrapping_sub(1), period + 1]
        .iter()
        .flat_map(|period| keyring.derive(&format!("session tickets|{period}")))
        .collect()
}

/// The secrets of DNS cookies. The first one creates cookies; all are accepted, as with tickets.
pub fn cookie_secrets(keyring: &Keyring) -> Vec<CookieSecret> {
    let secrets = keyring.derive("DNS cookies").into_iter().map(|key| {
        let mut secret = CookieSecret([0; 16]);
        secret.0.copy_from_slice(&key[..16]);
        secret
    });
    secrets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_cookies_are_valid_until_a_rotation_ends() {
        let mut ring = Keyring::create().expect("a keyring");
        let before = cookie_secrets(&ring);
        ring.make(2).expect("made");
        assert_eq!(cookie_secrets(&ring)[0], before[0], "nodes that still use the old key accept them");
        ring.activate(2).expect("activated");
        let secrets = cookie_secrets(&ring);
        assert!(secrets[0] != before[0] && secrets.contains(&before[0]));
        ring.retire(1).expect("retired");
        assert!(!cookie_secrets(&ring).contains(&before[0]));
    }

    #[test]
    fn old_tickets_are_valid_until_a_rotation_ends() {
        let mut ring = Keyring::create().expect("a keyring");
        let before = ticket_keys(&ring, 7)[0].clone();
        ring.make(2).expect("made");
        assert_eq!(ticket_keys(&ring, 7)[0], before, "nodes that still use the old key read them");
        ring.activate(2).expect("activated");
        let keys = ticket_keys(&ring, 7);
        assert!(keys[0] != before && keys.contains(&before));
        ring.retire(1).expect("retired");
        assert!(!ticket_keys(&ring, 7).contains(&before));
    }
}
