//! What follows from the logs of two nodes: lost entries, or two histories, and which node must stop then.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::LogId;

/// The log and the role of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    /// Whether it is the leader of `term`.
    pub(crate) leads: bool,
    pub(crate) has_leader: bool,
    pub(crate) voters: BTreeSet<u64>,
    pub(crate) is_only_voter: bool,
    /// Index of the last change of the members.
    pub(crate) members_since: u64,
}

/// What another node has confirmed as durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledged {
    /// The last term in which it has voted, followed or led.
    pub(crate) term: u64,
    /// The last entry that it has stored in this term. A later leader can replace it.
    pub(crate) entry: Option<LogId>,
    /// The last entry that it has stored, and that is committed.
    pub(crate) committed: Option<LogId>,
}

impl Acknowledged {
    /// Adds a confirmation. They can arrive in any order.
    pub(crate) fn add(&mut self, other: Self) {
        (self.term, self.entry) = (self.term, self.entry).max((other.term, other.entry));
        self.committed = self.committed.max(other.committed);
    }

    /// Whether a node at this later position has lost something that it has confirmed.
    pub(crate) fn is_lost_at(&self, own: &Position) -> bool {
        (own.term, own.last) < (self.term, self.entry) || own.last < self.committed
    }
}

/// An entry of the log. Its ID is not enough: a node that was rolled back uses the same IDs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) id: LogId,
    pub(crate) digest: [u8; 32],
}

/// Whether two entries at the same index prove two histories. Uncommitted entries of different terms are normal.
pub(crate) fn contradict(a: Option<Sample>, b: Option<Sample>, are_committed: bool) -> bool {
    a.zip(b).is_some_and(|(a, b)| a != b && (are_committed || a.id == b.id))
}

/// Whether `holder` has entries that only `author` can have written, although `author` lacks them at a later time.
pub(crate) fn outruns(holder: &Position, author: &Position) -> bool {
    let is_missing = |id: &LogId| Some(id.index) > author.last.map(|last| last.index);
    let is_of_leader = |id: &LogId| author.leads && id.leader_id.term == author.term;
    (author.is_only_voter && holder.committed.as_ref().is_some_and(is_missing))
        || holder.last.is_some_and(|id| is_of_leader(&id) && is_missing(&id))
}

/// Whether an entry from a leader can't be in the same log as this committed one.
pub(crate) fn replaces_committed(id: &LogId, committed: &LogId) -> bool {
    id.cmp(committed) != id.index.cmp(&committed.index)
}

/// Whether this node must stop, because `other` has a different history. `opponents` are all such nodes, except those
/// that vote alone: one rolled-back node must never stop a cluster.
pub(crate) fn must_stop(own: &Position, other: &Position, opponents: &BTreeSet<u64>) -> bool {
    if own.is_only_voter {
        // Only this node can have started the other history, unless the other node has voted alone before.
        return !(other.is_only_voter && other.members_since < own.members_since);
    }
    let is_outvoted = own.voters.intersection(opponents).count() * 2 > own.voters.len();
    let has_later_voters = other.members_since > own.members_since && other.voters != own.voters;
    is_outvoted || (has_later_voters && other.has_leader && !other.is_only_voter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LeaderId;

    fn id(term: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId::new(term), index }
    }

    fn at(term: u64, last: LogId) -> Position {
        Position { term, last: Some(last), committed: Some(last), ..Position::default() }
    }

    #[test]
    fn only_missing_confirmations_are_a_loss() {
        let mut confirmed = Acknowledged { term: 3, entry: Some(id(3, 20)), committed: Some(id(3, 18)) };
        confirmed.add(Acknowledged { term: 2, entry: Some(id(2, 30)), committed: Some(id(2, 9)) });
        for (what, own, is_lost) in [
            ("the same", at(3, id(3, 20)), false),
            ("more entries", at(3, id(3, 25)), false),
            ("an entry is missing", at(3, id(3, 19)), true),
            ("the vote is missing", at(2, id(2, 30)), true),
            ("a later leader has removed uncommitted entries", at(4, id(3, 18)), false),
            ("a later term, and a committed entry is missing", at(4, id(3, 17)), true),
        ] {
            assert_eq!(confirmed.is_lost_at(&own), is_lost, "{what}");
        }
        assert!(!Acknowledged::default().is_lost_at(&Position::default()));
    }

    #[test]
    fn lag_and_uncommitted_entries_prove_nothing() {
        let sample = |term, byte| Some(Sample { id: id(term, 7), digest: [byte; 32] });
        for (what, other, are_committed, expected) in [
            ("equal", sample(2, 1), true, false),
            ("purged", None, true, false),
            ("an uncommitted entry of another term", sample(3, 2), false, false),
            ("a committed entry of another term", sample(3, 1), true, true),
            ("the same ID with other content", sample(2, 2), false, true),
        ] {
            assert_eq!(contradict(sample(2, 1), other, are_committed), expected, "{what}");
        }
        let holder = at(2, id(2, 50));
        let short = at(2, id(2, 10));
        let uncommitted = Position { committed: Some(id(2, 10)), ..holder.clone() };
        let alone = Position { is_only_voter: true, leads: true, term: 9, ..short.clone() };
        for (what, holder, author, expected) in [
            ("a follower is behind", &holder, short.clone(), false),
            ("an old leader is behind", &holder, Position { leads: true, ..at(1, id(1, 9)) }, false),
            ("the leader lacks its own entries", &holder, Position { leads: true, ..short }, true),
            ("the only voter lacks committed entries", &holder, alone.clone(), true),
            ("it has lost power before a sync", &uncommitted, alone, false),
        ] {
            assert_eq!(outruns(holder, &author), expected, "{what}");
        }
        for (entry, expected) in
            [(id(1, 3), false), (id(2, 5), false), (id(3, 6), false), (id(3, 5), true), (id(1, 6), true)]
        {
            assert_eq!(replaces_committed(&entry, &id(2, 5)), expected, "{entry}");
        }
    }

    #[test]
    fn one_rolled_back_node_stops_and_never_stops_the_others() {
        let with = |voters: &[u64], members_since| Position {
            voters: voters.iter().copied().collect(),
            has_leader: true,
            members_since,
            ..Position::default()
        };
        let alone = |since| Position { is_only_voter: true, ..with(&[1], since) };
        let three = with(&[1, 2, 3], 30);
        let five = with(&[1, 2, 3, 4, 5], 60);
        let leaderless = Position { has_leader: false, ..five.clone() };
        for (what, own, other, opponents, stops) in [
            ("the first node, from before the joins", alone(0), three.clone(), &[2][..], true),
            ("a node that has joined it", three.clone(), alone(500), &[], false),
            ("the voter of two nodes", alone(20), with(&[1], 20), &[2], true),
            ("its learner", with(&[1], 20), alone(20), &[], false),
            ("the earlier of two only voters", alone(0), alone(40), &[], true),
            ("the later one", alone(40), alone(0), &[], false),
            ("one of three disagrees", three.clone(), three.clone(), &[3], false),
            ("two of three disagree", three.clone(), three.clone(), &[1, 2], true),
            ("the other side has later voters", three.clone(), five.clone(), &[3], true),
            ("but no leader", three.clone(), leaderless, &[3], false),
            ("the other side has earlier voters", five, three, &[1, 2], false),
        ] {
            assert_eq!(must_stop(&own, &other, &opponents.iter().copied().collect()), stops, "{what}");
        }
    }
}
