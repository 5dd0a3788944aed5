//! A network connection that delays, loses and reorders frames, for kernels without netem. A thread between the
//! interface of a host and the bridge reads the frames, and forwards them later.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    io::{self, Read, Write},
    os::fd::AsFd,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

use crate::{host::Network, kernel, rng::SeededRng};

/// Maximum size of a frame with its header. Frames can be large, because the kernel has not segmented them yet.
const FRAME_MAX: usize = 64 * 1024 + 256;
/// Maximum number of waiting frames. Further frames are lost, as in a full queue.
pub(crate) const QUEUE_MAX: usize = 16_384;
/// Frames that would wait longer for a limited rate are lost. Home routers have queues of this length.
const ROUTER_QUEUE: Duration = Duration::from_millis(250);
/// Number of frames that are read from one end before the other end is read.
const BURST: usize = 64;
/// Maximum sleep of the thread, after which it checks whether it has to end.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Quality of the connection, which is the same in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Quality {
    /// Minimum delay of every frame.
    pub delay: Duration,
    /// Maximum additional delay, which is random for each frame. It reorders frames if it is longer than the time
    /// between them.
    pub jitter: Duration,
    /// Share of lost frames, between 0 and 1.
    pub loss: f64,
    /// Share of frames that overtake others, because they are forwarded immediately.
    pub overtaking: f64,
    /// Bytes per second. Frames above this rate wait, as in a router.
    pub rate: Option<f64>,
}

/// Numbers of frames so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameCounts {
    /// Forwarded frames.
    pub frames: u64,
    /// Forwarded frames that were delayed.
    pub delayed: u64,
    /// Forwarded frames that overtook others.
    pub overtook: u64,
    /// Lost frames.
    pub lost: u64,
}

#[derive(Debug, Default)]
struct Counters {
    frames: AtomicU64,
    delayed: AtomicU64,
    overtook: AtomicU64,
    lost: AtomicU64,
    end: AtomicBool,
    quality: Mutex<Quality>,
}

/// A connection with a certain quality. Dropping it interrupts the connection.
#[derive(Debug)]
pub struct Wire {
    counters: Arc<Counters>,
    thread: Option<JoinHandle<()>>,
}

impl Wire {
    /// Connects the interface `cable` with a new interface `end`, both in `network`. Initially, the connection is perfect.
    ///
    /// # Errors
    /// Errors of the kernel.
    pub(crate) fn connect(network: &Network, cable: &str, end: &str) -> Result<Self> {
        let cable = cable.to_owned();
        let end = end.to_owned();
        let (link, tap) = network.within(move || {
            let link = kernel::open_raw_socket(&cable)
                .with_context(|| format!("opening a raw socket on {cable}"))?;
            let tap = kernel::create_tap(&end).with_context(|| format!("creating the interface {end}"))?;
            Ok((link, tap))
        })?;
        let counters = Arc::<Counters>::default();
        let forwarder =
            Forwarder { ends: [link, tap].map(std::fs::File::from), counters: Arc::clone(&counters) };
        let thread = std::thread::Builder::new().name("wire".to_owned()).spawn(move || forwarder.run())?;
        Ok(Self { counters, thread: Some(thread) })
    }

    /// Sets the quality from now on.
    pub fn set_quality(&self, quality: Quality) {
        *self.counters.quality.lock().unwrap_or_else(PoisonError::into_inner) = quality;
    }

    /// Returns the numbers of frames so far.
    #[must_use]
    pub fn passed(&self) -> FrameCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let Counters { frames, delayed, overtook, lost, .. } = &*self.counters;
        FrameCounts {
            frames: read(frames),
            delayed: read(delayed),
            overtook: read(overtook),
            lost: read(lost),
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.counters.end.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The results are in the counters.
            let _ = thread.join();
        }
    }
}

/// Action for a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FrameAction {
    Lost,
    Overtakes,
    After(Duration),
}

fn choose_action(quality: &Quality, rng: &mut SeededRng) -> FrameAction {
    if rng.random_bool(quality.loss) {
        return FrameAction::Lost;
    }
    if rng.random_bool(quality.overtaking) {
        return FrameAction::Overtakes;
    }
    FrameAction::After(quality.delay + quality.jitter.mul_f64(rng.fraction()))
}

/// A waiting frame: the time to forward it, its number for the order of frames with the same time, the target end and
/// the content.
type QueuedFrame = Reverse<(Instant, u64, usize, Vec<u8>)>;

struct Forwarder {
    ends: [std::fs::File; 2],
    counters: Arc<Counters>,
}

impl Forwarder {
    fn run(self) {
        let mut rng = SeededRng::new(u64::from(std::process::id()));
        let mut queue = BinaryHeap::<QueuedFrame>::new();
        let mut buffer = vec![0; FRAME_MAX];
        let mut number = 0;
        let mut busy_until = [Instant::now(); 2];
        while !self.counters.end.load(Ordering::Relaxed) {
            let now = Instant::now();
            while queue.peek().is_some_and(|Reverse((due, ..))| *due <= now) {
                if let Some(Reverse((_, _, to, frame))) = queue.pop() {
                    self.forward(to, &frame);
                }
            }
            let next = queue.peek().map(|Reverse((due, ..))| due.saturating_duration_since(now));
            let pause = next.unwrap_or(PAUSE_MAX).min(PAUSE_MAX);
            let readable = self.wait(pause);
            for (from, _) in readable.into_iter().enumerate().filter(|(_, readable)| *readable) {
                for _ in 0..BURST {
                    let Some(length) = read(&self.ends[from], &mut buffer) else { break };
                    let quality = *self.counters.quality.lock().unwrap_or_else(PoisonError::into_inner);
                    let frame = &buffer[..length];
                    let to = 1 - from;
                    let mut action = choose_action(&quality, &mut rng);
                    let now = Instant::now();
                    if let (FrameAction::After(delay), Some(rate)) = (action, quality.rate) {
                        let wait = (busy_until[to] - now) + Duration::from_secs_f64(length as f64 / rate);
                        if wait > ROUTER_QUEUE {
                            action = FrameAction::Lost;
                        } else {
                            (action, busy_until[to]) = (FrameAction::After(delay + wait), now + wait);
                        }
                    }
                    match action {
                        FrameAction::Lost => self.count(|c| &c.lost),
                        _ if queue.len() >= QUEUE_MAX => self.count(|c| &c.lost),
                        FrameAction::Overtakes => {
                            if !queue.is_empty() {
                                self.count(|c| &c.overtook);
                            }
                            self.forward(to, frame);
                        }
                        FrameAction::After(Duration::ZERO) => self.forward(to, frame),
                        FrameAction::After(time) => {
                            self.count(|c| &c.delayed);
                            number += 1;
                            queue.push(Reverse((now + time, number, to, frame.to_vec())));
                        }
                    }
                }
            }
        }
    }

    fn count(&self, which: impl Fn(&Counters) -> &AtomicU64) {
        which(&self.counters).fetch_add(1, Ordering::Relaxed);
    }

    fn forward(&self, to: usize, frame: &[u8]) {
        // If an end is full or down, the frame is lost, as in a real network.
        // The kernel accepts only complete frames.
        match (&self.ends[to]).write_all(frame) {
            Ok(()) => self.count(|c| &c.frames),
            Err(_) => self.count(|c| &c.lost),
        }
    }

    /// Waits until a frame can be read, at most for `pause`. Returns which ends can be read.
    fn wait(&self, pause: Duration) -> [bool; 2] {
        let [one, other] = &self.ends;
        kernel::wait_readable([one.as_fd(), other.as_fd()], pause).unwrap_or_default()
    }
}

/// Reads the next frame; none if there is none now.
fn read(mut end: &std::fs::File, buffer: &mut [u8]) -> Option<usize> {
    loop {
        match end.read(buffer) {
            Ok(length) => return Some(length),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wire_handles_frames_according_to_its_quality() {
        let mut rng = SeededRng::new(7);
        assert_eq!(choose_action(&Quality::default(), &mut rng), FrameAction::After(Duration::ZERO));
        let bad = Quality {
            rate: None,
            delay: Duration::from_millis(40),
            jitter: Duration::from_millis(20),
            loss: 0.3,
            overtaking: 0.2,
        };
        let mut lost = 0;
        let mut overtook = 0;
        for _ in 0..10_000 {
            match choose_action(&bad, &mut rng) {
                FrameAction::Lost => lost += 1,
                FrameAction::Overtakes => overtook += 1,
                FrameAction::After(time) => {
                    assert!(time >= bad.delay && time <= bad.delay + bad.jitter, "{time:?}")
                }
            }
        }
        assert!((2800..3200).contains(&lost), "{lost}");
        assert!((1200..1600).contains(&overtook), "{overtook}");
    }
}
