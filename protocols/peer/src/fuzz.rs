//! Functions for the fuzz targets: all decoders of data from other nodes, joining hosts and files. Compiled only for
//! fuzzing and for tests, which call them with random bytes.
//!
//! A target must return for any input. It panics if a result is wrong.

use std::{os::unix::fs::PermissionsExt as _, path::Path, sync::LazyLock, time::SystemTime};

use bytes::BytesMut;
use pangolin_core::{ClusterId, NodeId};

use crate::{
    bulk,
    frame::{Assembler, Frame, MESSAGE_MAX},
    hello::{Hello, decode_answer},
    join::{self, JoinTokenText},
    keys::{
        AuthorityKey, Keyring, NodeKey, RecoveryKey, escrow_of, inspect_certificate,
        spki_digest_of_certificate,
    },
};

/// Created only once, because targets run many thousand times a second.
static AUTHORITY: LazyLock<AuthorityKey> =
    LazyLock::new(|| AuthorityKey::create("fuzz").expect("an authority"));
static RECOVERY: LazyLock<RecoveryKey> = LazyLock::new(|| RecoveryKey::generate().expect("a recovery key"));

/// Frames and messages of the control lane.
pub fn frames(bytes: &[u8]) {
    let mut buffer = BytesMut::from(bytes);
    let mut assembler = Assembler::default();
    while let Ok(Some(frame)) = Frame::decode(&mut buffer) {
        match assembler.push(frame) {
            Ok(Some(message)) => assert!(message.body.len() <= MESSAGE_MAX),
            Ok(None) => {}
            Err(_) => return,
        }
    }
}

/// The first messages of a connection, from either side.
pub fn hello(bytes: &[u8]) {
    if let Some(hello) = Hello::decode(bytes) {
        assert_eq!(Hello::decode(&hello.encode()).map(|again| again.encode()), Some(hello.encode()));
    }
    let _ = decode_answer(bytes);
    let _ = crate::Refusal::decode(bytes);
}

/// A connection of the bulk lane, and the same bytes as the content of one stream.
pub fn bulk_lane(bytes: &[u8]) {
    bulk::fuzz(bytes);
    // A yamux frame that opens a stream: version 0, data, SYN, stream 1, its length.
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    bulk::fuzz(&[&[0, 0, 0, 1, 0, 0, 0, 1][..], &length.to_be_bytes(), bytes].concat());
}

/// Messages between a joining host and a node.
pub fn joining(bytes: &[u8]) {
    join::fuzz(bytes);
}

/// A join token.
pub fn join_token(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(token) = text.parse::<JoinTokenText>()
    {
        assert!(token.to_string().parse::<JoinTokenText>().is_ok());
    }
}

/// A keyring file.
pub fn keyring(bytes: &[u8]) {
    if let Ok(keyring) = Keyring::from_bytes(bytes) {
        assert!(Keyring::from_bytes(&keyring.to_bytes()).is_ok());
    }
}

/// The files with the keyring of a node, with and without a credential of the service manager. `dir` must be empty.
///
/// # Errors
/// The files can't be written.
pub fn keyring_files(bytes: &[u8], dir: &Path) -> std::io::Result<()> {
    let file = dir.join("keyring");
    let credential = dir.join("cluster-kek");
    if !credential.exists() {
        std::fs::write(&credential, Keyring::create().map_err(std::io::Error::other)?.to_bytes())?;
    }
    for path in [file.clone(), file.with_extension("sealed")] {
        std::fs::write(&path, bytes)?;
        // Nodes reject files that other users can read.
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    }
    let _ = Keyring::load_preferred(None, &file);
    assert!(Keyring::load_preferred(Some(dir), &file).is_err(), "accepted a forged addition");
    Ok(())
}

/// A recovery key.
pub fn recovery_key(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(key) = text.parse::<RecoveryKey>()
    {
        assert!(key.to_text().parse::<RecoveryKey>().is_ok());
    }
}

/// A keyring escrow, as text and as bytes.
pub fn escrow(bytes: &[u8]) {
    let texts = [std::str::from_utf8(bytes).ok().map(str::to_owned), Some(escrow_of(bytes))];
    for text in texts.into_iter().flatten() {
        assert!(Keyring::from_escrow(&text, &RECOVERY).is_err(), "accepted a forged escrow");
    }
}

/// A key file of a node.
pub fn node_key(bytes: &[u8]) {
    let _ = NodeKey::from_pkcs8(bytes);
}

/// A signing request of a joining host.
pub fn signing_request(bytes: &[u8]) {
    let signed = AUTHORITY.sign_node(bytes, ClusterId([1; 16]), NodeId(2), SystemTime::UNIX_EPOCH);
    if let Ok(certificate) = signed {
        assert!(spki_digest_of_certificate(&certificate).is_ok());
    }
}

/// A certificate of another node.
pub fn certificate(bytes: &[u8]) {
    let _ = spki_digest_of_certificate(bytes);
    let _ = inspect_certificate(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn targets_accept_any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            frames(&bytes);
            hello(&bytes);
            join_token(&bytes);
            keyring(&bytes);
            certificate(&bytes);
            bulk_lane(&bytes);
            joining(&bytes);
            recovery_key(&bytes);
            escrow(&bytes);
            node_key(&bytes);
            signing_request(&bytes);
        }

        #[test]
        fn targets_accept_damaged_signing_requests(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            static REQUEST: LazyLock<Vec<u8>> =
                LazyLock::new(|| NodeKey::generate().expect("a key").csr_der().expect("a request"));
            let mut request = REQUEST.clone();
            let at = at.index(request.len());
            request[at] = byte;
            signing_request(&request);
        }

        #[test]
        fn targets_accept_blocks_and_chunks_of_the_right_length(
            blocks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..4)
        ) {
            let long: Vec<u8> = blocks
                .iter()
                .flat_map(|block| [&(block.len() as u32).to_be_bytes()[..], block].concat())
                .collect();
            joining(&long);
            let short: Vec<u8> = blocks
                .iter()
                .flat_map(|block| [&(block.len() as u16).to_be_bytes()[..], block].concat())
                .collect();
            bulk_lane(&short);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn targets_accept_any_keyring_files(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let dir = tempfile::tempdir().expect("tempdir");
            keyring_files(&bytes, dir.path()).expect("files are written");
        }
    }
}
