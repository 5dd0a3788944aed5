//! Supervised databases without a primary, or with standbys that could not replace it.

use std::time::Duration;

use super::{Situation, tracker::START_DELAY};
use crate::{
    decide::database::{
        Reports,
        agent::STOP_PERCENT,
        fitness::{Unfit, unfit},
        hosts,
        overview::{DatabaseMember, DatabaseRole, DatabaseStatus},
    },
    model::legacy::texts::{PrimaryChange, primary_change},
    model::{
        database::{Database, Kind, Pause},
        decision::{ChangeKind, Subject},
        problems::{ClusterProblem, ProblemKind, Texts},
    },
    values::{Timestamp, bytes_text},
};

/// How long a change of the primary can take before it is a problem. The leader records it after 20 s.
const CHANGE_MAX: Duration = Duration::from_secs(20).saturating_sub(START_DELAY);
/// A standby that lacks this many bytes is far behind.
const LAG_MAX: u64 = 256_000_000;

pub(super) fn supervised(situation: &Situation) -> Vec<ClusterProblem> {
    let databases = situation.state.databases().iter();
    databases.flat_map(|(kind, record)| of_database(situation, *kind, record)).collect()
}

fn of_database(situation: &Situation, kind: Kind, record: &Database) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let command = kind.command();
    let reports = situation.agents.get(&kind);
    // A leader without its majority refuses all reports.
    let reports = reports.filter(|_| situation.has_leader);
    let status = DatabaseStatus::seen_in(situation, kind, record, reports.ok_or(""));
    let problem = |key: &str, texts: Texts| {
        ClusterProblem::warning(ProblemKind::Database, format!("{command}:{key}"), Subject::cluster(), texts)
    };
    let mut found = Vec::new();
    if status.paused {
        let texts = (
            format!("failovers of {kind} are paused"),
            "an operator has paused them".to_owned(),
            format!("After the maintenance, run `pangolinctl {command} resume`."),
        );
        found.push(problem("paused", texts));
    }
    if record.candidates.is_empty() {
        let texts = (
            format!("no standby of {kind} can be promoted"),
            format!(
                "none has caught up with {}, so its loss would stop all writes",
                record.name(record.primary)
            ),
            format!("To see the state of each standby, run `pangolinctl {command} status`."),
        );
        found.push(problem("standbys", texts));
    }
    if status.commits_are_blocked() {
        let texts = (
            format!("all commits of {kind} are blocked"),
            "the durability is `require`, and no standby confirms them".to_owned(),
            format!(
                "Start a standby. To continue on the primary alone, run `pangolinctl {command} set --durability prefer`."
            ),
        );
        found.push(problem("commits", texts).critical_if(true));
    } else if let Some(cause) = status.write_obstacle.clone().filter(|_| status.paused || reports.is_none()) {
        // In the other cases, a failover follows.
        let remedy = match reports {
            Some(_) => format!(
                "Start pangolin-agent and {kind} on the primary, or run `pangolinctl {command} resume`."
            ),
            None => "Start or reconnect the missing nodes. Writes then continue automatically.".to_owned(),
        };
        found.push(
            problem("writes", (format!("nobody can write to {kind}"), cause, remedy)).critical_if(true),
        );
    }
    // A node that is down has its own problem.
    for member in status.members.iter().filter(|it| reports.is_some() && situation.responds(it.node_id)) {
        let unfit = reports
            .filter(|_| member.role == DatabaseRole::Standby)
            .and_then(|all| unfit(record, all, member.node_id));
        let texts = unfit.and_then(|unfit| of_unfit(kind, member, unfit));
        let texts = texts.or_else(|| of_member(kind, member, status.can_rebuild()));
        found.extend(texts.map(|texts| problem(&member.node_id.to_string(), texts)));
        if let Some(first) = member.findings.iter().min_by_key(|finding| !finding.blocking) {
            let summary = format!("the setup of {kind} on {} needs a change", member.node);
            let texts = (summary, first.text.clone(), first.remedy.clone());
            let is_critical = first.blocking && member.role == DatabaseRole::Primary;
            found.push(problem(&format!("{}:setup", member.node_id), texts).critical_if(is_critical));
        }
    }
    let is_recent = |at: Timestamp| situation.clock.since(at) < CHANGE_MAX;
    // Standbys reconnect after each change of the primary.
    if !record.is_serving() || record.start().is_some_and(|start| is_recent(start.at)) {
        found.retain(|problem| {
            state.problems().open.contains_key(&problem.id)
                || ["paused", "writes"].iter().any(|key| problem.id.ends_with(key))
        });
    }
    if !record.is_serving() {
        let since = without_primary_since(situation, kind);
        if !since.is_some_and(is_recent) {
            let missing = problem("primary", without_primary(kind, record, &status));
            found.push(ClusterProblem { since, ..missing }.critical_if(true));
        }
    }
    found
}

/// Returns when the last primary that accepted writes was given up, if the history still contains this.
fn without_primary_since(situation: &Situation, kind: Kind) -> Option<Timestamp> {
    let decisions = situation.state.decisions().all();
    let changes = decisions.iter().rev().flat_map(|decision| {
        decision.changes.iter().filter_map(move |change| match &change.what {
            ChangeKind::Database { kind: of, text } if *of == kind => {
                Some((decision.at, primary_change(text)?))
            }
            _ => None,
        })
    });
    changes.take_while(|(_, change)| *change == PrimaryChange::Lost).map(|(at, _)| at).last()
}

fn without_primary(kind: Kind, record: &Database, status: &DatabaseStatus) -> Texts {
    let summary = format!("{kind} has no primary");
    let command = kind.command();
    match status.obstacle.clone().zip(status.remedy()) {
        Some((obstacle, remedy)) => (summary, obstacle, remedy),
        None => (
            summary,
            format!("the change of the primary has not finished (epoch {})", record.epoch),
            format!("Run `pangolinctl {command} status`, and read the logs of the agents."),
        ),
    }
}

/// Returns the problem of a standby that can follow the primary, but could not replace it.
fn of_unfit(kind: Kind, member: &DatabaseMember, unfit: Unfit<'_>) -> Option<Texts> {
    let name = &member.node;
    let remedy = match unfit {
        Unfit::Closed { .. } => {
            format!("Install the locales and libraries of the primary on {name}, and restart {kind} there.")
        }
        Unfit::Replaying(_) => format!("End long queries on {name}, and check its disk."),
        Unfit::OtherData | Unfit::OtherTimeline | Unfit::NotRunning => return None,
    };
    Some((format!("the standby of {kind} on {name} can't be promoted"), unfit.to_string(), remedy))
}

/// Returns the main problem of a node.
fn of_member(kind: Kind, member: &DatabaseMember, can_rebuild: bool) -> Option<Texts> {
    let name = &member.node;
    let command = kind.command();
    let logs = format!("Read the logs of pangolin-agent and {kind} on {name}.");
    let rebuild = format!("run `pangolinctl {command} rebuild {name}`");
    Some(if !member.reports {
        (
            format!("the agent for {kind} on {name} does not report"),
            "it has stopped, or can't reach its node".to_owned(),
            format!("Start pangolin-agent on {name}, and read its log."),
        )
    } else if let Some(fault) = &member.fault {
        (format!("{kind} on {name} has a fault"), fault.clone(), logs)
    } else if !can_rebuild {
        // No standby can follow, and this node might have the only data that is left.
        return None;
    } else if let Some(contents) = &member.own_data {
        (
            format!("{name} has no standby of {kind}"),
            format!("its server has data of its own: {contents}"),
            format!(
                "To move this data aside and create a standby, {rebuild}. To keep it without supervision, run \
                 `pangolin-agent disable {command}` on {name}."
            ),
        )
    } else if member.role != DatabaseRole::Standby || member.copied_bytes.is_some() {
        return None;
    } else if member.slot_is_lost {
        (
            format!("the replication slot of {name} is lost"),
            "the standby was so far behind that the primary has removed WAL that it needs".to_owned(),
            format!("If no new copy starts, {rebuild}."),
        )
    } else if let Some(lag) = member.lag_bytes {
        let remedy = format!("Check the disk and the network of {name}.");
        let cause = format!("it lacks {} of the primary's data", bytes_text(lag));
        (lag > LAG_MAX).then(|| (format!("the standby of {kind} on {name} is far behind"), cause, remedy))?
    } else {
        (
            format!("the standby of {kind} on {name} does not follow the primary"),
            format!("its state is \"{}\"", member.state),
            format!("{logs} For a new copy, {rebuild}."),
        )
    })
}

impl DatabaseStatus {
    /// Returns the state of a supervised database as a node knows it, which might reach no majority.
    #[must_use]
    pub fn seen_in(
        situation: &Situation,
        kind: Kind,
        record: &Database,
        reports: Result<&Reports, &str>,
    ) -> Self {
        let hosts = hosts(&situation.state);
        if situation.has_majority() {
            return Self::new(kind, record, &hosts, reports);
        }
        let status = Self::new(kind, record, &hosts, Err("this node reaches no majority of the voters"));
        if record.pause == Pause::Yes {
            return status;
        }
        let seconds = record.lease_share(STOP_PERCENT).as_secs();
        status.without_writes(format!(
            "this node reaches no majority of the voters, and after {seconds} s without one, all servers are read-only"
        ))
    }
}
