//! Merges earlier bans and exemptions with the current ones.

use crate::model::{BANS_MAX, BanEntries};

/// Adds the current bans, each with the later of its ends.
pub(super) fn keep_bans(then: &mut BanEntries, now: &BanEntries) {
    for (network, current) in now {
        let ban = then.entry(*network).or_insert_with(|| current.clone());
        if ban.end() < current.end() {
            ban.until = current.until;
        }
    }
    if then.len() > BANS_MAX {
        then.clone_from(now);
    }
}

/// Keeps only the exemptions that still exist, each with the earlier of its ends.
pub(super) fn limit_exemptions(then: &mut BanEntries, now: &BanEntries) {
    then.retain(|network, exemption| {
        let Some(current) = now.get(network) else { return false };
        if exemption.end() > current.end() {
            exemption.until = current.until;
        }
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::BanSpec,
        values::{Moment, Timestamp},
    };

    /// 0 stands for no end.
    fn entries(list: &[(u8, u64)]) -> BanEntries {
        let entry = |host: u8, end: u64| {
            let until = (end > 0).then_some(Moment(Timestamp(end)));
            (
                format!("192.0.2.{host}/32").parse().expect("a network"),
                BanSpec { until, reason: String::new() },
            )
        };
        list.iter().map(|listed| entry(listed.0, listed.1)).collect()
    }

    #[test]
    fn a_restore_admits_nobody() {
        let earlier = entries(&[(1, 5), (2, 5), (3, 0)]);
        let now = entries(&[(2, 9), (3, 9), (4, 0)]);
        let mut bans = earlier.clone();
        keep_bans(&mut bans, &now);
        assert_eq!(bans, entries(&[(1, 5), (2, 9), (3, 0), (4, 0)]));
        let mut exemptions = earlier;
        limit_exemptions(&mut exemptions, &now);
        assert_eq!(exemptions, entries(&[(2, 5), (3, 9)]));
    }
}
