//! A map with a limited size, for keys that clients can choose.

use std::{collections::HashMap, hash::Hash};

/// A map that removes the entries that were not used for the longest time.
#[derive(Debug)]
pub struct RecentMap<K, V> {
    recent: HashMap<K, V>,
    /// Entries that were not used since `recent` was empty.
    older: HashMap<K, V>,
    half: usize,
}

impl<K: Copy + Eq + Hash, V: Default> RecentMap<K, V> {
    /// Returns an empty map for at most `max` entries. It always keeps the `max / 2` most recently used ones.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self { recent: HashMap::new(), older: HashMap::new(), half: (max / 2).max(1) }
    }

    /// Returns the value of a key. This does not count as a use.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.recent.get(key).or_else(|| self.older.get(key))
    }

    /// Returns all entries, in any order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.recent.iter().chain(&self.older)
    }

    /// Returns the value of a key. Inserts the default if there is none.
    pub fn entry(&mut self, key: K) -> &mut V {
        if !self.recent.contains_key(&key) {
            let value = self.older.remove(&key).unwrap_or_default();
            if self.recent.len() >= self.half {
                self.older = std::mem::take(&mut self.recent);
            }
            self.recent.insert(key, value);
        }
        self.recent.entry(key).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_used_entries_are_kept_and_the_size_is_limited() {
        let mut map = RecentMap::new(8);
        *map.entry(0) = 7;
        for key in 1..1000 {
            *map.entry(key) = 1;
            assert_eq!(*map.entry(0), 7, "used all the time");
            assert!(map.recent.len() + map.older.len() <= 8);
        }
        assert_eq!(*map.entry(999), 1);
        assert_eq!(*map.entry(1), 0, "forgotten");
    }
}
