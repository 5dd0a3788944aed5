//! `pangolinctl what-if`.

use std::time::Duration;

use clap::Args;
use pangolin_core::NodeId;
use pangolin_wire::{
    AffectedName, LossForecast, WhatIf,
    endpoints::{GetWhatIf, WhatIfQuery},
};

use crate::{failure::Failure, names, print, session::Session};

/// How long a command waits for the forecast before it acts without one.
const REMARK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl what-if                   every node, region, site and connector
  pangolinctl what-if n2                one node or site, with more names
  pangolinctl what-if region eu         all nodes with this node.region
  pangolinctl what-if connector home    the connector of a site, but not its network

The command changes nothing, and its exit code does not depend on what goes down.")]
pub(crate) struct Arguments {
    /// Node or site. Write node, region, site or connector before the name to select its kind
    #[arg(num_args = 0..=2, value_name = "LOSS")]
    loss: Vec<String>,
}

pub(crate) async fn run(session: &Session, args: &Arguments) -> Result<(), Failure> {
    let (kind, name) = match args.loss.as_slice() {
        [] => (None, None),
        [name] => (None, Some(name.trim().to_owned())),
        [kind, name, ..] => match kind.as_str() {
            "node" | "region" => (Some(kind.clone()), Some(name.trim().to_owned())),
            "site" | "connector" => (Some(kind.clone()), Some(names::site(session, name).await?.to_string())),
            _ => {
                return Err(Failure::usage(format!(
                    "invalid kind {kind:?}: use node, region, site or connector"
                )));
            }
        },
    };
    let is_overview = name.is_none();
    session.show(&session.query(GetWhatIf, &WhatIfQuery { name, kind }).await?, |found: WhatIf| {
        let tolerance = found.failure_tolerance;
        let limit = &found.limit;
        let remedy = if tolerance == 0 { limit.remedy.as_str() } else { "" };
        let first = format!("The failure tolerance is {tolerance}: {}. {remedy}", limit.reason);
        if is_overview { format!("{}\n\n{}", first.trim_end(), text(&found)) } else { text(&found) }
    })
}

/// Returns what goes down if a node is stopped after it was drained. None with JSON output.
pub(crate) async fn after_stop(session: &Session, node: NodeId) -> Option<String> {
    let introduction = match print::on_terminal() {
        true => {
            "It still answers DNS queries, votes and serves its local sites. If you also stop it, expect this:\n"
        }
        false => {
            "A drained node still answers DNS queries, votes and serves its local sites. This applies if you stop it:\n"
        }
    };
    forecast(session, "node", node, introduction).await
}

/// Prints to stderr what goes down if a node is removed.
pub(crate) async fn before_removal(session: &Session, node: NodeId) {
    if let Some(text) = forecast(session, "removal", node, "").await {
        print::remark(&text);
    }
}

/// A missing forecast does not stop the command.
async fn forecast(session: &Session, kind: &str, node: NodeId, introduction: &str) -> Option<String> {
    // With JSON, programs expect only errors and warnings on stderr.
    if session.is_json() {
        return None;
    }
    let query = WhatIfQuery { name: Some(node.to_string()), kind: Some(kind.to_owned()) };
    let response = tokio::time::timeout(REMARK_TIMEOUT, session.query(GetWhatIf, &query)).await.ok();
    let found = response.and_then(Result::ok).and_then(|response| session.parse::<WhatIf>(&response).ok());
    Some(match found {
        Some(found) => format!("{introduction}{}", text(&found)),
        None => "Not checked: the cluster did not report what goes down without this node.".to_owned(),
    })
}

fn text(found: &WhatIf) -> String {
    let mut lines: Vec<String> = found.losses.iter().flat_map(loss_lines).collect();
    lines.extend(more(found.losses.len(), found.loss_count, "sites and connectors, none with more names"));
    let mut notes = Vec::new();
    if found.failing_count > 0 {
        notes.push(format!("Fails already: {}", name_list(&found.failing, found.failing_count)));
    }
    notes.extend(found.unchecked.iter().map(|item| format!("Not checked: {item}.")));
    notes.extend(more(found.unchecked.len(), found.unchecked_count, "that are not checked"));
    if !notes.is_empty() {
        lines.push(String::new());
    }
    [lines, notes].concat().join("\n")
}

fn loss_lines(loss: &LossForecast) -> Vec<String> {
    let mut lines = vec![loss.summary.clone()];
    let mut add = |label: &str, text: &str| lines.push(format!("  {label:<9} {text}"));
    if let Some(risk) = &loss.changes_stop {
        add("changes", &risk.reason);
        add("  remedy", &risk.remedy);
    }
    for database in &loss.databases {
        add("database", &database.summary);
    }
    for outage in &loss.outages {
        add(&outage.effect, &name_list(&outage.names, outage.name_count));
        add("  because", &outage.reason);
        add("  remedy", &outage.remedy);
    }
    lines.extend(more(loss.outages.len(), loss.outage_count, "reasons").map(|line| format!("  {line}")));
    lines
}

fn name_list(names: &[AffectedName], count: usize) -> String {
    let describe = |AffectedName { name, part }: &AffectedName| match part {
        Some(part) => format!("{name} ({part})"),
        None => name.to_string(),
    };
    let words: Vec<String> = names.iter().map(describe).chain(more(names.len(), count, "names")).collect();
    words.join(", ")
}

/// Describes what a list omits.
fn more(shown: usize, count: usize, what: &str) -> Option<String> {
    (count > shown).then(|| format!("and {} more {what}", count - shown))
}
