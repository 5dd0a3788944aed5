//! Finds the point of a restore that names none: the newest backup of any node.
//!
//! The node that responds needs no file of another node, because its own archive of the log contains that revision.

use pangolin_core::Revision;
use pangolin_wire::{BackupSummaryList, Code};

use super::backup::ask_for_summaries;
use crate::{call::Call, failure::ApiFailure};

/// The point of a restore.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RestorePoint {
    /// None: the newest backup of this node.
    pub(super) at: Option<String>,
    /// The node whose backup has set the point, if it is another one.
    pub(super) other_node: Option<String>,
    /// Names the nodes whose backups are unknown.
    pub(super) warnings: Vec<String>,
}

impl RestorePoint {
    /// Returns the requested point, or else that of the newest backup.
    pub(super) async fn find(call: &Call, at: Option<String>) -> Self {
        // A repeated request only gets the earlier outcome.
        if at.is_some() || call.state.history().outcome_of(call.request_id()).is_some() {
            return Self { at, ..Self::default() };
        }
        let summaries = ask_for_summaries(call).await;
        // Another node might have saved a revision that this one has not applied yet.
        call.latest().await;
        Self::newest(&call.node_name(call.app.node.situation().node), &summaries)
    }

    fn newest(own_name: &str, summaries: &BackupSummaryList) -> Self {
        let unknown = summaries.unavailable.iter().map(|(name, reason)| {
            format!("node {name} might have a newer backup, which this restore does not use: {reason}")
        });
        let warnings = unknown.collect();
        if !summaries.nodes.iter().any(|node| node.name == own_name) {
            // This node is a witness, or can't list its files. The restore reports that.
            let warning = "the backups of the nodes can't be compared, so this is the newest one of the node that responds";
            return Self { warnings: vec![warning.to_owned()], ..Self::default() };
        }
        let saved = summaries.nodes.iter().filter_map(|node| Some((node.newest_revision?, &node.name)));
        let newest: Option<(Revision, _)> =
            saved.max_by_key(|(revision, name)| (*revision, *name == own_name));
        Self {
            at: newest.map(|(revision, _)| revision.to_string()),
            other_node: newest.map(|(_, name)| name.clone()).filter(|name| name != own_name),
            warnings,
        }
    }

    /// Names the other node in the failure, if the files of this one don't contain its point.
    pub(super) fn explain(&self, failure: ApiFailure) -> ApiFailure {
        let (Some(node), Some(at), Code::NotFound) = (&self.other_node, &self.at, failure.code) else {
            return failure;
        };
        let message = format!(
            "node {node} has the newest backup, and the files of this node don't contain the point {at}"
        );
        ApiFailure::new(Code::Conflict, message)
            .hint(format!("Run `pangolinctl backup restore --at {at}` on node {node}."))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a summary as a node sends it.
    fn summary(name: &str, hour: u8, revision: Option<&str>) -> Value {
        let mut summary = json!({
            "name": name, "enabled": true, "states": 1, "size": 1, "unreadable": 0, "copies": [],
            "newest": format!("2026-11-21T{hour:02}:00:00Z"),
        });
        if let Some(revision) = revision {
            summary["newestRevision"] = revision.into();
        }
        summary
    }

    fn newest(other: &Value, unavailable: &Value) -> RestorePoint {
        let list = json!({ "nodes": [summary("n1", 8, Some("1.20")), other], "unavailable": unavailable });
        RestorePoint::newest("n1", &serde_json::from_value(list).expect("summaries"))
    }

    #[test]
    fn the_highest_revision_of_all_nodes_is_the_point() {
        for (other, at, other_node) in [
            (summary("n2", 9, Some("1.100")), "1.100", Some("n2")),
            // Its clock is wrong.
            (summary("n2", 7, Some("1.100")), "1.100", Some("n2")),
            (summary("n2", 9, Some("1.20")), "1.20", None),
            (summary("n2", 7, Some("1.9")), "1.20", None),
        ] {
            let point = newest(&other, &json!({}));
            assert_eq!((point.at.as_deref(), point.other_node.as_deref()), (Some(at), other_node), "{other}");
            assert!(point.warnings.is_empty());
        }
    }

    #[test]
    fn nodes_that_do_not_respond_are_named() {
        let point = newest(&summary("n2", 7, None), &json!({ "n3": "it does not respond" }));
        assert!(point.warnings.concat().starts_with("node n3 might have a newer backup"), "{point:?}");
    }
}
