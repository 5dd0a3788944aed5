//! System calls of the test bed that have no safe interface in the used crates. Other unsafe code runs only in child
//! processes between fork and exec.

#![expect(unsafe_code, reason = "namespaces, mounts and raw sockets need system calls")]

use std::{
    ffi::CString,
    fs::File,
    io,
    os::{
        fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
    time::Duration,
};

/// All protocols, in the network byte order of packet sockets (packet(7)).
const EVERY_PROTOCOL: u16 = (libc::ETH_P_ALL as u16).to_be();
/// Maximum length of an interface name, including the final zero byte (netdevice(7)).
const NAME_SIZE: usize = libc::IFNAMSIZ;
/// `TUNSETIFF` (linux/if_tun.h), which the crate does not define.
const TUN_SET_INTERFACE: libc::Ioctl = 0x4004_54ca;

fn checked(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Creates a network namespace. It exists as long as the handle, or a process or socket in it.
///
/// # Errors
/// This process is not root.
pub(crate) fn create_network_namespace() -> io::Result<File> {
    let thread = std::thread::spawn(|| {
        // SAFETY: the argument is a number. The call changes only this thread, which ends below.
        checked(unsafe { libc::unshare(libc::CLONE_NEWNET) })?;
        File::open("/proc/thread-self/ns/net")
    });
    thread.join().map_err(|_| io::Error::other("the thread that creates a namespace has panicked"))?
}

/// Moves the calling thread into a network namespace, to which its new sockets belong. The function makes one system call and
/// allocates no memory, so that it can be called between fork and exec.
///
/// # Errors
/// This process is not root.
pub(crate) fn enter_network_namespace(namespace: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: a borrowed descriptor is open.
    checked(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) }).map(|_| ())
}

/// Creates a mount namespace for the calling thread and its later threads and children. Other processes do not see its
/// mounts, which disappear with the last process in it.
///
/// # Errors
/// This process is not root.
pub(crate) fn create_mount_namespace() -> io::Result<()> {
    // SAFETY: the argument is a number. The call changes only this thread.
    checked(unsafe { libc::unshare(libc::CLONE_NEWNS) })?;
    let none = std::ptr::null();
    let root = c"/".as_ptr();
    // SAFETY: the string ends with a zero byte. The other arguments can be null for a change of propagation (mount(2)).
    checked(unsafe { libc::mount(none, root, none, libc::MS_REC | libc::MS_PRIVATE, none.cast()) })
        .map(|_| ())
}

/// Mounts an in-memory file system with a size of `bytes`.
///
/// # Errors
/// Errors of the kernel.
pub(crate) fn mount_memory(at: &Path, bytes: u64) -> io::Result<()> {
    let at = CString::new(at.as_os_str().as_bytes())?;
    let options = CString::new(format!("size={bytes},mode=0700"))?;
    let kind = c"tmpfs".as_ptr();
    // SAFETY: every string ends with a zero byte and outlives the call.
    checked(unsafe { libc::mount(kind, at.as_ptr(), kind, libc::MS_NOSUID, options.as_ptr().cast()) })
        .map(|_| ())
}

/// Unmounts a file system, even if files on it are open.
///
/// # Errors
/// Nothing is mounted there.
pub(crate) fn unmount(at: &Path) -> io::Result<()> {
    let at = CString::new(at.as_os_str().as_bytes())?;
    // SAFETY: the string ends with a zero byte and outlives the call.
    checked(unsafe { libc::umount2(at.as_ptr(), libc::MNT_DETACH) }).map(|_| ())
}

/// Opens a socket in the namespace of the calling thread that receives all frames of an interface, and sends frames.
/// Each frame follows a virtio header, in which the kernel describes missing checksums and segmentation. If the header
/// is passed on unchanged, frames of any size are forwarded correctly.
///
/// # Errors
/// There is no such interface, or this process is not root.
pub(crate) fn open_raw_socket(interface: &str) -> io::Result<OwnedFd> {
    let name = CString::new(interface)?;
    // SAFETY: the string ends with a zero byte and outlives the call.
    let index = unsafe { libc::if_nametoindex(name.as_ptr()) };
    let index = i32::try_from(index).ok().filter(|index| *index > 0).ok_or_else(io::Error::last_os_error)?;
    // Protocol 0: the socket receives nothing until it is bound to its interface.
    // SAFETY: all arguments are numbers.
    let fd = checked(unsafe {
        libc::socket(libc::AF_PACKET, libc::SOCK_RAW | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC, 0)
    })?;
    // SAFETY: the descriptor was just opened and has no other owner.
    let socket = unsafe { OwnedFd::from_raw_fd(fd) };
    set(&socket, libc::SOL_PACKET, libc::PACKET_VNET_HDR, 1)?;
    set(&socket, libc::SOL_PACKET, libc::PACKET_IGNORE_OUTGOING, 1)?;
    set(&socket, libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, 8 << 20)?;
    // SAFETY: the structure contains only numbers, which can be zero.
    let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_protocol = EVERY_PROTOCOL;
    address.sll_ifindex = index;
    let size = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
    // SAFETY: the address has the type of its family, and the length is correct.
    checked(unsafe { libc::bind(fd, (&raw const address).cast(), size) })?;
    Ok(socket)
}

fn set(socket: &OwnedFd, level: libc::c_int, option: libc::c_int, value: libc::c_int) -> io::Result<()> {
    let size = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the value is a number, and the length is correct.
    checked(unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const value).cast(), size) })
        .map(|_| ())
}

/// Creates an interface in the namespace of the calling thread, whose frames this process reads and writes, each after
/// a virtio header as in [`open_raw_socket`]. It disappears with the handle.
///
/// # Errors
/// The name is in use, or this process is not root.
pub(crate) fn create_tap(interface: &str) -> io::Result<OwnedFd> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    if interface.len() >= NAME_SIZE {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the interface's name is too long"));
    }
    // SAFETY: the structure contains only numbers, which can be zero.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as libc::c_short;
    // SAFETY: the request has the type that this call expects, and outlives it.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), TUN_SET_INTERFACE, &raw mut request) })?;
    let fd = OwnedFd::from(device);
    // SAFETY: the arguments are numbers and an open descriptor.
    checked(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) })?;
    Ok(fd)
}

/// Waits until one of the descriptors can be read, at most for `limit`. Returns which ones.
///
/// # Errors
/// The call was interrupted, or failed.
pub(crate) fn wait_readable<const N: usize>(
    all: [BorrowedFd<'_>; N],
    limit: Duration,
) -> io::Result<[bool; N]> {
    let mut polled = all.map(|fd| libc::pollfd { fd: fd.as_raw_fd(), events: libc::POLLIN, revents: 0 });
    // Rounded up: with a shorter timeout, the caller would repeat the call until the time has come.
    let timeout = libc::c_int::try_from(limit.as_micros().div_ceil(1000)).unwrap_or(libc::c_int::MAX);
    // SAFETY: the length of the array is correct, and it outlives the call.
    checked(unsafe { libc::poll(polled.as_mut_ptr(), N as libc::nfds_t, timeout) })?;
    Ok(polled.map(|one| one.revents & libc::POLLIN != 0))
}
