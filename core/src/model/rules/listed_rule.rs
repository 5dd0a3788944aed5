//! Rules in lists that have an order instead of numbers.

use super::{parse::ParsedRule, rule::Action};

/// A rule without a number. Two spellings of the same rule are equal.
#[derive(Clone, Debug)]
pub(crate) struct ListedRule {
    /// The text as its author has written it.
    pub(crate) text: String,
    /// The text as the edge understands it.
    pub(crate) printed: String,
    /// `None`: the rule is not used.
    pub(crate) action: Option<Action>,
}

impl PartialEq for ListedRule {
    fn eq(&self, other: &Self) -> bool {
        self.printed == other.printed
    }
}

impl ListedRule {
    pub(crate) fn new(text: &str) -> Self {
        let rule = ParsedRule::stored(&format!("0 {text}")).ok().map(|parsed| parsed.rule);
        let printed = rule.as_ref().map_or_else(|| text.to_owned(), super::rule::Rule::text);
        Self { text: text.to_owned(), printed, action: rule.and_then(|rule| rule.action) }
    }

    pub(crate) fn parse_all(texts: &[String]) -> Vec<Self> {
        texts.iter().map(|text| Self::new(text)).collect()
    }

    pub(crate) fn texts<'a>(rules: impl IntoIterator<Item = &'a Self>) -> Vec<String> {
        rules.into_iter().map(|rule| rule.text.clone()).collect()
    }

    pub(crate) fn is(&self, action: Action) -> bool {
        self.action == Some(action)
    }

    /// Returns whether it lets visitors past later rules.
    pub(crate) fn admits(&self) -> bool {
        self.is(Action::Allow) || self.is(Action::Pass)
    }

    /// Returns whether it can be stricter than another rule.
    pub(crate) fn restricts(&self) -> bool {
        self.is(Action::Deny) || self.is(Action::Pass)
    }

    /// Returns the rule with the action `to` if it has the action `from`.
    pub(crate) fn replacing(&self, from: Action, to: Action) -> Self {
        if !self.is(from) {
            return self.clone();
        }
        let conditions = self.text.trim_start_matches(|c: char| !c.is_whitespace());
        Self::new(&format!("{}{conditions}", to.as_str()))
    }
}
