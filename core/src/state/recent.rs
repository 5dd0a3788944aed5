//! Lets callers share a result that is expensive in a large cluster, for a short time.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use crate::{state::ClusterState, values::Timestamp};

/// With fewer resources, a new result takes only a few milliseconds.
const MANY_RESOURCES: usize = 200;
/// Most results in one cache.
const SLOTS_MAX: usize = 16;

impl ClusterState {
    /// Returns whether there are so many resources that recent results are used again.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.resources().len() >= MANY_RESOURCES
    }
}

/// A small cache. The key must contain everything whose change has to show at once, such as the revision and the rights.
#[derive(Debug)]
pub struct Recent<K, V>(Mutex<VecDeque<(K, Timestamp, Arc<V>)>>);

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: PartialEq, V: Default> Recent<K, V> {
    /// Returns the slot for a key. It is a new one if the last one is older than `lifetime`. The first caller fills it.
    pub fn slot(&self, key: K, now: Timestamp, lifetime: Duration) -> Arc<V> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|(_, created, _)| (*created..*created + lifetime).contains(&now));
        if let Some((.., slot)) = slots.iter().find(|(known, ..)| *known == key) {
            return slot.clone();
        }
        if slots.len() == SLOTS_MAX {
            slots.pop_front();
        }
        let slot = Arc::<V>::default();
        slots.push_back((key, now, slot.clone()));
        slot
    }
}

#[test]
fn a_slot_is_shared_by_equal_keys_until_it_expires() {
    let recent = Recent::<&str, std::sync::OnceLock<u64>>::default();
    // (key, time, the time of the caller that has filled the slot)
    for (key, now, expected) in [("a", 10, 10), ("a", 19, 10), ("b", 19, 19), ("a", 20, 20), ("a", 5, 5)] {
        let slot = recent.slot(key, Timestamp(now), Duration::from_millis(10));
        assert_eq!(*slot.get_or_init(|| now), expected, "{key} at {now}");
    }
}
