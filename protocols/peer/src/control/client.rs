//! The client side: sends requests and probes.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use pangolin_core::NodeId;
use pangolin_host::clock::next_beat;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval_at, timeout_at},
};

use super::{Status, Urgent, read_frames, write_frames};
use crate::{
    error::PeerError,
    frame::{Kind, Message},
    link::{PROBE_INTERVAL, SUSPECT_AFTER},
    service::Service,
};

/// Most requests that wait to be sent.
const QUEUE: usize = 1024;

/// Most bytes of requests without a response, in KiB: eight of the largest size.
const BUDGET_KIB: usize = 64 * 1024;

/// Number of probes whose time of sending is stored.
const PROBES_REMEMBERED: usize = 8;

/// How often cancelled requests are removed, in probe intervals.
const SWEEP_EVERY: u32 = 25;

/// Longest time between two probes, in probe intervals, also if there are other messages.
const MEASURE_EVERY: u32 = 5;

/// A node that has sent something within this time needs no probe. After [`SUSPECT_AFTER`], it has had a whole probe
/// interval to respond.
const HEARD_JUST_NOW: Duration = SUSPECT_AFTER.saturating_sub(PROBE_INTERVAL);

/// Weight of a new round-trip time in the average, as 1/8 (RFC 6298 §2.3).
const RTT_WEIGHT: u64 = 8;

const QUEUED: u8 = 0;
const SENT: u8 = 1;
const WITHDRAWN: u8 = 2;

type Reply = (Status, Bytes);

struct Call {
    service: Service,
    body: Bytes,
    progress: Arc<AtomicU8>,
    reply: oneshot::Sender<Reply>,
    permit: OwnedSemaphorePermit,
}

/// A sent request without a response. Counts for the limit.
struct Pending {
    reply: oneshot::Sender<Reply>,
    _permit: OwnedSemaphorePermit,
}

/// Client of a control connection.
#[derive(Clone)]
pub(crate) struct ControlClient {
    node: NodeId,
    queue: mpsc::Sender<Call>,
    budget: Arc<Semaphore>,
}

impl ControlClient {
    /// Sends a request, and waits for the response. `asked` is the start of the wait, `reason` returns why the
    /// connection has failed.
    pub(crate) async fn request(
        &self,
        service: Service,
        body: Bytes,
        asked: Instant,
        limit: Duration,
        reason: impl FnOnce() -> String,
    ) -> Result<Bytes, PeerError> {
        let node = self.node;
        let share = u32::try_from(body.len() / 1024 + 1).unwrap_or(u32::MAX);
        let permit = self
            .budget
            .clone()
            .try_acquire_many_owned(share)
            .map_err(|_| PeerError::Busy { node, limit: "64 MiB of requests without a response" })?;
        let progress = Arc::new(AtomicU8::new(QUEUED));
        let (reply, answer) = oneshot::channel();
        let call = Call { service, body, progress: progress.clone(), reply, permit };
        match self.queue.try_send(call) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                return Err(PeerError::Busy { node, limit: "1024 requests waiting to be sent" });
            }
            Err(mpsc::error::TrySendError::Closed(_)) => {
                return Err(PeerError::Unreachable { node, reason: reason() });
            }
        }
        let answer = timeout_at(asked + limit, answer).await;
        if let Ok(Ok((status, body))) = answer {
            return verdict(node, status, body);
        }
        // The caller can cancel the request until it is being sent.
        let withdrawn =
            progress.compare_exchange(QUEUED, WITHDRAWN, Ordering::AcqRel, Ordering::Acquire).is_ok();
        Err(match answer {
            Err(_) => PeerError::Timeout { node, after: limit, sent: !withdrawn },
            Ok(_) if withdrawn => PeerError::Unreachable { node, reason: reason() },
            Ok(_) => PeerError::Lost { node, reason: reason() },
        })
    }
}

/// Converts a response for the caller.
pub(crate) fn verdict(node: NodeId, status: Status, body: Bytes) -> Result<Bytes, PeerError> {
    match status {
        Status::Done => Ok(body),
        Status::Refused => Err(PeerError::Refused { node, refusal: crate::Refusal::decode(&body) }),
        Status::NotTaken => {
            Err(PeerError::NotTaken { node, message: String::from_utf8_lossy(&body).into_owned() })
        }
    }
}

/// State for the task of the connection. Dropping it fails all open requests.
pub(crate) struct ControlConnection {
    queue: mpsc::Receiver<Call>,
    pending: Mutex<HashMap<u32, Pending>>,
    probes: Mutex<Probes>,
    urgent: Urgent,
    next_id: AtomicU32,
}

struct Probes {
    sent: VecDeque<(u32, Instant)>,
    heard: Instant,
    /// A probe was sent since then.
    asked: bool,
}

/// The next step in the check of another node.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Nothing,
    Probe,
    Suspect,
}

/// `silence` is the time since the last message, `asked` whether there was a probe since then. `due` is when the next
/// round-trip time should be measured.
fn step(silence: Duration, asked: bool, rtt: Duration, due: bool) -> Step {
    if asked && silence >= SUSPECT_AFTER + rtt {
        Step::Suspect
    } else if due || silence >= HEARD_JUST_NOW {
        Step::Probe
    } else {
        Step::Nothing
    }
}

impl ControlConnection {
    /// A connection and its client.
    pub(crate) fn new(node: NodeId) -> (ControlClient, Self) {
        let (sender, queue) = mpsc::channel(QUEUE);
        let client = ControlClient { node, queue: sender, budget: Arc::new(Semaphore::new(BUDGET_KIB)) };
        let probes = Mutex::new(Probes { sent: VecDeque::new(), heard: Instant::now(), asked: false });
        let pending = Mutex::default();
        let urgent = Urgent::default();
        let next_id = AtomicU32::new(1);
        (client, Self { queue, pending, probes, urgent, next_id })
    }

    /// Runs the connection until it fails or the other node does not respond to probes. Returns the reason. `rtt`
    /// receives the smoothed round-trip time in nanoseconds.
    pub(crate) async fn run(
        &mut self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin,
        rtt: &AtomicU64,
    ) -> String {
        let Self { queue, pending, probes, urgent, next_id } = self;
        let (reader, writer) = tokio::io::split(stream);
        // Probes detect a failure much earlier.
        let idle = SUSPECT_AFTER * 10;
        let read = read_frames(reader, idle, |message| take(message, pending, probes, rtt));
        let write = write_frames(writer, queue, urgent, |call| prepare(call, pending, next_id));
        // Processes received data before it checks for a timeout.
        tokio::select! {
            biased;
            reason = read => reason,
            reason = write => reason,
            reason = probe(pending, probes, urgent, rtt) => reason,
        }
    }
}

fn prepare(call: Call, pending: &Mutex<HashMap<u32, Pending>>, next_id: &AtomicU32) -> Option<Message> {
    let Call { service, body, progress, reply, permit } = call;
    progress.compare_exchange(QUEUED, SENT, Ordering::AcqRel, Ordering::Acquire).ok()?;
    let id = next_id.fetch_add(1, Ordering::Relaxed);
    pending.lock().insert(id, Pending { reply, _permit: permit });
    Some(Message { kind: Kind::Request, tag: service as u8, id, body })
}

fn take(
    message: Message,
    pending: &Mutex<HashMap<u32, Pending>>,
    probes: &Mutex<Probes>,
    rtt: &AtomicU64,
) -> Result<(), String> {
    let now = Instant::now();
    {
        let mut probes = probes.lock();
        (probes.heard, probes.asked) = (now, false);
    }
    match message.kind {
        Kind::Response => {
            let status = Status::from_tag(message.tag).ok_or("the other node sent an unknown status")?;
            // A missing entry belongs to a cancelled request.
            if let Some(call) = pending.lock().remove(&message.id) {
                let _ = call.reply.send((status, message.body));
            }
            Ok(())
        }
        Kind::Pong => {
            let mut probes = probes.lock();
            while let Some((id, sent)) = probes.sent.pop_front() {
                if id == message.id {
                    smooth(rtt, now - sent);
                    break;
                }
            }
            Ok(())
        }
        Kind::Request | Kind::Ping => Err("the other node sent a request instead of a response".to_owned()),
    }
}

fn smooth(average: &AtomicU64, sample: Duration) {
    let sample = u64::try_from(sample.as_nanos()).unwrap_or(u64::MAX).max(1);
    let before = average.load(Ordering::Relaxed);
    let after = if before == 0 { sample } else { before - before / RTT_WEIGHT + sample / RTT_WEIGHT };
    average.store(after, Ordering::Relaxed);
}

/// Sends probes. Ends after a timeout.
async fn probe(
    pending: &Mutex<HashMap<u32, Pending>>,
    probes: &Mutex<Probes>,
    urgent: &Urgent,
    rtt: &AtomicU64,
) -> String {
    let mut ticks = interval_at(next_beat(PROBE_INTERVAL).into(), PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut last = Instant::now();
    let mut ticked = 0_u32;
    let mut count = 0_u32;
    loop {
        ticks.tick().await;
        let now = Instant::now();
        let late = (now - last).saturating_sub(PROBE_INTERVAL);
        last = now;
        ticked = ticked.wrapping_add(1);
        if ticked.is_multiple_of(SWEEP_EVERY) {
            pending.lock().retain(|_, call| !call.reply.is_closed());
        }
        {
            let mut probes = probes.lock();
            // If this program itself was blocked, missing messages have no meaning.
            probes.heard += late;
            let silence = now.saturating_duration_since(probes.heard);
            let rtt = Duration::from_nanos(rtt.load(Ordering::Relaxed));
            match step(silence, probes.asked, rtt, ticked.is_multiple_of(MEASURE_EVERY)) {
                Step::Suspect => return format!("it has not responded to probes for {silence:?}"),
                Step::Nothing => continue,
                Step::Probe => {}
            }
            count = count.wrapping_add(1);
            if probes.sent.len() >= PROBES_REMEMBERED {
                probes.sent.pop_front();
            }
            probes.sent.push_back((count, now));
            probes.asked = true;
        }
        urgent.set(Kind::Ping, count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_response_to_a_probe_is_suspect() {
        let cases = [
            // Milliseconds without a message, probe sent, round-trip time in milliseconds, measurement due.
            (0, false, 1, false, Step::Nothing),
            (99, false, 1, false, Step::Nothing),
            (10, false, 1, true, Step::Probe),
            (100, false, 1, false, Step::Probe),
            (299, true, 0, false, Step::Probe),
            (300, true, 0, false, Step::Suspect),
            (300, true, 1, false, Step::Probe),
            (499, true, 200, false, Step::Probe),
            (500, true, 200, true, Step::Suspect),
            // There was no probe, because this program itself was slow.
            (5000, false, 1, false, Step::Probe),
        ];
        for (silence, asked, rtt, due, expected) in cases {
            let ms = Duration::from_millis;
            let got = step(ms(silence), asked, ms(rtt), due);
            assert_eq!(got, expected, "{silence} ms, probe sent: {asked}, rtt {rtt} ms, due: {due}");
        }
    }

    #[test]
    fn a_failed_node_is_suspect_within_half_a_second() {
        // Milliseconds between the last probe time and the failure, and between the last message and the failure.
        for failed in 0..200_u64 {
            let mut asked = false;
            let mut beat = 0;
            let detected = loop {
                beat += 200;
                match step(Duration::from_millis(beat - failed), asked, Duration::ZERO, false) {
                    Step::Suspect => break beat - failed,
                    Step::Probe => asked = true,
                    Step::Nothing => {}
                }
            };
            assert!((300..=500).contains(&detected), "failed at {failed} ms, detected after {detected} ms");
        }
    }
}
