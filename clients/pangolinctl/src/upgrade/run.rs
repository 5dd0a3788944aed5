//! Upgrades one node after the other. The progress is in the replicated state, so that the upgrade can continue after an
//! interruption, also from another host.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use pangolin_core::{
    NodeId,
    model::record::{AdminState, NodeHealth},
};
use pangolin_wire::{
    Backup, ClusterStatus, NodeStatus, Settings, TransferLeader, UpdateNode, UpgradeAction,
    endpoints::{GetSettings, GetStatus, PostLeaderTransfer, PostNode, PostUpgrade, PutBackup},
};
use tokio::{process::Command, time::sleep};

use super::{
    Run, notes,
    order::{self, DrainEnd, ExpectedVersion, Readiness},
    versions::{self, Target, Task},
};
use crate::{failure::Failure, print, session::Session};

/// Pause between two requests for the status while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit of the backup before the upgrade.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(300);
/// Time limit for other nodes to take over the leadership or sites.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for tunnels to return to a node. Connectors try again within a few seconds.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a restart that might be unnecessary, because the commands can return before it begins.
const RESTART_DELAY: Duration = Duration::from_secs(30);
/// Time limit for a node to work again after a failure. For example, it might have just started with a wrong version.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

const NOT_RESTARTED: &str = "If the program is already installed there, --replace might do nothing: restart the node, or add --restart.";

pub(super) async fn run(session: &Session, options: &Run, rollback: bool) -> Result<(), Failure> {
    let status = open(session, options, rollback).await?;
    let status = Upgrade { session, options, rollback }.upgrade_all(status).await?;
    let all = if versions::is_mixed(&status) { "All other nodes" } else { "All nodes" };
    if rollback {
        session.send(PostUpgrade, &UpgradeAction::EndRollback).await?;
        return print::line(&format!("{all} run the previous version again."));
    }
    // Only upgraded nodes know what changes in this cluster.
    notes::print(&notes::of_installed_version(session).await?);
    print::line(&format!(
        "{all} run the new version. If everything works, run `pangolinctl upgrade finish`. To go back instead, \
         run `pangolinctl upgrade rollback` within 24 hours."
    ))
}

/// Starts an upgrade after a backup, or continues the current one.
async fn open(session: &Session, options: &Run, rollback: bool) -> Result<ClusterStatus, Failure> {
    let status = fetch_status(session).await?;
    // Also for an open upgrade, which is then the one to the previous version.
    if let Some(obstacle) = order::floor_obstacle(&status).filter(|_| !rollback) {
        return Err(Failure::new(obstacle));
    }
    match &status.upgrade {
        Some(open) if open.rollback == rollback => {
            print::remark("Continuing the interrupted upgrade.");
            return Ok(status);
        }
        Some(_) if !rollback => {
            return Err(Failure::new("a rollback is in progress")
                .hint("Complete it first: `pangolinctl upgrade rollback`."));
        }
        // Some nodes were upgraded by hand. The start of an upgrade records the versions for the rollback.
        None if rollback && versions::is_mixed(&status) => {
            session.send(PostUpgrade, &UpgradeAction::Start).await?;
        }
        None if rollback && versions::awaits_finish(&status) => {
            return Err(Failure::new("no upgrade is under way, so the previous version is unknown")
                .hint("Install it on one node yourself, then repeat this command for the others."));
        }
        _ => {}
    }
    if !rollback {
        let first = order::remaining_nodes(&status, None).first().copied();
        if let Some(obstacle) = order::obstacles(&status, first).first() {
            return Err(Failure::new(format!("the cluster is not ready for an upgrade: {obstacle}"))
                .hint("To see all problems, run `pangolinctl upgrade plan`."));
        }
        notes::print(&notes::of_this_version(session, &status).await?);
        match options.without_backup {
            true => print::remark("Starting without a backup (--without-backup)."),
            false => back_up(session).await?,
        }
    }
    let action = if rollback { UpgradeAction::Rollback } else { UpgradeAction::Start };
    session.send(PostUpgrade, &action).await?;
    fetch_status(session).await
}

/// Creates a backup of the state before the upgrade.
async fn back_up(session: &Session) -> Result<(), Failure> {
    let response = session.request(PutBackup, &(), &(), Some(BACKUP_TIMEOUT)).await;
    let answer = response.map_err(|failure| {
        Failure::new(format!("can't create a backup before the upgrade: {}", failure.message())).hint(
            "The upgrade was not started. Fix the problem, or start without a backup: --without-backup.",
        )
    })?;
    let backup: Backup = session.parse(&answer)?;
    print::remark(&format!(
        "Created the backup {} (revision {}) before the upgrade.",
        backup.name, backup.revision
    ));
    Ok(())
}

pub(super) async fn fetch_status(session: &Session) -> Result<ClusterStatus, Failure> {
    session.parse(&session.call(GetStatus).await?)
}

struct Upgrade<'a> {
    session: &'a Session,
    options: &'a Run,
    rollback: bool,
}

impl Upgrade<'_> {
    /// Handles each remaining node once, and returns the status at the end.
    async fn upgrade_all(&self, mut status: ClusterStatus) -> Result<ClusterStatus, Failure> {
        let mut target = versions::find_target(&status);
        let mut handled = Vec::new();
        loop {
            let remaining = order::remaining_nodes(&status, target.as_ref());
            let Some(id) = remaining.into_iter().find(|id| !handled.contains(id)) else { break };
            let node = find(&status, id)?;
            let done = match versions::choose_task(&status, node, target.as_ref()) {
                Task::Skip => self.skip_node(&status, node).await,
                Task::Replace(expected) => self.upgrade_node(id, expected.as_ref()).await,
            };
            match done {
                Ok(node) => target = target.or_else(|| Some(Target::of(&node))),
                Err(failure) => return Err(self.stop(id, &order::name(&status, id), failure).await),
            }
            handled.push(id);
            status = fetch_status(self.session).await?;
        }
        // These have joined after the start, or were changed by hand a moment ago.
        if let Some(Target { version, .. }) = &target {
            for node in status.nodes.iter().filter(|node| node.version != *version) {
                self.report(
                    node,
                    &format!("runs version {}: install {version} there yourself", node.version),
                );
            }
        }
        Ok(status)
    }

    /// Records a node that already runs the right version as done.
    async fn skip_node(&self, status: &ClusterStatus, node: &NodeStatus) -> Result<NodeStatus, Failure> {
        if let DrainEnd::Restore(admin) = order::decide_drain_end(status, node.id) {
            self.session.send(PostNode(node.id), &UpdateNode { admin }).await?;
        }
        self.session.send(PostUpgrade, &UpgradeAction::Done { node_id: node.id }).await?;
        self.report(node, &format!("skipped, because it already runs version {}", node.version));
        Ok(node.clone())
    }

    /// Returns the node to service if it works, and adds the next steps to the failure.
    async fn stop(&self, id: NodeId, name: &str, mut failure: Failure) -> Failure {
        let mut end = None;
        let timeout = RECOVERY_TIMEOUT.min(self.options.node_timeout);
        // After a timeout, `end` contains the reason.
        let _ = self
            .wait_until(timeout, "it works again", |status| {
                end = Some(order::decide_drain_end(status, id));
                !matches!(end, Some(DrainEnd::Keep(_)))
            })
            .await;
        let unknown = format!("If node {name} is still drained, run `pangolinctl node undrain {name}`.");
        match end {
            Some(DrainEnd::NotDrained) => {}
            Some(DrainEnd::Keep(problem)) => {
                failure = failure.and_hint(&format!("Node {name} stays drained, because it {problem}."));
            }
            Some(DrainEnd::Restore(admin)) => {
                let is_back = self.session.send(PostNode(id), &UpdateNode { admin }).await.is_ok();
                let sentence = if is_back { format!("Node {name} is back in service.") } else { unknown };
                failure = failure.and_hint(&sentence);
            }
            None => failure = failure.and_hint(&unknown),
        }
        let again = match self.rollback {
            true => "`pangolinctl upgrade rollback`",
            false => "`pangolinctl upgrade run`, or go back with `pangolinctl upgrade rollback`",
        };
        failure.and_hint(&format!(
            "The upgrade has stopped; the cluster keeps running. Fix the problem, then continue with {again}. To see the \
             progress: `pangolinctl upgrade plan`."
        ))
    }

    /// Replaces the program of a node, and returns the node's new status.
    async fn upgrade_node(
        &self,
        id: NodeId,
        expected: Option<&ExpectedVersion>,
    ) -> Result<NodeStatus, Failure> {
        let status = self.wait_for_other_nodes(id).await?;
        let node = find(&status, id)?.clone();
        self.report(&node, "starting");
        if !order::has_spare(&status, id) && !self.options.without_spare {
            return Err(Failure::new(format!(
                "the cluster would accept no changes while node {} restarts: {}. To continue anyway, add \
                 --without-spare",
                node.name, status.quorum.summary
            )));
        }
        self.session.send(PostUpgrade, &UpgradeAction::Begin { node_id: id }).await?;
        self.transfer_leadership(id, &status).await?;
        self.drain(&node).await?;
        if let Err(failure) = self.run_hooks(&node).await {
            // Otherwise, a command that never works for this node would block both the upgrade and the rollback.
            if !expected.is_some_and(|expected| expected.accepts(&node.version)) {
                return Err(failure);
            }
            let advice =
                format!("continuing, because it runs version {}. Check which one is installed", node.version);
            self.report(&node, &format!("{}; {advice}", failure.message()));
        }
        let upgraded = self.wait_until_ready(&node, expected).await?;
        self.restore(&node).await?;
        self.wait_for_tunnels(&node, &status).await?;
        self.session.send(PostUpgrade, &UpgradeAction::Done { node_id: id }).await?;
        Ok(upgraded)
    }

    /// Waits until a node can be upgraded. After the upgrade of the previous node, the others might be behind, or an
    /// election might be in progress.
    async fn wait_for_other_nodes(&self, id: NodeId) -> Result<ClusterStatus, Failure> {
        let mut obstacle = None;
        let result = self
            .wait_until(CLUSTER_TIMEOUT, "the other nodes are ready", |status| {
                obstacle = order::obstacles(status, Some(id)).into_iter().next();
                obstacle.is_none()
            })
            .await;
        result.map_err(|failure| match obstacle {
            Some(obstacle) => Failure::new(format!("node {id} can't be upgraded now: {obstacle}")),
            None => failure,
        })
    }

    /// Transfers the leadership away from the node, so that its restart causes no election.
    async fn transfer_leadership(&self, id: NodeId, status: &ClusterStatus) -> Result<(), Failure> {
        let leads =
            |status: &ClusterStatus| status.leader.as_ref().is_some_and(|leader| leader.node_id == id);
        if !leads(status) || status.quorum.voters < 2 {
            return Ok(());
        }
        self.session.send(PostLeaderTransfer, &TransferLeader { to: None }).await?;
        self.wait_until(CLUSTER_TIMEOUT, "another node leads", |status| {
            status.leader.as_ref().is_some_and(|leader| leader.node_id != id && leader.since.is_some())
        })
        .await?;
        Ok(())
    }

    /// Removes the node from DNS answers and moves its sites, then waits for clients to use other nodes.
    async fn drain(&self, node: &NodeStatus) -> Result<(), Failure> {
        let id = node.id;
        let drained = UpdateNode { admin: AdminState::Drained };
        self.session.send(PostNode(id), &drained).await?;
        self.wait_until(CLUSTER_TIMEOUT, "its sites have moved", |status| {
            let others = status.nodes.iter().any(|other| {
                other.id != id && other.verdict == NodeHealth::Up && other.admin == AdminState::Active
            });
            !others || status.sites.iter().all(|site| site.home != Some(id))
        })
        .await?;
        let time = match self.options.drain_time {
            Some(time) => time,
            None => {
                let cached =
                    super::dns_providers::wait_until_removed(self.session, id, self.options.node_timeout)
                        .await?;
                let settings: Settings = self.session.parse(&self.session.call(GetSettings).await?)?;
                Duration::from_secs(u64::from(settings.ttl)).max(cached)
            }
        };
        self.report(
            node,
            &format!("drained; waiting {} s for its clients to switch to other nodes", time.as_secs_f32()),
        );
        sleep(time).await;
        Ok(())
    }

    async fn run_hooks(&self, node: &NodeStatus) -> Result<(), Failure> {
        self.hook("--replace", &self.options.replace, node).await?;
        if let Some(restart) = &self.options.restart {
            self.hook("--restart", restart, node).await?;
        }
        Ok(())
    }

    async fn hook(&self, option: &str, command: &str, node: &NodeStatus) -> Result<(), Failure> {
        self.report(node, &format!("running {option}"));
        let status = Command::new("sh")
            .arg("-c")
            .arg(command)
            .env("PANGOLIN_ACTION", if self.rollback { "rollback" } else { "upgrade" })
            .env("PANGOLIN_NODE", node.name.as_str())
            .env("PANGOLIN_NODE_ID", node.id.to_string())
            .env("PANGOLIN_NODE_ADDRESS", node.address.ip().to_string())
            .env("PANGOLIN_FROM_VERSION", &node.version)
            .stdin(Stdio::null())
            .status()
            .await
            .map_err(|error| Failure::new(format!("can't run {option} of node {}: {error}", node.name)))?;
        if status.success() {
            return Ok(());
        }
        Err(Failure::new(format!("{option} of node {} has failed ({status})", node.name)))
    }

    /// Waits until the node can return to service, and returns its status.
    async fn wait_until_ready(
        &self,
        before: &NodeStatus,
        expected: Option<&ExpectedVersion>,
    ) -> Result<NodeStatus, Failure> {
        // A package manager does not restart a node that already has the version.
        let needs_restart = expected.is_some_and(|expected| !expected.accepts(&before.version));
        let delay = if needs_restart { Duration::ZERO } else { RESTART_DELAY.min(self.options.node_timeout) };
        let start = Instant::now();
        let mut is_same_process = false;
        let mut failed_check = None;
        let mut last_reason = String::new();
        let timeout = self.options.node_timeout.saturating_add(delay);
        let result = self
            .wait_until(timeout, "it runs the right version, is up to date and accepts clients", |status| {
                let awaits_restart = needs_restart || start.elapsed() < delay;
                is_same_process = before.started_at.is_some()
                    && find(status, before.id).is_ok_and(|node| node.started_at == before.started_at);
                match order::check_readiness(status, before, expected, awaits_restart) {
                    Readiness::Ready => return true,
                    Readiness::Waiting(reason) => last_reason = reason,
                    Readiness::Failed(reason) => failed_check = Some(reason),
                }
                failed_check.is_some()
            })
            .await;
        let failed = |what: &str| Failure::new(format!("node {}: {what}", before.name));
        if let Some(reason) = failed_check {
            return Err(failed(&reason));
        }
        let status = result.map_err(|failure| {
            let failure = match last_reason.as_str() {
                "" => failed(failure.message()),
                reason => failed(&format!("{}: {reason}", failure.message())),
            };
            if is_same_process && needs_restart { failure.hint(NOT_RESTARTED) } else { failure }
        })?;
        let now = find(&status, before.id)?;
        let what = if is_same_process { "not restarted, and continues" } else { "back" };
        self.report(
            now,
            &format!("{what} with version {}, feature level {}", now.version, now.feature_level),
        );
        Ok(now.clone())
    }

    /// Waits until the sites of the node have their tunnels again, so that the next upgrade does not interrupt the last one.
    /// Connectors reconnect automatically; a missing one does not stop the upgrade.
    async fn wait_for_tunnels(&self, node: &NodeStatus, before: &ClusterStatus) -> Result<(), Failure> {
        let mut missing = Vec::new();
        let result = self
            .wait_until(TUNNEL_TIMEOUT, "tunnels are back", |status| {
                missing = order::missing_tunnels(before, status, node.id);
                missing.is_empty()
            })
            .await;
        if result.is_err() {
            let sites = if missing.is_empty() { "its sites".to_owned() } else { missing.join(", ") };
            self.report(node, &format!("continuing, although {sites} had more tunnels before"));
        }
        Ok(())
    }

    /// Restores the administrative state that the node had before its upgrade.
    async fn restore(&self, node: &NodeStatus) -> Result<(), Failure> {
        let status = fetch_status(self.session).await?;
        let admin = versions::find_record(&status, node.id).map_or(AdminState::Active, |record| record.admin);
        self.session.send(PostNode(node.id), &UpdateNode { admin }).await?;
        Ok(())
    }

    /// Requests the status until it meets a condition. Tolerates errors, because the responding node might be the one that
    /// restarts.
    async fn wait_until(
        &self,
        timeout: Duration,
        what: &str,
        mut condition: impl FnMut(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus, Failure> {
        let end = Instant::now() + timeout;
        loop {
            let last = match fetch_status(self.session).await {
                Ok(status) if status.partial.is_none() && condition(&status) => return Ok(status),
                Ok(status) => status.partial.unwrap_or_default(),
                Err(failure) => failure.message().to_owned(),
            };
            if Instant::now() >= end {
                let last = if last.is_empty() { last } else { format!(" ({last})") };
                return Err(Failure::new(format!(
                    "timeout after {} s, waited until {what}{last}",
                    timeout.as_secs()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn report(&self, node: &NodeStatus, what: &str) {
        print::remark(&format!("{} (id {}): {what}", node.name, node.id));
    }
}

fn find(status: &ClusterStatus, id: NodeId) -> Result<&NodeStatus, Failure> {
    let node = status.nodes.iter().find(|node| node.id == id);
    node.ok_or_else(|| Failure::new(format!("node {id} is no longer in the cluster")))
}
