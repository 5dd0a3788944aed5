//! Compares the uploads of a distant visitor with Caddy, and measures the memory of a node with many stalled uploads.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, Options},
    host::Host,
    process,
    site::Site,
    testbed::network::{VirtualHost, VirtualNetwork, missing, tool},
    wire::Quality,
};
use serde_json::json;
use tokio::{
    net::TcpListener,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    resource::{self, Access, Settings},
    servers,
    uploader::{Protocol, Upload, serve},
};
use crate::{
    check::Check,
    pangolin, print_line,
    processes::resident_mb,
    sample::{median, round},
};

const MIB: usize = 1 << 20;
const ROUND_TRIP: Duration = Duration::from_millis(250);
/// Bytes per second of the visitors' line: 200 Mbit/s.
const RATE: f64 = 25e6;
const ROUNDS: usize = 3;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// Most time of the node compared with Caddy. Short uploads take equally long, because only the slow start limits them.
const RATIO_MAX: f64 = 1.05;
/// Number of stalled uploads, and of the addresses from which they come.
const STALLED: usize = 1000;
const ADDRESSES: u8 = 16;
/// So many of them are fast at first. Their windows would need more than the budget.
const GROWN: usize = 64;
/// Pause after the start of each of those, and of each other one.
const GROWN_PAUSE: Duration = Duration::from_millis(400);
const OTHER_PAUSE: Duration = Duration::from_millis(50);
/// The memory that docs/requirements.md names for them, in MiB.
const MEMORY_MAX: f64 = 256.0 + 0.5 * STALLED as f64;

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// A program is missing, or an upload fails.
pub(crate) async fn run() -> Result<bool> {
    if let Some(missing) = missing() {
        bail!("can't delay packets: {missing}");
    }
    // Each upload needs two sockets in this process.
    let mut command = tool("prlimit");
    command.arg(format!("--pid={}", std::process::id())).arg(format!("--nofile={}:", 4 * STALLED));
    process::run(command, "", COMMAND_TIMEOUT)?.ok("prlimit")?;
    let network = VirtualNetwork::new(&["n1".to_owned(), "visitor".to_owned()])?;
    let node = network.plug("n1")?;
    let visitor = network.plug("visitor")?;
    add_addresses(visitor)?;
    let wire = network.wire(1)?;
    wire.set_quality(Quality { delay: ROUND_TRIP / 2, rate: Some(RATE), ..Quality::default() });
    node.network.enter_now()?;
    // Otherwise, the kernel would store megabytes of each stalled upload on the way to the service.
    fs::write("/proc/sys/net/ipv4/tcp_wmem", "4096 16384 131072")?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let service = listener.local_addr()?;
    // Starting a node blocks this thread.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let listener = listener.into_std()?;
    runtime.spawn(async move { serve(TcpListener::from_std(listener)?).await });
    let checks = measure(node.address, visitor, service).await;
    runtime.shutdown_background();
    let checks = checks?;
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(&json!({ "bench": "uploads", "checks": checks, "ok": ok }).to_string());
    Ok(ok)
}

async fn measure(address: IpAddr, visitor: &VirtualHost, service: SocketAddr) -> Result<Vec<Check>> {
    let caddy = SocketAddr::new(address, 8443);
    let _caddy = servers::start_caddy(&Host::default(), caddy, service)?;
    let mut checks = Vec::new();
    for protocol in [Protocol::Http2, Protocol::Http3] {
        let mut cluster = start_node(address, service).await?;
        let mut upload = Upload {
            protocol,
            network: visitor.network.clone(),
            from: visitor.address,
            proxy: cluster.nodes[0].https(),
            length: 0,
            stalls_after: usize::MAX,
        };
        for mebibytes in [1, 32, 8] {
            upload.length = mebibytes * MIB;
            let ratio = compare(&upload, caddy).await?;
            let what = format!("{protocol:?}, {mebibytes} MiB: time compared with Caddy");
            checks.push(Check::at_most(what, ratio, RATIO_MAX));
        }
        let pid = cluster.nodes[0].process().context("the node has ended")?.pid();
        let (growth, _stalled) = stall(&upload, pid).await?;
        checks.push(Check::at_most(
            format!("{protocol:?}: MiB for {STALLED} stalled uploads"),
            growth,
            MEMORY_MAX,
        ));
        let what = format!("{protocol:?}, 8 MiB beside them: time compared with Caddy");
        checks.push(Check::at_most(what, compare(&upload, caddy).await?, RATIO_MAX));
    }
    Ok(checks)
}

fn other_address(number: usize) -> IpAddr {
    Ipv4Addr::new(10, 77, 0, 100 + (number % usize::from(ADDRESSES)) as u8).into()
}

fn add_addresses(visitor: &VirtualHost) -> Result<()> {
    let lines = (0..ADDRESSES).map(|number| format!("addr add {}/24 dev eth0", other_address(number.into())));
    let mut command = tool("ip");
    command.args(["-batch", "-"]);
    visitor.network.enter(&mut command);
    process::run(command, &lines.collect::<Vec<_>>().join("\n"), COMMAND_TIMEOUT)?.ok("ip").map(drop)
}

async fn start_node(address: IpAddr, service: SocketAddr) -> Result<Cluster> {
    let cluster = pangolin::prepare(Options { addresses: vec![address], ..pangolin::options(1)? })?;
    cluster.nodes[0].enable_http3()?;
    let cluster = pangolin::start(cluster).await?;
    Site::create_org(&cluster).await?;
    let settings = Settings { site: "--here", service, access: Access::Public, is_logged: true };
    resource::publish(&cluster, Host::default(), settings).await?;
    Ok(cluster)
}

/// Returns the median time of an upload, divided by that through Caddy.
async fn compare(upload: &Upload, caddy: SocketAddr) -> Result<f64> {
    let mut own = Vec::new();
    let mut other = Vec::new();
    for _ in 0..ROUNDS {
        for (times, proxy) in [(&mut own, upload.proxy), (&mut other, caddy)] {
            let start = Instant::now();
            timeout(UPLOAD_TIMEOUT, Upload { proxy, ..upload.clone() }.send()).await??;
            times.push(round(start.elapsed().as_secs_f64()));
        }
    }
    print_line(&format!("{:?}, {} MiB: {own:?} s, Caddy {other:?} s", upload.protocol, upload.length / MIB));
    Ok(round(median(own).unwrap_or_default() / median(other).unwrap_or_default()))
}

/// Starts the stalled uploads. Returns the most that the memory of the node has grown in MiB, and their tasks.
async fn stall(upload: &Upload, pid: u32) -> Result<(f64, JoinSet<Result<()>>)> {
    let before = resident_mb(pid)?;
    let mut peak = before;
    let mut stalled = JoinSet::new();
    // The last pauses let the windows fill.
    for number in 0..STALLED + STALLED / 5 {
        let stalls_after = if number < GROWN { 2 * MIB } else { 0 };
        if number < STALLED {
            let from = other_address(number);
            stalled.spawn(Upload { from, length: 1024 * MIB, stalls_after, ..upload.clone() }.send());
        }
        sleep(if number < GROWN { GROWN_PAUSE } else { OTHER_PAUSE }).await;
        peak = peak.max(resident_mb(pid)?);
    }
    let ended = std::iter::from_fn(|| stalled.try_join_next()).count();
    print_line(&format!("{:?}: {ended} of {STALLED} stalled uploads have ended", upload.protocol));
    Ok((round(peak - before), stalled))
}
