//! `pangolin-chaos kills`: kills the leader repeatedly while clients write, and checks that no acknowledged write is
//! lost. Needs no root, because the nodes use loopback addresses.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use http::Method;
use pangolin_core::NodeId;
use pangolin_wire::{Client, Health, OrgList, PAGE_MAX};
use serde::Serialize;
use serde_json::json;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::RwLock,
    task::JoinSet,
    time::{sleep, timeout},
};
use uuid::Uuid;

use crate::{
    cluster::{Backend, Cluster, Options, Timing},
    ports::{Ports, own_addresses},
    run::quantile,
    verdict::CheckResult,
};

/// Pause between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time limit for one attempt to write.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// Time limit until the cluster accepts writes again, and until all nodes have caught up, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Maximum delay of this program during a measurement. After a longer delay, the report excludes the measured time, because
/// the machine was busy with other programs.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// Number of kills between two checks for lost writes.
const CHECK_EVERY: usize = 25;
/// Maximum number of missing log entries of a node that has caught up.
const LAG_MAX: u64 = 200;
/// Pause between two kills.
const KILL_PAUSE: Duration = Duration::from_millis(300);
/// Pause of a client between two writes. It limits the size of the state, because nothing is deleted.
const WRITE_PAUSE: Duration = Duration::from_millis(200);

/// Options of `kills`.
#[derive(Clone, Debug, clap::Args)]
pub struct KillOptions {
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 1000)]
    pub count: usize,
    /// Stop after this number of minutes, even if --count is not reached
    #[arg(long)]
    pub minutes: Option<u64>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    pub nodes: u8,
    /// Number of clients that write
    #[arg(long, default_value_t = 6)]
    pub clients: usize,
    /// Also write the result to this file
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// Result, printed as JSON.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct KillReport {
    verdict: Option<CheckResult>,
    kills: usize,
    asked: usize,
    nodes: u8,
    acknowledged: usize,
    unknown: u64,
    lost: usize,
    first_lost: Option<String>,
    to_next_write_p50_ms: u64,
    to_next_write_p99_ms: u64,
    to_next_write_max_ms: u64,
    to_whole_p50_ms: u64,
    to_whole_p99_ms: u64,
    to_whole_max_ms: u64,
    /// Number of excluded measurements, because this program was delayed.
    disturbed: usize,
    seconds: u64,
    problem: Option<String>,
}

/// Measured times of all kills, in milliseconds.
#[derive(Debug, Default)]
struct RecoveryTimes {
    /// From a kill until another node acknowledged a later write.
    to_next_write: Vec<u64>,
    /// From the start of the killed node until it had caught up.
    to_caught_up: Vec<u64>,
    /// Number of excluded measurements, because this program was delayed.
    disturbed: usize,
}

impl RecoveryTimes {
    /// Adds a measured time to one of the lists, unless this program was delayed.
    fn add(&mut self, list: fn(&mut Self) -> &mut Vec<u64>, stopwatch: &Stopwatch) {
        if stopwatch.delay >= DELAY_MAX {
            self.disturbed += 1;
        } else {
            list(self).push(millis(stopwatch.started.elapsed()));
        }
    }
}

/// Measures a time, and the longest delay of this program during it.
#[derive(Debug)]
struct Stopwatch {
    started: Instant,
    delay: Duration,
}

impl Stopwatch {
    fn start() -> Self {
        Self { started: Instant::now(), delay: Duration::ZERO }
    }

    async fn pause(&mut self) {
        let before = Instant::now();
        sleep(POLL_INTERVAL).await;
        self.delay = self.delay.max(before.elapsed().saturating_sub(POLL_INTERVAL));
    }
}

/// Results of all clients.
#[derive(Debug, Default)]
struct WriteResults {
    acknowledged: Mutex<BTreeSet<String>>,
    unknown: AtomicU64,
    /// Clients hold a read lock while they write. The check holds the write lock, so that no client writes.
    gate: RwLock<()>,
}

/// Runs the test. The last line of standard output is a JSON object.
///
/// # Errors
/// The result can't be written.
pub async fn run(options: &KillOptions) -> Result<CheckResult> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut report = KillReport { asked: options.count, nodes: options.nodes, ..KillReport::default() };
    let began = Instant::now();
    let mut times = RecoveryTimes::default();
    let done = tokio::select! {
        done = kill_repeatedly(options, &mut report, &mut times) => done,
        _ = interrupt.recv() => Err(anyhow::anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow::anyhow!("interrupted")),
    };
    report.problem = done.err().map(|error| format!("{error:#}"));
    report.seconds = began.elapsed().as_secs();
    let RecoveryTimes { mut to_next_write, mut to_caught_up, disturbed } = times;
    to_next_write.sort_unstable();
    to_caught_up.sort_unstable();
    report.to_next_write_p50_ms = quantile(&to_next_write, 50);
    report.to_next_write_p99_ms = quantile(&to_next_write, 99);
    report.to_next_write_max_ms = quantile(&to_next_write, 100);
    report.disturbed = disturbed;
    report.to_whole_p50_ms = quantile(&to_caught_up, 50);
    report.to_whole_p99_ms = quantile(&to_caught_up, 99);
    report.to_whole_max_ms = quantile(&to_caught_up, 100);
    let verdict = match &report {
        KillReport { lost: 1.., .. } => CheckResult::False,
        KillReport { problem: Some(_), .. } => CheckResult::Unknown,
        KillReport { kills, asked, .. } if kills < asked && options.minutes.is_none() => CheckResult::Unknown,
        KillReport { kills: 0, .. } | KillReport { acknowledged: 0, .. } => CheckResult::Unknown,
        _ => CheckResult::True,
    };
    report.verdict = Some(verdict);
    let line = serde_json::to_string(&report)?;
    if let Some(path) = &options.out {
        std::fs::write(path, format!("{line}\n")).with_context(|| format!("writing {}", path.display()))?;
    }
    say(&line);
    Ok(verdict)
}

async fn kill_repeatedly(
    options: &KillOptions,
    report: &mut KillReport,
    times: &mut RecoveryTimes,
) -> Result<()> {
    let addresses = own_addresses(options.nodes);
    let ports = Ports::free(&addresses)?;
    let mut cluster = Cluster::start(Options {
        addresses,
        ports,
        zone: "demo.test".to_owned(),
        backend: Backend::InProcess,
        log: None,
        timing: Timing::default(),
        until_served: false,
    })
    .await?;
    let shared = Arc::<WriteResults>::default();
    let mut clients = JoinSet::new();
    for number in 0..options.clients {
        let sockets: Vec<PathBuf> = cluster.nodes.iter().map(crate::cluster::Node::socket).collect();
        clients.spawn(write_repeatedly(number, sockets, Arc::clone(&shared)));
    }
    let until = options.minutes.map(|minutes| Instant::now() + Duration::from_secs(minutes * 60));
    while report.kills < options.count && until.is_none_or(|until| Instant::now() < until) {
        sleep(KILL_PAUSE).await;
        kill_leader(&mut cluster, &shared, times).await?;
        report.kills += 1;
        if report.kills.is_multiple_of(CHECK_EVERY) {
            check_writes(&cluster, &shared, report).await?;
            let last = |times: &[u64]| times.last().copied().unwrap_or_default();
            say(&format!(
                "{} of {} kills, {} writes acknowledged, {} lost; after the last kill, the next write took {} ms, and \
                 the node was up to date {} ms after its start",
                report.kills,
                options.count,
                report.acknowledged,
                report.lost,
                last(&times.to_next_write),
                last(&times.to_caught_up)
            ));
        }
    }
    check_writes(&cluster, &shared, report).await?;
    for node in &cluster.nodes {
        let log = std::fs::read_to_string(node.log()).unwrap_or_default();
        let panicked = log.lines().find(|line| line.contains("panicked at"));
        ensure!(panicked.is_none(), "{}: {}", node.name, panicked.unwrap_or_default());
    }
    Ok(())
}

/// Kills the leader and waits until another node acknowledges a new write. Then starts the killed node and waits until
/// all nodes are up to date. Measures both times.
async fn kill_leader(
    cluster: &mut Cluster,
    shared: &Arc<WriteResults>,
    times: &mut RecoveryTimes,
) -> Result<()> {
    let leader = leader(cluster).await?;
    let mut stopwatch = Stopwatch::start();
    cluster.nodes[leader].kill();
    let mut attempts = JoinSet::new();
    let survivors: Vec<PathBuf> = cluster
        .nodes
        .iter()
        .enumerate()
        .filter(|(position, _)| *position != leader)
        .map(|(_, node)| node.socket())
        .collect();
    let mut sockets = survivors.iter().cycle();
    loop {
        // Attempts start one after the other without waiting for each other, because one can hang.
        if let Some(socket) = sockets.next() {
            attempts.spawn(write_once(
                socket.clone(),
                Arc::clone(shared),
                "prober".to_owned(),
                Uuid::new_v4(),
            ));
        }
        stopwatch.pause().await;
        let mut is_acknowledged = false;
        while let Some(attempt) = attempts.try_join_next() {
            is_acknowledged |= attempt.unwrap_or(false);
        }
        if is_acknowledged {
            break;
        }
        ensure!(
            stopwatch.started.elapsed() < TIMEOUT,
            "no write succeeded within {TIMEOUT:?} after the death of the leader"
        );
    }
    times.add(|times| &mut times.to_next_write, &stopwatch);
    // Other attempts might also be acknowledged, and are checked for loss later.
    while let Some(attempt) = attempts.join_next().await {
        let _ = attempt;
    }
    let mut stopwatch = Stopwatch::start();
    cluster.nodes[leader].start()?;
    wait_until_caught_up(cluster, &mut stopwatch).await?;
    times.add(|times| &mut times.to_caught_up, &stopwatch);
    Ok(())
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the position of the node that reports to be the leader.
async fn leader(cluster: &Cluster) -> Result<usize> {
    let until = Instant::now() + TIMEOUT;
    loop {
        for (position, node) in cluster.nodes.iter().enumerate() {
            if health(&node.client()).await.is_some_and(|health| health.leads) {
                return Ok(position);
            }
        }
        ensure!(Instant::now() < until, "there is no leader after {TIMEOUT:?}");
        sleep(POLL_INTERVAL).await;
    }
}

async fn health(client: &Client) -> Option<Health> {
    timeout(Duration::from_secs(1), client.get::<Health>("/health")).await.ok()?.ok()
}

/// Waits until every node follows the same leader and has caught up.
async fn wait_until_caught_up(cluster: &mut Cluster, stopwatch: &mut Stopwatch) -> Result<()> {
    loop {
        let mut seen: Vec<(Option<NodeId>, u64)> = Vec::new();
        for node in &cluster.nodes {
            if let Some(health) = health(&node.client()).await {
                seen.push((health.leader, health.revision.index));
            }
        }
        let newest = seen.iter().map(|(_, index)| *index).max().unwrap_or_default();
        let leaders: BTreeSet<Option<NodeId>> = seen.iter().map(|(leader, _)| *leader).collect();
        let all = seen.len() == cluster.nodes.len() && leaders.len() == 1 && !leaders.contains(&None);
        if all && seen.iter().all(|(_, index)| index + LAG_MAX >= newest) {
            return Ok(());
        }
        let is_timeout = stopwatch.started.elapsed() >= TIMEOUT;
        let mut unresponsive = String::new();
        for node in &mut cluster.nodes {
            let name = node.name.clone();
            let answers = is_timeout && health(&node.client()).await.is_some();
            let Some(process) = node.process() else { continue };
            if let Some(status) = process.exit_status() {
                anyhow::bail!("{name} has exited unexpectedly ({status})\n{}", process.tail());
            }
            if is_timeout && !answers {
                unresponsive = format!("{unresponsive}\n{name} does not respond\n{}", process.tail());
            }
        }
        ensure!(!is_timeout, "the nodes have not caught up within {TIMEOUT:?}: {seen:?}{unresponsive}");
        stopwatch.pause().await;
    }
}

/// Runs a client, which writes one value after the other, and uses the next node after an error.
async fn write_repeatedly(number: usize, sockets: Vec<PathBuf>, shared: Arc<WriteResults>) {
    let mut position = number;
    loop {
        let writing = shared.gate.read().await;
        let socket = sockets[position % sockets.len()].clone();
        if !write_once(socket, Arc::clone(&shared), format!("c{number}"), Uuid::new_v4()).await {
            position += 1;
        }
        drop(writing);
        sleep(WRITE_PAUSE).await;
    }
}

/// Creates an organisation with a unique name. Returns whether this was acknowledged.
async fn write_once(socket: PathBuf, shared: Arc<WriteResults>, prefix: String, request: Uuid) -> bool {
    let id = format!("{prefix}-{}", &request.simple().to_string()[..16]);
    let body = json!({ "orgId": id, "name": "written" });
    let client = Client::unix(socket);
    let answer = timeout(ATTEMPT_TIMEOUT, client.send(Method::PUT, "/org", Some(body), request)).await;
    match answer {
        Ok(Ok(_)) => {
            shared.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).insert(id);
            true
        }
        Ok(Err(pangolin_wire::ClientError::Unreachable { .. })) => false,
        _ => {
            shared.unknown.fetch_add(1, Ordering::Relaxed);
            false
        }
    }
}

/// Checks on every node that all acknowledged writes exist.
async fn check_writes(cluster: &Cluster, shared: &WriteResults, report: &mut KillReport) -> Result<()> {
    let _no_writes = shared.gate.write().await;
    let expected = shared.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone();
    // Each node is read only after it has applied this last write, so that it contains all earlier ones.
    let writer = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let request = Uuid::new_v4();
    let body =
        json!({ "orgId": format!("marker-{}", &request.simple().to_string()[..16]), "name": "marker" });
    let marked = writer.send(Method::PUT, "/org", Some(body), request).await.context("writing a marker")?;
    let mut lost = BTreeSet::new();
    for node in &cluster.nodes {
        let present = read_organisations(&node.client().with_deadline(TIMEOUT), marked.revision).await?;
        for id in expected.difference(&present) {
            report.first_lost.get_or_insert_with(|| format!("{id} is missing on {}", node.name));
            lost.insert(id.clone());
        }
    }
    report.acknowledged = expected.len();
    report.lost = report.lost.max(lost.len());
    report.unknown = shared.unknown.load(Ordering::Relaxed);
    Ok(())
}

/// Waits until a node has applied `revision`, and returns all its organisations.
async fn read_organisations(
    client: &Client,
    revision: Option<pangolin_core::Revision>,
) -> Result<BTreeSet<String>> {
    let until = Instant::now() + TIMEOUT;
    while health(client).await.is_none_or(|health| Some(health.revision) < revision) {
        ensure!(Instant::now() < until, "{} does not catch up", client.endpoint());
        sleep(POLL_INTERVAL).await;
    }
    let mut all = BTreeSet::new();
    loop {
        let page: OrgList = client.get(&format!("/orgs?limit={PAGE_MAX}&offset={}", all.len())).await?;
        if page.orgs.is_empty() {
            return Ok(all);
        }
        all.extend(page.orgs.into_iter().map(|org| org.org_id.to_string()));
    }
}

#[expect(clippy::print_stdout, reason = "output of the command")]
fn say(line: &str) {
    println!("{line}");
}
