//! Replaces the answers from before a change of a zone's addresses.
//!
//! The leader queries single names in turns, which takes minutes, and a provider's name servers get a change one after the other.
//! An answer with exactly the former addresses of the wildcard would look like a foreign record in this time. So it counts as the
//! current answer of the wildcard, until a later query shows that the name really has its own records.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    ClusterState, HostName, Timestamp,
    model::delegation::{DelegationSeen, ParentAnswer, ParentAnswers},
};

use super::Watched;

/// How long name servers can return former addresses, if the cluster does not know the provider.
const PUBLICATION_TIME: Duration = Duration::from_secs(60);
/// Most former sets of addresses of a zone. Some providers return other addresses for each query.
const FORMER_MAX: usize = 8;

/// The recent addresses of a zone's wildcard.
#[derive(Debug, Default)]
pub(super) struct WildcardHistory {
    /// Those that the DNS provider has last confirmed.
    confirmed: Option<BTreeSet<IpAddr>>,
    former: Vec<Former>,
}

#[derive(Debug)]
struct Former {
    addresses: BTreeSet<IpAddr>,
    until: Instant,
    /// Whether the cluster has replaced them itself. Then they are also outdated for the zone and the wildcard.
    is_written: bool,
}

fn addresses<'a>(answers: &'a ParentAnswers, name: &HostName) -> Option<&'a BTreeSet<IpAddr>> {
    let seen = answers.get(name).filter(|seen| !seen.is_proxied())?;
    if let ParentAnswer::Addresses(addresses) = &seen.found { Some(addresses) } else { None }
}

impl Watched {
    /// Follows the writes that DNS providers have confirmed.
    pub(super) fn follow_providers(&mut self, state: &ClusterState, now: Instant) {
        let mut changed = Vec::new();
        for (zone, schedule) in &mut self.zones {
            let Some(connection) = state.provider_above(zone) else { continue };
            let Some(new) = connection.confirmed_addresses() else { continue };
            if let Some(old) = schedule.wildcard.confirmed.replace(new.clone()).filter(|old| *old != new) {
                let former =
                    Former { addresses: old, until: now + connection.cache_time(), is_written: true };
                changed.push((zone.clone(), former, new));
            }
        }
        for (zone, former, new) in changed {
            self.replace_answers(&zone, former, &new, state.time());
        }
    }

    /// Returns the answer to store for a name in a zone. A new answer of the wildcard also replaces those that followed from the
    /// former one.
    pub(super) fn current_answer(
        &mut self,
        state: &ClusterState,
        zone: &HostName,
        name: &HostName,
        seen: &DelegationSeen,
        now: Instant,
    ) -> DelegationSeen {
        let (ParentAnswer::Addresses(found), Ok(wildcard)) = (&seen.found, zone.wildcard()) else {
            return seen.clone();
        };
        let Some(current) = addresses(&self.answers, &wildcard).filter(|current| *current != found).cloned()
        else {
            return seen.clone();
        };
        let is_single = name != zone && *name != wildcard;
        let is_outdated = |former: &Former| {
            former.addresses == *found && now < former.until && (former.is_written || is_single)
        };
        if self.zones.get(zone).is_some_and(|schedule| schedule.wildcard.former.iter().any(is_outdated)) {
            return DelegationSeen::new(seen.at, ParentAnswer::Addresses(current));
        }
        if *name == wildcard && !seen.is_proxied() {
            let former = Former { addresses: current, until: now + PUBLICATION_TIME, is_written: false };
            self.replace_answers(zone, former, found, state.time());
        }
        seen.clone()
    }

    fn replace_answers(&mut self, zone: &HostName, former: Former, new: &BTreeSet<IpAddr>, time: Timestamp) {
        let Some(schedule) = self.zones.get_mut(zone) else { return };
        let names = schedule.names.iter().filter(|name| former.is_written || !name.is_wildcard());
        for name in names.chain(former.is_written.then_some(zone)) {
            if addresses(&self.answers, name) == Some(&former.addresses)
                && let Some(seen) = Arc::make_mut(&mut self.answers).get_mut(name)
            {
                // The later time also replaces the answer in the report of a former leader.
                let at = time.max(seen.at + Duration::from_millis(1));
                *seen = DelegationSeen::new(at, ParentAnswer::Addresses(new.clone()));
            }
        }
        let history = &mut schedule.wildcard.former;
        history.push(former);
        history.drain(..history.len().saturating_sub(FORMER_MAX));
    }
}
