//! Finds out whether visitors are served on open connections while the checks of a port fail.
//!
//! Only acknowledged bytes count, because a node without a default route still receives. The kernel knows them for each TCP
//! connection, so a node without failures does no work for these. The edge notes those of HTTP/3.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use pangolin_core::{
    Observations, Timestamp,
    model::reach::{PortEvidence, PublicPort, ReachReport},
};
use pangolin_edge::Edge;
use pangolin_host::{arrivals::ArrivalKind, task};
use pangolin_tunnel::TunnelLayer;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{inside::Inside, ports};
use crate::{
    node::{NodeContext, clock, pace::rest_after},
    serving::sockets::{self, TcpConnection},
};

/// Time between two samples.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same after a failure has lasted for [`FIRST_TIME`]. A line that blocks port 53 does so permanently.
const LATER_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_TIME: Duration = Duration::from_secs(40);
/// A served visitor is reported again after this time. Each change of a report makes the leader derive all problems.
const REPORTED_AGE_MAX: Duration = Duration::from_secs(10);
/// Most connections with queued data that are compared with the next sample.
const BUSY_MAX: usize = 4096;

/// Returns the addresses of all connectors. Their own connections are no visitors.
fn connector_addresses(seen: &Observations, tunnel: &TunnelLayer, now: Timestamp) -> BTreeSet<IpAddr> {
    let mut addresses = tunnel.connector_addresses();
    for (_, report) in seen.fresh(now) {
        addresses.extend(report.connectors.values().flatten().map(|one| one.address.ip().to_canonical()));
        addresses.extend(report.tunnel_addresses.values().map(IpAddr::to_canonical));
    }
    addresses
}

/// The connections of visitors at one moment.
#[derive(Debug, Default)]
struct Sample {
    at: Timestamp,
    /// The acknowledged bytes of the connections with queued data, by their cookies.
    busy: BTreeMap<u64, u64>,
    /// For each local address, the last time after which a visitor is known to have acknowledged data.
    served: BTreeMap<SocketAddr, Timestamp>,
    /// Whether a visitor has acknowledged none of its queued data since the previous sample.
    has_stalled: bool,
}

impl Sample {
    fn add(&mut self, connection: &TcpConnection, previous: &Self) {
        let served = if connection.has_queued_data {
            if self.busy.len() < BUSY_MAX {
                self.busy.insert(connection.cookie, connection.acknowledged_bytes);
            }
            let before = previous.busy.get(&connection.cookie);
            self.has_stalled |= before == Some(&connection.acknowledged_bytes);
            before.is_some_and(|bytes| *bytes < connection.acknowledged_bytes).then_some(previous.at)
        } else {
            connection.idle_time.map(|time| self.at - time)
        };
        if let Some(served) = served {
            self.add_served(connection.local, served);
        }
    }

    fn add_served(&mut self, local: SocketAddr, at: Timestamp) {
        let known = self.served.entry(local).or_insert(at);
        *known = at.max(*known);
    }
}

/// Returns the start of the latest failure at any port.
fn failing_since(report: &ReachReport) -> Option<Timestamp> {
    report.ports.values().filter_map(PortEvidence::failing_since).max()
}

/// Takes samples while a port fails, and reports the results. It never returns.
pub(super) async fn watch(ctx: &NodeContext, edge: &Edge, tunnel: &TunnelLayer) {
    let mut reach = ctx.findings.reach.subscribe();
    let mut previous = Sample::default();
    loop {
        let since = failing_since(&reach.borrow_and_update());
        let Some(since) = since else {
            previous = Sample::default();
            ctx.findings.served_visitors.send_if_modified(|known| !std::mem::take(known).is_empty());
            // The sender exists as long as `ctx`.
            let _ = reach.changed().await;
            continue;
        };
        let began = Instant::now();
        let checked: Vec<PublicPort> = reach.borrow().ports.keys().copied().collect();
        let numbers = checked.iter().map(|port| port.address.port()).collect();
        match take_sample(ctx, edge, tunnel, numbers, std::mem::take(&mut previous)).await {
            Ok(sample) => {
                report(ctx, &sample, &checked, since);
                previous = sample;
            }
            Err(error) => debug!(%error, "failed to list the connections of visitors"),
        }
        sleep(INTERVAL.max(rest_after(began.elapsed()))).await;
        if clock::steady().since(since) >= FIRST_TIME {
            let has_changed = reach.wait_for(|report| failing_since(report) != Some(since));
            let _ = timeout(LATER_INTERVAL - INTERVAL, has_changed).await;
        }
    }
}

/// Reads the connections of visitors at the ports with these numbers.
async fn take_sample(
    ctx: &NodeContext,
    edge: &Edge,
    tunnel: &TunnelLayer,
    numbers: BTreeSet<u16>,
    previous: Sample,
) -> io::Result<Sample> {
    let inside = Inside::read(&ctx.cluster.effective_state());
    let connectors = connector_addresses(&ctx.reports.snapshot(), tunnel, clock::steady());
    let over_http3 = edge.http3_acknowledgements().take();
    let reading = task::spawn_blocking(move || {
        let mut sample = Sample { at: clock::steady(), ..Sample::default() };
        for visitor in over_http3.iter().filter(|visitor| inside.is_outside(visitor.peer)) {
            // The edge has looked for new acknowledgements up to a second after their arrival.
            sample.add_served(visitor.local, visitor.at - INTERVAL);
        }
        sockets::list(|connection| {
            if numbers.contains(&connection.local.port())
                && inside.is_outside(connection.peer)
                && !connectors.contains(&connection.peer)
            {
                sample.add(&connection, &previous);
            }
        })?;
        Ok(sample)
    });
    reading.await.map_err(io::Error::other)?
}

fn report(ctx: &NodeContext, sample: &Sample, checked: &[PublicPort], failing_since: Timestamp) {
    let inside = Inside::read(&ctx.cluster.effective_state());
    ctx.findings.served_visitors.send_if_modified(|reported| {
        let before = reported.clone();
        reported.retain(|port, _| checked.contains(port));
        for (local, at) in &sample.served {
            let is_on_host = |own| inside.is_on_host(own);
            let port = ports::of_local(*local, ArrivalKind::Connection, checked.iter().copied(), is_on_host);
            let Some(port) = port else { continue };
            let known = reported.entry(port).or_insert(*at);
            if (*known <= failing_since && *at > failing_since) || at.since(*known) >= REPORTED_AGE_MAX {
                *known = *at;
            }
        }
        if sample.has_stalled {
            // The leader would otherwise wait for the connections that were served only before the failure.
            reported.retain(|_, at| *at > failing_since);
        }
        *reported != before
    });
}

#[test]
fn only_acknowledged_data_shows_a_served_visitor() {
    let idle = TcpConnection {
        cookie: 1,
        local: ([203, 0, 113, 1], 443).into(),
        peer: [198, 51, 100, 7].into(),
        has_queued_data: false,
        acknowledged_bytes: 500,
        idle_time: Some(Duration::from_secs(4)),
    };
    let stalled = TcpConnection { has_queued_data: true, idle_time: Some(Duration::ZERO), ..idle };
    let mut previous = Sample { at: Timestamp(9000), ..Sample::default() };
    previous.add(&stalled, &Sample::default());
    for (what, connection, expected) in [
        ("all data is acknowledged", idle, Some(Timestamp(6000))),
        ("nothing was sent", TcpConnection { idle_time: None, ..idle }, None),
        ("data is only sent again", stalled, None),
        ("a download continues", TcpConnection { acknowledged_bytes: 900, ..stalled }, Some(Timestamp(9000))),
        ("a download is new", TcpConnection { cookie: 2, acknowledged_bytes: 900, ..stalled }, None),
    ] {
        let mut sample = Sample { at: Timestamp(10_000), ..Sample::default() };
        sample.add(&connection, &previous);
        assert_eq!(sample.served.get(&idle.local).copied(), expected, "{what}");
    }
}
