//! Floating addresses that don't work, or could not move.

use std::net::IpAddr;

use super::{Situation, ports::public_resources};
use crate::{
    decide::{floating::FloatingView, reach::PortVerdict},
    model::{
        decision::Subject,
        problems::{ClusterProblem, Page, ProblemKind, Remedy},
        reach::{Family, PortUse, PublicPort},
    },
    values::NodeId,
};

impl Situation {
    /// Returns the floating addresses with the reports about them.
    pub fn floating(&self) -> impl Iterator<Item = FloatingView<'_>> {
        FloatingView::all(&self.state, &self.seen, self.now)
    }

    /// Returns why an address does not lead to its holder. `None`: it does, or it is about to.
    #[must_use]
    pub fn floating_failure(&self, view: &FloatingView<'_>) -> Option<String> {
        let holder = view.known.holder?;
        let name = self.name_of(holder);
        if !self.responds(holder) {
            let why = match self.has_majority() {
                true if view.candidates().chain(view.reserves()).any(|id| id != holder) => return None,
                true => "no other node can take it over",
                false => "it can't move without a majority",
            };
            return Some(format!("its holder {name} does not respond, and {why}"));
        }
        let reach = self.reach();
        let is_meant = |port: &PublicPort| port.usage == PortUse::Https && port.address.ip() == view.address;
        let verdict =
            reach.ports(holder).into_iter().find(is_meant).map(|port| (port, reach.judge(holder, port)));
        // A provider whose API fails still routes the address.
        if matches!(verdict, Some((_, PortVerdict::Outside))) {
            return None;
        }
        let report = view.report(holder)?;
        let own = report.failure.as_ref().or(report.obstacle.as_ref());
        if let Some(reason) = own.filter(|_| !view.is_in_effect()) {
            return Some(format!("{name}: {reason}"));
        }
        let (port, verdict) = verdict?;
        let failure = verdict.failure().filter(|failure| failure.is_confirmed)?;
        Some(format!("{name} holds it, but {}", reach.describe(port, &failure)))
    }

    /// Returns the other host that claims an address, in words.
    fn foreign_host(&self, view: &FloatingView<'_>) -> Option<String> {
        let (_, report) = self.reports().find(|(id, _)| Some(*id) == view.known.holder)?;
        Some(match report.floating_claims.get(&view.address)? {
            Some(mac) => {
                format!("the host with the MAC address {}", mac.map(|byte| format!("{byte:02x}")).join(":"))
            }
            None => "another host".to_owned(),
        })
    }

    /// Returns what prevents the nodes in service from holding an address, or from reaching it during its test.
    #[must_use]
    pub fn floating_obstacles(&self, view: &FloatingView<'_>) -> Vec<(NodeId, String)> {
        let reason =
            |node: NodeId| Some((node, view.obstacle(node).or_else(|| view.report(node)?.failure.clone())?));
        view.serving_nodes().filter_map(|node| reason(node.id)).collect()
    }
}

pub(super) fn problems(situation: &Situation) -> Vec<ClusterProblem> {
    let problem = |view: FloatingView<'_>| {
        let address = view.address;
        let new = |texts| ClusterProblem::warning(ProblemKind::Floating, address, Subject::cluster(), texts);
        if situation.state.is_floating_paused(view.known) {
            let cause = "it is paused, because this cluster was restored, and its original might still use the address";
            let text = "Resume it if the original no longer runs.";
            let summary = format!("no node holds the floating address {address}");
            return Some(new((summary, cause.to_owned(), text.to_owned())).with_remedies([
                Remedy::new(
                    "resume the address",
                    format!("floating resume {address}"),
                    Page::ResumeFloating { address },
                ),
                Remedy::new("resume all that is paused", "resume", Page::ResumeEverything),
            ]));
        }
        let failure = |summary, cause| {
            let show = Remedy::new("see the result", "floating list", Page::Nodes);
            new((summary, cause, "Correct the cause.".to_owned())).with_remedies([show])
        };
        let is_published = view.known.tested.is_none();
        if let Some(host) = situation.foreign_host(&view) {
            let mut problem = new((
                format!("another host claims the floating address {address}"),
                format!("{host} responds for it, so some visitors are sent there"),
                "Remove the address from that host, for example from keepalived or from the range of a DHCP server.".to_owned(),
            ));
            if is_published {
                problem.degrades = public_resources(situation);
            }
            return Some(problem.critical_if(is_published));
        }
        // The problem of a node that is not reached also explains why it can't have this address.
        let has_own_problem = |node| situation.reach().https_failure(node, Family::of(address)).is_some();
        if let Some(cause) = situation.floating_failure(&view).filter(|_| is_published) {
            if view.is_in_effect() && view.known.holder.is_some_and(has_own_problem) {
                return None;
            }
            let mut problem = failure(format!("the floating address {address} does not work"), cause);
            add_effects(situation, address, &mut problem);
            return Some(problem.critical_if(true));
        }
        let mut obstacles = situation.floating_obstacles(&view).into_iter();
        let (node, reason) =
            obstacles.find(|(node, _)| !is_published || view.disadvantage(*node).is_none())?;
        let name = situation.name_of(node);
        let summary = match is_published {
            true if Some(node) == view.known.holder => {
                format!("{name} can't check the floating address {address}")
            }
            true => format!("the floating address {address} can't move to {name}"),
            false => format!("the floating address {address} fails its test at {name}"),
        };
        Some(failure(summary, reason))
    };
    situation.floating().filter_map(problem).collect()
}

/// Adds the applications whose visitors use an address that does not work. They fail if no other floating address is left.
fn add_effects(situation: &Situation, address: IpAddr, problem: &mut ClusterProblem) {
    let state = &situation.state;
    let published = state.published_floating();
    // The cluster's own DNS replaces an address whose holder is down.
    let is_used = state.answered_floating().contains(&address) || situation.has_fixed_records();
    if !is_used || !published.contains(&address) {
        return;
    }
    let works = |view: FloatingView<'_>| {
        published.contains(&view.address) && situation.floating_failure(&view).is_none()
    };
    let has_ipv4 = state.topology.all_public_addresses().any(|own| own.is_ipv4());
    let is_needed = |view: &FloatingView<'_>| view.address.is_ipv4() == has_ipv4;
    if address.is_ipv4() == has_ipv4 && !situation.floating().filter(is_needed).any(works) {
        problem.fails = public_resources(situation);
    } else {
        problem.degrades = public_resources(situation);
    }
}

/// Returns a note if only one family has a floating address. Browsers prefer IPv6, so its visitors would still wait for a lost node.
#[must_use]
pub fn floating_note(situation: &Situation) -> Option<String> {
    let floating = situation.state.published_floating();
    let is_ipv4 = floating.first()?.is_ipv4();
    let has_other = |address: &IpAddr| address.is_ipv4() != is_ipv4;
    let mut of_nodes = situation.state.nodes().values().flat_map(|node| &node.spec.public_addresses);
    (!floating.iter().any(has_other) && of_nodes.any(has_other)).then(|| {
        let family = if is_ipv4 { "IPv6" } else { "IPv4" };
        format!("there is no floating address for {family}, so its visitors still use the addresses of the nodes, and wait for a lost one")
    })
}
