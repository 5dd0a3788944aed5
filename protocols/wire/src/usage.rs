//! Usage of resources, the load of nodes, and the tunnels of a site.

use std::collections::BTreeMap;

use pangolin_core::{NodeId, model::request_log::Counts};
use serde::{Deserialize, Serialize};

use crate::{HistoryRange, Moment, shape::response};

response! {
    /// The sums of some requests.
    UsageCounts {
        /// Requests, connections and UDP flows.
        requests: u64,
        /// Those that have failed, or have a status of 500 or above.
        errors: u64,
        /// Those that the edge has refused.
        refused: u64,
        /// Bytes from clients.
        bytes_in: u64,
        /// Bytes to clients.
        bytes_out: u64,
        /// Estimated median of the microseconds until a response began. Null: no HTTP request was sent to a target.
        median_us: Option<u64>,
        /// The same for the 95th percentile.
        p95_us: Option<u64>,
    }

    /// The usage of one resource, site, target or node.
    UsageGroup {
        /// ID of the object. Null: requests that have none.
        id: Option<u64>,
        /// Its name. Null: it was deleted, or there is none.
        name: Option<String>,
        /// The sums.
        counts: UsageCounts,
    }

    /// The usage in one period.
    UsagePeriod {
        /// Its start.
        at: Moment,
        /// The sums.
        counts: UsageCounts,
    }

    /// Response to `GET /usage`.
    Usage {
        /// Start of the first period.
        from: Moment,
        /// Length of the periods: a minute, an hour or a day.
        step_seconds: u64,
        /// The sums of all groups.
        total: UsageCounts,
        /// The objects with requests, the busiest first.
        groups: Vec<UsageGroup>,
        /// Number of further groups.
        more_groups: u64,
        /// The periods with requests, oldest first.
        series: Vec<UsagePeriod>,
        /// How far back the counts reach.
        history: HistoryRange,
        /// Names of nodes that have not responded, with the reasons.
        unavailable: BTreeMap<String, String>,
    }

    /// What a node uses of its host.
    NodeLoad {
        /// The node.
        node_id: NodeId,
        /// Its name.
        name: String,
        /// Version of `pangolind`.
        version: String,
        /// When it was started.
        started_at: Moment,
        /// Number of processors that it can use.
        processors: u64,
        /// Its CPU time during the last 10 to 20 seconds. 100 is one processor.
        cpu_percent: u64,
        /// Load average of the host for the last minute, times 100.
        load_percent: Option<u64>,
        /// Its resident memory, in bytes.
        memory_bytes: Option<u64>,
        /// Memory of the host, in bytes.
        memory_total_bytes: Option<u64>,
        /// Free space on the disk with its state, in bytes.
        disk_available_bytes: Option<u64>,
        /// Size of this disk, in bytes.
        disk_total_bytes: Option<u64>,
        /// Milliseconds that its clock is ahead of the median of all nodes.
        clock_offset_ms: Option<i64>,
        /// Its CPU time in each minute of the last hour, oldest first. 1000 is one processor.
        #[serde(default)]
        cpu_permille_series: Vec<u64>,
        /// Its resident memory at the end of these minutes, in bytes.
        #[serde(default)]
        memory_bytes_series: Vec<u64>,
        /// Round-trip times to the other nodes that it reaches, by name, in microseconds.
        #[serde(default)]
        round_trips_us: BTreeMap<String, u64>,
    }

    /// Response to `GET /usage/nodes`.
    NodeLoadList {
        /// The nodes that have responded.
        nodes: Vec<NodeLoad>,
        /// Names of the others, with the reasons.
        unavailable: BTreeMap<String, String>,
    }

    /// How one node reaches a site.
    SitePath {
        /// The node.
        node_id: NodeId,
        /// Its name.
        node: String,
        /// `udp` or `tls`: through its own tunnel. `direct`: without a connector. `relayed`: through another node. `none`.
        path: String,
        /// Round-trip time between the connector and the node, in milliseconds. Newt does not measure it.
        round_trip_ms: Option<u32>,
    }

    /// Response to `GET /site/{siteId}/paths`.
    SitePathList {
        /// One entry for each node that has responded.
        paths: Vec<SitePath>,
        /// Names of the others, with the reasons.
        unavailable: BTreeMap<String, String>,
    }
}

impl From<&Counts> for UsageCounts {
    fn from(counts: &Counts) -> Self {
        let Counts { requests, errors, refused, bytes_in, bytes_out, .. } = *counts;
        let median_us = counts.latency_us(50);
        let p95_us = counts.latency_us(95);
        Self { requests, errors, refused, bytes_in, bytes_out, median_us, p95_us }
    }
}
