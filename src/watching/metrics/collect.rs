//! The content of the metrics, and all values from the state and from Raft.
//!
//! scripts/manual/metrics.py writes docs/metrics.md from the declarations in this directory.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use pangolin_core::{
    ClusterState, NodeId, Timestamp,
    decide::certificates::{CertificateStatus, certificate_status, certificates_wanted},
    model::{
        certificates::Phase,
        problems::{ClusterProblem, ProblemKind, Severity},
        record::{Certificate, NodeHealth, NodeRole},
    },
};
use pangolin_raft::{RaftStatus, ServerState};
use pangolin_storage::DiskSpace;
use pangolin_wire::{DatabaseStatus, QuorumStatus};

use super::{applications, page::Page, problems::severity_label, traffic::Traffic};
use crate::watching::targets::TargetChecks;

/// Another node, as observed by this one.
#[derive(Clone, Debug)]
pub(super) struct PeerSeen {
    pub(super) name: String,
    pub(super) up: bool,
    pub(super) rtt: Option<Duration>,
}

/// The data for one scrape.
pub(super) struct Snapshot<'a> {
    pub(super) node: NodeId,
    pub(super) now: Timestamp,
    pub(super) started: Timestamp,
    pub(super) state: &'a ClusterState,
    pub(super) raft: RaftStatus,
    /// Space on the disk with the state of this node, if known.
    pub(super) disk: Option<DiskSpace>,
    pub(super) in_contact: bool,
    pub(super) peers: Vec<PeerSeen>,
    /// The nodes that stay behind.
    pub(super) outdated: Vec<NodeId>,
    /// Whether Postgres and Valkey work, if they are configured.
    pub(super) services: Vec<(&'static str, bool)>,
    pub(super) databases: Vec<DatabaseStatus>,
    /// The floating addresses that this host has.
    pub(super) floating: BTreeSet<IpAddr>,
    pub(super) traffic: Option<Traffic>,
    /// The problems of the leader. None without its response.
    pub(super) problems: Option<&'a [ClusterProblem]>,
    pub(super) checks: &'a TargetChecks,
}

/// The metrics in the text format of Prometheus.
pub(super) fn text(snapshot: &Snapshot<'_>) -> Result<Vec<u8>, prometheus::Error> {
    let page = Page::default();
    node(&page, snapshot)?;
    raft(&page, snapshot)?;
    cluster(&page, snapshot)?;
    certificates(&page, snapshot)?;
    floating(&page, snapshot)?;
    super::databases::add_to(&page, &snapshot.databases)?;
    super::problems::add_to(&page, snapshot.state, snapshot.problems)?;
    if let Some(traffic) = &snapshot.traffic {
        traffic.add_to(&page, snapshot.state)?;
        add_applications(&page, snapshot, traffic)?;
    }
    page.finish()
}

fn add_applications(
    page: &Page,
    snapshot: &Snapshot<'_>,
    traffic: &Traffic,
) -> Result<(), prometheus::Error> {
    let state = snapshot.state;
    let problems = snapshot.problems.unwrap_or_default();
    let checks = snapshot.checks.of_all_resources(state);
    let all = applications::by_priority(state, problems, &checks, &traffic.requests.latencies, snapshot.now);
    // Without the leader, the health is unknown: a recorded problem lists only some of its applications.
    if snapshot.problems.is_some() {
        applications::add_health(page, &all)?;
    }
    applications::add_latencies(page, &all)
}

fn seconds(at: Timestamp) -> f64 {
    at.0 as f64 / 1000.0
}

pub(super) fn flag(value: bool) -> f64 {
    f64::from(u8::from(value))
}

fn node(page: &Page, snapshot: &Snapshot<'_>) -> Result<(), prometheus::Error> {
    let own = snapshot.state.nodes().get(&snapshot.node);
    let id = snapshot.node.to_string();
    let name = own.map(|node| node.spec.name.to_string()).unwrap_or_default();
    let role = match own.map(|node| node.spec.role) {
        Some(NodeRole::Data) => "data",
        Some(NodeRole::Witness) => "witness",
        None => "",
    };
    page.gauges(
        "pangolin_node_info",
        "Always 1; the labels contain the node's name and version.",
        &["node", "name", "role", "version"],
        vec![(vec![&id, &name, role, crate::VERSION], 1.0)],
    )?;
    page.gauge(
        "pangolin_node_start_time_seconds",
        "When this node's program was started, in seconds since 1970.",
        seconds(snapshot.started),
    )?;
    if let Some(disk) = snapshot.disk {
        page.gauge(
            "pangolin_disk_available_bytes",
            "Space left on the disk with this node's state.",
            disk.available as f64,
        )?;
        page.gauge(
            "pangolin_disk_total_bytes",
            "Size of the disk with this node's state.",
            disk.total as f64,
        )?;
    }
    page.gauges(
        "pangolin_service_up",
        "Whether the last request of this node to Postgres or Valkey succeeded.",
        &["service"],
        snapshot.services.iter().map(|(service, up)| (vec![*service], flag(*up))).collect(),
    )
}

fn floating(page: &Page, snapshot: &Snapshot<'_>) -> Result<(), prometheus::Error> {
    let all: Vec<_> = snapshot
        .state
        .topology()
        .floating_addresses()
        .map(|(address, known)| (address.to_string(), address, known))
        .collect();
    page.gauges(
        "pangolin_floating_address_held",
        "Whether this host has a floating address. The sum over all nodes should be 1.",
        &["address"],
        all.iter()
            .map(|(text, address, _)| (vec![text.as_str()], flag(snapshot.floating.contains(address))))
            .collect(),
    )?;
    page.gauges(
        "pangolin_floating_address_epoch",
        "Grows with each assignment of a floating address.",
        &["address"],
        all.iter().map(|(text, _, known)| (vec![text.as_str()], known.epoch as f64)).collect(),
    )
}

fn raft(page: &Page, snapshot: &Snapshot<'_>) -> Result<(), prometheus::Error> {
    let raft = &snapshot.raft;
    page.gauge("pangolin_raft_term", "Raft term.", raft.term as f64)?;
    let leads = raft.state == ServerState::Leader;
    page.gauge("pangolin_raft_leader", "Whether this node is the leader.", flag(leads))?;
    page.gauge(
        "pangolin_raft_contact",
        "Whether this node can reach the leader, or as the leader a majority of the voters.",
        flag(snapshot.in_contact),
    )?;
    for (name, help, index) in [
        ("pangolin_raft_last_log_index", "Last index in this node's log.", raft.last_log),
        ("pangolin_raft_committed_index", "Last committed index that this node knows of.", raft.committed),
        ("pangolin_raft_applied_index", "Last index that this node has applied.", raft.applied),
        ("pangolin_raft_snapshot_index", "Index of this node's last snapshot.", raft.snapshot),
    ] {
        page.gauge(name, help, index.unwrap_or(0) as f64)?;
    }
    page.gauge("pangolin_raft_voters", "Number of voters.", raft.voters.len() as f64)?;
    page.gauge("pangolin_raft_learners", "Number of learners.", raft.learners.len() as f64)
}

fn cluster(page: &Page, snapshot: &Snapshot<'_>) -> Result<(), prometheus::Error> {
    let state = snapshot.state;
    let count = |verdict| state.nodes().values().filter(|node| node.verdict == verdict).count() as f64;
    page.gauges(
        "pangolin_cluster_nodes",
        "Number of nodes that the cluster has marked as `up` or `down`.",
        &["verdict"],
        vec![(vec!["up"], count(NodeHealth::Up)), (vec!["down"], count(NodeHealth::Down))],
    )?;
    let pending = &state.deadlines().pending;
    let overdue = pending.values().filter(|deadline| deadline.until <= snapshot.now).count();
    page.gauges(
        "pangolin_temporary_changes",
        "Number of temporary changes that are `pending` before their deadline, or `overdue` after it.",
        &["state"],
        vec![(vec!["pending"], (pending.len() - overdue) as f64), (vec!["overdue"], overdue as f64)],
    )?;
    let open = &state.problems().open;
    let problems = ProblemKind::ALL.iter().flat_map(|kind| {
        [Severity::Warning, Severity::Critical].map(|severity| {
            let found = open
                .values()
                .filter(|record| (record.problem.kind, record.problem.severity) == (*kind, severity));
            let is_lost =
                (*kind, severity) == (ProblemKind::Quorum, Severity::Critical) && !snapshot.in_contact;
            (vec![kind.as_str(), severity_label(severity)], found.count() as f64 + flag(is_lost))
        })
    });
    page.gauges(
        "pangolin_problems",
        "Problems whose start is recorded, and `quorum` if this node has no leader.",
        &["kind", "severity"],
        problems.collect(),
    )?;
    let up = |id: &NodeId| {
        let name = state.nodes().get(id).map(|node| node.spec.name.as_str());
        *id == snapshot.node || snapshot.peers.iter().any(|peer| peer.up && Some(peer.name.as_str()) == name)
    };
    let (voters, voters_up) = snapshot.raft.weakest_quorum(|id| up(id) && !snapshot.outdated.contains(id));
    page.gauge(
        "pangolin_cluster_failure_tolerance",
        "Number of voters that can fail before the cluster accepts no more changes, as seen by this node.",
        QuorumStatus::new(voters, voters_up).failure_tolerance as f64,
    )?;
    page.gauge(
        "pangolin_cluster_changes_possible",
        "Whether a majority of the voters is up, as seen by this node.",
        flag(voters_up > voters / 2),
    )?;
    page.gauges(
        "pangolin_peer_up",
        "Whether this node can reach another node.",
        &["peer"],
        snapshot.peers.iter().map(|peer| (vec![&*peer.name], flag(peer.up))).collect(),
    )?;
    let rtt = snapshot.peers.iter().filter_map(|peer| Some((vec![&*peer.name], peer.rtt?.as_secs_f64())));
    page.gauges("pangolin_peer_rtt_seconds", "Round trip time to another node.", &["peer"], rtt.collect())?;
    page.gauges(
        "pangolin_state_objects",
        "Number of objects in the replicated state.",
        &["kind"],
        [
            ("orgs", state.orgs().len()),
            ("sites", state.sites().len()),
            ("domains", state.domains().len()),
            ("resources", state.resources().len()),
            ("targets", state.targets().len()),
            ("record_sets", state.record_sets().len()),
            ("certificates", state.certificates().len()),
        ]
        .into_iter()
        .map(|(kind, count)| (vec![kind], count as f64))
        .collect(),
    )
}

fn certificates(page: &Page, snapshot: &Snapshot<'_>) -> Result<(), prometheus::Error> {
    let state = snapshot.state;
    let now = snapshot.now;
    let of =
        |certificate: &Certificate| certificate.names.first().map(ToString::to_string).unwrap_or_default();
    let known: Vec<(String, String, f64, f64)> = state
        .certificates()
        .values()
        .map(|c| {
            (
                c.id.to_string(),
                of(c),
                seconds(c.not_after) - seconds(now),
                seconds(c.not_after) - seconds(c.not_before),
            )
        })
        .collect();
    page.gauges(
        "pangolin_certificate_remaining_seconds",
        "Time until a certificate expires; negative if it has expired.",
        &["certificate", "name"],
        known.iter().map(|(id, name, left, _)| (vec![&**id, &**name], *left)).collect(),
    )?;
    page.gauges(
        "pangolin_certificate_lifetime_seconds",
        "Time for which a certificate is valid in total.",
        &["certificate", "name"],
        known.iter().map(|(id, name, _, lifetime)| (vec![&**id, &**name], *lifetime)).collect(),
    )?;
    let mut names: Vec<_> = state.certificates().values().map(|c| c.names.clone()).collect();
    names.extend(certificates_wanted(state));
    names.sort();
    names.dedup();
    let kinds: Vec<CertificateStatus> =
        names.iter().map(|names| certificate_status(state, names, now).kind).collect();
    let count = |wanted| kinds.iter().filter(|kind| **kind == wanted).count() as f64;
    page.gauges(
        "pangolin_certificates",
        "Number of certificates by state.",
        &["state"],
        [
            ("valid", CertificateStatus::Valid),
            ("renewing", CertificateStatus::Renewing),
            ("overdue", CertificateStatus::Overdue),
            ("pending", CertificateStatus::Pending),
            ("waiting", CertificateStatus::Waiting),
            ("expired", CertificateStatus::Expired),
            ("parked", CertificateStatus::Parked),
        ]
        .map(|(name, kind)| (vec![name], count(kind)))
        .to_vec(),
    )?;
    let renewals = || state.issuance().renewals.values();
    let orders = orders(renewals().filter_map(|renewal| Some(renewal.order.as_ref()?.phase)));
    page.gauges(
        "pangolin_certificate_orders",
        "Number of open certificate orders at public issuers by phase.",
        &["phase"],
        orders.map(|(name, count)| (vec![name], f64::from(count))).to_vec(),
    )?;
    let failures: u32 = renewals().map(|renewal| renewal.failures).sum();
    page.gauge(
        "pangolin_certificate_failed_attempts",
        "Consecutive failed attempts, summed over all certificates.",
        f64::from(failures),
    )?;
    let surplus: u32 = renewals().map(|renewal| renewal.surplus).sum();
    page.gauge(
        "pangolin_certificate_surplus_orders",
        "Orders that were abandoned after an issuer had accepted them.",
        f64::from(surplus),
    )
}

/// Returns the number of orders in each phase.
fn orders(phases: impl Iterator<Item = Phase>) -> [(&'static str, u32); 6] {
    let names = ["planned", "key_ready", "ordered", "txt_published", "triggered", "finalizing"];
    let mut counts = names.map(|name| (name, 0));
    for phase in phases {
        let at = match phase {
            Phase::Planned => 0,
            Phase::KeyReady => 1,
            Phase::Ordered => 2,
            Phase::TxtPublished => 3,
            Phase::Triggered => 4,
            Phase::Finalizing => 5,
        };
        counts[at].1 += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_counted_in_their_phase() {
        for (phase, name) in [
            (Phase::Planned, "planned"),
            (Phase::KeyReady, "key_ready"),
            (Phase::Ordered, "ordered"),
            (Phase::TxtPublished, "txt_published"),
            (Phase::Triggered, "triggered"),
            (Phase::Finalizing, "finalizing"),
        ] {
            for (known, count) in orders([phase; 3].into_iter()) {
                assert_eq!(count, if known == name { 3 } else { 0 }, "{known}, {phase:?}");
            }
        }
    }
}
