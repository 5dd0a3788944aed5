//! Limits the number of handshakes that a WireGuard device handles.
//!
//! A handshake costs as much CPU time as hundreds of datagrams. If more arrive than the device can handle, they wait in
//! its queue. When the response takes too long, the sender has already started a new handshake, so the response is
//! useless. After thousands of sites reconnect to a node, it would send useless responses for minutes, without a single
//! working tunnel.
//!
//! So this module measures the response times and drops handshakes that would wait too long. Their senders try again a
//! second later. While response times are short, there is no limit.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::probe::PROBE_LIFETIME;

/// Types and lengths of the two handshake messages (WireGuard whitepaper §5.4.2 and §5.4.3).
const INITIATION: MessageType = MessageType { kind: [1, 0, 0, 0], length: 148 };
const RESPONSE: MessageType = MessageType { kind: [2, 0, 0, 0], length: 92 };

/// Interval for adjusting the limit.
const INTERVAL: Duration = Duration::from_millis(250);
/// A longer response time means that there is a queue. This is half of the time after which a response is useless. It
/// is not shorter, because a busy host is slow even without a queue.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(500);
/// Added to the limit in each interval with short response times.
const LIMIT_STEP: u32 = 16;
/// Maximum number of handshakes whose response time is measured at once.
const PENDING_MAX: usize = 4096;

/// The sender index of a handshake.
type Index = [u8; 4];

/// Limits incoming handshakes, and measures the time until the response.
#[derive(Clone, Debug, Default)]
pub(super) struct HandshakeLimiter(Arc<Mutex<Limiter>>);

impl HandshakeLimiter {
    /// Whether to pass a received datagram to the device.
    pub(super) fn accept(&self, datagram: &[u8]) -> bool {
        let initiation = index(datagram, INITIATION, 4);
        initiation.is_none_or(|index| self.0.lock().accept(index, Instant::now()))
    }

    /// Records a datagram that the device sends.
    pub(super) fn record_response(&self, datagram: &[u8]) {
        if let Some(index) = index(datagram, RESPONSE, 8) {
            self.0.lock().record_response(index, Instant::now());
        }
    }
}

pub(super) fn is_initiation(datagram: &[u8]) -> bool {
    index(datagram, INITIATION, 4).is_some()
}

/// The first bytes and the length of a message.
#[derive(Clone, Copy)]
struct MessageType {
    kind: [u8; 4],
    length: usize,
}

/// Reads an index at offset `at`, if the datagram has this type and length.
fn index(datagram: &[u8], MessageType { kind, length }: MessageType, at: usize) -> Option<Index> {
    let is = datagram.len() == length && datagram.starts_with(&kind);
    is.then(|| datagram.get(at..)?.first_chunk().copied()).flatten()
}

#[derive(Debug, Default)]
struct Limiter {
    /// Handshakes without a response, oldest first. Some never get one: only the device can check whether they are
    /// authentic.
    pending: VecDeque<(Index, Instant)>,
    /// Maximum number of handshakes per interval; none for no limit.
    limit: Option<u32>,
    interval: Interval,
}

/// Counters of an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Interval {
    started: Option<Instant>,
    accepted: u32,
    dropped: bool,
    responses: u32,
    /// The longest response time.
    slowest: Duration,
}

impl Limiter {
    fn accept(&mut self, index: Index, now: Instant) -> bool {
        self.update_limit(now);
        if self.limit.is_some_and(|limit| self.interval.accepted >= limit) {
            self.interval.dropped = true;
            return false;
        }
        self.interval.accepted += 1;
        if self.pending.len() >= PENDING_MAX {
            self.pending.pop_front();
        }
        self.pending.push_back((index, now));
        true
    }

    fn record_response(&mut self, index: Index, now: Instant) {
        self.update_limit(now);
        let Some(place) = self.pending.iter().position(|(pending, _)| *pending == index) else { return };
        // The device responds in order, so there will be no response to the earlier ones.
        let Some((_, since)) = self.pending.drain(..=place).next_back() else { return };
        self.interval.responses += 1;
        self.interval.slowest = self.interval.slowest.max(now.saturating_duration_since(since));
    }

    /// Starts a new interval if the current one has ended.
    fn update_limit(&mut self, now: Instant) {
        let started = *self.interval.started.get_or_insert(now);
        if now.saturating_duration_since(started) >= INTERVAL {
            self.limit = next_limit(self.interval);
            self.interval = Interval { started: Some(now), ..Interval::default() };
        }
    }
}

/// Returns the limit for the next interval; none for no limit. Pure.
fn next_limit(interval: Interval) -> Option<u32> {
    match interval.slowest {
        // At this rate, most responses would be useless.
        slowest if slowest > PROBE_LIFETIME => Some(interval.responses / 4),
        slowest if slowest > RESPONSE_TIME_MAX => Some(interval.responses - interval.responses / 4),
        _ => interval.dropped.then(|| interval.responses * 2 + LIMIT_STEP),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn datagram(kind: u8, length: usize, at: usize, index: u32) -> Vec<u8> {
        let mut bytes = vec![0; length];
        bytes[0] = kind;
        bytes[at..at + 4].copy_from_slice(&index.to_le_bytes());
        bytes
    }

    #[test]
    fn only_handshakes_have_an_index() {
        let cases = [
            (datagram(1, 148, 4, 7), INITIATION, 4, true),
            (datagram(2, 92, 8, 7), RESPONSE, 8, true),
            (datagram(4, 148, 4, 7), INITIATION, 4, false),
            (datagram(1, 147, 4, 7), INITIATION, 4, false),
            (Vec::new(), RESPONSE, 8, false),
        ];
        for (bytes, kind, at, is) in cases {
            assert_eq!(index(&bytes, kind, at), is.then_some([7, 0, 0, 0]), "{bytes:?}");
        }
    }

    #[test]
    fn the_limit_follows_the_response_times() {
        let ms = Duration::from_millis;
        let cases = [
            ("all in time", 100, ms(500), false, None),
            ("late", 100, ms(501), true, Some(75)),
            ("useless responses", 100, ms(1001), false, Some(25)),
            ("no queue any more", 0, ms(0), true, Some(16)),
            ("still no queue", 16, ms(20), true, Some(48)),
        ];
        for (what, responses, slowest, dropped, expected) in cases {
            let interval = Interval { responses, slowest, dropped, ..Interval::default() };
            assert_eq!(next_limit(interval), expected, "{what}");
        }
    }

    /// Simulates a device that needs 2 ms per handshake and handles them in order. Each sender starts a new handshake
    /// every 1.1 s until it gets a response within that time. Returns the milliseconds until all senders have one; none
    /// if this takes more than half a minute.
    fn reconnect_all(senders: u32, accept: impl Fn(&mut Limiter, Index, Instant) -> bool) -> Option<u64> {
        let start = Instant::now();
        let mut limiter = Limiter::default();
        let mut queue = VecDeque::new();
        let mut up = vec![false; senders as usize];
        for at in 0..30_000 {
            let now = start + Duration::from_millis(at);
            for sender in (0..senders).filter(|sender| (at + u64::from(*sender) * 7) % 1100 == 0) {
                let index = (sender << 8 | u32::try_from(at / 1100).unwrap()).to_le_bytes();
                if !up[sender as usize] && accept(&mut limiter, index, now) {
                    queue.push_back((sender, index, at));
                }
            }
            if at % 2 == 0
                && let Some((sender, index, since)) = queue.pop_front()
            {
                limiter.record_response(index, now);
                up[sender as usize] |= at - since < 1100;
            }
            if up.iter().all(|up| *up) {
                return Some(at);
            }
        }
        None
    }

    #[test]
    fn too_many_senders_connect_one_after_the_other() {
        assert!(reconnect_all(400, |_, _, _| true).is_some_and(|ms| ms < 2000), "few senders need no limit");
        assert_eq!(reconnect_all(2000, |_, _, _| true), None, "without a limit, responses are useless");
        let took = reconnect_all(2000, Limiter::accept);
        assert!(took.is_some_and(|ms| ms < 12_000), "the device alone takes 4 s: {took:?}");
    }

    #[test]
    fn handshakes_without_a_response_do_not_block_others() {
        let mut limiter = Limiter::default();
        let start = Instant::now();
        for number in 0..20_000_u32 {
            let now = start + Duration::from_micros(u64::from(number) * 100);
            assert!(limiter.accept(number.to_le_bytes(), now));
            if number % 100 == 0 {
                limiter.record_response(number.to_le_bytes(), now + Duration::from_millis(1));
            }
        }
        assert!(limiter.pending.len() < 200);
    }
}
