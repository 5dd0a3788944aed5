//! Serves the flows that VPN devices open to the networks of sites (docs/development/decisions/0054-networks.md).
//!
//! Each flow gets its own private port. So it is checked, logged and withdrawn like the flow to any other, and all ports of a
//! network share its limits. The caller first connects, and responds to the device only when it knows the result.

use std::{net::SocketAddrV4, sync::Arc};

use bytes::Bytes;
use pangolin_core::{
    HostName, ResourceId, SiteId,
    access::networks::name_of,
    model::{
        NetworkSpec,
        traffic::{PortKind, PortRules},
    },
};
use pangolin_host::{
    stream::{ByteStream as _, Carried, CarryLimits, End, carry},
    udp_flows::UdpPermit,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, timeout_at},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::{
    Edge,
    access::port::PortClient,
    context::EdgeContext,
    counters::bump,
    dial::{BoxedDatagrams, BoxedIo, Datagrams, Via},
    ports::{DATAGRAM_MAX, UNANSWERED, state::PortState, udp_activity::UdpActivity},
    request_log::{CountedStream, Trace},
    snapshot::{Port, Route, Snapshot},
    vpn::VpnClient,
};

/// Most connections of a network at one gateway, and most of one device. Each needs a socket of the connector. UDP flows have
/// the same limits, and are counted separately.
const NETWORK_FLOWS_MAX: u32 = 2048;
const DEVICE_FLOWS_MAX: u32 = 256;

/// An address in a network of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkDestination {
    /// The resource with the network.
    pub resource: ResourceId,
    /// The site whose connector reaches it.
    pub site: SiteId,
    /// The address and port in the site.
    pub to: SocketAddrV4,
}

/// Why a flow does not reach an address in a network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// The connector does not allow it.
    #[error("{0}")]
    Refused(String),
    /// The port is closed, or the host does not respond.
    #[error("{0}")]
    Destination(String),
    /// No node has a tunnel to the site.
    #[error("{0}")]
    Offline(String),
    /// The connector is at a limit, or the path to it has failed. Another attempt might succeed.
    #[error("{0}")]
    Temporary(String),
}

/// How to respond to a flow that is not carried. The request log has the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlowFailure {
    /// Respond like a closed port.
    Refused,
    /// Send no response, so that the device tries again. The port might be open.
    Temporary,
}

/// A network in a snapshot.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) host: HostName,
    pub(crate) spec: Arc<NetworkSpec>,
    pub(crate) route: Arc<Route>,
    pub(crate) state: Arc<PortState>,
}

impl Network {
    fn port(&self, known: NetworkPort, kind: PortKind) -> Arc<Port> {
        Arc::new(Port {
            host: self.host.clone(),
            kind,
            rules: PortRules {
                connections: NETWORK_FLOWS_MAX,
                per_source: DEVICE_FLOWS_MAX,
                ..PortRules::usual(kind)
            },
            is_private: true,
            admits_networks: false,
            route: Arc::clone(&self.route),
            state: Arc::clone(&self.state),
            in_network: Some(known),
        })
    }

    fn is_open(&self, known: NetworkPort, kind: PortKind) -> bool {
        let NetworkDestination { site, to, .. } = known.destination;
        self.spec.site_id == site
            && self.spec.addresses.contains(to.ip())
            && self.spec.has_port(kind)
            && (!known.is_included_target || self.spec.included_targets.contains(&to))
    }
}

/// What was true of a port in a network when its flow began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NetworkPort {
    pub(crate) destination: NetworkDestination,
    is_included_target: bool,
}

impl NetworkPort {
    /// Returns the port with the current settings of its network, if it is still open.
    pub(crate) fn current(self, snapshot: &Snapshot, kind: PortKind) -> Option<Arc<Port>> {
        let network = snapshot.networks.get(&self.destination.resource)?;
        network.is_open(self, kind).then(|| network.port(self, kind))
    }
}

/// The session of a UDP flow with its destination.
pub struct NetworkSession {
    datagrams: BoxedDatagrams,
    via: Via,
}

/// A flow to a network that the edge has admitted. Dropping it finishes its entry in the request log.
pub struct NetworkFlow {
    context: Arc<EdgeContext>,
    client: PortClient,
    destination: NetworkDestination,
    _task: TaskTrackerToken,
}

impl Edge {
    /// Decides about a flow to the address `to` in the network of the resource with this host, and logs a refusal.
    ///
    /// # Errors
    /// The device has no access, or too many flows.
    pub fn admit_to_network(
        &self,
        device: &VpnClient,
        host: &HostName,
        to: SocketAddrV4,
        is_udp: bool,
    ) -> Result<NetworkFlow, FlowFailure> {
        let context = self.context();
        let flow = NetworkFlow::admit(context, device, host, to, is_udp);
        if flow.is_err() {
            bump(&context.counters.refused_connections);
        }
        flow
    }
}

impl NetworkFlow {
    fn admit(
        context: &Arc<EdgeContext>,
        device: &VpnClient,
        host: &HostName,
        to: SocketAddrV4,
        is_udp: bool,
    ) -> Result<Self, FlowFailure> {
        if context.stop.is_cancelled() {
            return Err(FlowFailure::Refused);
        }
        let resource = device.resource;
        let kind = if is_udp { PortKind::Udp(to.port()) } else { PortKind::Tcp(to.port()) };
        let snapshot = context.snapshot.load();
        let Some(network) = snapshot.networks.get(&resource) else {
            let trace = Trace::of_port(context, resource, &name_of(host, *to.ip()), kind, device.peer.ip());
            trace.set_profile(&device.profile, &context.gate.profile(resource, &device.profile));
            trace.refused("the network or its site is disabled", None);
            return Err(FlowFailure::Refused);
        };
        let destination = NetworkDestination { resource, site: network.spec.site_id, to };
        let known =
            NetworkPort { destination, is_included_target: network.spec.included_targets.contains(&to) };
        let client = PortClient::try_admit(context, network.port(known, kind), device.peer, Some(device))?;
        if !network.is_open(known, kind) {
            client.trace.refused("the port is not open in this network", None);
            return Err(FlowFailure::Refused);
        }
        Ok(Self { context: Arc::clone(context), client, destination, _task: context.background.token() })
    }

    /// Connects to the destination of a TCP flow.
    ///
    /// # Errors
    /// The connector has not reached it, or the access is withdrawn.
    pub async fn connect(&self) -> Result<BoxedIo, FlowFailure> {
        let dialed =
            self.wait_for_connector(self.context.connector.dialer().dial_network(self.destination)).await?;
        self.record_path(dialed.via);
        Ok(dialed.io)
    }

    /// Opens the session of a UDP flow.
    ///
    /// # Errors
    /// The same as for [`Self::connect`].
    pub async fn connect_datagrams(&self) -> Result<NetworkSession, FlowFailure> {
        let dialer = self.context.connector.dialer();
        let (datagrams, via) =
            self.wait_for_connector(dialer.dial_network_datagrams(self.destination)).await?;
        self.record_path(via);
        Ok(NetworkSession { datagrams, via })
    }

    async fn wait_for_connector<T>(
        &self,
        dial: impl Future<Output = Result<T, NetworkError>>,
    ) -> Result<T, FlowFailure> {
        let Some(result) = self.run(dial).await else {
            let is_replaced = self.client.udp_permit().is_some_and(UdpPermit::is_replaced);
            return Err(if is_replaced { FlowFailure::Temporary } else { FlowFailure::Refused });
        };
        let is_temporary = matches!(result, Err(NetworkError::Temporary(_)));
        match result {
            Ok(opened) => return Ok(opened),
            Err(NetworkError::Refused(reason)) => self.client.trace.refused(&reason, None),
            Err(NetworkError::Destination(reason)) => self.client.trace.failed(&reason),
            Err(NetworkError::Offline(reason) | NetworkError::Temporary(reason)) => {
                bump(&self.context.counters.upstream_errors);
                self.client.trace.failed(&reason);
            }
        }
        Err(if is_temporary { FlowFailure::Temporary } else { FlowFailure::Refused })
    }

    /// Returns `None` if the access is withdrawn, the edge is closed, or the flow is replaced, before the work is done.
    async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut result = None;
        self.client.run(&self.context, Box::pin(async { result = Some(work.await) })).await;
        result
    }

    fn record_path(&self, via: Via) {
        bump(&self.context.counters.path(self.destination.site, via));
        self.client.trace.reached(via);
    }

    /// Copies data between the device and the destination. Both are reset after the idle time, and when the access is withdrawn.
    pub async fn carry(self, near: BoxedIo, mut far: BoxedIo) {
        let trace = &*self.client.trace;
        let mut near = CountedStream { inner: near, trace };
        let stalls = Some(self.context.stalls.account(self.destination.resource, self.client.peer.ip()));
        let limits = CarryLimits { idle: Some(self.client.port.idle_timeout()), blocked: None, stalls };
        let Some(Carried { end, has_response }) = self.run(carry(&mut near, &mut far, limits)).await else {
            near.reset();
            far.reset();
            return;
        };
        if matches!(end, End::Stalled) || (!has_response && matches!(end, End::FarFailed(_))) {
            trace.failed(&end.to_string());
        }
    }

    /// Forwards the datagrams in `received`, and calls `send` with the responses, until the flow is idle or the access is
    /// withdrawn. Returns whether the session has failed before any response, so that a new one would probably fail, too.
    pub async fn carry_datagrams(
        self,
        session: NetworkSession,
        received: mpsc::Receiver<Bytes>,
        send: &(dyn Fn(&[u8]) + Sync),
    ) -> bool {
        let Some(flow) = UdpActivity::begin(&self.context, &self.client, session.via) else { return false };
        self.run(self.forward_datagrams(&flow, &*session.datagrams, received, send)).await == Some(true)
    }

    /// Each direction has its own loop, so that a full stream in one does not stop the other.
    async fn forward_datagrams(
        &self,
        flow: &UdpActivity<'_>,
        session: &dyn Datagrams,
        mut received: mpsc::Receiver<Bytes>,
        send: &(dyn Fn(&[u8]) + Sync),
    ) -> bool {
        let activity = Mutex::new(Activity { last: Instant::now(), has_response: false });
        // A response can shorten the idle time.
        let answered = Notify::new();
        let outward = async {
            while let Some(datagram) = received.recv().await {
                flow.note_request(&datagram);
                if let Err(error) = session.send(&datagram).await {
                    return Some(error);
                }
                activity.lock().last = Instant::now();
            }
            None
        };
        let inward = async {
            let mut buffer = vec![0; DATAGRAM_MAX];
            loop {
                let length = match session.receive(&mut buffer).await {
                    Ok(length) => length,
                    Err(error) => return error,
                };
                *activity.lock() = Activity { last: Instant::now(), has_response: true };
                flow.note_response(&buffer[..length]);
                answered.notify_one();
                send(&buffer[..length]);
            }
        };
        let deadline = || {
            let Activity { last, has_response } = *activity.lock();
            last + if has_response { flow.idle_timeout() } else { UNANSWERED }
        };
        let idle = async {
            while deadline() > Instant::now() {
                let _ = timeout_at(deadline(), answered.notified()).await;
            }
        };
        let failure = tokio::select! {
            failure = outward => failure,
            error = inward => Some(error),
            () = idle => None,
            () = flow.replaced() => None,
        };
        let Some(error) = failure.filter(|_| !activity.lock().has_response) else { return false };
        self.client.trace.failed(&format!("the flow ended without a response: {error}"));
        true
    }
}

/// What decides when a UDP flow is idle. One without a response ends early, so that a port scan frees its flows.
#[derive(Clone, Copy)]
struct Activity {
    last: Instant,
    has_response: bool,
}
