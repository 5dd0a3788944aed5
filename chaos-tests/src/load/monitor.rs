//! Records the state of every node: its role, the applied revision, the home of the site and its resource usage. Also
//! records how long threads had to wait for a processor, because the cluster does not cause such delays.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::Result;
use http::Method;
use pangolin_core::NodeId;
use pangolin_wire::{Checkpoint, Client, ClientResponse, Health, Site};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use uuid::Uuid;

use super::Worker;
use crate::{
    history::{EventKind, Observed, Role, Usage},
    testbed::{bed::TestBed, recorder::Recorder, registry::Entry},
};

/// Interval of the health requests to each node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for a request.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which the resource usage is recorded.
const USAGE_INTERVAL: Duration = Duration::from_secs(5);
/// Duration of the sleeps that measure the delay of this program.
const DELAY_CHECK: Duration = Duration::from_millis(20);
/// Minimum delay of this program that is recorded.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// Interval at which the waiting times of the nodes' threads are read.
const CPU_WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum total waiting time of a node's threads per interval that is recorded.
const CPU_WAIT_MIN: Duration = Duration::from_secs(1);
/// Divisor of the total waiting time: a node has many threads, and requests depend on few of them.
const CPU_WAIT_DIVISOR: u32 = 40;

/// Starts the monitor.
///
/// # Errors
/// The thread can't be started.
pub fn start(bed: &TestBed) -> Result<Worker> {
    let recorder = bed.recorder.clone();
    let registry = bed.registry.clone();
    let site = bed.site.id;
    Worker::start("monitor", None, move |stop| async move {
        let mut polls = interval(POLL_INTERVAL);
        let mut usages = interval(USAGE_INTERVAL);
        let mut waits = interval(CPU_WAIT_INTERVAL);
        let mut waited = BTreeMap::new();
        polls.set_missed_tick_behavior(MissedTickBehavior::Skip);
        usages.set_missed_tick_behavior(MissedTickBehavior::Skip);
        waits.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut requests = JoinSet::new();
        loop {
            let started = Instant::now();
            tokio::select! {
                () = stop.cancelled() => break,
                () = sleep(DELAY_CHECK) => {
                    record_delay(&recorder, started.elapsed().saturating_sub(DELAY_CHECK), DELAY_MIN);
                }
                _ = waits.tick() => {
                    let now: BTreeMap<u32, Duration> = registry
                        .members()
                        .into_iter()
                        .filter_map(|(_, _, entry)| Some((entry.pid?, cpu_wait(entry.pid?))))
                        .collect();
                    // A new process has no earlier value.
                    let since = |(pid, now): (&u32, &Duration)| now.saturating_sub(*waited.get(pid).unwrap_or(now));
                    let longest = now.iter().map(since).max().unwrap_or_default();
                    record_delay(&recorder, longest / CPU_WAIT_DIVISOR, CPU_WAIT_MIN / CPU_WAIT_DIVISOR);
                    waited = now;
                }
                _ = polls.tick() => for (_, node, entry) in registry.members() {
                    if entry.pid.is_none() {
                        continue;
                    }
                    let recorder = recorder.clone();
                    let registry = registry.clone();
                    requests.spawn_local(async move {
                        let client = Client::unix(&entry.socket);
                        let Ok(Ok(health)) = timeout(HEALTH_TIMEOUT, client.get::<Health>("/health")).await
                        else {
                            return;
                        };
                        // Ignore a response of a process that has ended since.
                        if !registry.entries().iter().any(|now| now.pid == entry.pid && now.id == Some(node)) {
                            return;
                        }
                        record_health(&recorder, node, health);
                        let path = format!("/site/{site}");
                        let shown = client.send(Method::GET, &path, None, Uuid::new_v4());
                        if let Ok(Ok(answer)) = timeout(HEALTH_TIMEOUT, shown).await {
                            record_home(&recorder, node, &answer);
                        }
                    });
                },
                _ = usages.tick() => for (_, node, entry) in registry.members() {
                    record_usage(&recorder, node, &entry);
                },
            }
            while requests.try_join_next().is_some() {}
        }
        requests.join_all().await;
    })
}

/// Records the role and the revision of a node, and the digest of its latest checkpoint.
fn record_health(recorder: &Recorder, node: NodeId, health: Health) {
    let role = if health.leads { Role::Leader } else { Role::Other };
    let term = health.term;
    let applied = health.revision;
    recorder.push(EventKind::Observed(Observed { node, role, term, applied, state: None }));
    if let Some(Checkpoint { revision: applied, digest }) = health.checkpoint {
        recorder.push(EventKind::Observed(Observed { node, role, term, applied, state: Some(digest) }));
    }
}

/// Records the home of the site in the state of a node.
fn record_home(recorder: &Recorder, node: NodeId, answer: &ClientResponse) {
    let Ok(Site { site_id: site, home, epoch, .. }) = answer.parse("") else { return };
    if let (Some(revision), Some(home), Some(epoch)) = (answer.revision, home, epoch) {
        recorder.push(EventKind::Placement { node, revision, site, epoch, home });
    }
}

/// Records a delay if it is at least `min`.
fn record_delay(recorder: &Recorder, delay: Duration, min: Duration) {
    if delay >= min {
        recorder.push(EventKind::Late { micros: u64::try_from(delay.as_micros()).unwrap_or(u64::MAX) });
    }
}

/// Returns the total time that the threads of a process have waited for a processor (proc(5), `schedstat`: the second number,
/// in nanoseconds).
fn cpu_wait(pid: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().filter_map(Result::ok);
    let waits = threads.filter_map(|thread| {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').nth(1)?.parse::<u64>().ok()
    });
    Duration::from_nanos(waits.sum())
}

/// Records the resource usage of a node's process.
fn record_usage(recorder: &Recorder, node: NodeId, entry: &Entry) {
    let Some(pid) = entry.pid else { return };
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).map(Iterator::count);
    if let (Some(memory), Ok(descriptors)) = (resident(&status), descriptors) {
        recorder.push(EventKind::Usage(Usage { node, process: pid, memory, descriptors }));
    }
}

/// Returns the resident memory in bytes (proc_pid_status(5)).
fn resident(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()? * 1024)
}

#[cfg(test)]
mod tests {
    #[test]
    fn resident_memory_is_read_from_the_status() {
        let status = "Name:\tpangolind\nVmPeak:\t  500 kB\nVmRSS:\t   1234 kB\nThreads:\t3\n";
        assert_eq!(super::resident(status), Some(1234 * 1024));
        assert_eq!(super::resident("Name:\tx\n"), None);
    }
}
