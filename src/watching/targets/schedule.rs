//! What is known about one target, and when its next probe is due.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    Revision, Timestamp,
    model::{TargetSpec, Watch, record::Method},
};
use tokio::sync::watch;

/// Time between two probes of a watched target, from the end of one to the start of the next.
const INTERVAL: Duration = Duration::from_secs(30);
/// How long a check counts.
pub(crate) const LIFETIME: Duration = Duration::from_secs(90);
/// Pause after a regular probe that has failed, or had no result because the site is offline.
pub(super) const RETRY: Duration = Duration::from_secs(4);
/// Shortest time between the starts of two probes after failed requests.
pub(super) const PROBE_GAP: Duration = Duration::from_secs(3);
/// Pause after a probe without a response. An overloaded application needs no further requests.
pub(super) const TIMEOUT_PAUSE: Duration = Duration::from_secs(15);
/// Time in which the edges and the connector learn about a new target.
pub(super) const SETUP: Duration = Duration::from_millis(500);
/// How long a probe waits for a response. With [`INTERVAL`] and the delay of a record, a hang of a minute is always recorded.
const PATIENCE_MIN: Duration = Duration::from_secs(20);
/// For a slow target, it waits twice as long as the last time, up to this.
pub(super) const PATIENCE_MAX: Duration = Duration::from_secs(120);
/// How long a measured response time is shown. Slow requests also cause at most one probe in this time, because they can be
/// uploads or long polls.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(300);

/// The last check of a target. Later ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LastResult {
    pub(super) at: Timestamp,
    pub(super) has_passed: bool,
}

/// The last probe that has passed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Measurement {
    pub(super) at: Timestamp,
    /// How long it has needed, if that is slow.
    pub(super) slow: Option<Duration>,
}

/// The last probe of this node.
pub(super) struct OwnProbe {
    pub(super) began: Instant,
    /// Closed when it has a result, and removed soon afterwards.
    pub(super) running: Option<watch::Receiver<()>>,
}

/// The last request to a target that has had no response.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailedRequest {
    pub(super) at: Instant,
    /// Whether the visitor has only stopped waiting.
    pub(super) is_abandoned: bool,
}

/// Who probes targets regularly.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watching {
    /// The cluster watches targets.
    pub(super) is_on: bool,
    /// This node does it.
    pub(super) is_watcher: bool,
}

/// What is known about a target with its current settings. Times are on the steady clock, except `passed_at`.
pub(super) struct Entry {
    pub(super) spec: Arc<TargetSpec>,
    /// The last revision that this node has seen without the settings. Results of that revision don't count.
    pub(super) revision_before: Revision,
    /// When this node found the settings.
    pub(super) since: Timestamp,
    pub(super) result: Option<LastResult>,
    pub(super) passed_at: Option<Timestamp>,
    pub(super) measurement: Option<Measurement>,
    pub(super) own_probe: Option<OwnProbe>,
    /// The earliest time of this node's next regular probe.
    pub(super) not_before: Timestamp,
    /// The same for a probe after a failed request.
    pub(super) rests_until: Timestamp,
    /// Whether it was created or changed while this node ran.
    pub(super) is_new: bool,
    /// Whether a page has shown it since the last result.
    pub(super) is_requested: bool,
    /// Whether a visitor of this node has waited long since the last probe.
    pub(super) has_slow_visitor: bool,
    /// Whether this node's last probe has needed much longer than usual.
    pub(super) needs_confirmation: bool,
}

impl Entry {
    pub(super) fn new(spec: Arc<TargetSpec>, revision_before: Revision, now: Timestamp) -> Self {
        Self {
            spec,
            revision_before,
            since: now,
            result: None,
            passed_at: None,
            measurement: None,
            own_probe: None,
            not_before: now + SETUP,
            rests_until: now,
            is_new: revision_before != Revision::default(),
            is_requested: false,
            has_slow_visitor: false,
            needs_confirmation: false,
        }
    }

    pub(super) fn has_passed_within(&self, time: Duration, now: Timestamp) -> bool {
        self.result.is_some_and(|LastResult { at, has_passed }| has_passed && now.since(at) < time)
    }

    /// Returns the channel of this node's probe, if that has no result yet.
    pub(super) fn running(&self) -> Option<&watch::Receiver<()>> {
        self.own_probe.as_ref()?.running.as_ref().filter(|running| running.has_changed().is_ok())
    }

    /// Frees the channel of a probe that has ended. It is twice as large as the entry.
    pub(super) fn free_ended_probe(&mut self) {
        if let Some(probe) = &mut self.own_probe {
            probe.running.take_if(|running| running.has_changed().is_err());
        }
    }

    /// Returns how long the last passed probe has needed, if that is slow and it has ended within this time.
    fn slow_within(&self, time: Duration, now: Timestamp) -> Option<Duration> {
        self.measurement.filter(|measured| now.since(measured.at) < time)?.slow
    }

    /// Returns the response time of a target that works, but slowly.
    pub(super) fn slow(&self, now: Timestamp) -> Option<Duration> {
        self.slow_within(MEASUREMENT_LIFETIME, now).filter(|_| self.has_passed_within(LIFETIME, now))
    }

    /// Returns how long the next probe waits for a response.
    pub(super) fn patience(&self) -> Duration {
        let slow = self.measurement.and_then(|measured| measured.slow).unwrap_or_default();
        slow.saturating_mul(2).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }

    /// Stores the response time of this node's probe. A hang that has just ended looks like a very slow response, and would let the
    /// next hang go unnoticed. So another probe follows immediately if the patience has grown by more than a quarter.
    pub(super) fn measure(&mut self, slow: Option<Duration>, now: Timestamp) {
        let before = self.patience();
        self.measurement = Some(Measurement { at: now, slow });
        self.needs_confirmation = self.patience() > before + before / 4;
        self.rests_until = now;
    }

    /// Returns whether the settings let this node probe the target regularly.
    fn is_wanted(&self, Watching { is_on, is_watcher }: Watching, suspects_slowness: bool) -> bool {
        let TargetSpec { method, health_check, watch, .. } = &*self.spec;
        // Some servers ban clients that only connect, so TCP is tried once.
        let is_web = *method != Method::Tcp;
        let is_untried = self.result.is_none();
        match watch {
            _ if health_check.is_some() || *method == Method::Udp => false,
            Watch::Never => false,
            Watch::Always => is_watcher || suspects_slowness,
            Watch::Auto if is_on && is_web => is_watcher || suspects_slowness,
            Watch::Auto if self.is_requested => is_web || is_untried,
            Watch::Auto => is_on && is_watcher && self.is_new && is_untried,
        }
    }

    /// Returns whether a regular probe is due.
    pub(super) fn is_due(&self, now: Timestamp, watching: Watching) -> bool {
        let measured_within = |time| self.measurement.is_some_and(|measured| now.since(measured.at) < time);
        let suspects_slowness = self.has_slow_visitor && !measured_within(MEASUREMENT_LIFETIME);
        // Visitors show that a target works, but only a probe shows whether it is slow.
        let needs_measurement = suspects_slowness
            || (self.measurement.is_some_and(|measured| measured.slow.is_some())
                && !measured_within(INTERVAL));
        let has_waited = |LastResult { at, has_passed }| match has_passed {
            true => now.since(at) >= INTERVAL || needs_measurement,
            false => now.since(at) >= RETRY,
        };
        // The settings come last: this runs for all targets every second, and reading them misses the processor's cache.
        let is_time = now >= self.not_before
            && self.result.is_none_or(has_waited)
            && self.is_wanted(watching, suspects_slowness);
        (is_time || self.needs_confirmation) && self.running().is_none()
    }

    /// Returns whether a failed request needs a probe now. A failed probe counts as such a request.
    pub(super) fn is_due_after(&self, request: FailedRequest, now: Timestamp) -> bool {
        let is_unexplained =
            |probe: &OwnProbe| probe.began < request.at && probe.began.elapsed() >= PROBE_GAP;
        // Visitors of a slow application leave all the time.
        let is_expected = request.is_abandoned && self.slow_within(INTERVAL, now).is_some();
        now >= self.rests_until
            && !is_expected
            && self.running().is_none()
            && self.own_probe.as_ref().is_none_or(is_unexplained)
    }
}

#[cfg(test)]
mod tests {
    use Method::{Http, Tcp, Udp};
    use Watch::{Always, Auto, Never};
    use pangolin_core::ResourceId;

    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000);

    fn ago(seconds: u64) -> Timestamp {
        NOW - Duration::from_secs(seconds)
    }

    fn entry(method: Method, watch: Watch) -> Entry {
        let spec = TargetSpec {
            method,
            watch,
            ..TargetSpec::new(ResourceId(1), Default::default(), String::new(), 80)
        };
        Entry::new(Arc::new(spec), Revision::default(), Timestamp(0))
    }

    /// A target whose last probe has ended so many seconds ago, and has needed 11 seconds or none.
    fn measured(age: u64, is_slow: bool) -> Entry {
        let slow = is_slow.then_some(Duration::from_secs(11));
        Entry { measurement: Some(Measurement { at: ago(age), slow }), ..entry(Http, Auto) }
    }

    #[test]
    fn only_wanted_probes_are_due() {
        // The last result has its age in seconds.
        for (method, watch, facts, result, expected) in [
            (Http, Auto, "on watcher", None, true),
            (Http, Auto, "on watcher", Some((29, true)), false),
            (Http, Auto, "on watcher", Some((30, true)), true),
            (Http, Auto, "on watcher", Some((4, false)), true),
            (Http, Auto, "on requested", None, false),
            (Http, Auto, "watcher new", None, false),
            (Http, Auto, "requested", Some((30, true)), true),
            (Http, Never, "on watcher new requested", None, false),
            (Tcp, Auto, "on watcher", None, false),
            (Tcp, Auto, "on watcher new", None, true),
            (Tcp, Auto, "on watcher new requested", Some((99, true)), false),
            (Tcp, Always, "watcher", Some((30, true)), true),
            (Udp, Always, "on watcher new", None, false),
        ] {
            let entry = Entry {
                result: result.map(|(age, has_passed)| LastResult { at: ago(age), has_passed }),
                is_new: facts.contains("new"),
                is_requested: facts.contains("requested"),
                ..entry(method, watch)
            };
            let watching = Watching { is_on: facts.contains("on"), is_watcher: facts.contains("watcher") };
            assert_eq!(entry.is_due(NOW, watching), expected, "{method:?} {watch:?} {facts} {result:?}");
        }
    }

    #[test]
    fn a_target_with_visitors_is_only_probed_if_it_might_be_slow() {
        for (what, entry, has_slow_visitor, is_watcher, expected) in [
            ("quick", measured(900, false), false, true, false),
            ("a slow request", measured(900, false), true, false, true),
            ("long polls", measured(299, false), true, true, false),
            ("slow, and just measured", measured(29, true), true, true, false),
            ("slow", measured(30, true), false, true, true),
            ("slow, on another node", measured(30, true), true, false, false),
        ] {
            let entry =
                Entry { result: Some(LastResult { at: NOW, has_passed: true }), has_slow_visitor, ..entry };
            assert_eq!(entry.is_due(NOW, Watching { is_on: true, is_watcher }), expected, "{what}");
        }
    }

    #[test]
    fn the_end_of_a_hang_is_not_taken_for_the_usual_response_time() {
        let mut entry = Entry { result: Some(LastResult { at: NOW, has_passed: true }), ..entry(Http, Auto) };
        // The seconds of each probe, and whether the next one follows immediately.
        for (seconds, expected) in [(11, false), (60, true), (11, false), (40, true), (41, false)] {
            entry.measure(Some(Duration::from_secs(seconds)), NOW);
            assert_eq!(entry.is_due(NOW, Watching { is_on: true, is_watcher: false }), expected, "{seconds}");
        }
    }

    #[test]
    fn impatient_visitors_and_timeouts_cause_no_stream_of_probes() {
        for (what, entry, is_abandoned, expected) in [
            ("a visitor leaves", measured(1, false), true, true),
            ("the target is known to be slow", measured(1, true), true, false),
            ("it was, some time ago", measured(30, true), true, true),
            ("a request to a slow target fails", measured(1, true), false, true),
            (
                "after a timeout",
                Entry { rests_until: NOW + TIMEOUT_PAUSE, ..measured(99, false) },
                false,
                false,
            ),
        ] {
            assert_eq!(
                entry.is_due_after(FailedRequest { at: Instant::now(), is_abandoned }, NOW),
                expected,
                "{what}"
            );
        }
        assert_eq!([false, true].map(|is_slow| measured(1, is_slow).patience().as_secs()), [20, 22]);
    }
}
