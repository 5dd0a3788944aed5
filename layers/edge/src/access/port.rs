//! Admits clients to ports, and ends their flows when their access is withdrawn.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use pangolin_core::{
    Timestamp,
    access::{
        Access, Reason, RequestFacts,
        bans::Ban,
        check_access,
        networks::name_of,
        ports::{OTHER_ADDRESS, PortEntry, PortGuard},
        vpn::NetworkFacts,
    },
    model::traffic::PortKind,
};
use pangolin_host::{clock::now, udp_flows::UdpPermit};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::{open::INTERVAL, rule_of, target_watch::TargetWatch};
use crate::{
    SessionState,
    admission::{ClientPermit, Peer},
    context::EdgeContext,
    network::FlowFailure,
    ports::PortPermit,
    request_log::Trace,
    snapshot::Port,
    stages::ban,
    vpn::VpnClient,
};

/// Without any change, flows are checked at multiples of this time, for rules about times and for the grace time.
const RECHECK_MS: u64 = 5000;
const TOO_MANY: &str = "too many connections";

/// A client that has access to a port, and counts for its limits.
pub(crate) struct PortClient {
    pub(crate) port: Arc<Port>,
    pub(crate) peer: SocketAddr,
    /// The address that targets receive. For a VPN device, this is the one inside the tunnel, because it can forge `peer`.
    pub(crate) proven: SocketAddr,
    pub(crate) trace: Box<Trace>,
    profile: Option<Arc<str>>,
    permit: PortPermit,
}

/// Returns until when a client has access to a port.
fn check(
    context: &EdgeContext,
    port: &Port,
    peer: SocketAddr,
    profile: Option<&SessionState>,
) -> Result<Timestamp, Reason> {
    let client = peer.ip().to_canonical();
    let rules = &port.rules;
    let gate = &*context.gate;
    let guard = PortGuard { rules, is_private: port.is_private, admits_networks: port.admits_networks };
    let mut network = NetworkFacts { profile: profile.map(SessionState::to_fact), ..NetworkFacts::default() };
    let entry = guard.entry(client, profile.is_some());
    let until = match entry {
        PortEntry::Open => Timestamp(u64::MAX),
        PortEntry::WithProfile => {
            profile.and_then(SessionState::user).map(|user| user.until).unwrap_or_default()
        }
        PortEntry::WithAdmission => {
            network.admitted_until = gate.admitted_until(port.route.resource, Some(port.kind), client);
            network.admitted_until.filter(|until| *until > now()).ok_or(OTHER_ADDRESS)?
        }
        PortEntry::Refused(reason) => return Err(reason),
    };
    let snapshot = context.snapshot.load();
    let route = snapshot.route(port.host.as_str()).filter(|route| route.resource == port.route.resource);
    let control = route.and_then(|route| route.access.as_ref());
    let has_invalid_rule =
        control.is_some_and(|control| control.policy.is_none() && !control.planned.is_before_eighth);
    let policy = if entry == PortEntry::Open && !has_invalid_rule {
        let Some(policy) = control.and_then(|control| control.open_port_policy()) else { return Ok(until) };
        Some(policy)
    } else {
        control.and_then(|control| control.port_policy(port.is_private))
    };
    let control = control.ok_or(Reason::Because("no permission"))?;
    let place = gate.place(client, control.place);
    let sites = control.at_sites(gate, port.route.resource, client);
    let facts = RequestFacts {
        place: place.location(&sites),
        network,
        isolated: gate.isolated(),
        ..RequestFacts::anonymous(&port.host, client, now())
    };
    let result = check_access(policy.ok_or(Reason::Because("invalid rule"))?, &facts);
    if matches!(result.access, Access::Allow(_)) { Ok(until) } else { Err(result.reason) }
}

/// Why a client can't use a port.
enum PortRefusal {
    Banned(Ban),
    NoAccess(Reason),
    /// It has access, but the port is at a limit.
    TooMany,
}

impl PortRefusal {
    fn failure(&self) -> FlowFailure {
        match self {
            Self::Banned(_) | Self::NoAccess(_) => FlowFailure::Refused,
            Self::TooMany => FlowFailure::Temporary,
        }
    }

    fn record(&self, trace: &Trace) {
        match self {
            Self::Banned(ban) => trace.refused(&ban.to_string(), None),
            Self::NoAccess(reason) => trace.refused(&reason.to_string(), rule_of(*reason)),
            Self::TooMany => trace.refused(TOO_MANY, None),
        }
    }
}

/// Passes a client through the stages ban and access, and counts it for the limits of the port under the address `counted`.
fn admit_to_port(
    context: &EdgeContext,
    port: &Port,
    peer: SocketAddr,
    counted: IpAddr,
    profile: Option<&SessionState>,
) -> Result<PortPermit, PortRefusal> {
    if let Some(ban) = ban::at_port(context, port, peer.ip(), profile.is_some()) {
        context.bans.count_refusal(&ban);
        return Err(PortRefusal::Banned(ban));
    }
    check(context, port, peer, profile).map_err(PortRefusal::NoAccess)?;
    port.permit(counted).ok_or(PortRefusal::TooMany)
}

impl PortClient {
    /// Checks the access and the limits, and logs a refusal.
    pub(crate) fn admit(
        context: &EdgeContext,
        port: Arc<Port>,
        peer: SocketAddr,
        vpn: Option<&VpnClient>,
    ) -> Option<Self> {
        Self::try_admit(context, port, peer, vpn).ok()
    }

    /// Does the same as [`Self::admit`]. The failure is temporary if the client has access, but is at a limit.
    pub(crate) fn try_admit(
        context: &EdgeContext,
        port: Arc<Port>,
        peer: SocketAddr,
        vpn: Option<&VpnClient>,
    ) -> Result<Self, FlowFailure> {
        let state = vpn.map(|vpn| context.gate.profile(port.route.resource, &vpn.profile));
        // Devices behind the same router don't share a limit.
        let proven = vpn.map_or(peer, |vpn| vpn.address.into());
        let admission = admit_to_port(context, &port, peer, proven.ip(), state.as_ref());
        // Anyone can forge the source of a datagram, so its refusal is not logged.
        let is_unproven = vpn.is_none() && matches!(port.kind, PortKind::Udp(_));
        if let Err(refusal) = &admission
            && is_unproven
        {
            return Err(refusal.failure());
        }
        let own_name = port.in_network.map(|known| name_of(&port.host, *known.destination.to.ip()));
        let name = own_name.as_deref().unwrap_or(port.host.as_str());
        let trace = Box::new(Trace::of_port(context, port.route.resource, name, port.kind, peer.ip()));
        if let Some((vpn, state)) = vpn.zip(state.as_ref()) {
            trace.set_profile(&vpn.profile, state);
        }
        match admission {
            Ok(permit) => Ok(Self {
                port,
                peer,
                proven,
                trace,
                profile: vpn.map(|vpn| Arc::clone(&vpn.profile)),
                permit,
            }),
            Err(refusal) => {
                refusal.record(&trace);
                Err(refusal.failure())
            }
        }
    }

    /// Also counts a connection for the limits of the whole edge.
    pub(crate) fn with_permit(self, context: &EdgeContext, source: IpAddr) -> Option<(Self, ClientPermit)> {
        let Some(permit) = context.admission.admit(Peer::Client(source)) else {
            self.trace.refused(TOO_MANY, None);
            return None;
        };
        permit.begin_session();
        Some((self, permit))
    }

    /// Returns the permit of a UDP flow.
    pub(crate) fn udp_permit(&self) -> Option<&UdpPermit> {
        match &self.permit {
            PortPermit::Udp(permit) => Some(permit),
            PortPermit::Connection { .. } => None,
        }
    }

    async fn replaced(&self) {
        match self.udp_permit() {
            Some(permit) => permit.replaced().await,
            None => std::future::pending().await,
        }
    }

    /// Runs a flow until it ends, or the port or the edge is closed, or the access is withdrawn, or another UDP flow replaces it.
    /// Returns whether it has ended by itself.
    pub(crate) async fn run(&self, context: &EdgeContext, flow: impl Future<Output = ()>) -> bool {
        tokio::select! {
            () = flow => true,
            () = self.replaced() => false,
            () = self.port.state.close.cancelled() => false,
            () = context.close.cancelled() => false,
            ban = self.banned(context) => {
                self.trace.refused(&format!("the access was withdrawn: {ban}"), None);
                false
            }
            reason = self.withdrawn(context) => {
                self.trace.refused(&format!("the access was withdrawn: {reason}"), rule_of(reason));
                false
            }
        }
    }

    async fn banned(&self, context: &EdgeContext) -> Ban {
        let mut changes = context.bans.subscribe();
        loop {
            if let Some(ban) = ban::at_port(context, &self.port, self.peer.ip(), self.profile.is_some()) {
                return ban;
            }
            // The context owns the sender, so this never fails.
            let _ = changes.changed().await;
        }
    }

    async fn withdrawn(&self, context: &EdgeContext) -> Reason {
        let resource = self.port.route.resource;
        if !(self.port.is_private || context.gate.has_deadline(resource)) {
            self.port.state.until_restricted().await;
        }
        let mut changes = context.port_changes.sender.subscribe();
        context.port_changes.has_receiver.notify_one();
        // The flow selects its target before the first check.
        tokio::task::yield_now().await;
        let mut target = TargetWatch::default();
        loop {
            if let Err(reason) = target.check(&*context.gate, context.gate.version(), &self.trace) {
                return reason;
            }
            let address = self.port.in_network.map(|known| *known.destination.to.ip());
            if address.is_some_and(|address| context.gate.has_smaller_network(resource, address)) {
                return Reason::Because("a smaller network contains the address");
            }
            let port = match self.port.in_network {
                Some(known) => known.current(&context.snapshot.load(), self.port.kind),
                None => context.snapshot.load().successor_of(&self.port).cloned(),
            };
            let Some(port) = port else { return Reason::Because("the port is closed") };
            let state = self.profile.as_ref().map(|id| context.gate.profile(resource, id));
            match check(context, &port, self.peer, state.as_ref()) {
                Ok(until) => {
                    drop(timeout(until.since(now()).min(Duration::from_secs(60)), changes.changed()).await)
                }
                Err(reason) => return reason,
            }
        }
    }
}

/// Wakes the flows of ports when their access might have changed.
#[derive(Default)]
pub(crate) struct PortChanges {
    sender: watch::Sender<()>,
    has_receiver: Notify,
}

/// Looks for changes until the future is dropped.
pub(crate) async fn watch(context: &EdgeContext) {
    let PortChanges { sender, has_receiver } = &context.port_changes;
    let mut known = None;
    loop {
        if sender.is_closed() {
            has_receiver.notified().await;
        }
        sleep(INTERVAL).await;
        let current = (context.gate.version(), context.snapshot.load().number, now().0 / RECHECK_MS);
        if known.replace(current) != Some(current) {
            sender.send_replace(());
        }
    }
}
