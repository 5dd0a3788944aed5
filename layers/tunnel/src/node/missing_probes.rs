//! Detects sites whose packets reach WireGuard, but whose probes don't reach this node. Pure: the caller passes the time.
//!
//! A stateful firewall on the host, such as ufw, drops probes because they start a new flow. A datagram from the node's
//! probe port to that of the site opens this flow, and the probes then count as replies. If they are still missing, the
//! operator has to add a rule.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use pangolin_core::SiteId;

use crate::liveness::INITIATION_LENGTH;

/// Interval for opening the flow. Linux keeps a flow without replies for 30 seconds.
const OPEN_INTERVAL: Duration = Duration::from_secs(10);
/// If packets but no probes arrive for this time, the host drops the probes.
const DROPPED_AFTER: Duration = Duration::from_secs(5);
/// After a longer pause between packets, that time starts again.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long this result is valid, unless a probe arrives. The connector might try other nodes in the meantime.
const DROPPED_LIFETIME: Duration = Duration::from_secs(60);

/// A reading of WireGuard's counter for a site without a recent probe.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub site: SiteId,
    /// Total number of received bytes.
    pub received: u64,
    /// Whether its connector is known to send probes.
    pub sends_probes: bool,
}

#[derive(Default)]
struct Entry {
    received: u64,
    /// Times of the first and the last reading with packets, without a long pause between them.
    packets: Option<(Instant, Instant)>,
    /// When the flow was last opened.
    opened: Option<Instant>,
    /// When probes were last found to be dropped.
    dropped: Option<Instant>,
}

/// The sites without a recent probe.
#[derive(Default)]
pub(super) struct MissingProbes(BTreeMap<SiteId, Entry>);

impl MissingProbes {
    /// Records the readings of all sites without a recent probe. Returns the sites whose flow the caller must open.
    pub(super) fn record(
        &mut self,
        readings: impl IntoIterator<Item = Reading>,
        now: Instant,
    ) -> Vec<SiteId> {
        let since = |at: Instant| now.saturating_duration_since(at);
        let mut before = std::mem::take(&mut self.0);
        let mut to_open = Vec::new();
        for Reading { site, received, sends_probes } in readings {
            let mut entry = before.remove(&site).unwrap_or(Entry { received, ..Entry::default() });
            let added = received.saturating_sub(std::mem::replace(&mut entry.received, received));
            if !added.is_multiple_of(INITIATION_LENGTH) {
                let recent = entry.packets.filter(|(_, last)| since(*last) <= PAUSE_MAX);
                let first = recent.map_or(now, |(first, _)| first);
                entry.packets = Some((first, now));
                if sends_probes && since(first) >= DROPPED_AFTER {
                    entry.dropped = Some(now);
                }
                if entry.opened.is_none_or(|at| since(at) >= OPEN_INTERVAL) {
                    entry.opened = Some(now);
                    to_open.push(site);
                }
            }
            entry.dropped = entry.dropped.filter(|at| since(*at) <= DROPPED_LIFETIME);
            self.0.insert(site, entry);
        }
        to_open
    }

    /// Whether the host drops the probes of any site.
    pub(super) fn are_dropped(&self) -> bool {
        self.0.values().any(|entry| entry.dropped.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which the flow is opened, and whether probes count as dropped at the end. `added` contains
    /// the received bytes of each second; none if a probe has arrived.
    fn after(sends_probes: bool, added: &[Option<u64>]) -> (Vec<u64>, bool) {
        let start = Instant::now();
        let mut missing = MissingProbes::default();
        let mut received = 1000;
        let mut opened = Vec::new();
        for (second, added) in (0..).zip(added) {
            received += added.unwrap_or(0);
            let reading = added.map(|_| Reading { site: SiteId(1), received, sends_probes });
            opened
                .extend(missing.record(reading, start + Duration::from_secs(second)).iter().map(|_| second));
        }
        (opened, missing.are_dropped())
    }

    #[test]
    fn packets_without_probes_open_the_flow_and_are_reported_later() {
        let packets = |seconds| vec![Some(320); seconds];
        let silence = |seconds| vec![Some(0); seconds];
        let cases = [
            ("no packets", true, silence(20), vec![], false),
            ("only handshakes", true, vec![Some(2 * INITIATION_LENGTH); 20], vec![], false),
            ("the first packets", true, packets(3), vec![1], false),
            ("no probes after the flow was opened", true, packets(12), vec![1, 11], true),
            ("a Newt", false, packets(12), vec![1, 11], false),
            ("a pause", true, [packets(3), silence(4), packets(3)].concat(), vec![1], false),
            ("a probe at last", true, [packets(8), vec![None]].concat(), vec![1], false),
            ("probes stop again", true, [packets(2), vec![None], packets(2)].concat(), vec![1, 4], false),
            ("the site tries other nodes", true, [packets(8), silence(30)].concat(), vec![1], true),
            ("the site is gone", true, [packets(8), silence(61)].concat(), vec![1], false),
        ];
        for (name, sends_probes, added, opened, dropped) in cases {
            assert_eq!(after(sends_probes, &added), (opened, dropped), "{name}");
        }
    }
}
