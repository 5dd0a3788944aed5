//! Measures how much a busy machine slows this process down, so that time limits for idle machines can be extended.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Interval of the samples.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Total times of all threads until a moment.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    ran: Duration,
    waited: Duration,
}

/// Samples the threads of this process until it is dropped.
#[derive(Debug)]
pub struct Slowdown(Arc<Mutex<Vec<Sample>>>);

impl Slowdown {
    /// Starts the sampling.
    #[must_use]
    pub fn watch() -> Self {
        let samples = Arc::<Mutex<Vec<Sample>>>::default();
        let weak_samples = Arc::downgrade(&samples);
        let mut threads = BTreeMap::new();
        let mut sum = Sample { at: Instant::now(), ran: Duration::ZERO, waited: Duration::ZERO };
        std::thread::spawn(move || {
            while let Some(samples) = weak_samples.upgrade() {
                let now = times();
                for (thread, (ran, waited)) in &now {
                    // The earlier times of a new thread might be from before this period.
                    let (ran_before, waited_before) = threads.get(thread).copied().unwrap_or((*ran, *waited));
                    sum.ran += ran.saturating_sub(ran_before);
                    sum.waited += waited.saturating_sub(waited_before);
                }
                threads = now;
                sum.at = Instant::now();
                samples.lock().unwrap_or_else(PoisonError::into_inner).push(sum);
                drop(samples);
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        Self(samples)
    }

    /// Returns the factor by which waiting for a processor has extended a period; at least 1.
    #[must_use]
    pub fn between(&self, from: Instant, to: Instant) -> f64 {
        factor(&self.0.lock().unwrap_or_else(PoisonError::into_inner), from, to)
    }

    /// Returns how long the period since `began` would have been on an idle machine.
    #[must_use]
    pub fn since(&self, began: Instant) -> Duration {
        let now = Instant::now();
        now.saturating_duration_since(began).div_f64(self.between(began, now))
    }
}

fn factor(samples: &[Sample], from: Instant, to: Instant) -> f64 {
    let before = samples.iter().rev().find(|sample| sample.at <= from).or(samples.first());
    let after = samples.iter().find(|sample| sample.at >= to).or(samples.last());
    let (Some(before), Some(after)) = (before, after) else { return 1.0 };
    let ran = after.ran.saturating_sub(before.ran);
    if ran.is_zero() { 1.0 } else { 1.0 + after.waited.saturating_sub(before.waited).div_duration_f64(ran) }
}

/// Returns for each thread how long it has run and how long it has waited for a processor (proc(5), `schedstat`, in
/// nanoseconds).
fn times() -> BTreeMap<String, (Duration, Duration)> {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().filter_map(Result::ok);
    let read = |thread: std::fs::DirEntry| {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let mut numbers = text.split(' ').map_while(|number| number.parse().ok().map(Duration::from_nanos));
        Some((thread.file_name().to_string_lossy().into_owned(), (numbers.next()?, numbers.next()?)))
    };
    threads.filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_processor_extends_only_its_own_period() {
        let began = Instant::now();
        let ms = Duration::from_millis;
        let sample = |at, ran, waited| Sample { at: began + ms(at), ran: ms(ran), waited: ms(waited) };
        let samples = [sample(0, 0, 0), sample(100, 10, 0), sample(200, 20, 30), sample(300, 20, 30)];
        for (from, to, expected) in
            [(0, 100, 1.0), (100, 200, 4.0), (150, 160, 4.0), (0, 300, 2.5), (200, 300, 1.0)]
        {
            let factor = factor(&samples, began + ms(from), began + ms(to));
            assert!((factor - expected).abs() < 1e-9, "{from} to {to}: {factor}");
        }
        assert!((factor(&[], began, began) - 1.0).abs() < 1e-9);
    }

    #[test]
    fn the_threads_of_this_process_are_sampled() {
        assert!(!times().is_empty());
    }
}
