//! DNS over TCP (RFC 7766). Pipelined queries are answered in order. Connections, time and bytes are limited.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use pangolin_host::{
    arrivals::ArrivalKind,
    connections::Permit,
    refusals::{Limit, LimitRefusal},
};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    Context, Outcome, Transport, answer,
    counters::Tally,
    network::Network,
    request::HEADER_LEN,
    shared::{Shared, unix_seconds},
    transfer::is_transfer_query,
};

/// Maximum length of a query over TCP.
const QUERY_MAX: usize = 4096;
/// Maximum time from the first to the last byte of a message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for the client to accept [`OUTPUT_HIGH`] bytes. Slow clients can still receive long transfers.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Replies are collected up to this many bytes, and written in parts of this size.
const OUTPUT_HIGH: usize = 16 << 10;
/// Delay after a failed accept, for example without free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Length of the prefix that contains the message length.
const PREFIX_LEN: usize = 2;

/// Accepts connections until shutdown.
pub(crate) async fn serve(
    listener: TcpListener,
    shared: Arc<Shared>,
    shutdown: CancellationToken,
    connections: TaskTracker,
) {
    let mut logged = false;
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) if pangolin_host::descriptors::admit(&stream).is_err() => {}
            Ok((stream, client)) => {
                logged = false;
                shared.arrivals.note_connection(&stream, ArrivalKind::Connection, client);
                accept(stream, client, &shared, &shutdown, &connections);
            }
            Err(error) if concerns_only_connection(&error) => {}
            Err(error) => {
                if !logged {
                    tracing::warn!(%error, "failed to accept DNS connections over TCP; raise the limit on open files");
                    logged = true;
                }
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Whether the error concerns only the new connection, not the listener (accept(2)).
fn concerns_only_connection(error: &io::Error) -> bool {
    use io::ErrorKind as K;
    matches!(
        error.kind(),
        K::ConnectionAborted
            | K::ConnectionReset
            | K::ConnectionRefused
            | K::Interrupted
            | K::TimedOut
            | K::HostUnreachable
            | K::NetworkUnreachable
            | K::NetworkDown
            | K::PermissionDenied
    )
}

fn accept(
    stream: TcpStream,
    client: SocketAddr,
    shared: &Arc<Shared>,
    shutdown: &CancellationToken,
    connections: &TaskTracker,
) {
    let mut tally = Tally::default();
    let Some(permit) = shared.connections.admit(Network::first_address(client.ip())) else {
        LimitRefusal::at(Limit::DnsConnections).client(client.ip()).record();
        tally.tcp_refused += 1;
        shared.counters.add(&mut tally);
        return;
    };
    let slot = Slot { _permit: permit, shared: Arc::clone(shared) };
    shared.counters.tcp_open.fetch_add(1, Ordering::Relaxed);
    tally.tcp_connections += 1;
    shared.counters.add(&mut tally);
    let shutdown = shutdown.clone();
    connections.spawn(async move {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = serve_connection(stream, client.ip(), &slot.shared) => {}
        }
    });
}

/// A counted connection. Dropping it releases its slot.
struct Slot {
    _permit: Permit,
    shared: Arc<Shared>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.shared.counters.tcp_open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The server must close the connection.
struct Abort;

/// Serves one client until the connection ends.
async fn serve_connection(mut stream: TcpStream, client: IpAddr, shared: &Shared) {
    // Replies are collected here already, so Nagle's algorithm would only add latency.
    let _ = stream.set_nodelay(true);
    let mut connection =
        Connection { client, shared, left: shared.limits.tcp_queries, tally: Tally::default() };
    if connection.run(&mut stream).await.is_err() {
        connection.tally.tcp_cut += 1;
    }
    shared.counters.add(&mut connection.tally);
    let _ = timeout(WRITE_TIMEOUT, stream.shutdown()).await;
}

struct Connection<'a> {
    client: IpAddr,
    shared: &'a Shared,
    /// Queries left before the connection is closed.
    left: usize,
    tally: Tally,
}

impl Connection<'_> {
    /// Returns when the client has closed the connection, or with an error when the server must close it.
    async fn run(&mut self, stream: &mut TcpStream) -> Result<(), Abort> {
        let mut input = BytesMut::new();
        let mut output = Vec::new();
        loop {
            let end = self.answer(&mut input, &mut output);
            if !output.is_empty() {
                if !write(stream, &output, WRITE_TIMEOUT).await? {
                    return Ok(());
                }
                output.clear();
                // Large replies are rare: don't keep their memory for the rest of the connection.
                output.shrink_to(OUTPUT_HIGH);
            }
            match end {
                NextStep::Close => return Err(Abort),
                NextStep::Write => {}
                NextStep::Read => {
                    if !read(stream, &mut input, self.idle()).await? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Answers complete messages in `input` until none is left or there is enough output to write.
    fn answer(&mut self, input: &mut BytesMut, output: &mut Vec<u8>) -> NextStep {
        let store = self.shared.store.load();
        let policy = self.shared.policy.load();
        let context = self.shared.context(&policy, unix_seconds(), Transport::Tcp, self.client);
        let mut reply = Vec::new();
        let end = loop {
            let Some(length) = input.first_chunk::<PREFIX_LEN>().map(|p| usize::from(u16::from_be_bytes(*p)))
            else {
                break NextStep::Read;
            };
            if !(HEADER_LEN..=QUERY_MAX).contains(&length) || self.left == 0 {
                break NextStep::Close;
            }
            if input.len() < PREFIX_LEN + length {
                break NextStep::Read;
            }
            self.left -= 1;
            self.tally.tcp_queries += 1;
            let message = &input[PREFIX_LEN..PREFIX_LEN + length];
            if let Some(messages) = self.transfer(&context, message) {
                for message in messages {
                    append(output, &message);
                }
                input.advance(PREFIX_LEN + length);
                break NextStep::Write;
            }
            let signed = self.shared.transfers.load().answer_signed(&store, &context, message, &mut reply);
            let outcome = signed.unwrap_or_else(|| answer(&store, &context, message, &mut reply));
            input.advance(PREFIX_LEN + length);
            match outcome {
                // The message is a reply, so the peer is not a client.
                Outcome::Dropped => {
                    self.tally.dropped += 1;
                    break NextStep::Close;
                }
                Outcome::Answered(answered) => {
                    self.tally.answered(&answered);
                    append(output, &reply);
                }
            }
            if output.len() >= OUTPUT_HIGH {
                break NextStep::Write;
            }
        };
        self.shared.counters.add(&mut self.tally);
        if self.left == 0 { NextStep::Close } else { end }
    }

    /// Returns the messages of a zone transfer, if the message asks for one.
    fn transfer(&self, context: &Context<'_>, message: &[u8]) -> Option<Vec<Vec<u8>>> {
        if !is_transfer_query(message) {
            return None;
        }
        self.shared.transfers.load().answer_transfer(context, message)
    }

    fn idle(&self) -> Duration {
        let limits = &self.shared.limits;
        let crowded = self.shared.connections.open() > limits.tcp_connections / 2;
        if crowded { limits.tcp_idle / 5 } else { limits.tcp_idle }
    }
}

/// Appends a message with its length prefix. A message has at most 65535 bytes.
fn append(output: &mut Vec<u8>, message: &[u8]) {
    output.extend_from_slice(&(message.len() as u16).to_be_bytes());
    output.extend_from_slice(message);
}

/// What to do after answering.
enum NextStep {
    /// Read more: the next message is incomplete.
    Read,
    /// Write the collected replies.
    Write,
    /// Close the connection.
    Close,
}

/// Writes replies, each part within the time limit. Returns false if the client has disconnected.
async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    output: &[u8],
    time_limit: Duration,
) -> Result<bool, Abort> {
    for part in output.chunks(OUTPUT_HIGH) {
        match timeout(time_limit, stream.write_all(part)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Ok(false),
            Err(_) => return Err(Abort),
        }
    }
    Ok(true)
}

/// Reads until `input` contains a complete message or an invalid length. Returns false if the client has disconnected.
async fn read(stream: &mut TcpStream, input: &mut BytesMut, idle: Duration) -> Result<bool, Abort> {
    let deadline = |started: bool| Instant::now() + if started { MESSAGE_TIMEOUT } else { idle };
    let mut started = !input.is_empty();
    let mut until = deadline(started);
    loop {
        input.reserve(PREFIX_LEN + QUERY_MAX - input.len().min(QUERY_MAX));
        match timeout_at(until, stream.read_buf(input)).await {
            Err(_) => return Err(Abort),
            Ok(Err(_)) => return Ok(false),
            // An incomplete message at the end of the stream is ignored.
            Ok(Ok(0)) => return Ok(false),
            Ok(Ok(_)) => {}
        }
        if !started {
            started = true;
            until = deadline(true);
        }
        // The caller rejects an invalid length without waiting for the rest.
        let wanted = input.first_chunk::<PREFIX_LEN>().map(|p| usize::from(u16::from_be_bytes(*p)));
        if wanted.is_some_and(|n| input.len() >= PREFIX_LEN + n || !(HEADER_LEN..=QUERY_MAX).contains(&n)) {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes to a client that pauses after each part. Returns whether all was written.
    async fn write_slowly(rest: Duration, time_limit: Duration) -> bool {
        let (mut ours, mut client) = tokio::io::duplex(1024);
        let reading = tokio::spawn(async move {
            let mut part = vec![0; OUTPUT_HIGH];
            while client.read_exact(&mut part).await.is_ok() {
                sleep(rest).await;
            }
        });
        let written = write(&mut ours, &vec![0; 6 * OUTPUT_HIGH], time_limit).await;
        reading.abort();
        matches!(written, Ok(true))
    }

    #[tokio::test(start_paused = true)]
    async fn long_transfers_to_slow_clients_complete_while_they_read() {
        let rest = Duration::from_millis(300);
        let time_limit = Duration::from_secs(1);
        assert!(write_slowly(rest, time_limit).await, "1.5 s in all");
        assert!(
            !write_slowly(Duration::from_secs(60), time_limit / 10).await,
            "the client has stopped reading"
        );
    }
}
