//! Settings of an organisation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    InvalidSetting, Key, Settings,
    invalid::{Checked, title},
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
        let Limits { first_port, last_port, .. } = self.limits;
        if (1..=last_port).contains(&first_port) {
            return Ok(());
        }
        let reason = format!(
            "{first_port} to {last_port} is no range of ports: start at 1 or more, and with the lower port"
        );
        Err(InvalidSetting::new("limits.firstPort", reason))
    }
}
