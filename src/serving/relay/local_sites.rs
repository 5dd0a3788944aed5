//! Connects to targets of local sites: nodes reach them in their own network, without a tunnel.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use ipnet::IpNet;
use pangolin_core::{NodeId, SiteId, plan::EdgePlan};
use pangolin_edge::{DialError, Via};
use pangolin_host::{descriptors, stream::KernelStream};
use pangolin_tunnel::{
    connect::{self, TargetDatagrams},
    reason::describe,
};
use tokio::{net::lookup_host, time::timeout};
use tracing::warn;

use super::{local_targets::LocalTargets, published_services::PublishedServices};

/// How long a connection can take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The local sites of the plan.
#[derive(Clone)]
pub struct LocalSites {
    /// This node.
    pub node: NodeId,
    /// The current edge plan, which contains them.
    pub plan: Arc<ArcSwap<EdgePlan>>,
    /// The addresses that this node can use.
    pub policy: Arc<LocalTargets>,
    /// The sites for published services of this host.
    pub services: PublishedServices,
}

impl LocalSites {
    /// The nodes that reach a site directly. None if it has a connector.
    #[must_use]
    pub fn nodes(&self, site: SiteId) -> Option<Vec<NodeId>> {
        self.plan.load().local_sites.get(&site).map(|site| site.nodes.clone())
    }

    /// Whether this node reaches a site directly.
    #[must_use]
    pub fn is_here(&self, site: SiteId) -> bool {
        self.plan.load().local_sites.get(&site).is_some_and(|site| site.nodes.contains(&self.node))
    }

    /// The target of a tunnel port. Other nodes can only name a port, not an address.
    fn target(&self, site: SiteId, port: u16) -> Result<LocalTarget, DialError> {
        let plan = self.plan.load();
        let known = plan.local_sites.get(&site).filter(|site| site.nodes.contains(&self.node));
        let target = known.and_then(|site| Some((site.targets.get(&port)?, site.former.contains(&port))));
        let target = target.map(|(target, former)| {
            // Targets that existed before this restriction continue to work.
            let own = (!former).then(|| own_networks(&plan));
            let services = self.services.addresses_of(site);
            LocalTarget { host: target.host.clone(), port: target.port, own, services }
        });
        target.ok_or_else(|| DialError::no_path(format!("site {site} is not reached by this node")))
    }

    /// Connects to a target for a visitor.
    ///
    /// # Errors
    /// This node does not reach the site, or the target refuses or does not respond. If the policy refuses the address,
    /// this is logged.
    pub async fn connect(&self, site: SiteId, port: u16) -> Result<KernelStream, DialError> {
        let target = self.target(site, port)?;
        let stream = self.open(&target).await;
        stream.map_err(|error| log_refusal(site, &target, &error))
    }

    /// Connects to a target for a health check, under the same policy. A refusal is not logged, because it would be repeated
    /// every few seconds.
    ///
    /// # Errors
    /// This node does not reach the site, or the target refuses or does not respond.
    pub async fn connect_to_check(&self, site: SiteId, port: u16) -> Result<KernelStream, DialError> {
        let mut target = self.target(site, port)?;
        let plan = self.plan.load_full();
        let planned = plan.local_sites.get(&site).and_then(|site| site.targets.get(&port));
        if let Some(own) =
            planned.filter(|one| one.is_checked_elsewhere()).and_then(|one| one.health_request.as_ref())
        {
            target.host = own.host.clone().unwrap_or(target.host);
            (target.port, target.own) = (own.port.unwrap_or(target.port), Some(own_networks(&plan)));
        }
        self.open(&target).await.map_err(|error| dial_error(&target, &error))
    }

    async fn open(&self, target: &LocalTarget) -> io::Result<KernelStream> {
        let connecting = async {
            let socket = connect::tcp(self.addresses(target).await?, CONNECT_TIMEOUT).await?;
            descriptors::admit(&socket)?;
            Ok(KernelStream::new(socket))
        };
        timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Opens a session of datagrams with a target.
    ///
    /// # Errors
    /// This node does not reach the site, or the host has no address.
    pub async fn connect_udp(&self, site: SiteId, port: u16) -> Result<TargetDatagrams, DialError> {
        let target = self.target(site, port)?;
        let open = async { TargetDatagrams::open(self.addresses(&target).await?) };
        let opened =
            timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        opened.map_err(|error| log_refusal(site, &target, &error))
    }

    /// The addresses of a target that the policy allows. The connection uses exactly these, so that a changed DNS answer
    /// can't bypass the policy.
    async fn addresses(&self, target: &LocalTarget) -> io::Result<Vec<SocketAddr>> {
        let found = lookup_host((&*target.host, target.port)).await?;
        let Some(services) = &target.services else {
            return self.policy.permit(found, target.own.as_deref());
        };
        let found: Vec<SocketAddr> = found.filter(|address| services.contains(address)).collect();
        if found.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "its site leads only to services that were published with `pangolinctl publish --here` on this host",
            ));
        }
        Ok(found)
    }
}

/// A target, and what restricts its addresses.
struct LocalTarget {
    host: String,
    port: u16,
    /// Networks of this node, which the target can't use. None for targets from before this restriction.
    own: Option<Vec<IpNet>>,
    /// If set, the only addresses that the target can have.
    services: Option<BTreeSet<SocketAddr>>,
}

/// The addresses of this host, from the cluster and the system, and the tunnel network.
fn own_networks(plan: &EdgePlan) -> Vec<IpNet> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    });
    let own = plan.own_networks.iter().copied().chain(interfaces.map(IpNet::from));
    // The policy has its own rule for loopback.
    own.filter(|network| !network.addr().is_loopback()).collect()
}

/// Logs a refusal by the policy, for the operator of this host.
fn log_refusal(site: SiteId, target: &LocalTarget, error: &io::Error) -> DialError {
    if error.kind() == io::ErrorKind::PermissionDenied {
        let LocalTarget { host, port, .. } = target;
        warn!(%site, host, port, %error, "a local target is refused");
    }
    dial_error(target, error)
}

fn dial_error(target: &LocalTarget, error: &io::Error) -> DialError {
    let LocalTarget { host, port, .. } = target;
    DialError::refused(Via::Local, describe(host, *port, error))
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        ClusterState, TargetId,
        model::record::Method,
        plan::{LocalSite, TunnelTarget},
    };

    use super::*;

    const SITE: SiteId = SiteId(4);

    fn sites(port: u16, policy: LocalTargets, services: PublishedServices) -> LocalSites {
        let target = TunnelTarget {
            id: TargetId(1),
            method: Method::Http,
            tunnel_port: 40_000,
            host: "127.0.0.1".to_owned(),
            port,
            health_check: None,
            verification: None,
            server_name: None,
            host_header: None,
            health_request: None,
        };
        let site =
            LocalSite { nodes: vec![NodeId(1)], targets: [(40_000, target)].into(), ..LocalSite::default() };
        let plan = EdgePlan { local_sites: [(SITE, site)].into(), ..EdgePlan::default() };
        let plan = Arc::new(ArcSwap::from_pointee(plan));
        let policy = Arc::new(policy);
        LocalSites { node: NodeId(1), plan, policy, services }
    }

    fn no_services() -> (tempfile::TempDir, PublishedServices) {
        let dir = tempfile::tempdir().expect("a folder");
        let services = PublishedServices::open(dir.path().join("services.json")).expect("no file yet");
        (dir, services)
    }

    #[tokio::test]
    async fn a_site_for_published_services_reaches_no_other_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let at = listener.local_addr().expect("an address");
        let (_dir, services) = no_services();
        services.allow(&ClusterState::default(), SITE, at).expect("allowed");
        let allowed = sites(at.port(), LocalTargets::default(), services.clone());
        allowed.connect(SITE, 40_000).await.expect("connected");
        // Also if the configuration allows the address for other sites.
        let everything = vec!["127.0.0.0/8".parse().expect("a network")];
        let policy = LocalTargets::new(everything, Vec::new()).expect("a policy");
        let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let port = other.local_addr().expect("an address").port();
        let error = sites(port, policy, services).connect(SITE, 40_000).await.map(drop).expect_err("refused");
        assert!(error.reason.contains("publish --here"), "{}", error.reason);
    }

    #[tokio::test]
    async fn a_loopback_target_needs_permission() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let port = listener.local_addr().expect("an address").port();
        let (_dir, services) = no_services();
        let refusing = sites(port, LocalTargets::default(), services.clone());
        for error in [
            refusing.connect(SITE, 40_000).await.map(drop).expect_err("refused"),
            refusing.connect_to_check(SITE, 40_000).await.map(drop).expect_err("refused"),
            refusing.connect_udp(SITE, 40_000).await.map(drop).expect_err("refused"),
        ] {
            assert!(error.reason.contains("local_targets"), "{}", error.reason);
        }
        let allow = vec!["127.0.0.0/8".parse().expect("a network")];
        let allowing = sites(port, LocalTargets::new(allow, Vec::new()).expect("a policy"), services);
        allowing.connect(SITE, 40_000).await.expect("connected");
        allowing.connect_udp(SITE, 40_000).await.expect("opened");
        allowing.connect(SITE, 40_001).await.map(drop).expect_err("no such target");
    }
}
