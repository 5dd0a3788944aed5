//! Who gets the tokens of an application that uses OpenID Connect. This list keeps no visitor out.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{audience, text::audience_in_words};
use crate::{model::record::Resource, state::ClusterState};

/// Who gets tokens of OpenID Connect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenAccess {
    /// Whether any account gets tokens. Then administrators always do.
    pub accounts: bool,
    /// Up to 4 of the other roles and users. `Members` stands for all members.
    pub audience: Vec<String>,
    /// Whether a second factor is required.
    pub second_factor: bool,
}

impl TokenAccess {
    /// Returns who gets the tokens of a resource. `None` if it is no client.
    #[must_use]
    pub fn of(state: &ClusterState, resource: &Resource) -> Option<Self> {
        let planned = state.oidc_client(resource.id)?.audience();
        Some(Self {
            accounts: planned.is_some(),
            audience: audience(state, resource),
            second_factor: planned.is_some_and(|planned| planned.second_factor),
        })
    }
}

/// A clause such as "tokens of OpenID Connect for Members".
impl fmt::Display for TokenAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.accounts {
            return f.write_str("no one gets tokens of OpenID Connect");
        }
        let factor = if self.second_factor { ", with a second factor" } else { "" };
        write!(f, "tokens of OpenID Connect for {}{factor}", audience_in_words(&self.audience))
    }
}
