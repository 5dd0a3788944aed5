//! One way to sign in to a resource, or one person or group that can use it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{AccessSpec, Key, Secret, UsersSpec};
use crate::values::{InvalidValue, RoleId, UserId};

/// The smallest part of the access methods that has its own author.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub enum Grant {
    /// The PIN.
    Pin,
    /// The shared password.
    Password,
    /// The Basic credentials of this user.
    Basic(String),
    /// Signing in with an account. Alone, it admits only administrators.
    SignIn,
    /// All members of the organisation.
    Members,
    /// All users with a role.
    Role(RoleId),
    /// A user.
    User(UserId),
    /// An address, or `*@DOMAIN`.
    Guest(String),
}

/// Grants, each with the hash of its secret if it needs one.
pub type Grants = BTreeMap<Grant, Option<Secret<String>>>;

impl Grant {
    /// Returns the name of the method to which the grant belongs.
    pub(crate) fn method(&self) -> &'static str {
        match self {
            Self::Pin => "PIN",
            Self::Password => "password",
            Self::Basic(_) => "Basic credentials",
            Self::SignIn | Self::Members | Self::Role(_) | Self::User(_) => "sign-in",
            Self::Guest(_) => "guests",
        }
    }

    pub(crate) fn needs_secret(&self) -> bool {
        matches!(self, Self::Pin | Self::Password | Self::Basic(_))
    }

    /// Returns the user or role that it names.
    pub(crate) fn key(&self) -> Option<Key> {
        match self {
            Self::Role(id) => Some(Key::Role(*id)),
            Self::User(id) => Some(Key::User(*id)),
            _ => None,
        }
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> Self {
        match grant {
            Grant::Pin => "pin".to_owned(),
            Grant::Password => "password".to_owned(),
            Grant::Basic(user) => format!("basic:{user}"),
            Grant::SignIn => "signIn".to_owned(),
            Grant::Members => "members".to_owned(),
            Grant::Role(id) => format!("role:{}", id.0),
            Grant::User(id) => format!("user:{}", id.0),
            Grant::Guest(address) => format!("guest:{address}"),
        }
    }
}

impl TryFrom<String> for Grant {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let (kind, value) = text.split_once(':').unwrap_or((&text, ""));
        Ok(match (kind, value.parse()) {
            ("pin", _) => Self::Pin,
            ("password", _) => Self::Password,
            ("basic", _) => Self::Basic(value.to_owned()),
            ("signIn", _) => Self::SignIn,
            ("members", _) => Self::Members,
            ("role", Ok(id)) => Self::Role(RoleId(id)),
            ("user", Ok(id)) => Self::User(UserId(id)),
            ("guest", _) => Self::Guest(value.to_owned()),
            _ => return Err(InvalidValue::new(format!("invalid grant {text:?}"))),
        })
    }
}

impl AccessSpec {
    /// Returns the methods and people that give access. A public resource has none.
    pub(crate) fn grants(&self) -> Grants {
        if self.public {
            return Grants::new();
        }
        let basic = self.basic.iter().map(|(user, hash)| (Grant::Basic(user.clone()), Some(hash.clone())));
        let shared = [(Grant::Pin, self.pin.clone()), (Grant::Password, self.password.clone())];
        let people = self.guests.iter().cloned().map(Grant::Guest).chain(self.user_grants());
        let secrets = basic.chain(shared).filter(|(_, hash)| hash.is_some());
        secrets.chain(people.map(|grant| (grant, None))).collect()
    }

    /// Returns the users who get access by signing in. A public resource has none: its list is only for tokens.
    #[must_use]
    pub fn admitted_users(&self) -> Option<&UsersSpec> {
        self.sign_in.as_ref().filter(|_| !self.public)
    }

    /// Returns the entries of `sign_in`, also of a public resource.
    pub(crate) fn user_grants(&self) -> Vec<Grant> {
        let mut people = Vec::new();
        if let Some(UsersSpec { members, users, roles, second_factor: _ }) = &self.sign_in {
            people.push(Grant::SignIn);
            people.extend(members.then_some(Grant::Members));
            people.extend(users.iter().copied().map(Grant::User));
            people.extend(roles.iter().copied().map(Grant::Role));
        }
        people
    }

    /// Returns the settings with only these methods and people.
    pub(crate) fn with_grants(grants: Grants) -> Self {
        let mut access = Self::default();
        for (grant, hash) in grants {
            match grant {
                Grant::Pin => access.pin = hash,
                Grant::Password => access.password = hash,
                Grant::Basic(user) => access.basic.extend(hash.map(|hash| (user, hash))),
                Grant::SignIn => _ = access.sign_in.get_or_insert_default(),
                Grant::Members => access.sign_in.get_or_insert_default().members = true,
                Grant::Role(id) => access.sign_in.get_or_insert_default().roles.extend([id]),
                Grant::User(id) => access.sign_in.get_or_insert_default().users.extend([id]),
                Grant::Guest(address) => access.guests.extend([address]),
            }
        }
        access
    }
}
