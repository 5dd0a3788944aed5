//! `pangolinctl status`.
//!
//! The headline, the applications and the states of the nodes come from one response, the list of problems. Roles, sites and
//! notes come from a second one, the status. If a node changes between the two, both are requested again.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use comfy_table::Cell;
use pangolin_core::{
    NodeId, Slug,
    explain::problems::summary::{NodeEntry, NodeState},
    model::record::{AdminState, NodeHealth, NodeRole},
    values::CollectMap,
};
use pangolin_wire::{
    ClientResponse, ClusterStatus, Issuer, NodeStatus, ProblemList, RaftPart, SiteStatus,
    endpoints::{GetInternalIssuer, GetProblems, GetStatus},
};

use crate::{
    failure::Failure,
    floating, legacy,
    print::{self, cell, list, or_dash, state},
    problems, service,
    session::Session,
};

/// Pause between two requests with `--watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// Most problems that the status shows.
const PROBLEMS_SHOWN: usize = 20;
/// How often both responses are requested again if they differ.
const REPEATS_MAX: usize = 3;
/// Pause before that. A large cluster uses a list of problems for half a second.
const REPEAT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl status              problems first, then applications, nodes and sites
  pangolinctl status --watch      the same, updated every second
  pangolinctl status --details    also the internals of the cluster")]
pub(crate) struct Status {
    /// The same as --output json
    #[arg(long)]
    json: bool,
    /// Update the output every second until you press Ctrl-C
    #[arg(long, short)]
    watch: bool,
    /// Also show internals: IDs, terms, revisions, and where each tunnel ends
    #[arg(long)]
    details: bool,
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

/// Returns the status and the problems, if possible with the same states of the nodes.
async fn request_both(session: &Session) -> Result<(ClientResponse, ClientResponse), Failure> {
    let mut repeats = 0;
    loop {
        let status = session.call(GetStatus).await?;
        let problems = session.call(GetProblems).await?;
        // JSON output also passes on responses that this version can't read.
        let list = session.parse_exact::<ProblemList>(&problems).ok();
        let known = session.parse_exact::<ClusterStatus>(&status).ok();
        if repeats == REPEATS_MAX || known.is_none_or(|known| agree(&known.nodes, entries(list.as_ref()))) {
            return Ok((status, problems));
        }
        repeats += 1;
        tokio::time::sleep(REPEAT_PAUSE).await;
    }
}

/// Returns the nodes that the headline counts.
fn entries(list: Option<&ProblemList>) -> &[NodeEntry] {
    list.and_then(|list| list.nodes.as_ref()).map(|nodes| nodes.states.as_slice()).unwrap_or_default()
}

/// Returns whether both responses describe the same nodes in the same states.
fn agree(nodes: &[NodeStatus], entries: &[NodeEntry]) -> bool {
    let is_same = |(node, entry): (&NodeStatus, &NodeEntry)| {
        node.id == entry.node_id
            && node.state.as_ref().is_none_or(|state| *state == entry.state)
            && node.admin == entry.admin
            && matches!(node.raft, RaftPart::Leader | RaftPart::Voter) == entry.votes
    };
    entries.is_empty() || (nodes.len() == entries.len() && nodes.iter().zip(entries).all(is_same))
}

async fn fetch(session: &Session, args: &Status) -> Result<String, Failure> {
    let (mut answer, problems) = request_both(session).await?;
    if session.is_json() || args.json {
        if let Some(status) = answer.data.as_object_mut() {
            for field in ["summary", "problems", "problemCount", "applications", "applicationCount"] {
                status.insert(field.to_owned(), problems.data[field].clone());
            }
        }
        let pretty = !args.watch;
        return Ok(if pretty { format!("{:#}", answer.data) } else { answer.data.to_string() });
    }
    let (Ok(status), Ok(problems)) = (session.parse(&answer), session.parse_exact(&problems)) else {
        return Ok(crate::session::unknown_values(&answer));
    };
    let floating = floating::section(session).await.map(floating::short_table);
    Ok(human(&status, &problems, floating, args.details))
}

fn human(status: &ClusterStatus, list: &ProblemList, floating: Option<String>, details: bool) -> String {
    let names: BTreeMap<NodeId, &Slug> = status.nodes.iter().map(|node| (node.id, &node.name)).collect_map();
    let name = |id: &NodeId| names.get(id).map_or_else(|| id.to_string(), ToString::to_string);
    let entries = entries(Some(list));
    let mut parts = vec![problems::head(list, PROBLEMS_SHOWN)];
    parts.extend(problems::applications(list));
    parts.extend(crate::pending::section(&status.deadlines));
    let mut notes = status.notes.as_ref().unwrap_or(&status.remarks).clone();
    if !details && print::on_terminal() {
        notes.retain(|note| !legacy::repeats_tolerance(note));
    }
    if details {
        parts.push(internals(status, &name));
    } else {
        notes.extend(upgrade_note(status).map(str::to_owned));
    }
    parts.push(if details { node_details(status, entries, &name) } else { nodes(status, entries) });
    parts.extend(floating);
    if !status.sites.is_empty() {
        parts.push(if details { site_details(&status.sites, &name) } else { sites(&status.sites, &name) });
    }
    parts.extend(status.databases.iter().map(crate::database::show::section));
    let services = status
        .services
        .iter()
        .map(|connection| format!("{:<8}  {}", connection.service, service::summary(connection)));
    let lines: Vec<String> = services.chain(notes.iter().map(|note| format!("- {note}"))).collect();
    parts.extend((!lines.is_empty()).then(|| lines.join("\n")));
    parts.join("\n\n")
}

fn internals(status: &ClusterStatus, name: &dyn Fn(&NodeId) -> String) -> String {
    let leader = status.leader.as_ref().map_or_else(
        || "none: an election is in progress, or there is no quorum".to_owned(),
        |leader| {
            let since =
                leader.since.map(|since| format!(", since {}", print::moment(since))).unwrap_or_default();
            format!("{} (node {}), term {}{since}", name(&leader.node_id), leader.node_id, leader.term)
        },
    );
    print::pairs([
        ("cluster", format!("{} ({})", status.name, status.cluster_id)),
        ("zone", format!("{}, control host {}", status.zone, status.control_host)),
        ("leader", leader),
        ("quorum", status.quorum.summary.clone()),
        ("revision", status.revision.to_string()),
        ("level", level(status)),
    ])
}

fn level(status: &ClusterStatus) -> String {
    let level = status.feature_level;
    match upgrade_note(status) {
        Some(note) => format!("{level}; all nodes support {}; {note}", status.common_level),
        None => level.to_string(),
    }
}

/// Returns a note if an upgrade is not finished.
fn upgrade_note(status: &ClusterStatus) -> Option<&'static str> {
    match &status.upgrade {
        Some(upgrade) if upgrade.rollback => Some("a rollback is in progress (`upgrade plan`)"),
        Some(_) => Some("an upgrade is in progress (`upgrade plan`)"),
        None if status.common_level > status.feature_level => {
            Some("the features of the new version are not enabled yet (`upgrade plan`)")
        }
        None => None,
    }
}

/// Returns the state of a node in the words of the API.
fn node_state<'a>(status: &ClusterStatus, node: &'a NodeStatus, entry: Option<&'a NodeEntry>) -> &'a str {
    let known = entry.map(|entry| entry.state.as_str()).or(node.state.as_deref());
    // Without a leader, nobody records that a node is down.
    let is_lost = status.partial.is_some() && node.seen_by.is_empty() && node.applied.is_none();
    let derived = match node.verdict {
        _ if is_lost => NodeState::NotResponding,
        NodeHealth::Up => NodeState::Up,
        NodeHealth::Down => NodeState::Down,
    };
    known.unwrap_or(derived.as_str())
}

/// Returns the state of a node, and its part in Raft in the words of `part_name`.
fn node_cells(
    status: &ClusterStatus,
    entries: &[NodeEntry],
    node: &NodeStatus,
    part_name: fn(RaftPart) -> &'static str,
) -> (Cell, Cell) {
    let entry = entries.iter().find(|entry| entry.node_id == node.id);
    let word = node_state(status, node, entry);
    let known = NodeState::from_name(word);
    let admin = entry.map_or(node.admin, |entry| entry.admin);
    let suffix = match admin {
        AdminState::Active => "",
        AdminState::Drained => ", drained",
        AdminState::Leaving => ", leaving",
    };
    let word = format!("{word}{suffix}");
    let is_lost = matches!(known, Some(NodeState::NotResponding | NodeState::ShutDown | NodeState::Down));
    let has_quorum = status.quorum.voters_up > status.quorum.voters / 2;
    let part =
        if node.raft == RaftPart::Leader && (is_lost || !has_quorum) { RaftPart::Voter } else { node.raft };
    let raft = match node.role {
        NodeRole::Data => part_name(part).to_owned(),
        NodeRole::Witness => format!("{} (witness)", part_name(part)),
    };
    let raft = if part == RaftPart::Leader { state(raft, true) } else { cell(raft) };
    let is_planned = known.is_some_and(|known| known.is_transition() || known == NodeState::ShutDown);
    let is_well = known == Some(NodeState::Up) && admin == AdminState::Active;
    (if is_planned { cell(word) } else { state(word, is_well) }, raft)
}

fn nodes(status: &ClusterStatus, entries: &[NodeEntry]) -> String {
    let part_name: fn(RaftPart) -> &'static str =
        if print::on_terminal() { RaftPart::label } else { RaftPart::as_str };
    let rows = status.nodes.iter().map(|node| {
        let (state, raft) = node_cells(status, entries, node, part_name);
        [cell(&node.name), state, raft, cell(node.address.ip()), cell(&node.version)]
    });
    print::table(["NODE", "STATE", "ROLE", "ADDRESS", "VERSION"], rows)
}

fn node_details(status: &ClusterStatus, entries: &[NodeEntry], name: &dyn Fn(&NodeId) -> String) -> String {
    let headings = ["ID", "NODE", "STATE", "RAFT", "ADDRESS", "VERSION", "APPLIED", "LAG", "SEEN BY"];
    let rows = status.nodes.iter().map(|node| {
        let (state, raft) = node_cells(status, entries, node, RaftPart::as_str);
        [
            cell(node.id),
            cell(&node.name),
            state,
            raft,
            cell(node.address),
            cell(&node.version),
            cell(or_dash(node.applied)),
            cell(or_dash(node.lag)),
            cell(names(&node.seen_by, name)),
        ]
    });
    print::table(headings, rows)
}

fn names(ids: &[NodeId], name: &dyn Fn(&NodeId) -> String) -> String {
    list(&ids.iter().map(name).collect::<Vec<_>>())
}

fn site_state(site: &SiteStatus) -> Cell {
    match (site.local, site.tunnels.is_empty()) {
        _ if site.disabled => cell("disabled"),
        (true, _) => state("local", true),
        (false, true) => state("offline", false),
        (false, false) => state("online", true),
    }
}

fn sites(sites: &[SiteStatus], name: &dyn Fn(&NodeId) -> String) -> String {
    let rows = sites.iter().map(|site| {
        [
            cell(format!("{}/{}", site.org_id, site.nice_id)),
            site_state(site),
            cell(names(&site.tunnels, name)),
        ]
    });
    print::table(["SITE", "STATE", "TUNNELS"], rows)
}

fn site_details(sites: &[SiteStatus], name: &dyn Fn(&NodeId) -> String) -> String {
    let rows = sites.iter().map(|site| {
        [
            cell(site.site_id),
            cell(format!("{}/{}", site.org_id, site.nice_id)),
            site_state(site),
            cell(or_dash(site.home.as_ref().map(name))),
            cell(names(&site.standbys, name)),
            cell(names(&site.tunnels, name)),
            cell(or_dash(site.socket.as_ref().map(name))),
        ]
    });
    print::table(["ID", "SITE", "STATE", "HOME", "STANDBYS", "TUNNELS", "SOCKET"], rows)
}

#[test]
fn responses_from_different_moments_are_detected() {
    use serde_json::{from_value, json};

    let node = json!({
        "id": 1, "name": "n1", "role": "data", "raft": "learner", "verdict": "down", "state": "joining",
        "admin": "active", "address": "192.0.2.1:7420", "version": "1", "lag": 0, "seenBy": [],
    });
    let nodes: [NodeStatus; 1] = [from_value(node).expect("a node")];
    let entry = NodeEntry {
        node_id: NodeId(1),
        name: nodes[0].name.clone(),
        state: "joining".to_owned(),
        admin: AdminState::Active,
        votes: false,
    };
    for (entries, expected) in [
        (vec![], true),
        (vec![entry.clone()], true),
        (vec![NodeEntry { state: "up".to_owned(), ..entry.clone() }], false),
        (vec![NodeEntry { votes: true, ..entry.clone() }], false),
        (vec![NodeEntry { admin: AdminState::Leaving, ..entry.clone() }], false),
        (vec![NodeEntry { node_id: NodeId(2), ..entry.clone() }], false),
        (vec![entry.clone(), entry], false),
    ] {
        assert_eq!(agree(&nodes, &entries), expected, "{entries:?}");
    }
}
