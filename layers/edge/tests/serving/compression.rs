//! Compression of responses, checked with real decoders.

use std::{
    io::{Read as _, Write},
    sync::Arc,
};

use bytes::Bytes;
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Incoming;
use pangolin_core::model::{record::Method, routing::HeaderField};
use pangolin_edge::Via;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::{
    access::{self, HOST},
    lab::{Client, FullResponse, Lab, Target, TargetProtocol, full, in_time, name},
    open_requests,
};

const CODINGS: [&str; 2] = ["zstd", "gzip"];
const TEXT: (&str, &str) = ("content-type", "text/plain");

/// Switches compression on, and adds these fields to the responses of the target.
fn compress(lab: &mut Lab, fields: &[(&str, &str)]) {
    let route = lab.plan.routes.get_mut(&name(HOST)).expect("a route");
    let field = |(name, value): &(&str, &str)| HeaderField { name: (*name).into(), value: (*value).into() };
    (route.compression, route.headers.response) = (true, fields.iter().map(field).collect());
    lab.apply();
}

/// Returns an edge that compresses, its target, and a token that breaks the connections between them.
async fn lab(fields: &[(&str, &str)]) -> (Lab, Target, CancellationToken) {
    let mut lab = Lab::start();
    let target = Target::start("a", TargetProtocol::H2c).await;
    let cut = lab.publish(HOST, Method::H2c, 1, &[&[(Via::Local, target.address)]]).remove(0).remove(0);
    compress(&mut lab, fields);
    (lab, target, cut)
}

async fn ask(
    client: &mut Client,
    (method, path): (&str, &str),
    fields: &[(&'static str, &str)],
    body: &str,
) -> FullResponse {
    let mut request = client.request(method, path, full(body.to_owned()));
    for (name, value) in fields {
        request.headers_mut().insert(*name, HeaderValue::from_str(value).expect("a value"));
    }
    client.ask(request).await
}

/// Decodes a complete response.
fn decode(response: &FullResponse) -> String {
    let mut text = String::new();
    let body = &response.body[..];
    match response.header("content-encoding") {
        "zstd" => {
            let mut decoder = zstd::Decoder::new(body).expect("a decoder");
            decoder.window_log_max(17).expect("a limit");
            decoder.read_to_string(&mut text).expect("zstd")
        }
        "gzip" => flate2::read::GzDecoder::new(body).read_to_string(&mut text).expect("gzip"),
        other => panic!("the coding is {other:?}"),
    };
    text
}

/// Decodes the beginning of a response.
fn decode_part(coding: &str, part: &[u8]) -> Vec<u8> {
    let mut data = Vec::new();
    let mut decoder: Box<dyn Write + '_> = match coding {
        "zstd" => Box::new(zstd::stream::write::Decoder::new(&mut data).expect("a decoder")),
        _ => Box::new(flate2::write::GzDecoder::new(&mut data)),
    };
    decoder.write_all(part).and_then(|()| decoder.flush()).expect("valid data");
    drop(decoder);
    data
}

/// Begins a response of unknown length, which returns everything that is sent to the channel.
async fn open(client: &mut Client, coding: &'static str) -> (mpsc::Sender<Bytes>, Response<Incoming>) {
    let (upload, mut pieces) = mpsc::channel(1);
    let pieces = futures_util::stream::poll_fn(move |cx| {
        pieces.poll_recv(cx).map(|piece| piece.map(Frame::data).map(Ok))
    });
    let mut request = client.request("POST", "/echo", StreamBody::new(pieces).boxed_unsync());
    request.headers_mut().insert("accept-encoding", HeaderValue::from_static(coding));
    request.headers_mut().insert("cookie", HeaderValue::from_static("__Host-pangolin_visit=pin.4"));
    upload.send(Bytes::from("first")).await.expect("sent");
    (upload, client.send(request).await.expect("a response"))
}

#[tokio::test]
async fn text_is_compressed_and_the_sent_bytes_are_logged() {
    let (lab, _target, _) = lab(&[TEXT, ("etag", "\"v1\""), ("accept-ranges", "bytes")]).await;
    let requests = lab.edge.requests();
    let text: String = (0..20_000).map(|line| format!("this is line {line}\n")).collect();
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
        for coding in CODINGS {
            let response = ask(&mut client, ("POST", "/echo"), &[("accept-encoding", coding)], &text).await;
            assert!(decode(&response) == text && response.body.len() < text.len() / 3, "{coding}");
            let names = ["content-encoding", "vary", "etag", "content-length", "accept-ranges"];
            let tag = format!("\"v1-pangolin-{coding}\"");
            assert_eq!(names.map(|name| response.header(name)), [coding, "Accept-Encoding", &tag, "", ""]);
            let entry = in_time(requests.receive()).await.remove(0).entry;
            assert_eq!((entry.bytes_out, entry.reason), (response.body.len() as u64, None));
        }
    }
    let mut client = lab.http2(HOST).await;
    let response = ask(&mut client, ("PUT", "/"), &[("if-match", "\"v1-pangolin-gzip\"")], "").await;
    assert!(response.text().contains("if-match: \"v1\"\n"), "{response:?}");
    let response = ask(&mut client, ("GET", "/trailers"), &[("accept-encoding", "gzip")], "").await;
    assert_eq!(decode(&response), "data");
    assert_eq!(response.trailers.expect("trailers")["grpc-status"], "0");
}

#[tokio::test]
async fn other_responses_keep_their_bytes() {
    let (mut lab, _target, _) = lab(&[]).await;
    let text = "a".repeat(2000);
    let gzip = ("accept-encoding", "gzip");
    let mut client = lab.http2(HOST).await;
    for (of_response, of_request, vary) in [
        (vec![TEXT], vec![], "Accept-Encoding"),
        (vec![TEXT], vec![gzip, ("range", "bytes=0-")], "Accept-Encoding"),
        (vec![TEXT, ("content-encoding", "br")], vec![gzip], ""),
        (vec![("content-type", "text/event-stream")], vec![gzip], ""),
    ] {
        compress(&mut lab, &of_response);
        let response = ask(&mut client, ("POST", "/echo"), &of_request, &text).await;
        assert_eq!((response.text(), response.header("vary")), (&*text, vary), "{of_response:?}");
    }
    compress(&mut lab, &[TEXT]);
    let head = ask(&mut client, ("HEAD", "/echo"), &[gzip], "").await;
    assert_eq!((head.status.as_u16(), head.header("content-encoding")), (200, ""));

    lab.plan.routes.get_mut(&name(HOST)).expect("a route").compression = false;
    lab.apply();
    let response = ask(&mut client, ("POST", "/echo"), &[gzip], &text).await;
    assert_eq!((response.text(), response.header("vary")), (&*text, ""));
}

#[tokio::test]
async fn a_response_that_pauses_is_flushed_and_one_that_breaks_fails() {
    let (lab, _target, cut) = lab(&[TEXT]).await;
    let mut streams = Vec::new();
    for (coding, mut client) in CODINGS.into_iter().zip([lab.http1(HOST).await, lab.http2(HOST).await]) {
        let (upload, mut response) = open(&mut client, coding).await;
        assert_eq!(response.headers()["content-encoding"], coding);
        let mut sent = b"first".to_vec();
        let mut received = Vec::new();
        // Random data fills the output buffer of the encoder.
        for length in [1, 100_000, 20] {
            let piece: Vec<u8> = (0..length).map(|_| rand::random()).collect();
            sent.extend(&piece);
            upload.send(piece.into()).await.expect("sent");
            while received.is_empty() || decode_part(coding, &received) != sent {
                let frame = in_time(response.body_mut().frame()).await.expect("more").expect("no error");
                received.extend(frame.into_data().expect("data"));
            }
        }
        streams.push((client, upload, response));
    }
    cut.cancel();
    for (_client, _upload, response) in streams {
        assert!(in_time(response.into_body().collect()).await.is_err());
    }
}

#[tokio::test]
async fn responses_beyond_the_limit_stay_uncompressed() {
    let (lab, _target, _) = lab(&[TEXT]).await;
    let requests = lab.edge.requests();
    let mut clients = [lab.http2(HOST).await, lab.http2(HOST).await];
    let mut streams = Vec::new();
    for number in 0..=32 {
        let (upload, response) = open(&mut clients[number % 2], "zstd").await;
        assert_eq!(response.headers().contains_key("content-encoding"), number < 32, "{number}");
        streams.push((upload, response));
    }
    let (upload, response) = streams.remove(0);
    drop(upload);
    in_time(response.into_body().collect()).await.expect("the rest");
    assert_eq!(in_time(requests.receive()).await.remove(0).entry.reason, None);
    assert_eq!(open(&mut clients[0], "zstd").await.1.headers()["content-encoding"], "zstd");
}

#[tokio::test]
async fn a_compressed_response_can_be_interrupted_or_withdrawn() {
    let (mut lab, _target) = access::lab(access::settings()).await;
    compress(&mut lab, &[TEXT]);
    let requests = lab.edge.requests();
    let mut client = lab.http2(HOST).await;
    let (upload, response) = open(&mut client, "gzip").await;
    drop((response, upload));
    let entry = in_time(requests.receive()).await.remove(0).entry;
    assert!(entry.status == Some(200) && entry.reason.is_some(), "{entry:?}");

    let (_upload, response) = open(&mut client, "gzip").await;
    assert_eq!(response.headers()["content-encoding"], "gzip");
    Arc::make_mut(&mut open_requests::access(&mut lab).settings).pin = None;
    lab.apply();
    assert!(in_time(response.into_body().collect()).await.is_err());
}
