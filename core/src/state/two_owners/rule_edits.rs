//! Stores what an operator's request changes in the served list of rules.

use super::rules::{Group, insert};
use crate::model::{
    AccessSpec, AddedRules, RestrictionSpec,
    rules::{Action, ListedRule},
    without_numbers,
};

/// Where a served rule comes from.
#[derive(Clone, Copy, PartialEq)]
enum Author {
    /// This position in the site's rules.
    Site(usize),
    /// This position in this group.
    Operator { group: usize, position: usize },
}

/// Returns the author of each rule of `new`. `None`: the request adds it.
fn find_authors(
    site: &[ListedRule],
    groups: &[Group],
    old: &[String],
    new: &[String],
) -> Vec<Option<Author>> {
    let own = groups.iter().enumerate().map(|(group, added)| {
        let rules = added
            .rules
            .iter()
            .enumerate()
            .map(|(position, rule)| (Author::Operator { group, position }, rule));
        (added.position, rules.collect())
    });
    let served = insert(site.iter().enumerate().map(|(at, rule)| (Author::Site(at), rule)), own);
    let mut unmatched: Vec<_> = served.into_iter().enumerate().collect();
    let wanted = ListedRule::parse_all(&without_numbers(new));
    let mut authors = vec![None; new.len()];
    // Both sides can have the same rule. Then the number tells which one remains.
    for needs_number in [true, false] {
        for ((author, rule), text) in
            authors.iter_mut().zip(&wanted).zip(new).filter(|((author, _), _)| author.is_none())
        {
            let found = unmatched
                .iter()
                .position(|(at, (_, known))| *known == rule && (!needs_number || old.get(*at) == Some(text)));
            *author = found.map(|found| unmatched.remove(found).1.0);
        }
    }
    // A rule of the site that denies more in its new place is the operator's there.
    for at in 0..wanted.len() {
        if let Some(Author::Site(own)) = authors[at]
            && wanted[at].is(Action::Deny)
            && site_positions(&authors[at..]).any(|other| other < own && site[other].admits())
        {
            authors[at] = None;
        }
    }
    authors
}

fn site_positions(authors: &[Option<Author>]) -> impl Iterator<Item = usize> {
    authors.iter().filter_map(|author| if let Some(Author::Site(at)) = author { Some(*at) } else { None })
}

fn remove(texts: &mut Vec<String>, is_removed: impl Fn(&ListedRule) -> bool) {
    texts.retain(|text| !is_removed(&ListedRule::new(text)));
}

impl RestrictionSpec {
    pub(super) fn record_rules(&mut self, old: &AccessSpec, new: &AccessSpec) {
        if old.rules == new.rules {
            return;
        }
        let site = self.site_rules();
        let groups = self.groups(&site);
        let authors = find_authors(&site, &groups, &old.rules, &new.rules);
        let earlier = std::mem::take(&mut self.added.rules);
        for (at, text) in without_numbers(&new.rules).into_iter().enumerate() {
            let passed = site_positions(&authors[..at]).max().map_or(0, |last| last + 1);
            let was_public = new.public && !new.device;
            let mut added =
                AddedRules { rules: vec![text], after: ListedRule::texts(&site[..passed]), was_public };
            match authors[at] {
                Some(Author::Site(_)) => continue,
                Some(Author::Operator { group, position }) => {
                    let known = &earlier[group];
                    let place = groups[group].position;
                    (added.rules, added.was_public) = (vec![known.rules[position].clone()], known.was_public);
                    // Unless the request moves it, the site's newer rules don't become exceptions to it.
                    if passed <= place && site_positions(&authors[at..]).all(|later| later >= place) {
                        added.after.clone_from(&known.after);
                    }
                }
                None => {}
            }
            self.push_rules(added);
        }
        let remaining: Vec<&ListedRule> = site_positions(&authors).map(|at| &site[at]).collect();
        self.remove_site_rules(&site, |rule| site.contains(rule) && !remaining.contains(&rule));
    }

    /// A site's `deny` stays while it is declared: its withdrawals would otherwise have no effect. It only leaves the limits.
    fn remove_site_rules(&mut self, site: &[ListedRule], is_removed: impl Fn(&ListedRule) -> bool) {
        let closed: Vec<&ListedRule> = site.iter().filter(|rule| rule.admits() && is_removed(rule)).collect();
        let is_provisional = self.declared.provisional;
        remove(&mut self.declared.rules, |rule| is_provisional && !rule.admits() && is_removed(rule));
        for group in &mut self.added.rules {
            remove(&mut group.after, |rule| is_removed(rule) && (rule.admits() || is_provisional));
        }
        for mut list in std::mem::take(&mut self.limits.rule_lists) {
            remove(&mut list, &is_removed);
            self.keep_as_limit(list);
        }
        if !closed.is_empty() {
            self.limits.removed_rules.extend(ListedRule::texts(closed));
            self.keep_as_limit(ListedRule::texts(site.iter().filter(|rule| !is_removed(rule))));
            let is_unused = |rule: &ListedRule| rule.is(Action::Allow) && !site.contains(rule);
            remove(&mut self.limits.exemptions, |rule| is_removed(rule) || is_unused(rule));
        }
    }

    /// Appends rules of an operator.
    pub(crate) fn push_rules(&mut self, new: AddedRules) {
        match self.added.rules.last_mut() {
            Some(last) if (&last.after, last.was_public) == (&new.after, new.was_public) => {
                last.rules.extend(new.rules)
            }
            _ => self.added.rules.push(new),
        }
    }

    /// Adds a list of rules to the limits, as far as it refuses anybody.
    pub(crate) fn keep_as_limit(&mut self, mut list: Vec<String>) {
        let last = list.iter().rposition(|text| ListedRule::new(text).restricts());
        list.truncate(last.map_or(0, |last| last + 1));
        if !list.is_empty() && !self.limits.rule_lists.contains(&list) {
            self.limits.rule_lists.push(list);
        }
    }

    /// Accepts the site's current rules as exemptions when an operator's protection begins.
    pub(super) fn update_exemptions(&mut self, had_exemptions: bool) {
        if !self.limits_exemptions() {
            self.limits.exemptions.clear();
        } else if !had_exemptions {
            self.limits.exemptions = ListedRule::texts(&self.site_rules());
        }
    }
}
