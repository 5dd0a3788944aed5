//! Metrics of the layers: DNS, edge and tunnels.

use std::collections::BTreeMap;

use pangolin_core::ClusterState;
use pangolin_dns::DnsCounters;
use pangolin_edge::EdgeCounters;
use pangolin_tunnel::{SiteStats, StackCounters};

use super::{bans::BanCounters, collect::flag, page::Page, requests};
use crate::watching::traffic::TrafficCounters;

/// A tunnel between a site and this node.
#[derive(Clone, Debug)]
pub(super) struct TunnelSeen {
    pub(super) up: bool,
    pub(super) stats: Option<SiteStats>,
}

/// Counters of the layers. A witness has none.
#[derive(Clone, Debug)]
pub(super) struct Traffic {
    pub(super) dns: DnsCounters,
    pub(super) edge: EdgeCounters,
    pub(super) bans: BanCounters,
    pub(super) requests: TrafficCounters,
    /// By name of the site.
    pub(super) tunnels: BTreeMap<String, TunnelSeen>,
    /// Rejected packets from sites. None if they are not counted.
    pub(super) refused_packets: Option<u64>,
    /// Datagrams from sites with missing or invalid fragments. None if they are not counted.
    pub(super) incomplete_datagrams: Option<u64>,
    pub(super) stacks: StackCounters,
    pub(super) stalled: usize,
    /// Connections that were reset at the limit for stalled ones.
    pub(super) stalled_resets: u64,
    /// The active KEK of this node.
    pub(super) keyring_active: u32,
}

impl Traffic {
    pub(super) fn add_to(&self, page: &Page, state: &ClusterState) -> Result<(), prometheus::Error> {
        dns(page, &self.dns)?;
        edge(page, state, &self.edge)?;
        self.bans.add_to(page)?;
        requests::add_to(page, state, &self.requests)?;
        tunnels(page, &self.tunnels, self.refused_packets)?;
        if let Some(count) = self.incomplete_datagrams {
            page.counter(
                "pangolin_tunnel_incomplete_datagrams_total",
                "Datagrams from sites with missing or invalid fragments. Not with the backend `kernel`.",
                count,
            )?;
        }
        page.counter(
            "pangolin_tunnel_tcp_retransmissions_total",
            "TCP segments that the backend `in-process` and the VPN gateway have sent again.",
            self.stacks.retransmissions,
        )?;
        page.counter(
            "pangolin_tunnel_tcp_timeouts_total",
            "Their connections that have failed because the site or the device did not respond.",
            self.stacks.timeouts,
        )?;
        page.counter(
            "pangolin_vpn_dropped_queries_total",
            "DNS queries of devices that were dropped above the limit of their profile.",
            self.stacks.dropped_queries,
        )?;
        page.gauge(
            "pangolin_edge_connection_limit",
            "The limit of client connections, from `edge.connections` or from the memory and the open files.",
            self.edge.connection_limit as f64,
        )?;
        page.counters(
            "pangolin_refusals_total",
            "Connections, requests and flows that this node has refused at a limit.",
            &["limit"],
            pangolin_host::refusals::totals()
                .into_iter()
                .map(|(limit, count)| (vec![limit.name()], count))
                .collect(),
        )?;
        page.gauge(
            "pangolin_edge_stalled_connections",
            "Responses and connections whose receiver does not read.",
            self.stalled as f64,
        )?;
        page.counter(
            "pangolin_edge_stalled_resets_total",
            "Those that were reset at the limit `edge.stalled_connections`, and stalled uploads whose memory others needed.",
            self.stalled_resets,
        )?;
        page.gauge(
            "pangolin_keyring_active_key",
            "Number of the key-encryption key that this node encrypts with.",
            f64::from(self.keyring_active),
        )
    }
}

fn dns(page: &Page, dns: &DnsCounters) -> Result<(), prometheus::Error> {
    page.counters(
        "pangolin_dns_queries_total",
        "DNS messages received.",
        &["transport"],
        vec![(vec!["udp"], dns.udp_queries), (vec!["tcp"], dns.tcp_queries)],
    )?;
    page.counters(
        "pangolin_dns_answers_total",
        "DNS answers by response code.",
        &["rcode"],
        [
            ("NOERROR", dns.noerror),
            ("NXDOMAIN", dns.nxdomain),
            ("SERVFAIL", dns.servfail),
            ("REFUSED", dns.refused),
            ("FORMERR", dns.formerr),
            ("NOTIMP", dns.notimp),
            ("BADVERS", dns.badvers),
        ]
        .map(|(code, count)| (vec![code], count))
        .to_vec(),
    )?;
    page.counters(
        "pangolin_dns_limited_total",
        "DNS answers above the rate limit: `dropped`, or `slipped` (sent empty and truncated).",
        &["action"],
        vec![(vec!["dropped"], dns.limited), (vec!["slipped"], dns.slipped)],
    )?;
    for (name, help, count) in [
        (
            "pangolin_dns_dropped_total",
            "DNS messages without an answer: too short, too long, or replies.",
            dns.dropped,
        ),
        (
            "pangolin_dns_truncated_total",
            "DNS answers that were truncated because they were too large for UDP.",
            dns.truncated,
        ),
        (
            "pangolin_dns_send_failures_total",
            "DNS answers that the system refused to send.",
            dns.send_failures,
        ),
        (
            "pangolin_dns_tcp_connections_total",
            "DNS connections over TCP that were accepted.",
            dns.tcp_connections,
        ),
        (
            "pangolin_dns_tcp_refused_total",
            "DNS connections over TCP that were rejected because of a limit.",
            dns.tcp_refused,
        ),
        (
            "pangolin_dns_tcp_cut_total",
            "DNS connections over TCP that were closed because of a limit or invalid data.",
            dns.tcp_cut,
        ),
    ] {
        page.counter(name, help, count)?;
    }
    page.gauge("pangolin_dns_tcp_open", "Open DNS connections over TCP.", dns.tcp_open as f64)
}

fn edge(page: &Page, state: &ClusterState, edge: &EdgeCounters) -> Result<(), prometheus::Error> {
    let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"];
    page.counters(
        "pangolin_edge_requests_total",
        "Requests answered, by status class.",
        &["class"],
        classes.iter().zip(edge.by_class).map(|(class, count)| (vec![*class], count)).collect(),
    )?;
    let mut ways: BTreeMap<(String, &str), u64> = BTreeMap::new();
    for ((site, via), count) in &edge.paths {
        let name = site_name(state, *site);
        let way = match via {
            pangolin_edge::Via::Local => "local",
            pangolin_edge::Via::Relay(_) => "relay",
        };
        *ways.entry((name, way)).or_default() += count;
    }
    page.counters(
        "pangolin_edge_forwarded_total",
        "Requests sent to a site, through a tunnel of this node (`local`) or of another node (`relay`).",
        &["site", "way"],
        ways.iter().map(|((site, way), count)| (vec![&**site, *way], *count)).collect(),
    )?;
    for (name, help, count) in [
        (
            "pangolin_edge_upstream_errors_total",
            "Connections to targets that failed, or broke before the response was complete.",
            edge.upstream_errors,
        ),
        (
            "pangolin_edge_retries_total",
            "Requests that were repeated after a connection error.",
            edge.retries,
        ),
        (
            "pangolin_edge_refused_connections_total",
            "Client connections that were rejected because of a limit.",
            edge.refused_connections,
        ),
        (
            "pangolin_edge_replaced_connections_total",
            "Idle client connections that were closed to make room for new ones.",
            edge.replaced_connections,
        ),
        (
            "pangolin_edge_failed_handshakes_total",
            "Failed TLS handshakes, also for unknown names. Connections without any data don't count.",
            edge.failed_handshakes,
        ),
        ("pangolin_edge_http3_requests_total", "Requests that arrived over HTTP/3.", edge.http3_requests),
        (
            "pangolin_edge_copy_responses_total",
            "Responses whose body came from a copy at this node, after the target had confirmed it.",
            edge.copies.responses,
        ),
        (
            "pangolin_edge_copy_sent_bytes_total",
            "Bytes of bodies that came from copies, and so did not cross a tunnel.",
            edge.copies.sent_bytes,
        ),
    ] {
        page.counter(name, help, count)?;
    }
    page.gauge(
        "pangolin_edge_copy_held_bytes",
        "Memory that copies of static files use, of the budget `edge.copies_mib`.",
        edge.copies.held_bytes as f64,
    )?;
    page.gauge("pangolin_edge_http3", "1 if the node offers HTTP/3.", f64::from(u8::from(edge.has_http3)))?;
    page.gauge("pangolin_edge_connections", "Open client connections.", edge.active_connections as f64)
}

fn tunnels(
    page: &Page,
    tunnels: &BTreeMap<String, TunnelSeen>,
    refused_packets: Option<u64>,
) -> Result<(), prometheus::Error> {
    if let Some(count) = refused_packets {
        page.counter(
            "pangolin_tunnel_refused_packets_total",
            "Rejected packets from sites: unsolicited, or not for this node. Only with the backend `tun`.",
            count,
        )?;
    }
    page.gauges(
        "pangolin_tunnel_up",
        "Whether the tunnel between this node and a site is alive.",
        &["site"],
        tunnels.iter().map(|(site, tunnel)| (vec![&**site], flag(tunnel.up))).collect(),
    )?;
    let stats = || tunnels.iter().filter_map(|(site, tunnel)| Some((site, tunnel.stats.as_ref()?)));
    page.counters(
        "pangolin_tunnel_received_bytes_total",
        "Bytes received from a site.",
        &["site"],
        stats().map(|(site, stats)| (vec![&**site], stats.received)).collect(),
    )?;
    page.counters(
        "pangolin_tunnel_sent_bytes_total",
        "Bytes sent to a site.",
        &["site"],
        stats().map(|(site, stats)| (vec![&**site], stats.sent)).collect(),
    )?;
    page.counters(
        "pangolin_tunnel_streams_total",
        "TCP connections to a site that have used a stream instead of WireGuard.",
        &["site"],
        stats().map(|(site, stats)| (vec![&**site], stats.streams)).collect(),
    )?;
    let by_encryption =
        stats().filter(|(_, stats)| stats.stream_connections > 0).flat_map(|(site, stats)| {
            let once = stats.direct_stream_connections;
            [("once", once), ("twice", stats.stream_connections - once)]
                .map(|(encrypted, count)| (vec![&**site, encrypted], count as f64))
        });
    page.gauges(
        "pangolin_tunnel_stream_connections",
        "Stream connections of a site. They are encrypted twice if a proxy ends their TLS.",
        &["site", "encrypted"],
        by_encryption.collect(),
    )?;
    let age = stats().filter_map(|(site, stats)| Some((vec![&**site], stats.last_handshake?.as_secs_f64())));
    page.gauges(
        "pangolin_tunnel_handshake_age_seconds",
        "Time since the last WireGuard handshake with a site.",
        &["site"],
        age.collect(),
    )
}

/// Returns the name of a site for operators: organisation and short name.
pub(super) fn site_name(state: &ClusterState, id: pangolin_core::SiteId) -> String {
    let site = state.sites().get(&id);
    site.map_or_else(|| id.to_string(), |site| format!("{}/{}", site.org, site.nice_id))
}
