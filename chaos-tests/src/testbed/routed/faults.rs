//! Faults of the routed network. None of them affects the private bridge, so the nodes keep their quorum.

use anyhow::Result;

use super::network::{Family, RoutedNetwork, UPLINK, add_default_route, public_port};
use crate::{
    host::Network,
    testbed::network::{ip, nft, sum_counters},
};

const OUTAGE_TABLE: &str = "outage";

/// A port that a firewall closes, for IPv4 and IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Tcp(u16),
    Udp(u16),
}

impl Port {
    /// Returns the protocol, as nftables names it, and the number.
    fn parts(self) -> (&'static str, u16) {
        match self {
            Self::Tcp(number) => ("tcp", number),
            Self::Udp(number) => ("udp", number),
        }
    }
}

/// A fault of the node or the site at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkFault {
    /// The node is removed from the public bridge, and keeps its carrier, as after a wrong VLAN.
    PublicLinkCut(usize),
    /// The node has no default routes. Packets still arrive, and the other nodes reach it.
    DefaultRoutesLost(usize),
    /// The node has no default route for IPv6, as after an expired router advertisement.
    Ipv6Lost(usize),
    /// A firewall on the node's host drops the packets for a port, also those of the other nodes.
    HostFirewall(usize, Port),
    /// The packets from the router to a port of the node are dropped, also at a floating address. The other nodes reach the port.
    RouterFirewall(usize, Port),
    /// The gateway of the site forwards nothing, and reports no error.
    SiteLineLost(usize),
    /// The gateway of the site does not forward the packets of one node, or of all hosts.
    SiteOutage(SiteOutage),
    /// The gateway of the site drops some of its traffic.
    SiteFirewall(usize, Blocked),
    /// A firewall on the node's host drops all packets from the IPv4 address of a site, as fail2ban does.
    SiteBanned { node: usize, site: usize },
    /// A firewall on the node's host admits new connections to port 443 only from the IPv4 address of the visitor, as for a CDN.
    OnlyVisitorAdmitted(usize),
}

/// The traffic that the firewall of a site drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    Tcp,
    Ipv6,
    /// Outgoing connections to this port.
    TcpPort(u16),
}

/// An outage at the gateway of a site, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteOutage {
    /// Position of the site.
    pub site: usize,
    /// Position of the node whose route is interrupted; none = the whole line.
    pub node: Option<usize>,
    /// Whether the gateway responds with TCP resets and ICMP errors.
    pub sends_errors: bool,
}

impl SiteOutage {
    fn rules(self) -> String {
        let mut conditions = vec![String::new()];
        if let Some(node) = self.node {
            let ipv4 = Family::V4.node_address(node);
            let ipv6 = Family::V6.node_address(node);
            let both = |field| [format!("ip {field} {ipv4}"), format!("ip6 {field} {ipv6}")];
            conditions = ["saddr", "daddr"].map(both).concat();
        }
        let mut rules = String::new();
        for condition in conditions {
            if self.sends_errors {
                rules += &format!("{condition} meta l4proto tcp counter reject with tcp reset\n");
                rules += &format!("{condition} counter reject with icmpx type no-route\n");
            } else {
                rules += &format!("{condition} counter drop\n");
            }
        }
        rules
    }
}

/// A table of nftables with rules that drop packets.
struct Filter<'a> {
    host: &'a Network,
    /// The family and the name.
    table: String,
    hook: &'static str,
    rules: String,
}

/// How a fault is set and repaired.
enum Change<'a> {
    Commands { host: &'a Network, inject: String, repair: String },
    Filter(Filter<'a>),
}

impl RoutedNetwork {
    /// Starts a fault.
    ///
    /// # Errors
    /// `ip` or `nft` fails.
    pub fn inject(&self, fault: NetworkFault) -> Result<()> {
        match self.change(fault) {
            Change::Commands { host, inject, .. } => ip(host, &inject),
            Change::Filter(Filter { host, table, hook, rules }) => {
                let chain = format!("chain fault {{\n type filter hook {hook} priority 0\n {rules}\n }}");
                nft(host, &format!("table {table} {{\n {chain}\n}}\n"))
            }
        }
    }

    /// Ends a fault.
    ///
    /// # Errors
    /// `ip` or `nft` fails, for example because the fault was not started.
    pub fn repair(&self, fault: NetworkFault) -> Result<()> {
        match self.change(fault) {
            Change::Commands { host, repair, .. } => ip(host, &repair),
            Change::Filter(filter) => nft(filter.host, &format!("delete table {}\n", filter.table)),
        }
    }

    /// Returns the number of packets that the gateway of a site has not forwarded in its current outage.
    ///
    /// # Errors
    /// `nft` fails, for example because the site has no outage.
    pub fn lost_packets(&self, site: usize) -> Result<u64> {
        sum_counters(&self.sites[site].gateway, "inet", OUTAGE_TABLE)
    }

    fn change(&self, fault: NetworkFault) -> Change<'_> {
        match fault {
            NetworkFault::PublicLinkCut(node) => Change::Commands {
                host: &self.switch,
                inject: format!("link set {} nomaster\n", public_port(node)),
                repair: format!("link set {} master public\n", public_port(node)),
            },
            NetworkFault::DefaultRoutesLost(node) => self.without_routes(node, &Family::ALL),
            NetworkFault::Ipv6Lost(node) => self.without_routes(node, &[Family::V6]),
            NetworkFault::HostFirewall(node, port) => {
                let (protocol, number) = port.parts();
                Change::Filter(Filter {
                    host: self.node(node),
                    table: format!("inet closed_{protocol}_{number}"),
                    hook: "input",
                    rules: format!("iifname \"eth0\" {protocol} dport {number} drop"),
                })
            }
            NetworkFault::RouterFirewall(node, port) => {
                let (protocol, number) = port.parts();
                let way = format!("iifname \"{UPLINK}\" oifname \"{}\"", public_port(node));
                Change::Filter(Filter {
                    host: &self.switch,
                    table: format!("bridge closed_{node}_{protocol}_{number}"),
                    hook: "forward",
                    rules: format!("{way} {protocol} dport {number} drop"),
                })
            }
            NetworkFault::SiteLineLost(site) => {
                self.change(NetworkFault::SiteOutage(SiteOutage { site, node: None, sends_errors: false }))
            }
            NetworkFault::SiteOutage(outage) => Change::Filter(Filter {
                host: &self.sites[outage.site].gateway,
                table: format!("inet {OUTAGE_TABLE}"),
                hook: "forward",
                rules: outage.rules(),
            }),
            NetworkFault::SiteFirewall(site, blocked) => Change::Filter(Filter {
                host: &self.sites[site].gateway,
                table: "inet firewall".to_owned(),
                hook: "forward",
                rules: match blocked {
                    Blocked::Tcp => "meta l4proto tcp drop".to_owned(),
                    Blocked::Ipv6 => "meta nfproto ipv6 drop".to_owned(),
                    Blocked::TcpPort(number) => format!("tcp dport {number} drop"),
                },
            }),
            NetworkFault::SiteBanned { node, site } => Change::Filter(Filter {
                host: self.node(node),
                table: format!("inet banned_{site}"),
                hook: "input",
                rules: format!("ip saddr {} drop", Self::site_address(site)),
            }),
            NetworkFault::OnlyVisitorAdmitted(node) => Change::Filter(Filter {
                host: self.node(node),
                table: "inet only_visitor".to_owned(),
                hook: "input",
                rules: format!(
                    "ip saddr {} accept\n iifname \"eth0\" tcp dport 443 tcp flags & (syn | ack) == syn drop",
                    Self::visitor_address()
                ),
            }),
        }
    }

    fn without_routes(&self, node: usize, families: &[Family]) -> Change<'_> {
        let routers = families.iter().map(|family| family.router_address());
        let delete = |router| format!("route del default via {router}\n");
        Change::Commands {
            host: self.node(node),
            inject: routers.clone().map(delete).collect(),
            repair: routers.map(add_default_route).collect(),
        }
    }
}
