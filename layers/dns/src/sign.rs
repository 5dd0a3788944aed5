//! DNSSEC with online signing: ECDSAP256SHA256 (RFC 6605), one key for each zone, or two during a rollover. Signatures
//! are created on demand and cached. Negative answers contain one NSEC record for the queried name (RFC 9824).

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
};

use aws_lc_rs::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use domain::{base::iana::Rtype, rdata::dnssec::RtypeBitmap};
use pangolin_core::{
    HostName,
    model::dns::{KEY_TTL, ZoneKey},
    plan::ZonePlan,
};
use parking_lot::Mutex;

use crate::{
    DnsError,
    name::{NAME_MAX, WireName},
    wire_set::{WireSet, wire_name},
};

/// ECDSAP256SHA256 (RFC 6605 §2).
const ALGORITHM: u8 = 13;
/// SHA-256 (RFC 4509).
const DIGEST_TYPE: u8 = 2;
/// Zone key and secure entry point: a CSK is both (RFC 4034 §2.1.1).
const KEY_FLAGS: u16 = 257;
/// Always 3 (RFC 4034 §2.1.2).
const KEY_PROTOCOL: u8 = 3;
/// Inception and expiration change once a day, so each record set is signed once a day.
const DAY: u32 = 86_400;
/// Seconds from inception to the start of the day, to tolerate clock differences.
const INCEPTION_MARGIN: u32 = DAY;
/// Seconds from the start of the day to expiration. Longer than resolvers cache any answer.
const VALIDITY: u32 = 13 * DAY;

/// Maximum number of signatures in each half of a cache shard.
const CACHE_HALF: usize = 2048;
/// Number of cache shards. They reduce lock contention.
const SHARDS: usize = 16;

/// Bytes of a signature (RFC 6605 §4).
const SIGNATURE_LEN: usize = 64;
type Signature = [u8; SIGNATURE_LEN];
/// SHA-256 hash of the signed data.
type SignedHash = [u8; 32];

/// Signers of signed zones, by apex.
pub type Signers = BTreeMap<HostName, Arc<ZoneSigner>>;

/// Signs the records of a zone. `Debug` shows only key tags.
pub struct ZoneSigner {
    apex: Box<[u8]>,
    keys: Vec<SigningKey>,
}

/// A key of a zone, with its cached signatures.
struct SigningKey {
    key: EcdsaKeyPair,
    random: SystemRandom,
    dnskey: Vec<u8>,
    tag: u16,
    cache: [Mutex<SignatureCache>; SHARDS],
}

/// Cache of signatures. When the newer half is full, it replaces the older half.
#[derive(Default)]
struct SignatureCache {
    newer: HashMap<SignedHash, Signature>,
    older: HashMap<SignedHash, Signature>,
}

impl SignatureCache {
    fn find(&mut self, content: &SignedHash) -> Option<Signature> {
        if let Some(signature) = self.newer.get(content) {
            return Some(*signature);
        }
        let signature = self.older.remove(content)?;
        self.insert(*content, signature);
        Some(signature)
    }

    fn insert(&mut self, content: SignedHash, signature: Signature) {
        if self.newer.len() >= CACHE_HALF {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(content, signature);
    }
}

/// Creates a zone key. Returns the private key in PKCS #8 and the public key as in DNSKEY.
///
/// # Errors
/// The system returns no random bytes.
pub fn new_zone_key() -> Result<(Vec<u8>, Vec<u8>), DnsError> {
    let failed =
        |_| DnsError::Key { what: "can't create a zone key: the system returned no random bytes".to_owned() };
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
    let pkcs8 = pkcs8.map_err(failed)?.as_ref().to_vec();
    let public = public_key_of(&read_key(&pkcs8)?);
    Ok((pkcs8, public))
}

fn read_key(pkcs8: &[u8]) -> Result<EcdsaKeyPair, DnsError> {
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8)
        .map_err(|error| DnsError::Key { what: format!("can't read a zone's key: {error}") })
}

/// Returns the public key without the first byte, which marks an uncompressed point.
fn public_key_of(key: &EcdsaKeyPair) -> Vec<u8> {
    key.public_key().as_ref()[1..].to_vec()
}

/// Returns DNSKEY data (RFC 4034 §2.1).
fn dnskey(public: &[u8]) -> Vec<u8> {
    let mut data = KEY_FLAGS.to_be_bytes().to_vec();
    data.extend_from_slice(&[KEY_PROTOCOL, ALGORITHM]);
    data.extend_from_slice(public);
    data
}

/// Returns the key tag of DNSKEY data (RFC 4034, appendix B).
fn key_tag(dnskey: &[u8]) -> u16 {
    let sum: u32 = dnskey
        .chunks(2)
        .map(|pair| u32::from(pair[0]) << 8 | u32::from(pair.get(1).copied().unwrap_or(0)))
        .sum();
    (sum + (sum >> 16)) as u16
}

/// Returns DS data (RFC 4034 §5.1).
fn ds_data(apex: &[u8], dnskey: &[u8]) -> Vec<u8> {
    let mut data = key_tag(dnskey).to_be_bytes().to_vec();
    data.extend_from_slice(&[ALGORITHM, DIGEST_TYPE]);
    data.extend_from_slice(digest(&SHA256, &[apex, dnskey].concat()).as_ref());
    data
}

/// Returns the DNSKEY, CDS and CDNSKEY sets for these public keys. Some parents read CDS and CDNSKEY to update DS
/// records (RFC 7344).
pub(crate) fn key_sets<'a>(apex: &[u8], public_keys: impl Iterator<Item = &'a [u8]>) -> [WireSet; 3] {
    let keys: Vec<Vec<u8>> = public_keys.map(dnskey).collect();
    let digests: Vec<Vec<u8>> = keys.iter().map(|key| ds_data(apex, key)).collect();
    [
        WireSet::from_data(Rtype::DNSKEY, KEY_TTL, &keys),
        WireSet::from_data(Rtype::CDS, KEY_TTL, &digests),
        WireSet::from_data(Rtype::CDNSKEY, KEY_TTL, &keys),
    ]
}

/// Returns the key sets of a planned zone, or `None` if it is not signed.
pub(crate) fn planned_key_sets(apex: &[u8], zone: &ZonePlan) -> Option<[WireSet; 3]> {
    zone.key.as_ref().map(|_| key_sets(apex, zone.keys().map(|key| &*key.public)))
}

/// Returns the DS data for this public key, or nothing if the zone's name can't be encoded.
pub(crate) fn ds_data_for(zone: &HostName, public: &[u8]) -> Vec<u8> {
    wire_name(zone).map(|apex| ds_data(apex.as_slice(), &dnskey(public))).unwrap_or_default()
}

/// Returns the DS record for the parent zone, as a line of a zone file.
#[must_use]
pub fn delegation_signer(zone: &HostName, public: &[u8]) -> String {
    let data = ds_data_for(zone, public);
    let hex: String = data.iter().skip(4).map(|byte| format!("{byte:02X}")).collect();
    format!("{zone}. {KEY_TTL} IN DS {} {ALGORITHM} {DIGEST_TYPE} {hex}", key_tag(&dnskey(public)))
}

impl ZoneSigner {
    /// Creates a signer with one key.
    ///
    /// # Errors
    /// The private key is invalid, or does not match the `public` key.
    pub fn new(zone: &HostName, pkcs8: &[u8], public: &[u8]) -> Result<Self, DnsError> {
        let apex = wire_name(zone).map_err(|defect| DnsError::Key { what: defect.to_string() })?;
        let signer = Self { apex: apex.as_slice().into(), keys: Vec::new() };
        signer.with_key(zone, pkcs8, public)
    }

    /// Adds a second key, for a rollover.
    ///
    /// # Errors
    /// Same as [`Self::new`].
    pub fn with_key(mut self, zone: &HostName, pkcs8: &[u8], public: &[u8]) -> Result<Self, DnsError> {
        let key = read_key(pkcs8)?;
        if public_key_of(&key) != public {
            return Err(DnsError::Key {
                what: format!("the private key of {zone} does not match its public key"),
            });
        }
        let dnskey = dnskey(public);
        let tag = key_tag(&dnskey);
        let random = SystemRandom::new();
        self.keys.push(SigningKey { key, random, dnskey, tag, cache: Default::default() });
        Ok(self)
    }

    /// The public key of each key.
    fn public_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|key| &key.dnskey[4..])
    }

    /// Whether the signer has exactly these keys.
    pub(crate) fn has_keys<'a>(&self, keys: impl Iterator<Item = &'a ZoneKey>) -> bool {
        self.public_keys().eq(keys.map(|key| &*key.public))
    }

    /// Returns the DNSKEY, CDS and CDNSKEY sets of the zone.
    pub(crate) fn apex_sets(&self) -> [WireSet; 3] {
        key_sets(&self.apex, self.public_keys())
    }

    /// Returns one RRSIG record per key for a record set of `owner`, which must be in lower case (RFC 4034 §3). Returns
    /// `None` if the system returns no random bytes.
    pub(crate) fn sign(&self, owner: &WireName, set: &WireSet, now: u32) -> Option<WireSet> {
        let by_each = self.keys.iter().map(|key| key.sign(&self.apex, owner, set, now));
        Some(WireSet::from_data(Rtype::RRSIG, set.ttl(), &by_each.collect::<Option<Vec<_>>>()?))
    }
}

impl SigningKey {
    fn sign(&self, apex: &[u8], owner: &WireName, set: &WireSet, now: u32) -> Option<Vec<u8>> {
        let today = now - now % DAY;
        let labels = owner.labels() - usize::from(owner.first_label() == b"*");
        let ttl = set.ttl().to_be_bytes();
        let mut data = Vec::with_capacity(18 + apex.len() + SIGNATURE_LEN);
        data.extend_from_slice(&set.kind.to_int().to_be_bytes());
        // At most 127 labels.
        data.extend_from_slice(&[ALGORITHM, labels as u8]);
        data.extend_from_slice(&ttl);
        data.extend_from_slice(&today.wrapping_add(VALIDITY).to_be_bytes());
        data.extend_from_slice(&today.wrapping_sub(INCEPTION_MARGIN).to_be_bytes());
        data.extend_from_slice(&self.tag.to_be_bytes());
        data.extend_from_slice(apex);

        let mut signed = data.clone();
        let mut records: Vec<&[u8]> = set.data().collect();
        records.sort_unstable();
        for record in records {
            signed.extend_from_slice(owner.suffix(0));
            signed.extend_from_slice(&set.kind.to_int().to_be_bytes());
            signed.extend_from_slice(&[0, 1]);
            signed.extend_from_slice(&ttl);
            // Fits: the record had a 16-bit length.
            signed.extend_from_slice(&(record.len() as u16).to_be_bytes());
            signed.extend_from_slice(record);
        }
        data.extend_from_slice(&self.signature(&signed)?);
        Some(data)
    }

    fn signature(&self, signed: &[u8]) -> Option<Signature> {
        let content: SignedHash = digest(&SHA256, signed).as_ref().try_into().ok()?;
        let shard = &self.cache[usize::from(content[0]) % SHARDS];
        if let Some(signature) = shard.lock().find(&content) {
            return Some(signature);
        }
        let signature = self.key.sign(&self.random, signed).ok()?;
        let signature: Signature = signature.as_ref().try_into().ok()?;
        shard.lock().insert(content, signature);
        Some(signature)
    }
}

impl fmt::Debug for ZoneSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ZoneSigner").field(&self.keys.iter().map(|key| key.tag).collect::<Vec<_>>()).finish()
    }
}

/// Returns an NSEC record with the types of `owner`. The next name is its direct successor, so the record denies no
/// other names (RFC 9824 §3). Returns `None` if the next name would be too long.
pub(crate) fn nsec_record(
    owner: &WireName,
    types: impl IntoIterator<Item = Rtype>,
    ttl: u32,
) -> Option<WireSet> {
    if owner.len() + 2 > NAME_MAX {
        return None;
    }
    let mut data = vec![1, 0];
    data.extend_from_slice(owner.suffix(0));
    let mut bitmap = RtypeBitmap::<Vec<u8>>::builder();
    for kind in types.into_iter().chain([Rtype::RRSIG, Rtype::NSEC]) {
        let Ok(()) = bitmap.add(kind);
    }
    data.extend_from_slice(bitmap.finalize().as_slice());
    Some(WireSet::single(Rtype::NSEC, ttl, &data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ds_record_matches_rfc_6605_example() {
        // RFC 6605 §6.1.
        let public =
            "GojIhhXUN/u4v54ZQqGSnyhWJwaubCvTmeexv7bR6edbkrSqQpF64cYbcB7wNcP+e+MAnLr+Wi9xMWyQLc8NAA==";
        let public = base64(public);
        let zone: HostName = "example.net".parse().expect("a name");
        assert_eq!(
            delegation_signer(&zone, &public),
            "example.net. 3600 IN DS 55648 13 2 \
             B4C8C1FE2E7477127B27115656AD6256F424625BF5C1E2770CE6D6E37DF61D17"
        );
    }

    fn base64(text: &str) -> Vec<u8> {
        domain::utils::base64::decode(text).expect("base64")
    }

    #[test]
    fn private_key_must_match_public_key() {
        let (pkcs8, public) = new_zone_key().expect("a key");
        let zone: HostName = "example.net".parse().expect("a name");
        assert!(ZoneSigner::new(&zone, &pkcs8, &public).is_ok());
        assert!(ZoneSigner::new(&zone, &pkcs8, &[0; 64]).is_err());
    }

    #[test]
    fn signatures_change_once_a_day() {
        let (pkcs8, public) = new_zone_key().expect("a key");
        let zone: HostName = "z.test".parse().expect("a name");
        let signer = ZoneSigner::new(&zone, &pkcs8, &public).expect("a signer");
        let owner = WireName::read(b"\x01a\x01z\x04test\x00").expect("a name");
        let set = WireSet::single(Rtype::A, 30, &[192, 0, 2, 1]);
        let at = |now| signer.sign(&owner, &set, now).expect("a signature").wire;
        // Each ECDSA signature is different, so an equal one came from the cache.
        assert_eq!(at(1_800_000_000), at(1_800_000_001));
        assert_ne!(at(1_800_000_000), at(1_800_000_000 + DAY));
    }

    #[test]
    fn during_a_rollover_both_keys_are_published_and_sign() {
        let zone: HostName = "z.test".parse().expect("a name");
        let [(first, of_first), (next, of_next)] = [(); 2].map(|()| new_zone_key().expect("a key"));
        let signer = ZoneSigner::new(&zone, &first, &of_first).expect("a signer");
        let signer = signer.with_key(&zone, &next, &of_next).expect("a second key");
        assert!(signer.apex_sets().iter().all(|set| set.count == 2));
        let owner = WireName::read(b"\x01a\x01z\x04test\x00").expect("a name");
        let signatures = signer.sign(&owner, &WireSet::single(Rtype::A, 30, &[192, 0, 2, 1]), 1_800_000_000);
        let signatures = signatures.expect("signatures");
        let tags: Vec<u16> = signatures.data().map(|data| u16::from_be_bytes([data[16], data[17]])).collect();
        assert_eq!(tags, [&of_first, &of_next].map(|public| key_tag(&dnskey(public))));
    }
}
