//! Interface that the node implements for the edge: connections to targets.

use std::{fmt, io, time::Duration};

use futures_util::future::BoxFuture;
use pangolin_core::model::{legacy::texts::target_fault, observation::TargetFault};
use pangolin_core::{NodeId, plan::RouteTarget};
use pangolin_host::stream::ByteStream;

use crate::network::{NetworkDestination, NetworkError};

/// Any [`ByteStream`].
pub type BoxedIo = Box<dyn ByteStream>;

/// A bidirectional datagram session. Dropping it ends the session.
pub trait Datagrams: Send + Sync + 'static {
    /// Sends a datagram. Like on any network, it can be lost.
    ///
    /// Fails with `InvalidInput` if the datagram is too long for the path, and with another error if the path is
    /// lost.
    fn send<'a>(&'a self, datagram: &'a [u8]) -> BoxFuture<'a, io::Result<()>>;

    /// Waits for the next datagram and writes it to `buffer`. Longer datagrams are truncated.
    ///
    /// Fails with `TimedOut` if the session ended because it was idle, and with another error if the path is lost.
    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<usize>>;
}

/// Any [`Datagrams`].
pub type BoxedDatagrams = Box<dyn Datagrams>;

/// The path of a connection to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Via {
    /// Through this node's own tunnel to the site.
    Local,
    /// Through the tunnel of another node.
    Relay(NodeId),
}

impl Via {
    /// Returns the node whose tunnel is used. `own` is this node.
    pub(crate) fn node(self, own: Option<NodeId>) -> Option<NodeId> {
        match self {
            Self::Local => own,
            Self::Relay(node) => Some(node),
        }
    }
}

impl fmt::Display for Via {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("the local tunnel"),
            Self::Relay(node) => write!(f, "node {node}"),
        }
    }
}

/// A connection to a target.
pub struct Dialed {
    /// The connection to the target.
    pub io: BoxedIo,
    /// The path that it uses.
    pub via: Via,
}

/// Why a connection to a target failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct DialError {
    /// The path that failed. None if there is no path: no node has a live tunnel, or all such nodes are excluded.
    pub via: Option<Via>,
    /// Description of the error.
    pub reason: String,
    /// Which part failed.
    pub cause: Cause,
}

/// Why a target that was reached can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct TargetError {
    /// The kind of error, from which its remedy follows.
    pub fault: TargetFault,
    /// Description of the error.
    pub reason: String,
}

impl TargetError {
    /// Returns an error of this kind.
    #[must_use]
    pub fn new(fault: TargetFault, reason: impl Into<String>) -> Self {
        Self { fault, reason: reason.into() }
    }

    pub(crate) fn other(reason: impl Into<String>) -> Self {
        Self::new(TargetFault::Other, reason)
    }

    /// Connectors report only a text, which is usually that of their operating system.
    pub(crate) fn from_site(reason: String) -> Self {
        Self { fault: target_fault(&reason), reason }
    }
}

/// Which part of the connection to a target failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No node has a live tunnel to the site.
    Disconnected,
    /// The path to the site.
    Path,
    /// The site was reached, but the target rejected the connection or did not respond.
    Target,
    /// The target responded, but TLS failed. The reason contains no address, because visitors can see it.
    Tls(TargetFault),
}

impl DialError {
    /// No node has a live tunnel to the site, apart from excluded ones.
    pub fn no_path(reason: impl Into<String>) -> Self {
        Self { via: None, reason: reason.into(), cause: Cause::Disconnected }
    }

    /// The connector of the site stops, and its successor is not there yet.
    #[must_use]
    pub fn connector_stops(site: pangolin_core::SiteId) -> Self {
        Self::no_path(format!("the connector of site {site} is stopping or restarting"))
    }

    /// A path was tried and failed.
    pub fn at(via: Via, reason: impl Into<String>) -> Self {
        Self { via: Some(via), reason: reason.into(), cause: Cause::Path }
    }

    /// The site was reached, but the target rejected the connection or did not respond.
    pub fn refused(via: Via, reason: impl Into<String>) -> Self {
        Self { via: Some(via), reason: reason.into(), cause: Cause::Target }
    }

    /// The site was not reached in time. It is unknown which paths were tried.
    pub(crate) fn timed_out(reason: impl Into<String>) -> Self {
        Self { via: None, reason: reason.into(), cause: Cause::Path }
    }

    /// The target responded, but TLS failed.
    pub(crate) fn tls(via: Via, TargetError { fault, reason }: TargetError) -> Self {
        Self { via: Some(via), reason, cause: Cause::Tls(fault) }
    }

    /// Returns whether the target failed, and not the path to its site.
    #[must_use]
    pub fn by_target(&self) -> bool {
        matches!(self.cause, Cause::Target | Cause::Tls(_))
    }
}

/// The state of the line to a site, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteLine {
    /// Its connector has ended, or has been unreachable for long. This is also the state of a site without a tunnel.
    Down,
    /// Its tunnels have failed a moment ago, so the end of its connector might not be reported yet. Or its connector is restarting.
    Unclear,
    /// Its tunnels have just failed, but its connector has not ended. It will probably return.
    Interrupted,
    /// A tunnel is alive.
    Up,
}

/// Connects to targets.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to `target` through the local tunnel if it is alive, or through a relay node with a live tunnel. Does
    /// not use nodes in `exclude`, which have just failed for this request. If they contain [`Dialer::own_node`], the
    /// local tunnel is not used.
    fn dial(&self, target: &RouteTarget, exclude: &[NodeId]) -> BoxFuture<'_, Result<Dialed, DialError>>;

    /// Connects as [`Dialer::dial`] does, for a port or a WebSocket. A tunnel can keep these apart from downloads.
    fn dial_session(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<Dialed, DialError>> {
        self.dial(target, exclude)
    }

    /// Connects as [`Dialer::dial`] does, for a request that can be sent twice. It can return before the site has accepted the
    /// connection, which saves a round trip. If the site then does not accept it, the first read fails with `NotConnected`.
    fn dial_early(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<Dialed, DialError>> {
        self.dial(target, exclude)
    }

    /// Connects as [`Dialer::dial`] or [`Dialer::dial_session`] does, for bytes that can't be sent twice. These return when the site has
    /// accepted the connection. This also waits until the site has reached the target, if it can report that.
    fn dial_until_reached(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
        is_session: bool,
    ) -> BoxFuture<'_, Result<Dialed, DialError>> {
        if is_session { self.dial_session(target, exclude) } else { self.dial(target, exclude) }
    }

    /// Opens a datagram session to `target` and returns it with its path. Each client gets its own session.
    fn dial_datagrams(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<(BoxedDatagrams, Via), DialError>>;

    /// Connects to an address in a network of a site. Returns when the connector has reached it, or after a timeout.
    fn dial_network(&self, destination: NetworkDestination) -> BoxFuture<'_, Result<Dialed, NetworkError>>;

    /// Opens a datagram session to an address in a network of a site. After one of its calls is cancelled, the session can't be
    /// used.
    fn dial_network_datagrams(
        &self,
        destination: NetworkDestination,
    ) -> BoxFuture<'_, Result<(BoxedDatagrams, Via), NetworkError>>;

    /// Asks the site why its last connection to `target` failed. `via` is the path that was used.
    fn reason(&self, target: &RouteTarget, via: Via) -> BoxFuture<'_, Option<String>> {
        let _ = (target, via);
        Box::pin(std::future::ready(None))
    }

    /// Returns how much longer than usual a connection to `target` can take, because the line of its site is slow.
    fn extra_time(&self, target: &RouteTarget) -> Duration {
        let _ = target;
        Duration::ZERO
    }

    /// Returns the state of the line to the site of `target`.
    fn line(&self, target: &RouteTarget) -> SiteLine {
        let _ = target;
        SiteLine::Down
    }

    /// Returns the ID of this node, if it has one. In `exclude`, it stands for the local tunnel.
    fn own_node(&self) -> Option<NodeId> {
        None
    }
}
