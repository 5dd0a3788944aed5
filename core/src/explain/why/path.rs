//! The path of a request to an application, with a verdict for each step.
//!
//! A step fails only because of a problem or an observation, and works only if something has checked it.

use std::collections::BTreeSet;

use super::{DnsFinding, deadlines};
use crate::{
    access::summary::{AccessSummary, Work},
    decide::{
        certificates::{is_fallback, served_certificate, uses_certificate},
        delegation::{DelegationState, Delegations},
        reach::{Reach, ReachView, uses_of},
    },
    explain::problems::{Situation, complete_failure, prevents_certificate, refusal_id},
    model::{
        Object,
        problems::{ClusterProblem, ProblemKind},
        reach::PortUse,
        record::{Method, Resource, Site, Target},
    },
    state::{ClusterState, url},
    values::{HostName, list_in_words},
};

/// Most sites or targets that a step names.
const NAMES_MAX: usize = 3;

/// A step on the path of a request, in its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Stage {
    Dns,
    Certificate,
    Node,
    Access,
    Tunnel,
    Application,
}

/// Whether a request passes a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StageVerdict {
    /// It passes.
    Works,
    /// It passes, but something needs attention.
    Warning,
    /// It does not pass, at least for some paths or ports.
    Fails,
    /// Nothing has checked it.
    NotChecked,
    /// Requests to this application don't have this step.
    NotUsed,
}

/// A step with its verdict.
#[derive(Clone, Debug)]
pub struct PathStep<'a> {
    /// The step.
    pub stage: Stage,
    /// Whether a request passes it.
    pub verdict: StageVerdict,
    /// What was found, without a full stop.
    pub summary: String,
    /// The problem from which verdict and summary follow.
    pub problem: Option<&'a ClusterProblem>,
}

/// What is known about the targets, apart from their problems.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetEvidence {
    /// One has responded recently.
    Responded,
    /// The same, but its last probe has needed this long.
    Slow(std::time::Duration),
    /// A probe has not ended yet.
    Waiting,
    /// They can't be probed.
    Unknown,
    /// They were not probed, because visitors get the maintenance page for this period.
    Maintenance(String),
}

/// Everything from which the verdicts follow.
#[derive(Clone, Debug)]
pub struct PathEvidence<'a> {
    /// The state and the reports.
    pub situation: &'a Situation,
    /// The requested name. For a wildcard, it can differ from that of the resource.
    pub name: &'a HostName,
    /// The application.
    pub resource: &'a Resource,
    /// The problems that affect it, the decisive one first.
    pub problems: &'a [&'a ClusterProblem],
    /// What is known about its targets.
    pub targets: TargetEvidence,
    /// What a lookup of the name has just found. Without it, the answers of the leader's watch count.
    pub dns: Option<&'a DnsFinding>,
    /// Whether the reader can know the names of nodes.
    pub names_nodes: bool,
}

type Finding = (StageVerdict, String);

/// Returns all steps in their order.
#[must_use]
pub fn request_path<'a>(evidence: &PathEvidence<'a>) -> Vec<PathStep<'a>> {
    use Stage::{Access, Application, Certificate, Dns, Node, Tunnel};
    let answers = evidence.situation.seen.delegations(evidence.situation.now);
    let delegations = Delegations::new(&evidence.situation.state, &answers);
    let lacks_record = delegations.leads_elsewhere(evidence.name);
    let is_network = evidence.state().network_of(evidence.resource.id).is_some();
    let mut steps: Vec<PathStep<'a>> = Vec::new();
    for stage in [Dns, Certificate, Node, Access, Tunnel, Application] {
        let problem =
            evidence.problems.iter().copied().find(|problem| stage_of(problem, lacks_record) == stage);
        let lookup_fails =
            stage == Dns && evidence.dns.is_some_and(|found| found.verdict == StageVerdict::Fails);
        // A lesser problem of the zone does not explain why this name fails.
        let problem = problem.filter(|problem| {
            !lookup_fails || prevents_certificate(problem) || problem.fails.contains(&evidence.resource.id)
        });
        let (verdict, summary) = match (problem, stage) {
            (_, Application) if !evidence.resource.enabled => {
                (StageVerdict::Fails, "it is disabled: to serve visitors again, enable it".to_owned())
            }
            _ if !evidence.resource.enabled => (StageVerdict::NotChecked, String::new()),
            (Some(problem), Dns) if prevents_certificate(problem) => {
                (StageVerdict::Fails, format!("no DNS record of {} points to the nodes", evidence.name))
            }
            (Some(problem), Application) if problem.summary == complete_failure(evidence.resource) => {
                (StageVerdict::Fails, "no target works".to_owned())
            }
            (Some(problem), Application) if problem.id == refusal_id(evidence.resource.id) => {
                (StageVerdict::Fails, "it responds, but refuses its visitors".to_owned())
            }
            (Some(problem), _) if problem.fails.contains(&evidence.resource.id) => {
                (StageVerdict::Fails, problem.summary.clone())
            }
            (Some(problem), _) => (StageVerdict::Warning, problem.summary.clone()),
            (None, Dns) if is_network => {
                (StageVerdict::NotUsed, "the gateways of the VPN answer for its names".to_owned())
            }
            (None, Certificate) if is_network => (
                StageVerdict::NotUsed,
                "the nodes forward its connections without decrypting them".to_owned(),
            ),
            (None, Application) if is_network => {
                (StageVerdict::NotChecked, "the cluster does not probe the hosts of a network".to_owned())
            }
            (None, Dns) => evidence.with_name_servers(evidence.dns(&delegations), &delegations),
            (None, Certificate) => evidence.certificate(),
            (None, Node) => evidence.nodes(),
            (None, Access) => evidence.access(),
            (None, Tunnel) => evidence.tunnels(),
            (None, Application) => evidence.application(
                steps.iter().any(|step| step.stage == Tunnel && step.verdict == StageVerdict::Fails),
            ),
        };
        steps.push(PathStep { stage, verdict, summary, problem });
    }
    steps
}

/// `lacks_record`: public DNS does not lead the name to the nodes.
fn stage_of(problem: &ClusterProblem, lacks_record: bool) -> Stage {
    match problem.kind {
        // Records that only an order needs don't affect the answers for the name.
        _ if prevents_certificate(problem) && !lacks_record => Stage::Certificate,
        _ if problem.is_blocked_dns() => Stage::Dns,
        ProblemKind::Delegation | ProblemKind::DnsProvider => Stage::Dns,
        ProblemKind::Certificate => Stage::Certificate,
        // The connector does not carry a network.
        ProblemKind::Vpn if matches!(problem.subject.object, Object::Resource(_)) => Stage::Tunnel,
        ProblemKind::Rule
        | ProblemKind::Vpn
        | ProblemKind::CrowdSec
        | ProblemKind::BlockList
        | ProblemKind::Provider
        | ProblemKind::Mail
        | ProblemKind::Oidc => Stage::Access,
        ProblemKind::Site | ProblemKind::Spare | ProblemKind::Version | ProblemKind::TunnelFirewall => {
            Stage::Tunnel
        }
        ProblemKind::Capacity if matches!(problem.subject.object, Object::Site(_)) => Stage::Tunnel,
        ProblemKind::Application | ProblemKind::MissingTarget | ProblemKind::Blueprint => Stage::Application,
        _ => Stage::Node,
    }
}

/// Returns the finding about a step that works as far as the nodes can tell. `None`: its ports can't be checked.
fn with_reach(summary: String, view: ReachView<'_>, uses: &[PortUse]) -> Finding {
    match uses.iter().map(|usage| view.reach(*usage)).min() {
        Some(Reach::Outside) => {
            (StageVerdict::Works, format!("{summary}; {}", view.describe_arrival(view.oldest_arrival(uses))))
        }
        Some(Reach::ByNodes) => (StageVerdict::NotChecked, format!("{summary}; reached only by nodes")),
        Some(Reach::NotChecked) => (StageVerdict::NotChecked, format!("{summary}; not checked from outside")),
        Some(Reach::NotReached) => (StageVerdict::Warning, format!("{summary}; not reached from outside")),
        None => (StageVerdict::Works, summary),
    }
}

fn first_names(names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<String> = names.collect();
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    names.extend((more > 0).then(|| format!("{more} more")));
    list_in_words(&names)
}

impl PathEvidence<'_> {
    fn state(&self) -> &ClusterState {
        &self.situation.state
    }

    /// Returns the targets that get requests, each with its site.
    fn used_targets(&self) -> impl Iterator<Item = (&Target, &Site)> {
        let targets = self.state().targets_of(self.resource.id).filter(|target| target.enabled);
        targets.filter_map(|target| {
            Some((target, self.state().sites().get(&target.site).filter(|site| site.enabled)?))
        })
    }

    fn dns(&self, delegations: &Delegations<'_>) -> Finding {
        if let Some(found) = self.dns {
            return (found.verdict, found.summary.clone());
        }
        let name = self.name;
        let zone = delegations.zone_of(name);
        let is_delegated = |zone: &&HostName| {
            delegations.is_delegated(zone) && delegations.compare(zone).state != DelegationState::Missing
        };
        match zone.filter(is_delegated) {
            Some(zone) => (StageVerdict::Works, format!("{zone} is delegated to the nodes")),
            None if delegations.leads_to_nodes(name).is_some() => {
                (StageVerdict::Works, "the records at your DNS provider point to the nodes".to_owned())
            }
            None if delegations.reaches_cluster(name).is_some() => {
                (StageVerdict::Works, "the name points to a proxy, which reaches the nodes".to_owned())
            }
            None if delegations.leads_elsewhere(name) && !self.names_nodes => {
                (StageVerdict::Warning, "public DNS does not point to the nodes".to_owned())
            }
            None if delegations.leads_elsewhere(name) => {
                let records = list_in_words(&delegations.records_for(name));
                (
                    StageVerdict::Warning,
                    format!("public DNS does not point to the nodes: add {records} at your provider"),
                )
            }
            // A record of its own would hide a wildcard.
            None => {
                let check =
                    zone.map(|zone| format!(": `pangolinctl dns check {zone}` does")).unwrap_or_default();
                (
                    StageVerdict::NotChecked,
                    format!("the cluster has not looked up this name in public DNS{check}"),
                )
            }
        }
    }

    fn certificate(&self) -> Finding {
        let state = self.state();
        if !uses_certificate(state, self.resource) {
            return (
                StageVerdict::NotUsed,
                "the nodes forward its connections without decrypting them".to_owned(),
            );
        }
        let Some(certificate) = served_certificate(state, self.name) else {
            return (StageVerdict::Warning, "the leader is about to get the first certificate".to_owned());
        };
        let until = certificate.not_after;
        let issuance = state.issuance();
        match issuance.sources.contains_key(&certificate.id) {
            _ if until <= self.situation.clock => {
                (StageVerdict::Fails, format!("the certificate expired at {until}"))
            }
            true => (StageVerdict::Works, format!("valid until {until}")),
            false if issuance.issuers.is_empty() && !is_fallback(state, &certificate.names) => (
                StageVerdict::Works,
                "issued by the cluster, so browsers must trust its internal issuer".to_owned(),
            ),
            false => (
                StageVerdict::Warning,
                "visitors get an internal certificate until a public one is issued".to_owned(),
            ),
        }
    }

    fn nodes(&self) -> Finding {
        let reports = self.situation.reports().filter(|(_, report)| report.serving == Some(true));
        let is_in_service = |id: &_| self.state().nodes().get(id).is_some_and(|node| node.in_service());
        let serving: Vec<_> = reports.map(|(id, _)| id).filter(is_in_service).collect();
        let accept = match serving.len() {
            0 => {
                return (
                    StageVerdict::NotChecked,
                    "no node in service has reported that it accepts visitors".to_owned(),
                );
            }
            _ if !self.names_nodes => "the cluster accepts visitors".to_owned(),
            1 => format!("{} accepts visitors", self.situation.names_of(serving)),
            _ => format!("{} accept visitors", self.situation.names_of(serving)),
        };
        let view = self.situation.reach();
        if !view.has_outside() {
            return (StageVerdict::Works, accept);
        }
        with_reach(accept, view, &uses_of(self.state(), self.resource))
    }

    /// Adds whether resolvers reach the nodes to the finding about a delegated name.
    fn with_name_servers(&self, (verdict, summary): Finding, delegations: &Delegations<'_>) -> Finding {
        let view = self.situation.reach();
        let is_delegated = delegations.zone_of(self.name).is_some_and(|zone| delegations.is_delegated(zone));
        if verdict != StageVerdict::Works || !is_delegated || !view.has_outside() {
            return (verdict, summary);
        }
        // Nodes test only TCP.
        let usage = match view.reach(PortUse::DnsOverUdp) {
            Reach::NotChecked => PortUse::DnsOverTcp,
            _ => PortUse::DnsOverUdp,
        };
        with_reach(summary, view, &[usage])
    }

    fn access(&self) -> Finding {
        let summary = AccessSummary::of(self.state(), self.resource, &mut Work::for_resource());
        let is_denied = summary.web.as_ref().is_some_and(|web| web.denies_all);
        let pending = deadlines::of_resource(self.state(), self.resource);
        let note = pending.first().map(|next| format!("; {}", deadlines::describe(next))).unwrap_or_default();
        (
            if is_denied { StageVerdict::Warning } else { StageVerdict::Works },
            format!("who can get in: {summary}{note}"),
        )
    }

    fn tunnels(&self) -> Finding {
        let mut ids: BTreeSet<_> = self.used_targets().map(|(_, site)| site.id).collect();
        ids.extend(self.state().network_of(self.resource.id).map(|network| network.site_id));
        let remote = ids.iter().filter(|id| self.state().local_nodes(**id).is_none());
        let sites: Vec<&Site> = remote.filter_map(|id| self.state().sites().get(id)).collect();
        let has_tunnel = |site: &&Site| {
            self.situation
                .reports()
                .any(|(_, report)| report.tunnels.get(&site.id).is_some_and(|seen| seen.alive))
        };
        let names = first_names(sites.iter().map(|site| format!("{}/{}", site.org, site.nice_id)));
        match sites.len() {
            0 if ids.is_empty() => (StageVerdict::NotUsed, "no target gets requests".to_owned()),
            0 => (StageVerdict::NotUsed, "the nodes reach the targets directly".to_owned()),
            _ if !sites.iter().all(has_tunnel) => {
                (StageVerdict::NotChecked, format!("this node has no report about each tunnel to {names}"))
            }
            1 => (StageVerdict::Works, format!("site {names} is connected")),
            _ => (StageVerdict::Works, format!("the sites {names} are connected")),
        }
    }

    fn application(&self, lacks_tunnel: bool) -> Finding {
        let count = self.used_targets().count();
        let names = first_names(self.used_targets().map(|(target, _)| url(target)));
        match &self.targets {
            TargetEvidence::Maintenance(period) => {
                (StageVerdict::Warning, format!("visitors get the maintenance page {period}"))
            }
            _ if count == 0 => (StageVerdict::NotUsed, "requests are only redirected".to_owned()),
            _ if lacks_tunnel => (StageVerdict::NotChecked, "this needs the tunnel".to_owned()),
            TargetEvidence::Responded if count == 1 => (StageVerdict::Works, format!("{names} responds")),
            TargetEvidence::Responded => {
                (StageVerdict::Works, format!("at least one of {names} responds, and none has failed"))
            }
            TargetEvidence::Slow(time) => {
                (StageVerdict::Works, format!("the last response of {names} has needed {} s", time.as_secs()))
            }
            TargetEvidence::Waiting => {
                (StageVerdict::Warning, "a target has not responded yet: it is slow, or fails".to_owned())
            }
            TargetEvidence::Unknown
                if self.used_targets().all(|(target, _)| target.method == Method::Udp) =>
            {
                (StageVerdict::NotChecked, "the cluster can't test targets that use UDP".to_owned())
            }
            TargetEvidence::Unknown => (
                StageVerdict::NotChecked,
                "its targets have no open port, or can't be tried from this node".to_owned(),
            ),
        }
    }
}
