//! The rules of a resource as scripts see them. Priorities can repeat, but the stored rules have distinct numbers.

use pangolin_core::{
    ResourceId,
    access::print_rule,
    feature::{self, FeatureLevel},
    model::ResourceSpec,
};
use pangolin_wire::{Code, ResourceRule, RuleAction, RuleMatch, SetResourceRule};
use serde_json::json;

use super::{
    fields::unsupported,
    rule_text::{match_of, missing, split, text_of},
    rules::is_skip_rule,
    sent::Sent,
};
use crate::{failure::ApiFailure, routes::access_rules};

/// The start of the names in [`Sent`]. The number of the rule follows.
const SENT: &str = "rule ";

type SentRule = (u32, Option<RuleAction>, Option<RuleMatch>, String);

pub(super) struct ListedRule {
    pub(super) number: u32,
    pub(super) shown: ResourceRule,
    /// The stored text after the number.
    rest: String,
    /// The same in its normal form.
    text: String,
    is_new: bool,
}

impl ListedRule {
    fn of(resource_id: ResourceId, stored: &str) -> Option<Self> {
        let (number, text) = print_rule(stored)?;
        let (action, conditions) = split(&text);
        let (kind, value) = match_of(conditions).unzip();
        let value = value.unwrap_or_else(|| conditions.to_owned());
        let shown = ResourceRule {
            rule_id: number,
            resource_id,
            action,
            kind,
            value,
            priority: number,
            enabled: action.is_some(),
        };
        let rest = stored.trim_start().split_once(char::is_whitespace)?.1.to_owned();
        Some(Self { number, shown, rest, text, is_new: false })
    }

    /// Among equal priorities, the stricter action comes first.
    fn order(&self) -> (u32, bool, bool) {
        let action = self.shown.action;
        (self.shown.priority, action != Some(RuleAction::Drop), action == Some(RuleAction::Accept))
    }

    fn sent(&self) -> SentRule {
        (self.shown.priority, self.shown.action, self.shown.kind, self.shown.value.clone())
    }
}

/// The rules in the order in which they are checked, without the one for `applyRules`.
pub(super) struct RuleList {
    resource: ResourceId,
    pub(super) rules: Vec<ListedRule>,
}

impl RuleList {
    pub(super) fn of(resource: ResourceId, spec: &ResourceSpec) -> Self {
        let stored = spec.access.rules.iter().filter(|rule| !is_skip_rule(rule));
        let mut rules: Vec<ListedRule> = stored.filter_map(|rule| ListedRule::of(resource, rule)).collect();
        rules.sort_by_key(|rule| rule.number);
        let (ids, sent, mut highest) = (spec.ids_of_rules(), Sent::read(&spec.sent_values), 0);
        for ListedRule { number, shown, text, .. } in &mut rules {
            shown.rule_id = ids.get(number).copied().unwrap_or(*number);
            let known = sent.get(&format!("{SENT}{number}"), &json!(text));
            if let Some(known) =
                known.and_then(|known| serde_json::from_value::<SentRule>(known.clone()).ok())
            {
                (shown.priority, shown.action, shown.kind, shown.value) = known;
            }
            // Another client might have put a rule between those of one priority.
            highest = shown.priority.max(highest);
            shown.priority = highest;
        }
        Self { resource, rules }
    }

    pub(super) fn position(&self, id: u64) -> Result<usize, ApiFailure> {
        let found = self.rules.iter().position(|rule| u64::from(rule.shown.rule_id) == id);
        found.ok_or_else(|| ApiFailure::new(Code::NotFound, format!("the resource has no rule {id}")))
    }

    /// Creates a rule, or replaces the rule `id`. The others keep their order.
    pub(super) fn put(
        &mut self,
        id: Option<u64>,
        wanted: &SetResourceRule,
        level: FeatureLevel,
    ) -> Result<(), ApiFailure> {
        let former = id.map(|id| self.position(id)).transpose()?;
        let before = former.map(|position| self.rules.remove(position));
        let rule = self.changed(before.as_ref(), wanted, level)?;
        let (priority, is_strict) = (rule.shown.priority, level < feature::FIFTH);
        if is_strict && priority == 0 && rule.number != 0 {
            return Err(unsupported("priority", "use 1 or more, or run `pangolinctl upgrade finish`"));
        }
        // A script that runs again must not add its rules twice.
        let collides = |other: &ListedRule| {
            other.shown.priority == priority && (is_strict || (rule.is_new && other.text == rule.text))
        };
        if self.rules.iter().any(collides) {
            let message = match is_strict {
                true => format!(
                    "another rule has the priority {priority}: use one for each rule, or run `pangolinctl upgrade finish`"
                ),
                false => format!("the same rule exists with the priority {priority}"),
            };
            return Err(ApiFailure {
                reason: Some("exists"),
                ..ApiFailure::new(Code::Conflict, message).field("priority")
            });
        }
        let kept = former.filter(|_| before.is_some_and(|before| before.order() == rule.order()));
        let position = kept.or_else(|| self.rules.iter().position(|other| other.order() > rule.order()));
        self.rules.insert(position.unwrap_or(self.rules.len()), rule);
        let mut last = None::<u32>;
        for rule in &mut self.rules {
            // 0 stays free for `applyRules`, unless the rule already has it.
            let free = last.map_or(Some(rule.number.min(1)), |last| last.checked_add(1));
            rule.number =
                free.ok_or_else(|| unsupported("priority", "use a lower one"))?.max(rule.shown.priority);
            last = Some(rule.number);
        }
        Ok(())
    }

    /// Returns a rule after a request, without its final number.
    fn changed(
        &self,
        before: Option<&ListedRule>,
        wanted: &SetResourceRule,
        level: FeatureLevel,
    ) -> Result<ListedRule, ApiFailure> {
        let old = before.map(|before| &before.shown);
        let priority = wanted.priority.or(old.map(|old| old.priority)).ok_or_else(|| missing("priority"))?;
        // The stored text decides about the action of an enabled rule.
        let action = wanted.action.or_else(|| split(&before?.text).0.or(old?.action));
        let text = text_of(
            &SetResourceRule { action, ..wanted.clone() },
            before.map(|before| before.text.as_str()),
        )?;
        let number = before.map_or(priority.max(1), |before| before.number);
        let stored = match before.filter(|before| before.text == text) {
            Some(before) => format!("{number} {}", before.rest),
            None => {
                access_rules::text_to_store(number, &text, level).map_err(|failure| failure.field("value"))?
            }
        };
        let mut rule = ListedRule::of(self.resource, &stored).ok_or_else(|| missing("value"))?;
        rule.is_new = old.is_none();
        rule.shown = ResourceRule {
            rule_id: old.map_or(number, |old| old.rule_id),
            kind: wanted.kind.or_else(|| old.filter(|_| wanted.value.is_none())?.kind).or(rule.shown.kind),
            value: wanted.value.clone().or(old.map(|old| old.value.clone())).unwrap_or_default(),
            action,
            priority,
            ..rule.shown
        };
        Ok(rule)
    }

    /// Replaces the rules of the resource.
    pub(super) fn write(&self, spec: &mut ResourceSpec, level: FeatureLevel) -> Result<(), ApiFailure> {
        let mut sent = Sent::read(&spec.sent_values);
        sent.0.retain(|name, _| !name.starts_with(SENT));
        spec.access.rules.retain(|rule| is_skip_rule(rule) || print_rule(rule).is_none());
        for rule in &self.rules {
            let stored = format!("{} {}", rule.number, rule.rest);
            if ListedRule::of(self.resource, &stored).is_some_and(|plain| plain.sent() != rule.sent()) {
                sent.0.insert(format!("{SENT}{}", rule.number), (json!(rule.sent()), json!(rule.text)));
            }
            spec.access.rules.push(stored);
        }
        access_rules::check_count(spec.access.rules.len())?;
        if level >= feature::FOURTH {
            let known = self.rules.iter().filter(|rule| !rule.is_new);
            spec.rule_ids = known.map(|rule| (rule.number, rule.shown.rule_id)).collect();
        }
        if level >= feature::FIFTH {
            spec.sent_values = sent.write()?;
        }
        Ok(())
    }
}
