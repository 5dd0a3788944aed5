//! Functions for the fuzz targets: all decoders of messages between nodes and of stored data. Compiled only for
//! fuzzing and for tests, which call them with random bytes.

use futures_util::FutureExt as _;
use pangolin_core::NodeId;
use pangolin_storage as storage;

use crate::{
    messages::{
        Attempt, Forwarded, RaftRequest, RaftResponse, SnapshotHeader, SnapshotResponse, check, decode,
    },
    rollback, snapshot_stream,
    types::{decode_entry, decode_meta, encode_entry, encode_meta},
};

/// Requests and responses between nodes.
pub fn messages(bytes: &[u8]) {
    if let Ok(ask) = decode::<RaftRequest>(bytes) {
        let _ = check(&ask, NodeId(1));
    }
    let _ = decode::<RaftResponse>(bytes);
    let _ = decode::<rollback::Request>(bytes);
    let _ = decode::<rollback::Response>(bytes);
    let _ = decode::<Forwarded>(bytes);
    let _ = decode::<Attempt>(bytes);
    let _ = decode::<SnapshotHeader>(bytes);
    let _ = decode::<SnapshotResponse>(bytes);
}

/// An entry of the log in its stored form.
pub fn entry(bytes: &[u8]) {
    let stored = storage::Entry { id: storage::LogId::default(), body: bytes.to_vec().into() };
    if let Ok(entry) = decode_entry(&stored) {
        let again = encode_entry(&entry).expect("what was decoded can be encoded");
        assert_eq!(decode_entry(&again).expect("and decoded"), entry);
    }
}

/// Metadata of a snapshot, stored or received.
pub fn snapshot_meta(bytes: &[u8]) {
    if let Ok(meta) = decode_meta(bytes) {
        let again = encode_meta(&meta).expect("what was decoded can be encoded");
        assert_eq!(decode_meta(&again).expect("and decoded"), meta);
    }
}

/// A snapshot from another node.
pub fn snapshot_stream(mut bytes: &[u8]) {
    // All bytes are available, so this never waits.
    let _ = snapshot_stream::receive(&mut bytes).now_or_never();
}

#[cfg(test)]
mod tests {
    use pangolin_core::values::codec::FORMAT;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn targets_accept_any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
            let _entered = runtime.enter();
            let encoded = [&[FORMAT], &bytes[..]].concat();
            for bytes in [&bytes, &encoded] {
                messages(bytes);
                entry(bytes);
                snapshot_meta(bytes);
                snapshot_stream(bytes);
            }
        }
    }
}
