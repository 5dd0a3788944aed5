//! A peer that obeys the windows keeps its HTTP/2 or HTTP/3 connection, and one visitor's stream never ends another's.

use std::{future::poll_fn, net::SocketAddr, sync::atomic::Ordering::Relaxed};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, client::SendRequest, server::SendResponse};
use http::{HeaderMap, Request, Response};
use pangolin_core::model::record::Method;
use pangolin_edge::{Limits, Via};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    sync::mpsc,
};

use crate::{
    http3_client::receive,
    lab::{CONTROL, Lab, connect, in_time},
};

const HOST: &str = "app.test.example";
/// More frames than h2 would keep by default, and fewer bytes than the first window.
const SMALL_FRAMES: usize = 20_000;

/// A request that has reached the target. The test decides what happens with it.
struct Call {
    body: RecvStream,
    respond: SendResponse<Bytes>,
}

impl Call {
    fn begin_response(&mut self) -> SendStream<Bytes> {
        self.respond.send_response(Response::new(()), false).expect("a response")
    }
}

/// An edge with an HTTP/2 target.
struct Scene {
    lab: Lab,
    calls: mpsc::UnboundedReceiver<Call>,
}

impl Scene {
    /// `window`: how many bytes of a request the target accepts before it reads them.
    async fn start(mut lab: Lab, window: u32) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        lab.publish(HOST, Method::H2c, 1, &[&[(Via::Local, listener.local_addr().expect("an address"))]]);
        let (arrived, calls) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let arrived = arrived.clone();
                tokio::spawn(async move {
                    stream.set_nodelay(true).expect("an option");
                    let mut builder = h2::server::Builder::new();
                    builder.initial_window_size(window).data_frame_budget(usize::MAX);
                    let mut connection = builder.handshake(stream).await?;
                    while let Some((request, respond)) = connection.accept().await.transpose()? {
                        let _ = arrived.send(Call { body: request.into_body(), respond });
                    }
                    Ok::<_, h2::Error>(())
                });
            }
        });
        Self { lab, calls }
    }

    async fn next_call(&mut self) -> Call {
        in_time(self.calls.recv()).await.expect("a request")
    }

    /// Starts a download, and returns both of its ends.
    async fn download(&mut self, visitor: &SendRequest<Bytes>) -> (SendStream<Bytes>, RecvStream) {
        let (response, _) = visitor.clone().send_request(request("GET", HOST), true).expect("sent");
        let sent = self.next_call().await.begin_response();
        (sent, in_time(response).await.expect("a response").into_body())
    }
}

/// Returns a visitor who accepts this many bytes of a response before reading them.
async fn visitor(edge: SocketAddr, window: u32) -> SendRequest<Bytes> {
    let stream = connect(edge, HOST, &[b"h2"]).await.expect("a handshake");
    stream.get_ref().0.set_nodelay(true).expect("an option");
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(window).initial_connection_window_size(1 << 30).data_frame_budget(usize::MAX);
    let (sender, connection) = builder.handshake(stream).await.expect("HTTP/2");
    tokio::spawn(connection);
    // After this round trip, both sides know the windows.
    assert_works(&sender).await;
    sender
}

/// Also shows that the edge has received all earlier frames that h2 could send.
async fn assert_works(visitor: &SendRequest<Bytes>) {
    let (response, _) = visitor.clone().send_request(request("GET", CONTROL), true).expect("sent");
    assert_eq!(in_time(response).await.expect("a response").status(), 200);
}

fn request(method: &str, host: &str) -> Request<()> {
    Request::builder().method(method).uri(format!("https://{host}/")).body(()).expect("a request")
}

fn numbers(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

/// Sends the bytes in frames of these lengths, and waits until they have left.
async fn send_frames(stream: &mut SendStream<Bytes>, bytes: &[u8], lengths: &[usize]) {
    let mut rest = Bytes::copy_from_slice(bytes);
    for length in lengths.iter().cycle() {
        if rest.is_empty() {
            break;
        }
        stream.send_data(rest.split_to(rest.len().min(*length)), false).expect("sent");
    }
    // h2 reports this capacity when its queue is empty.
    let all = 60_000 - bytes.len();
    stream.reserve_capacity(all);
    while stream.capacity() < all {
        in_time(poll_fn(|cx| stream.poll_capacity(cx))).await.expect("an open stream").expect("no error");
    }
}

async fn read_all(body: &mut RecvStream) -> Vec<u8> {
    let mut all = Vec::new();
    while let Some(data) = in_time(body.data()).await {
        let data = data.expect("no error");
        let _ = body.flow_control().release_capacity(data.len());
        all.extend_from_slice(&data);
    }
    all
}

#[tokio::test]
async fn a_visitor_can_send_single_bytes_to_a_target_that_pauses() {
    let mut scene = Scene::start(Lab::start(), 1000).await;
    let visitor = visitor(scene.lab.https, 65_535).await;
    let (_response, mut upload) = visitor.clone().send_request(request("POST", HOST), false).expect("sent");
    let bytes = numbers(SMALL_FRAMES);
    send_frames(&mut upload, &bytes, &[1, 0]).await;
    upload.send_data(Bytes::new(), true).expect("sent");
    assert_works(&visitor).await;
    assert!(read_all(&mut scene.next_call().await.body).await == bytes);
}

#[tokio::test]
async fn visitors_who_pause_small_messages_keep_them_and_disturb_nobody() {
    let mut scene = Scene::start(Lab::start(), 65_535).await;
    let (mut sent, mut received) = scene.download(&visitor(scene.lab.https, 65_535).await).await;
    let slow = visitor(scene.lab.https, 1000).await;
    let bytes = numbers(2 * SMALL_FRAMES);
    let mut paused = Vec::new();
    // Together, they exceed the default budget of h2.
    for lengths in [&[1][..], &[1], &[1], &[1], &[2, 0, 300, 9000]] {
        let (mut sent, received) = scene.download(&slow).await;
        send_frames(&mut sent, &bytes, lengths).await;
        sent.send_trailers(HeaderMap::new()).expect("sent");
        paused.push(received);
    }
    sent.send_data(Bytes::from_static(b"message"), true).expect("sent");
    assert_eq!(read_all(&mut received).await, b"message");
    for mut received in paused {
        assert!(read_all(&mut received).await == bytes);
        assert!(in_time(received.trailers()).await.expect("no error").is_some());
    }
    assert_eq!(scene.lab.dialer.dials.load(Relaxed), 1);
}

#[tokio::test]
async fn many_paused_visitors_leave_a_window_for_another_one() {
    let mut scene = Scene::start(Lab::start(), 65_535).await;
    let visitor = visitor(scene.lab.https, 65_535).await;
    let long = Bytes::from(numbers(2 << 20));
    let mut paused = Vec::new();
    for _ in 0..99 {
        let (mut sent, received) = scene.download(&visitor).await;
        sent.send_data(long.clone(), true).expect("sent");
        paused.push(received);
    }
    let (mut sent, mut received) = scene.download(&visitor).await;
    sent.send_data(long.clone(), true).expect("sent");
    assert!(read_all(&mut received).await == long);
}

#[tokio::test]
async fn cancelled_requests_move_to_another_connection_before_the_target_objects() {
    let mut scene = Scene::start(Lab::start(), 65_535).await;
    let visitor = visitor(scene.lab.https, 65_535).await;
    let (mut sent, mut received) = scene.download(&visitor).await;
    for _ in 0..101 {
        let (mut sent, received) = scene.download(&visitor).await;
        drop(received);
        assert_eq!(in_time(poll_fn(|cx| sent.poll_reset(cx))).await.expect("a reset"), Reason::CANCEL);
    }
    assert_eq!(scene.lab.dialer.dials.load(Relaxed), 2);
    sent.send_data(Bytes::from_static(b"message"), true).expect("sent");
    assert_eq!(read_all(&mut received).await, b"message");
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test]
async fn neither_refused_nor_cancelled_requests_end_a_connection() {
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const ACK: u8 = 1;
    const END_HEADERS: u8 = 4;
    let scene = Scene::start(Lab::start(), 65_535).await;
    // POST, https and / from the static table, and the authority as a literal.
    let head = [&[0x83, 0x87, 0x84, 0x01, HOST.len() as u8], HOST.as_bytes()].concat();
    let mut bytes = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frame(SETTINGS, 0, 0, &[])[..]].concat();
    // The client does not know the limit of streams yet.
    for number in 0..4000 {
        bytes.extend(frame(HEADERS, END_HEADERS, 2 * number + 1, &head));
        if number < 2000 {
            bytes.extend(frame(RST_STREAM, 0, 2 * number + 1, &u32::from(Reason::CANCEL).to_be_bytes()));
        }
    }
    bytes.extend(frame(PING, 0, 0, &[0; 8]));
    let stream = connect(scene.lab.https, HOST, &[b"h2"]).await.expect("a handshake");
    let (mut input, mut output) = tokio::io::split(stream);
    let sending = async {
        output.write_all(&bytes).await?;
        output.flush().await
    };
    let receiving = async {
        let mut header = [0; 9];
        while header[3..5] != [PING, ACK] {
            input.read_exact(&mut header).await?;
            assert_ne!(header[3], GOAWAY);
            input.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))]).await?;
        }
        Ok(())
    };
    in_time(async { tokio::try_join!(sending, receiving) }).await.expect("an open connection");
}

#[tokio::test]
async fn a_visitor_can_send_single_bytes_with_http3() {
    let mut scene = Scene::start(Lab::with_http3(Limits::default()).await, 1000).await;
    let mut client = scene.lab.http3(HOST).await.expect("a handshake");
    let mut upload = client.begin("POST", "/", &[]).await.expect("a stream");
    let bytes = numbers(SMALL_FRAMES);
    for byte in &bytes {
        in_time(upload.send_data(Bytes::copy_from_slice(&[*byte]))).await.expect("sent");
        // So each frame gets its own packet.
        tokio::task::yield_now().await;
    }
    upload.finish().await.expect("sent");
    let mut call = scene.next_call().await;
    assert!(read_all(&mut call.body).await == bytes);
    call.begin_response().send_data(Bytes::new(), true).expect("sent");
    assert_eq!(receive(&mut upload).await.expect("a response").status, 200);
}
