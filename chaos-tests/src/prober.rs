//! Sends requests continuously, and measures the gaps between the responses.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::{
    task::{JoinHandle, JoinSet},
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{https::Https, slowdown::Slowdown};

/// Interval of the requests, regardless of earlier ones.
pub const INTERVAL: Duration = Duration::from_millis(50);
/// Time limit for a request.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// Header field of responses with the path from the edge to the target.
pub const VIA_HEADER: &str = "x-pangolin-via";

/// A request and its result.
#[derive(Clone, Debug)]
pub struct Probe {
    /// Time of the request.
    pub sent: Instant,
    /// Time until the response or the error.
    pub took: Duration,
    /// Path from the edge to the target, or the error.
    pub result: Result<Option<String>, String>,
}

/// Sends a request to one node every [`INTERVAL`], each on a new connection.
#[derive(Debug)]
pub struct Prober {
    probes: Arc<Mutex<Vec<Probe>>>,
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
}

impl Prober {
    /// Starts to request `https://HOST/` from `at`.
    #[must_use]
    pub fn start(https: Https, at: SocketAddr, host: &str) -> Self {
        Self::with_timeout(https, at, host, TIMEOUT)
    }

    /// Starts a prober with another time limit for requests, so that late responses do not count as lost.
    #[must_use]
    pub fn with_timeout(https: Https, at: SocketAddr, host: &str, limit: Duration) -> Self {
        let probes = Arc::<Mutex<Vec<Probe>>>::default();
        let stop = CancellationToken::new();
        let requests = send_requests(https, at, host.to_owned(), limit, Arc::clone(&probes), stop.clone());
        let task = tokio::spawn(requests);
        Self { probes, stop, task: Some(task) }
    }

    /// Returns the finished requests.
    #[must_use]
    pub fn so_far(&self) -> Vec<Probe> {
        self.probes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until `more` further requests have finished or failed.
    pub async fn wait_for_requests(&self, more: usize) {
        let wanted = self.so_far().len() + more;
        while self.so_far().len() < wanted {
            sleep(INTERVAL).await;
        }
    }

    /// Stops the requests, waits for outstanding responses, and returns all results.
    pub async fn stop(mut self) -> Vec<Probe> {
        self.stop.cancel();
        if let Some(task) = self.task.take() {
            // The task was not aborted, and it does not panic.
            let _ = task.await;
        }
        self.so_far()
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn send_requests(
    https: Https,
    at: SocketAddr,
    host: String,
    limit: Duration,
    probes: Arc<Mutex<Vec<Probe>>>,
    stop: CancellationToken,
) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut requests = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            _ = ticks.tick() => {}
        }
        let https = https.clone();
        let host = host.clone();
        let probes = Arc::clone(&probes);
        requests.spawn(async move {
            let probe = probe_within(&https, at, &host, limit).await;
            probes.lock().unwrap_or_else(PoisonError::into_inner).push(probe);
        });
        while requests.try_join_next().is_some() {}
    }
    while requests.join_next().await.is_some() {}
}

/// Sends one request.
pub async fn probe(https: &Https, at: SocketAddr, host: &str) -> Probe {
    probe_within(https, at, host, TIMEOUT).await
}

async fn probe_within(https: &Https, at: SocketAddr, host: &str, limit: Duration) -> Probe {
    let sent = Instant::now();
    let result = match https.get(at, host, "/", limit).await {
        Ok(response) if response.status.is_success() => Ok(response.header(VIA_HEADER).map(str::to_owned)),
        Ok(response) => Err(format!("status {}", response.status.as_u16())),
        Err(error) => Err(format!("{error:#}")),
    };
    Probe { sent, took: sent.elapsed(), result }
}

/// Figures of a series of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Figures {
    /// Longest time between two successful responses, or before the first one, in milliseconds.
    pub longest_gap_ms: u64,
    /// Number of failed requests.
    pub failed: usize,
    /// Number of requests.
    pub total: usize,
    /// Longest time of a successful request, in milliseconds.
    pub slowest_ms: u64,
}

/// Returns the figures of requests.
#[must_use]
pub fn figures(probes: &[Probe]) -> Figures {
    figures_with(probes, |_, _| 1.0)
}

/// Returns the figures of requests, with gaps as long as they would have been on an idle machine.
#[must_use]
pub fn figures_on(slowdown: &Slowdown, probes: &[Probe]) -> Figures {
    figures_with(probes, |from, to| slowdown.between(from, to))
}

/// Returns the figures. Each gap is divided by the factor for its period.
fn figures_with(probes: &[Probe], factor: impl Fn(Instant, Instant) -> f64) -> Figures {
    let successful = probes.iter().filter(|probe| probe.result.is_ok());
    let mut answered: Vec<Instant> = successful.clone().map(|probe| probe.sent + probe.took).collect();
    answered.sort_unstable();
    // A gap before the first response counts from the first request.
    let began = probes.iter().map(|probe| probe.sent).min();
    let ended = probes.iter().map(|probe| probe.sent).max();
    let times: Vec<Instant> = began.into_iter().chain(answered.iter().copied()).collect();
    let gap =
        |from: Instant, to: Instant| to.saturating_duration_since(from).div_f64(factor(from, to).max(1.0));
    let between = times.windows(2).map(|pair| gap(pair[0], pair[1])).max();
    let at_the_end = match (times.last(), ended) {
        (Some(last), Some(ended)) => gap(*last, ended),
        _ => Duration::ZERO,
    };
    Figures {
        longest_gap_ms: millis(between.unwrap_or_default().max(at_the_end)),
        failed: probes.iter().filter(|probe| probe.result.is_err()).count(),
        total: probes.len(),
        slowest_ms: millis(successful.map(|probe| probe.took).max().unwrap_or_default()),
    }
}

/// Returns milliseconds, rounded up, so that a gap of 1000.2 ms is longer than one of 1000 ms.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros().div_ceil(1000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(began: Instant, probes: &[(u64, u64, bool)]) -> Vec<Probe> {
        let ms = Duration::from_millis;
        let probe = |(sent, took, good): &(u64, u64, bool)| Probe {
            sent: began + ms(*sent),
            took: ms(*took),
            result: if *good { Ok(None) } else { Err("status 502".to_owned()) },
        };
        probes.iter().map(probe).collect()
    }

    #[test]
    fn gaps_are_measured_between_successful_responses() {
        let began = Instant::now();
        let probes = series(began, &[(0, 10, true), (50, 700, true), (100, 5, false), (800, 10, true)]);
        let expected = Figures { longest_gap_ms: 740, failed: 1, total: 4, slowest_ms: 700 };
        assert_eq!(figures(&probes), expected);
    }

    #[test]
    fn gaps_at_both_ends_count() {
        let began = Instant::now();
        let late = series(began, &[(0, 2, false), (300, 10, true), (350, 10, true)]);
        assert_eq!(figures(&late).longest_gap_ms, 310);
        let lost = series(began, &[(0, 10, true), (50, 2000, false), (900, 2000, false)]);
        assert_eq!(figures(&lost).longest_gap_ms, 890);
        assert_eq!(figures(&[]), Figures::default());
    }
}
