//! The part of a floating address on this host: its listeners, its place on an interface, and announcements.

use std::{io, net::IpAddr, time::Duration};

use pangolin_core::{
    Timestamp,
    decide::floating::{Holder, HolderStep, HolderView},
};
use pangolin_edge::EdgeError;
use tracing::{debug, info, warn};

use super::{
    frames::{Claim, Mac},
    interface::Interface,
    neighbours::Neighbours,
};
use crate::serving::sockets;

/// How often the lifetime of the address is renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// Before its first assignment, a `link` address must have had no host for this time.
const VACANT_FOR: Duration = Duration::from_millis(1500);
/// For this time after a takeover, a frozen predecessor can still respond for the address.
const TAKEOVER_TIME: Duration = Duration::from_secs(10);
/// How often a holder asks whether another host has its address. Such a host can be silent otherwise.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// How long the claim of another host is reported: for three of these searches.
const CLAIM_LIFETIME: Duration = Duration::from_secs(16);

/// Why this host can't hold an address.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "no interface has a network that contains {0} as the address of a host: choose an address of the nodes' network, or another driver"
    )]
    NoNetwork(IpAddr),
    #[error("no interface has the address at which this node listens for other nodes")]
    NoInterface,
    #[error(
        "the node is not allowed to send ARP or neighbour advertisements: run `systemctl edit pangolin`, enter the lines `[Service]`, \
         `AmbientCapabilities=CAP_NET_RAW`, `CapabilityBoundingSet=CAP_NET_RAW` and `RestrictAddressFamilies=AF_PACKET`, and \
         restart it"
    )]
    NoRawSockets,
    #[error("the node is not allowed to change addresses: give it the capability CAP_NET_ADMIN")]
    NoAdministration,
    #[error("the host already has {0}, on {1}: remove it from the configuration of its network")]
    Permanent(IpAddr, String),
    #[error("another host{} already has {}", mac_text(*.1), .0)]
    InUse(IpAddr, Option<Mac>),
    #[error("can't use the interface {0}: {1}")]
    Interface(String, io::Error),
    #[error("the interface {0} has no carrier, or has just changed")]
    NoCarrier(String),
    #[error("can't list the interfaces: {0}")]
    List(io::Error),
    #[error(transparent)]
    Listen(#[from] EdgeError),
}

/// Returns whether a host can have an address. Networks reserve their first one, and for IPv4 also the last.
fn is_host_in(network: ipnet::IpNet, address: IpAddr) -> bool {
    network.contains(&address)
        && address != network.network()
        && (address.is_ipv6() || address != network.broadcast())
}

fn mac_text(mac: Option<Mac>) -> String {
    mac.map(|mac| format!(" ({})", mac.map(|byte| format!("{byte:02x}")).join(":"))).unwrap_or_default()
}

/// A floating address on this host. Dropping it removes the address.
pub(super) struct LocalAddress {
    address: IpAddr,
    interface: Interface,
    /// Only for the driver `link`.
    neighbours: Option<Neighbours>,
    holder: Holder,
    renewed_at: Option<Timestamp>,
    opened_at: Timestamp,
    /// When the interface was last known to work.
    checked_at: Option<Timestamp>,
    /// When another host has last claimed the address.
    claimed: Option<(Timestamp, Option<Mac>)>,
    /// While this node holds the address: since when.
    held_since: Option<Timestamp>,
    searched_at: Timestamp,
    /// The last claim of a host outside the cluster in that time.
    foreign: Option<(Timestamp, Claim)>,
}

impl LocalAddress {
    /// Checks that this host could hold an address. `own` is the node's address, whose interface the other drivers use.
    pub(super) fn open(
        address: IpAddr,
        is_link: bool,
        own: IpAddr,
        now: Timestamp,
    ) -> Result<Self, Obstacle> {
        let find =
            |is_meant: &dyn Fn(ipnet::IpNet) -> bool| Interface::find(is_meant).map_err(Obstacle::List);
        let interface = match is_link {
            true => find(&|network| network.addr() != address && is_host_in(network, address))?
                .ok_or(Obstacle::NoNetwork(address)),
            false if own.is_unspecified() => {
                find(&|network| !network.addr().is_loopback() && network.addr() != address)?
                    .ok_or(Obstacle::NoInterface)
            }
            false => find(&|network| network.addr() == own)?.ok_or(Obstacle::NoInterface),
        }?;
        let failed = |error| Obstacle::Interface(interface.name.clone(), error);
        let is_forbidden = |error: &io::Error| {
            error.kind() == io::ErrorKind::PermissionDenied
                || error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT)
        };
        // What a killed process has left expires within seconds.
        if let Some(other) = find(&|network| network.addr() == address)? {
            return Err(Obstacle::Permanent(address, other.name));
        }
        // This changes nothing, but needs the capability.
        interface
            .remove(address)
            .map_err(|error| if is_forbidden(&error) { Obstacle::NoAdministration } else { failed(error) })?;
        let neighbours = is_link.then(|| Neighbours::open(&interface, address)).transpose();
        let neighbours = neighbours
            .map_err(|error| if is_forbidden(&error) { Obstacle::NoRawSockets } else { failed(error) })?;
        Ok(Self {
            address,
            interface,
            neighbours,
            holder: Holder::default(),
            renewed_at: None,
            opened_at: now,
            checked_at: None,
            claimed: None,
            held_since: None,
            searched_at: now,
            foreign: None,
        })
    }

    /// Returns whether no other host has an address that was never assigned. `None`: it is too early to know.
    pub(super) fn vacancy(&self, now: Timestamp) -> Option<Result<(), Obstacle>> {
        match self.claimed.filter(|(at, _)| now.since(*at) < VACANT_FOR) {
            Some((_, mac)) => Some(Err(Obstacle::InUse(self.address, mac))),
            None => (self.neighbours.is_none() || now.since(self.opened_at) >= VACANT_FOR).then_some(Ok(())),
        }
    }

    /// Returns the recent claim of a host outside the cluster, while this node holds the address.
    pub(super) fn foreign_claim(&self, now: Timestamp) -> Option<Claim> {
        let (at, claim) = self.foreign?;
        (self.held_since.is_some() && now.since(at) < CLAIM_LIFETIME).then_some(claim)
    }

    /// Does what is due. `is_new`: the address has no holder yet.
    pub(super) fn step(&mut self, mut view: HolderView, is_new: bool) -> Result<HolderStep, Obstacle> {
        if self.checked_at.is_none_or(|at| view.now.since(at) >= RENEW_INTERVAL) {
            if !self.interface.works().map_err(Obstacle::List)? {
                return Err(Obstacle::NoCarrier(self.interface.name.clone()));
            }
            self.checked_at = Some(view.now);
        }
        let claims = self.neighbours.as_ref().map(Neighbours::claims).unwrap_or_default();
        self.claimed = claims.last().map(|claim| (view.now, claim.mac)).or(self.claimed);
        view.announced = claims.iter().filter_map(|claim| claim.epoch).max();
        view.is_elsewhere = !claims.is_empty();
        let mut step = self.holder.step(&view);
        self.held_since = step.holds.map(|_| self.held_since.unwrap_or(view.now));
        if self.held_since.is_some_and(|since| view.now.since(since) >= TAKEOVER_TIME) {
            // Only the announcements of nodes have an epoch.
            let foreign = claims.iter().rfind(|claim| claim.epoch.is_none());
            self.foreign = foreign.map(|claim| (view.now, *claim)).or(self.foreign);
            if !step.announces && view.now.since(self.searched_at) >= SEARCH_INTERVAL {
                self.searched_at = view.now;
                step.probes = true;
            }
        }
        self.apply(step, view.now, is_new)
            .map_err(|error| Obstacle::Interface(self.interface.name.clone(), error))?;
        Ok(step)
    }

    fn apply(&mut self, step: HolderStep, now: Timestamp, is_new: bool) -> io::Result<()> {
        if !step.has_address {
            self.remove()?;
        } else if self.renewed_at.is_none_or(|at| now.since(at) >= RENEW_INTERVAL) {
            self.interface.add(self.address)?;
            if self.renewed_at.replace(now).is_none() {
                info!(address = %self.address, interface = self.interface.name, epoch = step.holds, "added a floating address");
            }
        }
        let Some(neighbours) = &self.neighbours else { return Ok(()) };
        let sent = match step.holds.filter(|_| step.announces) {
            Some(epoch) => neighbours.announce(epoch),
            None if step.probes || is_new => neighbours.probe(),
            None => Ok(()),
        };
        // A full queue drops the packet, which is repeated anyway.
        if let Err(error) = sent {
            debug!(address = %self.address, %error, "failed to send a packet about a floating address");
        }
        Ok(())
    }

    fn remove(&mut self) -> io::Result<()> {
        if self.renewed_at.take().is_some() {
            if let Err(error) = sockets::reset(self.address) {
                warn!(address = %self.address, %error, "failed to reset the connections to a floating address; idle clients will notice the move late");
            }
            self.interface.remove(self.address)?;
            info!(address = %self.address, "removed a floating address");
        }
        Ok(())
    }
}

impl Drop for LocalAddress {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            warn!(address = %self.address, %error, "failed to remove a floating address; it expires within seconds");
        }
    }
}
