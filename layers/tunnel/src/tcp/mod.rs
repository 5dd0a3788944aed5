//! TCP (RFC 9293) for the in-process stack, with window scaling (RFC 7323) and selective acknowledgements (RFC 2018).
//!
//! Pure: the caller passes segments and the time since the start of its stack. WireGuard authenticates the other side
//! and drops old packets, so there are no timestamps and no defences against forged segments.
//!
//! Only this file uses sequence numbers. The others use offsets, which start with 0 at the first byte of data and never
//! wrap.
//!
//! # How the parts work together
//!
//! [`Connection`] handles the handshake, resets and keepalives, and has a [`Sender`] and a [`Receiver`]. Each of these
//! stores its data in a [`buffer`], which grows within the [`BufferBudget`]. The sender asks [`recovery`] which
//! segments are lost, and when it can send. For the second question, `recovery` asks [`congestion`]. Both use the
//! estimates of [`round_trip`]. [`timers`] defines when a connection without responses fails.
//!
//! [`Connection::input`] handles a segment. Its acknowledgement goes to the sender, which frees data and updates the
//! round trip and the bandwidth. Its data goes to the receiver, which schedules an acknowledgement. Nothing is sent
//! there: [`Connection::transmit`] builds every segment of an active connection, and acts on expired timers.
//! [`Connection::deadline`] tells the caller when to call it again.
//!
//! Three limits apply to new data: the window of the other side protects its buffer, and the rate and the window of
//! congestion control protect the path.
//!
//! # Constants
//!
//! A constant whose value comes from an RFC or from Linux names that source. All other values are our own choice. The
//! tests of this module check their effect on simulated lines with loss, reordering, short queues and outages. Names
//! that begin with `TCP_` in comments refer to `include/net/tcp.h` in Linux.

mod buffer;
mod congestion;
mod receiver;
mod recovery;
mod round_trip;
mod sender;
mod timers;

use std::{io, time::Duration};

use bytes::BytesMut;
use pangolin_host::stream::BufferBudget;
use smoltcp::wire::{TcpControl, TcpRepr, TcpSeqNumber};

pub(crate) use self::timers::{DEVICE_TIMERS, SITE_TIMERS, Timers};
use self::{receiver::Receiver, sender::Sender};
use crate::packet::{self, FlowKey, TCP_OVERHEAD};

/// A connection fails if it is not open after this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time until a SYN is repeated. It grows by this time with each attempt. Nodes wait only two seconds for a connection.
const HANDSHAKE_RETRY: Duration = Duration::from_millis(300);
/// Allows windows of up to 16 MiB (16 bits, shifted by 8), which covers [`buffer::LIMIT_MAX`].
const WINDOW_SCALE: u8 = 8;
/// The segment size if the other side names none: an IPv4 packet of 576 bytes without 40 bytes of headers.
const DEFAULT_SEGMENT: u16 = 536;
/// The smallest segment size that is used, even if the other side names a smaller one.
const SEGMENT_MIN: u16 = 256;
/// A segment that is further from the expected offset can't belong to the connection, because no window is that large.
const DISTANCE_MAX: u64 = 2 * buffer::LIMIT_MAX as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// Waits for the SYN of the other side.
    Listening,
    /// Waits for the response to its SYN.
    Connecting,
    /// Waits for the response to its SYN-ACK.
    Accepting,
    /// At least one direction has not ended.
    Open,
    /// Has ended or failed. Received data can still be read.
    Closed,
    /// Was never open.
    Refused,
}

/// The sequence number of the first byte of one direction.
#[derive(Clone, Copy)]
struct Origin(i32);

impl Origin {
    fn number(self, offset: u64) -> TcpSeqNumber {
        TcpSeqNumber(self.0.wrapping_add(offset as i32))
    }

    /// Returns the offset with this number that is closest to `near`; none if it is before the first byte.
    fn offset(self, number: TcpSeqNumber, near: u64) -> Option<u64> {
        // Sequence numbers wrap at 32 bits. As a signed number, their difference is the shorter way between them.
        let distance = number.0.wrapping_sub(self.number(near).0);
        near.checked_add_signed(i64::from(distance))
    }
}

/// The SYN of this side.
#[derive(Default)]
struct Handshake {
    attempts: u32,
    sent_at: Duration,
    due: Duration,
}

/// What the connections of a stack have in common.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) mtu: u16,
    pub(crate) budget: BufferBudget,
    pub(crate) timers: Timers,
}

impl Settings {
    /// Returns those of a node or a connector.
    pub(crate) fn for_sites(mtu: u16) -> Self {
        Self { mtu, budget: BufferBudget::of_process().clone(), timers: SITE_TIMERS }
    }
}

/// What has happened since the last call of [`Connection::take_events`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Events {
    pub(crate) retransmissions: u64,
    pub(crate) has_timed_out: bool,
}

/// One end of a connection. After each change and at [`Self::deadline`], call [`Self::transmit`] until it returns
/// nothing.
pub(crate) struct Connection {
    key: FlowKey,
    state: State,
    own: Origin,
    remote: Origin,
    segment_max: u16,
    /// The window scale of the other side; none if neither side uses one.
    remote_scale: Option<u8>,
    has_sack: bool,
    handshake: Handshake,
    sender: Sender,
    receiver: Receiver,
    timers: Timers,
    last_received: Duration,
    /// When the first data or probe since then was sent.
    unanswered_since: Option<Duration>,
    keepalive_at: Duration,
    events: Events,
    /// The sequence number of a reset that must be sent.
    reset: Option<TcpSeqNumber>,
}

impl Connection {
    /// Creates a connection that is `Listening` or `Connecting`. `origin` is its initial sequence number.
    pub(crate) fn new(state: State, key: FlowKey, origin: i32, settings: &Settings, now: Duration) -> Self {
        let Settings { mtu, budget, timers } = settings;
        Self {
            key,
            state,
            own: Origin(origin),
            remote: Origin(0),
            segment_max: mtu - TCP_OVERHEAD,
            remote_scale: Some(0),
            has_sack: true,
            handshake: Handshake::default(),
            sender: Sender::new(budget, timers.window_probe_interval),
            receiver: Receiver::new(budget),
            timers: *timers,
            last_received: now,
            unanswered_since: None,
            keepalive_at: now + timers.keepalive_after,
            events: Events::default(),
            reset: None,
        }
    }

    pub(crate) fn state(&self) -> State {
        self.state
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.state, State::Closed | State::Refused)
    }

    /// Handles a segment. Returns whether the response must be sent before the next segment is handled.
    pub(crate) fn input(&mut self, segment: &TcpRepr<'_>, now: Duration) -> bool {
        let answers_syn = segment.ack_number == Some(self.own.number(0));
        match (self.state, segment.control) {
            (State::Listening, TcpControl::Syn) => {
                self.read_syn(segment);
                self.state = State::Accepting;
            }
            (State::Listening | State::Closed | State::Refused, _) => {}
            (State::Connecting, TcpControl::Rst) if answers_syn => self.state = State::Refused,
            (State::Connecting, TcpControl::Rst) => {}
            (State::Connecting, TcpControl::Syn) if answers_syn => {
                self.read_syn(segment);
                self.open(now);
                self.receiver.acknowledge_now();
            }
            // The other side still has an earlier connection with these ports.
            (State::Connecting, _) => self.reset = if answers_syn { None } else { segment.ack_number },
            (_, TcpControl::Rst) if self.offset_of(segment).is_some() => self.state = State::Closed,
            (_, TcpControl::Rst) => {}
            // The other side repeats its SYN, so the SYN-ACK might be lost.
            (State::Accepting, TcpControl::Syn) => self.handshake.due = now,
            (State::Accepting, _) if answers_syn => {
                self.open(now);
                self.receive(segment, now);
            }
            (State::Accepting, _) => self.reset = segment.ack_number,
            // If it is for a new connection, the other side responds with a reset.
            (State::Open, TcpControl::Syn) => self.receiver.acknowledge_now(),
            (State::Open, _) => {
                self.receive(segment, now);
                return self.receiver.is_urgent();
            }
        }
        true
    }

    /// Returns whether a SYN is a repetition of the one that has opened this connection.
    pub(crate) fn began_with(&self, syn: &TcpRepr<'_>) -> bool {
        syn.seq_number + 1 == self.remote.number(0)
    }

    fn read_syn(&mut self, syn: &TcpRepr<'_>) {
        self.remote = Origin((syn.seq_number + 1).0);
        self.remote_scale = syn.window_scale;
        self.has_sack = syn.sack_permitted;
        let size = syn.max_seg_size.unwrap_or(DEFAULT_SEGMENT).max(SEGMENT_MIN).min(self.segment_max);
        self.sender.start(size.into(), syn.window_len.into());
    }

    fn open(&mut self, now: Duration) {
        self.state = State::Open;
        // After several attempts, it is not certain which one got the response.
        if self.handshake.attempts == 1 {
            self.sender.recovery.round_trip.add(now - self.handshake.sent_at, now);
        }
    }

    /// Returns the offset of a segment; none if it can't belong to the data of this connection.
    fn offset_of(&self, segment: &TcpRepr<'_>) -> Option<u64> {
        let expected = self.receiver.expected();
        let offset = self.remote.offset(segment.seq_number, expected)?;
        (offset.abs_diff(expected) <= DISTANCE_MAX).then_some(offset)
    }

    /// Handles a segment of an open connection. It is ignored if it acknowledges data that was never sent.
    fn receive(&mut self, segment: &TcpRepr<'_>, now: Duration) {
        let own = self.own;
        let sent = self.sender.sent();
        let own_offset = |number| own.offset(number, sent).filter(|offset| *offset <= sent);
        let Some(acknowledged) = segment.ack_number.and_then(own_offset) else { return };
        self.last_received = now;
        self.unanswered_since = None;
        self.keepalive_at = now + self.timers.keepalive_after;
        let Some(offset) = self.offset_of(segment) else { return self.receiver.acknowledge_now() };

        let edge = |number: u32| own_offset(TcpSeqNumber(number.cast_signed()));
        let blocks =
            segment.sack_ranges.iter().flatten().filter_map(|(start, end)| Some(edge(*start)?..edge(*end)?));
        let window = u64::from(segment.window_len) << self.remote_scale.unwrap_or(0);
        if !self.has_sack && segment.is_empty() && acknowledged == self.sender.acknowledged() {
            self.sender.recovery.count_duplicate();
        }
        self.sender.acknowledge(acknowledged, window, blocks, now);
        self.receiver.input(offset, segment.payload, segment.control == TcpControl::Fin, now);
    }

    /// Returns the next packet to send.
    pub(crate) fn transmit(&mut self, now: Duration) -> Option<BytesMut> {
        if !self.has_ended() && now >= self.timeout() {
            self.events.has_timed_out = true;
            self.abort();
        }
        if let Some(number) = self.reset.take() {
            let ack_number =
                (self.state == State::Closed).then(|| self.remote.number(self.receiver.expected()));
            let reset = TcpRepr { ack_number, ..packet::tcp_header(self.key, TcpControl::Rst, number) };
            return Some(packet::tcp(self.key, &reset));
        }
        match self.state {
            State::Connecting | State::Accepting if now >= self.handshake.due => Some(self.syn(now)),
            State::Open => self.next_segment(now),
            _ => None,
        }
    }

    fn syn(&mut self, now: Duration) -> BytesMut {
        let attempts = self.handshake.attempts + 1;
        self.handshake = Handshake { attempts, sent_at: now, due: now + HANDSHAKE_RETRY * attempts };
        let syn = TcpRepr {
            ack_number: (self.state == State::Accepting).then(|| self.remote.number(0)),
            window_len: u16::MAX,
            window_scale: self.remote_scale.map(|_| WINDOW_SCALE),
            max_seg_size: Some(self.segment_max),
            sack_permitted: self.has_sack,
            ..packet::tcp_header(self.key, TcpControl::Syn, self.own.number(0) - 1)
        };
        packet::tcp(self.key, &syn)
    }

    /// Returns the first of these that is due: data, an acknowledgement, or a window probe or keepalive. Closes the
    /// connection when both directions have ended and the last acknowledgement is sent.
    fn next_segment(&mut self, now: Duration) -> Option<BytesMut> {
        self.receiver.repeat_window_update(now);
        let scale = if self.remote_scale.is_some() { WINDOW_SCALE } else { 0 };
        let window = self.receiver.window() >> scale;
        let mut segment = TcpRepr {
            ack_number: Some(self.remote.number(self.receiver.expected())),
            window_len: u16::try_from(window).unwrap_or(u16::MAX),
            ..packet::tcp_header(
                self.key,
                TcpControl::None,
                self.own.number(self.sender.offset_without_data()),
            )
        };
        let sent = self.sender.sent();
        if let Some(range) = self.sender.next_range(now) {
            if range.start < sent {
                self.events.retransmissions += 1;
            }
            self.unanswered_since.get_or_insert(now);
            segment.seq_number = self.own.number(range.start);
            (segment.payload, segment.control) = self.sender.content(range);
            // A full segment has no room for selective acknowledgements. If there are gaps, a separate one stays due.
            if self.receiver.blocks().next().is_none() {
                self.receiver.record_acknowledgement();
            }
        } else if self.receiver.deadline().is_some_and(|due| now >= due) {
            let edge = |offset| self.remote.number(offset).0.cast_unsigned();
            if self.has_sack {
                for (slot, block) in segment.sack_ranges.iter_mut().zip(self.receiver.blocks()) {
                    *slot = Some((edge(block.start), edge(block.end)));
                }
            }
            self.receiver.record_acknowledgement();
        } else if self.sender.has_ended() && self.receiver.has_ended() {
            self.state = State::Closed;
            return None;
        } else if self.sender.take_window_probe(now) || now >= self.keepalive_at {
            // The other side responds to an old sequence number with its current window.
            segment.seq_number = self.own.number(self.sender.acknowledged()) - 1;
            self.keepalive_at = now + self.timers.keepalive_interval;
            self.unanswered_since.get_or_insert(now);
        } else {
            return None;
        }
        Some(packet::tcp(self.key, &segment))
    }

    /// Returns when the connection fails, unless a segment arrives.
    fn timeout(&self) -> Duration {
        if self.state != State::Open {
            return self.last_received + HANDSHAKE_TIMEOUT;
        }
        let silent = self.last_received + self.timers.silence_max;
        self.unanswered_since.map_or(silent, |since| silent.min(since + self.timers.unanswered_max))
    }

    pub(crate) fn take_events(&mut self) -> Events {
        std::mem::take(&mut self.events)
    }

    /// Returns when there might be something to send, which can be in the past. None: there never will be.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let timeout = self.timeout();
        match self.state {
            _ if self.reset.is_some() => Some(Duration::ZERO),
            State::Closed | State::Refused => None,
            State::Listening => Some(timeout),
            State::Connecting | State::Accepting => Some(self.handshake.due.min(timeout)),
            State::Open if self.sender.has_ended() && self.receiver.has_ended() => Some(Duration::ZERO),
            State::Open => {
                let timers =
                    [self.sender.deadline(), self.receiver.deadline(), Some(self.keepalive_at.min(timeout))];
                timers.into_iter().flatten().min()
            }
        }
    }

    /// Returns the received data that was not consumed yet. It is empty at the end of the stream, and none until more
    /// arrives.
    pub(crate) fn readable(&self) -> Option<io::Result<&[u8]>> {
        let data = self.receiver.readable();
        if !data.is_empty() || self.receiver.has_ended() {
            return Some(Ok(data));
        }
        self.has_ended().then(|| Err(io::ErrorKind::ConnectionReset.into()))
    }

    /// Removes the first bytes of [`Self::readable`].
    pub(crate) fn consume(&mut self, length: usize, now: Duration) {
        self.receiver.consume(length, self.sender.recovery.round_trip.smoothed(), now);
    }

    /// Returns whether [`Self::write`] accepts data or fails.
    pub(crate) fn is_writable(&self) -> bool {
        self.has_ended() || self.sender.is_closed() || self.sender.has_room()
    }

    /// Adds data to the send buffer. Returns how much of it fits.
    pub(crate) fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.has_ended() || self.sender.is_closed() {
            return Err(self.failure().unwrap_or(io::ErrorKind::BrokenPipe).into());
        }
        Ok(self.sender.write(data))
    }

    /// Returns the number of written bytes that the other side has not acknowledged. The FIN counts as one.
    pub(crate) fn undelivered(&self) -> usize {
        self.sender.buffered() + usize::from(self.sender.is_closed() && !self.sender.has_ended())
    }

    /// Returns the error of a connection that has failed. As in Linux, it is `BrokenPipe` if the other side's FIN has
    /// arrived.
    pub(crate) fn failure(&self) -> Option<io::ErrorKind> {
        if !self.has_ended() {
            return None;
        }
        if !self.receiver.has_ended() {
            return Some(io::ErrorKind::ConnectionReset);
        }
        if !self.sender.has_ended() {
            return Some(io::ErrorKind::BrokenPipe);
        }
        None
    }

    /// Returns the acknowledgement of the other side's FIN, if both directions have ended in order.
    pub(crate) fn last_acknowledgement(&self) -> Option<BytesMut> {
        (self.has_ended() && self.failure().is_none()).then(|| {
            let header = packet::tcp_header(self.key, TcpControl::None, self.own.number(self.sender.sent()));
            let ack_number = Some(self.remote.number(self.receiver.expected()));
            packet::tcp(self.key, &TcpRepr { ack_number, ..header })
        })
    }

    /// Ends the connection without a segment.
    pub(crate) fn abandon(&mut self) {
        self.abort();
        self.reset = None;
    }

    /// Ends the sending direction after all written data.
    pub(crate) fn close(&mut self) {
        match self.state {
            State::Listening | State::Connecting => self.abort(),
            _ => self.sender.close(),
        }
    }

    /// Resets the connection.
    pub(crate) fn abort(&mut self) {
        match self.state {
            State::Listening | State::Connecting => self.state = State::Refused,
            State::Accepting | State::Open => {
                self.state = State::Closed;
                self.reset = Some(self.own.number(self.sender.offset_without_data()));
            }
            State::Closed | State::Refused => {}
        }
    }

    /// Frees the parts of the buffers that were not needed since the last call.
    pub(crate) fn shrink_buffers(&mut self) {
        self.sender.buffer.shrink();
        if self.receiver.buffer.shrink() {
            self.receiver.acknowledge_now();
        }
    }
}

#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
#[cfg(test)]
mod tests;
