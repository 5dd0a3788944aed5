//! Failover of Postgres and Valkey.

use std::ops::RangeInclusive;

use pangolin_core::{
    NodeId, Object,
    decide::database::{
        Reports,
        check::check,
        choice::possible_loss,
        hosts,
        operation::{Operation, is_failover_safe},
    },
    model::database::Kind,
};
use pangolin_wire::{
    AdoptDatabase, Code, DatabaseCheck, DatabaseFailover, DatabaseFinding, DatabaseStatus,
    DatabaseSwitchover, FailoverLoss, ReplacedData,
    endpoints::{
        GetDatabase, GetDatabaseCheck, GetDatabaseFailover, PostDatabaseAdopt, PostDatabaseFailover,
        PostDatabasePause, PostDatabaseRebuild, PostDatabaseRelease, PostDatabaseResume,
        PostDatabaseSettings, PostDatabaseSwitchover,
    },
};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

/// Length of a password. Its verifier is in the log and in backups, so it must be too long to guess.
const PASSWORD_LENGTH: RangeInclusive<usize> = 24..=128;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(check_hosts);
    routes.add(adopt);
    routes.add(switchover);
    routes.add(loss);
    routes.add(failover);
    routes.add(pause);
    routes.add(resume);
    routes.add(rebuild);
    routes.add(release);
    routes.add(settings);
}

/// Returns the state of a database. Without a leader, it contains what this node knows.
pub(super) async fn status(call: &Call, kind: Kind) -> DatabaseStatus {
    if !call.state.databases().contains_key(&kind) {
        return DatabaseStatus::unsupervised(kind);
    }
    let reports = call.app.node.database_reports(kind).await.map_err(|error| error.to_string());
    let situation = call.app.node.situation();
    match situation.state.databases().get(&kind) {
        Some(record) => {
            DatabaseStatus::seen_in(&situation, kind, record, reports.as_ref().map_err(String::as_str))
        }
        None => DatabaseStatus::unsupervised(kind),
    }
}

async fn show(call: CallTo<GetDatabase>) -> Reply<GetDatabase> {
    let status = status(&call, call.path().0).await;
    Ok(ApiResponse::new(call.state.revision(), status.summary.clone(), status))
}

fn require_node(call: &Call, node: Option<NodeId>) -> Result<(), ApiFailure> {
    match node.filter(|node| !call.state.nodes().contains_key(node)) {
        Some(unknown) => Err(ApiFailure::not_found(&Object::Node(unknown))),
        None => Ok(()),
    }
}

async fn reports(call: &Call, kind: Kind, node: Option<NodeId>) -> Result<Reports, ApiFailure> {
    require_node(call, node)?;
    call.app.node.database_reports(kind).await.map_err(|reason| {
        ApiFailure::new(Code::Behind, format!("the reports of the agents are not available: {reason}"))
    })
}

async fn check_hosts(call: CallTo<GetDatabaseCheck>) -> Reply<GetDatabaseCheck> {
    let kind = call.path().0;
    let primary = call.query()?.primary;
    let state = &call.state;
    let reports = reports(&call, kind, primary).await?;
    let hosts = hosts(state);
    let record = state.databases().get(&kind);
    let checked = check(kind, &hosts, &reports, primary.or(record.map(|record| record.primary)));
    let name = |node: &NodeId| state.node_name(*node).to_string();
    let replaced = checked.replaced.iter().filter(|_| record.is_none());
    let found = DatabaseCheck {
        supervised: record.is_some(),
        primary: checked.primary.as_ref().map(name),
        standbys: checked.standbys.iter().map(name).collect(),
        replaced: replaced
            .map(|(node, contents)| ReplacedData {
                node_id: *node,
                node: name(node),
                contents: contents.clone(),
            })
            .collect(),
        without_agent: hosts.keys().filter(|node| !reports.contains_key(node)).map(name).collect(),
        findings: checked.findings.iter().map(DatabaseFinding::from).collect(),
    };
    Ok(ApiResponse::new(state.revision(), format!("check of {kind}"), found))
}

async fn loss(call: CallTo<GetDatabaseFailover>) -> Reply<GetDatabaseFailover> {
    let kind = call.path().0;
    let to = call.query()?.to;
    let reports = reports(&call, kind, Some(to)).await?;
    let command = kind.command();
    let conflict = |message: String| ApiFailure::new(Code::Conflict, message);
    let record = call.state.databases().get(&kind).ok_or_else(|| {
        conflict(format!("the cluster does not supervise {kind}: run pangolinctl {command} adopt"))
    })?;
    let is_primary = record.is_primary(to);
    if !is_primary && (!record.has_server(to) || reports.get(&to).and_then(|it| it.position()).is_none()) {
        let name = call.state.node_name(to);
        return Err(conflict(format!("{name} has no running standby: see pangolinctl {command} status")));
    }
    let is_safe = is_primary || is_failover_safe(kind, record, &reports, to);
    let found = FailoverLoss { possible_loss: (!is_safe).then(|| possible_loss(kind, record, &reports, to)) };
    Ok(ApiResponse::new(call.state.revision(), "what a failover might lose", found))
}

async fn operate(
    call: &Call,
    kind: Kind,
    operation: Operation,
    message: String,
) -> Result<ApiResponse<()>, ApiFailure> {
    call.app.node.operate_database(kind, operation, call.cause()).await?;
    Ok(ApiResponse::without_data(call.app.cluster.state().revision(), message))
}

async fn adopt(call: CallTo<PostDatabaseAdopt>) -> Reply<PostDatabaseAdopt> {
    let kind = call.path().0;
    let AdoptDatabase { primary, replace, password } = call.body()?;
    replace.iter().chain(&primary).try_for_each(|node| require_node(&call, Some(*node)))?;
    let invalid = |message: &str| Err(ApiFailure::invalid(message).field("password"));
    let account = match password {
        None => None,
        Some(_) if kind != Kind::Postgres => {
            return invalid("only Postgres gets an account: omit the password");
        }
        Some(text)
            if PASSWORD_LENGTH.contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric()) =>
        {
            Some(postgres_protocol::password::scram_sha_256(text.as_bytes()))
        }
        Some(_) => return invalid("invalid password: use 24 to 128 random letters and digits"),
    };
    operate(&call, kind, Operation::Adopt { primary, replace, account }, format!("{kind} is adopted")).await
}

async fn switchover(call: CallTo<PostDatabaseSwitchover>) -> Reply<PostDatabaseSwitchover> {
    let kind = call.path().0;
    let DatabaseSwitchover { to, epoch } = call.body()?;
    require_node(&call, to)?;
    operate(&call, kind, Operation::Switchover { to, epoch }, format!("the switchover of {kind} has started"))
        .await
}

async fn failover(call: CallTo<PostDatabaseFailover>) -> Reply<PostDatabaseFailover> {
    let kind = call.path().0;
    let DatabaseFailover { to, accept_data_loss } = call.body()?;
    require_node(&call, Some(to))?;
    let message = format!("the failover of {kind} has started");
    operate(&call, kind, Operation::Failover { to, accept_data_loss }, message).await
}

async fn pause(call: CallTo<PostDatabasePause>) -> Reply<PostDatabasePause> {
    let kind = call.path().0;
    let effect = match kind {
        Kind::Postgres => {
            "closes the ports for clients, and blocks all commits that wait for a standby, also on the port of Postgres"
        }
        Kind::Valkey => {
            "closes the ports for clients, and ends the replication, so the primary refuses writes"
        }
    };
    let message = format!(
        "failovers of {kind} are paused. Keep the agent of the primary running: stopping it {effect}"
    );
    operate(&call, kind, Operation::Pause, message).await
}

async fn resume(call: CallTo<PostDatabaseResume>) -> Reply<PostDatabaseResume> {
    let kind = call.path().0;
    operate(&call, kind, Operation::Resume, format!("failovers of {kind} are resumed")).await
}

async fn rebuild(call: CallTo<PostDatabaseRebuild>) -> Reply<PostDatabaseRebuild> {
    let kind = call.path().0;
    let node = call.body()?.node;
    require_node(&call, Some(node))?;
    let message = format!("{} gets a new copy of {kind}", call.state.node_name(node));
    operate(&call, kind, Operation::Rebuild(node), message).await
}

async fn release(call: CallTo<PostDatabaseRelease>) -> Reply<PostDatabaseRelease> {
    let kind = call.path().0;
    let node = call.body()?.node;
    require_node(&call, node)?;
    let message = match node {
        Some(node) => format!("{} is no longer a standby of {kind}", call.state.node_name(node)),
        None => format!("the cluster no longer supervises {kind}"),
    };
    operate(&call, kind, Operation::Release(node), message).await
}

async fn settings(call: CallTo<PostDatabaseSettings>) -> Reply<PostDatabaseSettings> {
    let kind = call.path().0;
    let durability = call.body()?.durability;
    if kind != Kind::Postgres {
        let message = "only Postgres has this setting: the replication of Valkey is asynchronous";
        return Err(ApiFailure::invalid(message).field("durability"));
    }
    let value = match durability {
        pangolin_core::model::database::Durability::Prefer => "`prefer`: without a standby, commits continue",
        pangolin_core::model::database::Durability::Require => "`require`: without a standby, commits wait",
    };
    let message = format!("the durability of {kind} is {value}");
    operate(&call, kind, Operation::SetDurability(durability), message).await
}
