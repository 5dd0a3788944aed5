//! The keyring of the node, which a key rotation can replace at any time.

use std::sync::Arc;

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
