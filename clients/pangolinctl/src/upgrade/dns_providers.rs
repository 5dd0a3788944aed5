//! Waits until DNS providers no longer list a drained node.

use std::time::{Duration, Instant};

use pangolin_core::NodeId;
use pangolin_wire::{DnsProviderList, endpoints::GetDnsProviders};

use crate::{failure::Failure, print, session::Session};

/// How often the connections are checked.
const POLL: Duration = Duration::from_millis(500);

/// Returns for how long caches can still contain the addresses of the node.
pub(super) async fn wait_until_removed(
    session: &Session,
    node: NodeId,
    limit: Duration,
) -> Result<Duration, Failure> {
    let start = Instant::now();
    let mut is_announced = false;
    loop {
        let mut providers =
            session.parse::<DnsProviderList>(&session.call(GetDnsProviders).await?)?.providers;
        // The last node stays in the records.
        providers.retain(|one| {
            one.state != "paused" && !(one.state == "current" && one.node_ids == [node].into())
        });
        let Some(listing) = providers.iter().find(|one| one.node_ids.contains(&node)) else {
            return Ok(Duration::from_secs(providers.iter().map(|one| one.cache_seconds).max().unwrap_or(0)));
        };
        if let Some(error) = &listing.error
            && !std::mem::replace(&mut is_announced, true)
        {
            print::remark(&format!("waiting for the DNS provider of {}: {error}", listing.zone));
        }
        if start.elapsed() >= limit {
            return Err(Failure::new(format!(
                "the DNS provider of {} still lists node {node}",
                listing.zone
            ))
            .hint("See `pangolinctl dns provider list`, then repeat this command. With --drain-time, it does not wait for the provider."));
        }
        tokio::time::sleep(POLL).await;
    }
}
