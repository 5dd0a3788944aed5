//! Status of a node in the Raft group.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use pangolin_core::NodeId;
use serde::Serialize;

/// A node that has not heard from the leader for this long has lost contact. An election takes less, also with
/// [`Timing::wan`](crate::Timing::wan).
pub const CONTACT_LOST: Duration = Duration::from_secs(3);

/// State of a node in the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ServerState {
    /// Replicates the log, but does not vote.
    Learner,
    /// Replicates the log and votes.
    Follower,
    /// Candidate in an election.
    Candidate,
    /// The leader.
    Leader,
    /// Raft has ended here.
    Ended,
}

impl fmt::Display for ServerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Ended => "ended",
        })
    }
}

impl From<openraft::ServerState> for ServerState {
    fn from(state: openraft::ServerState) -> Self {
        match state {
            openraft::ServerState::Learner => Self::Learner,
            openraft::ServerState::Follower => Self::Follower,
            openraft::ServerState::Candidate => Self::Candidate,
            openraft::ServerState::Leader => Self::Leader,
            openraft::ServerState::Shutdown => Self::Ended,
        }
    }
}

/// Status of a node in the group, as it sees it. Numbers are log indices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RaftStatus {
    /// This node.
    pub node: NodeId,
    /// Its state.
    pub state: ServerState,
    /// Its current term.
    pub term: u64,
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// Last entry of the log.
    pub last_log: Option<u64>,
    /// Last entry that is known to be committed.
    pub committed: Option<u64>,
    /// Last applied entry.
    pub applied: Option<u64>,
    /// Last entry in the snapshot.
    pub snapshot: Option<u64>,
    /// All voters.
    pub voters: BTreeSet<NodeId>,
    /// The groups of voters that must each have a majority. Different ones only until a change of the membership is
    /// committed.
    pub quorums: Vec<BTreeSet<NodeId>>,
    /// All learners.
    pub learners: BTreeSet<NodeId>,
    /// Last entry on each other member. Empty unless this node is the leader.
    pub progress: BTreeMap<NodeId, u64>,
    /// Time since the last message of the leader. On the leader: since a majority responded. None if never.
    pub leader_contact: Option<Duration>,
}

impl RaftStatus {
    /// Whether this node has recently heard from the leader. On the leader: from a majority. After a loss of contact,
    /// [`RaftStatus::leader`] still contains the last leader.
    #[must_use]
    pub fn has_leader_contact(&self) -> bool {
        let Some(leader) = self.leader else { return false };
        // A single voter is a majority and gets no acknowledgements.
        let is_only_voter = leader == self.node && self.voters.iter().eq([&self.node]);
        is_only_voter || self.leader_contact.is_some_and(|ago| ago <= CONTACT_LOST)
    }

    /// The number of voters, and of those that are up, in the group that can lose the fewest nodes.
    #[must_use]
    pub fn weakest_quorum(&self, is_up: impl Fn(&NodeId) -> bool) -> (usize, usize) {
        let count = |voters: &BTreeSet<NodeId>| (voters.len(), voters.iter().filter(|id| is_up(id)).count());
        let reserve = |(voters, up): &(usize, usize)| up.cast_signed() - (voters / 2).cast_signed();
        self.quorums.iter().map(count).min_by_key(reserve).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raft(leader: Option<u64>, voters: &[u64], contact: Option<Duration>) -> RaftStatus {
        RaftStatus {
            node: NodeId(1),
            state: ServerState::Follower,
            term: 3,
            leader: leader.map(NodeId),
            last_log: None,
            committed: Some(20),
            applied: None,
            snapshot: None,
            voters: voters.iter().copied().map(NodeId).collect(),
            quorums: Vec::new(),
            learners: [].into(),
            progress: [].into(),
            leader_contact: contact,
        }
    }

    #[test]
    fn a_node_loses_contact_when_it_stops_hearing_from_the_leader() {
        let now = Some(Duration::ZERO);
        let late = Some(CONTACT_LOST + Duration::from_millis(1));
        for (what, raft, contact) in [
            ("no leader is known", raft(None, &[1, 2, 3], now), false),
            ("a follower with messages from the leader", raft(Some(2), &[1, 2, 3], now), true),
            ("an isolated follower", raft(Some(2), &[1, 2, 3], late), false),
            ("a follower without any message from the leader", raft(Some(2), &[1, 2, 3], None), false),
            ("a leader with responses of a majority", raft(Some(1), &[1, 2, 3], now), true),
            ("an isolated leader", raft(Some(1), &[1, 2, 3], late), false),
            ("the only voter, without acknowledgements", raft(Some(1), &[1], None), true),
            ("a learner without contact to the only voter", raft(Some(2), &[2], late), false),
        ] {
            assert_eq!(raft.has_leader_contact(), contact, "{what}");
        }
    }

    #[test]
    fn during_a_change_of_the_membership_the_weaker_group_of_voters_counts() {
        for (what, quorums, down, expected) in [
            ("no members are known", &[][..], 0, (0, 0)),
            ("no change", &[&[1, 2, 3][..]], 0, (3, 3)),
            ("no change, and a node is down", &[&[1, 2, 3]], 3, (3, 2)),
            ("the third voter is added", &[&[1, 2], &[1, 2, 3]], 0, (2, 2)),
            ("it is added, and an old voter is down", &[&[1, 2], &[1, 2, 3]], 2, (2, 1)),
            ("a voter is removed", &[&[1, 2, 3], &[1, 2]], 0, (2, 2)),
            ("a voter that is down is replaced", &[&[1, 2, 3], &[1, 2, 4]], 3, (3, 2)),
        ] {
            let quorums = quorums.iter().map(|voters| voters.iter().copied().map(NodeId).collect()).collect();
            let raft = RaftStatus { quorums, ..raft(Some(1), &[1, 2, 3], None) };
            assert_eq!(raft.weakest_quorum(|node| node.0 != down), expected, "{what}");
        }
    }
}
