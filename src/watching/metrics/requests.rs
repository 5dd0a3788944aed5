//! Metrics of the request log, and per resource.

use pangolin_core::{ClusterState, model::request_log::Counts};

use super::page::Page;
use crate::watching::traffic::TrafficCounters;

pub(super) fn add_to(
    page: &Page,
    state: &ClusterState,
    counters: &TrafficCounters,
) -> Result<(), prometheus::Error> {
    page.counters(
        "pangolin_requests_dropped_total",
        "Entries of the request log that were dropped: by an overloaded node (`queue`), or before Postgres had them (`postgres`).",
        &["place"],
        vec![(vec!["queue"], counters.dropped), (vec!["postgres"], counters.not_stored)],
    )?;
    let named = counters.resources.iter();
    let named: Vec<(&str, &Counts)> =
        named.filter_map(|(id, counts)| Some((state.resources().get(id)?.host.as_str(), counts))).collect();
    let families: [(&str, &str, fn(&Counts) -> u64); 5] = [
        ("pangolin_resource_requests_total", "Requests, connections and UDP flows.", |counts| {
            counts.requests
        }),
        (
            "pangolin_resource_errors_total",
            "Requests that failed, or have a status of 500 or above.",
            |counts| counts.errors,
        ),
        ("pangolin_resource_refused_total", "Requests that the edge has refused.", |counts| counts.refused),
        ("pangolin_resource_received_bytes_total", "Bytes from clients.", |counts| counts.bytes_in),
        ("pangolin_resource_sent_bytes_total", "Bytes to clients.", |counts| counts.bytes_out),
    ];
    for (name, help, value) in families {
        let values = named.iter().map(|(host, counts)| (vec![*host], value(counts)));
        page.counters(name, help, &["resource"], values.collect())?;
    }
    Ok(())
}
