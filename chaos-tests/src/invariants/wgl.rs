//! Checks whether the operations on one register are linearizable, with the search of Wing and Gong (JPDC 1993) and the cache
//! of visited states of Lowe ("Testing for linearizability", CPE 2017).

use std::collections::HashSet;

/// An operation on a register. Values are numbers; 0 is the initial value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Op {
    /// Time of the request.
    pub(super) from: u64,
    /// Time of the response; `u64::MAX` if the outcome is unknown, so that it can take effect at any later time, or never.
    pub(super) to: u64,
    /// Action of the operation.
    pub(super) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Replaces the value.
    Write(usize),
    /// Returns this value.
    Read(usize),
}

/// Result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    /// There is a valid order.
    Order,
    /// There is no valid order. The search got stuck at this operation.
    NoOrder(usize),
    /// The search took too many steps.
    TooLong,
}

/// Doubly linked list of the requests and responses that are not in the order yet. Removed entries can be restored.
struct EventList {
    /// Entry `2n + 1` is the request of operation n, `2n + 2` its response; 0 is the head.
    next: Vec<usize>,
    previous: Vec<usize>,
}

const END: usize = usize::MAX;

impl EventList {
    fn of(ops: &[Op]) -> Self {
        let mut entries: Vec<(u64, bool, usize)> = Vec::with_capacity(ops.len() * 2);
        for (number, op) in ops.iter().enumerate() {
            // Events at the same time can have happened in either order. Requests come first, which allows more orders.
            entries.push((op.from, false, 2 * number + 1));
            entries.push((op.to, true, 2 * number + 2));
        }
        entries.sort_unstable();
        let mut events = Self { next: vec![END; entries.len() + 1], previous: vec![END; entries.len() + 1] };
        let mut last = 0;
        for (_, _, entry) in entries {
            events.next[last] = entry;
            events.previous[entry] = last;
            last = entry;
        }
        events
    }

    fn unlink(&mut self, entry: usize) {
        let previous = self.previous[entry];
        let next = self.next[entry];
        self.next[previous] = next;
        if next != END {
            self.previous[next] = previous;
        }
    }

    fn link(&mut self, entry: usize) {
        let previous = self.previous[entry];
        let next = self.next[entry];
        self.next[previous] = entry;
        if next != END {
            self.previous[next] = entry;
        }
    }

    fn take(&mut self, op: usize) {
        self.unlink(2 * op + 1);
        self.unlink(2 * op + 2);
    }

    fn restore(&mut self, op: usize) {
        self.link(2 * op + 2);
        self.link(2 * op + 1);
    }
}

/// Searches for a valid order in at most `steps` steps.
pub(super) fn search(ops: &[Op], steps: usize) -> SearchResult {
    let mut events = EventList::of(ops);
    let mut value = 0;
    let mut placed = vec![0_u64; ops.len().div_ceil(64)];
    let mut order: Vec<(usize, usize)> = Vec::new();
    let mut seen: HashSet<(Vec<u64>, usize)> = HashSet::new();
    let mut entry = events.next[0];
    // The longest partial order, and the operation that did not fit.
    let mut furthest = (0, 0);
    for _ in 0..steps {
        if events.next[0] == END {
            return SearchResult::Order;
        }
        let op = (entry - 1) / 2;
        let is_call = entry % 2 == 1;
        if is_call {
            let after = match ops[op].action {
                Action::Write(written) => Some(written),
                Action::Read(found) => (found == value).then_some(value),
            };
            if let Some(after) = after {
                placed[op / 64] |= 1 << (op % 64);
                if seen.insert((placed.clone(), after)) {
                    order.push((op, value));
                    value = after;
                    events.take(op);
                    entry = events.next[0];
                    continue;
                }
                placed[op / 64] &= !(1 << (op % 64));
            }
            entry = events.next[entry];
        } else {
            // This operation has ended, but does not fit here: undo an earlier choice.
            if order.len() >= furthest.0 {
                furthest = (order.len(), op);
            }
            let Some((last, before)) = order.pop() else { return SearchResult::NoOrder(furthest.1) };
            value = before;
            placed[last / 64] &= !(1 << (last % 64));
            events.restore(last);
            entry = events.next[2 * last + 1];
        }
    }
    if events.next[0] == END { SearchResult::Order } else { SearchResult::TooLong }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn op((from, to, action): (u64, u64, Action)) -> Op {
        Op { from, to, action }
    }

    /// Tries all orders, which is the definition. Operations with an unknown outcome are optional.
    fn by_brute_force(ops: &[Op], placed: u32, value: usize) -> bool {
        let left: Vec<usize> = (0..ops.len()).filter(|n| placed & (1 << n) == 0).collect();
        if left.iter().all(|n| ops[*n].to == u64::MAX) {
            return true;
        }
        left.iter().any(|n| {
            let first = left.iter().all(|other| ops[*other].to >= ops[*n].from);
            let after = match ops[*n].action {
                Action::Write(written) => Some(written),
                Action::Read(found) => (found == value).then_some(value),
            };
            first && after.is_some_and(|after| by_brute_force(ops, placed | (1 << n), after))
        })
    }

    #[test]
    fn known_histories_are_classified() {
        use Action::{Read, Write};
        const UNKNOWN: u64 = u64::MAX;
        type Case = (&'static str, &'static [(u64, u64, Action)], SearchResult);
        let cases: [Case; 10] = [
            ("nothing", &[], SearchResult::Order),
            ("one operation after the other", &[(1, 2, Write(1)), (3, 4, Read(1))], SearchResult::Order),
            ("reads of the initial value", &[(1, 2, Read(0)), (3, 4, Read(0))], SearchResult::Order),
            ("a stale read", &[(1, 2, Write(1)), (3, 4, Read(0))], SearchResult::NoOrder(1)),
            (
                "overlapping operations",
                &[(1, 5, Write(1)), (2, 3, Read(0)), (4, 6, Read(1))],
                SearchResult::Order,
            ),
            (
                "the initial value after a new one",
                &[(1, 9, Write(1)), (2, 3, Read(1)), (4, 5, Read(0))],
                SearchResult::NoOrder(2),
            ),
            (
                "an unknown write takes effect late",
                &[(1, UNKNOWN, Write(1)), (2, 3, Read(0)), (8, 9, Read(1))],
                SearchResult::Order,
            ),
            (
                "an unknown write never takes effect",
                &[(1, UNKNOWN, Write(1)), (2, 3, Write(2)), (8, 9, Read(2))],
                SearchResult::Order,
            ),
            (
                "an unknown write is read, then no longer",
                &[(1, UNKNOWN, Write(1)), (2, 3, Read(1)), (4, 5, Read(0))],
                SearchResult::NoOrder(2),
            ),
            (
                "two orders of two writes",
                &[(1, 9, Write(1)), (1, 9, Write(2)), (10, 11, Read(1)), (12, 13, Read(2))],
                SearchResult::NoOrder(3),
            ),
        ];
        for (name, ops, expected) in cases {
            let ops: Vec<Op> = ops.iter().copied().map(op).collect();
            assert_eq!(search(&ops, 10_000), expected, "{name}");
        }
    }

    #[test]
    fn two_hundred_operations_of_ten_clients_are_checked_quickly() {
        // The operations of all clients overlap, and there is a valid order.
        let mut ops = Vec::new();
        for round in 0..20_u64 {
            for client in 0..10_u64 {
                let number = usize::try_from(round * 10 + client).expect("small");
                let action = if client == 9 { Action::Read(number) } else { Action::Write(number + 1) };
                ops.push(Op { from: round * 100 + client, to: round * 100 + 90 + client, action });
            }
        }
        assert_eq!(search(&ops, 1_000_000), SearchResult::Order);
        assert_eq!(search(&ops, 10), SearchResult::TooLong);
    }

    proptest! {
        #[test]
        fn the_search_agrees_with_the_definition(
            ops in prop::collection::vec((0_u64..20, 1_u64..8, any::<bool>(), any::<bool>(), 0_usize..3), 0..7)
        ) {
            let ops: Vec<Op> = ops
                .into_iter()
                .map(|(from, takes, write, open, value)| {
                    let action = if write { Action::Write(value) } else { Action::Read(value) };
                    Op { from, to: if open && write { u64::MAX } else { from + takes }, action }
                })
                .collect();
            let order = search(&ops, 1_000_000) == SearchResult::Order;
            prop_assert_eq!(order, by_brute_force(&ops, 0, 0), "{:?}", ops);
        }
    }
}
