//! Reads the public key of a passkey from the authenticator data (COSE, RFC 9052 §7).

use std::collections::BTreeMap;

/// The beginning of a `SubjectPublicKeyInfo` with a point on P-256.
const P256_PREFIX: &[u8] = b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00\x04";
/// The beginning of a `SubjectPublicKeyInfo` with an Ed25519 key.
const ED25519_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
/// The `AlgorithmIdentifier` of RSA keys.
const RSA_ALGORITHM: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
/// The label of the algorithm in a key.
const ALGORITHM: i32 = 3;

/// The two kinds of CBOR values that keys contain.
enum Item<'a> {
    Number(i32),
    Bytes(&'a [u8]),
}

/// Reads the major type and the argument of a CBOR value (RFC 8949 §3). Keys need no arguments above 16 bits.
fn head(rest: &mut &[u8]) -> Option<(u8, u16)> {
    let first = *rest.split_off_first()?;
    let argument = match first & 0x1f {
        short @ 0..24 => short.into(),
        24 => (*rest.split_off_first()?).into(),
        25 => u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?),
        _ => return None,
    };
    Some((first >> 5, argument))
}

fn item<'a>(rest: &mut &'a [u8]) -> Option<Item<'a>> {
    match head(rest)? {
        (0, number) => Some(Item::Number(number.into())),
        (1, number) => Some(Item::Number(-1 - i32::from(number))),
        (2, length) => rest.split_off(..usize::from(length)).map(Item::Bytes),
        _ => None,
    }
}

/// Returns a DER value.
fn der(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    let length = match u16::try_from(content.len()).ok()?.to_be_bytes() {
        [0, low @ 0..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    Some([&[tag], &length[..], content].concat())
}

fn der_integer(unsigned: &[u8]) -> Option<Vec<u8>> {
    let digits = &unsigned[unsigned.iter().position(|byte| *byte != 0)?..];
    let sign: &[u8] = if digits[0] >= 0x80 { &[0] } else { &[] };
    der(2, &[sign, digits].concat())
}

/// Returns the algorithm and the `SubjectPublicKeyInfo` of the key at the beginning of the bytes. The caller checks the key.
pub(super) fn read_key(mut bytes: &[u8]) -> Option<(i32, Vec<u8>)> {
    let (5, count) = head(&mut bytes)? else { return None };
    let mut fields = BTreeMap::new();
    for _ in 0..count {
        let Item::Number(label) = item(&mut bytes)? else { return None };
        fields.insert(label, item(&mut bytes)?);
    }
    let Item::Number(algorithm) = *fields.get(&ALGORITHM)? else { return None };
    let part = |label| match fields.get(&label)? {
        Item::Bytes(bytes) => Some(*bytes),
        Item::Number(_) => None,
    };
    let key = match algorithm {
        -7 => [P256_PREFIX, part(-2)?, part(-3)?].concat(),
        -8 => [ED25519_PREFIX, part(-2)?].concat(),
        -257 => {
            let numbers = der(0x30, &[der_integer(part(-1)?)?, der_integer(part(-2)?)?].concat())?;
            der(0x30, &[RSA_ALGORITHM, &der(3, &[&[0], &numbers[..]].concat())?].concat())?
        }
        _ => return None,
    };
    Some((algorithm, key))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        encoding::{AsDer as _, PublicKeyX509Der},
        rsa::{self, KeySize},
        signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _},
    };

    use super::*;

    #[test]
    fn keys_of_all_algorithms_are_read_and_damaged_ones_cause_no_panic() {
        let spki = |der: Result<PublicKeyX509Der<'_>, _>| der.ok().map(|der| der.as_ref().to_vec());
        let p256 = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).expect("a key");
        let (x, y) = p256.public_key().as_ref()[1..].split_at(32);
        let ed25519 = Ed25519KeyPair::generate().expect("a key");
        let rsa = rsa::KeyPair::generate(KeySize::Rsa2048).expect("a key");
        // In PKCS #1, the modulus follows two headers and a zero.
        let modulus = &rsa.public_key().as_ref()[9..9 + 256];
        for (algorithm, cose, expected) in [
            (
                -7,
                [b"\xa5\x01\x02\x03\x26\x20\x01\x21\x58\x20", x, b"\x22\x58\x20", y].concat(),
                p256.public_key().as_der(),
            ),
            (
                -8,
                [b"\xa4\x01\x01\x03\x27\x20\x06\x21\x58\x20", ed25519.public_key().as_ref()].concat(),
                ed25519.public_key().as_der(),
            ),
            (
                -257,
                [b"\xa4\x01\x03\x03\x39\x01\x00\x20\x59\x01\x00", modulus, b"\x21\x43\x01\x00\x01"].concat(),
                rsa.public_key().as_der(),
            ),
        ] {
            let with_extensions = [&cose[..], b"\xa1\x61x\xf5"].concat();
            assert_eq!(read_key(&with_extensions), spki(expected).map(|key| (algorithm, key)));
            for at in 0..cose.len() {
                assert_eq!(read_key(&cose[..at]), None);
                for other in (0..=u8::MAX).step_by(if at < 12 { 1 } else { 85 }) {
                    read_key(&[&cose[..at], &[other], &cose[at + 1..]].concat());
                }
            }
        }
    }
}
