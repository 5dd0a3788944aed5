//! Limits UDP flows. Nothing signals the end of one, so at a limit a new flow replaces the one that has been idle longest.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::connections::client_network;

/// A flow without a response can be replaced after this idle time, which is the usual timeout of a resolver.
const UNANSWERED_IDLE: Duration = Duration::from_secs(5);
/// The same for a flow with one request and its response, such as a lookup. A client that continues does so within a round trip.
const ANSWERED_IDLE: Duration = Duration::from_secs(1);
/// The same for a flow that has continued. Keepalives are more frequent, so a flood of new flows can't replace a call or a VPN.
const SESSION_IDLE: Duration = Duration::from_secs(30);

/// Limits the number of UDP flows, in total and for each source.
#[derive(Debug, Default)]
pub struct UdpLimiter(Mutex<Table>);

/// The time from which a flow might be replaceable, and its number. Datagrams don't update it, so that they need no shared lock.
type Position = (Instant, u64);

#[derive(Debug, Default)]
struct Table {
    next_number: u64,
    flows: HashMap<u64, Entry>,
    all: BTreeSet<Position>,
    by_source: HashMap<IpAddr, BTreeSet<Position>>,
}

#[derive(Debug)]
struct Entry {
    flow: Arc<Flow>,
    source: IpAddr,
    due: Instant,
}

#[derive(Debug)]
struct Flow {
    activity: Mutex<Activity>,
    is_replaced: AtomicBool,
    replaced: Notify,
}

#[derive(Clone, Copy, Debug)]
struct Activity {
    stage: Stage,
    last: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Unanswered,
    Answered,
    Session,
}

impl Activity {
    fn replaceable_at(self) -> Instant {
        self.last
            + match self.stage {
                Stage::Unanswered => UNANSWERED_IDLE,
                Stage::Answered => ANSWERED_IDLE,
                Stage::Session => SESSION_IDLE,
            }
    }
}

impl Table {
    fn insert(&mut self, number: u64, entry: Entry) {
        self.all.insert((entry.due, number));
        self.by_source.entry(entry.source).or_default().insert((entry.due, number));
        self.flows.insert(number, entry);
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.flows.remove(&number)?;
        self.all.remove(&(entry.due, number));
        let of_source = self.by_source.get_mut(&entry.source)?;
        of_source.remove(&(entry.due, number));
        if of_source.is_empty() {
            self.by_source.remove(&entry.source);
        }
        Some(entry)
    }

    /// Removes the flow that has been replaceable longest, among those of one source or among all.
    fn remove_idle(&mut self, source: Option<IpAddr>, now: Instant) -> Option<Entry> {
        loop {
            let positions = match source {
                Some(source) => self.by_source.get(&source)?,
                None => &self.all,
            };
            let &(due, number) = positions.first().filter(|(due, _)| *due <= now)?;
            let entry = self.remove(number)?;
            let actual = entry.flow.activity.lock().replaceable_at();
            if actual <= due {
                return Some(entry);
            }
            self.insert(number, Entry { due: actual, ..entry });
        }
    }
}

impl UdpLimiter {
    /// Counts a flow. At a limit, it replaces an idle one. Returns `None` if all that count for this limit are in use.
    pub fn admit(self: &Arc<Self>, address: IpAddr, total: usize, per_source: usize) -> Option<UdpPermit> {
        let source = client_network(address);
        let now = Instant::now();
        let mut table = self.0.lock();
        let is_source_full = table.by_source.get(&source).map_or(0, BTreeSet::len) >= per_source;
        if is_source_full || table.flows.len() >= total {
            let idle = table.remove_idle(is_source_full.then_some(source), now)?;
            idle.flow.is_replaced.store(true, SeqCst);
            idle.flow.replaced.notify_waiters();
        }
        let flow = Arc::new(Flow {
            activity: Mutex::new(Activity { stage: Stage::Unanswered, last: now }),
            is_replaced: AtomicBool::new(false),
            replaced: Notify::new(),
        });
        let number = table.next_number;
        table.next_number += 1;
        table.insert(number, Entry { flow: Arc::clone(&flow), source, due: now + ANSWERED_IDLE });
        Some(UdpPermit { limiter: Arc::clone(self), number, flow })
    }
}

/// One UDP flow. It is counted until this is dropped, or until another flow replaces it. Its owner must then end it.
#[derive(Debug)]
pub struct UdpPermit {
    limiter: Arc<UdpLimiter>,
    number: u64,
    flow: Arc<Flow>,
}

impl UdpPermit {
    /// Records a datagram from the side that has started the flow.
    pub fn note_request(&self) {
        self.note(Stage::Answered, Stage::Session);
    }

    /// Records a datagram from the other side.
    pub fn note_response(&self) {
        self.note(Stage::Unanswered, Stage::Answered);
    }

    fn note(&self, from: Stage, to: Stage) {
        let mut activity = self.flow.activity.lock();
        activity.last = Instant::now();
        if activity.stage == from {
            activity.stage = to;
        }
    }

    /// Returns whether another flow has replaced this one.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        self.flow.is_replaced.load(SeqCst)
    }

    /// Waits until another flow has replaced this one.
    pub async fn replaced(&self) {
        let notified = self.flow.replaced.notified();
        if !self.is_replaced() {
            notified.await;
        }
    }
}

impl Drop for UdpPermit {
    fn drop(&mut self) {
        self.limiter.0.lock().remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    fn source(number: u8) -> IpAddr {
        [192, 0, 2, number].into()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flow_is_replaced_only_after_the_idle_time_of_its_stage() {
        let request: fn(&UdpPermit) = UdpPermit::note_request;
        let response: fn(&UdpPermit) = UdpPermit::note_response;
        for (datagrams, idle) in [
            (vec![request, request], UNANSWERED_IDLE),
            (vec![request, request, response, response], ANSWERED_IDLE),
            (vec![request, response, request], SESSION_IDLE),
        ] {
            let limiter = Arc::<UdpLimiter>::default();
            let old = limiter.admit(source(1), 1, 1).unwrap();
            sleep(Duration::from_secs(40)).await;
            datagrams.iter().for_each(|note| note(&old));
            sleep(idle / 2).await;
            assert!(limiter.admit(source(2), 1, 1).is_none() && !old.is_replaced(), "{idle:?}");
            sleep(idle / 2).await;
            let new = limiter.admit(source(2), 1, 1).unwrap();
            old.replaced().await;
            drop(old);
            assert!(limiter.admit(source(3), 1, 1).is_none(), "the new flow still counts");
            drop(new);
            let table = limiter.0.lock();
            assert!(table.flows.is_empty() && table.all.is_empty() && table.by_source.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_at_its_limit_replaces_its_own_oldest_flow() {
        let limiter = Arc::<UdpLimiter>::default();
        let flows = [1, 2, 2].map(|number| limiter.admit(source(number), 3, 2).unwrap());
        for index in [0, 2, 1] {
            flows[index].note_response();
            sleep(ANSWERED_IDLE).await;
        }
        let _own = limiter.admit(source(2), 3, 2).unwrap();
        assert_eq!(flows.each_ref().map(UdpPermit::is_replaced), [false, false, true]);
        let _other = limiter.admit(source(3), 3, 2).unwrap();
        assert_eq!(flows.each_ref().map(UdpPermit::is_replaced), [true, false, true]);
    }
}
