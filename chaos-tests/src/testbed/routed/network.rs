//! The hosts, links and addresses of the routed network.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
};

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;

use crate::{
    host::Network,
    testbed::network::{ip, nft, with_only_loopback},
};

/// The last part of the first node's addresses.
const FIRST_NODE: u8 = 11;
/// The last part of the floating addresses.
const FLOATING: u8 = 100;
/// The last part of the router's addresses on the public bridge.
const ROUTER: u8 = 1;
/// The port of the public bridge that leads to the router.
pub(super) const UPLINK: &str = "uplink";

/// Maximum number of sites. The IPv6 subnet of the next one would be that of the visitor.
const SITES_MAX: usize = 16;

const VISITOR_LINE: Line = Line { ipv4_prefix: [192, 0, 2], ipv4_start: 0, ipv6_subnet: 0x21 };
const RECEIVER_LINE: Line = Line { ipv4_prefix: [192, 0, 2], ipv4_start: 128, ipv6_subnet: 0x22 };

/// IPv4 or IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// Returns the public address of the node at this position.
    #[must_use]
    pub fn node_address(self, node: usize) -> IpAddr {
        self.public_address(FIRST_NODE + node as u8)
    }

    /// Returns the address that [`RoutedOptions::floating`](super::RoutedOptions::floating) adds.
    #[must_use]
    pub fn floating_address(self) -> IpAddr {
        self.public_address(FLOATING)
    }

    pub(super) fn router_address(self) -> IpAddr {
        self.public_address(ROUTER)
    }

    fn public_address(self, last: u8) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::new(203, 0, 113, last).into(),
            Self::V6 => Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, last.into()).into(),
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        })
    }
}

/// A link from the router to one host, with a /25 and a /48. The router has the first address, and the host the second.
struct Line {
    ipv4_prefix: [u8; 3],
    ipv4_start: u8,
    ipv6_subnet: u16,
}

impl Line {
    fn of_site(site: u8) -> Self {
        let ipv6_subnet = 0x11 + u16::from(site);
        match site {
            0 | 1 => Self { ipv4_prefix: [198, 51, 100], ipv4_start: site * 128, ipv6_subnet },
            _ => Self { ipv4_prefix: [198, 18, site], ipv4_start: 0, ipv6_subnet },
        }
    }

    fn ipv4(&self, number: u8) -> Ipv4Addr {
        let [a, b, c] = self.ipv4_prefix;
        Ipv4Addr::new(a, b, c, self.ipv4_start + number)
    }

    /// Returns an address in one /64 of the line.
    fn ipv6(&self, network: u16, number: u16) -> Ipv6Addr {
        Ipv6Addr::new(0x2001, 0xdb8, self.ipv6_subnet, network, 0, 0, 0, number)
    }

    /// Connects a host to the router. The link uses the /64 with the number `network`.
    fn connect(&self, router: &Network, interface: &str, host: Network, network: u16) -> Result<Network> {
        let near = Addresses { ipv4: self.ipv4(1), ipv4_length: 25, ipv6: self.ipv6(network, 1) };
        let far = Addresses { ipv4: self.ipv4(2), ipv4_length: 25, ipv6: self.ipv6(network, 2) };
        link(router, interface, &near, &host, &far)?;
        Ok(host)
    }
}

/// The addresses of an interface.
struct Addresses {
    ipv4: Ipv4Addr,
    ipv4_length: u8,
    ipv6: Ipv6Addr,
}

/// A private network with its line to the router.
#[derive(Debug)]
pub(super) struct SiteNetwork {
    /// The router of the site, which translates IPv4 and forwards IPv6.
    pub(super) gateway: Network,
    host: Network,
}

/// The namespaces of the routed network. The kernel removes them with the last process and handle.
#[derive(Debug)]
pub struct RoutedNetwork {
    /// Contains the two bridges.
    pub(super) switch: Network,
    router: Network,
    nodes: Vec<Network>,
    pub(super) sites: Vec<SiteNetwork>,
    visitor: Network,
    receiver: Network,
}

impl RoutedNetwork {
    /// Creates the network for this number of nodes, and at most 16 sites.
    ///
    /// # Errors
    /// This process is not root, or `ip` or `nft` fails.
    pub fn new(nodes: usize, sites: usize) -> Result<Self> {
        ensure!(sites <= SITES_MAX, "the network has lines for {SITES_MAX} sites");
        let switch = with_only_loopback()?;
        for bridge in ["public", "private"] {
            let create = format!("link add {bridge} type bridge forward_delay 0 mcast_snooping 0\n");
            ip(&switch, &format!("{create}link set {bridge} addrgenmode none up\n"))?;
        }
        let router = create_router()?;
        plug_in(&switch, "public", UPLINK, &router, "eth0")?;
        ip(&router, &configure_public(ROUTER))?;
        Ok(Self {
            nodes: (0..nodes).map(|node| create_node(&switch, node)).collect::<Result<_>>()?,
            sites: (0..sites as u8).map(|site| create_site(&router, site)).collect::<Result<_>>()?,
            visitor: VISITOR_LINE.connect(&router, "visitor", with_only_loopback()?, 0)?,
            receiver: RECEIVER_LINE.connect(&router, "receiver", with_only_loopback()?, 0)?,
            switch,
            router,
        })
    }

    /// Returns the host of a node. Its public interface is `eth0`, and its private one `eth1`.
    #[must_use]
    pub fn node(&self, node: usize) -> &Network {
        &self.nodes[node]
    }

    /// Returns the host of a site's connector and applications.
    #[must_use]
    pub fn site(&self, site: usize) -> &Network {
        &self.sites[site].host
    }

    /// Returns the host of the visitor.
    #[must_use]
    pub fn visitor(&self) -> &Network {
        &self.visitor
    }

    /// Returns the host that receives alerts and heartbeats.
    #[must_use]
    pub fn receiver(&self) -> &Network {
        &self.receiver
    }

    /// Returns the router. Its interface on the public bridge is `eth0`.
    #[must_use]
    pub fn router(&self) -> &Network {
        &self.router
    }

    /// Returns the IPv4 address of [`Self::receiver`].
    #[must_use]
    pub fn receiver_address() -> IpAddr {
        RECEIVER_LINE.ipv4(2).into()
    }

    /// Returns the IPv4 address of [`Self::visitor`].
    pub(super) fn visitor_address() -> IpAddr {
        VISITOR_LINE.ipv4(2).into()
    }

    /// Returns the public IPv4 address of a site.
    pub(super) fn site_address(site: usize) -> IpAddr {
        Line::of_site(site as u8).ipv4(2).into()
    }

    /// Returns the address of a node on the private bridge.
    #[must_use]
    pub fn private_address(node: usize) -> IpAddr {
        Ipv4Addr::new(10, 77, 1, FIRST_NODE + node as u8).into()
    }

    /// Adds a host that is no node to the public bridge, with addresses that end with `last`, and default routes.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn add_neighbour(&self, last: u8) -> Result<Network> {
        create_public_host(&self.switch, &format!("other{last}"), last)
    }

    /// Returns the positions of the nodes whose hosts have an address.
    ///
    /// # Errors
    /// A namespace can't be entered.
    pub fn holders(&self, address: IpAddr) -> Result<Vec<usize>> {
        let mut holders = Vec::new();
        for (position, node) in self.nodes.iter().enumerate() {
            if node.within(move || Ok(UdpSocket::bind((address, 0)).is_ok()))? {
                holders.push(position);
            }
        }
        Ok(holders)
    }

    /// Returns the bytes that a site has sent and received on its line, with their Ethernet headers.
    ///
    /// # Errors
    /// The counters of the kernel can't be read.
    pub fn site_traffic(&self, site: usize) -> Result<u64> {
        let table =
            self.sites[site].gateway.within(|| Ok(std::fs::read_to_string("/proc/thread-self/net/dev")?))?;
        let counters = table.lines().find_map(|line| line.trim_start().strip_prefix("eth0:"));
        let counters: Vec<&str> = counters.context("the line is missing")?.split_whitespace().collect();
        // proc_pid_net(5): eight counters for each direction, which start with the bytes.
        let (Some(received), Some(sent)) = (counters.first(), counters.get(8)) else {
            bail!("invalid counters: {counters:?}")
        };
        Ok(received.parse::<u64>()? + sent.parse::<u64>()?)
    }
}

/// Returns the port of the public bridge that leads to a node.
pub(super) fn public_port(node: usize) -> String {
    format!("public{node}")
}

fn create_router() -> Result<Network> {
    let router = with_only_loopback()?;
    router.within(|| {
        for key in ["ipv4/ip_forward", "ipv6/conf/all/forwarding"] {
            std::fs::write(format!("/proc/sys/net/{key}"), "1").with_context(|| format!("setting {key}"))?;
        }
        Ok(())
    })?;
    Ok(router)
}

fn create_node(switch: &Network, node: usize) -> Result<Network> {
    let host = create_public_host(switch, &public_port(node), FIRST_NODE + node as u8)?;
    plug_in(switch, "private", &format!("private{node}"), &host, "eth1")?;
    let address = RoutedNetwork::private_address(node);
    ip(
        &host,
        &format!("link set eth1 addrgenmode none\naddr add {address}/24 dev eth1\nlink set eth1 up\n"),
    )?;
    Ok(host)
}

fn create_public_host(switch: &Network, port: &str, last: u8) -> Result<Network> {
    let host = with_only_loopback()?;
    plug_in(switch, "public", port, &host, "eth0")?;
    let routes = Family::ALL.map(|family| add_default_route(family.router_address()));
    ip(&host, &(configure_public(last) + &routes.concat()))?;
    Ok(host)
}

fn create_site(router: &Network, site: u8) -> Result<SiteNetwork> {
    let line = Line::of_site(site);
    let gateway = line.connect(router, &format!("site{}", site + 1), create_router()?, 1)?;
    ip(router, &format!("route add {}/64 via {}\n", line.ipv6(0, 0), line.ipv6(1, 2)))?;

    let host = with_only_loopback()?;
    let near = Addresses { ipv4: Ipv4Addr::new(192, 168, 1, 1), ipv4_length: 24, ipv6: line.ipv6(0, 1) };
    let far = Addresses { ipv4: Ipv4Addr::new(192, 168, 1, 2), ipv4_length: 24, ipv6: line.ipv6(0, 2) };
    link(&gateway, "lan", &near, &host, &far)?;
    nft(
        &gateway,
        "table ip nat {\n chain out {\n type nat hook postrouting priority 100\n oifname \"eth0\" masquerade\n }\n}\n",
    )?;
    Ok(SiteNetwork { gateway, host })
}

/// Connects an interface of a host to a port of a bridge.
fn plug_in(switch: &Network, bridge: &str, port: &str, host: &Network, interface: &str) -> Result<()> {
    let create = format!("link add {port} type veth peer name {interface} netns {}\n", host.path().display());
    ip(switch, &format!("{create}link set {port} addrgenmode none master {bridge} up\n"))
}

/// Connects `eth0` of a host to an interface of its router, and adds the default routes of the host.
fn link(router: &Network, interface: &str, near: &Addresses, host: &Network, far: &Addresses) -> Result<()> {
    let configure = |name: &str, addresses: &Addresses, number: u8| {
        let ipv4 = format!("{}/{}", addresses.ipv4, addresses.ipv4_length);
        configure_interface(name, &ipv4, addresses.ipv6.into(), number)
    };
    let create = format!("link add {interface} type veth peer name eth0 netns {}\n", host.path().display());
    ip(router, &(create + &configure(interface, near, 1)))?;
    let routes = [near.ipv4.into(), near.ipv6.into()].map(add_default_route);
    ip(host, &(configure("eth0", far, 2) + &routes.concat()))
}

fn configure_public(last: u8) -> String {
    let ipv4 = format!("{}/24", Family::V4.public_address(last));
    configure_interface("eth0", &ipv4, Family::V6.public_address(last), last)
}

/// Returns the commands of `ip` for an interface. Its addresses work immediately, because they skip the detection of duplicates.
fn configure_interface(name: &str, ipv4: &str, ipv6: IpAddr, link_local: u8) -> String {
    format!(
        "link set {name} addrgenmode none\naddr add {ipv4} dev {name}\naddr add {ipv6}/64 dev {name} nodad\n\
         addr add fe80::{link_local}/64 dev {name} nodad\nlink set {name} up\n"
    )
}

pub(super) fn add_default_route(router: IpAddr) -> String {
    format!("route add default via {router}\n")
}
