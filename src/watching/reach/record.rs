//! What this node remembers about one of its ports, and when the next attempt is due. Pure: the caller passes the time.

use std::{collections::BTreeMap, time::Duration};

use pangolin_core::{
    SiteId, Timestamp,
    model::reach::{
        EVIDENCE_LIFETIME, FAILED_ATTEMPTS_MIN, FailureCause, PortEvidence, PortUse, SiteFailure,
    },
};

use super::budget::Priority;

/// Shortest time between two routine attempts at HTTPS. The budget can make it longer.
const HTTPS_INTERVAL: Duration = Duration::from_secs(60);
/// The same for other ports. It is multiplied by the number of data nodes, up to a limit, to leave more for HTTPS.
const OTHER_INTERVAL: Duration = Duration::from_secs(300);
const OTHER_FACTOR_MAX: usize = 6;
/// Visitors replace attempts at HTTPS until none has arrived for this time.
const PAUSE_OF_VISITORS: Duration = Duration::from_secs(3);
/// If they have arrived without such a pause for this time, the pause is a sign of a fault.
const STEADY_VISITORS: Duration = Duration::from_secs(5);
/// An arrival outweighs the further failures of a site for this time. The fault can have returned right after it.
const OUTWEIGHED_TIME: Duration = Duration::from_secs(30);
/// A person gets a result that is at most this old.
const ASKED_AGE_MAX: Duration = Duration::from_secs(5);
/// An arrival is reported again after this time. Each change of a report makes the leader derive all problems.
const REPORTED_AGE_MAX: Duration = Duration::from_secs(60);
/// The clocks of two nodes are compared through reports, which take some time to arrive.
pub(super) const CLOCK_MARGIN: Duration = Duration::from_millis(300);
/// Number of inquiries without a result after which an attempt is given up. A connector needs several to find another node.
const POSTPONEMENTS_MAX: u32 = 8;
/// This many failed attempts at another port are repeated in time, because someone might just be opening it.
const QUICK_REPEATS: u32 = 6;
/// The same for HTTPS, where the return of the node depends on them: about an hour.
const QUICK_HTTPS_REPEATS: u32 = 60;
/// Most sites that are remembered for a port.
const SITES_MAX: usize = 8;

/// Arrivals without a pause of [`PAUSE_OF_VISITORS`].
#[derive(Clone, Copy, Debug, Default)]
struct ArrivalSeries {
    first: Timestamp,
    last: Timestamp,
}

impl ArrivalSeries {
    fn add(&mut self, at: Timestamp) {
        if at.since(self.last) >= PAUSE_OF_VISITORS {
            self.first = at;
        }
        self.last = self.last.max(at);
    }

    fn is_steady(self) -> bool {
        self.last.since(self.first) >= STEADY_VISITORS
    }
}

/// One port.
#[derive(Debug)]
pub(super) struct PortRecord {
    is_https: bool,
    /// What the report contains.
    pub(super) evidence: PortEvidence,
    last_arrival: Option<Timestamp>,
    /// The latest arrivals.
    arrivals: ArrivalSeries,
    /// The same without those of the checking sites.
    visitors: ArrivalSeries,
    /// When these have last been steady.
    steady_at: Option<Timestamp>,
    /// A site that fails at all nodes, although an arrival has outweighed its failure here.
    pub(super) filtered_site: Option<SiteId>,
    /// When the last attempt began.
    last_attempt: Option<Timestamp>,
    /// When the last attempt of each site in `evidence.failures` began.
    last_failures: BTreeMap<SiteId, Timestamp>,
    /// Number of failed attempts in a row.
    streak: u32,
    postponements: u32,
    /// Whether a site has failed often enough at the last update.
    was_failing: bool,
    /// Why an attempt is due before its regular time.
    wanted: Option<Priority>,
}

impl PortRecord {
    pub(super) fn new(usage: PortUse) -> Self {
        let is_https = usage == PortUse::Https;
        Self {
            is_https,
            evidence: PortEvidence::default(),
            last_arrival: None,
            arrivals: ArrivalSeries::default(),
            visitors: ArrivalSeries::default(),
            steady_at: None,
            filtered_site: None,
            last_attempt: None,
            last_failures: BTreeMap::new(),
            streak: 0,
            postponements: 0,
            was_failing: false,
            wanted: Some(if is_https { Priority::Urgent } else { Priority::Asked }),
        }
    }

    /// Returns whether a failure is not outweighed by a later arrival.
    pub(super) fn fails(&self) -> bool {
        self.evidence.failures.values().any(|failure| self.last_arrival <= Some(failure.since))
    }

    pub(super) fn has_arrival_since(&self, time: Timestamp) -> bool {
        self.last_arrival >= Some(time)
    }

    /// Returns whether an arrival or an attempt has shown the state of the port after this time.
    fn is_known_since(&self, time: Timestamp) -> bool {
        self.has_arrival_since(time) || self.last_attempt >= Some(time)
    }

    /// Lets an attempt follow immediately.
    pub(super) fn want(&mut self, priority: Priority) {
        self.wanted = self.wanted.max(Some(priority));
    }

    /// Lets an attempt follow for a person, unless there is a current result.
    pub(super) fn ask(&mut self, now: Timestamp) {
        if !self.is_known_since(now - ASKED_AGE_MAX) {
            self.want(Priority::Asked);
        }
    }

    pub(super) fn last_attempt(&self) -> Option<Timestamp> {
        self.last_attempt
    }

    pub(super) fn wanted(&self) -> Option<Priority> {
        self.wanted
    }

    /// Returns why an attempt is due now, apart from [`Self::wanted`].
    pub(super) fn due(&self, data_nodes: usize, now: Timestamp) -> Option<Priority> {
        let interval = if self.is_https {
            HTTPS_INTERVAL
        } else {
            OTHER_INTERVAL * data_nodes.clamp(1, OTHER_FACTOR_MAX) as u32
        };
        let has_passed = |time: Option<Timestamp>, pause| time.is_none_or(|time| now.since(time) >= pause);
        if self.fails() {
            let pause = Duration::from_secs(2_u64.saturating_pow(self.streak)).min(interval);
            let priority = match (self.is_https, self.streak) {
                (true, ..=QUICK_HTTPS_REPEATS) | (false, ..=QUICK_REPEATS) => Priority::Asked,
                (true, _) => Priority::Soon,
                (false, _) => Priority::Routine,
            };
            has_passed(self.last_attempt, pause).then_some(priority)
        } else if !has_passed(self.last_attempt, interval) {
            None
        } else if self.site_to_repeat(now).is_some() {
            Some(Priority::Soon)
        } else if self.is_https && self.arrivals.is_steady() {
            has_passed(self.last_arrival, PAUSE_OF_VISITORS).then_some(Priority::Soon)
        } else {
            has_passed(self.last_arrival, interval).then_some(Priority::Routine)
        }
    }

    /// Returns the filtered site, if its next attempt is due. Visitors don't replace it, because only it ends the site's problem.
    pub(super) fn site_to_repeat(&self, now: Timestamp) -> Option<SiteId> {
        self.filtered_site
            .filter(|site| self.last_failures.get(site).is_some_and(|at| now.since(*at) >= HTTPS_INTERVAL))
    }

    /// Notes that an arrival is not that of a checking site.
    pub(super) fn note_visitor(&mut self, at: Timestamp) {
        self.visitors.add(at);
        if self.visitors.is_steady() {
            self.steady_at = Some(self.visitors.last);
        }
    }

    /// Returns until when visitors had arrived steadily, if they have paused since.
    pub(super) fn steady_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.steady_at.filter(|_| now.since(self.visitors.last) >= PAUSE_OF_VISITORS)
    }

    /// Returns how often the attempts of a site have failed since its last arrival.
    pub(super) fn failures_of(&self, site: SiteId) -> u32 {
        self.evidence.failures.get(&site).map_or(0, |failure| failure.count)
    }

    /// Notes an arrival from outside.
    pub(super) fn note_arrival(&mut self, at: Timestamp) {
        let has_failed = self.fails();
        self.arrivals.add(at);
        self.last_arrival = self.last_arrival.max(Some(at));
        self.evidence.is_overdue = false;
        // The failures of a site stay outweighed until its own attempt arrives, so the next fault would be missed.
        if has_failed && !self.fails() {
            self.want(Priority::Urgent);
        }
    }

    fn end_attempt(&mut self, began: Timestamp) {
        self.last_attempt = Some(began);
        self.postponements = 0;
        self.wanted = None;
    }

    /// Notes that something has responded to a site. `is_seen`: this node has seen the attempt arrive.
    pub(super) fn note_response(&mut self, site: SiteId, began: Timestamp, is_seen: bool) {
        self.end_attempt(began);
        self.streak = 0;
        self.evidence.failures.remove(&site);
        self.last_failures.remove(&site);
        if is_seen {
            if self.evidence.arrived_sites.len() >= SITES_MAX
                && !self.evidence.arrived_sites.contains_key(&site)
            {
                self.evidence.arrived_sites.pop_last();
            }
            self.evidence.arrived_sites.insert(site, began);
        }
    }

    /// Notes the failed attempt of a site. Further ones follow immediately, until one site has failed often enough.
    pub(super) fn note_failure(&mut self, site: SiteId, began: Timestamp, cause: FailureCause) {
        self.end_attempt(began);
        if let Some(arrival) = self.last_arrival.filter(|at| began.since(*at) >= OUTWEIGHED_TIME) {
            self.evidence.failures.retain(|_, failure| arrival <= failure.since);
        }
        self.streak = if self.fails() { self.streak.saturating_add(1) } else { 1 };
        if self.evidence.failures.len() >= SITES_MAX && !self.evidence.failures.contains_key(&site) {
            return;
        }
        self.last_failures.insert(site, began);
        let failure =
            self.evidence.failures.entry(site).or_insert(SiteFailure { since: began, count: 0, cause });
        failure.count = FAILED_ATTEMPTS_MIN.min(failure.count + 1);
        if failure.cause.is_of_attempt() {
            failure.cause = cause;
        }
        if self.evidence.failures.values().all(|failure| failure.count < FAILED_ATTEMPTS_MIN) {
            self.want(if self.is_https { Priority::Urgent } else { Priority::Asked });
        }
    }

    /// Notes an inquiry without a result. `is_unanswered`: the connector could have tried the port, but has not responded.
    pub(super) fn postpone(&mut self, now: Timestamp, is_unanswered: bool) {
        self.evidence.is_overdue |= is_unanswered && !self.has_arrival_since(now - ASKED_AGE_MAX);
        self.postponements += 1;
        if self.postponements >= POSTPONEMENTS_MAX || (is_unanswered && self.wanted != Some(Priority::Urgent))
        {
            self.end_attempt(now);
        }
    }

    /// Sets or ends the failure of a site that this node has concluded without an attempt.
    pub(super) fn conclude(
        &mut self,
        site: SiteId,
        concluded: Option<(FailureCause, Timestamp)>,
        now: Timestamp,
    ) {
        let known = self.evidence.failures.get(&site);
        match concluded {
            Some((cause, since)) => {
                let open = known.filter(|known| self.last_arrival <= Some(known.since));
                let since = open.map_or(since, |known| known.since);
                self.evidence.failures.insert(site, SiteFailure { since, count: FAILED_ATTEMPTS_MIN, cause });
                self.last_failures.insert(site, now);
            }
            None if known.is_some_and(|known| !known.cause.is_of_attempt()) => {
                self.evidence.failures.remove(&site);
                self.streak = 0;
                self.want(Priority::Urgent);
            }
            None => {}
        }
    }

    /// Notes whether any other node reaches the port. `None`: none has tested it. A change is a reason for an attempt.
    pub(super) fn note_tests(&mut self, is_reached: Option<bool>, now: Timestamp) {
        let was_blocked = self.evidence.blocked_since.is_some();
        self.evidence.was_reached_by_nodes |= is_reached == Some(true);
        self.evidence.blocked_since =
            (is_reached == Some(false)).then(|| self.evidence.blocked_since.unwrap_or(now));
        if was_blocked && self.evidence.blocked_since.is_none() {
            self.evidence.recovered_at = Some(now);
        }
        if is_reached == Some(was_blocked) {
            self.want(if self.is_https { Priority::Urgent } else { Priority::Asked });
        }
    }

    /// Updates the evidence for the next report. `doubted_since` is the start of the latest failure in the cluster.
    pub(super) fn update_evidence(&mut self, doubted_since: Option<Timestamp>, now: Timestamp) {
        self.last_failures.retain(|_, at| now.since(*at) < EVIDENCE_LIFETIME);
        self.evidence.failures.retain(|site, _| self.last_failures.contains_key(site));
        let is_failing = self.fails()
            && self.evidence.failures.values().any(|failure| failure.count >= FAILED_ATTEMPTS_MIN);
        if std::mem::replace(&mut self.was_failing, is_failing) && !is_failing {
            self.evidence.recovered_at = Some(now);
        }
        let needed_after =
            self.evidence.failing_since().max(doubted_since).map(|since| since + 2 * CLOCK_MARGIN);
        if self.evidence.arrival <= needed_after.max(Some(now - REPORTED_AGE_MAX)) {
            self.evidence.arrival = self.last_arrival;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: SiteId = SiteId(1);

    fn at(second: u64) -> Timestamp {
        Timestamp((10_000 + second) * 1000)
    }

    /// Returns the port for HTTPS after an attempt that has arrived at second 0.
    fn reached() -> PortRecord {
        let mut record = PortRecord::new(PortUse::Https);
        assert_eq!(record.wanted(), Some(Priority::Urgent));
        record.note_arrival(at(0));
        record.note_response(SITE, at(0), true);
        record
    }

    #[test]
    fn visitors_replace_attempts_until_they_stop_arriving() {
        let mut record = reached();
        assert_eq!([59, 60].map(|second| record.due(1, at(second))), [None, Some(Priority::Routine)]);
        record.note_arrival(at(400));
        assert_eq!([459, 460].map(|second| record.due(1, at(second))), [None, Some(Priority::Routine)]);
        (490..=500).for_each(|second| record.note_arrival(at(second)));
        assert_eq!([502, 503].map(|second| record.due(1, at(second))), [None, Some(Priority::Soon)]);
    }

    #[test]
    fn a_site_that_fails_at_all_nodes_tries_again_although_visitors_arrive() {
        let mut record = reached();
        record.note_failure(SITE, at(60), FailureCause::Timeout);
        (61..=120).for_each(|second| record.note_arrival(at(second)));
        assert_eq!(record.due(1, at(120)), None);
        record.filtered_site = Some(SITE);
        assert_eq!([119, 120].map(|second| record.due(1, at(second))), [None, Some(Priority::Soon)]);
    }

    #[test]
    fn the_end_of_steady_visitors_is_known_after_a_pause() {
        let mut record = reached();
        (10..=14).for_each(|second| record.note_visitor(at(second)));
        assert_eq!(record.steady_until(at(30)), None);
        record.note_visitor(at(15));
        assert_eq!([17, 18].map(|second| record.steady_until(at(second))), [None, Some(at(15))]);
    }

    #[test]
    fn a_failure_is_repeated_immediately_and_then_less_often() {
        let mut record = reached();
        let mut times = Vec::new();
        for second in 60..300 {
            if record.wanted().or(record.due(1, at(second))).is_some() {
                record.note_failure(SITE, at(second), FailureCause::Timeout);
                times.push(second);
            }
        }
        assert_eq!(times, [60, 61, 65, 73, 89, 121, 181, 241]);
        let expected = SiteFailure { since: at(60), count: 2, cause: FailureCause::Timeout };
        assert_eq!(record.evidence.failures[&SITE], expected);
        assert_eq!(record.due(1, at(301)), Some(Priority::Asked), "it does not wait for the routine budget");
    }

    #[test]
    fn a_visitor_outweighs_a_site_for_a_while() {
        let mut record = reached();
        record.note_failure(SITE, at(60), FailureCause::Timeout);
        record.note_arrival(at(61));
        record.update_evidence(None, at(61));
        assert_eq!(record.evidence.arrival, Some(at(61)));
        record.note_failure(SITE, at(62), FailureCause::Timeout);
        assert!(!record.fails(), "only this site is blocked");
        record.note_failure(SITE, at(122), FailureCause::Timeout);
        assert!(record.fails(), "the fault can have returned");
    }

    #[test]
    fn only_the_end_of_a_repeated_failure_is_a_recovery() {
        for (failures, expected) in [(1, None), (2, Some(at(70)))] {
            let mut record = reached();
            for second in 60..60 + failures {
                record.note_failure(SITE, at(second), FailureCause::Timeout);
                record.update_evidence(None, at(second));
            }
            record.note_arrival(at(70));
            record.update_evidence(None, at(70));
            assert_eq!(record.evidence.recovered_at, expected);
        }
    }

    #[test]
    fn arrivals_change_the_report_only_rarely_or_after_a_doubt() {
        let mut record = reached();
        for (second, doubt, reported) in
            [(1, None, 1), (20, None, 1), (21, Some(at(10)), 21), (22, Some(at(10)), 21), (90, None, 90)]
        {
            record.note_arrival(at(second));
            record.update_evidence(doubt, at(second));
            assert_eq!(record.evidence.arrival, Some(at(reported)), "at {second}");
        }
    }

    #[test]
    fn a_connector_that_does_not_respond_causes_no_failure() {
        let mut record = reached();
        record.want(Priority::Urgent);
        let mut tries = 0;
        for second in 10..50 {
            if record.wanted().or(record.due(1, at(second))).is_some() {
                record.postpone(at(second), true);
                tries += 1;
            }
        }
        assert_eq!(tries, POSTPONEMENTS_MAX);
        assert!(record.evidence.is_overdue && !record.fails());
    }
}
