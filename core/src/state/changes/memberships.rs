//! Invitations of organisations that have begun or ended.

use super::{Changes, Edits, Record as _, dns::added_or_removed};

impl Changes<'_> {
    pub(super) fn pending_memberships(&mut self) {
        let before = self.before;
        let after = self.after;
        for ((org, user), _, is_added) in
            added_or_removed(&before.pending_memberships, &after.pending_memberships)
        {
            // The organisation must not learn a new address.
            let Some(user) = before.users.get(user) else { continue };
            let field = format!("invitation of {}", user.email);
            let org = after.orgs.get(org).map(|org| org.subject(after));
            self.edited(org, Edits::default().flag(&field, !is_added, is_added));
        }
    }
}
