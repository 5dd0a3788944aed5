//! Handles the requests of connectors on the control channel: credentials, registration, and the state of tunnels.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use pangolin_core::{
    Actor, Body, Cause, Fence, InvitationText, NodeId, Object, Refusal, SiteId,
    access::principal,
    model::{
        cluster::tunnels::{ConnectorHost, TunnelsChange},
        observation::ConnectorSeen,
        record::{Digest, TunnelKey},
    },
    plan::TunnelPlan,
    values::BoxError,
};
use pangolin_raft::Proposal;
use pangolin_tunnel::{
    TunnelLayer,
    control::{
        ClusterAddresses, Declared, ProvisionError, Provisioned, RegisterError, SignedInConnector,
        SiteControl, messages::BlueprintResult,
    },
};
use pangolin_wire::{Issuer, check_secret, random_id, random_secret};
use tokio::sync::{mpsc, watch};
use zeroize::Zeroizing;

use crate::node::{VisitorContext, clock};

/// A connector opens its tunnels within this time after its registration.
const STARTING: Duration = Duration::from_secs(5);

/// Most addresses in a report at which connectors have reached this node.
const REACHED_MAX: usize = 8;

/// Why an invitation is unknown. After one is used, the other invitations of the site are invalid.
const UNKNOWN_INVITATION: &str = "this invitation is not valid: it was revoked, another one was used since, the site has a new secret, or it was created by another cluster";

/// The parts of this node that the control channel uses.
pub struct ConnectorBackend {
    /// This node and its connections to the cluster.
    pub ctx: VisitorContext,
    /// Stores what connectors send.
    pub writer: super::writer::ConnectorWriter,
    /// The current tunnel plan.
    pub plan: watch::Receiver<Arc<TunnelPlan>>,
    /// The tunnels of this node.
    pub tunnel: TunnelLayer,
    /// The connectors that are stopping or being replaced.
    pub stops: super::stops::ConnectorStops,
}

impl ConnectorBackend {
    /// The name of this node.
    fn name(&self) -> String {
        let state = self.ctx.cluster.effective_state();
        let name = state.nodes().get(&self.ctx.node).map(|node| node.spec.name.to_string());
        name.unwrap_or_else(|| format!("node {}", self.ctx.node))
    }

    /// The change that a provisioning key permits, and the name of the key for messages. None if this node does not know
    /// the key.
    fn provisioned(
        &self,
        key: &str,
        name: Option<String>,
        connector_secret: Digest,
    ) -> Option<(TunnelsChange, String)> {
        let key = principal::provisioning_key(&self.ctx.cluster.effective_state(), key)?.id.clone();
        let means = format!("provisioning key {key}");
        let connector_id = random_id();
        Some((TunnelsChange::SiteProvisioned { key, name, connector_id, connector_secret }, means))
    }

    /// The same as [`Self::provisioned`], for an invitation.
    fn invited(
        &self,
        invitation: &InvitationText,
        connector_secret: Digest,
    ) -> Option<(TunnelsChange, String)> {
        let site = invitation.site;
        let state = self.ctx.cluster.effective_state();
        let known = |secret| principal::knows_invitation(&state, site, secret).then_some(secret);
        let change = match known(invitation.spare_digest()) {
            Some(secret) => TunnelsChange::SpareAdded { site, secret, connector_secret },
            None => TunnelsChange::InvitationUsed {
                site,
                secret: known(invitation.secret_digest())?,
                connector_secret,
            },
        };
        Some((change, "an invitation".to_owned()))
    }
}

impl SiteControl for ConnectorBackend {
    fn sign_in(&self, connector_id: &str, secret: &str) -> Option<SignedInConnector> {
        let site =
            principal::site_of_credentials(&self.ctx.cluster.effective_state(), connector_id, secret)?.id;
        Some(SignedInConnector { site, secret: principal::digest(secret) })
    }

    fn accept_imported<'a>(
        &'a self,
        connector_id: &'a str,
        secret: &'a str,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(self.writer.accept_imported(connector_id, secret))
    }

    fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.ctx.cluster.catch_up(self.ctx.cluster.revision()).await;
        })
    }

    fn provision(
        &self,
        key: String,
        name: Option<String>,
        secret: Option<String>,
    ) -> BoxFuture<'_, Result<Provisioned, ProvisionError>> {
        Box::pin(async move {
            let failed = |reason: String, later| ProvisionError::Site { reason, later };
            let secret = Zeroizing::new(secret.unwrap_or_else(random_secret));
            check_secret(&secret).map_err(|error| failed(error.to_string(), false))?;
            let connector_secret = principal::digest(&secret);
            let invitation = key.parse::<InvitationText>().ok();
            let change = || match &invitation {
                Some(invitation) => self.invited(invitation, connector_secret),
                None => self.provisioned(&key, name.clone(), connector_secret),
            };
            let mut known = change();
            if known.is_none() {
                self.catch_up().await;
                known = change();
            }
            let Some((change, means)) = known else {
                return Err(match invitation {
                    Some(_) => ProvisionError::Invitation(UNKNOWN_INVITATION.to_owned()),
                    None => ProvisionError::Key,
                });
            };
            let reason = format!("a connector used {means} at {}", self.name());
            let proposal = Proposal {
                request: None,
                cause: Cause::new(Actor::Node(self.ctx.node), reason),
                fence: Fence::None,
                body: Body::Tunnels(Box::new(change)),
            };
            let committed =
                self.ctx.cluster.propose(proposal).await.map_err(|error| failed(error.to_string(), true))?;
            let made = match committed.outcome.into_result() {
                Ok(made) => made,
                Err(refusal) => {
                    tracing::warn!(%refusal, means, "a connector did not get credentials");
                    let of_key = matches!(&refusal, Refusal::KeyWorthless { .. } | Refusal::NotFound(_));
                    return Err(match invitation {
                        Some(_) => ProvisionError::Invitation(refusal.to_string()),
                        None if of_key => ProvisionError::Key,
                        None => failed(refusal.to_string(), false),
                    });
                }
            };
            self.ctx
                .cluster
                .wait_applied(committed.revision, std::time::Duration::from_secs(2))
                .await
                .map_err(|error| failed(error.to_string(), true))?;
            let state = self.ctx.cluster.effective_state();
            let site = match made {
                Some(Object::Site(id)) => state.sites().get(&id),
                _ => None,
            };
            // Another connector with the same key might have been faster.
            let site = site.filter(|site| {
                site.connector_secret == connector_secret
                    || state.connectivity().is_spare_secret(site.id, connector_secret)
            });
            let site = site.ok_or_else(|| failed("it was changed at the same moment".to_owned(), true))?;
            let issuer = state.cluster().filter(|_| invitation.is_some());
            let issuer = issuer.map(|cluster| Issuer::new(&cluster.issuer.certificate).pem);
            Ok(Provisioned { connector_id: site.connector_id.clone(), secret, issuer })
        })
    }

    fn register(
        &self,
        SignedInConnector { site, secret }: SignedInConnector,
        key: TunnelKey,
        version: String,
        multi_homed: bool,
    ) -> BoxFuture<'_, Result<(), RegisterError>> {
        Box::pin(async move {
            // An unchanged connector can register again without a quorum.
            let known =
                self.ctx.cluster.effective_state().registrations().get(&site).is_some_and(|connector| {
                    connector.tunnel_key == key
                        && connector.version == version
                        && connector.multi_homed == multi_homed
                });
            if known {
                return Ok(());
            }
            let proposal = Proposal {
                request: None,
                cause: Cause::new(Actor::Connector(site), format!("it signed in at {}", self.name())),
                // A revoked connector must not get the tunnels with a registration that was on its way.
                fence: Fence::Connector { site, secret },
                body: Body::ConnectorRegistered { site, tunnel_key: key, version, multi_homed },
            };
            let failed = |reason: String| RegisterError { reason };
            let committed =
                self.ctx.cluster.propose(proposal).await.map_err(|error| failed(error.to_string()))?;
            committed.outcome.into_result().map_err(|refusal| failed(refusal.to_string()))?;
            self.ctx
                .cluster
                .wait_applied(committed.revision, std::time::Duration::from_secs(2))
                .await
                .map_err(|error| failed(error.to_string()))
        })
    }

    fn secrets(&self, site: SiteId) -> Option<Vec<Digest>> {
        let state = self.ctx.cluster.effective_state();
        state.sites().get(&site).filter(|site| site.enabled).map(|_| state.connector_secrets(site))
    }

    fn report(
        &self,
        connector: SignedInConnector,
        host: ConnectorHost,
        key: TunnelKey,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.writer.clone().store_host(connector, host, key))
    }

    fn has_tunnel(&self, site: SiteId, node: NodeId) -> bool {
        self.ctx.reports.tunnels_to(site).contains(&node)
    }

    fn sharing_org(&self, site: SiteId) -> Option<pangolin_core::Slug> {
        let state = self.ctx.cluster.effective_state();
        if state.orgs().len() < 2 {
            return None;
        }
        state.sites().get(&site).map(|site| site.org.clone())
    }

    fn active_key(&self, site: SiteId) -> Option<TunnelKey> {
        let connector = self.ctx.cluster.effective_state().registrations().get(&site).cloned()?;
        let tunnels = self.ctx.reports.tunnels_to(site);
        let alive = tunnels.into_iter().any(|node| !self.ctx.peers.is_suspect(node));
        let connected = self.connectors(site).iter().any(|connector| connector.active);
        let starting = clock::now().since(connector.since) < STARTING;
        is_running(connector.multi_homed, alive, connected, starting).then_some(connector.tunnel_key)
    }

    fn connectors(&self, site: SiteId) -> Vec<ConnectorSeen> {
        self.ctx.reports.connectors(site, |node| self.ctx.peers.is_suspect(node))
    }

    fn finish_requests(&self, site: SiteId, socket: SocketAddr) -> BoxFuture<'static, ()> {
        Box::pin(self.stops.clone().finish_requests(site, socket))
    }

    fn is_reserved(&self, site: SiteId, socket: SocketAddr) -> bool {
        self.stops.selected_spare(site).is_some_and(|spare| spare != socket)
    }

    fn have_own_secrets(&self, site: SiteId, connectors: &[ConnectorSeen]) -> bool {
        self.ctx.reports.have_own_secrets(site, connectors)
    }

    fn suspect(&self, node: NodeId) -> bool {
        self.ctx.peers.is_suspect(node)
    }

    fn wireguard(&self) -> Option<SocketAddr> {
        Some(self.tunnel.listen_address())
    }

    fn tunnels(&self) -> Option<&TunnelLayer> {
        Some(&self.tunnel)
    }

    fn addresses(&self) -> Option<ClusterAddresses> {
        ClusterAddresses::of(&self.ctx.cluster.effective_state())
    }

    fn reached_at(&self, address: IpAddr) {
        let state = self.ctx.cluster.effective_state();
        if state
            .nodes()
            .get(&self.ctx.node)
            .is_some_and(|node| !node.spec.public_addresses.contains(&address))
        {
            self.ctx.findings.reached_at.send_modify(|all| {
                all.retain(|known| *known != address);
                all.insert(0, address);
                all.truncate(REACHED_MAX);
            });
        }
    }

    fn plan(&self) -> watch::Receiver<Arc<TunnelPlan>> {
        self.plan.clone()
    }

    fn allows_blueprints(&self, site: SiteId) -> bool {
        pangolin_core::edit::blueprint::permission(&self.ctx.cluster.effective_state(), site).is_some()
    }

    fn publish(
        &self,
        site: SiteId,
        declared: watch::Receiver<Declared>,
        results: mpsc::Sender<BlueprintResult>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.writer.clone().publish(site, declared, results))
    }

    fn node(&self) -> NodeId {
        self.ctx.node
    }
}

/// Whether the connector that registered last is running, according to its tunnels and its control socket. For some seconds
/// after a Newt has ended, its tunnel still looks alive. A restarted Newt must not be rejected because of this.
fn is_running(multi_homed: bool, alive: bool, connected: bool, starting: bool) -> bool {
    if multi_homed { alive || connected && starting } else { connected && (alive || starting) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connector_that_has_ended_does_not_block_the_next_one() {
        /// Whether it keeps several tunnels, has a live one, has a control socket, has just registered; and is running.
        type Case = (&'static str, [bool; 4], bool);
        let cases: [Case; 9] = [
            ("a connector with tunnels", [true, true, true, false], true),
            ("its node was lost", [true, true, false, false], true),
            ("its tunnels are starting", [true, false, true, true], true),
            ("it ended before its tunnels started", [true, false, false, true], false),
            ("its tunnels are dead", [true, false, true, false], false),
            ("a Newt with its tunnel", [false, true, true, false], true),
            ("a Newt that was killed", [false, true, false, false], false),
            ("a Newt that starts", [false, false, true, true], true),
            ("a Newt that lost power", [false, false, true, false], false),
        ];
        for (what, [multi_homed, alive, connected, starting], expected) in cases {
            assert_eq!(is_running(multi_homed, alive, connected, starting), expected, "{what}");
        }
    }
}
