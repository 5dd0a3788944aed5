//! The network of a test bed: a network namespace for each host, and another one with a bridge that connects them.

use std::{
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result};

use super::filter::{self, Rule};
use crate::{
    host::Network,
    process,
    wire::{QUEUE_MAX, Wire},
};

/// Time limit for `ip` and `nft` on a busy machine.
const TOOL_TIMEOUT: Duration = Duration::from_secs(20);
/// Directories of these programs in Debian, which are not in the `PATH` of every user.
const TOOL_DIRS: [&str; 3] = ["/usr/sbin", "/sbin", "/usr/bin"];
/// The first three bytes of every address. The network has no connection to other networks.
const PREFIX: [u8; 3] = [10, 77, 0];

/// A host in the network.
#[derive(Clone, Debug)]
pub struct VirtualHost {
    /// Name of the host.
    pub name: String,
    /// Address of the host.
    pub address: IpAddr,
    /// Network namespace of the host.
    pub network: Network,
}

/// The network of a test bed.
#[derive(Debug)]
pub struct VirtualNetwork {
    bridge: Network,
    /// The hosts, in the order of their creation.
    pub plugs: Vec<VirtualHost>,
}

impl VirtualNetwork {
    /// Creates a network with a host for every name. The kernel removes it with the last process and handle.
    ///
    /// # Errors
    /// This process is not root, or `ip` is missing or fails.
    pub fn new(names: &[String]) -> Result<Self> {
        let bridge = Network::new()?;
        let mut plugs = Vec::new();
        let mut batch = "link set lo up\nlink add br0 type bridge forward_delay 0 mcast_snooping 0\n\
                         link set br0 addrgenmode none up\n"
            .to_owned();
        for (number, name) in (0u8..).zip(names) {
            let plug = VirtualHost {
                name: name.clone(),
                address: address(number),
                network: Network::new().with_context(|| format!("creating the host {name}"))?,
            };
            // Interfaces have numbers, because names of hosts can be too long.
            writeln!(
                batch,
                "link add p{number} type veth peer name eth0 netns {path}\n\
                 link set p{number} addrgenmode none master br0 up",
                path = plug.network.path().display(),
            )?;
            plugs.push(plug);
        }
        ip(&bridge, &batch).context("creating the bridge")?;
        for plug in &plugs {
            let batch = format!(
                "link set lo up\nlink set eth0 addrgenmode none\naddr add {}/24 dev eth0\nlink set eth0 up\n",
                plug.address
            );
            ip(&plug.network, &batch).with_context(|| format!("configuring the host {}", plug.name))?;
        }
        Ok(Self { bridge, plugs })
    }

    /// Installs rules that drop packets. All take effect at the same time.
    ///
    /// # Errors
    /// `nft` is missing or fails.
    pub fn block(&self, table: &str, rules: &[Rule]) -> Result<()> {
        nft(&self.bridge, &filter::install(table, rules))
    }

    /// Removes the rules of a table.
    ///
    /// # Errors
    /// `nft` fails.
    pub fn unblock(&self, table: &str) -> Result<()> {
        nft(&self.bridge, &filter::remove(table))
    }

    /// Returns the number of packets that the rules of a table have dropped.
    ///
    /// # Errors
    /// `nft` fails.
    pub fn dropped(&self, table: &str) -> Result<u64> {
        sum_counters(&self.bridge, "bridge", table)
    }

    /// Inserts a wire between a host and the bridge.
    ///
    /// # Errors
    /// Errors of the kernel.
    pub fn wire(&self, plug: usize) -> Result<Wire> {
        let cable = format!("p{plug}");
        let end = format!("w{plug}");
        ip(&self.bridge, &format!("link set {cable} nomaster\n"))?;
        let wire = Wire::connect(&self.bridge, &cable, &end);
        let wire = wire.and_then(|wire| {
            // The queue is as long as that of the wire, so that only the wire loses frames.
            ip(
                &self.bridge,
                &format!("link set {end} txqueuelen {QUEUE_MAX} addrgenmode none master br0 up\n"),
            )?;
            Ok(wire)
        });
        if wire.is_err() {
            self.remove_wire(plug)?;
        }
        wire
    }

    /// Connects a host to the bridge again, after its wire was dropped.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn remove_wire(&self, plug: usize) -> Result<()> {
        ip(&self.bridge, &format!("link set p{plug} master br0\n"))
    }

    /// Returns the host with this name.
    ///
    /// # Errors
    /// There is no such host.
    pub fn plug(&self, name: &str) -> Result<&VirtualHost> {
        self.plugs.iter().find(|plug| plug.name == name).with_context(|| format!("there is no host {name}"))
    }
}

fn address(number: u8) -> IpAddr {
    let [a, b, c] = PREFIX;
    Ipv4Addr::new(a, b, c, 11 + number).into()
}

/// Returns a command for a program of the system, even if its directory is not in `PATH`.
#[must_use]
pub fn tool(name: &str) -> Command {
    let place = TOOL_DIRS.iter().map(|folder| Path::new(folder).join(name)).find(|path| path.is_file());
    Command::new(place.unwrap_or_else(|| name.into()))
}

/// Returns what this system lacks for a test network; none if it is complete.
#[must_use]
pub fn missing() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("network namespaces need root".to_owned());
    }
    for (name, package) in [("ip", "iproute2"), ("nft", "nftables")] {
        if !TOOL_DIRS.iter().any(|folder| Path::new(folder).join(name).is_file()) {
            return Some(format!("{name} is not installed (Debian: apt-get install {package})"));
        }
    }
    if !Path::new("/dev/net/tun").exists() {
        return Some("/dev/net/tun is missing (modprobe tun)".to_owned());
    }
    Network::new().err().map(|error| format!("{error:#}"))
}

/// Creates a network from which no packet can leave.
///
/// # Errors
/// This process is not root, or `ip` is missing.
pub fn with_only_loopback() -> Result<Network> {
    let network = Network::new()?;
    ip(&network, "link set lo up\n")?;
    Ok(network)
}

/// Moves a program that controls a test bed into such a network, so that its own mistakes can't reach other hosts. Call it before
/// the first thread starts. Without the right to do so, it does nothing: then there is no test bed either.
///
/// # Errors
/// The network can't be prepared or entered.
pub fn isolate_this_process() -> Result<()> {
    if missing().is_some() { Ok(()) } else { with_only_loopback()?.enter_now() }
}

/// Runs commands of `nft` in a network, as one transaction.
pub(super) fn nft(network: &Network, batch: &str) -> Result<()> {
    let mut command = tool("nft");
    command.args(["-f", "-"]);
    network.enter(&mut command);
    process::run(command, batch, TOOL_TIMEOUT)?.ok("nft").map(|_| ())
}

/// Returns the number of packets that the counters in a table of nftables have counted.
pub(super) fn sum_counters(network: &Network, family: &str, table: &str) -> Result<u64> {
    let mut command = tool("nft");
    command.args(["-j", "list", "table", family, table]);
    network.enter(&mut command);
    let listed = process::run(command, "", TOOL_TIMEOUT)?.ok("nft list")?;
    filter::dropped(&listed.stdout)
}

/// Runs commands of `ip` in a network, one for each line.
pub(super) fn ip(network: &Network, batch: &str) -> Result<()> {
    let mut command = tool("ip");
    command.args(["-batch", "-"]);
    network.enter(&mut command);
    process::run(command, batch, TOOL_TIMEOUT)?.ok("ip").map(|_| ())
}
