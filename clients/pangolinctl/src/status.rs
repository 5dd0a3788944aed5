//! `pangolinctl status`.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use pangolin_core::{
    NodeId, Slug,
    record::{AdminState, NodeHealth, NodeRole},
};
use pangolin_wire::{
    ClusterStatus, Issuer, NodeStatus, RaftPart, SiteStatus,
    endpoints::{GetInternalIssuer, GetStatus},
};

use crate::{
    failure::Failure,
    print::{self, cell, list, or_dash, state},
    service,
    session::Session,
};

/// Pause between two requests with `--watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// The same as --output json
    #[arg(long)]
    json: bool,
    /// Update the output every second until you press Ctrl-C
    #[arg(long, short)]
    watch: bool,
}

pub(crate) async fn run(session: &Session, args: &Status) -> Result<(), Failure> {
    if !args.watch {
        return print::line(&fetch(session, args).await?);
    }
    let mut last = String::new();
    loop {
        let text = match fetch(session, args).await {
            Ok(text) => text,
            Err(failure) if print::on_terminal() => format!("{}\nTrying again …", failure.message()),
            Err(failure) => {
                print::remark(failure.message());
                last.clone()
            }
        };
        if print::on_terminal() {
            print::screen(&text)?;
        } else if text != last {
            print::line(&text)?;
        }
        last = text;
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// Prints the CA certificate of the internal issuer, for browsers, curl and connectors.
pub(crate) async fn issuer(session: &Session) -> Result<(), Failure> {
    let answer = session.call(GetInternalIssuer).await?;
    session.show_document(&answer, |issuer: Issuer| issuer.pem)
}

async fn fetch(session: &Session, args: &Status) -> Result<String, Failure> {
    let answer = session.call(GetStatus).await?;
    if session.is_json() || args.json {
        let pretty = !args.watch;
        return Ok(if pretty { format!("{:#}", answer.data) } else { answer.data.to_string() });
    }
    Ok(human(&session.parse(&answer)?))
}

fn human(status: &ClusterStatus) -> String {
    let names: BTreeMap<NodeId, &Slug> = status.nodes.iter().map(|node| (node.id, &node.name)).collect();
    let name = |id: &NodeId| names.get(id).map_or_else(|| id.to_string(), ToString::to_string);
    let leader = status.leader.as_ref().map_or_else(
        || "none: an election is in progress, or there is no quorum".to_owned(),
        |leader| {
            let since =
                leader.since.map(|since| format!(", since {}", print::moment(since))).unwrap_or_default();
            format!("{} (node {}), term {}{since}", name(&leader.node_id), leader.node_id, leader.term)
        },
    );
    let mut text = print::pairs([
        ("cluster", format!("{} ({})", status.name, status.cluster_id)),
        ("zone", format!("{}, control host {}", status.zone, status.control_host)),
        ("leader", leader),
        ("quorum", status.quorum.summary.clone()),
        ("revision", status.revision.to_string()),
        ("level", level(status)),
    ]);
    for connection in &status.services {
        text.push_str(&format!("\n{:<8}  {}", connection.service, service::summary(connection)));
    }
    if let Some(reason) = &status.partial {
        text = format!("This status is from one node only: {reason}\n\n{text}");
    }
    for remark in &status.remarks {
        text.push_str(&format!("\n- {remark}"));
    }
    text.push_str("\n\n");
    text.push_str(&nodes(&status.nodes, &name));
    if !status.sites.is_empty() {
        text.push_str("\n\n");
        text.push_str(&sites(&status.sites, &name));
    }
    text
}

fn level(status: &ClusterStatus) -> String {
    let level = status.feature_level;
    match &status.upgrade {
        Some(upgrade) if upgrade.rollback => format!("{level}; a rollback is in progress (`upgrade plan`)"),
        Some(_) => format!("{level}; an upgrade is in progress (`upgrade plan`)"),
        None if status.common_level > level => {
            format!("{level}; all nodes support {} (`upgrade plan`)", status.common_level)
        }
        None => level.to_string(),
    }
}

fn nodes(nodes: &[NodeStatus], name: &dyn Fn(&NodeId) -> String) -> String {
    let headings = ["ID", "NODE", "STATE", "RAFT", "ADDRESS", "VERSION", "APPLIED", "LAG", "SEEN BY"];
    let rows = nodes.iter().map(|node| {
        let good = node.verdict == NodeHealth::Up && node.admin == AdminState::Active;
        let mut word = print::word(node.verdict);
        match node.admin {
            AdminState::Active => {}
            AdminState::Drained => word.push_str(", drained"),
            AdminState::Leaving => word.push_str(", leaving"),
        }
        let raft = match node.role {
            NodeRole::Data => node.raft.as_str().to_owned(),
            NodeRole::Witness => format!("{} (witness)", node.raft.as_str()),
        };
        [
            cell(node.id),
            cell(&node.name),
            state(word, good),
            if node.raft == RaftPart::Leader { state(raft, true) } else { cell(raft) },
            cell(node.address),
            cell(&node.version),
            cell(or_dash(node.applied)),
            cell(or_dash(node.lag)),
            cell(list(&node.seen_by.iter().map(name).collect::<Vec<_>>())),
        ]
    });
    print::table(headings, rows)
}

fn sites(sites: &[SiteStatus], name: &dyn Fn(&NodeId) -> String) -> String {
    let rows = sites.iter().map(|site| {
        let names = |ids: &[NodeId]| list(&ids.iter().map(name).collect::<Vec<_>>());
        [
            cell(site.site_id),
            cell(format!("{}/{}", site.org_id, site.nice_id)),
            match (site.local, site.tunnels.is_empty()) {
                (true, _) => state("local", true),
                (false, true) => state("offline", false),
                (false, false) => state("online", true),
            },
            cell(or_dash(site.home.as_ref().map(name))),
            cell(names(&site.standbys)),
            cell(names(&site.tunnels)),
            cell(or_dash(site.socket.as_ref().map(name))),
        ]
    });
    print::table(["ID", "SITE", "STATE", "HOME", "STANDBYS", "TUNNELS", "SOCKET"], rows)
}
