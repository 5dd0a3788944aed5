//! Warns about the pending deadlines that outlast a removal of rights: those of a former administrator, and those that return rights.

use std::collections::BTreeSet;

use super::revert::deadline::revert;
use crate::{
    model::{Actor, Key, UserSpec, deadline::Deadline},
    state::{
        ClusterState, kind_and_name,
        rights::{Right, Rights},
    },
    values::{Slug, UserId, listed, shortened},
};

/// The rights of a person that a change removes.
struct Loss<'a> {
    /// Whether the person is suspended, or has lost a right for the cluster.
    in_cluster: bool,
    /// The organisations in which the person has lost a role or the membership.
    orgs: BTreeSet<&'a Slug>,
}

impl<'a> Loss<'a> {
    fn between(old: &'a UserSpec, new: &UserSpec) -> Self {
        let smaller = old
            .memberships
            .iter()
            .filter(|(org, roles)| new.memberships.get(*org).is_none_or(|kept| !roles.is_subset(kept)));
        Self {
            in_cluster: (new.suspended && !old.suspended)
                || (old.administrator && !new.administrator)
                || (old.viewer && !new.viewer && !new.administrator),
            orgs: smaller.map(|(org, _)| org).collect(),
        }
    }

    fn is_empty(&self) -> bool {
        !self.in_cluster && self.orgs.is_empty()
    }
}

/// Returns one warning for each such deadline, with the command that ends it.
pub(super) fn about_deadlines(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let mut warnings = Vec::new();
    for deadline in after.deadlines().pending.values() {
        let users = deadline.objects.iter().filter_map(|object| match object.key {
            Key::User(user) => Some(user),
            _ => None,
        });
        let returned = users.filter_map(|user| returned_rights(before, after, deadline, user));
        let Deadline { id, until, .. } = *deadline;
        warnings.extend(later_access(before, after, deadline).into_iter().chain(returned).map(|effect| {
            format!(
                "change {id} is reverted at {until}, {effect}. To prevent this, run `pangolinctl pending keep {id}`"
            )
        }));
    }
    shortened(warnings)
}

/// Describes the access that a revert will give, if its author has just lost the right to give it.
fn later_access(before: &ClusterState, after: &ClusterState, deadline: &Deadline) -> Option<String> {
    let has_right = |state: &ClusterState| {
        Rights::of(state, &deadline.author).within(deadline.administering_org()) == Some(Right::Administer)
    };
    if has_right(after) || !has_right(before) {
        return None;
    }
    let author = match &deadline.author {
        Actor::User(user) => before.users().get(user)?.email.clone(),
        Actor::ApiKey(id) => format!("the API key {:?}", before.api_keys().get(id)?.name),
        _ => return None,
    };
    let revert = revert(after, deadline);
    let openings = revert.openings(after);
    let objects: BTreeSet<String> =
        openings.iter().map(|opening| kind_and_name(&opening.key, &revert.after, after)).collect();
    Some(format!("as {author} has requested. Then these give more access: {}", listed(objects)?))
}

/// Describes the rights that a revert will return to a person who has just lost some.
fn returned_rights(
    before: &ClusterState,
    after: &ClusterState,
    deadline: &Deadline,
    user: UserId,
) -> Option<String> {
    let current = after.user_spec(user)?;
    let lost = Loss::between(before.user_spec(user)?, current);
    if lost.is_empty() {
        return None;
    }
    let reverted = revert(after, deadline).after;
    let returned = Loss::between(reverted.user_spec(user)?, current);
    // The administrators of one organisation must not learn about rights in another one.
    let applies = if lost.in_cluster { !returned.is_empty() } else { !returned.orgs.is_disjoint(&lost.orgs) };
    applies.then(|| format!("and then {} gets rights back", current.email))
}
