//! `pangolinctl upgrade`: upgrades all nodes, one after the other, without an interruption.

mod dns_providers;
mod notes;
mod order;
mod run;
mod versions;

use std::time::Duration;

use clap::{Args, Subcommand};
use pangolin_core::{
    NodeId,
    model::record::{NodeHealth, UpgradeStep},
};
use pangolin_wire::{
    ClusterStatus, RaftPart, UpgradeAction,
    endpoints::{GetStatus, PostUpgrade},
};
use serde_json::json;

use crate::{
    args::duration,
    failure::Failure,
    print::{self, cell, or_dash, state},
    session::Session,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl upgrade plan                          show the versions, and what blocks an upgrade
  pangolinctl upgrade run --replace ./install.sh    run your script for one node after the other
  pangolinctl upgrade finish                        enable the new features, and rule out a rollback")]
pub(crate) enum Verb {
    /// Show versions, feature levels, the next steps of `run`, and problems that block it
    Plan,
    /// Upgrade all nodes, one after the other, the leader last. Continues an interrupted upgrade, and skips nodes that already run
    /// the new version
    Run(Run),
    /// Return the upgraded nodes to the previous version. This is possible until `finish`
    Rollback(Run),
    /// Finish the upgrade and enable the new features. Afterwards, a rollback is not possible
    Finish,
}

/// How nodes are upgraded.
#[derive(Debug, Args)]
#[command(after_help = HOOKS)]
pub(crate) struct Run {
    /// Command that installs the new version on one node. It runs on this host with `sh -c`, once for each node
    #[arg(long, value_name = "COMMAND", env = "PANGOLIN_UPGRADE_REPLACE")]
    pub(crate) replace: String,
    /// Command that restarts the node, if the --replace command does not
    #[arg(long, value_name = "COMMAND", env = "PANGOLIN_UPGRADE_RESTART")]
    pub(crate) restart: Option<String>,
    /// Time that clients have to switch from a drained node to another [default: the TTL of the DNS records]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) drain_time: Option<Duration>,
    /// Maximum time until an upgraded node is back in service
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration)]
    pub(crate) node_timeout: Duration,
    /// Start without a backup, for example if no backup can be created
    #[arg(long)]
    pub(crate) without_backup: bool,
    /// Continue even if the cluster has no spare voter. It accepts no changes while a node restarts
    #[arg(long)]
    pub(crate) without_spare: bool,
}

const HOOKS: &str = "\
The commands get these environment variables:
  PANGOLIN_ACTION        upgrade or rollback
  PANGOLIN_NODE          short name of the node
  PANGOLIN_NODE_ID       id of the node
  PANGOLIN_NODE_ADDRESS  peer address of the node, without port
  PANGOLIN_FROM_VERSION  current version of the node
After an interruption, the commands of a node run again, so it must be safe to repeat them. Example with
the Debian package, which also restarts the node:
  --replace 'ssh root@$PANGOLIN_NODE_ADDRESS \"cat > new.deb && apt-get install -y ./new.deb\" < PACKAGE.deb'";

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Plan => plan(session).await,
        Verb::Run(options) => run::run(session, &options, false).await,
        Verb::Rollback(options) => run::run(session, &options, true).await,
        Verb::Finish => finish(session).await,
    }
}

async fn finish(session: &Session) -> Result<(), Failure> {
    notes::print(&notes::of_installed_version(session).await?);
    let failure = match session.send(PostUpgrade, &UpgradeAction::Finish).await {
        Ok(answer) => return session.done(&answer),
        Err(failure) if failure.is_temporary() => return Err(failure),
        Err(failure) => failure,
    };
    let Ok(ClusterStatus { upgrade: Some(upgrade), .. }) = run::fetch_status(session).await else {
        return Err(failure);
    };
    if upgrade.nodes.iter().all(|node| node.step == UpgradeStep::Done) {
        return Err(failure);
    }
    let verb = if upgrade.rollback { "rollback" } else { "run" };
    Err(failure.and_hint(&format!(
        "Repeat `pangolinctl upgrade {verb}` first. It skips the nodes on which you have installed the version yourself."
    )))
}

async fn plan(session: &Session) -> Result<(), Failure> {
    let mut answer = session.call(GetStatus).await?;
    let status: ClusterStatus = session.parse(&answer)?;
    let remaining = order::remaining_nodes(&status, versions::find_target(&status).as_ref());
    let notes = notes::of_this_version(session, &status).await?;
    answer.data["plan"] = json!({
        "notes": notes,
        "next": remaining.iter().map(|id| order::name(&status, *id)).collect::<Vec<_>>(),
        "obstacles": order::obstacles(&status, remaining.first().copied()),
    });
    session.show(&answer, |status: ClusterStatus| {
        notes.iter().fold(describe(&status), |text, note| text + "\nNote: " + note)
    })
}

fn describe(status: &ClusterStatus) -> String {
    let step = |id: NodeId| versions::find_step(status, id).map(print::word);
    let rows = status.nodes.iter().map(|node| {
        [
            cell(node.id),
            cell(&node.name),
            state(print::word(node.verdict), node.verdict == NodeHealth::Up),
            state(node.raft.as_str(), node.raft != RaftPart::None),
            cell(&node.version),
            cell(node.feature_level),
            cell(or_dash(node.lag)),
            cell(or_dash(step(node.id))),
        ]
    });
    let headings = ["ID", "NODE", "STATE", "RAFT", "VERSION", "LEVEL", "LAG", "UPGRADE"];
    let mut text = print::table(headings, rows);
    text.push_str("\n\n");
    text.push_str(&levels(status));
    match &status.upgrade {
        None if versions::is_mixed(status) => text.push_str("\nThe nodes have different versions. To upgrade the others: `pangolinctl upgrade run`."),
        None => text.push_str("\nAll nodes run the same version. When you have a later one, install it with `pangolinctl upgrade run`."),
        Some(upgrade) => {
            let what = if upgrade.rollback { "Rollback" } else { "Upgrade" };
            text.push_str(&format!(
                "\n{what} in progress since {} ({}).",
                print::moment(upgrade.started_at),
                upgrade.cause
            ));
        }
    }
    let target = versions::find_target(status);
    let remaining = order::remaining_nodes(status, target.as_ref());
    let names: Vec<String> = remaining.iter().map(|id| order::name(status, *id)).collect();
    if names.is_empty() {
        text.push_str("\nAll nodes are done. To finish the upgrade: `pangolinctl upgrade finish`.");
    } else {
        let label =
            if status.upgrade.is_some() { "Next nodes, one after the other" } else { "Its order would be" };
        text.push_str(&format!(
            "\n{label}: {}. Each node is drained, upgraded, restarted and returned to \
             service before the next one.",
            names.join(", ")
        ));
        match &target {
            Some(target) => {
                text.push_str(&format!("\nNodes that already run version {} are skipped.", target.version));
            }
            None if versions::is_mixed(status) => {
                text.push_str("\nNodes that already run the new version are skipped.");
            }
            None => {}
        }
    }
    for problem in order::obstacles(status, remaining.first().copied()) {
        text.push_str(&format!("\nProblem: {problem}"));
    }
    text
}

fn levels(status: &ClusterStatus) -> String {
    let level = status.feature_level;
    let common = status.common_level;
    if common > level {
        return format!(
            "Feature level {level}; all nodes support {common}. To raise it, run `pangolinctl upgrade finish`; after \
             that, a rollback is not possible. Otherwise, it is raised 24 hours after the last node was upgraded."
        );
    }
    format!("Feature level {level}, the highest that all nodes support.")
}
