//! Derives the served rules. One list shows the rules of both sides. Wherever the site's rules could give more access in it than
//! an operator has accepted, a rule limit is added, which the edge checks on its own.

use crate::model::{
    RestrictionSpec,
    rules::{Action, ListedRule, number_rules},
};

/// Parsed [`AddedRules`](crate::model::AddedRules), with the actions that they have now.
pub(crate) struct Group {
    pub(crate) rules: Vec<ListedRule>,
    after: Vec<ListedRule>,
    /// The number of the site's rules that are listed before these.
    pub(super) position: usize,
}

/// Returns the position behind the last of some rules.
fn behind(list: &[ListedRule], is_meant: impl Fn(&ListedRule) -> bool) -> usize {
    list.iter().rposition(is_meant).map_or(0, |last| last + 1)
}

impl Group {
    fn position_in(&self, site: &[ListedRule]) -> usize {
        if site.starts_with(&self.after) {
            return self.after.len();
        }
        // A new rule of the site can be within an earlier exception. The group's limit refuses all other visitors.
        let has_exceptions =
            self.after.iter().any(ListedRule::admits) && self.rules.iter().any(ListedRule::restricts);
        behind(site, |rule| self.after.contains(rule) || (has_exceptions && rule.admits()))
    }

    fn needs_limit(&self, site: &[ListedRule]) -> bool {
        self.rules.iter().any(ListedRule::restricts)
            && site[..self.position].iter().any(|rule| rule.admits() && !self.after.contains(rule))
    }

    /// Returns a list that refuses what this group refused when the operator added it. `earlier` are the groups before it.
    pub(crate) fn as_limit(&self, earlier: &[Self]) -> Vec<ListedRule> {
        let before = self.after.iter().chain(earlier.iter().flat_map(|group| &group.rules));
        let exceptions =
            before.filter(|rule| rule.admits()).map(|rule| rule.replacing(Action::Pass, Action::Allow));
        exceptions.chain(self.rules.iter().cloned()).collect()
    }
}

/// Inserts lists of items before these positions of `base`. They keep their order.
pub(super) fn insert<T>(
    base: impl IntoIterator<Item = T>,
    lists: impl IntoIterator<Item = (usize, Vec<T>)>,
) -> Vec<T> {
    let mut base = base.into_iter();
    let mut all = Vec::new();
    let mut passed = 0;
    for (position, items) in lists {
        all.extend(base.by_ref().take(position.saturating_sub(passed)));
        all.extend(items);
        passed = passed.max(position);
    }
    all.extend(base);
    all
}

/// Returns a limit with the operator's own rules that admit.
fn widen(limit: &[ListedRule], groups: &[Group]) -> Vec<ListedRule> {
    let own = groups.iter().map(|group| {
        let admitting = group.rules.iter().filter(|rule| rule.admits()).cloned().collect();
        (behind(limit, |rule| group.after.contains(rule)), admitting)
    });
    insert(limit.iter().cloned(), own)
}

impl RestrictionSpec {
    /// Returns whether only the [exemptions](crate::model::SiteLimits::exemptions) of the site can skip a sign-in.
    pub(crate) fn limits_exemptions(&self) -> bool {
        self.requires_method() || self.limits.device || !self.limits.removed_rules.is_empty()
    }

    /// Returns the site's rules that no operator has removed.
    pub(crate) fn site_rules(&self) -> Vec<ListedRule> {
        let removed = ListedRule::parse_all(&self.limits.removed_rules);
        let mut rules = ListedRule::parse_all(&self.declared.rules);
        rules.retain(|rule| !removed.contains(rule));
        rules
    }

    pub(crate) fn own_rules(&self) -> Vec<ListedRule> {
        self.added.rules.iter().flat_map(|group| ListedRule::parse_all(&group.rules)).collect()
    }

    pub(crate) fn groups(&self, site: &[ListedRule]) -> Vec<Group> {
        let mut groups: Vec<Group> = Vec::new();
        for added in &self.added.rules {
            let mut rules = ListedRule::parse_all(&added.rules);
            if added.was_public && !self.declared.public && !self.is_public() {
                rules = rules.iter().map(|rule| rule.replacing(Action::Allow, Action::Pass)).collect();
            }
            let mut group = Group { rules, after: ListedRule::parse_all(&added.after), position: 0 };
            group.position = group.position_in(site).max(groups.last().map_or(0, |last| last.position));
            groups.push(group);
        }
        groups
    }

    /// Returns the numbered rules and their limits. Rules keep the numbers that they have in `numbered`, if possible.
    pub(super) fn served_rules(&self, numbered: &[String]) -> (Vec<String>, Vec<Vec<String>>) {
        let site = self.site_rules();
        let groups = self.groups(&site);
        let all = insert(&site, groups.iter().map(|group| (group.position, group.rules.iter().collect())));
        let texts: Vec<&str> = all.iter().map(|rule| rule.text.as_str()).collect();

        let kept = self.limits.rule_lists.iter().map(|list| ListedRule::parse_all(list));
        let kept = kept.filter(|list| !site.starts_with(list)).map(|list| widen(&list, &groups));
        let own = groups.iter().enumerate().filter(|(_, group)| group.needs_limit(&site));
        let own = own.map(|(at, group)| group.as_limit(&groups[..at]));
        let limits = kept.chain(own).chain(self.exemption_limit(&site, &groups));
        (number_rules(&texts, numbered), limits.map(|list| ListedRule::texts(&list)).collect())
    }

    /// Returns the limit that keeps other rules of the site from skipping the operator's protection, if there are any.
    fn exemption_limit(&self, site: &[ListedRule], groups: &[Group]) -> Option<Vec<ListedRule>> {
        let known = ListedRule::parse_all(&self.limits.exemptions);
        let is_exempt = |at: usize| {
            let before = known.iter().take_while(|rule| **rule != site[at]);
            known.contains(&site[at])
                && before.filter(|rule| rule.restricts()).all(|rule| site[..at].contains(rule))
        };
        let is_protected = self.limits.device || !self.is_public();
        let has_new = (0..site.len()).any(|at| site[at].is(Action::Allow) && !is_exempt(at));
        (self.limits_exemptions() && is_protected && has_new).then(|| {
            let own = groups.iter().flat_map(|group| &group.rules).filter(|rule| rule.is(Action::Allow));
            let known = &known[..behind(&known, |rule| rule.is(Action::Allow))];
            let rules = own.chain(known).map(|rule| rule.replacing(Action::Deny, Action::Pass));
            rules.chain([ListedRule::new("pass")]).collect()
        })
    }
}
