//! Selects the few sites that check this node, and draws conclusions from their tunnels and control sockets.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use pangolin_core::{
    ClusterState, NodeId, Observations, SiteId, Slug, Timestamp,
    model::reach::{EVIDENCE_LIFETIME, FailureCause, Family},
    values::sort,
};

use super::inside::Inside;

/// Number of sites for the ports of the cluster, and for those of each organisation.
const SELECTED_MAX: usize = 3;
/// Most sites that are remembered after they have lost their control sockets.
const OFFLINE_MAX: usize = 16;
/// Most tunnels among which one from outside is searched.
const SEARCHED_TUNNELS_MAX: usize = 100;
/// How long a route must be missing. Renewing a lease can remove it for a moment.
const NO_ROUTE_DELAY: Duration = Duration::from_secs(1);
/// How long a tunnel must be lost while the others live. Meanwhile, a connector tries TLS and the other address family.
const TUNNEL_LOST_DELAY: Duration = Duration::from_secs(10);
/// How long a site with a live tunnel must lack a control socket. It needs less to connect to another node.
const NO_SOCKET_DELAY: Duration = Duration::from_secs(15);
/// A tunnel that ends within this time after a new placement was closed on purpose.
const PLACEMENT_TIME: Duration = Duration::from_secs(30);
/// A site that can't try a family is asked again after this time.
const UNTRIED_PAUSE: Duration = Duration::from_secs(600);
/// After an attempt that might have reached a target, a site makes none at published ports for this time.
const UNMARKED_PAUSE: Duration = Duration::from_secs(86_400);

/// What a node knows about the cluster at one moment.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'a> {
    pub(super) node: NodeId,
    pub(super) state: &'a ClusterState,
    pub(super) seen: &'a Observations,
    pub(super) inside: &'a Inside,
    pub(super) now: Timestamp,
}

impl Surroundings<'_> {
    /// Returns the addresses of the control sockets of a site's active connector. A node keeps a lost one for up to a minute.
    fn sockets(&self, site: SiteId) -> BTreeSet<SocketAddr> {
        let all = self.seen.connectors(site, |_| false, self.now).into_iter();
        all.filter(|connector| connector.active).map(|connector| connector.address).collect()
    }

    fn outside_socket(&self, site: SiteId) -> Option<SocketAddr> {
        self.sockets(site).into_iter().find(|address| self.inside.is_outside(address.ip()))
    }

    /// Returns for how long the placement of a site has been unchanged, if its connector should keep a tunnel to this node.
    fn placed_for(&self, site: SiteId) -> Option<Duration> {
        self.state.registrations().get(&site).filter(|connector| connector.multi_homed)?;
        let placement = self.state.placements().get(&site)?;
        let is_here = placement.home == self.node || placement.standbys.contains(&self.node);
        is_here.then(|| self.now.since(placement.since))
    }

    /// Returns whether a site outside has a live tunnel to this node.
    pub(super) fn has_outside_tunnel(&self) -> bool {
        let tunnels = self.seen.last(self.node).into_iter().flat_map(|report| &report.tunnels);
        let alive = tunnels.filter(|(_, seen)| seen.alive);
        alive.take(SEARCHED_TUNNELS_MAX).any(|(site, _)| self.outside_socket(*site).is_some())
    }
}

/// What this node sees of a site at one moment.
#[derive(Clone, Copy, Debug, Default)]
struct Signs {
    has_socket: bool,
    has_tunnel_here: bool,
    has_tunnel_elsewhere: bool,
    /// Whether this node has a live tunnel to any site outside.
    has_any_tunnel: bool,
    placed_for: Option<Duration>,
    lacks_route: bool,
}

/// Since when the signs of a fault have lasted.
#[derive(Clone, Copy, Debug, Default)]
struct Symptoms {
    has_tunnel_here: bool,
    has_any_tunnel: bool,
    no_route: Option<Timestamp>,
    tunnel_lost: Option<Timestamp>,
    no_socket: Option<Timestamp>,
}

impl Symptoms {
    fn update(&mut self, signs: Signs, now: Timestamp) {
        let lasts = |since: Option<Timestamp>, holds: bool| holds.then(|| since.unwrap_or(now));
        let is_lost_only_here =
            !signs.has_tunnel_here && signs.has_tunnel_elsewhere && signs.placed_for.is_some();
        let has_begun =
            self.tunnel_lost.is_some() || (self.has_tunnel_here && signs.placed_for >= Some(PLACEMENT_TIME));
        *self = Self {
            has_tunnel_here: signs.has_tunnel_here,
            has_any_tunnel: signs.has_any_tunnel,
            no_route: lasts(self.no_route, signs.lacks_route),
            tunnel_lost: lasts(self.tunnel_lost, is_lost_only_here && has_begun),
            no_socket: lasts(self.no_socket, signs.has_tunnel_here && !signs.has_socket),
        };
    }

    /// Returns the failure that follows from them, and its start. An attempt says more than a lost tunnel.
    fn failure(&self, can_try: bool, now: Timestamp) -> Option<(FailureCause, Timestamp)> {
        let lasting = |cause, since: Option<Timestamp>, delay| {
            Some((cause, since.filter(|at| now.since(*at) >= delay)?))
        };
        let tunnel_lost = if can_try || self.has_any_tunnel { None } else { self.tunnel_lost };
        lasting(FailureCause::NoRoute, self.no_route, NO_ROUTE_DELAY)
            .or(lasting(FailureCause::TunnelLost, tunnel_lost, TUNNEL_LOST_DELAY))
            .or(lasting(FailureCause::NoControlSocket, self.no_socket, NO_SOCKET_DELAY))
    }
}

/// A site outside.
#[derive(Debug)]
pub(super) struct CheckingSite {
    /// The last known address of its control socket.
    pub(super) address: SocketAddr,
    org: Slug,
    is_trusted: bool,
    sockets: BTreeSet<SocketAddr>,
    last_socket: Timestamp,
    symptoms: Symptoms,
    /// When it has last failed to respond to an inquiry.
    pub(super) silent_at: Option<Timestamp>,
    /// When one of its attempts at a published port has last arrived without the mark.
    pub(super) unmarked_at: Option<Timestamp>,
}

/// What has happened to the sites since the last update.
#[derive(Debug, Default)]
pub(super) struct SiteChanges {
    /// The tunnel of a trusted site to this node has ended.
    pub(super) has_lost_tunnel: bool,
    /// A connector has a new control socket, or a new tunnel to this node.
    pub(super) has_new_contact: bool,
}

/// The sites that check this node.
#[derive(Debug, Default)]
pub(super) struct CheckingSites {
    pub(super) known: BTreeMap<SiteId, CheckingSite>,
    /// When a site has last reported that it can't try a family.
    untried: BTreeMap<(SiteId, Family), Timestamp>,
}

impl CheckingSites {
    /// Selects the sites again. `orgs` are the organisations with published ports, which only their own sites can try.
    pub(super) fn select(&mut self, around: Surroundings<'_>, orgs: &BTreeSet<&Slug>) {
        let Surroundings { state, now, .. } = around;
        self.untried.retain(|_, at| now.since(*at) < UNTRIED_PAUSE);
        let connected: BTreeSet<SiteId> =
            around.seen.fresh(now).flat_map(|(_, report)| report.connectors.keys().copied()).collect();
        let mut outside: Vec<_> = connected
            .into_iter()
            .filter_map(|id| Some((state.sites().get(&id)?, around.outside_socket(id)?)))
            .collect();
        sort::by_cached_key(&mut outside, |(site, _)| {
            let untried = Family::ALL.map(|family| self.untried.contains_key(&(site.id, family)));
            let is_single =
                state.registrations().get(&site.id).is_none_or(|connector| !connector.multi_homed);
            (!state.trusts_checks_of(site.id), untried, is_single, site.id)
        });
        let mut counts: BTreeMap<&Slug, usize> = BTreeMap::new();
        let mut selected = BTreeSet::new();
        for (position, (site, address)) in outside.into_iter().enumerate() {
            let count = counts.entry(&site.org).or_default();
            *count += 1;
            if position < SELECTED_MAX || (*count <= SELECTED_MAX && orgs.contains(&site.org)) {
                selected.insert(site.id);
                self.known.entry(site.id).or_insert_with(|| CheckingSite {
                    address,
                    org: site.org.clone(),
                    is_trusted: false,
                    sockets: around.sockets(site.id),
                    last_socket: now,
                    symptoms: Symptoms::default(),
                    silent_at: None,
                    unmarked_at: None,
                });
            }
        }
        let mut offline = 0;
        self.known.retain(|id, site| {
            let is_offline =
                around.sockets(*id).is_empty() && now.since(site.last_socket) < EVIDENCE_LIFETIME;
            offline += usize::from(is_offline);
            let exists = state.sites().get(id).is_some_and(|site| site.enabled);
            exists && (selected.contains(id) || (is_offline && offline <= OFFLINE_MAX))
        });
    }

    /// Follows the tunnels and control sockets of the selected sites. `lacks_route` gets the address of one.
    pub(super) fn update(
        &mut self,
        around: Surroundings<'_>,
        lacks_route: impl Fn(SocketAddr) -> bool,
    ) -> SiteChanges {
        let mut changes = SiteChanges::default();
        let has_any_tunnel = around.has_outside_tunnel();
        for (id, site) in &mut self.known {
            let sockets = around.sockets(*id);
            if let Some(new) =
                sockets.difference(&site.sockets).find(|new| around.inside.is_outside(new.ip()))
            {
                site.address = *new;
                site.silent_at = None;
                // It might be another version, or have another network.
                self.untried.retain(|(other, _), _| other != id);
                changes.has_new_contact = true;
            }
            if !sockets.is_empty() {
                site.last_socket = around.now;
            }
            let ends: Vec<NodeId> = around.seen.tunnels_to(*id, around.now).collect();
            let signs = Signs {
                has_socket: !sockets.is_empty(),
                has_tunnel_here: ends.contains(&around.node),
                has_tunnel_elsewhere: ends.iter().any(|node| *node != around.node),
                has_any_tunnel,
                placed_for: around.placed_for(*id),
                lacks_route: lacks_route(site.address),
            };
            site.is_trusted = around.state.trusts_checks_of(*id);
            changes.has_lost_tunnel |=
                site.is_trusted && site.symptoms.has_tunnel_here && !signs.has_tunnel_here;
            changes.has_new_contact |= signs.has_tunnel_here && !site.symptoms.has_tunnel_here;
            site.symptoms.update(signs, around.now);
            site.sockets = sockets;
        }
        changes
    }

    /// Returns the failure of HTTPS in a family that follows from a site's tunnels and control socket, and its start.
    pub(super) fn concluded(
        &self,
        id: SiteId,
        family: Family,
        now: Timestamp,
    ) -> Option<(FailureCause, Timestamp)> {
        let site = self.known.get(&id).filter(|site| Family::of(site.address.ip()) == family)?;
        site.symptoms.failure(!self.untried.contains_key(&(id, family)), now)
    }

    /// Returns whether a client has the address of a selected site, so that it might be an attempt.
    pub(super) fn has_address(&self, client: IpAddr) -> bool {
        self.known.values().any(|site| site.address.ip().to_canonical() == client.to_canonical())
    }

    pub(super) fn note_untried(&mut self, site: SiteId, family: Family, now: Timestamp) {
        self.untried.insert((site, family), now);
    }

    /// Returns the site for the next attempt at a port. `owner` is the organisation of a published one. Trusted sites come first,
    /// and among them the one with the lowest `rank`.
    pub(super) fn choose<R: Ord>(
        &self,
        family: Family,
        owner: Option<&Slug>,
        rank: impl Fn(SiteId) -> R,
        now: Timestamp,
    ) -> Option<SiteId> {
        let is_allowed = |site: &CheckingSite| {
            owner.is_none_or(|org| {
                *org == site.org && site.unmarked_at.is_none_or(|at| now.since(at) >= UNMARKED_PAUSE)
            })
        };
        let able = self.known.iter().filter(|(id, site)| {
            !site.sockets.is_empty() && !self.untried.contains_key(&(**id, family)) && is_allowed(site)
        });
        able.min_by_key(|(id, site)| (!site.is_trusted, site.silent_at, rank(**id))).map(|(id, _)| *id)
    }
}

#[test]
fn only_a_fault_at_this_node_is_concluded_from_tunnels() {
    let well = Signs {
        has_socket: true,
        has_tunnel_here: true,
        has_tunnel_elsewhere: true,
        has_any_tunnel: true,
        placed_for: Some(PLACEMENT_TIME),
        lacks_route: false,
    };
    let lost_here = Signs { has_tunnel_here: false, has_any_tunnel: false, ..well };
    let just_placed = Signs { placed_for: Some(Duration::ZERO), ..lost_here };
    let lost_all = Signs { has_tunnel_elsewhere: false, has_socket: false, ..lost_here };
    for (what, steps, can_try, expected) in [
        ("no fault", vec![well], false, None),
        ("one tunnel is lost", vec![well, lost_here], false, Some(FailureCause::TunnelLost)),
        ("the connector can try instead", vec![well, lost_here], true, None),
        ("it was closed on purpose", vec![well, just_placed], false, None),
        (
            "the site has moved since",
            vec![well, lost_here, Signs { placed_for: None, ..lost_here }],
            false,
            None,
        ),
        ("another site has a tunnel", vec![well, Signs { has_any_tunnel: true, ..lost_here }], false, None),
        ("there never was one", vec![lost_here], false, None),
        ("the site has lost its line", vec![well, lost_here, lost_all], false, None),
        ("other tunnels return first", vec![well, lost_here, lost_all, lost_here], false, None),
        ("no route", vec![well, Signs { lacks_route: true, ..lost_all }], true, Some(FailureCause::NoRoute)),
        (
            "only UDP works",
            vec![well, Signs { has_socket: false, ..well }],
            true,
            Some(FailureCause::NoControlSocket),
        ),
    ] {
        let mut symptoms = Symptoms::default();
        for signs in steps {
            symptoms.update(signs, Timestamp(0));
        }
        assert_eq!(symptoms.failure(can_try, Timestamp(500)), None, "{what}: too early");
        assert_eq!(symptoms.failure(can_try, Timestamp(60_000)).map(|(cause, _)| cause), expected, "{what}");
    }
}
