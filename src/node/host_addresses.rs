//! Reports the addresses of this host, and detects that it has got another one, for example by DHCP.

use std::{net::IpAddr, time::Duration};

use pangolin_core::model::observation::HostAddress;

use super::Core;
use crate::node::config::{is_private, replacement_address};

/// Time between two checks. Two of them must agree, because a network is reconfigured in several steps.
const INTERVAL: Duration = Duration::from_secs(3);

/// The node must start again, because all its sockets are bound to the old address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this host now has the address {new} instead of {old}")]
pub(super) struct AddressChanged {
    old: IpAddr,
    new: IpAddr,
}

/// Returns when the node has to listen on another address.
pub(super) async fn follow(Core { config, ctx, .. }: &Core) -> AddressChanged {
    let forwarded = config.host_addresses.iter().filter(|(public, own)| public != own);
    let forwarded =
        forwarded.map(|(public, own)| (*public, HostAddress { address: *own, is_private: is_private(*own) }));
    ctx.findings.forwarded_addresses.send_replace(forwarded.collect());
    let mut last = None;
    loop {
        ctx.peers.beat(INTERVAL).await;
        let mut addresses = config.host_addresses.iter().filter(|_| config.follows_host);
        let found = addresses.find_map(|(public, old)| {
            Some(AddressChanged { old: *old, new: replacement_address(*public, *old)? })
        });
        if let Some(changed) = found.filter(|_| found == last) {
            return changed;
        }
        last = found;
    }
}
