//! The receiving direction: orders segments, sizes the window, and decides when to acknowledge.
//!
//! Segments are stored at their offsets in one buffer. The application reads up to the first gap, and the ranges after
//! gaps are reported as selective acknowledgements. The window is the room from the first gap to the buffer's limit.

use std::{ops::Range, time::Duration};

use pangolin_host::stream::BufferBudget;

use super::buffer::Buffer;
use crate::lag::{Lag, withheld};

/// How long the acknowledgement of a single segment waits for a response that can carry it.
const ACK_DELAY: Duration = Duration::from_millis(10);
/// Segments that arrive together get one acknowledgement, but not more than these.
const UNACKNOWLEDGED_MAX: u32 = 16;
/// After a new gap, this many segments get their own acknowledgement. Some senders wait for three equal ones.
const SEPARATE_ACKS: u32 = 4;
/// Maximum number of blocks after gaps. Segments that would add another one are dropped.
const BLOCKS_MAX: usize = 512;
/// The other side gets an update when the window has moved by this many bytes, or by one of this many parts of a small one.
const WINDOW_STEP: usize = 32 << 10;
const WINDOW_STEP_PARTS: usize = 4;
/// A sender with less room than this might wait for an update.
const WINDOW_CLOSED: u64 = 2 << 10;
/// The update that opens a closed window is repeated after pauses that double from the first to the last value. If it
/// were lost, the sender would wait until its next probe, which takes up to two minutes in Linux and Newt.
const FIRST_REPETITION: Duration = Duration::from_millis(250);
const LAST_REPETITION: Duration = Duration::from_secs(32);
/// The window holds the data of this many round trips, so that the sender can continue while it fills a gap.
const WINDOW_ROUND_TRIPS: usize = 4;
/// Shorter round trips count as this time. A side that only receives can't measure how they grow.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(75);

/// The next repetition of a window update.
#[derive(Clone, Copy)]
struct Repetition {
    at: Duration,
    pause: Duration,
}

pub(super) struct Receiver {
    pub(super) buffer: Buffer,
    /// End of the data without gaps.
    complete: u64,
    /// The data after gaps. The block that has changed most recently is the last one.
    blocks: Vec<Range<u64>>,
    /// Offset of the FIN.
    end: Option<u64>,
    /// The number of segments since the last acknowledgement.
    unacknowledged: u32,
    /// How many more segments get their own acknowledgement.
    separate_acks: u32,
    /// When the next acknowledgement is due. Zero means immediately.
    ack_at: Option<Duration>,
    /// End of the window in the last acknowledgement.
    announced: u64,
    /// Set from the update that opens the window until new data arrives.
    repetition: Option<Repetition>,
    /// The bytes that the application has read in the current round trip, and when that ends.
    consumed: usize,
    period_end: Duration,
    lag: Lag,
}

impl Receiver {
    pub(super) fn new(budget: &BufferBudget) -> Self {
        let buffer = Buffer::new(budget);
        Self {
            announced: buffer.end_max(),
            buffer,
            complete: 0,
            blocks: Vec::new(),
            end: None,
            unacknowledged: 0,
            separate_acks: 0,
            ack_at: None,
            repetition: None,
            consumed: 0,
            period_end: Duration::ZERO,
            lag: Lag::default(),
        }
    }

    /// Returns whether all data and the FIN have arrived.
    pub(super) fn has_ended(&self) -> bool {
        self.end == Some(self.complete)
    }

    /// Returns the offset to acknowledge.
    pub(super) fn expected(&self) -> u64 {
        self.complete + u64::from(self.has_ended())
    }

    pub(super) fn window(&self) -> u64 {
        self.buffer.end_max() - self.complete
    }

    /// Returns the blocks after gaps, the most recent one first.
    pub(super) fn blocks(&self) -> impl Iterator<Item = Range<u64>> {
        // The FIN counts as one byte of the block that it follows.
        self.blocks.iter().rev().map(|block| block.start..block.end + u64::from(self.end == Some(block.end)))
    }

    /// Stores the new part of a segment that fits the window, and schedules its acknowledgement. `is_last` is its FIN.
    pub(super) fn input(&mut self, offset: u64, data: &[u8], is_last: bool, now: Duration) {
        // A pure acknowledgement needs no response. One with an old offset is a probe or a keepalive, and gets one.
        if data.is_empty() && !is_last && offset >= self.expected() {
            return;
        }
        let end = offset + data.len() as u64;
        let limit = self.end.unwrap_or(u64::MAX).min(self.buffer.end_max());
        let is_ordinary = offset == self.complete && end <= limit && self.blocks.is_empty() && !is_last;
        let new = offset.max(self.complete)..end.min(limit);
        if !new.is_empty() && self.add_block(new.clone()) {
            self.repetition = None;
            self.buffer.put(new.start, &data[(new.start - offset) as usize..(new.end - offset) as usize]);
            self.lag.record_unread(self.readable().len(), now);
        }
        // A FIN is ignored if it is before data that has arrived, or beyond the window or an earlier FIN.
        if is_last && (self.buffer.end()..=limit).contains(&end) && self.add_block(end..end) {
            self.end = Some(end);
        }
        self.unacknowledged = self.unacknowledged.saturating_add(1);
        // Only the first segment in order can wait. The sender must learn immediately of a gap or a duplicate.
        if is_ordinary && self.ack_at.is_none() && !data.is_empty() {
            self.ack_at = Some(now + ACK_DELAY);
        } else {
            self.acknowledge_now();
        }
    }

    /// Records that a range has arrived. Returns false if there are too many gaps for it.
    fn add_block(&mut self, mut new: Range<u64>) -> bool {
        let count = self.blocks.len();
        self.blocks.retain(|block| {
            let touches = block.start <= new.end && new.start <= block.end;
            if touches {
                new = new.start.min(block.start)..new.end.max(block.end);
            }
            !touches
        });
        if new.start == self.complete {
            self.complete = new.end;
            return true;
        }
        if self.blocks.len() == BLOCKS_MAX {
            return false;
        }
        // The range has touched no block, so there is a new gap.
        if self.blocks.len() == count {
            self.separate_acks = SEPARATE_ACKS;
        }
        self.blocks.push(new);
        true
    }

    pub(super) fn acknowledge_now(&mut self) {
        self.ack_at = Some(Duration::ZERO);
    }

    /// Returns whether the acknowledgement must not wait for other segments that have already arrived.
    pub(super) fn is_urgent(&self) -> bool {
        self.unacknowledged >= UNACKNOWLEDGED_MAX || self.separate_acks > 0
    }

    /// Returns when an acknowledgement must be sent.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.ack_at.into_iter().chain(self.repetition.map(|repetition| repetition.at)).min()
    }

    /// Makes an acknowledgement due if the last window update must be repeated.
    pub(super) fn repeat_window_update(&mut self, now: Duration) {
        if let Some(due) = self.repetition.take_if(|repetition| now >= repetition.at) {
            let pause = due.pause * 2;
            self.repetition = (pause <= LAST_REPETITION).then_some(Repetition { at: now + pause, pause });
            self.acknowledge_now();
        }
    }

    pub(super) fn record_acknowledgement(&mut self) {
        self.ack_at = None;
        self.unacknowledged = 0;
        self.announced = self.buffer.end_max();
        self.separate_acks = self.separate_acks.saturating_sub(1);
    }

    pub(super) fn readable(&self) -> &[u8] {
        self.buffer.get(self.buffer.start()..self.complete)
    }

    /// Removes data that the application has read. The window grows only as far as its speed needs.
    ///
    /// The window allows one buffer of data in each round trip. So the buffer grows to [`WINDOW_ROUND_TRIPS`] times
    /// what the application has read in one round trip. The buffer of a slow reader shrinks.
    pub(super) fn consume(&mut self, length: usize, round_trip: Duration, now: Duration) {
        self.buffer.remove_before(self.buffer.start() + length as u64);
        if now >= self.period_end {
            self.consumed = 0;
            self.period_end = now + round_trip.max(ROUND_TRIP_MIN);
        }
        self.consumed += length;
        let unread = self.readable().len();
        self.lag.record_read(length, unread, now);
        if self.lag.is_slow(now) {
            self.buffer.withhold(withheld(self.buffer.limit(), unread, length));
        } else {
            self.buffer.grow_to(self.consumed.saturating_mul(WINDOW_ROUND_TRIPS));
        }
        let step = WINDOW_STEP.min(self.buffer.limit() / WINDOW_STEP_PARTS);
        if self.buffer.end_max() >= self.announced + step as u64 && !self.has_ended() {
            if self.announced < self.complete + WINDOW_CLOSED {
                self.repetition = Some(Repetition { at: now + FIRST_REPETITION, pause: FIRST_REPETITION });
            }
            self.acknowledge_now();
        }
    }
}
