//! Commands that change the primary, a standby, or the supervision.

use std::{collections::BTreeSet, time::Duration};

use pangolin_core::{NodeId, model::database::Kind};
use pangolin_wire::{
    ClusterStatus, DatabaseFailover, DatabasePhase, DatabaseRebuild, DatabaseRelease, DatabaseRole,
    DatabaseStatus, DatabaseSwitchover, FailoverLoss, ServiceList,
    endpoints::{
        FailoverQuery, GetDatabaseFailover, GetStatus, PostDatabaseFailover, PostDatabasePause,
        PostDatabaseRebuild, PostDatabaseRelease, PostDatabaseResume, PostDatabaseSwitchover,
    },
};
use tokio::time::Instant;

use super::Database;
use crate::{
    confirm::{ask_for_name, is_interactive},
    escape,
    failure::Failure,
};

/// How long a change of the primary can take. The leader allows 60 s each for the shutdown and the promotion.
const CHANGE_MAX: Duration = Duration::from_secs(150);
/// After this time, a change of the primary shows its progress and the faults of the nodes.
const QUIET: Duration = Duration::from_secs(5);
/// How long the primary can take to store a decision.
const STORE_MAX: Duration = Duration::from_secs(30);

fn name_of(status: &DatabaseStatus, node: NodeId) -> String {
    let member = status.members.iter().find(|member| member.node_id == node);
    member.map_or_else(|| format!("node {node}"), |member| member.node.clone())
}

fn primary(status: &DatabaseStatus) -> &str {
    status.primary.as_deref().unwrap_or_default()
}

/// Returns whether a node is the primary, or is being promoted.
fn is_chosen(status: &DatabaseStatus, node: NodeId) -> bool {
    matches!(status.phase, Some(DatabasePhase::Serving | DatabasePhase::Promoting))
        && status.members.iter().any(|it| it.node_id == node && it.role == DatabaseRole::Primary)
}

impl Database<'_> {
    /// Waits until the primary of this epoch or a later one accepts writes. Returns the status, and a text about it.
    async fn wait_for_primary(self, epoch: u64, began: Instant) -> Result<(DatabaseStatus, String), Failure> {
        let mut shown = BTreeSet::new();
        let serves = |now: &DatabaseStatus| {
            let is_done = now.epoch >= epoch && now.phase == Some(DatabasePhase::Serving);
            if !is_done && began.elapsed() > QUIET {
                let faults =
                    now.members.iter().filter_map(|it| Some(format!("{}: {}", it.node, it.fault.as_ref()?)));
                for line in faults.chain([now.summary.clone()]) {
                    if shown.insert(line.clone()) {
                        self.remark(&escape::line(&line));
                    }
                }
            }
            Ok(is_done)
        };
        let status = self.wait("the change of the primary", CHANGE_MAX, serves).await?;
        let name = primary(&status);
        let took = began.elapsed().as_secs_f64();
        let text =
            format!("{name} is the primary of {} (epoch {}), after {took:.1} s", self.kind, status.epoch);
        Ok((status, text))
    }

    async fn already_primary(self, status: &DatabaseStatus) -> Result<(), Failure> {
        let (status, _) = self.wait_for_primary(status.epoch, Instant::now()).await?;
        self.finish(&status, &format!("{} already is the primary of {}", primary(&status), self.kind))
    }

    pub(super) async fn switchover(self, to: Option<NodeId>) -> Result<(), Failure> {
        let before = self.status().await?;
        let began = Instant::now();
        if to.is_some_and(|to| is_chosen(&before, to)) {
            return self.already_primary(&before).await;
        }
        let request = DatabaseSwitchover { to, epoch: Some(before.epoch) };
        self.session.send(PostDatabaseSwitchover(self.kind), &request).await?;
        let (after, text) = self.wait_for_primary(before.epoch + 1, began).await?;
        if to.map_or(after.primary == before.primary, |to| !is_chosen(&after, to)) {
            let hint = format!("To see the reason, run `pangolinctl why {}`.", self.kind.command());
            return Err(Failure::new(format!("the switchover has failed: {text}")).hint(hint));
        }
        self.finish(&after, &text)
    }

    pub(super) async fn failover(self, to: NodeId, accept_data_loss: bool, yes: bool) -> Result<(), Failure> {
        let session = self.session;
        let kind = self.kind;
        let before = self.status().await?;
        if is_chosen(&before, to) {
            return self.already_primary(&before).await;
        }
        let loss = session.query(GetDatabaseFailover(kind), &FailoverQuery { to }).await?;
        let FailoverLoss { possible_loss } = session.parse(&loss)?;
        let effect = match possible_loss {
            Some(loss) if !accept_data_loss => {
                let failure = Failure::new(format!("this failover can lose data. {loss}")).code("conflict");
                return Err(failure.hint("To accept this, add --accept-data-loss."));
            }
            Some(loss) => loss,
            None if accept_data_loss => "Writes that it lacks at that time are lost.".to_owned(),
            None => {
                "No acknowledged write is lost: a standby with newer data is promoted instead.".to_owned()
            }
        };
        let old = primary(&before);
        let new = name_of(&before, to);
        let statement =
            format!("This will stop {kind} on {old}, close its connections, and promote {new}. {effect}");
        if accept_data_loss && !yes && is_interactive() {
            let cluster: ClusterStatus = session.parse(&session.call(GetStatus).await?)?;
            ask_for_name(&statement, cluster.name.as_str())?;
        } else {
            self.confirm(&statement, yes)?;
        }
        let began = Instant::now();
        session.send(PostDatabaseFailover(kind), &DatabaseFailover { to, accept_data_loss }).await?;
        let (after, text) = self.wait_for_primary(before.epoch + 1, began).await?;
        if !is_chosen(&after, to) {
            session.warn([&format!("{new} was not chosen: see `pangolinctl why {}`", kind.command())]);
        }
        self.finish(&after, &text)
    }

    pub(super) async fn pause(self) -> Result<(), Failure> {
        let answer = self.session.call(PostDatabasePause(self.kind)).await?;
        let status =
            self.wait("the pause", STORE_MAX, |now| Ok(now.paused && now.primary_is_current)).await?;
        self.finish(&status, &answer.message)
    }

    pub(super) async fn resume(self) -> Result<(), Failure> {
        let answer = self.session.call(PostDatabaseResume(self.kind)).await?;
        let status = self.wait("the end of the pause", STORE_MAX, |now| Ok(!now.paused)).await?;
        self.finish(&status, &answer.message)
    }

    pub(super) async fn rebuild(self, node: NodeId, yes: bool) -> Result<(), Failure> {
        let kind = self.kind;
        let status = self.status().await?;
        let member = status.members.iter().find(|member| member.node_id == node);
        // The cluster refuses the other nodes, and says why.
        if let Some(member) = member.filter(|member| member.role != DatabaseRole::Primary) {
            let name = &member.node;
            let source = primary(&status);
            let contents = member.own_data.as_ref().map(|own| format!(" ({own})")).unwrap_or_default();
            let statement = format!(
                "This will move the data of {kind} on {name}{contents} aside, and copy that of {source}. Until the copy is \
                 complete, {name} serves no reads and can't be promoted."
            );
            self.confirm(&statement, yes)?;
        }
        self.session.done(&self.session.send(PostDatabaseRebuild(kind), &DatabaseRebuild { node }).await?)
    }

    pub(super) async fn release(self, node: Option<NodeId>, yes: bool) -> Result<(), Failure> {
        let session = self.session;
        let kind = self.kind;
        let status = match self.status().await {
            Ok(status) => Some(status),
            // A repeated release succeeds.
            Err(failure) if failure.is("conflict") => None,
            Err(failure) => return Err(failure),
        };
        match (&status, node) {
            (None, _) => {}
            (Some(status), Some(node)) if is_chosen(status, node) => {}
            (Some(status), Some(node)) => {
                let name = name_of(status, node);
                let statement = format!(
                    "{kind} on {name} will stay read-only, get no more changes, and never be promoted."
                );
                self.confirm(&statement, yes)?;
            }
            (Some(status), None) => {
                let list: ServiceList = session.parse(&self.connections().await?)?;
                self.confirm(&release_statement(kind, status, &list), yes)?;
            }
        }
        session.done(&session.send(PostDatabaseRelease(kind), &DatabaseRelease { node }).await?)
    }
}

fn release_statement(kind: Kind, status: &DatabaseStatus, list: &ServiceList) -> String {
    let mut text = format!(
        "This will end the failovers of {kind}, and close the local ports on all nodes: their clients stop working. The \
         standbys stay read-only, and get no more changes."
    );
    let ports = || status.members.iter().filter_map(|member| member.client_port);
    let uses_port = |url: &str| {
        let is_at = |host: &str| {
            // Without reports, the ports are unknown.
            (ports().next().is_none() && url.contains(host))
                || ports().any(|port| url.contains(&format!("{host}:{port}")))
        };
        is_at("127.0.0.1") || is_at("localhost")
    };
    if let Some(connection) = list.connections.iter().find(|connection| uses_port(&connection.url)) {
        text += &format!(
            " The cluster's own connection ({}) uses such a port: change it with `pangolinctl {} connect`.",
            connection.url,
            kind.command()
        );
    }
    text
}
