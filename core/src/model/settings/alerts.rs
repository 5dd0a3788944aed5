//! Channels to which the cluster sends alerts.

use std::{collections::BTreeSet, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Der, InvalidSetting, Key, Secret, Settings,
    invalid::{Checked, at_most, in_field, text},
};
use crate::{
    model::{problems::Severity, record::Sealed},
    values::{
        feature::{self, FeatureLevel},
        typed::mail_address,
    },
};

/// Most channels of a cluster. Each one needs a task, and two log entries for each group of alerts.
pub const ALERT_CHANNELS_MAX: usize = 20;
/// Most recipients of a channel. Each one needs a connection to the mail server; larger groups have a mailing list.
const RECIPIENTS_MAX: usize = 10;

/// The form in which a channel gets alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AlertFormat {
    /// Mail, through the mail server of the cluster.
    Mail,
    /// A webhook that gets all details as JSON.
    Json,
    /// A topic of ntfy.
    Ntfy,
    /// An incoming webhook of Slack, or of a compatible service.
    Slack,
    /// A webhook of a Discord channel.
    Discord,
    /// A Telegram bot.
    Telegram,
    /// An application of Gotify.
    Gotify,
    /// A workflow of Microsoft Teams.
    Teams,
}

impl AlertFormat {
    /// Returns the feature level from which all nodes know it.
    pub(super) fn feature_level(self) -> FeatureLevel {
        match self {
            Self::Mail | Self::Json | Self::Ntfy | Self::Slack => feature::THIRD,
            Self::Discord | Self::Telegram | Self::Gotify | Self::Teams => feature::FIFTH,
        }
    }
}

impl fmt::Display for AlertFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mail => "mail",
            Self::Json => "json",
            Self::Ntfy => "ntfy",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Telegram => "telegram",
            Self::Gotify => "gotify",
            Self::Teams => "teams",
        })
    }
}

/// A destination for alerts about problems.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-level" = 3, "x-sign-in" = true))]
pub struct AlertChannelSpec {
    /// The form of the alerts.
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "alert add"))]
    pub format: AlertFormat,
    /// The lowest severity that causes an alert.
    #[schemars(extend("x-restore" = "earlier"))]
    pub severity: Severity,
    /// Mail addresses, for the format `mail`.
    #[serde(default)]
    #[schemars(length(max = RECIPIENTS_MAX), extend("x-restore" = "earlier", "x-option" = "recipient"))]
    pub recipients: BTreeSet<String>,
    /// Scheme, host and port of the webhook, for the other formats.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "alert add"))]
    pub server: Option<String>,
    /// Encrypted URL and bearer token of the webhook.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter"))]
    pub webhook: Option<Secret<Sealed>>,
    /// Certificates of authorities that are trusted for the webhook, in addition to those of the system.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "alert add"))]
    pub roots: Vec<Der>,
}

impl Settings for AlertChannelSpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        at_most("recipients", "recipients of a channel", self.recipients.len(), RECIPIENTS_MAX)?;
        self.recipients.iter().try_for_each(|address| text("recipients", address))?;
        let addresses = self.recipients.iter().map(|address| mail_address(address));
        self.recipients = addresses.collect::<Result<_, _>>().map_err(in_field("recipients"))?;
        self.server.iter().try_for_each(|server| text("url", server))?;
        let is_mail = self.format == AlertFormat::Mail;
        let is_https = self.server.as_ref().is_some_and(|server| server.starts_with("https:"));
        let (field, reason) = match () {
            () if is_mail && self.recipients.is_empty() => ("recipients", "a mail channel needs a recipient"),
            () if is_mail && self.webhook.is_some() => ("url", "a mail channel has no URL"),
            () if !is_mail && self.webhook.is_none() => ("url", "a webhook needs a URL"),
            () if !is_mail && !self.recipients.is_empty() => ("recipients", "a webhook has no recipients"),
            () if !is_https && !self.roots.is_empty() => ("roots", "roots apply only to an https:// URL"),
            () => return Ok(()),
        };
        Err(InvalidSetting::new(field, reason))
    }
}
