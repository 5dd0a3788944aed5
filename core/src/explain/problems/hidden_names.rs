//! Records of operators that lead visitors of a published name to another host.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use super::{Situation, delegation::quoted};
use crate::{
    decide::{
        certificates::published_names,
        delegation::{DelegationState, Delegations, own_addresses},
    },
    model::{
        decision::Subject,
        problems::{ClusterProblem, OrgTexts, ProblemKind, Texts},
        record::{RecordData, RecordKind, Resource},
    },
    state::{ClusterState, changes::Record as _, zones::served_below},
    values::{HostName, listed},
};

/// The types of records that replace the addresses of their name.
const KINDS: [RecordKind; 3] = [RecordKind::A, RecordKind::Aaaa, RecordKind::Cname];
/// Begins the ID of the problem that a hidden name has.
const ID_PREFIX: &str = "delegation:record:";
/// Most aliases that are followed. This ends loops.
const ALIASES_MAX: usize = 8;
/// The leader queries names in turns, so an answer from before a change of the wildcard can remain for this time.
const ROUND_MAX: Duration = Duration::from_secs(300);

/// Returns the ID of the problem that a hidden name has.
#[must_use]
pub fn hidden_name_id(name: &HostName) -> String {
    format!("{ID_PREFIX}{name}")
}

pub(super) fn is_hidden_name(problem: &ClusterProblem) -> bool {
    problem.id.starts_with(ID_PREFIX)
}

/// Returns the records that hide a name, and the commands that remove them, each as a part of a sentence.
pub(crate) fn hiding_records(state: &ClusterState, name: &HostName) -> Option<(String, String)> {
    let found = foreign_records(state, name, ALIASES_MAX);
    let texts = found.iter().map(|(owner, data)| {
        let kind = data.kind();
        let word = crate::values::shell_word(owner);
        (format!("{owner} {kind} {data}"), format!("pangolinctl dns record remove {word} {kind}"))
    });
    let (records, commands): (Vec<_>, Vec<_>) = texts.unzip();
    (!records.is_empty()).then(|| (quoted(&records), quoted(&commands)))
}

fn values<'a>(state: &'a ClusterState, name: &HostName, kind: RecordKind) -> &'a [RecordData] {
    state.record_sets().get(&(name.clone().into(), kind)).map_or(&[], |set| &set.data)
}

fn is_node(state: &ClusterState, address: IpAddr) -> bool {
    state.topology.all_public_addresses().any(|own| own == address)
}

/// Returns one record of each set that leads a name away from the nodes.
fn foreign_records<'a>(
    state: &'a ClusterState,
    name: &HostName,
    aliases: usize,
) -> Vec<(HostName, &'a RecordData)> {
    let Some(apex) = served_below(state, name) else { return Vec::new() };
    let is_foreign = |data: &&RecordData| match data {
        RecordData::A(address) => !is_node(state, (*address).into()),
        RecordData::Aaaa(address) => !is_node(state, (*address).into()),
        RecordData::Cname(target) => {
            aliases == 0
                || !is_answered(state, target)
                || !foreign_records(state, target, aliases - 1).is_empty()
        }
        _ => true,
    };
    let above = std::iter::successors(Some(name.clone()), HostName::parent).take_while(|at| at != apex);
    let sets = above.map(|at| (at, RecordKind::Ns)).chain(KINDS.map(|kind| (name.clone(), kind)));
    sets.filter_map(|(at, kind)| values(state, &at, kind).iter().find(is_foreign).map(|data| (at, data)))
        .collect()
}

/// Returns whether the cluster has addresses or an alias for a name.
fn is_answered(state: &ClusterState, name: &HostName) -> bool {
    state.resource_for(name).is_some_and(|resource| resource.enabled)
        || state.settings().is_some_and(|settings| settings.control_host == *name)
        || state.control_aliases().any(|alias| alias == name)
        || own_addresses(state, name).is_some_and(|addresses| !addresses.is_empty())
        || !values(state, name, RecordKind::Cname).is_empty()
}

pub(super) fn records(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let owners = |kinds: &[RecordKind]| -> BTreeSet<&str> {
        state
            .record_sets()
            .keys()
            .filter(|(_, kind)| kinds.contains(kind))
            .map(|(name, _)| name.as_str())
            .collect()
    };
    if state.has_outside_proxy() || state.record_sets().is_empty() {
        return Vec::new();
    }
    let replaced = owners(&KINDS);
    let mut delegated = owners(&[RecordKind::Ns]);
    let answers = situation.seen.delegations(situation.now);
    let delegations = Delegations::new(state, &answers);
    for zone in delegations.zones() {
        delegated.remove(zone.as_str());
    }
    let has_records = |name: &HostName| {
        let mut names = std::iter::successors(Some(name.as_str()), |name| Some(name.split_once('.')?.1));
        replaced.contains(name.as_str()) || names.any(|name| delegated.contains(name))
    };
    // Resolvers don't get the cluster's records of such a zone.
    let is_at_provider =
        |zone| delegations.uses_addresses(zone) || delegations.compare(zone).state == DelegationState::Direct;
    let names = published_names(state)
        .filter(|(name, resource)| resource.is_none_or(|it| it.enabled) && has_records(name));
    let problems = names.filter_map(|(name, resource)| {
        let (records, commands) =
            hiding_records(state, name).filter(|_| !delegations.zone_of(name).is_some_and(is_at_provider))?;
        let texts = (
            format!("a DNS record hides {name}"),
            format!("the cluster answers with {records} instead of the addresses of the nodes"),
            format!("To send visitors to the nodes, run {commands}."),
        );
        Some(problem(state, name, resource, texts).with_org_texts(OrgTexts::SAME))
    });
    problems.collect()
}

/// Returns the names to which the cluster's wildcard at a DNS provider does not apply.
pub(super) fn at_providers(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    if state.has_outside_proxy() || state.dns_providers().next().is_none() {
        return Vec::new();
    }
    let answers = situation.seen.delegations(situation.now);
    let delegations = Delegations::new(state, &answers);
    let problems = delegations.names_at_providers().into_iter().filter_map(|(name, resource)| {
        let connection = state.provider_above(name)?;
        let seen = answers.get(name)?;
        let wildcard = connection
            .zone
            .wildcard()
            .ok()
            .filter(|wildcard| delegations.leads_to_nodes(wildcard).is_some())?;
        // An answer from before the change can't start a problem, but it does not end one either.
        let changed_at = answers.get(&wildcard)?.at;
        let is_current = seen.at >= changed_at
            || situation.clock.since(changed_at) > ROUND_MAX
            || state.monitoring.problems.open.contains_key(&hidden_name_id(name));
        let cause = |answer: Option<String>| {
            let answer = answer.unwrap_or_else(|| "no address".to_owned());
            format!("your DNS provider answers with {answer} instead of the addresses of {wildcard}")
        };
        let for_org = seen.addresses().iter().map(|address| super::address_for_org(state, *address));
        let org_texts = OrgTexts::with_cause(cause(listed(for_org)));
        let texts = (
            format!("a DNS record hides {name}"),
            cause(listed(seen.addresses())),
            format!(
                "At the provider, delete the records at or below {name}, or between it and {}.",
                connection.zone
            ),
        );
        (is_current && delegations.leads_elsewhere(name))
            .then(|| problem(state, name, resource, texts).with_org_texts(org_texts))
    });
    problems.collect()
}

fn problem(
    state: &ClusterState,
    name: &HostName,
    resource: Option<&Resource>,
    texts: Texts,
) -> ClusterProblem {
    let subject = resource.map_or_else(Subject::cluster, |resource| resource.subject(state));
    let problem = ClusterProblem::warning(ProblemKind::Delegation, name, subject, texts);
    ClusterProblem { id: hidden_name_id(name), fails: resource.iter().map(|it| it.id).collect(), ..problem }
}
