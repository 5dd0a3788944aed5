//! Skips the users and roles of a declaration that the organisation does not have, so that they delay no withdrawal.

use serde_json::Value;

use super::plan::Planner;
use crate::{
    model::{BlueprintNeeds, Grant, RestrictionSpec},
    values::{Slug, cut},
};

/// Longest name in a warning, in bytes. This is the limit for email addresses.
const NAME_MAX: usize = 254;

impl Planner<'_> {
    /// Removes the unknown users and roles from an entry, and returns a warning for each.
    pub(super) fn skip_unknown_people(&self, name: &Slug, entry: &mut Value) -> Vec<String> {
        let org = &self.site.org_id;
        let earlier = self.replaced(name, &BlueprintNeeds::of_entry(entry));
        let earlier =
            earlier.map(|(_, spec)| RestrictionSpec::at(self.state, org, &spec.full_domain).declared);
        // A resource keeps the users who have left the organisation.
        let has_user = |email: &str| {
            self.state.user_with_email(&email.trim().to_lowercase()).is_some_and(|user| {
                user.memberships.contains_key(org)
                    || earlier
                        .as_ref()
                        .is_some_and(|declared| declared.grants.contains_key(&Grant::User(user.id)))
            })
        };
        let has_role =
            |name: &str| self.state.roles().values().any(|role| role.org == *org && role.name == name);
        let unknown_users = take_unknown(entry, "users", has_user).into_iter().map(|text| ("user", text));
        let unknown_roles = take_unknown(entry, "roles", has_role).into_iter().map(|text| ("role", text));
        let warn = |(kind, text): (&str, String)| {
            format!("{name}: org {org} has no {kind} {:?}, so it is skipped", cut(&text, NAME_MAX))
        };
        unknown_users.chain(unknown_roles).map(warn).collect()
    }
}

/// Removes the names from a list of `sign_in` that are not known, and returns them.
fn take_unknown(entry: &mut Value, list: &str, is_known: impl Fn(&str) -> bool) -> Vec<String> {
    let Some(Value::Array(names)) = entry.pointer_mut(&format!("/access/sign_in/{list}")) else {
        return Vec::new();
    };
    let unknown = names.extract_if(.., |name| name.as_str().is_some_and(|name| !is_known(name)));
    unknown.filter_map(|name| name.as_str().map(str::to_owned)).collect()
}
