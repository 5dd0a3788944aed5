//! Receives and queues datagrams of any length, so that a session needs memory only for those that are waiting.

use std::{
    cell::RefCell,
    io,
    os::fd::AsRawFd as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use nix::sys::socket::{MsgFlags, recv};
use tokio::{
    io::Interest,
    net::UdpSocket,
    sync::{Mutex, mpsc},
};

/// Maximum length of a datagram, in bytes: the limit of UDP over IPv4.
pub const DATAGRAM_MAX: usize = 65_507;
/// Length of a buffer for any datagram, also one that arrives over IPv6.
pub(crate) const BUFFER: usize = 65_535;
/// Maximum length of all datagrams in a queue: four of the longest, about as much as a socket stores by default.
const QUEUE_BYTES: usize = 256 << 10;

/// Returns an error unless a datagram has at most [`DATAGRAM_MAX`] bytes.
pub(crate) fn check_length(datagram: &[u8]) -> io::Result<()> {
    if datagram.len() <= DATAGRAM_MAX {
        return Ok(());
    }
    let text = format!("a datagram of {} bytes exceeds the limit of {DATAGRAM_MAX} bytes", datagram.len());
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// Waits for the next datagram of a connected socket. All sockets of a thread share one buffer.
pub(crate) async fn receive(socket: &UdpSocket) -> io::Result<Bytes> {
    thread_local! {
        static SHARED: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER]);
    }
    let read = || {
        SHARED.with_borrow_mut(|buffer| {
            let length = recv(socket.as_raw_fd(), buffer, MsgFlags::empty())?;
            Ok(Bytes::copy_from_slice(&buffer[..length]))
        })
    };
    socket.async_io(Interest::READABLE | Interest::ERROR, read).await
}

/// Creates a queue for at most `count` datagrams. Their total length is also limited.
#[must_use]
pub fn queue(count: usize) -> (QueueSender, QueueReceiver) {
    let (sender, receiver) = mpsc::channel(count);
    let bytes = Arc::<AtomicUsize>::default();
    (
        QueueSender { sender, bytes: Arc::clone(&bytes) },
        QueueReceiver { receiver: Mutex::new(receiver), bytes },
    )
}

/// The sending side of a [`queue`].
pub struct QueueSender {
    sender: mpsc::Sender<Bytes>,
    bytes: Arc<AtomicUsize>,
}

impl QueueSender {
    /// Adds a datagram. If the queue is full, the datagram is lost, as on any network.
    pub fn push(&self, datagram: Bytes) {
        let length = datagram.len();
        let before = self.bytes.fetch_add(length, Ordering::Relaxed);
        if before + length > QUEUE_BYTES || self.sender.try_send(datagram).is_err() {
            self.bytes.fetch_sub(length, Ordering::Relaxed);
        }
    }

    /// Whether the receiver was dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

/// The receiving side of a [`queue`].
pub struct QueueReceiver {
    receiver: Mutex<mpsc::Receiver<Bytes>>,
    bytes: Arc<AtomicUsize>,
}

impl QueueReceiver {
    /// Waits for the next datagram; none after the sender was dropped.
    pub async fn next(&self) -> Option<Bytes> {
        let datagram = self.receiver.lock().await.recv().await?;
        self.bytes.fetch_sub(datagram.len(), Ordering::Relaxed);
        Some(datagram)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_queue_limits_the_number_and_the_total_length_of_datagrams() {
        let (sender, receiver) = queue(10);
        for (length, stored) in [(DATAGRAM_MAX, 4), (0, 10), (1000, 10), (DATAGRAM_MAX, 4)] {
            (0..300).for_each(|_| sender.push(vec![0; length].into()));
            let waiting = std::iter::from_fn(|| receiver.next().now_or_never().flatten());
            assert_eq!(waiting.count(), stored, "datagrams of {length} bytes");
        }
    }
}
