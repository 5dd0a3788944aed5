//! What an organisation can do with its members, if the cluster allows invitations.
//!
//! Its administrator can open the link of a new account, so the address proves nothing. [`UserSpec::only_org`] limits such an account.

use super::{
    ClusterState, SpecChange,
    rights::{Right, Rights},
};
use crate::{
    model::{
        Actor, Key, OfKind as _, Refusal, UserSpec,
        access::{AccountRefusal, Grant},
    },
    values::{Slug, UserId},
};

/// Starts the ID of an organisation's link that only the mailbox of the person has received.
pub const MAILED_PREFIX: &str = "mailed";
/// Starts the ID of a link from "Forgot your password?". All other links of users are invitations.
pub const RESET_PREFIX: &str = "reset";

impl ClusterState {
    /// Returns whether administrators of organisations can add and remove members.
    #[must_use]
    pub fn orgs_can_invite(&self) -> bool {
        self.cluster_spec().is_some_and(|spec| spec.org_invitations)
    }

    /// Returns whether a user can have access in an organisation.
    #[must_use]
    pub fn counts_in(&self, user: UserId, org: &Slug) -> bool {
        self.user_spec(user).is_none_or(|spec| spec.counts_in(org))
    }

    /// Returns whether an account has no credential, and has never signed in.
    #[must_use]
    pub fn is_unused(&self, user: UserId) -> bool {
        self.people.accounts.get(&user).is_none_or(|record| record.last_sign_in.is_none())
            && self.credentials_of(user).is_empty()
    }

    /// Returns the organisation that can create a one-time link for a user.
    #[must_use]
    pub fn inviting_org(&self, user: UserId) -> Option<&Slug> {
        self.user_spec(user)?.only_org.as_ref().filter(|_| self.orgs_can_invite() && self.is_unused(user))
    }

    /// Returns the person who has created a one-time link.
    #[must_use]
    pub fn creator_of_link(&self, id: &str) -> Option<UserId> {
        self.people.origins.get(&Grant::AccountLink(id.to_owned()))?.user
    }

    /// Returns whether a change only adds, changes or removes a member of this organisation.
    pub(super) fn changes_member(&self, org: &Slug, change: SpecChange<'_>) -> bool {
        let elsewhere = |user: &UserSpec| {
            let mut user = user.clone();
            user.memberships.remove(org);
            user
        };
        let is_allowed = match [change.before, change.after].map(|spec| spec.and_then(UserSpec::of)) {
            [Some(old), Some(new)] => elsewhere(old) == elsewhere(new),
            [Some(user), None] | [None, Some(user)] => user.belongs_only_to(org),
            [None, None] => false,
        };
        is_allowed && self.orgs_can_invite()
    }

    /// Lets an account count everywhere, because the owner of its address is its first user.
    pub(super) fn confirm_address(&mut self, user: UserId) -> Result<(), AccountRefusal> {
        if let Some(spec) = self.user_spec(user).filter(|spec| spec.only_org.is_some()).cloned() {
            self.is_unused(user).then_some(()).ok_or(AccountRefusal::Unconfirmed)?;
            self.write_named_fields(&Key::User(user), &UserSpec { only_org: None, ..spec }.into());
        }
        Ok(())
    }

    /// Checks the link of an unconfirmed account before it sets a password. A mailed one confirms the address.
    pub(super) fn accept_invitation(&mut self, link: &str, user: UserId) -> Result<(), Refusal> {
        let Some(spec) = self.user_spec(user).filter(|spec| spec.only_org.is_some()).cloned() else {
            return Ok(());
        };
        let administers = |creator| {
            Rights::of(self, &Actor::User(creator)).within(spec.only_org.as_ref()) == Some(Right::Administer)
        };
        if !self.creator_of_link(link).is_none_or(administers) {
            return Err(Refusal::Forbidden(
                "the sender of this link is no longer an administrator: ask for a new one".to_owned(),
            ));
        }
        if [MAILED_PREFIX, RESET_PREFIX].iter().any(|prefix| link.starts_with(prefix)) && self.is_unused(user)
        {
            self.confirm_address(user)?;
        }
        Ok(())
    }
}
