//! Decides how many bytes the other side can send in a stream. Pure.
//!
//! A window starts small. It doubles if the sender has used all of it and the reader has nothing left, so only the round trip
//! limits the speed. It shrinks again if the reader is slow or the sender is idle, because all streams share the memory for
//! growth. The window of a reader that lets bytes wait shrinks even below its first size.

use std::time::Duration;

use pangolin_host::stream::{BudgetShare, BufferBudget};

use super::StreamError;
use crate::lag::{Lag, withheld};

/// The first window, in bytes. Only that of a slow reader is smaller.
pub(super) const WINDOW_MIN: usize = 128 << 10;
/// The largest window. Three quarters of it are in transit, which is 300 Mbit/s with a round trip of 80 ms.
pub(super) const WINDOW_MAX: usize = 4 << 20;
/// Most bytes by which all windows of a connection together exceed [`WINDOW_MIN`].
pub(super) const GROWTH_MAX: usize = 16 << 20;
/// The sender gets new credit when one of this many parts of the window was read.
const CREDIT_PARTS: usize = 4;
/// The shortest time between two calls of [`Window::grant_rest`], which are the clock of a window.
const TICK: Duration = Duration::from_millis(250);

/// The window of a receiver. Its size is the sum of the sender's credit, the unread bytes, and those that were read since the
/// last credit. `growth` is always the sum of [`Window::growth`] for the connection.
pub(super) struct Window {
    size: usize,
    credit: usize,
    read: usize,
    received_since_growth: usize,
    is_too_small: bool,
    /// The part of `size` above [`WINDOW_MIN`].
    share: BudgetShare,
    lag: Lag,
    now: Duration,
}

impl Window {
    pub(super) fn new() -> Self {
        Self::with_budget(BufferBudget::of_process())
    }

    fn with_budget(budget: &BufferBudget) -> Self {
        Self {
            size: WINDOW_MIN,
            credit: WINDOW_MIN,
            read: 0,
            received_since_growth: 0,
            is_too_small: false,
            share: budget.share(),
            lag: Lag::default(),
            now: Duration::ZERO,
        }
    }

    pub(super) fn growth(&self) -> usize {
        self.share.bytes()
    }

    /// Returns how many more bytes the other side can send.
    pub(super) fn credit(&self) -> usize {
        self.credit
    }

    pub(super) fn record_received(&mut self, bytes: usize) -> Result<(), StreamError> {
        self.credit = self.credit.checked_sub(bytes).ok_or(StreamError::Protocol("data without credit"))?;
        self.received_since_growth = self.received_since_growth.saturating_add(bytes);
        self.lag.record_unread(self.unread(), self.now);
        Ok(())
    }

    pub(super) fn record_read(&mut self, bytes: usize) {
        self.read += bytes;
        self.lag.record_read(bytes, self.unread(), self.now);
    }

    /// Records that the sender has no credit left. That means nothing until it can have received the last growth.
    pub(super) fn record_blocked(&mut self) {
        self.is_too_small |= self.received_since_growth > self.size / 2;
    }

    /// Shrinks the window by the credit that the sender has returned.
    pub(super) fn release(&mut self, bytes: usize, growth: &mut usize) -> Result<(), StreamError> {
        if bytes > self.credit.min(self.growth()) {
            return Err(StreamError::Protocol("more credit returned than granted"));
        }
        self.credit -= bytes;
        self.resize(self.size - bytes, growth);
        Ok(())
    }

    /// Returns the new credit for the sender, or 0 if it is not worth a frame yet.
    pub(super) fn grant_if_due(&mut self, growth: &mut usize) -> usize {
        let can_grow = self.is_too_small && self.unread() == 0;
        if can_grow || self.read >= self.size / CREDIT_PARTS { self.grant(growth) } else { 0 }
    }

    /// Returns the credit for fewer bytes, too. So a sender detects that a very slow reader makes progress, and an idle one
    /// can return all growth.
    pub(super) fn grant_rest(&mut self, growth: &mut usize) -> usize {
        self.now += TICK;
        if self.unread() > 0 || self.size != WINDOW_MIN { self.grant(growth) } else { 0 }
    }

    fn unread(&self) -> usize {
        self.size - self.credit - self.read
    }

    fn grant(&mut self, growth: &mut usize) -> usize {
        let unread = self.unread();
        let read = std::mem::take(&mut self.read);
        let is_too_small = unread == 0 && std::mem::take(&mut self.is_too_small);
        let wanted = if self.lag.is_slow(self.now) {
            self.size - withheld(self.size, unread, read)
        } else if self.size < WINDOW_MIN {
            // Without a read, a paused reader would look like one that has become fast.
            if unread == 0 { WINDOW_MIN } else { self.size }
        } else if is_too_small {
            self.received_since_growth = 0;
            self.size + self.size.min(WINDOW_MAX - self.size).min(GROWTH_MAX - *growth)
        } else if unread > self.size / 2 {
            self.size - self.growth().min(read / 2)
        } else {
            self.size
        };
        let before = self.size;
        self.resize(wanted, growth);
        let granted = read + self.size - before;
        self.credit += granted;
        granted
    }

    /// Changes the size, as far as the budget allows.
    fn resize(&mut self, wanted: usize, growth: &mut usize) {
        *growth -= self.growth();
        self.size = wanted.min(WINDOW_MIN) + self.share.resize(wanted.saturating_sub(WINDOW_MIN));
        *growth += self.growth();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lag::SLOW_WINDOW;

    /// The sender uses all its credit, and the reader reads everything.
    fn round_trip(window: &mut Window, growth: &mut usize) {
        let bytes = window.credit;
        window.record_received(bytes).unwrap();
        window.record_blocked();
        window.record_read(bytes);
        window.grant_if_due(growth);
    }

    #[test]
    fn windows_grow_within_the_limit_of_their_connection() {
        let mut growth = 0;
        let budget = BufferBudget::new(usize::MAX);
        let mut windows = [(); 6].map(|()| Window::with_budget(&budget));
        for window in &mut windows {
            (0..5).for_each(|_| round_trip(window, &mut growth));
        }
        assert_eq!(windows[0].credit, WINDOW_MAX);
        assert_eq!(windows[5].credit, WINDOW_MIN);
        assert_eq!(growth, GROWTH_MAX);
        windows[0].release(WINDOW_MAX - WINDOW_MIN, &mut growth).unwrap();
        windows[0].release(1, &mut growth).unwrap_err();
        round_trip(&mut windows[5], &mut growth);
        assert_eq!(windows[5].credit, 2 * WINDOW_MIN);
    }

    #[test]
    fn the_windows_of_all_connections_share_one_budget() {
        let budget = BufferBudget::new(8 << 20);
        let mut windows = [(); 100].map(|()| Window::with_budget(&budget));
        for window in &mut windows {
            let mut growth = 0;
            (0..5).for_each(|_| round_trip(window, &mut growth));
        }
        assert_eq!(windows[0].credit, WINDOW_MIN + (1 << 20));
        assert!(windows.iter().map(|window| window.credit - WINDOW_MIN).sum::<usize>() <= 8 << 20);
        drop(windows);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn the_window_of_a_reader_shrinks_while_it_is_slow() {
        let mut growth = 0;
        let budget = BufferBudget::new(usize::MAX);
        let mut window = Window::with_budget(&budget);
        (0..5).for_each(|_| round_trip(&mut window, &mut growth));
        for _ in 0..1000 {
            window.record_received(window.credit).unwrap();
            window.record_blocked();
            window.record_read(8 << 10);
            assert!(window.grant_rest(&mut growth) > 0);
        }
        assert_eq!((growth, budget.used(), window.size), (0, 0, SLOW_WINDOW));
        window.record_received(window.credit + 1).unwrap_err();

        window.record_read(window.unread());
        for _ in 0..10 {
            window.grant_rest(&mut growth);
            round_trip(&mut window, &mut growth);
        }
        assert_eq!(window.credit, WINDOW_MAX);
    }
}
