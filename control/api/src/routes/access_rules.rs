//! Checks the access rules of a request before they are stored. The state only checks what every version can check.

use std::collections::BTreeMap;

use pangolin_core::model::{
    access::{ACCESS_RULE_MAX, ACCESS_RULES_MAX},
    rules::{print_rule, rule_to_store, split_rule},
};

use crate::failure::ApiFailure;

/// Rules by number. None removes a rule.
type RuleChanges = BTreeMap<u32, Option<String>>;

/// Replaces each rule with the text to store, which includes its number. `stored` are the current rules of the resource, and
/// `keeps_others` says whether those that are not named remain.
pub(super) fn prepare(
    changes: &mut RuleChanges,
    stored: &[String],
    keeps_others: bool,
) -> Result<(), ApiFailure> {
    let kept = stored.iter().filter(|rule| keeps_others && !is_named(changes, rule)).count();
    check_count(kept + changes.values().flatten().count())?;
    for (number, rule) in changes {
        let Some(rule) = rule else { continue };
        // Programs send back what they have read, also rules that an earlier version has accepted.
        let printed = Some((*number, rule.trim().to_owned()));
        let unchanged = || stored.iter().find(|stored| print_rule(stored) == printed).cloned();
        *rule = text_to_store(*number, rule).or_else(|failure| unchanged().ok_or(failure))?;
    }
    Ok(())
}

pub(super) fn check_count(count: usize) -> Result<(), ApiFailure> {
    match count {
        ..=ACCESS_RULES_MAX => Ok(()),
        _ => Err(ApiFailure::limit(format!(
            "too many rules: an application has at most {ACCESS_RULES_MAX} rules"
        ))),
    }
}

pub(super) fn text_to_store(number: u32, rule: &str) -> Result<String, ApiFailure> {
    let text = format!("{number} {}", rule.trim());
    let invalid = |message: String| ApiFailure::invalid(message).field(format!("rules.{number}"));
    if text.len() > ACCESS_RULE_MAX {
        return Err(invalid(format!("rule {number} is longer than {ACCESS_RULE_MAX} bytes, the limit")));
    }
    rule_to_store(&text).map_err(|error| invalid(error.to_string()))
}

/// Returns whether a request replaces or removes a stored rule.
pub(super) fn is_named(changes: &RuleChanges, stored: &str) -> bool {
    split_rule(stored).is_ok_and(|(number, ..)| changes.contains_key(&number))
}
