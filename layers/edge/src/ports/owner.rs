//! Finds the program that uses a port, with the tables of the kernel.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use nix::unistd::{Uid, User};

/// State of a listening TCP socket in the tables.
const LISTENING: &str = "0A";
/// State of a UDP socket that has one peer.
const CONNECTED: &str = "01";

/// A socket in the tables of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BoundSocket {
    pub(super) inode: u64,
    pub(super) uid: u32,
    /// Whether it is a UDP socket with one peer, as clients use them.
    pub(super) is_connected: bool,
}

/// The tables of the kernel can't be read.
pub(super) struct NoTables;

impl BoundSocket {
    /// Returns the socket that prevents binding this address. Prefers one that is not connected. Blocks.
    pub(super) fn at(address: SocketAddr, is_udp: bool) -> Result<Option<Self>, NoTables> {
        let transport = if is_udp { "udp" } else { "tcp" };
        // `ProcSubset=pid` of the systemd unit hides `/proc/net`.
        let table = |version| fs::read_to_string(format!("/proc/self/net/{transport}{version}")).ok();
        // An IPv6 socket can also accept IPv4.
        let versions: &[&str] = if address.is_ipv4() { &["", "6"] } else { &["6"] };
        let tables: Vec<String> = versions.iter().filter_map(table).collect();
        if tables.is_empty() {
            return Err(NoTables);
        }
        let sockets = tables.iter().flat_map(|table| find_sockets(table, address, is_udp));
        Ok(sockets.min_by_key(|socket| socket.is_connected))
    }

    /// Returns the owner of this result of [`Self::at`]. `None` if the socket was closed during the search. Blocks.
    pub(super) fn owner(self, address: SocketAddr, is_udp: bool) -> Option<PortOwner> {
        process_with(self.inode).or_else(|| {
            Self::at(address, is_udp).ok().flatten().filter(|socket| socket.inode == self.inode)?;
            let user = User::from_uid(Uid::from_raw(self.uid)).ok().flatten();
            Some(PortOwner::User(user.map_or(self.uid.to_string(), |user| user.name)))
        })
    }
}

/// Who uses a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortOwner {
    /// A process, with its name and ID.
    Process(String, u32),
    /// A process of this user. Only root can see the processes of other users.
    User(String),
    /// The tables of the kernel can't be read.
    Unknown,
}

impl PortOwner {
    /// Returns the owner of the socket that prevents binding this address. `None` if there is none, or only an outgoing TCP
    /// connection. Blocks.
    #[must_use]
    pub fn of(address: SocketAddr, is_udp: bool) -> Option<Self> {
        match BoundSocket::at(address, is_udp) {
            Ok(socket) => socket?.owner(address, is_udp),
            Err(NoTables) => Some(Self::Unknown),
        }
    }

    /// Returns whether it is this process, or another one of the same program, such as the former one during a restart.
    pub(crate) fn is_this_program(&self) -> bool {
        matches!(self, Self::Process(name, _) if Some(name) == process_name(std::process::id()).as_ref())
    }

    /// Returns a name for people, such as `sshd (process 812)`.
    pub(crate) fn describe(&self, port: u16) -> String {
        let guess = usual_service(port).map(|service| format!(" (probably {service})")).unwrap_or_default();
        match self {
            Self::Process(name, id) => format!("{} (process {id})", name.escape_debug()),
            Self::User(name) => format!("a program of the user {name}{guess}"),
            Self::Unknown => format!("another program{guess}"),
        }
    }
}

fn usual_service(port: u16) -> Option<&'static str> {
    Some(match port {
        22 => "the SSH server",
        25 | 465 | 587 => "a mail server",
        111 => "rpcbind",
        123 | 323 => "the time service",
        3306 => "MySQL or MariaDB",
        5432 => "Postgres",
        6379 => "Valkey or Redis",
        9100 => "the node exporter of Prometheus",
        _ => return None,
    })
}

fn process_name(id: u32) -> Option<String> {
    Some(fs::read_to_string(format!("/proc/{id}/comm")).ok()?.trim().to_owned())
}

fn process_with(inode: u64) -> Option<PortOwner> {
    let socket = format!("socket:[{inode}]");
    let has_socket = |id: &u32| {
        let mut files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == Path::new(&socket)))
    };
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let all = processes.filter_map(|process| process.file_name().to_str()?.parse::<u32>().ok());
    let id = std::iter::once(std::process::id()).chain(all).find(has_socket)?;
    Some(PortOwner::Process(process_name(id)?, id))
}

/// Returns the sockets in a table that conflict with this address.
fn find_sockets(table: &str, address: SocketAddr, is_udp: bool) -> impl Iterator<Item = BoundSocket> {
    table.lines().skip(1).filter_map(move |line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, state, _, _, _, uid, _, inode, ..] = columns[..] else { return None };
        let (ip, port) = local.split_once(':')?;
        if u16::from_str_radix(port, 16) != Ok(address.port()) || !(is_udp || state == LISTENING) {
            return None;
        }
        let ip = parse_ip(ip)?.to_canonical();
        let wanted = address.ip();
        let overlaps = ip == wanted
            || ip.is_unspecified()
            || (wanted.is_unspecified() && ip.is_ipv4() == wanted.is_ipv4());
        let is_connected = state == CONNECTED;
        overlaps.then_some(BoundSocket { inode: inode.parse().ok()?, uid: uid.parse().ok()?, is_connected })
    })
}

/// Parses an address of the tables: hexadecimal words of 32 bits, in the byte order of the host.
fn parse_ip(text: &str) -> Option<IpAddr> {
    let mut octets = Vec::new();
    for word in text.as_bytes().chunks(8) {
        octets.extend(u32::from_str_radix(std::str::from_utf8(word).ok()?, 16).ok()?.to_ne_bytes());
    }
    match <[u8; 4]>::try_from(&octets[..]) {
        Ok(v4) => Some(v4.into()),
        Err(_) => <[u8; 16]>::try_from(&octets[..]).ok().map(IpAddr::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listening_sockets_with_an_overlapping_address_are_found() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            0: 0500000A:0050 0100000A:D431 01 00000000:00000000 00:00000000 00000000  0 0 11 1 0 20 4 30 10 -1\n\
            1: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000 33 0 12 1 0 100 0 0 10 0\n\
            2: 0100007F:0019 00000000:0000 0A 00000000:00000000 00:00000000 00000000  0 0 13 1 0 100 0 0 10 0\n";
        for (address, expected) in [
            ("10.0.0.5:80", Some((12, 33))),
            ("10.0.0.5:443", None),
            ("10.0.0.5:25", None),
            ("0.0.0.0:25", Some((13, 0))),
        ] {
            assert_eq!(
                find_sockets(table, address.parse().expect("an address"), false)
                    .next()
                    .map(|socket| (socket.inode, socket.uid)),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn a_socket_that_is_closed_during_the_search_has_no_owner() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
        let address = listener.local_addr().expect("an address");
        let socket = BoundSocket::at(address, false).ok().flatten().expect("a socket");
        drop(listener);
        // A child that another test starts can have the socket for a moment.
        assert!(!matches!(socket.owner(address, false), Some(PortOwner::User(_))));
    }

    #[test]
    fn a_hidden_program_is_described_by_its_user_and_port() {
        let owner = PortOwner::User("root".to_owned());
        assert_eq!(owner.describe(22), "a program of the user root (probably the SSH server)");
        assert_eq!(owner.describe(4000), "a program of the user root");
    }
}
