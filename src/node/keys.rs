//! The keyring of a running node, which key rotations can change at any time.

use std::{path::PathBuf, sync::Arc};

use pangolin_core::model::record::Digest;
use pangolin_peer::keys::{Keyring, KeyringError};
use parking_lot::Mutex;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// The directory with credentials from the service manager, if there are any.
pub(crate) fn credentials() -> Option<PathBuf> {
    std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from)
}

/// The current keyring of the node. Clones share it.
#[derive(Clone)]
pub struct Keys {
    now: watch::Sender<Arc<Keyring>>,
    store: Arc<Mutex<Store>>,
}

/// Where the keyring is stored. Locked during a change.
struct Store {
    file: PathBuf,
    credentials: Option<PathBuf>,
}

impl Keys {
    /// Starts with what was read from `file`, or from the service manager's credentials.
    #[must_use]
    pub fn new(keyring: Keyring, file: PathBuf) -> Self {
        Self {
            now: watch::Sender::new(Arc::new(keyring)),
            store: Arc::new(Mutex::new(Store { file, credentials: credentials() })),
        }
    }

    /// The current keyring. Call this again for each use, because a rotation can replace it.
    #[must_use]
    pub fn now(&self) -> Arc<Keyring> {
        self.now.borrow().clone()
    }

    /// Changes with every rotation.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<Keyring>> {
        self.now.subscribe()
    }

    /// Changes the keyring, on the disk first: nothing must be encrypted with a key that is lost after a restart.
    fn change(
        &self,
        change: impl FnOnce(&mut Keyring) -> Result<(), KeyringError>,
    ) -> Result<(), KeyringError> {
        let store = self.store.lock();
        let mut keyring = Keyring::clone(&self.now.borrow());
        change(&mut keyring)?;
        if keyring != **self.now.borrow() {
            keyring.store_preferred(store.credentials.as_deref(), &store.file)?;
            self.now.send_replace(Arc::new(keyring));
        }
        Ok(())
    }

    /// Creates the KEK with this number, if it does not exist. Returns its fingerprint.
    ///
    /// # Errors
    /// There are too many KEKs, or the keyring can't be stored.
    pub fn make(&self, number: u32) -> Result<Digest, KeyringError> {
        self.change(|keyring| keyring.make(number))?;
        self.now().fingerprint(number).ok_or(KeyringError::UnknownKey(number))
    }

    /// Adds a KEK from another node.
    ///
    /// # Errors
    /// The fingerprint is different, there are too many KEKs, or the keyring can't be stored.
    pub fn take(
        &self,
        number: u32,
        key: Zeroizing<[u8; 32]>,
        fingerprint: &Digest,
    ) -> Result<(), KeyringError> {
        self.change(|keyring| keyring.take(number, key, fingerprint))
    }

    /// Encrypts with `active` from now on, and retires all KEKs up to `retired`.
    ///
    /// # Errors
    /// The active KEK is missing, or the keyring can't be stored.
    pub fn follow(&self, active: u32, retired: u32) -> Result<(), KeyringError> {
        self.change(|keyring| {
            keyring.activate(active)?;
            let old: Vec<u32> = keyring.numbers().filter(|number| *number <= retired).collect();
            old.into_iter().try_for_each(|number| keyring.retire(number))
        })
    }
}
