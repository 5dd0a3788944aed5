//! The sending direction: keeps data until it is acknowledged, and selects the next segment.

use std::{ops::Range, time::Duration};

use smoltcp::wire::TcpControl;

use pangolin_host::stream::BufferBudget;

use super::{
    buffer::{Buffer, LIMIT_MIN},
    recovery::Recovery,
};

/// Maximum number of bytes that wait for their first transmission.
const UNSENT_MAX: u64 = LIMIT_MIN as u64;
/// The application continues to write when this many bytes fit.
const ROOM_MIN: u64 = 32 << 10;
/// Time until the first probe of a closed window.
const WINDOW_PROBE_DELAY: Duration = Duration::from_millis(250);

/// The sending direction. Its offsets are in the order `acknowledged`, `sent`, end of the buffer. The FIN counts as one
/// byte after the data.
pub(super) struct Sender {
    pub(super) buffer: Buffer,
    pub(super) recovery: Recovery,
    segment_max: u64,
    /// All data before this offset has arrived.
    acknowledged: u64,
    /// All data before this offset was sent at least once.
    sent: u64,
    /// End of the other side's window.
    window_end: u64,
    window_probe_at: Duration,
    window_probe_interval: Duration,
    is_closed: bool,
}

impl Sender {
    pub(super) fn new(budget: &BufferBudget, window_probe_interval: Duration) -> Self {
        Self {
            buffer: Buffer::new(budget),
            recovery: Recovery::default(),
            segment_max: 0,
            acknowledged: 0,
            sent: 0,
            window_end: 0,
            window_probe_at: Duration::ZERO,
            window_probe_interval,
            is_closed: false,
        }
    }

    /// Sets what the other side has announced in its SYN.
    pub(super) fn start(&mut self, segment_max: u64, window: u64) {
        self.segment_max = segment_max;
        self.window_end = window;
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    /// Returns the offset for a segment without data. The other side ignores those beyond its window.
    pub(super) fn offset_without_data(&self) -> u64 {
        self.sent.min(self.window_end)
    }

    fn end(&self) -> u64 {
        self.buffer.end() + u64::from(self.is_closed)
    }

    pub(super) fn buffered(&self) -> usize {
        (self.buffer.end() - self.buffer.start()) as usize
    }

    fn room(&self) -> u64 {
        self.buffer.end_max().min(self.sent + UNSENT_MAX) - self.buffer.end()
    }

    pub(super) fn has_room(&self) -> bool {
        self.room() >= ROOM_MIN
    }

    pub(super) fn write(&mut self, data: &[u8]) -> usize {
        let length = data.len().min(self.room() as usize);
        self.buffer.put(self.buffer.end(), &data[..length]);
        length
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns whether all data and the FIN are acknowledged.
    pub(super) fn has_ended(&self) -> bool {
        self.acknowledged > self.buffer.end()
    }

    /// Handles an acknowledgement. None of its offsets is beyond [`Self::sent`].
    pub(super) fn acknowledge(
        &mut self,
        offset: u64,
        window: u64,
        blocks: impl Iterator<Item = Range<u64>>,
        now: Duration,
    ) {
        if offset > self.acknowledged {
            self.acknowledged = offset;
            self.window_end = offset + window;
            self.buffer.remove_before(offset.min(self.buffer.end()));
            self.window_probe_at = now + WINDOW_PROBE_DELAY;
        } else if offset == self.acknowledged {
            self.window_end = offset + window;
        }
        self.recovery.acknowledge(self.acknowledged, blocks, now);
    }

    /// Returns the next segment that was never sent, if it fits the other side's window.
    fn new_range(&self) -> Option<Range<u64>> {
        let wanted = self.end().min(self.sent + self.segment_max);
        // While acknowledgements are expected, the window might still open for a whole segment (RFC 9293 §3.8.6.2.1).
        let end = if self.acknowledged == self.sent { wanted.min(self.window_end) } else { wanted };
        (self.sent < end && end <= self.window_end && self.recovery.has_room()).then_some(self.sent..end)
    }

    /// Returns the range of the next segment, and records it as sent.
    ///
    /// A segment whose timer has expired is sent immediately. All others wait for congestion control: first the lost
    /// ones, then new data. If nothing is left to send, congestion control must know that, because the path is then not
    /// the reason for a low rate.
    pub(super) fn next_range(&mut self, now: Duration) -> Option<Range<u64>> {
        let probe = self.recovery.check_timers(self.acknowledged..self.sent, self.segment_max, now);
        if probe.is_none() && self.recovery.send_time().is_none_or(|time| now < time) {
            return None;
        }
        if let Some(lost) = probe.or_else(|| self.recovery.take_lost()) {
            let range = lost.start.max(self.acknowledged)..lost.end;
            self.recovery.record_sent(range.clone(), true, now);
            return Some(range);
        }
        let Some(range) = self.new_range() else {
            self.recovery.mark_app_limited();
            return None;
        };
        self.sent = range.end;
        self.buffer.grow_to((self.sent - self.acknowledged + UNSENT_MAX) as usize);
        self.recovery.record_sent(range.clone(), false, now);
        if self.new_range().is_none() {
            self.recovery.mark_app_limited();
        }
        Some(range)
    }

    /// Returns the data and the flag of a segment.
    pub(super) fn content(&self, range: Range<u64>) -> (&[u8], TcpControl) {
        let control = match range.end.cmp(&self.buffer.end()) {
            std::cmp::Ordering::Less => TcpControl::None,
            std::cmp::Ordering::Equal => TcpControl::Psh,
            std::cmp::Ordering::Greater => TcpControl::Fin,
        };
        (self.buffer.get(range.start..range.end.min(self.buffer.end())), control)
    }

    fn waits_for_window(&self) -> bool {
        self.window_end == self.acknowledged && self.sent == self.acknowledged && self.sent < self.end()
    }

    /// Returns whether the other side must now be asked for its window.
    pub(super) fn take_window_probe(&mut self, now: Duration) -> bool {
        let is_due = self.waits_for_window() && now >= self.window_probe_at;
        if is_due {
            self.window_probe_at = now + self.window_probe_interval;
        }
        is_due
    }

    /// Returns when there might be something to send.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let has_data = self.recovery.has_lost() || self.new_range().is_some();
        let send_time = if has_data { self.recovery.send_time() } else { None };
        let timers = [
            send_time,
            (self.acknowledged < self.sent).then(|| self.recovery.deadline()),
            self.waits_for_window().then_some(self.window_probe_at),
        ];
        timers.into_iter().flatten().min()
    }
}
