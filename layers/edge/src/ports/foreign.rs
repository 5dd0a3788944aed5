//! Ports that belong to other programs. The edge must not open one while its program restarts, so it remembers them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::{Duration, Instant},
};

use nix::unistd::Uid;
use pangolin_core::model::{PortName, traffic::PortKind};
use pangolin_peer::keys::private_file;
use parking_lot::Mutex;
use tracing::warn;

use super::{
    OpenPorts, listener,
    owner::{BoundSocket, NoTables, PortOwner},
};
use crate::error::EdgeError;

/// How long a check waits for the edge's own socket of a port that was closed a moment ago.
const CLOSING_TIME: Duration = Duration::from_secs(1);
/// Pause between two looks at such a socket.
const CLOSING_PAUSE: Duration = Duration::from_millis(50);
/// A check ends after this number of conflicts, because each one needs a search through all processes.
const CONFLICTS_MAX: usize = 10;
/// How long a socket that might be short-lived must keep its port to be remembered. DNS clients wait 5 s for a response.
const HOLDING_TIME: Duration = Duration::from_secs(10);
/// The first port that Linux assigns to outgoing sockets by default. The systemd unit hides the setting.
const EPHEMERAL_MIN: u16 = 32_768;

/// The ports on which the edge has seen other programs, each with the program. Only [`check`] removes one: a node that
/// starts can apply earlier plans, so a plan without the port proves nothing.
#[derive(Default)]
pub(crate) struct ForeignPorts {
    file: Option<PathBuf>,
    ports: BTreeMap<PortName, String>,
    /// The sockets that are not remembered yet, and when they were first seen. `None`: the tables can't be read.
    seen: BTreeMap<PortKind, (Option<BoundSocket>, Instant)>,
}

impl ForeignPorts {
    /// Reads the file, if there is one, and writes it after each change.
    pub(crate) fn open(file: PathBuf) -> Self {
        let read = match private_file::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.is_not_found() => Ok(BTreeMap::new()),
            Err(error) => Err(error.to_string()),
        };
        let ports = read.unwrap_or_else(|reason| {
            warn!(file = %file.display(), reason, "can't read the ports of other programs; the node opens all that are free");
            BTreeMap::new()
        });
        Self { file: Some(file), ports, seen: BTreeMap::new() }
    }

    /// Returns why a port stays closed, if it belongs to another program.
    pub(super) fn problem(&self, kind: PortKind) -> Option<String> {
        Some(format!(
            "the port was in use by {}, so the node leaves it alone, also while that program is stopped. If the program no \
             longer needs it, run `pangolinctl port close` and then `pangolinctl port open`",
            self.ports.get(&PortName(kind))?
        ))
    }

    /// Remembers the port if another program has caused this failure to open it.
    pub(super) fn note(&mut self, kind: PortKind, error: &EdgeError, now: Instant) {
        if let EdgeError::InUse { address } = error
            && let Some(owner) = self.lasting_owner(kind, *address, now)
            && !owner.is_this_program()
        {
            self.ports.insert(PortName(kind), owner.describe(address.port()));
            self.save();
        }
    }

    /// Returns who uses a port, unless the socket might be an outgoing one, or one of this node.
    fn lasting_owner(&mut self, kind: PortKind, address: SocketAddr, now: Instant) -> Option<PortOwner> {
        let is_udp = matches!(kind, PortKind::Udp(_));
        let socket = match BoundSocket::at(address, is_udp) {
            Ok(socket) => Some(socket.filter(|socket| !socket.is_connected)?),
            Err(NoTables) => None,
        };
        if socket.is_none() || (is_udp && address.port() >= EPHEMERAL_MIN) {
            let known = self.seen.get(&kind).filter(|(known, _)| *known == socket);
            let since = known.map_or(now, |(_, since)| *since);
            self.seen.insert(kind, (socket, since));
            if now < since + HOLDING_TIME {
                return None;
            }
        }
        let Some(socket) = socket else { return Some(PortOwner::Unknown) };
        // The files of a former process of this node can't be read while it exits.
        let is_own_user = socket.uid == Uid::effective().as_raw();
        socket.owner(address, is_udp).filter(|owner| !(is_own_user && matches!(owner, PortOwner::User(_))))
    }

    /// Records that a port is free.
    pub(super) fn forget(&mut self, kind: PortKind) {
        self.seen.remove(&kind);
        if self.ports.remove(&PortName(kind)).is_some() {
            self.save();
        }
    }

    fn save(&self) {
        let Some(file) = &self.file else { return };
        let bytes = serde_json::to_vec(&self.ports).map_err(|error| error.to_string());
        let written =
            bytes.and_then(|bytes| private_file::write(file, &bytes).map_err(|error| error.to_string()));
        if let Err(reason) = written {
            warn!(
                reason,
                "failed to save the ports of other programs; after a restart, the node might open one"
            );
        }
    }
}

/// See [`Edge::check_ports`](crate::Edge::check_ports).
pub(crate) fn check(
    open: &Mutex<OpenPorts>,
    ports: &[PortKind],
    is_dry_run: bool,
) -> Vec<(PortKind, String)> {
    let addresses = open.lock().addresses.clone();
    let deadline = Instant::now() + CLOSING_TIME;
    let conflict = |kind: PortKind| loop {
        if open.lock().listeners.contains_key(&kind) {
            return None;
        }
        match current_owner(kind, &addresses) {
            Some((owner, _)) if owner.is_this_program() && Instant::now() < deadline => {
                std::thread::sleep(CLOSING_PAUSE);
            }
            Some((owner, port)) => return Some((kind, owner.describe(port))),
            None if is_dry_run => return None,
            None => {
                open.lock().foreign.forget(kind);
                return None;
            }
        }
    };
    ports.iter().copied().filter_map(conflict).take(CONFLICTS_MAX).collect()
}

/// Returns who uses a port on one of these addresses, and its number.
fn current_owner(kind: PortKind, addresses: &[IpAddr]) -> Option<(PortOwner, u16)> {
    let owner = |address| PortOwner::of(address, matches!(kind, PortKind::Udp(_)));
    addresses.iter().find_map(|ip| match listener::try_bind(kind, *ip).err()? {
        EdgeError::InUse { address } => Some((owner(address)?, address.port())),
        // The kernel checks the permission first.
        EdgeError::Denied { address } => {
            Some((owner(address).filter(|owner| *owner != PortOwner::Unknown)?, address.port()))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read as _,
        net::{TcpListener, UdpSocket},
        os::fd::OwnedFd,
        process::{Command, Stdio},
    };

    use super::*;

    /// Passes a socket to another program. Returns whether its port is remembered immediately, and later.
    fn is_remembered(socket: OwnedFd, address: SocketAddr, kind: fn(u16) -> PortKind) -> [bool; 2] {
        let mut program = Command::new("sh")
            .args(["-c", "echo; exec sleep 60"])
            .stdin(socket)
            .stdout(Stdio::piped())
            .spawn()
            .expect("a program");
        // Until it runs, it has the name of this program.
        program.stdout.take().expect("its output").read_exact(&mut [0]).expect("a line");
        let mut ports = ForeignPorts::default();
        let kind = kind(address.port());
        let start = Instant::now();
        let remembered = [start, start + HOLDING_TIME].map(|now| {
            ports.note(kind, &EdgeError::InUse { address }, now);
            ports.problem(kind).is_some()
        });
        program.kill().and_then(|()| program.wait()).expect("it ends");
        remembered
    }

    #[test]
    fn servers_are_remembered_and_outgoing_sockets_are_not() {
        let tcp = TcpListener::bind("127.0.0.1:0").expect("bound");
        let address = tcp.local_addr().expect("an address");
        assert_eq!(is_remembered(tcp.into(), address, PortKind::Tcp), [true, true]);

        let [server, client] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").expect("bound"));
        let [at, from] = [&server, &client].map(|socket| socket.local_addr().expect("an address"));
        client.connect(at).expect("connected");
        assert_eq!(is_remembered(client.into(), from, PortKind::Udp), [false, false]);
        assert_eq!(is_remembered(server.into(), at, PortKind::Udp), [at.port() < EPHEMERAL_MIN, true]);
    }
}
