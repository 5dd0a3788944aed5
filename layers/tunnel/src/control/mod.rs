//! Control channel between connectors and nodes. Connectors sign in, open a WebSocket and register their WireGuard key.
//! They receive the node for their tunnel and the targets of their site. The protocol is that of Newt, so that an
//! unmodified Newt works, with an extension for connectors with tunnels to several nodes ([`messages`]).
//!
//! The edge forwards requests to [`ControlService::handle`] if [`ControlService::serves`] their path. The node
//! implements [`SiteControl`], and reads which sites are attached and how healthy their targets are. This module makes
//! no decisions: the plan says where a tunnel ends. Only [`ControlService::move_to`] moves a tunnel before the plan
//! changes.
//!
//! The tunnels themselves are not part of this module. Newt's messages about private clients are ignored. Blueprints and
//! containers are passed to the node ([`Declared`]).

mod addresses;
mod attached;
mod blueprints;
mod config;
mod confirmations;
mod history;
mod inquiries;
pub mod messages;
mod networks;
mod over_tls;
mod plan_wakers;
mod rivals;
mod send_queue;
mod service;
mod session;
mod socket;
mod token;

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use pangolin_core::{
    NodeId, SiteId, Slug, Timestamp,
    model::{
        cluster::tunnels::ConnectorHost,
        observation::ConnectorSeen,
        record::{Digest, TunnelKey},
    },
    plan::TunnelPlan,
    values::BoxError,
};
use tokio::sync::{mpsc, watch};
use zeroize::Zeroizing;

use crate::TunnelLayer;

pub use addresses::{ClusterAddresses, NodeAddresses};
pub use attached::{DirectSocket, STOP_TIMEOUT, STOPPED_LIFETIME};
pub use blueprints::Declared;
pub use confirmations::Confirmation;
pub use networks::{PublishedNetwork, SiteNetworks};
pub use over_tls::DATAGRAM_MAX;
pub use send_queue::{SendError, SendQueue, WRITE_BUFFER};
pub use service::{
    BulkUpgrade, ControlService, DATAGRAMS_PATH, PROVISION_PATH, Proxied, RemoteAddress, ResponseBody,
    SOCKET_PATH, TOKEN_PATH, VERSION_PATH,
};

/// Returns the current time.
pub type Clock = fn() -> Timestamp;

/// A connector's key could not be committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connector's key was not committed: {reason}")]
pub struct RegisterError {
    /// The reason, and what to do.
    pub reason: String,
}

/// A provisioning request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProvisionError {
    /// The key does not exist, has expired or was used up. Only the log says which, so that the response does not help
    /// to guess keys.
    #[error("the provisioning key is not valid, has expired or has been used up")]
    Key,
    /// The invitation does not exist or is no longer valid.
    #[error("{0}; create another one with `pangolinctl site invite SITE`")]
    Invitation(String),
    /// The site could not be created.
    #[error("the site was not created: {reason}")]
    Site {
        /// The reason, and what to do.
        reason: String,
        /// Whether a retry might succeed.
        later: bool,
    },
}

/// Credentials of a connector.
pub struct Provisioned {
    /// The connector ID; not secret.
    pub connector_id: String,
    /// The secret.
    pub secret: Zeroizing<String>,
    /// Certificate of the cluster's internal issuer (PEM). Only for invitations, which contain its fingerprint.
    pub issuer: Option<String>,
}

/// A connector that has proved one of the secrets of its site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedInConnector {
    /// The site.
    pub site: SiteId,
    /// Digest of the secret.
    pub secret: Digest,
}

/// What the control channel needs from the node.
pub trait SiteControl: Send + Sync + 'static {
    /// Checks the credentials of a connector of an enabled site. Called for every reconnect of every connector, so it must be
    /// cheap: a lookup and a fast hash, compared in constant time.
    fn sign_in(&self, connector_id: &str, secret: &str) -> Option<SignedInConnector>;

    /// If the site has only an imported hash, and this secret matches it, stores the secret for [`Self::sign_in`].
    ///
    /// # Errors
    /// The secret can't be checked or stored now.
    fn accept_imported<'a>(
        &'a self,
        _connector_id: &'a str,
        _secret: &'a str,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async { Ok(()) })
    }

    /// Waits for a short time until this node has applied everything that other nodes acknowledged before this call.
    /// Called before unknown credentials are rejected, because another node might have just created them. The load on
    /// the cluster does not depend on the number of callers.
    fn catch_up(&self) -> BoxFuture<'_, ()>;

    /// Creates a site for a connector with a provisioning key, and returns credentials. With an invitation instead of a
    /// key, it returns credentials for an existing site. The connector can suggest a display `name` and the `secret`
    /// for its next sign-in.
    ///
    /// # Errors
    /// [`ProvisionError`] if the key is not valid, or the site can't be committed now.
    fn provision(
        &self,
        key: String,
        name: Option<String>,
        secret: Option<String>,
    ) -> BoxFuture<'_, Result<Provisioned, ProvisionError>>;

    /// Digests of the secrets of the site's connectors; none if the site is deleted or disabled. The tokens and sockets of a
    /// connector end with its secret.
    fn secrets(&self, site: SiteId) -> Option<Vec<Digest>>;

    /// Returns the task that stores the host and the key of a connector. It is dropped with the socket.
    fn report(
        &self,
        _connector: SignedInConnector,
        _host: ConnectorHost,
        _key: TunnelKey,
    ) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Commits the key of a site's connector, and returns when this node has applied it. Connectors repeat their
    /// registration at every reconnect. If nothing has changed, no commit is needed.
    ///
    /// # Errors
    /// [`RegisterError`] if the key is rejected or can't be committed now.
    fn register(
        &self,
        connector: SignedInConnector,
        key: TunnelKey,
        version: String,
        multi_homed: bool,
    ) -> BoxFuture<'_, Result<(), RegisterError>>;

    /// Whether `node` has a live tunnel to the site, as far as this node knows. If so, a reconnecting Newt keeps its
    /// tunnel.
    fn has_tunnel(&self, site: SiteId, node: NodeId) -> bool;

    /// The organisation of a site, if it shares this node with others.
    fn sharing_org(&self, _site: SiteId) -> Option<Slug> {
        None
    }

    /// Key of the connector that registered last for the site, while it is running. Until it stops, no other connector
    /// gets the site's tunnels.
    fn active_key(&self, site: SiteId) -> Option<TunnelKey>;

    /// The connectors of a site with a control socket at any node. The one with the site's tunnels is first.
    fn connectors(&self, site: SiteId) -> Vec<ConnectorSeen>;

    /// Returns the task that holds back new requests to a site at all nodes, and ends with the last open one. `socket` is the
    /// address of the connector that stops. The task is dropped with this socket.
    fn finish_requests(&self, _site: SiteId, _socket: SocketAddr) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Whether a spare with another address than `socket` is selected to follow a connector that stops.
    fn is_reserved(&self, _site: SiteId, _socket: SocketAddr) -> bool {
        false
    }

    /// Whether each of these connectors of a site has its own secret, as invited spares have.
    fn have_own_secrets(&self, _site: SiteId, _connectors: &[ConnectorSeen]) -> bool {
        false
    }

    /// Whether `node` does not respond to this node. Connectors are not sent to suspect nodes.
    fn suspect(&self, node: NodeId) -> bool;

    /// Address of this node's WireGuard socket; none if the node has no tunnels.
    fn wireguard(&self) -> Option<SocketAddr>;

    /// The tunnels that accept stream connections; none if flows use only WireGuard.
    fn tunnels(&self) -> Option<&TunnelLayer> {
        None
    }

    /// The name and all addresses of the cluster.
    fn addresses(&self) -> Option<ClusterAddresses> {
        None
    }

    /// Called with the address at which a connector says that it has reached this node.
    fn reached_at(&self, _address: IpAddr) {}

    /// The plan, with the configuration of all sites.
    fn plan(&self) -> watch::Receiver<Arc<TunnelPlan>>;

    /// Whether the site can publish with blueprints and labels. Called for every event of a socket, so it must be cheap.
    fn allows_blueprints(&self, _site: SiteId) -> bool {
        false
    }

    /// Returns the task that publishes what a connector declares, and sends the results for it. The task starts when
    /// [`Self::allows_blueprints`] is true or the connector declares anything, and is dropped with the socket.
    fn publish(
        &self,
        _site: SiteId,
        _declared: watch::Receiver<Declared>,
        _results: mpsc::Sender<messages::BlueprintResult>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// The ID of this node.
    fn node(&self) -> NodeId;
}

#[cfg(any(test, fuzzing))]
pub(crate) use service::fuzz_bodies;

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn check_token(
    key: &[u8; 32],
    token: &str,
    now: pangolin_core::values::Timestamp,
    secret: impl FnOnce(SiteId) -> Option<Digest>,
) -> bool {
    token::Tokens::new(key).check(token, now, |site| secret(site).map(|secret| vec![secret])).is_ok()
}
