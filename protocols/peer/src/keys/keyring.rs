//! The keyring: key-encryption keys (KEKs), which encrypt the data keys of all secrets.
//!
//! Each secret has its own data key (AES-256-GCM, so that a random nonce is never used twice with the same key). The
//! active KEK encrypts this key. Both layers are bound to the purpose of the secret (`aad`), so that a ciphertext
//! can't replace that of another secret. The keyring itself is never in the log, a database or an argument list. It is
//! in a credential of the service manager, or in a file with mode 0600.
//!
//! A key rotation has these steps: [`Keyring::make`] on one node, [`Keyring::take`] on all others,
//! [`Keyring::activate`], encrypt all data keys again ([`Keyring::rewrap`] does not change the content), and
//! [`Keyring::retire`] the old KEK. A retired KEK only decrypts old backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf,
};
use pangolin_core::model::record::{Digest, Sealed};
use zeroize::Zeroizing;

use super::{IdentityError, private_file::PrivateFileError, random};

/// Most KEKs in a keyring: a rotation needs two, old backups the others. The oldest retired one is removed first.
pub(super) const KEYS_MAX: usize = 16;
/// Label of fingerprints. It must not be that of any other derived key.
const FINGERPRINT: &str = "fingerprint of a key-encryption key";

/// Why an operation with a keyring failed.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    /// This is not a keyring in this format.
    #[error("this is not a keyring: {0}")]
    Format(String),
    /// The checksum is wrong.
    #[error("the keyring is damaged: its checksum does not match; restore it from another node or a backup")]
    Checksum,
    /// The keyring does not contain the required KEK.
    #[error("key-encryption key {0} is not in this node's keyring; fetch the keyring of another node")]
    UnknownKey(u32),
    /// The content was changed, or has another purpose.
    #[error("can't decrypt the sealed content: it is damaged, or was not sealed for {aad:?}")]
    Refused {
        /// The expected purpose.
        aad: String,
    },
    /// The content is not encrypted with a recovery key.
    #[error("it is not encrypted to a recovery key: only the cluster's keyring can decrypt it")]
    NoRecovery,
    /// The content is encrypted with another recovery key.
    #[error("it is encrypted to the recovery key {wanted}; the one given is {given}")]
    OtherRecovery {
        /// Fingerprint of the required key.
        wanted: String,
        /// Fingerprint of the given key.
        given: String,
    },
    /// The public recovery key is invalid.
    #[error(
        "can't encrypt with the cluster's recovery key: create a new one with `pangolinctl backup new-key`"
    )]
    BadRecovery,
    /// The active KEK can't be retired.
    #[error("key-encryption key {0} is the active one; activate another one first")]
    Active(u32),
    /// There are too many KEKs in use.
    #[error("the keyring has {KEYS_MAX} keys, which is the limit, and none of them is retired")]
    Full,
    /// The fingerprint of a received KEK is wrong.
    #[error("the received key is not key-encryption key {0}")]
    OtherKey(u32),
    /// The file can't be read or written.
    #[error(transparent)]
    File(#[from] PrivateFileError),
    /// The system provides no random bytes.
    #[error(transparent)]
    Random(#[from] IdentityError),
}

/// KEKs by their numbers. Only the active one encrypts. The `Debug` form contains only the numbers.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyring {
    pub(super) keys: BTreeMap<u32, Zeroizing<[u8; 32]>>,
    pub(super) active: u32,
    /// KEKs that only decrypt old backups.
    pub(super) retired: BTreeSet<u32>,
}

impl Keyring {
    /// Creates a keyring with one KEK, number 1.
    ///
    /// # Errors
    /// There are no random bytes.
    pub fn create() -> Result<Self, KeyringError> {
        let keys = BTreeMap::from([(1, Zeroizing::new(random()?))]);
        Ok(Self { keys, active: 1, retired: BTreeSet::new() })
    }

    /// Number of the active KEK.
    #[must_use]
    pub fn active(&self) -> u32 {
        self.active
    }

    /// Numbers of all KEKs.
    pub fn numbers(&self) -> impl Iterator<Item = u32> {
        self.keys.keys().copied()
    }

    /// Identifies a KEK without revealing it. None if it is missing.
    #[must_use]
    pub fn fingerprint(&self, number: u32) -> Option<Digest> {
        self.keys.get(&number).map(|key| Digest(derive_from(key, FINGERPRINT)))
    }

    /// Creates the KEK with this number, if it does not exist. It only decrypts until it is activated.
    ///
    /// # Errors
    /// There are too many KEKs, or no random bytes.
    pub fn make(&mut self, number: u32) -> Result<(), KeyringError> {
        if self.keys.contains_key(&number) {
            return Ok(());
        }
        self.make_room()?;
        self.keys.insert(number, Zeroizing::new(random()?));
        Ok(())
    }

    /// A KEK for another node. None if it is missing.
    #[must_use]
    pub fn export_kek(&self, number: u32) -> Option<Zeroizing<[u8; 32]>> {
        self.keys.get(&number).cloned()
    }

    /// Adds a KEK from another node, if it has this fingerprint. Replaces another one with the same number, which no
    /// node can have received.
    ///
    /// # Errors
    /// There are too many KEKs, or the fingerprint is wrong.
    pub fn take(
        &mut self,
        number: u32,
        key: Zeroizing<[u8; 32]>,
        fingerprint: &Digest,
    ) -> Result<(), KeyringError> {
        if derive_from(&key, FINGERPRINT) != fingerprint.0 {
            return Err(KeyringError::OtherKey(number));
        }
        if !self.keys.contains_key(&number) {
            self.make_room()?;
        }
        self.keys.insert(number, key);
        Ok(())
    }

    fn make_room(&mut self) -> Result<(), KeyringError> {
        if self.keys.len() >= KEYS_MAX {
            let oldest = self.retired.pop_first().ok_or(KeyringError::Full)?;
            self.keys.remove(&oldest);
        }
        Ok(())
    }

    /// Makes a KEK the active one.
    ///
    /// # Errors
    /// There is no such KEK.
    pub fn activate(&mut self, number: u32) -> Result<(), KeyringError> {
        self.key(number)?;
        self.active = number;
        self.retired.remove(&number);
        Ok(())
    }

    /// Retires a KEK. It still decrypts, but no keys are derived from it.
    ///
    /// # Errors
    /// It is the active one, or does not exist.
    pub fn retire(&mut self, number: u32) -> Result<(), KeyringError> {
        if number == self.active {
            return Err(KeyringError::Active(number));
        }
        self.key(number)?;
        self.retired.insert(number);
        Ok(())
    }

    /// Combines two keyrings of one cluster. The state of KEKs is that in `newer`.
    #[must_use]
    pub fn merged(mut self, newer: Self) -> Self {
        self.keys.extend(newer.keys);
        self.retired.extend(newer.retired);
        self.retired.remove(&newer.active);
        self.active = newer.active;
        self
    }

    /// Encrypts `content` with a new data key. `aad` is its purpose (for example `certificate/42/3`), which is
    /// necessary to decrypt it.
    ///
    /// # Errors
    /// There are no random bytes.
    pub fn seal(&self, content: &[u8], aad: &str) -> Result<Sealed, KeyringError> {
        Ok(self.seal_with_data_key(content, aad)?.0)
    }

    /// The same as [`Keyring::seal`]. Also returns the data key.
    pub(super) fn seal_with_data_key(
        &self,
        content: &[u8],
        aad: &str,
    ) -> Result<(Sealed, Zeroizing<[u8; 32]>), KeyringError> {
        let data_key = Zeroizing::new(random::<32>()?);
        let sealed = Sealed {
            kek: self.active,
            wrapped_key: encrypt(self.key(self.active)?, &wrap_aad(self.active, aad), data_key.as_slice())?,
            content: encrypt(&data_key, &content_aad(aad), content)?,
        };
        Ok((sealed, data_key))
    }

    /// Decrypts the content with the data key.
    pub(super) fn open_with(
        data_key: &[u8; 32],
        sealed: &Sealed,
        aad: &str,
    ) -> Result<Zeroizing<Vec<u8>>, KeyringError> {
        decrypt(data_key, &content_aad(aad), &sealed.content).ok_or_else(|| refused(aad))
    }

    /// Decrypts the output of [`Keyring::seal`] with the same `aad`.
    ///
    /// # Errors
    /// The KEK is missing, the content was changed, or it has another purpose.
    pub fn open(&self, sealed: &Sealed, aad: &str) -> Result<Zeroizing<Vec<u8>>, KeyringError> {
        let data_key = self.unwrap_key(sealed, aad)?;
        decrypt(&data_key, &content_aad(aad), &sealed.content).ok_or_else(|| refused(aad))
    }

    /// Encrypts the data key again with the active KEK. Does not change the content.
    ///
    /// # Errors
    /// As for [`Keyring::open`].
    pub fn rewrap(&self, sealed: &Sealed, aad: &str) -> Result<Sealed, KeyringError> {
        let data_key = self.unwrap_key(sealed, aad)?;
        Ok(Sealed {
            kek: self.active,
            wrapped_key: encrypt(self.key(self.active)?, &wrap_aad(self.active, aad), data_key.as_slice())?,
            content: sealed.content.clone(),
        })
    }

    /// Derives keys for the purpose `label` from each KEK in use, with HKDF-SHA256 (RFC 5869). They are the same on
    /// every node with this keyring. Use the first one, which is from the active KEK, and accept all others: nodes
    /// activate a KEK at different times, and data from before a rotation remains valid for a while.
    #[must_use]
    pub fn derive(&self, label: &str) -> Vec<Zeroizing<[u8; 32]>> {
        let others = self.keys.keys().rev().filter(|number| **number != self.active);
        let in_use =
            std::iter::once(&self.active).chain(others).filter(|number| !self.retired.contains(number));
        in_use
            .filter_map(|number| self.keys.get(number))
            .map(|key| Zeroizing::new(derive_from(key, label)))
            .collect()
    }

    /// The first key of [`Keyring::derive`].
    #[must_use]
    #[expect(
        clippy::unwrap_used,
        reason = "the active KEK is there: every way to a keyring makes sure of it"
    )]
    pub fn derive_one(&self, label: &str) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(derive_from(self.keys.get(&self.active).unwrap(), label))
    }

    fn key(&self, number: u32) -> Result<&[u8; 32], KeyringError> {
        self.keys.get(&number).map(|key| &**key).ok_or(KeyringError::UnknownKey(number))
    }

    fn unwrap_key(&self, sealed: &Sealed, aad: &str) -> Result<Zeroizing<[u8; 32]>, KeyringError> {
        let kek = self.key(sealed.kek)?;
        let plain = decrypt(kek, &wrap_aad(sealed.kek, aad), &sealed.wrapped_key);
        let plain = plain.ok_or_else(|| refused(aad))?;
        let mut data_key = Zeroizing::new([0; 32]);
        if plain.len() != data_key.len() {
            return Err(refused(aad));
        }
        data_key.copy_from_slice(&plain);
        Ok(data_key)
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring")
            .field("keys", &self.keys.keys().collect::<Vec<_>>())
            .field("active", &self.active)
            .field("retired", &self.retired)
            .finish()
    }
}

#[expect(clippy::unwrap_used, reason = "32 bytes are one block of HKDF")]
fn derive_from(key: &[u8; 32], label: &str) -> [u8; 32] {
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"pangolin-keyring-v1").extract(key.as_slice());
    let mut derived = [0; 32];
    secret.expand(&[label.as_bytes()], hkdf::HKDF_SHA256).unwrap().fill(&mut derived).unwrap();
    derived
}

fn refused(aad: &str) -> KeyringError {
    KeyringError::Refused { aad: aad.to_owned() }
}

fn content_aad(aad: &str) -> String {
    format!("pangolin-sealed-v1|{aad}")
}

fn wrap_aad(kek: u32, aad: &str) -> String {
    format!("pangolin-wrapped-v1|{kek}|{aad}")
}

fn cipher(key: &[u8; 32]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

/// Returns nonce, ciphertext and tag.
fn encrypt(key: &[u8; 32], aad: &str, plain: &[u8]) -> Result<Vec<u8>, IdentityError> {
    let nonce: [u8; NONCE_LEN] = random()?;
    let mut body = Zeroizing::new(plain.to_vec());
    let tag = cipher(key)
        .and_then(|cipher| {
            let nonce = Nonce::assume_unique_for_key(nonce);
            cipher.seal_in_place_separate_tag(nonce, Aad::from(aad), &mut body).ok()
        })
        .ok_or(IdentityError::Random)?;
    Ok([&nonce, body.as_slice(), tag.as_ref()].concat())
}

fn decrypt(key: &[u8; 32], aad: &str, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, body) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut plain = Zeroizing::new(body.to_vec());
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let length = cipher(key)?.open_in_place(nonce, Aad::from(aad), &mut plain).ok()?.len();
    plain.truncate(length);
    Some(plain)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn secrets_can_be_decrypted_only_for_their_purpose() {
        let ring = Keyring::create().unwrap();
        let sealed = ring.seal(b"private key", "certificate/42/3").unwrap();
        assert_eq!(ring.open(&sealed, "certificate/42/3").unwrap().as_slice(), b"private key");
        assert!(matches!(ring.open(&sealed, "certificate/43/3"), Err(KeyringError::Refused { .. })));
        let other = Keyring::create().unwrap();
        assert!(matches!(other.open(&sealed, "certificate/42/3"), Err(KeyringError::Refused { .. })));
    }

    #[test]
    fn content_and_data_key_belong_together() {
        let ring = Keyring::create().unwrap();
        let a = ring.seal(b"a", "x").unwrap();
        let b = ring.seal(b"b", "x").unwrap();
        let mixed = Sealed { content: b.content, ..a };
        assert!(ring.open(&mixed, "x").is_err());
    }

    #[test]
    fn a_rotation_keeps_the_content_and_retires_the_old_key() {
        let mut ring = Keyring::create().unwrap();
        let old = ring.seal(b"content", "x").unwrap();
        let derived = ring.derive("label");
        ring.make(2).unwrap();
        assert_eq!(ring.active(), 1, "a new key is not active until all nodes have it");
        assert_eq!(ring.derive("label")[0], derived[0], "derived keys change only with the active key");
        assert_eq!(ring.derive("label").len(), 2, "keys derived from the new key are accepted immediately");
        ring.activate(2).unwrap();
        assert_eq!(ring.derive("label")[1], derived[0], "keys derived from the old key are still accepted");
        let new = ring.rewrap(&old, "x").unwrap();
        assert_eq!((new.kek, &new.content), (2, &old.content));
        assert!(matches!(ring.retire(2), Err(KeyringError::Active(2))));
        ring.retire(1).unwrap();
        assert_eq!(ring.derive("label"), [ring.derive_one("label")]);
        assert_eq!(ring.open(&new, "x").unwrap().as_slice(), b"content");
        assert_eq!(ring.open(&old, "x").unwrap().as_slice(), b"content", "old backups can be decrypted");
        assert_eq!(Keyring::from_bytes(&ring.to_bytes()).unwrap(), ring);
    }

    #[test]
    fn a_key_is_accepted_only_with_the_right_fingerprint() {
        let mut maker = Keyring::create().unwrap();
        let mut other = Keyring::create().unwrap();
        maker.make(2).unwrap();
        let fingerprint = maker.fingerprint(2).unwrap();
        maker.make(2).unwrap();
        assert_eq!(maker.fingerprint(2), Some(fingerprint), "an existing key is not replaced");
        let wrong = other.take(2, maker.export_kek(1).unwrap(), &fingerprint);
        assert!(matches!(wrong, Err(KeyringError::OtherKey(2))));
        other.make(2).unwrap();
        other.take(2, maker.export_kek(2).unwrap(), &fingerprint).unwrap();
        assert_eq!(other.fingerprint(2), Some(fingerprint));
        assert_ne!(maker.fingerprint(1), maker.fingerprint(2));
        assert!(maker.export_kek(3).is_none());
    }

    #[test]
    fn a_full_keyring_removes_its_oldest_retired_key() {
        let mut ring = Keyring::create().unwrap();
        for number in 2..=16 {
            ring.make(number).unwrap();
        }
        assert!(matches!(ring.make(17), Err(KeyringError::Full)));
        ring.activate(16).unwrap();
        for number in [1, 2] {
            ring.retire(number).unwrap();
        }
        ring.make(17).unwrap();
        assert!(ring.export_kek(1).is_none() && ring.export_kek(2).is_some());
    }

    #[test]
    fn derived_keys_depend_on_the_label_and_are_not_printed() {
        let ring = Keyring::create().unwrap();
        assert_ne!(ring.derive("a"), ring.derive("b"));
        assert_eq!(format!("{ring:?}"), "Keyring { keys: [1], active: 1, retired: {} }");
    }

    proptest! {
        #[test]
        fn random_ciphertexts_are_refused(
            wrapped_key in prop::collection::vec(any::<u8>(), 0..80),
            content in prop::collection::vec(any::<u8>(), 0..80),
        ) {
            let ring = Keyring::create().unwrap();
            let refused = ring.open(&Sealed { kek: 1, wrapped_key, content }, "x").is_err();
            prop_assert!(refused);
        }
    }
}
