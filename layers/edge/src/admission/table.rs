//! Counts the connections of clients, and closes the longest idle one at a limit.
//!
//! A request must not need the lock of the table. So the queue of idle connections is not exact: a connection keeps its position when it
//! is used again. Only the search for a connection to close corrects positions, and removes connections that are in use. Those return to
//! the queue when their last request ends.
//!
//! A connection is closed in order, so that its last response arrives. It no longer counts for the limits during that time.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use pangolin_host::{connections::client_network, refusals::LimitRefusal};
use parking_lot::Mutex;

use super::Peer;
use crate::{
    connection::Activity,
    counters::{Counters, bump},
};

/// Connections that are being closed can add one of this many parts to the limit. Beyond that, the oldest is reset.
const CLOSING_PARTS: usize = 8;
const CLOSING_MIN: usize = 16;

/// A time before which a connection can't be closed, and its number.
type Position = (Instant, u64);

/// The limit at which all connections are in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Full {
    Total,
    Address(IpAddr),
}

pub(super) struct ConnectionTable {
    pub(super) limit: usize,
    pub(super) per_address: usize,
    counters: Arc<Counters>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_number: u64,
    /// The connections that count for the limits.
    counted: HashMap<u64, Entry>,
    idle: BTreeSet<Position>,
    by_source: HashMap<IpAddr, Source>,
    /// The oldest first.
    closing: VecDeque<Entry>,
}

#[derive(Default)]
struct Source {
    count: usize,
    idle: BTreeSet<Position>,
}

struct Entry {
    number: u64,
    source: IpAddr,
    activity: Arc<Activity>,
    /// Its time in the queues of idle connections.
    queued: Option<Instant>,
}

impl State {
    fn insert(&mut self, mut entry: Entry) {
        // The flag is cleared first. If a request ends after the next line, it finds the flag cleared and calls `IdleQueue::join`.
        entry.activity.queue().has_position.store(false, SeqCst);
        entry.queued = entry.activity.replaceable_at();
        let source = self.by_source.entry(entry.source).or_default();
        source.count += 1;
        if let Some(at) = entry.queued {
            // The first request can end before this time, so it must correct the position.
            entry.activity.queue().has_position.store(at <= Instant::now(), SeqCst);
            source.idle.insert((at, entry.number));
            self.idle.insert((at, entry.number));
        }
        self.counted.insert(entry.number, entry);
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.counted.remove(&number)?;
        let source = self.by_source.get_mut(&entry.source)?;
        if let Some(at) = entry.queued {
            source.idle.remove(&(at, number));
            self.idle.remove(&(at, number));
        }
        source.count -= 1;
        if source.count == 0 {
            self.by_source.remove(&entry.source);
        }
        Some(entry)
    }

    /// Removes one of the oldest connections that are being closed, if possible one whose client has its whole response.
    fn remove_closing(&mut self) -> Option<Entry> {
        let mut oldest = self.closing.iter().take(CLOSING_MIN);
        let index = oldest.position(|entry| !entry.activity.might_have_unread(Duration::MAX));
        self.closing.remove(index.unwrap_or(0))
    }

    /// Removes the connection that has been idle longest, among those of one source or among all.
    fn remove_idle(&mut self, source: Option<IpAddr>, now: Instant) -> Option<Entry> {
        loop {
            let queue = match source {
                Some(source) => &self.by_source.get(&source)?.idle,
                None => &self.idle,
            };
            let &(queued, number) = queue.first().filter(|(at, _)| *at <= now)?;
            let entry = self.remove(number)?;
            if entry.activity.replaceable_at().is_some_and(|actual| actual <= queued) {
                return Some(entry);
            }
            self.insert(entry);
        }
    }
}

impl ConnectionTable {
    pub(super) fn new(limit: usize, per_address: usize, counters: &Arc<Counters>) -> Arc<Self> {
        Arc::new(Self { limit, per_address, counters: Arc::clone(counters), state: Mutex::default() })
    }

    /// Counts a connection. At a limit, it replaces an idle one.
    pub(super) fn admit(self: &Arc<Self>, peer: Peer) -> Result<ClientPermit, Full> {
        self.admit_at(peer, Instant::now())
    }

    fn admit_at(self: &Arc<Self>, peer: Peer, now: Instant) -> Result<ClientPermit, Full> {
        let (address, per_address) = match peer {
            Peer::Client(address) => (address, self.per_address),
            Peer::Proxy(address) => (address, usize::MAX),
        };
        let source = client_network(address);
        let mut state = self.state.lock();
        while state.by_source.get(&source).is_some_and(|known| known.count >= per_address) {
            let idle = state.remove_idle(Some(source), now).ok_or(Full::Address(address))?;
            self.close(&mut state, idle);
        }
        while state.counted.len() >= self.limit {
            let idle = state.remove_idle(None, now).ok_or(Full::Total)?;
            self.close(&mut state, idle);
        }
        let number = state.next_number;
        state.next_number += 1;
        let queue = IdleQueue { table: Some(Arc::clone(self)), number, has_position: AtomicBool::new(false) };
        let activity = Arc::new(Activity::new(Instant::now(), queue));
        state.insert(Entry { number, source, activity: Arc::clone(&activity), queued: None });
        Ok(ClientPermit { source, activity, refusal: None })
    }

    pub(super) fn close_longest_idle(&self) {
        let mut state = self.state.lock();
        if let Some(idle) = state.remove_idle(None, Instant::now()) {
            self.close(&mut state, idle);
        }
    }

    fn close(&self, state: &mut State, idle: Entry) {
        bump(&self.counters.replaced_connections);
        idle.activity.retire();
        state.closing.push_back(idle);
        if state.closing.len() > (self.limit / CLOSING_PARTS).max(CLOSING_MIN)
            && let Some(oldest) = state.remove_closing()
        {
            if oldest.activity.running() == 0 {
                oldest.activity.abort();
            } else {
                // A request has arrived in the meantime.
                state.insert(oldest);
            }
        }
    }

    /// Returns the number of connections, with those that are being closed.
    pub(super) fn open(&self) -> usize {
        let state = self.state.lock();
        state.counted.len() + state.closing.len()
    }
}

/// The link from a connection to the queue of idle connections.
#[derive(Default)]
pub(crate) struct IdleQueue {
    table: Option<Arc<ConnectionTable>>,
    number: u64,
    /// Whether it has a position there that is not too late.
    has_position: AtomicBool,
}

impl IdleQueue {
    /// Ensures that the connection is in the queue. Call it after its last open request has ended.
    pub(crate) fn join(&self) {
        if !self.has_position.load(SeqCst)
            && let Some(table) = &self.table
        {
            let mut state = table.state.lock();
            if let Some(entry) = state.remove(self.number) {
                state.insert(entry);
            }
        }
    }

    fn leave_table(&self) {
        let Some(table) = &self.table else { return };
        let mut state = table.state.lock();
        if state.remove(self.number).is_none()
            && let Some(index) = state.closing.iter().position(|entry| entry.number == self.number)
        {
            state.closing.remove(index);
        }
    }
}

/// One accepted connection. It is counted until this is dropped. Its owner must end it when its [`Activity`] is retired or aborted.
pub(crate) struct ClientPermit {
    source: IpAddr,
    activity: Arc<Activity>,
    /// Why it is only for the control host.
    refusal: Option<LimitRefusal>,
}

impl ClientPermit {
    pub(super) fn only_for_control_host(mut self, refusal: LimitRefusal) -> Self {
        self.refusal = Some(refusal);
        self
    }

    /// Returns the client address for limits: an IPv4 address or an IPv6 /64.
    pub(crate) fn source(&self) -> IpAddr {
        self.source
    }

    pub(crate) fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    /// Marks the connection as in use until its end, as for a WebSocket or a port. It is then never closed to make room.
    pub(crate) fn begin_session(&self) {
        self.activity.begin();
    }

    /// Returns whether it can lead to other hosts than the control host. If not, the refusal is recorded.
    #[must_use]
    pub(crate) fn admit_to_application(&self) -> bool {
        let Some(refusal) = self.refusal else { return true };
        refusal.record();
        false
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        self.activity.queue().leave_table();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn table(limit: usize, per_address: usize) -> Arc<ConnectionTable> {
        ConnectionTable::new(limit, per_address, &Arc::default())
    }

    fn client(number: u8) -> Peer {
        Peer::Client([192, 0, 2, number].into())
    }

    /// Serves a request. Times of connections have whole milliseconds, so it then waits for the next ones.
    fn serve_request(permit: &ClientPermit) {
        permit.activity.begin();
        permit.activity.end();
        std::thread::sleep(Duration::from_millis(3));
    }

    fn is_retired(permit: &ClientPermit) -> bool {
        permit.activity.retired().now_or_never().is_some()
    }

    #[test]
    fn the_longest_idle_connection_makes_room_and_one_in_use_never_does() {
        let table = table(3, 3);
        let permits = [1, 2, 3].map(|number| table.admit(client(number)).unwrap());
        for index in [0, 1, 2, 1] {
            serve_request(&permits[index]);
        }
        permits[0].activity.begin();
        let mut sessions = Vec::new();
        for expected in [[false, false, true], [false, true, false]] {
            let session = table.admit(client(4)).unwrap();
            session.begin_session();
            sessions.push(session);
            assert_eq!(permits.each_ref().map(is_retired), expected);
        }
        let later = Instant::now() + Duration::from_secs(3600);
        assert_eq!(table.admit_at(client(5), later).err(), Some(Full::Total));
        permits[0].activity.end();
        let last = table.admit(client(5)).unwrap();
        assert!(is_retired(&permits[0]));

        drop((permits, sessions, last));
        let state = table.state.lock();
        assert!(state.counted.is_empty() && state.closing.is_empty());
        assert!(state.idle.is_empty() && state.by_source.is_empty());
    }

    #[test]
    fn a_new_connection_has_time_for_its_first_request() {
        let table = table(1, 1);
        let start = Instant::now();
        let silent = table.admit(client(1)).unwrap();
        assert_eq!(table.admit_at(client(2), start).err(), Some(Full::Total));
        assert!(table.admit_at(client(2), Instant::now() + Duration::from_secs(60)).is_ok());
        assert!(is_retired(&silent));
    }

    #[test]
    fn an_address_at_its_limit_replaces_only_its_own_connections() {
        let table = table(10, 1);
        let permits = [1, 2].map(|number| table.admit(client(number)).unwrap());
        permits.iter().for_each(serve_request);
        let own = table.admit(client(2)).unwrap();
        assert_eq!(permits.each_ref().map(is_retired), [false, true]);
        own.begin_session();
        let address = IpAddr::from([192, 0, 2, 2]);
        assert_eq!(table.admit(client(2)).err(), Some(Full::Address(address)));
        assert!(table.admit(Peer::Proxy(address)).is_ok());
    }

    #[test]
    fn connections_that_do_not_close_are_reset_unless_they_have_a_request() {
        let table = table(2, 2);
        let mut permits: Vec<ClientPermit> = Vec::new();
        for index in 0..2 * CLOSING_MIN {
            permits.push(table.admit(client(1)).unwrap());
            serve_request(&permits[index]);
            if index == 2 {
                permits[0].begin_session();
            }
            assert!(table.open() <= 2 + CLOSING_MIN);
        }
        let is_reset = |index: usize| permits[index].activity.aborted().now_or_never().is_some();
        assert_eq!([0, 1].map(is_reset), [false, true]);
    }
}
