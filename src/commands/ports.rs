//! Checks that the ports of a node are free. The errors name the programs that use them.

use std::net::{TcpListener, UdpSocket};

use pangolin_core::model::record::NodeRole;
use pangolin_edge::PortOwner;
use pangolin_node::{
    cluster::membership::{Listener, listeners},
    node::config::Config,
};

/// Port of DNS.
const DNS: u16 = 53;
/// Ports of web servers.
const WEB: [u16; 2] = [80, 443];

/// Returns a message for each port that this node can't use, with the reason and advice.
pub(super) fn problems(config: &Config, role: NodeRole) -> Vec<String> {
    listeners(config, role).into_iter().filter_map(problem).collect()
}

fn problem(listener: Listener) -> Option<String> {
    let Listener { address, is_udp } = listener;
    let bound =
        if is_udp { UdpSocket::bind(address).map(drop) } else { TcpListener::bind(address).map(drop) };
    let error = bound.err()?;
    let port = format!("{address}/{}", if is_udp { "udp" } else { "tcp" });
    let program =
        (error.kind() == std::io::ErrorKind::AddrInUse).then(|| PortOwner::of(address, is_udp)).flatten();
    Some(match program {
        Some(PortOwner::Process(program, pid)) => {
            format!("{port} is used by {program} (process {pid}): {}", advice(&program, address.port()))
        }
        _ => format!("{port}: {error}"),
    })
}

/// Returns what to do about a program that uses a port of the node.
fn advice(program: &str, port: u16) -> &'static str {
    match program {
        // The kernel shortens names to 15 characters.
        "systemd-resolve" if port == DNS => {
            "write DNSStubListener=no below [Resolve] in /etc/systemd/resolved.conf, then run `systemctl restart \
             systemd-resolved`"
        }
        "dnsmasq" if port == DNS => {
            "write bind-interfaces and listen-address=127.0.0.1 in /etc/dnsmasq.conf, then run `systemctl restart dnsmasq`"
        }
        "pangolind" => "another node runs on this host",
        _ if WEB.contains(&port) => {
            "to keep it, add --behind-web-server, and configure it as in /usr/share/doc/pangolin-cluster/web-server.md"
        }
        _ => "stop it, or let it listen on another address",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_that_uses_a_port_is_named() {
        let tcp = TcpListener::bind("127.0.0.1:0").expect("bound");
        let udp = UdpSocket::bind("[::1]:0").or_else(|_| UdpSocket::bind("127.0.0.1:0")).expect("bound");
        for (address, is_udp) in [(tcp.local_addr(), false), (udp.local_addr(), true)] {
            let address = address.expect("an address");
            let message = problem(Listener { address, is_udp }).expect("the port is used");
            let process = format!("process {}", std::process::id());
            assert!(message.contains(&address.to_string()) && message.contains(&process), "{message}");
        }
    }

    #[test]
    fn there_is_advice_for_the_usual_programs() {
        assert!(advice("systemd-resolve", 53).contains("DNSStubListener=no"));
        assert!(advice("dnsmasq", 53).contains("bind-interfaces"));
        assert_eq!(advice("dnsmasq", 80), advice("nginx", 80));
        assert!(advice("caddy", 443).contains("--behind-web-server"));
    }
}
