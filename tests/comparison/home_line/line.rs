//! A private network behind a NAT router with a slow uplink, and what can happen to it.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use pangolin_chaos::{
    host::Network,
    process::run,
    testbed::network::{VirtualNetwork, tool, with_only_loopback},
    wire::{Quality, Wire},
};
use pangolin_test_support::HANG_LIMIT;

use super::{
    application::{ECHO_PORT, HTTP_PORT},
    path::Path,
    reverse_proxy,
};
use crate::{
    cases::networks::{ip, link},
    vpn::lab::nft,
};

const ROUND_TRIP: Duration = Duration::from_millis(20);
/// The uplink of a slow DSL line, in the notation of `tc`.
pub(super) const UPLINK: &str = "tbf rate 2mbit burst 4k latency 100ms";
const ROUTER_ADDRESS: &str = "192.168.1.1";
const HOST_ADDRESS: &str = "192.168.1.2";
/// Distance from a public address to the next one of its line. The test network has fewer hosts.
const ADDRESS_STEP: u32 = 50;

/// The packets that a router drops in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dropped {
    Nothing,
    All,
    /// The router responds with TCP resets and ICMP errors. In the other cases, it sends no error message.
    AllWithErrors,
    Tcp,
    Udp,
}

pub(super) struct Line {
    /// The host of the application and the connector.
    pub(super) host: Network,
    /// The current public address.
    pub(super) address: Ipv4Addr,
    router: Network,
    delay: Wire,
}

impl Line {
    /// Turns the host that is named like the path into a router, and adds a host behind it.
    pub(super) fn new(network: &VirtualNetwork, path: Path) -> Self {
        let position = network.plugs.iter().position(|plug| plug.name == path.name()).expect("a router");
        let router = network.plugs[position].network.clone();
        let IpAddr::V4(address) = network.plugs[position].address else { panic!("no IPv4 address") };
        let delay = network.wire(position).expect("a wire");

        let host = with_only_loopback().expect("a network");
        link([(&router, "lan", ROUTER_ADDRESS), (&host, "eth0", HOST_ADDRESS)]);
        ip(&host, &format!("route add default via {ROUTER_ADDRESS}\n"));
        set_kernel_option(&router, "ipv4/ip_forward", 1);
        nft(&router, &router_rules(path));
        let line = Self { host, address, router, delay };
        line.set_round_trip(ROUND_TRIP);
        line
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        self.delay.set_quality(Quality { delay: round_trip / 2, ..Quality::default() });
    }

    /// Lets the host use Reno for its connections to an address. Unlike BBR, Reno fills every queue.
    pub(super) fn use_reno_for(&self, address: IpAddr) {
        ip(&self.host, &format!("route add {address} via {ROUTER_ADDRESS} congctl lock reno\n"));
    }

    /// Sets the queue of the uplink, in the notation of `tc`.
    pub(super) fn limit_uplink(&self, queue: &str) {
        let mut command = tool("tc");
        command.args(["qdisc", "replace", "dev", "eth0", "root"]).args(queue.split(' '));
        self.router.enter(&mut command);
        run(command, "", HANG_LIMIT).expect("tc runs").ok("tc").expect("a limit");
    }

    /// Lets the NAT forget idle connections. Call it before the first connection opens.
    pub(super) fn set_nat_timeout(&self, timeout: Duration) {
        for state in ["tcp_timeout_established", "udp_timeout", "udp_timeout_stream"] {
            set_kernel_option(&self.router, &format!("netfilter/nf_conntrack_{state}"), timeout.as_secs());
        }
    }

    pub(super) fn drop_packets(&self, dropped: Dropped) {
        let rule = match dropped {
            Dropped::Nothing => "accept",
            Dropped::All => "drop",
            Dropped::AllWithErrors => {
                "ip protocol tcp reject with tcp reset; add rule ip router fault reject with icmp type net-unreachable"
            }
            Dropped::Tcp => "ip protocol tcp drop",
            Dropped::Udp => "ip protocol udp drop",
        };
        nft(&self.router, &format!("flush chain ip router fault; add rule ip router fault {rule}"));
    }

    /// Replaces the public address. Packets from and to the previous one are lost without an error message.
    pub(super) fn change_address(&mut self) {
        let old = self.address;
        let new = Ipv4Addr::from_bits(old.to_bits() + ADDRESS_STEP);
        nft(&self.router, &format!("add element ip router old_addresses {{ {old} }}"));
        // The kernel forgets the translations of a deleted address. The router still answers ARP for it, because a sender on
        // the internet would not detect that the address is gone.
        ip(
            &self.router,
            &format!("addr del {old}/24 dev eth0\naddr add {new}/24 dev eth0\naddr add {old}/32 dev lo\n"),
        );
        self.address = new;
    }
}

fn set_kernel_option(network: &Network, key: &str, value: u64) {
    let file = format!("/proc/sys/net/{key}");
    network.within(move || Ok(std::fs::write(file, value.to_string())?)).expect(key);
}

/// Returns the rules of a router. With random ports, a forgotten translation is not created again by chance.
fn router_rules(path: Path) -> String {
    let redirect = match path {
        Path::Direct => {
            format!("iifname eth0 tcp dport {{ {HTTP_PORT}, {ECHO_PORT} }} dnat to {HOST_ADDRESS};")
        }
        Path::OnlyTls => format!("iifname lan tcp dport 443 dnat to :{};", reverse_proxy::PORT),
        _ => String::new(),
    };
    let firewall = if path.blocks_udp() { "ip protocol udp drop;" } else { "" };
    format!(
        "table ip router {{
            set old_addresses {{ type ipv4_addr; }}
            chain to_old {{ type filter hook prerouting priority raw; ip daddr @old_addresses drop; }}
            chain ports {{ type nat hook prerouting priority dstnat; {redirect} }}
            chain unsolicited {{ type filter hook input priority 0; iifname eth0 drop; }}
            chain firewall {{ type filter hook forward priority 0; {firewall} }}
            chain fault {{ type filter hook forward priority 1; }}
            chain out {{ type nat hook postrouting priority srcnat; oifname eth0 masquerade fully-random; }}
            chain from_old {{ type filter hook postrouting priority srcnat + 1; ip saddr @old_addresses drop; }}
        }}\n"
    )
}
