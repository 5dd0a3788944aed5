//! Answers queries from the memory and the disk of this node. All functions block.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use pangolin_api::{FoundRequests, FoundUsage, FoundVisits, TrafficReply, VisitFilter};
use pangolin_core::{
    ResourceId, Timestamp,
    access::{
        Location,
        org_preview::OrgPreview,
        preview::{AccessChange, Replay, Tally},
    },
    model::request_log::{LoggedRequest, RequestFilter, Step, UsageFilter, Visit, Visitor, Visits},
};
use pangolin_storage::{
    StorageError,
    history::{Search, Table},
};

use super::{Shared, disk::StoredUsage};

/// Most visits in a reply. It is above the size of a page, because other nodes have further parts of them.
const VISITS_MAX: usize = 5000;
/// A node can start with a clock that is this far behind. Its files then have entries that seem newer than those in memory.
const CLOCK_SETBACK_MAX: Duration = Duration::from_hours(1);

/// The results of a preview.
struct Replayed {
    tallies: BTreeMap<ResourceId, Tally>,
    /// The time since which they include all requests.
    start: Timestamp,
}

impl Shared {
    /// Returns the time since which the memory or files with this oldest entry have everything.
    fn complete_since(&self, oldest: Option<Timestamp>) -> Timestamp {
        self.log.blocking_lock().complete_since().min(oldest.unwrap_or(Timestamp(u64::MAX)))
    }

    /// Returns at most `limit` requests: the oldest from a position on, or the newest of all.
    pub(super) fn requests(
        &self,
        filter: &RequestFilter,
        from: Option<u64>,
        limit: usize,
        deadline: Instant,
    ) -> Result<FoundRequests, StorageError> {
        let found = match from {
            Some(from) => self.requests_from(filter, from, limit, deadline)?,
            None => self.newest_requests(filter, limit, deadline)?,
        };
        Ok(FoundRequests {
            complete_since: self.complete_since(self.disk.requests.oldest()),
            postgres_error: self.postgres_error.lock().clone(),
            disk_error: self.disk.error(),
            ..found
        })
    }

    fn newest_requests(
        &self,
        filter: &RequestFilter,
        limit: usize,
        deadline: Instant,
    ) -> Result<FoundRequests, StorageError> {
        let mut found = self.log.blocking_lock().search(filter, None, limit);
        // The files can gain newer entries during the search. A follower gets those with its next query.
        let next = found.next;
        let needed = if filter.id.is_some() { limit.min(1) } else { limit };
        let mut add = |block: Vec<LoggedRequest>| {
            let entries = &mut found.entries;
            entries.extend(block.into_iter().filter(|entry| entry.position < next && filter.matches(entry)));
            entries.sort_by_key(|entry| Reverse(entry.key()));
            entries.dedup_by_key(|entry| entry.key());
            entries.truncate(limit);
            entries.last().filter(|_| entries.len() >= needed).map_or(filter.since, |last| last.at)
        };
        let since = add(Vec::new());
        if limit > 0 && since < found.complete_since {
            let newest = found.complete_since + CLOCK_SETBACK_MAX;
            let until = filter.before.map_or(newest, |(at, _)| at.min(newest));
            found.stopped_at = self
                .disk
                .requests
                .search(Search { resources: filter.resources.as_ref(), since, until, deadline }, &mut add)?;
        }
        Ok(found)
    }

    pub(super) fn usage(&self, filter: &UsageFilter) -> Result<FoundUsage, StorageError> {
        let (table, usage) = if filter.step == Step::Minute {
            (Table::Minutes, &self.minutes)
        } else {
            (Table::Hours, &self.hours)
        };
        let (sums, kept_from) = usage.lock().sum(self.ctx.node, filter);
        let (stored, stored_runs, stored_since) = Default::default();
        let mut found =
            FoundUsage { sums, started: self.started, kept_from, stored, stored_runs, stored_since };
        let Some(periods) = self.disk.periods.get() else { return Ok(found) };
        let times = periods.times(table);
        let in_memory = self.started.max(kept_from);
        found.stored_since = times.first().copied();
        for at in times.into_iter().filter(|at| (filter.from..in_memory).contains(at)) {
            let Some((run, start, sums)) = periods.get::<StoredUsage>(table, at)? else { continue };
            found.stored_runs.entry(run).or_insert(start);
            sums.iter()
                .for_each(|(key, counts)| found.stored.add(filter, (self.ctx.node, start, *key), counts));
        }
        Ok(found)
    }

    pub(super) fn visits(
        &self,
        VisitFilter { resources, user, time }: &VisitFilter,
        deadline: Instant,
    ) -> Result<FoundVisits, StorageError> {
        let matches = |part: &Visit| {
            let is_user = |text: &String| matches!(&part.visitor, Visitor::User(name) if name.to_lowercase().contains(text));
            time.contains(&part.until)
                && resources.as_ref().is_none_or(|all| all.contains(&part.resource))
                && user.as_ref().is_none_or(is_user)
        };
        // Until the search has read the newest file, a write would let it count parts twice.
        let written = self.disk.written.lock();
        let mut visits = Visits::default();
        self.log
            .blocking_lock()
            .entries_from(*written)
            .filter_map(Visit::of)
            .filter(matches)
            .for_each(|part| visits.add(part));
        let mut written = Some(written);
        let search = Search { resources: resources.as_ref(), since: time.start, until: time.end, deadline };
        let stopped_at = self.disk.visits.search(search, &mut |block| {
            drop(written.take());
            if visits.count() > VISITS_MAX {
                return Timestamp(u64::MAX);
            }
            block.into_iter().filter(matches).for_each(|part| visits.add(part));
            time.start
        })?;
        let mut visits = visits.newest_first();
        let stopped_at =
            stopped_at.max(visits.get(VISITS_MAX).map(|next| next.until + Duration::from_millis(1)));
        visits.truncate(VISITS_MAX);
        Ok(FoundVisits { visits, complete_since: self.complete_since(self.disk.visits.oldest()), stopped_at })
    }

    pub(super) fn preview(
        &self,
        changes: &[AccessChange],
        since: Timestamp,
        deadline: Instant,
    ) -> Result<TrafficReply, StorageError> {
        let state = self.ctx.cluster.state();
        let replays: BTreeMap<_, _> = changes
            .iter()
            .filter_map(|change| Some((change.resource, Replay::new(&state, change)?)))
            .collect();
        let Replayed { tallies, start } = self.replay(replays, since, deadline)?;
        Ok(TrafficReply::Preview(tallies, start))
    }

    pub(super) fn org_preview(
        &self,
        preview: &OrgPreview,
        since: Timestamp,
        deadline: Instant,
    ) -> Result<TrafficReply, StorageError> {
        let state = self.ctx.cluster.state();
        let changes = preview.changes(&state);
        let Replayed { tallies, start } = self.replay(preview.replays(&state, &changes), since, deadline)?;
        Ok(TrafficReply::Preview(preview.results(tallies), start))
    }

    /// Passes each logged request to the replay of its resource, the newest first.
    fn replay(
        &self,
        mut replays: BTreeMap<ResourceId, Replay<'_>>,
        since: Timestamp,
        deadline: Instant,
    ) -> Result<Replayed, StorageError> {
        let resources: BTreeSet<_> = replays.keys().copied().collect();
        // Rules can be slow, so the deadline applies to each request.
        let mut skipped = None;
        let mut add = |request: &LoggedRequest| {
            let Some(replay) =
                request.resource.filter(|_| request.at >= since).and_then(|id| replays.get_mut(&id))
            else {
                return;
            };
            if Instant::now() >= deadline {
                skipped = skipped.max(Some(request.at));
                return;
            }
            let wanted = Some(replay.uses_location()).filter(|wanted| wanted.country || wanted.asn);
            let (country, asn) =
                wanted.and_then(|wanted| self.zones.location(request.client, wanted)).unwrap_or_default();
            replay.add(request, Location { country: country.as_deref(), asn, sites: None });
        };
        let (until, newest) = {
            let log = self.log.blocking_lock();
            let is_wanted = |entry: &&LoggedRequest| {
                entry.at >= log.complete_since() && entry.resource.is_some_and(|id| resources.contains(&id))
            };
            (log.complete_since(), log.entries_from(0).filter(is_wanted).cloned().collect::<Vec<_>>())
        };
        newest.into_iter().rev().for_each(|entry| add(&entry));
        let stopped_at = self.disk.requests.search(
            Search { resources: Some(&resources), since, until, deadline },
            &mut |block| {
                block.iter().rev().filter(|entry| entry.at < until).for_each(&mut add);
                since
            },
        )?;
        let start =
            stopped_at.max(skipped).unwrap_or_else(|| self.complete_since(self.disk.requests.oldest()));
        Ok(Replayed { tallies: replays.into_iter().map(|(id, replay)| (id, replay.tally)).collect(), start })
    }
}
