//! Pangolin's routes for access rules.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use pangolin_core::{
    ClusterState, Object, ResourceId,
    model::{AccessSpec, ResourceSpec, rules::print_rule},
};
use pangolin_wire::{
    ResourceRule, ResourceRuleList, RuleMatch, SetAccess, SetResourceRule,
    endpoints::{DeleteResourceRule, GetResourceRules, PostResourceRule, PutResourceRule},
};

use super::{
    fields::unsupported,
    methods,
    rule_list::{ListedRule, RuleList},
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    routes::access::respond,
};

/// The rule that stands for `applyRules: false`: it is checked first, and skips all others.
const SKIP_RULES: &str = "0 pass";

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(update);
    routes.add(remove);
}

pub(super) fn is_skip_rule(stored: &str) -> bool {
    stored.starts_with('0')
        && print_rule(stored).is_some_and(|(number, text)| format!("{number} {text}") == SKIP_RULES)
}

/// Returns the value of `applyRules`.
pub(crate) fn applies_rules(access: &AccessSpec) -> bool {
    !access.rules.iter().any(|rule| is_skip_rule(rule))
}

/// Sets `applyRules`.
pub(super) fn switch(access: &mut AccessSpec, applies: bool) -> Result<(), ApiFailure> {
    access.rules.retain(|rule| !is_skip_rule(rule));
    if !applies {
        if access.rules.iter().filter_map(|rule| print_rule(rule)).any(|(number, _)| number == 0) {
            return Err(unsupported(
                "applyRules",
                "it needs the number 0: change the priority of rule 0 first",
            ));
        }
        access.rules.insert(0, SKIP_RULES.to_owned());
    }
    Ok(())
}

fn rules_in(state: &ClusterState, resource: ResourceId) -> Vec<ListedRule> {
    state.resource_spec(resource).map(|spec| RuleList::of(resource, spec).rules).unwrap_or_default()
}

/// Returns the number of the rule with an ID, when the request has arrived.
fn number_of(call: &Call, resource: ResourceId, id: u64) -> Option<u32> {
    rules_in(&call.state, resource)
        .iter()
        .find(|rule| u64::from(rule.shown.rule_id) == id)
        .map(|rule| rule.number)
}

async fn create(call: CallTo<PutResourceRule>) -> Reply<PutResourceRule> {
    store(&call, call.path().0, None, &call.body()?).await
}

async fn list(call: CallTo<GetResourceRules>) -> Reply<GetResourceRules> {
    let GetResourceRules(id) = call.path();
    let (rules, pagination) =
        call.list(rules_in(&call.state, id).into_iter(), |rule| rule.number, |rule| rule.shown)?;
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("rules of resource {id}"),
        ResourceRuleList { rules, pagination },
    ))
}

async fn update(call: CallTo<PostResourceRule>) -> Reply<PostResourceRule> {
    let PostResourceRule(resource, id) = call.path();
    let wanted = call.body()?;
    if wanted == SetResourceRule::default() {
        return Err(ApiFailure::invalid("nothing to change: set action, match, value, priority or enabled"));
    }
    store(&call, resource, Some(id), &wanted).await
}

async fn remove(call: CallTo<DeleteResourceRule>) -> Reply<DeleteResourceRule> {
    let DeleteResourceRule(resource, id) = call.path();
    let edit = |spec: &mut ResourceSpec| {
        let mut list = RuleList::of(resource, spec);
        list.rules.remove(list.position(id)?);
        list.write(spec)
    };
    let changed = methods::update(&call, resource, edit).await?;
    let named = removal(number_of(&call, resource, id));
    Ok(respond(&call, &changed, resource, &named)?.map(|_| ((), Vec::new())))
}

/// Returns the request that removes the rule with a number.
fn removal(number: Option<u32>) -> SetAccess {
    SetAccess { rules: number.map(|number| (number, None)).into_iter().collect(), ..SetAccess::default() }
}

/// Creates a rule, or replaces the rule `id`.
async fn store(
    call: &Call,
    resource: ResourceId,
    id: Option<u64>,
    wanted: &SetResourceRule,
) -> Result<ApiResponse<ResourceRule>, ApiFailure> {
    let written = AtomicU64::new(id.unwrap_or(u64::MAX));
    let edit = |spec: &mut ResourceSpec| {
        let mut list = RuleList::of(resource, spec);
        written.store(list.put(id, wanted)?.into(), Relaxed);
        list.write(spec)
    };
    let changed = methods::update(call, resource, edit).await?;
    // A repeated request changes nothing, so it finds its rule by the values.
    let similarity = |rule: &ResourceRule| {
        let is_written = u64::from(rule.rule_id) == written.load(Relaxed);
        (is_written, Some(rule.priority) == wanted.priority, Some(&rule.value) == wanted.value.as_ref())
    };
    let rule = rules_in(&changed.state, resource).into_iter().map(|rule| rule.shown).max_by_key(similarity);
    let rule = rule.ok_or_else(|| ApiFailure::not_found(&Object::Resource(resource)))?;
    let named = removal(id.and_then(|id| number_of(call, resource, id)));
    Ok(respond(call, &changed, resource, &named)?.map(|access| {
        let mut warnings = access.warnings;
        warnings.extend(private_warning(&rule));

        (rule, warnings)
    }))
}

/// Returns a warning if Pangolin would also apply a rule to private addresses.
fn private_warning(rule: &ResourceRule) -> Option<String> {
    let text = "unlike in Pangolin, COUNTRY_IS_NOT does not match private addresses: add CIDR rules for them";
    (rule.enabled && rule.kind == Some(RuleMatch::CountryIsNot)).then(|| text.to_owned())
}
