//! Measures the time and memory that a node needs for many sites.

use std::{net::Ipv4Addr, time::Instant};

use anyhow::{Result, ensure};
use clap::Args;
use pangolin_core::{Revision, SiteId};
use pangolin_tunnel::{BackendChoice, SecretKey, TunnelConfig, TunnelLayer};
use serde::{Deserialize, Serialize};

use super::end::{NODE_INSIDE, node_key, plan};
use crate::{print_line, processes::resident_mb, sample::round};

#[derive(Debug, Args)]
pub(crate) struct PeerOptions {
    #[arg(long)]
    peers: u32,
}

/// Results of the measurement.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Peers {
    pub peers: u32,
    /// Time to add all peers.
    pub added_seconds: f64,
    /// Memory per peer, in KiB.
    pub each_kib: f64,
}

/// Adds the peers to a tunnel layer in this process, and prints the results.
///
/// # Errors
/// The layer can't be opened.
pub(crate) fn run(options: &PeerOptions) -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(measure(options.peers))
}

async fn measure(peers: u32) -> Result<()> {
    ensure!((1..60_000).contains(&peers), "--peers must be 1 to 59999");
    let config = TunnelConfig {
        listen: "127.0.0.1:0".parse()?,
        more_addresses: Vec::new(),
        key: node_key(),
        // The WireGuard device with its peers is the same with and without a network interface.
        backend: BackendChoice::InProcess,
        interface: "pgb0".into(),
        mtu: pangolin_tunnel::DEFAULT_MTU,
    };
    let first = u32::from(NODE_INSIDE) + 256;
    let sites = (0..peers).map(|number| {
        (SiteId(u64::from(number) + 1), Ipv4Addr::from(first + number), SecretKey::generate().public())
    });
    let plan = plan(sites)?;
    let (layer, _task) = TunnelLayer::open(config, NODE_INSIDE, "100.90.0.0/16".parse()?).await?;
    let before = resident_mb(std::process::id())?;
    let began = Instant::now();
    layer.apply(Revision { lineage: 1, index: 1 }, &plan).await?;
    let took = began.elapsed();
    let grown = resident_mb(std::process::id())? - before;
    ensure!(layer.stats().await?.len() == usize::try_from(peers)?, "some peers are missing");
    let figures = Peers {
        peers,
        added_seconds: round(took.as_secs_f64()),
        each_kib: round(grown * 1024.0 / f64::from(peers)),
    };
    print_line(&serde_json::to_string(&figures)?);
    Ok(())
}
