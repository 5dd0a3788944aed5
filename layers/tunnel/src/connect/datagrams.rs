//! UDP sessions with a target that might have several addresses.
//!
//! UDP has no handshake, so the first datagram takes its place: it is repeated to one address after the other until one
//! responds. The session then uses only that address. Before that, other datagrams go only to the first address that
//! has not refused, because some targets never respond and must not get everything twice.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    vec,
};

use bytes::Bytes;
use futures_util::future::select_all;
use nix::errno::Errno;
use parking_lot::Mutex;
use tokio::{
    net::UdpSocket,
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{ATTEMPT_DELAY, attempt_order, no_address};
use crate::datagram::receive;

/// A UDP session with a target in the network of this host.
pub struct TargetDatagrams {
    search: Mutex<Search>,
    /// Wakes the receiver when a sender has changed the search.
    changed: Notify,
}

/// The search for an address that responds.
struct Search {
    /// A socket for each address that was tried and has not refused. The last one always stays.
    sockets: Vec<Arc<UdpSocket>>,
    untried: vec::IntoIter<SocketAddr>,
    /// The first datagram, and when the next address gets it. None if there is no next address.
    next_attempt: Option<(Bytes, Instant)>,
}

impl Search {
    /// Opens a socket for the next usable address, and repeats the first datagram to it.
    fn try_next(&mut self) -> io::Result<()> {
        let first = self.next_attempt.take().map(|(first, _)| first);
        let mut opened = Err(no_address());
        while opened.is_err() {
            let Some(address) = self.untried.next() else { break };
            opened = open(address, first.as_deref());
        }
        self.sockets.push(Arc::new(opened?));
        self.next_attempt = first.filter(|_| self.untried.len() > 0).map(|first| (first, attempt_time()));
        Ok(())
    }

    /// Stops using a socket after an error. Returns false if no other address is left.
    fn replace(&mut self, failed: &Arc<UdpSocket>) -> bool {
        let _ = self.try_next();
        let has_other = self.sockets.iter().any(|socket| !Arc::ptr_eq(socket, failed));
        if has_other {
            self.sockets.retain(|socket| !Arc::ptr_eq(socket, failed));
        }
        has_other
    }
}

impl TargetDatagrams {
    /// Opens a session with a target that has these addresses.
    ///
    /// # Errors
    /// There is no address, or this host has a route to none of them.
    pub fn open(addresses: impl IntoIterator<Item = SocketAddr>) -> io::Result<Self> {
        let untried = attempt_order(addresses).into_iter();
        let mut search = Search { sockets: Vec::new(), untried, next_attempt: None };
        search.try_next()?;
        Ok(Self { search: Mutex::new(search), changed: Notify::new() })
    }

    /// Sends a datagram. It might be lost, as on any network.
    ///
    /// # Errors
    /// The target is not reachable at any address. A closed port is no error, because it might open again.
    pub async fn send(&self, datagram: &[u8]) -> io::Result<()> {
        loop {
            let socket = Arc::clone(&self.search.lock().sockets[0]);
            let sent = socket.send(datagram).await;
            let mut search = self.search.lock();
            match sent {
                Ok(_) => {}
                Err(error) if is_too_big(&error) => {}
                Err(_) if search.replace(&socket) => {
                    self.changed.notify_one();
                    continue;
                }
                Err(error) => return unless_refused(error),
            }
            if search.next_attempt.is_none() && search.untried.len() > 0 {
                search.next_attempt = Some((Bytes::copy_from_slice(datagram), attempt_time()));
                self.changed.notify_one();
            }
            return Ok(());
        }
    }

    /// Waits for the next datagram, and tries further addresses meanwhile. Cancelling it loses nothing.
    ///
    /// # Errors
    /// The same as for [`Self::send`].
    pub async fn next(&self) -> io::Result<Bytes> {
        loop {
            let (sockets, due) = {
                let search = self.search.lock();
                (search.sockets.clone(), search.next_attempt.as_ref().map(|(_, due)| *due))
            };
            let (received, index, _) = tokio::select! {
                biased;
                received = select_all(sockets.iter().map(|socket| Box::pin(receive(socket)))) => received,
                () = self.changed.notified() => continue,
                Some(()) = async { sleep_until(due?).await; Some(()) } => {
                    // If no other address is usable, the session continues with those that it has.
                    let _ = self.search.lock().try_next();
                    continue;
                }
            };
            let mut search = self.search.lock();
            match received {
                Ok(datagram) => {
                    let sockets = vec![Arc::clone(&sockets[index])];
                    *search = Search { sockets, untried: vec::IntoIter::default(), next_attempt: None };
                    return Ok(datagram);
                }
                Err(error) if is_too_big(&error) || search.replace(&sockets[index]) => {}
                Err(error) => unless_refused(error)?,
            }
        }
    }
}

/// Opens a socket for an address, and sends the first datagram if there is one.
fn open(address: SocketAddr, first: Option<&[u8]>) -> io::Result<UdpSocket> {
    let any: SocketAddr = match address {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = std::net::UdpSocket::bind(any)?;
    pangolin_host::descriptors::admit(&socket)?;
    socket.set_nonblocking(true)?;
    socket.connect(address)?;
    if let Some(first) = first {
        socket.send(first)?;
    }
    UdpSocket::from_std(socket)
}

fn attempt_time() -> Instant {
    Instant::now() + ATTEMPT_DELAY
}

/// Whether a router has reported a smaller MTU. The kernel then fragments later datagrams accordingly.
fn is_too_big(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::EMSGSIZE as i32)
}

fn unless_refused(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::ConnectionRefused { Ok(()) } else { Err(error) }
}
