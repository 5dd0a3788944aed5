//! Stores equal values only once. Thousands of names have the same few record sets and access settings.

use std::{borrow::Borrow, sync::Arc};

/// Number of values that an interner remembers. Five nodes have 60 orders of a home and two standbys.
const RECENT_MAX: usize = 64;

/// The most recently used values, the newest last.
#[derive(Debug)]
pub struct Interner<V: ?Sized>(Vec<Arc<V>>);

impl<V: ?Sized + PartialEq> Interner<V> {
    /// Returns a pointer to an equal value that was used recently, or else to this one.
    pub fn intern(&mut self, value: impl Borrow<V> + Into<Arc<V>>) -> Arc<V> {
        let known = self.0.iter().rposition(|known| **known == *Borrow::<V>::borrow(&value));
        let shared = known.map_or_else(|| value.into(), |position| self.0.remove(position));
        if self.0.len() == RECENT_MAX {
            self.0.remove(0);
        }
        self.0.push(Arc::clone(&shared));
        shared
    }
}

impl<V: ?Sized> Default for Interner<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V: ?Sized> Clone for Interner<V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_values_stay_shared_among_many_others() {
        let mut interner = Interner::<usize>::default();
        let frequent = interner.intern(0_usize);
        let rare = interner.intern(1_usize);
        for other in 2..2 * RECENT_MAX {
            assert_eq!(*interner.intern(other), other);
            assert!(Arc::ptr_eq(&frequent, &interner.intern(0_usize)));
        }
        assert!(!Arc::ptr_eq(&rare, &interner.intern(1_usize)));
        assert_eq!(interner.0.len(), RECENT_MAX);
    }
}
