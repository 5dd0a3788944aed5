//! Measures the memory of a node with many slow downloads through a connector, and its CPU time for fast ones.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum as _};
use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, START_TIMEOUT},
    process,
    site::{ORG, Site},
    testbed::network::tool,
};
use serde_json::json;
use tokio::{runtime::Runtime, task::JoinSet, time::sleep};

use super::{
    client::HOST,
    downloader::{Download, Way, serve},
};
use crate::{
    check::Check,
    pangolin, print_line,
    processes::{anonymous_mb, cpu_seconds},
    sample::round,
};

/// Bytes per second of a slow download.
const RATE: f64 = 32_000.0;
/// Most memory of the node with 1,000 of them, in MB.
const MEMORY_MAX: f64 = 200.0;
/// Number of the visitors' addresses.
const ADDRESSES: usize = 16;
/// Pause after the start of each slow download.
const START_PAUSE: Duration = Duration::from_millis(10);
/// Number of concurrent fast downloads, and how long they run.
const FAST_DOWNLOADS: usize = 4;
const FAST_TIME: Duration = Duration::from_secs(5);
/// Time until the connector has its stream connections, and until the node has ended the fast downloads.
const SETTLE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of slow downloads
    #[arg(long, default_value_t = 1000)]
    count: usize,
    /// Seconds for which all of them run
    #[arg(long, default_value_t = 20)]
    seconds: u32,
    /// Bytes that each slow download first reads as fast as it can
    #[arg(long, default_value_t = 0)]
    fast_bytes: u64,
    /// Measure only these ways
    #[arg(long, value_delimiter = ',', value_enum)]
    ways: Option<Vec<Way>>,
}

/// Measures, prints the results, and returns whether they are within the limit.
///
/// # Errors
/// A program is missing, or a download fails.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    // Each download needs two sockets in this process.
    let mut command = tool("prlimit");
    command
        .arg(format!("--pid={}", std::process::id()))
        .arg(format!("--nofile={}:", 1024 + 2 * options.count));
    process::run(command, "", COMMAND_TIMEOUT)?.ok("prlimit")?;
    let mut checks = Vec::new();
    for way in options.ways.as_deref().unwrap_or(Way::value_variants()) {
        // Starting a node blocks this thread.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let memory = measure(*way, options, &runtime).await;
        runtime.shutdown_background();
        let what = format!("{way:?}: MB of the node with {} slow downloads", options.count);
        checks.push(Check::at_most(what, memory.with_context(|| format!("{way:?}"))?, MEMORY_MAX));
    }
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(&json!({ "bench": "downloads", "checks": checks, "ok": ok }).to_string());
    Ok(ok)
}

/// Returns the most memory that a new node needs, in MB.
async fn measure(way: Way, options: &Options, service_runtime: &Runtime) -> Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let service = listener.local_addr()?;
    service_runtime.spawn(async move { serve(tokio::net::TcpListener::from_std(listener)?, way).await });
    let (mut cluster, _site) = start_node(way, service).await?;
    let pid = cluster.nodes[0].process().context("the node has ended")?.pid();
    let download = Download {
        way,
        from: Ipv4Addr::LOCALHOST.into(),
        proxy: cluster.nodes[0].https(),
        fast_bytes: u64::MAX,
        rate: RATE,
        total: Arc::default(),
    };
    measure_fast(&download, pid).await?;
    measure_slow(&Download { fast_bytes: options.fast_bytes, ..download }, options, pid).await
}

async fn start_node(way: Way, service: SocketAddr) -> Result<(Cluster, Site)> {
    let cluster = pangolin::prepare(pangolin::options(1)?)?;
    cluster.nodes[0].enable_http3()?;
    let cluster = pangolin::start(cluster).await?;
    Site::create_org(&cluster).await?;
    let mut site = Site::publish(&cluster, "office", "wiki", None).await?;
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await?;
    let target = format!("{}://{service}", if way == Way::H2c { "h2c" } else { "http" });
    let mut command = cluster.pangolinctl(0);
    command.args([
        "--org",
        ORG,
        "publish",
        HOST,
        "--site",
        "office",
        "--to",
        &target,
        "--public",
        "--no-wait",
    ]);
    process::run(command, "", COMMAND_TIMEOUT)?.ok("pangolinctl publish")?;
    sleep(SETTLE_TIME).await;
    Ok((cluster, site))
}

async fn measure_fast(download: &Download, pid: u32) -> Result<()> {
    let before = cpu_seconds(&[pid])?;
    let mut downloads = JoinSet::from_iter((0..FAST_DOWNLOADS).map(|_| download.clone().run()));
    sleep(FAST_TIME).await;
    check_running(&mut downloads)?;
    let gigabytes = download.total.load(Relaxed) as f64 / 1e9;
    print_line(&format!(
        "{:?}, fast: {:.2} s of the node's CPU time for each GB, {:.0} MB/s",
        download.way,
        (cpu_seconds(&[pid])? - before) / gigabytes,
        gigabytes * 1e3 / FAST_TIME.as_secs_f64()
    ));
    drop(downloads);
    sleep(SETTLE_TIME).await;
    Ok(())
}

async fn measure_slow(download: &Download, options: &Options, pid: u32) -> Result<f64> {
    let before = anonymous_mb(pid)?;
    let mut peak = before;
    let mut downloads = JoinSet::new();
    for number in 0..options.count {
        let from = Ipv4Addr::new(127, 0, 1, 1 + (number % ADDRESSES) as u8).into();
        downloads.spawn(Download { from, ..download.clone() }.run());
        sleep(START_PAUSE).await;
        peak = peak.max(anonymous_mb(pid)?);
    }
    let start = Instant::now();
    download.total.store(0, Relaxed);
    for _ in 0..options.seconds {
        sleep(Duration::from_secs(1)).await;
        check_running(&mut downloads)?;
        peak = peak.max(anonymous_mb(pid)?);
    }
    let rate =
        download.total.load(Relaxed) as f64 / start.elapsed().as_secs_f64() / options.count.max(1) as f64;
    print_line(&format!(
        "{:?}, slow: {:.1} kB/s each; {before} MB before, at most {peak} MB, {} MB at the end, and {} MB in TCP sockets",
        download.way,
        rate / 1e3,
        anonymous_mb(pid)?,
        socket_mb(pid)?
    ));
    Ok(peak)
}

fn check_running(downloads: &mut JoinSet<Result<()>>) -> Result<()> {
    downloads.try_join_next().transpose()?.unwrap_or(Ok(()))
}

/// Returns the memory for the received and the queued data of a process's TCP sockets, in MB.
fn socket_mb(pid: u32) -> Result<f64> {
    let mut command = tool("ss");
    command.arg("-HOtmnp");
    let output = process::run(command, "", COMMAND_TIMEOUT)?.ok("ss")?.stdout;
    let owner = format!("pid={pid},");
    let sockets = output.lines().filter(|line| line.contains(&owner));
    let fields = sockets.filter_map(|line| line.split_once("skmem:(")).flat_map(|(_, rest)| rest.split(','));
    let bytes = fields.filter_map(|field| field.strip_prefix(['r', 'w'])?.parse::<f64>().ok());
    Ok(round(bytes.sum::<f64>() / f64::from(1 << 20)))
}
