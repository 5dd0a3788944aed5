//! Shares the stream connections of a node among its sites. Pure: the caller passes the time.
//!
//! Each response to a probe contains the number of connections that the site can have, and its connector opens or retires them. So a
//! connector attempts only what the node accepts. A *place* is the permission for one connection. If none is free, a site takes one
//! with a lower [`Priority`] from another site, which learns that with its next probe.

use std::{
    collections::{BTreeSet, HashMap},
    time::{Duration, Instant},
};

use pangolin_core::SiteId;

use crate::{probe::BUSY_AFTER, streams::CONNECTIONS};

/// A site is idle again after this time without visitors, and has one connection again after this time without load.
const IDLE_AFTER: Duration = Duration::from_secs(120);
/// A shorter gap between two flows does not end the use of a tunnel. Some targets close each connection after one response.
const USE_GAP: Duration = Duration::from_secs(1);
/// A site loses its places after this time without a probe. Its connections have then ended.
const SILENCE_MAX: Duration = Duration::from_secs(90);
/// Idle sites get free places at this interval, because each costs three TLS handshakes. After the start of a node, thousands of
/// them must not delay the tunnels.
const IDLE_INTERVAL: Duration = Duration::from_millis(40);
/// The places of this time are available at once.
const IDLE_BURST: Duration = Duration::from_secs(1);

/// The state of a tunnel at one of its probes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    /// Whether any flow would use a stream.
    pub wants_streams: bool,
    pub is_over_tls: bool,
    /// The number of open flows that use a stream, or would if the site had a connection.
    pub flows: usize,
    /// Whether a stream carries a long transfer, which the next flow should not wait for.
    pub has_download: bool,
    /// Whether one carries a session, whose connection requests avoid.
    pub has_session: bool,
}

/// Why a site has a place, from the least important reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// Its next visitor should find a connection.
    Idle,
    /// It has load, and this is not its first connection.
    Additional,
    /// It has visitors.
    Busy,
    /// It has no UDP, so WireGuard is slow.
    OverTls,
}

/// The first place in this order is the first that its site loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    priority: Priority,
    /// When it has got this priority.
    since: Instant,
    site: SiteId,
    number: usize,
}

/// An uninterrupted use of a tunnel.
#[derive(Clone, Copy)]
struct Usage {
    from: Instant,
    until: Instant,
}

/// The places and the recent use of one site.
struct Share {
    places: Vec<Place>,
    probed_at: Instant,
    usage: Option<Usage>,
    busy_at: Option<Instant>,
    loaded_at: Option<Instant>,
}

impl Share {
    /// Records that a flow is open. Returns whether visitors cause this, and not only the checks of targets.
    fn record_use(&mut self, now: Instant) -> bool {
        let continued = self.usage.filter(|usage| now <= usage.until + USE_GAP);
        let from = continued.map_or(now, |usage| usage.from);
        self.usage = Some(Usage { from, until: now });
        let is_busy = now >= from + BUSY_AFTER;
        if is_busy {
            self.busy_at = Some(now);
        }
        is_busy
    }

    /// Records a probe, and returns the priority of each place that the site should have.
    fn record_demand(&mut self, demand: Demand, now: Instant) -> impl Iterator<Item = Priority> + use<> {
        self.probed_at = now;
        let is_busy = demand.flows > 0 && self.record_use(now);
        if demand.has_download || (is_busy && demand.flows > 1) {
            self.busy_at = Some(now);
            self.loaded_at = Some(now);
        }
        if demand.has_session {
            self.busy_at = Some(now);
        }
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| now < time + IDLE_AFTER);
        let first = if demand.is_over_tls {
            Priority::OverTls
        } else if is_recent(self.busy_at) {
            Priority::Busy
        } else {
            Priority::Idle
        };
        let most = if is_recent(self.loaded_at) { CONNECTIONS } else { 1 + usize::from(demand.has_session) };
        let count = if demand.wants_streams { most } else { 0 };
        std::iter::once(first).chain(std::iter::repeat(Priority::Additional)).take(count)
    }
}

/// The places of one node.
pub(super) struct StreamBudget {
    limit: usize,
    /// The sites that send probes.
    shares: HashMap<SiteId, Share>,
    /// The places of all of them.
    taken: BTreeSet<Place>,
    /// When all idle sites so far would have got their places, at [`IDLE_INTERVAL`].
    idle_until: Instant,
}

impl StreamBudget {
    pub(super) fn new(limit: usize, now: Instant) -> Self {
        Self { limit, shares: HashMap::new(), taken: BTreeSet::new(), idle_until: now }
    }

    /// Records a new flow, which can end before the next probe.
    pub(super) fn record_flow(&mut self, site: SiteId, now: Instant) {
        if let Some(share) = self.shares.get_mut(&site) {
            share.record_use(now);
        }
    }

    /// Records that a tunnel has become alive. That takes the turn of an idle site, so these wait while many sites connect.
    pub(super) fn record_new_tunnel(&mut self, now: Instant) {
        self.idle_until = (self.idle_until.max(now) + IDLE_INTERVAL).min(now + 2 * IDLE_BURST);
    }

    /// Records a probe of a site, and returns the number of connections that it can have.
    pub(super) fn grant(&mut self, site: SiteId, demand: Demand, now: Instant) -> usize {
        let new =
            || Share { places: Vec::new(), probed_at: now, usage: None, busy_at: None, loaded_at: None };
        let share = self.shares.entry(site).or_insert_with(new);
        let wanted = share.record_demand(demand, now);
        let held = std::mem::take(&mut share.places);
        for place in &held {
            self.taken.remove(place);
        }
        let mut places = Vec::new();
        for (number, priority) in wanted.enumerate() {
            let since = match held.get(number) {
                Some(held) if held.priority == priority => held.since,
                Some(_) => now,
                None if self.make_room(priority, now) => now,
                None => break,
            };
            let place = Place { priority, since, site, number };
            self.taken.insert(place);
            places.reserve_exact(1);
            places.push(place);
        }
        let granted = places.len();
        self.shares.entry(site).and_modify(|share| share.places = places);
        granted
    }

    /// Returns whether a place is free, after taking one with a lower priority if necessary.
    fn make_room(&mut self, priority: Priority, now: Instant) -> bool {
        if self.taken.len() < self.limit {
            return priority > Priority::Idle || self.take_idle_turn(now);
        }
        let Some(lowest) = self.taken.first().copied().filter(|lowest| lowest.priority < priority) else {
            return false;
        };
        self.taken.remove(&lowest);
        self.shares.entry(lowest.site).and_modify(|share| share.places.retain(|place| *place != lowest));
        true
    }

    fn take_idle_turn(&mut self, now: Instant) -> bool {
        let is_due = self.idle_until < now + IDLE_BURST;
        if is_due {
            self.idle_until = self.idle_until.max(now) + IDLE_INTERVAL;
        }
        is_due
    }

    /// Frees the places of the sites that have stopped probing. Call it periodically.
    pub(super) fn expire(&mut self, now: Instant) {
        for (_, share) in self.shares.extract_if(|_, share| now >= share.probed_at + SILENCE_MAX) {
            for place in &share.places {
                self.taken.remove(place);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::PROBE_INTERVAL;

    const IDLE: Demand =
        Demand { wants_streams: true, is_over_tls: false, flows: 0, has_download: false, has_session: false };
    const VISITOR: Demand = Demand { flows: 1, ..IDLE };
    const VISITORS: Demand = Demand { flows: 2, ..IDLE };
    const DOWNLOAD: Demand = Demand { has_download: true, ..VISITOR };
    const SESSION: Demand = Demand { has_session: true, ..VISITOR };
    const NO_UDP: Demand = Demand { is_over_tls: true, ..IDLE };
    const SWITCHED_OFF: Demand = Demand { wants_streams: false, ..VISITORS };

    struct Node {
        budget: StreamBudget,
        now: Instant,
    }

    impl Node {
        fn new(limit: usize) -> Self {
            let now = Instant::now();
            Self { budget: StreamBudget::new(limit, now), now }
        }

        /// Lets sites probe for some seconds, and returns their last grants.
        fn run(&mut self, seconds: u64, demands: &[Demand]) -> Vec<usize> {
            let end = self.now + Duration::from_secs(seconds);
            let mut grants = Vec::new();
            while self.now < end {
                self.now += PROBE_INTERVAL;
                self.budget.expire(self.now);
                let grant = |(site, demand)| self.budget.grant(SiteId(site), demand, self.now);
                grants = (0..).zip(demands.iter().copied()).map(grant).collect();
                let held: usize = self.budget.shares.values().map(|share| share.places.len()).sum();
                assert!(held == self.budget.taken.len() && held <= self.budget.limit);
            }
            grants
        }
    }

    #[test]
    fn with_room_a_site_has_one_connection_and_more_under_load() {
        for (what, seconds, demand, expected) in [
            ("no visitor", 10, IDLE, 1),
            ("one connection of a visitor", 10, VISITOR, 1),
            ("two checks at the same time", 2, VISITORS, 1),
            ("several visitors", 4, VISITORS, CONNECTIONS),
            ("a download", 1, DOWNLOAD, CONNECTIONS),
            ("a session", 1, SESSION, 2),
            ("no UDP", 1, NO_UDP, 1),
            ("streams are off", 10, SWITCHED_OFF, 0),
        ] {
            assert_eq!(Node::new(100).run(seconds, &[demand]), [expected], "{what}");
        }
        let mut node = Node::new(100);
        node.run(1, &[DOWNLOAD]);
        assert_eq!(node.run(119, &[IDLE]), [CONNECTIONS]);
        assert_eq!(node.run(2, &[IDLE]), [1]);
    }

    #[test]
    fn without_room_the_least_important_places_are_taken() {
        let mut node = Node::new(3);
        assert_eq!(node.run(5, &[IDLE; 5]), [1, 1, 1, 0, 0], "an idle site displaces nobody");
        assert_eq!(node.run(2, &[IDLE, IDLE, IDLE, VISITOR, IDLE]), [1, 1, 1, 0, 0], "it can be a check");
        assert_eq!(node.run(2, &[IDLE, IDLE, IDLE, VISITOR, IDLE]), [0, 1, 1, 1, 0]);
        assert_eq!(node.run(1, &[IDLE, IDLE, IDLE, DOWNLOAD, IDLE]), [0, 0, 0, 3, 0]);
        assert_eq!(node.run(4, &[VISITOR, VISITOR, IDLE, DOWNLOAD, IDLE]), [1, 1, 0, 1, 0]);
        assert_eq!(node.run(9, &[VISITOR, VISITOR, VISITOR, DOWNLOAD, IDLE]), [1, 1, 0, 1, 0]);
        assert_eq!(node.run(1, &[VISITOR, VISITOR, VISITOR, DOWNLOAD, NO_UDP]), [1, 1, 0, 0, 1]);
    }

    #[test]
    fn a_site_with_a_session_is_never_idle() {
        let mut node = Node::new(1);
        assert_eq!(node.run(1, &[SESSION, IDLE]), [1, 0]);
        assert_eq!(node.run(300, &[SESSION, VISITOR]), [1, 0]);
    }

    #[test]
    fn short_flows_in_quick_succession_are_visitors() {
        let mut node = Node::new(1);
        node.run(1, &[IDLE; 2]);
        for _ in 0..4 {
            node.budget.record_flow(SiteId(1), node.now);
            node.run(1, &[IDLE; 2]);
        }
        assert_eq!(node.run(1, &[IDLE; 2]), [0, 1]);
    }

    #[test]
    fn a_site_keeps_its_place_during_an_outage_but_not_after_its_end() {
        let mut node = Node::new(1);
        node.run(1, &[SWITCHED_OFF, NO_UDP]);
        assert_eq!(node.run(60, &[IDLE]), [0]);
        assert_eq!(node.run(31, &[IDLE]), [1]);
    }

    #[test]
    fn idle_sites_get_their_places_one_after_the_other() {
        let mut node = Node::new(1000);
        let granted = |grants: Vec<usize>| grants.into_iter().sum::<usize>();
        (0..1000).for_each(|_| node.budget.record_new_tunnel(node.now));
        assert_eq!(granted(node.run(1, &[IDLE; 1000])), 0, "tunnels come first");
        assert!((20..=30).contains(&granted(node.run(1, &[IDLE; 1000]))));
        assert_eq!(granted(node.run(40, &[IDLE; 1000])), 1000);
    }
}
