//! Responses through a line with a limited rate.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use proptest::prelude::*;
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, duplex, split},
    time::{Duration, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{Ends, Line, PORT, Pair, Transport};
use crate::streams::FlowClass;

const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const LENGTH: usize = 400_000;

/// Returns a line that carries 20 Mbit/s from the connector to the node.
fn slow_line() -> (Line, Transport, Transport) {
    let (near, at_node) = duplex(10_007);
    let (far, at_connector) = duplex(5003);
    let (mut from_node, mut to_node) = split(at_node);
    let (mut from_connector, mut to_connector) = split(at_connector);
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        let up = async {
            let mut buffer = [0; 2500];
            while let Ok(length @ 1..) = from_connector.read(&mut buffer).await {
                to_node.write_all(&buffer[..length]).await?;
                sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        };
        let _ = tokio::try_join!(up, tokio::io::copy(&mut from_node, &mut to_connector));
    }));
    (Line { is_cut: CancellationToken::new(), task }, BufReader::new(near), BufReader::new(far))
}

/// Returns a response with a body of words, or of random bytes.
fn response(fields: &str, length: usize, is_text: bool) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(length as u64);
    let mut body = Vec::new();
    while body.len() < length {
        if is_text {
            body.extend(format!(".item-{} {{ margin: 0 }}\n", random.random::<u8>()).bytes());
        } else {
            body.push(random.random());
        }
    }
    [format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n").as_bytes(), &body[..length]].concat()
}

/// Sends a request, and the response in writes of this size. Checks that exactly its bytes arrive.
async fn exchange(Ends { near, far }: &mut Ends, response: &[u8], write_size: usize) {
    near.write_all(GET).await.unwrap();
    far.read_exact(&mut [0; GET.len()]).await.unwrap();
    let send = async {
        for piece in response.chunks(write_size) {
            far.write_all(piece).await?;
        }
        Ok(())
    };
    let mut received = vec![0; response.len()];
    tokio::try_join!(send, near.read_exact(&mut received)).unwrap();
    assert!(received == response);
}

/// Returns the bytes that a response needs on the line, in percent of its length.
async fn percent_on_line(pair: &Pair, ends: &mut Ends, response: &[u8]) -> usize {
    let counters = Arc::clone(&pair.node.counters);
    let before = counters.received.load(Relaxed);
    exchange(ends, response, usize::MAX).await;
    (counters.received.load(Relaxed) - before) as usize * 100 / response.len()
}

#[tokio::test(start_paused = true)]
async fn the_type_of_each_response_decides() {
    let mut pair = Pair::start_on(slow_line());
    pair.node.allow_compression();
    let mut ends = pair.open().await;
    for (fields, is_text, is_compressed) in [
        ("Content-Type: text/css", true, true),
        ("Content-Type: text/html", true, false),
        ("Content-Type: text/css", false, false),
        ("Content-Type: text/javascript", true, true),
        ("Content-Type: application/json", true, false),
    ] {
        let percent = percent_on_line(&pair, &mut ends, &response(fields, LENGTH, is_text)).await;
        let expected = if is_compressed { 0..25 } else { 100..102 };
        assert!(expected.contains(&percent), "{fields}: {percent} %");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_compressed_on_a_fast_line_in_a_session_or_for_an_older_node() {
    for (line, class, is_allowed) in [
        (Line::open(), FlowClass::Requests, true),
        (slow_line(), FlowClass::Session, true),
        (slow_line(), FlowClass::Requests, false),
    ] {
        let mut pair = Pair::start_on(line);
        if is_allowed {
            pair.node.allow_compression();
        }
        let near = pair.node.open(PORT, class, &[]).await.unwrap().unwrap();
        let mut ends = Ends { near, far: pair.accepted.recv().await.unwrap() };
        let percent =
            percent_on_line(&pair, &mut ends, &response("Content-Type: text/css", LENGTH, true)).await;
        assert!(percent >= 100, "{class:?}: {percent} %");
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_continues_in_another_transport() {
    let mut pair = Pair::start_on(slow_line());
    pair.node.allow_compression();
    let mut ends = pair.open().await;
    let response = response("Content-Type: text/css", LENGTH, true);
    let interrupt = async {
        sleep(Duration::from_millis(15)).await;
        pair.line.task.abort();
        pair.resume().await;
    };
    tokio::join!(exchange(&mut ends, &response, usize::MAX), interrupt);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn each_stream_gets_exactly_its_bytes(
        streams in prop::collection::vec(
            prop::collection::vec((0..150_000_usize, any::<[bool; 2]>(), 20..70_000_usize), 1..4),
            1..4,
        ),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let mut pair = Pair::start_on(slow_line());
            pair.node.allow_compression();
            let mut running = Vec::new();
            for responses in streams {
                let mut ends = pair.open().await;
                running.push(async move {
                    for (length, [is_style, is_text], write_size) in responses {
                        let fields = if is_style { "Content-Type: text/css" } else { "Content-Type: text/html" };
                        exchange(&mut ends, &response(fields, length, is_text), write_size).await;
                    }
                });
            }
            futures_util::future::join_all(running).await;
        });
    }
}
