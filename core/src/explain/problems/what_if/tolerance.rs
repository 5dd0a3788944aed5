//! How many nodes can fail in the worst case.

use std::fmt;

use super::{
    Dependencies, Risk,
    need::{Cause, Need},
};

/// How many more nodes can fail, whichever they are, before a working name goes down or changes stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tolerance {
    /// The number of nodes.
    pub nodes: usize,
    /// Why it is not higher.
    pub limit: Risk,
    /// Whether a delegation or an address could not be checked, so that the number might be lower.
    pub is_uncertain: bool,
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let doubt = if self.is_uncertain && self.nodes > 0 { "; not checked for every name" } else { "" };
        let failures = match self.nodes {
            0 => "no node failure",
            1 => "1 node failure",
            nodes => &format!("{nodes} node failures"),
        };
        write!(f, "tolerates {failures} ({}{doubt})", self.limit.reason)
    }
}

impl Dependencies<'_> {
    /// Returns the failure tolerance of the cluster.
    #[must_use]
    pub fn tolerance(&self) -> Tolerance {
        let voters = &self.situation.voters;
        let up = voters.intersection(&self.running).count();
        let majority = voters.len() / 2 + 1;
        let until_changes_stop = (up + 1).saturating_sub(majority);
        let weakest = self.needs.keys().filter_map(|need| Some((self.failures_to_break(need)?, need))).min();
        let (failures, limit) = match weakest {
            Some((failures, need)) if failures < until_changes_stop.min(self.data.len()) => {
                (failures, need.risk(self.situation, false))
            }
            _ if self.data.len() < until_changes_stop => {
                let reason = format!("the number of nodes that serve traffic is {}", self.data.len());
                (self.data.len(), Risk { reason, ..self.no_data_node() })
            }
            _ => {
                let reason = match voters.len() {
                    1 if self.situation.state.nodes().len() == 1 => "there is only one node".to_owned(),
                    1 => "changes need the only voting node".to_owned(),
                    all => format!("changes need {majority} of {all} voting nodes"),
                };
                (until_changes_stop, Risk::new(reason, self.quorum_remedy(until_changes_stop)))
            }
        };
        Tolerance { nodes: failures.saturating_sub(1), limit, is_uncertain: !self.unchecked.is_empty() }
    }

    /// Returns the fewest failures after which the names with this need are down. `None`: they recover while changes work.
    fn failures_to_break(&self, need: &Need) -> Option<usize> {
        match need.cause {
            _ if need.is_ipv6_only => None,
            Cause::Answer(_) | Cause::Floating | Cause::Tunnels => None,
            Cause::SingleTunnel { .. } => {
                Some(need.nodes.len().max((self.running.len() + 1).saturating_sub(self.nodes_for_moves())))
            }
            _ => Some(need.nodes.len()),
        }
    }
}
