//! The rules of a resource as scripts see them. Priorities can repeat, but the stored rules have distinct numbers.

use pangolin_core::{
    ResourceId,
    model::{ResourceSpec, SPARE_ID_FIRST, SentValues, rules::print_rule},
    values::sort,
};
use pangolin_wire::{Code, ResourceRule, RuleAction, RuleMatch, SetResourceRule};
use serde_json::{Value, json};

use super::{
    fields::unsupported,
    rule_text::{match_of, missing, split, text_of},
    rules::is_skip_rule,
    sent::Sent,
};
use crate::{failure::ApiFailure, routes::access_rules};

const SENT: &str = SentValues::RULE;

/// The name of the last ID that a rule got instead of its priority. A repeated deletion must not find another rule.
const LAST_ID: &str = "rule IDs";

type SentRule = (u32, Option<RuleAction>, Option<RuleMatch>, String);

pub(super) struct ListedRule {
    pub(super) number: u32,
    pub(super) shown: ResourceRule,
    /// The stored text after the number.
    rest: String,
    /// The same in its normal form.
    text: String,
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
        Some(Self { number, shown, rest, text })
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
    last_id: Option<u32>,
}

impl RuleList {
    pub(super) fn of(resource: ResourceId, spec: &ResourceSpec) -> Self {
        let stored = spec.access.rules.iter().filter(|rule| !is_skip_rule(rule));
        let mut rules: Vec<ListedRule> = stored.filter_map(|rule| ListedRule::of(resource, rule)).collect();
        sort::by_key(&mut rules, |rule| rule.number);
        let ids = spec.ids_of_rules();
        let sent = Sent::read(&spec.sent_values);
        let mut highest = 0;
        for ListedRule { number, shown, text, .. } in &mut rules {
            shown.rule_id = ids.get(number).copied().unwrap_or(*number);
            if let Some((known, basis)) = sent.0.get(&format!("{SENT}{number}"))
                && let Ok((priority, action, kind, value)) = serde_json::from_value::<SentRule>(known.clone())
            {
                // The priority also stays if another client has changed the text.
                shown.priority = priority;
                if *basis == *text {
                    (shown.action, shown.kind, shown.value) = (shown.action.or(action), kind, value);
                }
            }
            // Another client might have put a rule between those of one priority.
            highest = shown.priority.max(highest);
            shown.priority = highest;
        }
        let last_id = sent.get(LAST_ID, &Value::Null).and_then(|id| id.as_u64()?.try_into().ok());
        Self { resource, rules, last_id }
    }

    pub(super) fn position(&self, id: u64) -> Result<usize, ApiFailure> {
        let found = self.rules.iter().position(|rule| u64::from(rule.shown.rule_id) == id);
        found.ok_or_else(|| ApiFailure::new(Code::NotFound, format!("the resource has no rule {id}")))
    }

    /// Creates a rule, or replaces the rule `id`. The others keep their order. Returns the ID.
    pub(super) fn put(&mut self, id: Option<u64>, wanted: &SetResourceRule) -> Result<u32, ApiFailure> {
        let former = id.map(|id| self.position(id)).transpose()?;
        let before = former.map(|position| self.rules.remove(position));
        let mut rule = self.changed(before.as_ref(), wanted)?;
        let priority = rule.shown.priority;
        let is_taken =
            |other: &ListedRule| other.shown.priority == priority || other.shown.rule_id == priority;
        if before.is_none() && (priority == 0 || self.rules.iter().any(is_taken)) {
            let mut spare = self.last_id.map_or(SPARE_ID_FIRST, |last| last.saturating_add(1))..u32::MAX;
            self.last_id = spare.find(|id| self.position((*id).into()).is_err());
            rule.shown.rule_id = self.last_id.unwrap_or_default();
        }
        let id = rule.shown.rule_id;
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
        Ok(id)
    }

    /// Returns a rule after a request, without its final number.
    fn changed(
        &self,
        before: Option<&ListedRule>,
        wanted: &SetResourceRule,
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
            None => access_rules::text_to_store(number, &text).map_err(|failure| failure.field("value"))?,
        };
        let mut rule = ListedRule::of(self.resource, &stored).ok_or_else(|| missing("value"))?;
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
    pub(super) fn write(&self, spec: &mut ResourceSpec) -> Result<(), ApiFailure> {
        let mut sent = Sent::read(&spec.sent_values);
        sent.0.retain(|name, _| !name.starts_with(SENT));
        sent.0.extend(self.last_id.map(|id| (LAST_ID.to_owned(), (id.into(), Value::Null))));
        spec.access.rules.retain(|rule| is_skip_rule(rule) || print_rule(rule).is_none());
        for rule in &self.rules {
            let stored = format!("{} {}", rule.number, rule.rest);
            if ListedRule::of(self.resource, &stored).is_some_and(|plain| plain.sent() != rule.sent()) {
                sent.0.insert(format!("{SENT}{}", rule.number), (json!(rule.sent()), json!(rule.text)));
            }
            spec.access.rules.push(stored);
        }
        access_rules::check_count(spec.access.rules.len())?;
        spec.rule_ids = self.rules.iter().map(|rule| (rule.number, rule.shown.rule_id)).collect();
        spec.sent_values = sent.write()?;
        Ok(())
    }
}
