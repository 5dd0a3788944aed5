//! The stored and the printed form of rules, and their numbers.

use super::parse::{ParsedRule, RuleError};
use crate::model::rules::split_rule;

/// Returns the text to store for a new rule. If version 0.2.0 would reject the rule or read
/// it differently, a colon follows its number. This tells it apart from the same words that were stored by that version.
///
/// # Errors
/// The rule is invalid.
pub fn rule_to_store(text: &str) -> Result<String, RuleError> {
    let parsed = ParsedRule::strict(text)?;
    let (priority, _, rest) = split_rule(text)?;
    if !super::sites_in(text).is_empty() {
        // Two spellings must be equal after their sites are bound.
        return Ok(format!("{priority}: {}", parsed.rule.text()));
    }
    let plain = format!("{priority} {rest}");
    let is_unambiguous = parsed.difference.is_none() && crate::model::legacy::check(&plain).is_ok();
    Ok(if is_unambiguous { plain } else { format!("{priority}: {rest}") })
}

/// Returns the number of a stored rule, and the rest as the edge understands it. A rule with a mistake is shown as it was
/// typed, so that the printed text is not accepted as a correct rule.
#[must_use]
pub fn print_rule(stored: &str) -> Option<(u32, String)> {
    match ParsedRule::strict(stored) {
        Ok(ParsedRule { rule, .. }) => Some((rule.priority, rule.text())),
        Err(_) => split_rule(stored).ok().map(|(priority, _, rest)| (priority, rest.to_owned())),
    }
}

/// Returns stored rules as [`print_rule`] shows them, each after its number.
#[must_use]
pub fn print_numbered(stored: &[String]) -> Vec<String> {
    stored
        .iter()
        .filter_map(|rule| print_rule(rule))
        .map(|(number, rule)| format!("{number} {rule}"))
        .collect()
}

/// Distance between the numbers of rules that have none in the document.
const RULE_STEP: u32 = 10;

/// Returns whether a rule begins with its number.
pub(crate) fn has_number(rule: &str) -> bool {
    rule.trim_start().starts_with(|c: char| c.is_ascii_digit())
}

/// Numbers rules in their order. A rule keeps its stored number if possible, so that a new rule changes no others.
pub(crate) fn number_rules(rules: &[&str], stored: &[String]) -> Vec<String> {
    let known = stored.iter().filter_map(|rule| Some((split_rule(rule).ok()?.2, print_rule(rule)?)));
    let known: Vec<(&str, (u32, String))> = known.collect();
    let mut numbers: Vec<u32> = Vec::new();
    for (position, rule) in rules.iter().map(|rule| rule.trim()).enumerate() {
        let last = numbers.last().copied();
        let waiting = (position - numbers.len()) as u32;
        let has_room = |number: u32| match last {
            None => waiting == 0 || number > waiting,
            Some(last) => number.saturating_sub(last) > waiting,
        };
        let same = known
            .iter()
            .find(|(typed, (number, printed))| (*typed == rule || printed == rule) && has_room(*number));
        if let Some((_, (number, _))) = same {
            let last = last.unwrap_or(0);
            let step = (number - last) / (waiting + 1);
            numbers.extend((1..=waiting).map(|count| last + count * step).chain([*number]));
        }
    }
    while numbers.len() < rules.len() {
        numbers.push(numbers.last().unwrap_or(&0).saturating_add(RULE_STEP));
    }
    numbers.iter().zip(rules).map(|(number, rule)| format!("{number} {}", rule.trim())).collect()
}

/// Returns stored rules for a document. They have no numbers if [`number_rules`] would assign the same ones.
pub(crate) fn print_rules(stored: &[String]) -> Vec<String> {
    let rules: Vec<(u32, String)> = stored.iter().filter_map(|rule| print_rule(rule)).collect();
    let is_regular = rules.iter().zip(1..).all(|((number, _), count)| *number == count * RULE_STEP);
    rules
        .into_iter()
        .map(|(number, rule)| if is_regular { rule } else { format!("{number} {rule}") })
        .collect()
}

/// Returns whether a stored rule denies, without parsing its conditions.
pub(crate) fn is_denial(rule: &str) -> bool {
    rule.split_whitespace().nth(1).is_some_and(|word| word.eq_ignore_ascii_case("deny"))
}
