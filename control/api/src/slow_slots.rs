//! Limits how many slow handlers run at the same time, in total and for each organisation.

use std::collections::BTreeMap;

use pangolin_core::{Slug, state::rights::Rights};
use pangolin_wire::limits::{Busy, Slots};
use tokio::sync::{Mutex, OwnedSemaphorePermit};

/// Most slow handlers that run at the same time. Only one can have a large body, so the other slot serves small requests.
const TOTAL_MAX: usize = 2;
/// The same for one organisation, so that it can't block the others.
const ORG_MAX: usize = 1;

/// The slots of a node.
pub(crate) struct SlowSlots {
    total: Slots,
    orgs: Mutex<BTreeMap<Slug, Slots>>,
}

impl Default for SlowSlots {
    fn default() -> Self {
        Self { total: Slots::new(TOTAL_MAX), orgs: Mutex::default() }
    }
}

impl SlowSlots {
    /// Returns the slots for a request, which are free again when they are dropped. It uses the share of the organisation in
    /// its path, or else of the caller's first one. Callers with rights for the cluster need no share.
    pub(crate) async fn acquire(
        &self,
        rights: &Rights,
        in_path: Option<&str>,
    ) -> Result<Vec<OwnedSemaphorePermit>, Busy> {
        let org = rights.orgs.keys().min_by_key(|org| Some(org.as_str()) != in_path);
        let mut permits = Vec::new();
        if let Some(org) = org.filter(|_| rights.cluster.is_none()) {
            let share =
                self.orgs.lock().await.entry(org.clone()).or_insert_with(|| Slots::new(ORG_MAX)).clone();
            permits.push(share.acquire().await?);
        }
        permits.push(self.total.acquire().await?);
        Ok(permits)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use pangolin_core::state::rights::Right;

    use super::*;

    fn rights(orgs: &[&str]) -> Rights {
        let orgs = orgs.iter().map(|org| (org.parse().expect("a name"), Right::Administer));
        Rights { cluster: None, orgs: orgs.collect() }
    }

    #[tokio::test]
    async fn one_organisation_leaves_a_slot_for_the_others() {
        let slots = SlowSlots::default();
        let first = slots.acquire(&rights(&["lab"]), Some("lab")).await.expect("a slot");
        for (caller, in_path, is_served) in [
            (rights(&["lab"]), Some("lab"), false),
            (rights(&["lab"]), None, false),
            (rights(&["lab"]), Some("shop"), false),
            (rights(&["home", "lab"]), Some("lab"), false),
            (rights(&["lab", "shop"]), Some("shop"), true),
            (Rights::ALL, Some("lab"), true),
        ] {
            assert_eq!(
                slots.acquire(&caller, in_path).now_or_never().is_some(),
                is_served,
                "{caller:?} {in_path:?}"
            );
        }
        let _second = slots.acquire(&rights(&["shop"]), None).await.expect("a slot");
        assert!(slots.acquire(&Rights::ALL, None).now_or_never().is_none());
        drop(first);
        assert!(slots.acquire(&rights(&["lab"]), None).await.is_ok());
    }
}
