//! The tables of load balancing, ports and local sites.

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    model::traffic::{Balancing, PortKind, PortRules, Share},
    values::{NodeId, ResourceId, SiteId, TargetId},
};

/// Load balancing, ports and local sites. Default settings are not stored, so equal states have equal bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Load-balancing methods of resources, if they are not the default.
    pub balancing: OrdMap<ResourceId, Balancing>,
    /// Weight and priority of targets, if they are not the default.
    pub shares: OrdMap<TargetId, Share>,
    /// Open ports by resource.
    pub ports: OrdMap<(ResourceId, PortKind), PortRules>,
    /// Sites whose targets nodes reach directly, without a connector, and these nodes. An empty set means all data
    /// nodes.
    pub local_sites: OrdMap<SiteId, OrdSet<NodeId>>,
}

impl Traffic {
    /// Returns the load-balancing method of a resource.
    #[must_use]
    pub fn balancing(&self, resource: ResourceId) -> Balancing {
        self.balancing.get(&resource).copied().unwrap_or_default()
    }

    /// Returns the weight and priority of a target.
    #[must_use]
    pub fn share(&self, target: TargetId) -> Share {
        self.shares.get(&target).copied().unwrap_or_default()
    }

    /// Returns the open ports of a resource.
    pub fn ports_of(&self, resource: ResourceId) -> impl Iterator<Item = (PortKind, &PortRules)> {
        let first = (resource, PortKind::Tcp(0));
        let last = (resource, PortKind::Tls);
        self.ports.range(first..=last).map(|((_, kind), rules)| (*kind, rules))
    }

    /// Returns whether all settings have their default.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.balancing.is_empty()
            && self.shares.is_empty()
            && self.ports.is_empty()
            && self.local_sites.is_empty()
    }
}
