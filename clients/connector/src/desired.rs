//! The desired state of the connector, built from the messages of the cluster. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

use pangolin_core::{NodeId, model::record::TunnelKey};
use pangolin_tunnel::control::{
    SiteNetworks,
    messages::{Check, Connect, FromNode, OfferedNode, Sync, TargetStrings, parse_key},
};

/// The target of a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Host name or address.
    pub host: String,
    /// Port on the host.
    pub port: u16,
}

/// A node to which the connector can have a tunnel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// ID of the node.
    pub id: NodeId,
    /// Name of the node.
    pub name: String,
    /// Address of its WireGuard: `HOST:PORT`.
    pub endpoint: String,
    /// Its public WireGuard key.
    pub key: TunnelKey,
    /// Its tunnel address.
    pub address: Ipv4Addr,
    /// Address of its control channel: `HOST:PORT`; empty if unknown.
    pub control: String,
}

/// Everything that the cluster has configured for this connector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredState {
    /// The site's tunnel address; none if there should be no tunnel.
    pub address: Option<Ipv4Addr>,
    /// Number of received `connect` messages.
    pub connects: u64,
    /// The offered nodes, best first.
    pub nodes: Vec<Node>,
    /// TCP targets by tunnel port.
    pub tcp: BTreeMap<u16, Target>,
    /// UDP targets by tunnel port.
    pub udp: BTreeMap<u16, Target>,
    /// Health checks by ID.
    pub checks: BTreeMap<u64, Check>,
    /// The networks. A `connect` keeps them, so that their flows outlast a new control socket.
    pub networks: Arc<SiteNetworks>,
}

impl DesiredState {
    /// Applies a message. Returns errors for invalid parts, which are ignored.
    pub fn apply(&mut self, message: FromNode) -> Vec<String> {
        let mut errors = Vec::new();
        match message {
            FromNode::Connect(connect) => self.connect(connect, &mut errors),
            FromNode::Terminate(_) => *self = Self::default(),
            FromNode::TcpAdd(list) => add(&mut self.tcp, &list.targets, &mut errors),
            FromNode::UdpAdd(list) => add(&mut self.udp, &list.targets, &mut errors),
            FromNode::TcpRemove(list) => remove(&mut self.tcp, &list.targets, &mut errors),
            FromNode::UdpRemove(list) => remove(&mut self.udp, &list.targets, &mut errors),
            FromNode::HealthAdd(list) => self.checks.extend(by_id(list.targets)),
            FromNode::HealthRemove(list) => self.checks.retain(|id, _| !list.ids.contains(id)),
            FromNode::Sync(Sync { proxy_targets, health_check_targets, .. }) => {
                self.set(&proxy_targets, health_check_targets, &mut errors);
            }
            FromNode::Nodes(list) => self.nodes = nodes(list.nodes, &mut errors),
            FromNode::Networks(networks) => self.networks = Arc::new(networks),
            FromNode::Pong(_)
            | FromNode::Streams(_)
            | FromNode::ExitNodes(_)
            | FromNode::HealthRequest(_)
            | FromNode::BlueprintResult(_)
            | FromNode::FetchContainers(_)
            | FromNode::Refused(_)
            | FromNode::Addresses(_)
            | FromNode::Inquiry(..)
            | FromNode::Confirm(_)
            | FromNode::StopSupported(_)
            | FromNode::StopPermitted(_)
            | FromNode::Connectors(_) => {}
        }
        errors
    }

    /// The TCP and UDP ports to listen on.
    #[must_use]
    pub fn ports(&self) -> (BTreeSet<u16>, BTreeSet<u16>) {
        (self.tcp.keys().copied().collect(), self.udp.keys().copied().collect())
    }

    fn connect(&mut self, connect: Connect, errors: &mut Vec<String>) {
        let Ok(address) = connect.tunnel_ip.parse() else {
            errors.push(format!("the tunnelIP {:?} is not an IPv4 address", connect.tunnel_ip));
            return;
        };
        self.address = Some(address);
        self.connects = self.connects.wrapping_add(1);
        // Without a list of nodes, the message offers only the node that it describes.
        let offered = connect.nodes.unwrap_or_else(|| {
            vec![OfferedNode {
                node_id: connect.node_id,
                control: connect.control,
                endpoint: connect.endpoint,
                public_key: connect.public_key,
                server_ip: connect.server_ip,
                ..OfferedNode::default()
            }]
        });
        self.nodes = nodes(offered, errors);
        self.set(&connect.targets, connect.health_check_targets, errors);
    }

    fn set(&mut self, targets: &TargetStrings, checks: Vec<Check>, errors: &mut Vec<String>) {
        self.tcp.clear();
        self.udp.clear();
        add(&mut self.tcp, &targets.tcp, errors);
        add(&mut self.udp, &targets.udp, errors);
        self.checks = by_id(checks).collect();
    }
}

fn by_id(checks: Vec<Check>) -> impl Iterator<Item = (u64, Check)> {
    checks.into_iter().filter(|check| check.hc_enabled).map(|check| (check.id, check))
}

fn nodes(offered: Vec<OfferedNode>, errors: &mut Vec<String>) -> Vec<Node> {
    let mut nodes = Vec::new();
    for node in offered {
        match (parse_key(&node.public_key), node.server_ip.parse()) {
            (Some(key), Ok(address)) => nodes.push(Node {
                id: NodeId(node.node_id),
                name: node.name,
                endpoint: node.endpoint,
                key,
                address,
                control: node.control,
            }),
            _ => errors.push(format!("node {} has no usable key or address", node.node_id)),
        }
    }
    nodes
}

fn add(ports: &mut BTreeMap<u16, Target>, texts: &[String], errors: &mut Vec<String>) {
    for text in texts {
        match parse_target(text) {
            Some((port, target)) => drop(ports.insert(port, target)),
            None => errors.push(format!("{text:?} is not a target PORT:HOST:PORT")),
        }
    }
}

/// A removal contains the whole target, but only the tunnel port matters.
fn remove(ports: &mut BTreeMap<u16, Target>, texts: &[String], errors: &mut Vec<String>) {
    for text in texts {
        match text.split(':').next().and_then(|port| port.parse().ok()) {
            Some(port) => drop(ports.remove::<u16>(&port)),
            None => errors.push(format!("{text:?} does not start with a port")),
        }
    }
}

/// Parses `TUNNEL_PORT:HOST:PORT`. An IPv6 address must be in brackets.
fn parse_target(text: &str) -> Option<(u16, Target)> {
    let (listen, rest) = text.split_once(':')?;
    let (host, port) = rest.rsplit_once(':')?;
    let bare = host.strip_prefix('[').map_or(Some(host), |host| host.strip_suffix(']'))?;
    let listen = listen.parse().ok()?;
    let port = port.parse().ok()?;
    let ambiguous = bare.len() == host.len() && host.contains(':');
    if bare.is_empty() || ambiguous || listen == 0 || port == 0 {
        return None;
    }
    Some((listen, Target { host: bare.to_owned(), port }))
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    use pangolin_tunnel::control::messages::{Received, decode};

    if let Ok(Received::Known(message, _)) = decode::<FromNode>(bytes) {
        DesiredState::default().apply(message);
    }
    if let Some((listen, target)) = std::str::from_utf8(bytes).ok().and_then(parse_target) {
        assert!(listen != 0 && target.port != 0 && !target.host.is_empty(), "invalid target {target:?}");
    }
}

#[cfg(test)]
mod tests {
    use pangolin_tunnel::control::messages::{CheckIds, CheckList, NodeList, Nothing, TargetList, key_text};

    use super::*;

    fn check(id: u64, interval: u32) -> Check {
        Check { id, hc_enabled: true, hc_interval: interval, ..Check::default() }
    }

    fn offered(id: u64) -> OfferedNode {
        OfferedNode {
            node_id: id,
            name: format!("n{id}"),
            endpoint: format!("192.0.2.{id}:51820"),
            public_key: key_text(TunnelKey([1; 32])),
            server_ip: format!("100.89.0.{id}"),
            control: format!("192.0.2.{id}:443"),
        }
    }

    fn connected() -> DesiredState {
        let mut desired = DesiredState::default();
        let connect = Connect {
            tunnel_ip: "100.89.4.17".into(),
            targets: TargetStrings {
                tcp: vec!["40001:10.0.0.5:8080".into()],
                udp: vec!["40002:[fd00::5]:53".into()],
            },
            health_check_targets: vec![check(7, 10)],
            nodes: Some(vec![offered(1), offered(2)]),
            ..Connect::default()
        };
        assert!(desired.apply(FromNode::Connect(connect)).is_empty());
        desired
    }

    fn list(targets: &[&str]) -> TargetList {
        TargetList { targets: targets.iter().map(|text| (*text).to_owned()).collect() }
    }

    #[test]
    fn connect_sets_the_whole_state() {
        let desired = connected();
        assert_eq!(desired.address, Some(Ipv4Addr::new(100, 89, 4, 17)));
        assert_eq!(desired.nodes.iter().map(|node| node.id.0).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(desired.tcp[&40_001], Target { host: "10.0.0.5".into(), port: 8080 });
        assert_eq!(desired.udp[&40_002], Target { host: "fd00::5".into(), port: 53 });
        assert_eq!(desired.checks.len(), 1);
        assert_eq!(desired.ports(), (BTreeSet::from([40_001]), BTreeSet::from([40_002])));
    }

    #[test]
    fn without_a_node_list_there_is_one_node() {
        let mut desired = DesiredState::default();
        let OfferedNode { endpoint, public_key, server_ip, .. } = offered(9);
        let tunnel_ip = "100.89.4.17".into();
        let connect = Connect { endpoint, public_key, server_ip, tunnel_ip, ..Connect::default() };
        assert!(desired.apply(FromNode::Connect(connect)).is_empty());
        assert_eq!(desired.nodes[0].endpoint, "192.0.2.9:51820");
    }

    #[test]
    fn changes_are_applied_one_by_one() {
        struct Case {
            what: &'static str,
            message: FromNode,
            expected: fn(&mut DesiredState),
        }
        let cases = [
            Case {
                what: "one more",
                message: FromNode::TcpAdd(list(&["40003:db.local:5432"])),
                expected: |desired| {
                    desired.tcp.insert(40_003, Target { host: "db.local".into(), port: 5432 });
                },
            },
            Case {
                what: "another target for the same port",
                message: FromNode::TcpAdd(list(&["40001:10.0.0.6:80"])),
                expected: |desired| {
                    desired.tcp.insert(40_001, Target { host: "10.0.0.6".into(), port: 80 });
                },
            },
            Case {
                what: "a removal with an outdated target",
                message: FromNode::UdpRemove(list(&["40002:elsewhere:1"])),
                expected: |desired| desired.udp.clear(),
            },
            Case {
                what: "a replaced and a new check",
                message: FromNode::HealthAdd(CheckList { targets: vec![check(7, 99), check(8, 5)] }),
                expected: |desired| desired.checks = [(7, check(7, 99)), (8, check(8, 5))].into(),
            },
            Case {
                what: "a check removed",
                message: FromNode::HealthRemove(CheckIds { ids: vec![7, 55] }),
                expected: |desired| desired.checks.clear(),
            },
            Case {
                what: "other nodes",
                message: FromNode::Nodes(NodeList { nodes: vec![offered(2)] }),
                expected: |desired| drop(desired.nodes.remove(0)),
            },
            Case {
                what: "a complete replacement",
                message: FromNode::Sync(Sync::default()),
                expected: |desired| {
                    desired.tcp.clear();
                    desired.udp.clear();
                    desired.checks.clear();
                },
            },
            Case {
                what: "termination",
                message: FromNode::Terminate(Nothing {}),
                expected: |desired| *desired = DesiredState::default(),
            },
        ];
        for case in cases {
            let mut desired = connected();
            let mut expected = connected();
            assert!(desired.apply(case.message).is_empty(), "{}", case.what);
            (case.expected)(&mut expected);
            assert_eq!(desired, expected, "{}", case.what);
        }
    }

    #[test]
    fn invalid_targets_are_ignored_and_reported() {
        for text in ["", "40001", "40001:host", "x:host:1", "40001::80", "0:host:80", "1:host:0", "1:[::1:80"]
        {
            assert_eq!(parse_target(text), None, "{text}");
        }
        assert_eq!(parse_target("1:::1:80"), None, "an IPv6 address without brackets");
        let mut desired = connected();
        let errors = desired.apply(FromNode::TcpAdd(list(&["nonsense", "40009:ok:1"])));
        assert_eq!(errors.len(), 1);
        assert!(desired.tcp.contains_key(&40_009));
    }
}
