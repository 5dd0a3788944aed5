//! `pangolinctl leader`, `pangolinctl leave` and `pangolinctl disband`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use pangolin_core::Slug;
use pangolin_wire::{
    ClusterStatus, Disband, Leave, TransferLeader, TransferredLeader,
    endpoints::{GetStatus, PostDisband, PostLeaderTransfer, PostLeave},
};

use crate::{
    args::Rest, confirm::Confirmation, delegation::NodeRecords, failure::Failure, local, names, print,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Transfer the leadership to another node
    Transfer {
        /// Id or name of the node [default: the best one]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let Verb::Transfer { to } = verb;
    let to = match to {
        Some(text) => Some(names::node(session, &text).await?),
        None => None,
    };
    let mut answer = session.send(PostLeaderTransfer, &TransferLeader { to }).await?;
    if !session.is_json() {
        let leader: TransferredLeader = session.parse(&answer)?;
        let name_of = names::of_nodes(session).await;
        answer.message = format!("node {} leads", name_of(leader.node_id));
    }
    session.done(&answer)
}

/// Options of `pangolinctl leave`.
#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    /// Id or name of the node [default: this host's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Configuration file of this host's node, if it does not run [default: /etc/pangolin/pangolin.toml]
    #[arg(long, value_name = "FILE", conflicts_with = "node")]
    config: Option<PathBuf>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) async fn leave(session: &Session, args: &LeaveArgs) -> Result<(), Failure> {
    let LeaveArgs { node, config, confirmation } = args;
    let node_id = match node {
        Some(text) => Some(names::node(session, text).await?),
        None => match session.call(GetStatus).await {
            Ok(answer) => {
                let status: ClusterStatus = session.parse(&answer)?;
                if status.nodes.len() == 1 {
                    return leave_last(session, &status, confirmation).await;
                }
                None
            }
            // A script that removes a node must not end a cluster because the node does not run.
            Err(failure) if failure.is_unreachable() => {
                return if session.is_local() && confirmation.is_possible() {
                    leave_stopped(session, config.as_deref(), confirmation)
                } else {
                    Err(failure)
                };
            }
            Err(_) => None,
        },
    };
    confirmation.ask(&format!("remove {} from the cluster", node.as_deref().unwrap_or("this node")))?;
    let records = NodeRecords::of(session, node_id).await;
    session.done(&session.send(PostLeave, &Leave { node_id }).await?).inspect(|()| records.print_removed())
}

/// Ends the cluster of a single node, which then moves its state to another directory.
async fn leave_last(
    session: &Session,
    status: &ClusterStatus,
    confirmation: &Confirmation,
) -> Result<(), Failure> {
    let cluster = &status.name;
    let node = &status.nodes[0].name;
    if !confirmation.is_possible() {
        let message =
            format!("{node} is the only node of the cluster {cluster}: if it leaves, the cluster ends");
        return Err(Failure::new(message).code("conflict").hint("To confirm, add --yes."));
    }
    confirmation.ask(&format!("end the cluster {cluster}, whose only node is {node}"))?;
    let records = NodeRecords::of(session, Some(status.nodes[0].id)).await;
    session.send(PostDisband, &Disband { cluster: cluster.clone() }).await?;
    session.done(&session.send(PostLeave, &Leave { node_id: None }).await?)?;
    if !session.is_json() {
        print::remark(
            "The node stops and keeps its state in a directory left-... of its state directory. To use the host again, run \
             `pangolinctl join TOKEN` or `pangolinctl init`.",
        );
    }
    records.print_removed();
    Ok(())
}

/// Runs `pangolind leave` for a node that does not run. Returns only if it can't be started.
fn leave_stopped(
    session: &Session,
    config: Option<&Path>,
    confirmation: &Confirmation,
) -> Result<(), Failure> {
    let mut args = Vec::new();
    match config {
        Some(config) => args.extend(["--config".into(), config.into()]),
        None => args.extend(["--socket".into(), session.endpoint().into()]),
    }
    if confirmation.is_given() {
        args.push("--yes".into());
    }
    local::pangolind("leave", &Rest { args })
}

/// Removes all other nodes. `typed` must be the name of the cluster.
pub(crate) async fn disband(session: &Session, typed: String) -> Result<(), Failure> {
    let Ok(cluster) = typed.parse::<Slug>() else {
        let status: ClusterStatus = session.parse(&session.call(GetStatus).await?)?;
        let name = status.name;
        return Err(Failure::usage(format!(
            "this is the cluster {name}, not {typed:?}: nothing was changed"
        ))
        .hint(format!("To remove all its other nodes, use --yes {name}.")));
    };
    let records = NodeRecords::of_others(session).await;
    session
        .done(&session.send(PostDisband, &Disband { cluster }).await?)
        .inspect(|()| records.print_removed())
}
