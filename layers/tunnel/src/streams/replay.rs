//! The bytes of a connection that the other side has not confirmed. Pure. A position counts all bytes since its start.

use std::io::IoSlice;

use super::queue::ByteQueue;

/// The frames that were sent last, and how far the current transport has accepted them.
#[derive(Default)]
pub(super) struct Replay {
    /// New frames are appended here.
    pub(super) frames: ByteQueue,
    /// The position of its first byte.
    start: u64,
    /// The number of its bytes that are written.
    written: usize,
}

impl Replay {
    pub(super) fn has_unwritten(&self) -> bool {
        self.written < self.frames.len()
    }

    /// Returns the next bytes for the transport, in as many of these slices as they need.
    pub(super) fn unwritten<'a, 'b>(&'a self, slices: &'b mut [IoSlice<'a>]) -> &'b [IoSlice<'a>] {
        self.frames.last(self.frames.len() - self.written, slices)
    }

    /// Records that the transport has accepted the first bytes of [`Self::unwritten`].
    pub(super) fn advance(&mut self, bytes: usize) {
        self.written += bytes;
    }

    /// Removes the written bytes before a position.
    pub(super) fn confirm(&mut self, position: u64) {
        let confirmed = self.written.min((position - self.start) as usize);
        self.frames.pop(confirmed, |_| {});
        self.start += confirmed as u64;
        self.written -= confirmed;
    }

    /// Lets a new transport begin at a position between the confirmed one and the end.
    pub(super) fn rewind(&mut self, position: u64) {
        self.written = self.frames.len();
        self.confirm(position);
        self.written = 0;
    }
}

#[test]
fn a_new_transport_gets_exactly_the_bytes_that_have_not_arrived() {
    let all: Vec<u8> = (0..251).cycle().take(60_000).collect();
    for (chunk, written) in
        [(20_000, 25_000), (20_000, 40_000), (20_000, 60_000), (900, 15_000), (900, 60_000)]
    {
        for confirmed in (0..=written).step_by(5000) {
            for received in (confirmed..=written).step_by(2500) {
                let mut replay = Replay::default();
                all.chunks(chunk).for_each(|bytes| replay.frames.push_chunk(bytes.into()));
                replay.advance(written);
                replay.confirm(confirmed as u64);
                replay.rewind(received as u64);
                let mut rest = Vec::new();
                while replay.has_unwritten() {
                    let before = rest.len();
                    for slice in replay.unwritten(&mut [IoSlice::new(&[]); 2]) {
                        rest.extend_from_slice(slice);
                    }
                    rest.truncate(before + 7001);
                    replay.advance(rest.len() - before);
                }
                assert!(rest == all[received..], "{written} written, {confirmed} confirmed");
            }
        }
    }
}
