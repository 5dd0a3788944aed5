//! The local network of a site, with two hosts that run no connector.

use std::{
    io::Write as _,
    net::{IpAddr, Ipv4Addr, TcpListener},
};

use pangolin_chaos::host::Network;

use super::lab::{Lab, serve_echo_at, until};
use crate::cases::networks::ip;

/// Every site has the same addresses.
pub(crate) const LAN: &str = "10.0.0.0/24";
/// The address of the connector's host.
pub(crate) const CONNECTOR: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
pub(crate) const HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 0, 0, 7), Ipv4Addr::new(10, 0, 0, 8)];
/// On this port, a host sends the name of its site, its own address and that of the client.
pub(crate) const IDENTITY_PORT: u16 = 13;

pub(crate) struct Lan {
    /// The hosts with the addresses of [`HOSTS`].
    pub(crate) hosts: [Network; 2],
}

impl Lan {
    /// Connects the hosts to a bridge on the host of a connector. They have no other route.
    pub(crate) fn new(site: &'static str, connector: &Network) -> Self {
        let bridge = "link add lan type bridge forward_delay 0 mcast_snooping 0";
        ip(connector, &format!("{bridge}\naddr add {CONNECTOR}/24 dev lan\nlink set lan up\n"));
        let hosts = HOSTS.map(|address| {
            let host = Network::new().expect("a network");
            let cable = format!("lan{}", address.octets()[3]);
            let pair = format!("link add {cable} type veth peer name eth0 netns {}", host.path().display());
            ip(connector, &format!("{pair}\nlink set {cable} master lan up\n"));
            ip(&host, &format!("link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\n"));
            serve_echo_at(&host, address);
            serve_identity(&host, site, address);
            host
        });
        Self { hosts }
    }
}

fn serve_identity(host: &Network, site: &'static str, address: Ipv4Addr) {
    let listener = host.within(move || Ok(TcpListener::bind((address, IDENTITY_PORT))?)).expect("bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let Ok(client) = stream.peer_addr() else { continue };
            let _ = stream.write_all(format!("{site} {address} from {}", client.ip()).as_bytes());
        }
    });
}

/// Publishes the network of a site as `SITE-lan`.
pub(crate) fn publish_lan(lab: &Lab, site: &str, options: &str) {
    lab.ctl(&format!("publish {site}-lan.demo.test --site {site} --network {LAN} --private {options}"));
}

/// Returns the name of a host in the network of a site, without the zone.
pub(crate) fn label(site: &str, host: Ipv4Addr) -> String {
    format!("{}.{site}-lan", host.to_string().replace('.', "-"))
}

/// Returns the addresses that the name of a host has at the three gateways.
pub(crate) fn named_addresses(lab: &Lab, site: &str, host: Ipv4Addr) -> [IpAddr; 3] {
    let label = label(site, host);
    let IpAddr::V4(any) = until(&label, || lab.resolve(&label)) else { panic!("no IPv4 address") };
    let octets = any.octets();
    [0, 64, 128].map(|range| IpAddr::from([octets[0], octets[1], range + octets[2] % 64, octets[3]]))
}
