//! The streams of one connection: what each received frame changes, and which frames are sent next. No I/O.

use std::{collections::BTreeMap, io, task::Waker};

use tokio::time::Instant;

use super::{
    StreamError,
    compression::{Block, Compressor},
    frame::{ACCEPTS_BLOCKS, ASKS_FOR_RESPONSE, HEADER, Header, Kind, Piece, encode_header},
    queue::ByteQueue,
    senders::Senders,
    window::{WINDOW_MAX, WINDOW_MIN, Window},
};

/// Most streams that a node opens in one connection. The connector allows twice as many, because its ends can close later.
pub(super) const STREAMS_MAX: usize = 1024;
/// A stream accepts a write while fewer bytes than this wait for the connection. It copies at most so many.
pub(super) const WRITE_MAX: usize = 64 << 10;
/// No data is sent while this many bytes are not confirmed. They are kept for another transport.
const UNCONFIRMED_MAX: u64 = 8 << 20;
/// This many received bytes are confirmed immediately. Fewer ones wait for the next batch.
const CONFIRM_AFTER: u64 = 256 << 10;
/// Most bytes of frames without data that wait. More arise only if the other side sends without reading.
const CONTROL_MAX: usize = 1 << 20;
/// Most unsent bytes of dropped streams. No other limit counts them, and the other side can delay them without an end.
pub(super) const ORPHAN_BYTES_MAX: usize = 2 << 20;
/// The small frames of several streams in a batch share allocations of this many bytes.
const SHARED_CHUNK: usize = 16 << 10;
/// A sender returns its additional credit after this number of calls of [`Table::maintain`] without a write.
const IDLE_TICKS: u8 = 4;

/// The side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Node,
    Connector,
}

/// The state of the direction in which a stream sends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sending {
    Open,
    /// The end follows the unsent bytes.
    Ending,
    Ended,
}

/// One stream.
pub(super) struct Entry {
    is_session: bool,
    pub(super) is_accepted: bool,
    /// If it is used before its acceptance: when it fails without that.
    accept_by: Option<Instant>,
    pub(super) received: ByteQueue,
    pub(super) window: Window,
    pub(super) has_received_end: bool,
    /// At the connector, if the node accepts blocks.
    compressor: Option<Box<Compressor>>,
    /// At the node: the block that the next data belongs to.
    block: Option<Box<Block>>,
    /// Written bytes. Their credit is already used, so only the connection can delay them.
    pub(super) unsent: ByteQueue,
    /// The position in the connection after its last frame with data or the end.
    pub(super) sent_until: u64,
    pub(super) credit: usize,
    pub(super) sending: Sending,
    pub(super) idle_ticks: u8,
    /// Whether the other side has reset it, or the connection has ended. The received bytes can still be read.
    pub(super) is_reset: bool,
    pub(super) resets_on_drop: bool,
    /// Whether it has received bytes during a [hold](Table::hold). They can't be read yet.
    pub(super) is_held: bool,
    /// Whether its handle was dropped, and it only sends its last bytes.
    is_orphan: bool,
    /// Whether it is in [`Table::senders`].
    is_scheduled: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Entry {
    fn new() -> Self {
        Self {
            is_session: false,
            is_accepted: false,
            accept_by: None,
            received: ByteQueue::default(),
            window: Window::new(),
            has_received_end: false,
            compressor: None,
            block: None,
            unsent: ByteQueue::default(),
            sent_until: 0,
            credit: WINDOW_MIN,
            sending: Sending::Open,
            idle_ticks: 0,
            is_reset: false,
            resets_on_drop: false,
            is_held: false,
            is_orphan: false,
            is_scheduled: false,
            reader: None,
            writer: None,
        }
    }

    /// Fails after a reset, with the errors of Linux: `BrokenPipe` means that the received bytes are complete.
    pub(super) fn check(&self) -> io::Result<()> {
        match (self.is_reset, self.has_received_end) {
            (false, _) => Ok(()),
            (true, _) if !self.is_accepted => Err(io::ErrorKind::NotConnected.into()),
            (true, true) => Err(io::ErrorKind::BrokenPipe.into()),
            (true, false) => Err(io::ErrorKind::ConnectionReset.into()),
        }
    }

    /// Records bytes that are about to be added to the unsent ones.
    pub(super) fn record_written(&mut self, bytes: &[u8]) {
        if let Some(compressor) = &mut self.compressor {
            compressor.record_written(bytes, self.unsent.len());
        }
    }

    /// Adds received data, after which `missing` bytes of its frame follow.
    fn add_received(&mut self, mut bytes: &[u8], missing: usize) -> Result<(), StreamError> {
        if let Some(block) = &mut self.block
            && let Some(text) = block.collect(&mut bytes)?
        {
            self.block = None;
            self.window.record_received(text.len())?;
            self.received.push(&text);
        }
        if let Some(compressor) = &mut self.compressor {
            compressor.record_received(bytes);
        }
        self.window.record_received(bytes.len())?;
        // A large chunk stays until all of it is read, so only a fast reader gets one.
        self.received.push_expecting(bytes, missing.min(self.window.growth()));
        Ok(())
    }

    fn fail(&mut self, woken: &mut Vec<Waker>) {
        if std::mem::take(&mut self.is_held) {
            self.received = ByteQueue::default();
            self.has_received_end = false;
        }
        self.is_reset = true;
        self.unsent = ByteQueue::default();
        woken.extend(self.reader.take());
        woken.extend(self.writer.take());
    }
}

/// A stream that the node has opened.
pub(super) struct Opened {
    pub(super) id: u32,
    pub(super) port: u16,
}

/// What the driver does after it has unlocked the table.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) woken: Vec<Waker>,
    pub(super) opened: Vec<Opened>,
}

/// The frames for one write.
pub(super) struct Batch<'a> {
    /// They are appended to it.
    pub(super) frames: &'a mut ByteQueue,
    /// Most bytes of the batch, apart from frames without data.
    pub(super) limit: usize,
    /// Whether static text is compressed.
    pub(super) compresses: bool,
}

/// The state that the driver of a connection shares with the handles.
pub(super) struct Table {
    pub(super) role: Role,
    /// The bytes of all batches, and how many of them the other side has confirmed.
    pub(super) sent: u64,
    pub(super) confirmed: u64,
    /// The largest [`Entry::sent_until`], also of removed streams.
    data_until: u64,
    /// The bytes of all received frames, and how many of them this side has confirmed.
    pub(super) received: u64,
    reported: u64,
    /// Whether the transport has failed, and there is no new one yet.
    pub(super) is_broken: bool,
    /// At the node: whether its connector might be gone. The next frame disproves that.
    pub(super) is_doubted: bool,
    pub(super) streams: BTreeMap<u32, Entry>,
    /// At the node: how many of them are sessions.
    pub(super) sessions: usize,
    /// At the node: whether the connector can send blocks.
    pub(super) has_compression: bool,
    last_id: u32,
    senders: Senders,
    /// Frames without data. They are sent first.
    control: Vec<u8>,
    /// The sum of the growth of all windows.
    pub(super) growth: usize,
    /// Whether the node opens no more streams.
    pub(super) is_retired: bool,
    has_sent_retire: bool,
    pub(super) is_closed: bool,
    /// Whether a frame was received that the other side expects any frame for.
    pub(super) owes_response: bool,
    /// Since when this side expects a frame.
    pub(super) waiting_since: Option<Instant>,
    /// The position whose confirmation ends the [hold](Self::hold).
    hold_until: Option<u64>,
    /// Set while the driver has nothing to send.
    pub(super) driver: Option<Waker>,
}

impl Table {
    pub(super) fn new(role: Role) -> Self {
        Self {
            role,
            sent: 0,
            confirmed: 0,
            data_until: 0,
            received: 0,
            reported: 0,
            is_broken: false,
            is_doubted: false,
            streams: BTreeMap::new(),
            sessions: 0,
            has_compression: false,
            last_id: 0,
            senders: Senders::default(),
            control: Vec::new(),
            growth: 0,
            is_retired: false,
            has_sent_retire: false,
            is_closed: false,
            owes_response: false,
            waiting_since: None,
            hold_until: None,
            driver: None,
        }
    }

    pub(super) fn has_output(&self) -> bool {
        !self.control.is_empty()
            || (!self.senders.is_empty() && self.can_send_data())
            || self.received - self.reported >= CONFIRM_AFTER
    }

    fn can_send_data(&self) -> bool {
        self.sent - self.confirmed < UNCONFIRMED_MAX
    }

    /// Returns whether an end of the connection would reset a stream, or lose its bytes.
    pub(super) fn is_in_use(&self) -> bool {
        !self.streams.is_empty() || self.data_until > self.confirmed
    }

    /// Records that the other side has received this many bytes.
    pub(super) fn confirm(&mut self, position: u64) -> Result<(), StreamError> {
        if position > self.sent {
            return Err(StreamError::Protocol("it confirms more bytes than were sent"));
        }
        // A frame that is repeated in a new transport can be older than the position at its start.
        self.confirmed = self.confirmed.max(position);
        Ok(())
    }

    /// Asks the other side for any frame, unless one is expected already.
    pub(super) fn ping(&mut self) {
        if self.waiting_since.is_none() {
            self.send(Kind::Keepalive, 0, ASKS_FOR_RESPONSE);
            self.waiting_since = Some(Instant::now());
        }
    }

    /// Keeps the next received bytes from their readers for one round trip. The connector calls this after an outage.
    ///
    /// Bytes that have waited for the line can be a request that the node has given up meanwhile, or whose node has ended. Its reset
    /// only follows them. But that arrives before the node confirms a frame that is sent now, and discards the held bytes.
    pub(super) fn hold(&mut self) {
        if self.role == Role::Connector && !self.streams.is_empty() {
            self.send(Kind::Keepalive, 0, ASKS_FOR_RESPONSE);
            self.hold_until = Some(self.sent + self.control.len() as u64);
        }
    }

    fn end_hold(&mut self, woken: &mut Vec<Waker>) {
        self.hold_until = None;
        for entry in self.streams.values_mut().filter(|entry| entry.is_held) {
            entry.is_held = false;
            woken.extend(entry.reader.take());
        }
    }

    /// Queues a frame without data.
    pub(super) fn send(&mut self, kind: Kind, id: u32, value: usize) {
        if !self.is_closed {
            self.control.extend(encode_header(kind, id, value));
        }
    }

    /// Returns whether it accepts streams, unless it is full.
    pub(super) fn is_open(&self) -> bool {
        !self.is_retired && !self.is_closed && !self.is_broken
    }

    pub(super) fn is_full(&self) -> bool {
        self.streams.len() >= STREAMS_MAX
    }

    /// Opens a stream and returns its ID; none if this connection accepts no more.
    pub(super) fn open(&mut self, port: u16, is_session: bool, accept_by: Option<Instant>) -> Option<u32> {
        if !self.is_open() || self.is_full() {
            return None;
        }
        self.last_id += 1;
        // IDs are never used twice, so the connector must open another connection.
        self.is_retired = self.last_id == u32::MAX;
        self.streams.insert(self.last_id, Entry { is_session, accept_by, ..Entry::new() });
        self.sessions += usize::from(is_session);
        let flags = if self.has_compression && !is_session { ACCEPTS_BLOCKS } else { 0 };
        self.send(Kind::Open, self.last_id, usize::from(port) | flags);
        self.waiting_since.get_or_insert_with(Instant::now);
        Some(self.last_id)
    }

    /// Lets a stream send its bytes and its end.
    pub(super) fn schedule(&mut self, id: u32) {
        if let Some(entry) = self.streams.get_mut(&id)
            && !std::mem::replace(&mut entry.is_scheduled, true)
        {
            self.senders.add(id);
        }
    }

    /// Closes a stream as the kernel closes a socket: the written bytes are delivered, unless there are unread ones, or
    /// too many of other closed streams.
    pub(super) fn release(&mut self, id: u32) {
        let is_over_limit = self.exceeds_orphan_limit(id);
        let Some(entry) = self.streams.get_mut(&id) else { return };
        if entry.is_reset {
            self.remove(id);
        } else if entry.resets_on_drop || !entry.is_accepted || !entry.received.is_empty() || is_over_limit {
            self.reset(id);
        } else if entry.sending == Sending::Ended {
            self.remove(id);
        } else {
            entry.sending = Sending::Ending;
            entry.is_orphan = true;
            self.schedule(id);
        }
    }

    /// Returns whether the unsent bytes of a stream would exceed [`ORPHAN_BYTES_MAX`] if it is dropped.
    fn exceeds_orphan_limit(&self, id: u32) -> bool {
        let own = self.streams.get(&id).map_or(0, |entry| entry.unsent.len());
        let senders = self.senders.iter().filter_map(|sender| self.streams.get(sender));
        let orphans = senders.filter(|entry| entry.is_orphan).map(|entry| entry.unsent.len());
        own > 0 && own + orphans.sum::<usize>() > ORPHAN_BYTES_MAX
    }

    fn reset(&mut self, id: u32) {
        self.send(Kind::Reset, id, 0);
        self.remove(id);
    }

    fn remove(&mut self, id: u32) {
        if let Some(entry) = self.streams.remove(&id) {
            self.growth -= entry.window.growth();
            self.sessions -= usize::from(entry.is_session);
            if entry.is_scheduled {
                self.senders.remove(id);
            }
        }
        self.finish_retirement();
    }

    /// Asks the node to open no more streams.
    pub(super) fn retire(&mut self) {
        self.send(Kind::Retire, 0, 0);
        self.waiting_since.get_or_insert_with(Instant::now);
    }

    /// The connector closes the connection, because only it knows when the last bytes of the node have arrived.
    fn finish_retirement(&mut self) {
        if self.is_retired && self.streams.is_empty() && !std::mem::replace(&mut self.has_sent_retire, true) {
            self.send(Kind::Retire, 0, 0);
        }
    }

    /// Resets the streams because the connection has ended, apart from those whose directions have both ended and arrived.
    pub(super) fn close(&mut self, woken: &mut Vec<Waker>) {
        self.is_closed = true;
        let open = self.streams.values_mut().filter(|entry| {
            entry.is_held
                || !entry.has_received_end
                || entry.sending != Sending::Ended
                || entry.sent_until > self.confirmed
        });
        open.for_each(|entry| entry.fail(woken));
    }

    /// Applies a part of the received bytes.
    pub(super) fn receive(&mut self, piece: Piece<'_>, effects: &mut Effects) -> Result<(), StreamError> {
        self.waiting_since = None;
        self.is_doubted = false;
        let header = match piece {
            Piece::Header(header) => header,
            Piece::Data { id, bytes, missing } => {
                self.owes_response = true;
                if let Some(entry) = self.streams.get_mut(&id).filter(|entry| !entry.is_reset) {
                    entry.add_received(bytes, missing)?;
                    entry.is_held = self.hold_until.is_some();
                    effects.woken.extend(entry.reader.take());
                    if entry.is_orphan {
                        self.reset(id);
                    }
                }
                return Ok(());
            }
        };
        if self.control.len() > CONTROL_MAX || self.sent - self.confirmed > 2 * UNCONFIRMED_MAX {
            return Err(StreamError::Protocol("it sends without reading"));
        }
        match (header.kind, self.role) {
            (Kind::Keepalive, _) => {
                if header.value == ASKS_FOR_RESPONSE {
                    self.send(Kind::Keepalive, 0, 0);
                }
                Ok(())
            }
            (Kind::Received, _) => {
                self.confirm(u64::from(header.id) << 32 | header.value as u64)?;
                if self.hold_until.is_some_and(|position| self.confirmed >= position) {
                    self.end_hold(&mut effects.woken);
                }
                Ok(())
            }
            (Kind::Open, Role::Connector) => self.receive_open(header, effects),
            (Kind::Retire, Role::Connector) => {
                self.end_hold(&mut effects.woken);
                self.is_closed = true;
                Ok(())
            }
            (Kind::Retire, Role::Node) => {
                self.is_retired = true;
                self.owes_response = true;
                self.finish_retirement();
                Ok(())
            }
            (Kind::Open, Role::Node) | (Kind::Accept, Role::Connector) => {
                Err(StreamError::Protocol("only the node opens streams"))
            }
            (Kind::Block, _) if !self.has_compression => {
                Err(StreamError::Protocol("a block that was not allowed"))
            }
            _ => self.receive_for_stream(header, &mut effects.woken),
        }
    }

    fn receive_open(&mut self, header: Header, effects: &mut Effects) -> Result<(), StreamError> {
        let Header { id, value, .. } = header;
        let port =
            u16::try_from(value & !ACCEPTS_BLOCKS).map_err(|_| StreamError::Protocol("invalid port"))?;
        if id <= self.last_id {
            return Err(StreamError::Protocol("the ID of a stream was used before"));
        }
        self.last_id = id;
        if self.streams.len() >= 2 * STREAMS_MAX {
            self.send(Kind::Reset, id, 0);
        } else {
            let compressor = (value & ACCEPTS_BLOCKS != 0).then(|| Box::new(Compressor::for_port(port)));
            self.streams.insert(id, Entry { compressor, ..Entry::new() });
            effects.opened.push(Opened { id, port });
        }
        Ok(())
    }

    fn receive_for_stream(&mut self, header: Header, woken: &mut Vec<Waker>) -> Result<(), StreamError> {
        let Header { kind, id, value } = header;
        let Some(entry) = self.streams.get_mut(&id).filter(|entry| !entry.is_reset) else {
            // As in TCP, the sender learns that nothing reads its bytes.
            if kind == Kind::Data {
                self.send(Kind::Reset, id, 0);
            }
            return Ok(());
        };
        match kind {
            Kind::Accept => {
                entry.is_accepted = true;
                woken.extend(entry.writer.take());
            }
            Kind::Data if entry.has_received_end => return Err(StreamError::Protocol("data after the end")),
            Kind::Block | Kind::End if entry.block.is_some() => {
                return Err(StreamError::Protocol("an incomplete block"));
            }
            Kind::Block => entry.block = Some(Box::new(Block::begin(value, entry.window.credit())?)),
            Kind::End => {
                entry.has_received_end = true;
                woken.extend(entry.reader.take());
                // The other side closes its connections only after the confirmation.
                self.send(Kind::Keepalive, 0, 0);
            }
            Kind::Reset if entry.is_orphan => self.remove(id),
            Kind::Reset => entry.fail(woken),
            Kind::Credit if value > WINDOW_MAX - entry.credit => {
                return Err(StreamError::Protocol("more credit than the largest window"));
            }
            Kind::Credit => {
                entry.credit += value;
                woken.extend(entry.writer.take());
            }
            Kind::Blocked => {
                entry.window.record_blocked();
                self.grant_if_due(id);
            }
            Kind::Release => entry.window.release(value, &mut self.growth)?,
            Kind::Data | Kind::Open | Kind::Keepalive | Kind::Retire | Kind::Received => {}
        }
        Ok(())
    }

    /// Sends credit for the bytes that were read, if they are enough.
    pub(super) fn grant_if_due(&mut self, id: u32) {
        if let Some(entry) = self.streams.get_mut(&id)
            && !entry.has_received_end
            && !entry.is_reset
        {
            let credit = entry.window.grant_if_due(&mut self.growth);
            if credit > 0 {
                self.send(Kind::Credit, id, credit);
            }
        }
    }

    /// Sends the credit that was not due yet, and returns that of idle streams. Call it periodically.
    pub(super) fn maintain(&mut self) {
        for (id, entry) in self.streams.iter_mut().filter(|(_, entry)| !entry.is_reset) {
            let credit = entry.window.grant_rest(&mut self.growth);
            if credit > 0 {
                self.control.extend(encode_header(Kind::Credit, *id, credit));
            }
            entry.idle_ticks = entry.idle_ticks.saturating_add(1);
            if entry.idle_ticks > IDLE_TICKS && entry.credit > WINDOW_MIN {
                self.control.extend(encode_header(Kind::Release, *id, entry.credit - WINDOW_MIN));
                entry.credit = WINDOW_MIN;
            }
        }
    }

    /// Resets the streams that are in use, but were not accepted in time. Their requests then try another path.
    pub(super) fn expire_early_streams(&mut self, now: Instant, woken: &mut Vec<Waker>) {
        for (id, entry) in self.streams.iter_mut().filter(|(_, entry)| !entry.is_accepted && !entry.is_reset)
        {
            if entry.accept_by.is_some_and(|deadline| now >= deadline) {
                entry.fail(woken);
                self.control.extend(encode_header(Kind::Reset, *id, 0));
            }
        }
    }

    /// Adds the next frames to a batch, and returns their length.
    pub(super) fn fill(&mut self, mut batch: Batch<'_>, woken: &mut Vec<Waker>) -> usize {
        let start = self.sent;
        // Resets come before the confirmation that ends a hold.
        if self.reported < self.received {
            self.reported = self.received;
            let high = (self.received >> 32) as u32;
            self.control.extend(encode_header(Kind::Received, high, self.received as u32 as usize));
        }
        let control = std::mem::take(&mut self.control);
        batch.frames.push(&control);
        self.sent += control.len() as u64;
        let data_before = self.data_until;
        self.senders.begin_batch();
        while let Some(room) = batch.limit.checked_sub((self.sent - start) as usize + HEADER)
            && room > 0
            && self.can_send_data()
            && let Some(id) = self.senders.take_next()
        {
            self.add_frames(id, room, &mut batch, woken);
        }
        if self.data_until > data_before {
            self.waiting_since.get_or_insert_with(Instant::now);
        }
        self.owes_response &= self.sent == start;
        (self.sent - start) as usize
    }

    /// Adds the frames of one turn of a stream to a batch, with at most `room` bytes of data.
    fn add_frames(&mut self, id: u32, mut room: usize, batch: &mut Batch<'_>, woken: &mut Vec<Waker>) {
        let Some(entry) = self.streams.get_mut(&id) else { return };
        let following = if self.senders.is_empty() { 0 } else { room.min(SHARED_CHUNK) };
        let mut put_header = |frames: &mut ByteQueue, kind: Kind, value: usize| {
            frames.push_expecting(&encode_header(kind, id, value), following);
            self.sent += (HEADER + if kind == Kind::Data { value } else { 0 }) as u64;
            self.sent
        };
        if batch.compresses
            && let Some(compressor) = &mut entry.compressor
        {
            if let Some(length) = compressor.compress(&mut entry.unsent) {
                put_header(batch.frames, Kind::Block, length);
            }
            room = room.min(compressor.bytes_before_text());
        }
        let length = entry.unsent.len().min(room);
        if length > 0 {
            entry.sent_until = put_header(batch.frames, Kind::Data, length);
            entry.unsent.move_to(batch.frames, length);
            self.data_until = entry.sent_until;
            if let Some(compressor) = &mut entry.compressor {
                compressor.record_sent(length);
            }
            if entry.credit > 0 && entry.unsent.len() < WRITE_MAX {
                woken.extend(entry.writer.take());
            }
        }
        if !entry.unsent.is_empty() {
            return self.senders.add_again(id);
        }
        entry.is_scheduled = false;
        match entry.sending {
            _ if entry.is_reset => {}
            Sending::Open if entry.credit == 0 => {
                put_header(batch.frames, Kind::Blocked, 0);
            }
            Sending::Ending => {
                entry.sent_until = put_header(batch.frames, Kind::End, 0);
                entry.sending = Sending::Ended;
                self.data_until = entry.sent_until;
                if entry.is_orphan {
                    self.remove(id);
                }
            }
            Sending::Open | Sending::Ended => {}
        }
    }
}
