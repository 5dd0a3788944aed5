//! TUN interfaces that exchange large parts of a TCP stream in one system call.
//!
//! The kernel passes data before segmentation (`IFF_VNET_HDR` and `TUNSETOFFLOAD`, linux/if_tun.h): up to 64 KiB of a
//! stream with one header. [`split`] divides it into packets that fit the tunnel. In the other direction, [`merge`]
//! combines consecutive packets of a stream, so that the kernel's TCP handles one packet instead of fifty.

mod device;
mod frame;
mod merge;
mod split;

use std::{
    io,
    net::Ipv4Addr,
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
};

use gotatun::{
    packet::{Ip, Packet, PacketBufPool},
    tun::{IpRecv, IpSend, MtuWatcher},
};
use ipnet::Ipv4Net;
use nix::{errno::Errno, sys::uio::writev, unistd::read};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::mpsc,
};

pub(crate) use self::device::{create_interface, register, take_ownership};
#[cfg(any(test, fuzzing))]
pub(crate) use self::merge::merge_bytes;
use self::{frame::FRAME_HEADER, merge::merge, split::split};
use super::{PacketFilter, link};
use crate::error::TunnelError;

/// Maximum length of a frame from the kernel: its header and the longest IP packet.
const FRAME_MAX: usize = FRAME_HEADER + 65_535;
/// Length of the queue to the kernel. The WireGuard device decrypts up to this number of packets in advance.
const KERNEL_QUEUE: usize = 1024;
/// Number of packets that are searched for mergeable ones: four times 64 KiB at the default MTU.
const BATCH: usize = 256;

/// Creates an active interface with the node's tunnel address and the route to the tunnel network. It disappears when
/// the process ends for any reason. Packets from the tunnels have to pass the filter.
pub(crate) fn open_tun(
    name: &str,
    address: Ipv4Addr,
    network: Ipv4Net,
    mtu: u16,
    filter: Arc<PacketFilter>,
) -> Result<(ToTun, FromTun), TunnelError> {
    let failed = |source| TunnelError::Interface { name: name.to_owned(), source };
    let device = create_interface(name, address, network.netmask(), mtu).map_err(failed)?;
    configure_interface(name);
    let (to_tun, from_tun) = open_interface(device, mtu).map_err(failed)?;
    Ok((ToTun { filter: Some(filter), ..to_tun }, from_tun))
}

/// Opens both directions of an interface from [`create_interface`]. They close with the WireGuard device that owns
/// them.
pub(crate) fn open_interface(device: OwnedFd, mtu: u16) -> io::Result<(ToTun, FromTun)> {
    let device = Arc::new(register(device)?);
    let (to_kernel, queue) = mpsc::channel(KERNEL_QUEUE);
    tokio::spawn(write_all(Arc::clone(&device), queue));
    let from = FromTun { device, frame: vec![0; FRAME_MAX].into_boxed_slice(), packets: Vec::new(), mtu };
    Ok((ToTun { to_kernel, filter: None }, from))
}

/// Sets the other options of an interface from [`create_interface`].
pub(crate) fn configure_interface(name: &str) {
    if let Err(error) = link::configure(name) {
        tracing::debug!(interface = name, %error, "failed to change the settings of the interface");
    }
}

/// Passes decrypted packets to the kernel.
///
/// A separate task writes them. The WireGuard device delivers them one by one, and packets that arrive during a write
/// can be merged.
pub(crate) struct ToTun {
    to_kernel: mpsc::Sender<Packet>,
    /// None allows all packets, because only the tunnel ports are behind the interface.
    filter: Option<Arc<PacketFilter>>,
}

impl IpSend for ToTun {
    async fn send(&mut self, packet: Packet<Ip>) -> io::Result<()> {
        let packet = packet.into_bytes();
        let passed = match &self.filter {
            Some(filter) => filter.pass(packet),
            None => Some(packet),
        };
        let Some(packet) = passed else { return Ok(()) };
        // The same error as for a deleted interface. It stops the device.
        self.to_kernel.send(packet).await.map_err(|_| Errno::EBADFD.into())
    }
}

async fn write_all(device: Arc<AsyncFd<OwnedFd>>, mut queue: mpsc::Receiver<Packet>) {
    let mut batch: Vec<Packet> = Vec::with_capacity(BATCH);
    while queue.recv_many(&mut batch, BATCH).await > 0 {
        for frame in merge(&mut batch) {
            let slices = frame.slices(&batch);
            let written = device.async_io(Interest::WRITABLE, |device| Ok(writev(device, &slices)?)).await;
            match written {
                Ok(_) => {}
                Err(error) if error.raw_os_error() == Some(Errno::EBADFD as i32) => return,
                // Packets that the kernel rejects are lost, as on any network.
                Err(error) => tracing::debug!(%error, "failed to write a packet to the interface"),
            }
        }
        batch.clear();
    }
}

/// Passes packets from the kernel to WireGuard.
pub(crate) struct FromTun {
    device: Arc<AsyncFd<OwnedFd>>,
    frame: Box<[u8]>,
    packets: Vec<Packet<Ip>>,
    mtu: u16,
}

impl IpRecv for FromTun {
    async fn recv<'a>(
        &'a mut self,
        pool: &mut PacketBufPool,
    ) -> io::Result<impl Iterator<Item = Packet<Ip>> + Send + 'a> {
        while self.packets.is_empty() {
            let Self { device, frame, packets, .. } = self;
            let length =
                device.async_io(Interest::READABLE, |device| Ok(read(device.as_fd(), frame)?)).await?;
            split(&mut frame[..length], |header, payload| {
                let mut packet = pool.get();
                let bytes = packet.buf_mut();
                bytes.clear();
                bytes.extend_from_slice(header);
                bytes.extend_from_slice(payload);
                packets.extend(packet.try_into_ip().ok());
            });
        }
        Ok(self.packets.drain(..))
    }

    fn mtu(&self) -> MtuWatcher {
        MtuWatcher::new(self.mtu)
    }
}
