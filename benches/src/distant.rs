//! Three nodes in separate network namespaces, with a delay between them.

use std::time::Duration;

use anyhow::{Result, bail};
use pangolin_chaos::{
    cluster::{Backend, Cluster, Options, START_TIMEOUT, Timing},
    ports::Ports,
    testbed::network::{VirtualNetwork, missing},
    wire::{Quality, Wire},
};

use crate::pangolin;

/// The default ports. Each node has its own network namespace.
const PORTS: Ports = Ports { https: 443, http: 80, dns: 53, peers: 7420, tunnel: 51820 };
const NODES: usize = 3;

/// The nodes and the network between them. Fields are dropped in order, so programs end before their network.
pub(crate) struct DistantNodes {
    pub(crate) cluster: Cluster,
    /// None if the nodes have no delay between them.
    _network: Option<(Vec<Wire>, VirtualNetwork)>,
}

/// Starts three nodes with this delay between them in each direction. Clients have no delay to the nodes.
///
/// # Errors
/// A step fails. A delay needs root.
pub(crate) async fn start(timing: Timing, delay: Duration) -> Result<DistantNodes> {
    if delay.is_zero() {
        let options = Options { timing, ..pangolin::options(NODES as u8)? };
        let cluster = pangolin::start(pangolin::prepare(options)?).await?;
        return Ok(DistantNodes { cluster, _network: None });
    }
    if let Some(missing) = missing() {
        bail!("can't delay packets between nodes: {missing}");
    }
    let names: Vec<String> = (1..=NODES).map(|number| format!("n{number}")).collect();
    let virtual_network = VirtualNetwork::new(&names)?;
    let mut cluster = pangolin::prepare(Options {
        until_served: false,
        addresses: virtual_network.plugs.iter().map(|plug| plug.address).collect(),
        ports: PORTS,
        zone: "bench.test".to_owned(),
        backend: Backend::InProcess,
        log: Some("warn".to_owned()),
        timing,
    })?;
    for node in &mut cluster.nodes {
        node.host.network = Some(virtual_network.plug(&node.name)?.network.clone());
    }
    let cluster = pangolin::start(cluster).await?;
    // Each frame passes the wires of two hosts.
    let quality = Quality { delay: delay / 2, ..Quality::default() };
    let mut wires = Vec::new();
    for plug in 0..NODES {
        let wire = virtual_network.wire(plug)?;
        wire.set_quality(quality);
        wires.push(wire);
    }
    cluster.wait_until_healthy(START_TIMEOUT).await?;
    Ok(DistantNodes { cluster, _network: Some((wires, virtual_network)) })
}
