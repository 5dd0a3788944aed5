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

    pub(super) fn prepare_private_access(&mut self, before: Option<&Self>) -> Checked {
        self.network.iter_mut().try_for_each(super::NetworkSpec::prepare)?;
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
