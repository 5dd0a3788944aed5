//! Commands that change share links and access tokens.

use super::{Applied, ClusterState, retain};
use crate::{
    model::{
        Object, Refusal,
        access::{AccessChange, AccessKey, AccessKeyKind},
    },
    state::tables::credential_id,
    values::{ResourceId, check_title},
};

/// Maximum number of share links and access tokens of a resource.
pub const RESOURCE_KEYS_MAX: usize = 200;
/// Maximum number of share links and access tokens of the cluster. Every node keeps all of them in memory.
pub const ACCESS_KEYS_MAX: usize = 50_000;
/// Maximum length of a password hash, in bytes. Those that the API stores have about 100.
const HASH_MAX: usize = 256;

impl ClusterState {
    pub(crate) fn change_access(&mut self, change: &AccessChange) -> Applied {
        match change {
            AccessChange::Retired(retired) => self.replay_access(retired),
            AccessChange::KeyCreated { id, key } => self.create_access_key(id, key),
            AccessChange::KeyRevoked(id) => {
                self.publishing.accesses.keys.remove(id).map(|_| None).ok_or_else(|| unknown_key(id))
            }
            AccessChange::LinkUsed(id) => self.use_link(id),
        }
    }

    fn create_access_key(&mut self, id: &str, key: &AccessKey) -> Applied {
        if !self.publishing.resources.contains_key(&key.resource) {
            return Err(Refusal::NotFound(Object::Resource(key.resource)));
        }
        credential_id(id)?;
        check_title("name", &key.name, self.feature_level).map_err(|error| invalid(error.to_string()))?;
        let now = self.time;
        let is_expired = |key: &AccessKey| key.until.is_some_and(|until| until <= now);
        if is_expired(key) {
            return Err(invalid("a share link or access token must expire in the future"));
        }
        match (key.kind, key.uses_left) {
            (AccessKeyKind::Link, Some(0)) => return Err(invalid("a share link has at least 1 use")),
            (AccessKeyKind::Token | AccessKeyKind::Address, Some(_)) => {
                return Err(invalid("the uses of access tokens are not counted"));
            }
            _ => {}
        }
        retain(&mut self.publishing.accesses.keys, |_, key| !is_expired(key));
        if self.publishing.accesses.keys.contains_key(id) {
            return Err(invalid(format!("the id {id} is already in use")));
        }
        let of_resource =
            self.publishing.accesses.keys.values().filter(|known| known.resource == key.resource).count();
        limited("share links and access tokens of the resource", of_resource + 1, RESOURCE_KEYS_MAX)?;
        limited("share links and access tokens", self.publishing.accesses.keys.len() + 1, ACCESS_KEYS_MAX)?;
        let key = AccessKey { name: key.name.trim().to_owned(), created: self.time, ..key.clone() };
        self.publishing.accesses.keys.insert(id.to_owned(), key);
        Ok(None)
    }

    fn use_link(&mut self, id: &str) -> Applied {
        let link = self.publishing.accesses.keys.get_mut(id).filter(|key| key.kind == AccessKeyKind::Link);
        let link = link.ok_or_else(|| unknown_key(id))?;
        if link.until.is_some_and(|until| until <= self.time) {
            return Err(invalid(format!("share link {id} has expired")));
        }
        match &mut link.uses_left {
            None => {}
            Some(0) => return Err(invalid(format!("share link {id} has no uses left"))),
            Some(left) => *left -= 1,
        }
        Ok(None)
    }

    /// Removes the settings and keys of a resource.
    pub(crate) fn forget_access_of(&mut self, resource: ResourceId) {
        self.publishing.accesses.settings.remove(&resource);
        self.authentication.accounts.resources.remove(&resource);
        self.authentication.sign_in_methods.guests.remove(&resource);
        retain(&mut self.publishing.accesses.keys, |_, key| key.resource != resource);
    }
}

/// Checks that a PIN or password was hashed before it was proposed.
pub(crate) fn check_hash(hash: &str) -> Result<(), Refusal> {
    match hash.starts_with("$argon2id$") && hash.len() <= HASH_MAX {
        true => Ok(()),
        false => Err(invalid("a PIN or password is not an Argon2id hash")),
    }
}

pub(crate) fn invalid(reason: impl Into<String>) -> Refusal {
    Refusal::Invalid(reason.into())
}

fn unknown_key(id: &str) -> Refusal {
    invalid(format!("there is no share link or access token {id}"))
}

pub(crate) fn limited(what: &str, count: usize, limit: usize) -> Result<(), Refusal> {
    if count <= limit { Ok(()) } else { Err(Refusal::Limit { what: what.to_owned(), limit: limit as u64 }) }
}
