//! The settings of a resource for the VPN and for admitted networks.

use super::{
    InvalidSetting, PortName, PortSpec, ResourceSpec,
    invalid::{Checked, at_most},
    traffic::{PORTS_MAX, PortKind},
};
use crate::model::access::VpnAccess;

impl ResourceSpec {
    /// Returns whether it has an address inside the VPN.
    #[must_use]
    pub fn uses_vpn(&self) -> bool {
        !self.private_ports.is_empty() || self.network.is_some() || self.access.vpn != VpnAccess::Off
    }

    /// Returns the longest time for which a network can be admitted to its application or a port, in seconds.
    #[must_use]
    pub fn admit_seconds(&self) -> Option<u32> {
        self.ports.values().filter_map(|port| port.admit_seconds).chain(self.access.admit_seconds).max()
    }

    /// Returns the settings of a public or private port.
    #[must_use]
    pub fn any_port(&self, kind: PortKind) -> Option<&PortSpec> {
        self.ports.get(&PortName(kind)).or(self.private_ports.get(&PortName(kind)))
    }

    fn prepare_network(&mut self) -> Checked {
        let Some(network) = &mut self.network else { return Ok(()) };
        network.prepare()?;
        let excluded = |field: &str, what: &str| {
            let reason = format!(
                "a resource with a network can't have {what}: use two resources with different names"
            );
            Err(InvalidSetting::new(field, reason))
        };
        if self.access.public {
            let reason = "a network can't be public: choose the users or roles that have access";
            Err(InvalidSetting::new("access.public", reason))
        } else if self.full_domain.is_wildcard() {
            let reason =
                "a network can't have a wildcard name: its addresses get their own names below its host name";
            Err(InvalidSetting::new("fullDomain", reason))
        } else if self.full_domain.child("255-255-255-255").is_err() {
            let reason =
                "the host name is too long for the names of the network's addresses: use a shorter one";
            Err(InvalidSetting::new("fullDomain", reason))
        } else if !self.ports.is_empty() {
            excluded("ports", "public ports")
        } else if !self.private_ports.is_empty() {
            excluded("privatePorts", "private ports")
        } else if !self.redirects.is_empty() {
            excluded("redirects", "redirects")
        } else if !self.aliases.is_empty() {
            excluded("aliases", "aliases")
        } else {
            Ok(())
        }
    }

    pub(super) fn prepare_private_access(&mut self, before: Option<&Self>) -> Checked {
        self.prepare_network()?;
        at_most("privatePorts", "private ports", self.private_ports.len(), PORTS_MAX)?;
        for (name, port) in &mut self.private_ports {
            let field = format!("privatePorts.{name}");
            port.prepare(name.0, before.and_then(|before| before.private_ports.get(name)))
                .map_err(|error| error.within(&field))?;
            let reason = if name.0 == PortKind::Tls {
                "the port tls can't be private: use 443/tcp".to_owned()
            } else if self.ports.contains_key(name) {
                format!("{name} can't be both public and private: close it first")
            } else if port.admit_seconds.is_some() {
                "networks can be admitted only to public ports".to_owned()
            } else {
                continue;
            };
            return Err(InvalidSetting::new(&field, reason));
        }
        if self.uses_vpn() && !self.middlewares.is_empty() {
            return Err(InvalidSetting::new(
                "middlewares",
                "the VPN does not pass through Traefik: use either it or middlewares",
            ));
        }
        if self.access.vpn != VpnAccess::Off && self.ports.contains_key(&PortName(PortKind::Tls)) {
            return Err(InvalidSetting::new(
                "access.vpn",
                "the port tls checks no VPN profile: use the private port 443/tcp instead",
            ));
        }
        Ok(())
    }
}
