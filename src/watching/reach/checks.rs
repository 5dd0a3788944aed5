//! Keeps the evidence of this node up to date, and plans the next attempts. It does no I/O, apart from looking up routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use pangolin_core::{
    SiteId, Slug, Timestamp,
    decide::reach::ReachView,
    model::{
        cluster::inquiry::{ATTEMPTS_MAX, AttemptResult},
        reach::{FailureCause, Family, PortUse, PublicPort, ReachReport},
        record::NodeRole,
    },
    values::{CollectMap, sort},
};
use pangolin_host::arrivals::{Arrival, ArrivalKind};

use super::{
    budget::{Budget, Priority},
    inside::{Inside, lacks_default_route, lacks_route},
    ports,
    record::{CLOCK_MARGIN, PortRecord},
    sites::{CheckingSites, Surroundings},
};

/// With more sites than this, they are selected only every [`SELECTION_INTERVAL`].
const FEW_SITES: usize = 100;
const SELECTION_INTERVAL: Duration = Duration::from_secs(10);

/// The attempts of one inquiry.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) site: SiteId,
    pub(super) ports: Vec<PublicPort>,
    pub(super) began: Timestamp,
}

/// The latest failure in a family, at any node. Attempts at other ports show whether it is one of that port or of the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Doubt {
    /// Its start, on this node's clock.
    since: Timestamp,
    /// The trusted site that fails. `None`: the other nodes do.
    site: Option<SiteId>,
}

/// Everything that this node remembers about its ports.
#[derive(Debug)]
pub(super) struct Checks {
    records: BTreeMap<PublicPort, PortRecord>,
    /// The organisation of each published port.
    owners: BTreeMap<u16, Slug>,
    /// The last arrival with the mark of an attempt at each published port.
    marked: BTreeMap<PublicPort, Timestamp>,
    sites: CheckingSites,
    selected_at: Timestamp,
    budget: Budget,
    data_nodes: usize,
    own_addresses: Vec<IpAddr>,
    /// The families in which one of these has no default route.
    without_route: BTreeSet<Family>,
    doubts: BTreeMap<Family, Doubt>,
    /// Number of ports for HTTPS that have failed at the last update.
    failing_https: usize,
}

impl Checks {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            records: BTreeMap::new(),
            owners: BTreeMap::new(),
            marked: BTreeMap::new(),
            sites: CheckingSites::default(),
            selected_at: Timestamp::default(),
            budget: Budget::new(now),
            data_nodes: 1,
            own_addresses: Vec::new(),
            without_route: BTreeSet::new(),
            doubts: BTreeMap::new(),
            failing_https: 0,
        }
    }

    /// Replaces the list of ports. The evidence about the others is forgotten.
    pub(super) fn set_ports(&mut self, ports: &BTreeSet<PublicPort>, owners: BTreeMap<u16, Slug>) {
        let is_same = |port: &PublicPort| match port.usage {
            PortUse::Published(number) => self.owners.get(&number) == owners.get(&number),
            _ => true,
        };
        self.records.retain(|port, _| ports.contains(port) && is_same(port));
        self.marked.retain(|port, _| ports.contains(port));
        for port in ports {
            self.records.entry(*port).or_insert_with(|| PortRecord::new(port.usage));
        }
        self.owners = owners;
    }

    /// Notes the clients that have arrived from outside.
    pub(super) fn note_arrivals(&mut self, arrivals: &[Arrival], inside: &Inside) {
        for arrival in arrivals {
            let port = ports::of_local(arrival.local, arrival.kind, self.records.keys().copied(), |own| {
                inside.is_on_host(own)
            });
            let Some(port) = port else { continue };
            if arrival.kind == ArrivalKind::Marked {
                self.marked.insert(port, arrival.at);
            }
            if inside.is_outside(arrival.peer)
                && let Some(record) = self.records.get_mut(&port)
            {
                record.note_arrival(arrival.at);
                if !self.sites.has_address(arrival.peer) {
                    record.note_visitor(arrival.at);
                }
            }
        }
    }

    /// Returns until when visitors had arrived steadily at each port at which that has ended. Empty unless a port fails.
    pub(super) fn steady_visitors(&self, now: Timestamp) -> BTreeMap<PublicPort, Timestamp> {
        if !self.records.values().any(PortRecord::fails) {
            return BTreeMap::new();
        }
        let ends = self.records.iter().filter_map(|(port, record)| Some((*port, record.steady_until(now)?)));
        ends.collect_map()
    }

    /// Follows the sites and the other nodes, and returns the report.
    pub(super) fn update(&mut self, around: Surroundings<'_>) -> ReachReport {
        let Surroundings { node, state, seen, now, .. } = around;
        self.data_nodes = state.nodes().values().filter(|node| node.spec.role == NodeRole::Data).count();
        self.budget.fill(self.data_nodes, now);
        if state.sites().len() <= FEW_SITES || now.since(self.selected_at) >= SELECTION_INTERVAL {
            self.selected_at = now;
            self.sites.select(around, &self.owners.values().collect());
        }
        let own_addresses = state.nodes().get(&node).map_or(&[][..], |own| &own.spec.public_addresses);
        own_addresses.clone_into(&mut self.own_addresses);
        let changes = self.sites.update(around, |site: SocketAddr| {
            let own = own_addresses.iter().find(|own| Family::of(**own) == Family::of(site.ip()));
            own.is_some_and(|own| lacks_route(*own, site.ip().to_canonical()))
        });
        let rerouted = self.follow_routes();
        self.doubts = doubts(around);
        let doubted_since = self.doubts.values().map(|doubt| doubt.since).max();
        let recovered_at = last_recovery(around);
        let changed_at = last_changes(around);
        let view = ReachView { state, seen, now };
        for (port, record) in &mut self.records {
            record.filtered_site = view.outweighed_sites(node, *port).first().map(|(site, _)| *site);
            if port.usage != PortUse::DnsOverUdp {
                let tests =
                    seen.fresh(now).filter_map(|(_, other)| other.port_checks.get(&node)?.get(&port.address));
                record.note_tests(tests.map(Option::is_none).max(), now);
            }
            if changes.has_new_contact && (record.fails() || record.filtered_site.is_some()) {
                record.want(Priority::Asked);
            } else if changes.has_new_contact && record.evidence.is_overdue {
                record.want(Priority::Soon);
            }
            if port.usage == PortUse::Https {
                let known: BTreeSet<SiteId> =
                    self.sites.known.keys().chain(record.evidence.failures.keys()).copied().collect();
                for site in known {
                    record.conclude(site, self.sites.concluded(site, port.family(), now), now);
                }
                // Addresses move only to a node that is reached after the failure of another one began.
                let is_doubted = self.doubts.get(&port.family()).is_some_and(|doubt| {
                    !record.fails() && record.last_attempt() < Some(doubt.since + CLOCK_MARGIN)
                });
                // The repair of another node can be that of a firewall in front of both.
                let might_be_repaired = record.fails() && record.last_attempt() < recovered_at;
                let is_rerouted = rerouted.contains(&port.family());
                if changes.has_lost_tunnel || is_rerouted || is_doubted || might_be_repaired {
                    record.want(Priority::Urgent);
                }
            } else if let Some(change) = changed_at.get(&(port.usage, port.family())) {
                // Only attempts at all nodes show whether the site's own network blocks the port.
                let opposite = if record.fails() { change.recovery } else { change.failure };
                if record.last_attempt() < opposite {
                    record.want(Priority::Asked);
                }
            }
            record.update_evidence(doubted_since, now);
        }
        self.follow_https();
        ReachReport {
            ports: self.records.iter().map(|(port, record)| (*port, record.evidence.clone())).collect_map(),
            has_tunnel: around.has_outside_tunnel(),
        }
    }

    /// Returns the families whose default route has vanished or returned. No tunnel shows that if the sites use the other family.
    fn follow_routes(&mut self) -> BTreeSet<Family> {
        let public = self.own_addresses.iter().copied().filter(|own| !own.is_loopback());
        let without_route = public.filter(|own| lacks_default_route(*own)).map(Family::of).collect();
        let before = std::mem::replace(&mut self.without_route, without_route);
        &before ^ &self.without_route
    }

    /// When HTTPS begins or ends to fail, the other ports show whether the whole node is affected.
    fn follow_https(&mut self) {
        let https = self.records.iter().filter(|(port, _)| port.usage == PortUse::Https);
        let failing = https.filter(|(_, record)| record.fails()).count();
        let before = std::mem::replace(&mut self.failing_https, failing);
        let has_begun = before == 0 && failing > 0;
        let has_ended = failing < before;
        for (port, record) in &mut self.records {
            let is_of_cluster = matches!(port.usage, PortUse::Http | PortUse::DnsOverTcp)
                || (port.usage == PortUse::Https && !record.fails());
            if (has_begun && is_of_cluster) || (has_ended && record.fails()) {
                record.want(Priority::Urgent);
            }
        }
    }

    /// Lets attempts at the ports with these uses follow, because a person asks.
    pub(super) fn ask(&mut self, uses: &BTreeSet<PortUse>, now: Timestamp) {
        for (_, record) in self.records.iter_mut().filter(|(port, _)| uses.contains(&port.usage)) {
            record.ask(now);
        }
    }

    fn site_for(&self, port: &PublicPort, record: &PortRecord, now: Timestamp) -> Option<SiteId> {
        let owner = match port.usage {
            PortUse::Published(number) => Some(self.owners.get(&number)?),
            _ => None,
        };
        // A failure gets a second opinion, a doubt needs the site that has caused it, and otherwise the sites take turns.
        let doubt = self.doubts.get(&port.family());
        let open = doubt.filter(|doubt| record.last_attempt() < Some(doubt.since + CLOCK_MARGIN));
        let doubting = open.and_then(|doubt| doubt.site);
        let rank = |site| {
            (
                record.site_to_repeat(now) != Some(site),
                record.failures_of(site),
                doubting != Some(site),
                record.evidence.arrived_sites.get(&site).copied(),
            )
        };
        self.sites.choose(port.family(), owner, rank, now)
    }

    /// Returns the uses of the ports whose attempts will follow without a pause.
    pub(super) fn pending(&self, now: Timestamp) -> BTreeSet<PortUse> {
        let is_pending = |port: &PublicPort, record: &PortRecord| {
            record.wanted().is_some_and(|priority| self.budget.allows(priority, ATTEMPTS_MAX))
                && self.site_for(port, record, now).is_some()
        };
        self.records
            .iter()
            .filter(|(port, record)| is_pending(port, record))
            .map(|(port, _)| port.usage)
            .collect()
    }

    /// Returns the next attempts, and pays for them.
    pub(super) fn next_round(&mut self, now: Timestamp) -> Option<Round> {
        struct Due {
            priority: Priority,
            site: SiteId,
            port: PublicPort,
        }
        let due = self.records.iter().filter_map(|(port, record)| {
            let wanted = record.wanted().filter(|priority| self.budget.allows(*priority, 1));
            let regular = match record.due(self.data_nodes, now) {
                Some(Priority::Asked) if !self.budget.allows(Priority::Asked, 1) => Some(Priority::Soon),
                priority => priority,
            };
            Some(Due { priority: wanted.max(regular)?, site: self.site_for(port, record, now)?, port: *port })
        });
        let mut due: Vec<Due> = due.collect();
        sort::by_key(&mut due, |one| {
            (std::cmp::Reverse(one.priority), self.records[&one.port].last_attempt())
        });
        let round_at = |priority: Priority| {
            let site = due.iter().find(|one| one.priority == priority)?.site;
            let same = due.iter().filter(|one| one.site == site && one.priority == priority);
            let mut ports: Vec<PublicPort> = same.take(ATTEMPTS_MAX).map(|one| one.port).collect();
            // Routine attempts are cheaper together, so they wait until the budget allows all of them.
            while priority > Priority::Routine
                && ports.len() > 1
                && !self.budget.allows(priority, ports.len())
            {
                ports.pop();
            }
            self.budget.allows(priority, ports.len()).then_some((priority, Round { site, ports, began: now }))
        };
        let (priority, round) = Priority::BY_URGENCY.into_iter().find_map(round_at)?;
        self.budget.spend(priority, round.ports.len());
        Some(round)
    }

    /// Returns whether this node has seen an attempt of a round arrive.
    pub(super) fn has_seen(&self, round: &Round, port: PublicPort) -> bool {
        let has_arrival = self.records.get(&port).is_some_and(|record| record.has_arrival_since(round.began));
        has_arrival && !self.lacks_mark(round, port)
    }

    fn lacks_mark(&self, round: &Round, port: PublicPort) -> bool {
        matches!(port.usage, PortUse::Published(_)) && self.marked.get(&port) < Some(&round.began)
    }

    /// Notes the results of a round. `None`: the connector has not responded.
    pub(super) fn finish(&mut self, round: &Round, results: Option<&[AttemptResult]>, now: Timestamp) {
        let mut is_unmarked = false;
        for (position, port) in round.ports.iter().enumerate() {
            let is_seen = self.has_seen(round, *port);
            let lacks_mark = self.lacks_mark(round, *port);
            let Some(record) = self.records.get_mut(port) else { continue };
            let cause = match results.and_then(|results| results.get(position)) {
                None => {
                    record.postpone(now, true);
                    continue;
                }
                Some(AttemptResult::Untried) => {
                    // The connector might not know a new floating address yet.
                    if self.own_addresses.contains(&port.address.ip()) {
                        self.sites.note_untried(round.site, port.family(), now);
                    }
                    record.postpone(now, false);
                    continue;
                }
                Some(AttemptResult::Responded) => {
                    is_unmarked |= lacks_mark;
                    record.note_response(round.site, round.began, is_seen);
                    continue;
                }
                Some(AttemptResult::Timeout) => FailureCause::Timeout,
                Some(AttemptResult::Refused) => FailureCause::Refused,
                Some(AttemptResult::Unreachable) => FailureCause::Unreachable,
            };
            record.note_failure(round.site, round.began, cause);
        }
        if let Some(site) = self.sites.known.get_mut(&round.site) {
            site.silent_at = results.is_none().then_some(now);
            site.unmarked_at = is_unmarked.then_some(now).or(site.unmarked_at);
        }
    }

    /// Counts a response as an arrival. This is for a port that Traefik has, at which the node can't see one.
    pub(super) fn believe(&mut self, port: PublicPort, now: Timestamp) {
        if let Some(record) = self.records.get_mut(&port) {
            record.note_arrival(now);
        }
    }
}

/// Returns when the last failure of HTTPS has ended at another node, on this node's clock.
fn last_recovery(around: Surroundings<'_>) -> Option<Timestamp> {
    let others = around.seen.fresh(around.now).filter(|(id, _)| *id != around.node);
    let of_nodes = others.filter_map(|(id, report)| {
        let https = report.reach.ports.iter().filter(|(port, _)| port.usage == PortUse::Https);
        around.seen.on_own_clock(id, https.filter_map(|(_, evidence)| evidence.recovered_at).max()?)
    });
    of_nodes.max()
}

/// When the attempts of a trusted site at a port have last begun and ceased to fail, on this node's clock.
#[derive(Default)]
struct LastChange {
    failure: Option<Timestamp>,
    recovery: Option<Timestamp>,
}

/// Returns the last changes at any node, for the ports that have had one.
fn last_changes(around: Surroundings<'_>) -> BTreeMap<(PortUse, Family), LastChange> {
    let mut changes: BTreeMap<_, LastChange> = BTreeMap::new();
    for (id, report) in around.seen.fresh(around.now) {
        for (port, evidence) in &report.reach.ports {
            let trusted = evidence.failures.iter().filter(|(site, _)| around.state.trusts_checks_of(**site));
            let failure = trusted.map(|(_, failure)| failure.since).max();
            if failure.is_none() && evidence.recovered_at.is_none() {
                continue;
            }
            let on_own_clock = |time: Option<Timestamp>| around.seen.on_own_clock(id, time?);
            let known = changes.entry((port.usage, port.family())).or_default();
            known.failure = known.failure.max(on_own_clock(failure));
            known.recovery = known.recovery.max(on_own_clock(evidence.recovered_at));
        }
    }
    changes
}

/// Returns the latest doubt in each family: the failure of a trusted site at any port, or that of the nodes at HTTPS.
fn doubts(around: Surroundings<'_>) -> BTreeMap<Family, Doubt> {
    let mut doubts = BTreeMap::new();
    for (id, report) in around.seen.fresh(around.now) {
        for (port, evidence) in &report.reach.ports {
            let trusted = evidence.failures.iter().filter(|(site, _)| around.state.trusts_checks_of(**site));
            let of_sites = trusted.map(|(site, failure)| Doubt { since: failure.since, site: Some(*site) });
            let blocked_since = if port.usage == PortUse::Https { evidence.blocked_since } else { None };
            let latest = of_sites.chain(blocked_since.map(|since| Doubt { since, site: None })).max();
            let Some(Doubt { since, site }) = latest else { continue };
            if let Some(since) = around.seen.on_own_clock(id, since) {
                let doubt = Doubt { since, site };
                let known = doubts.entry(port.family()).or_insert(doubt);
                *known = doubt.max(*known);
            }
        }
    }
    doubts
}
