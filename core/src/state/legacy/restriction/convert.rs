//! Converts a restriction of feature level 4. It did not record who has named a person or written a rule that admits, so these
//! become the site's, and end with its next declaration.

use super::record::{Restriction, rule_action};
use crate::model::{
    AccessSpec, AddedRules, Declaration, Grant, PortName, ResourceSpec, RestrictionSpec, without_numbers,
};

fn has_action(rule: &str, actions: &[&str]) -> bool {
    actions.iter().any(|action| rule_action(rule).eq_ignore_ascii_case(action))
}

impl Restriction {
    /// Returns the current form. `served` is the resource of a site with this name.
    pub(crate) fn convert(&self, served: Option<&ResourceSpec>) -> RestrictionSpec {
        let mut new = RestrictionSpec::default();
        (new.limits.disabled, new.limits.closed_ports) = (self.is_disabled, self.closed_ports.clone());
        if let Some(limit) = self.limit() {
            new.copy_own_settings(&limit);
            self.convert_methods(&mut new, &limit.access);
            self.convert_rules(&mut new, &limit.access.rules);
            (new.limits.middlewares, new.limits.maintenance) = (limit.middlewares, limit.maintenance);
        }
        // Which rule was removed is unknown. This one includes all others.
        new.limits.removed_rules.extend(self.has_removed_rule.then(|| "allow".to_owned()));
        if let Some(served) = served {
            new.declared = self.provisional(&new, served);
            new.added.origins.clone_from(&served.access.origins);
            new.limits.disabled_ports.extend(served.ports.keys().filter(|_| self.is_disabled));
        }
        if !new.limits_exemptions() {
            new.limits.exemptions.clear();
        }
        new
    }

    fn convert_methods(&self, new: &mut RestrictionSpec, limit: &AccessSpec) {
        new.added.grants = limit.grants();
        new.limits.grants = (!limit.public).then(|| new.added.grants.keys().cloned().collect());
        // Sites can't declare "all members".
        let has_members = new.added.grants.contains_key(&Grant::Members);
        new.added.grants.retain(|grant, _| match grant {
            Grant::Pin => self.own_methods.contains("pin"),
            Grant::Password => self.own_methods.contains("password"),
            Grant::Basic(user) => self.own_methods.contains(&format!("basic.{user}")),
            Grant::SignIn | Grant::Members => has_members && self.own_methods.contains("signIn"),
            Grant::Role(_) | Grant::User(_) | Grant::Guest(_) => false,
        });
    }

    fn convert_rules(&self, new: &mut RestrictionSpec, rules: &[String]) {
        let is_doubtful = |rule: &String| self.is_own_rule(rule) && has_action(rule, &["allow", "pass"]);
        let texts = without_numbers(rules);
        let mut of_site = Vec::new();
        let certain = rules.iter().position(is_doubtful).unwrap_or(rules.len());
        for (position, (rule, text)) in rules.iter().zip(texts.clone()).enumerate() {
            if position < certain && self.is_own_rule(rule) {
                new.push_rules(AddedRules { rules: vec![text], after: of_site.clone(), was_public: false });
            } else {
                of_site.push(text);
            }
        }
        // Later rules of operators depend on doubtful ones, so they can only remain as a limit.
        let stays = |rule: &String| self.has_removed_rule || self.is_own_rule(rule);
        let last = rules.iter().rposition(|rule| stays(rule) && has_action(rule, &["deny", "pass"]));
        if let Some(last) = last.filter(|last| *last >= certain || self.has_removed_rule) {
            let listed = texts.into_iter().take(last + 1).filter(|text| of_site.contains(text));
            new.limits.rule_lists.extend(Some(listed.collect::<Vec<_>>()).filter(|list| !list.is_empty()));
        }
        new.limits.exemptions = of_site;
    }

    /// Returns the served settings without what is known to come from operators.
    fn provisional(&self, new: &RestrictionSpec, served: &ResourceSpec) -> Declaration {
        let mut declared = Declaration { provisional: true, names_people: false, ..Declaration::of(served) };
        declared.grants.retain(|grant, hash| new.added.grants.get(grant) != Some(hash));
        if declared.grants.keys().any(|grant| grant.key().is_some()) {
            declared.grants.insert(Grant::SignIn, None);
        }
        declared.rules.retain(|rule| !new.added.rules.iter().any(|group| group.rules.contains(rule)));
        if declared.maintenance == new.limits.maintenance {
            declared.maintenance = Default::default();
        }
        if let Some(needs) = served.origin.as_ref().map(|origin| &origin.needs) {
            for port in needs.ports.iter().filter_map(|port| PortName::try_from(port.clone()).ok()) {
                declared.ports.entry(port).or_default();
            }
            // Without such rules, the site has needed this permission because it declares no methods.
            let has_rule = self.has_removed_rule
                || served.access.rules.iter().any(|rule| has_action(rule, &["allow", "pass"]));
            declared.public |= needs.without_login
                && !has_rule
                && declared.grants.is_empty()
                && !new.added.grants.is_empty();
        }
        declared
    }
}
