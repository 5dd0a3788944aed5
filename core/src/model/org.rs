//! Settings of an organisation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Key, Settings,
    invalid::{Checked, in_range, title},
};
use crate::access::tenancy::Limits;

/// An organisation. It owns sites, domains and resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OrgSpec {
    /// Display name.
    pub name: String,
    /// Limits. Only administrators of the cluster can change them.
    #[serde(default)]
    pub limits: Limits,
    /// Whether all protected resources require a second factor.
    #[serde(default)]
    pub second_factor: bool,
    /// Seconds after which users must sign in again. Null: when the session expires.
    #[serde(default)]
    pub session_limit_seconds: Option<u32>,
}

impl Settings for OrgSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        title(&mut self.name, before.map(|before| &before.name))?;
        in_range("limits.firstPort", "first port", self.limits.first_port, 1..=self.limits.last_port)
    }
}
