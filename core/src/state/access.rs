//! Commands that change access settings, share links and access tokens.

use std::collections::BTreeSet;

use imbl::OrdMap;

use super::{Applied, ClusterState, catalog::credential_id, retain};
use crate::{
    access::{AccessChange, AccessKey, AccessKeyKind, AccessSettings, SharedSecret, split_rule},
    feature::{self, FeatureLevel},
    id::ResourceId,
    legacy,
    name::check_title,
    outcome::{Object, Refusal},
};

/// Maximum number of rules of a resource. The edge compares each request with them.
pub const ACCESS_RULES_MAX: usize = 100;
/// Maximum length of a rule, in bytes.
pub const ACCESS_RULE_MAX: usize = 1000;
/// Maximum number of users with Basic credentials per resource. Larger groups need accounts.
pub const BASIC_USERS_MAX: usize = 50;
/// Maximum length of a user name of Basic credentials, in bytes.
pub const BASIC_USER_MAX: usize = 64;
/// Maximum number of origins of a resource.
pub const ORIGINS_MAX: usize = 20;
/// Maximum length of an origin, in bytes: a host name with its scheme and port.
const ORIGIN_MAX: usize = 300;
/// Maximum number of share links and access tokens of a resource.
pub const RESOURCE_KEYS_MAX: usize = 200;
/// Maximum number of share links and access tokens of the cluster. Every node keeps all of them in memory.
pub const ACCESS_KEYS_MAX: usize = 50_000;
/// Maximum length of a password hash, in bytes. Those that the API stores have about 100.
const HASH_MAX: usize = 256;

impl ClusterState {
    pub(super) fn change_access(&mut self, change: &AccessChange) -> Applied {
        match change {
            AccessChange::Set { resource, settings } => self.set_access(*resource, settings.as_deref()),
            AccessChange::KeyCreated { id, key } => self.create_access_key(id, key),
            AccessChange::KeyRevoked(id) => {
                self.accesses.keys.remove(id).map(|_| None).ok_or_else(|| unknown_key(id))
            }
            AccessChange::LinkUsed(id) => self.use_link(id),
        }
    }

    /// Replaces the access settings. Afterwards, the resource has neither users nor guests.
    pub(super) fn set_access(&mut self, id: ResourceId, settings: Option<&AccessSettings>) -> Applied {
        if !self.resources.contains_key(&id) {
            return Err(Refusal::NotFound(Object::Resource(id)));
        }
        self.accounts.resources.remove(&id);
        self.identity.guests.remove(&id);
        // Default settings are not stored, so equal states have equal bytes.
        let Some(settings) = settings.filter(|settings| **settings != AccessSettings::public()) else {
            self.accesses.settings.remove(&id);
            return Ok(None);
        };
        let mut settings = settings.clone();
        let rules = check_settings(&settings, self.feature_level)?;
        let mut rules: Vec<_> = rules.into_iter().zip(settings.rules).collect();
        rules.sort_unstable();
        settings.rules = rules.into_iter().map(|(_, text)| text).collect();
        // An index never occurs twice, not even after a recovery, so no visitor has entered a secret of this generation
        // before.
        let next = self.revision.index;
        let known = self.accesses.settings.get(&id);
        renew(&mut settings.pin, known.and_then(|known| known.pin.as_ref()), next);
        renew(&mut settings.password, known.and_then(|known| known.password.as_ref()), next);
        self.accesses.settings.insert(id, settings);
        Ok(None)
    }

    fn create_access_key(&mut self, id: &str, key: &AccessKey) -> Applied {
        if !self.resources.contains_key(&key.resource) {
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
        retain(&mut self.accesses.keys, |_, key| !is_expired(key));
        if self.accesses.keys.contains_key(id) {
            return Err(invalid(format!("the id {id} is already in use")));
        }
        let of_resource = self.accesses.keys.values().filter(|known| known.resource == key.resource).count();
        limited("share links and access tokens of the resource", of_resource + 1, RESOURCE_KEYS_MAX)?;
        limited("share links and access tokens", self.accesses.keys.len() + 1, ACCESS_KEYS_MAX)?;
        let key = AccessKey { name: key.name.trim().to_owned(), created: self.time, ..key.clone() };
        self.accesses.keys.insert(id.to_owned(), key);
        Ok(None)
    }

    fn use_link(&mut self, id: &str) -> Applied {
        let link = self.accesses.keys.get_mut(id).filter(|key| key.kind == AccessKeyKind::Link);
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
    pub(super) fn forget_access_of(&mut self, resource: ResourceId) {
        self.accesses.settings.remove(&resource);
        self.accounts.resources.remove(&resource);
        self.identity.guests.remove(&resource);
        retain(&mut self.accesses.keys, |_, key| key.resource != resource);
    }

    /// Applies the settings of a restored catalog. A PIN or password that was changed since is not restored. A resource
    /// without settings in the catalog keeps its current ones, because versions before 0.2 did not store any.
    pub(super) fn restore_access(&mut self, then: OrdMap<ResourceId, AccessSettings>) {
        let now = std::mem::take(&mut self.accesses.settings);
        let newer =
            |then: Option<SharedSecret>, now: Option<SharedSecret>| then.map(|then| now.unwrap_or(then));
        self.accesses.settings = then.union_with(now, |then, now| AccessSettings {
            pin: newer(then.pin, now.pin),
            password: newer(then.password, now.password),
            basic: then
                .basic
                .into_iter()
                .map(|(user, hash)| {
                    let hash = now.basic.get(&user).cloned().unwrap_or(hash);
                    (user, hash)
                })
                .collect(),
            ..then
        });
        let resources = &self.resources;
        retain(&mut self.accesses.settings, |resource, _| resources.contains_key(resource));
        retain(&mut self.accesses.keys, |_, key| resources.contains_key(&key.resource));
    }
}

/// Gives a PIN or password that differs from the known one a new generation.
fn renew(secret: &mut Option<SharedSecret>, known: Option<&SharedSecret>, next: u64) {
    if let Some(secret) = secret {
        let same = known.filter(|known| known.hash == secret.hash);
        secret.generation = same.map_or(next, |known| known.generation);
    }
}

/// Checks settings, and returns the priorities of their rules.
///
/// # Errors
/// The settings are invalid.
pub(super) fn check_settings(settings: &AccessSettings, level: FeatureLevel) -> Result<Vec<u32>, Refusal> {
    let AccessSettings { pin, password, basic, rules, origins, requests_per_minute, .. } = settings;
    limited("rules of the resource", rules.len(), ACCESS_RULES_MAX)?;
    limited("users with Basic credentials of the resource", basic.len(), BASIC_USERS_MAX)?;
    limited("origins of the resource", origins.len(), ORIGINS_MAX)?;
    let (mut priorities, mut seen) = (Vec::new(), BTreeSet::new());
    for rule in rules {
        if rule.len() > ACCESS_RULE_MAX {
            let begin: String = rule.chars().take(40).collect();
            return Err(invalid(format!(
                "the rule {begin:?}… is longer than {ACCESS_RULE_MAX} bytes, the limit"
            )));
        }
        if has_control(rule) {
            return Err(invalid(format!("invalid rule {rule:?}: it contains a control character")));
        }
        // From level 3 on, only the API checks the syntax, so that the parser can change without a new level.
        let priority = match level < feature::THIRD {
            true => legacy::rules::check(rule).map_err(Refusal::Invalid)?,
            false => {
                split_rule(rule).map_err(|_| invalid(format!("invalid priority of the rule {rule:?}")))?.0
            }
        };
        if !seen.insert(priority) {
            return Err(invalid(format!("there are two rules with the number {priority}")));
        }
        priorities.push(priority);
    }
    for user in basic.keys() {
        if user.is_empty() || user.len() > BASIC_USER_MAX || user.contains(':') || has_control(user) {
            let user: String = user.chars().take(BASIC_USER_MAX).collect();
            return Err(invalid(format!(
                "invalid user name {user:?}: use 1 to {BASIC_USER_MAX} bytes without colons and control characters"
            )));
        }
    }
    let shared = pin.iter().chain(password).map(|secret| &secret.hash);
    shared.chain(basic.values()).try_for_each(|hash| check_hash(hash))?;
    if let Some(origin) = origins.iter().find(|origin| !is_origin(origin)) {
        let origin: String = origin.chars().take(ORIGIN_MAX).collect();
        return Err(invalid(format!(
            "invalid origin {origin:?}: use a form such as https://app.example.com"
        )));
    }
    if *requests_per_minute == Some(0) {
        return Err(invalid("invalid number of requests per minute: use 1 or more"));
    }
    Ok(priorities)
}

/// Checks that a PIN or password was hashed before it was proposed.
pub(super) fn check_hash(hash: &str) -> Result<(), Refusal> {
    match hash.starts_with("$argon2id$") && hash.len() <= HASH_MAX {
        true => Ok(()),
        false => Err(invalid("a PIN or password is not an Argon2id hash")),
    }
}

fn has_control(text: &str) -> bool {
    text.chars().any(char::is_control)
}

/// Returns whether a browser could send this text as `Origin`: in lower case, without a path.
pub(crate) fn is_origin(text: &str) -> bool {
    let is_valid = |part: &str| {
        let known = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"+-._:[]".contains(&b);
        !part.is_empty() && part.bytes().all(known)
    };
    text.len() <= ORIGIN_MAX
        && text.split_once("://").is_some_and(|(scheme, host)| is_valid(scheme) && is_valid(host))
}

fn invalid(reason: impl Into<String>) -> Refusal {
    Refusal::Invalid(reason.into())
}

fn unknown_key(id: &str) -> Refusal {
    invalid(format!("there is no share link or access token {id}"))
}

fn limited(what: &str, count: usize, limit: usize) -> Result<(), Refusal> {
    if count <= limit { Ok(()) } else { Err(Refusal::Limit { what: what.to_owned(), limit: limit as u64 }) }
}
