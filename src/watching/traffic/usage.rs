//! The usage of this node in memory, by minute or by hour. Resources without requests need no space.

use std::collections::BTreeMap;

use pangolin_core::{
    NodeId, Timestamp,
    model::request_log::{Counts, Step, UsageFilter, UsageKey, UsageSums},
};
use pangolin_edge::FinishedRequest;

/// Most sums in a table, about 25 MB. Above this, the oldest periods are removed early. The current one always stays: the
/// number of targets and resources limits its size.
const SUMS_MAX: usize = 100_000;

/// Adds the new bytes of a request, and the request itself if it has ended.
pub(super) fn add_request(counts: &mut Counts, request: &FinishedRequest) {
    let (received, sent) = request.new_bytes;
    let bytes = (counts.bytes_in.saturating_add(received), counts.bytes_out.saturating_add(sent));
    if !request.is_open {
        counts.count(&request.entry);
    }
    (counts.bytes_in, counts.bytes_out) = bytes;
}

/// The sums of one period.
pub(super) type PeriodSums = Vec<(UsageKey, Counts)>;

#[derive(Debug, Default)]
struct Sum {
    counts: Counts,
    /// The [`UsageTable::version`] of its last change.
    version: u64,
}

/// The sums of the latest periods.
#[derive(Debug)]
pub(super) struct UsageTable {
    step: Step,
    /// Number of periods before the current one that are kept.
    periods: u64,
    sums: BTreeMap<Timestamp, BTreeMap<UsageKey, Sum>>,
    len: usize,
    /// Earlier periods were removed.
    kept_from: Timestamp,
    /// Grows with each request.
    version: u64,
}

impl UsageTable {
    pub(super) fn new(step: Step, periods: u64) -> Self {
        Self { step, periods, sums: BTreeMap::new(), len: 0, kept_from: Timestamp::default(), version: 0 }
    }

    pub(super) fn count(&mut self, request: &FinishedRequest) {
        let entry = &request.entry;
        // A removed period must not start again at zero, because Postgres would replace its total.
        let start = self.step.start_of(entry.at).max(self.kept_from);
        let period = self.sums.entry(start).or_default();
        let before = period.len();
        let sum = period.entry(UsageKey { resource: entry.resource, target: entry.target }).or_default();
        self.version += 1;
        sum.version = self.version;
        add_request(&mut sum.counts, request);
        if period.len() > before {
            self.len += 1;
            self.remove_old(start);
        }
    }

    fn remove_old(&mut self, current: Timestamp) {
        let first = Timestamp(current.0.saturating_sub(self.periods * self.step.millis()));
        while let Some(oldest) = self.sums.first_entry()
            && (*oldest.key() < first || (self.len > SUMS_MAX && *oldest.key() < current))
        {
            self.kept_from = Timestamp(oldest.key().0 + self.step.millis());
            self.len -= oldest.remove().len();
        }
    }

    /// Returns the sums that pass a filter, and the time before which periods were removed.
    pub(super) fn sum(&self, node: NodeId, filter: &UsageFilter) -> (UsageSums, Timestamp) {
        let mut sums = UsageSums::default();
        for (start, period) in self.sums.range(filter.from..) {
            period.iter().for_each(|(key, sum)| sums.add(filter, (node, *start, *key), &sum.counts));
        }
        (sums, self.kept_from)
    }

    /// Returns all sums of the periods that have changed after a version, and the current version.
    pub(super) fn changed_periods(&self, version: u64) -> (Vec<(Timestamp, PeriodSums)>, u64) {
        let periods = self
            .sums
            .iter()
            .filter(|(_, period)| version < self.version && period.values().any(|sum| sum.version > version));
        let copies = periods.map(|(start, period)| {
            (*start, period.iter().map(|(key, sum)| (*key, sum.counts.clone())).collect())
        });
        (copies.collect(), self.version)
    }

    /// Returns the sums that have changed after a version, and the current version.
    pub(super) fn changed_after(&self, version: u64) -> (Vec<(Timestamp, UsageKey, Counts)>, u64) {
        let mut changed = Vec::new();
        for (start, period) in self.sums.iter().filter(|_| version < self.version) {
            let newer = period.iter().filter(|(_, sum)| sum.version > version);
            changed.extend(newer.map(|(key, sum)| (*start, *key, sum.counts.clone())));
        }
        (changed, self.version)
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        ResourceId,
        model::request_log::{Grouping, LoggedRequest, Protocol},
        values::EdgeRequestId,
    };

    use super::*;

    const MINUTE: u64 = Step::Minute.millis();

    fn request(minute: u64, resource: u64) -> FinishedRequest {
        let id = EdgeRequestId([0; 16]);
        let resource = Some(ResourceId(resource));
        let entry = LoggedRequest::new(id, resource, Protocol::Http, [192, 0, 2, 1].into());
        let entry =
            LoggedRequest { at: Timestamp(minute * MINUTE + 1), status: Some(502), bytes_out: 10, ..entry };
        FinishedRequest { entry, is_logged: true, is_open: false, new_bytes: (0, 10) }
    }

    #[test]
    fn a_long_request_counts_once_with_all_its_parts() {
        let mut counts = Counts::default();
        add_request(&mut counts, &FinishedRequest { is_open: true, new_bytes: (0, 7), ..request(0, 1) });
        assert_eq!((counts.requests, counts.errors, counts.bytes_out), (0, 0, 7));
        add_request(&mut counts, &FinishedRequest { new_bytes: (0, 3), ..request(1, 1) });
        assert_eq!((counts.requests, counts.errors, counts.bytes_out), (1, 1, 10));
    }

    #[test]
    fn only_the_last_hour_is_kept_and_changes_are_found() {
        let mut table = UsageTable::new(Step::Minute, 60);
        (0..100).for_each(|minute| table.count(&request(minute, 1)));
        let (_, version) = table.changed_after(0);
        [1, 2].into_iter().for_each(|resource| table.count(&request(99, resource)));
        let changed: Vec<u64> = table.changed_after(version).0.iter().map(|(.., sum)| sum.requests).collect();
        assert_eq!(changed, [2, 1]);

        let from = Timestamp(0);
        let until = Timestamp(u64::MAX);
        let filter = UsageFilter {
            resources: None,
            site: None,
            from,
            until,
            step: Step::Minute,
            by: Grouping::Resource,
        };
        let (sums, kept_from) = table.sum(NodeId(1), &filter);
        assert_eq!((sums.series.len(), kept_from), (61, Timestamp(39 * MINUTE)));
        assert_eq!(
            (sums.groups[&1].errors, sums.groups[&1].bytes_out, sums.groups[&2].requests),
            (62, 620, 1)
        );
    }

    #[test]
    fn memory_is_bounded_with_20000_busy_resources() {
        let mut table = UsageTable::new(Step::Minute, 60);
        for minute in 0..8 {
            (1..=20_000).for_each(|resource| table.count(&request(minute, resource)));
        }
        assert_eq!(table.sums.values().map(BTreeMap::len).sum::<usize>(), SUMS_MAX);
        assert_eq!((table.len, table.kept_from), (SUMS_MAX, Timestamp(3 * MINUTE)));
    }
}
