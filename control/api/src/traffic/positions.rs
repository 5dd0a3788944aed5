//! The position of a follower in the request logs of all nodes.

use std::{collections::BTreeMap, fmt};

use pangolin_core::{NodeId, Timestamp, model::request_log::LoggedRequest};

use super::{messages::FoundRequests, requests::invalid_cursor};
use crate::failure::ApiFailure;

/// No node has this ID. In the text, its number is the time at which the follower has started.
const START: NodeId = NodeId(0);

/// Where a follower continues. Its text is `0.MILLISECONDS,NODE.POSITION,NODE.POSITION`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Positions {
    /// When the follower has started. It continues there for a node that has not responded since then, or is new.
    pub(super) since: Option<Timestamp>,
    pub(super) nodes: BTreeMap<NodeId, u64>,
}

impl Positions {
    /// Parses the parameter `after`.
    pub(crate) fn parse(text: &str) -> Result<Self, ApiFailure> {
        let position = |part: &str| {
            let (node, position) = part.split_once('.')?;
            Some((node.parse().ok()?, position.parse().ok()?))
        };
        let parts = text.split(',').filter(|part| !part.is_empty()).map(position);
        let nodes: Option<BTreeMap<NodeId, u64>> = parts.collect();
        let mut nodes = nodes.ok_or_else(|| invalid_cursor("after", text))?;
        Ok(Self { since: nodes.remove(&START).map(Timestamp), nodes })
    }

    /// Advances past the replies of nodes. Returns their entries, the oldest first, each with the position after it.
    pub(super) fn advance(&mut self, replies: Vec<(NodeId, FoundRequests)>) -> Vec<(LoggedRequest, String)> {
        let mut steps = Vec::new();
        for (node, FoundRequests { mut entries, next, .. }) in replies {
            if entries.is_empty() {
                self.nodes.insert(node, next);
            }
            entries.sort_by_key(|entry| (entry.position, entry.key()));
            let count = entries.len();
            // The entries of a node must keep their order, although their times can differ from it.
            let mut at = Timestamp::default();
            for (index, entry) in entries.into_iter().enumerate() {
                at = at.max(entry.at);
                // Entries of a node of 0.7 have no positions. A follower that stops among them gets them again.
                let own = (entry.position > 0).then(|| entry.position.saturating_add(1));
                let next = if index + 1 == count { Some(next) } else { own };
                steps.push(Step { at, node, next, entry });
            }
        }
        steps.sort_by_key(|step| step.at);
        let take = |Step { node, next, entry, .. }| {
            self.nodes.extend(next.map(|next| (node, next)));
            (entry, self.to_string())
        };
        steps.into_iter().map(take).collect()
    }
}

/// An entry, and the position of its node after it.
struct Step {
    /// The latest time of the node's entries up to this one.
    at: Timestamp,
    node: NodeId,
    next: Option<u64>,
    entry: LoggedRequest,
}

impl fmt::Display for Positions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = self.since.map(|since| format!("{START}.{}", since.0));
        let nodes = self.nodes.iter().map(|(node, position)| format!("{node}.{position}"));
        f.write_str(&start.into_iter().chain(nodes).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{model::request_log::Protocol, values::EdgeRequestId};

    use super::*;

    fn reply(node: u64, entries: &[(u64, u64)], next: u64) -> (NodeId, FoundRequests) {
        let entry = |(position, at): &(u64, u64)| LoggedRequest {
            position: *position,
            at: Timestamp(*at),
            ..LoggedRequest::new(EdgeRequestId([0; 16]), None, Protocol::Http, [192, 0, 2, 1].into())
        };
        (
            NodeId(node),
            FoundRequests { entries: entries.iter().map(entry).collect(), next, ..Default::default() },
        )
    }

    #[test]
    fn the_position_of_an_entry_is_after_it_and_before_all_later_ones() {
        let Ok(mut positions) = Positions::parse("0.7,1.10,2.20,3.30") else { panic!("a valid position") };
        let replies = vec![
            reply(1, &[(10, 3), (12, 1), (13, 5)], 15),
            reply(2, &[(0, 4), (0, 2)], 22),
            reply(3, &[], 33),
        ];
        let found = positions.advance(replies);
        let found: Vec<_> = found.iter().map(|(entry, position)| (entry.at.0, position.as_str())).collect();
        assert_eq!(
            found,
            [
                (2, "0.7,1.10,2.20,3.33"),
                (3, "0.7,1.11,2.20,3.33"),
                (1, "0.7,1.13,2.20,3.33"),
                (4, "0.7,1.13,2.22,3.33"),
                (5, "0.7,1.15,2.22,3.33"),
            ]
        );
        assert_eq!(Positions::parse(found[4].1).ok(), Some(positions));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["1", "1.", ".1", "1.2.3", "1.-2", "n1.2", "1.99999999999999999999"] {
            assert!(Positions::parse(text).is_err(), "{text}");
        }
    }
}
