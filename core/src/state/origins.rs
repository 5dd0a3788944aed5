//! Ends everything whose origin has ended, after each command.
//!
//! This compares the states before and after the command. So it covers every way in which a user, a credential or a provider
//! can change, including restores. `grant_origins.rs` records who has created a grant, and `creators.rs` decides what ends with
//! the rights of this creator.

use std::{collections::BTreeSet, time::Duration};

use imbl::OrdMap;

use super::{
    ClusterState,
    changes::{added_or_removed, differences},
    identity::SIGN_IN_TIME,
    retain,
};
use crate::{
    model::{
        Actor, Body, Command, Key, Refusal, RoleSpec, Spec, UserSpec,
        access::{AccountChange, Credentials, Grant, PeopleChange, Session, Subject},
    },
    values::{RoleId, Slug, UserId, feature},
};

/// No challenge of a passkey, and no proof for the form of a code, is valid for longer than this.
const PROOF_LIFETIME_MAX: Duration = Duration::from_secs(3600);

/// Returns the secrets in credentials. Their use and a new encryption key don't change them.
fn secrets(credentials: Option<&Credentials>) -> (&str, Option<&[u8]>) {
    let totp = credentials.and_then(|own| own.totp.as_ref()).map(|totp| totp.secret.content.as_slice());
    (credentials.map_or("", |own| &own.password), totp)
}

/// Returns the settings of a user that decide who can sign in to the account.
fn sign_in_settings(spec: Option<&Spec>) -> Option<(&str, bool, bool, Option<&Slug>)> {
    let Some(Spec::User(user)) = spec else { return None };
    Some((&user.email, user.suspended, user.local_credentials, user.only_org.as_ref()))
}

impl ClusterState {
    /// Completes a command that has changed the state `before`.
    ///
    /// # Errors
    /// The command gives a suspended user an API key.
    pub(super) fn follow_origins(
        &mut self,
        before: &Self,
        command: &Command,
        keys: &mut BTreeSet<Key>,
    ) -> Result<(), Refusal> {
        if self.feature_level < feature::THIRD {
            return Ok(());
        }
        if before.feature_level < feature::THIRD {
            self.record_links(&OrdMap::new());
            self.shorten_provider_sessions();
        }
        if before.feature_level < feature::FOURTH && self.feature_level >= feature::FOURTH {
            self.end_tokens_of_former_administrators();
        }
        let matters = |key: &Key, after: Option<&Spec>| match key {
            Key::User(_) | Key::ApiKey(_) | Key::Provider(_) => true,
            Key::Resource(_) => after.is_none(),
            _ => false,
        };
        if before.changes_among(self, keys).any(|change| matters(change.key, change.after)) {
            let applied = self.clone();
            self.follow_settings(before, &applied, command)?;
            keys.extend(self.update_specs(&applied));
        }
        if self.feature_level >= feature::SIXTH {
            // This command has ended the earlier credentials itself, and the new password must stay.
            let is_confirmation = matches!(&command.body, Body::People(change) if matches!(**change, PeopleChange::AddressConfirmed { .. }));
            if !is_confirmation {
                self.reset_unconfirmed_accounts(before, keys);
            }
            self.end_grants_without_right(before, keys);
            self.follow_pending_memberships(before, keys);
        }
        self.follow_credentials(before, command, keys);
        self.record_origins(before, command);
        Ok(())
    }

    fn follow_settings(&mut self, before: &Self, applied: &Self, command: &Command) -> Result<(), Refusal> {
        let named: BTreeSet<&Key> = match &command.body {
            Body::Batch(batch) => batch.changes().map(|operation| &operation.key).collect(),
            _ => BTreeSet::new(),
        };
        let mut gone = BTreeSet::new();
        let mut demoted = BTreeSet::new();
        let mut deletes_key = false;
        let mut deletes_resource = false;
        for change in before.spec_changes(applied) {
            match (change.key, change.before, change.after) {
                (Key::User(id), _, None) => drop(gone.insert(*id)),
                (Key::User(id), Some(Spec::User(old)), Some(Spec::User(new))) => {
                    if new.suspended && !old.suspended {
                        gone.insert(*id);
                    }
                    demoted.extend((old.administrator && !new.administrator).then_some(*id));
                    // A revert must leave the memberships to their providers.
                    if named.contains(change.key)
                        && before.history.deadlines_with(change.key).next().is_none()
                    {
                        self.take_over_memberships(before, *id, old, new);
                    }
                    self.end_provider_memberships(*id);
                }
                (Key::Provider(id), Some(Spec::Provider(old)), Some(Spec::Provider(new))) => {
                    self.follow_provider(id, old, new);
                }
                (_, _, Some(Spec::ApiKey(key))) => {
                    key.user_id.map_or(Ok(()), |user| self.need_active_user(user))?
                }
                (Key::ApiKey(_), _, None) => deletes_key = true,
                (Key::Resource(_), _, None) => deletes_resource = true,
                _ => {}
            }
        }
        // Also the links of a deleted provider, which have given no role.
        for (_, subject, _) in added_or_removed(
            &before.authentication.sign_in_methods.subjects,
            &applied.authentication.sign_in_methods.subjects,
        ) {
            self.end_provider_memberships(subject.user);
        }
        if !gone.is_empty() {
            self.end_access_of(&gone, applied);
        }
        if deletes_resource {
            let resources = &self.publishing.resources;
            retain(&mut self.authentication.grants.tokens, |_, token| {
                token.resource.is_none_or(|id| resources.contains_key(&id))
            });
        }
        if deletes_key || !gone.is_empty() || !demoted.is_empty() {
            self.end_grants(&gone, &demoted);
        }
        if !demoted.is_empty() && self.feature_level >= feature::FOURTH {
            self.end_tokens_of_former_administrators();
        }
        Ok(())
    }

    /// A membership that an administrator changes no longer ends with the roles from a provider. The roles of a manifest
    /// don't count, because a manifest never decides who is a member.
    fn take_over_memberships(&mut self, before: &Self, user: UserId, old: &UserSpec, new: &UserSpec) {
        let Some(record) = self.authentication.grants.accounts.get(&user) else { return };
        let is_of_manifest = |id: &RoleId| {
            let mut roles =
                [before, &*self].into_iter().filter_map(|state| state.get::<RoleSpec>(&Key::Role(*id)));
            roles.any(|role| role.manifest.is_some())
        };
        let stays = |org: &&Slug| match (old.memberships.get(*org), new.memberships.get(*org)) {
            (Some(old), Some(new)) => old.symmetric_difference(new).all(is_of_manifest),
            (old, new) => old == new,
        };
        let remaining = record.provider_memberships.iter().filter(stays).cloned().collect();
        self.account_record(user).provider_memberships = remaining;
    }

    /// Ends the sessions, tokens and API keys of users who were suspended or deleted, and the devices of deleted ones.
    pub(super) fn end_access_of(&mut self, users: &BTreeSet<UserId>, applied: &Self) {
        retain(&mut self.authentication.accounts.sessions, |(user, _), _| !users.contains(user));
        retain(&mut self.authentication.sign_in_methods.sessions, |(user, _), _| !users.contains(user));
        retain(&mut self.authentication.grants.tokens, |_, token| !users.contains(&token.user));
        retain(&mut self.authentication.devices.issued, |_, device| {
            applied.principals.users.contains_key(&device.user)
        });
        let is_theirs = |id: &String| {
            applied.person_of(&Actor::ApiKey(id.clone())).is_some_and(|user| users.contains(&user))
        };
        retain(&mut self.principals.api_keys, |id, _| !is_theirs(id));
    }

    /// Ends the grants of users who are `gone`, and the one-time links of deleted API keys. Former administrators lose the
    /// grants that only administrators can create.
    fn end_grants(&mut self, gone: &BTreeSet<UserId>, demoted: &BTreeSet<UserId>) {
        for (grant, origin) in self.authentication.grants.origins.clone() {
            let is_in = |users: &BTreeSet<UserId>| origin.user.is_some_and(|user| users.contains(&user));
            let has_lost_key =
                origin.api_key.as_ref().is_some_and(|key| !self.principals.api_keys.contains_key(key));
            let ends = match grant {
                Grant::AccountLink(_) => is_in(gone) || is_in(demoted) || has_lost_key,
                Grant::JoinToken(_) => is_in(gone) || is_in(demoted),
                _ => is_in(gone),
            };
            if ends {
                self.end_grant(&grant);
            }
        }
    }

    /// Ends the personal tokens that a user has created for others, unless this user is still an administrator.
    fn end_tokens_of_former_administrators(&mut self) {
        let origins = &self.authentication.grants.origins;
        let users = &self.principals.users;
        retain(&mut self.authentication.grants.tokens, |id, _| {
            let creator = origins.get(&Grant::PersonalToken(id.clone())).and_then(|origin| origin.user);
            creator.is_none_or(|creator| users.get(&creator).is_some_and(|user| user.administrator))
        });
    }

    /// Updates the links of users after a change of the accounts at providers. Returns these users.
    fn record_links(&mut self, before: &OrdMap<(Slug, String), Subject>) -> BTreeSet<UserId> {
        let after = self.authentication.sign_in_methods.subjects.clone();
        let mut users = BTreeSet::new();
        for (key, subject, is_added) in added_or_removed(before, &after) {
            let record = self.account_record(subject.user);
            record.has_had_link = true;
            match is_added {
                true => drop(record.links.entry(key.clone()).or_default()),
                false => drop(record.links.remove(key)),
            }
            users.insert(subject.user);
        }
        users
    }

    /// Ends the one-time links, proofs and challenges of users whose credentials have changed, or whose sessions have ended.
    fn follow_credentials(&mut self, before: &Self, command: &Command, keys: &BTreeSet<Key>) {
        let mut changed = self.record_links(&before.authentication.sign_in_methods.subjects);
        let credentials = differences(
            &before.authentication.accounts.credentials,
            &self.authentication.accounts.credentials,
        );
        changed.extend(credentials.filter(|one| secrets(one.old) != secrets(one.new)).map(|one| *one.key));
        let passkeys = added_or_removed(
            &before.authentication.sign_in_methods.passkeys,
            &self.authentication.sign_in_methods.passkeys,
        );
        changed.extend(passkeys.map(|(_, passkey, _)| passkey.user));
        changed.extend(before.changes_among(self, keys).filter_map(|change| match change.key {
            Key::User(id) if sign_in_settings(change.before) != sign_in_settings(change.after) => Some(*id),
            _ => None,
        }));
        if let Body::Account(change) = &command.body
            && let AccountChange::SessionsEnded { user, id: None }
            | AccountChange::SecondFactorSet { user, .. } = &**change
        {
            changed.insert(*user);
        }
        if !changed.is_empty() {
            retain(&mut self.authentication.accounts.links, |_, link| {
                link.user.is_none_or(|user| !changed.contains(&user))
            });
            self.end_local_credentials(&changed);
        }
        let sessions = self.authentication.accounts.sessions.clone();
        let at_providers = self.authentication.sign_in_methods.sessions.clone();
        for (key, session, _) in
            added_or_removed(&before.authentication.accounts.sessions, &sessions).filter(|one| !one.2)
        {
            changed.extend(self.ends_proofs(session, command).then_some(key.0));
            self.authentication.sign_in_methods.sessions.remove(key);
            self.authentication.grants.refresh_tokens.remove(key);
        }
        for (key, session, _) in
            added_or_removed(&before.authentication.sign_in_methods.sessions, &at_providers)
                .filter(|one| !one.2)
        {
            // The user might be about to enter a code, which would open the session.
            changed.extend((session.since + SIGN_IN_TIME > self.time).then_some(key.0));
            self.authentication.grants.refresh_tokens.remove(key);
        }
        for user in changed {
            // A user that a restore has removed can return.
            match self.principals.users.contains_key(&user) || self.user_set_aside(user).is_some() {
                true => self.account_record(user).changed = self.revision,
                false => drop(self.authentication.grants.accounts.remove(&user)),
            }
        }
    }

    /// Returns whether the proofs of a user end with a session that this command has removed.
    ///
    /// A session that only makes room for a new one withdraws no access, so other sign-ins can continue. The exception is a
    /// recent one with a second factor, because its proof could otherwise be used again.
    fn ends_proofs(&self, session: &Session, command: &Command) -> bool {
        let makes_room = self.feature_level >= feature::EIGHTH
            && matches!(&command.body, Body::Account(change) if matches!(**change, AccountChange::SessionOpened { .. }));
        let has_valid_proof = session.factors > 1 && session.created + PROOF_LIFETIME_MAX > self.time;
        session.until > self.time && (!makes_room || has_valid_proof)
    }

    /// Removes the passkeys and own tokens of those users who must not have any.
    fn end_local_credentials(&mut self, users: &BTreeSet<UserId>) {
        let users: BTreeSet<&UserId> =
            users.iter().filter(|user| !self.allows_local_credentials(**user)).collect();
        if !users.is_empty() {
            retain(&mut self.authentication.sign_in_methods.passkeys, |_, passkey| {
                !users.contains(&passkey.user)
            });
            retain(&mut self.authentication.grants.tokens, |_, token| {
                token.by_administrator || !users.contains(&token.user)
            });
        }
    }
}
