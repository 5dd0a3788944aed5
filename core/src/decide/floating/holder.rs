//! Decides for one node when it adds, announces and removes a floating address.
//!
//! The state of a node can be outdated, so an assignment alone does not let it take a `link` address from another host. It needs
//! the confirmation of a leader, or must find that no host has the address. It keeps an address without a leader, until it learns
//! of a newer epoch from the state or from an announcement.

use std::time::Duration;

use crate::values::Timestamp;

/// The kernel removes an address that was not renewed for this time, so that a dead or frozen process does not keep it.
pub const ADDRESS_LIFETIME: Duration = Duration::from_secs(5);
/// How often a holder asks the leader whether it still is the holder. It announces a `link` address after each confirmation.
pub const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);
/// A former holder keeps a `link` address at most this long, until its successor has announced it.
pub const LINK_HANDOVER: Duration = Duration::from_secs(3);
/// A `link` address is free if no host has responded for it for this time.
const PROBE_TIME: Duration = Duration::from_millis(1500);
/// Milliseconds after a takeover at which the holder announces the address. A frozen predecessor responds for it until its lifetime
/// ends, so the last ones follow after that.
const FIRST_ANNOUNCEMENTS: [u64; 9] = [0, 200, 500, 1000, 2000, 3000, 4000, 5500, 7000];

/// What a node knows about an address.
#[derive(Clone, Copy, Debug, Default)]
pub struct HolderView {
    /// The steady clock of the node.
    pub now: Timestamp,
    /// Whether the driver is `link`.
    pub is_link: bool,
    /// The epoch, if the state assigns the address to this node.
    pub assigned: Option<u64>,
    /// The last epoch of this node that a leader has confirmed, and the time at which the node has asked.
    pub confirmed: Option<(u64, Timestamp)>,
    /// The highest epoch that another node has announced since the last step.
    pub announced: Option<u64>,
    /// Whether another host has responded for the address since the last step.
    pub is_elsewhere: bool,
    /// Whether the address no longer needs this node: it is paused, or another node has directed the traffic to itself.
    pub is_released: bool,
    /// Whether a provider has not followed the assignment, and so might still route the address to this node.
    pub is_stuck: bool,
}

/// What a node must do now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HolderStep {
    /// Have the address on its interface.
    pub has_address: bool,
    /// The epoch in which it holds the address.
    pub holds: Option<u64>,
    /// Announce the address.
    pub announces: bool,
    /// Ask whether another host has the address.
    pub probes: bool,
}

/// The part of one node in one floating address.
#[derive(Clone, Debug, Default)]
pub struct Holder {
    phase: Phase,
    last_step: Timestamp,
    /// Earlier confirmations don't count, because the address might have moved since.
    doubted_at: Timestamp,
    announced_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Absent,
    /// No other host has responded since this time.
    Probing(Timestamp),
    Holding {
        epoch: u64,
        since: Timestamp,
    },
    Leaving {
        epoch: u64,
        since: Timestamp,
    },
}

impl Holder {
    /// Returns what to do. Call it several times a second.
    pub fn step(&mut self, view: &HolderView) -> HolderStep {
        let now = view.now;
        let was_frozen = now.since(std::mem::replace(&mut self.last_step, now)) > ADDRESS_LIFETIME;
        let own_epoch = match self.phase {
            Phase::Holding { epoch, .. } | Phase::Leaving { epoch, .. } => Some(epoch),
            Phase::Absent | Phase::Probing(_) => view.assigned,
        };
        let is_superseded = own_epoch.zip(view.announced).is_some_and(|(own, other)| other > own);
        if view.is_link && (was_frozen || is_superseded) {
            (self.phase, self.doubted_at) = (Phase::Absent, now);
        }
        let confirmed_at = view.confirmed.filter(|(epoch, at)| {
            Some(*epoch) == view.assigned && *at > self.doubted_at && now.since(*at) <= CONFIRM_INTERVAL
        });
        let confirmed_at = confirmed_at.map(|(_, at)| at);
        self.phase = self.next_phase(view, confirmed_at.is_some());
        match self.phase {
            Phase::Absent => HolderStep::default(),
            Phase::Probing(_) => HolderStep { probes: true, ..HolderStep::default() },
            Phase::Leaving { .. } => HolderStep { has_address: true, ..HolderStep::default() },
            Phase::Holding { epoch, since } => {
                let planned =
                    FIRST_ANNOUNCEMENTS.into_iter().map(|after| since + Duration::from_millis(after));
                let due = planned.filter(|at| *at <= now).chain(confirmed_at).max();
                let announces = view.is_link && due > self.announced_at;
                self.announced_at = if announces { Some(now) } else { self.announced_at };
                HolderStep { has_address: true, holds: Some(epoch), announces, probes: false }
            }
        }
    }

    fn next_phase(&self, view: &HolderView, is_confirmed: bool) -> Phase {
        let now = view.now;
        match (view.assigned, self.phase) {
            (Some(assigned), Phase::Holding { epoch, .. }) if assigned == epoch => self.phase,
            // With the other drivers, the provider decides where traffic goes, so the address on the interface does no harm.
            (Some(epoch), _) if is_confirmed || !view.is_link => Phase::Holding { epoch, since: now },
            (Some(_), Phase::Holding { .. } | Phase::Leaving { .. }) => self.phase,
            (Some(epoch), Phase::Probing(since)) if !view.is_elsewhere => {
                match now.since(since) >= PROBE_TIME {
                    true => Phase::Holding { epoch, since: now },
                    false => self.phase,
                }
            }
            (Some(_), Phase::Absent | Phase::Probing(_)) => Phase::Probing(now),
            (None, _) if view.is_released => Phase::Absent,
            (None, Phase::Holding { epoch, .. }) => Phase::Leaving { epoch, since: now },
            (None, Phase::Leaving { since, .. }) if !view.is_link || now.since(since) < LINK_HANDOVER => {
                self.phase
            }
            (None, Phase::Absent) if view.is_stuck => Phase::Leaving { epoch: 0, since: now },
            (None, _) => Phase::Absent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a step every 250 ms.
    struct Clock {
        holder: Holder,
        view: HolderView,
    }

    impl Clock {
        fn new(is_link: bool) -> Self {
            let view = HolderView { now: Timestamp(100_000), is_link, ..HolderView::default() };
            let mut clock = Self { holder: Holder::default(), view };
            clock.run(1);
            clock
        }

        /// Returns a letter for each step: absent (-), probing (?), present (p) or announced (A).
        fn run(&mut self, steps: usize) -> String {
            let mut step = |_| {
                self.view.now = self.view.now + Duration::from_millis(250);
                let step = self.holder.step(&self.view);
                self.view.announced = None;
                [(step.announces, 'A'), (step.has_address, 'p'), (step.probes, '?')]
                    .into_iter()
                    .find_map(|(applies, letter)| applies.then_some(letter))
                    .unwrap_or('-')
            };
            (0..steps).map(&mut step).collect()
        }

        fn holding(epoch: u64) -> Self {
            let mut clock = Self::new(true);
            clock.view.assigned = Some(epoch);
            clock.confirm();
            assert_eq!(clock.run(6), "AAApAp");
            clock.run(40);
            clock
        }

        fn confirm(&mut self) {
            self.view.confirmed =
                self.view.assigned.map(|epoch| (epoch, self.view.now + Duration::from_millis(1)));
        }
    }

    #[test]
    fn a_holder_without_a_leader_keeps_its_address_silently() {
        let mut clock = Clock::holding(3);
        assert_eq!(clock.run(400), "p".repeat(400));
        clock.view.announced = Some(2);
        assert_eq!(clock.run(2), "pp", "an older announcement");
        clock.confirm();
        assert_eq!(clock.run(2), "Ap");
    }

    #[test]
    fn a_newer_announcement_wins_until_its_host_is_gone() {
        let mut clock = Clock::holding(3);
        clock.confirm();
        (clock.view.announced, clock.view.is_elsewhere) = (Some(4), true);
        assert_eq!(clock.run(20), "?".repeat(20));
        clock.view.is_elsewhere = false;
        assert_eq!(clock.run(7), "?????AA");
    }

    #[test]
    fn a_resumed_process_asks_before_it_takes_the_address_again() {
        let mut clock = Clock::holding(3);
        clock.confirm();
        (clock.view.now, clock.view.is_elsewhere) = (clock.view.now + ADDRESS_LIFETIME, true);
        assert_eq!(clock.run(3), "???");
        clock.confirm();
        assert_eq!(clock.run(1), "A");
    }

    #[test]
    fn a_former_holder_serves_until_its_successor_does() {
        for (announced, is_released, expected) in
            [(Some(4), false, "--"), (None, true, "--"), (None, false, "pp")]
        {
            let mut clock = Clock::holding(3);
            clock.view.assigned = None;
            assert_eq!(clock.run(2), "pp");
            (clock.view.announced, clock.view.is_released) = (announced, is_released);
            assert_eq!(clock.run(2), expected);
            assert!(clock.run(10).ends_with('-'));
        }
        let mut clock = Clock::new(false);
        clock.view.assigned = Some(3);
        assert_eq!(clock.run(2), "pp");
        clock.view.assigned = None;
        assert_eq!(clock.run(400), "p".repeat(400), "the provider still routes the address here");
        clock.view.is_released = true;
        assert_eq!(clock.run(1), "-");
        (clock.view.is_released, clock.view.is_stuck) = (false, true);
        assert_eq!(clock.run(2), "pp", "no other node can direct the address to itself");
    }
}
