//! The handles of a stream connection and of its streams.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

use pangolin_host::stream::ByteStream;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::watch,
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
}

/// How unsuitable a connection is for a new stream. A full line loses many packets, and each one delays all streams of its
/// connection. So sessions share few connections, and requests use the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Load {
    /// For a session: whether it receives a long transfer. For requests: whether it has sessions.
    is_avoided: bool,
    /// For a session: whether it has none. For requests: whether it receives a long transfer.
    is_second_choice: bool,
    streams: usize,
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

    /// Returns whether it has a session, or receives a long transfer.
    pub(crate) fn has_long_stream(&self) -> bool {
        let table = self.table.lock();
        table.sessions > 0 || table.growth > 0
    }

    /// Returns whether its end would reset a stream.
    pub(crate) fn is_in_use(&self) -> bool {
        self.table.lock().is_in_use()
    }

    /// Returns the load; none if the connection is not ready for a stream.
    pub(crate) fn load(&self, class: FlowClass) -> Option<Load> {
        let table = self.table.lock();
        let is_late = table.waiting_since.is_some_and(|since| since.elapsed() > self.late_after());
        let has_growth = table.growth > 0;
        let has_sessions = table.sessions > 0;
        let streams = table.streams.len();
        let load = match class {
            FlowClass::Requests => Load { is_avoided: has_sessions, is_second_choice: has_growth, streams },
            FlowClass::Session => Load { is_avoided: has_growth, is_second_choice: !has_sessions, streams },
        };
        (table.can_open() && !is_late && !table.is_doubted).then_some(load)
    }

    /// Opens a stream to a tunnel port, and waits until the connector accepts it. Returns none if the connection can't carry it.
    pub(crate) async fn open(&self, port: u16, class: FlowClass) -> Option<io::Result<Stream>> {
        let id = self.change(|table| table.open(port, class == FlowClass::Session))?;
        let stream = Stream { connection: self.clone(), id };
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
        if is_accepted.await {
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

    fn write_to(&self, table: &mut Table, cx: &Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let entry = self.entry(table)?;
        entry.check()?;
        if entry.sending != Sending::Open {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if entry.credit == 0 || entry.unsent.len() >= WRITE_MAX {
            entry.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let written = bytes.len().min(entry.credit).min(WRITE_MAX);
        entry.unsent.push(&bytes[..written]);
        entry.credit -= written;
        entry.idle_ticks = 0;
        table.schedule(self.id);
        Poll::Ready(Ok(written))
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
        self.connection.change(|table| self.write_to(table, cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.connection.change(|table| self.end_in(table)))
    }
}
