//! Pangolin's routes for access rules. The number of a rule is its priority.

use std::{collections::BTreeMap, net::IpAddr};

use pangolin_core::{
    ClusterState, ResourceId,
    access::print_rule,
    blueprint::{PRIVATE_NETWORKS, convert_match},
    feature,
    model::{AccessSpec, ResourceSpec},
};
use pangolin_wire::{
    Code, ResourceRule, ResourceRuleList, RuleAction, RuleMatch, SetAccess, SetResourceRule,
    endpoints::{DeleteResourceRule, GetResourceRules, PostResourceRule, PutResourceRule},
};

use super::{fields::unsupported, methods};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    routes::{
        access::{apply_changes, respond},
        access_rules,
    },
};

/// The rule that stands for `applyRules: false`: it is checked first, and skips all others.
const SKIP_RULES: &str = "0 pass";
/// Pangolin's value for every country or autonomous system.
const ALL: &str = "ALL";
const ACTIONS: [(RuleAction, &str); 3] =
    [(RuleAction::Accept, "allow"), (RuleAction::Drop, "deny"), (RuleAction::Pass, "pass")];

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(update);
    routes.add(remove);
}

fn is_skip_rule(stored: &str) -> bool {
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
        if has_number(access, 0) {
            return Err(unsupported(
                "applyRules",
                "it needs the number 0: change the priority of rule 0 first",
            ));
        }
        access.rules.insert(0, SKIP_RULES.to_owned());
    }
    Ok(())
}

/// Returns the numbers and texts of the rules that scripts see.
fn rules_of(access: &AccessSpec) -> impl Iterator<Item = (u32, String)> {
    access.rules.iter().filter(|rule| !is_skip_rule(rule)).filter_map(|rule| print_rule(rule))
}

fn has_number(access: &AccessSpec, number: u32) -> bool {
    rules_of(access).any(|(own, _)| own == number)
}

/// Returns the number and the text of the rule with an ID.
fn find(resource: &ResourceSpec, id: u64) -> Result<(u32, String), ApiFailure> {
    let ids = resource.ids_of_rules();
    let found = rules_of(&resource.access)
        .find(|(number, _)| ids.get(number).is_some_and(|own| u64::from(*own) == id));
    found.ok_or_else(|| ApiFailure::new(Code::NotFound, format!("the resource has no rule {id}")))
}

/// Returns the ID of each rule of a resource by its number.
fn ids_in(state: &ClusterState, resource: ResourceId) -> BTreeMap<u32, u32> {
    state.resource_spec(resource).map(ResourceSpec::ids_of_rules).unwrap_or_default()
}

/// Returns the number of the rule with an ID, when the request has arrived.
fn number_of(call: &Call, resource: ResourceId, id: u64) -> Option<u32> {
    Some(find(call.state.resource_spec(resource)?, id).ok()?.0)
}

async fn create(call: CallTo<PutResourceRule>) -> Reply<PutResourceRule> {
    store(&call, call.path().0, None, &call.body()?).await
}

async fn list(call: CallTo<GetResourceRules>) -> Reply<GetResourceRules> {
    let GetResourceRules(id) = call.path();
    let rules: BTreeMap<u32, String> = rules_of(call.state.access_of(id)).collect();
    let ids = ids_in(&call.state, id);
    let (rules, pagination) = call.list(
        rules.into_iter(),
        |(number, _)| *number,
        |(number, text)| render((id, &ids), number, &text),
    )?;
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("rules of resource {id}"),
        ResourceRuleList { rules, pagination },
    ))
}

async fn update(call: CallTo<PostResourceRule>) -> Reply<PostResourceRule> {
    let (PostResourceRule(resource, id), wanted) = (call.path(), call.body()?);
    if wanted == SetResourceRule::default() {
        return Err(ApiFailure::invalid("nothing to change: set action, match, value, priority or enabled"));
    }
    store(&call, resource, Some(id), &wanted).await
}

async fn remove(call: CallTo<DeleteResourceRule>) -> Reply<DeleteResourceRule> {
    let DeleteResourceRule(resource, id) = call.path();
    let edit = |spec: &mut ResourceSpec| {
        spec.access = apply_changes(&removal(Some(find(spec, id)?.0)), &None, spec.access.clone());
        Ok(())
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
    let level = call.state.feature_level();
    let edit = |spec: &mut ResourceSpec| {
        let (former, before) = id.map(|id| find(spec, id)).transpose()?.unzip();
        let number = wanted.priority.or(former).ok_or_else(|| missing("priority"))?;
        let is_new_number = former != Some(number);
        if is_new_number && number == 0 {
            return Err(unsupported("priority", "use 1 or more"));
        }
        if is_new_number && has_number(&spec.access, number) {
            let message = format!("another rule has the priority {number}: use one for each rule");
            return Err(ApiFailure {
                reason: Some("exists"),
                ..ApiFailure::new(Code::Conflict, message).field("priority")
            });
        }
        let mut changes = removal(former);
        changes.rules.insert(number, Some(text_of(wanted, before.as_deref())?));
        access_rules::prepare(&mut changes.rules, (&spec.access.rules, true), level)
            .map_err(|failure| failure.field("value"))?;
        if let Some(former) = former.filter(|_| level >= feature::FOURTH) {
            spec.rule_ids = spec.ids_of_rules();
            let id = spec.rule_ids.remove(&former);
            spec.rule_ids.extend(id.map(|id| (number, id)));
        }
        spec.access = apply_changes(&changes, &None, spec.access.clone());
        Ok(())
    };
    let changed = methods::update(call, resource, edit).await?;
    let ids = ids_in(&changed.state, resource);
    let by_id = || ids.iter().find(|(_, own)| Some(u64::from(**own)) == id).map(|(number, _)| *number);
    let number = wanted.priority.or_else(by_id).unwrap_or_default();
    let named = removal(id.and_then(|id| number_of(call, resource, id)));
    Ok(respond(call, &changed, resource, &named)?.map(|access| {
        let rule = render((resource, &ids), number, access.rules.get(&number).map_or("off", String::as_str));
        let mut warnings = access.warnings;
        warnings.extend(private_warning(&rule));
        warnings.extend(id.filter(|id| *id != u64::from(rule.rule_id)).map(|id| {
            format!(
                "rule {id} now has the ID {}: IDs change with the priority until you run `pangolinctl upgrade finish`",
                rule.rule_id
            )
        }));
        (rule, warnings)
    }))
}

fn missing(name: &str) -> ApiFailure {
    ApiFailure::invalid(format!("missing field {name}")).field(name)
}

/// Splits the text of a rule into its action and its conditions.
fn split(text: &str) -> (Option<RuleAction>, &str) {
    let (word, conditions) = text.split_once(' ').unwrap_or((text, ""));
    (ACTIONS.iter().find(|(_, known)| *known == word).map(|(action, _)| *action), conditions)
}

/// Returns the text of a rule after a request.
fn text_of(wanted: &SetResourceRule, before: Option<&str>) -> Result<String, ApiFailure> {
    let before = before.map(split);
    let conditions = match before {
        Some((_, conditions)) if wanted.kind.is_none() && wanted.value.is_none() => conditions.to_owned(),
        _ => {
            let (kind, value) = before.and_then(|(_, conditions)| match_of(conditions)).unzip();
            let kind = wanted.kind.or(kind).ok_or_else(|| missing("match"))?;
            condition(kind, &wanted.value.clone().or(value).ok_or_else(|| missing("value"))?)?
        }
    };
    let mut word = "off";
    if wanted.enabled.unwrap_or_else(|| before.is_none_or(|(action, _)| action.is_some())) {
        let action = wanted.action.or_else(|| before?.0);
        let action =
            action.ok_or_else(|| missing("action").hint("A disabled rule does not keep its action."))?;
        word = ACTIONS.iter().find(|(known, _)| *known == action).map_or(word, |(_, word)| word);
    }
    Ok(format!("{word} {conditions}").trim_end().to_owned())
}

/// Converts a match and its value to the conditions of one rule. `COUNTRY_IS_NOT` would need a second rule for private
/// addresses, which has no number of its own: [`private_warning`] reports this.
fn condition(kind: RuleMatch, value: &str) -> Result<String, ApiFailure> {
    let kind = match kind {
        RuleMatch::Cidr => "cidr",
        RuleMatch::Ip => "ip",
        RuleMatch::Path => "path",
        RuleMatch::Country => "country",
        RuleMatch::CountryIsNot => "country_is_not",
        RuleMatch::Asn => "asn",
        RuleMatch::Method => "method",
    };
    let mut rules = convert_match(kind, value).map_err(|error| ApiFailure::invalid(error).field("value"))?;
    rules
        .pop()
        .ok_or_else(|| ApiFailure::invalid("this rule matches no request: use a country").field("value"))
}

/// Returns a warning if Pangolin would also apply a rule to private addresses.
fn private_warning(rule: &ResourceRule) -> Option<String> {
    let text = "unlike in Pangolin, COUNTRY_IS_NOT does not match private addresses: add CIDR rules for them";
    (rule.enabled && rule.kind == Some(RuleMatch::CountryIsNot)).then(|| text.to_owned())
}

/// The reverse of [`condition`]; none if Pangolin has no such condition.
fn match_of(conditions: &str) -> Option<(RuleMatch, String)> {
    let lacks_head =
        |list: &str| list.split(',').any(|name| name == "GET") && !list.split(',').any(|name| name == "HEAD");
    Some(match conditions.split_whitespace().collect::<Vec<_>>()[..] {
        ["net", "not", PRIVATE_NETWORKS] => (RuleMatch::Country, ALL.to_owned()),
        ["method", methods, "and", "method", "not", "HEAD"] if lacks_head(methods) => {
            (RuleMatch::Method, methods.to_owned())
        }
        ["method", methods] if lacks_head(methods) => (RuleMatch::Method, format!("{methods},HEAD")),
        ["method", methods] => (RuleMatch::Method, methods.to_owned()),
        [.., values] if values.contains(',') => return None,
        ["net", network] => {
            let (address, bits) = network.split_once('/')?;
            match (address.parse().ok()?, bits) {
                (IpAddr::V4(_), "32") | (IpAddr::V6(_), "128") => (RuleMatch::Ip, address.to_owned()),
                _ => (RuleMatch::Cidr, network.to_owned()),
            }
        }
        ["path", path] => (RuleMatch::Path, path.to_owned()),
        ["country", code] => (RuleMatch::Country, code.to_owned()),
        ["country", "not", code] => (RuleMatch::CountryIsNot, code.to_owned()),
        ["asn", number] => (RuleMatch::Asn, format!("AS{number}")),
        _ => return None,
    })
}

fn render((resource_id, ids): (ResourceId, &BTreeMap<u32, u32>), number: u32, text: &str) -> ResourceRule {
    let (action, conditions) = split(text);
    let (kind, value) = match_of(conditions).unzip();
    let value = value.unwrap_or_else(|| conditions.to_owned());
    ResourceRule {
        rule_id: ids.get(&number).copied().unwrap_or(number),
        resource_id,
        action,
        kind,
        value,
        priority: number,
        enabled: action.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_converted_in_both_directions() {
        let public = format!("net not {PRIVATE_NETWORKS}");
        for (kind, value, text) in [
            (RuleMatch::Ip, "192.0.2.7", "net 192.0.2.7/32"),
            (RuleMatch::Cidr, "2001:db8::/32", "net 2001:db8::/32"),
            (RuleMatch::Path, "/admin/*", "path /admin/*"),
            (RuleMatch::Country, "DE", "country DE"),
            (RuleMatch::Country, "ALL", public.as_str()),
            (RuleMatch::CountryIsNot, "DE", "country not DE"),
            (RuleMatch::Asn, "AS64496", "asn 64496"),
            (RuleMatch::Method, "POST,PUT", "method POST,PUT"),
            (RuleMatch::Method, "GET", "method GET and method not HEAD"),
        ] {
            let rule = format!("1 deny {}", condition(kind, value).expect(value));
            let (_, printed) = print_rule(&rule).expect(value);
            assert_eq!(split(&printed).1, text);
            assert_eq!(match_of(text), Some((kind, value.to_owned())));
        }
        assert_eq!(match_of("method GET"), Some((RuleMatch::Method, "GET,HEAD".to_owned())));
        for text in ["", "net not 10.0.0.0/8", "country DE,AT", "path /a and method GET", "device"] {
            assert_eq!(match_of(text), None, "{text}");
        }
    }

    #[test]
    fn values_cannot_change_the_meaning_of_a_rule() {
        for (kind, value) in [
            (RuleMatch::CountryIsNot, "ALL"),
            (RuleMatch::Path, "/login?auto=0"),
            (RuleMatch::Path, ""),
            (RuleMatch::Method, "not,GET"),
            (RuleMatch::Ip, "0.0.0.0/0"),
        ] {
            assert!(condition(kind, value).is_err(), "{value}");
        }
    }
}
