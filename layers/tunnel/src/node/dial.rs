//! Opens connections to sites.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::SiteId;
use pangolin_host::{
    descriptors,
    refusals::{Limit, LimitRefusal},
    stream::KernelStream,
};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpSocket, UdpSocket},
    sync::Notify,
};

use super::TunnelLayer;
use crate::{
    error::DialError,
    liveness::{FlowGuard, Pace},
    reached::REACHED_PORT,
    slow_line,
    stack::Stack,
    stream::{TunnelDatagrams, TunnelStream, prefer_bbr, with_timers},
    streams::{FlowClass, LATE_AFTER},
    wireguard::PacketFilter,
};

/// Shortest time between two looks of a waiting flow at its tunnel. Otherwise, each change of any tunnel would wake all of them.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// How this node accesses addresses inside the tunnels.
pub(super) enum NodeNetwork {
    /// With a network interface.
    Interface {
        name: String,
        /// The packet filter of the interface; none for the kernel's WireGuard.
        filter: Option<Arc<PacketFilter>>,
    },
    /// With the in-process stack.
    Stack(Stack),
}

/// A flow that is about to be opened through a live tunnel.
struct NewFlow {
    address: Ipv4Addr,
    guard: FlowGuard,
    /// Whether no probe has arrived since a pause, so that the tunnel might have failed during it.
    was_idle: bool,
    /// Zero unless the line is slow.
    round_trip: Duration,
}

impl TunnelLayer {
    /// Connects to a port on the site's tunnel address, where its connector listens for a target.
    ///
    /// # Errors
    /// Fails immediately if the site has no live tunnel to this node. Otherwise it fails when the connector rejects the
    /// connection or does not respond within `timeout`, which is extended for a slow line.
    pub async fn dial_tcp(
        &self,
        site: SiteId,
        port: u16,
        timeout: Duration,
    ) -> Result<TunnelStream, DialError> {
        self.dial_flow(site, port, FlowClass::Requests, timeout).await
    }

    /// Connects as [`Self::dial_tcp`] does, for a flow of any class.
    ///
    /// # Errors
    /// The same as there.
    pub async fn dial_flow(
        &self,
        site: SiteId,
        port: u16,
        class: FlowClass,
        timeout: Duration,
    ) -> Result<TunnelStream, DialError> {
        self.dial_and_send(site, port, &[], class, timeout).await
    }

    /// Connects as [`Self::dial_flow`] does, for a flow that begins with a [report](crate::reached). Returns none if the
    /// connector sends no reports.
    ///
    /// # Errors
    /// The same as there.
    pub async fn dial_with_report(
        &self,
        site: SiteId,
        port: u16,
        class: FlowClass,
        timeout: Duration,
    ) -> Result<Option<TunnelStream>, DialError> {
        // Newt sends no probes. Its refusal would only cost a round trip.
        if !self.0.state.lock().liveness.has_probed(site) {
            return Ok(None);
        }
        match self.dial_and_send(site, REACHED_PORT, &port.to_be_bytes(), class, timeout).await {
            Err(DialError::Refused { .. }) => Ok(None),
            dialed => dialed.map(Some),
        }
    }

    /// Connects, and sends the `first` bytes as early as the path allows.
    async fn dial_and_send(
        &self,
        site: SiteId,
        port: u16,
        first: &[u8],
        class: FlowClass,
        timeout: Duration,
    ) -> Result<TunnelStream, DialError> {
        let NewFlow { address, guard, was_idle, round_trip } = self.begin_flow(site, Some(class))?;
        // The first response after a pause shows whether the tunnel still works. Until then, another node can take the flow.
        let class = if was_idle && class == FlowClass::EarlyRequests { FlowClass::Requests } else { class };
        let timeout = slow_line::extend(timeout, round_trip);
        let result = tokio::select! {
            result = self.connect_flow(site, address, port, first, class, timeout) => result,
            () = self.wait_until_dead(site), if was_idle || !round_trip.is_zero() => Err(DialError::NotConnected(site)),
        };
        match &result {
            // A stream does not show that the firewall of this host passes connections in WireGuard.
            Ok(stream) if stream.uses_wireguard() => self.0.state.lock().liveness.record_connection(site),
            Err(DialError::TimedOut { .. }) => self.0.state.lock().liveness.record_timeout(site),
            Ok(_) | Err(_) => {}
        }
        let mut stream = result?.with_guard(guard);
        if stream.uses_wireguard() {
            stream.write_all(first).await.map_err(|error| dial_error(site, port, error))?;
        }
        Ok(stream)
    }

    /// Returns the round trip to a site with a slow line, otherwise zero. None if it has no live tunnel to this node.
    #[must_use]
    pub fn slow_round_trip(&self, site: SiteId) -> Option<Duration> {
        let state = self.0.state.lock();
        state.liveness.is_alive(site).then(|| state.liveness.round_trip(site))
    }

    /// Whether the probes of a site are paused, because its tunnel is idle. It might have failed in the last few seconds.
    #[must_use]
    pub fn is_idle(&self, site: SiteId) -> bool {
        let state = self.0.state.lock();
        state.liveness.is_alive(site) && state.liveness.pace(site) == Pace::Paused
    }

    /// Connects on the path that [`super::path::select`] returns. If the response is late, it also tries the other one.
    /// Only a stream contains the `first` bytes afterwards.
    async fn connect_flow(
        &self,
        site: SiteId,
        address: Ipv4Addr,
        port: u16,
        first: &[u8],
        class: FlowClass,
        timeout: Duration,
    ) -> Result<TunnelStream, DialError> {
        let Some(connection) = self.first_connection(site, class) else {
            return tokio::select! {
                biased;
                result = self.connect_tcp(site, address, port, timeout) => result,
                Some(stream) = Box::pin(self.open_late_stream(site, port, first, class)) => Ok(stream),
            };
        };
        let started = Instant::now();
        let unusable = Notify::new();
        let as_stream = async {
            let opened = connection.open(port, class, first).await;
            if opened.is_none() {
                unusable.notify_one();
            }
            opened
        };
        let in_wireguard = async {
            let _ = tokio::time::timeout(connection.late_after().min(timeout), unusable.notified()).await;
            Box::pin(self.connect_tcp(site, address, port, timeout.saturating_sub(started.elapsed()))).await
        };
        tokio::select! {
            biased;
            Some(opened) = as_stream => {
                opened.map(TunnelStream::stream).map_err(|error| dial_error(site, port, error))
            }
            result = in_wireguard => result,
        }
    }

    /// Opens a stream after WireGuard has had the time to respond.
    async fn open_late_stream(
        &self,
        site: SiteId,
        port: u16,
        first: &[u8],
        class: FlowClass,
    ) -> Option<TunnelStream> {
        tokio::time::sleep(LATE_AFTER).await;
        let connection = self.spare_connection(site, class)?;
        connection.open(port, class, first).await?.ok().map(TunnelStream::stream)
    }

    /// Connects to the address of a site, even if its tunnel counts as dead.
    pub(super) async fn connect_tcp(
        &self,
        site: SiteId,
        address: Ipv4Addr,
        port: u16,
        timeout: Duration,
    ) -> Result<TunnelStream, DialError> {
        let remote = SocketAddrV4::new(address, port);
        let connect = async {
            match &self.0.node_network {
                NodeNetwork::Interface { name, .. } => connect(name, remote).await.map(TunnelStream::kernel),
                NodeNetwork::Stack(stack) => stack.connect(remote).await.map(TunnelStream::stack),
            }
        };
        match tokio::time::timeout(timeout, connect).await {
            Ok(connected) => connected.map_err(|error| dial_error(site, port, error)),
            Err(_) => Err(DialError::TimedOut { site, port }),
        }
    }

    /// Opens a UDP session to a port on the site's tunnel address.
    ///
    /// # Errors
    /// The site has no live tunnel to this node, or there are too many sessions.
    #[expect(clippy::unused_async, reason = "the same interface as dial_tcp, which waits")]
    pub async fn dial_udp(&self, site: SiteId, port: u16) -> Result<TunnelDatagrams, DialError> {
        let NewFlow { address, guard, .. } = self.begin_flow(site, None)?;
        let remote = SocketAddrV4::new(address, port);
        let opened = match &self.0.node_network {
            NodeNetwork::Interface { name, filter } => connect_udp(name, remote).and_then(|socket| {
                let port = socket.local_addr()?.port();
                let open = filter.as_ref().map(|filter| filter.open(port));
                Ok(TunnelDatagrams::kernel(socket, open))
            }),
            NodeNetwork::Stack(stack) => stack.connect_udp(remote).map(TunnelDatagrams::stack),
        };
        opened.map(|datagrams| datagrams.with_guard(guard)).map_err(|error| dial_error(site, port, error))
    }

    /// Number of datagrams from sites that were discarded because fragments were missing or invalid. None with the
    /// kernel's WireGuard, whose packets never reach this process.
    #[must_use]
    pub fn incomplete_datagrams(&self) -> Option<u64> {
        match &self.0.node_network {
            NodeNetwork::Interface { filter, .. } => {
                filter.as_ref().map(|filter| filter.incomplete_datagrams())
            }
            NodeNetwork::Stack(stack) => Some(stack.incomplete_datagrams()),
        }
    }

    /// Ends the pause of a live tunnel on both sides. A flow of UDP has no `class`.
    fn begin_flow(&self, site: SiteId, class: Option<FlowClass>) -> Result<NewFlow, DialError> {
        let mut state = self.0.state.lock();
        let address = state.sites.get(site).ok_or(DialError::UnknownSite(site))?.address;
        let mut guard = state.liveness.flow_guard(site).ok_or(DialError::NotConnected(site))?;
        let pace = state.liveness.pace(site);
        let round_trip = state.liveness.round_trip(site);
        let now = Instant::now();
        if let Some(class) = class {
            state.record_flow(site, class, &mut guard, now);
        }
        if pace == Pace::Paused {
            state.liveness.wake(site, now);
            drop(state);
            // The node's loop repeats it while the probe is late.
            if let Err(error) = self.send_keepalive(address) {
                tracing::debug!(%site, %error, "failed to wake an idle tunnel");
            }
        }
        Ok(NewFlow { address, guard, was_idle: pace != Pace::Frequent, round_trip })
    }

    async fn wait_until_dead(&self, site: SiteId) {
        let mut seen = self.seen();
        while seen.borrow_and_update().get(&site).is_some_and(|seen| seen.alive) {
            tokio::time::sleep(LOOK_PAUSE).await;
            // This layer owns the sender, so the channel stays open.
            let _ = seen.changed().await;
        }
    }
}

/// Binds the socket to the interface of this node, because several nodes on one host have interfaces to the same
/// network. The kernel then uses the address of the interface as the source.
async fn connect(interface: &str, remote: SocketAddrV4) -> io::Result<KernelStream> {
    let socket = TcpSocket::new_v4()?;
    descriptors::admit(&socket)?;
    socket.bind_device(Some(interface.as_bytes()))?;
    prefer_bbr(&socket);
    socket.connect(SocketAddr::V4(remote)).await.map(with_timers)
}

fn connect_udp(interface: &str, remote: SocketAddrV4) -> io::Result<UdpSocket> {
    let socket = udp_socket(interface)?;
    descriptors::admit(&socket)?;
    socket.connect(&SocketAddr::V4(remote).into())?;
    UdpSocket::from_std(socket.into())
}

/// Creates a non-blocking UDP socket that uses only this interface.
pub(super) fn udp_socket(interface: &str) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn dial_error(site: SiteId, port: u16, source: io::Error) -> DialError {
    match source.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => {
            DialError::Refused { site, port }
        }
        io::ErrorKind::TimedOut => DialError::TimedOut { site, port },
        io::ErrorKind::WouldBlock | io::ErrorKind::AddrNotAvailable => {
            LimitRefusal::at(Limit::TunnelFlows).record();
            DialError::Exhausted
        }
        io::ErrorKind::NotConnected => DialError::Closed,
        _ => DialError::Io { site, port, source },
    }
}
