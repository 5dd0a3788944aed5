//! Requests the application of every site as a visitor.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pangolin_chaos::https::Https;
use tokio::time::sleep;

use crate::traffic::lab::Lab;

/// Number of requests at the same time.
const PARALLEL_REQUESTS: usize = 32;
/// Time limit of each.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a failed one is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// Gets the page of each host over a new connection, from the running nodes in turn. Returns the number of failed requests.
///
/// # Errors
/// A page is not served before the deadline.
pub(super) fn visit_all(lab: &Lab, hosts: &[String], deadline: Instant) -> Result<usize> {
    let nodes: Vec<SocketAddr> =
        lab.cluster.nodes.iter().filter(|node| node.runs()).map(|node| node.https()).collect();
    let https = lab.https.clone();
    let hosts = hosts.to_vec();
    lab.visitor_network()?.within(move || {
        let visits = stream::iter(hosts.iter().zip(nodes.iter().cycle()))
            .map(|(host, node)| visit(&https, *node, host, deadline))
            .buffer_unordered(PARALLEL_REQUESTS)
            .try_fold(0, async |sum, failed| Ok(sum + failed));
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(visits)
    })
}

async fn visit(https: &Https, node: SocketAddr, host: &str, deadline: Instant) -> Result<usize> {
    let mut failed = 0;
    loop {
        let failure = match https.get(node, host, "/", REQUEST_TIMEOUT).await {
            Ok(response) if response.status == 200 => return Ok(failed),
            Ok(response) => format!("status {}", response.status),
            Err(error) => format!("{error:#}"),
        };
        if Instant::now() >= deadline {
            bail!("{host} is not served at {node}: {failure}");
        }
        failed += 1;
        sleep(REPEAT_AFTER).await;
    }
}
