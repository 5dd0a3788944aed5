//! Builds the state for operators from the record and the reports of the agents.

use super::{
    ACCEPTS_WRITES, BLOCKED, DatabaseEpoch, DatabaseFinding, DatabaseMember, DatabasePhase, DatabaseRole,
    DatabaseStatus,
};
use crate::{
    decide::database::{
        Hosts, Report, Reports, choice,
        fitness::unfit,
        operation::ready_standbys,
        report::{Activity, Server},
    },
    model::database::{Database, Durability, Kind, Pause, Phase, position_text},
    model::legacy::texts::REMOVED,
    values::{Moment, NodeId, bytes_text},
};

impl DatabaseStatus {
    /// Returns the state of a supervised database. Without `reports`, it contains the reason, and what the record shows.
    #[must_use]
    pub fn new(kind: Kind, record: &Database, hosts: &Hosts, reports: Result<&Reports, &str>) -> Self {
        let obstacle = reports.ok().and_then(|reports| choice::obstacle(kind, record, reports));
        let is_removed = !hosts.contains_key(&record.primary)
            && reports.is_ok_and(|all| {
                record.standbys().all(|node| all.contains_key(&node) || !hosts.contains_key(&node))
            });
        let obstacle = obstacle.map(|text| match is_removed {
            true => format!("{} {REMOVED}, and might have had the newest data", record.name(record.primary)),
            false => text,
        });
        let primary = reports.ok().and_then(|reports| reports.get(&record.primary));
        let is_current = primary.is_some_and(|report| report.claims.stored >= record.version);
        let ready = reports.ok().filter(|_| record.phase == Phase::Serving && record.pause == Pause::No);
        let ready = ready.and_then(|reports| ready_standbys(record, reports).ok()).unwrap_or_default();
        let member = |node: &NodeId| DatabaseMember {
            can_take_over: ready.contains(node)
                && hosts.get(node).is_some_and(|host| host.admin == crate::model::record::AdminState::Active),
            ..member(kind, record, reports.ok(), *node)
        };
        let history = record.history.iter().map(|start| DatabaseEpoch {
            epoch: start.epoch,
            primary: start.primary.to_string(),
            at: Moment(start.at),
            position: position_text(kind, start.position),
            cause: start.cause.clone(),
            forced: start.is_forced,
            end: start.end.clone(),
        });
        let awaited = record.synchronous.iter().filter(|_| kind == Kind::Postgres);
        let status = Self {
            kind,
            supervised: true,
            summary: summary(kind, record, obstacle.as_deref(), reports.is_ok()),
            write_obstacle: None,
            epoch: record.epoch,
            primary: Some(record.name(record.primary)),
            phase: Some(match record.phase {
                Phase::Promoting => DatabasePhase::Promoting,
                Phase::Serving => DatabasePhase::Serving,
                Phase::Switching { .. } => DatabasePhase::Switching,
                Phase::Detaching { .. } => DatabasePhase::Detaching,
            }),
            paused: record.pause != Pause::No,
            primary_is_current: is_current,
            durability: (kind == Kind::Postgres).then_some(record.durability),
            commits_wait_for: awaited.map(|node| record.name(*node)).collect(),
            obstacle,
            has_account: is_current
                && primary.and_then(|report| report.replication.as_ref()).is_some_and(|it| it.has_account),
            members: record.members.keys().map(member).collect(),
            history: history.collect(),
            partial: reports.err().map(str::to_owned),
        };
        match status.serving().filter(|_| reports.is_ok() && record.phase == Phase::Serving) {
            Some(primary) if !primary.reports => {
                let name = record.name(record.primary);
                status.without_writes(format!(
                    "the agent on {name} does not report, and clients and standbys connect through it"
                ))
            }
            Some(primary) if primary.state != ACCEPTS_WRITES => {
                let reason = format!("the state of the server on {} is \"{}\"", primary.node, primary.state);
                status.without_writes(reason)
            }
            _ => status,
        }
    }

    pub(crate) fn without_writes(self, reason: String) -> Self {
        let summary = format!("Nobody can write to {}: {reason}. {}", self.kind, self.summary);
        Self { summary, write_obstacle: Some(reason), ..self }
    }
}

fn summary(kind: Kind, record: &Database, obstacle: Option<&str>, has_reports: bool) -> String {
    let primary = record.name(record.primary);
    let epoch = record.epoch;
    let mut text = match (record.phase, obstacle) {
        (Phase::Serving, _) if !has_reports => {
            format!("The last known primary of {kind} is {primary} (epoch {epoch}).")
        }
        (Phase::Serving, _) => format!("The primary of {kind} is {primary} (epoch {epoch})."),
        (Phase::Promoting, _) => format!("{primary} is becoming the primary of {kind} (epoch {epoch})."),
        (Phase::Switching { to }, _) => format!("{kind} is switching from {primary} to {}.", record.name(to)),
        (Phase::Detaching { .. }, Some(obstacle)) => format!("{kind} has no primary: {obstacle}."),
        (Phase::Detaching { .. }, None) => format!("{kind} has no primary: a failover is in progress."),
    };
    if record.phase == Phase::Serving {
        text += &match (kind, record.synchronous.is_empty(), record.durability) {
            (Kind::Valkey, ..) => {
                " Replication is asynchronous, so a failover can lose the last writes.".to_owned()
            }
            (_, true, Durability::Prefer) => " Commits wait for no standby.".to_owned(),
            (_, true, Durability::Require) => " Commits wait until a standby follows.".to_owned(),
            (_, false, _) => {
                let names: Vec<String> = record.synchronous.iter().map(|node| record.name(*node)).collect();
                format!(" Commits wait for {}.", names.join(" or "))
            }
        };
    }
    if kind == Kind::Postgres && record.durability == Durability::Require {
        text += " The durability is `require`.";
    }
    if record.pause != Pause::No {
        text += " Failovers are paused.";
    }
    text
}

fn member(kind: Kind, record: &Database, reports: Option<&Reports>, node: NodeId) -> DatabaseMember {
    let role = match record.has_server(node) {
        _ if node == record.primary => DatabaseRole::Primary,
        true => DatabaseRole::Standby,
        false => DatabaseRole::Ports,
    };
    let report = reports.and_then(|all| all.get(&node));
    let is_standby = role == DatabaseRole::Standby;
    let replication = reports.and_then(|all| all.get(&record.primary)?.replication.as_ref());
    let is_blocked = kind == Kind::Postgres
        && record.durability == Durability::Require
        && replication.is_some_and(|it| !record.synchronous.iter().any(|node| it.streams.contains_key(node)));
    let replication = replication.filter(|it| is_standby && it.epoch == record.epoch);
    let lag_bytes = replication.and_then(|it| Some(it.position.saturating_sub(*it.streams.get(&node)?)));
    let slots = replication.filter(|_| kind == Kind::Postgres);
    let slot_is_lost = slots.is_some_and(|it| it.lost_slots.contains(&node));
    let copies = record.members.get(&node).map(|member| member.copies);
    let needs_copy =
        is_standby && report.is_some_and(|it| it.claims.data.is_none() || Some(it.claims.copies) != copies);
    let activity = report.and_then(|it| it.activity);
    let state = match (report.map(|it| it.server), activity) {
        (None, _) if reports.is_none() => "unknown".to_owned(),
        (None, _) => "agent not responding".to_owned(),
        (_, Some(Activity::Copying { done, total: 0 })) => format!("copying, {}", bytes_text(done)),
        (_, Some(Activity::Copying { done, total })) => {
            format!("copying, {} of {}", bytes_text(done), bytes_text(total.max(done)))
        }
        (_, Some(Activity::Rewinding)) => "rewinding".to_owned(),
        (Some(server), None) => match server {
            _ if role == DatabaseRole::Ports => "no standby",
            _ if needs_copy => "waiting for a copy",
            None | Some(Server::Stopped) => "stopped",
            Some(Server::Silent) => "not responding",
            Some(Server::Foreign) => "has other data",
            Some(Server::Primary { .. }) if is_blocked => BLOCKED,
            Some(Server::Primary { can_commit: true }) => ACCEPTS_WRITES,
            Some(Server::Primary { can_commit: false }) => "can't commit",
            Some(Server::Standby { .. }) if lag_bytes.is_some() => "streaming",
            Some(Server::Standby { .. }) if is_standby => "not streaming",
            Some(Server::Standby { .. }) => "read-only",
        }
        .to_owned(),
    };
    let unfit = reports.filter(|_| is_standby).and_then(|all| unfit(record, all, node));
    let own = report.filter(|it| role == DatabaseRole::Ports && it.server.is_some());
    DatabaseMember {
        node_id: node,
        node: record.name(node),
        role,
        state,
        reports: report.is_some(),
        streaming: lag_bytes.is_some(),
        lag_bytes,
        replay_lag_bytes: report.filter(|_| is_standby).and_then(Report::replay_lag),
        slot_bytes: slots
            .filter(|_| !slot_is_lost)
            .and_then(|it| Some(it.position.saturating_sub(*it.slots.get(&node)?))),
        slot_is_lost,
        can_be_promoted: record.candidates.contains(&node) && unfit.is_none(),
        unfit: unfit.map(|reason| reason.to_string()),
        can_take_over: false,
        needs_copy,
        copied_bytes: match activity {
            Some(Activity::Copying { done, .. }) => Some(done),
            _ => None,
        },
        own_data: own.and_then(|it| it.facts.as_ref()?.contents.clone()),
        client_port: report.map(|it| it.client_ports.0).filter(|port| *port != 0),
        fault: report.and_then(|it| it.fault.clone()),
        findings: report.iter().flat_map(|it| it.all_findings()).map(DatabaseFinding::from).collect(),
        moved_aside: report.map(|it| it.kept.clone()).unwrap_or_default(),
    }
}
