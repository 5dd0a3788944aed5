//! Whether public DNS leads a name to the nodes, according to a lookup for this question.

use std::{collections::BTreeSet, net::IpAddr};

use super::StageVerdict;
use crate::{
    decide::delegation::{DelegationState, Delegations},
    explain::problems::{Situation, address_for_org},
    model::{
        access::VpnAccess,
        delegation::{DelegationSeen, ParentAnswer, ParentAnswers},
        record::Resource,
    },
    state::ClusterState,
    values::{HostName, join, list_in_words},
};

/// The result of a lookup of a name in public DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameLookup {
    /// The name needs no lookup, or this node does not query public DNS.
    Skipped,
    /// There were too many lookups.
    Limited,
    /// The name servers have not answered in time.
    TimedOut,
    /// The answers for the zone of the name, and for the name unless the zone is delegated.
    Answered(ParentAnswers),
}

/// What follows from a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsFinding {
    /// Whether visitors find the nodes.
    pub verdict: StageVerdict,
    /// What was found, without a full stop.
    pub summary: String,
    /// Whether the lookup has failed, although the name is known to depend on its own records at a DNS provider.
    pub lacks_evidence: bool,
}

/// Returns whether visitors of a resource depend on public DNS. In the VPN, the gateways answer.
#[must_use]
pub fn needs_public_dns(state: &ClusterState, resource: &Resource) -> bool {
    resource.enabled
        && state.network_of(resource.id).is_none()
        && !state.is_private(resource.id)
        && state.access_of(resource.id).vpn != VpnAccess::Only
}

impl NameLookup {
    /// Compares the result with the nodes. `None` if the lookup was skipped. `names_nodes`: whether the reader can know the nodes.
    #[must_use]
    pub fn finding(&self, situation: &Situation, name: &HostName, names_nodes: bool) -> Option<DnsFinding> {
        if *self == Self::Skipped {
            return None;
        }
        let mut answers = situation.seen.delegations(situation.now);
        let mut failure = match self {
            Self::Limited => Some("there were too many lookups, so try again in a few seconds".to_owned()),
            Self::TimedOut => Some("the name servers have not answered in time".to_owned()),
            Self::Skipped | Self::Answered(_) => None,
        };
        if let Self::Answered(current) = self {
            for (queried, seen) in current {
                match &seen.found {
                    ParentAnswer::Unknown(reason) if names_nodes => failure = Some(reason.clone()),
                    ParentAnswer::Unknown(_) => {
                        failure = Some("the name servers can't be queried".to_owned())
                    }
                    _ => {
                        // Only the leader tests proxies. CDNs change their addresses often, so its result still counts.
                        let token = answers.get(queried).and_then(|known| known.token.clone());
                        answers.insert(queried.clone(), DelegationSeen { token, ..seen.clone() });
                    }
                }
            }
        }
        let delegations = Delegations::new(&situation.state, &answers);
        let zone = delegations.zone_of(name)?;
        let is_delegated = delegations.is_delegated(zone);
        let lacks_evidence =
            failure.is_some() && !is_delegated && delegations.compare(zone).state != DelegationState::Unknown;
        let (verdict, summary) = match failure {
            Some(reason) => (StageVerdict::NotChecked, format!("{name} was not looked up: {reason}")),
            None if is_delegated => (StageVerdict::Works, format!("{zone} is delegated to the nodes")),
            None => {
                let addresses = answers.get(name)?.addresses();
                Records { situation, delegations: &delegations, zone, name, addresses, names_nodes }.judge()
            }
        };
        Some(DnsFinding { verdict, summary, lacks_evidence })
    }
}

/// The addresses of a name in a zone that is not delegated.
struct Records<'a> {
    situation: &'a Situation,
    delegations: &'a Delegations<'a>,
    zone: &'a HostName,
    name: &'a HostName,
    addresses: &'a BTreeSet<IpAddr>,
    names_nodes: bool,
}

impl Records<'_> {
    fn judge(&self) -> (StageVerdict, String) {
        let name = self.name;
        let foreign: Vec<IpAddr> =
            self.addresses.iter().copied().filter(|address| !self.delegations.is_own(*address)).collect();
        if self.addresses.is_empty() {
            return (StageVerdict::Fails, format!("public DNS has no address for {name}: {}", self.remedy()));
        }
        if foreign.len() == self.addresses.len() {
            return self.judge_other_host(&self.list(&foreign));
        }
        let nodes = self.situation.state.nodes().values();
        let down = nodes.filter(|node| !self.situation.responds(node.id));
        let lost: Vec<IpAddr> = down
            .flat_map(|node| node.spec.public_addresses.iter().copied())
            .filter(|address| self.addresses.contains(address))
            .collect();
        let verdict = if lost.len() + foreign.len() >= self.addresses.len() {
            StageVerdict::Fails
        } else {
            StageVerdict::Warning
        };
        if !lost.is_empty() {
            let which = if self.names_nodes { join(&lost) } else { "an address".to_owned() };
            return (verdict, format!("public DNS points {name} to {which}, where no node responds"));
        }
        if !foreign.is_empty() {
            return (
                verdict,
                format!("public DNS also points {name} to {}, which no node uses", self.list(&foreign)),
            );
        }
        (StageVerdict::Works, "the records at your DNS provider point to the nodes".to_owned())
    }

    /// An address that serves no visitors can still be that of a node, such as a witness.
    fn list(&self, addresses: &[IpAddr]) -> String {
        if self.names_nodes {
            return join(addresses);
        }
        let for_org = addresses.iter().map(|address| address_for_org(&self.situation.state, *address));
        for_org.collect::<Vec<_>>().join(", ")
    }

    fn judge_other_host(&self, addresses: &str) -> (StageVerdict, String) {
        let Self { delegations, name, zone, .. } = *self;
        let found = format!("public DNS points {name} to {addresses}");
        if delegations.reaches_cluster(name).is_some() {
            return (StageVerdict::Works, "the name points to a proxy, which reaches the nodes".to_owned());
        }
        let is_tested = delegations.token_error(name).is_some();
        if !delegations.might_have_proxy(zone) && (is_tested || !delegations.might_be_proxied(name)) {
            return (StageVerdict::Fails, format!("{found}, and not to the nodes: {}", self.remedy()));
        }
        if is_tested {
            return (
                StageVerdict::Warning,
                format!("{found}, which has not forwarded the test token to the nodes"),
            );
        }
        (StageVerdict::NotChecked, format!("{found}, which might be your proxy"))
    }

    fn remedy(&self) -> String {
        if self.names_nodes {
            format!("add {} at your provider", list_in_words(&self.delegations.records_for(self.name)))
        } else {
            "add its records at your provider".to_owned()
        }
    }
}
