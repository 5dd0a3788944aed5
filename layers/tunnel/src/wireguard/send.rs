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

use gotatun::{
    packet::Packet,
    udp::{UdpSend, socket::UdpSocket},
};
use nix::{
    errno::Errno,
    sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg},
};
use tokio::io::Interest;

use super::{handshakes::HandshakeLimiter, socket_set::SocketSet};

/// Maximum number of datagrams in a batch. All kernels with segmentation support it (`UDP_MAX_SEGMENTS`, linux/udp.h).
const BATCH_MAX: usize = 64;
/// Maximum length of a batch in bytes: the longest UDP datagram without headers.
const BATCH_BYTES_MAX: usize = 65_000;

/// The sending side of a socket.
#[derive(Clone)]
pub(crate) struct Sender {
    sockets: Arc<SocketSet>,
    /// Set if the kernel or the network interface does not support segmentation.
    segmentation_disabled: Arc<AtomicBool>,
    handshakes: HandshakeLimiter,
}

impl Sender {
    pub(super) fn new(sockets: Arc<SocketSet>, handshakes: HandshakeLimiter) -> Self {
        Self { sockets, segmentation_disabled: Arc::default(), handshakes }
    }

    async fn send_batch(&self, packets: &[(Packet, SocketAddr)]) -> io::Result<()> {
        let Some((first, to)) = packets.first() else { return Ok(()) };
        let size = u16::try_from(first.len()).map_err(|_| Errno::EMSGSIZE)?;
        let slices: Vec<IoSlice<'_>> = packets.iter().map(|(packet, _)| IoSlice::new(packet)).collect();
        let socket = self.sockets.socket_for(*to).socket();
        let to = SockaddrStorage::from(*to);
        socket.async_io(Interest::WRITABLE, || send_segmented(socket.as_raw_fd(), &slices, size, &to)).await
    }

    /// Sends and removes the datagrams, with one system call for each socket.
    async fn send_unsegmented(
        &self,
        buffer: &mut <UdpSocket as UdpSend>::SendManyBuf,
        packets: &mut Vec<(Packet, SocketAddr)>,
    ) {
        while let Some(position) = packets.first().map(|(_, to)| self.sockets.position_for(*to)) {
            let others: Vec<_> =
                packets.extract_if(1.., |(_, to)| self.sockets.position_for(*to) != position).collect();
            // One destination without a route ends the call. WireGuard ignores the datagrams that it receives twice.
            if self.sockets.all()[position].send_many_to(buffer, packets).await.is_err() {
                self.send_one_by_one(packets).await;
            }
            packets.clear();
            packets.extend(others);
        }
    }

    async fn send_one_by_one(&self, packets: &[(Packet, SocketAddr)]) {
        for (packet, to) in packets {
            // A datagram that can't be sent is lost, as on any network. Others might have another route.
            if let Err(error) = self.sockets.socket_for(*to).socket().send_to(packet, to).await {
                tracing::trace!(%to, %error, "failed to send a datagram");
            }
        }
    }
}

fn send_segmented(socket: RawFd, slices: &[IoSlice<'_>], size: u16, to: &SockaddrStorage) -> io::Result<()> {
    let segments = [ControlMessage::UdpGsoSegments(&size)];
    sendmsg(socket, slices, &segments, MsgFlags::MSG_DONTWAIT, Some(to))?;
    Ok(())
}

impl UdpSend for Sender {
    type SendManyBuf = <UdpSocket as UdpSend>::SendManyBuf;

    async fn send_to(&self, packet: Packet, destination: SocketAddr) -> io::Result<()> {
        self.handshakes.record_response(&packet);
        self.sockets.socket_for(destination).send_to(packet, destination).await
    }

    fn max_number_of_packets_to_send(&self) -> usize {
        self.sockets.all()[0].max_number_of_packets_to_send()
    }

    async fn send_many_to(
        &self,
        buffer: &mut Self::SendManyBuf,
        packets: &mut Vec<(Packet, SocketAddr)>,
    ) -> io::Result<()> {
        packets.iter().for_each(|(packet, _)| self.handshakes.record_response(packet));
        let all: Vec<(usize, SocketAddr)> = packets.iter().map(|(packet, to)| (packet.len(), *to)).collect();
        let batches = batches(&all);
        if self.segmentation_disabled.load(Ordering::Relaxed) || batches.iter().all(|length| *length == 1) {
            self.send_unsegmented(buffer, packets).await;
            return Ok(());
        }
        let mut rest = &packets[..];
        for length in batches {
            let (batch, remaining) = rest.split_at(length);
            rest = remaining;
            if length == 1 {
                self.send_one_by_one(batch).await;
            } else if let Err(error) = self.send_batch(batch).await {
                if is_unsupported(&error) && !self.segmentation_disabled.swap(true, Ordering::Relaxed) {
                    tracing::info!(
                        %error,
                        "UDP segmentation offload is not available, sending WireGuard datagrams one by one"
                    );
                }
                self.send_one_by_one(batch).await;
            }
        }
        packets.clear();
        Ok(())
    }

    fn local_addr(&self) -> io::Result<Option<SocketAddr>> {
        UdpSocket::local_addr(&self.sockets.all()[0]).map(Some)
    }

    fn set_fwmark(&self, mark: u32) -> io::Result<()> {
        self.sockets.all().iter().try_for_each(|socket| socket.set_fwmark(mark))
    }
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
        sender.send_many_to(&mut Default::default(), &mut packets).await.unwrap();
        assert!(packets.is_empty());
        let mut buffer = [0; 2000];
        for expected in sent {
            let length = receiver.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], expected);
        }
    }
}
