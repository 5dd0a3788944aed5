//! What changes of bans, of exemptions and of the treatment of scanners open. Entries that have expired don't count.

use std::{fmt, sync::Arc};

use ipnet::IpNet;

use super::{Judge, OpeningKind};
use crate::{
    model::{BanEntries, BanSpec, ClusterSpec, Key, ScannerMode, Spec},
    values::{Moment, Timestamp},
};

/// A way in which banned clients get access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BanOpening {
    /// The ban of this network is gone.
    Removed(IpNet),
    /// The ban of this network now has this earlier end.
    Shortened(IpNet, Moment),
    /// This network has a new or longer exemption, with this end.
    Exempted(IpNet, Option<Moment>),
    /// Scanners are no longer banned.
    Scanners,
    /// A proxy is no longer trusted, so the bans of its clients don't apply.
    Proxy,
}

impl BanOpening {
    /// Writes the text. `key` is the cluster or an organisation.
    pub(super) fn write(&self, key: &Key, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = match key {
            Key::Org(org) => format!("org {org}"),
            _ => "the whole cluster".to_owned(),
        };
        match self {
            Self::Removed(network) => write!(f, "the ban of {network} in {scope} no longer applies"),
            Self::Shortened(network, end) => {
                write!(f, "the ban of {network} in {scope} now ends earlier, at {end}")
            }
            Self::Exempted(network, end) => {
                let until = end.map(|end| format!(" until {end}")).unwrap_or_default();
                write!(f, "{network} is now exempt from automatic bans in {scope}{until}")
            }
            Self::Scanners => f.write_str("scanners are no longer banned, also not the current ones"),
            Self::Proxy => f.write_str("bans no longer apply to clients behind the removed proxies"),
        }
    }
}

fn lost_bans(old: &BanEntries, new: &BanEntries, now: Timestamp) -> Vec<BanOpening> {
    let current = old.iter().filter(|(_, ban)| ban.end() > now);
    let lost = current.filter_map(|(network, ban)| match new.get(network) {
        Some(later) if later.end() >= ban.end() => None,
        Some(BanSpec { until: Some(end), .. }) if end.0 > now => Some(BanOpening::Shortened(*network, *end)),
        _ => Some(BanOpening::Removed(*network)),
    });
    lost.collect()
}

fn new_exemptions(old: &BanEntries, new: &BanEntries, now: Timestamp) -> Vec<BanOpening> {
    let current = new.iter().filter(|(_, exemption)| exemption.end() > now);
    let longer =
        current.filter(|(network, later)| old.get(*network).is_none_or(|was| was.end() < later.end()));
    longer.map(|(network, exemption)| BanOpening::Exempted(*network, exemption.until)).collect()
}

impl Judge<'_> {
    /// Finds the openings in the fields about bans. Returns `old` with the new values of these fields, so that the general rule
    /// does not report them again.
    pub(super) fn compare_bans(&mut self, key: &Key, old: &Spec, new: &Spec) -> Spec {
        let now = self.before.time();
        let mut rest = old.clone();
        let mut found = Vec::new();
        match (&mut rest, new) {
            (Spec::Cluster(old), Spec::Cluster(new)) => {
                found.extend(lost_bans(&old.bans, &new.bans, now));
                found.extend(new_exemptions(&old.ban_exemptions, &new.ban_exemptions, now));
                if old.scanners == ScannerMode::Ban && new.scanners != ScannerMode::Ban {
                    found.push(BanOpening::Scanners);
                }
                if old.proxies.keys().any(|proxy| !new.proxies.contains_key(proxy)) && self.has_bans(new) {
                    found.push(BanOpening::Proxy);
                }
                let old = Arc::make_mut(old);
                old.bans.clone_from(&new.bans);
                old.ban_exemptions.clone_from(&new.ban_exemptions);
                old.scanners = new.scanners;
            }
            (Spec::Org(old), Spec::Org(new)) => {
                found.extend(lost_bans(&old.bans, &new.bans, now));
                found.extend(new_exemptions(&old.ban_exemptions, &new.ban_exemptions, now));
                let old = Arc::make_mut(old);
                old.bans.clone_from(&new.bans);
                old.ban_exemptions.clone_from(&new.ban_exemptions);
            }
            _ => {}
        }
        found.into_iter().for_each(|opening| self.push(key, None, OpeningKind::Ban(opening)));
        rest
    }

    /// Returns whether the settings after the change ban anyone.
    fn has_bans(&self, cluster: &ClusterSpec) -> bool {
        let orgs = self.after.orgs().keys().filter_map(|org| self.after.org_spec(org));
        let mut bans = cluster.bans.values().chain(orgs.flat_map(|org| org.bans.values()));
        cluster.scanners == ScannerMode::Ban || bans.any(|ban| ban.end() > self.before.time())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_that_have_not_expired_open_something() {
        const PERMANENT: u64 = u64::MAX;
        let network: IpNet = "192.0.2.0/24".parse().expect("a network");
        let at = |time| Moment(Timestamp(time));
        let entries = |end: Option<u64>| -> BanEntries {
            let terms =
                |end: u64| BanSpec { until: (end != PERMANENT).then(|| at(end)), reason: String::new() };
            end.map(|end| (network, terms(end))).into_iter().collect()
        };
        for (old, new, as_ban, as_exemption) in [
            (Some(20), None, Some(BanOpening::Removed(network)), None),
            (Some(20), Some(10), Some(BanOpening::Removed(network)), None),
            (Some(PERMANENT), Some(20), Some(BanOpening::Shortened(network, at(20))), None),
            (Some(20), Some(20), None, None),
            (Some(10), None, None, None),
            (None, Some(10), None, None),
            (None, Some(20), None, Some(BanOpening::Exempted(network, Some(at(20))))),
            (Some(20), Some(PERMANENT), None, Some(BanOpening::Exempted(network, None))),
        ] {
            let [before, after] = [old, new].map(entries);
            assert_eq!(lost_bans(&before, &after, Timestamp(10)).pop(), as_ban, "{old:?} {new:?}");
            assert_eq!(new_exemptions(&before, &after, Timestamp(10)).pop(), as_exemption, "{old:?} {new:?}");
        }
    }
}
