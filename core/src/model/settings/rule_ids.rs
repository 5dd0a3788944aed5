//! IDs of access rules, which clients of Pangolin's API store. The ID of a rule is its number, unless the rule has moved, or
//! a moved rule has this ID. Only these exceptions are stored.

use std::collections::{BTreeMap, BTreeSet};

use super::ResourceSpec;
use crate::model::rules::print_rule;

/// First ID for rules whose number is the ID of another rule. It is above the usual priorities, which stay free.
pub const SPARE_ID_FIRST: u32 = 1_000_001;

impl ResourceSpec {
    fn rule_texts(&self) -> BTreeMap<u32, String> {
        self.access.rules.iter().filter_map(|rule| print_rule(rule)).collect()
    }

    /// Returns the ID of each rule by its number. No ID occurs twice.
    pub fn ids_of_rules(&self) -> BTreeMap<u32, u32> {
        let numbers: Vec<u32> = self.rule_texts().into_keys().collect();
        let mut ids = BTreeMap::new();
        let mut taken = BTreeSet::new();
        let stored = numbers.iter().filter_map(|number| Some((*number, *self.rule_ids.get(number)?)));
        for (number, id) in stored.chain(numbers.iter().map(|number| (*number, *number))) {
            if !ids.contains_key(&number) && taken.insert(id) {
                ids.insert(number, id);
            }
        }
        let spare = (SPARE_ID_FIRST..).filter(|id| !taken.contains(id));
        let without_id: Vec<u32> = numbers.into_iter().filter(|number| !ids.contains_key(number)).collect();
        ids.extend(without_id.into_iter().zip(spare));
        ids
    }

    /// Lets each rule keep the ID that it has in `before`. A rule is recognised by its text, or else by its number.
    pub fn follow_moved_rules(&mut self, before: &Self) {
        let ids = before.ids_of_rules();
        let mut earlier = before.rule_texts();
        let mut later = self.rule_texts();
        self.rule_ids.clear();
        for (by_number, by_text) in [(true, true), (false, true), (true, false)] {
            later.retain(|number, text| {
                let is_same = |(old_number, old_text): &(&u32, &String)| {
                    (!by_number || *old_number == number) && (!by_text || *old_text == text)
                };
                let Some(old) = earlier.iter().find(is_same).map(|(old, _)| *old) else { return true };
                earlier.remove(&old);
                self.rule_ids.extend(ids.get(&old).map(|id| (*number, *id)));
                false
            });
        }
    }

    /// Gives the rules of earlier settings the numbers that they have `now`, because a restore compares rules by number.
    /// Among equal priorities, each new rule moves the others.
    pub(crate) fn align_rules(&mut self, now: &Self) {
        let earlier = self.ids_of_rules();
        let current = now.ids_of_rules();
        let moved = |id: &u32| current.iter().find(|(_, own)| *own == id).map(|(number, _)| *number);
        let numbers = earlier.iter().filter_map(|(number, id)| {
            Some((*number, moved(id).or((!current.contains_key(number)).then_some(*number))?))
        });
        let numbers: BTreeMap<u32, u32> = numbers.collect();
        if !self.sent_values.align_rules(&now.sent_values, |number| current.contains_key(&number)) {
            return;
        }
        let renumber = |rule: &String| {
            let (number, rest) = rule.split_once(' ')?;
            let number = *numbers.get(&number.parse().ok()?)?;
            Some((number, format!("{number} {rest}")))
        };
        self.access.rules =
            self.access.rules.iter().filter_map(renumber).collect::<BTreeMap<_, _>>().into_values().collect();
        self.rule_ids = numbers.iter().map(|(old, new)| (*new, earlier[old])).chain(current).collect();
        self.rule_ids.retain(|number, id| number != id);
    }

    /// Keeps the IDs at their numbers, unless the change sets them, and stores only the exceptions.
    pub(super) fn prepare_rule_ids(&mut self, before: Option<&Self>) {
        if let Some(before) = before.filter(|before| !before.rule_ids.is_empty())
            && (self.rule_ids.is_empty() || self.rule_ids == before.rule_ids)
        {
            self.rule_ids = before.ids_of_rules();
        }
        if !self.rule_ids.is_empty() {
            self.rule_ids = self.ids_of_rules();
            self.rule_ids.retain(|number, id| number != id);
        }
    }
}
