//! Tests whether a target responds, on the path that requests of visitors use. The caller decides how long to wait.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use http::StatusCode;
use pangolin_core::{
    model::{
        observation::{TargetFault, TargetHealth},
        record::Method,
    },
    plan::RouteTarget,
};
use pangolin_http::fields::{might_be_response, read_status};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{sleep, timeout},
};

use crate::{
    balance::TargetCondition,
    dial::{Cause, Dialed, TargetError},
    fetch::send_http2,
    http1,
    pool::TargetPool,
    upstream::{Connector, Protocol},
};

/// How long a server of HTTP/2 that has already responded can take to show an error for its page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(8);
/// A visitor who leaves after waiting this long for a response causes a probe. If there is another target, waiting is enough.
const ABANDONED_AFTER: Duration = Duration::from_secs(2);
/// Interval at which a waiting request looks at the result of that probe.
const HANG_CHECK: Duration = Duration::from_secs(1);
/// A connector accepts a connection before its target does, and closes it within this time if the target does not.
const REFUSAL_WAIT: Duration = Duration::from_millis(2500);
/// The start of an HTTP/2 connection, with empty settings (RFC 9113 §3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The fields that request a WebSocket (RFC 6455 §1.3).
const UPGRADE_FIELDS: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
pub(crate) const USER_AGENT: &str = concat!("pangolin-node/", env!("CARGO_PKG_VERSION"));
/// Most bytes of a response that a probe needs.
const START_MAX: usize = 64;

/// Size of its first read, which usually contains the whole header section.
const READ_MAX: usize = 8 << 10;

/// How a probe begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Greeting {
    Nothing,
    Page,
    WebSocket,
    Http2,
}

/// Why one connection of a probe has failed.
enum Failure {
    Offline,
    Certain(TargetError),
    /// The target might only refuse this kind of request.
    Unanswered(TargetError),
}

/// The page that a probe requests.
#[derive(Clone, Copy, Debug)]
pub struct ProbeRequest<'a> {
    /// The value of `Host`.
    pub host: &'a str,
    /// The path.
    pub path: &'a str,
}

/// What else is known about a target.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProbeHistory {
    /// Whether the previous probe has failed.
    pub has_failed: bool,
    /// Whether the target has served a visitor of another node since then.
    pub serves_elsewhere: bool,
}

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The target responds.
    Works,
    /// It fails for this reason.
    Fails(TargetError),
    /// It can't be tested: its site is offline, or it uses UDP.
    Unknown,
}

/// A request that waits for its response. Visitors of a hanging application leave long before the request times out.
pub(crate) struct Waiting {
    pool: Arc<TargetPool>,
    since: Option<Instant>,
}

impl Waiting {
    pub(crate) fn for_target(pool: &Arc<TargetPool>) -> Self {
        Self { pool: Arc::clone(pool), since: Some(Instant::now()) }
    }

    /// Causes a probe if the target responds to nobody. Ends when a probe has failed, and one of the `targets` is better.
    pub(crate) async fn until_target_hangs(&self, targets: &[Arc<TargetPool>]) {
        let works = |other: &Arc<TargetPool>| other.condition() <= TargetCondition::Unknown;
        sleep(ABANDONED_AFTER).await;
        while self.pool.served_at().is_some_and(|at| at.elapsed() < ABANDONED_AFTER) {
            sleep(HANG_CHECK).await;
        }
        self.pool.note_abandoned();
        while !(self.pool.has_failed_probe() && targets.iter().any(works)) {
            sleep(HANG_CHECK).await;
        }
    }

    /// Ends the waiting with a result. Returns its start.
    pub(crate) fn end(mut self) -> Option<Instant> {
        self.since.take()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if self.since.is_some_and(|since| since.elapsed() >= ABANDONED_AFTER) {
            self.pool.note_abandoned();
        }
    }
}

/// Probes the target of a pool, and records the result there.
pub(crate) async fn probe_pool(
    connector: &Connector,
    pool: &TargetPool,
    request: ProbeRequest<'_>,
    ProbeHistory { has_failed, serves_elsewhere }: ProbeHistory,
) -> ProbeResult {
    let running = pool.begin_probe();
    let began = running.began;
    let mut lost_paths = pool.lost();
    let mut found = loop {
        // A connection on a lost path would wait in vain.
        tokio::select! {
            biased;
            found = probe(connector, &pool.target, request) => break found,
            Ok(()) = lost_paths.changed() => {}
        }
    };
    // Servers of gRPC log requests for pages as errors, so only other targets get one.
    if matches!(found, Ok(Greeting::Http2))
        && pool.has_pages.load(Relaxed)
        && let Ok(Some(reason)) =
            timeout(PAGE_TIMEOUT, Box::pin(judge_page(connector, &pool.target, request))).await
    {
        found = Err(Failure::Certain(reason));
    }
    if !matches!(found, Err(Failure::Offline)) {
        for (flag, greeting) in
            [(&pool.needs_http2, Greeting::Http2), (&pool.needs_upgrade, Greeting::WebSocket)]
        {
            let is_needed = pool.target.method != Method::H2c && found.as_ref().ok() == Some(&greeting);
            if !flag.swap(is_needed, Relaxed) && is_needed {
                // The requests that have failed so far were of the wrong kind.
                pool.note_success();
            }
        }
    }
    // If it has ignored the last probe too, and that problem has ended since, it only serves other paths.
    let is_selective = pool.ignores_probes.swap(matches!(found, Err(Failure::Unanswered(_))), Relaxed);
    // A port that a forwarder keeps open passes a health check, so this counts only while no visitor fails.
    let serves_here = (is_selective || pool.answered_recently() || pool.health() == TargetHealth::Healthy)
        && pool.problem().is_none();
    let result = match found {
        Ok(_) => ProbeResult::Works,
        Err(Failure::Unanswered(_)) if serves_here || serves_elsewhere => ProbeResult::Works,
        Err(Failure::Certain(reason) | Failure::Unanswered(reason)) => ProbeResult::Fails(reason),
        Err(Failure::Offline) => ProbeResult::Unknown,
    };
    if result == ProbeResult::Works {
        running.pass();
    }
    match &result {
        ProbeResult::Fails(TargetError { reason, .. }) => {
            let known = pool
                .problem()
                .map(|problem| problem.status.and_then(|status| StatusCode::from_u16(status).ok()));
            let usual = (pool.target.method != Method::Tcp).then_some(StatusCode::BAD_GATEWAY);
            pool.note_failed_probe(known.unwrap_or(usual), reason);
        }
        // Otherwise, only some requests fail, and their reason remains useful.
        ProbeResult::Works if has_failed => pool.forget_problem(began),
        // So the target is probed again when its site is back.
        ProbeResult::Unknown if pool.target.method != Method::Udp => pool.repeat_problem(),
        ProbeResult::Works | ProbeResult::Unknown => {}
    }
    result
}

/// Returns the greeting to which a target responds. gRPC and WebSocket servers can close the connection after a request for a page.
async fn probe(
    connector: &Connector,
    target: &RouteTarget,
    request: ProbeRequest<'_>,
) -> Result<Greeting, Failure> {
    let usual = Greeting::of(target.method);
    let greet = |greeting| greet(connector, target, greeting, request);
    let others: &[Greeting] = match target.method {
        Method::Udp => return Err(Failure::Offline),
        Method::Http => &[Greeting::WebSocket],
        Method::Https => &[Greeting::WebSocket, Greeting::Http2],
        Method::Tcp | Method::H2c => &[],
    };
    let first = greet(usual).await;
    if let Err(Failure::Unanswered(_)) = first {
        for other in others {
            // The server of a broken application also starts HTTP/2.
            if *other == Greeting::Http2 && connector.offers_http1(target).await {
                break;
            }
            if let Ok(found) = greet(*other).await {
                // The target might just have started.
                return greet(usual).await.or(Ok(found));
            }
        }
    }
    first
}

/// Requests a page over HTTP/2, and returns the error that its status shows.
async fn judge_page(
    connector: &Connector,
    target: &RouteTarget,
    ProbeRequest { host, path }: ProbeRequest<'_>,
) -> Option<TargetError> {
    let scheme = if target.method == Method::Https { "https" } else { "http" };
    let request = http::Request::head(format!("{scheme}://{host}{path}"))
        .header("user-agent", USER_AGENT)
        .body(())
        .ok()?;
    let Dialed { io, .. } = connector.open(target, Protocol::Http2, &[]).await.ok()?;
    gateway_error(send_http2(io, request, None, 0).await?.status().as_u16())
}

/// A proxy in front of the application responds like this if the application is down.
fn gateway_error(status: u16) -> Option<TargetError> {
    let status = StatusCode::from_u16(status).ok().filter(|_| (502..=504).contains(&status))?;
    Some(TargetError::new(TargetFault::Broken, format!("the target answered {status}")))
}

/// Opens one connection.
async fn greet(
    connector: &Connector,
    target: &RouteTarget,
    greeting: Greeting,
    request: ProbeRequest<'_>,
) -> Result<Greeting, Failure> {
    let protocol = if greeting == Greeting::Http2 { Protocol::Http2 } else { Protocol::Http1 };
    let Dialed { mut io, via } = match connector.open(target, protocol, &[]).await {
        Ok(dialed) => dialed,
        Err(error) if error.cause == Cause::Disconnected => return Err(Failure::Offline),
        Err(error) => {
            // TLS also fails if the connector closes the connection, because the target has refused it.
            return Err(match (error.cause, error.via) {
                (Cause::Tls(fault @ TargetFault::HttpVersion), _) => {
                    Failure::Unanswered(TargetError::new(fault, error.reason))
                }
                (Cause::Tls(fault), Some(via)) => {
                    Failure::Certain(match connector.reason(target, via).await {
                        Some(reason) => TargetError::from_site(reason),
                        None => TargetError::new(fault, error.reason),
                    })
                }
                _ => Failure::Certain(TargetError::from_site(error.reason)),
            });
        }
    };
    let is_tcp = greeting == Greeting::Nothing;
    let mut start = Vec::with_capacity(READ_MAX);
    let exchange = async {
        io.write_all(&greeting.bytes(request)).await?;
        io.flush().await?;
        while !greeting.is_answered(&start) && io.read_buf(&mut start).await? > 0 {}
        std::io::Result::Ok(())
    };
    if !is_tcp {
        // An error ends the response like the end of the connection.
        let _ = exchange.await;
    } else if timeout(REFUSAL_WAIT, exchange).await.is_err() {
        // Many servers wait for the client to send first.
        return Ok(greeting);
    }
    if start.is_empty() {
        return Err(match connector.reason(target, via).await {
            Some(reason) => Failure::Certain(TargetError::from_site(reason)),
            None if is_tcp => Failure::Certain(TargetError::new(
                TargetFault::Closed,
                "the connection was closed immediately",
            )),
            None => Failure::Unanswered(TargetError::new(
                TargetFault::Unanswered,
                "the connection was closed without a response",
            )),
        });
    }
    match judge(greeting, &start) {
        Some(reason) if is_http2(&start) && target.method == Method::Https => {
            Err(Failure::Unanswered(reason))
        }
        Some(reason) => Err(Failure::Certain(reason)),
        // Some devices only refuse HEAD.
        None if greeting == Greeting::WebSocket && status_in(&start) != Some(101) => Ok(Greeting::Page),
        None => Ok(greeting),
    }
}

impl Greeting {
    fn of(method: Method) -> Self {
        match method {
            Method::Http | Method::Https => Self::Page,
            Method::H2c => Self::Http2,
            Method::Tcp | Method::Udp => Self::Nothing,
        }
    }

    fn bytes(self, ProbeRequest { host, path }: ProbeRequest<'_>) -> Vec<u8> {
        let (method, fields) = match self {
            Self::Nothing => return Vec::new(),
            Self::Http2 => return HTTP2_PREFACE.to_vec(),
            Self::Page => ("HEAD", "Connection: close"),
            Self::WebSocket => ("GET", UPGRADE_FIELDS),
        };
        let is_plain = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let path = if is_plain(path) && path.starts_with('/') { path } else { "/" };
        let host = if is_plain(host) { host } else { "localhost" };
        format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\n{fields}\r\n\r\n")
            .into_bytes()
    }

    /// Returns whether enough of the response has arrived.
    fn is_answered(self, start: &[u8]) -> bool {
        start.len() >= if self == Self::Nothing { 1 } else { START_MAX }
            || status_in(start).is_some()
            || !might_be_response(start.trim_ascii_start())
    }
}

fn status_in(start: &[u8]) -> Option<u16> {
    read_status(start.trim_ascii_start()).map(|(_, status)| status)
}

/// Returns whether this is the SETTINGS frame with which a server begins.
fn is_http2(start: &[u8]) -> bool {
    matches!(start, [0, _, _, 4, ..])
}

/// Returns the error that the first bytes of a response show.
fn judge(greeting: Greeting, start: &[u8]) -> Option<TargetError> {
    let (fault, reason) = match (greeting, status_in(start)) {
        (Greeting::Nothing, _) => return None,
        (Greeting::Http2, _) if is_http2(start) => return None,
        (Greeting::Http2, _) => {
            (TargetFault::NeedsHttp, "the target does not support HTTP/2 without TLS: use the method http")
        }
        (_, Some(status)) => {
            return gateway_error(status)
                .or_else(|| Some(TargetError::other(http1::length_error(start)?.to_string())));
        }
        // An alert of TLS.
        _ if start.starts_with(&[0x15, 3]) => {
            (TargetFault::NeedsHttps, "the target expects TLS: use the method https")
        }
        _ if is_http2(start) => (TargetFault::NeedsH2c, "the target expects HTTP/2: use the method h2c"),
        _ => (TargetFault::Other, "the response of the target is not HTTP: check the port"),
    };
    Some(TargetError::new(fault, reason))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_errors_of_gateways_and_other_protocols_are_failures() {
        let cases: [(Method, &[u8], Option<&str>); 10] = [
            (Method::Http, b"HTTP/1.1 200", None),
            (Method::Https, b"HTTP/1.0 501", None),
            (Method::Http, b"http/1.1  401", None),
            (Method::Http, b"HTTP/1.1 503", Some("answered 503")),
            (
                Method::Http,
                b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
                Some("Content-Length"),
            ),
            (Method::Http, b"SSH-2.0-Open", Some("not HTTP")),
            (Method::Http, b"\x15\x03\x01\0\x02\x02\x32", Some("expects TLS")),
            (Method::H2c, b"\0\0\x12\x04\0\0\0\0\0", None),
            (Method::H2c, b"HTTP/1.1 ", Some("does not support HTTP/2")),
            (Method::Tcp, b"S", None),
        ];
        for (method, start, expected) in cases {
            let found = judge(Greeting::of(method), start);
            assert_eq!(found.is_some(), expected.is_some(), "{start:?}: {found:?}");
            assert!(found.zip(expected).is_none_or(|(found, part)| found.reason.contains(part)), "{start:?}");
        }
    }

    proptest! {
        #[test]
        fn settings_add_no_lines_to_the_request(host in "(?s).{0,20}", path in "(?s)/?.{0,20}") {
            prop_assert_eq!(Greeting::Page.bytes(ProbeRequest { host: &host, path: &path }).iter().filter(|byte| **byte == b'\n').count(), 5);
        }
    }
}
