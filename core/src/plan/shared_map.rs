//! A sorted map whose copies share their entries.

use std::{ops::Index, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};

/// A sorted map that is cheap to clone. Comparing two copies takes time in proportion to their differences.
#[derive(Clone, Debug)]
pub struct SharedMap<K: Ord, V>(OrdMap<K, Arc<V>>);

/// A key whose value differs between two maps.
#[derive(Debug, PartialEq, Eq)]
pub struct EntryChange<'a, K, V> {
    /// The key.
    pub key: &'a K,
    /// The earlier value. `None`: it was added.
    pub before: Option<&'a V>,
    /// The later value. `None`: it was removed.
    pub after: Option<&'a V>,
}

impl<K: Ord + Clone, V: Clone + Eq> SharedMap<K, V> {
    /// Returns the value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key).map(|value| &**value)
    }

    /// Returns the value of a key for a change. Other maps keep their value.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key).map(Arc::make_mut)
    }

    /// Returns the value of a key for a change. Inserts the default if there is none.
    pub fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        Arc::make_mut(self.0.entry(key).or_default())
    }

    /// Returns whether a key has a value.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entries, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, &**value))
    }

    /// Returns the keys in their order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }

    /// Returns the values, sorted by key.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.values().map(|value| &**value)
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        self.0.insert(key, Arc::new(value));
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key).map(Arc::unwrap_or_clone)
    }

    /// Sets or removes the value of a key. An equal value stays, so that it remains shared with earlier copies.
    pub(super) fn set(&mut self, key: &K, value: Option<impl Into<Arc<V>>>) {
        match value.map(Into::<Arc<V>>::into) {
            value if self.0.get(key) == value.as_ref() => {}
            Some(value) => drop(self.0.insert(key.clone(), value)),
            None => drop(self.0.remove(key)),
        }
    }

    /// Returns the keys whose values differ in `after`, in their order.
    pub fn changes<'a>(&'a self, after: &'a Self) -> impl Iterator<Item = EntryChange<'a, K, V>> {
        self.0.diff(&after.0).map(|item| match item {
            DiffItem::Add(key, new) => EntryChange { key, before: None, after: Some(&**new) },
            DiffItem::Update { old: (_, old), new: (key, new) } => {
                EntryChange { key, before: Some(&**old), after: Some(&**new) }
            }
            DiffItem::Remove(key, old) => EntryChange { key, before: Some(&**old), after: None },
        })
    }
}

impl<K: Ord, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

// With `V: Eq`, `Arc` compares the pointers first.
impl<K: Ord, V: Eq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<K: Ord, V: Eq> Eq for SharedMap<K, V> {}

impl<K: Ord, V> Index<&K> for SharedMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        &self.0[key]
    }
}

impl<K: Ord + Clone, V> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Self(entries.into_iter().map(|(key, value)| (key, Arc::new(value))).collect())
    }
}

impl<K: Ord + Clone, V, const N: usize> From<[(K, V); N]> for SharedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    proptest! {
        /// A change that the comparison skips would stay in the layers.
        #[test]
        fn all_changes_between_two_copies_are_found(
            length in 0..700u16,
            edits in vec((0..800u16, 1..40u16, option::of(0..3u8)), 0..6),
        ) {
            let before: SharedMap<u16, u8> = (0..length).map(|key| (key, 0)).collect();
            let mut after = before.clone();
            let mut model = BTreeMap::new();
            for (first, count, value) in edits {
                for key in first..first + count {
                    after.set(&key, value);
                    model.insert(key, value);
                }
            }
            model.retain(|key, value| before.get(key) != value.as_ref());
            let found: Vec<_> = before.changes(&after).map(|change| (*change.key, change.after.copied())).collect();
            prop_assert_eq!(before == after, model.is_empty());
            prop_assert_eq!(found, model.into_iter().collect::<Vec<_>>());
        }
    }
}
