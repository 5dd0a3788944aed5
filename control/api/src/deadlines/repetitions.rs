//! Public access and a removed rule each have their own opening, and are also changed settings. People read them only once.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::{
    edit::openings::{Opening, OpeningKind},
    model::{Key, decision::Edit, rules::print_rule},
};

/// What the openings of one object say in their own words.
#[derive(Default)]
struct Named {
    is_public: bool,
    /// The number and the printed form of each.
    removed_rules: BTreeSet<(u32, String)>,
}

impl Named {
    /// Returns whether an edit adds nothing to that. If a list of rules differs in any other way, the edit is needed.
    fn explains(&self, edit: &Edit) -> bool {
        match edit.field.as_str() {
            "access.public" => self.is_public,
            "access.pin" | "access.password" | "access.signIn" | "access.guests" => {
                self.is_public && !edit.before.is_empty() && edit.after.is_empty()
            }
            "access.rules" | "rules" if edit.before != edit.after => {
                let kept = edit.before.split(", ").filter(|rule| !self.is_removed(rule));
                kept.collect::<Vec<_>>().join(", ") == edit.after
            }
            _ => false,
        }
    }

    /// Rules are stored as they were typed, but openings have their printed form.
    fn is_removed(&self, stored: &str) -> bool {
        print_rule(stored).is_some_and(|rule| self.removed_rules.contains(&rule))
    }
}

/// Returns the openings without the changed settings that another one already names.
pub(super) fn without_repetitions(openings: &[Opening]) -> impl Iterator<Item = Opening> {
    let mut named: BTreeMap<&Key, Named> = BTreeMap::new();
    for opening in openings {
        match &opening.kind {
            OpeningKind::Public => named.entry(&opening.key).or_default().is_public = true,
            OpeningKind::Rule(rule) | OpeningKind::OrgRule(_, rule) => {
                named.entry(&opening.key).or_default().removed_rules.insert((rule.priority, rule.text()));
            }
            _ => {}
        }
    }
    openings.iter().cloned().filter_map(move |mut opening| {
        let Some(named) = named.get(&opening.key) else { return Some(opening) };
        let OpeningKind::Settings(_, edits) = &mut opening.kind else { return Some(opening) };
        edits.retain(|edit| !named.explains(edit));
        (!edits.is_empty()).then_some(opening)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_edits_that_are_named_completely_are_omitted() {
        let named = Named { is_public: false, removed_rules: [(10, "deny".to_owned())].into() };
        for (field, before, after, expected) in [
            ("access.rules", "10 deny", "", true),
            ("access.rules", "10: deny", "", true),
            ("rules", "10 deny, 20 allow", "20 allow", true),
            ("access.rules", "10 deny, …", "…", true),
            ("access.rules", "10 deny", "10 allow", false),
            ("access.rules", "10 deny, 20 pass", "", false),
            ("access.rules", "10 deny, 20 pass", "15 allow, 20 pass", false),
            ("access.rules", "", "", false),
            ("access.public", "false", "true", false),
            ("access.signIn", "members", "", false),
            ("access.pin", "", "", false),
        ] {
            let edit = Edit { field: field.to_owned(), before: before.to_owned(), after: after.to_owned() };
            assert_eq!(named.explains(&edit), expected, "{edit}");
        }
    }
}
