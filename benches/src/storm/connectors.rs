//! Runs the connectors of many sites in one process. Each has its own id, key, control socket and WireGuard socket.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::Args;
use pangolin_connector::{
    dial::Tls,
    endpoint::{ControlServer, Endpoint},
    key::Secret,
    options::Options,
};
use pangolin_tunnel::{DEFAULT_MTU, SecretKey, site::SiteBackend};
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::MissedTickBehavior};

#[derive(Debug, Args)]
pub(crate) struct ConnectorsOptions {
    /// File with the credentials of the sites
    #[arg(long)]
    sites: PathBuf,
    /// Edges of the nodes
    #[arg(long, value_delimiter = ',')]
    endpoint: Vec<Endpoint>,
    #[arg(long)]
    server_name: String,
    #[arg(long)]
    ca_file: PathBuf,
    #[arg(long)]
    tunnels: usize,
    /// Connectors that start in a second
    #[arg(long)]
    start_rate: f64,
}

/// Credentials of a connector.
#[derive(Serialize, Deserialize)]
pub(super) struct Credentials {
    pub id: String,
    pub secret: String,
}

/// Runs the connectors until the process is killed.
///
/// # Errors
/// A connector ends.
pub(crate) fn run(options: &ConnectorsOptions) -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let sites: Vec<Credentials> = serde_json::from_slice(&std::fs::read(&options.sites)?)?;
        let tls = Tls::new(Some(&options.ca_file))?;
        let server =
            |endpoint: &Endpoint| ControlServer::configured(endpoint.clone(), Some(&options.server_name));
        let servers: Vec<ControlServer> = options.endpoint.iter().map(server).collect();
        let mut connectors = JoinSet::new();
        let mut starts = tokio::time::interval(Duration::try_from_secs_f64(options.start_rate.recip())?);
        starts.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for (number, site) in sites.into_iter().enumerate() {
            let mut servers = servers.clone();
            // Each connector starts with another node.
            servers.rotate_left(number % options.endpoint.len());
            let connector = Options {
                id: site.id,
                secret: Secret::from(site.secret),
                servers,
                tls: tls.clone(),
                tunnels: options.tunnels,
                plain: false,
                key: SecretKey::generate(),
                key_file: None,
                network: pangolin_connector::options::NetworkOptions::default(),
                mtu: DEFAULT_MTU,
                backend: SiteBackend::InProcess,
                health_file: None,
                status_file: None,
                blueprints: pangolin_connector::blueprints::Sources::default(),
                allowed_networks: Vec::new(),
            };
            connectors.spawn(pangolin_connector::run(connector, pangolin_connector::Shutdown::default()));
            starts.tick().await;
        }
        connectors.join_next().await.context("there are no sites")???;
        anyhow::bail!("a connector has ended")
    })
}
