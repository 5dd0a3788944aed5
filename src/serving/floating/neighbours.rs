//! The socket through which a node announces a `link` address, and hears the claims of other hosts.

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddrV6},
    os::fd::AsRawFd as _,
};

use nix::sys::socket::{MsgFlags, SockaddrIn6, bind, recv, recvfrom};
use socket2::{Domain, Protocol, Socket, Type};

use super::{
    frames::{self, Claim, Mac},
    interface::Interface,
};

const ETHERNET_TYPE_ARP: u16 = 0x0806;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Receivers ignore neighbour discovery with another hop limit (RFC 4861 §7.1.2).
const HOP_LIMIT: u32 = 255;
/// Most packets that one call reads, so that a flood can't occupy the node.
const PACKETS_MAX: usize = 1000;

/// The other hosts on the network of an interface. It needs `CAP_NET_RAW`.
pub(super) struct Neighbours {
    socket: Socket,
    address: IpAddr,
    mac: Mac,
    index: u32,
}

impl Neighbours {
    pub(super) fn open(interface: &Interface, address: IpAddr) -> io::Result<Self> {
        let mac = interface.link.addr().filter(|mac| *mac != Mac::default());
        let mac = mac.ok_or_else(|| io::Error::other("it is no Ethernet interface"))?;
        let socket = if address.is_ipv4() {
            let socket =
                Socket::new(Domain::PACKET, Type::RAW, Some(i32::from(ETHERNET_TYPE_ARP.to_be()).into()))?;
            bind(socket.as_raw_fd(), &interface.link)?;
            socket
        } else {
            let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
            socket.bind_device(Some(interface.name.as_bytes()))?;
            socket.set_multicast_hops_v6(HOP_LIMIT)?;
            socket.set_multicast_loop_v6(false)?;
            socket
        };
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket,
            address,
            mac,
            index: u32::try_from(interface.link.ifindex()).map_err(io::Error::other)?,
        })
    }

    /// Directs the traffic of the address to this host.
    pub(super) fn announce(&self, epoch: u64) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => {
                self.socket.send(&frames::arp_announcement(self.mac, address, epoch)).map(drop)
            }
            IpAddr::V6(address) => self.send_to(&frames::advertisement(self.mac, address, epoch), ALL_NODES),
        }
    }

    /// Asks whether another host has the address.
    pub(super) fn probe(&self) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => self.socket.send(&frames::arp_probe(self.mac, address)).map(drop),
            IpAddr::V6(address) => {
                let (message, group) = frames::solicitation(self.mac, address);
                self.send_to(&message, group)
            }
        }
    }

    fn send_to(&self, message: &[u8], group: Ipv6Addr) -> io::Result<()> {
        self.socket.send_to(message, &SocketAddrV6::new(group, 0, 0, self.index).into()).map(drop)
    }

    /// Returns the claims of other hosts that have arrived since the last call.
    pub(super) fn claims(&self) -> Vec<Claim> {
        let packets = std::iter::from_fn(|| self.receive().ok()).take(PACKETS_MAX);
        packets.flatten().filter(|claim| claim.mac != Some(self.mac)).collect()
    }

    fn receive(&self) -> io::Result<Option<Claim>> {
        let mut packet = [0; 128];
        Ok(match self.address {
            IpAddr::V4(address) => {
                let length = recv(self.socket.as_raw_fd(), &mut packet, MsgFlags::empty())?;
                frames::read_arp(&packet[..length], address)
            }
            IpAddr::V6(address) => {
                let (length, from) = recvfrom::<SockaddrIn6>(self.socket.as_raw_fd(), &mut packet)?;
                // Routers forward no packet with such a source, so a host on the internet can't send an epoch.
                let is_on_link = from.is_some_and(|from| from.ip().is_unicast_link_local());
                let claim = frames::read_advertisement(&packet[..length], address);
                claim.map(|claim| Claim { epoch: claim.epoch.filter(|_| is_on_link), ..claim })
            }
        })
    }
}
