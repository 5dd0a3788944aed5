//! Changes network interfaces through netlink (rtnetlink(7)). This needs neither the program `ip` nor `/proc/sys`, which
//! the systemd unit hides.

use std::{io, os::fd::AsRawFd as _};

use nix::{
    errno::Errno,
    libc,
    net::if_::if_nametoindex,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

/// Flags of a request that needs an acknowledgement: `NLM_F_REQUEST | NLM_F_ACK`.
const REQUEST_FLAGS: u16 = 0x01 | 0x04;
/// Lengths of `struct nlmsghdr`, `struct ifinfomsg` and `struct nlattr`.
const MESSAGE_HEADER: usize = 16;
const LINK_HEADER: usize = 16;
const ATTRIBUTE_HEADER: usize = 4;
/// `IFF_UP`.
const UP: u32 = 1;
/// The path of attributes to a setting: `AF_INET`, `IFLA_INET_CONF`, `IPV4_DEVCONF_RP_FILTER`.
const REVERSE_PATH_FILTER: [u16; 3] = [2, 1, 8];
const LOOSE: u32 = 2;
/// `AF_INET6`, `IFLA_INET6_ADDR_GEN_MODE`.
const IPV6_ADDRESS_MODE: [u16; 2] = [10, 8];
const NO_ADDRESS: u8 = 1;
/// Packets that can wait in the interface. With the default of 500, a node would lose some when it probes thousands of sites at once.
const QUEUE_LENGTH: u32 = 4096;

/// Sets the options of a tunnel interface, and brings it up.
///
/// If several nodes run on one host, all their interfaces lead to the same network, and the route back to a site uses
/// any of them. Strict reverse path filtering would drop such packets. Loose mode accepts them and, unlike no filtering,
/// also overrides a strict `all`. IPv6 is not used inside the tunnels, so the interface gets no such address.
pub(super) fn configure(name: &str) -> io::Result<()> {
    // This removes an IPv6 address that the kernel has already assigned.
    request(name, libc::RTM_SETLINK, Some(0), &[])?;
    for (path, value) in
        [(&REVERSE_PATH_FILTER[..], &LOOSE.to_ne_bytes()[..]), (&IPV6_ADDRESS_MODE, &[NO_ADDRESS])]
    {
        let setting = path.iter().rfold(value.to_vec(), |inner, kind| attribute(*kind, &inner));
        if let Err(error) = request(name, libc::RTM_SETLINK, None, &attribute(libc::IFLA_AF_SPEC, &setting)) {
            // For example, there is no IPv6 on this host, or with an MTU below 1280.
            tracing::debug!(interface = name, ?path, %error, "failed to change an interface setting");
        }
    }
    let queue_length = attribute(libc::IFLA_TXQLEN, &QUEUE_LENGTH.to_ne_bytes());
    if let Err(error) = request(name, libc::RTM_SETLINK, None, &queue_length) {
        tracing::debug!(interface = name, %error, "failed to change the queue length of an interface");
    }
    request(name, libc::RTM_SETLINK, Some(UP), &[])
}

/// Returns whether there is no such interface. The lookup needs a socket, so it also fails at the limit of open files.
pub(crate) fn is_interface_gone(name: &str) -> bool {
    if_nametoindex(name) == Err(Errno::ENODEV)
}

/// Deletes an interface.
pub(super) fn delete(name: &str) -> io::Result<()> {
    request(name, libc::RTM_DELLINK, None, &[])
}

/// Encodes an attribute with its padding.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(ATTRIBUTE_HEADER + value.len()).unwrap_or(u16::MAX);
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(ATTRIBUTE_HEADER), 0);
    bytes
}

/// Sends a request about an interface and returns its result. `up` is the new value of that flag, if it changes.
fn request(name: &str, kind: u16, up: Option<u32>, attributes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(MESSAGE_HEADER + LINK_HEADER + attributes.len()).map_err(io::Error::other)?;
    let message = [
        &length.to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &REQUEST_FLAGS.to_ne_bytes(),
        // Sequence number, sender, address family and device type.
        &[0; 12],
        &if_nametoindex(name)?.to_ne_bytes(),
        &up.unwrap_or(0).to_ne_bytes(),
        &up.map_or(0, |_| UP).to_ne_bytes(),
        attributes,
    ];
    let socket =
        socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkRoute)?;
    send(socket.as_raw_fd(), &message.concat(), MsgFlags::empty())?;
    // The kernel has executed the request when `send` returns. Its response starts with a negative error number, or 0.
    let mut response = [0; MESSAGE_HEADER + 4];
    recv(socket.as_raw_fd(), &mut response, MsgFlags::MSG_DONTWAIT)?;
    let [.., a, b, c, d] = response;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, process::Command};

    use super::*;
    use crate::wireguard::{namespace::inside_namespace, tun::create_interface};

    #[test]
    fn interfaces_are_configured_brought_up_and_deleted() {
        if !inside_namespace("wireguard::link::tests::interfaces_are_configured_brought_up_and_deleted") {
            return;
        }
        let ip = |words: &str| {
            String::from_utf8(Command::new("ip").args(words.split(' ')).output().unwrap().stdout).unwrap()
        };
        let address = Ipv4Addr::new(100, 90, 0, 1);
        let mask = Ipv4Addr::new(255, 255, 0, 0);
        let _device = create_interface("pgl1", address, mask, 1280).unwrap();
        for before in ["up", "down"] {
            ip(&format!("link set pgl1 {before}"));
            configure("pgl1").unwrap();
            let shown = ip("address show dev pgl1");
            assert!(shown.contains(",UP") && !shown.contains("inet6"), "{shown}");
            assert!(shown.contains("qlen 4096"), "{shown}");
            assert!(ip("route").contains("100.90.0.0/16 dev pgl1"));
        }
        assert_eq!(std::fs::read_to_string("/proc/sys/net/ipv4/conf/pgl1/rp_filter").unwrap(), "2\n");
        delete("pgl1").unwrap();
        assert!(is_interface_gone("pgl1") && !is_interface_gone("lo"));
        assert!(delete("lo").is_err(), "errors of the kernel are returned");
    }
}
