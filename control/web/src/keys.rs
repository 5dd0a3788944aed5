//! The keyring of the node, which a key rotation can replace at any time.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use pangolin_peer::keys::Keyring;
use tokio::sync::watch;

#[derive(Clone)]
pub(crate) struct Keys(pub(crate) watch::Receiver<Arc<Keyring>>);

impl Keys {
    /// Returns the current keyring. Call this again for each use.
    pub(crate) fn now(&self) -> Arc<Keyring> {
        self.0.borrow().clone()
    }
}

/// Keys for one purpose, derived again after each change of the keyring.
pub(crate) struct DerivedKeys<K> {
    keys: Keys,
    purpose: &'static str,
    create: fn(&[u8; 32]) -> Option<K>,
    cached: ArcSwapOption<(Arc<Keyring>, Arc<[K]>)>,
}

impl<K> DerivedKeys<K> {
    pub(crate) fn new(keys: Keys, purpose: &'static str, create: fn(&[u8; 32]) -> Option<K>) -> Self {
        Self { keys, purpose, create, cached: ArcSwapOption::empty() }
    }

    /// Returns the current keys. The first one signs, all are accepted.
    pub(crate) fn now(&self) -> Arc<[K]> {
        let keyring = self.keys.now();
        if let Some(cached) = self.cached.load().as_ref().filter(|cached| Arc::ptr_eq(&cached.0, &keyring)) {
            return Arc::clone(&cached.1);
        }
        let keys = keyring.derive(self.purpose).iter().filter_map(|secret| (self.create)(secret)).collect();
        self.cached.store(Some(Arc::new((keyring, Arc::clone(&keys)))));
        keys
    }
}
