//! The checks of the profile `data`, as pure functions. Each returns a description of the violation.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// A write that a server has accepted without an agent in between.
#[derive(Clone, Debug)]
pub(super) struct DirectWrite {
    /// Position of the host.
    pub(super) host: usize,
    /// The timeline of Postgres, or the replication ID of Valkey. Each promotion changes it.
    pub(super) history: String,
    pub(super) began: Instant,
    pub(super) ended: Instant,
}

/// Checks that each acknowledged number is stored, and that no number is stored twice.
pub(super) fn stored_once(acknowledged: &[u64], mut stored: Vec<u64>) -> Result<(), String> {
    stored.sort_unstable();
    let lost: Vec<&u64> = acknowledged.iter().filter(|it| stored.binary_search(it).is_err()).collect();
    if let Some((first, last)) = lost.first().zip(lost.last()) {
        return Err(format!("{} acknowledged writes are lost, from number {first} to {last}", lost.len()));
    }
    match stored.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("number {} is stored twice", pair[0])),
        None => Ok(()),
    }
}

/// Checks that no write succeeds on an older primary if it begins after the first success on a newer one.
pub(super) fn one_primary(writes: &[DirectWrite]) -> Result<(), String> {
    // The first and the last write of each primary. The writes of one host are in their order.
    let mut primaries: BTreeMap<(usize, &str), (&DirectWrite, &DirectWrite)> = BTreeMap::new();
    for write in writes {
        primaries.entry((write.host, &write.history)).or_insert((write, write)).1 = write;
    }
    for (first, last) in primaries.values() {
        let mut newer = primaries.values().filter(|(it, _)| it.host != first.host && it.began >= first.began);
        if let Some((newer, _)) = newer.find(|(newer, _)| last.began > newer.ended) {
            let old = first.host + 1;
            let new = newer.host + 1;
            let overlap = last.began - newer.ended;
            return Err(format!(
                "n{old} ({}) accepted a write {overlap:.1?} after the first one on n{new} ({})",
                first.history, newer.history
            ));
        }
    }
    Ok(())
}

/// The start positions of the timelines that serving primaries have had.
#[derive(Debug, Default)]
pub(super) struct Timelines(BTreeMap<u32, String>);

impl Timelines {
    /// Adds the history file of a primary's timeline, and checks that no timeline has two start positions.
    pub(super) fn add(&mut self, timeline: u32, history: &str) -> Result<(), String> {
        // Each line contains an ancestor, and the position at which the next timeline starts.
        let ancestors: Vec<(u32, &str)> = history
            .lines()
            .filter_map(|line| {
                let mut fields = line.split('\t');
                Some((fields.next()?.parse().ok()?, fields.next()?))
            })
            .collect();
        let children = ancestors.iter().skip(1).map(|(child, _)| *child).chain([timeline]);
        for (child, (_, start)) in children.zip(&ancestors) {
            let known = self.0.entry(child).or_insert_with(|| (*start).to_owned());
            if known != start {
                return Err(format!("timeline {child} starts at {known} and at {start}"));
            }
        }
        Ok(())
    }
}

/// Returns the longest time between `from` and `to` without a success.
pub(super) fn longest_gap(successes: impl Iterator<Item = Instant>, from: Instant, to: Instant) -> Duration {
    let mut times: Vec<Instant> = successes.filter(|at| (from..to).contains(at)).chain([from, to]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_and_repeated_rows_are_detected() {
        for (stored, expected) in [
            (vec![2, 1], ""),
            (vec![1, 2, 3], ""),
            (vec![1, 3], "1 acknowledged writes are lost, from number 2 to 2"),
            (vec![3, 1, 2, 3], "number 3 is stored twice"),
        ] {
            assert_eq!(stored_once(&[1, 2], stored).err().unwrap_or_default(), expected);
        }
    }

    #[test]
    fn two_primaries_are_detected() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        for (case, writes, is_valid) in [
            ("a failover", vec![(0, "1", 0, 1), (1, "2", 5, 6)], true),
            ("a late response", vec![(0, "1", 0, 1), (1, "2", 5, 6), (0, "1", 4, 9)], true),
            ("a failover and back", vec![(0, "1", 0, 1), (1, "2", 5, 6), (0, "3", 7, 8)], true),
            ("the old one continues", vec![(0, "1", 0, 1), (1, "2", 5, 6), (0, "1", 7, 8)], false),
            ("the same timeline", vec![(1, "1", 0, 1), (0, "1", 5, 6), (1, "1", 7, 8)], false),
        ] {
            let write = |(host, history, began, ended): (usize, &str, u64, u64)| DirectWrite {
                host,
                history: history.to_owned(),
                began: at(began),
                ended: at(ended),
            };
            let writes: Vec<DirectWrite> = writes.into_iter().map(write).collect();
            assert_eq!(one_primary(&writes).is_ok(), is_valid, "{case}");
        }
    }

    #[test]
    fn a_timeline_with_two_starts_is_detected() {
        let mut timelines = Timelines::default();
        for (timeline, history, is_valid) in [
            (1, "", true),
            (2, "1\t0/A0\treason\n", true),
            (4, "1\t0/A0\treason\n\n2\t0/B0\treason\n", true),
            (2, "1\t0/A8\treason\n", false),
            (5, "1\t0/A8\treason\n\n2\t0/B0\treason\n", false),
        ] {
            assert_eq!(timelines.add(timeline, history).is_ok(), is_valid, "{history}");
        }
    }

    #[test]
    fn gaps_include_the_start_and_the_end() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (successes, expected) in [(vec![], 10), (vec![0, 9, 18], 6), (vec![14, 6, 7], 7)] {
            assert_eq!(longest_gap(successes.into_iter().map(at), at(5), at(15)).as_secs(), expected);
        }
    }
}
