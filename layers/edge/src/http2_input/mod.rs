//! Receives the frames of an HTTP/2 connection, so that a peer that obeys the windows is slowed down, but never disconnected.
//!
//! h2 protects its memory with limits that end the whole connection: for small and empty DATA frames, for cancelled requests, and
//! for frames of streams that it has reset. Ordinary peers reach them, such as a gRPC stream whose reader pauses. So the edge
//! switches these limits off, and bounds the memory itself.
//!
//! h2 reads through a `gate`, which lets it have only a few frames in each *turn*. The task of the connection then calls
//! [`Input::end_turn`]. That moves the unread DATA frames of each stream to its `inbox`, where small ones share an allocation. Their
//! credit returns only when they are read there, so the windows limit the memory. `frames` finds the frames for the gate, and
//! hides the empty ones.

mod frames;
mod gate;
mod inbox;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

#[cfg(any(test, fuzzing))]
pub(crate) use self::frames::fuzz;
use self::inbox::Unread;
pub(crate) use self::{gate::Gate, inbox::Inbox};

/// The value for those limits of h2 that this module replaces.
pub(crate) const UNLIMITED: usize = usize::MAX;
/// A turn ends after the read with which it has this number of frames.
const TURN_FRAMES: usize = 128;

/// What the gate and the inboxes of a connection share.
#[derive(Default)]
pub(crate) struct Input {
    /// By the ID of their stream.
    inboxes: Mutex<BTreeMap<u32, Arc<Mutex<Unread>>>>,
    /// Number of frames in this turn.
    frames: AtomicUsize,
}

impl Input {
    /// Lets h2 read more. Call it whenever h2 is pending and has no request left to accept.
    pub(crate) fn end_turn(&self) {
        if self.is_turn_over() {
            self.inboxes.lock().values().for_each(|unread| unread.lock().collect());
            self.frames.store(0, Relaxed);
        }
    }

    fn is_turn_over(&self) -> bool {
        self.frames.load(Relaxed) >= TURN_FRAMES
    }
}
