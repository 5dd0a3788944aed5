//! Combines the operators' changes from a backup with the current ones. The site's declaration stays.

use crate::{
    model::{
        AddedRules, Declaration, OfKind as _, ResourceSpec, RestrictionSpec, Spec,
        rules::{Action, ListedRule},
    },
    state::{ClusterState, narrow},
};

impl RestrictionSpec {
    /// Returns to the changes of `then`, without the access that was withdrawn since. `base` is the resource.
    pub(crate) fn restore(&mut self, state: &ClusterState, then: &Self, base: &ResourceSpec) {
        if self.has_same_changes(then) {
            return;
        }
        let base = &ResourceSpec { enabled: true, ..base.clone() };
        let then = Self { declared: self.declared.clone(), ..then.clone() };
        self.added.public &= then.added.public;
        let own = self.added.grants.clone();
        let served = self.serve(state, base);
        let had_exemptions = self.limits_exemptions();
        let narrowed = narrow(&then.serve(state, base).into(), &served.clone().into(), state);
        let mut wanted = ResourceSpec::of(&narrowed).unwrap_or(&served).clone();
        wanted.access.rules.clone_from(&served.access.rules);
        // If no method is common to both, the current ones stay in service.
        if !served.access.public && wanted.access.grants().is_empty() {
            wanted.access.copy_methods(&served.access);
        } else if self.limits.grants.is_none() && !served.access.public {
            self.limits.grants.clone_from(&then.limits.grants);
        }
        self.record(state, &served, &wanted);
        self.added.grants.retain(|grant, _| own.contains_key(grant) || then.added.grants.contains_key(grant));
        // Secrets don't return, but the site can declare their methods again.
        if let Some(limit) = self.limits.grants.as_mut().filter(|_| served.access.public) {
            limit.extend(then.limits.grants.iter().flatten().chain(then.added.grants.keys()).cloned());
        }
        self.restore_rules(&then);
        if !had_exemptions && self.limits_exemptions() && then.limits_exemptions() {
            self.limits.exemptions = then.limits.exemptions;
        }
    }

    /// Like [`Self::restore`], for a name without a resource. It only adds the limits that are missing now.
    pub(crate) fn restore_limits(&mut self, then: &Self) {
        let current = Spec::from(self.clone()).without_defaults();
        let earlier = Spec::from(then.clone()).without_defaults();
        let limits =
            [earlier, current].into_iter().filter_map(|json| json["limits"].as_object().cloned()).flatten();
        let exemptions = self.limits_exemptions().then(|| self.limits.exemptions.clone());
        if let Ok(limits) = serde_json::from_value(limits.collect::<serde_json::Map<_, _>>().into()) {
            self.limits = limits;
        }
        self.limits.exemptions = exemptions.unwrap_or_else(|| then.limits.exemptions.clone());
        self.limits.grants.iter_mut().for_each(|limit| limit.extend(self.added.grants.keys().cloned()));
        self.restore_rules(then);
    }

    fn restore_rules(&mut self, then: &Self) {
        let earlier = then.own_rules();
        let current = self.own_rules();
        // A `pass` can keep an `allow` from skipping the sign-in.
        let has_allow = self.site_rules().iter().chain(&earlier).any(|rule| rule.is(Action::Allow));
        let is_unknown = self.declared == Declaration::default();
        let only_admits =
            |rule: &ListedRule| rule.is(Action::Allow) || (rule.admits() && !has_allow && !is_unknown);
        for group in &mut self.added.rules {
            let rules = ListedRule::parse_all(&group.rules);
            group.rules =
                ListedRule::texts(rules.iter().filter(|rule| !only_admits(rule) || earlier.contains(rule)));
        }
        self.added.rules.retain(|group| !group.rules.is_empty());

        let groups = then.groups(&[]);
        for (at, (group, stored)) in groups.iter().zip(&then.added.rules).enumerate() {
            let rules = ListedRule::texts(
                group.rules.iter().filter(|rule| rule.is(Action::Deny) && !current.contains(rule)),
            );
            if rules.is_empty() {
                continue;
            }
            // Rules that admit don't return. As a part of a limit, they are still exceptions.
            if groups[..=at].iter().flat_map(|group| &group.rules).any(ListedRule::admits) {
                self.keep_as_limit(ListedRule::texts(&group.as_limit(&groups[..at])));
            } else {
                let place = self
                    .added
                    .rules
                    .iter()
                    .take_while(|known| known.after.len() < stored.after.len())
                    .count();
                self.added.rules.insert(place, AddedRules { rules, ..stored.clone() });
            }
        }
        then.limits.rule_lists.iter().for_each(|list| self.keep_as_limit(list.clone()));
        for rule in then.limits.removed_rules.iter().filter(|text| ListedRule::new(text).is(Action::Allow)) {
            if !self.limits.removed_rules.contains(rule) {
                self.limits.removed_rules.push(rule.clone());
            }
        }
    }
}
