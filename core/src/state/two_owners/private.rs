//! The private ports of both sides, and what a request changes about a resource that its site has declared as private.

use std::collections::BTreeMap;

use crate::model::{PortName, PortSpec, ResourceSpec, RestrictionSpec};

impl RestrictionSpec {
    /// Returns the private ports to serve. Unless the resource is private, those of `base` stay, because operators keep
    /// theirs after a lift.
    pub(super) fn served_private_ports(&self, base: &ResourceSpec) -> BTreeMap<PortName, PortSpec> {
        let limits = &self.limits;
        let mut ports = if self.declared.private { BTreeMap::new() } else { base.private_ports.clone() };
        for name in self.declared.private_ports.difference(&limits.closed_ports) {
            // The networks of a port still apply after the site has made it private.
            let limit = limits.private_ports.get(name).or(limits.ports.get(name));
            ports.insert(*name, PortSpec { admit_seconds: None, ..limit.cloned().unwrap_or_default() });
        }
        ports.extend(self.added.private_ports.clone());
        ports
    }

    /// Returns whether a request leaves the VPN requirement to the site. If an operator changes who reaches a private resource,
    /// the requirement becomes a limit. Otherwise the site could avoid the change with a public port.
    pub(super) fn leaves_vpn_to_site(&self, old: &ResourceSpec, new: &ResourceSpec) -> bool {
        self.declared.private && old.access == new.access && old.private_ports == new.private_ports
    }

    /// Returns whether operators have added, closed or limited any port. A network can't apply these settings.
    pub(crate) fn has_port_limits(&self) -> bool {
        let limits = &self.limits;
        !(limits.closed_ports.is_empty()
            && limits.ports.is_empty()
            && limits.private_ports.is_empty()
            && self.added.private_ports.is_empty())
    }

    /// Returns the declared private ports that no operator has added.
    pub(super) fn private_ports_of_site(&self) -> Vec<PortName> {
        let declared = self.declared.private_ports.iter().copied();
        declared.filter(|name| !self.added.private_ports.contains_key(name)).collect()
    }

    /// Stores a request's change of a site's private port as a limit, so that the site can still withdraw the port.
    pub(super) fn record_private_port(&mut self, name: PortName, old: &ResourceSpec, new: &ResourceSpec) {
        let limits = &mut self.limits;
        let was = old.private_ports.get(&name);
        self.added.private_ports.remove(&name);
        match new.private_ports.get(&name) {
            Some(port) => {
                limits.closed_ports.remove(&name);
                if was != Some(port) {
                    limits.private_ports.insert(name, port.clone());
                }
            }
            None if was.is_some() && !new.ports.contains_key(&name) => {
                limits.closed_ports.insert(name);
            }
            None => {}
        }
    }
}
