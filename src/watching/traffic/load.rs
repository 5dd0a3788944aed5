//! Measures what this node uses of its host.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use nix::sys::sysinfo::sysinfo;
use pangolin_core::{Timestamp, model::Key};
use pangolin_wire::NodeLoad;
use rustix::time::{ClockId, clock_gettime};

use crate::node::NodeContext;

/// Time between two samples. An idle node rarely wakes up for them.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const SAMPLES_PER_MINUTE: usize = 6;
/// The samples of one hour, with both ends.
const SAMPLES_MAX: usize = 60 * SAMPLES_PER_MINUTE + 1;

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    /// CPU time since the start of the process.
    cpu: Duration,
    memory: Option<u64>,
}

impl Sample {
    fn now() -> Self {
        let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        Self { at: Instant::now(), cpu, memory: resident_memory() }
    }

    /// Returns the CPU time since an earlier sample. 1000 is one processor.
    fn cpu_permille(&self, before: &Self) -> u64 {
        let elapsed = self.at.duration_since(before.at).max(Duration::from_millis(1));
        (self.cpu.saturating_sub(before.cpu).div_duration_f64(elapsed) * 1000.0).round() as u64
    }
}

/// The samples of the last hour, newest first.
pub(super) struct LoadSamples(VecDeque<Sample>);

impl LoadSamples {
    pub(super) fn start() -> Self {
        Self([Sample::now()].into())
    }

    pub(super) fn add(&mut self) {
        self.0.push_front(Sample::now());
        self.0.truncate(SAMPLES_MAX);
    }

    /// Returns the CPU time of each complete minute and the memory at its end, oldest first.
    fn minutes(&self) -> (Vec<u64>, Vec<u64>) {
        let ends: Vec<_> = self.0.iter().step_by(SAMPLES_PER_MINUTE).rev().collect();
        ends.windows(2).map(|pair| (pair[1].cpu_permille(pair[0]), pair[1].memory.unwrap_or(0))).unzip()
    }
}

/// Returns the resident memory of this process, in bytes.
fn resident_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"))?;
    kib.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the milliseconds that the clock of this node is ahead of the median of all nodes.
fn clock_offset(ctx: &NodeContext) -> Option<i64> {
    let own = ctx.reports.clock_of(ctx.node)?;
    let mut clocks: Vec<i64> =
        ctx.cluster.state().nodes().keys().filter_map(|id| ctx.reports.clock_of(*id)).collect();
    clocks.sort_unstable();
    Some(own.saturating_sub(*clocks.get(clocks.len().checked_sub(1)? / 2)?))
}

pub(super) fn measure(ctx: &NodeContext, started: Timestamp, samples: &LoadSamples) -> NodeLoad {
    let now = Sample::now();
    let state = ctx.cluster.state();
    // The newest sample can be only a moment old.
    let cpu = samples.0.iter().take(2).next_back().map_or(0, |before| now.cpu_permille(before));
    let (cpu_permille_series, memory_bytes_series) = samples.minutes();
    let others = state.nodes().values().filter(|node| node.id != ctx.node && !ctx.peers.is_suspect(node.id));
    let round_trips = others
        .filter_map(|node| Some((node.spec.name.to_string(), ctx.peers.rtt(node.id)?.as_micros() as u64)));
    // The service can't read `/proc/meminfo` and `/proc/loadavg`.
    let host = sysinfo().ok();
    let disk = ctx.cluster.disk_space();
    NodeLoad {
        node_id: ctx.node,
        name: state.name_of(&Key::Node(ctx.node)).unwrap_or_default(),
        version: crate::VERSION.to_owned(),
        started_at: started.into(),
        processors: std::thread::available_parallelism().map_or(1, |count| count.get() as u64),
        cpu_percent: (cpu + 5) / 10,
        load_percent: host.map(|host| (host.load_average().0 * 100.0).round() as u64),
        memory_bytes: now.memory,
        memory_total_bytes: host.map(|host| host.ram_total()),
        disk_available_bytes: disk.map(|disk| disk.available),
        disk_total_bytes: disk.map(|disk| disk.total),
        clock_offset_ms: clock_offset(ctx),
        cpu_permille_series,
        memory_bytes_series,
        round_trips_us: round_trips.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_become_minutes() {
        let start = Instant::now();
        // The process uses half a processor from the second minute on.
        let sample = |step: u32| Sample {
            at: start + SAMPLE_INTERVAL * step,
            cpu: SAMPLE_INTERVAL / 2 * step.saturating_sub(6),
            memory: Some(step.into()),
        };
        let minutes = |last: u32| LoadSamples((0..=last).rev().map(sample).collect()).minutes();
        assert_eq!(minutes(5), (vec![], vec![]));
        assert_eq!(minutes(12), (vec![0, 500], vec![6, 12]));
    }
}
