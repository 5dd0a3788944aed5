//! Commands that change passkeys, and sign-ins at providers.

use std::{collections::BTreeSet, time::Duration};

use super::{Applied, ClusterState, Principals, retain};
use crate::{
    model::{
        Object, Refusal,
        access::{
            Confirmation, IdentityChange, IdentityProvider, Passkey, ProviderSession, Subject, sessions_of,
        },
    },
    values::{ResourceId, RoleId, SessionId, Slug, TITLE_MAX, UserId},
};

/// Maximum number of identity providers.
pub const PROVIDERS_MAX: usize = 20;
/// Maximum number of passkeys of a user.
const PASSKEYS_MAX: usize = 20;
/// Maximum length of the ID and the public key of a passkey, in bytes.
const CREDENTIAL_MAX: usize = 1100;
/// Maximum length of IDs at providers, in bytes (OpenID Connect Core §2).
const SUBJECT_MAX: usize = 255;
/// Maximum length of URLs, client IDs and host names, in bytes.
pub(crate) const TEXT_MAX: usize = 500;
/// How long people can take to finish a sign-in after a provider has confirmed them.
pub(super) const SIGN_IN_TIME: Duration = Duration::from_secs(900);

fn invalid(reason: impl Into<String>) -> Refusal {
    Refusal::Invalid(reason.into())
}

impl ClusterState {
    pub(crate) fn change_identity(&mut self, change: &IdentityChange) -> Applied {
        match change {
            IdentityChange::Retired(retired) => self.replay_identity(retired),
            IdentityChange::SessionsEnded { provider, subject, session } => {
                self.end_provider_sessions(|known| {
                    let is_user = subject.as_ref().is_none_or(|subject| *subject == known.subject);
                    let is_session = session.is_none() || *session == known.session;
                    known.provider == *provider && is_user && is_session
                });
                Ok(None)
            }
            IdentityChange::PasskeyAdded { id, passkey } => self.add_passkey(id, passkey),
        }
    }

    fn add_passkey(&mut self, id: &[u8], passkey: &Passkey) -> Applied {
        self.need_active_user(passkey.user)?;
        self.need_local_credentials(passkey.user)?;
        if id.len() > CREDENTIAL_MAX
            || passkey.public_key.len() > CREDENTIAL_MAX
            || passkey.device.len() > TEXT_MAX
        {
            return Err(invalid("this passkey is too long"));
        }
        if self.authentication.sign_in_methods.passkeys.contains_key(id) {
            return Err(invalid("this passkey was already added"));
        }
        let own = self
            .authentication
            .sign_in_methods
            .passkeys
            .values()
            .filter(|known| known.user == passkey.user)
            .count();
        if own >= PASSKEYS_MAX {
            return Err(Refusal::Limit { what: "passkeys of a user".to_owned(), limit: PASSKEYS_MAX as u64 });
        }
        self.authentication.sign_in_methods.passkeys.insert(id.to_vec(), passkey.clone());
        Ok(None)
    }

    /// Ends all sessions of a provider, and takes back the roles that it has assigned.
    pub(crate) fn forget_provider(&mut self, id: &Slug) {
        self.end_provider_sessions(|session| session.provider == *id);
        let own: Vec<_> = self
            .authentication
            .sign_in_methods
            .subjects
            .keys()
            .filter(|(provider, _)| provider == id)
            .cloned()
            .collect();
        for key in own {
            if let Some(Subject { user, roles }) = self.authentication.sign_in_methods.subjects.remove(&key) {
                self.replace_roles(user, &roles, &BTreeSet::new());
            }
        }
    }

    fn end_provider_sessions(&mut self, ends: impl Fn(&ProviderSession) -> bool) {
        let ended = self.authentication.sign_in_methods.sessions.iter().filter(|(_, session)| ends(session));
        let ended: Vec<(UserId, SessionId)> = ended.map(|(key, _)| *key).collect();
        for key in ended {
            self.authentication.sign_in_methods.sessions.remove(&key);
            self.authentication.accounts.sessions.remove(&key);
        }
    }

    /// Returns the provider of a confirmation, after checking its IDs.
    pub(super) fn provider_of(&self, confirmation: &Confirmation) -> Result<IdentityProvider, Refusal> {
        let Confirmation { provider: id, subject, session, .. } = confirmation;
        let provider = self.authentication.sign_in_methods.providers.get(id).cloned();
        let provider = provider.ok_or_else(|| invalid(format!("there is no identity provider {id}")))?;
        if [Some(subject), session.as_ref()]
            .into_iter()
            .flatten()
            .any(|text| text.is_empty() || text.len() > SUBJECT_MAX)
        {
            return Err(invalid(format!("IDs at an identity provider have 1 to {SUBJECT_MAX} bytes")));
        }
        Ok(provider)
    }

    /// Records the session at the provider for the session that is opened next.
    pub(super) fn begin_provider_session(&mut self, user: UserId, confirmation: &Confirmation) {
        // Sessions that were ended otherwise, and sign-ins that were not finished.
        let now = self.time;
        let open = &self.authentication.accounts.sessions;
        let own = self.authentication.sign_in_methods.sessions.range(sessions_of(user));
        let gone = own.filter(|(key, known)| !open.contains_key(*key) && known.since + SIGN_IN_TIME <= now);
        let gone: Vec<_> = gone.map(|(key, _)| *key).collect();
        let sessions = &mut self.authentication.sign_in_methods.sessions;
        for key in gone {
            sessions.remove(&key);
        }
        let Confirmation { provider, subject, id, session, .. } = confirmation.clone();
        sessions.insert((user, id), ProviderSession { provider, subject, session, since: now });
    }

    /// Finds or creates the user, below feature level 3. Returns the user as the object of the command.
    pub(in crate::state) fn confirm_identity(&mut self, confirmation: &Confirmation) -> Applied {
        let Confirmation { provider: id, subject, email, name, roles, .. } = confirmation;
        let provider = self.provider_of(confirmation)?;
        let key = (id.clone(), subject.clone());
        let known = self
            .authentication
            .sign_in_methods
            .subjects
            .get(&key)
            .filter(|known| self.principals.users.contains_key(&known.user))
            .cloned();
        let (user, before) = match known {
            Some(Subject { user, roles }) => (user, roles),
            None => (self.user_of_confirmation(&provider, email.as_deref(), name)?, BTreeSet::new()),
        };
        let roles = self.replace_roles(user, &before, roles);
        self.authentication.sign_in_methods.subjects.insert(key, Subject { user, roles });
        self.begin_provider_session(user, confirmation);
        Ok(Some(Object::User(user)))
    }

    /// Returns the user with a confirmed email address, or creates one.
    fn user_of_confirmation(
        &mut self,
        provider: &IdentityProvider,
        email: Option<&str>,
        name: &str,
    ) -> Result<UserId, Refusal> {
        let email = email.ok_or_else(|| {
            invalid(format!("{} has not confirmed an email address of this account", provider.name))
        })?;
        let domain = email.rsplit_once('@').map(|(_, domain)| domain).unwrap_or_default();
        if !provider.confirms(domain) {
            return Err(invalid(format!(
                "people with an address of {domain} can't sign in with {}",
                provider.name
            )));
        }
        if let Some(user) = self.user_with_email(email) {
            return Ok(user.id);
        }
        let org = provider.org.clone().filter(|org| self.principals.orgs.contains_key(org));
        let org = org.ok_or_else(|| invalid(format!("there is no account for {email}")))?;
        let name: String = name.chars().take(TITLE_MAX / 4).collect();
        let name = if name.trim().is_empty() { email } else { &name };
        let Some(Object::User(user)) = self.create_user(None, email, name, false)? else {
            return Err(invalid("the user was not created"));
        };
        if let Some(record) = self.principals.users.get_mut(&user) {
            record.memberships.insert(org, imbl::OrdSet::new());
        }
        Ok(user)
    }

    /// Replaces the roles that a provider has assigned. Returns those that the user has only because of the provider.
    pub(super) fn replace_roles(
        &mut self,
        user: UserId,
        before: &BTreeSet<RoleId>,
        after: &BTreeSet<RoleId>,
    ) -> BTreeSet<RoleId> {
        let (roles, Some(record)) = (&self.principals.roles, self.principals.users.get(&user)) else {
            return BTreeSet::new();
        };
        let mut memberships = record.memberships.clone();
        let mut assigned = BTreeSet::new();
        for id in before.difference(after) {
            if let Some(own) = roles.get(id).and_then(|role| memberships.get_mut(&role.org)) {
                own.remove(id);
            }
        }
        for role in after.iter().filter_map(|id| roles.get(id)) {
            let own = memberships.entry(role.org.clone()).or_default();
            // Roles that an administrator has assigned stay.
            if own.insert(role.id).is_none() || before.contains(&role.id) {
                assigned.insert(role.id);
            }
        }
        if memberships != record.memberships
            && let Some(record) = self.principals.users.get_mut(&user)
        {
            record.memberships = memberships;
        }
        assigned
    }

    /// Removes data of removed users, roles and organisations.
    pub(crate) fn tidy_identity(&mut self) {
        let Principals { users, roles, orgs, .. } = &self.principals;
        let accesses = &self.publishing.accesses;
        let methods = &mut self.authentication.sign_in_methods;
        let is_protected =
            |id: &ResourceId| accesses.settings.get(id).is_some_and(|settings| !settings.public);
        retain(&mut methods.guests, |id, _| is_protected(id));
        retain(&mut methods.sessions, |(user, _), _| users.contains_key(user));
        retain(&mut methods.passkeys, |_, passkey| users.contains_key(&passkey.user));
        retain(&mut methods.subjects, |_, subject| users.contains_key(&subject.user));
        let is_known = |provider: &IdentityProvider| {
            provider.org.as_ref().is_none_or(|org| orgs.contains_key(org))
                && provider.roles.iter().all(|role| roles.contains_key(&role.role))
        };
        let outdated: Vec<Slug> = methods
            .providers
            .iter()
            .filter(|(_, provider)| !is_known(provider))
            .map(|(id, _)| id.clone())
            .collect();
        for id in outdated {
            if let Some(provider) = methods.providers.get_mut(&id) {
                provider.org = provider.org.take().filter(|org| orgs.contains_key(org));
                provider.roles.retain(|role| roles.contains_key(&role.role));
            }
        }
    }
}
