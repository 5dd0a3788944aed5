//! Settings of an organisation.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BanEntries, BanSpec, Der, InvalidSetting, Key, SentValues, Settings,
    access::prepare_rules,
    ban,
    invalid::{Checked, at_most, title},
};
use crate::{
    model::access::{ACCESS_RULES_MAX, AUTHORITIES_MAX, AUTHORITY_SIZE_MAX},
    values::InvalidValue,
};

/// An organisation. It owns sites, domains and resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OrgSpec {
    /// Display name.
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "administrator"))]
    pub name: String,
    /// Limits. Only administrators of the cluster can change them.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-group" = "limits", "x-writer" = "administrator"))]
    pub limits: Limits,
    /// Users need a second factor. PINs, shared passwords, Basic credentials and guests then give no access.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "on"))]
    #[schemars(title = "Require a second factor", extend("x-group" = "sign-in", "x-sign-in" = true))]
    pub second_factor: bool,
    /// Seconds after which users must sign in again, even if their session has not expired. Null: unlimited.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "lower"))]
    #[schemars(title = "Sign in again after", extend("x-group" = "sign-in", "x-sign-in" = true))]
    #[schemars(extend("x-option" = "session-limit", "x-unit" = "s"))]
    pub session_limit_seconds: Option<u32>,
    /// A message at the top of its status page, for example about an outage. Anyone can read it.
    #[serde(default)]
    #[schemars(title = "Note on the status page", extend("x-level" = 5, "x-restore" = "earlier", "x-group" = "status"))]
    pub status_note: Option<String>,
    /// The language of its mails, and of its pages for browsers that want no known one, such as `de`. Null: English.
    #[serde(default)]
    #[schemars(title = "Default language", extend("x-level" = 7, "x-restore" = "earlier"))]
    pub language: Option<String>,
    /// Authorities whose client certificates count as known devices at the resources of the organisation.
    #[serde(default)]
    #[schemars(length(max = AUTHORITIES_MAX), extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "common"))]
    #[schemars(extend("x-writer" = "device authority"))]
    pub device_authorities: Vec<Der>,
    /// Rules for all its resources, with their numbers, for example `10 deny country not DE`. They can only restrict access.
    #[serde(default)]
    #[schemars(title = "Rules for all applications", length(max = ACCESS_RULES_MAX))]
    #[schemars(extend("x-level" = 6, "x-restore" = "stricter", "x-group" = "rules", "x-option" = "rule"))]
    pub rules: Vec<String>,
    /// Networks that can't use the resources of the organisation.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, BanSpec>", extend("x-level" = 6, "x-restore" = "stricter", "x-writer" = "ban add"))]
    pub bans: BanEntries,
    /// Networks to which no automatic ban applies.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, BanSpec>", extend("x-level" = 6, "x-restore" = "stricter", "x-writer" = "ban exempt"))]
    pub ban_exemptions: BanEntries,
    /// If its sites can't reach a node from outside, DNS answers and floating addresses leave that node. Only administrators of
    /// the cluster can change this. The only organisation of a cluster is always trusted, and gets this setting when a second one is added.
    #[serde(default)]
    #[schemars(title = "Trust the checks of its sites", extend("x-level" = 7, "x-restore" = "current"))]
    #[schemars(extend("x-group" = "limits", "x-writer" = "administrator"))]
    pub trust_checks: bool,
    /// What clients of Pangolin's API have sent, where it differs from these settings. The cluster maintains it.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-confidential" = true, "x-restore" = "earlier", "x-writer" = "cluster"))]
    pub sent_values: SentValues,
}

impl Settings for OrgSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        title(&mut self.name, before.map(|before| &before.name))?;
        if let Some(note) = &mut self.status_note {
            title(note, before.and_then(|before| before.status_note.as_ref()))
                .map_err(|error| InvalidSetting::new("statusNote", error))?;
        }
        if let Some(tag) = &mut self.language {
            *tag = language_tag(tag)?;
        }
        at_most(
            "deviceAuthorities",
            "authorities of devices",
            self.device_authorities.len(),
            AUTHORITIES_MAX,
        )?;
        if self.device_authorities.iter().any(|der| der.0.len() > AUTHORITY_SIZE_MAX) {
            let reason = format!(
                "the certificate of an authority has more than {AUTHORITY_SIZE_MAX} bytes, the limit"
            );
            return Err(InvalidSetting::new("deviceAuthorities", reason));
        }
        if self.session_limit_seconds == Some(0)
            && before.is_none_or(|old| old.session_limit_seconds != Some(0))
        {
            return Err(InvalidSetting::new(
                "sessionLimitSeconds",
                "invalid session limit: use 1 second or more",
            ));
        }
        let stored = before.map_or(&[][..], |before| &before.rules);
        if self.rules != stored {
            prepare_rules(&mut self.rules, stored, "rules of the organisation")?;
        }
        ban::prepare(&mut self.bans, &mut self.ban_exemptions)?;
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

/// Checks the form of a tag of BCP 47. The state does not know the translations, which differ between versions.
fn language_tag(text: &str) -> Result<String, InvalidSetting> {
    let tag = text.trim().to_ascii_lowercase().replace('_', "-");
    let (language, variant) = tag.split_once('-').unwrap_or((&tag, ""));
    let has_letters =
        |part: &str, most: usize| part.len() <= most && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if language.len() >= 2 && has_letters(language, 3) && has_letters(variant, 4) {
        return Ok(tag);
    }
    Err(InvalidSetting::new("language", "invalid language: use its code, such as de for German"))
}

/// Limits of an organisation. Existing objects remain if a limit is reduced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of sites, domains, resources, targets, roles, API keys, DNS records, header fields, redirects,
    /// access rules, Basic users, guests, origins, share links, access tokens and accounts at identity providers
    /// together. Each address of a network counts as one. Long objects and imported certificates count once for each 512 bytes.
    #[schemars(title = "Most objects")]
    pub objects: u32,
    /// Maximum number of open ports, public and private ones together.
    #[schemars(title = "Most open ports")]
    pub ports: u32,
    /// Maximum number of provisioning keys.
    #[schemars(title = "Most provisioning keys")]
    pub provisioning_keys: u32,
    /// Maximum number of certificates that the cluster orders for it.
    #[schemars(title = "Most certificates")]
    pub certificates: u32,
    /// Lowest port that resources can open.
    #[schemars(title = "Lowest port that resources can open")]
    pub first_port: u16,
    /// Highest port that resources can open.
    #[schemars(title = "Highest port that resources can open")]
    pub last_port: u16,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            objects: 10_000,
            ports: 64,
            provisioning_keys: 100,
            certificates: 100,
            first_port: 1024,
            last_port: u16::MAX,
        }
    }
}

impl Limits {
    /// Checks the limits.
    ///
    /// # Errors
    /// The port range is empty.
    pub fn check(&self) -> Result<(), InvalidValue> {
        if (1..=self.last_port).contains(&self.first_port) {
            return Ok(());
        }
        Err(InvalidValue::new(format!("{} to {} is no range of ports", self.first_port, self.last_port)))
    }
}
