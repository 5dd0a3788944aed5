//! Checks that the memory of a node stays bounded under full load while Postgres is away.

use std::{
    net::{Ipv4Addr, TcpListener},
    time::Duration,
};

use anyhow::{Context as _, Result};
use pangolin_chaos::{cluster::Cluster, host::Host, server};
use pangolin_core::model::ServiceKind;
use pangolin_wire::RequestPage;

use super::client::{Client, HTTP1};
use crate::{check::Check, print_line, processes::resident_mb, sample::round};

/// Requests in each of the two phases: twice as many as the log keeps.
const REQUESTS: u64 = 2 * 65_536;
/// Duration of one run of the client, in seconds.
const RUN_SECONDS: u32 = 2;
/// Most growth while the log fills, in MB: its limit of 32 MiB, the queue, and one batch for Postgres.
const FILLING_MAX: f64 = 64.0;
/// Most growth after that, in MB. Without a limit, the entries would need 40 MB.
const FULL_MAX: f64 = 8.0;
/// Time limit for the connection to Postgres.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Connects a new node to Postgres, kills Postgres, and sends requests as fast as the node answers.
pub(super) async fn check(cluster: &mut Cluster, client: &Client) -> Result<Vec<Check>> {
    let pid = cluster.nodes[0].process().context("the node has ended")?.pid();
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let mut postgres = server::Server::create(ServiceKind::Postgres, address, Host::default()).await?;
    postgres.connect(cluster).await?;
    postgres.wait_until_used(cluster, CONNECT_TIMEOUT).await?;
    // The first requests create connections and buffers.
    client.send(HTTP1, 1)?;
    postgres.kill();
    let mut growth = [0.0; 2];
    for (phase, grown) in ["filling", "full"].into_iter().zip(&mut growth) {
        let before = resident_mb(pid)?;
        let mut requests = 0;
        let mut seconds = 0;
        while requests < REQUESTS {
            requests += client.send(HTTP1, RUN_SECONDS)?.requests;
            seconds += u64::from(RUN_SECONDS);
        }
        let after = resident_mb(pid)?;
        *grown = round(after - before);
        print_line(&format!(
            "Postgres away, log {phase}: {} requests/s, {before} to {after} MB",
            requests / seconds
        ));
    }
    let page: RequestPage = cluster.nodes[0].client().get("/requests?limit=1").await?;
    let log = page.nodes.first().context("the node has no log")?;
    Ok(vec![
        Check::at_most("Postgres away: growth while the log fills, MB", growth[0], FILLING_MAX),
        Check::at_most("Postgres away: growth with a full log, MB", growth[1], FULL_MAX),
        Check::at_least(
            "Postgres away: entries counted as not stored",
            log.not_stored as f64,
            REQUESTS as f64,
        ),
        Check::at_most("Postgres away: entries dropped in the queue", log.dropped as f64, 0.0),
    ])
}
