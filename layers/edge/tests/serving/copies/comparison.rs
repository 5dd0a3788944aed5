//! Sends random requests through an edge with copies and one without them, and compares what their visitors get.
//!
//! The application is as careless as the rules allow: most files have the same tag for all people, hosts, targets and queries.

use std::{
    io::Read as _,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use pangolin_core::model::record::Method;
use pangolin_edge::{Limits, Via};
use pangolin_test_support::Cases;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::{field, visible};
use crate::{
    access::{HOST, ask},
    lab::{Client, FullResponse, Lab, name, raw_target},
    personal_tokens::lab_for_ann,
};

const STEPS: usize = 400;
/// The first is protected, the second has two targets, and the edge compresses the responses of the third.
const HOSTS: [&str; 3] = [HOST, "balanced.test.example", "compressed.test.example"];
const FILES: [&str; 13] = [
    "/plain",
    "/public",
    "/personal",
    "/avatar",
    "/varying",
    "/mixed",
    "/secret",
    "/encoded",
    "/session",
    "/tagless",
    "/terse",
    "/unconditional",
    "/removed",
];
/// The fields with which the application recognises people.
const IDENTITIES: [&str; 4] = ["remote-user", "cookie", "authorization", "x-own-key"];
const VISITORS: [&[(&str, &str)]; 10] = [
    &[],
    &[("user-agent", "a browser")],
    &[("accept-language", "de"), ("accept-encoding", "gzip, br")],
    &[("accept-encoding", "gzip")],
    &[("cookie", "__Host-pangolin_visit=user.1")],
    &[("cookie", "__Host-pangolin_visit=pin.4")],
    &[("cookie", "__Host-pangolin_visit=pin.4; session=carol")],
    &[("authorization", "Bearer dave")],
    &[("x-own-key", "erin")],
    &[("x-own-key", "frank"), ("accept-encoding", "gzip")],
];
const RARE_FIELDS: [(&str, &str); 3] =
    [("cache-control", "no-cache"), ("if-none-match", "\"1\""), ("range", "bytes=0-")];

/// Returns the response of a target to a request, while its files have this version.
fn respond(target: &str, version: u64, head: &str) -> String {
    let address = head.split(' ').nth(1).expect("a path");
    let path = address.split('?').next().expect("a path");
    let person = IDENTITIES.map(|name| field(head, name)).concat();
    let has_brotli = field(head, "accept-encoding").contains("br");
    let language = field(head, "accept-language");
    let public = "cache-control: public, max-age=0\r\n";
    let (mut fields, own_content) = match path {
        "/secret" if person.is_empty() => return "HTTP/1.1 401 No\r\ncontent-length: 0\r\n\r\n".into(),
        "/removed" if version.is_multiple_of(2) => {
            return "HTTP/1.1 404 No\r\ncontent-length: 0\r\n\r\n".into();
        }
        "/personal" => ("cache-control: max-age=60, immutable\r\n".to_owned(), person.clone()),
        "/avatar" => (public.to_owned(), person.clone()),
        "/varying" => (
            format!("{public}vary: accept-language, {}\r\n", IDENTITIES.join(", ")),
            format!("{person}{language}"),
        ),
        "/mixed" if !person.is_empty() => ("cache-control: Private\r\n".to_owned(), person.clone()),
        "/encoded" => (public.to_owned(), has_brotli.to_string()),
        "/session" if !person.is_empty() => (format!("{public}set-cookie: for={person}\r\n"), String::new()),
        "/plain" => (String::new(), String::new()),
        _ => (public.to_owned(), String::new()),
    };
    fields.push_str(
        &format!("x-trace: of {person} with {}\r\n", field(head, "user-agent")).replace(" \r", "\r"),
    );
    let tag = match path {
        "/avatar" => format!("\"{version}{}\"", person.replace(' ', "")),
        _ => format!("\"{version}\""),
    };
    if field(head, "if-none-match").trim_start_matches("W/") == tag && path != "/unconditional" {
        let fields = match path {
            "/tagless" => fields,
            "/terse" => format!("{public}etag: {tag}\r\n"),
            _ => format!("{fields}etag: {tag}\r\n"),
        };
        return format!("HTTP/1.1 304 Not Modified\r\n{fields}\r\n");
    }
    let body = format!("{target} {} {address} {version} {own_content}\n", field(head, "host")).repeat(40);
    let length = body.len();
    let start = format!("HTTP/1.1 200 OK\r\ncontent-type: text/javascript\r\n{fields}");
    if path == "/encoded" && has_brotli {
        let fields = format!("etag: W/{tag}\r\ncontent-encoding: br\r\ntransfer-encoding: chunked\r\n");
        format!("{start}{fields}\r\n{length:x}\r\n{body}\r\n0\r\n\r\n")
    } else {
        format!("{start}etag: {tag}\r\naccept-ranges: bytes\r\ncontent-length: {length}\r\n\r\n{body}")
    }
}

async fn start_target(target: &'static str, version: &Arc<AtomicU64>) -> SocketAddr {
    let version = Arc::clone(version);
    raw_target(false, move |head| (respond(target, version.load(Relaxed), head).into_bytes(), true)).await
}

/// Returns an edge with all hosts, and two clients for each host.
async fn start_edge(copy_budget: usize, [a, b]: [SocketAddr; 2]) -> (Lab, Vec<Client>) {
    let mut lab = Lab::with(Limits { copy_budget, ..Limits::default() });
    lab.plan.routes = lab_for_ann().await.0.plan.routes.clone();
    lab.dialer.set(1, &[(Via::Local, a)]);
    lab.publish(HOSTS[1], Method::Http, 2, &[&[(Via::Local, a)], &[(Via::Local, b)]]);
    lab.publish(HOSTS[2], Method::Http, 4, &[&[(Via::Local, b)]]);
    lab.plan.routes.get_mut(&name(HOSTS[2])).expect("a route").compression = true;
    lab.apply();
    let mut clients = Vec::new();
    for host in HOSTS {
        clients.extend([lab.http1(host).await, lab.http2(host).await]);
    }
    (lab, clients)
}

/// Removes what differs even between two edges without copies.
fn normalise(mut response: FullResponse) -> FullResponse {
    // The compressed bytes depend on when the pieces have arrived.
    if response.header("content-encoding") == "gzip" {
        let mut decoded = Vec::new();
        flate2::read::GzDecoder::new(&response.body[..]).read_to_end(&mut decoded).expect("gzip");
        response.body = decoded.into();
    }
    // The refusals of the edge can contain the ID of their request.
    if response.status.is_client_error() {
        let text = response.text().replace(response.header("x-request-id"), "");
        response.body = text.into();
    }
    response
}

#[tokio::test]
async fn each_visitor_gets_the_same_as_without_copies() {
    let mut from_copies = 0;
    let seeds = Cases { usual: 3, all: 20, night: 200 }.count();
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed.into());
        let version = Arc::new(AtomicU64::new(1));
        let targets = [start_target("a", &version).await, start_target("b", &version).await];
        // With the small budget, copies are also evicted.
        let budget = if seed % 3 == 2 { 200 << 10 } else { 16 << 20 };
        let (lab, mut clients) = start_edge(budget, targets).await;
        let (_reference, mut reference_clients) = start_edge(0, targets).await;
        let mut path = String::new();
        let mut host = 0;
        for step in 0..STEPS {
            // Several visitors in a row ask for each file.
            if step % 10 == 0 {
                path = FILES[step / 10 % FILES.len()].to_owned();
                host = random.random_range(0..HOSTS.len());
            }
            if random.random_bool(0.04) {
                version.store(random.random_range(1..=3), Relaxed);
            }
            let address = if random.random_bool(0.1) { format!("{path}?other") } else { path.clone() };
            let mut fields = VISITORS.choose(&mut random).expect("a visitor").to_vec();
            if random.random_bool(0.06) {
                fields.extend(RARE_FIELDS.choose(&mut random));
            }
            let client = 2 * host + random.random_range(0..2);
            let expected = normalise(ask(&mut reference_clients[client], "GET", &address, &fields).await);
            let received = normalise(ask(&mut clients[client], "GET", &address, &fields).await);
            let request = format!("seed {seed}, step {step}: {}{address} with {fields:?}", HOSTS[host]);
            assert_eq!(visible(&received), visible(&expected), "{request}");
        }
        let copies = lab.edge.counters().copies;
        assert!(copies.held_bytes <= budget as u64, "seed {seed}: {copies:?}");
        from_copies += copies.responses;
    }
    assert!(from_copies > u64::from(seeds) * STEPS as u64 / 10, "only {from_copies} responses were copies");
}
