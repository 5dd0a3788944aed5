//! The handles of a stream connection and of its streams.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

use bytes::BytesMut;
use pangolin_host::stream::ByteStream;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    sync::watch,
    time::Instant,
};

use super::{
    StreamCounters,
    frame::Kind,
    table::{Entry, Role, Sending, Table, WRITE_MAX},
};
use crate::slow_line;

/// A connection that has not responded for this time gets no new streams, and the connector opens another transport for it.
/// It might have lost packets, or its path.
pub(crate) const LATE_AFTER: Duration = Duration::from_secs(1);

/// A request waits for its acceptance if the connection has already waited this long for a response. The line might have failed,
/// and only a waiting request can try other paths at the same time.
const EARLY_WAIT_MAX: Duration = Duration::from_millis(50);

/// A stream connection. A cheap handle; [`super::drive`] does the work.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(super) table: Arc<Mutex<Table>>,
    pub(super) counters: Arc<StreamCounters>,
    pub(super) transport: watch::Sender<TransportState>,
}

/// Whether a connection needs another transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransportState {
    Works,
    Wanted,
    /// The connector has opened one, and the driver tries it.
    Offered,
}

/// What a flow is expected to carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlowClass {
    /// HTTP requests.
    Requests,
    /// A port or a WebSocket, at which a person might be typing.
    Session,
    /// HTTP requests, of which the first one can be sent twice. It might not wait until the connector has accepted the stream.
    /// If that does not happen in time, a read fails with `NotConnected`.
    EarlyRequests,
}

/// What a connection carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) streams: usize,
    /// How many of them are sessions.
    pub(crate) sessions: usize,
    /// Whether it receives a long transfer.
    pub(crate) has_download: bool,
    pub(crate) is_full: bool,
}

impl Connection {
    pub(crate) fn new(role: Role, counters: Arc<StreamCounters>) -> Self {
        let table = Arc::new(Mutex::new(Table::new(role)));
        Self { table, counters, transport: watch::Sender::new(TransportState::Works) }
    }

    /// Waits until the transport has failed, or does not respond.
    pub(crate) async fn wants_transport(&self) {
        // This handle owns a sender, so the channel stays open.
        let _ = self.transport.subscribe().wait_for(|state| *state == TransportState::Wanted).await;
    }

    /// Waits until the transport responds.
    pub(crate) async fn works(&self) {
        let _ = self.transport.subscribe().wait_for(|state| *state == TransportState::Works).await;
    }

    /// Records that another transport is passed to the driver. Returns false if the current one responds again.
    pub(crate) fn offer_transport(&self) -> bool {
        self.transport.send_if_modified(|state| {
            let is_wanted = *state == TransportState::Wanted;
            if is_wanted {
                *state = TransportState::Offered;
            }
            is_wanted
        })
    }

    /// Tests whether the transport responds.
    pub(crate) fn ping(&self) {
        self.change(Table::ping);
    }

    /// Returns for how long it has waited for a response.
    pub(crate) fn waited(&self) -> Duration {
        self.table.lock().waiting_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns [`LATE_AFTER`] for the line of this connection.
    pub(crate) fn late_after(&self) -> Duration {
        slow_line::extend(LATE_AFTER, self.counters.round_trip())
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.table, &other.table)
    }

    /// Opens no streams in this connection until it has responded to a ping.
    pub(crate) fn doubt(&self) {
        self.change(|table| {
            table.is_doubted = true;
            table.ping();
        });
    }

    /// Returns whether it is neither retired nor doubted.
    pub(crate) fn is_current(&self) -> bool {
        let table = self.table.lock();
        !table.is_retired && !table.is_doubted
    }

    /// Returns whether it receives a long transfer.
    pub(crate) fn has_download(&self) -> bool {
        self.table.lock().growth > 0
    }

    pub(crate) fn has_session(&self) -> bool {
        self.table.lock().sessions > 0
    }

    /// Returns whether its end would reset a stream.
    pub(crate) fn is_in_use(&self) -> bool {
        self.table.lock().is_in_use()
    }

    /// Lets the connector compress static text in new streams.
    pub(crate) fn allow_compression(&self) {
        self.table.lock().has_compression = true;
    }

    /// Returns the load; none if the connection does not respond, or is retired.
    pub(crate) fn load(&self) -> Option<Load> {
        let table = self.table.lock();
        let is_late = table.waiting_since.is_some_and(|since| since.elapsed() > self.late_after());
        (table.is_open() && !is_late && !table.is_doubted).then(|| Load {
            streams: table.streams.len(),
            sessions: table.sessions,
            has_download: table.growth > 0,
            is_full: table.is_full(),
        })
    }

    /// Opens a stream to a tunnel port, and usually waits until the connector accepts it. Returns none if the connection can't carry it.
    /// Its `first` bytes are sent without waiting.
    pub(crate) async fn open(&self, port: u16, class: FlowClass, first: &[u8]) -> Option<io::Result<Stream>> {
        let is_early = class == FlowClass::EarlyRequests && self.waited() <= EARLY_WAIT_MAX;
        let accept_by = is_early.then(|| Instant::now() + self.late_after());
        let id = self.change(|table| table.open(port, class == FlowClass::Session, accept_by))?;
        let mut stream = Stream { connection: self.clone(), id };
        // This fails only after a reset, which the wait below or the first read also detects.
        let _ = stream.write_all(first).await;
        let is_accepted = poll_fn(|cx| {
            let mut table = self.table.lock();
            match table.streams.get_mut(&id) {
                Some(entry) if entry.is_accepted => Poll::Ready(true),
                Some(entry) if !entry.is_reset => {
                    entry.writer = Some(cx.waker().clone());
                    Poll::Pending
                }
                _ => Poll::Ready(false),
            }
        });
        if is_early || is_accepted.await {
            self.counters.accepted.fetch_add(1, Relaxed);
            return Some(Ok(stream));
        }
        let is_closed = self.table.lock().is_closed;
        (!is_closed).then(|| Err(io::ErrorKind::ConnectionRefused.into()))
    }

    /// Asks the node to open no more streams. The connection ends after the last one.
    pub(crate) fn retire(&self) {
        self.change(Table::retire);
    }

    /// Changes the table, and wakes the driver if it has frames to send.
    fn change<T>(&self, change: impl FnOnce(&mut Table) -> T) -> T {
        let mut table = self.table.lock();
        let result = change(&mut table);
        let driver = if table.has_output() { table.driver.take() } else { None };
        drop(table);
        if let Some(driver) = driver {
            driver.wake();
        }
        result
    }
}

/// A stream. It behaves like a TCP socket, and needs no flush.
pub(crate) struct Stream {
    pub(super) connection: Connection,
    pub(super) id: u32,
}

impl Stream {
    /// Accepts a stream of the node. Dropping it before refuses it.
    pub(crate) fn accept(&self) {
        self.connection.change(|table| {
            if let Some(entry) = table.streams.get_mut(&self.id) {
                entry.is_accepted = true;
                table.send(Kind::Accept, self.id, 0);
            }
        });
    }

    /// Returns the entry, which exists as long as its handle.
    fn entry<'a>(&self, table: &'a mut Table) -> io::Result<&'a mut Entry> {
        table.streams.get_mut(&self.id).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn read_from(
        &self,
        table: &mut Table,
        cx: &Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let entry = self.entry(table)?;
        if entry.is_held {
            entry.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if !entry.received.is_empty() {
            let count = entry.received.pop(buffer.remaining(), |bytes| buffer.put_slice(bytes));
            entry.window.record_read(count);
            table.grant_if_due(self.id);
        } else if !entry.has_received_end {
            entry.check()?;
            entry.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    /// Calls `add` if the stream accepts bytes. That appends at most as many as the credit allows, and returns their number.
    fn write_with(
        &self,
        table: &mut Table,
        cx: &Context<'_>,
        add: impl FnOnce(&mut Entry) -> usize,
    ) -> Poll<io::Result<usize>> {
        let entry = self.entry(table)?;
        entry.check()?;
        if entry.sending != Sending::Open {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if entry.credit == 0 || entry.unsent.len() >= WRITE_MAX {
            entry.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let written = add(entry);
        entry.credit -= written;
        entry.idle_ticks = 0;
        table.schedule(self.id);
        Poll::Ready(Ok(written))
    }

    fn take_chunk_from(&self, table: &mut Table, limit: usize) -> Option<BytesMut> {
        let entry = self.entry(table).ok().filter(|entry| !entry.is_held)?;
        let chunk = entry.received.pop_chunk(limit)?;
        entry.window.record_read(chunk.len());
        table.grant_if_due(self.id);
        Some(chunk)
    }

    fn end_in(&self, table: &mut Table) -> io::Result<()> {
        let entry = self.entry(table)?;
        if entry.sending == Sending::Open {
            entry.check()?;
            entry.sending = Sending::Ending;
            table.schedule(self.id);
        }
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.connection.change(|table| table.release(self.id));
    }
}

impl ByteStream for Stream {
    fn reset(&self) {
        if let Some(entry) = self.connection.table.lock().streams.get_mut(&self.id) {
            entry.resets_on_drop = true;
        }
    }

    /// The end of the connection resets its streams.
    fn reset_at_crash(&self) {}

    /// It includes the frames of other streams before the last one of this stream.
    fn undelivered(&self) -> io::Result<usize> {
        let mut table = self.connection.table.lock();
        let confirmed = table.confirmed;
        let entry = self.entry(&mut table)?;
        entry.check()?;
        let in_transit = entry.sent_until.saturating_sub(confirmed) as usize;
        Ok(in_transit + entry.unsent.len() + usize::from(entry.sending == Sending::Ending))
    }

    fn take_chunk(&mut self, limit: usize) -> Option<BytesMut> {
        self.connection.change(|table| self.take_chunk_from(table, limit))
    }

    fn poll_write_chunk(&mut self, cx: &mut Context<'_>, chunk: &mut BytesMut) -> Poll<io::Result<usize>> {
        let add = |entry: &mut Entry| {
            let length = chunk.len().min(entry.credit);
            entry.record_written(&chunk[..length]);
            entry.unsent.push_chunk(chunk.split_to(length));
            length
        };
        self.connection.change(|table| self.write_with(table, cx, add))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.connection.change(|table| self.read_from(table, cx, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let add = |entry: &mut Entry| {
            let bytes = &bytes[..bytes.len().min(entry.credit).min(WRITE_MAX)];
            entry.record_written(bytes);
            entry.unsent.push(bytes);
            bytes.len()
        };
        self.connection.change(|table| self.write_with(table, cx, add))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.connection.change(|table| self.end_in(table)))
    }
}
