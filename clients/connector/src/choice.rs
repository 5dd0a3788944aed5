//! Selects the nodes to which the connector has tunnels. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pangolin_core::{NodeId, Timestamp, model::observation::Reachability};

/// A tunnel that has been dead for longer gets a replacement. For shorter interruptions, such as the restart of a node,
/// this is not worth it.
pub const DEAD_AFTER: Duration = Duration::from_secs(10);

/// When many connectors lose the same node, they open their replacements within this time, because each one costs
/// another node a handshake.
pub const REPLACEMENT_DELAY_MAX: Duration = Duration::from_secs(5);

/// A recovered tunnel must be alive for this time before its replacement is closed.
pub const STABLE_AFTER: Duration = Duration::from_secs(10);

/// Selects nodes from `offered` (best first): the first `max_tunnels`, and a replacement for each one with a dead
/// tunnel. Dead ones stay selected, so that their recovery is detected. Replacements in `current` stay until the
/// recovered tunnel is stable. `delay` is added to [`DEAD_AFTER`] and [`STABLE_AFTER`] for this connector.
#[must_use]
pub fn choose(
    offered: &[NodeId],
    current: &BTreeSet<NodeId>,
    paths: &BTreeMap<NodeId, Reachability>,
    max_tunnels: usize,
    delay: Duration,
    now: Timestamp,
) -> Vec<NodeId> {
    let mut chosen = Vec::new();
    let mut count = 0;
    let mut stable = true;
    for node in offered {
        let seen = paths.get(node);
        let is_older = |limit| seen.is_some_and(|seen| now.since(seen.since) > limit + delay);
        let alive = seen.is_some_and(|seen| seen.alive);
        let dead = seen.is_some_and(|seen| !seen.alive) && is_older(DEAD_AFTER);
        if count < max_tunnels {
            chosen.push(*node);
            stable &= alive && is_older(STABLE_AFTER);
            count += usize::from(!dead);
        } else if alive && !stable && current.contains(node) {
            chosen.push(*node);
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000);

    /// State of a tunnel and its duration in seconds.
    enum Path {
        Alive(u64),
        Dead(u64),
        Unseen,
    }
    use Path::{Alive, Dead, Unseen};

    #[test]
    fn the_first_nodes_are_selected_and_dead_ones_get_replacements() {
        struct Case {
            what: &'static str,
            /// The tunnels to nodes 1 to 4.
            paths: [Path; 4],
            current: &'static [u64],
            expected: &'static [u64],
        }
        let cases = [
            Case {
                what: "at the start",
                paths: [Unseen, Unseen, Unseen, Unseen],
                current: &[],
                expected: &[1, 2],
            },
            Case {
                what: "all tunnels are new",
                paths: [Alive(1), Alive(1), Unseen, Unseen],
                current: &[1, 2],
                expected: &[1, 2],
            },
            Case {
                what: "a short interruption",
                paths: [Dead(10), Alive(99), Unseen, Unseen],
                current: &[1, 2],
                expected: &[1, 2],
            },
            Case {
                what: "a long interruption",
                paths: [Dead(11), Alive(99), Unseen, Unseen],
                current: &[1, 2],
                expected: &[1, 2, 3],
            },
            Case {
                what: "the replacement is dead, too",
                paths: [Dead(30), Alive(99), Dead(11), Unseen],
                current: &[1, 2, 3],
                expected: &[1, 2, 3, 4],
            },
            Case {
                what: "all are dead",
                paths: [Dead(99), Dead(99), Dead(99), Dead(99)],
                current: &[1, 2, 3, 4],
                expected: &[1, 2, 3, 4],
            },
            Case {
                what: "just recovered: the replacement stays",
                paths: [Alive(3), Alive(99), Alive(50), Unseen],
                current: &[1, 2, 3],
                expected: &[1, 2, 3],
            },
            Case {
                what: "stable again: the replacement is closed",
                paths: [Alive(11), Alive(99), Alive(50), Unseen],
                current: &[1, 2, 3],
                expected: &[1, 2],
            },
            Case {
                what: "a dead replacement is closed",
                paths: [Alive(3), Alive(99), Dead(1), Unseen],
                current: &[1, 2, 3],
                expected: &[1, 2],
            },
        ];
        for case in cases {
            let paths = (1..).zip(case.paths).filter_map(|(id, path)| {
                let (alive, seconds) = match path {
                    Alive(seconds) => (true, seconds),
                    Dead(seconds) => (false, seconds),
                    Unseen => return None,
                };
                Some((NodeId(id), Reachability { alive, since: Timestamp(NOW.0 - seconds * 1000) }))
            });
            let current = case.current.iter().map(|id| NodeId(*id)).collect();
            let chosen =
                choose(&[1, 2, 3, 4].map(NodeId), &current, &paths.collect(), 2, Duration::ZERO, NOW);
            assert_eq!(chosen.iter().map(|id| id.0).collect::<Vec<_>>(), case.expected, "{}", case.what);
        }
    }

    #[test]
    fn nodes_are_selected_in_the_offered_order() {
        let none = BTreeMap::new();
        let chosen = choose(&[NodeId(9), NodeId(4)], &BTreeSet::new(), &none, 3, Duration::ZERO, NOW);
        assert_eq!(chosen, [NodeId(9), NodeId(4)]);
        assert!(choose(&[], &BTreeSet::new(), &none, 3, Duration::ZERO, NOW).is_empty());
    }

    #[test]
    fn the_delay_postpones_replacements() {
        let paths =
            BTreeMap::from([(NodeId(1), Reachability { alive: false, since: Timestamp(NOW.0 - 12_000) })]);
        let chosen = |delay| {
            choose(&[1, 2].map(NodeId), &BTreeSet::new(), &paths, 1, Duration::from_secs(delay), NOW).len()
        };
        assert_eq!((chosen(1), chosen(3)), (2, 1));
    }
}
