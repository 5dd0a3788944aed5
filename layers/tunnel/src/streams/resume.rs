//! Continues a stream connection in a new transport, so that its streams survive a new address, or a NAT that forgets.
//!
//! After the handshake, the connector sends a [`Greeting`]. To resume, both sides then stop using the old transport, send how many
//! bytes they have received, and repeat their own from the position of the other side.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use super::{
    StreamError,
    driver::Driver,
    handle::{Connection, Stream},
    table::Role,
};
use crate::slow_line::{self, ROUND_TRIP_MAX};

/// How long a node waits for a new transport after the old one was closed. The connector has probably ended, and visitors must learn
/// that soon.
const RESUME_AFTER_CLOSE: Duration = Duration::from_secs(5);
/// The same after a reset, and at the connector. Some routers reset all connections during an outage.
const RESUME_AFTER_RESET: Duration = Duration::from_secs(60);
/// Time for the greeting, and for the positions. A slow line extends it.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The position with which a node refuses to resume.
const FORGOTTEN: u64 = u64::MAX;

/// Identifies a connection among those of its site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionId(u128);

impl ConnectionId {
    pub(crate) fn random() -> Self {
        Self(rand::random())
    }
}

/// The first bytes of the connector in a transport. One unused byte follows these fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Greeting {
    pub(crate) id: ConnectionId,
    /// Whether the connection has had a transport before.
    pub(crate) resumes: bool,
}

impl Greeting {
    pub(crate) async fn send(self, io: &mut (impl AsyncWrite + Unpin)) -> Result<(), StreamError> {
        let bytes = [&self.id.0.to_be_bytes()[..], &[self.resumes.into(), 0]].concat();
        in_time(ROUND_TRIP_MAX, send(io, &bytes)).await
    }

    pub(crate) async fn receive(io: &mut (impl AsyncRead + Unpin)) -> Result<Self, StreamError> {
        in_time(ROUND_TRIP_MAX, async {
            let id = ConnectionId(io.read_u128().await?);
            let resumes = io.read_u8().await? != 0;
            io.read_u8().await?;
            Ok(Self { id, resumes })
        })
        .await
    }
}

/// Tells the connector that this node does not have the connection of its greeting.
pub(crate) async fn refuse(io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<(), StreamError> {
    exchange_positions(io, FORGOTTEN, ROUND_TRIP_MAX).await.map(drop)
}

/// Runs a connection until it fails, or has no more streams after [`Connection::retire`]. Its streams are then reset, also if
/// the future is dropped. `transports` has the replacements of `io`, after their greetings. `accept` gets each stream that the
/// node opens, with its tunnel port.
pub(crate) async fn drive<S>(
    mut io: S,
    connection: Connection,
    mut transports: mpsc::Receiver<S>,
    mut accept: impl FnMut(u16, Stream),
) -> Result<(), StreamError>
where
    S: AsyncBufRead + AsyncWrite + Unpin,
{
    let mut driver = Driver::new(connection.clone());
    loop {
        let mut next = tokio::select! {
            ended = driver.run(&mut io, &mut accept) => match ended {
                Err(error @ (StreamError::Io(_) | StreamError::Closed)) => {
                    if !matches!(&error, StreamError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset) {
                        *connection.counters.closed_at.lock() = Some(Instant::now());
                    }
                    if !driver.begin_waiting() {
                        return Err(error);
                    }
                    next_transport(&connection, &mut transports).await.ok_or(error)?
                }
                ended => return ended,
            },
            Some(next) = transports.recv() => next,
        };
        match exchange_positions(&mut next, driver.received(), connection.counters.round_trip()).await {
            Ok(FORGOTTEN) => return Err(StreamError::Forgotten),
            Ok(position) if driver.resume_at(position) => io = next,
            // The old transport might still work. The connector tries again if it does not.
            Ok(_) | Err(_) => driver.ask_for_transport(),
        }
    }
}

/// Waits for the replacement of a transport that has failed just now.
async fn next_transport<S>(connection: &Connection, transports: &mut mpsc::Receiver<S>) -> Option<S> {
    let failed_at = Instant::now();
    let is_node = connection.table.lock().role == Role::Node;
    let patience = slow_line::extend(RESUME_AFTER_CLOSE, connection.counters.round_trip());
    if let Ok(next) = timeout(patience, transports.recv()).await {
        return next;
    }
    // The kernel of a killed connector resets the sockets with unread bytes, and closes the others.
    let has_ended =
        connection.counters.closed_at.lock().is_some_and(|at| at + RESUME_AFTER_CLOSE > failed_at);
    if is_node && has_ended {
        return None;
    }
    timeout_at(failed_at + RESUME_AFTER_RESET, transports.recv()).await.ok()?
}

async fn exchange_positions(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    own: u64,
    round_trip: Duration,
) -> Result<u64, StreamError> {
    in_time(round_trip, async {
        send(io, &own.to_be_bytes()).await?;
        io.read_u64().await
    })
    .await
}

async fn send(io: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    io.write_all(bytes).await?;
    io.flush().await
}

async fn in_time<T>(
    round_trip: Duration,
    exchange: impl Future<Output = io::Result<T>>,
) -> Result<T, StreamError> {
    Ok(timeout(slow_line::extend(EXCHANGE_TIMEOUT, round_trip), exchange)
        .await
        .map_err(|_| StreamError::TimedOut)??)
}
