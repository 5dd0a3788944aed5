//! How this connector reaches its cluster: at which servers, with which name, and whether through a proxy.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use pangolin_core::{HostName, NodeId, values::sort};
use pangolin_tunnel::control::ClusterAddresses;
use rand::seq::SliceRandom as _;
use tokio::{sync::watch, time::sleep};

use crate::{
    dial::Tls,
    endpoint::ControlServer,
    key::Secret,
    learned::LearnedFile,
    options::Options,
    proxy::Proxies,
    sign_in::{SignInError, SignedIn, sign_in},
};

/// Time after a sign-in through the proxy at which the connector tries to do without it.
const FIRST_REVIEW: Duration = Duration::from_secs(3);
/// The interval from then on. Each check costs one connection to each node.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

/// Access to the nodes.
pub(crate) struct Access {
    /// The configured servers, or those of the invitation. At least one.
    given: Vec<ControlServer>,
    /// Whether they are from the invitation. Only then do the learned ones replace them.
    is_invited: bool,
    id: String,
    secret: Secret,
    pub(crate) tls: Tls,
    proxies: Proxies,
    file: Option<LearnedFile>,
    /// What the cluster has sent last. Empty if it has sent nothing.
    pub(crate) learned: watch::Sender<ClusterAddresses>,
    /// Whether no node was reached directly, and there is a proxy.
    pub(crate) uses_proxy: watch::Sender<bool>,
}

impl Access {
    pub(crate) fn new(options: &Options) -> Self {
        let file = LearnedFile::of(options).filter(|_| !options.plain);
        Self {
            given: options.servers.clone(),
            is_invited: options.network.is_invited,
            id: options.id.clone(),
            secret: options.secret.clone(),
            tls: options.tls.clone(),
            proxies: options.network.proxies.clone(),
            learned: watch::Sender::new(file.as_ref().and_then(LearnedFile::read).unwrap_or_default()),
            file,
            uses_proxy: watch::Sender::new(false),
        }
    }

    /// Replaces what was learned before.
    pub(crate) fn learn(&self, addresses: ClusterAddresses) {
        if addresses.control_host.parse::<HostName>().is_ok() && *self.learned.borrow() != addresses {
            self.file.iter().for_each(|file| file.write(addresses.clone()));
            self.learned.send_replace(addresses);
        }
    }

    /// Returns the public addresses of the cluster. Behind a proxy, it has none that this host can try.
    pub(crate) fn direct_addresses(&self) -> BTreeSet<IpAddr> {
        if *self.uses_proxy.borrow() { BTreeSet::new() } else { self.learned.borrow().public() }
    }

    /// Returns the settings for servers that the operator has not configured. The secret goes to them only over TLS.
    fn secure_server(&self) -> Option<ControlServer> {
        let mut server =
            self.given.iter().find(|server| server.endpoint.tls).or(self.given.first())?.at(Vec::new());
        if !server.endpoint.tls {
            let port = self
                .learned
                .borrow()
                .nodes
                .iter()
                .find_map(|node| node.control.first().map(SocketAddr::port));
            (server.endpoint.tls, server.endpoint.port) = (true, port.unwrap_or(443));
        }
        Some(server)
    }

    /// Returns the server to which the learned name of the control host leads.
    fn by_name(&self) -> Option<ControlServer> {
        let name = Some(self.learned.borrow().control_host.clone()).filter(|name| !name.is_empty())?;
        Some(self.secure_server()?.named(&name))
    }

    /// The same for its former name, until the cluster removes it. Then the name might belong to someone else.
    fn by_former_name(&self) -> Option<ControlServer> {
        let name = self.learned.borrow().former_host.clone()?;
        Some(self.secure_server()?.named(name.as_str()))
    }

    /// Returns the servers that the operator has configured. Until the cluster has sent its own, also those of the invitation.
    pub(crate) fn configured(&self) -> &[ControlServer] {
        if self.is_invited && self.by_name().is_some() { &[] } else { &self.given }
    }

    fn node_at(&self, addresses: Vec<SocketAddr>) -> Option<ControlServer> {
        let server = self.by_name().or_else(|| self.secure_server())?;
        (!addresses.is_empty()).then(|| server.at(addresses))
    }

    /// Returns all servers: the configured ones and the nodes, then the name. The nodes need no DNS, and their random order
    /// distributes the connectors. `offered` are those for tunnels.
    pub(crate) fn servers(&self, offered: &[SocketAddr], nodes_first: bool) -> Vec<ControlServer> {
        let mut nodes: Vec<_> = self.learned.borrow().nodes.iter().map(|node| node.control.clone()).collect();
        let learned = nodes.concat();
        nodes.extend(
            offered.iter().filter(|address| !learned.contains(address)).map(|address| vec![*address]),
        );
        nodes.shuffle(&mut rand::rng());
        // With a single tunnel, its node comes last, so that one failure does not affect both.
        sort::by_key(&mut nodes, |addresses| offered.len() == 1 && addresses.contains(&offered[0]));
        let nodes: Vec<ControlServer> =
            nodes.into_iter().filter_map(|addresses| self.node_at(addresses)).collect();
        let groups = if nodes_first { [&nodes, self.configured()] } else { [self.configured(), &nodes] };
        let mut servers: Vec<ControlServer> = Vec::new();
        for server in groups.concat().into_iter().chain(self.by_name()).chain(self.by_former_name()) {
            if !servers
                .iter()
                .any(|known| known.is_same(&server) && known.addresses.len() >= server.addresses.len())
            {
                servers.push(server);
            }
        }
        servers
    }

    /// Returns the servers that lead to one node. The name does so if there is no other node.
    pub(crate) fn servers_of(&self, node: NodeId, offered: SocketAddr) -> Vec<ControlServer> {
        let learned = self.learned.borrow().clone();
        let known = learned.node(node).map(|node| node.control.clone()).filter(|all| all.contains(&offered));
        let name = self.by_name().filter(|_| known.is_some() && learned.nodes.len() == 1);
        self.node_at(known.unwrap_or_else(|| vec![offered]))
            .into_iter()
            .chain(name)
            .map(|server| self.routed(server))
            .collect()
    }

    /// Decides whether to use the proxy, and returns the servers accordingly.
    pub(crate) async fn choose_route(&self, servers: Vec<ControlServer>) -> Vec<ControlServer> {
        let is_possible = servers.iter().any(|server| self.proxies.through(server).is_some());
        let is_needed = is_possible && !self.reaches_directly(&servers).await;
        self.uses_proxy.send_if_modified(|uses| std::mem::replace(uses, is_needed) != is_needed);
        servers.into_iter().map(|server| self.routed(server)).collect()
    }

    fn routed(&self, server: ControlServer) -> ControlServer {
        self.proxies.through(&server).filter(|_| *self.uses_proxy.borrow()).unwrap_or(server)
    }

    /// An open port is not enough, because some firewalls accept every connection.
    async fn reaches_directly(&self, servers: &[ControlServer]) -> bool {
        let attempts: FuturesUnordered<_> =
            servers.iter().map(|server| Box::pin(self.sign_in(server))).collect();
        attempts
            .any(|result| {
                std::future::ready(matches!(
                    result,
                    Ok(_) | Err(SignInError::Refused { is_from_node: true, .. })
                ))
            })
            .await
    }

    /// Signs in. At the address of a node, it tries each name of the control host: the given one might have been removed, and
    /// this host might not trust the certificate of the learned one.
    pub(crate) async fn sign_in(&self, server: &ControlServer) -> Result<SignedIn, SignInError> {
        let mut result = sign_in(server.clone(), &self.tls, &self.id, &self.secret).await;
        if server.addresses.is_empty() {
            return result;
        }
        let mut names = vec![server.endpoint.host.clone()];
        let others =
            self.by_name().into_iter().chain(self.by_former_name()).chain(self.configured().to_vec());
        for name in others.map(|other| other.endpoint.host).collect::<Vec<_>>() {
            let might_help = match &result {
                Err(SignInError::Refused { status, .. }) => *status != http::StatusCode::BAD_REQUEST,
                other => matches!(other, Err(SignInError::Tls(_))),
            };
            if might_help && !names.contains(&name) {
                result = sign_in(server.named(&name), &self.tls, &self.id, &self.secret).await.or(result);
                names.push(name);
            }
        }
        let signed_in = result?;
        // Hosts that a restore has replaced can return. Only DNS can say that they are the cluster again.
        if signed_in.lineage.is_some_and(|lineage| lineage < self.learned.borrow().lineage) {
            return Err(SignInError::OlderLineage);
        }
        Ok(signed_in)
    }

    /// Returns when the connector uses a proxy that it no longer needs.
    pub(crate) async fn wait_for_direct_route(&self) {
        sleep(FIRST_REVIEW).await;
        loop {
            let uses_proxy = *self.uses_proxy.borrow();
            if uses_proxy && self.reaches_directly(&self.servers(&[], true)).await {
                return;
            }
            sleep(REVIEW_INTERVAL).await;
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser as _;
    use pangolin_tunnel::control::NodeAddresses;

    use super::*;
    use crate::options::Arguments;

    pub(crate) fn options(endpoints: &str) -> Options {
        let line =
            format!("connector --id k3v --secret s3cret --server-name old.example --endpoint {endpoints}");
        Arguments::try_parse_from(line.split(' ')).unwrap().resolve().unwrap()
    }

    #[test]
    fn learned_servers_use_tls_and_a_removed_name_is_forgotten() {
        let access = Access::new(&options("http://lan:8080"));
        let nodes = vec![NodeAddresses {
            control: vec!["192.0.2.2:444".parse().unwrap()],
            ..NodeAddresses::default()
        }];
        let usual = "http://lan:8080, https://new.example:444 at 192.0.2.2 port 444, https://new.example:444";
        for (former_host, more) in [("old.example".parse().ok(), ", https://old.example:444"), (None, "")] {
            access.learn(ClusterAddresses {
                control_host: "new.example".into(),
                former_host,
                lineage: 1,
                nodes: nodes.clone(),
                floating: Vec::new(),
            });
            let servers: Vec<_> = access.servers(&[], false).iter().map(ToString::to_string).collect();
            assert_eq!(servers.join(", "), format!("{usual}{more}"));
        }
    }

    #[test]
    fn learned_addresses_replace_those_of_the_invitation_but_not_configured_ones() {
        let folder = tempfile::tempdir().unwrap();
        let mut options = options("192.0.2.1,old.example");
        options.network.learned_file = Some(folder.path().join("cluster"));
        let after_restart = |options: &Options| {
            let servers = Access::new(options).servers(&[], false);
            servers.iter().map(|server| server.host_port().0).collect::<Vec<_>>().join(" ")
        };
        for address in ["192.0.2.2:443", "192.0.2.3:443"] {
            let nodes =
                vec![NodeAddresses { control: vec![address.parse().unwrap()], ..NodeAddresses::default() }];
            Access::new(&options).learn(ClusterAddresses {
                control_host: "new.example".into(),
                former_host: None,
                lineage: 1,
                nodes,
                floating: Vec::new(),
            });
        }
        assert_eq!(after_restart(&options), "192.0.2.1 old.example 192.0.2.3 new.example");
        options.network.is_invited = true;
        assert_eq!(after_restart(&options), "192.0.2.3 new.example");
        options.servers.truncate(1);
        assert_eq!(after_restart(&options), "192.0.2.1", "other settings might belong to another cluster");
    }
}
