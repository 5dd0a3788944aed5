//! Requests to the kernel (netlink(7)). It has executed a request when `send` returns, so nothing here waits.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

/// Length of `struct nlmsghdr`.
const HEADER: usize = 16;
/// `NLM_F_REQUEST`, `NLM_F_ACK` and `NLM_F_DUMP`.
const REQUEST: u16 = 0x01;
const ACKNOWLEDGE: u16 = 0x04;
const DUMP: u16 = 0x300;
/// `NLMSG_ERROR` and `NLMSG_DONE`. Both start with a negative error number, or 0.
const LAST_KINDS: [u16; 2] = [2, 3];
/// The kernel sends at most this much at once.
const BUFFER: usize = 32 << 10;

/// A socket for one family of requests.
pub(super) struct Netlink(OwnedFd);

impl Netlink {
    pub(super) fn open(protocol: SockProtocol) -> io::Result<Self> {
        Ok(Self(socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?))
    }

    /// Makes a change.
    pub(super) fn execute(&self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.exchange(kind, ACKNOWLEDGE | flags, body, |_| {})
    }

    /// Calls `each` with the entries of a list.
    pub(super) fn list(&self, kind: u16, body: &[u8], each: impl FnMut(&[u8])) -> io::Result<()> {
        self.exchange(kind, DUMP, body, each)
    }

    fn exchange(&self, kind: u16, flags: u16, body: &[u8], mut each: impl FnMut(&[u8])) -> io::Result<()> {
        let length = u32::try_from(HEADER + body.len()).map_err(io::Error::other)?;
        let request =
            [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &(REQUEST | flags).to_ne_bytes(), &[0; 8], body];
        send(self.0.as_raw_fd(), &request.concat(), MsgFlags::empty())?;
        let mut buffer = vec![0; BUFFER];
        loop {
            let length = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT)?;
            let mut rest = &buffer[..length];
            while let Some((kind, content)) = next_message(&mut rest) {
                match content.first_chunk().map(|number| i32::from_ne_bytes(*number)) {
                    _ if !LAST_KINDS.contains(&kind) => each(content),
                    Some(error) if error < 0 => return Err(io::Error::from_raw_os_error(-error)),
                    _ => return Ok(()),
                }
            }
        }
    }
}

/// Takes the next message, and returns its kind and content.
fn next_message<'a>(rest: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let [a, b, c, d, e, f] = *rest.first_chunk()?;
    let length = usize::try_from(u32::from_ne_bytes([a, b, c, d])).ok()?;
    let content = rest.get(HEADER..length)?;
    *rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some((u16::from_ne_bytes([e, f]), content))
}
