//! Decides which ban applies to a client (docs/development/decisions/0052-bans.md).
//!
//! Bans of operators are settings, and no exemption or sign-in lifts them. Automatic bans, for scanners, from CrowdSec and
//! from block lists, are not in the log, and [people who have identified themselves](is_identified) pass them.

mod block_list;
mod probes;
mod table;

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc};

pub use block_list::{
    BLOCK_LIST_NETWORKS_MAX, BLOCK_LIST_SIZE_MAX, BlockListError, BlockLists, has_shrunk, read_block_list,
};
use ipnet::IpNet;
pub use probes::{is_download, probe_of, secret_of};
pub use table::NetworkTable;

use super::{Access, AccessPolicy, Pass, RequestFacts, Session, credentials, device::ClientDevice};
use crate::{
    model::{BanEntries, BanSpec, ScannerMode},
    state::ClusterState,
    values::{Moment, Slug, Timestamp},
};

/// Who has decided on a ban.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BanSource {
    /// An operator.
    Operator,
    /// The nodes, because the client has sent probes.
    Scanner,
    /// CrowdSec.
    CrowdSec,
    /// A block list.
    BlockList,
}

impl BanSource {
    /// All sources.
    pub const ALL: [Self; 4] = [Self::Operator, Self::Scanner, Self::CrowdSec, Self::BlockList];

    /// Returns whether people who have identified themselves pass such a ban.
    #[must_use]
    pub fn is_automatic(self) -> bool {
        self != Self::Operator
    }

    /// Returns the reason for a refusal, without details.
    #[must_use]
    pub const fn refusal(self) -> &'static str {
        match self {
            Self::Operator => "banned by an operator",
            Self::Scanner => "banned as a scanner",
            Self::CrowdSec => "banned by CrowdSec",
            Self::BlockList => "banned by a block list",
        }
    }
}

/// A ban that applies to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ban {
    /// The banned network.
    pub network: IpNet,
    /// Who has decided on it.
    pub source: BanSource,
    /// The organisation at whose resources it applies. `None`: it applies in the whole cluster.
    pub org: Option<Slug>,
    /// The text of the operator, the scenario of CrowdSec, or the name of the block list. Can be empty.
    pub reason: Arc<str>,
    /// Its end, if it has one.
    pub until: Option<Timestamp>,
}

impl Ban {
    /// Returns its end, or the latest possible time.
    #[must_use]
    pub fn end(&self) -> Timestamp {
        self.until.unwrap_or(Timestamp(u64::MAX))
    }
}

impl fmt::Display for Ban {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.source.refusal(), self.network)?;
        if let Some(org) = &self.org {
            write!(f, " in {org}")?;
        }
        if let Some(until) = self.until {
            write!(f, " until {until}")?;
        }
        if self.reason.is_empty() { Ok(()) } else { write!(f, " ({})", self.reason) }
    }
}

/// A decision of CrowdSec about a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedBan {
    /// Its end.
    pub until: Timestamp,
    /// The scenario that has caused it.
    pub reason: Arc<str>,
}

/// The decisions of CrowdSec.
pub type BanList = NetworkTable<ListedBan>;

impl BanList {
    /// Returns the ban that lasts longest for a client.
    #[must_use]
    pub fn ban(&self, client: IpAddr, now: Timestamp) -> Option<Ban> {
        let current = self.around(client).filter(|(_, decision)| decision.until > now);
        let (network, decision) = current.max_by_key(|(_, decision)| decision.until)?;
        Some(Ban {
            network,
            source: BanSource::CrowdSec,
            org: None,
            reason: Arc::clone(&decision.reason),
            until: Some(decision.until),
        })
    }
}

/// The bans and exemptions of the cluster, or of one organisation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Scope {
    bans: NetworkTable<BanSpec>,
    exemptions: NetworkTable<Timestamp>,
}

impl Scope {
    fn new(bans: &BanEntries, exemptions: &BanEntries) -> Self {
        Self {
            bans: bans.clone().into_iter().collect(),
            exemptions: exemptions.iter().map(|(network, terms)| (*network, terms.end())).collect(),
        }
    }

    /// Returns the ban that lasts longest for a client. `org` is the owner of this scope.
    fn ban(&self, org: Option<&Slug>, client: IpAddr, now: Timestamp) -> Option<Ban> {
        let current = self.bans.around(client).filter(|(_, terms)| terms.end() > now);
        let (network, terms) = current.max_by_key(|(_, terms)| terms.end())?;
        Some(Ban {
            network,
            source: BanSource::Operator,
            org: org.cloned(),
            reason: terms.reason.as_str().into(),
            until: terms.until.map(|Moment(until)| until),
        })
    }

    fn exempts(&self, client: IpAddr, now: Timestamp) -> bool {
        self.exemptions.around(client).any(|(_, end)| *end > now)
    }
}

/// The addresses of nodes and trusted proxies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnAddresses(NetworkTable<()>);

impl FromIterator<IpNet> for OwnAddresses {
    fn from_iter<I: IntoIterator<Item = IpNet>>(networks: I) -> Self {
        Self(networks.into_iter().map(|network| (network, ())).collect())
    }
}

impl OwnAddresses {
    /// Reads them from the settings.
    #[must_use]
    pub fn of(state: &ClusterState) -> Self {
        let nodes = state
            .nodes()
            .values()
            .flat_map(|node| node.spec.public_addresses.iter().copied().chain([node.spec.peer_address.ip()]));
        let floating = state.topology.floating_addresses().map(|(address, _)| address);
        let proxies = state.cluster_spec().into_iter().flat_map(|cluster| cluster.proxies.keys().copied());
        nodes.chain(floating).map(IpNet::from).chain(proxies).collect()
    }

    /// Returns whether an address is one of them.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.around(address).next().is_some()
    }

    /// Returns whether any address of a network is one of them.
    #[must_use]
    pub fn overlaps(&self, network: IpNet) -> bool {
        self.0.iter().any(|(own, ())| own.contains(&network) || network.contains(&own))
    }
}

/// What the settings say about bans.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedBans {
    /// What the nodes do about scanners.
    pub scanners: ScannerMode,
    cluster: Scope,
    /// Only organisations with bans or exemptions.
    orgs: BTreeMap<Slug, Scope>,
    own: OwnAddresses,
}

impl PlannedBans {
    /// Reads the settings of the cluster and of all organisations.
    #[must_use]
    pub fn of(state: &ClusterState) -> Self {
        let Some(cluster) = state.cluster_spec() else { return Self::default() };
        let mut planned =
            Self { scanners: cluster.scanners, own: OwnAddresses::of(state), ..Self::default() };
        planned.set(None, &cluster.bans, &cluster.ban_exemptions);
        for org in state.orgs().keys() {
            if let Some(spec) = state.org_spec(org) {
                planned.set(Some(org), &spec.bans, &spec.ban_exemptions);
            }
        }
        planned
    }

    /// Replaces the bans and exemptions of an organisation, or else those of the cluster.
    pub fn set(&mut self, org: Option<&Slug>, bans: &BanEntries, exemptions: &BanEntries) {
        match org {
            None => self.cluster = Scope::new(bans, exemptions),
            Some(org) if bans.is_empty() && exemptions.is_empty() => drop(self.orgs.remove(org)),
            Some(org) => drop(self.orgs.insert(org.clone(), Scope::new(bans, exemptions))),
        }
    }

    /// Returns whether an address belongs to a node or a trusted proxy. No ban applies to those.
    #[must_use]
    pub fn is_own(&self, client: IpAddr) -> bool {
        self.own.contains(client)
    }

    /// Returns the ban of an operator that lasts longest for a client, at the resources of an organisation or else at the
    /// control host.
    #[must_use]
    pub fn by_operator(&self, org: Option<&Slug>, client: IpAddr, now: Timestamp) -> Option<Ban> {
        let in_org = org.and_then(|org| self.orgs.get(org)).and_then(|scope| scope.ban(org, client, now));
        let in_cluster = self.cluster.ban(None, client, now);
        let longest = in_org.into_iter().chain(in_cluster).max_by_key(Ban::end)?;
        if self.is_own(client) { None } else { Some(longest) }
    }

    /// Returns whether the settings protect a client from automatic bans, in the whole cluster or in this organisation.
    #[must_use]
    pub fn is_exempt(&self, org: &Slug, client: IpAddr, now: Timestamp) -> bool {
        self.is_own(client)
            || self.cluster.exempts(client, now)
            || self.orgs.get(org).is_some_and(|scope| scope.exempts(client, now))
    }
}

/// Returns whether a request passes an automatic ban: it comes from a signed-in person or a known device, or has other
/// credentials that the resource accepts. A rule that allows it is not enough.
///
/// The edge calls this in its `access/check.rs`. It also accepts a visitor who has signed in only to pass the ban.
#[must_use]
pub fn is_identified(policy: &AccessPolicy, request: &RequestFacts<'_>) -> bool {
    let is_open = |session| matches!(session, Some(Session::Open { until, .. }) if until > request.now);
    let is_valid = |pass| match pass {
        Some(Pass::Known { until, has_uses }) => has_uses && until.is_none_or(|until| until > request.now),
        _ => false,
    };
    [request.session, request.personal_token, request.network.profile].into_iter().any(is_open)
        || [request.link, request.token].into_iter().any(is_valid)
        || matches!(request.device, Some(ClientDevice::Known { until, .. }) if *until > request.now)
        // A preflight has no credentials, and never reaches the service.
        || (!policy.public
            && matches!(credentials::check(policy, request).access, Access::Allow(_) | Access::Preflight))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(network: &str, end: Option<u64>) -> BanEntries {
        let terms = BanSpec { until: end.map(|end| Moment(Timestamp(end))), reason: String::new() };
        [(network.parse().expect("a network"), terms)].into()
    }

    #[test]
    fn bans_and_exemptions_apply_in_their_scope_until_their_end() {
        let [home, work] = ["home", "work"].map(|org| org.parse::<Slug>().expect("a name"));
        let own = ["198.51.100.9/32".parse().expect("a network")].into_iter().collect();
        let mut bans = PlannedBans { own, ..PlannedBans::default() };
        bans.set(None, &entries("198.51.100.0/24", Some(10)), &BanEntries::new());
        bans.set(Some(&home), &entries("198.51.100.7/32", None), &entries("203.0.113.0/24", Some(10)));
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        for (org, client, now, expected) in [
            (Some(&home), "198.51.100.7", 5, Some("198.51.100.7/32")),
            (Some(&home), "::ffff:198.51.100.7", 10, Some("198.51.100.7/32")),
            (Some(&work), "198.51.100.7", 5, Some("198.51.100.0/24")),
            (None, "198.51.100.7", 5, Some("198.51.100.0/24")),
            (Some(&work), "198.51.100.7", 10, None),
            (Some(&home), "198.51.100.9", 5, None),
            (Some(&home), "198.51.101.7", 5, None),
        ] {
            let found = bans.by_operator(org, address(client), Timestamp(now));
            assert_eq!(
                found.map(|ban| ban.network.to_string()).as_deref(),
                expected,
                "{org:?} {client} {now}"
            );
        }
        for (org, now, expected) in [(&home, 5, true), (&home, 10, false), (&work, 5, false)] {
            assert_eq!(bans.is_exempt(org, address("203.0.113.1"), Timestamp(now)), expected, "{org} {now}");
        }
    }
}
