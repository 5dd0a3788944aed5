//! Merges the earlier access rules of a resource or an organisation with its current ones.

use std::collections::BTreeMap;

use crate::model::{
    access::ACCESS_RULES_MAX,
    rules::{Action, ParsedRule},
};

/// Stored rules with their actions, by number.
type Rules<'a> = BTreeMap<u32, (Option<Action>, &'a String)>;

fn parse(texts: &[String]) -> Option<Rules<'_>> {
    let rule = |text| ParsedRule::stored(text).ok().map(|parsed| parsed.rule);
    texts.iter().map(|text| rule(text).map(|rule| (rule.priority, (rule.action, text)))).collect()
}

fn has_later(rules: &Rules<'_>, number: u32, action: Action) -> bool {
    rules.range(number..).any(|(later, (own, _))| *later > number && *own == Some(action))
}

/// Returns rules that are close to `then`, but decide each request at least as strictly as `now`. It starts with the current
/// rules, and only removes or adds a rule if that can't give access. `is_public`: the resource is public now.
pub(super) fn merge(then: &[String], now: &[String], is_public: bool) -> Vec<String> {
    merge_list(then, now, if is_public { Owner::PublicResource } else { Owner::ProtectedResource })
}

/// Like [`merge`], for the rules of an organisation.
pub(super) fn merge_of_org(then: &[String], now: &[String]) -> Vec<String> {
    merge_list(then, now, Owner::Org)
}

/// The owner of a list. It determines what happens to a request that no rule matches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    ProtectedResource,
    PublicResource,
    /// No match is like `allow`, which leaves the decision to the resource. So `pass` always restricts.
    Org,
}

fn merge_list(then: &[String], now: &[String], owner: Owner) -> Vec<String> {
    let (Some(earlier), Some(current), true) = (parse(then), parse(now), then != now) else {
        return now.to_vec();
    };
    let mut merged = Rules::new();
    for (&number, &rule) in current.iter().rev() {
        let restricts = match rule.0 {
            Some(Action::Deny) => true,
            Some(Action::Pass) => owner == Owner::Org || has_later(&merged, number, Action::Allow),
            Some(Action::Allow) | None => false,
        };
        if restricts || earlier.get(&number) == Some(&rule) {
            merged.insert(number, rule);
        }
    }
    for (number, rule) in earlier {
        let is_safe = match rule.0 {
            Some(Action::Deny) | None => true,
            Some(Action::Pass) => !has_later(&current, number, Action::Deny),
            Some(Action::Allow) if has_later(&current, number, Action::Deny) => false,
            Some(Action::Allow) => match owner {
                Owner::ProtectedResource => false,
                Owner::PublicResource => true,
                Owner::Org => !has_later(&current, number, Action::Pass),
            },
        };
        if is_safe {
            merged.entry(number).or_insert(rule);
        }
    }
    if merged.len() > ACCESS_RULES_MAX {
        return now.to_vec();
    }
    merged.into_values().map(|(_, text)| text.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_give_no_access_change() {
        let list = |text: &str| text.split_terminator(';').map(str::to_owned).collect::<Vec<_>>();
        for (then, now, is_public, merged) in [
            ("10 deny", "", false, "10 deny"),
            ("", "10 deny", false, "10 deny"),
            ("", "10 allow", false, ""),
            ("10 allow", "", false, ""),
            ("10 allow;20 deny", "", true, "10 allow;20 deny"),
            ("10 allow;20 deny", "20 deny", true, "20 deny"),
            ("10 pass;20 deny", "", false, "10 pass;20 deny"),
            ("10 pass;20 deny", "20 deny", false, "20 deny"),
            ("20 allow", "10 pass;20 allow", false, "10 pass;20 allow"),
            ("", "10 pass;20 allow", false, ""),
            ("10 deny path /a", "10 deny path /b", false, "10 deny path /b"),
            ("10 deny", "10 allow", false, "10 deny"),
        ] {
            assert_eq!(merge(&list(then), &list(now), is_public), list(merged), "{then} and {now}");
        }
    }

    #[test]
    fn an_organisation_keeps_the_rules_that_restrict() {
        let list = |text: &str| text.split_terminator(';').map(str::to_owned).collect::<Vec<_>>();
        for (then, now, merged) in [
            ("", "10 deny", "10 deny"),
            ("", "10 pass", "10 pass"),
            ("", "10 allow;20 deny", "20 deny"),
            ("10 allow;20 deny", "", "10 allow;20 deny"),
            ("10 allow;20 deny", "20 deny", "20 deny"),
            ("10 allow;20 pass", "20 pass", "20 pass"),
            ("10 pass", "20 deny", "20 deny"),
            ("10 deny", "20 pass", "10 deny;20 pass"),
        ] {
            assert_eq!(merge_of_org(&list(then), &list(now)), list(merged), "{then} and {now}");
        }
    }
}
