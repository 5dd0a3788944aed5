//! Derives the WireGuard peers from a plan, and the necessary changes. Pure.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::Ipv4Addr,
};

use pangolin_core::{
    SiteId,
    model::record::TunnelKey,
    plan::{SharedMap, SiteTunnel, TunnelPlan},
};

use crate::wireguard::{Peer, PeerChange};

/// A site in this layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SitePeer {
    pub address: Ipv4Addr,
    /// None if its connector has not registered yet.
    pub key: Option<TunnelKey>,
    /// Whether its connector is known to send probes. All connectors with several tunnels do.
    pub sends_probes: bool,
}

impl SitePeer {
    fn of(tunnel: &SiteTunnel) -> Self {
        Self { address: tunnel.address, key: tunnel.key, sends_probes: tunnel.multi_homed }
    }
}

/// The sites of the last plan.
#[derive(Default)]
pub(super) struct SitePeers {
    planned: SharedMap<SiteId, SiteTunnel>,
    by_id: HashMap<SiteId, SitePeer>,
    by_address: HashMap<Ipv4Addr, SiteId>,
    by_key: HashMap<TunnelKey, SiteId>,
    /// The sites whose planned key belongs to another peer.
    displaced: BTreeSet<SiteId>,
}

/// A site that is added, changed or removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct SiteChange {
    pub site: SiteId,
    pub before: Option<SitePeer>,
    pub after: Option<SitePeer>,
}

/// What a new plan changes.
pub(super) struct PeerUpdate {
    planned: SharedMap<SiteId, SiteTunnel>,
    displaced: BTreeSet<SiteId>,
    pub sites: Vec<SiteChange>,
}

impl SitePeers {
    pub(super) fn get(&self, site: SiteId) -> Option<&SitePeer> {
        self.by_id.get(&site)
    }

    /// Returns a site as the plan has it.
    pub(super) fn planned(&self, site: SiteId) -> Option<&SiteTunnel> {
        self.planned.get(&site)
    }

    pub(super) fn at_address(&self, address: Ipv4Addr) -> Option<SiteId> {
        self.by_address.get(&address).copied()
    }

    pub(super) fn with_key(&self, key: TunnelKey) -> Option<SiteId> {
        self.by_key.get(&key).copied()
    }

    /// Compares the sites with a plan. It reads only those that differ, because each connector that starts changes the plan.
    ///
    /// Each key can belong to only one peer. If several sites have the same key, the first one gets it. No site can have the
    /// `own` key of this node.
    pub(super) fn compare(&self, plan: &TunnelPlan, own: TunnelKey) -> PeerUpdate {
        let planned = if plan.address.is_some() { plan.sites.clone() } else { SharedMap::default() };
        let mut affected = self.displaced.clone();
        affected.extend(self.planned.changes(&planned).map(|change| *change.key));
        let holders: Vec<SiteId> =
            affected.iter().filter_map(|site| self.with_key(planned.get(site)?.key?)).collect();
        affected.extend(holders);

        let mut used = BTreeSet::from([own]);
        let mut displaced = BTreeSet::new();
        let mut sites = Vec::new();
        for site in affected {
            let mut after = planned.get(&site).map(SitePeer::of);
            if let Some(peer) = &mut after
                && peer.key.take_if(|key| !used.insert(*key)).is_some()
            {
                displaced.insert(site);
            }
            let before = self.get(site).copied();
            if before != after {
                sites.push(SiteChange { site, before, after });
            }
        }
        for site in displaced.difference(&self.displaced) {
            tracing::warn!(
                %site,
                "can't create a tunnel: the WireGuard key of the site's connector is already in use; restart \
                 the connector with its own key"
            );
        }
        PeerUpdate { planned, displaced, sites }
    }

    /// Applies the result of the last comparison.
    pub(super) fn apply(&mut self, update: PeerUpdate) {
        // First all removals, because an address or a key can move from one site to another.
        for SiteChange { site, before, .. } in &update.sites {
            let Some(before) = before else { continue };
            self.by_id.remove(site);
            self.by_address.remove(&before.address);
            if let Some(key) = before.key {
                self.by_key.remove(&key);
            }
        }
        for SiteChange { site, after, .. } in update.sites {
            let Some(after) = after else { continue };
            self.by_id.insert(site, after);
            self.by_address.insert(after.address, site);
            self.by_key.extend(after.key.map(|key| (key, site)));
        }
        self.planned = update.planned;
        self.displaced = update.displaced;
    }
}

impl PeerUpdate {
    /// Returns the change of WireGuard's peers.
    pub(super) fn of_device(&self) -> PeerChange {
        // Compare by key, as WireGuard does: a key might move from one site to another.
        let peers = |side: fn(&SiteChange) -> Option<SitePeer>| -> BTreeMap<TunnelKey, Ipv4Addr> {
            self.sites.iter().filter_map(side).filter_map(|peer| Some((peer.key?, peer.address))).collect()
        };
        let current = peers(|change| change.before);
        let wanted = peers(|change| change.after);
        let removed = |(key, address): &(&TunnelKey, &Ipv4Addr)| wanted.get(*key) != Some(*address);
        let added = |(key, address): &(&TunnelKey, &Ipv4Addr)| current.get(*key) != Some(*address);
        PeerChange {
            remove: current.iter().filter(removed).map(|(key, _)| *key).collect(),
            add: wanted
                .iter()
                .filter(added)
                .map(|(key, address)| Peer { key: *key, address: *address, endpoint: None })
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::Epoch;

    use super::*;

    const OWN: TunnelKey = TunnelKey([0xff; 32]);

    fn plan(sites: &[(u64, u8, Option<u8>)]) -> TunnelPlan {
        let sites = sites.iter().map(|(id, address, key)| {
            let tunnel = SiteTunnel {
                site: SiteId(*id),
                address: Ipv4Addr::new(10, 0, 0, *address),
                key: key.map(|byte| TunnelKey([byte; 32])),
                multi_homed: true,
                offers: Vec::new(),
                epoch: Epoch(1),
                config_version: 1,
                targets: Vec::new(),
                networks: Vec::new(),
                published: Vec::new(),
                uses_streams: false,
                uses_http_streams: false,
            };
            (SiteId(*id), tunnel)
        });
        TunnelPlan {
            address: Some(Ipv4Addr::new(10, 0, 0, 1)),
            sites: sites.collect(),
            ..TunnelPlan::default()
        }
    }

    fn peers_of(plan: &TunnelPlan) -> SitePeers {
        let mut peers = SitePeers::default();
        peers.apply(peers.compare(plan, OWN));
        peers
    }

    #[test]
    fn only_changes_of_peers_need_an_update() {
        let before = plan(&[(1, 11, Some(1))]);
        let mut reconfigured = before.clone();
        reconfigured.sites.get_mut(&SiteId(1)).unwrap().config_version += 1;
        for (after, expected) in [
            (reconfigured, true),
            (plan(&[]), false),
            (plan(&[(1, 12, Some(1))]), false),
            (plan(&[(1, 11, None)]), false),
            (plan(&[(1, 11, Some(1)), (2, 12, None)]), false),
            (TunnelPlan { address: None, ..before.clone() }, false),
        ] {
            assert_eq!(peers_of(&before).compare(&after, OWN).sites.is_empty(), expected, "{after:?}");
        }
    }

    /// The removed and added keys between two plans.
    fn keys(from: &[(u64, u8, Option<u8>)], to: &[(u64, u8, Option<u8>)]) -> (Vec<u8>, Vec<u8>) {
        let change = peers_of(&plan(from)).compare(&plan(to), OWN).of_device();
        (
            change.remove.iter().map(|key| key.0[0]).collect(),
            change.add.iter().map(|peer| peer.key.0[0]).collect(),
        )
    }

    #[test]
    fn only_differences_are_changed() {
        type Sites = &'static [(u64, u8, Option<u8>)];
        type Keys = &'static [u8];
        let cases: [(&str, Sites, Sites, Keys, Keys); 9] = [
            ("first plan", &[], &[(1, 11, Some(1)), (2, 12, None)], &[], &[1]),
            ("the same", &[(1, 11, Some(1))], &[(1, 11, Some(1))], &[], &[]),
            ("a removed site", &[(1, 11, Some(1)), (2, 12, Some(2))], &[(2, 12, Some(2))], &[1], &[]),
            ("a connector registers", &[(1, 11, None)], &[(1, 11, Some(1))], &[], &[1]),
            ("a new key", &[(1, 11, Some(1))], &[(1, 11, Some(3))], &[1], &[3]),
            ("another address", &[(1, 11, Some(1))], &[(1, 12, Some(1))], &[1], &[1]),
            (
                "keys swapped",
                &[(1, 11, Some(1)), (2, 12, Some(2))],
                &[(1, 11, Some(2)), (2, 12, Some(1))],
                &[1, 2],
                &[1, 2],
            ),
            ("the first site keeps a duplicate key", &[], &[(1, 11, Some(1)), (2, 12, Some(1))], &[], &[1]),
            ("the node's own key", &[], &[(1, 11, Some(0xff))], &[], &[]),
        ];
        for (name, from, to, remove, add) in cases {
            assert_eq!(keys(from, to), (remove.to_vec(), add.to_vec()), "{name}");
        }
    }

    #[test]
    fn a_node_without_tunnels_has_no_peers() {
        let plan = TunnelPlan { address: None, ..plan(&[(1, 11, Some(1))]) };
        assert!(peers_of(&plan).by_id.is_empty());
    }

    #[test]
    fn single_changes_have_the_same_result_as_a_whole_plan() {
        const SITES: u64 = 3;
        // A site is missing, has no key, or has one of two keys.
        const VARIANTS: u64 = 4;
        const STEPS: u32 = 4;
        for mut steps in 0..(SITES * VARIANTS).pow(STEPS) {
            let mut current = plan(&[]);
            let mut peers = SitePeers::default();
            for _ in 0..STEPS {
                let site = SiteId(steps % SITES);
                let variant = (steps / SITES % VARIANTS) as u8;
                steps /= SITES * VARIANTS;
                let single = plan(&[(site.0, 10 + site.0 as u8, variant.checked_sub(2))]);
                match single.sites.get(&site) {
                    Some(tunnel) if variant > 0 => current.sites.insert(site, tunnel.clone()),
                    _ => drop(current.sites.remove(&site)),
                }
                peers.apply(peers.compare(&current, OWN));
            }
            let whole = peers_of(&current);
            assert_eq!(peers.by_id, whole.by_id);
            assert_eq!(peers.by_key, whole.by_key);
            assert_eq!(peers.by_address, whole.by_address);
        }
    }
}
