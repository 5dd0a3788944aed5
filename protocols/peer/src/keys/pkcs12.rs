//! Writes PKCS #12 files (RFC 7292).
//!
//! They use Triple DES and SHA-1, because many versions of Android, iOS and macOS import nothing newer. The key derivation is
//! fast, so the password must be long and random.

use aws_lc_rs::{
    digest::{SHA1_FOR_LEGACY_USE_ONLY, digest},
    hmac,
};
use des::{
    TdesEde3,
    cipher::{BlockCipherEncrypt as _, KeyInit as _},
};
use zeroize::Zeroizing;

use super::{IdentityError, random};

const ITERATIONS: u16 = 2048;
/// Block size of SHA-1, in bytes.
const HASH_BLOCK: usize = 64;
/// Block size of Triple DES, in bytes.
const BLOCK: usize = 8;
/// macOS rejects longer salts.
type Salt = [u8; 8];

const INTEGER: u8 = 0x02;
const OCTETS: u8 = 0x04;
const NULL: u8 = 0x05;
const OID: u8 = 0x06;
const BMP_STRING: u8 = 0x1e;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const IMPLICIT_0: u8 = 0x80;
const EXPLICIT_0: u8 = 0xa0;

/// The arc 1.2.840.113549.1, and the identifiers below it.
const PKCS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1];
const DATA: &[u8] = &[7, 1];
const ENCRYPTED_DATA: &[u8] = &[7, 6];
const FRIENDLY_NAME: &[u8] = &[9, 20];
const LOCAL_KEY_ID: &[u8] = &[9, 21];
const X509_CERTIFICATE: &[u8] = &[9, 22, 1];
const SHA1_AND_TRIPLE_DES: &[u8] = &[12, 1, 3];
const SHROUDED_KEY_BAG: &[u8] = &[12, 10, 1, 2];
const CERTIFICATE_BAG: &[u8] = &[12, 10, 1, 3];
/// 1.3.14.3.2.26
const SHA1: &[u8] = &[0x2b, 0x0e, 3, 2, 0x1a];

/// The purpose of derived bytes (RFC 7292 §B.3).
#[derive(Clone, Copy)]
enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// Returns a file with a certificate and its private key (PKCS #8). Programs show `name` for them.
pub(super) fn write(
    certificate: &[u8],
    key: &[u8],
    name: &str,
    password: &str,
) -> Result<Vec<u8>, IdentityError> {
    let attribute = |kind, tag, value: &[u8]| der(SEQUENCE, &[&oid(kind), &der(SET, &[&der(tag, &[value])])]);
    let key_id = digest(&SHA1_FOR_LEGACY_USE_ONLY, certificate);
    let mut attributes = [
        attribute(FRIENDLY_NAME, BMP_STRING, &utf16(name)),
        attribute(LOCAL_KEY_ID, OCTETS, key_id.as_ref()),
    ];
    // DER sorts the elements of a set.
    attributes.sort();
    let attributes = der(SET, &[&attributes.concat()]);
    let bags = |kind, value: &[u8]| {
        der(SEQUENCE, &[&der(SEQUENCE, &[&oid(kind), &der(EXPLICIT_0, &[value]), &attributes])])
    };

    let certificate = typed(X509_CERTIFICATE, &der(OCTETS, &[certificate]));
    let (algorithm, encrypted) = encrypt(&bags(CERTIFICATE_BAG, &certificate), password)?;
    let content = der(SEQUENCE, &[&oid(DATA), &algorithm, &der(IMPLICIT_0, &[&encrypted])]);
    let certificates = typed(ENCRYPTED_DATA, &der(SEQUENCE, &[&der(INTEGER, &[&[0]]), &content]));

    let (algorithm, encrypted) = encrypt(key, password)?;
    let key = der(SEQUENCE, &[&algorithm, &der(OCTETS, &[&encrypted])]);
    let keys = typed(DATA, &der(OCTETS, &[&bags(SHROUDED_KEY_BAG, &key)]));

    let safe = der(SEQUENCE, &[&certificates, &keys]);
    let salt = random()?;
    let mac_key = derive::<20>(Purpose::Mac, password, &salt);
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &*mac_key), &safe);
    let algorithm = der(SEQUENCE, &[&der(OID, &[SHA1]), &der(NULL, &[])]);
    let mac = der(SEQUENCE, &[&algorithm, &der(OCTETS, &[mac.as_ref()])]);
    let mac = der(SEQUENCE, &[&mac, &parameters(&salt)]);
    Ok(der(SEQUENCE, &[&der(INTEGER, &[&[3]]), &typed(DATA, &der(OCTETS, &[&safe])), &mac]))
}

/// Encrypts with CBC. Returns the identifier of the algorithm, and the ciphertext.
fn encrypt(plain: &[u8], password: &str) -> Result<(Vec<u8>, Vec<u8>), IdentityError> {
    let salt = random()?;
    let cipher = TdesEde3::new(&(*derive::<24>(Purpose::Key, password, &salt)).into());
    let padding = BLOCK - plain.len() % BLOCK;
    let mut data = [plain, &[padding as u8; BLOCK][..padding]].concat();
    let mut previous = *derive::<BLOCK>(Purpose::Iv, password, &salt);
    for chunk in data.as_chunks_mut::<BLOCK>().0 {
        let mixed: [u8; BLOCK] = std::array::from_fn(|at| chunk[at] ^ previous[at]);
        let mut block = des::cipher::Block::<TdesEde3>::from(mixed);
        cipher.encrypt_block(&mut block);
        chunk.copy_from_slice(&block);
        previous = *chunk;
    }
    Ok((der(SEQUENCE, &[&oid(SHA1_AND_TRIPLE_DES), &der(SEQUENCE, &[&parameters(&salt)])]), data))
}

/// Derives bytes from a password (RFC 7292 §B.2).
fn derive<const N: usize>(purpose: Purpose, password: &str, salt: &Salt) -> Zeroizing<[u8; N]> {
    let fill = |bytes: &[u8]| -> Vec<u8> {
        bytes.iter().cycle().take(bytes.len().next_multiple_of(HASH_BLOCK)).copied().collect()
    };
    let mut input = Zeroizing::new([fill(salt), fill(&utf16(&format!("{password}\0")))].concat());
    let mut output = Zeroizing::new([0; N]);
    for part in output.chunks_mut(SHA1_FOR_LEGACY_USE_ONLY.output_len()) {
        let mut hash =
            digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&[purpose as u8; HASH_BLOCK][..], &input].concat());
        for _ in 1..ITERATIONS {
            hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, hash.as_ref());
        }
        part.copy_from_slice(&hash.as_ref()[..part.len()]);
        // Each block is a big-endian number, to which the repeated hash and 1 are added.
        let summand = fill(hash.as_ref());
        for block in input.chunks_mut(HASH_BLOCK) {
            let mut carry = 1;
            for (byte, other) in block.iter_mut().zip(&summand).rev() {
                [carry, *byte] = (u16::from(*byte) + u16::from(*other) + u16::from(carry)).to_be_bytes();
            }
        }
    }
    output
}

fn parameters(salt: &Salt) -> Vec<u8> {
    [der(OCTETS, &[salt]), der(INTEGER, &[&ITERATIONS.to_be_bytes()])].concat()
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn oid(below_pkcs: &[u8]) -> Vec<u8> {
    der(OID, &[PKCS, below_pkcs])
}

/// Returns a value with the identifier of its type.
fn typed(kind: &[u8], value: &[u8]) -> Vec<u8> {
    der(SEQUENCE, &[&oid(kind), &der(EXPLICIT_0, &[value])])
}

/// Returns a tag, the length and the content (X.690 §8.1).
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let digits = &length[content.len().leading_zeros() as usize / 8..];
    match digits {
        [] => vec![tag, 0],
        [short @ ..0x80] => [&[tag, *short], &content[..]].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8], digits, &content].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_have_their_shortest_form() {
        for (length, head) in
            [(0, &[4, 0][..]), (127, &[4, 127]), (128, &[4, 0x81, 128]), (256, &[4, 0x82, 1, 0])]
        {
            let content = vec![7; length];
            assert_eq!(der(OCTETS, &[&content]), [head, &content].concat());
        }
    }
}
