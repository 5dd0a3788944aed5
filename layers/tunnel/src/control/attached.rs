//! The control sockets of this node, and what their connectors have reported.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use ipnet::Ipv4Net;
use pangolin_core::model::cluster::inquiry::{Inquiry, InquiryResult};
use pangolin_core::{
    NodeId, SiteId, TargetId,
    model::{
        check_failure::CheckFailure,
        observation::{Attachment, ConnectorSeen, SpareNetworks, TargetHealth},
        record::Digest,
    },
};
use pangolin_host::refusals::{Limit, LimitRefusal};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::confirmations::{Confirmation, Confirmations};
use crate::network::ALLOWED_NETWORKS_MAX;

/// Maximum number of sockets of one site. A connector has one, but after a network failure the old one stays open until
/// it times out. One more closes the oldest, so that old sockets never prevent a connector from reconnecting.
pub(super) const SITE_SOCKETS_MAX: usize = 4;
/// Maximum number of sockets of this node. A single node has room for 10,000 sites, also while half of them replace their sockets.
pub(super) const SOCKETS_MAX: usize = 16_384;
/// Queue length of commands to one socket. They are handled immediately, unless the socket is blocked in a write that
/// will time out.
const COMMANDS_MAX: usize = 8;

/// How long nodes publish that a connector has stopped. By then, every node has received it and closed its tunnel.
pub const STOPPED_LIFETIME: Duration = Duration::from_secs(10);

/// How long a connector that stops waits for its open requests. New ones wait as long, and Docker kills a container after 10 s.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// A socket that has received nothing for this time might come from a former address. The node pings it every 15 s.
const DIRECT_LIFETIME: Duration = Duration::from_secs(18);

/// The control socket of an active connector that uses no proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectSocket {
    /// The site of the connector.
    pub site: SiteId,
    /// The address from which it comes.
    pub source: IpAddr,
    /// The address to which the connector has connected.
    pub reached_at: IpAddr,
}

/// A command to a socket from outside its loop.
#[derive(Clone, Debug)]
pub(super) enum SocketCommand {
    /// Ask the connector, if it has the tunnels, and send the result here.
    Inquire(Inquiry, mpsc::Sender<InquiryResult>),
    /// Close the socket for this reason.
    Close(CloseReason),
    /// Move the tunnel to this node.
    MoveTo(NodeId),
}

/// Why a socket is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseReason {
    /// The node is shutting down.
    Draining,
    /// The site has too many sockets.
    Superseded,
}

/// All control sockets of this node.
pub(super) struct AttachedSockets {
    sockets: Mutex<Sockets>,
    sites: watch::Sender<BTreeSet<SiteId>>,
    health: watch::Sender<BTreeMap<TargetId, TargetHealth>>,
    check_failures: watch::Sender<BTreeMap<TargetId, CheckFailure>>,
    attachments: watch::Sender<BTreeMap<SiteId, Attachment>>,
    stopped_connectors: watch::Sender<BTreeMap<SiteId, Instant>>,
    connectors: watch::Sender<BTreeMap<SiteId, Vec<ConnectorSeen>>>,
    connectors_by_secret: watch::Sender<BTreeMap<SiteId, BTreeMap<Digest, ConnectorSeen>>>,
    allowed_networks: watch::Sender<BTreeMap<SiteId, Vec<Ipv4Net>>>,
    spare_networks: watch::Sender<BTreeMap<SiteId, Vec<SpareNetworks>>>,
    /// Changes whenever [`Self::confirmation`] might have another result.
    confirmations: watch::Sender<()>,
}

#[derive(Default)]
struct Sockets {
    /// The sockets of a site are ordered by age.
    entries: BTreeMap<(SiteId, u64), Entry>,
    last: u64,
    closing: bool,
}

struct Entry {
    commands: mpsc::Sender<SocketCommand>,
    open: bool,
    health: BTreeMap<TargetId, TargetHealth>,
    check_failures: BTreeMap<TargetId, CheckFailure>,
    attachment: Attachment,
    confirmations: Confirmations,
    /// None if its connector can't carry networks.
    allowed_networks: Option<Vec<Ipv4Net>>,
    address: SocketAddr,
    /// The address to which its connector has connected. None if it uses a proxy, or does not say so.
    reached_at: Option<IpAddr>,
    last_received: Instant,
    /// Digest of the secret with which its connector has signed in.
    secret: Option<Digest>,
    /// Whether its connector has the site's tunnels; none until it registers.
    active: Option<bool>,
}

impl Entry {
    /// Whether the connector has the site's tunnels or might get them soon.
    fn attached(&self) -> bool {
        self.open && self.active != Some(false)
    }

    /// Its connector, if it has registered.
    fn seen(&self) -> Option<ConnectorSeen> {
        self.active.filter(|_| self.open).map(|active| ConnectorSeen { address: self.address, active })
    }

    /// The networks that its connector allows, if it waits for the site's tunnels.
    fn spare_networks(&self) -> Option<SpareNetworks> {
        (self.open && self.active == Some(false)).then(|| SpareNetworks {
            address: self.address,
            allowed: self.allowed_networks.clone().unwrap_or_default(),
        })
    }
}

/// Why a socket is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotAdmitted {
    #[error("this node has reached its limit of {SOCKETS_MAX} control sockets; try another node")]
    Full,
    #[error("this node is draining; try another node")]
    Draining,
}

/// A registered socket. Dropping it removes the socket.
pub(super) struct SocketGuard {
    attached: Arc<AttachedSockets>,
    at: (SiteId, u64),
    address: SocketAddr,
}

impl AttachedSockets {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            sockets: Mutex::default(),
            sites: watch::Sender::default(),
            health: watch::Sender::default(),
            check_failures: watch::Sender::default(),
            attachments: watch::Sender::default(),
            stopped_connectors: watch::Sender::default(),
            connectors: watch::Sender::default(),
            connectors_by_secret: watch::Sender::default(),
            allowed_networks: watch::Sender::default(),
            spare_networks: watch::Sender::default(),
            confirmations: watch::Sender::default(),
        })
    }

    pub(super) fn sites(&self) -> watch::Receiver<BTreeSet<SiteId>> {
        self.sites.subscribe()
    }

    pub(super) fn health(&self) -> watch::Receiver<BTreeMap<TargetId, TargetHealth>> {
        self.health.subscribe()
    }

    pub(super) fn check_failures(&self) -> watch::Receiver<BTreeMap<TargetId, CheckFailure>> {
        self.check_failures.subscribe()
    }

    pub(super) fn attachments(&self) -> watch::Receiver<BTreeMap<SiteId, Attachment>> {
        self.attachments.subscribe()
    }

    pub(super) fn stopped_connectors(&self) -> watch::Receiver<BTreeMap<SiteId, Instant>> {
        self.stopped_connectors.subscribe()
    }

    pub(super) fn connectors(&self) -> watch::Receiver<BTreeMap<SiteId, Vec<ConnectorSeen>>> {
        self.connectors.subscribe()
    }

    pub(super) fn connectors_by_secret(
        &self,
    ) -> watch::Receiver<BTreeMap<SiteId, BTreeMap<Digest, ConnectorSeen>>> {
        self.connectors_by_secret.subscribe()
    }

    pub(super) fn allowed_networks(&self) -> watch::Receiver<BTreeMap<SiteId, Vec<Ipv4Net>>> {
        self.allowed_networks.subscribe()
    }

    pub(super) fn spare_networks(&self) -> watch::Receiver<BTreeMap<SiteId, Vec<SpareNetworks>>> {
        self.spare_networks.subscribe()
    }

    pub(super) fn confirmation_changes(&self) -> watch::Receiver<()> {
        self.confirmations.subscribe()
    }

    /// Returns whether the connector with the site's tunnels has applied this version; none if its socket is not here.
    pub(super) fn confirmation(&self, site: SiteId, version: u64) -> Option<Confirmation> {
        self.sockets.lock().active(site).map(|entry| entry.confirmations.of(version))
    }

    /// Returns the direct sockets of the active connectors that respond.
    pub(super) fn direct(&self, now: Instant) -> Vec<DirectSocket> {
        let sockets = self.sockets.lock();
        let sites: BTreeSet<SiteId> = sockets.entries.keys().map(|(site, _)| *site).collect();
        let direct = sites.into_iter().filter_map(|site| {
            let entry = sockets.active(site)?;
            let socket = DirectSocket { site, source: entry.address.ip(), reached_at: entry.reached_at? };
            (now.saturating_duration_since(entry.last_received) < DIRECT_LIFETIME).then_some(socket)
        });
        direct.collect()
    }

    /// Registers a socket of `site` from `address`. It counts as attached after [`SocketGuard::attach`].
    pub(super) fn admit(
        self: &Arc<Self>,
        site: SiteId,
        address: SocketAddr,
    ) -> Result<(SocketGuard, mpsc::Receiver<SocketCommand>), NotAdmitted> {
        let mut sockets = self.sockets.lock();
        if sockets.closing {
            return Err(NotAdmitted::Draining);
        }
        // Sockets of connectors that only wait for the site's tunnels are closed first.
        let mut own: Vec<(bool, (SiteId, u64))> =
            sockets.of(site).map(|(at, entry)| (entry.active != Some(false), *at)).collect();
        own.sort_unstable();
        if own.len() >= SITE_SOCKETS_MAX {
            // A closing socket counts until it is removed. If a site opens sockets faster than that, it has to wait.
            if own.len() >= 2 * SITE_SOCKETS_MAX {
                return Err(NotAdmitted::Full);
            }
            for (_, at) in &own[..=own.len() - SITE_SOCKETS_MAX] {
                if let Some(entry) = sockets.entries.get(at) {
                    let _ = entry.commands.try_send(SocketCommand::Close(CloseReason::Superseded));
                }
            }
        }
        if sockets.entries.len() >= SOCKETS_MAX {
            LimitRefusal::at(Limit::ControlSockets).value(SOCKETS_MAX).record();
            return Err(NotAdmitted::Full);
        }
        sockets.last += 1;
        let at = (site, sockets.last);
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        let entry = Entry {
            commands,
            open: false,
            health: BTreeMap::new(),
            check_failures: BTreeMap::new(),
            attachment: Attachment::default(),
            confirmations: Confirmations::default(),
            allowed_networks: None,
            address,
            reached_at: None,
            last_received: Instant::now(),
            secret: None,
            active: None,
        };
        sockets.entries.insert(at, entry);
        Ok((SocketGuard { attached: Arc::clone(self), at, address }, receiver))
    }

    /// Sends a command to all sockets of a site. Returns whether any socket accepted it.
    pub(super) fn send_command(&self, site: SiteId, command: &SocketCommand) -> bool {
        let sockets = self.sockets.lock();
        let accepted = sockets
            .of(site)
            .filter(|(_, entry)| entry.open && entry.commands.try_send(command.clone()).is_ok());
        accepted.count() > 0
    }

    /// Whether the queues of a site's sockets are less than half full, so that an inquiry displaces no other command.
    pub(super) fn has_room(&self, site: SiteId) -> bool {
        self.sockets.lock().of(site).all(|(_, entry)| entry.commands.capacity() > COMMANDS_MAX / 2)
    }

    /// Rejects new sockets and closes the existing ones.
    pub(super) fn drain(&self) {
        let mut sockets = self.sockets.lock();
        sockets.closing = true;
        for entry in sockets.entries.values() {
            let _ = entry.commands.try_send(SocketCommand::Close(CloseReason::Draining));
        }
    }

    fn publish(&self, sockets: &Sockets, site: SiteId, targets: impl Iterator<Item = TargetId>) {
        self.confirmations.send_replace(());
        let attached = sockets.of(site).any(|(_, entry)| entry.attached());
        self.sites.send_if_modified(|sites| if attached { sites.insert(site) } else { sites.remove(&site) });
        let by_secret = sockets.of(site).filter_map(|(_, entry)| entry.secret.zip(entry.seen()));
        let by_secret: BTreeMap<Digest, ConnectorSeen> = by_secret.collect();
        self.connectors_by_secret.send_if_modified(|all| match by_secret.is_empty() {
            true => all.remove(&site).is_some(),
            false => all.insert(site, by_secret.clone()).as_ref() != Some(&by_secret),
        });
        let registered: Vec<ConnectorSeen> = sockets.of(site).filter_map(|(_, entry)| entry.seen()).collect();
        self.connectors.send_if_modified(|all| match registered.is_empty() {
            true => all.remove(&site).is_some(),
            false => all.insert(site, registered.clone()).as_ref() != Some(&registered),
        });
        let allowed = sockets.active(site).and_then(|entry| entry.allowed_networks.as_ref());
        self.allowed_networks.send_if_modified(|all| match allowed {
            Some(allowed) => all.insert(site, allowed.clone()).as_ref() != Some(allowed),
            None => all.remove(&site).is_some(),
        });
        let spares: Vec<SpareNetworks> =
            sockets.of(site).filter_map(|(_, entry)| entry.spare_networks()).collect();
        self.spare_networks.send_if_modified(|all| match spares.is_empty() {
            true => all.remove(&site).is_some(),
            false => all.insert(site, spares.clone()).as_ref() != Some(&spares),
        });
        // The newest socket has the latest information.
        let newest =
            sockets.of(site).filter(|(_, entry)| entry.attached()).map(|(_, entry)| &entry.attachment).last();
        self.attachments.send_if_modified(|all| {
            match newest.filter(|known| **known != Attachment::default()) {
                Some(known) => all.insert(site, known.clone()).as_ref() != Some(known),
                None => all.remove(&site).is_some(),
            }
        });
        self.health.send_if_modified(|health| {
            let mut modified = false;
            for target in targets {
                let best = sockets.of(site).filter_map(|(_, entry)| entry.health.get(&target)).min().copied();
                modified |= match best {
                    Some(best) => health.insert(target, best) != Some(best),
                    None => health.remove(&target).is_some(),
                };
            }
            modified
        });
    }
}

impl Sockets {
    fn of(&self, site: SiteId) -> impl Iterator<Item = (&(SiteId, u64), &Entry)> {
        self.entries.range((site, 0)..=(site, u64::MAX))
    }

    /// Returns the socket of the connector with the site's tunnels. Older sockets might belong to the same connector before a restart.
    fn active(&self, site: SiteId) -> Option<&Entry> {
        self.of(site).map(|(_, entry)| entry).filter(|entry| entry.open && entry.active == Some(true)).last()
    }
}

impl SocketGuard {
    /// Returns the address from which the socket comes.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Records the secret with which the connector has signed in.
    pub(super) fn set_secret(&self, secret: Digest) {
        if let Some(entry) = self.attached.sockets.lock().entries.get_mut(&self.at) {
            entry.secret = Some(secret);
        }
    }

    /// Records the address to which the connector has connected without a proxy.
    pub(super) fn set_reached_at(&self, address: IpAddr) {
        if let Some(entry) = self.attached.sockets.lock().entries.get_mut(&self.at) {
            entry.reached_at = Some(address);
        }
    }

    /// Records that the connector still has the address of this socket.
    pub(super) fn note_received(&self, now: Instant) {
        if let Some(entry) = self.attached.sockets.lock().entries.get_mut(&self.at) {
            entry.last_received = now;
        }
    }

    /// The WebSocket is open.
    pub(super) fn attach(&self) {
        let mut sockets = self.attached.sockets.lock();
        if let Some(entry) = sockets.entries.get_mut(&self.at) {
            entry.open = true;
        }
        self.attached
            .stopped_connectors
            .send_if_modified(|stopped_connectors| stopped_connectors.remove(&self.at.0).is_some());
        self.attached.publish(&sockets, self.at.0, std::iter::empty());
    }

    /// The connector is shutting down. Unless the site has another one here, its tunnel closes as well.
    pub(super) fn connector_stopped(&self) {
        self.detach();
        let sockets = self.attached.sockets.lock();
        if sockets.of(self.at.0).any(|(_, entry)| entry.attached()) {
            return;
        }
        self.attached.stopped_connectors.send_modify(|stopped_connectors| {
            stopped_connectors.retain(|_, stopped| stopped.elapsed() < STOPPED_LIFETIME);
            stopped_connectors.insert(self.at.0, Instant::now());
        });
    }

    /// Publishes the health of the site's targets.
    pub(super) fn set_health(&self, health: BTreeMap<TargetId, TargetHealth>) {
        let mut sockets = self.attached.sockets.lock();
        let Some(entry) = sockets.entries.get_mut(&self.at) else { return };
        let mut targets: BTreeSet<TargetId> = health.keys().copied().collect();
        targets.extend(std::mem::replace(&mut entry.health, health).into_keys());
        self.attached.publish(&sockets, self.at.0, targets.into_iter());
    }

    /// Publishes why the checks of the site's targets fail. If several sockets have a reason, that of the newest one counts.
    pub(super) fn set_check_failures(&self, failures: BTreeMap<TargetId, CheckFailure>) {
        let mut sockets = self.attached.sockets.lock();
        let Some(entry) = sockets.entries.get_mut(&self.at) else { return };
        let mut targets: BTreeSet<TargetId> = failures.keys().copied().collect();
        targets.extend(std::mem::replace(&mut entry.check_failures, failures).into_keys());
        self.attached.check_failures.send_if_modified(|all| {
            let mut modified = false;
            for target in targets {
                let reasons =
                    sockets.of(self.at.0).filter_map(|(_, entry)| entry.check_failures.get(&target));
                modified |= match reasons.last() {
                    Some(newest) => all.insert(target, newest.clone()).as_ref() != Some(newest),
                    None => all.remove(&target).is_some(),
                };
            }
            modified
        });
    }

    /// Publishes the state of the site's tunnel.
    pub(super) fn set_attachment(&self, attachment: Attachment) {
        let mut sockets = self.attached.sockets.lock();
        let Some(entry) = sockets.entries.get_mut(&self.at) else { return };
        entry.attachment = attachment;
        self.attached.publish(&sockets, self.at.0, std::iter::empty());
    }

    /// Publishes which configuration the connector has applied.
    pub(super) fn set_confirmations(&self, confirmations: Confirmations) {
        if let Some(entry) = self.attached.sockets.lock().entries.get_mut(&self.at) {
            entry.confirmations = confirmations;
        }
        self.attached.confirmations.send_replace(());
    }

    /// Records the networks that the connector allows. They are published after it has registered.
    pub(super) fn set_allowed_networks(&self, allowed: Option<&[Ipv4Net]>) {
        let mut sockets = self.attached.sockets.lock();
        let Some(entry) = sockets.entries.get_mut(&self.at) else { return };
        entry.allowed_networks = allowed.map(|all| all.iter().copied().take(ALLOWED_NETWORKS_MAX).collect());
        self.attached.publish(&sockets, self.at.0, std::iter::empty());
    }

    /// Publishes whether the connector has the site's tunnels.
    pub(super) fn set_active(&self, active: bool) {
        let mut sockets = self.attached.sockets.lock();
        let Some(entry) = sockets.entries.get_mut(&self.at) else { return };
        entry.active = Some(active);
        self.attached.publish(&sockets, self.at.0, std::iter::empty());
    }

    /// The connector has disconnected, or the socket is closing.
    pub(super) fn detach(&self) {
        self.set_check_failures(BTreeMap::new());
        let mut sockets = self.attached.sockets.lock();
        let Some(entry) = sockets.entries.get_mut(&self.at) else { return };
        entry.open = false;
        let targets = std::mem::take(&mut entry.health);
        self.attached.publish(&sockets, self.at.0, targets.into_keys());
    }
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        self.detach();
        self.attached.sockets.lock().entries.remove(&self.at);
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::model::check_failure::CheckFault;

    use super::*;

    const SITE: SiteId = SiteId(4);
    const HERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    #[test]
    fn a_site_is_attached_while_any_of_its_sockets_is_open() {
        let attached = AttachedSockets::new();
        let sites = attached.sites();
        let (first, _commands) = attached.admit(SITE, HERE).unwrap();
        assert!(sites.borrow().is_empty(), "the socket is not open yet");
        first.attach();
        let (second, _commands) = attached.admit(SITE, HERE).unwrap();
        second.attach();
        drop(first);
        assert!(sites.borrow().contains(&SITE));
        second.detach();
        assert!(sites.borrow().is_empty());
    }

    #[test]
    fn a_stopped_connector_is_published_until_another_one_connects() {
        let attached = AttachedSockets::new();
        let stopped_connectors = attached.stopped_connectors();
        let (first, _commands) = attached.admit(SITE, HERE).unwrap();
        let (second, _commands) = attached.admit(SITE, HERE).unwrap();
        first.attach();
        second.attach();
        first.connector_stopped();
        assert!(stopped_connectors.borrow().is_empty(), "another connector is still attached");
        second.connector_stopped();
        assert!(stopped_connectors.borrow().contains_key(&SITE));
        let (third, _commands) = attached.admit(SITE, HERE).unwrap();
        assert!(stopped_connectors.borrow().contains_key(&SITE), "the socket is not open yet");
        third.attach();
        assert!(stopped_connectors.borrow().is_empty());
        drop(third);
        assert!(stopped_connectors.borrow().is_empty(), "the connector did not report a shutdown");
    }

    #[test]
    fn the_best_health_of_all_open_sockets_is_published() {
        let attached = AttachedSockets::new();
        let health = attached.health();
        let (first, _commands) = attached.admit(SITE, HERE).unwrap();
        let (second, _commands) = attached.admit(SITE, HERE).unwrap();
        first.set_health([(TargetId(1), TargetHealth::Unhealthy)].into());
        second.set_health([(TargetId(1), TargetHealth::Healthy)].into());
        assert_eq!(health.borrow().get(&TargetId(1)), Some(&TargetHealth::Healthy));
        drop(second);
        assert_eq!(health.borrow().get(&TargetId(1)), Some(&TargetHealth::Unhealthy));
        drop(first);
        assert!(health.borrow().is_empty());
    }

    #[test]
    fn the_reason_of_the_newest_open_socket_is_published() {
        let attached = AttachedSockets::new();
        let published = attached.check_failures();
        let failures =
            |text: &str| BTreeMap::from([(TargetId(1), CheckFailure::new(CheckFault::Other, text))]);
        let (first, _commands) = attached.admit(SITE, HERE).unwrap();
        let (second, _commands) = attached.admit(SITE, HERE).unwrap();
        second.set_check_failures(failures("second"));
        first.set_check_failures(failures("first"));
        assert_eq!(*published.borrow(), failures("second"));
        drop(second);
        assert_eq!(*published.borrow(), failures("first"));
        drop(first);
        assert!(published.borrow().is_empty());
    }

    #[test]
    fn the_oldest_socket_is_closed_above_the_limit() {
        let attached = AttachedSockets::new();
        let mut guards: Vec<_> = (0..SITE_SOCKETS_MAX).map(|_| attached.admit(SITE, HERE).unwrap()).collect();
        let _newest = attached.admit(SITE, HERE).unwrap();
        assert!(matches!(guards[0].1.try_recv(), Ok(SocketCommand::Close(CloseReason::Superseded))));
        assert!(guards[1].1.try_recv().is_err());
    }

    #[test]
    fn sockets_of_waiting_connectors_are_closed_first() {
        let attached = AttachedSockets::new();
        let sites = attached.sites();
        let connectors = attached.connectors();
        let (first, mut commands) = attached.admit(SITE, HERE).unwrap();
        first.attach();
        assert!(connectors.borrow().is_empty(), "it has not registered");
        first.set_active(true);
        let (second, mut second_commands) = attached.admit(SITE, HERE).unwrap();
        second.attach();
        second.set_active(false);
        let seen = |active| ConnectorSeen { address: HERE, active };
        assert_eq!(connectors.borrow()[&SITE], [seen(true), seen(false)]);
        let _more: Vec<_> = (2..=SITE_SOCKETS_MAX).map(|_| attached.admit(SITE, HERE).unwrap()).collect();
        assert!(commands.try_recv().is_err());
        assert!(matches!(second_commands.try_recv(), Ok(SocketCommand::Close(CloseReason::Superseded))));
        first.connector_stopped();
        assert!(sites.borrow().is_empty() && attached.stopped_connectors().borrow().contains_key(&SITE));
        assert_eq!(connectors.borrow()[&SITE], [seen(false)]);
    }

    #[test]
    fn the_allowed_networks_of_the_active_connector_and_of_spares_are_published() {
        let attached = AttachedSockets::new();
        let published = attached.allowed_networks();
        let of_spares = attached.spare_networks();
        let lan: Ipv4Net = "10.0.0.0/24".parse().unwrap();
        let (first, _commands) = attached.admit(SITE, HERE).unwrap();
        let (spare, _commands) = attached.admit(SITE, HERE).unwrap();
        for (socket, allowed, active) in [(&first, vec![lan], true), (&spare, Vec::new(), false)] {
            socket.attach();
            socket.set_allowed_networks(Some(&allowed));
            socket.set_active(active);
        }
        assert_eq!(published.borrow()[&SITE], [lan]);
        assert_eq!(of_spares.borrow()[&SITE], [SpareNetworks { address: HERE, allowed: Vec::new() }]);
        spare.set_allowed_networks(Some(&[lan]));
        assert_eq!(of_spares.borrow()[&SITE][0].allowed, [lan]);
        spare.set_allowed_networks(Some(&[]));
        drop(first);
        assert!(published.borrow().is_empty());
        spare.set_active(true);
        assert!(published.borrow()[&SITE].is_empty());
        assert!(of_spares.borrow().is_empty());
    }

    #[test]
    fn a_draining_node_rejects_sockets() {
        let attached = AttachedSockets::new();
        let (_guard, mut commands) = attached.admit(SITE, HERE).unwrap();
        attached.drain();
        assert!(matches!(commands.try_recv(), Ok(SocketCommand::Close(CloseReason::Draining))));
        assert_eq!(attached.admit(SITE, HERE).err(), Some(NotAdmitted::Draining));
    }

    #[test]
    fn only_the_responding_socket_of_an_active_connector_without_a_proxy_is_direct() {
        let attached = AttachedSockets::new();
        let reached_at = IpAddr::from([203, 0, 113, 7]);
        let open = |site: u64, is_active: bool, is_direct: bool| {
            let (guard, _) = attached.admit(SiteId(site), HERE).expect("admitted");
            guard.attach();
            guard.set_active(is_active);
            if is_direct {
                guard.set_reached_at(reached_at);
            }
            guard
        };
        let guards = [open(1, true, true), open(2, false, true), open(3, true, false)];
        let now = Instant::now();
        let expected = [DirectSocket { site: SiteId(1), source: HERE.ip(), reached_at }];
        assert_eq!(attached.direct(now), expected);
        assert_eq!(attached.direct(now + DIRECT_LIFETIME), []);
        guards[0].note_received(now + DIRECT_LIFETIME);
        assert_eq!(attached.direct(now + DIRECT_LIFETIME), expected);
    }
}
