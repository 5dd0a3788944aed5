//! A network namespace for the tunnels, created without privileges by a separate process.
//!
//! Inside a new user namespace, a process can perform privileged operations, such as creating network interfaces. A
//! process with several threads can't create one (user_namespaces(7)), so a second process does. It creates both
//! namespaces and a TUN interface in them, and sends back the file descriptor. Later it does the same for sockets,
//! which belong to the namespace where they were created, whichever process uses them. No packets pass through that
//! process.
//!
//! Both processes exchange datagrams over a socket pair. A request consists of a type byte and its arguments. A
//! response is a zero byte with a file descriptor, or an error message.

use std::{
    fs::File,
    io::{self, IoSlice, IoSliceMut},
    net::{Ipv4Addr, SocketAddr},
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    path::Path,
    process::{Child, Command, Stdio},
};

use nix::{
    cmsg_space,
    errno::Errno,
    sched::{CloneFlags, unshare},
    sys::{
        signal::{SigSet, Signal},
        socket::{
            AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, recvmsg,
            sendmsg, setsockopt, socketpair, sockopt,
        },
        time::TimeVal,
    },
};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};

use crate::{stream::prefer_bbr, wireguard::tun};

/// Argument for starting the program that calls [`serve_namespace`].
pub const NAMESPACE_ARGUMENT: &str = "serve-namespace";

/// Name of the interface. It can't conflict, because the namespace has no other interfaces.
const INTERFACE: &str = "tunnels";
/// Large enough for the network of any cluster, because private networks are not larger. Nothing else is reachable from
/// the namespace.
const MASK: Ipv4Addr = Ipv4Addr::new(255, 0, 0, 0);
/// Maximum length of a message, in bytes. The longest ones are error messages.
const MESSAGE_MAX: usize = 512;
/// Timeout for a response, in seconds. It usually takes a millisecond, and longer on a busy host.
const TIMEOUT_SECONDS: i64 = 10;
/// Number of connections that can wait to be accepted. The kernel rejects others.
const BACKLOG: i32 = 1024;

const OPEN: u8 = 1;
const LISTEN_TCP: u8 = 2;
const BIND_UDP: u8 = 3;

/// The process that owns the namespace. It ends when this handle is dropped.
pub(super) struct Namespace {
    channel: Mutex<OwnedFd>,
    process: Mutex<Child>,
}

impl Namespace {
    /// Starts the program, which creates the namespace and the interface with this address. Blocks for some
    /// milliseconds.
    ///
    /// # Errors
    /// The program can't be started, or reports an error.
    pub(super) fn open(program: &Path, address: Ipv4Addr, mtu: u16) -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        setsockopt(&ours, sockopt::ReceiveTimeout, &TimeVal::new(TIMEOUT_SECONDS, 0))?;
        let mut command = Command::new(program);
        // It does not need the environment of this process, which might contain secrets.
        command.arg(NAMESPACE_ARGUMENT).env_clear().stdin(Stdio::from(theirs)).stdout(Stdio::null());
        let process = command.spawn().map_err(|error| {
            io::Error::new(error.kind(), format!("cannot start {}: {error}", program.display()))
        })?;
        // Closes the other end of the channel in this process, so that the channel closes when the program ends.
        drop(command);
        let namespace = Self { channel: Mutex::new(ours), process: Mutex::new(process) };
        let [a, b, c, d] = address.octets();
        let [high, low] = mtu.to_be_bytes();
        let interface = namespace.request(&[OPEN, a, b, c, d, high, low])?;
        Ok((namespace, interface))
    }

    /// Opens a listening socket on the tunnel address. Blocks for a short time.
    ///
    /// # Errors
    /// The port is not available, or the process has ended.
    pub(super) fn listen_tcp(&self, port: u16) -> io::Result<std::net::TcpListener> {
        let [high, low] = port.to_be_bytes();
        Ok(self.request(&[LISTEN_TCP, high, low])?.into())
    }

    /// Opens a UDP socket on the tunnel address. Blocks for a short time.
    ///
    /// # Errors
    /// The port is not available, or the process has ended.
    pub(super) fn bind_udp(&self, port: u16) -> io::Result<std::net::UdpSocket> {
        let [high, low] = port.to_be_bytes();
        Ok(self.request(&[BIND_UDP, high, low])?.into())
    }

    /// Whether the process has ended. Then no more ports can be opened.
    pub(super) fn has_ended(&self) -> bool {
        !matches!(self.process.lock().try_wait(), Ok(None))
    }

    fn request(&self, request: &[u8]) -> io::Result<OwnedFd> {
        let channel = self.channel.lock();
        send(channel.as_fd(), request, None)?;
        let mut answer = [0; MESSAGE_MAX];
        match receive(channel.as_fd(), &mut answer)? {
            (_, Some(descriptor)) => Ok(descriptor),
            (0, None) => {
                Err(io::Error::new(io::ErrorKind::BrokenPipe, "the process that creates it has ended"))
            }
            (length, None) => Err(io::Error::other(String::from_utf8_lossy(&answer[..length]).into_owned())),
        }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let process = self.process.get_mut();
        // The process might have already ended.
        let _ = process.kill();
        let _ = process.wait();
    }
}

/// Main function of the program that is started with [`NAMESPACE_ARGUMENT`]. Runs until the parent process closes the
/// channel. This process must have only one thread.
///
/// # Errors
/// Standard input is not a channel of a connector.
pub fn serve_namespace() -> io::Result<()> {
    // systemd and terminals send these to both processes, and the parent still needs this one to finish its requests.
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]).thread_block()?;
    let channel = io::stdin().as_fd().try_clone_to_owned()?;
    let mut request = [0; MESSAGE_MAX];
    let mut address = Ipv4Addr::UNSPECIFIED;
    loop {
        let (length, _) = receive(channel.as_fd(), &mut request)?;
        let result = match request[..length] {
            [] => return Ok(()),
            [OPEN, a, b, c, d, high, low] => {
                address = Ipv4Addr::new(a, b, c, d);
                open(address, u16::from_be_bytes([high, low]))
            }
            [LISTEN_TCP, high, low] => {
                socket(Type::STREAM, Protocol::TCP, address, u16::from_be_bytes([high, low]))
            }
            [BIND_UDP, high, low] => {
                socket(Type::DGRAM, Protocol::UDP, address, u16::from_be_bytes([high, low]))
            }
            _ => Err(io::ErrorKind::InvalidInput.into()),
        };
        match result {
            Ok(descriptor) => send(channel.as_fd(), &[0], Some(descriptor.as_fd()))?,
            Err(error) => {
                let text = error.to_string();
                send(channel.as_fd(), &text.as_bytes()[..text.len().min(MESSAGE_MAX)], None)?;
            }
        }
    }
}

fn open(address: Ipv4Addr, mtu: u16) -> io::Result<OwnedFd> {
    let with_context =
        |what: &str, error: io::Error| io::Error::new(error.kind(), format!("{what}: {error}"));
    // Only checks that the device exists. It has to be opened again inside the new namespace.
    File::open("/dev/net/tun").map_err(|error| with_context("can't open /dev/net/tun", error))?;
    unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNET)
        .map_err(|error| with_context("can't create a user namespace", error.into()))?;
    let interface = tun::create_interface(INTERFACE, address, MASK, mtu)
        .map_err(|error| with_context("can't create an interface in the user namespace", error))?;
    tun::configure_interface(INTERFACE);
    Ok(interface)
}

fn socket(kind: Type, protocol: Protocol, address: Ipv4Addr, port: u16) -> io::Result<OwnedFd> {
    let socket = Socket::new(Domain::IPV4, kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if kind == Type::STREAM {
        // Closing connections of the previous listener might still use the port.
        socket.set_reuse_address(true)?;
        prefer_bbr(&socket);
    }
    socket.bind(&SocketAddr::from((address, port)).into())?;
    if kind == Type::STREAM {
        socket.listen(BACKLOG)?;
    }
    Ok(socket.into())
}

fn send(channel: BorrowedFd<'_>, bytes: &[u8], descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let descriptors: Vec<_> = descriptor.iter().map(AsRawFd::as_raw_fd).collect();
    let rights = [ControlMessage::ScmRights(&descriptors)];
    let rights = if descriptors.is_empty() { &rights[..0] } else { &rights[..] };
    sendmsg::<()>(channel.as_raw_fd(), &[IoSlice::new(bytes)], rights, MsgFlags::MSG_NOSIGNAL, None)?;
    Ok(())
}

/// Receives a message. Returns its length and the attached file descriptor. The length is 0 if the other side has
/// closed the channel.
fn receive(channel: BorrowedFd<'_>, bytes: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    let mut space = cmsg_space!(std::os::fd::RawFd);
    let mut slices = [IoSliceMut::new(bytes)];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let received = loop {
        match recvmsg::<()>(channel.as_raw_fd(), &mut slices, Some(&mut space), flags) {
            Err(Errno::EINTR) => {}
            Err(Errno::ECONNRESET) => return Ok((0, None)),
            received => break received?,
        }
    };
    let mut descriptor = None;
    for message in received.cmsgs()? {
        if let ControlMessageOwned::ScmRights(descriptors) = message {
            for received in descriptors {
                descriptor = Some(tun::take_ownership(received));
            }
        }
    }
    Ok((received.bytes, descriptor))
}
