//! UDP sessions on the ports of an interface. There is one for each port and remote address, until it has been idle for
//! some time, or a new one replaces it at the limit.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use pangolin_host::udp_flows::{UdpLimiter, UdpPermit};
use parking_lot::Mutex;
use tokio::net::UdpSocket;

use crate::{
    datagram::{self, QueueReceiver, QueueSender},
    site_udp_limit,
    stack::UDP_IDLE,
};

/// Number of datagrams that can wait to be read. Others are dropped.
const QUEUE: usize = 128;
/// Sessions use at most one of this many parts of the open files. The rest is for connections, which need two each.
const DESCRIPTOR_PARTS: u64 = 4;

/// A local port and the remote address.
type Ends = (u16, SocketAddr);

struct Session {
    inbound: QueueSender,
    last_used: Arc<AtomicU64>,
}

/// The sessions of all ports. A cheap handle.
#[derive(Clone)]
pub(super) struct Sessions {
    start: Instant,
    all: Arc<Mutex<HashMap<Ends, Session>>>,
    limiter: Arc<UdpLimiter>,
}

impl Sessions {
    pub(super) fn new() -> Self {
        Self { start: Instant::now(), all: Arc::default(), limiter: Arc::default() }
    }

    fn millis(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.start).as_millis()).unwrap_or(u64::MAX)
    }

    /// Passes a received datagram to its session. Returns a new session if there was none, unless too many are in use.
    pub(super) fn input(
        &self,
        socket: &Arc<UdpSocket>,
        port: u16,
        from: SocketAddr,
        payload: &[u8],
    ) -> Option<PortDatagrams> {
        let now = self.millis(Instant::now());
        let mut all = self.all.lock();
        if let Some(session) = all.get(&(port, from)) {
            session.last_used.store(now, Ordering::Relaxed);
            session.inbound.push(Bytes::copy_from_slice(payload));
            return None;
        }
        let permit = site_udp_limit::admit(&self.limiter, from.ip(), DESCRIPTOR_PARTS)?;
        let (inbound, queue) = datagram::queue(QUEUE);
        let last_used = Arc::new(AtomicU64::new(now));
        inbound.push(Bytes::copy_from_slice(payload));
        all.insert((port, from), Session { inbound, last_used: Arc::clone(&last_used) });
        Some(PortDatagrams {
            ends: (port, from),
            socket: Arc::clone(socket),
            queue,
            last_used,
            permit,
            sessions: self.clone(),
        })
    }

    /// Removes the sessions that have been idle for too long at `now`.
    pub(super) fn sweep(&self, now: Instant) {
        let now = self.millis(now);
        let idle = u64::try_from(UDP_IDLE.as_millis()).unwrap_or(u64::MAX);
        self.all
            .lock()
            .retain(|_, session| now.saturating_sub(session.last_used.load(Ordering::Relaxed)) < idle);
    }

    /// Removes all sessions.
    pub(super) fn clear(&self) {
        self.all.lock().clear();
    }
}

/// A UDP session. Dropping it ends the session.
pub(crate) struct PortDatagrams {
    ends: Ends,
    socket: Arc<UdpSocket>,
    queue: QueueReceiver,
    last_used: Arc<AtomicU64>,
    permit: UdpPermit,
    sessions: Sessions,
}

impl PortDatagrams {
    pub(crate) async fn send(&self, payload: &[u8]) -> io::Result<()> {
        self.last_used.store(self.sessions.millis(Instant::now()), Ordering::Relaxed);
        self.permit.note_response();
        self.socket.send_to(payload, self.ends.1).await.map(drop)
    }

    /// Waits for the next datagram. Fails with `TimedOut` after the session has ended.
    pub(crate) async fn next(&self) -> io::Result<Bytes> {
        let datagram = tokio::select! {
            biased;
            () = self.permit.replaced() => None,
            datagram = self.queue.next() => datagram,
        };
        datagram.inspect(|_| self.permit.note_request()).ok_or_else(|| io::ErrorKind::TimedOut.into())
    }
}

impl Drop for PortDatagrams {
    fn drop(&mut self) {
        let mut all = self.sessions.all.lock();
        if all.get(&self.ends).is_some_and(|session| Arc::ptr_eq(&session.last_used, &self.last_used)) {
            all.remove(&self.ends);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_session_exchanges_datagrams_until_it_is_idle() {
        let bind = async || Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let port = bind().await;
        let visitor = bind().await;
        let from = visitor.local_addr().unwrap();
        let sessions = Sessions::new();
        let session = sessions.input(&port, 7, from, b"one").expect("a new session");
        assert!(sessions.input(&port, 7, from, b"two").is_none(), "the session exists already");
        let other = sessions.input(&port, 8, from, b"other").expect("a session on another port");
        let mut buffer = [0; 16];
        for expected in [&b"one"[..], b"two"] {
            assert_eq!(session.next().await.unwrap(), expected);
        }
        session.send(b"answer").await.unwrap();
        assert_eq!(visitor.recv(&mut buffer).await.unwrap(), 6);
        drop(other);
        assert_eq!(sessions.all.lock().len(), 1);
        sessions.sweep(Instant::now());
        assert_eq!(sessions.all.lock().len(), 1, "in use");
        sessions.sweep(Instant::now() + UDP_IDLE + Duration::from_secs(1));
        let ended = session.next().await.unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::TimedOut);
    }
}
