//! Finds other name servers with the resolvers of the host.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use domain::{
    base::{Rtype, iana::Rcode},
    rdata::AllRecordData,
};
use pangolin_core::HostName;
use parking_lot::Mutex;

use crate::{
    check::PORT,
    error::QueryError,
    exchange::{ReplyMessage, parsed_records, send_query},
};

/// Maximum number of a zone's name servers to query, and of the system's resolvers (`MAXNS` of resolv.conf(5)).
const SERVERS_MAX: usize = 3;
/// Most name servers, and addresses of a name, that are read from a reply. Registries allow 13 servers.
const RECORDS_MAX: usize = 16;
/// How long the answers of resolvers are used again. The servers of parent zones rarely change.
const CACHE_LIFETIME: Duration = Duration::from_secs(300);
/// Most answers that are kept: enough for thousands of zones.
const CACHE_MAX: usize = 20_000;
/// Lists the system's resolvers.
pub(crate) const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The answer of a resolver.
#[derive(Clone, Debug)]
struct Lookup {
    at: Instant,
    servers: BTreeSet<HostName>,
    addresses: BTreeSet<IpAddr>,
    /// The server that has answered, if it is no resolver, but a name server of the zone.
    authority: Option<SocketAddr>,
}

/// Resolvers, and their recent answers. The default uses those of the system.
#[derive(Debug, Default)]
pub struct Resolvers {
    configured: Vec<SocketAddr>,
    cache: Mutex<BTreeMap<(HostName, Rtype), Lookup>>,
}

impl Resolvers {
    /// Uses these resolvers in this order, or those of the system if there are none.
    #[must_use]
    pub fn new(configured: Vec<SocketAddr>) -> Self {
        Self { configured, cache: Mutex::default() }
    }

    /// Returns whether these are the resolvers of the system.
    #[must_use]
    pub fn are_default(&self) -> bool {
        self.configured.is_empty()
    }

    /// Returns some name servers of the zone above a name. It sends no query for the name itself, so resolvers don't cache
    /// that it is missing.
    ///
    /// # Errors
    /// No resolver answers, or no server has an address that this host can use.
    pub async fn parent_servers(&self, name: &HostName) -> Result<Vec<SocketAddr>, QueryError> {
        for above in std::iter::successors(name.parent(), HostName::parent) {
            let Lookup { servers, authority, .. } = self.lookup(&above, Rtype::NS).await?;
            if !servers.is_empty() {
                return match authority {
                    Some(server) => Ok(vec![server]),
                    None => {
                        self.reachable(servers.into_iter().map(|name| (name, BTreeSet::new())).collect())
                            .await
                    }
                };
            }
        }
        Err(QueryError::NoParent)
    }

    /// Returns one address for every name server of the zone that contains a name.
    ///
    /// # Errors
    /// As for [`Self::parent_servers`].
    pub async fn all_servers(&self, name: &HostName) -> Result<Vec<SocketAddr>, QueryError> {
        for zone in std::iter::successors(Some(name.clone()), HostName::parent) {
            let Lookup { servers, authority, .. } = self.lookup(&zone, Rtype::NS).await?;
            let mut found = Vec::from_iter(authority.filter(|_| !servers.is_empty()));
            for server in servers.into_iter().filter(|_| authority.is_none()) {
                found.extend(self.reachable([(server, BTreeSet::new())].into()).await?);
            }
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Err(QueryError::NoZone(name.clone()))
    }

    /// Returns one address for each of some servers. Resolves the names of those without addresses.
    pub(crate) async fn reachable(
        &self,
        servers: BTreeMap<HostName, BTreeSet<IpAddr>>,
    ) -> Result<Vec<SocketAddr>, QueryError> {
        let mut found = Vec::new();
        let mut error = QueryError::NoRoute;
        for (name, mut addresses) in servers.into_iter().take(SERVERS_MAX) {
            if addresses.is_empty() {
                match self.addresses(&name).await {
                    Ok(resolved) => addresses = resolved,
                    Err(reason) => error = reason,
                }
            }
            found.extend(addresses.into_iter().find(|ip| has_route(*ip)).map(|ip| SocketAddr::new(ip, PORT)));
        }
        if found.is_empty() { Err(error) } else { Ok(found) }
    }

    /// Returns the addresses of a name.
    ///
    /// # Errors
    /// No resolver answers.
    pub async fn addresses(&self, name: &HostName) -> Result<BTreeSet<IpAddr>, QueryError> {
        let mut addresses = self.lookup(name, Rtype::A).await?.addresses;
        addresses.extend(self.lookup(name, Rtype::AAAA).await?.addresses);
        Ok(addresses)
    }

    pub(crate) fn all(&self) -> Vec<SocketAddr> {
        if self.configured.is_empty() { system_resolvers() } else { self.configured.clone() }
    }

    /// Returns the first reply that a resolver has from other servers. Its own data says nothing about the internet.
    pub(crate) async fn recursive_reply(&self, name: &HostName, kind: Rtype) -> Option<ReplyMessage> {
        for resolver in self.all() {
            let Ok(reply) = send_query(resolver, name.as_str(), kind, true).await else { continue };
            let header = reply.header();
            if header.ra() && !header.aa() && matches!(header.rcode(), Rcode::NOERROR | Rcode::NXDOMAIN) {
                return Some(reply);
            }
        }
        None
    }

    async fn lookup(&self, name: &HostName, kind: Rtype) -> Result<Lookup, QueryError> {
        let key = (name.clone(), kind);
        let known = self.cache.lock().get(&key).filter(|known| known.at.elapsed() < CACHE_LIFETIME).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let mut error = QueryError::NoResolver;
        for resolver in self.all() {
            let reply = send_query(resolver, name.as_str(), kind, true).await;
            match reply.and_then(|reply| read_lookup(name, resolver, &reply)) {
                Ok(lookup) => {
                    let mut cache = self.cache.lock();
                    if cache.len() >= CACHE_MAX {
                        cache.clear();
                    }
                    cache.insert(key, lookup.clone());
                    return Ok(lookup);
                }
                Err(reason) => {
                    error = QueryError::Resolver { resolver, name: name.clone(), source: Box::new(reason) }
                }
            }
        }
        Err(error)
    }
}

fn read_lookup(name: &HostName, resolver: SocketAddr, reply: &ReplyMessage) -> Result<Lookup, QueryError> {
    let header = reply.header();
    if !matches!(header.rcode(), Rcode::NOERROR | Rcode::NXDOMAIN) {
        return Err(QueryError::Refused(header.rcode()));
    }
    Ok(Lookup {
        at: Instant::now(),
        servers: name_servers(reply, name),
        addresses: answered_addresses(reply),
        authority: (header.aa() && !header.ra()).then_some(resolver),
    })
}

/// Returns the servers in the NS records of a zone.
pub(crate) fn name_servers(reply: &ReplyMessage, zone: &HostName) -> BTreeSet<HostName> {
    let servers = parsed_records(reply).filter_map(|(owner, data)| match data {
        AllRecordData::Ns(ns) if owner == *zone => ns.nsdname().to_string().parse().ok(),
        _ => None,
    });
    // Sorted first, because servers change the order of records.
    servers.collect::<BTreeSet<HostName>>().into_iter().take(RECORDS_MAX).collect()
}

/// Returns the addresses of a name in any section of a reply.
pub(crate) fn addresses_of(reply: &ReplyMessage, name: &HostName) -> BTreeSet<IpAddr> {
    let records = parsed_records(reply).filter(|(owner, _)| owner == name);
    first_addresses(records.map(|(_, data)| data))
}

/// Returns the addresses in the answer section, which can be at the end of a chain of aliases.
pub(crate) fn answered_addresses(reply: &ReplyMessage) -> BTreeSet<IpAddr> {
    let answers = parsed_records(reply).take(reply.header_counts().ancount().into());
    first_addresses(answers.map(|(_, data)| data))
}

fn first_addresses<O, N>(records: impl Iterator<Item = AllRecordData<O, N>>) -> BTreeSet<IpAddr> {
    let addresses = records.filter_map(|data| match data {
        AllRecordData::A(data) => Some(IpAddr::V4(data.addr())),
        AllRecordData::Aaaa(data) => Some(IpAddr::V6(data.addr())),
        _ => None,
    });
    addresses.collect::<BTreeSet<IpAddr>>().into_iter().take(RECORDS_MAX).collect()
}

fn system_resolvers() -> Vec<SocketAddr> {
    let conf = std::fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    let addresses =
        conf.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse::<IpAddr>().ok());
    addresses.take(SERVERS_MAX).map(|address| SocketAddr::new(address, PORT)).collect()
}

/// Whether the host has a route to an address. Many hosts have only IPv4. Sends nothing.
pub(crate) fn has_route(address: IpAddr) -> bool {
    let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    std::net::UdpSocket::bind(any).and_then(|socket| socket.connect((address, PORT))).is_ok()
}
