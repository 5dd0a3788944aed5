//! Each path of an application holds its last confirmed write.
//!
//! [`STAYS`] is what a writer can see. The other two invariants use the log of the application, so they also find a loss that the
//! next write hides, and they name its cause. The application executes a write as soon as it has received it in full. So a write
//! that had arrived before the next one was sent never counts as late.

use std::collections::BTreeMap;

use super::Invariant;
use crate::{
    history::{EventKind, History, OpId, StoreEvent},
    verdict::Finding,
};

/// The view of the writers.
pub const STAYS: Invariant = Invariant {
    name: "last-write-stays",
    description: "the application has executed each confirmed write, and a GET returns the last one or a later write",
    check: check_reads,
};
/// Copies of confirmed writes.
pub const NOT_REPEATED: Invariant = Invariant {
    name: "write-not-repeated",
    description: "the application executes a confirmed PUT or DELETE only once, so no copy overwrites a later write",
    check: check_copies,
};
/// Writes that were not confirmed.
pub const NOT_OVERTAKEN: Invariant = Invariant {
    name: "abandoned-write-not-late",
    description: "a write that its client or a node has given up never overwrites a later confirmed one",
    check: check_abandoned,
};
/// The three parts of the invariant.
pub const ALL: [Invariant; 3] = [STAYS, NOT_REPEATED, NOT_OVERTAKEN];

/// Number of violations that a finding describes.
const EXAMPLES: usize = 3;

/// A write and what happened to it. Times are microseconds since the start of the run.
struct Write<'a> {
    id: OpId,
    path: &'a str,
    deletes: bool,
    via: &'a str,
    sent: u64,
    confirmed: Option<u64>,
    given_up: Option<(u64, &'a str)>,
    executions: Vec<Execution>,
}

struct Execution {
    at: u64,
    /// The newest confirmed write that was sent later, but executed earlier.
    overwrites: Option<OpId>,
}

impl Write<'_> {
    fn describe(&self) -> String {
        let Self { id, path, via, .. } = self;
        let method = if self.deletes { "DELETE" } else { "PUT" };
        let mut text = format!("{method} {id} of {path} ({via}) was sent at {}", seconds(self.sent));
        if let Some(at) = self.confirmed {
            text += &format!(", confirmed at {}", seconds(at));
        }
        if let Some((at, reason)) = self.given_up {
            text += &format!(", given up at {} ({reason})", seconds(at));
        }
        for execution in &self.executions {
            text += &format!(", executed at {}", seconds(execution.at));
            if let Some(later) = execution.overwrites {
                text += &format!(" over the confirmed write {later}");
            }
        }
        text
    }

    fn overwrites_later_write(&self) -> bool {
        self.executions.iter().any(|execution| execution.overwrites.is_some())
    }
}

fn seconds(micros: u64) -> String {
    format!("{:.2} s", micros as f64 / 1e6)
}

fn store_events(history: &History) -> impl Iterator<Item = (u64, &StoreEvent)> {
    history.events.iter().filter_map(|event| match &event.what {
        EventKind::Store(step) => Some((event.at, step)),
        _ => None,
    })
}

fn collect_writes(history: &History) -> BTreeMap<OpId, Write<'_>> {
    let mut writes = BTreeMap::new();
    for (at, event) in store_events(history) {
        match event {
            StoreEvent::Sent { write, path, deletes, via } => {
                let sent = Write {
                    id: *write,
                    path,
                    deletes: *deletes,
                    via,
                    sent: at,
                    confirmed: None,
                    given_up: None,
                    executions: Vec::new(),
                };
                writes.insert(*write, sent);
            }
            StoreEvent::Confirmed { write } => {
                writes.entry(*write).and_modify(|write| write.confirmed = Some(at));
            }
            StoreEvent::GivenUp { write, reason } => {
                writes.entry(*write).and_modify(|write| write.given_up = Some((at, reason)));
            }
            StoreEvent::Executed { .. } | StoreEvent::Read { .. } => {}
        }
    }
    // A write can be overwritten before its confirmation arrives, so this needs all outcomes.
    let mut newest_confirmed = BTreeMap::<&str, OpId>::new();
    for (at, event) in store_events(history) {
        let StoreEvent::Executed { write } = event else { continue };
        let Some(write) = writes.get_mut(write) else { continue };
        let overwrites = newest_confirmed.get(write.path).copied().filter(|newest| *newest > write.id);
        write.executions.push(Execution { at, overwrites });
        if write.confirmed.is_some() && overwrites.is_none() {
            newest_confirmed.insert(write.path, write.id);
        }
    }
    writes
}

fn finding(checked: usize, summary: &str, violations: &[String]) -> Finding {
    if violations.is_empty() {
        return Finding::holds(checked);
    }
    let examples = violations[..violations.len().min(EXAMPLES)].join("\n    ");
    Finding::broken(checked, format!("{} {summary}\n    {examples}", violations.len()))
}

fn check_copies(history: &History) -> Finding {
    let mut writes = collect_writes(history);
    writes.retain(|_, write| write.confirmed.is_some());
    let mut repeated: Vec<&Write<'_>> = writes.values().filter(|write| write.executions.len() > 1).collect();
    repeated.sort_by_key(|write| !write.overwrites_later_write());
    let harmful = repeated.iter().filter(|write| write.overwrites_later_write()).count();
    let summary =
        format!("confirmed writes were executed again, {harmful} of them over a later confirmed write");
    finding(writes.len(), &summary, &Vec::from_iter(repeated.into_iter().map(Write::describe)))
}

fn check_abandoned(history: &History) -> Finding {
    let writes = collect_writes(history);
    let abandoned = writes.values().filter(|write| write.confirmed.is_none());
    let late: Vec<String> =
        abandoned.filter(|write| write.overwrites_later_write()).map(Write::describe).collect();
    finding(writes.len(), "writes were given up, and then overwrote a later confirmed write", &late)
}

fn check_reads(history: &History) -> Finding {
    let writes = collect_writes(history);
    // The values that each path can have: that of its last confirmed write, and those of the writes after it.
    let mut possible = BTreeMap::<&str, Vec<Option<OpId>>>::new();
    let value_of = |write: &Write<'_>| (!write.deletes).then_some(write.id);
    let mut checked = 0;
    let mut violations = Vec::new();
    for (at, event) in store_events(history) {
        match event {
            StoreEvent::Sent { write, path, .. } => {
                possible.entry(path).or_insert_with(|| vec![None]).push(value_of(&writes[write]));
            }
            StoreEvent::Confirmed { write } => {
                let write = &writes[write];
                checked += 1;
                possible.insert(write.path, vec![value_of(write)]);
                if write.executions.first().is_none_or(|execution| execution.at > at) {
                    violations.push(format!("confirmed without being executed: {}", write.describe()));
                }
            }
            StoreEvent::Read { path, value } => {
                checked += 1;
                let expected = possible.entry(path).or_insert_with(|| vec![None]);
                if !expected.contains(value) {
                    violations.push(format!(
                        "GET {path} returned {value:?} at {}, not one of {expected:?}",
                        seconds(at)
                    ));
                }
            }
            StoreEvent::Executed { .. } | StoreEvent::GivenUp { .. } => {}
        }
    }
    finding(checked, "responses contradict the confirmed writes", &violations)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::samples::history, verdict::CheckResult};

    /// Parses a step: `p` sends a PUT, `d` a DELETE, and `o` a PUT to another path; `x` executes, `c` confirms and `g` gives up
    /// a write; `r` reads its value, or with 0 none.
    fn step(word: &str) -> EventKind {
        let (letter, number) = word.split_at(1);
        let write = number.parse().expect("an id");
        let path = if letter == "o" { "/other" } else { "/a" }.to_owned();
        EventKind::Store(match letter {
            "x" => StoreEvent::Executed { write },
            "c" => StoreEvent::Confirmed { write },
            "g" => StoreEvent::GivenUp { write, reason: "status 502".to_owned() },
            "r" => StoreEvent::Read { path, value: (write > 0).then_some(write) },
            _ => StoreEvent::Sent { write, path, deletes: letter == "d", via: "n1".to_owned() },
        })
    }

    #[test]
    fn each_kind_of_loss_violates_its_own_invariant() {
        let cases: [(&str, &[Invariant]); 13] = [
            ("r0 p1 x1 c1 r1 d2 x2 c2 r0", &[]),
            // A write that was given up can take effect until the next one does, or never.
            ("p1 x1 g1 r1 p2 x2 c2 r2", &[]),
            ("p1 g1 r0 p2 x1 x2 c2 r2", &[]),
            ("p1 g1 p2 g2 x2 x1 r1", &[]),
            ("p1 g1 o2 x2 c2 x1 r1", &[]),
            ("p1 x1 x1 c1", &[NOT_REPEATED]),
            ("p1 x1 c1 p2 x2 c2 x1", &[NOT_REPEATED]),
            ("d1 x1 c1 p2 x2 c2 x1 r0", &[STAYS, NOT_REPEATED]),
            ("p1 g1 p2 x2 c2 x1 r1", &[STAYS, NOT_OVERTAKEN]),
            ("p1 g1 p2 x2 x1 c2", &[NOT_OVERTAKEN]),
            ("p1 g1 p2 x2 c2 p3 x3 g3 x1", &[NOT_OVERTAKEN]),
            ("p1 c1", &[STAYS]),
            ("p1 x1 c1 r0", &[STAYS]),
        ];
        for (steps, expected) in cases {
            let history = history((0..).zip(steps.split(' ').map(step)));
            let violated =
                ALL.iter().filter(|invariant| (invariant.check)(&history).verdict == CheckResult::False);
            let names: Vec<&str> = violated.map(|invariant| invariant.name).collect();
            assert_eq!(names, Vec::from_iter(expected.iter().map(|invariant| invariant.name)), "{steps}");
        }
    }
}
