//! unbound, a resolver with a cache, in the network namespace of the visitor. It queries the nodes for the cluster's zone.

use std::{
    fmt::Write as _,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use pangolin_chaos::{process::Process, testbed::network::tool};

use super::{lab::Lab, visitor::resolve};

/// Time limit for the first answer.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit until the zone contains all nodes. A node that has failed is added again after some time.
const ZONE_TIMEOUT: Duration = Duration::from_secs(150);
/// Address of unbound in the network namespace of the visitor.
const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 53);

/// A running unbound. Dropping it ends it.
pub(super) struct Resolver {
    _process: Process,
    _folder: tempfile::TempDir,
}

impl Resolver {
    /// Waits until the zone contains all nodes, and starts unbound. Returns the addresses of the published name, in the order
    /// of its answer.
    ///
    /// # Errors
    /// unbound is not installed, or does not answer.
    pub(super) async fn start(lab: &Lab) -> Result<(Self, Vec<SocketAddr>)> {
        let first = &lab.cluster.nodes[0];
        let zone = SocketAddr::new(first.address, first.ports.dns);
        wait_for_addresses(lab, zone, lab.cluster.nodes.len(), ZONE_TIMEOUT)
            .await
            .context("the zone does not contain all nodes")?;
        let folder = tempfile::tempdir()?;
        let mut text = format!(
            "server:\n  interface: {ip}\n  port: {port}\n  username: \"\"\n  chroot: \"\"\n  directory: \"{dir}\"\n  \
             pidfile: \"{dir}/pid\"\n  use-syslog: no\n  num-threads: 1\n  do-ip6: no\n  rrset-roundrobin: no\n  \
             local-zone: \"test.\" nodefault\n  module-config: \"iterator\"\n\
             remote-control:\n  control-enable: no\nstub-zone:\n  name: \"{zone}\"\n",
            ip = LISTEN.ip(),
            port = LISTEN.port(),
            dir = folder.path().display(),
            zone = lab.cluster.options.zone,
        );
        for node in &lab.cluster.nodes {
            writeln!(text, "  stub-addr: {}@{}", node.address, node.ports.dns)?;
        }
        let config = folder.path().join("unbound.conf");
        std::fs::write(&config, text)?;
        let mut command: Command = tool("unbound");
        command.args([Path::new("-d"), Path::new("-c"), &config]);
        lab.visitor_network()?.enter(&mut command);
        let process = Process::spawn("unbound", command, &folder.path().join("log"))
            .context("unbound is needed (Debian: apt-get install unbound)")?;
        let addresses = wait_for_addresses(lab, LISTEN, 1, START_TIMEOUT)
            .await
            .with_context(|| format!("unbound does not answer\n{}", process.tail()))?;
        Ok((Self { _process: process, _folder: folder }, addresses))
    }

    /// Address of unbound in the network namespace of the visitor.
    pub(super) fn address(&self) -> SocketAddr {
        LISTEN
    }
}

/// Resolves the published name until the answer contains at least `minimum` addresses.
async fn wait_for_addresses(
    lab: &Lab,
    server: SocketAddr,
    minimum: usize,
    limit: Duration,
) -> Result<Vec<SocketAddr>> {
    let until = Instant::now() + limit;
    loop {
        let network = lab.visitor_network()?;
        let host = lab.host().to_owned();
        let answer = network.within(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(resolve(server, &host))
        });
        match answer {
            Ok(addresses) if addresses.len() >= minimum => return Ok(addresses),
            answer => ensure!(Instant::now() < until, "answer of {server}: {answer:?}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
