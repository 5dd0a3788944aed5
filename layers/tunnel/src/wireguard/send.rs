//! Sends datagrams. Consecutive datagrams with the same destination and length need only one system call.
//!
//! The kernel splits such a batch as late as possible (`UDP_SEGMENT`, udp(7)), usually after the last queue, so it
//! costs about as much as a single datagram. If the network interface does not support this, all further datagrams are
//! sent one by one.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    os::fd::{AsRawFd, RawFd},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use nix::{
    errno::Errno,
    sys::socket::{ControlMessage, MsgFlags, MultiHeaders, SockaddrStorage, sendmmsg, sendmsg},
};
use tokio::io::Interest;

use super::{handshakes::HandshakeLimiter, peers::Datagram, socket_set::SocketSet};

/// Maximum number of datagrams in a batch. All kernels with segmentation support it (`UDP_MAX_SEGMENTS`, linux/udp.h).
const BATCH_MAX: usize = 64;
/// Maximum length of a batch in bytes: the longest UDP datagram without headers.
const BATCH_BYTES_MAX: usize = 65_000;

/// The sending side of a socket.
#[derive(Clone)]
pub(super) struct Sender {
    sockets: Arc<SocketSet>,
    /// Set if the kernel or the network interface does not support segmentation.
    segmentation_disabled: Arc<AtomicBool>,
    handshakes: HandshakeLimiter,
}

impl Sender {
    pub(super) fn new(sockets: Arc<SocketSet>, handshakes: HandshakeLimiter) -> Self {
        Self { sockets, segmentation_disabled: Arc::default(), handshakes }
    }

    /// Sends and removes the datagrams, in their order.
    pub(super) async fn send(&self, datagrams: &mut Vec<Datagram>) {
        datagrams.iter().for_each(|(datagram, _)| self.handshakes.record_response(datagram));
        let all: Vec<(usize, SocketAddr)> =
            datagrams.iter().map(|(datagram, to)| (datagram.len(), *to)).collect();
        let mut sent = 0;
        let mut start = 0;
        for length in batches(&all) {
            let end = start + length;
            if length > 1 && !self.segmentation_disabled.load(Ordering::Relaxed) {
                self.send_unsegmented(&datagrams[sent..start]).await;
                sent = match self.send_batch(&datagrams[start..end]).await {
                    Ok(()) => end,
                    Err(error) => {
                        self.record_failure(&error);
                        start
                    }
                };
            }
            start = end;
        }
        self.send_unsegmented(&datagrams[sent..]).await;
        datagrams.clear();
    }

    fn record_failure(&self, error: &io::Error) {
        if is_unsupported(error) && !self.segmentation_disabled.swap(true, Ordering::Relaxed) {
            tracing::info!(%error, "UDP segmentation offload is not available, sending WireGuard datagrams one by one");
        }
    }

    async fn send_batch(&self, packets: &[Datagram]) -> io::Result<()> {
        let Some((first, to)) = packets.first() else { return Ok(()) };
        let size = u16::try_from(first.len()).map_err(|_| Errno::EMSGSIZE)?;
        let slices: Vec<IoSlice<'_>> = packets.iter().map(|(packet, _)| IoSlice::new(packet)).collect();
        let socket = self.sockets.socket_for(*to).socket();
        let to = SockaddrStorage::from(*to);
        socket.async_io(Interest::WRITABLE, || send_segmented(socket.as_raw_fd(), &slices, size, &to)).await
    }

    /// Sends datagrams of any length, with one system call for those of the same socket.
    async fn send_unsegmented(&self, datagrams: &[Datagram]) {
        let position = |(_, to): &Datagram| self.sockets.position_for(*to);
        for mut rest in datagrams.chunk_by(|one, next| position(one) == position(next)) {
            while let Some((_, to)) = rest.first() {
                let socket = self.sockets.socket_for(*to).socket();
                let batch = &rest[..rest.len().min(BATCH_MAX)];
                let sent = socket.async_io(Interest::WRITABLE, || send_each(socket.as_raw_fd(), batch)).await;
                // A datagram that can't be sent is lost, as on any network. Others might have another route.
                let sent =
                    sent.inspect_err(|error| tracing::trace!(%to, %error, "failed to send a datagram"));
                rest = &rest[sent.unwrap_or(1).max(1)..];
            }
        }
    }
}

/// Returns how many of the datagrams were sent. An error concerns the first one.
fn send_each(socket: RawFd, datagrams: &[Datagram]) -> io::Result<usize> {
    let slices: Vec<_> = datagrams.iter().map(|(datagram, _)| [IoSlice::new(datagram)]).collect();
    let destinations: Vec<_> = datagrams.iter().map(|(_, to)| Some(SockaddrStorage::from(*to))).collect();
    let mut headers = MultiHeaders::preallocate(datagrams.len(), None);
    Ok(sendmmsg(socket, &mut headers, &slices, &destinations, [], MsgFlags::MSG_DONTWAIT)?.count())
}

fn send_segmented(socket: RawFd, slices: &[IoSlice<'_>], size: u16, to: &SockaddrStorage) -> io::Result<()> {
    let segments = [ControlMessage::UdpGsoSegments(&size)];
    sendmsg(socket, slices, &segments, MsgFlags::MSG_DONTWAIT, Some(to))?;
    Ok(())
}

/// Whether the error means that segmentation is never possible, because the interface (`EIO`) or the kernel does not
/// support it. Other errors affect only one destination, such as a path with a smaller MTU.
fn is_unsupported(error: &io::Error) -> bool {
    let never = [Errno::EIO, Errno::EOPNOTSUPP, Errno::ENOPROTOOPT].map(|errno| errno as i32);
    error.raw_os_error().is_some_and(|errno| never.contains(&errno))
}

/// Divides datagrams, given by length and destination, into batches. All datagrams of a batch have the same length,
/// except that the last one can be shorter.
fn batches(datagrams: &[(usize, SocketAddr)]) -> Vec<usize> {
    let mut batches = Vec::new();
    let mut rest = datagrams;
    while let Some((first, to)) = rest.first() {
        let mut length = 1;
        while let Some((next, also_to)) = rest.get(length) {
            let fits = length < BATCH_MAX && length * first + next <= BATCH_BYTES_MAX;
            if also_to != to || next > first || !fits {
                break;
            }
            length += 1;
            if next < first {
                break;
            }
        }
        batches.push(length);
        rest = &rest[length..];
    }
    batches
}

#[cfg(test)]
mod tests {
    use gotatun::{packet::Packet, udp::socket::UdpSocket};

    use super::*;

    #[test]
    fn datagrams_are_grouped_by_length_and_destination() {
        type Case = (&'static str, Vec<(usize, SocketAddr)>, Vec<usize>);
        let to = |port| SocketAddr::from(([192, 0, 2, 1], port));
        let one = to(1);
        let two = to(2);
        let cases: [Case; 7] = [
            ("nothing", vec![], vec![]),
            ("one", vec![(100, one)], vec![1]),
            ("three and a short one", vec![(100, one), (100, one), (100, one), (40, one)], vec![4]),
            ("nothing follows a short one", vec![(100, one), (40, one), (40, one)], vec![2, 1]),
            ("a longer one", vec![(40, one), (100, one), (100, one)], vec![1, 2]),
            ("another destination", vec![(100, one), (100, two), (100, two)], vec![1, 2]),
            ("more than the maximum number", vec![(100, one); 100], vec![64, 36]),
        ];
        for (name, datagrams, expected) in cases {
            assert_eq!(batches(&datagrams), expected, "{name}");
        }
        assert_eq!(batches(&vec![(1312, one); 60]), [49, 11], "the maximum length");
    }

    #[tokio::test]
    async fn a_batch_arrives_as_separate_datagrams() {
        let receiver = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let to = receiver.local_addr().unwrap();
        let socket =
            UdpSocket::bind("127.0.0.1:0".parse().unwrap(), gotatun::udp::socket::SockOpt::default());
        let sender = Sender::new(
            Arc::new(SocketSet::new(vec![socket.unwrap()]).unwrap()),
            HandshakeLimiter::default(),
        );
        let sent: Vec<Vec<u8>> =
            (1..=9_u8).map(|number| vec![number; if number == 9 { 10 } else { 1000 }]).collect();
        let mut packets = sent.iter().map(|bytes| (Packet::copy_from(&bytes[..]), to)).collect();
        sender.send(&mut packets).await;
        assert!(packets.is_empty());
        let mut buffer = [0; 2000];
        for expected in sent {
            let length = receiver.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], expected);
        }
    }
}
