//! Compares requests through the node that has the tunnel of a site with requests that another node relays.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use pangolin_chaos::{https::Https, prober::VIA_HEADER};
use serde_json::{Value, json};

use crate::{print_line, sample::Sample, traffic::lab::Lab};

/// Number of consecutive requests through the same node.
const BATCH: usize = 50;
/// Size of large responses in bytes.
const LARGE: usize = 16 << 20;

/// A persistent connection of a visitor.
struct VisitorConnection {
    sender: SendRequest<Empty<Bytes>>,
    host: String,
}

impl VisitorConnection {
    async fn connect(https: &Https, at: SocketAddr, host: &str) -> Result<Self> {
        let stream = https.connect(at, host).await?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        // If the connection fails, the next request fails.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self { sender, host: host.to_owned() })
    }

    /// Sends a request. Returns the size of the response, and the path that the edge reports.
    async fn get(&mut self, path: &str) -> Result<(usize, String)> {
        self.sender.ready().await?;
        let request = Request::get(path).header(header::HOST, &self.host).body(Empty::new())?;
        let response = self.sender.send_request(request).await?;
        ensure!(response.status() == StatusCode::OK, "{}", response.status());
        let via = response
            .headers()
            .get(VIA_HEADER)
            .and_then(|via| via.to_str().ok())
            .unwrap_or_default()
            .to_owned();
        let mut body = response.into_body();
        let mut length = 0;
        while let Some(frame) = body.frame().await {
            length += frame?.data_ref().map_or(0, Bytes::len);
        }
        Ok((length, via))
    }
}

/// Measures with a cluster of three nodes, whose site has one tunnel.
///
/// # Errors
/// The cluster does not start, or a request takes another path than expected.
pub(super) fn measure(requests: usize, large: usize) -> Result<Value> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime, async {
        let lab = Lab::start(3, 1).await?;
        let status = lab.wait_until_settled().await?;
        let node = *lab.site_status(&status)?.tunnels.first().context("the site has no tunnel")?;
        let with_tunnel = lab.cluster.position(&status, node)?;
        let without_tunnel = (with_tunnel + 1) % lab.cluster.nodes.len();
        let entries = [with_tunnel, without_tunnel].map(|position| lab.cluster.nodes[position].https());
        let https = lab.https.clone();
        let host = lab.host().to_owned();
        let thread = lab
            .visitor_network()?
            .spawn("visitor", move || send_requests(&https, entries, &host, requests, large))?;
        let result = tokio::task::spawn_blocking(move || thread.join());
        result.await?.map_err(|_| anyhow::anyhow!("the visitor has panicked"))?
    })
}

fn send_requests(
    https: &Https,
    entries: [SocketAddr; 2],
    host: &str,
    requests: usize,
    large: usize,
) -> Result<Value> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let [local, relayed] = entries;
        let mut visitors = [
            VisitorConnection::connect(https, local, host).await?,
            VisitorConnection::connect(https, relayed, host).await?,
        ];
        for (visitor, path) in visitors.iter_mut().zip(["local", "node "]) {
            let (_, via) = visitor.get("/").await?;
            ensure!(via.starts_with(path), "the path of a request is {via:?}, not {path:?}");
        }
        let mut micros = [Vec::new(), Vec::new()];
        for _ in 0..requests.div_ceil(BATCH) {
            for (visitor, micros) in visitors.iter_mut().zip(&mut micros) {
                for _ in 0..BATCH {
                    let began = Instant::now();
                    visitor.get("/").await?;
                    micros.push(u64::try_from(began.elapsed().as_micros())?);
                }
            }
        }
        let path = format!("/bytes?{LARGE}");
        let mut took = [Duration::ZERO; 2];
        for _ in 0..large {
            for (visitor, took) in visitors.iter_mut().zip(&mut took) {
                let began = Instant::now();
                let (length, _) = visitor.get(&path).await?;
                *took += began.elapsed();
                ensure!(length == LARGE, "the response has {length} bytes");
            }
        }
        Ok(report(micros, took, large))
    })
}

/// Prints the results, and returns them as JSON.
fn report(micros: [Vec<u64>; 2], took: [Duration; 2], large: usize) -> Value {
    let [local, relayed] =
        micros.map(|micros| Sample::new(micros, Duration::ZERO, Duration::ZERO, 0).figures());
    let [local_mbit, relayed_mbit] =
        took.map(|took| ((large * LARGE) as f64 * 8.0 / 1e6 / took.as_secs_f64()).round());
    let added = crate::sample::round(relayed.p50_ms - local.p50_ms);
    print_line(&format!(
        "a request: p50 {} ms local, {} ms relayed ({added} ms added); {local_mbit} Mbit/s local, {relayed_mbit} relayed",
        local.p50_ms, relayed.p50_ms
    ));
    json!({
        "local_p50_ms": local.p50_ms, "relayed_p50_ms": relayed.p50_ms, "added_p50_ms": added,
        "local_p99_ms": local.p99_ms, "relayed_p99_ms": relayed.p99_ms,
        "local_mbit": local_mbit, "relayed_mbit": relayed_mbit,
    })
}
