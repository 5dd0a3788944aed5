//! UDP sessions of the in-process stack. There is one for each pair of addresses and ports, until it has been idle for
//! some time, or a new one replaces it at the limit.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use pangolin_host::udp_flows::UdpPermit;

use super::{Accepted, MAX_UDP_SESSIONS, Stack, UDP_IDLE};
use crate::{
    datagram::{self, QueueReceiver, QueueSender},
    packet::FlowKey,
};

/// Number of datagrams that can wait to be read. Others are dropped.
const QUEUE: usize = 128;
/// Accepted sessions use at most one of this many parts of the open files. A connector needs a socket for each, and the rest is
/// for its connections.
const DESCRIPTOR_PARTS: u64 = 2;

/// One end of a session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Local,
    Remote,
}

pub(super) struct Session {
    inbound: QueueSender,
    last_used: Arc<AtomicU64>,
}

impl Stack {
    fn millis(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.0.start).as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn udp_input(&self, key: FlowKey, payload: &[u8]) {
        let now = self.millis(Instant::now());
        if let Some(session) = self.0.udp.lock().get(&key) {
            session.last_used.store(now, Ordering::Relaxed);
            session.inbound.push(Bytes::copy_from_slice(payload));
            return;
        }
        if !self.is_gateway() && !self.0.ports.read().udp.contains(&key.local.port()) {
            return;
        }
        let Ok(slot) = self.0.accept.try_reserve() else { return };
        let Some(flow) = self.udp_session(key, Side::Remote) else { return };
        if let Some(session) = self.0.udp.lock().get(&key) {
            session.inbound.push(Bytes::copy_from_slice(payload));
        }
        slot.send(Accepted::Udp(key, flow));
    }

    /// Creates a session; none if too many are in use, or it exists already.
    pub(super) fn udp_session(&self, key: FlowKey, opener: Side) -> Option<UdpFlow> {
        let (inbound, queue) = datagram::queue(QUEUE);
        let last_used = Arc::new(AtomicU64::new(self.millis(Instant::now())));
        let mut sessions = self.0.udp.lock();
        if self.0.closed.is_cancelled() || sessions.contains_key(&key) {
            return None;
        }
        let remote = (*key.remote.ip()).into();
        let permit = if opener == Side::Remote && !self.is_gateway() {
            crate::site_udp_limit::admit(&self.0.udp_limiter, remote, DESCRIPTOR_PARTS)?
        } else {
            self.0.udp_limiter.admit(remote, MAX_UDP_SESSIONS, MAX_UDP_SESSIONS)?
        };
        sessions.insert(key, Session { inbound, last_used: last_used.clone() });
        Some(UdpFlow { key, stack: self.clone(), queue, last_used, opener, permit })
    }

    /// Removes the sessions that have been idle for too long at `now`.
    pub(super) fn sweep(&self, now: Instant) {
        let now = self.millis(now);
        let idle = u64::try_from(UDP_IDLE.as_millis()).unwrap_or(u64::MAX);
        self.0
            .udp
            .lock()
            .retain(|_, session| now.saturating_sub(session.last_used.load(Ordering::Relaxed)) < idle);
    }
}

/// A UDP session. Dropping it ends the session.
pub(crate) struct UdpFlow {
    key: FlowKey,
    stack: Stack,
    queue: QueueReceiver,
    last_used: Arc<AtomicU64>,
    /// The side that has sent the first datagram.
    opener: Side,
    permit: UdpPermit,
}

impl UdpFlow {
    fn note_datagram_of(&self, sender: Side) {
        if sender == self.opener { self.permit.note_request() } else { self.permit.note_response() }
    }

    pub(crate) fn send(&self, payload: &[u8]) -> io::Result<()> {
        if self.stack.0.closed.is_cancelled() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        self.last_used.store(self.stack.millis(Instant::now()), Ordering::Relaxed);
        self.note_datagram_of(Side::Local);
        // If the queue is full, the datagram is lost, as on any network.
        self.stack.send_udp_from(self.key.local, self.key.remote, payload);
        Ok(())
    }

    /// Reports that the port is closed.
    pub(crate) fn refuse(&self) {
        self.stack.send(crate::packet::port_unreachable(self.key));
    }

    /// Waits for the next datagram. Fails with `TimedOut` if the session was idle for too long, or was replaced.
    pub(crate) async fn next(&self) -> io::Result<Bytes> {
        let datagram = tokio::select! {
            biased;
            () = self.permit.replaced() => None,
            datagram = self.queue.next() => datagram,
        };
        datagram.inspect(|_| self.note_datagram_of(Side::Remote)).ok_or_else(|| {
            let closed = self.stack.0.closed.is_cancelled();
            io::Error::from(if closed { io::ErrorKind::NotConnected } else { io::ErrorKind::TimedOut })
        })
    }
}

impl Drop for UdpFlow {
    fn drop(&mut self) {
        let mut sessions = self.stack.0.udp.lock();
        if sessions.get(&self.key).is_some_and(|session| Arc::ptr_eq(&session.last_used, &self.last_used)) {
            sessions.remove(&self.key);
        }
    }
}
