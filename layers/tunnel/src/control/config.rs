//! Configuration of a connector: its messages and the differences between two configurations. Pure.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
};

use pangolin_core::{
    NodeId,
    model::record::Method,
    plan::{SiteTunnel, TunnelNode, TunnelTarget},
};

use super::messages::{
    Check, CheckIds, CheckList, Connect, ExitNode, FromNode, OfferedNode, PingResult, Sync, TargetList,
    TargetStrings, key_text,
};

/// Newt requires a port for hole punching in `connect`. This is its default; nothing listens there.
const RELAY_PORT: u16 = 21_820;
/// Maximum number of nodes to choose from. Each costs the connector three requests.
const EXIT_NODES_MAX: usize = 4;
/// Longest accepted latency, in milliseconds. The timeout of a request is 5 s.
const LATENCY_MAX: f64 = 60_000.0;

/// The targets and health checks of a site, as sent to its connector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SiteConfig {
    tcp: BTreeMap<u16, String>,
    udp: BTreeMap<u16, String>,
    checks: BTreeMap<u64, Check>,
}

impl SiteConfig {
    /// `of_cluster` is set for `pangolin-connector`, and not for a stock Newt.
    pub(super) fn of(targets: &[TunnelTarget], of_cluster: bool) -> Self {
        let mut config = Self::default();
        for target in targets {
            let ports = if target.method == Method::Udp { &mut config.udp } else { &mut config.tcp };
            ports.insert(target.tunnel_port, target_text(target));
            let check = Check::of(target).filter(|_| is_checked(target, of_cluster));
            config.checks.extend(check.map(|check| (check.id, check)));
        }
        config
    }

    fn targets(&self) -> TargetStrings {
        TargetStrings { tcp: self.tcp.values().cloned().collect(), udp: self.udp.values().cloned().collect() }
    }

    fn checks(&self) -> Vec<Check> {
        self.checks.values().cloned().collect()
    }

    /// The messages that change this configuration to `new`. Removals come first, so that a port is free if its
    /// protocol changes.
    pub(super) fn changes(&self, new: &Self) -> Vec<FromNode> {
        let (tcp_removed, tcp_new) = difference(&self.tcp, &new.tcp);
        let (udp_removed, udp_new) = difference(&self.udp, &new.udp);
        let ids: Vec<u64> = self.checks.keys().filter(|id| !new.checks.contains_key(id)).copied().collect();
        let checks: Vec<Check> =
            new.checks.values().filter(|check| self.checks.get(&check.id) != Some(check)).cloned().collect();
        let lists = [
            (tcp_removed, FromNode::TcpRemove as fn(TargetList) -> FromNode),
            (udp_removed, FromNode::UdpRemove),
            (tcp_new, FromNode::TcpAdd),
            (udp_new, FromNode::UdpAdd),
        ];
        let mut messages: Vec<FromNode> = lists
            .into_iter()
            .filter(|(targets, _)| !targets.is_empty())
            .map(|(targets, message)| message(TargetList { targets }))
            .collect();
        if !ids.is_empty() {
            messages.push(FromNode::HealthRemove(CheckIds { ids }));
        }
        if !checks.is_empty() {
            messages.push(FromNode::HealthAdd(CheckList { targets: checks }));
        }
        messages
    }

    /// The whole configuration, for a connector that missed a change and supports `sync`.
    pub(super) fn sync(&self) -> FromNode {
        let proxy_targets = self.targets();
        let health_check_targets = self.checks();
        FromNode::Sync(Sync { proxy_targets, health_check_targets, ..Sync::default() })
    }

    /// Whether the connector has a TCP listener on this port.
    pub(super) fn has_tcp_port(&self, port: u16) -> bool {
        self.tcp.contains_key(&port)
    }

    /// The TCP ports that are new in `new` or have another target there.
    pub(super) fn changed_tcp_ports<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = u16> + 'a {
        new.tcp.iter().filter(|(port, text)| self.tcp.get(port) != Some(text)).map(|(port, _)| *port)
    }

    /// The message that creates a tunnel. `nodes` is for multi-homed connectors only.
    pub(super) fn connect(
        &self,
        site: &SiteTunnel,
        id: NodeId,
        node: &TunnelNode,
        nodes: Option<Vec<OfferedNode>>,
        chain_id: String,
    ) -> FromNode {
        FromNode::Connect(Connect {
            endpoint: node.endpoint.clone(),
            relay_port: RELAY_PORT,
            public_key: key_text(node.key),
            server_ip: node.address.to_string(),
            tunnel_ip: site.address.to_string(),
            targets: self.targets(),
            health_check_targets: self.checks(),
            browser_gateway_targets: Vec::new(),
            remote_exit_node_subnets: Vec::new(),
            chain_id,
            node_id: id.0,
            control: node.control.clone(),
            nodes,
        })
    }
}

/// The entries that are missing in `new`, and those that are new or changed.
fn difference(old: &BTreeMap<u16, String>, new: &BTreeMap<u16, String>) -> (Vec<String>, Vec<String>) {
    let removed =
        old.iter().filter(|(port, _)| !new.contains_key(port)).map(|(_, text)| text.clone()).collect();
    let added =
        new.iter().filter(|(port, text)| old.get(port) != Some(text)).map(|(_, text)| text.clone()).collect();
    (removed, added)
}

/// `TUNNEL_PORT:HOST:PORT`.
fn target_text(target: &TunnelTarget) -> String {
    let TunnelTarget { tunnel_port, host, port, .. } = target;
    match host.parse::<Ipv6Addr>() {
        Ok(address) => format!("{tunnel_port}:[{address}]:{port}"),
        Err(_) => format!("{tunnel_port}:{host}:{port}"),
    }
}

/// Whether the connector checks this target. Many Newts send an HTTP request even if only a TCP connection is
/// configured, and report other protocols as unhealthy. The nodes check such targets instead. They also check those whose
/// certificate is verified, because connectors accept any certificate, unless the check has another address.
pub(super) fn is_checked(target: &TunnelTarget, of_cluster: bool) -> bool {
    target.health_check.is_some()
        && target.method != Method::Udp
        && if check_path(target).is_some() {
            target.verification.is_none() || target.is_checked_elsewhere()
        } else {
            of_cluster
        }
}

/// Path of the HTTP check; none for a TCP check. Newt does not support HTTP/2 without TLS.
fn check_path(target: &TunnelTarget) -> Option<&str> {
    target
        .health_check
        .as_ref()?
        .path
        .as_deref()
        .filter(|_| target.method != Method::H2c || target.is_checked_elsewhere())
}

impl Check {
    /// The health check of a target, if it has one. UDP targets can't be checked.
    #[must_use]
    pub fn of(target: &TunnelTarget) -> Option<Self> {
        let check = target.health_check.as_ref()?;
        if target.method == Method::Udp {
            return None;
        }
        let path = check_path(target);
        let own = target.health_request.clone().unwrap_or_default();
        // The names of the target don't apply to another host.
        let [host_header, server_name] = [&target.host_header, &target.server_name]
            .map(|name| name.as_deref().filter(|_| own.host.is_none()));
        Some(Self {
            id: target.id.0,
            hc_enabled: true,
            hc_mode: if path.is_some() { "http" } else { "tcp" }.into(),
            hc_scheme: if own.tls.unwrap_or(target.method == Method::Https) { "https" } else { "http" }
                .into(),
            hc_hostname: own.host.unwrap_or_else(|| target.host.clone()),
            hc_port: own.port.unwrap_or(target.port),
            hc_path: path.unwrap_or_default().to_owned(),
            hc_method: own.method.unwrap_or_else(|| "GET".into()),
            hc_interval: check.interval,
            hc_unhealthy_interval: check.interval,
            hc_timeout: check.timeout,
            hc_headers: host_header.into_iter().map(|host| ("Host".to_owned(), host.to_owned())).collect(),
            hc_follow_redirects: !matches!(own.status, Some(300..400)),
            hc_status: own.status.unwrap_or(0),
            hc_tls_server_name: server_name.unwrap_or_default().to_owned(),
            hc_healthy_threshold: 1,
            hc_unhealthy_threshold: check.unhealthy_threshold,
        })
    }
}

/// The nodes offered to a site, best first.
pub(super) fn offered(site: &SiteTunnel, nodes: &BTreeMap<NodeId, TunnelNode>) -> Vec<OfferedNode> {
    site.offers
        .iter()
        .filter_map(|id| nodes.get(id).map(|node| (id, node)))
        .map(|(id, node)| OfferedNode {
            node_id: id.0,
            name: node.name.clone(),
            endpoint: node.endpoint.clone(),
            public_key: key_text(node.key),
            server_ip: node.address.to_string(),
            control: node.control.clone(),
        })
        .collect()
}

/// The nodes that a Newt can choose from. The preferred node is first. Newt sends three HTTP requests to each of
/// several nodes, one after the other, and needs up to 15 s for a failed one. So it gets a choice only between regions,
/// and only of nodes that respond.
pub(super) fn exit_nodes(
    end: NodeId,
    reachable: &[NodeId],
    nodes: &BTreeMap<NodeId, TunnelNode>,
    previous: Option<NodeId>,
) -> Vec<ExitNode> {
    let others = reachable.iter().copied().filter(|id| *id != end);
    let known: Vec<(NodeId, &TunnelNode)> =
        std::iter::once(end).chain(others).filter_map(|id| Some((id, nodes.get(&id)?))).collect();
    let first = known.first().map(|(_, node)| &node.region);
    let one_region = known.iter().all(|(_, node)| Some(&node.region) == first);
    let max = if one_region { 1 } else { EXIT_NODES_MAX };
    known.into_iter().take(max).map(|(id, node)| exit_node(id, node, previous == Some(id))).collect()
}

/// The latencies reported by a connector, in milliseconds.
pub(super) fn distances(
    results: &[PingResult],
    nodes: &BTreeMap<NodeId, TunnelNode>,
) -> BTreeMap<NodeId, u32> {
    let is_valid = |result: &&PingResult| {
        let reached = result.error.as_ref().is_none_or(String::is_empty);
        reached && (0.0..=LATENCY_MAX).contains(&result.latency_ms)
    };
    let known = results.iter().take(nodes.len()).filter(is_valid).filter_map(|result| {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the range was checked above"
        )]
        let distance = result.latency_ms.round() as u32;
        let id = NodeId(result.exit_node_id);
        nodes.contains_key(&id).then_some((id, distance))
    });
    known.collect()
}

/// A node in Newt's format.
fn exit_node(id: NodeId, node: &TunnelNode, previous: bool) -> ExitNode {
    let host = node.endpoint.rsplit_once(':').map_or(node.endpoint.as_str(), |(host, _)| host);
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let host = if bare.parse::<IpAddr>().is_ok_and(|address| address.is_ipv6()) { host } else { bare };
    ExitNode {
        exit_node_id: id.0,
        exit_node_name: node.name.clone(),
        endpoint: host.to_owned(),
        weight: 1.0,
        was_previously_connected: previous,
    }
}
