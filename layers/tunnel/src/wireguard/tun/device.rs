//! Creates TUN interfaces. This is the only file of the crate with unsafe code.

#![expect(
    unsafe_code,
    reason = "no dependency has a safe function for the system call that enables offloads"
)]

use std::{
    io,
    net::Ipv4Addr,
    os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd},
};

use gotatun::tun::tun::{self, Configuration};
use tokio::io::unix::AsyncFd;

/// `TUNSETOFFLOAD` is number 208 of the type `T` (linux/if_tun.h).
mod call {
    nix::ioctl_write_int!(set_offload, b'T', 208);
}

/// The kernel can leave checksums and the segmentation of TCP over IPv4 to this process (linux/if_tun.h). UDP datagrams
/// are not merged, because applications need them separately.
const OFFLOADS: u64 = 0x01 | 0x02;

/// Creates an active interface with this address. Its frames start with a virtio header.
pub(crate) fn create_interface(
    name: &str,
    address: Ipv4Addr,
    mask: Ipv4Addr,
    mtu: u16,
) -> io::Result<OwnedFd> {
    let mut config = Configuration::default();
    // The prefix length of the address makes the kernel add the route.
    config.tun_name(name).address(address).netmask(mask).mtu(mtu).up();
    config.platform_config(|platform| {
        platform.vnet_hdr(true);
    });
    let device = tun::create(&config).map_err(io_error)?;
    device.set_nonblock()?;
    // SAFETY: the descriptor belongs to an open TUN device, and the argument is a number.
    unsafe { call::set_offload(device.as_raw_fd(), OFFLOADS) }?;
    Ok(take_ownership(device.into_raw_fd()))
}

/// Takes ownership of a descriptor that was released by its owner or just received.
pub(crate) fn take_ownership(descriptor: RawFd) -> OwnedFd {
    // SAFETY: both callers own the descriptor, and nothing else closes it.
    unsafe { OwnedFd::from_raw_fd(descriptor) }
}

/// Registers the device with the Tokio runtime.
pub(crate) fn register(device: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an owned descriptor stays open and unchanged until it is dropped together with the returned value.
    Ok(unsafe { AsyncFd::register(device) }?)
}

fn io_error(error: tun::Error) -> io::Error {
    match error {
        tun::Error::Io(error) => error,
        error => io::Error::other(error),
    }
}
