//! Public ports that visitors can't reach. One cause is one problem: a node without a link has only one, for all its ports.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use super::{Situation, delegation::needs_no_name_server, filters::Filters};
use crate::{
    decide::{
        delegation::Delegations,
        reach::{PortFailure, PortVerdict, Reach, ReachView, WITHDRAWAL_MAX, WITHDRAWAL_MIN, uses_of},
    },
    model::{
        Key, Object, ZoneSpec,
        decision::Subject,
        problems::{Advice, ClusterProblem, ProblemKind, RemedyAction, Severity},
        reach::{FailureCause, Family, PortUse, PublicPort},
        record::{AdminState, Node, NodeRole, Resource},
        traffic::PortKind,
    },
    state::changes::Record as _,
    values::{HostName, NodeId, ResourceId},
};

const OPEN_THE_PORT: &str = "Open the port in the firewalls of the host, its router and its provider.";
/// Ends the ID of a blocked port that a certificate authority has found.
const BY_AUTHORITY: &str = ":authority";
/// Ends the ID of the problem of a port for HTTPS, or of a whole node.
const OF_HTTPS: &str = ":https";
/// Ends the ID of the problem of a node's port for DNS.
const OF_DNS: &str = ":dns";
/// Ends the ID of the problem of a resource's port.
const OF_RESOURCE: &str = ":published";

impl ClusterProblem {
    /// Returns whether visitors are sent to a node at which they can't reach HTTPS.
    pub(super) fn is_blocked_https(&self) -> bool {
        let is_for_https = !self.is_blocked_dns() && !self.id.ends_with(OF_RESOURCE);
        self.kind == ProblemKind::BlockedPort
            && ((is_for_https && self.severity == Severity::Critical) || self.id.ends_with(BY_AUTHORITY))
    }

    /// Returns whether resolvers can't reach a node.
    #[must_use]
    pub fn is_blocked_dns(&self) -> bool {
        self.kind == ProblemKind::BlockedPort && self.id.ends_with(OF_DNS)
    }
}

/// A port of a node that is not reached.
struct Failing<'a> {
    node: &'a Node,
    port: PublicPort,
    failure: PortFailure<'a>,
    is_floating: bool,
}

/// The ports for HTTPS of a node that are not reached.
struct HttpsFault<'a> {
    failing: Vec<Failing<'a>>,
    /// The families in which nothing reaches the node.
    lost: BTreeSet<Family>,
}

impl Situation {
    /// Returns the evidence about the public ports.
    #[must_use]
    pub fn reach(&self) -> ReachView<'_> {
        ReachView { state: &self.state, seen: &self.seen, now: self.now }
    }

    /// Returns whether nothing reaches a node in a family, so that its single ports are no further problems.
    pub(super) fn is_unreachable(&self, node: NodeId, family: Family) -> bool {
        let reach = self.reach();
        let Some((_, https)) = reach.https_failure(node, family) else { return false };
        if https.sites.values().any(|cause| matches!(cause, FailureCause::NoRoute | FailureCause::TunnelLost))
        {
            return true;
        }
        // Queries over UDP also arrive at a node that can't respond.
        let others: Vec<PublicPort> = reach
            .ports(node)
            .into_iter()
            .filter(|port| {
                matches!(port.usage, PortUse::Http | PortUse::DnsOverTcp) && port.family() == family
            })
            .collect();
        let has_arrival =
            |port: &PublicPort| https.since.is_some_and(|since| reach.arrival(node, *port) > Some(since));
        let verdicts = || others.iter().map(|port| reach.judge(node, *port));
        // Nodes also reach each other without their router, but then sites have tried these ports.
        let is_open = verdicts().any(|verdict| verdict == PortVerdict::ByNodes) && !https.nodes.is_empty();
        verdicts().any(|verdict| verdict.failure().is_some()) && !others.iter().any(has_arrival) && !is_open
    }

    /// Returns whether no other node gets a response from a UDP port of a node, although both have their links.
    pub(super) fn is_udp_blocked(&self, node: NodeId, address: SocketAddr) -> bool {
        let family = Family::of(address.ip());
        let results = self.reports().filter_map(|(id, report)| Some((id, *report.udp_checks.get(&address)?)));
        let results = results.filter(|(id, is_open)| *is_open || !self.reach().is_cut_off(*id, family));
        results.map(|(_, is_open)| is_open).max() == Some(false) && !self.is_unreachable(node, family)
    }

    /// Returns the enabled resources whose visitors need a port.
    pub(super) fn resources_at(&self, usage: PortUse) -> Vec<ResourceId> {
        let uses_it =
            |resource: &&Resource| resource.enabled && uses_of(&self.state, resource).contains(&usage);
        self.state.resources().values().filter(uses_it).map(|resource| resource.id).collect()
    }

    /// Returns whether a zone has address records that don't follow the nodes.
    pub(super) fn has_fixed_records(&self) -> bool {
        let answers = self.seen.delegations(self.now);
        let delegations = Delegations::new(&self.state, &answers);
        let has_failover = |zone| self.state.provider_above(zone).is_some_and(|one| one.has_failover());
        let is_elsewhere = needs_no_name_server(self);
        delegations
            .zones()
            .any(|zone| (is_elsewhere || delegations.uses_addresses(zone)) && !has_failover(zone))
    }
}

pub(super) fn blocked(situation: &Situation) -> Vec<ClusterProblem> {
    let reach = situation.reach();
    let mut problems = Vec::new();
    let mut published: BTreeMap<u16, Vec<Failing<'_>>> = BTreeMap::new();
    let mut https = BTreeMap::new();
    for (id, own) in
        situation.reports().filter(|(_, report)| report.serving == Some(true) && !report.stopping)
    {
        let Some(node) = situation.state.nodes().get(&id) else { continue };
        let lost: BTreeSet<Family> =
            Family::ALL.into_iter().filter(|family| situation.is_unreachable(id, *family)).collect();
        let mut by_use: BTreeMap<PortUse, Vec<Failing<'_>>> = BTreeMap::new();
        for port in reach.ports(id) {
            let is_covered = (port.usage != PortUse::Https && lost.contains(&port.family()))
                || (reach.traefik_outage(id).is_some() && reach.is_closed_by_traefik(id, port.usage));
            // `floating` reports the port for HTTPS.
            if is_covered || (reach.is_floating(&port) && port.usage == PortUse::Https) {
                continue;
            }
            let Some(failure) = reach.judge(id, port).failure() else { continue };
            let failing = Failing { node, port, failure, is_floating: reach.is_floating(&port) };
            match port.usage {
                PortUse::Published(number) if own.closed_ports.contains_key(&PortKind::Tcp(number)) => {}
                PortUse::Published(number) => published.entry(number).or_default().push(failing),
                usage => by_use.entry(usage).or_default().push(failing),
            }
        }
        let mut take = |usage| by_use.remove(&usage).unwrap_or_default();
        https.insert(id, HttpsFault { failing: take(PortUse::Https), lost });
        problems.extend(of_http(situation, &take(PortUse::Http)));
        problems.extend(of_dns(situation, &take(PortUse::DnsOverUdp), &take(PortUse::DnsOverTcp)));
        let http3 = own.http3_ports.iter().find(|address| situation.is_udp_blocked(id, **address));
        problems.extend(http3.map(|address| of_http3(situation, node, *address)));
        problems.extend(own.authority_error.as_ref().map(|error| for_authority(situation, node, error)));
    }
    let filters = Filters::find(situation);
    problems.extend(of_all_https(situation, &https, &filters));
    problems.extend(filters.problems(situation));
    problems.extend(published.iter().filter_map(|(port, failing)| of_resource(situation, *port, failing)));
    problems
}

/// Returns whether a recorded problem is only missing from the list because a node has no evidence.
pub(super) fn awaits_checks(situation: &Situation, recorded: &ClusterProblem) -> bool {
    if recorded.kind != ProblemKind::BlockedPort {
        return false;
    }
    let reach = situation.reach();
    let awaits = |id: NodeId| {
        let is_unknown = reach.of_node(id) == Some(Reach::NotChecked) && !reach.ports(id).is_empty();
        reach.is_restarting(id) || (recorded.id.ends_with(OF_HTTPS) && is_unknown)
    };
    let mut data_nodes = situation.state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
    match recorded.subject.object {
        Object::Node(id) => data_nodes.any(|node| node.id == id) && awaits(id),
        _ => data_nodes.any(|node| situation.responds(node.id) && awaits(node.id)),
    }
}

/// Returns the failure with the best evidence. Visitors use a floating address, if there is one.
fn best<'a, 'b>(failing: &'b [Failing<'a>]) -> Option<&'b Failing<'a>> {
    failing.iter().min_by_key(|one| (!one.failure.is_certain(), !one.is_floating, one.port.family()))
}

impl Failing<'_> {
    fn cause(&self, situation: &Situation) -> String {
        situation.reach().describe(self.port, &self.failure)
    }

    fn verb(&self) -> &'static str {
        if self.failure.is_certain() { "is blocked" } else { "seems to be blocked" }
    }

    /// Returns what else could explain a failure that is only a claim, as sentences after a space.
    fn doubt(&self, situation: &Situation) -> String {
        if self.failure.is_certain() {
            return String::new();
        }
        let state = &situation.state;
        let mut untrusted = self.failure.sites.keys().filter(|site| !state.trusts_checks_of(**site));
        let trust = untrusted.find_map(|site| state.sites().get(site)).map(|site| {
            format!(
                " Failures of this organisation move no address, unless you run `pangolinctl settings org {} --trust-checks true`.",
                site.org
            )
        });
        format!(
            " If it is open, the site's own network blocks it, and the first visit from the internet ends this warning.{}",
            trust.unwrap_or_default()
        )
    }

    fn problem(&self, situation: &Situation, purpose: &str, summary: String, remedy: &str) -> ClusterProblem {
        let texts = (summary, self.cause(situation), format!("{remedy}{}", self.doubt(situation)));
        let key = format!("{}:{purpose}", self.node.id);
        ClusterProblem::warning(ProblemKind::BlockedPort, key, self.node.subject(&situation.state), texts)
    }

    fn summary(&self, transports: &str, purpose: &str) -> String {
        let port = self.port.address.port();
        format!("port {port}{transports} ({purpose}) of {} {}", self.node.spec.name, self.verb())
    }
}

/// Returns the problems of HTTPS. If it fails in the same way at all nodes, the cause is in front of them, and is one problem.
fn of_all_https(
    situation: &Situation,
    faults: &BTreeMap<NodeId, HttpsFault<'_>>,
    filters: &Filters<'_>,
) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for (id, fault) in faults {
        problems.extend(
            of_https(situation, fault, &situation.name_of(*id))
                .or_else(|| of_waiting(situation, *id, filters)),
        );
    }
    let Some(first) = faults.values().next() else { return problems };
    let is_same = |fault: &HttpsFault<'_>| {
        fault.lost == first.lost && fault.failing.iter().any(|one| one.failure.is_certain())
    };
    if faults.len() == 1
        || !faults.values().all(is_same)
        || situation.reach().reach(PortUse::Https) != Reach::NotReached
    {
        return problems;
    }
    let Some(mut common) = of_https(situation, first, &situation.names_of(faults.keys().copied())) else {
        return problems;
    };
    common.id = format!("{}:all{OF_HTTPS}", ProblemKind::BlockedPort.as_str());
    common.subject = Subject::cluster();
    if let Some(worst) = problems.iter().max_by_key(|problem| problem.severity) {
        common.severity = worst.severity;
        common.fails.clone_from(&worst.fails);
    }
    // An earlier problem of one node has not ended.
    problems.retain(|problem| situation.state.problems().open.contains_key(&problem.id));
    problems.push(common);
    problems
}

/// Returns the problem of a withdrawn node at which visitors no longer fail. It continues the problem of the failure.
fn of_waiting(situation: &Situation, id: NodeId, filters: &Filters<'_>) -> Option<ClusterProblem> {
    let state = &situation.state;
    let node = state.nodes().get(&id)?;
    if !state.topology.has_withdrawal(id)
        || filters.explains_withdrawal(situation, id)
        || situation.reach().traefik_outage(id).is_some()
    {
        return None;
    }
    let mut ports = situation.seen.last(id)?.reach.ports.iter();
    let cause =
        if ports.any(|(port, evidence)| port.usage == PortUse::Https && evidence.failing_since().is_some()) {
            "its checks have failed, but nothing shows any more that visitors fail too"
        } else {
            "visitors could not reach it, but no check fails any more"
        };
    let texts = (
        format!("{} is still withdrawn, and waits for its return", node.spec.name),
        cause.to_owned(),
        format!(
            "No action is necessary. It returns when it is reached from outside, after a wait of {} s to {} min.",
            WITHDRAWAL_MIN.as_secs(),
            WITHDRAWAL_MAX.as_secs() / 60
        ),
    );
    Some(ClusterProblem::warning(
        ProblemKind::BlockedPort,
        format!("{id}{OF_HTTPS}"),
        node.subject(state),
        texts,
    ))
}

/// Returns the problem of a node that is not reached, or of its port for HTTPS. `name` names the nodes with this fault.
fn of_https(situation: &Situation, fault: &HttpsFault<'_>, name: &str) -> Option<ClusterProblem> {
    let HttpsFault { failing, lost } = fault;
    let reach = situation.reach();
    let first = failing.iter().find(|one| lost.contains(&one.port.family())).or_else(|| best(failing))?;
    let Failing { node, port, .. } = *first;
    let family = port.family();
    let (summary, repair) = if lost.is_empty() {
        let number = port.address.port();
        (format!("port {number}/tcp (https) of {name} {}", first.verb()), OPEN_THE_PORT.to_owned())
    } else {
        let has_ipv4 = node.spec.public_addresses.iter().any(|address| Family::of(*address) == Family::V4);
        // Many sites have no IPv6, so only an arrival shows that it still works.
        let has_other = match family {
            Family::V4 => !lost.contains(&Family::V6) && reach.is_reached(node.id, Family::V6),
            Family::V6 => has_ipv4,
        };
        let over = if has_other { format!(" over {family}") } else { String::new() };
        (
            format!("{name} can't be reached from the internet{over}"),
            format!(
                "Check the link, the addresses and the default route of {name}, and the network of its provider."
            ),
        )
    };
    let has_fixed_records = situation.has_fixed_records();
    let has_floating =
        |family| situation.state.published_floating().iter().any(|own| Family::of(*own) == family);
    let gets_visitors = failing.iter().filter(|one| one.failure.is_certain()).any(|one| {
        let family = one.port.family();
        reach.gets_visitors(node.id, family)
            || (has_fixed_records && !has_floating(family) && node.admin == AdminState::Active)
    });
    let is_alternative = |other: &Node| {
        other.id != node.id && other.in_service() && reach.https_failure(other.id, family).is_none()
    };
    let has_alternative = situation.state.nodes().values().any(is_alternative);
    let drain = RemedyAction::DrainNode { node: node.spec.name.to_string() };
    let mut advice = None;
    let remedy = if !first.failure.is_certain() || !has_alternative {
        repair
    } else if !gets_visitors {
        format!("{repair} Until then, visitors use the other nodes.")
    } else if has_floating(family) {
        repair
    } else if has_fixed_records {
        format!("{repair} Until then, remove the records with {} at your DNS provider.", port.address.ip())
    } else {
        advice = Some(Advice::new(
            format!("{repair} Until then, drain the node to remove it from DNS answers."),
            drain.clone(),
        ));
        format!("{repair} Until then, `{}` removes the node from DNS answers.", drain.command())
    };
    let mut problem =
        first.problem(situation, "https", summary, &remedy).with_advice(advice).critical_if(gets_visitors);
    if gets_visitors && reach.is_closed(PortUse::Https) {
        problem.fails = if lost.is_empty() {
            situation.resources_at(PortUse::Https)
        } else {
            public_resources(situation)
        };
    } else if reach.reach(PortUse::Https) == Reach::NotReached && !gets_visitors {
        problem.degrades = situation.resources_at(PortUse::Https);
    }
    Some(problem)
}

/// Returns the enabled resources that visitors use without the VPN.
pub(super) fn public_resources(situation: &Situation) -> Vec<ResourceId> {
    let state = &situation.state;
    let public =
        state.resources().values().filter(|resource| resource.enabled && !state.is_private(resource.id));
    public.map(|resource| resource.id).collect()
}

fn of_http(situation: &Situation, failing: &[Failing<'_>]) -> Option<ClusterProblem> {
    let first = best(failing)?;
    Some(first.problem(situation, "http", first.summary("/tcp", "http"), OPEN_THE_PORT))
}

fn of_dns(situation: &Situation, udp: &[Failing<'_>], tcp: &[Failing<'_>]) -> Option<ClusterProblem> {
    let (first, transports) = match (best(udp), best(tcp)) {
        (Some(udp), Some(tcp)) => (if tcp.failure.is_certain() { tcp } else { udp }, ""),
        (Some(udp), None) => (udp, "/udp"),
        // Resolvers rarely use TCP, so none would disprove the claim of a site whose line blocks it.
        (None, Some(tcp)) if tcp.failure.is_certain() => (tcp, "/tcp"),
        (None, _) => return None,
    };
    if needs_no_name_server(situation) {
        return None;
    }
    let Failing { node, .. } = first;
    let mut problem = first.problem(situation, "dns", first.summary(transports, "dns"), OPEN_THE_PORT);
    let reach = situation.reach();
    if reach.reach(PortUse::DnsOverUdp) == Reach::NotReached {
        let is_closed = reach.is_closed(PortUse::DnsOverUdp);
        let resources = only_answered_by_nodes(situation);
        problem = problem.critical_if(is_closed && !resources.is_empty());
        if is_closed {
            problem.fails = resources;
        } else {
            problem.degrades = resources;
        }
    } else if node.admin == AdminState::Active && first.failure.is_certain() {
        problem.remedy.push_str(" Until then, resolvers wait for it before they query another node.");
    }
    Some(problem)
}

/// Returns the enabled resources in zones that are delegated to the nodes, and have no secondaries.
fn only_answered_by_nodes(situation: &Situation) -> Vec<ResourceId> {
    let state = &situation.state;
    let answers = situation.seen.delegations(situation.now);
    let delegations = Delegations::new(state, &answers);
    let has_secondaries = |zone: &HostName| {
        let spec = state.get::<ZoneSpec>(&Key::Zone(zone.clone()));
        spec.is_some_and(|spec| !spec.secondaries.is_empty())
    };
    let zones: BTreeSet<_> =
        delegations.zones().filter(|zone| delegations.is_delegated(zone) && !has_secondaries(zone)).collect();
    let is_affected = |resource: &&Resource| {
        resource.enabled && delegations.zone_of(&resource.host).is_some_and(|zone| zones.contains(zone))
    };
    state.resources().values().filter(is_affected).map(|resource| resource.id).collect()
}

/// Returns one problem for the port of a resource, whatever the number of nodes.
fn of_resource(situation: &Situation, port: u16, failing: &[Failing<'_>]) -> Option<ClusterProblem> {
    let state = &situation.state;
    let first = best(failing)?;
    let (id, ..) = state.open_ports().find(|(_, kind, _)| *kind == PortKind::Tcp(port))?;
    let resource = state.resources().get(&id)?;
    let nodes: BTreeSet<NodeId> = failing.iter().map(|one| one.node.id).collect();
    let texts = (
        format!("port {port}/tcp ({}) of {} {}", resource.host, situation.names_of(nodes), first.verb()),
        first.cause(situation),
        format!("{OPEN_THE_PORT}{}", first.doubt(situation)),
    );
    let key = format!("{port}{OF_RESOURCE}");
    let mut problem = ClusterProblem::warning(ProblemKind::BlockedPort, key, Subject::cluster(), texts);
    let is_closed = situation.reach().is_closed(PortUse::Published(port));
    problem.affect(id, is_closed);
    Some(problem.critical_if(is_closed))
}

fn for_authority(situation: &Situation, node: &Node, error: &str) -> ClusterProblem {
    let texts = (
        format!("port 443/tcp (https) of {} seems to be blocked", node.spec.name),
        format!("the certificate authority has reached port 80, but not port 443: {error}"),
        format!("{OPEN_THE_PORT} The first visit from the internet ends this warning."),
    );
    let key = format!("{}{BY_AUTHORITY}", node.id);
    ClusterProblem::warning(ProblemKind::BlockedPort, key, node.subject(&situation.state), texts)
}

fn of_http3(situation: &Situation, node: &Node, address: SocketAddr) -> ClusterProblem {
    let texts = (
        format!("port {}/udp (HTTP/3) of {} is blocked", address.port(), node.spec.name),
        format!("no other node gets a response from {address}, so visitors probably use TCP"),
        "Open the port in the firewalls of the host, its router and its provider, or remove `edge.http3`."
            .to_owned(),
    );
    let key = format!("{}:{address}/udp", node.id);
    ClusterProblem::warning(ProblemKind::BlockedPort, key, node.subject(&situation.state), texts)
}
