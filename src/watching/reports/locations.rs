//! Warnings about access rules that nodes can't evaluate, because their databases lack countries or AS numbers.

use std::{collections::BTreeSet, fmt::Display};

use pangolin_core::model::rules::{PlaceQuery, Rule};
use pangolin_core::{
    ClusterState, Observations, Timestamp,
    access::org_rules::OrgRules,
    model::{
        AccessSpec,
        observation::LocationDatabases,
        record::{NodeRole, Resource},
    },
    values::listed,
};

/// Most resources that one warning names.
const NAMED_MAX: usize = 3;

/// The name of a node and its databases. None: it has not loaded them yet.
type NodeDatabases<'a> = (String, Option<&'a LocationDatabases>);

/// Returns warnings about the rules of these resources, and about those of their organisations.
pub(crate) fn rule_warnings<'a>(
    state: &ClusterState,
    seen: &Observations,
    now: Timestamp,
    resources: impl IntoIterator<Item = &'a Resource>,
) -> Vec<String> {
    let mut orgs = BTreeSet::new();
    let uses = resources.into_iter().filter_map(|resource| {
        if !state.org_rules_for(resource).is_empty() {
            orgs.insert(&resource.org);
        }
        let mut policy = state.edge_settings_of(resource.id).policy(None).ok()?;
        policy.rule_limits = AccessSpec::parse_rule_limits(&state.access_of(resource.id).rule_limits).ok()?;
        Some((resource.host.to_string(), policy.uses_location()))
    });
    let uses: Vec<(String, PlaceQuery)> = uses.collect();
    let of_orgs = orgs.into_iter().filter_map(|org| {
        let rules = OrgRules::parse(state.org_rules(org)).ok()?;
        let used = rules.iter().map(Rule::uses_location).fold(PlaceQuery::default(), PlaceQuery::union);
        Some((format!("org {org}"), used))
    });
    warnings(&data_nodes(state, seen, now), &of_orgs.chain(uses).collect::<Vec<_>>())
}

/// Returns the remarks for `status`: files that nodes can't use, and warnings about all enabled resources.
pub(crate) fn location_remarks(state: &ClusterState, seen: &Observations, now: Timestamp) -> Vec<String> {
    let mut remarks = Vec::new();
    for (name, databases) in data_nodes(state, seen, now) {
        let problems = databases.into_iter().flat_map(|databases| &databases.problems);
        remarks.extend(problems.map(|problem| format!("{name} {problem}")));
    }
    remarks.extend(rule_warnings(state, seen, now, state.resources().values().filter(|known| known.enabled)));
    remarks
}

/// Returns the running nodes that serve visitors.
fn data_nodes<'a>(state: &ClusterState, seen: &'a Observations, now: Timestamp) -> Vec<NodeDatabases<'a>> {
    let nodes = seen.fresh(now).filter_map(|(id, report)| {
        let node = state.nodes().get(&id).filter(|node| node.spec.role == NodeRole::Data)?;
        Some((node.spec.name.to_string(), report.locations.as_ref()))
    });
    nodes.collect()
}

/// `resources` contains what the rules of each resource or organisation use.
fn warnings(nodes: &[NodeDatabases<'_>], resources: &[(impl Display, PlaceQuery)]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (condition, content, is_asn) in [("country", "countries", false), ("asn", "AS numbers", true)] {
        let select = |PlaceQuery { country, asn }| if is_asn { asn } else { country };
        let hosts: Vec<_> =
            resources.iter().filter(|(_, uses)| select(*uses)).map(|(host, _)| host).collect();
        if hosts.is_empty() {
            continue;
        }
        let named: Vec<String> = hosts.iter().take(NAMED_MAX).map(ToString::to_string).collect();
        let mut rules = format!("the {condition} rules of {}", named.join(", "));
        if hosts.len() > NAMED_MAX {
            rules.push_str(&format!(" and {} more", hosts.len() - NAMED_MAX));
        }
        let is_unable = |databases: &LocationDatabases| {
            !select(PlaceQuery { country: databases.has_countries, asn: databases.has_asns })
        };
        let unable = nodes.iter().filter(|(_, databases)| databases.is_some_and(is_unable));
        if let Some(names) = listed(unable.map(|(name, _)| name)) {
            warnings.push(format!(
                "{names} can't evaluate {rules}, so the strictest rule applies to all public addresses: add a \
                 database with {content} with `pangolinctl location-database add FILE`, or check the files in dns.regions"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use pangolin_core::HostName;

    use super::*;

    const NOTHING: PlaceQuery = PlaceQuery { country: false, asn: false };
    const COUNTRY: PlaceQuery = PlaceQuery { country: true, asn: false };
    const ASN: PlaceQuery = PlaceQuery { country: false, asn: true };
    const BOTH: PlaceQuery = PlaceQuery { country: true, asn: true };

    #[test]
    fn warnings_name_the_nodes_that_lack_what_the_rules_use() {
        // The databases of n1, n2 and so on; what the rules of r1, r2 and so on use; the start of each warning.
        type Case = (&'static [Option<PlaceQuery>], &'static [PlaceQuery], &'static [&'static str]);
        let cases: [Case; 7] = [
            (&[Some(NOTHING), None], &[NOTHING], &[]),
            (&[Some(BOTH), Some(COUNTRY)], &[COUNTRY], &[]),
            (
                &[Some(NOTHING), Some(BOTH), Some(ASN)],
                &[COUNTRY],
                &["n1, n3 can't evaluate the country rules of r1.test, so"],
            ),
            (&[Some(COUNTRY)], &[COUNTRY, BOTH], &["n1 can't evaluate the asn rules of r2.test, so"]),
            (
                &[Some(COUNTRY), Some(ASN)],
                &[BOTH],
                &["n2 can't evaluate the country rules", "n1 can't evaluate the asn rules"],
            ),
            (&[Some(BOTH), None], &[ASN], &[]),
            (
                &[Some(NOTHING)],
                &[ASN; 5],
                &["n1 can't evaluate the asn rules of r1.test, r2.test, r3.test and 2 more, so"],
            ),
        ];
        for (databases, uses, expected) in cases {
            let report = |PlaceQuery { country: has_countries, asn: has_asns }| LocationDatabases {
                has_countries,
                has_asns,
                problems: vec![],
            };
            let reports: Vec<_> = databases.iter().map(|content| content.map(report)).collect();
            let nodes: Vec<_> =
                reports.iter().zip(1..).map(|(of, n)| (format!("n{n}"), of.as_ref())).collect();
            let hosts: Vec<HostName> =
                (1..9).map(|n| format!("r{n}.test").parse().expect("a name")).collect();
            let found = warnings(&nodes, &hosts.iter().zip(uses.iter().copied()).collect::<Vec<_>>());
            assert_eq!(found.len(), expected.len(), "{found:#?}");
            for (warning, start) in found.iter().zip(expected) {
                assert!(warning.starts_with(start) && warning.contains("dns.regions"), "{warning}");
            }
        }
    }
}
