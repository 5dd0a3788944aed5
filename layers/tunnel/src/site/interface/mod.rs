//! The kernel's TCP for a site without privileges: an interface in a separate network namespace.
//!
//! The kernel accepts 64 KiB of a stream in one system call.

mod namespace;
mod sessions;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use pangolin_host::task;
use socket2::SockRef;
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

pub use self::namespace::{NAMESPACE_ARGUMENT, serve_namespace};
pub(crate) use self::sessions::PortDatagrams;
use self::{namespace::Namespace, sessions::Sessions};
use super::{FlowKind, SiteFlow};
use crate::{
    datagram,
    error::TunnelError,
    probe::PROBE_PORT,
    stream::{TunnelDatagrams, TunnelStream, with_timers},
    wireguard::tun::{FromTun, ToTun, open_interface},
};

/// Number of flows that can wait to be accepted. Other connections wait in the kernel.
const ACCEPT_QUEUE: usize = 256;
/// Number of probes that can wait to be handled.
const PROBE_QUEUE: usize = 1024;
/// Interval for removing idle UDP sessions, and for opening ports that failed before.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a socket error, so that a permanent error does not cause a busy loop.
const ERROR_PAUSE: Duration = Duration::from_millis(200);
/// Receive buffer of a UDP port, which all its sessions share. The default holds only one of the longest datagrams.
const RECEIVE_BUFFER: usize = 4 << 20;

/// TCP and UDP ports on which flows are accepted.
type Ports = (BTreeSet<u16>, BTreeSet<u16>);

struct Shared {
    namespace: Arc<Namespace>,
    ports: watch::Sender<Ports>,
    /// The value of `ports` for which the sockets were last opened.
    opened: watch::Sender<Ports>,
    accepted: mpsc::Sender<SiteFlow>,
    probe_socket: UdpSocket,
    probes: mpsc::Sender<(SocketAddrV4, Bytes)>,
    sessions: Sessions,
    closed: CancellationToken,
}

/// A handle to the interface and its namespace.
#[derive(Clone)]
pub(super) struct Interface(Arc<Shared>);

/// Result of [`Interface::open`]: the handle, both directions of the interface, and the receivers of its queues.
pub(super) struct Opened {
    pub interface: Interface,
    pub packets: (ToTun, FromTun),
    pub accepted: mpsc::Receiver<SiteFlow>,
    pub probes: mpsc::Receiver<(SocketAddrV4, Bytes)>,
}

impl Interface {
    /// Creates the namespace and the interface. `program` must call [`serve_namespace`].
    pub(super) async fn open(program: &Path, address: Ipv4Addr, mtu: u16) -> io::Result<Opened> {
        let program: PathBuf = program.to_owned();
        let created = task::spawn_blocking(move || {
            let (namespace, device) = Namespace::open(&program, address, mtu)?;
            let probe_socket = namespace.bind_udp(PROBE_PORT)?;
            Ok::<_, io::Error>((namespace, device, probe_socket))
        });
        let (namespace, device, probe_socket) = created.await.map_err(io::Error::other)??;
        let (accepted, accepted_queue) = mpsc::channel(ACCEPT_QUEUE);
        let (probes, probe_queue) = mpsc::channel(PROBE_QUEUE);
        let shared = Shared {
            namespace: Arc::new(namespace),
            ports: watch::Sender::default(),
            opened: watch::Sender::default(),
            accepted,
            probe_socket: UdpSocket::from_std(probe_socket)?,
            probes,
            sessions: Sessions::new(),
            closed: CancellationToken::new(),
        };
        Ok(Opened {
            interface: Self(Arc::new(shared)),
            packets: open_interface(device, mtu)?,
            accepted: accepted_queue,
            probes: probe_queue,
        })
    }

    /// Sets the ports on which flows are accepted, with a short delay. Existing flows are not affected.
    pub(super) fn listen(&self, tcp: BTreeSet<u16>, udp: BTreeSet<u16>) {
        self.0.ports.send_if_modified(|ports| {
            let wanted = (tcp, udp);
            let changed = *ports != wanted;
            *ports = wanted;
            changed
        });
    }

    /// Waits until [`Self::listen`] has taken effect.
    pub(super) async fn wait_for_ports(&self) {
        let mut opened = self.0.opened.subscribe();
        let mut wanted = self.0.ports.subscribe();
        while *wanted.borrow_and_update() != *opened.borrow_and_update() {
            // These never fail, because this handle owns the senders.
            tokio::select! {
                _ = opened.changed() => {}
                _ = wanted.changed() => {}
            }
        }
    }

    /// Sends a probe. If it is lost, the next one replaces it.
    pub(super) fn send_probe(&self, to: SocketAddrV4, payload: &[u8]) {
        let _ = SockRef::from(&self.0.probe_socket).send_to(payload, &SocketAddr::V4(to).into());
    }

    pub(super) async fn closed(&self) {
        self.0.closed.cancelled().await;
    }

    /// Accepts flows and probes until shutdown.
    pub(super) async fn run(&self, shutdown: &CancellationToken) -> Result<(), TunnelError> {
        let mut open = OpenPorts::default();
        let mut wanted = self.0.ports.subscribe();
        wanted.mark_changed();
        let mut sweep = interval(SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut buffer = [0; 64];
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                // This never fails, because this handle owns the sender.
                _ = wanted.changed() => open.update(self).await,
                received = self.0.probe_socket.recv_from(&mut buffer) => match received {
                    Ok((length, SocketAddr::V4(from))) => {
                        // If the queue is full, the probe is lost. The next one follows soon.
                        let _ = self.0.probes.try_send((from, Bytes::copy_from_slice(&buffer[..length])));
                    }
                    Ok(_) => {}
                    Err(error) => pause("probes", &error).await,
                },
                _ = sweep.tick() => {
                    if self.0.namespace.has_ended() {
                        return Err(TunnelError::NamespaceGone);
                    }
                    self.0.sessions.sweep(Instant::now());
                    open.update(self).await;
                }
            }
        }
    }

    /// Stops accepting flows, and ends the UDP sessions. TCP connections stay open until their owners close them.
    pub(super) fn close(&self) {
        self.0.closed.cancel();
        self.0.sessions.clear();
    }

    async fn accept_tcp(self, port: u16, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, from)) => {
                    let kind = FlowKind::Tcp(TunnelStream::kernel(with_timers(stream)));
                    if self.0.accepted.send(SiteFlow::new(from, port, kind)).await.is_err() {
                        return;
                    }
                }
                Err(error) => pause("connections", &error).await,
            }
        }
    }

    async fn accept_udp(self, port: u16, socket: UdpSocket) {
        // The kernel limits it to `net.core.rmem_max`.
        let _ = SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER);
        let socket = Arc::new(socket);
        let mut buffer = vec![0; datagram::BUFFER];
        loop {
            match socket.recv_from(&mut buffer).await {
                Ok((length, from)) => {
                    let Some(session) = self.0.sessions.input(&socket, port, from, &buffer[..length]) else {
                        continue;
                    };
                    let kind = FlowKind::Udp(TunnelDatagrams::port(session));
                    // If the queue is full, the datagram is lost, as on any network.
                    let _ = self.0.accepted.try_send(SiteFlow::new(from, port, kind));
                }
                Err(error) => pause("datagrams", &error).await,
            }
        }
    }
}

/// The open ports. Dropping it closes them.
#[derive(Default)]
struct OpenPorts {
    tasks: JoinSet<()>,
    tcp: BTreeMap<u16, AbortHandle>,
    udp: BTreeMap<u16, AbortHandle>,
}

impl OpenPorts {
    /// Opens and closes ports to match the configuration. Failed ports are tried again at the next sweep.
    async fn update(&mut self, interface: &Interface) {
        let (tcp, udp) = interface.0.ports.borrow().clone();
        close_unwanted(&mut self.tcp, &tcp);
        close_unwanted(&mut self.udp, &udp);
        while self.tasks.try_join_next().is_some() {}
        let missing: Vec<(bool, u16)> = tcp
            .difference(&self.tcp.keys().copied().collect())
            .map(|port| (true, *port))
            .chain(udp.difference(&self.udp.keys().copied().collect()).map(|port| (false, *port)))
            .collect();
        for (is_tcp, port) in missing {
            let opened = if is_tcp {
                self.open_tcp(interface, port).await
            } else {
                self.open_udp(interface, port).await
            };
            if let Err(error) = opened {
                tracing::warn!(port, tcp = is_tcp, %error, "failed to open a tunnel port, trying again");
            }
        }
        interface.0.opened.send_replace((tcp, udp));
    }

    async fn open_tcp(&mut self, interface: &Interface, port: u16) -> io::Result<()> {
        let namespace = Arc::clone(&interface.0.namespace);
        let listener = task::spawn_blocking(move || namespace.listen_tcp(port));
        let listener = TcpListener::from_std(listener.await.map_err(io::Error::other)??)?;
        let task = self.tasks.spawn(task::boxed(interface.clone().accept_tcp(port, listener)));
        self.tcp.insert(port, task);
        Ok(())
    }

    async fn open_udp(&mut self, interface: &Interface, port: u16) -> io::Result<()> {
        let namespace = Arc::clone(&interface.0.namespace);
        let socket = task::spawn_blocking(move || namespace.bind_udp(port));
        let socket = UdpSocket::from_std(socket.await.map_err(io::Error::other)??)?;
        let task = self.tasks.spawn(task::boxed(interface.clone().accept_udp(port, socket)));
        self.udp.insert(port, task);
        Ok(())
    }
}

fn close_unwanted(open: &mut BTreeMap<u16, AbortHandle>, wanted: &BTreeSet<u16>) {
    open.retain(|port, task| {
        let keep = wanted.contains(port);
        if !keep {
            task.abort();
        }
        keep
    });
}

async fn pause(what: &str, error: &io::Error) {
    tracing::warn!(%error, "failed to receive {what} from the tunnels, trying again");
    tokio::time::sleep(ERROR_PAUSE).await;
}
