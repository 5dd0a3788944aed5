//! The status and the problems of the cluster: those of the leader, or else as this node knows them.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, StatusPort, blocked_methods};
use pangolin_core::{
    ClusterState, HostName, NodeId, SiteId, Slug,
    access::rules_to_review,
    decide::{certificates::untrusted, common_level, remarks},
    explain::{
        problems::{self, Situation, summary::Overview},
        why::NameLookup,
    },
    model::{observation::ConnectorSeen, record::Upgrade, uptime::Recording},
};
use pangolin_peer::{PeerError, Service};
use pangolin_raft::RaftStatus;
use pangolin_wire::{
    ClusterStatus, Code, JournalPage, LeaderStatus, Moment, NodeStatus, QuorumStatus, RaftPart, SiteStatus,
    UpgradeNodeStatus, UpgradeStatus,
};
use tokio::time::timeout;

use super::{
    backend::ApiBackend,
    requests::{AdminRequest, AdminResponse},
};
use crate::{
    errors::with_cause,
    serving::{
        connectors::notes::{older_connectors, waiting_connectors},
        relay::{dropped, local_targets::former_targets},
    },
    watching::{
        journal::remote,
        reports::{locations::location_remarks, nearest::nearest_remarks},
    },
};

/// How long the leader can take to return the status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1000);
/// The same for the problems.
pub(super) const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(2);

impl StatusPort for ApiBackend {
    fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, ApiFailure>> {
        Box::pin(async move {
            match self.status_from_leader().await {
                Ok(status) => Ok(status),
                Err(reason) => self
                    .own_status()
                    .map(|status| ClusterStatus { partial: Some(reason.to_string()), ..status })
                    .ok_or_else(|| {
                        ApiFailure::new(Code::Behind, format!("this node has no state yet: {reason}"))
                    }),
            }
        })
    }

    fn problems(&self) -> BoxFuture<'_, (Arc<Overview>, Option<String>)> {
        let this = self.clone();
        let request = Box::pin(async move {
            match this.problems_from_leader().await {
                Ok(overview) => (Arc::new(overview), None),
                Err(reason) => {
                    (Arc::new(this.problems.overview().await.unwrap_or_default()), Some(reason.to_string()))
                }
            }
        });
        Box::pin(self.shared_problems.get(&self.ctx, request))
    }

    fn situation(&self) -> Situation {
        self.ctx.situation()
    }

    fn look_up<'a>(&'a self, name: &'a HostName, org: Option<&'a Slug>) -> BoxFuture<'a, NameLookup> {
        Box::pin(self.leader_tasks.look_up(name, org))
    }

    fn connectors(&self, site: SiteId) -> Vec<ConnectorSeen> {
        self.ctx.reports.connectors(site, |node| self.ctx.peers.is_suspect(node))
    }

    fn have_own_secrets(&self, site: SiteId, connectors: &[ConnectorSeen]) -> bool {
        self.ctx.reports.have_own_secrets(site, connectors)
    }

    fn uptime(&self) -> Vec<Arc<Recording>> {
        self.ctx.uptime.recordings()
    }

    fn journal(
        &self,
        node: Option<NodeId>,
        after: Option<u64>,
        limit: usize,
    ) -> BoxFuture<'_, Result<JournalPage, ApiFailure>> {
        match node.filter(|node| *node != self.ctx.node) {
            None => self.journal.read(after, limit),
            Some(node) => Box::pin(remote::read(&self.ctx.peers, node, after, limit)),
        }
    }
}

impl ApiBackend {
    /// The status of the cluster from the state and the reports on this node.
    pub(super) fn own_status(&self) -> Option<ClusterStatus> {
        let state = self.ctx.cluster.state();
        let raft = self.ctx.cluster.status();
        let mut notes = if raft.leader == Some(self.ctx.node) {
            let voting = self.leader_tasks.voting();
            let mut remarks = remarks(&state, &voting);
            remarks.extend(self.leader_tasks.timing_advice(&state, &voting));
            remarks
        } else {
            Vec::new()
        };
        let situation = self.ctx.situation();
        let seen = &situation.seen;
        let now = situation.now;
        notes.extend(state.practice_note());
        notes.extend(rules_to_review(&state));
        notes.extend(blocked_methods(&state));
        if situation.reports().any(|(_, report)| report.traefik.is_some()) {
            notes.extend(crate::serving::traefik::withheld_certificates(&state));
        }
        notes.extend(waiting_connectors(&situation));
        notes.extend(older_connectors(&state));
        notes.extend(dropped::warnings(&state, seen, now).into_values());
        notes.extend(location_remarks(&state, seen, now));
        // Without a delegation, a database of places would have no effect.
        notes.extend(problems::provider_notes(&situation));
        notes.extend(problems::floating_note(&situation));
        match problems::failover_note(&situation) {
            Some(note) => notes.push(note),
            None => notes.extend(nearest_remarks(&state, seen, now)),
        }
        notes.extend(former_targets(&state, &self.local_targets));
        let mut status = cluster_status(&state, &raft, &situation, notes)?;
        status.remarks.extend(problems::remarks(&situation));
        status.remarks.extend(untrusted(&state, state.time()));
        status.services = self.service_connections(&state, seen, now);
        status.databases = self.ctx.databases(&state);
        if let Some(bus) = self.bus.get() {
            bus.add_sites(&mut status.sites);
        }
        Some(status)
    }

    /// Returns the leader, unless this node only was one.
    fn leader(&self) -> Result<NodeId, &'static str> {
        let leader = self.ctx.cluster.leader().ok_or("no leader is known")?;
        if leader == self.ctx.node && !self.ctx.cluster.status().has_leader_contact() {
            return Err("this node was the leader, but a majority of the voters no longer responds to it");
        }
        Ok(leader)
    }

    async fn problems_from_leader(&self) -> anyhow::Result<Overview> {
        let leader = self.leader().map_err(anyhow::Error::msg)?;
        let failed =
            |reason: &str| format!("the leader, {}, {reason}", self.ctx.cluster.state().node_name(leader));
        match timeout(PROBLEMS_TIMEOUT, self.send_to_leader(&AdminRequest::Problems)).await {
            Ok(Ok(AdminResponse::Problems(overview))) => Ok(overview),
            Ok(Ok(_)) => Err(anyhow!("the leader is changing")),
            Ok(Err(error)) => Err(match error.downcast_ref() {
                // The text of this error has the number of the node, which people don't know.
                Some(PeerError::Unreachable { reason, .. }) => {
                    anyhow!(failed(&format!("can't be reached: {reason}")))
                }
                _ => with_cause(failed("did not send its problems"), error),
            }),
            Err(_) => Err(anyhow!(failed("did not respond"))),
        }
    }

    async fn status_from_leader(&self) -> anyhow::Result<ClusterStatus> {
        let leader = self.leader().map_err(anyhow::Error::msg)?;
        if leader == self.ctx.node {
            return self.own_status().context("the cluster has not been initialised");
        }
        let answer = self.ctx.peers.request(leader, Service::Status, Bytes::new(), STATUS_TIMEOUT).await;
        let answer = answer.map_err(|error| {
            let state = self.ctx.cluster.state();
            with_cause(format!("the leader, {}, did not respond", state.node_name(leader)), error)
        })?;
        serde_json::from_slice(&answer).map_err(|error| with_cause("invalid response from the leader", error))
    }
}

fn upgrade_status(upgrade: &Upgrade) -> UpgradeStatus {
    UpgradeStatus {
        started_at: Moment(upgrade.started_at),
        cause: upgrade.cause.to_string(),
        rollback: upgrade.rollback,
        feature_level: upgrade.feature_level,
        nodes: upgrade
            .nodes
            .iter()
            .map(|(id, node)| UpgradeNodeStatus {
                node_id: *id,
                from_version: node.from_version.clone(),
                step: node.step,
                admin: node.admin,
            })
            .collect(),
    }
}

/// The status of the cluster, as one node knows it. None before `init`.
fn cluster_status(
    state: &ClusterState,
    raft: &RaftStatus,
    situation: &Situation,
    notes: Vec<String>,
) -> Option<ClusterStatus> {
    let seen = &situation.seen;
    let now = situation.now;
    let cluster = state.cluster()?;
    let settings = state.settings()?;
    let nodes: Vec<NodeStatus> = state
        .nodes()
        .values()
        .map(|node| {
            let report = seen.fresh(now).find(|(id, _)| *id == node.id).map(|(_, report)| report);
            let part = match node.id {
                id if raft.leader == Some(id) => RaftPart::Leader,
                id if raft.voters.contains(&id) => RaftPart::Voter,
                id if raft.learners.contains(&id) => RaftPart::Learner,
                _ => RaftPart::None,
            };
            NodeStatus {
                id: node.id,
                name: node.spec.name.clone(),
                role: node.spec.role,
                raft: part,
                verdict: node.verdict,
                state: Some(situation.node_state(node).as_str().to_owned()),
                admin: node.admin,
                address: node.spec.peer_address,
                version: report.map_or_else(|| node.spec.version.clone(), |report| report.version.clone()),
                feature_level: report.map_or(node.spec.feature_level, |report| report.feature_level),
                started_at: report.map(|report| Moment(report.started)),
                serving: report.and_then(|report| report.serving),
                applied: report.map(|report| report.applied),
                lag: report.map(|report| raft.committed.unwrap_or(0).saturating_sub(report.applied.index)),
                seen_by: seen
                    .fresh(now)
                    .filter(|(_, report)| report.peers.get(&node.id).is_some_and(|seen| seen.alive))
                    .map(|(id, _)| id)
                    .collect(),
            }
        })
        .collect();
    let answers = |id: &NodeId| {
        *id == raft.node || nodes.iter().any(|node| node.id == *id && node.seen_by.contains(&raft.node))
    };
    let (voters, up) = raft.weakest_quorum(|id| answers(id) && !situation.is_outdated(*id));
    Some(ClusterStatus {
        cluster_id: cluster.id,
        name: cluster.name.clone(),
        zone: settings.zone.clone(),
        control_host: settings.control_host.clone(),
        leader: raft.leader.map(|id| LeaderStatus {
            node_id: id,
            name: state.nodes().get(&id).map(|node| node.spec.name.clone()),
            term: raft.term,
            since: state
                .leadership()
                .filter(|leadership| leadership.node == id && leadership.term == raft.term)
                .map(|leadership| Moment(leadership.since)),
        }),
        quorum: QuorumStatus::new(voters, up),
        revision: state.revision(),
        sites: state
            .sites()
            .values()
            .map(|site| {
                let placement = state.placements().get(&site.id);
                SiteStatus {
                    site_id: site.id,
                    org_id: site.org.clone(),
                    nice_id: site.nice_id.clone(),
                    name: site.name.clone(),
                    home: placement.map(|placement| placement.home),
                    standbys: placement.map(|placement| placement.standbys.clone()).unwrap_or_default(),
                    tunnels: seen.tunnels_to(site.id, now).collect(),
                    socket: seen.fresh(now).find(|(_, r)| r.sockets.contains(&site.id)).map(|(id, _)| id),
                    local: state.local_nodes(site.id).is_some(),
                    disabled: !site.enabled,
                }
            })
            .collect(),
        nodes,
        feature_level: state.feature_level(),
        common_level: common_level(state, seen, now),
        upgrade: state.upgrade().map(upgrade_status),
        remarks: notes.clone(),
        notes: Some(notes),
        services: Vec::new(),
        databases: Vec::new(),
        deadlines: Vec::new(),
        partial: None,
        practice_copy: state.is_practice_copy(),
    })
}
