//! Streams between both roles, through a pipe in memory.

mod compression;

use std::{io::ErrorKind, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use pangolin_host::stream::{ByteStream as _, CarryLimits, carry};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream, copy_bidirectional, duplex},
    sync::mpsc,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    Connection,
    FlowClass::{EarlyRequests, Requests},
    Role, Stream, StreamError, drive,
    table::{ORPHAN_BYTES_MAX, STREAMS_MAX, WRITE_MAX},
    window::{WINDOW_MAX, WINDOW_MIN},
};

const PORT: u16 = 40_001;
const SECOND: Duration = Duration::from_secs(1);

struct Pair {
    node: Connection,
    connector: Connection,
    accepted: mpsc::UnboundedReceiver<Stream>,
    connector_task: JoinHandle<Result<(), StreamError>>,
    line: Line,
    to_node: mpsc::Sender<Transport>,
    to_connector: mpsc::Sender<Transport>,
}

type Transport = BufReader<DuplexStream>;

/// The way of a transport. Dropping it closes both ends.
struct Line {
    is_cut: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Line {
    /// Returns it with the ends of node and connector.
    fn open() -> (Self, Transport, Transport) {
        // An odd size splits the headers.
        let (near, mut from_node) = duplex(10_007);
        let (far, mut from_connector) = duplex(10_007);
        let is_cut = CancellationToken::new();
        let cut = is_cut.clone();
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            if cut
                .run_until_cancelled(copy_bidirectional(&mut from_node, &mut from_connector))
                .await
                .is_none()
            {
                std::future::pending::<()>().await;
            }
        }));
        (Self { is_cut, task }, BufReader::new(near), BufReader::new(far))
    }
}

struct Ends {
    near: Stream,
    far: Stream,
}

impl Pair {
    fn start() -> Self {
        Self::start_on(Line::open())
    }

    fn start_on((line, near, far): (Line, Transport, Transport)) -> Self {
        let node = Connection::new(Role::Node, Arc::default());
        let connector = Connection::new(Role::Connector, Arc::default());
        let (sender, accepted) = mpsc::unbounded_channel();
        let (to_node, transports) = mpsc::channel(1);
        tokio::spawn(drive(near, node.clone(), transports, |_, _| {}));
        let accept = move |port: u16, stream: Stream| {
            if port == PORT {
                stream.accept();
                let _ = sender.send(stream);
            }
        };
        let (to_connector, transports) = mpsc::channel(1);
        let connector_task = tokio::spawn(drive(far, connector.clone(), transports, accept));
        Self { node, connector, accepted, connector_task, line, to_node, to_connector }
    }

    /// Opens another transport when the connector wants one.
    async fn resume(&mut self) {
        timeout(3 * SECOND, self.connector.wants_transport()).await.expect("it notices the fault");
        assert!(self.connector.offer_transport());
        let (line, near, far) = Line::open();
        self.to_node.send(near).await.unwrap();
        self.to_connector.send(far).await.unwrap();
        self.connector.works().await;
        self.line = line;
    }

    async fn open(&mut self) -> Ends {
        let near = self.node.open(PORT, Requests, &[]).await.unwrap().unwrap();
        Ends { near, far: self.accepted.recv().await.unwrap() }
    }
}

/// Sends this many bytes in one direction, and checks them.
async fn transfer(from: &mut Stream, to: &mut Stream, length: usize) {
    let sent = Vec::from_iter(0..251_u8).repeat(length / 251);
    let mut received = vec![0; sent.len()];
    let both = async { tokio::try_join!(from.write_all(&sent), to.read_exact(&mut received)) };
    timeout(10 * SECOND, both).await.unwrap().unwrap();
    assert!(received == sent);
}

#[tokio::test(start_paused = true)]
async fn each_direction_ends_separately() {
    let mut pair = Pair::start();
    let Ends { mut near, mut far } = pair.open().await;
    near.shutdown().await.unwrap();
    assert_eq!(near.undelivered().unwrap(), 1);
    assert_eq!(far.read(&mut [0]).await.unwrap(), 0);
    transfer(&mut far, &mut near, 2 * WINDOW_MAX).await;
    far.write_all(b"last").await.unwrap();
    drop(far);
    let mut rest = Vec::new();
    near.read_to_end(&mut rest).await.unwrap();
    assert_eq!(rest, b"last");
    assert_eq!(near.undelivered().unwrap(), 0);
    drop(near);
    assert!(pair.node.table.lock().streams.is_empty() && pair.connector.table.lock().streams.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_reset_follows_the_delivered_bytes() {
    let mut pair = Pair::start();
    for (has_ended, expected) in [(false, ErrorKind::ConnectionReset), (true, ErrorKind::BrokenPipe)] {
        let Ends { mut near, mut far } = pair.open().await;
        far.write_all(b"413").await.unwrap();
        if has_ended {
            far.shutdown().await.unwrap();
        }
        sleep(SECOND).await;
        assert_eq!(far.undelivered().unwrap(), 0);
        far.reset();
        drop(far);
        sleep(SECOND).await;
        assert_eq!(near.write(b"more").await.unwrap_err().kind(), expected);
        let mut received = Vec::new();
        assert_eq!(near.read_to_end(&mut received).await.is_ok(), has_ended);
        assert_eq!(received, b"413");
    }
}

#[tokio::test(start_paused = true)]
async fn closed_ports_and_closed_streams_refuse() {
    let mut pair = Pair::start();
    let refused = pair.node.open(PORT + 1, Requests, &[]).await.unwrap().err().unwrap();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    let Ends { mut near, far } = pair.open().await;
    drop(far);
    let written = timeout(SECOND, near.write_all(&vec![0; WINDOW_MAX])).await.unwrap();
    written.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_stops_only_its_own_sender() {
    let mut pair = Pair::start();
    let mut slow = pair.open().await;
    slow.far.write_all(&vec![1; WINDOW_MIN]).await.unwrap();
    sleep(600 * SECOND).await;
    assert!(slow.far.write(&[1]).now_or_never().is_none());
    let mut fast = pair.open().await;
    transfer(&mut fast.far, &mut fast.near, WINDOW_MAX).await;
    slow.near.read_exact(&mut [0; 10]).await.unwrap();
    assert_eq!(timeout(10 * SECOND, slow.far.write(&[1; 100])).await.unwrap().unwrap(), 10);
    sleep(30 * SECOND).await;
    assert_eq!(pair.node.table.lock().growth, 0, "the idle stream has returned its credit");
}

#[tokio::test(start_paused = true)]
async fn dropped_streams_keep_a_limited_number_of_bytes() {
    let mut pair = Pair::start();
    let kept = ORPHAN_BYTES_MAX / WRITE_MAX;
    let mut all = Vec::new();
    for _ in 0..=kept {
        all.push(pair.open().await);
    }
    // Without an await, the driver sends nothing, as if the other side did not read.
    let mut readers = Vec::new();
    for Ends { mut near, far } in all {
        near.write_all(&vec![1; WRITE_MAX]).now_or_never().unwrap().unwrap();
        readers.push(far);
    }
    for (number, mut far) in readers.into_iter().enumerate() {
        let result = far.read_to_end(&mut Vec::new()).await.map_err(|error| error.kind());
        assert_eq!(result, if number < kept { Ok(WRITE_MAX) } else { Err(ErrorKind::ConnectionReset) });
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_connection_resets_its_streams() {
    let mut pair = Pair::start();
    let mut ends = pair.open().await;
    pair.connector_task.abort();
    for stream in [&mut ends.near, &mut ends.far] {
        assert_eq!(stream.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
    assert!(pair.node.open(PORT, Requests, &[]).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_responses_is_avoided_and_fails() {
    let (near, _far) = duplex(1000);
    let node = Connection::new(Role::Node, Arc::default());
    let task = tokio::spawn(drive(BufReader::new(near), node.clone(), mpsc::channel(1).1, |_, _| {}));
    assert!(node.load().is_some());
    assert!(timeout(2 * SECOND, node.open(PORT, Requests, &[])).await.is_err());
    assert!(node.load().is_none());
    assert!(matches!(timeout(100 * SECOND, task).await, Ok(Ok(Err(StreamError::TimedOut)))));
}

#[tokio::test(start_paused = true)]
async fn a_full_or_retired_connection_keeps_its_streams() {
    let mut pair = Pair::start();
    let mut all = Vec::new();
    for _ in 0..STREAMS_MAX {
        all.push(pair.open().await);
    }
    assert!(pair.node.open(PORT, Requests, &[]).await.is_none());
    all.truncate(1);
    sleep(SECOND).await;
    assert!(pair.node.load().is_some());
    pair.connector.retire();
    sleep(60 * SECOND).await;
    assert!(pair.node.open(PORT, Requests, &[]).await.is_none());
    let Ends { mut near, mut far } = all.remove(0);
    near.write_all(b"last").await.unwrap();
    drop(near);
    timeout(SECOND, pair.connector_task).await.unwrap().unwrap().unwrap();
    let mut received = Vec::new();
    far.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"last");
}

#[tokio::test(start_paused = true)]
async fn streams_continue_in_another_transport_without_losing_a_byte() {
    let mut pair = Pair::start();
    let Ends { mut near, mut far } = pair.open().await;
    let sent = Vec::from_iter(0..251_u8).repeat(400);
    for (is_closed, outage) in [(false, 0), (true, 0), (false, 60)] {
        near.write_all(&sent).await.unwrap();
        far.write_all(&sent).await.unwrap();
        // Some of the bytes are on the line.
        near.read_exact(&mut [0]).await.unwrap();
        if is_closed {
            pair.line.task.abort();
        } else {
            pair.line.is_cut.cancel();
        }
        near.write_all(b"!").await.unwrap();
        sleep(outage * SECOND).await;
        assert!(near.undelivered().unwrap() > 0);
        pair.resume().await;
        let mut received = vec![0; sent.len()];
        near.read_exact(&mut received[1..]).await.unwrap();
        assert!(received == sent);
        far.read_exact(&mut received).await.unwrap();
        assert!(received == sent);
        assert_eq!(far.read_u8().await.unwrap(), b'!');
        sleep(10 * SECOND).await;
        assert_eq!([&near, &far].map(|stream| stream.undelivered().unwrap()), [0, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_connector_notices_a_broken_transport_while_its_streams_are_idle() {
    let mut pair = Pair::start();
    let Ends { mut near, mut far } = pair.open().await;
    sleep(600 * SECOND).await;
    pair.line.is_cut.cancel();
    near.write_all(b"request").await.unwrap();
    pair.resume().await;
    let mut received = [0; 7];
    far.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"request");
}

#[tokio::test(start_paused = true)]
async fn an_early_request_does_not_wait_for_the_connector() {
    let mut pair = Pair::start();
    let mut near = pair.node.open(PORT, EarlyRequests, &[]).now_or_never().unwrap().unwrap().unwrap();
    near.write_all(b"GET").now_or_never().unwrap().unwrap();
    let mut received = [0; 3];
    pair.accepted.recv().await.unwrap().read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"GET");

    let mut refused = pair.node.open(PORT + 1, EarlyRequests, &[]).await.unwrap().unwrap();
    refused.write_all(b"GET").await.unwrap();
    assert_eq!(refused.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::NotConnected);
}

#[tokio::test(start_paused = true)]
async fn on_a_dead_line_an_early_request_fails_soon_and_later_ones_wait() {
    let pair = Pair::start();
    pair.line.is_cut.cancel();
    sleep(SECOND).await;
    let mut first = pair.node.open(PORT, EarlyRequests, &[]).await.unwrap().unwrap();
    first.write_all(b"GET").await.unwrap();
    sleep(SECOND / 10).await;
    assert!(pair.node.open(PORT, EarlyRequests, &[]).now_or_never().is_none());
    let read = timeout(2 * SECOND, first.read(&mut [0])).await.unwrap();
    assert_eq!(read.unwrap_err().kind(), ErrorKind::NotConnected);
}

#[tokio::test(start_paused = true)]
async fn large_pieces_pass_as_chunks_in_their_order() {
    let mut pair = Pair::start();
    let Ends { mut near, mut far } = pair.open().await;
    let (mut target, mut from_target) = duplex(1 << 20);
    let (mut visitor, mut to_visitor) = duplex(1 << 20);
    tokio::spawn(async move { carry(&mut far, &mut from_target, CarryLimits::default()).await });
    tokio::spawn(async move { carry(&mut to_visitor, &mut near, CarryLimits::default()).await });
    let sent = Vec::from_iter(0..251_u8).repeat(4 * WINDOW_MAX / 251);
    let mut received = Vec::new();
    let send = async {
        target.write_all(&sent).await?;
        target.shutdown().await
    };
    tokio::try_join!(send, visitor.read_to_end(&mut received)).unwrap();
    assert!(received == sent);
}

#[tokio::test(start_paused = true)]
async fn bytes_that_were_reset_during_an_outage_are_never_read() {
    for is_closed in [false, true] {
        let mut pair = Pair::start();
        let mut abandoned = pair.open().await;
        let mut waiting = pair.open().await;
        if is_closed {
            pair.line.task.abort();
        } else {
            pair.line.is_cut.cancel();
        }
        // The long one separates the first request from its reset.
        abandoned.near.write_all(b"DELETE").await.unwrap();
        let writing =
            tokio::spawn(
                async move { waiting.near.write_all(&vec![1; WINDOW_MIN]).await.map(|()| waiting.near) },
            );
        let reading = tokio::spawn(async move { abandoned.far.read(&mut [0]).await });
        sleep(2 * SECOND).await;
        abandoned.near.reset();
        drop(abandoned.near);
        pair.resume().await;
        assert_eq!(reading.await.unwrap().unwrap_err().kind(), ErrorKind::ConnectionReset);
        waiting.far.read_exact(&mut vec![0; WINDOW_MIN]).await.unwrap();
        writing.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_bytes_of_a_node_that_has_ended_during_an_outage_are_never_read() {
    let (near, mut from_node) = duplex(1000);
    let (far, mut from_connector) = duplex(1000);
    let node = Connection::new(Role::Node, Arc::default());
    let node_task = tokio::spawn(drive(BufReader::new(near), node.clone(), mpsc::channel(1).1, |_, _| {}));
    let (sender, mut accepted) = mpsc::unbounded_channel();
    let connector = Connection::new(Role::Connector, Arc::default());
    tokio::spawn(drive(BufReader::new(far), connector, mpsc::channel(1).1, move |_, stream: Stream| {
        stream.accept();
        let _ = sender.send(stream);
    }));
    let mut request = tokio::select! {
        opened = node.open(PORT, Requests, &[]) => opened.unwrap().unwrap(),
        _ = copy_bidirectional(&mut from_node, &mut from_connector) => unreachable!("the line stays open"),
    };
    request.write_all(b"DELETE").await.unwrap();
    sleep(5 * SECOND).await;
    node_task.abort();
    // The kernel of the node delivers them.
    tokio::io::copy(&mut from_node, &mut from_connector).await.unwrap();
    sleep(SECOND).await;
    drop(from_connector);
    let read = accepted.recv().await.unwrap().read(&mut [0]).await;
    assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test(start_paused = true)]
async fn a_doubted_connection_gets_streams_only_after_it_has_responded() {
    for is_cut in [false, true] {
        let pair = Pair::start();
        if is_cut {
            pair.line.is_cut.cancel();
            sleep(SECOND).await;
        }
        pair.node.doubt();
        assert!(pair.node.load().is_none());
        sleep(SECOND / 2).await;
        assert_eq!(pair.node.load().is_none(), is_cut);
    }
}
