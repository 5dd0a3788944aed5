//! Whether the nodes and connectors serve a revision: the response to [`UNTIL_SERVED_HEADER`].

use std::{fmt, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Request header: the response waits until its revision is served, at most for this time, such as `10s`.
pub const UNTIL_SERVED_HEADER: &str = "pangolin-until-served";

/// Longest time in [`UNTIL_SERVED_HEADER`]. Proxies in front of the API often give up after a minute.
pub const UNTIL_SERVED_MAX: Duration = Duration::from_secs(30);

/// Most sites in [`Served::sites`].
pub const SERVED_SITES_MAX: usize = 100;

/// Most names in a sentence.
const NAMES_MAX: usize = 10;

/// Which nodes and connectors serve a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Served {
    /// The revision, `LINEAGE.INDEX`.
    pub revision: String,
    /// Whether the request has made a change. A read or a preview has not.
    pub changed: bool,
    /// False if the time has ended while a node or a connector was behind.
    pub complete: bool,
    /// All nodes that serve visitors. Empty after a preview and after the removal of a node, which wait for nothing.
    pub nodes: Vec<ServedBy>,
    /// The affected sites whose connectors have not confirmed the revision, at most 100. Those that are behind are first.
    pub sites: Vec<ServedBy>,
}

/// A node, or the connector of a site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServedBy {
    /// The short name of the site, or the name of the node. Callers without rights for the cluster get the ID of the node.
    pub name: String,
    /// Whether it serves the revision.
    pub state: ServedState,
}

/// Whether a node or a connector serves a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServedState {
    /// It has confirmed the revision.
    Served,
    /// It has not confirmed the revision in time.
    Behind,
    /// It is not connected, so it was not awaited.
    Unreachable,
    /// It can't confirm revisions, so it was not awaited: a version before 0.6, or a Newt.
    Unsupported,
}

impl Served {
    /// Whether every node has confirmed the revision, and no connector is behind. Connectors decide nothing about access.
    #[must_use]
    pub fn is_in_effect(&self) -> bool {
        self.complete && self.nodes.iter().all(|node| node.state == ServedState::Served)
    }

    /// Whether every node and every affected connector has confirmed the revision.
    #[must_use]
    pub fn is_confirmed_by_all(&self) -> bool {
        self.is_in_effect() && self.sites.is_empty()
    }
}

/// Returns a list of names that stays short.
fn listed(names: &[String]) -> String {
    let shown = names[..names.len().min(NAMES_MAX)].join(", ");
    if names.len() > NAMES_MAX { format!("{shown} and others") } else { shown }
}

impl fmt::Display for Served {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut serving = Vec::new();
        let mut missing = Vec::new();
        for ServedBy { name, state } in &self.nodes {
            match state {
                ServedState::Served => serving.push(name.clone()),
                ServedState::Behind => missing.push(format!("node {name} (behind)")),
                ServedState::Unreachable => missing.push(format!("node {name} (not reachable)")),
                ServedState::Unsupported => missing.push(format!("node {name} (earlier version)")),
            }
        }
        let is_on_all_nodes = missing.is_empty();
        missing.extend(self.sites.iter().filter_map(|ServedBy { name, state }| match state {
            ServedState::Served => None,
            ServedState::Behind => Some(format!("site {name} (behind)")),
            ServedState::Unreachable => Some(format!("site {name} (not connected)")),
            ServedState::Unsupported => Some(format!("site {name} (Newt or earlier version)")),
        }));
        match serving.as_slice() {
            [] => f.write_str("not yet in effect")?,
            [_, _, ..] if is_on_all_nodes => write!(f, "in effect on all {} nodes", serving.len())?,
            _ => write!(f, "in effect on {}", listed(&serving))?,
        }
        if !missing.is_empty() {
            write!(f, "; not confirmed by {}", listed(&missing))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ServedState::{Behind, Served as Confirmed, Unreachable, Unsupported},
        *,
    };

    fn named(prefix: &str, states: &[ServedState]) -> Vec<ServedBy> {
        let numbered = states.iter().zip(1..);
        numbered
            .map(|(state, number)| ServedBy { name: format!("{prefix}{number}"), state: *state })
            .collect()
    }

    #[test]
    fn the_text_names_everything_that_has_not_confirmed() {
        let cases: [(&[ServedState], &[ServedState], &str); 6] = [
            (&[Confirmed], &[], "in effect on n1"),
            (&[Confirmed; 3], &[], "in effect on all 3 nodes"),
            (&[Confirmed, Confirmed, Behind], &[], "in effect on n1, n2; not confirmed by node n3 (behind)"),
            (
                &[Unreachable, Confirmed, Unsupported],
                &[],
                "in effect on n2; not confirmed by node n1 (not reachable), node n3 (earlier version)",
            ),
            (&[Behind], &[], "not yet in effect; not confirmed by node n1 (behind)"),
            (
                &[Confirmed; 2],
                &[Unreachable],
                "in effect on all 2 nodes; not confirmed by site s1 (not connected)",
            ),
        ];
        for (nodes, sites, text) in cases {
            let nodes = named("n", nodes);
            let sites = named("s", sites);
            let served = Served { revision: "1.9".to_owned(), changed: true, complete: true, nodes, sites };
            assert_eq!(served.to_string(), text);
        }
    }
}
