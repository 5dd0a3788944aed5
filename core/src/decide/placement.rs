//! Chooses the home and the standbys of each site.
//!
//! A move has a cost, so a home changes only for a reason: its node goes out of service, or the tunnel of a
//! single-homed site is alive at another node. If another node is much better for the site
//! ([`ranking`](super::ranking): room, region, distance), the home moves after it has been stable for a while. Moves
//! only for load balancing happen later, and for one site at a time.
//!
//! Moving the tunnel of a single-homed site breaks all connections through it. So a working tunnel moves only soon
//! after its connector has started: to a better node, and away from the node with its control socket, so that one
//! failure does not end both.

use std::time::Duration;

use super::{
    ranking::{Gain, Load, Ranking},
    reach::ReachView,
};
use crate::{
    model::{
        Actor, Body, Cause, Command, Fence, Object,
        decision::Aspect,
        observation::Observations,
        reach::Family,
        record::{AdminState, Leadership, NodeHealth, NodeRole, Placement, Site},
    },
    state::ClusterState,
    values::{NodeId, Revision, SiteId, Timestamp, sort},
};

/// Number of standbys of a site: enough for two failures in a row.
const STANDBYS: usize = 2;
/// If the tunnel has been alive at another node for this time, and the home has none, that node becomes the home. Nodes
/// move tunnels before the plan changes.
const FOLLOW_AFTER: Duration = Duration::from_secs(2);
/// A tunnel moves away from its control socket only if both have been stable for this time, so a connection that fails
/// repeatedly does not move the tunnel each time.
const SPLIT_AFTER: Duration = Duration::from_secs(10);
/// A single-homed site whose connector registered longer ago than this is assumed to have connections of visitors.
const BUSY_AFTER: Duration = Duration::from_secs(60);
/// Minimum time between a site's last move and one that is only for load balancing.
const BALANCE_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of single-homed sites that move per second. Each one needs a handshake, and above 100 handshakes a
/// second, WireGuard asks senders to prove their addresses first.
const MOVES_PER_SECOND: usize = 50;

pub(super) fn decide(
    state: &ClusterState,
    seen: &Observations,
    leadership: Leadership,
    now: Timestamp,
) -> Vec<Command> {
    let candidates: Vec<NodeId> =
        state.nodes().values().filter(|node| node.in_service()).map(|node| node.id).collect();
    if candidates.is_empty() {
        return Vec::new();
    }
    let mut load = Load::of(state, &candidates);
    let mut budget = Budget::of(state, now);
    let mut commands = Vec::new();
    for site in state.sites().values().filter(|site| site.enabled) {
        let view = View { state, seen, candidates: &candidates, leadership, now, balance: budget.balance };
        let Some(placed) = place(&view, site, &load) else { continue };
        if budget.allows(state, &placed) {
            load.moves(state.placements().get(&site.id).map(|placement| placement.home), placed.home);
            commands.push(placed.command);
        }
    }
    commands
}

/// A new placement for a site.
struct NewPlacement {
    command: Command,
    home: NodeId,
    /// Whether load balancing is the only reason.
    balances: bool,
}

/// Data for the placement of sites.
#[derive(Clone, Copy)]
struct View<'a> {
    state: &'a ClusterState,
    seen: &'a Observations,
    /// The nodes in service.
    candidates: &'a [NodeId],
    leadership: Leadership,
    now: Timestamp,
    /// Whether a site can move for load balancing.
    balance: bool,
}

/// How many single-homed sites can still move now, and whether one can move for load balancing.
struct Budget {
    moves: usize,
    balance: bool,
}

impl Budget {
    fn of(state: &ClusterState, now: Timestamp) -> Self {
        let mut recent = state
            .placements()
            .iter()
            .filter(|(_, placement)| now.since(placement.since) < Duration::from_secs(1))
            .peekable();
        // Balancing is not urgent, and the load still changes while other sites move.
        let balance = recent.peek().is_none();
        // First placements are not moves, but there are only few of them.
        let moved = recent.filter(|(site, _)| is_single_homed(state, **site)).count();
        Self { moves: MOVES_PER_SECOND.saturating_sub(moved), balance }
    }

    /// Returns whether this placement can be proposed now. Others follow with the next decisions.
    fn allows(&mut self, state: &ClusterState, placed: &NewPlacement) -> bool {
        let Body::SitePlaced { site, home, .. } = &placed.command.body else { return true };
        let moves = state.placements().get(site).is_some_and(|placement| placement.home != *home);
        if moves && is_single_homed(state, *site) {
            if self.moves == 0 {
                return false;
            }
            self.moves -= 1;
        }
        self.balance &= !placed.balances;
        true
    }
}

/// Returns whether the site's connector keeps only one tunnel at a time. False without a connector.
fn is_single_homed(state: &ClusterState, site: SiteId) -> bool {
    state.registrations().get(&site).is_some_and(|connector| !connector.multi_homed)
}

fn place(view: &View<'_>, site: &Site, load: &Load) -> Option<NewPlacement> {
    let View { state, seen, candidates, leadership, now, .. } = *view;
    let current = state.placements().get(&site.id);
    let single = is_single_homed(state, site.id);
    let ranking = Ranking::of(state, seen, candidates, load, site.id, now);
    let mut alive: Vec<NodeId> = seen
        .tunnels_to(site.id, now)
        .filter(|id| candidates.contains(id) || (single && can_keep_tunnel(view, *id)))
        .collect();
    sort::by_key(&mut alive, |id| (ranking.position(*id), *id));
    let Choice { home, reason, balances } = choose_home(view, site, current, &alive, &ranking)?;
    let known: Vec<NodeId> =
        current.into_iter().flat_map(|p| std::iter::once(p.home).chain(p.standbys.iter().copied())).collect();
    let mut standbys: Vec<NodeId> = ranking.best().filter(|id| *id != home).collect();
    ranking.sort_standbys(&mut standbys, &known);
    standbys.truncate(STANDBYS);
    if current.is_some_and(|p| p.home == home && p.standbys == standbys) {
        return None;
    }
    let epoch = current.map(|p| p.epoch).unwrap_or_default();
    let cause = match (current, reason) {
        (None, _) => first_cause(state, site, home, alive.contains(&home), &ranking, leadership),
        (Some(current), None) => next_cause(state, current, home, &standbys, &alive, &ranking, leadership),
        (Some(_), Some(reason)) => Cause::new(Actor::Leader(leadership.node), reason),
    };
    let command = Command {
        request: None,
        at: now,
        cause,
        fence: Fence::Placement { term: leadership.term, site: site.id, epoch },
        body: Body::SitePlaced { site: site.id, home, standbys },
    };
    Some(NewPlacement { command, home, balances })
}

/// A home, and the reason for the move if the current home is in service.
struct Choice {
    home: NodeId,
    reason: Option<String>,
    balances: bool,
}

impl Choice {
    fn plain(home: NodeId) -> Self {
        Self { home, reason: None, balances: false }
    }

    fn because((home, reason): (NodeId, String)) -> Self {
        Self { home, reason: Some(reason), balances: false }
    }
}

fn choose_home(
    view: &View<'_>,
    site: &Site,
    current: Option<&Placement>,
    alive: &[NodeId],
    ranking: &Ranking<'_>,
) -> Option<Choice> {
    let candidates = view.candidates;
    let Some(current) = current else {
        return alive.first().copied().or_else(|| ranking.best().next()).map(Choice::plain);
    };
    let single = is_single_homed(view.state, site.id);
    if candidates.contains(&current.home) || (single && alive.contains(&current.home)) {
        let forced = || {
            home_with_tunnel(view, site, current)
                .or_else(|| home_without_socket(view, site, current, ranking))
        };
        let moved = single.then(forced).flatten().map(Choice::because);
        let moved = moved.or_else(|| better_home(view, site, current, ranking));
        return Some(moved.unwrap_or(Choice::plain(current.home)));
    }
    // A standby with a live tunnel to the site comes first.
    let standbys = || current.standbys.iter().copied();
    let next = standbys()
        .find(|id| alive.contains(id))
        .or_else(|| alive.first().copied())
        .or_else(|| standbys().find(|id| candidates.contains(id)));
    next.or_else(|| ranking.best().next()).map(Choice::plain)
}

/// Returns a node that is so much better than the current home that a move is worth it.
fn better_home(view: &View<'_>, site: &Site, current: &Placement, ranking: &Ranking<'_>) -> Option<Choice> {
    if !is_settled(view, site, current) || !view.candidates.contains(&current.home) {
        return None;
    }
    // The node must not have the control socket, because the tunnel would have to move again.
    let single = is_single_homed(view.state, site.id);
    let mut others = ranking.best().filter(|id| *id != current.home && is_reachable(view, *id));
    let to = others.find(|id| !(single && holds_socket(view, site, *id)))?;
    let gain = ranking.gain(current.home, to)?;
    let balances = gain == Gain::Balance;
    if balances && (!view.balance || view.now.since(current.since) < BALANCE_AFTER) {
        return None;
    }
    Some(Choice { home: to, reason: Some(ranking.reason(gain, current.home, to)), balances })
}

/// Returns whether nothing indicates that sites can't reach a node. A withdrawal can follow the failed checks much later, because it
/// needs another node that is reached.
fn is_reachable(view: &View<'_>, node: NodeId) -> bool {
    let reach = ReachView { state: view.state, seen: view.seen, now: view.now };
    !view.state.topology.has_withdrawal(node)
        && Family::ALL.into_iter().all(|family| reach.possible_https_failure(node, family).is_none())
}

/// Returns whether a site, and its tunnel if there is only one, has been stable for long enough for an optional move.
fn is_settled(view: &View<'_>, site: &Site, current: &Placement) -> bool {
    let View { state, now, .. } = *view;
    let placed = now.since(current.since);
    let single = is_single_homed(state, site.id);
    let tunnel = tunnel_age(view, site, current.home);
    let registered = state.registrations().get(&site.id).map(|connector| now.since(connector.since));
    if single && registered.is_some_and(|registered| registered > BUSY_AFTER) {
        return false;
    }
    // The connector is still waiting for its tunnel, and would have to start again at another node.
    if single && tunnel.is_none_or(|age| age < SPLIT_AFTER) {
        return false;
    }
    placed >= SPLIT_AFTER && registered.is_none_or(|registered| registered >= SPLIT_AFTER)
}

/// Returns whether a node has reported that it has the site's control socket.
fn holds_socket(view: &View<'_>, site: &Site, node: NodeId) -> bool {
    let mut reports = view.seen.fresh(view.now);
    reports.any(|(reporter, report)| reporter == node && report.sockets.contains(&site.id))
}

/// Returns whether a live tunnel can stay at this node, even if the node is not marked as up yet: other nodes reach it,
/// and it is not drained. A node that is marked as down never loses a working tunnel for this reason.
fn can_keep_tunnel(view: &View<'_>, id: NodeId) -> bool {
    let node = view.state.nodes().get(&id);
    node.is_some_and(|node| node.admin == AdminState::Active && node.spec.role == NodeRole::Data)
        && view
            .seen
            .fresh(view.now)
            .any(|(by, report)| by != id && report.peers.get(&id).is_some_and(|seen| seen.alive))
}

/// Returns the node with the tunnel of a single-homed site, if that has not been the home for a while.
fn home_with_tunnel(view: &View<'_>, site: &Site, current: &Placement) -> Option<(NodeId, String)> {
    let View { state, candidates, now, .. } = *view;
    let alive = |node: NodeId, least: Duration| tunnel_age(view, site, node).is_some_and(|age| age >= least);
    let is_recent = now.since(current.since) < FOLLOW_AFTER;
    if is_recent || alive(current.home, Duration::ZERO) {
        return None;
    }
    let rank = |id: &NodeId| current.standbys.iter().position(|other| other == id).unwrap_or(usize::MAX);
    let mut others: Vec<NodeId> =
        candidates.iter().copied().filter(|id| *id != current.home && alive(*id, FOLLOW_AFTER)).collect();
    sort::by_key(&mut others, |id| (rank(id), *id));
    let to = *others.first()?;
    let from = state.node_name(current.home);
    let to_name = state.node_name(to);
    Some((to, format!("its tunnel has moved to {to_name}; there is no live tunnel to {from}")))
}

/// Returns how long the node has had a live tunnel to the site, or `None` without one.
fn tunnel_age(view: &View<'_>, site: &Site, node: NodeId) -> Option<Duration> {
    let (_, report) = view.seen.fresh(view.now).find(|(reporter, _)| *reporter == node)?;
    report.tunnels.get(&site.id).filter(|seen| seen.alive).map(|seen| report.at.since(seen.since))
}

/// Returns another home if the tunnel and the control socket of a single-homed site are at the same node.
fn home_without_socket(
    view: &View<'_>,
    site: &Site,
    current: &Placement,
    ranking: &Ranking<'_>,
) -> Option<(NodeId, String)> {
    let View { state, candidates, .. } = *view;
    if !is_settled(view, site, current) || !holds_socket(view, site, current.home) {
        return None;
    }
    // The last usable address is never withdrawn. So while the home is withdrawn, another node can be unreachable without a withdrawal.
    if state.topology.has_withdrawal(current.home) {
        return None;
    }
    // The nodes that are as good as the best one. A standby is preferred, because the site already knows it.
    let mut others: Vec<NodeId> = candidates
        .iter()
        .copied()
        .filter(|id| *id != current.home && is_reachable(view, *id) && !holds_socket(view, site, *id))
        .collect();
    let standby = |id: &NodeId| current.standbys.iter().position(|other| other == id).unwrap_or(usize::MAX);
    sort::by_key(&mut others, |id| {
        (ranking.is_full(*id), ranking.suitability(*id), standby(id), ranking.position(*id))
    });
    let to = *others.first()?;
    let from = state.node_name(current.home);
    let to_name = state.node_name(to);
    Some((
        to,
        format!(
            "{from} also has its control connection: {to_name} takes over the tunnel, so that a node failure can't \
             interrupt both"
        ),
    ))
}

fn first_cause(
    state: &ClusterState,
    site: &Site,
    home: NodeId,
    alive: bool,
    ranking: &Ranking<'_>,
    leadership: Leadership,
) -> Cause {
    let name = state.node_name(home);
    let reason = if alive {
        format!("it had no home node; {name} reports a live tunnel to it")
    } else {
        format!(
            "it had no home node; no node reports a tunnel to it, and {name} {}",
            ranking.advantages(home)
        )
    };
    let made = state.decisions().latest(&Object::Site(site.id), Aspect::Existence);
    Cause::new(Actor::Leader(leadership.node), reason).because(made.map(|decision| decision.revision))
}

/// Returns the reason for another home or other standbys: nodes that went out of service, or came back.
fn next_cause(
    state: &ClusterState,
    current: &Placement,
    home: NodeId,
    standbys: &[NodeId],
    alive: &[NodeId],
    ranking: &Ranking<'_>,
    leadership: Leadership,
) -> Cause {
    let before = || std::iter::once(current.home).chain(current.standbys.iter().copied());
    let gone = before().filter(|id| *id != home && !standbys.contains(id));
    let new =
        std::iter::once(home).chain(standbys.iter().copied()).filter(|id| before().all(|old| old != *id));
    let gone: Vec<NodeId> = gone.collect();
    let new: Vec<NodeId> = new.collect();
    let mut reasons = Vec::new();
    for id in &gone {
        let what = if *id == current.home { "its home" } else { "its standby" };
        reasons.push(format!("{what} {} {}", state.node_name(*id), out_of_service(state, *id)));
    }
    if home != current.home {
        let name = state.node_name(home);
        let place = current.standbys.iter().position(|id| *id == home);
        reasons.push(match (place, alive.contains(&home)) {
            (Some(0), true) => format!("{name} is its first standby and reports a live tunnel"),
            (Some(0), false) => {
                format!("{name} is its first standby, though no standby reports a live tunnel")
            }
            (Some(_), true) => format!("{name} is its first standby that reports a live tunnel"),
            (Some(_), false) => format!("{name} is its first standby in service"),
            (None, true) => format!("{name} is a node that reports a live tunnel"),
            (None, false) => format!("{name} {}", ranking.advantages(home)),
        });
    } else if gone.is_empty() && new.is_empty() {
        reasons.push("the order of its standbys changed".to_owned());
    }
    for id in new.iter().filter(|id| **id != home) {
        reasons.push(format!("{} is available as a standby", state.node_name(*id)));
    }
    let because = gone.iter().chain(&new).filter_map(|id| service_decision(state, *id));
    Cause::new(Actor::Leader(leadership.node), reasons.join("; ")).because(because)
}

fn out_of_service(state: &ClusterState, id: NodeId) -> &'static str {
    match state.nodes().get(&id) {
        None => "has left the cluster",
        Some(node) if node.verdict == NodeHealth::Down => "is down",
        Some(node) if node.admin != AdminState::Active => "is draining",
        // The node is in service, but others are better.
        Some(_) => "ranks lower than other nodes",
    }
}

/// Returns the decision that took a node out of service, or brought it back.
fn service_decision(state: &ClusterState, id: NodeId) -> Option<Revision> {
    let last = |aspect| state.decisions().latest(&Object::Node(id), aspect).map(|decision| decision.revision);
    match state.nodes().get(&id) {
        None => last(Aspect::Existence),
        Some(node) if node.verdict == NodeHealth::Down => last(Aspect::Verdict),
        Some(node) if node.admin != AdminState::Active => last(Aspect::Admin),
        Some(_) => last(Aspect::Verdict).max(last(Aspect::Admin)).max(last(Aspect::Existence)),
    }
}
