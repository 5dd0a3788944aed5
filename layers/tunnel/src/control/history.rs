//! Earlier configurations of sites with a stock Newt. With them, a node can send only the changes that the Newt has
//! missed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use pangolin_core::{
    SiteId, Timestamp,
    plan::{SiteTunnel, TunnelPlan, TunnelTarget},
};

/// A Newt that was disconnected for longer gets its whole configuration.
const LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of earlier configurations of a site.
const EARLIER_MAX: usize = 32;

/// A configuration that was valid until `until`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Earlier {
    pub(super) version: u64,
    pub(super) targets: Vec<TunnelTarget>,
    pub(super) until: Timestamp,
}

/// The earlier configurations of all sites, oldest first.
#[derive(Default)]
pub(super) struct History {
    plan: Arc<TunnelPlan>,
    sites: BTreeMap<SiteId, Vec<Earlier>>,
}

impl History {
    /// Stores the configurations that `plan` replaces. Plans must arrive in order.
    pub(super) fn update(&mut self, plan: &Arc<TunnelPlan>, now: Timestamp) {
        if Arc::ptr_eq(&self.plan, plan) {
            return;
        }
        let before = std::mem::replace(&mut self.plan, Arc::clone(plan));
        self.sites.retain(|_, earlier| {
            earlier.retain(|earlier| now.since(earlier.until) < LIFETIME);
            !earlier.is_empty()
        });
        let changed = before.sites.changes(&plan.sites).filter_map(|change| change.before.zip(change.after));
        // One new plan can bring both the key and the change.
        let might_have_newt = |old: &SiteTunnel, new: &SiteTunnel| !old.multi_homed && new.key.is_some();
        for (old, _) in
            changed.filter(|(old, new)| might_have_newt(old, new) && new.config_version != old.config_version)
        {
            let earlier = self.sites.entry(old.site).or_default();
            if earlier.len() == EARLIER_MAX {
                earlier.remove(0);
            }
            let version = old.config_version;
            let targets = old.targets.clone();
            earlier.push(Earlier { version, targets, until: now });
        }
    }

    /// The stored earlier configurations of a site, oldest first.
    pub(super) fn of(&self, site: SiteId) -> &[Earlier] {
        self.sites.get(&site).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use pangolin_core::Epoch;

    use super::*;

    const SITE: SiteId = SiteId(4);

    fn plan(version: u64, multi_homed: bool) -> Arc<TunnelPlan> {
        let site = SiteTunnel {
            site: SITE,
            address: Ipv4Addr::new(100, 89, 4, 17),
            key: Some(pangolin_core::model::record::TunnelKey([1; 32])),
            multi_homed,
            offers: Vec::new(),
            epoch: Epoch(1),
            config_version: version,
            targets: Vec::new(),
            networks: Vec::new(),
            published: Vec::new(),
            uses_streams: false,
            uses_http_streams: false,
        };
        Arc::new(TunnelPlan { sites: [(SITE, site)].into(), ..TunnelPlan::default() })
    }

    fn versions(history: &History) -> Vec<u64> {
        history.of(SITE).iter().map(|earlier| earlier.version).collect()
    }

    #[test]
    fn earlier_configurations_are_kept_for_a_limited_time() {
        let mut history = History::default();
        for (version, seconds) in [(5, 0), (5, 1), (6, 2), (9, 3)] {
            history.update(&plan(version, false), Timestamp(seconds * 1000));
        }
        assert_eq!(versions(&history), [5, 6], "the current one is in the plan");
        history.update(&plan(9, false), Timestamp(602_500));
        assert_eq!(versions(&history), [6]);
        for version in 10..100 {
            history.update(&plan(version, false), Timestamp(602_500));
        }
        assert_eq!(history.of(SITE).len(), EARLIER_MAX);
    }

    #[test]
    fn multi_homed_connectors_need_no_history() {
        let mut history = History::default();
        history.update(&plan(5, true), Timestamp(0));
        history.update(&plan(6, true), Timestamp(0));
        assert!(versions(&history).is_empty());
    }
}
