//! The list of a node, and the updates with which other nodes get it.

use std::{collections::BTreeMap, sync::Arc};

use ipnet::IpNet;
use pangolin_core::{
    NodeId, Timestamp,
    access::bans::{BanList, ListedBan},
};
use serde::{Deserialize, Serialize};

/// Identifies the content of a list. The default is the empty list with which each node starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    /// The node that has read it.
    pub(super) node: NodeId,
    pub(super) at: Timestamp,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    network: IpNet,
    until: Timestamp,
    /// A position in [`Update::reasons`].
    reason: u16,
}

/// The difference between two lists.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Update {
    /// The list to which it applies.
    base: Version,
    version: Version,
    reasons: Vec<String>,
    changed: Vec<Entry>,
    removed: Vec<IpNet>,
}

/// A list with its version. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct VersionedList {
    pub(super) version: Version,
    pub(super) bans: Arc<BanList>,
    /// The update from the previous version, unless it is longer than the list.
    last_update: Option<Arc<Update>>,
}

impl VersionedList {
    /// Returns the successor of this list, which has these bans.
    pub(super) fn followed_by(&self, bans: BanList, version: Version) -> Self {
        let next = Self { version, bans: Arc::new(bans), last_update: None };
        let update = next.difference_from(self);
        let is_short = update.changed.len() + update.removed.len() < next.bans.len();
        Self { last_update: is_short.then(|| Arc::new(update)), ..next }
    }

    /// Returns what a node with the version `known` needs, if anything.
    pub(super) fn update_for(&self, known: Version) -> Option<Update> {
        match self.last_update.as_deref() {
            _ if known == self.version => None,
            Some(update) if update.base == known => Some(update.clone()),
            _ => Some(self.difference_from(&Self::default())),
        }
    }

    fn difference_from(&self, base: &Self) -> Update {
        let mut update = Update { base: base.version, version: self.version, ..Update::default() };
        let mut before: BTreeMap<IpNet, &ListedBan> = base.bans.iter().collect();
        let mut positions: BTreeMap<&str, u16> = BTreeMap::new();
        for (network, ban) in self.bans.iter() {
            if before.remove(&network) == Some(ban) {
                continue;
            }
            let reason = *positions.entry(&*ban.reason).or_insert_with(|| {
                update.reasons.push(ban.reason.to_string());
                u16::try_from(update.reasons.len() - 1).unwrap_or(u16::MAX)
            });
            update.changed.push(Entry { network, until: ban.until, reason });
        }
        update.removed = before.into_keys().collect();
        update
    }

    /// Returns the list after an update, or `None` if the update is for another version.
    pub(super) fn updated(&self, update: &Update) -> Option<Self> {
        let mut bans: BTreeMap<IpNet, ListedBan> = match update.base {
            base if base == Version::default() => BTreeMap::new(),
            base if base == self.version => {
                self.bans.iter().map(|(network, ban)| (network, ban.clone())).collect()
            }
            _ => return None,
        };
        for network in &update.removed {
            bans.remove(network);
        }
        let reasons: Vec<Arc<str>> = update.reasons.iter().map(|reason| reason.as_str().into()).collect();
        for entry in &update.changed {
            let reason = reasons.get(usize::from(entry.reason)).cloned().unwrap_or_default();
            bans.insert(entry.network, ListedBan { until: entry.until, reason });
        }
        Some(Self { version: update.version, bans: Arc::new(bans.into_iter().collect()), last_update: None })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv6Addr};

    use pangolin_core::values::codec;
    use pangolin_peer::MESSAGE_MAX;

    use super::{
        super::decisions::{DECISIONS_MAX, SCENARIO_MAX, SCENARIOS_MAX},
        *,
    };

    fn bans(numbers: impl Iterator<Item = usize>) -> BanList {
        let entry = |number: usize| {
            let address = IpAddr::from(Ipv6Addr::from_bits((0x2001_0db8_u128 << 96) + number as u128));
            let reason = format!("{:SCENARIO_MAX$}", number % SCENARIOS_MAX).into();
            (IpNet::from(address), ListedBan { until: Timestamp(2_000_000_000_000), reason })
        };
        numbers.map(entry).collect()
    }

    fn version(at: u64) -> Version {
        Version { node: NodeId(1), at: Timestamp(at) }
    }

    #[test]
    fn a_node_gets_the_changes_or_else_the_whole_list() {
        let first = VersionedList::default().followed_by(bans(0..10), version(1));
        let second = first.followed_by(bans(1..11), version(2));
        let third = second.followed_by(bans(2..12), version(3));
        for (known, entries) in [(&VersionedList::default(), 10), (&first, 10), (&second, 1)] {
            let update = third.update_for(known.version).expect("an update");
            assert_eq!(update.changed.len(), entries);
            assert_eq!(known.updated(&update).expect("it applies").bans, third.bans);
        }
        assert!(third.update_for(third.version).is_none());
        assert!(first.updated(&third.update_for(second.version).expect("an update")).is_none());
    }

    #[test]
    fn the_longest_list_fits_into_a_message() {
        let list =
            VersionedList { version: version(1), bans: Arc::new(bans(0..DECISIONS_MAX)), last_update: None };
        let bytes = codec::encode(&list.update_for(Version::default()).expect("an update")).expect("encoded");
        let update: Update = codec::decode_grown(&bytes, MESSAGE_MAX).expect("decoded");
        assert_eq!(update.changed.len(), DECISIONS_MAX);
    }
}
