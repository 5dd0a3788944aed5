//! Stores the keyring of a node in a file, or reads it from a credential of the service manager.
//!
//! A node can't change a credential. So the result of a key rotation is in a separate file, encrypted with the keyring
//! in the credential, until the operator replaces the credential.

use std::path::Path;

use pangolin_core::{model::record::Sealed, values::codec};

use super::{Keyring, KeyringError, private_file};

/// Name of the credential with the keyring.
const CREDENTIAL: &str = "cluster-kek";
/// Suffix of the file with additions to a credential.
const ADDED: &str = "sealed";
/// Purpose of the encryption of these additions.
const AAD: &str = "keyring beside a credential";
/// Largest file with additions. A keyring is much smaller.
const ADDED_MAX: usize = 16 * 1024;

impl Keyring {
    /// Reads a keyring file.
    ///
    /// # Errors
    /// The file is not private ([`private_file::read`]), or does not contain a keyring.
    pub fn load(path: &Path) -> Result<Self, KeyringError> {
        Self::from_bytes(&private_file::read(path)?)
    }

    /// Writes the keyring file atomically, with mode 0600.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn store(&self, path: &Path) -> Result<(), KeyringError> {
        Ok(private_file::write(path, &self.to_bytes())?)
    }

    /// Reads the keyring from the credential `cluster-kek` and the file with its additions if there is one, otherwise
    /// from `file`. `credentials` is the directory `$CREDENTIALS_DIRECTORY`.
    ///
    /// # Errors
    /// As for [`Keyring::load`]. An unreadable credential or addition is an error, because the remaining files might
    /// contain an older keyring.
    pub fn load_preferred(credentials: Option<&Path>, file: &Path) -> Result<Self, KeyringError> {
        let Some(given) = credential(credentials)? else { return Self::load(file) };
        let added = match private_file::read(&file.with_extension(ADDED)) {
            Ok(bytes) => bytes,
            Err(error) if error.is_not_found() => return Ok(given),
            Err(error) => return Err(error.into()),
        };
        let sealed: Sealed = codec::decode(&added, ADDED_MAX)
            .map_err(|error| KeyringError::Format(format!("the file added to the credential: {error}")))?;
        let newer = Self::from_bytes(&given.open(&sealed, AAD)?)?;
        // The operator might have replaced the credential since then.
        Ok(if newer.active() >= given.active() { given.merged(newer) } else { newer.merged(given) })
    }

    /// Stores the keyring where [`Keyring::load_preferred`] reads it.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn store_preferred(&self, credentials: Option<&Path>, file: &Path) -> Result<(), KeyringError> {
        let Some(given) = credential(credentials)? else { return self.store(file) };
        let sealed = given.seal(&self.to_bytes(), AAD)?;
        let bytes = codec::encode(&sealed).map_err(|error| KeyringError::Format(error.to_string()))?;
        Ok(private_file::write(&file.with_extension(ADDED), &bytes)?)
    }
}

fn credential(credentials: Option<&Path>) -> Result<Option<Keyring>, KeyringError> {
    let Some(directory) = credentials else { return Ok(None) };
    match private_file::read_credential(&directory.join(CREDENTIAL)) {
        Ok(bytes) => Keyring::from_bytes(&bytes).map(Some),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_credential_is_used_before_a_private_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("keyring");
        let stored = Keyring::create().unwrap();
        let credential = Keyring::create().unwrap();
        stored.store(&file).unwrap();
        assert_eq!(Keyring::load_preferred(Some(directory.path()), &file).unwrap(), stored);
        std::fs::write(directory.path().join("cluster-kek"), credential.to_bytes()).unwrap();
        assert_eq!(Keyring::load_preferred(Some(directory.path()), &file).unwrap(), credential);
        assert_eq!(Keyring::load_preferred(None, &file).unwrap(), stored);
        std::fs::write(directory.path().join("cluster-kek"), b"rubbish").unwrap();
        assert!(Keyring::load_preferred(Some(directory.path()), &file).is_err());
    }

    #[test]
    fn additions_to_a_credential_can_be_read_only_with_it() {
        let state = tempfile::tempdir().unwrap();
        let credentials = tempfile::tempdir().unwrap();
        let file = state.path().join("keyring");
        let at = Some(credentials.path());
        let mut ring = Keyring::create().unwrap();
        std::fs::write(credentials.path().join("cluster-kek"), ring.to_bytes()).unwrap();
        ring.make(2).unwrap();
        ring.activate(2).unwrap();
        ring.store_preferred(at, &file).unwrap();
        assert!(!file.exists(), "the keyring is never stored unencrypted");
        assert_eq!(Keyring::load_preferred(at, &file).unwrap(), ring);
        let other = Keyring::create().unwrap();
        std::fs::write(credentials.path().join("cluster-kek"), other.to_bytes()).unwrap();
        assert!(Keyring::load_preferred(at, &file).is_err());
        // The operator has replaced the credential by a newer keyring.
        ring.make(3).unwrap();
        ring.activate(3).unwrap();
        ring.retire(1).unwrap();
        std::fs::write(credentials.path().join("cluster-kek"), ring.to_bytes()).unwrap();
        assert_eq!(Keyring::load_preferred(at, &file).unwrap(), ring);
    }
}
