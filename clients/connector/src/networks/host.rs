//! Finds the addresses of published targets, and which addresses belong to this host.
//!
//! The service can't use netlink, so it can't list its interfaces. It asks the kernel about single addresses, without sending a packet.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tokio::{sync::Semaphore, time::timeout};

use super::check::{HostFacts, ResolvedTarget};
use crate::dial::resolve;

/// A name is resolved again after this time, also after a failure.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for a lookup. Together with the connection, it fits into the time for which the gateway waits.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Most lookups at the same time. Each occupies a thread, which the flows to targets also need.
const LOOKUPS_MAX: usize = 16;
/// An address counts for this time after a name last had it, because DNS servers rotate their answers.
const ADDRESS_LIFETIME: Duration = Duration::from_secs(3600);
/// Most former addresses of a name.
const FORMER_ADDRESSES_MAX: usize = 64;

type Names = BTreeMap<String, Arc<tokio::sync::Mutex<RecentAddresses>>>;

/// The addresses of the names of published targets.
pub(super) struct TargetNames {
    /// A name is locked during its lookup, so that other flows use the result.
    names: Mutex<Names>,
    lookups: Semaphore,
}

#[derive(Default)]
struct RecentAddresses {
    /// Each with the time at which the name last had it, the latest first.
    addresses: Vec<(IpAddr, Instant)>,
    looked_up: Option<Instant>,
}

impl RecentAddresses {
    /// Records the result of a lookup. After a failure, all addresses stay.
    fn record(&mut self, found: &[IpAddr], now: Instant) {
        self.looked_up = Some(now);
        if found.is_empty() {
            return;
        }
        self.addresses.retain(|(address, at)| !found.contains(address) && now - *at < ADDRESS_LIFETIME);
        self.addresses.truncate(FORMER_ADDRESSES_MAX);
        self.addresses =
            found.iter().map(|address| (*address, now)).chain(self.addresses.iter().copied()).collect();
    }

    fn all(&self) -> Vec<IpAddr> {
        self.addresses.iter().map(|(address, _)| *address).collect()
    }
}

impl TargetNames {
    pub(super) fn new() -> Self {
        Self { names: Mutex::default(), lookups: Semaphore::new(LOOKUPS_MAX) }
    }

    fn lock(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes the names that no target has any more.
    pub(super) fn retain(&self, published: &[(String, u16)]) {
        let hosts: BTreeSet<&String> = published.iter().map(|(host, _)| host).collect();
        self.lock().retain(|name, _| hosts.contains(name));
    }

    /// Returns the facts about a destination. It resolves only the targets with its port.
    pub(super) async fn facts(&self, to: SocketAddrV4, published: &[(String, u16)]) -> HostFacts {
        let mut resolving = Vec::new();
        for (host, port) in published {
            if *port == to.port() {
                resolving.push(self.resolve_target(host));
            }
        }
        let targets = join_all(resolving).await;
        let own = own_addresses(IpAddr::V4(*to.ip()), &targets);
        HostFacts { is_broadcast: is_broadcast(to), targets, own }
    }

    async fn resolve_target(&self, host: &str) -> ResolvedTarget {
        let addresses = match host.parse::<IpAddr>() {
            Ok(address) => vec![address.to_canonical()],
            Err(_) => self.addresses_of(host).await,
        };
        ResolvedTarget { host: host.to_owned(), addresses }
    }

    async fn addresses_of(&self, name: &str) -> Vec<IpAddr> {
        let entry = Arc::clone(self.lock().entry(name.to_owned()).or_default());
        let mut recent = entry.lock().await;
        if recent.looked_up.is_none_or(|at| at.elapsed() >= LOOKUP_INTERVAL) {
            let lookup = async {
                let _permit = self.lookups.acquire().await;
                resolve(name, 0).await.unwrap_or_default()
            };
            let found = timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_default();
            let found: Vec<IpAddr> = found.iter().map(|address| address.ip().to_canonical()).collect();
            recent.record(&found, Instant::now());
        }
        recent.all()
    }
}

/// Returns the addresses of this host among those of a destination and of targets. They matter only if the destination is one.
fn own_addresses(destination: IpAddr, targets: &[ResolvedTarget]) -> BTreeSet<IpAddr> {
    if targets.is_empty() || !is_own(destination) {
        return BTreeSet::new();
    }
    let addresses = targets.iter().flat_map(|target| target.addresses.iter().copied());
    addresses.filter(|address| is_own(*address)).chain([destination]).collect()
}

/// Returns whether an address belongs to this host. In doubt it does, which refuses more flows.
fn is_own(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Without `SO_BROADCAST`, the kernel refuses to connect a socket to a broadcast address. So a flow also fails if this test does.
fn is_broadcast(to: SocketAddrV4) -> bool {
    let connected = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| socket.connect(to));
    connected.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_addresses_count_for_a_while_and_outlast_failures() {
        let addresses =
            |hosts: &[u8]| -> Vec<IpAddr> { hosts.iter().map(|host| [10, 0, 0, *host].into()).collect() };
        let start = Instant::now();
        let mut recent = RecentAddresses::default();
        let cases: [(u64, &[u8], &[u8]); 5] =
            [(0, &[], &[]), (1, &[1], &[1]), (10, &[2], &[2, 1]), (9000, &[], &[2, 1]), (9010, &[2], &[2])];
        for (seconds, found, expected) in cases {
            recent.record(&addresses(found), start + Duration::from_secs(seconds));
            assert_eq!(recent.all(), addresses(expected), "after {seconds} s");
        }
    }
}
