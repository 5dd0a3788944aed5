//! Measures how long writes are blocked after `kill -9` of the leader and during a planned transfer. Also measures how long
//! visitors get no response after the loss of the node that carries their traffic ([`traffic`]).
//!
//! The writer behaves like any client: if a node does not respond or returns 503, it repeats the write at the next node, with
//! the same request id.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use http::Method;
use pangolin_chaos::cluster::{Cluster, Timing};
use pangolin_core::NodeId;
use pangolin_wire::{
    Client, ClientError, ClusterStatus, CreateOrg, Health, Org, TransferLeader, TransferredLeader,
};
use serde_json::json;
use uuid::Uuid;

use crate::{check::Check, distant, print_line, processors, sample::Sample, traffic};

const KILL_P50_MS: f64 = 900.0;
const KILL_P99_MS: f64 = 2000.0;
/// Limits for `wan` with a delay of 100 ms in each direction.
const WAN_KILL_P50_MS: f64 = 6000.0;
const WAN_KILL_P99_MS: f64 = 8000.0;
/// Time limit for the recovery of the cluster. If a node has failed repeatedly, it can take two minutes until the leader marks
/// it as up.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
const TRANSFER_P99_MS: f64 = 50.0;
/// Round trips of a transfer: the request to the leader, the vote, and the first entry of the new leader.
const ROUND_TRIPS: f64 = 4.0;
/// Time limit for a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause after a node was unreachable, or after all nodes have failed.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Idle time before each kill or transfer, and the duration of the writes during a transfer.
const IDLE_TIME: Duration = Duration::from_millis(700);
/// Time limit for a transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of `failover`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// How often the leader is killed
    #[arg(long, default_value_t = 50)]
    kills: usize,
    /// How often the leadership is transferred
    #[arg(long, default_value_t = 50)]
    transfers: usize,
    /// `peer.timing` of the nodes, which determines how soon they detect a failure
    #[arg(long, value_enum, default_value_t = Timing::Lan)]
    timing: Timing,
    /// Delay between the nodes in each direction, in milliseconds; more than 0 needs root
    #[arg(long, default_value_t = 0)]
    distance_ms: u64,
    #[command(flatten)]
    traffic: traffic::TrafficOptions,
}

/// Limits for interruptions, in milliseconds.
struct FailoverLimits {
    kill_p50: f64,
    kill_p99: f64,
    transfer_p99: f64,
}

/// Returns the limits. With `wan`, nodes detect the loss of the leader only after seconds, and each step of a transfer needs a
/// round trip or two.
fn limits(options: &Options) -> FailoverLimits {
    let round_trip = 2.0 * options.distance_ms as f64;
    let (kill_p50, kill_p99) = match options.timing {
        Timing::Lan => (KILL_P50_MS, KILL_P99_MS),
        Timing::Wan => (WAN_KILL_P50_MS, WAN_KILL_P99_MS),
    };
    FailoverLimits { kill_p50, kill_p99, transfer_p99: TRANSFER_P99_MS + ROUND_TRIPS * round_trip }
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// The cluster does not start, or does not recover.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let (kills, transfers) = measure_writes(options).await?;
    let figures = |part: fn(&Transfer) -> Duration| {
        Sample::of(&transfers.iter().map(part).collect::<Vec<_>>()).figures()
    };
    let longest_writes = figures(|transfer| transfer.longest_write);
    let kills = Sample::of(&kills).figures();
    let transfers = figures(|transfer| transfer.took);
    let (traffic, traffic_checks) = traffic::run(&options.traffic).await?;
    let mut checks = Vec::new();
    let limits = limits(options);
    if options.kills > 0 {
        checks.push(Check::at_most("kill -9 to the next write, p50 ms", kills.p50_ms, limits.kill_p50));
        checks.push(Check::at_most("kill -9 to the next write, p99 ms", kills.p99_ms, limits.kill_p99));
    }
    if options.transfers > 0 {
        checks.push(Check::at_most("planned transfer, p99 ms", transfers.p99_ms, limits.transfer_p99));
    }
    checks.extend(traffic_checks);
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    let brief = |f: &crate::sample::Figures| json!({ "n": f.operations, "p50_ms": f.p50_ms, "p99_ms": f.p99_ms, "max_ms": f.max_ms });
    print_line(
        &json!({
            "bench": "failover", "timing": format!("{:?}", options.timing).to_lowercase(),
            "distance_ms": options.distance_ms, "kill": brief(&kills), "transfer": brief(&transfers),
            "write_during_transfer": brief(&longest_writes), "traffic": traffic, "checks": checks, "ok": ok,
        })
        .to_string(),
    );
    Ok(ok)
}

/// A planned transfer.
struct Transfer {
    /// Time until the request has a response, which needs a log entry of the new leader, and the new leader confirms its role.
    took: Duration,
    /// Longest write of a client that writes continuously.
    longest_write: Duration,
}

/// Returns the time from each kill to the next write, and the transfers.
async fn measure_writes(options: &Options) -> Result<(Vec<Duration>, Vec<Transfer>)> {
    let mut kills = Vec::new();
    let mut transfers = Vec::new();
    if options.kills + options.transfers == 0 {
        return Ok((kills, transfers));
    }
    let mut distant = distant::start(options.timing, Duration::from_millis(options.distance_ms)).await?;
    let cluster = &mut distant.cluster;
    let org = CreateOrg { org_id: "bench".parse()?, name: None };
    let _: Org = cluster.any_node()?.client().with_deadline(WRITE_TIMEOUT).put("/org", &org).await?;
    for round in 0..options.kills {
        let took = kill_leader(cluster).await.with_context(|| format!("kill {round}"))?;
        print_line(&format!("kill {:>3}: {:>5} ms until the next write", round + 1, took.as_millis()));
        kills.push(took);
    }
    let _busy = processors::BusyProcessors::start();
    for round in 0..options.transfers {
        let transfer = transfer(cluster).await.with_context(|| format!("transfer {round}"))?;
        print_line(&format!(
            "transfer {:>3}: {} ms, longest write {} ms",
            round + 1,
            transfer.took.as_millis(),
            transfer.longest_write.as_millis()
        ));
        transfers.push(transfer);
    }
    Ok((kills, transfers))
}

/// Kills the leader, and returns the time until the next acknowledged write.
async fn kill_leader(cluster: &mut Cluster) -> Result<Duration> {
    let status = cluster.wait_until_healthy(RECOVERY_TIMEOUT).await?;
    tokio::time::sleep(IDLE_TIME).await;
    let leader = status.leader.as_ref().context("there is no leader")?.node_id;
    let victim = cluster.position(&status, leader)?;
    let others: Vec<Client> =
        cluster.nodes.iter().enumerate().filter(|(n, _)| *n != victim).map(|(_, n)| n.client()).collect();
    write(&others, 0).await?;
    let killed = Instant::now();
    cluster.nodes[victim].kill();
    // Clients don't know the leader, so the first attempt goes to either of the other nodes.
    write(&others, usize::from(killed.elapsed().subsec_nanos().is_multiple_of(2))).await?;
    let took = killed.elapsed();
    cluster.nodes[victim].start_ready().await?;
    Ok(took)
}

/// Transfers the leadership to another node while a client writes.
async fn transfer(cluster: &Cluster) -> Result<Transfer> {
    let status: ClusterStatus = cluster.wait_until_healthy(RECOVERY_TIMEOUT).await?;
    tokio::time::sleep(IDLE_TIME).await;
    let leader = status.leader.as_ref().context("there is no leader")?.node_id;
    let to =
        status.nodes.iter().map(|node| node.id).find(|id| *id != leader).context("there is only one node")?;
    let all: Vec<Client> = cluster.nodes.iter().map(pangolin_chaos::cluster::Node::client).collect();
    let began = Instant::now();
    let transferred = async {
        let client = &all[cluster.position(&status, leader)?];
        let _: TransferredLeader =
            client.post("/cluster/leader/transfer", &TransferLeader { to: Some(to) }).await?;
        wait_for_leader(&all[cluster.position(&status, to)?], to).await?;
        Ok::<_, anyhow::Error>(began.elapsed())
    };
    let writes = async {
        let mut longest_write = Duration::ZERO;
        while began.elapsed() < IDLE_TIME {
            let sent = Instant::now();
            write(&all, 0).await?;
            longest_write = longest_write.max(sent.elapsed());
        }
        Ok::<_, anyhow::Error>(longest_write)
    };
    let (took, longest_write) = tokio::try_join!(transferred, writes)?;
    Ok(Transfer { took, longest_write })
}

async fn wait_for_leader(node: &Client, leader: NodeId) -> Result<()> {
    let until = Instant::now() + TRANSFER_TIMEOUT;
    while Instant::now() < until {
        if node.get::<Health>("/health").await?.leader == Some(leader) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    bail!("node {leader} has not become the leader within {TRANSFER_TIMEOUT:?}")
}

/// Writes once. Tries one node after the other until the write is acknowledged.
async fn write(nodes: &[Client], first: usize) -> Result<()> {
    let request = Uuid::new_v4();
    let until = Instant::now() + WRITE_TIMEOUT;
    let mut number = first;
    loop {
        let node = &nodes[number % nodes.len()];
        let body = json!({ "name": format!("at {request}") });
        let Err(error) = node.send(Method::POST, "/org/bench", Some(body), request).await else {
            return Ok(());
        };
        if !error.is_temporary() || Instant::now() >= until {
            return Err(error).context("a write failed");
        }
        number += 1;
        if matches!(error, ClientError::Unreachable { .. }) || number % nodes.len() == first % nodes.len() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
