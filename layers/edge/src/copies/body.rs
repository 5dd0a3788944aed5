//! Collects the body of a response for a copy, and sends the body of a copy.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use bytes::Bytes;
use http_body::SizeHint;
use pangolin_core::TargetId;

use super::{
    rules::Description,
    store::{Copies, FileCopy, FileKey, FileName, Reservation, Ticket},
};

/// Bytes in each piece of a copy. Between two pieces, the edge detects a withdrawn access, and a visitor who does not read.
const PIECE: usize = 64 * 1024;

/// A body that becomes a copy if it arrives completely. Dropping it discards the data.
pub(crate) struct Collector {
    copies: Arc<Copies>,
    key: FileKey,
    ticket: Ticket,
    target: TargetId,
    description: Description,
    received: Instant,
    data: ReservedData,
}

/// Bytes that count for the budget as long as they exist.
struct ReservedData {
    bytes: Vec<u8>,
    /// It includes the capacity of `bytes`.
    reservation: Reservation,
}

impl AsRef<[u8]> for ReservedData {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Collector {
    /// None if the body is too large, or the budget has no room.
    pub(super) fn begin(
        copies: &Arc<Copies>,
        name: FileName<'_>,
        target: TargetId,
        description: Description,
        now: Instant,
    ) -> Option<Self> {
        let capacity = description.length.unwrap_or(0);
        if capacity > copies.body_max() {
            return None;
        }
        let reservation =
            copies.reserve(name.route.org.as_ref(), name.size() + description.size() + capacity)?;
        let data = ReservedData { bytes: Vec::with_capacity(capacity), reservation };
        Some(Self {
            copies: Arc::clone(copies),
            key: name.to_key(),
            ticket: copies.ticket(name)?,
            target,
            description,
            received: now,
            data,
        })
    }

    /// Adds a piece. Returns false if the body can't become a copy any more.
    pub(crate) fn push(&mut self, piece: &[u8]) -> bool {
        let ReservedData { bytes, reservation } = &mut self.data;
        let length = bytes.len() + piece.len();
        if length > self.copies.body_max() {
            return false;
        }
        if length > bytes.capacity() {
            let capacity = length.max(bytes.capacity() * 2).min(self.copies.body_max());
            if !self.copies.extend(reservation, capacity - bytes.capacity()) {
                return false;
            }
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(piece);
        true
    }

    /// Stores the copy. The body must have ended without an error and without trailers.
    pub(crate) fn finish(self) {
        let Self { copies, key, ticket, target, description, received, mut data } = self;
        if description.length.is_some_and(|length| length != data.bytes.len()) {
            return;
        }
        let capacity = data.bytes.capacity();
        data.bytes.shrink_to_fit();
        data.reservation.release(capacity - data.bytes.capacity());
        let weight = data.reservation.bytes();
        copies.insert(
            key,
            &ticket,
            FileCopy { target, description, body: Bytes::from_owner(data), weight },
            received,
        );
    }
}

/// The part of a copy that a visitor has not received yet.
pub(crate) struct CopyBody {
    rest: Bytes,
    /// Whether the target has announced the length. Otherwise the visitor gets none either.
    has_length: bool,
    sent_bytes: Arc<AtomicU64>,
}

impl CopyBody {
    pub(super) fn new(copy: &FileCopy, sent_bytes: Arc<AtomicU64>) -> Self {
        Self { rest: copy.body.clone(), has_length: copy.description.length.is_some(), sent_bytes }
    }

    pub(crate) fn next_piece(&mut self) -> Option<Bytes> {
        let length = self.rest.len().min(PIECE);
        self.sent_bytes.fetch_add(length as u64, Relaxed);
        (length > 0).then(|| self.rest.split_to(length))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        if self.has_length { SizeHint::with_exact(self.rest.len() as u64) } else { SizeHint::default() }
    }
}
