//! Zones that are not delegated, and parent zones that differ from the nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{Situation, dns_providers::explains_records};
use crate::{
    decide::delegation::{Comparison, DelegationState, Delegations, address_record},
    model::{
        decision::Subject,
        delegation::ParentAnswer,
        problems::{ClusterProblem, OrgTexts, ProblemKind, Severity},
    },
    state::{Connection, changes::Record as _},
    values::{CollectMap, HostName, NodeId, list_in_words},
};

/// Most zones that one remark names.
const ZONES_NAMED: usize = 5;
/// Most records that the remedy for nodes that are down lists.
const RECORDS_NAMED: usize = 12;
/// Ends the ID of the problem of a zone whose records lead to nodes that are down.
pub(super) const LOST: &str = ":lost";
/// What an organisation can do about nodes that don't respond.
const START_FOR_ORG: &str = "Ask an administrator of the cluster to start them.";

pub(super) fn zones(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let answers = situation.seen.delegations(situation.now);
    if answers.is_empty() {
        return Vec::new();
    }
    let delegations = Delegations::new(state, &answers);
    let mut problems: BTreeMap<&HostName, ClusterProblem> = delegations
        .zones()
        .filter_map(|zone| Some((zone, problem(situation, &delegations, zone)?)))
        .collect_map();
    if problems.is_empty() {
        return Vec::new();
    }
    for domain in state.domains().values() {
        if let Some(problem) = problems.get_mut(&domain.name) {
            problem.subject = domain.subject(state);
        }
    }
    let down = addresses_of_lost_nodes(situation);
    for resource in state.resources().values().filter(|resource| resource.enabled) {
        for host in resource.names() {
            let zone = delegations.zones_needed(host).into_iter().find(|zone| problems.contains_key(zone));
            let Some(zone) = zone else { continue };
            let Some(problem) = problems.get_mut(zone) else { continue };
            if !problem.id.ends_with(LOST) {
                let fails = problem.severity == Severity::Critical;
                problem.affect(resource.id, fails);
                continue;
            }
            // Each name can have other records.
            match delegations.addresses_of(zone, host).filter(|addresses| !addresses.is_empty()) {
                Some(addresses) if !addresses.iter().any(|address| down.contains_key(address)) => {}
                Some(addresses) => {
                    problem.affect(resource.id, addresses.iter().all(|address| down.contains_key(address)));
                }
                None => problem.affect(resource.id, false),
            }
        }
    }
    problems.into_values().collect()
}

fn problem(situation: &Situation, delegations: &Delegations<'_>, zone: &HostName) -> Option<ClusterProblem> {
    let Comparison { state, cause, add, remove } = delegations.compare(zone);
    if state != DelegationState::Missing
        && !delegations.is_delegated(zone)
        && explains_records(situation, zone)
    {
        return None;
    }
    let wrong = std::iter::once(zone.clone()).chain(zone.wildcard()).any(|name| {
        situation.seen.delegation(&name, situation.now).is_some_and(|seen| !seen.addresses().is_empty())
    });
    // The status of certificates finds a missing delegation by the name of the zone.
    let (key, summary) = match state {
        DelegationState::Missing if wrong => (zone.to_string(), format!("{zone} points to other hosts")),
        DelegationState::Missing => (zone.to_string(), format!("{zone} has no DNS records for the nodes")),
        DelegationState::Differs => {
            (format!("{zone}:records"), format!("your DNS provider has outdated records for {zone}"))
        }
        DelegationState::Direct => return lost_addresses(situation, delegations, zone),
        DelegationState::Unknown | DelegationState::Correct => return None,
    };
    if let Some(lost) =
        lost_addresses(situation, delegations, zone).filter(|lost| lost.severity == Severity::Critical)
    {
        return Some(lost);
    }
    let changes = [("add", add), ("remove", remove)].into_iter().filter(|(_, records)| !records.is_empty());
    let changes: Vec<String> =
        changes.map(|(verb, records)| format!("{verb} {}", quoted(&records))).collect();
    let mut remedy = format!("At your DNS provider or registrar, {}.", changes.join(", and "));
    let is_missing = state == DelegationState::Missing;
    if is_missing {
        remedy = format!(
            "At your DNS provider, {} {}. Or delegate the zone. {remedy}",
            if wrong { "replace the records that lead to another host with" } else { "add" },
            quoted(&delegations.address_records(zone))
        );
    }
    if is_missing && let Some(aliases) = delegations.alias_records(zone) {
        remedy = format!("{remedy} Or instead, only for the name itself, add {}.", quoted(&aliases));
    }
    if is_missing {
        remedy.push_str(
            " If the records exist, the nodes might query an internal DNS server instead: set `dns.resolvers` to public \
             resolvers.",
        );
    } else if delegations.uses_addresses(zone) {
        remedy = format!("{remedy} Do the same for other names below {zone} that have their own records.");
    }
    if let Some(paused) = situation.state.provider_above(zone).filter(Connection::is_paused)
        && !delegations.is_delegated(zone)
    {
        remedy = format!(
            "Don't change the records yourself. If this cluster is to serve {}, run `pangolinctl resume`, which writes them.",
            paused.zone
        );
    }
    let lost = only_lost_servers(situation, zone).filter(|_| !is_missing);
    let (texts, org_texts) = match &lost {
        Some(names) => {
            let cause = "your DNS provider points only to nodes that don't respond";
            let org_remedy = situation.unless_cut_off_for_org(format!("{START_FOR_ORG} {remedy}"));
            let remedy = situation.unless_cut_off(format!("Start {names}. {remedy}"));
            (
                (format!("resolvers don't find {zone}"), format!("{cause}: {names}"), remedy),
                OrgTexts { remedy: Some(org_remedy), ..OrgTexts::with_cause(cause) },
            )
        }
        // The owner of a domain can't correct its records without their values, so the remedy is the same.
        None if is_missing => (
            (summary, cause, remedy),
            OrgTexts::with_cause("no record at your DNS provider leads to the nodes"),
        ),
        None => ((summary, cause, remedy), OrgTexts::with_cause("they differ from the current nodes")),
    };
    let problem = ClusterProblem::warning(ProblemKind::Delegation, key, Subject::cluster(), texts)
        .with_org_texts(org_texts);
    Some(problem.critical_if(is_missing || lost.is_some()))
}

/// Returns the public addresses of the nodes that don't respond.
fn addresses_of_lost_nodes(situation: &Situation) -> BTreeMap<IpAddr, NodeId> {
    let down = situation.state.nodes().values().filter(|node| !situation.responds(node.id));
    down.flat_map(|node| node.spec.public_addresses.iter().map(|address| (*address, node.id))).collect_map()
}

/// Returns the problem of a zone whose address records lead to nodes that are down.
fn lost_addresses(
    situation: &Situation,
    delegations: &Delegations<'_>,
    zone: &HostName,
) -> Option<ClusterProblem> {
    let owners = addresses_of_lost_nodes(situation);
    if owners.is_empty() {
        return None;
    }
    let mut lost = BTreeSet::new();
    let mut remove = Vec::new();
    let mut is_unreachable = false;
    for (name, addresses) in delegations.all_direct_records(zone) {
        is_unreachable |= addresses.iter().all(|address| owners.contains_key(address));
        for (address, node) in addresses.iter().filter_map(|address| owners.get_key_value(address)) {
            lost.insert(*node);
            remove.push(address_record(&name, *address));
        }
    }
    let names = (!lost.is_empty()).then(|| situation.names_of(lost))?;
    let more = match remove.len().saturating_sub(RECORDS_NAMED) {
        0 => String::new(),
        count => format!(", and {count} more records of other names with the same addresses"),
    };
    remove.truncate(RECORDS_NAMED);
    let add = if is_unreachable { ", and add the addresses of the other nodes" } else { "" };
    let removal = format!("Or, at your DNS provider, remove {}{more}{add}.", quoted(&remove));
    let org_texts = OrgTexts {
        summary: Some(format!("DNS still sends visitors of {zone} to nodes that don't respond")),
        cause: None,
        remedy: Some(situation.unless_cut_off_for_org(format!("{START_FOR_ORG} {removal}"))),
    };
    let texts = (
        format!("DNS still sends visitors of {zone} to {names}"),
        match situation.state.provider_above(zone) {
            Some(_) => {
                "the cluster has not removed nodes that don't respond: see `pangolinctl dns provider list`"
                    .to_owned()
            }
            None => format!(
                "{zone} is not delegated, so the cluster can't remove nodes that don't respond from its records"
            ),
        },
        situation.unless_cut_off(format!("Start {names}. {removal}")),
    );
    let problem =
        ClusterProblem::warning(ProblemKind::Delegation, format!("{zone}{LOST}"), Subject::cluster(), texts);
    Some(problem.with_org_texts(org_texts).critical_if(is_unreachable))
}

/// Returns what failover loses in the zones that use address records. One node has no failover.
#[must_use]
pub fn failover_note(situation: &Situation) -> Option<String> {
    let answers = situation.seen.delegations(situation.now);
    let delegations = Delegations::new(&situation.state, &answers);
    let direct = delegations.zones().filter(|zone| {
        delegations.uses_addresses(zone)
            && !situation
                .state
                .provider_above(zone)
                .is_some_and(|one| one.has_failover() || one.webhook_warning().is_some())
    });
    let zones: Vec<String> = direct.take(ZONES_NAMED).map(ToString::to_string).collect();
    // With a floating address, the problem of the zone names the records to enter.
    (delegations.name_servers().len() > 1 && situation.state.topology.floating_addresses().next().is_none() && !zones.is_empty()).then(|| {
        format!(
            "failover needs a person: without a delegation of {}, the address of a failed or drained node stays in DNS until \
             you remove it. Some visitors then wait for minutes, and certificate orders can fail. Run `pangolinctl dns provider \
             connect`, or delegate the zone with the records of `pangolinctl dns check`",
            list_in_words(&zones)
        )
    })
}

/// Returns whether resolvers don't query the nodes, because all zones lead to them with other records.
pub(super) fn needs_no_name_server(situation: &Situation) -> bool {
    let answers = situation.seen.delegations(situation.now);
    let delegations = Delegations::new(&situation.state, &answers);
    let is_elsewhere = |zone| delegations.lacks_challenge(zone) && !delegations.is_delegated(zone);
    !answers.is_empty() && delegations.zones().all(is_elsewhere)
}

/// Returns the names of the nodes to which the parent delegates a zone, if it has no other servers and none of them responds.
fn only_lost_servers(situation: &Situation, zone: &HostName) -> Option<String> {
    let ParentAnswer::Servers(servers) = &situation.seen.delegation(zone, situation.now)?.found else {
        return None;
    };
    let lost_node = |address| {
        let mut nodes = situation.state.nodes().values();
        nodes
            .find(|node| node.spec.public_addresses.contains(address))
            .map(|node| node.id)
            .filter(|id| !situation.responds(*id))
    };
    let lost: BTreeSet<_> = servers.values().flatten().map(lost_node).collect::<Option<_>>()?;
    (!lost.is_empty() && servers.values().all(|addresses| !addresses.is_empty()))
        .then(|| situation.names_of(lost))
}

/// Returns records as a part of a sentence.
pub(super) fn quoted(records: &[String]) -> String {
    list_in_words(&records.iter().map(|record| format!("`{record}`")).collect::<Vec<_>>())
}
