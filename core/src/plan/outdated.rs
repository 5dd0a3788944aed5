//! The parts of a plan that must be derived again.

use std::collections::BTreeSet;

use super::{Plan, challenges, dns_names};
use crate::{
    model::record::Resource,
    state::ClusterState,
    values::{HostName, ResourceId, SiteId},
};

/// The keys whose values in a plan might be outdated. All parts of a plan without such keys are always derived again.
#[derive(Debug, Default)]
pub(crate) struct Outdated {
    /// Owner names of DNS records.
    pub(crate) names: Keys<HostName>,
    /// Host names of routes.
    pub(crate) hosts: Keys<HostName>,
    /// Resources, for their ports and options.
    pub(crate) resources: Keys<ResourceId>,
    /// Sites, for their tunnels, placements and local targets.
    pub(crate) sites: Keys<SiteId>,
}

/// Some keys, or all.
#[derive(Debug)]
pub(crate) enum Keys<K> {
    Only(BTreeSet<K>),
    All,
}

impl<K> Default for Keys<K> {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl<K: Ord> Keys<K> {
    pub(crate) fn add(&mut self, keys: impl IntoIterator<Item = K>) {
        if let Self::Only(known) = self {
            known.extend(keys);
        }
    }

    fn or_all<I: Iterator<Item = K>>(self, all: impl FnOnce() -> I) -> BTreeSet<K> {
        match self {
            Self::Only(keys) => keys,
            Self::All => all().collect(),
        }
    }
}

/// [`Outdated`], with every key listed.
pub(super) struct OutdatedKeys {
    pub(super) names: BTreeSet<HostName>,
    pub(super) hosts: BTreeSet<HostName>,
    pub(super) resources: BTreeSet<ResourceId>,
    pub(super) sites: BTreeSet<SiteId>,
}

impl Outdated {
    pub(crate) fn everything() -> Self {
        Self { names: Keys::All, hosts: Keys::All, resources: Keys::All, sites: Keys::All }
    }

    /// Adds the names with records for certificate authorities.
    pub(crate) fn add_issuance_names(&mut self, state: &ClusterState) {
        self.names.add(
            crate::state::zones::apexes(state)
                .into_iter()
                .cloned()
                .chain(challenges::proofs(state).into_keys()),
        );
    }

    /// Lists the keys. "All" are those of the state, and those of the former plan, which might have to be removed.
    pub(super) fn list(self, state: &ClusterState, former: &Plan) -> OutdatedKeys {
        let Plan { dns, tunnel, edge, .. } = former;
        let names = || {
            let zones = dns.zones.iter();
            let planned = zones
                .flat_map(|zone| zone.sets.keys().chain(zone.regional.keys()).chain(zone.fail_open.keys()));
            dns_names::all_names(state).chain(planned.cloned())
        };
        let hosts =
            || state.resources().values().flat_map(Resource::names).chain(edge.routes.keys()).cloned();
        let resources = || {
            let ports = edge.ports.iter().chain(&edge.private_ports).map(|port| &port.route.resource);
            let planned =
                ports.chain(&edge.unlogged).chain(edge.maintenance.keys()).chain(edge.middlewares.keys());
            state.resources().keys().chain(planned).chain(edge.networks.keys()).copied()
        };
        let sites = || {
            let planned = tunnel.sites.keys().chain(edge.placements.keys()).chain(edge.local_sites.keys());
            state.sites().keys().chain(state.placements().keys()).chain(planned).copied()
        };
        OutdatedKeys {
            names: self.names.or_all(names),
            hosts: self.hosts.or_all(hosts),
            resources: self.resources.or_all(resources),
            sites: self.sites.or_all(sites),
        }
    }
}
