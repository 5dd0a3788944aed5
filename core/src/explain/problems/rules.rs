//! Rules that don't work as intended: no node has their location database, their site has no address, the visitor's address is
//! unknown, or they never apply.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::IpAddr,
};

use super::Situation;
use crate::{
    access::{
        blocking_rule,
        org_rules::OrgRules,
        sites::networks_of,
        summary::{DeadRule, GuardedPorts, Work, dead_org_rules, guards_ports, stored_dead_rules},
    },
    edit::rule_sites::{WITHOUT_ADDRESS, owner_of_rules},
    model::{
        AccessSpec, Key, Spec,
        decision::Subject,
        observation::LocationDatabases,
        problems::{ClusterProblem, OrgTexts, ProblemKind},
        record::NodeRole,
        rules::{ParsedRule, is_denial},
        traffic::PortKind,
    },
    state::{ClusterState, changes::Record as _, rule_sites::org_of_rules},
    values::{ResourceId, Slug},
};

impl Situation {
    /// Returns the conditions of rules, `country` and `asn`, for which no running data node has a database.
    #[must_use]
    pub fn unknown_conditions(&self) -> Vec<String> {
        let is_data = |id| self.state.nodes().get(&id).is_some_and(|node| node.spec.role == NodeRole::Data);
        let nodes = || self.reports().filter(|(id, _)| is_data(*id)).map(|(_, report)| &report.locations);
        // A node that starts has not loaded its databases yet.
        let is_missing = |has: fn(&LocationDatabases) -> bool| {
            nodes().next().is_some() && nodes().all(|known| known.as_ref().is_some_and(|known| !has(known)))
        };
        let all = [
            ("country", is_missing(|known| known.has_countries)),
            ("asn", is_missing(|known| known.has_asns)),
        ];
        all.into_iter().filter(|(_, is_missing)| *is_missing).map(|(name, _)| name.to_owned()).collect()
    }
}

pub(super) fn without_database(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let unknown = situation.unknown_conditions();
    // Few rules use locations, so the others are not parsed.
    let might_use = |rule: &String| {
        let is_unknown = |word: &str| unknown.iter().any(|name| word.eq_ignore_ascii_case(name));
        rule.split_whitespace().any(is_unknown)
    };
    let texts = |summary: String, cause: String| {
        (
            summary,
            cause,
            "Add a location database with `pangolinctl location-database add FILE`, or remove the rule."
                .to_owned(),
        )
    };
    // One problem for an organisation, instead of one for each of its resources.
    let orgs = state.orgs().values().filter(|org| state.org_rules(&org.id).iter().any(might_use));
    let of_orgs = orgs.filter_map(|org| {
        let rules = OrgRules::parse(state.org_rules(&org.id)).ok()?;
        let cause = blocking_rule(rules.iter().cloned(), &unknown)?;
        let affected = state.resources_of(&org.id).filter(|resource| {
            resource.enabled && state.serves_web(resource) && !state.access_of(resource.id).skip_org_rules
        });
        let mut fails: Vec<ResourceId> = affected.map(|resource| resource.id).collect();
        fails.sort_unstable();
        let is_critical = !fails.is_empty();
        let texts = texts(format!("the rules of org {} refuse visitors from the internet", org.id), cause);
        let problem =
            ClusterProblem::warning(ProblemKind::Rule, format!("org/{}", org.id), org.subject(state), texts)
                .with_org_texts(OrgTexts::SAME);
        Some(ClusterProblem { fails, ..problem }.critical_if(is_critical))
    });
    let resources = state.resource_specs().filter(|(id, spec)| {
        spec.enabled
            && spec.access.rules.iter().chain(spec.access.rule_limits.iter().flatten()).any(might_use)
            && state.port_spec(*id, PortKind::Tls).is_none()
    });
    let problems = resources.filter_map(|(id, spec)| {
        let rules = spec.access.rules.iter().filter_map(|rule| Some(ParsedRule::stored(rule).ok()?.rule));
        let limits = AccessSpec::parse_rule_limits(&spec.access.rule_limits).unwrap_or_default();
        let texts = texts(
            format!("{} refuses visitors from the internet", spec.full_domain),
            [rules.collect()].into_iter().chain(limits).find_map(|list| blocking_rule(list, &unknown))?,
        );
        let subject = state.resources().get(&id)?.subject(state);
        let problem =
            ClusterProblem::warning(ProblemKind::Rule, id, subject, texts).with_org_texts(OrgTexts::SAME);
        Some(ClusterProblem { fails: vec![id], ..problem }.critical_if(true))
    });
    of_orgs.chain(problems).collect()
}

/// Finds the organisations and resources whose rules name a deleted site, or deny one whose address is unknown.
pub(super) fn sites_without_address(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let problems = state.specs().iter().filter_map(|(key, spec)| {
        let org = org_of_rules(key, spec)?;
        let texts =
            deleted_site(situation, org, key, spec).or_else(|| denied_site(situation, org, key, spec))?;
        let (id, subject) = match key {
            Key::Resource(id) => (id.to_string(), state.resources().get(id)?.subject(state)),
            _ => (format!("org/{org}"), state.orgs().get(org)?.subject(state)),
        };
        Some(
            ClusterProblem::warning(ProblemKind::Rule, format!("{id}/site"), subject, texts)
                .with_org_texts(OrgTexts::SAME),
        )
    });
    problems.collect()
}

/// The statement, the cause and the remedy of a problem.
type Texts = (String, String, String);

fn deleted_site(situation: &Situation, org: &Slug, key: &Key, spec: &Spec) -> Option<Texts> {
    let site =
        spec.sites_in_rules().into_iter().find(|site| situation.state.current_name(org, site).is_none())?;
    Some((
        format!("a rule of {} names the deleted site {}", owner_of_rules(key, spec), site.name),
        format!("the site has no address, so {WITHOUT_ADDRESS}"),
        "Remove the rule, or write it again with the name of an existing site.".to_owned(),
    ))
}

fn denied_site(situation: &Situation, org: &Slug, key: &Key, spec: &Spec) -> Option<Texts> {
    let reports = || situation.reports().map(|(_, report)| report);
    let has_no_address = |id| networks_of(&situation.state, org, id, reports()).is_empty();
    let site = spec.sites_in_denials().into_iter().find(|site| site.id.is_some_and(has_no_address))?;
    let name = situation.state.current_name(org, &site)?;
    Some((
        format!("a rule of {} denies too many visitors", owner_of_rules(key, spec)),
        format!(
            "the address of the site {name} is unknown, so the rule treats every visitor as if it applied to them"
        ),
        "Start the site's connector, and let it reach the nodes without a proxy. Or remove the rule."
            .to_owned(),
    ))
}

/// Returns whether a `deny` rule of a stored list might be dead, without parsing the list.
fn might_hide_denial(rules: &[String]) -> bool {
    let denies = |rule: &String| is_denial(rule);
    let has_several_conditions =
        |rule: &String| rule.split_whitespace().any(|word| word.eq_ignore_ascii_case("and"));
    let has_others = !rules.iter().all(denies);
    rules.iter().any(|rule| denies(rule) && (has_others || has_several_conditions(rule)))
}

/// Finds the organisations and resources with a `deny` rule that never applies.
pub(super) fn dead_denials(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    // One organisation must not use up the work for the others.
    let mut work: BTreeMap<&Slug, Work> = BTreeMap::new();
    let mut by_list: BTreeMap<(&[String], GuardedPorts), Option<DeadRule>> = BTreeMap::new();
    let resources =
        state.resource_specs().filter(|(_, spec)| spec.enabled && might_hide_denial(&spec.access.rules));
    let problems = resources.filter_map(|(id, spec)| {
        let work = work.entry(&spec.org_id).or_insert_with(Work::for_list);
        let dead = match by_list.entry((&spec.access.rules[..], guards_ports(spec))) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if work.left() == 0 => return None,
            Entry::Vacant(new) => {
                new.insert(stored_dead_rules(spec, work).into_iter().find(DeadRule::fails_to_deny))
            }
        };
        let dead = dead.as_ref()?;
        let texts = (dead.statement(spec.full_domain.as_str()), dead.cause(), format!("{}.", dead.remedy()));
        let subject = state.resources().get(&id)?.subject(state);
        Some(
            ClusterProblem::warning(ProblemKind::Rule, format!("{id}/dead"), subject, texts)
                .with_org_texts(OrgTexts::SAME),
        )
    });
    let orgs = state.orgs().values().filter(|org| might_hide_denial(state.org_rules(&org.id)));
    let of_orgs = orgs.filter_map(|org| {
        let id = &org.id;
        let dead =
            dead_org_rules(state, id, &mut Work::for_list()).into_iter().find(DeadRule::fails_to_deny)?;
        let texts = (dead.statement(&format!("org {id}")), dead.cause(), format!("{}.", dead.remedy()));
        Some(
            ClusterProblem::warning(ProblemKind::Rule, format!("org/{id}/dead"), org.subject(state), texts)
                .with_org_texts(OrgTexts::SAME),
        )
    });
    of_orgs.chain(problems).collect()
}

/// Returns the problem of a proxy that has forwarded a request to an application with rules about addresses.
pub(super) fn untrusted_proxy(state: &ClusterState, proxy: IpAddr) -> Option<ClusterProblem> {
    if state.cluster_spec()?.proxies.keys().any(|network| network.contains(&proxy)) {
        return None;
    }
    let texts = (
        format!("rules refuse the visitors behind the proxy {proxy}"),
        "the cluster does not trust it, so their addresses are unknown, and each rule about addresses gives its strictest result"
            .to_owned(),
        format!("If it is your proxy, run `pangolinctl proxy trust {proxy} --source x-forwarded-for`."),
    );
    Some(ClusterProblem::warning(ProblemKind::Rule, format!("proxy:{proxy}"), Subject::cluster(), texts))
}
