//! The hosts of a node, a site and a visitor in network namespaces, and the loss and delay between the first two.

use std::{net::SocketAddr, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use pangolin_chaos::{
    host::Network,
    process,
    testbed::network::{VirtualHost, VirtualNetwork, missing, tool},
    wire::{Quality, Wire},
};
use serde::Serialize;

/// Time limit for a tool.
const TOOL_TIMEOUT: Duration = Duration::from_secs(20);
/// Positions of the hosts.
const NODE: usize = 0;
pub(super) const SITE: usize = 1;
pub(super) const VISITOR: usize = 2;
/// WireGuard port of the node.
pub(super) const WIREGUARD_PORT: u16 = 51_820;

/// Segmentation by the interface (ethtool(8), `-K`). Merging of received packets is always off on these interfaces.
const OFFLOADS: [&str; 3] = ["tso", "gso", "tx-udp-segmentation"];
/// Table of the rules that drop and count packets.
const LOSS_TABLE: &str = "lossy";
/// Maximum size of an IP packet on Ethernet.
const PACKET_MAX: u64 = 1500;

/// Quality of the connection between the hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct Conditions {
    /// Share of lost packets in each direction.
    pub loss: f64,
    /// Delay that is added to the round trip, in milliseconds.
    pub delay_ms: u64,
}

impl Conditions {
    /// Returns a text for the report.
    pub(super) fn name(self) -> String {
        format!("{} % loss, {} ms", self.loss * 100.0, self.delay_ms)
    }
}

/// The hosts.
pub(super) struct Hosts {
    pub(super) virtual_network: VirtualNetwork,
    wire: Option<Wire>,
}

impl Hosts {
    /// Creates the hosts, which are connected by a bridge.
    ///
    /// # Errors
    /// This process is not root, or a tool is missing.
    pub(super) fn new() -> Result<Self> {
        if let Some(missing) = missing() {
            anyhow::bail!("can't measure tunnels: {missing}");
        }
        let virtual_network = VirtualNetwork::new(&["node", "site", "visitor"].map(str::to_owned))?;
        Ok(Self { virtual_network, wire: None })
    }

    pub(super) fn node(&self) -> &VirtualHost {
        &self.virtual_network.plugs[NODE]
    }

    pub(super) fn site(&self) -> &VirtualHost {
        &self.virtual_network.plugs[SITE]
    }

    pub(super) fn visitor(&self) -> &VirtualHost {
        &self.virtual_network.plugs[VISITOR]
    }

    /// WireGuard address of the node.
    pub(super) fn node_endpoint(&self) -> SocketAddr {
        (self.node().address, WIREGUARD_PORT).into()
    }

    /// Sets the loss and the delay.
    ///
    /// With loss or delay, segmentation by the interfaces is off. Packets between the hosts are then as small as on a network,
    /// and each one can be lost separately.
    ///
    /// # Errors
    /// A tool fails.
    pub(super) fn set_conditions(&mut self, conditions: Conditions) -> Result<()> {
        let delayed = conditions.delay_ms > 0;
        match (delayed, self.wire.is_some()) {
            (true, false) => self.wire = Some(self.virtual_network.wire(SITE)?),
            (false, true) => {
                self.wire = None;
                self.virtual_network.remove_wire(SITE)?;
            }
            _ => {}
        }
        if let Some(wire) = &self.wire {
            let delay = Duration::from_millis(conditions.delay_ms) / 2;
            wire.set_quality(Quality { delay, loss: conditions.loss, ..Quality::default() });
        }
        for plug in [self.node(), self.site()] {
            set_segmentation(&plug.network, !delayed && conditions.loss == 0.0)?;
            let mut rules = format!("add table inet {LOSS_TABLE}\ndelete table inet {LOSS_TABLE}\n");
            if conditions.loss > 0.0 && !delayed {
                let one_in = (1.0 / conditions.loss).round();
                rules += &format!(
                    "add table inet {LOSS_TABLE}\n\
                     add chain inet {LOSS_TABLE} in {{ type filter hook input priority -200; }}\n\
                     add rule inet {LOSS_TABLE} in iifname eth0 counter\n\
                     add rule inet {LOSS_TABLE} in iifname eth0 numgen random mod {one_in} == 0 drop\n"
                );
            }
            let mut command = tool("nft");
            command.args(["-f", "-"]);
            run(&plug.network, command, &rules)?;
        }
        Ok(())
    }

    /// Checks that the hosts have received no packets larger than on a network, so that the loss was the same for all systems.
    ///
    /// # Errors
    /// Packets were larger, or a tool fails.
    pub(super) fn check_packets(&self, conditions: Conditions) -> Result<()> {
        if conditions.loss == 0.0 || conditions.delay_ms > 0 {
            return Ok(());
        }
        for plug in [self.node(), self.site()] {
            let mut command = tool("nft");
            command.args(["-j", "list", "table", "inet", LOSS_TABLE]);
            plug.network.enter(&mut command);
            let listed = process::run(command, "", TOOL_TIMEOUT)?.ok("nft list")?;
            let (packets, bytes) = read_counter(&listed.stdout).context("the packets were not counted")?;
            ensure!(
                bytes <= packets * PACKET_MAX,
                "{} received {bytes} bytes in {packets} packets, which were not segmented",
                plug.name
            );
        }
        Ok(())
    }
}

/// Sets whether the interface of a host passes several packets as one.
pub(super) fn set_segmentation(network: &Network, is_on: bool) -> Result<()> {
    let mut command = tool("ethtool");
    command.args(["-K", "eth0"]);
    command.args(OFFLOADS.iter().flat_map(|offload| [*offload, if is_on { "on" } else { "off" }]));
    run(network, command, "").context("is ethtool installed? (Debian: apt-get install ethtool)")
}

/// Returns the packets and bytes of the counter in a table, from the JSON output of `nft`.
fn read_counter(listed: &str) -> Option<(u64, u64)> {
    let listed: serde_json::Value = serde_json::from_str(listed).ok()?;
    let rules = listed["nftables"].as_array()?.iter();
    let counter = rules
        .filter_map(|item| item["rule"]["expr"].as_array())
        .flatten()
        .find_map(|part| part.get("counter"))?;
    Some((counter["packets"].as_u64()?, counter["bytes"].as_u64()?))
}

/// Runs a tool on a host.
///
/// # Errors
/// The tool fails.
pub(super) fn run(network: &Network, mut command: Command, input: &str) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    network.enter(&mut command);
    let output = process::run(command, input, TOOL_TIMEOUT)?;
    ensure!(output.success, "{name}: {}{}", output.stdout, output.stderr);
    Ok(())
}

/// Runs a batch of `ip` on a host.
///
/// # Errors
/// The tool fails.
pub(super) fn ip(network: &Network, batch: &str) -> Result<()> {
    let mut command = tool("ip");
    command.args(["-batch", "-"]);
    run(network, command, batch).with_context(|| batch.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_is_read_from_the_table() {
        let listed = r#"{"nftables": [{"metainfo": {"version": "1"}}, {"table": {"family": "inet", "name": "lossy"}},
            {"rule": {"chain": "in", "expr": [{"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "eth0"}},
            {"counter": {"packets": 12, "bytes": 3400}}]}}]}"#;
        assert_eq!(read_counter(listed), Some((12, 3400)));
        assert_eq!(read_counter("{}"), None);
    }
}
