//! The networks of sites: how they must fit other objects, their addresses at the gateways, and the routes of profiles.

use std::{collections::BTreeSet, ops::Range};

use super::{ClusterState, access::limited, vpn::offsets_after};
use crate::{
    model::{
        BatchRefusal, Fault, Key, NetworkSpec, Refusal, Spec,
        access::{
            AccountRefusal, DNS_OFFSET, PROFILE_ROUTES_MAX, ProfileNetworks, ProfileRoute, VPN_ADDRESSES_MAX,
        },
        record::Resource,
    },
    values::{HostName, ResourceId, SiteId, UserId},
};

fn refusal(key: &Key, field: &str, fault: Fault) -> Refusal {
    Refusal::Batch(BatchRefusal::new(key, field, fault))
}

/// Returns whether a name directly below that of a network is the name of one of its addresses, or matches such names.
fn is_name_in(network: &NetworkSpec, name: &HostName) -> bool {
    let label = name.as_str().split('.').next().unwrap_or_default();
    name.is_wildcard() || network.address_called(label).is_some()
}

/// Returns the offsets of a network whose first address has the offset `first`.
fn block(first: u16, network: &NetworkSpec) -> Range<u16> {
    first..first.saturating_add(u16::try_from(network.size()).unwrap_or(u16::MAX))
}

impl ClusterState {
    /// Returns the network of a resource.
    #[must_use]
    pub fn network_of(&self, id: ResourceId) -> Option<&NetworkSpec> {
        self.derived.unusual.get(&id)?.network.as_deref()
    }

    /// Returns all networks, also those of disabled resources, sorted by site and resource.
    pub fn networks(&self) -> impl Iterator<Item = (ResourceId, &NetworkSpec)> {
        self.derived.network_sites.iter().filter_map(|(_, id)| Some((*id, self.network_of(*id)?)))
    }

    /// Returns the networks of a site, also those of disabled resources, sorted by resource.
    pub fn networks_at(&self, site: SiteId) -> impl Iterator<Item = (ResourceId, &NetworkSpec)> {
        let all = self.derived.network_sites.range((site, ResourceId(0))..=(site, ResourceId(u64::MAX)));
        all.filter_map(|(_, id)| Some((*id, self.network_of(*id)?)))
    }

    /// Returns the network of a resource that is enabled.
    pub(crate) fn enabled_network(&self, id: ResourceId) -> Option<&NetworkSpec> {
        self.derived.unusual.get(&id).filter(|spec| spec.enabled)?.network.as_deref()
    }

    /// Nodes check the rights of the person with each flow, so this does not.
    pub(super) fn set_profile_routes(&mut self, id: String, routes: &[ProfileRoute]) -> Result<(), Refusal> {
        limited("networks in the VPN profile", routes.len(), PROFILE_ROUTES_MAX)?;
        if routes.is_empty() {
            self.publishing.profile_networks.remove(&id);
        } else {
            self.publishing.profile_networks.insert(id, ProfileNetworks::Routes(routes.to_vec()));
        }
        Ok(())
    }

    pub(super) fn complete_profile(
        &mut self,
        user: UserId,
        id: &str,
        routes: &[ProfileRoute],
    ) -> Result<(), Refusal> {
        let endpoints = self.need_vpn()?.endpoints();
        let profile = self.publishing.vpn.profiles.get_mut(id).filter(|profile| profile.user == user);
        profile.ok_or(AccountRefusal::NoCredential)?.endpoints = endpoints;
        self.set_profile_routes(id.to_owned(), routes)
    }

    /// Updates the index of networks, before the settings of a resource become `new`.
    pub(super) fn index_network(&mut self, id: ResourceId, new: Option<&Spec>) {
        if let Some(site) = self.network_of(id).map(|network| network.site_id) {
            self.derived.network_sites.remove(&(site, id));
        }
        if let Some(Spec::Resource(spec)) = new
            && let Some(network) = &spec.network
        {
            self.derived.network_sites.insert((network.site_id, id));
        }
    }

    /// Completes a command that has changed the state `before`. `keys` are the objects that might differ.
    pub(super) fn follow_networks(&mut self, before: &Self, keys: &BTreeSet<Key>) -> Result<(), Refusal> {
        if self.derived.network_sites.is_empty() && before.derived.network_sites.is_empty() {
            return Ok(());
        }
        let mut affected = BTreeSet::new();
        for key in keys {
            match key {
                Key::Resource(id) => {
                    self.publishing
                        .resources
                        .get(id)
                        .into_iter()
                        .try_for_each(|resource| self.check_names(resource))?;
                    affected.insert(*id);
                }
                Key::Target(id) => {
                    affected.extend(self.publishing.targets.get(id).map(|target| target.resource))
                }
                Key::Site(site) => affected.extend(self.networks_at(*site).map(|(id, _)| id)),
                _ => {}
            }
        }
        for id in &affected {
            self.check_network(*id)?;
            let [old, new] = [before, &*self].map(|state| state.enabled_network(*id).cloned());
            if old != new {
                old.iter().chain(&new).for_each(|network| self.touch_site(network.site_id));
            }
            // An address at a gateway must not lead to another host while devices still have it in their caches.
            let place =
                |state: &Self| state.network_of(*id).map(|network| (network.site_id, network.addresses));
            if place(before) != place(self) {
                self.publishing.vpn.offsets.remove(id);
                for offset in before.offsets_of(*id) {
                    self.publishing.vpn.resources.remove(&offset);
                }
            }
        }
        affected.into_iter().try_for_each(|id| self.assign_block(id, &before.offsets_of(id)))
    }

    /// Returns the positions of a resource in the range of every gateway.
    fn offsets_of(&self, id: ResourceId) -> Range<u16> {
        match (self.publishing.vpn.offsets.get(&id), self.network_of(id)) {
            (Some(first), Some(network)) => block(*first, network),
            (Some(first), None) => *first..*first + 1,
            (None, _) => 0..0,
        }
    }

    /// Assigns consecutive offsets to a network that has none. They differ from its `former` ones.
    fn assign_block(&mut self, id: ResourceId, former: &Range<u16>) -> Result<(), Refusal> {
        let Some(network) = self.network_of(id).filter(|_| !self.publishing.vpn.offsets.contains_key(&id))
        else {
            return Ok(());
        };
        let is_free = |offsets: &Range<u16>| {
            offsets.end <= DNS_OFFSET + 1 + VPN_ADDRESSES_MAX
                && (offsets.end <= former.start || former.end <= offsets.start)
                && self.publishing.vpn.resources.range(offsets.clone()).next().is_none()
        };
        let found =
            offsets_after(self.publishing.vpn.last_offset).map(|first| block(first, network)).find(is_free);
        let offsets = found.ok_or_else(|| {
            Refusal::Invalid(format!(
                "limit reached: the VPN has {VPN_ADDRESSES_MAX} addresses for resources, and {} needs {} consecutive free ones: \
                 publish a smaller network, or delete another one",
                network.addresses,
                network.size()
            ))
        })?;
        self.publishing.vpn.offsets.insert(id, offsets.start);
        self.publishing.vpn.last_offset = offsets.end - 1;
        self.publishing.vpn.resources.extend(offsets.map(|offset| (offset, id)));
        Ok(())
    }

    /// Refuses a host name that belongs to an address of a network.
    fn check_names(&self, resource: &Resource) -> Result<(), Refusal> {
        for name in resource.names() {
            let Some(above) = name.parent().and_then(|parent| self.derived.index.resource_at(&parent)) else {
                continue;
            };
            if self.network_of(above).is_some_and(|network| is_name_in(network, name)) {
                let field = if *name == resource.host { "fullDomain" } else { "aliases" };
                let fault = Fault::Taken(name.to_string(), Key::Resource(above));
                return Err(refusal(&Key::Resource(resource.id), field, fault));
            }
        }
        Ok(())
    }

    /// Checks the network of a resource against its site, its targets, and the resources with names below its own.
    fn check_network(&self, id: ResourceId) -> Result<(), Refusal> {
        let Some((resource, network)) = self.publishing.resources.get(&id).zip(self.network_of(id)) else {
            return Ok(());
        };
        let key = Key::Resource(id);
        let host = &resource.host;
        let site_key = Key::Site(network.site_id);
        // A batch can't name a site that does not exist, so it has deleted this one.
        let Some(site) = self.connectivity.sites.get(&network.site_id) else {
            return Err(refusal(&site_key, "", Fault::InUse(key)));
        };
        if site.org != resource.org {
            return Err(refusal(&key, "network.siteId", Fault::Missing(site_key)));
        }
        if self.local_nodes(site.id).is_some() {
            return Err(Refusal::Invalid(format!(
                "the network {host} needs a connector, so its site {} can't be a local site: use another site",
                site.nice_id
            )));
        }
        if self.target_ids_of(id).next().is_some() {
            return Err(Refusal::Invalid(format!(
                "{host} can't have both a network and targets: use two resources with different names"
            )));
        }
        for other in self.resources_below(host) {
            let is_taken =
                |name: &&HostName| name.parent().as_ref() == Some(host) && is_name_in(network, name);
            if let Some(name) = other.names().find(is_taken) {
                return Err(refusal(
                    &key,
                    "fullDomain",
                    Fault::Taken(name.to_string(), Key::Resource(other.id)),
                ));
            }
        }
        Ok(())
    }
}
