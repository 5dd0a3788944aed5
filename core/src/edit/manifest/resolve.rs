//! Turns the entries of a document into settings: names become IDs, and secrets become hashes.

use std::{cell::RefCell, collections::BTreeMap};

use serde_json::{Value, json};

use super::{
    ManifestError, Result,
    fields::{file_name, file_path},
    invalid, join,
};
use crate::{
    access::principal::{self, Principal},
    model::{
        Form, InvalidSetting, Key, Kind, STORED, Shape, Spec,
        access::check_imported_hash,
        record::{RecordData, RecordKind},
    },
    state::ClusterState,
    values::{HostName, InvalidValue, Slug, cut, listed},
};

/// Kinds of secrets. Each has its own rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretKind {
    /// A PIN of a resource.
    Pin,
    /// A password of a resource.
    Password,
    /// The secret of a connector.
    Connector,
    /// The secret of a client of OpenID Connect.
    Client,
}

/// The functions that a plan needs from outside of this crate.
pub trait Services {
    /// Checks the length and the characters of a secret.
    ///
    /// # Errors
    /// A text that does not contain the secret.
    fn check_secret(&self, kind: SecretKind, secret: &str) -> std::result::Result<(), InvalidValue>;

    /// Returns `stored` if it is the hash of this PIN or password, and otherwise a new hash.
    fn hash(&self, secret: &str, stored: Option<&str>) -> String;

    /// Returns a random ID for a connector.
    fn connector_id(&self) -> String;

    /// Parses the value of a record as in a zone file. Names are relative to `origin`.
    ///
    /// # Errors
    /// The value is invalid.
    fn record(
        &self,
        origin: &HostName,
        kind: RecordKind,
        value: &str,
    ) -> std::result::Result<RecordData, InvalidValue>;
}

pub(super) struct Resolver<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) principal: &'a Principal,
    pub(super) org: &'a Slug,
    pub(super) services: &'a dyn Services,
    /// IDs by kind and name. Users are not included.
    pub(super) ids: BTreeMap<(Kind, String), u64>,
    /// The warnings about the users that lists name, and that don't exist. `None`: these are errors.
    pub(super) skipped: Option<RefCell<Vec<String>>>,
    /// The secrets, roles and users that don't exist, each with its name and its error. The plan continues without them, so
    /// that one attempt finds all.
    pub(super) missing: RefCell<Vec<(String, ManifestError)>>,
}

/// Most missing secrets, roles and users that one error names.
const MISSING_MAX: usize = 50;

const OUTSIDER_ADVICE: &str = "An administrator of the cluster can name a person from outside once, with `pangolinctl access set --user`";

/// Longest address in a warning, in bytes. This is the limit for email addresses.
const ADDRESS_MAX: usize = 254;

/// Returns the end of the one warning about the skipped addresses of a list. It names only the first ones.
pub(super) fn describe_skipped(addresses: &[&str]) -> Option<String> {
    let names = listed(addresses.iter().map(|address| format!("{:?}", cut(address, ADDRESS_MAX))))?;
    let subject = if addresses.len() == 1 { "this person is" } else { "these people are" };
    Some(format!("{names}, so {subject} skipped"))
}

/// Returns the error about a setting of the object at `path`.
pub(super) fn in_object(kind: Kind, path: &str, error: &InvalidSetting) -> ManifestError {
    let advice = if error.reason.ends_with("expected a string") { ": put it in quotes" } else { "" };
    invalid(&join(path, &file_path(kind, &error.field)), format!("{}{advice}", error.reason))
}

impl Resolver<'_> {
    fn note_missing(&self, name: String, error: ManifestError) -> Result<()> {
        let mut missing = self.missing.borrow_mut();
        if missing.len() == MISSING_MAX {
            return Err(error);
        }
        if missing.iter().all(|(known, _)| *known != name) {
            missing.push((name, error));
        }
        Ok(())
    }

    /// Returns the error for the first missing secret, role or user. With `names_all`, it also names the others.
    pub(super) fn check_missing(&self, names_all: bool) -> Result<()> {
        let mut missing = self.missing.take().into_iter();
        let Some((_, mut first)) = missing.next() else { return Ok(()) };
        let others: Vec<String> = missing.filter(|_| names_all).map(|(name, _)| name).collect();
        if !others.is_empty() {
            first.reason += &format!(". Also missing: {}", others.join(", "));
        }
        Err(first)
    }

    /// Returns the settings of an object. They are not prepared yet.
    pub(super) fn spec(
        &self,
        kind: Kind,
        mut settings: Value,
        before: Option<&Spec>,
        path: &str,
    ) -> Result<Spec> {
        let old = before.map(Spec::to_json).unwrap_or_default();
        // An object that was disabled during an incident stays disabled. The defaults of the others would open a resource,
        // or delete the resources of a site.
        for name in ["enabled", "middlewares", "blueprints"] {
            if let Some(value) = old.get(name).filter(|_| settings.get(name).is_none()) {
                settings[name] = value.clone();
            }
        }
        if let (Form::Object(shapes), Value::Object(fields)) = (&kind.shape().form, &mut settings) {
            for (name, value) in fields {
                if let Some(shape) = shapes.get(name).filter(|shape| shape.form != Form::Plain) {
                    let place = Place { path: &join(path, &file_path(kind, name)), setting: name, before };
                    self.value(shape, value, &old[name], place)?;
                }
            }
        }
        Spec::from_json(kind, &settings).map_err(|error| in_object(kind, path, &error))
    }

    fn value(&self, shape: &Shape, value: &mut Value, old: &Value, place: Place<'_>) -> Result<()> {
        match (&shape.form, &mut *value) {
            (_, Value::Null) => {}
            (Form::Reference(kind), Value::String(name)) => *value = self.id(*kind, name, place)?.into(),
            (Form::Secret, _) => *value = self.secret(value, old, place)?,
            (Form::List(shape), Value::Array(items)) => {
                if shape.form == Form::Reference(Kind::User) {
                    self.skip_unknown_users(items, place);
                }
                for (position, item) in items.iter_mut().enumerate() {
                    let path = &format!("{}[{position}]", place.path);
                    self.value(shape, item, &old[position], Place { path, ..place })?;
                }
            }
            (Form::Map(shape), Value::Object(entries)) => {
                for (name, entry) in entries {
                    self.value(
                        shape,
                        entry,
                        &old[name],
                        Place { path: &join(place.path, &cut(name, 300)), ..place },
                    )?;
                }
            }
            (Form::Object(shapes), Value::Object(fields)) => {
                for (setting, field) in fields {
                    if let Some(shape) = shapes.get(setting) {
                        let path = &join(place.path, &file_name(setting, shape));
                        self.value(shape, field, &old[setting], Place { path, setting, ..place })?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A shorter list admits fewer people, even if it becomes empty. So a person who has left does not block the other changes.
    fn skip_unknown_users(&self, names: &mut Vec<Value>, place: Place<'_>) {
        let Some(skipped) = &self.skipped else { return };
        let is_unknown = |name: &str| self.find(Kind::User, name, place).is_none();
        let unknown: Vec<Value> =
            names.extract_if(.., |name| name.as_str().is_some_and(is_unknown)).collect();
        let unknown: Vec<&str> = unknown.iter().filter_map(Value::as_str).collect();
        if let Some(people) = describe_skipped(&unknown) {
            skipped
                .borrow_mut()
                .push(format!("{}: org {} has no user {people}. {OUTSIDER_ADVICE}", place.path, self.org));
        }
    }

    fn find(&self, kind: Kind, name: &str, place: Place<'_>) -> Option<u64> {
        let org = self.org;
        let wanted = name.trim().to_lowercase();
        let known = match kind {
            Kind::User => {
                let user = self.state.user_with_email(&wanted);
                // An old file must not admit a person who has left. The planner of blueprints has checked its people itself.
                let is_checked = self.skipped.is_none() && self.principal.is_administrator();
                let user = user.filter(|user| user.memberships.contains_key(org) || is_checked);
                user.map(|user| user.id.0)
            }
            Kind::Role => self.ids.get(&(kind, name.to_owned())).copied(),
            _ => self.ids.get(&(kind, wanted.clone())).copied(),
        };
        // An object keeps the users of other organisations that an administrator has named, and nodes that have left.
        let kept = || {
            let mut references = place.before?.references().into_iter().map(|(_, key)| key);
            let is_named = |key: &Key| shown_name(self.state, key).to_lowercase() == wanted;
            references
                .find(|key| key.kind() == kind && matches!(kind, Kind::User | Kind::Node) && is_named(key))?
                .id()
        };
        known.or_else(kept)
    }

    fn id(&self, kind: Kind, name: &str, place: Place<'_>) -> Result<u64> {
        let org = self.org;
        self.find(kind, name, place).map(Ok).unwrap_or_else(|| {
            let name = cut(name, 254);
            let reason = match kind {
                Kind::Node => format!("there is no node {name:?}"),
                Kind::Site => {
                    format!("org {org} has no site {name:?}, or this manifest deletes it: add it to sites")
                }
                Kind::Role if self.skipped.is_some() => {
                    format!("org {org} has no role {name:?}, or this manifest deletes it: add it to roles")
                }
                _ => format!("org {org} has no {0} {name:?}: see `pangolinctl {0} list`", kind.as_str()),
            };
            let error = invalid(place.path, reason);
            match kind {
                Kind::Role | Kind::User => {
                    self.note_missing(format!("{} {name:?}", kind.as_str()), error).map(|()| 0)
                }
                _ => Err(error),
            }
        })
    }

    fn secret(&self, value: &Value, old: &Value, place: Place<'_>) -> Result<Value> {
        let kind = match place.setting {
            "pin" => SecretKind::Pin,
            "connectorSecret" | "importedSecret" => SecretKind::Connector,
            "secret" => SecretKind::Client,
            _ => SecretKind::Password,
        };
        if let Some(hash) = value["hash"].as_str() {
            if kind == SecretKind::Client {
                let reason = "the hash of a client secret can't be imported: use {env: NAME} or {file: PATH}";
                return Err(invalid(place.path, reason));
            }
            if !self.principal.is_administrator() {
                return Err(invalid(place.path, "only administrators of the cluster can import hashes"));
            }
            check_imported_hash(hash).map_err(|reason| invalid(place.path, reason))?;
            // A repeated import must not reset a secret that was changed since. That of a site is another setting.
            return Ok(if old.is_null() || kind == SecretKind::Connector {
                hash.into()
            } else {
                old.clone()
            });
        }
        let Some(secret) = value["value"].as_str() else {
            // A site and a client can get their secrets later. A resource must not silently lose a way to sign in.
            if old.is_null() && matches!(kind, SecretKind::Pin | SecretKind::Password) {
                let reason = format!("no value is {STORED} yet: use {{env: NAME}} or {{file: PATH}}");
                self.note_missing(place.path.to_owned(), invalid(place.path, reason))?;
                return Ok(STORED.into());
            }
            return Ok(old.clone());
        };
        self.services.check_secret(kind, secret).map_err(|reason| invalid(place.path, reason))?;
        Ok(match kind {
            SecretKind::Connector | SecretKind::Client => json!(principal::digest(secret)),
            _ => self.services.hash(secret, old.as_str()).into(),
        })
    }
}

/// The position of a value.
#[derive(Clone, Copy)]
struct Place<'a> {
    path: &'a str,
    /// The innermost setting that contains it.
    setting: &'a str,
    /// The current settings of its object.
    before: Option<&'a Spec>,
}

/// Returns the name by which documents refer to an object.
pub(super) fn shown_name(state: &ClusterState, key: &Key) -> String {
    state.name_of(key).unwrap_or_else(|| key.to_string())
}
