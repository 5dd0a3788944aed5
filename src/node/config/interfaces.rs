//! The addresses of this host. If no interface has a public address, it belongs to a router that forwards its ports (NAT).
//! The node then announces this address, but listens on another one.

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, UdpSocket},
};

use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};

/// Default routes of the kernel.
const ROUTES_V4: &str = "/proc/self/net/route";
const ROUTES_V6: &str = "/proc/self/net/ipv6_route";
/// `RTF_UP` and `RTF_REJECT` of Linux.
const ROUTE_UP: u32 = 0x1;
const ROUTE_REJECT: u32 = 0x200;

/// The interfaces of this host that are up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interfaces {
    /// Their addresses with the names of the interfaces, in the order of the kernel.
    addresses: Vec<(String, IpAddr)>,
    /// The interface of the default route for IPv4.
    route_v4: Option<String>,
    /// The interface of the default route for IPv6.
    route_v6: Option<String>,
}

impl Interfaces {
    /// Reads the interfaces from the kernel. Sends no packets.
    #[must_use]
    pub fn read() -> Self {
        let up = getifaddrs().into_iter().flatten().filter(|one| one.flags.contains(InterfaceFlags::IFF_UP));
        let addresses = up.filter_map(|interface| {
            let address = interface.address?;
            let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
            let ip = v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))?;
            Some((interface.interface_name, ip))
        });
        // A kernel without IPv6 has no such file.
        let text = |path| std::fs::read_to_string(path).unwrap_or_default();
        Self {
            addresses: addresses.collect(),
            route_v4: default_route_v4(&text(ROUTES_V4)),
            route_v6: default_route_v6(&text(ROUTES_V6)),
        }
    }

    /// Returns the main address of an address family: that of the interface with the default route, otherwise the first one
    /// that other hosts can reach.
    #[must_use]
    pub fn main_address(&self, is_ipv6: bool) -> Option<IpAddr> {
        let route = if is_ipv6 { &self.route_v6 } else { &self.route_v4 };
        let global = || self.addresses.iter().filter(|(_, ip)| ip.is_ipv6() == is_ipv6 && is_global(*ip));
        let of_route = global().find(|(name, _)| Some(name) == route.as_ref());
        of_route.or_else(|| global().next()).map(|(_, ip)| *ip)
    }

    /// Returns the address to listen on for a public one: the same if an interface has it, otherwise the main one of its
    /// family.
    #[must_use]
    pub fn listening_address(&self, public: IpAddr) -> IpAddr {
        if self.addresses.iter().any(|(_, ip)| *ip == public) {
            return public;
        }
        self.main_address(public.is_ipv6()).unwrap_or(public)
    }
}

/// Returns the address of this host to listen on for a public one.
pub(super) fn listening_address(public: IpAddr) -> IpAddr {
    if is_available(public) { public } else { Interfaces::read().listening_address(public) }
}

/// Returns the address to listen on instead of `current`, if the host has lost that one or has got the public one. A host
/// without a default route is only disconnected.
#[must_use]
pub fn replacement_address(public: IpAddr, current: IpAddr) -> Option<IpAddr> {
    if is_available(public) {
        return (public != current).then_some(public);
    }
    let interfaces = (!is_available(current)).then(Interfaces::read)?;
    let route = if public.is_ipv6() { &interfaces.route_v6 } else { &interfaces.route_v4 };
    interfaces.main_address(public.is_ipv6()).filter(|address| route.is_some() && is_available(*address))
}

/// The system can also accept addresses that no interface has: loopback networks, and with `ip_nonlocal_bind` any address.
fn is_available(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Whether other hosts can reach an address, at least those in the same private network.
fn is_global(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_local || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

/// Whether only hosts in the same network can reach an address. This includes the shared address space of providers
/// (RFC 6598), and addresses that only this host can reach.
#[must_use]
pub fn is_private(ip: IpAddr) -> bool {
    let shared = |ip: Ipv4Addr| ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64;
    !is_global(ip)
        || match ip {
            IpAddr::V4(ip) => ip.is_private() || shared(ip),
            IpAddr::V6(ip) => ip.is_unique_local(),
        }
}

/// Returns the interface of the preferred default route in `/proc/net/route`.
fn default_route_v4(table: &str) -> Option<String> {
    let routes = table.lines().skip(1).filter_map(|line| {
        let [name, to, _, flags, _, _, metric, mask, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let is_default = to == "00000000" && mask == "00000000" && is_usable(flags);
        is_default.then_some((metric.parse::<u32>().ok()?, name))
    });
    routes.min_by_key(|(metric, _)| *metric).map(|(_, name)| name.to_owned())
}

/// Returns the interface of the preferred default route in `/proc/net/ipv6_route`.
fn default_route_v6(table: &str) -> Option<String> {
    let routes = table.lines().filter_map(|line| {
        let [to, length, _, _, _, metric, _, _, flags, name] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let is_default = to.bytes().all(|digit| digit == b'0') && length == "00" && is_usable(flags);
        is_default.then_some((u32::from_str_radix(metric, 16).ok()?, name))
    });
    routes.min_by_key(|(metric, _)| *metric).map(|(_, name)| name.to_owned())
}

fn is_usable(flags: &str) -> bool {
    u32::from_str_radix(flags, 16).is_ok_and(|flags| flags & (ROUTE_UP | ROUTE_REJECT) == ROUTE_UP)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn a_node_behind_a_router_listens_on_its_own_address() {
        const ETH: &[(&str, &str)] = &[
            ("lo", "127.0.0.1"),
            ("docker0", "172.17.0.1"),
            ("eth0", "10.0.0.5"),
            ("eth0", "10.0.0.6"),
            ("lo", "::1"),
            ("eth0", "fe80::1"),
            ("eth0", "2001:db8::5"),
        ];
        for (addresses, route, public, expected) in [
            // An interface has it.
            (ETH, Some("eth0"), "10.0.0.6", "10.0.0.6"),
            (ETH, Some("eth0"), "2001:db8::5", "2001:db8::5"),
            // The address of the default route, otherwise the first one of the same family.
            (ETH, Some("eth0"), "203.0.113.7", "10.0.0.5"),
            (ETH, None, "203.0.113.7", "172.17.0.1"),
            (ETH, Some("wlan0"), "203.0.113.7", "172.17.0.1"),
            (ETH, Some("eth0"), "2001:db8::7", "2001:db8::5"),
            // There is no other address, so the node reports an error when it starts.
            (&ETH[..1], Some("eth0"), "203.0.113.7", "203.0.113.7"),
            (&ETH[4..6], None, "2001:db8::7", "2001:db8::7"),
            (&[], None, "203.0.113.7", "203.0.113.7"),
        ] {
            let interfaces = Interfaces {
                addresses: addresses.iter().map(|(name, text)| ((*name).to_owned(), ip(text))).collect(),
                route_v4: route.map(str::to_owned),
                route_v6: route.map(str::to_owned),
            };
            assert_eq!(interfaces.listening_address(ip(public)), ip(expected), "{public}, {interfaces:?}");
        }
    }

    #[test]
    fn the_default_route_with_the_lowest_metric_is_used() {
        let v4 = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                  wlan0\t00000000\t0100A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                  eth0\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                  tun0\t00000000\t00000000\t0001\t0\t0\t0\t00000080\t0\t0\t0\n\
                  bad0\t00000000\t00000000\t0200\t0\t0\t0\t00000000\t0\t0\t0\n";
        assert_eq!(default_route_v4(v4).as_deref(), Some("eth0"));
        let any = "0".repeat(32);
        let gateway = format!("fe80{}1", "0".repeat(27));
        let v6 = format!(
            "{any} 00 {any} 00 {any} ffffffff 00000001 00000000 00200200       lo\n\
             {any} 00 {any} 00 {gateway} 00000400 00000005 00000000 00000003     eth0\n\
             20010db8{rest} 40 {any} 00 {any} 00000100 00000001 00000000 00000001     eth1\n",
            rest = "0".repeat(24)
        );
        assert_eq!(default_route_v6(&v6).as_deref(), Some("eth0"));
        for nothing in ["", "Iface\n", "a b c\n"] {
            assert_eq!((default_route_v4(nothing), default_route_v6(nothing)), (None, None));
        }
    }

    #[test]
    fn private_addresses_are_recognised() {
        for private in
            ["10.0.0.5", "192.168.1.2", "100.64.0.1", "127.0.0.1", "169.254.1.1", "fd00::1", "fe80::1"]
        {
            assert!(is_private(ip(private)), "{private}");
        }
        for public in ["203.0.113.7", "100.128.0.1", "8.8.8.8", "2001:db8::1"] {
            assert!(!is_private(ip(public)), "{public}");
        }
    }
}
